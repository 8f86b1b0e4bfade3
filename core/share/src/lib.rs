//! The delivery of records to share groups. KIP-932 and KIP-1191.
//!
//! The `leader` of a partition keeps a `window` of record locks for each group. It stores the outcomes through `client` at the share
//! coordinator (`state`), which may be on another broker. Membership and assignment are in `trialog-group`.
//!
//! A rejected record is stored as archiving, written to the dead-letter topic, and then stored as
//! archived.
//!
//! A record is not delivered again once its acknowledgement is committed, with two exceptions:
//!
//! - A replaced leader keeps delivering until it learns of its successor, as in Kafka.
//! - With `share.version` 1, a delayed initialization of a partition that was added to a topic can
//!   deliver its first records again.
//!
//! A group that is deleted and created again rejects the late acknowledgements of the old group's
//! members, unless `__consumer_offsets` was compacted and reloaded in between.
#![forbid(unsafe_code)]

pub mod client;
mod instrumentation;
pub mod leader;
pub mod sessions;
pub mod state;
pub mod window;

use trialog_coordinator::partition_for;
use trialog_metadata::{Image, SHARE_STATE_TOPIC};
use trialog_wire::Str;
use trialog_wire::ids::{PartitionIndex, Uuid};

pub use instrumentation::Mutant;

/// A topic id and a partition index.
pub type TopicPartition = (Uuid, i32);

/// Identifies a share partition: one group's view of one partition.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ShareKey {
    /// The partition index.
    pub partition: i32,
    /// The topic id.
    pub topic: Uuid,
    /// The group id.
    pub group: Str,
}

impl ShareKey {
    /// The key of `group` in a partition.
    #[must_use]
    pub fn new(group: &Str, (topic, partition): TopicPartition) -> ShareKey {
        ShareKey {
            partition,
            topic,
            group: group.clone(),
        }
    }

    /// Parses the key of a FindCoordinator request: `group:topic id:partition`.
    #[must_use]
    pub fn parse(text: &str) -> Option<ShareKey> {
        let mut fields = text.rsplitn(3, ':');
        Some(ShareKey {
            partition: fields.next()?.parse().ok()?,
            topic: fields.next()?.parse().ok()?,
            group: fields
                .next()
                .filter(|group| !group.trim().is_empty())?
                .to_owned()
                .into(),
        })
    }

    /// The partition of `__share_group_state` that holds its state; `None` until that topic exists.
    #[must_use]
    pub fn state_partition(&self, image: &Image) -> Option<PartitionIndex> {
        let topic = image.topics.by_name(SHARE_STATE_TOPIC)?;
        let text = format!("{}:{}:{}", self.group, self.topic, self.partition);
        Some(partition_for(&text, topic.partitions.len()))
    }
}

/// Groups the consecutive entries of each topic, as requests and responses nest them.
pub fn by_topic<T>(
    entries: impl IntoIterator<Item = (Uuid, T)>,
) -> impl Iterator<Item = (Uuid, Vec<T>)> {
    let mut topics: Vec<(Uuid, Vec<T>)> = Vec::new();
    for (topic, entry) in entries {
        match topics.last_mut() {
            Some((last, entries)) if *last == topic => entries.push(entry),
            _ => topics.push((topic, vec![entry])),
        }
    }
    topics.into_iter()
}
