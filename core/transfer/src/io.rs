//! The boundary: what this package needs from the process, the store and the source.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;

use bytes::Bytes;
use serde::Serialize;
pub use trialog_base::mutant::Mutants;
pub use trialog_base::work::placement::TopicPartition;
use trialog_wire::Parts;
use trialog_wire::ids::Uuid;

/// An offset for each partition.
pub type Offsets = BTreeMap<TopicPartition, i64>;
/// The result of an operation.
pub type Result<T> = std::result::Result<T, Error>;
/// An object, or why it cannot be used.
pub type Found<T> = std::result::Result<T, Unusable>;

/// A failed operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error {
    /// It has no final period, and may contain a server's text.
    pub message: String,
    /// Whether another attempt may succeed.
    pub is_retriable: bool,
}

/// What is wrong with one object. As text, it follows the object's name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Unusable {
    /// The store works, and has no such object.
    Missing,
    /// The store denies or fails the read, as for an archived object. The object may be intact.
    Unreadable(String),
    /// Its bytes are wrong.
    Damaged(String),
}

/// The process around a transfer.
pub trait Host {
    /// The wall clock, in ms since the epoch.
    fn now_ms(&self) -> i64;
    /// A monotonic clock.
    fn uptime_ms(&self) -> i64;
    /// Reports an ordinary event.
    fn note(&mut self, message: &str);
    /// Reports a problem that does not end the command.
    fn warn(&mut self, message: &str);
    /// Reports the present state.
    fn progress(&mut self, progress: Progress);
    /// [`Mutants::NONE`], except in the simulator.
    fn mutants(&mut self) -> &mut Mutants;
}

/// The objects of a backup. The implementation retries, so an error ends the operation.
pub trait Store: Host {
    /// The sorted names in a folder.
    fn list(&mut self, folder: &str) -> Result<Vec<String>>;
    /// Whether the object exists.
    fn exists(&mut self, key: &str) -> Result<bool>;
    /// Announces a [`Store::read`] with the same arguments.
    fn prefetch(&mut self, key: &str, range: Range<u64>);
    /// The part of `range` that the object has.
    fn read(&mut self, key: &str, range: Range<u64>) -> Result<Found<Bytes>>;
    /// Writes or replaces an object.
    fn put(&mut self, key: &str, data: Parts) -> Result<()>;
    /// As [`Store::put`], for a store that may be read-only. The error is retriable unless the store
    /// has denied the write, and the object may then exist.
    fn try_put(&mut self, key: &str, data: Parts) -> Result<()>;
    /// Writes an object unless it exists. Returns what the key then holds.
    fn put_new(&mut self, key: &str, data: Bytes) -> Result<Bytes>;
    /// Starts a [`Store::put`]. It waits while the store is behind.
    fn start_put(&mut self, key: String, data: Parts) -> Result<()>;
    /// Waits until all started writes are stored.
    fn finish_puts(&mut self) -> Result<()>;
    /// Removes the objects that exist, in any order.
    fn delete(&mut self, keys: Vec<String>) -> Result<()>;
}

/// A request for the batches of one partition, with markers and aborted records.
#[derive(Clone, Debug)]
#[allow(missing_docs)]
pub struct Fetch {
    pub partition: TopicPartition,
    /// Zero before Kafka 2.8.
    pub topic_id: Uuid,
    pub offset: i64,
    /// The `last_fetched_epoch`, with which a leader detects a truncation itself.
    pub last_epoch: Option<i32>,
    /// The wall clock before it was sent.
    pub created_ms: i64,
    /// The newest survey that a backup had received by then.
    pub survey: u64,
}

/// What a leader has at the offset of a [`Fetch`].
#[derive(Clone, Debug)]
#[allow(missing_docs)]
pub enum Response {
    Records {
        block: Bytes,
        high_watermark: i64,
    },
    /// Its log differs from the copy from `end` on, or earlier.
    Diverged {
        end: i64,
    },
    OutOfRange {
        start: i64,
        high_watermark: i64,
    },
}

/// The broker that a fetch went to, and the leader epoch that it named.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct Leader {
    pub id: i32,
    pub epoch: i32,
}

/// A completed [`Fetch`].
#[derive(Clone, Debug)]
#[allow(missing_docs)]
pub struct Fetched {
    pub fetch: Fetch,
    pub leader: Leader,
    pub received_ms: i64,
    pub result: Result<Response>,
}

/// The state of a transfer. Times are in ms since the epoch.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Progress {
    /// The size of the batches that this process has read.
    pub bytes: u64,
    /// For each topic, the offsets that remain to be copied or verified.
    pub lag: BTreeMap<String, i64>,
    /// The topics that need an operator.
    pub stopped: BTreeSet<String>,
    /// The offsets that the source deleted before this process could copy them.
    pub skipped_offsets: i64,
    /// The mirror, or the newest complete point, has all records from before this time.
    pub covers_ms: Option<i64>,
    /// When the group offsets of the mirror, or of that point, were read.
    pub groups_ms: Option<i64>,
    /// The number of that point.
    pub point: Option<u64>,
}

impl Progress {
    /// Adds offsets that remain to a topic's lag. Another cluster or a backup supplies them.
    pub fn add_lag(&mut self, topic: &str, offsets: Range<i64>) {
        let lag = self.lag.entry(topic.to_owned()).or_default();
        *lag = lag.saturating_add(offsets.end.saturating_sub(offsets.start).max(0));
    }
}

impl Error {
    /// Another attempt would repeat it.
    pub fn fatal(message: impl fmt::Display) -> Error {
        Error {
            message: message.to_string(),
            is_retriable: false,
        }
    }

    /// Another attempt may succeed.
    pub fn retriable(message: impl fmt::Display) -> Error {
        Error {
            message: message.to_string(),
            is_retriable: true,
        }
    }
}

impl Unusable {
    pub(crate) fn damaged(why: impl fmt::Display) -> Unusable {
        Unusable::Damaged(format!("is damaged: {why}"))
    }

    pub(crate) fn of(&self, key: &str) -> Error {
        Error::fatal(format_args!("{key} {self}"))
    }
}

impl fmt::Display for Unusable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Unusable::Missing => f.write_str("is missing"),
            Unusable::Unreadable(cause) => write!(f, "cannot be read: {cause}"),
            Unusable::Damaged(phrase) => f.write_str(phrase),
        }
    }
}
