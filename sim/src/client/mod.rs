//! Kafka clients as state machines that speak the real protocol over the simulated network.
//!
//! Each is as trusting as a real one and no more: it learns versions from ApiVersions and topics from Metadata, matches answers
//! by correlation id, times out, reconnects, backs off and retries. What it was told and saw goes to the checker; how it asks
//! for the network comes back as [`Act`]s. Nothing here knows of faults, or of the node's state.

/// A message with these fields, and the defaults for all others.
macro_rules! message {
    ($($path:ident)::+ { $($field:ident $(: $value:expr)?),* $(,)? }) => {{
        #[allow(clippy::needless_update)]
        let message = trialog_core::wire::$($path)::+ { $($field $(: $value)?,)* ..Default::default() };
        message
    }};
}

pub mod admin;
pub mod api_probe;
pub mod caller;
pub mod consumer;
pub mod group;
pub(crate) mod guest;
pub mod leaders;
pub mod pipeline;
pub mod probe;
pub mod producer;
pub mod quota_admin;
pub mod records;
pub mod replication_admin;
pub mod session;
pub mod stranger;
pub(crate) mod voters;

use bytes::Bytes;

use crate::check::{Checker, GroupNo, TopicNo, name_of};
use crate::choice::{Choices, Subsystem};
use crate::net::{ClientId, ToClient};

pub use session::Profile;

/// One of the connections that a client may have at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Line {
    /// All that most clients have.
    First,
    /// On which a member of a group reads, while its coordinator is at the other end of the first.
    Second,
}

/// What a client wants of the network, and of which connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Act {
    /// Open it: to the node of this id, or to any.
    Connect(Line, Option<i32>),
    /// Send bytes on it.
    Send(Line, Bytes),
    /// Close it.
    Close(Line),
}

/// One nanosecond-based unit of simulated time.
pub const MILLISECOND: u64 = 1_000_000;
/// A second of simulated time.
pub const SECOND: u64 = 1_000_000_000;

/// What a client is handed when something happens.
#[derive(Debug)]
pub struct Cx<'a> {
    /// Simulated time.
    pub now: u64,
    /// The client's own wall clock, in milliseconds since 1970.
    pub wall_ms: i64,
    /// Who it is.
    pub me: ClientId,
    /// How many nodes there are in its `bootstrap.servers`.
    pub nodes: usize,
    /// Which of its connections the event is about, if there is one.
    pub line: Line,
    /// For what it does next.
    pub choices: &'a mut Choices,
    /// Whom it tells what it was promised and what it saw.
    pub checker: &'a mut Checker,
    /// What it wants of the network.
    pub acts: &'a mut Vec<Act>,
}

impl Cx<'_> {
    /// A number below `bound` for this client; `what` tells one kind of choice from another.
    pub fn below(&mut self, bound: u64, what: u64) -> u64 {
        let subject = (self.me as u64) << 8 | what;
        self.choices.below(bound, Subsystem::Client, subject)
    }
}

/// Nanoseconds that a consumer waits after so many fetches in a row without records. More of them cost time and show nothing new.
fn idle_pause(empty_polls: u64) -> u64 {
    empty_polls.saturating_sub(2).min(20) * 10 * MILLISECOND
}

/// Stands in topic names before the number.
const TOPIC_PREFIX: &str = "topic-";

/// The name of a topic of the run; later topics may have it again.
#[must_use]
pub fn topic_name(topic: TopicNo) -> String {
    format!("{TOPIC_PREFIX}{}", name_of(topic))
}

/// What the topics of this name have in common; `None` if it is no topic of the run.
#[must_use]
pub fn number_in(name: &str) -> Option<TopicNo> {
    name.strip_prefix(TOPIC_PREFIX)?.parse().ok()
}

/// Stands in the names of groups before the number.
const GROUP_PREFIX: &str = "group-";

/// The name of a group of the run.
#[must_use]
pub fn group_name(group: GroupNo) -> String {
    format!("{GROUP_PREFIX}{group}")
}

/// The group of this name; `None` if it is no group of the run.
#[must_use]
pub fn group_in(name: &str) -> Option<GroupNo> {
    name.strip_prefix(GROUP_PREFIX)?.parse().ok()
}

/// Which of `topics` has this name; the newest, if several have.
#[must_use]
pub fn named(name: &str, topics: impl Iterator<Item = TopicNo>) -> Option<TopicNo> {
    let number = number_in(name)?;
    topics.filter(|topic| name_of(*topic) == number).max()
}

/// Any client.
#[derive(Clone, Debug)]
pub enum Client {
    /// Sends records.
    Producer(producer::Producer),
    /// Reads partitions that it was assigned.
    Consumer(consumer::Consumer),
    /// Reads partitions that its group gives it.
    Member(Box<group::GroupConsumer>),
    /// Misbehaves in a group, and sends every group API.
    GroupFuzzer(Box<group::fuzzer::GroupFuzzer>),
    /// Writes transactions.
    TxnWriter(Box<pipeline::writer::Writer>),
    /// Reads committed transactions.
    TxnReader(Box<pipeline::reader::Reader>),
    /// Creates, grows and deletes.
    Admin(admin::Admin),
    /// Sets quotas.
    QuotaAdmin(quota_admin::QuotaAdmin),
    /// Sets replication throttles and cordons.
    ReplicationAdmin(replication_admin::ReplicationAdmin),
    /// Makes the calls of a script.
    Caller(caller::Caller),
    /// Tests one broker in the liveness phases.
    Probe(probe::Probe),
    /// Sends what is no request.
    Stranger(stranger::Stranger),
}

impl Client {
    /// Something arrived, or (`None`) the time of [`Client::next_wake`] has come.
    pub fn happens(&mut self, cx: &mut Cx<'_>, event: Option<ToClient>) {
        match self {
            Client::Producer(producer) => producer.happens(cx, event),
            Client::Consumer(consumer) => consumer.happens(cx, event),
            Client::Member(member) => member.happens(cx, event),
            Client::TxnWriter(writer) => writer.happens(cx, event),
            Client::TxnReader(reader) => reader.happens(cx, event),
            Client::GroupFuzzer(fuzzer) => fuzzer.happens(cx, event),
            Client::Admin(admin) => admin.happens(cx, event),
            Client::QuotaAdmin(admin) => admin.happens(cx, event),
            Client::ReplicationAdmin(admin) => admin.happens(cx, event),
            Client::Caller(caller) => caller.happens(cx, event),
            Client::Probe(probe) => probe.happens(cx, event),
            Client::Stranger(stranger) => stranger.happens(cx, event),
        }
    }

    /// When it wants to be called without an event.
    #[must_use]
    pub fn next_wake(&self) -> u64 {
        match self {
            Client::Producer(producer) => producer.next_wake(),
            Client::Consumer(consumer) => consumer.next_wake(),
            Client::Member(member) => member.next_wake(),
            Client::TxnWriter(writer) => writer.next_wake(),
            Client::TxnReader(reader) => reader.next_wake(),
            Client::GroupFuzzer(fuzzer) => fuzzer.next_wake(),
            Client::Admin(admin) => admin.next_wake(),
            Client::QuotaAdmin(admin) => admin.next_wake(),
            Client::ReplicationAdmin(admin) => admin.next_wake(),
            Client::Caller(caller) => caller.next_wake(),
            Client::Probe(probe) => probe.next_wake(),
            Client::Stranger(stranger) => stranger.next_wake(),
        }
    }

    /// The faults are over: it finishes what it began and then rests.
    pub fn wind_down(&mut self, now: u64) {
        match self {
            Client::Producer(producer) => producer.wind_down(now),
            Client::Consumer(consumer) => consumer.wind_down(now),
            Client::Member(member) => member.wind_down(now),
            Client::TxnWriter(writer) => writer.wind_down(),
            Client::TxnReader(reader) => reader.wind_down(),
            Client::GroupFuzzer(fuzzer) => fuzzer.wind_down(),
            Client::Admin(admin) => admin.wind_down(now),
            Client::QuotaAdmin(admin) => admin.wind_down(now),
            Client::ReplicationAdmin(admin) => admin.wind_down(now),
            Client::Stranger(stranger) => stranger.wind_down(),
            Client::Caller(_) | Client::Probe(_) => {}
        }
    }

    /// After [`Client::wind_down`]: has it made the progress that was asked for?
    #[must_use]
    pub fn rests(&self, checker: &Checker) -> bool {
        match self {
            Client::Producer(producer) => producer.rests(checker),
            Client::Consumer(consumer) => consumer.rests(checker),
            Client::Member(member) => member.rests(checker),
            Client::TxnWriter(writer) => writer.rests(),
            Client::TxnReader(reader) => reader.rests(checker),
            Client::GroupFuzzer(_) | Client::QuotaAdmin(_) => true,
            Client::Admin(admin) => admin.rests(),
            Client::ReplicationAdmin(_) => true,
            Client::Caller(_) | Client::Probe(_) | Client::Stranger(_) => true,
        }
    }

    /// The time is over: a reader that waits for what ought to be there says what it found instead.
    pub fn settle_for_less(&mut self, checker: &mut Checker) {
        match self {
            Client::Consumer(consumer) => consumer.settle_for_less(checker),
            Client::Producer(_)
            | Client::Member(_)
            | Client::TxnWriter(_)
            | Client::TxnReader(_)
            | Client::GroupFuzzer(_)
            | Client::Admin(_)
            | Client::QuotaAdmin(_)
            | Client::ReplicationAdmin(_)
            | Client::Caller(_)
            | Client::Probe(_)
            | Client::Stranger(_) => {}
        }
    }

    /// What it is, for sentences.
    #[must_use]
    pub fn name(&self) -> String {
        match self {
            Client::Producer(producer) => producer.name(),
            Client::Consumer(consumer) => consumer.name(),
            Client::Member(member) => member.name(),
            Client::TxnWriter(writer) => writer.name(),
            Client::TxnReader(reader) => reader.name(),
            Client::GroupFuzzer(_) => "a group fuzzer".to_owned(),
            Client::Admin(admin) => admin.name(),
            Client::QuotaAdmin(_) => "the quota admin".to_owned(),
            Client::ReplicationAdmin(_) => "the replication admin".to_owned(),
            Client::Caller(caller) => caller.name(),
            Client::Probe(probe) => probe.name(),
            Client::Stranger(_) => "a misbehaving client".to_owned(),
        }
    }

    /// Its process ends without a word and starts anew.
    pub fn restart(&mut self, cx: &mut Cx<'_>) {
        match self {
            Client::Producer(producer) => producer.restart(cx),
            Client::Consumer(consumer) => consumer.restart(cx),
            Client::Member(member) => member.restart(cx),
            Client::TxnWriter(writer) => writer.restart(cx),
            Client::TxnReader(reader) => reader.restart(cx),
            Client::GroupFuzzer(fuzzer) => fuzzer.restart(cx),
            Client::Admin(admin) => admin.restart(cx),
            Client::QuotaAdmin(admin) => admin.restart(cx),
            Client::ReplicationAdmin(admin) => admin.restart(cx),
            Client::Caller(caller) => caller.restart(cx),
            Client::Probe(probe) => probe.restart(cx),
            Client::Stranger(stranger) => stranger.restart(cx),
        }
    }

    /// What it waits for, for a report of a stall.
    #[must_use]
    pub fn waits_for(&self) -> String {
        match self {
            Client::Producer(producer) => producer.waits_for(),
            Client::Consumer(consumer) => consumer.waits_for(),
            Client::Member(member) => member.waits_for(),
            Client::TxnWriter(writer) => writer.waits_for(),
            Client::TxnReader(reader) => reader.waits_for(),
            Client::GroupFuzzer(_) | Client::QuotaAdmin(_) => String::new(),
            Client::Admin(admin) => admin.waits_for(),
            Client::ReplicationAdmin(_) => String::new(),
            Client::Caller(_) | Client::Probe(_) | Client::Stranger(_) => String::new(),
        }
    }
}
