//! The consumer's response handlers, and its reports to the checker.

use bytes::Bytes;
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::ids::{Bounds, TopicPartition};
use trialog_sim_base::names::topic_named;
use trialog_sim_base::{Invariant, records};
use trialog_sim_check::Checker;
use trialog_sim_model::exemptions::Exemption;
use trialog_sim_model::lookup::Lookup;
use trialog_sim_model::observation::Poll;
use trialog_sim_model::topics::TopicState;
use trialog_wire::wire::fetch_response::PartitionData;
use trialog_wire::wire::{
    ErrorCode, FetchRequest, FetchResponse, ListOffsetsRequest, MetadataRequest,
    OffsetForLeaderEpochRequest,
};

use super::{Consumer, FetchOffset, FetchSession, OffsetQuery, Tag};
use crate::session::Session;
use crate::{Client, Cx, idle_pause};

/// A ListOffsets timestamp. KIP-1023.
const EARLIEST_PENDING_UPLOAD: i64 = -6;

impl Consumer {
    pub(super) fn on_response(&mut self, cx: &mut Cx<'_>, tag: Tag, version: i16, frame: Bytes) {
        match tag {
            Tag::Metadata => {
                self.next_metadata_at = Some(cx.now + 60 * SECOND);
                let response = Session::<Tag>::decode::<MetadataRequest>(cx, version, frame);
                let mut missing = false;
                self.drop_deleted(cx.checker);
                for topic in response.map(|response| response.topics).unwrap_or_default() {
                    let name = topic.name.as_deref().unwrap_or_default();
                    let number = topic_named(name, self.positions.keys().map(|tp| tp.topic));
                    match number.filter(|_| topic.error_code == ErrorCode::NONE) {
                        Some(number) => {
                            self.leaders.learn(number, &topic);
                            self.topics.insert(number, topic.topic_id);
                        }
                        None => missing = true,
                    }
                }
                // A topic that was added while the request was in flight is not in the response.
                let mut read = self.positions.keys();
                missing |= read
                    .any(|tp| !self.topics.contains_key(&tp.topic) || !self.leaders.knows(cx, *tp));
                if missing {
                    self.next_metadata_at = Some(cx.now + 200 * MILLISECOND);
                }
            }
            Tag::Listing => {}
            Tag::Offsets(requested) => self.on_offsets(cx, &requested, version, frame),
            Tag::EpochEnd(tp, read_epoch) => self.on_epoch_end(cx, tp, read_epoch, version, frame),
            Tag::Fetch(requested) => self.on_fetch(cx, &requested, version, frame),
        }
    }

    fn drop_deleted(&mut self, checker: &Checker) {
        let orphans = &mut self.orphans;
        self.positions.retain(|tp, _| {
            let deleted = matches!(
                checker.topics.state(tp.topic),
                Some(TopicState::Deleting | TopicState::Gone)
            );
            if deleted {
                orphans.push(*tp);
            }
            !deleted
        });
    }

    fn on_epoch_end(
        &mut self,
        cx: &mut Cx<'_>,
        tp: TopicPartition,
        read_epoch: (i32, i64),
        version: i16,
        frame: Bytes,
    ) {
        let response = Session::<Tag>::decode::<OffsetForLeaderEpochRequest>(cx, version, frame);
        let result = response.and_then(|response| {
            let topic = response.topics.into_iter().next()?;
            topic.partitions.into_iter().next()
        });
        let Some(result) = result else {
            cx.violate(
                Invariant::Protocol,
                format!("the OffsetForLeaderEpoch response omits {tp}"),
            );
            return;
        };
        if result.error_code != ErrorCode::NONE {
            return self.on_error(cx, tp, result.error_code);
        }
        let ends = (result.leader_epoch, result.end_offset);
        // A deposed leader does not know that its epoch has ended.
        if cx.checker.leads(tp, self.session.node()) {
            cx.checker.epoch_ended(&self.name(), tp, read_epoch, ends);
        } else {
            cx.checker.exempt(Exemption::DeposedLeader);
        }
    }

    fn on_offsets(
        &mut self,
        cx: &mut Cx<'_>,
        requested: &[(TopicPartition, OffsetQuery, Bounds)],
        version: i16,
        frame: Bytes,
    ) {
        let Some(response) = Session::<Tag>::decode::<ListOffsetsRequest>(cx, version, frame)
        else {
            return;
        };
        for topic in response.topics {
            let Some(number) = topic_named(&topic.name, requested.iter().map(|(tp, ..)| tp.topic))
            else {
                continue;
            };
            for result in topic.partitions {
                let tp = TopicPartition {
                    topic: number,
                    index: result.partition_index,
                };
                let Some((_, query, bounds)) =
                    requested.iter().find(|(requested, _, _)| *requested == tp)
                else {
                    continue;
                };
                if result.error_code != ErrorCode::NONE {
                    self.on_error(cx, tp, result.error_code);
                    continue;
                }
                let copied_end = cx.checker.copied_end(tp);
                // Without a copy, the local log and its pending uploads begin at the log start.
                let query = match query {
                    OffsetQuery::Tiered(EARLIEST_PENDING_UPLOAD)
                        if cx.checker.topics.rules(tp.topic).tiered
                            && !(result.offset == -1 && cx.checker.was_tiering_disabled(tp)) =>
                    {
                        &OffsetQuery::EarliestLocal
                    }
                    query => query,
                };
                match query {
                    OffsetQuery::EarliestLocal if (1..=copied_end).contains(&result.offset) => {}
                    OffsetQuery::Reset | OffsetQuery::Earliest | OffsetQuery::EarliestLocal => {
                        cx.checker
                            .check_log_start(&self.name(), tp, result.offset, *bounds);
                        if let Some(position) = self
                            .positions
                            .get_mut(&tp)
                            .filter(|_| *query == OffsetQuery::Reset)
                        {
                            position.offset = FetchOffset::At(result.offset);
                            position.start = result.offset;
                        }
                    }
                    OffsetQuery::Latest => {
                        let exists = cx.checker.topics.state(tp.topic) == Some(TopicState::Exists);
                        let committed = cx.checker.partitions.revise(tp, *bounds).committed;
                        if result.offset < committed && exists {
                            cx.checker.violate_of(
                                tp,
                                Invariant::Lost,
                                format!(
                                    "the latest offset of {tp} is {}, but {committed} was committed",
                                    result.offset
                                ),
                            );
                        }
                        cx.checker.acknowledged();
                    }
                    OffsetQuery::Tiered(which) => {
                        if !(-1..copied_end).contains(&result.offset) {
                            cx.violate(
                                Invariant::Protocol,
                                format!(
                                    "{which} of {tp} is {}, but only {copied_end} offsets are tiered",
                                    result.offset
                                ),
                            );
                        }
                        cx.checker.acknowledged();
                    }
                    OffsetQuery::Lookup(target) => cx.checker.looked_up(Lookup {
                        tp,
                        target: *target,
                        response: (result.offset >= 0).then_some((result.offset, result.timestamp)),
                        bounds: *bounds,
                        delete_limit: cx.checker.partitions.kept_from(tp),
                    }),
                }
            }
        }
    }

    fn on_error(&mut self, cx: &mut Cx<'_>, tp: TopicPartition, error: ErrorCode) {
        if !error.is_retriable() && error != ErrorCode::UNKNOWN_TOPIC_ID {
            cx.violate(
                Invariant::Protocol,
                format!("a request of {} for {tp} returned {error}", self.name()),
            );
        }
        self.leaders.drop_preferred(tp);
        self.drop_deleted(cx.checker);
        self.not_before = cx.now + 100 * MILLISECOND;
        self.next_metadata_at = Some(cx.now + 100 * MILLISECOND);
    }

    fn on_fetch(
        &mut self,
        cx: &mut Cx<'_>,
        requested: &[(TopicPartition, i64, Bounds)],
        version: i16,
        frame: Bytes,
    ) {
        let Some(response) = Session::<Tag>::decode::<FetchRequest>(cx, version, frame) else {
            return;
        };
        if response.error_code != ErrorCode::NONE {
            // The session or one of its topics no longer exists: start a new session.
            self.fetch = FetchSession::default();
            self.next_metadata_at = Some(cx.now);
            return;
        }
        if self.settings.sessions && version >= 7 {
            let began = self.fetch.id == 0;
            self.fetch.id = response.session_id;
            self.fetch.epoch = match (response.session_id, began) {
                (0, _) => 0,
                (_, true) => 1,
                (_, false) => self.fetch.epoch.checked_add(1).unwrap_or(1),
            };
        }
        let mut has_records = false;
        self.check_empty_response(cx, requested, &response);
        for topic in response.responses {
            let number = match version < 13 {
                true => topic_named(&topic.topic, requested.iter().map(|(tp, ..)| tp.topic)),
                false => self
                    .topics
                    .iter()
                    .find(|(_, id)| **id == topic.topic_id)
                    .map(|(number, _)| *number),
            };
            let Some(number) = number else {
                continue;
            };
            for result in topic.partitions {
                let tp = TopicPartition {
                    topic: number,
                    index: result.partition_index,
                };
                if let Some((_, from, bounds)) =
                    requested.iter().find(|(requested, _, _)| *requested == tp)
                {
                    has_records |= self.on_partition_data(cx, version, tp, *from, *bounds, &result);
                }
            }
        }
        if self.stopped || self.settings.verifies {
            self.leaders.on_final_fetch(cx, has_records);
        }
        if has_records {
            self.empty_polls = 0;
        } else {
            self.empty_polls += 1;
            let pause = idle_pause(self.empty_polls).max(cx.paced(self.settings.pause));
            self.not_before = self.not_before.max(cx.now + pause);
        }
    }

    /// Reports a response with neither records nor errors, if committed records were available when the request was sent.
    fn check_empty_response(
        &self,
        cx: &mut Cx<'_>,
        requested: &[(TopicPartition, i64, Bounds)],
        response: &FetchResponse,
    ) {
        let mut results = response
            .responses
            .iter()
            .flat_map(|topic| &topic.partitions);
        let is_empty = |result: &PartitionData| {
            let records = result.records.as_ref().map_or(0, |records| records.len());
            result.error_code == ErrorCode::NONE && records == 0
        };
        if !results.all(is_empty) || response.throttle_time_ms > 0 {
            return;
        }
        let overdue = requested.iter().find(|(tp, from, bounds)| {
            let exists = cx.checker.topics.state(tp.topic) == Some(TopicState::Exists);
            // A new leader of a replicated partition first has to learn the high watermark from its followers.
            let is_known = !cx.checker.topics.is_replicated(*tp);
            let committed = cx.checker.partitions.revise(*tp, *bounds).committed;
            // `check/responses` covers the remote records, because it sees the cache.
            (cx.checker.copied_end(*tp)..committed).contains(from)
                && exists
                && is_known
                && !cx.checker.replicas().is_corrupt(*tp)
        });
        if let Some((tp, from, bounds)) = overdue {
            cx.violate(
                Invariant::Progress,
                format!(
                    "{} fetched {tp} from {from} and got nothing from any partition, but everything below {} was committed",
                    self.name(),
                    bounds.committed
                ),
            );
        }
    }

    /// Handles one partition of a Fetch response; true if the position has advanced.
    fn on_partition_data(
        &mut self,
        cx: &mut Cx<'_>,
        version: i16,
        tp: TopicPartition,
        from: i64,
        bounds: Bounds,
        result: &PartitionData,
    ) -> bool {
        let name = self.name();
        let Some(position) = self.positions.get_mut(&tp) else {
            return false;
        };
        if result.preferred_read_replica >= 0 {
            self.leaders.prefer(cx, tp, result.preferred_read_replica);
            return false;
        }
        if result.error_code == ErrorCode::OFFSET_OUT_OF_RANGE {
            // Only the leader's log decides that a position must be reset, as for Java's consumer.
            if self.leaders.drop_preferred(tp) {
                return false;
            }
            let kept = cx.checker.partitions.kept_from(tp);
            let exists = cx.checker.topics.state(tp.topic) == Some(TopicState::Exists);
            let committed = cx.checker.partitions.revise(tp, bounds).committed;
            // The node may have become a follower with a shorter log since the request was sent. Kafka's followers serve Fetch 11 and
            // later (`FetchParams.fetchOnlyLeader`), do not fence a request without an epoch (`Partition.checkCurrentLeaderEpoch`), and
            // return this error above their log end offset (`LocalLog.read`). See KAFKA-14255.
            let may_be_from_follower = version >= 11
                && self.leaders.epoch_of(cx, tp) < 0
                && !cx.checker.leads(tp, self.session.node());
            if (kept..=committed).contains(&from)
                && !cx.checker.topics.has_retention(tp)
                && exists
                && !may_be_from_follower
            {
                cx.checker.violate_of(tp, Invariant::Lost,
                    format!("{name} got OFFSET_OUT_OF_RANGE for {tp} at {from}, between the retained offset {kept} and the committed offset {committed}"),
                );
            }
            position.offset = FetchOffset::Unknown;
            return false;
        }
        if result.error_code != ErrorCode::NONE {
            self.on_error(cx, tp, result.error_code);
            return false;
        }
        position.has_response = true;
        let block = result
            .records
            .as_ref()
            .map(|records| records.to_bytes())
            .unwrap_or_default();
        let records = match records::read(&block, from) {
            Ok(records) => records,
            Err(why) => {
                cx.violate(
                    Invariant::Altered,
                    format!("{name} fetched {tp} from {from}: {why}"),
                );
                return false;
            }
        };
        if let Some(before) = position.high_watermark.replace(result.high_watermark) {
            cx.checker
                .high_watermarks(&name, tp, before, result.high_watermark);
        }
        if result.log_start_offset >= 0 {
            cx.checker
                .check_log_start(&name, tp, result.log_start_offset, bounds);
        }
        let next = records::next_offset(&block, from);
        position.offset = FetchOffset::At(next);
        let poll = Poll {
            tp,
            from,
            bounds,
            high_watermark: result.high_watermark,
            records,
        };
        cx.checker.polled_up_to(&name, &poll, next);
        // Also read the records committed while the response was in transit, and the `acks=1` records that are not synced yet.
        let caught_up = self.settings.verifies
            && next == from
            && next
                >= result
                    .high_watermark
                    .max(cx.checker.partitions.known_end(tp));
        if caught_up {
            position.done = true;
            cx.checker.read_to_end(tp, position.start, next);
        }
        next > from
    }
}
