//! The producer's response handlers, and its reports to the checker.

use std::collections::BTreeMap;

use trialog_sim_base::Invariant;
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::ids::{TopicNo, TopicPartition};
use trialog_sim_base::names::topic_named;
use trialog_sim_model::exemptions::Exemption;
use trialog_sim_model::topics::TopicState;
use trialog_wire::ids::Uuid;
use trialog_wire::wire::produce_response::PartitionProduceResponse;
use trialog_wire::wire::{ErrorCode, InitProducerIdRequest, MetadataRequest, ProduceRequest};

use super::{PartitionState, Producer, Tag};
use crate::session::Session;
use crate::{Client, Cx};

impl Producer {
    pub(super) fn on_response(
        &mut self,
        cx: &mut Cx<'_>,
        tag: Tag,
        version: i16,
        frame: bytes::Bytes,
    ) {
        match tag {
            Tag::Produce(batches) => {
                let Some(response) = Session::<Tag>::decode::<ProduceRequest>(cx, version, frame)
                else {
                    return;
                };
                let mut results: BTreeMap<TopicPartition, PartitionProduceResponse> =
                    BTreeMap::new();
                for topic in response.responses {
                    let number = match version < 13 {
                        true => topic_named(&topic.name, batches.iter().map(|(tp, _)| tp.topic)),
                        false => self.numbered(topic.topic_id),
                    };
                    for partition in topic.partition_responses {
                        if let Some(topic) = number {
                            let index = partition.index;
                            results.insert(TopicPartition { topic, index }, partition);
                        }
                    }
                }
                for (tp, serial) in batches {
                    match results.remove(&tp) {
                        Some(partition) => self.complete_batch(cx, tp, serial, &partition),
                        None => cx.violate(
                            Invariant::Protocol,
                            format!("the Produce response omits {tp}"),
                        ),
                    }
                }
            }
            Tag::Late(tp) => {
                let response = Session::<Tag>::decode::<ProduceRequest>(cx, version, frame);
                if let Some(response) = response {
                    self.on_late_response(cx, tp, &response);
                }
            }
            Tag::Probe => {}
            Tag::Init => {
                self.is_looking_up = false;
                let response = Session::<Tag>::decode::<InitProducerIdRequest>(cx, version, frame);
                match response {
                    Some(response) if response.error_code == ErrorCode::NONE => {
                        cx.checker.producer_id(response.producer_id);
                        let epoch = self.settings.first_epoch.unwrap_or(response.producer_epoch);
                        self.id = Some((response.producer_id, epoch));
                    }
                    Some(_) | None => self.next_init_at = cx.now + 100 * MILLISECOND,
                }
            }
            Tag::Metadata => {
                self.is_looking_up = false;
                self.next_metadata_at = Some(cx.now + 60 * SECOND);
                if let Some(response) =
                    Session::<Tag>::decode::<MetadataRequest>(cx, version, frame)
                {
                    let mut missing = false;
                    self.drop_deleted(cx);
                    for topic in response.topics {
                        let name = topic.name.as_deref().unwrap_or_default();
                        let number = topic_named(name, self.partitions.keys().map(|tp| tp.topic));
                        match number.filter(|_| topic.error_code == ErrorCode::NONE) {
                            Some(number) => {
                                self.leaders.learn(number, &topic);
                                self.topics.insert(number, topic.topic_id);
                                self.ids.entry(topic.topic_id).or_insert(number);
                            }
                            None => missing = true,
                        }
                    }
                    // A topic that was added while the request was in flight is not in the response.
                    missing |= self.partitions.keys().any(|tp| {
                        !self.topics.contains_key(&tp.topic) || !self.leaders.knows(cx, *tp)
                    });
                    if missing {
                        self.next_metadata_at = Some(cx.now + 200 * MILLISECOND);
                    }
                }
            }
        }
    }

    /// Stops writing to deleted topics.
    fn drop_deleted(&mut self, cx: &mut Cx<'_>) {
        let gone: Vec<TopicPartition> = self
            .partitions
            .keys()
            .filter(|tp| {
                matches!(
                    cx.checker.topics.state(tp.topic),
                    Some(TopicState::Deleting | TopicState::Gone)
                )
            })
            .copied()
            .collect();
        for tp in gone {
            if let Some(partition) = self.partitions.remove(&tp) {
                for batch in partition.queue {
                    cx.checker.producers.gave_up(&batch.ids());
                }
            }
            self.orphans.push(tp);
            // A batch in transit may reach a recreated topic of the same name. The new epoch fences it there.
            self.bump_epoch(cx);
        }
    }

    pub(super) fn bump_epoch(&mut self, cx: &mut Cx<'_>) {
        if let Some((id, epoch)) = self.id {
            self.id = epoch.checked_add(1).map(|epoch| (id, epoch));
            if self.id.is_none() {
                cx.checker.producers.exhausted_epochs(self.number);
            }
        }
    }

    /// Starts writing to the topics that have replaced deleted ones of the same name.
    pub(super) fn adopt_recreated_topics(&mut self, cx: &mut Cx<'_>) {
        if self.stopped || self.orphans.is_empty() {
            return;
        }
        let orphans = std::mem::take(&mut self.orphans);
        for tp in orphans {
            match cx.checker.topics.successor(tp.topic) {
                Some(topic) => {
                    let index = tp.index;
                    self.partitions
                        .insert(TopicPartition { topic, index }, PartitionState::default());
                    self.next_metadata_at = Some(cx.now);
                }
                None => self.orphans.push(tp),
            }
        }
    }

    fn numbered(&self, id: Uuid) -> Option<TopicNo> {
        self.ids.get(&id).copied()
    }

    /// Checks that MESSAGE_TOO_LARGE is returned exactly for batches above the topic's limit.
    fn check_size(&mut self, cx: &mut Cx<'_>, tp: TopicPartition, serial: u64, error: ErrorCode) {
        let rules = cx.checker.topics.rules(tp.topic);
        let (Some(limit), None) = (rules.max_message_bytes, rules.compression) else {
            return;
        };
        if cx.checker.topics.state(tp.topic) != Some(TopicState::Exists) {
            return;
        }
        let Some(size) = self.batch(tp, serial).map(|batch| batch.size) else {
            return;
        };
        let is_rejected = error == ErrorCode::MESSAGE_TOO_LARGE;
        let is_accepted = error == ErrorCode::NONE;
        if (is_rejected && size <= limit) || (is_accepted && size > limit) {
            cx.violate(
                Invariant::Protocol,
                format!(
                    "a batch of {size} bytes for {tp}, whose limit is {limit}, returned {error}"
                ),
            );
        }
    }

    fn has_latest_epoch(&mut self, tp: TopicPartition, serial: u64) -> bool {
        let writer = self.batch(tp, serial).and_then(|batch| batch.writer);
        writer.is_some_and(|writer| Some((writer.producer_id, writer.epoch)) == self.id)
    }

    fn describe_batch(&mut self, tp: TopicPartition, serial: u64) -> String {
        match self.batch(tp, serial).and_then(|batch| batch.writer) {
            Some(writer) => format!(
                "the batch with producer id {}, epoch {} and sequence {}",
                writer.producer_id, writer.epoch, writer.sequence
            ),
            None => "a batch without a producer id".to_owned(),
        }
    }

    fn complete_batch(
        &mut self,
        cx: &mut Cx<'_>,
        tp: TopicPartition,
        serial: u64,
        result: &PartitionProduceResponse,
    ) {
        let error = result.error_code;
        let first = self
            .partitions
            .get(&tp)
            .and_then(|partition| partition.queue.front())
            .is_some_and(|batch| batch.serial == serial);
        self.check_size(cx, tp, serial, error);
        if error != ErrorCode::NONE {
            self.error = Some(error);
        }
        if error == ErrorCode::NONE || error == ErrorCode::DUPLICATE_SEQUENCE_NUMBER {
            let taken = self.take(tp, serial);
            let sent = taken
                .as_ref()
                .and_then(|batch| Some((batch.records.clone(), batch.writer?)));
            if let Some(batch) = taken {
                if result.log_append_time_ms >= 0 && batch.attempts == 1 {
                    for id in batch.ids() {
                        cx.checker.stamped(id, result.log_append_time_ms);
                    }
                }
                let base = (result.base_offset >= 0).then_some(result.base_offset);
                cx.checker.write_succeeded(tp, batch.created_at);
                if let Some(base) = base {
                    cx.checker
                        .track_ack(&batch.ids(), tp, base, self.settings.acks);
                }
                cx.checker.acked(&batch.ids(), tp, base, self.settings.acks);
                if let Some(base) = base.filter(|_| self.settings.acks == 1) {
                    self.probe_end(cx, tp, base + batch.records.len() as i64);
                }
            }
            if let Some(partition) = self.partitions.get_mut(&tp) {
                partition.needs_final_ack = false;
                partition.known |= first;
                partition.last = sent.or(partition.last.take());
            }
            self.deliver_late(cx, tp);
        } else if error == ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER
            || error == ErrorCode::UNKNOWN_PRODUCER_ID
            || error == ErrorCode::INVALID_PRODUCER_EPOCH
        {
            // In a recreated topic, a late batch of an earlier epoch may have been the producer's first.
            let exists = cx.checker.topics.state(tp.topic) == Some(TopicState::Exists);
            let known = self
                .partitions
                .get(&tp)
                .is_some_and(|partition| partition.known);
            let retry = self.batch(tp, serial).filter(|batch| batch.attempts > 1);
            let record = retry.and_then(|batch| batch.records.first());
            let may_be_forgotten =
                record.is_some_and(|record| cx.checker.was_attempt_deleted(tp, record.id));
            let is_unexpected = first && known && exists && self.leaders.tracks_epoch(cx, tp);
            if is_unexpected && may_be_forgotten {
                cx.checker.exempt(Exemption::ForgottenProducer);
            } else if is_unexpected && cx.checker.is_last_ack_void(tp, self.number) {
                cx.checker.exempt(Exemption::Rollback);
            } else if is_unexpected {
                let (name, batch) = (self.name(), self.describe_batch(tp, serial));
                let message = format!(
                    "{name} sent all its batches to {tp} in order, but {batch} got {error}"
                );
                cx.checker.violate_of(tp, Invariant::Order, message);
            } else if error == ErrorCode::INVALID_PRODUCER_EPOCH
                && self.has_latest_epoch(tp, serial)
            {
                let (name, batch) = (self.name(), self.describe_batch(tp, serial));
                let message =
                    format!("{name} has used no later epoch, but {batch} got {error} from {tp}");
                cx.checker.violate_of(tp, Invariant::Fencing, message);
            }
            if first {
                // A broker accepts any sequence from an unknown producer, so a later batch may have overtaken the first.
                self.give_up(cx, tp, false);
            } else {
                self.schedule_retry(cx, tp, serial);
            }
        } else if error.is_retriable() {
            if error != ErrorCode::REQUEST_TIMED_OUT {
                // Never postpone a refresh: partitions that fail alternately would delay it forever.
                let soon = cx.now + cx.paced(self.settings.retry_backoff);
                self.next_metadata_at = Some(self.next_metadata_at.unwrap_or(soon).min(soon));
            }
            self.schedule_retry(cx, tp, serial);
        } else {
            if let Some(batch) = self.take(tp, serial) {
                cx.checker.producers.rejected(&batch.ids());
                self.give_up(cx, tp, true);
            }
        }
    }
}
