//! What a producer does with each response, and what it tells the checker.

use std::collections::BTreeMap;

use trialog_core::ids::Uuid;
use trialog_core::wire::produce_response::PartitionProduceResponse;
use trialog_core::wire::{ErrorCode, InitProducerIdRequest, MetadataRequest, ProduceRequest};

use super::{Lane, Producer, Tag};
use crate::check::{Invariant, TopicNo, TopicState, Tp};
use crate::client::session::Session;
use crate::client::{Cx, MILLISECOND, SECOND, named};

impl Producer {
    pub(super) fn answered(
        &mut self,
        cx: &mut Cx<'_>,
        tag: Tag,
        version: i16,
        frame: bytes::Bytes,
    ) {
        match tag {
            Tag::Produce(batches) => {
                let Some(answer) = Session::<Tag>::decode::<ProduceRequest>(cx, version, frame)
                else {
                    return;
                };
                let mut told: BTreeMap<Tp, PartitionProduceResponse> = BTreeMap::new();
                for topic in answer.responses {
                    let number = match version < 13 {
                        true => named(&topic.name, batches.iter().map(|(tp, _)| tp.topic)),
                        false => self.numbered(topic.topic_id),
                    };
                    for partition in topic.partition_responses {
                        if let Some(topic) = number {
                            let index = partition.index;
                            told.insert(Tp { topic, index }, partition);
                        }
                    }
                }
                for (tp, serial) in batches {
                    match told.remove(&tp) {
                        Some(partition) => self.settle(cx, tp, serial, &partition),
                        None => cx.checker.violate(
                            Invariant::Protocol,
                            format!("the Produce response omits {tp}"),
                        ),
                    }
                }
            }
            Tag::Late(tp) => {
                let answer = Session::<Tag>::decode::<ProduceRequest>(cx, version, frame);
                if let Some(answer) = answer {
                    self.late_told(cx, tp, &answer);
                }
            }
            Tag::Probe => {}
            Tag::Init => {
                self.asking = false;
                let answer = Session::<Tag>::decode::<InitProducerIdRequest>(cx, version, frame);
                match answer {
                    Some(answer) if answer.error_code == ErrorCode::NONE => {
                        cx.checker.producer_id(answer.producer_id);
                        self.id = Some((answer.producer_id, answer.producer_epoch));
                    }
                    Some(_) | None => self.ask_init_at = cx.now + 100 * MILLISECOND,
                }
            }
            Tag::Metadata => {
                self.asking = false;
                self.ask_metadata_at = Some(cx.now + 60 * SECOND);
                if let Some(answer) = Session::<Tag>::decode::<MetadataRequest>(cx, version, frame)
                {
                    let mut missing = false;
                    self.drop_deleted(cx);
                    for topic in answer.topics {
                        let name = topic.name.as_deref().unwrap_or_default();
                        let number = named(name, self.lanes.keys().map(|tp| tp.topic));
                        match number.filter(|_| topic.error_code == ErrorCode::NONE) {
                            Some(number) => {
                                self.leaders.learn(number, &topic);
                                self.topics.insert(number, topic.topic_id);
                                self.ids.entry(topic.topic_id).or_insert(number);
                            }
                            None => missing = true,
                        }
                    }
                    // A topic that came while the question was on its way was not asked for.
                    missing |= self.lanes.keys().any(|tp| {
                        !self.topics.contains_key(&tp.topic) || !self.leaders.knows(cx, *tp)
                    });
                    if missing {
                        self.ask_metadata_at = Some(cx.now + 200 * MILLISECOND);
                    }
                }
            }
        }
    }

    /// Topics that somebody deleted are not written any more.
    fn drop_deleted(&mut self, cx: &mut Cx<'_>) {
        let gone: Vec<Tp> = self
            .lanes
            .keys()
            .filter(|tp| {
                matches!(
                    cx.checker.topic(tp.topic),
                    Some(TopicState::Deleting | TopicState::Gone)
                )
            })
            .copied()
            .collect();
        for tp in gone {
            if let Some(lane) = self.lanes.remove(&tp) {
                for batch in lane.queue {
                    cx.checker.gave_up(&batch.ids());
                }
            }
            self.orphans.push(tp);
            // What is still on its way may come to the next topic of that name: it is fenced there.
            self.bump_epoch();
        }
    }

    pub(super) fn bump_epoch(&mut self) {
        if let Some((id, epoch)) = self.id {
            self.id = epoch.checked_add(1).map(|epoch| (id, epoch));
        }
    }

    /// Writes to the topics that have the names of deleted ones now.
    pub(super) fn adopt(&mut self, cx: &mut Cx<'_>) {
        if self.stopped || self.orphans.is_empty() {
            return;
        }
        let orphans = std::mem::take(&mut self.orphans);
        for tp in orphans {
            match cx.checker.successor(tp.topic) {
                Some(topic) => {
                    let index = tp.index;
                    self.lanes.insert(Tp { topic, index }, Lane::default());
                    self.ask_metadata_at = Some(cx.now);
                }
                None => self.orphans.push(tp),
            }
        }
    }

    fn numbered(&self, id: Uuid) -> Option<TopicNo> {
        self.ids.get(&id).copied()
    }

    /// A batch is too large if it has more bytes than the topic takes, and only then.
    fn check_size(&mut self, cx: &mut Cx<'_>, tp: Tp, serial: u64, error: ErrorCode) {
        let rules = cx.checker.rules(tp.topic);
        let (Some(limit), None) = (rules.max_message_bytes, rules.compression) else {
            return;
        };
        if cx.checker.topic(tp.topic) != Some(TopicState::Exists) {
            return;
        }
        let Some(size) = self.batch(tp, serial).map(|batch| batch.size) else {
            return;
        };
        let refused = error == ErrorCode::MESSAGE_TOO_LARGE;
        let taken = error == ErrorCode::NONE;
        if (refused && size <= limit) || (taken && size > limit) {
            cx.checker.violate(
                Invariant::Protocol,
                format!(
                    "a batch of {size} bytes for {tp}, whose limit is {limit}, returned {error}"
                ),
            );
        }
    }

    fn settle(&mut self, cx: &mut Cx<'_>, tp: Tp, serial: u64, told: &PartitionProduceResponse) {
        let error = told.error_code;
        let first = self
            .lanes
            .get(&tp)
            .and_then(|lane| lane.queue.front())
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
                if told.log_append_time_ms >= 0 && batch.attempts == 1 {
                    for id in batch.ids() {
                        cx.checker.stamped(id, told.log_append_time_ms);
                    }
                }
                let base = (told.base_offset >= 0).then_some(told.base_offset);
                cx.checker.write_succeeded(tp, batch.born);
                if let Some(base) = base {
                    cx.checker
                        .track_ack(&batch.ids(), tp, base, self.settings.acks);
                }
                cx.checker.acked(&batch.ids(), tp, base, self.settings.acks);
                if let Some(base) = base.filter(|_| self.settings.acks == 1) {
                    self.probe_end(cx, tp, base + batch.records.len() as i64);
                }
            }
            if let Some(lane) = self.lanes.get_mut(&tp) {
                lane.unproven = false;
                lane.known |= first;
                lane.last = sent.or(lane.last.take());
            }
            self.deliver_late(cx, tp);
        } else if error == ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER
            || error == ErrorCode::UNKNOWN_PRODUCER_ID
            || error == ErrorCode::INVALID_PRODUCER_EPOCH
        {
            // In a topic that has the name of a deleted one, a late batch of a former epoch may have been the first that it had.
            let exists = cx.checker.topic(tp.topic) == Some(TopicState::Exists);
            let known = self.lanes.get(&tp).is_some_and(|lane| lane.known);
            let retry = self.batch(tp, serial).filter(|batch| batch.attempts > 1);
            let record = retry.and_then(|batch| batch.records.first());
            let may_be_forgotten =
                record.is_some_and(|record| cx.checker.was_attempt_deleted(tp, record.id));
            if first && known && exists && !may_be_forgotten && self.leaders.are_newest(cx, tp) {
                let writer = self.batch(tp, serial).and_then(|batch| batch.writer);
                cx.checker.violate_of(
                    tp,
                    Invariant::Order,
                    format!(
                        "{} sent all its batches to {tp} in order, but {writer:?} returned {error}",
                        self.name()
                    ),
                );
            }
            if first {
                // A broker that does not know a producer takes any sequence: a later batch was sooner than the first.
                self.give_up(cx, tp, false);
            } else {
                self.again(cx.now, tp, serial);
            }
        } else if error.is_retriable() {
            if error != ErrorCode::REQUEST_TIMED_OUT {
                // Never later than it was due: partitions that take turns in failing would put it off for ever.
                let soon = cx.now + self.settings.retry_backoff;
                self.ask_metadata_at = Some(self.ask_metadata_at.unwrap_or(soon).min(soon));
            }
            self.again(cx.now, tp, serial);
        } else {
            if let Some(batch) = self.take(tp, serial) {
                cx.checker.refused(&batch.ids());
                self.give_up(cx, tp, true);
            }
        }
    }
}
