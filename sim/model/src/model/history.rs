//! The rules that relate the sends of producers to the offsets of partitions.

use trialog_sim_base::clock::{EPOCH_MS, MILLISECOND, is_days_ahead};
use trialog_sim_base::ids::TopicPartition;
use trialog_sim_base::net::MachineId;
use trialog_sim_base::records::RecordId;
use trialog_sim_base::{Invariant, Subject};

use super::exemptions::Exemption;
use super::producers::{Send, SendState};
use crate::Model;

/// The most bytes that a record alone in its batch takes in addition to its value, with any codec.
const OVERHEAD_MAX: u64 = 160;

impl Model {
    /// A producer will send one more record, with a value of `len` bytes.
    pub fn sends(
        &mut self,
        producer: u32,
        to: TopicPartition,
        timestamp: i64,
        len: usize,
    ) -> RecordId {
        self.producers.push(
            producer,
            Send {
                to,
                at: self.now,
                timestamp,
                stamped: None,
                bytes: OVERHEAD_MAX + len as u64,
                attempts: 0,
                by_name: false,
                state: SendState::Pending,
                first_offset: None,
            },
        )
    }

    /// A broker allocated a producer id. No id may be allocated twice.
    pub fn producer_id(&mut self, id: i64) {
        self.operations += 1;
        if !self.producers.insert_id(id) {
            self.violate_of(
                Subject::Quorum,
                Invariant::Replay,
                format!("the producer id {id} was allocated twice"),
            );
        }
    }

    /// A batch was acknowledged at offset `base`; `None` if the response had no offset.
    pub fn acked(&mut self, ids: &[RecordId], tp: TopicPartition, base: Option<i64>, acks: i16) {
        self.operations += 1;
        let acks = if self.topics.rules(tp.topic).loose_flush {
            1
        } else {
            acks
        };
        let offsets = base.map_or(0..0, |base| base..base + ids.len() as i64);
        if let Some((id, last)) = ids.last().zip(offsets.clone().next_back()) {
            self.rollbacks.last_acks.insert((tp, id.producer), last);
        }
        // The next leader may lack an acks=1 write. `check_leader_ack` covers it within its leader epoch.
        if acks != -1 && self.topics.is_replicated(tp) {
            self.exempt_records(Exemption::WeakAck, tp, offsets);
            return self.producers.gave_up(ids);
        }
        if self.topics.is_gone(tp.topic)
            || offsets
                .into_iter()
                .any(|offset| self.partitions.is_void(tp, offset))
        {
            return self.producers.gave_up(ids);
        }
        for (delta, id) in (0_i64..).zip(ids) {
            let offset = base.map(|base| base + delta);
            self.producers.send(*id).state = SendState::Acked { offset, acks };
            if let Some(offset) = offset {
                self.observe_record(tp, offset, *id);
            }
        }
        let partition = self.partitions.entry(tp);
        if let Some(base) = base {
            let end = base + ids.len() as i64;
            match acks {
                -1 => partition.committed_end = partition.committed_end.max(end),
                _ => partition.written_end = partition.written_end.max(end),
            }
        }
    }

    /// A Produce response or a fetched batch reports this LogAppendTime for a record.
    pub fn stamped(&mut self, id: RecordId, timestamp: i64) {
        let send = self.producers.send(id);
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
        let producer = self.producers.all().get(id.producer as usize)?;
        let send = producer.sends.get(id.nth as usize)?;
        match self.topics.rules(tp.topic).log_append_time {
            // A retried record may be in the log twice, with two timestamps, if its producer is plain or a new leader has lost its state.
            true => send.stamped.filter(|_| {
                send.to == tp
                    && (send.attempts == 1 || producer.idempotent && !self.topics.is_replicated(tp))
            }),
            false => Some(send.timestamp),
        }
    }

    /// The greatest age that a broker may give a record. If a broker's wrong clock has stamped it,
    /// that counts from the true time at which it was sent.
    pub(super) fn age_ms_max(&self, tp: TopicPartition, id: RecordId) -> Option<i64> {
        let (stamped_ms, wall_ms) = (self.timestamp(tp, id)?, self.clocks.wall_ms_max());
        if self.topics.rules(tp.topic).log_append_time && is_days_ahead(stamped_ms, wall_ms) {
            let sent_at = self.producers.sent_at(id)?;
            return Some(wall_ms - EPOCH_MS - (sent_at / MILLISECOND).cast_signed());
        }
        Some(wall_ms - stamped_ms)
    }

    /// The known partitions that must be readable at the end of the run.
    #[must_use]
    pub fn final_partitions(&self) -> Vec<TopicPartition> {
        self.partitions
            .keys()
            .filter(|tp| self.topics.exists(tp.topic) && !self.may_be_unavailable(**tp))
            .copied()
            .collect()
    }

    /// An acknowledgement or a poll shows that record `id` is at `offset`.
    pub fn observe_record(&mut self, tp: TopicPartition, offset: i64, id: RecordId) {
        if self.partitions.is_void(tp, offset) {
            return;
        }
        let partition = self.partitions.entry(tp);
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
        let idempotent = self.producers.all()[id.producer as usize].idempotent;
        let send = self.producers.send(id);
        if send.to != tp {
            return;
        }
        let (first_offset, attempts) = (send.first_offset, send.attempts);
        match first_offset {
            None => send.first_offset = Some(offset),
            Some(first_offset) if first_offset == offset => {}
            Some(first_offset) if self.may_be_forgotten(tp, first_offset) => {
                if idempotent {
                    self.exempt_records(Exemption::ForgottenProducer, tp, offset..offset + 1);
                }
            }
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
            .filter(|(tp, _)| self.may_host(machine, **tp))
            .map(|(tp, partition)| (*tp, partition.committed_end.max(partition.written_end)))
            .collect();
        self.forget_beyond(&ends);
    }

    /// A machine lost power: only committed records must survive.
    pub fn forget_uncommitted(&mut self, machine: MachineId) {
        *self.ended.entry(machine).or_default() += 1;
        let hosted = self.partitions.keys();
        let hosted: Vec<TopicPartition> = hosted
            .filter(|tp| self.may_host(machine, **tp))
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

    /// Whether the end of a process on `machine` can affect the partition. A request that names a
    /// deleted topic may have reached its successor, so this goes by the name.
    fn may_host(&self, machine: MachineId, tp: TopicPartition) -> bool {
        let dir = self.names().directory(tp);
        !self.replicas().is_only_elsewhere(machine, &dir)
    }

    fn forget_beyond(&mut self, ends: &[(TopicPartition, i64)]) {
        for (tp, end) in ends {
            let partition = self.partitions.entry(*tp);
            for id in partition.truncate(*end) {
                let send = self.producers.send(id);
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
