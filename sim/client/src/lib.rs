//! Kafka clients as state machines that speak the real protocol over the simulated network.
//!
//! Each behaves like a real client: it learns versions from ApiVersions and topics from Metadata, matches responses by correlation id, times
//! out, reconnects, backs off and retries. It reports its acknowledgements and reads to the checker, and returns its network operations as
//! [`NetAction`]s. Nothing here knows about faults or the node's state.
#![forbid(unsafe_code)]

pub mod admin;
pub mod api_probe;
pub mod caller;
pub mod consumer;
pub mod generator;
pub mod group;
pub mod guest;
pub mod leaders;
pub mod misbehaving;
pub mod names;
pub mod pipeline;
pub mod probe;
pub mod producer;
pub mod queue;
pub mod quota_admin;
pub mod replication_admin;
pub mod session;
pub mod streams;
pub mod voters;

use bytes::Bytes;
use trialog_sim_base::choice::{Choices, Subsystem};
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::net::{ClientId, ToClient};
use trialog_sim_check::Checker;

pub use session::Profile;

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
    /// A random number below `bound` for this client. Each `kind` of choice has its own stream.
    pub fn below(&mut self, bound: u64, kind: u64) -> u64 {
        let subject = (self.me as u64) << 8 | kind;
        self.choices.below(bound, Subsystem::Client, subject)
    }

    /// A `pause` between two operations, extended by the run's slowdown. It grows by a second at most, so no deadline depends on that.
    #[must_use]
    pub fn paced(&self, pause: u64) -> u64 {
        pause + (pause * (self.slowdown - 1)).min(SECOND)
    }
}

/// Nanoseconds that a consumer waits after `empty_polls` consecutive empty fetches. Polling faster would cost time and test nothing new.
fn idle_pause(empty_polls: u64) -> u64 {
    empty_polls.saturating_sub(2).min(20) * 10 * MILLISECOND
}

/// Any client.
#[derive(Clone, Debug)]
pub enum Client {
    /// Sends records.
    Producer(producer::Producer),
    /// Reads manually assigned partitions.
    Consumer(consumer::Consumer),
    /// Reads the partitions that its group assigns to it.
    Member(Box<group::GroupConsumer>),
    /// Misbehaves in a group, and sends every group API.
    GroupFuzzer(Box<group::fuzzer::GroupFuzzer>),
    /// Runs the tasks that its streams group assigns to it.
    Streams(Box<streams::Instance>),
    /// Writes transactions.
    TxnWriter(Box<pipeline::writer::Writer>),
    /// Reads committed transactions.
    TxnReader(Box<pipeline::reader::Reader>),
    /// Sends the transaction APIs in any order.
    TxnFuzzer(Box<pipeline::fuzzer::Fuzzer>),
    /// Feeds, consumes or administers a share group.
    Queue(Box<queue::QueueClient>),
    /// Creates, grows and deletes topics.
    Admin(admin::Admin),
    /// Sets quotas.
    QuotaAdmin(quota_admin::QuotaAdmin),
    /// Sets replication throttles and cordons.
    ReplicationAdmin(replication_admin::ReplicationAdmin),
    /// Makes the calls of a script.
    Caller(caller::Caller),
    /// Tests one broker in the liveness phases.
    Probe(probe::Probe),
    /// Sends malformed requests.
    Misbehaving(misbehaving::MisbehavingClient),
}

impl Client {
    /// Handles a network event, or (`None`) the timer of [`Client::next_wake`].
    pub fn on_event(&mut self, cx: &mut Cx<'_>, event: Option<ToClient>) {
        match self {
            Client::Producer(producer) => producer.on_event(cx, event),
            Client::Consumer(consumer) => consumer.on_event(cx, event),
            Client::Member(member) => member.on_event(cx, event),
            Client::Streams(instance) => instance.on_event(cx, event),
            Client::TxnWriter(writer) => writer.on_event(cx, event),
            Client::TxnReader(reader) => reader.on_event(cx, event),
            Client::TxnFuzzer(fuzzer) => fuzzer.on_event(cx, event),
            Client::GroupFuzzer(fuzzer) => fuzzer.on_event(cx, event),
            Client::Queue(client) => client.on_event(cx, event),
            Client::Admin(admin) => admin.on_event(cx, event),
            Client::QuotaAdmin(admin) => admin.on_event(cx, event),
            Client::ReplicationAdmin(admin) => admin.on_event(cx, event),
            Client::Caller(caller) => caller.on_event(cx, event),
            Client::Probe(probe) => probe.on_event(cx, event),
            Client::Misbehaving(client) => client.on_event(cx, event),
        }
    }

    /// The time at which the client must be called even without an event.
    #[must_use]
    pub fn next_wake(&self) -> u64 {
        match self {
            Client::Producer(producer) => producer.next_wake(),
            Client::Consumer(consumer) => consumer.next_wake(),
            Client::Member(member) => member.next_wake(),
            Client::Streams(instance) => instance.next_wake(),
            Client::TxnWriter(writer) => writer.next_wake(),
            Client::TxnReader(reader) => reader.next_wake(),
            Client::TxnFuzzer(fuzzer) => fuzzer.next_wake(),
            Client::GroupFuzzer(fuzzer) => fuzzer.next_wake(),
            Client::Queue(client) => client.next_wake(),
            Client::Admin(admin) => admin.next_wake(),
            Client::QuotaAdmin(admin) => admin.next_wake(),
            Client::ReplicationAdmin(admin) => admin.next_wake(),
            Client::Caller(caller) => caller.next_wake(),
            Client::Probe(probe) => probe.next_wake(),
            Client::Misbehaving(client) => client.next_wake(),
        }
    }

    /// Called when the faults have ended: the client finishes its outstanding work and starts no more.
    pub fn wind_down(&mut self, now: u64) {
        match self {
            Client::Producer(producer) => producer.wind_down(now),
            Client::Consumer(consumer) => consumer.wind_down(now),
            Client::Member(member) => member.wind_down(now),
            Client::Streams(instance) => instance.wind_down(),
            Client::TxnWriter(writer) => writer.wind_down(),
            Client::TxnReader(reader) => reader.wind_down(),
            Client::TxnFuzzer(fuzzer) => fuzzer.wind_down(),
            Client::GroupFuzzer(fuzzer) => fuzzer.wind_down(),
            Client::Queue(client) => client.wind_down(),
            Client::Admin(admin) => admin.wind_down(now),
            Client::QuotaAdmin(admin) => admin.wind_down(now),
            Client::ReplicationAdmin(admin) => admin.wind_down(now),
            Client::Misbehaving(client) => client.wind_down(),
            Client::Caller(_) | Client::Probe(_) => {}
        }
    }

    /// After [`Client::wind_down`]: whether the client has made the required progress.
    #[must_use]
    pub fn is_done(&self, checker: &Checker) -> bool {
        match self {
            Client::Producer(producer) => producer.is_done(checker),
            Client::Consumer(consumer) => consumer.is_done(checker),
            Client::Member(member) => member.is_done(checker),
            Client::Streams(instance) => instance.is_done(),
            Client::TxnWriter(writer) => writer.is_done(),
            Client::TxnReader(reader) => reader.is_done(checker),
            Client::GroupFuzzer(_) | Client::TxnFuzzer(_) | Client::QuotaAdmin(_) => true,
            Client::Queue(client) => client.outstanding().is_none(),
            Client::Admin(admin) => admin.is_done(),
            Client::ReplicationAdmin(_) => true,
            Client::Caller(_) | Client::Probe(_) | Client::Misbehaving(_) => true,
        }
    }

    /// Called when the time for progress has run out: a final consumer that still waits for records reports the log end that it found.
    pub fn on_deadline(&mut self, checker: &mut Checker) {
        match self {
            Client::Consumer(consumer) => consumer.on_deadline(checker),
            Client::Producer(_)
            | Client::Member(_)
            | Client::Streams(_)
            | Client::TxnWriter(_)
            | Client::TxnReader(_)
            | Client::TxnFuzzer(_)
            | Client::Queue(_)
            | Client::GroupFuzzer(_)
            | Client::Admin(_)
            | Client::QuotaAdmin(_)
            | Client::ReplicationAdmin(_)
            | Client::Caller(_)
            | Client::Probe(_)
            | Client::Misbehaving(_) => {}
        }
    }

    /// The client's name in messages.
    #[must_use]
    pub fn name(&self) -> String {
        match self {
            Client::Producer(producer) => producer.name(),
            Client::Consumer(consumer) => consumer.name(),
            Client::Member(member) => member.name(),
            Client::Streams(instance) => instance.name(),
            Client::TxnWriter(writer) => writer.name(),
            Client::TxnReader(reader) => reader.name(),
            Client::TxnFuzzer(_) => "a transaction fuzzer".to_owned(),
            Client::GroupFuzzer(_) => "a group fuzzer".to_owned(),
            Client::Queue(client) => client.name(),
            Client::Admin(admin) => admin.name(),
            Client::QuotaAdmin(_) => "the quota admin".to_owned(),
            Client::ReplicationAdmin(_) => "the replication admin".to_owned(),
            Client::Caller(caller) => caller.name(),
            Client::Probe(probe) => probe.name(),
            Client::Misbehaving(_) => "a misbehaving client".to_owned(),
        }
    }

    /// Simulates a crash and restart of the client's process.
    pub fn restart(&mut self, cx: &mut Cx<'_>) {
        match self {
            Client::Producer(producer) => producer.restart(cx),
            Client::Consumer(consumer) => consumer.restart(cx),
            Client::Member(member) => member.restart(cx),
            Client::Streams(instance) => instance.restart(cx),
            Client::TxnWriter(writer) => writer.restart(cx),
            Client::TxnReader(reader) => reader.restart(cx),
            Client::TxnFuzzer(fuzzer) => fuzzer.restart(cx),
            Client::GroupFuzzer(fuzzer) => fuzzer.restart(cx),
            Client::Queue(client) => client.restart(cx),
            Client::Admin(admin) => admin.restart(cx),
            Client::QuotaAdmin(admin) => admin.restart(cx),
            Client::ReplicationAdmin(admin) => admin.restart(cx),
            Client::Caller(caller) => caller.restart(cx),
            Client::Probe(probe) => probe.restart(cx),
            Client::Misbehaving(client) => client.restart(cx),
        }
    }

    /// Describes the client's outstanding work, for the report of a stall.
    #[must_use]
    pub fn describe_wait(&self) -> String {
        match self {
            Client::Producer(producer) => producer.describe_wait(),
            Client::Consumer(consumer) => consumer.describe_wait(),
            Client::Member(member) => member.describe_wait(),
            Client::Streams(instance) => instance.describe_wait(),
            Client::TxnWriter(writer) => writer.describe_wait(),
            Client::TxnReader(reader) => reader.describe_wait(),
            Client::GroupFuzzer(_) | Client::TxnFuzzer(_) | Client::QuotaAdmin(_) => String::new(),
            Client::Queue(client) => client.outstanding().unwrap_or_default(),
            Client::Admin(admin) => admin.describe_wait(),
            Client::ReplicationAdmin(_) => String::new(),
            Client::Caller(_) | Client::Probe(_) | Client::Misbehaving(_) => String::new(),
        }
    }
}
