//! Every record that a producer has sent, its outcome, and the offsets up to which each partition must keep its records.

use trialog_core::wire::batch::Compression;
use trialog_sim_base::Invariant;
use trialog_sim_base::ids::{Bounds, TopicPartition};
use trialog_sim_base::net::MachineId;
use trialog_sim_base::records::RecordId;

use crate::Model;

/// The most bytes that a record alone in its batch takes in addition to its value, with any codec.
const OVERHEAD_MAX: u64 = 160;

/// The outcome of a send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SendState {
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
pub struct Send {
    pub to: TopicPartition,
    /// The simulated time at which the producer created it.
    pub at: u64,
    pub timestamp: i64,
    /// The timestamp that the broker assigned, if the topic uses LogAppendTime.
    pub stamped: Option<i64>,
    /// An upper bound of its size in the log.
    pub bytes: u64,
    pub attempts: u32,
    /// An attempt identified the topic by name, so it may have reached a recreated topic of that name.
    pub by_name: bool,
    pub state: SendState,
    /// The offset at which it was first read or acknowledged.
    pub first_offset: Option<i64>,
}

#[derive(Clone, Debug)]
pub struct ProducerModel {
    pub idempotent: bool,
    pub ordered: bool,
    pub codec: Compression,
    pub sends: Vec<Send>,
}

impl Model {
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

    pub fn send(&mut self, id: RecordId) -> &mut Send {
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

    /// A Produce response or a fetched batch reports this LogAppendTime for a record.
    pub fn stamped(&mut self, id: RecordId, timestamp: i64) {
        let send = self.send(id);
        let before = *send.stamped.get_or_insert(timestamp);
        if before != timestamp && send.attempts == 1 {
            let (to, first_offset) = (send.to, send.first_offset);
            self.violate_of(
                first_offset.map_or(to.into(), |first_offset| to.at(first_offset)),
                Invariant::Altered,
                format!("{id} got the append time {before}, and now {timestamp}"),
            );
        }
    }

    /// The timestamp of a record in the log, as far as it is known.
    pub fn timestamp(&self, tp: TopicPartition, id: RecordId) -> Option<i64> {
        let producer = self.producers.get(id.producer as usize)?;
        let send = producer.sends.get(id.nth as usize)?;
        match self.rules(tp.topic).log_append_time {
            // A retried record may be in the log twice, with two timestamps, if its producer is plain or a new leader has lost its state.
            true => send.stamped.filter(|_| {
                send.to == tp
                    && (send.attempts == 1 || producer.idempotent && !self.is_replicated(tp))
            }),
            false => Some(send.timestamp),
        }
    }

    pub fn sent_at(&self, id: RecordId) -> Option<u64> {
        let producer = self.producers.get(id.producer as usize)?;
        Some(producer.sends.get(id.nth as usize)?.at)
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
            known.max(self.final_ends.get(&tp).copied().unwrap_or(0))
        })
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

    /// The known partitions that must be readable at the end of the run.
    #[must_use]
    pub fn final_partitions(&self) -> Vec<TopicPartition> {
        self.partitions
            .keys()
            .filter(|tp| self.topic_exists(tp.topic) && !self.may_be_unavailable(**tp))
            .copied()
            .collect()
    }

    /// The final read of `tp` begins. It waits for the records below `log_end`, so that a late commit is not taken for a loss.
    pub fn begin_final_read(&mut self, tp: TopicPartition, log_end: i64) {
        self.final_ends.insert(tp, log_end);
    }

    /// An acknowledgement or a poll shows that record `id` is at `offset`.
    pub fn observe_record(&mut self, tp: TopicPartition, offset: i64, id: RecordId) {
        let partition = self.partitions.entry(tp).or_default();
        let before = partition.put(offset, id);
        if let Some(other) = before.filter(|other| *other != id) {
            self.violate_of(
                tp.at(offset),
                Invariant::InconsistentOffset,
                format!(
                    "{tp} offset {offset} held {other}, and now {id}",
                    tp = self.label(tp)
                ),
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
                        format!("{id} of {kind} producer, sent {attempts} times, is in {tp} at both {first_offset} and {offset}", tp = self.label(tp)),
                    );
                }
            }
        }
    }

    /// The process of a machine crashed: written records survive.
    pub fn forget_unwritten(&mut self, machine: MachineId) {
        *self.ended.entry(machine).or_default() += 1;
        let hosted = self.partitions.iter();
        let ends: Vec<(TopicPartition, i64)> = hosted
            .filter(|(tp, _)| self.is_on(machine, **tp))
            .map(|(tp, partition)| (*tp, partition.committed_end.max(partition.written_end)))
            .collect();
        self.forget_beyond(&ends);
    }

    /// A machine lost power: only committed records must survive.
    pub fn forget_uncommitted(&mut self, machine: MachineId) {
        self.roll_back_single_node();
        *self.ended.entry(machine).or_default() += 1;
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
