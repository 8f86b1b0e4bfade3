//! The checker: compares the guarantees that clients received with what they observed.
//!
//! Owns a model of every partition (a list of the record at each offset) and of every record ever sent. It is checked incrementally as clients
//! report responses, in full by [`Checker::audit`], and finally by [`Checker::finish`]. The rules follow the public Jepsen workload for Kafka,
//! and the durability contract: a record that acks=all acknowledged or a consumer has read survives every power loss; a record that acks=1
//! acknowledged survives a process crash. This model never inspects the node or its disk; [`image`], [`offsets_log`] and [`stored`] do.

mod audit;
pub(crate) mod authorization;
pub(crate) mod cluster;
pub(crate) mod compaction;
mod configured;
pub mod coordinator;
pub mod derived;
pub(crate) mod fencing;
mod flushed;
mod groups;
pub mod image;
mod invariant;
mod leaders;
mod leadership;
mod medium;
pub mod moved;
pub(crate) mod moves;
pub mod offsets_log;
mod partition;
pub mod quorum;
mod reads;
pub(crate) mod replicas;
mod responses;
mod retained;
mod risk;
mod rollback;
pub mod stored;
mod subject;
mod topics;
mod traffic;
mod transactions;
pub(crate) mod voters;

use std::collections::{BTreeMap, BTreeSet};

pub use groups::{CommitEnd, CommitNo, GroupNo, GroupRules, Member};
pub use invariant::{Invariant, Violation};
pub use partition::{Lookup, Target};
pub use reads::{Poll, Polled};
pub use responses::{FORWARDED, NodeView};
pub use retained::Checks;
pub use risk::{Cause, Outage, Risk};
pub use subject::Subject;
pub use topics::{TopicRules, TopicState, name_of, next_of_name};
pub use transactions::{Consumed, Stream, TxnNo, TxnRecord};

use trialog_core::wire::batch::Compression;

use crate::net::MachineId;
use partition::PartitionModel;
use topics::TopicModel;

/// The number of a topic in the run.
pub type TopicNo = u32;

/// A partition of the run.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct TopicPartition {
    /// The topic's number.
    pub topic: TopicNo,
    /// The partition index.
    pub index: i32,
}

impl TopicPartition {
    /// The name of its log's directory.
    #[must_use]
    pub fn directory(self) -> String {
        format!("{}-{}", crate::client::topic_name(self.topic), self.index)
    }
}

/// Violation messages print lists and pending tasks that contain partitions.
impl std::fmt::Debug for TopicPartition {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{self}")
    }
}

impl std::fmt::Display for TopicPartition {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "{}-{}",
            crate::client::topic_name(self.topic),
            self.index
        )?;
        match name_of(self.topic) == self.topic {
            true => Ok(()),
            false => f.write_str(" (recreated)"),
        }
    }
}

/// The offsets of a partition that were known to be committed and deleted when a request was sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Bounds {
    /// One past the last offset that must survive every fault.
    pub committed: i64,
    /// One past the last offset that must never be read again.
    pub deleted: i64,
}

/// Identifies one record of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RecordId {
    /// The producer's number.
    pub producer: u32,
    /// The record's index among that producer's records, from 0.
    pub nth: u32,
}

impl std::fmt::Display for RecordId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "p{}#{}", self.producer, self.nth)
    }
}

/// The most bytes that a record alone in its batch takes in addition to its value, with any codec.
const OVERHEAD_MAX: u64 = 160;

/// The outcome of a send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SendState {
    /// The client still waits or retries.
    Pending,
    /// Acknowledged, with the offset if the response had one.
    Acked { offset: Option<i64>, acks: i16 },
    /// Definitively rejected at its only attempt, so it is not in the log.
    Rejected,
    /// The outcome is unknown: the client gave up or used acks=0, or a power loss followed its acks=1 write.
    Unknown,
}

#[derive(Clone, Copy, Debug)]
struct Send {
    to: TopicPartition,
    /// The simulated time at which the producer created it.
    at: u64,
    timestamp: i64,
    /// The timestamp that the broker assigned, if the topic uses LogAppendTime.
    stamped: Option<i64>,
    /// An upper bound of its size in the log.
    bytes: u64,
    attempts: u32,
    /// An attempt identified the topic by name, so it may have reached a recreated topic of that name.
    by_name: bool,
    state: SendState,
    /// The offset at which it was first read or acknowledged.
    first_offset: Option<i64>,
}

#[derive(Clone, Debug)]
struct ProducerModel {
    idempotent: bool,
    ordered: bool,
    codec: Compression,
    sends: Vec<Send>,
}

/// Everything that was acknowledged and observed in one run.
#[derive(Clone, Debug, Default)]
pub struct Checker {
    now: u64,
    topics: BTreeMap<TopicNo, TopicModel>,
    partitions: BTreeMap<TopicPartition, PartitionModel>,
    compacted: BTreeMap<TopicPartition, compaction::History>,
    producers: Vec<ProducerModel>,
    producer_ids: BTreeSet<i64>,
    groups: BTreeMap<GroupNo, groups::GroupModel>,
    transactions: transactions::Transactions,
    responses: responses::ResponseModel,
    due: retained::Due,
    limits: configured::Limits,
    unflushed: flushed::Unflushed,
    /// The times at which a broker's wall clock jumped. After a jump, anything with an expiry may expire at once.
    clock_set: Vec<u64>,
    /// The machines on which a partition has a corrupt record or auxiliary file. Its records may be unavailable, but never wrong.
    corrupt: BTreeMap<TopicPartition, BTreeSet<MachineId>>,
    /// Replicas whose corrupt files are set aside, and whose new log no fault has touched.
    replaced: BTreeSet<(MachineId, TopicPartition)>,
    /// Partitions with a corrupt time index: a lookup by timestamp may skip a segment.
    corrupt_time_indexes: BTreeSet<TopicPartition>,
    leaders: leaders::Leaders,
    /// How far the metadata has propagated in a cluster; `None` in a single-node run.
    spread: Option<topics::Propagation>,
    /// The greatest wall-clock time that any broker has had, in milliseconds. Retention may have used it.
    broker_wall_ms: i64,
    operations: u64,
    /// The topic properties that the brokers' configuration sets for all topics.
    topic_defaults: BTreeMap<String, String>,
    ledger: risk::Ledger,
    rollbacks: rollback::Rollbacks,
    violation: Option<Violation>,
}

impl Checker {
    /// A checker with an empty history.
    #[must_use]
    pub fn new() -> Checker {
        Checker::default()
    }

    /// Sets the simulated time of the events that are reported next.
    pub fn at(&mut self, now: u64) {
        self.now = now;
    }

    /// Records a reading of a broker's wall clock, in milliseconds.
    pub fn broker_wall(&mut self, ms: i64) {
        self.broker_wall_ms = self.broker_wall_ms.max(ms);
    }

    /// A fault corrupted a record or an auxiliary file of this replica. Requests that need it may fail indefinitely.
    pub fn replica_corrupted(&mut self, machine: MachineId, tp: TopicPartition) {
        self.corrupt.entry(tp).or_default().insert(machine);
        self.replaced.remove(&(machine, tp));
    }

    /// A broker sets the files of a corrupt replica aside. A power loss may still bring them back.
    pub fn repair_started(&mut self, machine: MachineId, tp: TopicPartition) {
        self.replaced.insert((machine, tp));
    }

    /// The log that replaces a corrupt one has caught up, so every rule applies to the replica again.
    pub fn repaired(&mut self, machine: MachineId, tp: TopicPartition) {
        if self.replaced.remove(&(machine, tp)) {
            self.corrupt.entry(tp).or_default().remove(&machine);
            self.corrupt.retain(|_, machines| !machines.is_empty());
            self.replica_is_replaced(machine, tp);
        }
    }

    /// Discards the violation unless it is of one of these invariants. For faults after the final read, which destroy records on purpose.
    pub fn retain_violation(&mut self, invariants: &[Invariant]) {
        self.violation
            .take_if(|violation| !invariants.contains(&violation.invariant));
    }

    /// A fault corrupted a time index of this partition. Its records must survive, but lookups by timestamp trust the index.
    pub fn time_index_corrupted(&mut self, tp: TopicPartition) {
        self.corrupt_time_indexes.insert(tp);
    }

    /// Whether a fault corrupted a time index of this partition.
    #[must_use]
    pub fn has_corrupt_time_index(&self, tp: TopicPartition) -> bool {
        self.corrupt_time_indexes.contains(&tp)
    }

    /// A fault corrupted a checkpoint of log start offsets, so deleted records may reappear.
    pub fn start_offsets_corrupted(&mut self) {
        for partition in self.partitions.values_mut() {
            partition.deleted_end = 0;
        }
    }

    /// Whether the replica on this machine has a corrupt file.
    #[must_use]
    pub fn is_corrupt_on(&self, machine: MachineId, tp: TopicPartition) -> bool {
        self.corrupt
            .get(&tp)
            .is_some_and(|on| on.contains(&machine))
    }

    /// Whether any replica of this partition has a corrupt record or auxiliary file.
    #[must_use]
    pub fn is_corrupt(&self, tp: TopicPartition) -> bool {
        self.corrupt.contains_key(&tp)
    }

    /// The first violation of the run.
    #[must_use]
    pub fn violation(&self) -> Option<&Violation> {
        self.violation.as_ref()
    }

    /// The number of successful operations: produced batches, polls that returned records, lookups and admin requests.
    #[must_use]
    pub fn operations(&self) -> u64 {
        self.operations
    }

    /// Records a violation that concerns the node, or the client that reports it. Only the first violation of a run is kept.
    pub fn violate(&mut self, invariant: Invariant, message: String) {
        self.violate_of(Subject::Node, invariant, message);
    }

    /// Counts a successful operation of any other kind.
    pub fn acknowledged(&mut self) {
        self.operations += 1;
    }

    /// Adds a producer and returns its number. It is `ordered` if it is idempotent or has at most one request in flight.
    pub fn add_producer(&mut self, idempotent: bool, ordered: bool, codec: Compression) -> u32 {
        self.producers.push(ProducerModel {
            idempotent,
            ordered,
            codec,
            sends: Vec::new(),
        });
        u32::try_from(self.producers.len() - 1).expect("few producers")
    }

    /// A producer will send one more record, with a value of `len` bytes.
    pub fn sends(
        &mut self,
        producer: u32,
        to: TopicPartition,
        timestamp: i64,
        len: usize,
    ) -> RecordId {
        let sends = &mut self.producers[producer as usize].sends;
        sends.push(Send {
            to,
            at: self.now,
            timestamp,
            stamped: None,
            bytes: OVERHEAD_MAX + len as u64,
            attempts: 0,
            by_name: false,
            state: SendState::Pending,
            first_offset: None,
        });
        RecordId {
            producer,
            nth: u32::try_from(sends.len() - 1).expect("few records"),
        }
    }

    /// A broker allocated a producer id. No id may be allocated twice.
    pub fn producer_id(&mut self, id: i64) {
        self.operations += 1;
        if !self.producer_ids.insert(id) {
            self.violate(
                Invariant::Replay,
                format!("the producer id {id} was allocated twice"),
            );
        }
    }

    fn send(&mut self, id: RecordId) -> &mut Send {
        &mut self.producers[id.producer as usize].sends[id.nth as usize]
    }

    /// A producer sends or retries these records. With `by_name`, the request has no topic id.
    pub fn attempts(&mut self, ids: &[RecordId], by_name: bool) {
        for id in ids {
            let send = self.send(*id);
            send.attempts += 1;
            send.by_name |= by_name;
        }
    }

    /// A batch was acknowledged at offset `base`; `None` if the response had no offset.
    pub fn acked(&mut self, ids: &[RecordId], tp: TopicPartition, base: Option<i64>, acks: i16) {
        self.operations += 1;
        let acks = if self.rules(tp.topic).loose_flush {
            1
        } else {
            acks
        };
        // The next leader may lack an acks=1 write. `check_leader_ack` covers it within its leader epoch.
        if self.is_gone(tp.topic)
            || self.is_rolled_back(tp)
            || (acks != -1 && self.is_replicated(tp))
        {
            return self.gave_up(ids);
        }
        for (delta, id) in (0_i64..).zip(ids) {
            let offset = base.map(|base| base + delta);
            self.send(*id).state = SendState::Acked { offset, acks };
            if let Some(offset) = offset {
                self.observe_record(tp, offset, *id);
            }
        }
        let partition = self.partitions.entry(tp).or_default();
        if let Some(base) = base {
            let end = base + ids.len() as i64;
            match acks {
                -1 => partition.committed_end = partition.committed_end.max(end),
                _ => partition.written_end = partition.written_end.max(end),
            }
        }
    }

    /// A batch was rejected with an error that is not retried.
    pub fn rejected(&mut self, ids: &[RecordId]) {
        for id in ids {
            let send = self.send(*id);
            send.state = match send.attempts {
                0 | 1 => SendState::Rejected,
                _ => SendState::Unknown,
            };
        }
    }

    /// The producer will never learn the outcome of these records.
    ///
    /// A plain producer's old attempt may still arrive after its later records; an idempotent one's is fenced.
    pub fn gave_up(&mut self, ids: &[RecordId]) {
        for id in ids {
            self.send(*id).state = SendState::Unknown;
            let producer = &mut self.producers[id.producer as usize];
            producer.ordered &= producer.idempotent;
        }
    }

    /// One past the last offset that must survive every fault.
    #[must_use]
    pub fn committed_end(&self, tp: TopicPartition) -> i64 {
        self.partitions
            .get(&tp)
            .map_or(0, |partition| partition.committed_end)
    }

    /// One past the last offset that is known to hold a record since the last power loss. The high watermark has reached it, or soon will.
    #[must_use]
    pub fn known_end(&self, tp: TopicPartition) -> i64 {
        self.partitions.get(&tp).map_or(0, |partition| {
            let known = partition.known().last().map_or(0, |(offset, _)| offset + 1);
            known.max(self.ledger.final_end(tp))
        })
    }

    /// Whether the partition has several replicas.
    #[must_use]
    pub fn is_replicated(&self, tp: TopicPartition) -> bool {
        self.rules(tp.topic).replicated
    }

    /// Whether retention may delete records of this partition.
    #[must_use]
    pub fn has_retention(&self, tp: TopicPartition) -> bool {
        self.rules(tp.topic).has_retention()
    }

    /// The first offset that must still exist, unless retention has deleted it: see [`Checker::has_retention`].
    #[must_use]
    pub fn kept_from(&self, tp: TopicPartition) -> i64 {
        self.partitions
            .get(&tp)
            .map_or(0, |partition| partition.delete_limit)
    }

    /// The records below `offset` may be deleted, by a DeleteRecords request or by retention.
    pub fn may_delete(&mut self, tp: TopicPartition, offset: i64) {
        let partition = self.partitions.entry(tp).or_default();
        partition.delete_limit = partition.delete_limit.max(offset);
    }

    /// A response confirmed that the records below `offset` are deleted.
    pub fn records_deleted(&mut self, tp: TopicPartition, offset: i64) {
        let partition = self.partitions.entry(tp).or_default();
        partition.deleted_end = partition.deleted_end.max(offset);
    }

    /// The bounds that the response to a request sent now must respect.
    #[must_use]
    pub fn bounds(&self, tp: TopicPartition) -> Bounds {
        let partition = self.partitions.get(&tp);
        Bounds {
            committed: partition.map_or(0, |partition| partition.committed_end),
            deleted: partition.map_or(0, |partition| partition.deleted_end),
        }
    }

    /// An acknowledgement or a poll shows that record `id` is at `offset`.
    fn observe_record(&mut self, tp: TopicPartition, offset: i64, id: RecordId) {
        let partition = self.partitions.entry(tp).or_default();
        let before = partition.put(offset, id);
        if let Some(other) = before.filter(|other| *other != id) {
            self.violate_of(
                tp.at(offset),
                Invariant::InconsistentOffset,
                format!("{tp} offset {offset} held {other}, and now {id}"),
            );
            return;
        }
        let idempotent = self.producers[id.producer as usize].idempotent;
        let send = self.send(id);
        if send.to != tp {
            return;
        }
        let (first_offset, attempts) = (send.first_offset, send.attempts);
        match first_offset {
            None => send.first_offset = Some(offset),
            Some(first_offset) if first_offset == offset => {}
            Some(first_offset) if self.may_be_forgotten(tp, first_offset) => {}
            Some(first_offset) => {
                if idempotent || attempts <= 1 {
                    let kind = if idempotent {
                        "an idempotent"
                    } else {
                        "a plain"
                    };
                    self.violate_of(
                        tp.at_both(first_offset, offset),
                        Invariant::Duplicate,
                        format!("{id} of {kind} producer, sent {attempts} times, is in {tp} at both {first_offset} and {offset}"),
                    );
                }
            }
        }
    }

    /// The process of a machine crashed: written records survive.
    pub fn process_crashed(&mut self, machine: MachineId) {
        self.process_ended(machine);
        let hosted = self.partitions.iter();
        let ends: Vec<(TopicPartition, i64)> = hosted
            .filter(|(tp, _)| self.is_on(machine, **tp))
            .map(|(tp, partition)| (*tp, partition.committed_end.max(partition.written_end)))
            .collect();
        self.forget_beyond(&ends);
    }

    /// A machine lost power: only committed records must survive.
    pub fn power_failed(&mut self, machine: MachineId) {
        self.roll_back_single_node();
        self.process_ended(machine);
        let hosted = self.partitions.keys();
        let hosted: Vec<TopicPartition> = hosted
            .filter(|tp| self.is_on(machine, **tp))
            .copied()
            .collect();
        let mut ends = Vec::new();
        for tp in hosted {
            if let Some(partition) = self.partitions.get_mut(&tp) {
                partition.written_end = partition.committed_end;
                ends.push((tp, partition.committed_end));
            }
        }
        self.forget_beyond(&ends);
    }

    fn forget_beyond(&mut self, ends: &[(TopicPartition, i64)]) {
        for (tp, end) in ends {
            let partition = self.partitions.entry(*tp).or_default();
            for id in partition.truncate(*end) {
                let send = self.send(id);
                if send.to != *tp {
                    continue;
                }
                if matches!(send.state, SendState::Acked { .. }) {
                    send.state = SendState::Unknown;
                }
                send.first_offset = send.first_offset.filter(|first_offset| first_offset < end);
                send.stamped = send.stamped.filter(|_| send.first_offset.is_some());
            }
        }
    }
}

#[cfg(test)]
mod tests;
