//! Kafka clients as state machines that speak the real protocol over the simulated network.
//!
//! Each behaves like a real client: it learns versions from ApiVersions and topics from Metadata, matches responses by correlation id, times
//! out, reconnects, backs off and retries. It reports its acknowledgements and reads to the checker, and returns its network operations as
//! [`NetAction`]s. Nothing here knows about faults or the node's state.
#![forbid(unsafe_code)]

pub mod admin;
pub mod api_probe;
pub mod caller;
pub mod committer;
pub mod consumer;
pub mod gap_importer;
pub mod generator;
pub mod group;
pub mod guest;
pub mod importer;
pub mod job;
mod lookup;
pub mod misbehaving;
pub mod names;
pub mod pipeline;
pub mod probe;
pub mod producer;
pub mod queue;
pub mod session;
pub mod streams;
pub mod voters;

use std::any::Any;
use std::fmt::Debug;

use bytes::Bytes;
use trialog_sim_base::choice::{Choices, Subsystem};
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::net::{ClientId, ToClient};
use trialog_sim_base::{Rule, Subject};
use trialog_sim_check::Checker;

pub use session::Profile;

/// A slowdown extends any pause as if it were this long, or a tight loop would stay tight.
const PACED_PAUSE_MIN: u64 = 15 * MILLISECOND;

/// One of the connections that a client may have open at the same time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Line {
    /// The only connection of most clients.
    First,
    /// A group member's connection for fetching; its first one goes to the coordinator.
    Second,
}

/// A client's network operation on one of its connections.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NetAction {
    /// Connect to the node with this id, or to any node.
    Connect(Line, Option<i32>),
    /// Send bytes.
    Send(Line, Bytes),
    /// Read further responses at this many bytes a second.
    LimitReading(Line, u64),
    /// Close the connection.
    Close(Line),
}

/// The context of a call into a client.
#[derive(Debug)]
pub struct Cx<'a> {
    /// Simulated time.
    pub now: u64,
    /// The client's own wall clock, in milliseconds since 1970.
    pub wall_ms: i64,
    /// The client's id.
    pub me: ClientId,
    /// How many nodes there are in its `bootstrap.servers`.
    pub nodes: usize,
    /// The factor for the pauses between operations: 1, or more while the run exceeds its budget of events.
    pub slowdown: u64,
    /// Producers, group fuzzers and streams instances start no writes, so that followers can catch up.
    pub is_load_paused: bool,
    /// The connection that the event, if any, belongs to.
    pub line: Line,
    /// The source of random choices.
    pub choices: &'a mut Choices,
    /// Receives the client's acknowledgements and reads.
    pub checker: &'a mut Checker,
    /// Collects the client's network operations.
    pub actions: &'a mut Vec<NetAction>,
}

impl Cx<'_> {
    /// Records a violation that concerns this client.
    pub fn violate(&mut self, rule: impl Into<Rule>, message: String) {
        (self.checker).violate_of(Subject::Client(self.me), rule, message);
    }

    /// A random number below `bound` for this client. Each `kind` of choice has its own stream.
    pub fn below(&mut self, bound: u64, kind: u64) -> u64 {
        let subject = (self.me as u64) << 8 | kind;
        self.choices.below(bound, Subsystem::Client, subject)
    }

    /// A `pause` between two operations, extended by the run's slowdown. It grows by a second at most, so no deadline depends on that.
    #[must_use]
    pub fn paced(&self, pause: u64) -> u64 {
        let extension = pause.max(PACED_PAUSE_MIN) * (self.slowdown - 1);
        pause + extension.min(SECOND)
    }
}

/// Nanoseconds that a consumer waits after `empty_polls` consecutive empty fetches. Polling faster would cost time and test nothing new.
fn idle_pause(empty_polls: u64) -> u64 {
    empty_polls.saturating_sub(2).min(20) * 10 * MILLISECOND
}

/// The sequence that follows `count` records from `first` on. After `i32::MAX` comes 0, as in Kafka's
/// `DefaultRecordBatch.incrementSequence`.
fn sequence_after(first: i32, count: usize) -> i32 {
    first.wrapping_add(count as i32) & i32::MAX
}

/// A simulated client process. The defaults suit a client that need not make progress.
pub trait Client: CloneClient + Any + Debug + Send {
    /// The client's name in messages.
    fn name(&self) -> String;

    /// Handles a network event, or (`None`) the timer of [`Client::next_wake`].
    fn on_event(&mut self, cx: &mut Cx<'_>, event: Option<ToClient>);

    /// The time at which the client must be called even without an event.
    fn next_wake(&self) -> u64;

    /// Simulates a crash and restart of the client's process.
    fn restart(&mut self, cx: &mut Cx<'_>);

    /// Called when the faults have ended: the client finishes its work and starts no more.
    fn wind_down(&mut self, _now: u64) {}

    /// After [`Client::wind_down`]: whether the client has made the required progress.
    fn is_done(&self, _checker: &Checker) -> bool {
        true
    }

    /// Describes the client's outstanding work, for the report of a stall.
    fn describe_wait(&self) -> String {
        String::new()
    }

    /// Called when the time for progress has run out, before a stall is reported.
    fn on_deadline(&mut self, _checker: &mut Checker) {}
}

impl dyn Client {
    /// Whether the client is a `T`.
    #[must_use]
    pub fn is<T: Client>(&self) -> bool {
        (self as &dyn Any).is::<T>()
    }

    /// The client, if it is a `T`.
    #[must_use]
    pub fn downcast_ref<T: Client>(&self) -> Option<&T> {
        (self as &dyn Any).downcast_ref()
    }

    /// The client, if it is a `T`.
    pub fn downcast_mut<T: Client>(&mut self) -> Option<&mut T> {
        (self as &mut dyn Any).downcast_mut()
    }
}

/// Lets a world be cloned with its clients. A client only derives `Clone`.
pub trait CloneClient {
    /// Clones the client into a new box.
    fn clone_client(&self) -> Box<dyn Client>;
}

impl<T: Client + Clone> CloneClient for T {
    fn clone_client(&self) -> Box<dyn Client> {
        Box::new(self.clone())
    }
}

impl Clone for Box<dyn Client> {
    fn clone(&self) -> Self {
        self.as_ref().clone_client()
    }
}
