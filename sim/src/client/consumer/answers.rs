//! What a consumer does with each response, and what it tells the checker.

use bytes::Bytes;
use trialog_core::wire::fetch_response::PartitionData;
use trialog_core::wire::{
    ErrorCode, FetchRequest, FetchResponse, ListOffsetsRequest, MetadataRequest,
    OffsetForLeaderEpochRequest,
};

use super::{Consumer, FetchSession, Place, Tag, Wanted};
use crate::check::{Bounds, Checker, Invariant, Lookup, Poll, TopicState, Tp};
use crate::client::records;
use crate::client::session::Session;
use crate::client::{Cx, MILLISECOND, SECOND, idle_pause, named};

impl Consumer {
    pub(super) fn answered(&mut self, cx: &mut Cx<'_>, tag: Tag, version: i16, frame: Bytes) {
        match tag {
            Tag::Metadata => {
                self.ask_metadata_at = Some(cx.now + 60 * SECOND);
                let answer = Session::<Tag>::decode::<MetadataRequest>(cx, version, frame);
                let mut missing = false;
                self.drop_deleted(cx.checker);
                for topic in answer.map(|answer| answer.topics).unwrap_or_default() {
                    let name = topic.name.as_deref().unwrap_or_default();
                    let number = named(name, self.positions.keys().map(|tp| tp.topic));
                    match number.filter(|_| topic.error_code == ErrorCode::NONE) {
                        Some(number) => {
                            self.leaders.learn(number, &topic);
                            self.topics.insert(number, topic.topic_id);
                        }
                        None => missing = true,
                    }
                }
                // A topic that came while the question was on its way was not asked for.
                let mut read = self.positions.keys();
                missing |= read
                    .any(|tp| !self.topics.contains_key(&tp.topic) || !self.leaders.knows(cx, *tp));
                if missing {
                    self.ask_metadata_at = Some(cx.now + 200 * MILLISECOND);
                }
            }
            Tag::Offsets(asked) => self.offsets_told(cx, &asked, version, frame),
            Tag::EpochEnd(tp, asked) => self.epoch_end_told(cx, tp, asked, version, frame),
            Tag::Fetch(asked) => self.fetched(cx, &asked, version, frame),
        }
    }

    fn drop_deleted(&mut self, checker: &Checker) {
        let orphans = &mut self.orphans;
        self.positions.retain(|tp, _| {
            let deleted = matches!(
                checker.topic(tp.topic),
                Some(TopicState::Deleting | TopicState::Gone)
            );
            if deleted {
                orphans.push(*tp);
            }
            !deleted
        });
    }

    fn epoch_end_told(
        &mut self,
        cx: &mut Cx<'_>,
        tp: Tp,
        asked: (i32, i64),
        version: i16,
        frame: Bytes,
    ) {
        let answer = Session::<Tag>::decode::<OffsetForLeaderEpochRequest>(cx, version, frame);
        let told = answer.and_then(|answer| {
            let topic = answer.topics.into_iter().next()?;
            topic.partitions.into_iter().next()
        });
        let Some(told) = told else {
            cx.checker.violate(
                Invariant::Protocol,
                format!("the OffsetForLeaderEpoch response omits {tp}"),
            );
            return;
        };
        if told.error_code != ErrorCode::NONE {
            return self.refused(cx, tp, told.error_code);
        }
        let ends = (told.leader_epoch, told.end_offset);
        // For a deposed leader its own epoch has not ended.
        if cx.checker.leads(tp, self.session.node()) {
            cx.checker.epoch_ended(&self.name(), tp, asked, ends);
        }
    }

    fn offsets_told(
        &mut self,
        cx: &mut Cx<'_>,
        asked: &[(Tp, Wanted, Bounds)],
        version: i16,
        frame: Bytes,
    ) {
        let Some(answer) = Session::<Tag>::decode::<ListOffsetsRequest>(cx, version, frame) else {
            return;
        };
        for topic in answer.topics {
            let Some(number) = named(&topic.name, asked.iter().map(|(tp, ..)| tp.topic)) else {
                continue;
            };
            for told in topic.partitions {
                let tp = Tp {
                    topic: number,
                    index: told.partition_index,
                };
                let Some((_, wanted, bounds)) = asked.iter().find(|(asked, _, _)| *asked == tp)
                else {
                    continue;
                };
                if told.error_code != ErrorCode::NONE {
                    self.refused(cx, tp, told.error_code);
                    continue;
                }
                match wanted {
                    Wanted::Reset | Wanted::Earliest | Wanted::EarliestLocal => {
                        cx.checker.begins(&self.name(), tp, told.offset, *bounds);
                        if let Some(position) = self
                            .positions
                            .get_mut(&tp)
                            .filter(|_| *wanted == Wanted::Reset)
                        {
                            position.place = Place::At(told.offset);
                            position.start = told.offset;
                        }
                    }
                    Wanted::Latest => {
                        let lives = cx.checker.topic(tp.topic) == Some(TopicState::Exists);
                        let floor = bounds.promised;
                        if told.offset < floor && lives {
                            cx.checker.violate_of(
                                tp,
                                Invariant::Lost,
                                format!(
                                    "the latest offset of {tp} is {}, but {floor} was committed",
                                    told.offset
                                ),
                            );
                        }
                        cx.checker.acknowledged();
                    }
                    Wanted::Tiered(which) => {
                        if told.offset != -1 {
                            cx.checker.violate(
                                Invariant::Protocol,
                                format!(
                                    "{which} of {tp} is {}, and nothing is tiered",
                                    told.offset
                                ),
                            );
                        }
                        cx.checker.acknowledged();
                    }
                    Wanted::Lookup(target) => cx.checker.looked_up(Lookup {
                        tp,
                        target: *target,
                        answer: (told.offset >= 0).then_some((told.offset, told.timestamp)),
                        bounds: *bounds,
                        delete_limit: cx.checker.kept_from(tp),
                    }),
                }
            }
        }
    }

    fn refused(&mut self, cx: &mut Cx<'_>, tp: Tp, error: ErrorCode) {
        if !error.is_retriable() && error != ErrorCode::UNKNOWN_TOPIC_ID {
            cx.checker.violate(
                Invariant::Protocol,
                format!("a request of {} for {tp} returned {error}", self.name()),
            );
        }
        self.leaders.drop_preferred(tp);
        self.drop_deleted(cx.checker);
        self.not_before = cx.now + 100 * MILLISECOND;
        self.ask_metadata_at = Some(cx.now + 100 * MILLISECOND);
    }

    fn fetched(
        &mut self,
        cx: &mut Cx<'_>,
        asked: &[(Tp, i64, Bounds)],
        version: i16,
        frame: Bytes,
    ) {
        let Some(answer) = Session::<Tag>::decode::<FetchRequest>(cx, version, frame) else {
            return;
        };
        if answer.error_code != ErrorCode::NONE {
            // The session is gone, or a topic in it: begin a new one.
            self.fetch = FetchSession::default();
            self.ask_metadata_at = Some(cx.now);
            return;
        }
        if self.settings.sessions && version >= 7 {
            let began = self.fetch.id == 0;
            self.fetch.id = answer.session_id;
            self.fetch.epoch = match (answer.session_id, began) {
                (0, _) => 0,
                (_, true) => 1,
                (_, false) => self.fetch.epoch.checked_add(1).unwrap_or(1),
            };
        }
        let mut brought = false;
        self.check_silence(cx, asked, &answer);
        for topic in answer.responses {
            let number = match version < 13 {
                true => named(&topic.topic, asked.iter().map(|(tp, ..)| tp.topic)),
                false => self
                    .topics
                    .iter()
                    .find(|(_, id)| **id == topic.topic_id)
                    .map(|(number, _)| *number),
            };
            let Some(number) = number else {
                continue;
            };
            for told in topic.partitions {
                let tp = Tp {
                    topic: number,
                    index: told.partition_index,
                };
                if let Some((_, from, bounds)) = asked.iter().find(|(asked, _, _)| *asked == tp) {
                    brought |= self.partition_told(cx, version, tp, *from, *bounds, &told);
                }
            }
        }
        if self.stopped || self.settings.verifies {
            self.leaders.reads_to_end(cx, brought);
        }
        if brought {
            self.empty_polls = 0;
        } else {
            self.empty_polls += 1;
            let pause = idle_pause(self.empty_polls).max(self.settings.pause);
            self.not_before = self.not_before.max(cx.now + pause);
        }
    }

    /// An answer without any record, and without an error that says why, where records were promised before it was asked for.
    fn check_silence(&self, cx: &mut Cx<'_>, asked: &[(Tp, i64, Bounds)], answer: &FetchResponse) {
        let mut told = answer.responses.iter().flat_map(|topic| &topic.partitions);
        let is_silent = |told: &PartitionData| {
            let records = told.records.as_ref().map_or(0, |records| records.len());
            told.error_code == ErrorCode::NONE && records == 0
        };
        if !told.all(is_silent) || answer.throttle_time_ms > 0 {
            return;
        }
        let overdue = asked.iter().find(|(tp, from, bounds)| {
            let lives = cx.checker.topic(tp.topic) == Some(TopicState::Exists);
            // A new leader learns from its followers how far everything is committed.
            let is_known = !cx.checker.is_copied(*tp);
            *from < bounds.promised
                && !cx.checker.is_rolled_back(*tp)
                && lives
                && is_known
                && !cx.checker.is_rotten(*tp)
        });
        if let Some((tp, from, bounds)) = overdue {
            cx.checker.violate(
                Invariant::Progress,
                format!(
                    "{} fetched {tp} from {from} and got nothing from any partition, but everything below {} was committed",
                    self.name(),
                    bounds.promised
                ),
            );
        }
    }

    /// Takes one partition's answer; true if it brought records.
    fn partition_told(
        &mut self,
        cx: &mut Cx<'_>,
        version: i16,
        tp: Tp,
        from: i64,
        bounds: Bounds,
        told: &PartitionData,
    ) -> bool {
        let name = self.name();
        let Some(position) = self.positions.get_mut(&tp) else {
            return false;
        };
        if told.preferred_read_replica >= 0 {
            self.leaders.prefer(cx, tp, told.preferred_read_replica);
            return false;
        }
        if told.error_code == ErrorCode::OFFSET_OUT_OF_RANGE {
            // Only the leader's log decides that a position must be reset, as for Java's consumer.
            if self.leaders.drop_preferred(tp) {
                return false;
            }
            let kept = cx.checker.kept_from(tp);
            let lives = cx.checker.topic(tp.topic) == Some(TopicState::Exists);
            let floor = bounds.promised;
            // The node may have become a follower with a shorter log since the request was sent. Kafka's followers serve Fetch 11 and
            // later (`FetchParams.fetchOnlyLeader`), do not fence a request without an epoch (`Partition.checkCurrentLeaderEpoch`), and
            // return this error above their log end offset (`LocalLog.read`). See KAFKA-14255.
            let may_be_from_follower = version >= 11
                && self.leaders.epoch_of(cx, tp) < 0
                && !cx.checker.leads(tp, self.session.node());
            if (kept..=floor).contains(&from)
                && !cx.checker.retains(tp)
                && lives
                && !may_be_from_follower
            {
                cx.checker.violate_of(tp, Invariant::Lost,
                    format!("{name} got OFFSET_OUT_OF_RANGE for {tp} at {from}, between the retained offset {kept} and the committed offset {floor}"),
                );
            }
            position.place = Place::Unknown;
            return false;
        }
        if told.error_code != ErrorCode::NONE {
            self.refused(cx, tp, told.error_code);
            return false;
        }
        position.heard = true;
        let block = told
            .records
            .as_ref()
            .map(|records| records.to_bytes())
            .unwrap_or_default();
        let records = match records::read(&block, from) {
            Ok(records) => records,
            Err(why) => {
                cx.checker.violate(
                    Invariant::Altered,
                    format!("{name} fetched {tp} from {from}: {why}"),
                );
                return false;
            }
        };
        if let Some(before) = position.high_watermark.replace(told.high_watermark) {
            cx.checker
                .high_watermarks(&name, tp, before, told.high_watermark);
        }
        if told.log_start_offset >= 0 {
            cx.checker.begins(&name, tp, told.log_start_offset, bounds);
        }
        let next = records::next_offset(&block, from);
        position.place = Place::At(next);
        let has_room = self
            .settings
            .partition_max_bytes
            .min(self.settings.max_bytes)
            >= 1 << 20;
        if has_room
            && (from + 1..told.last_stable_offset).contains(&next)
            && records::are_all_empty(&block)
        {
            let message =
                format!("{name} fetched {tp} at {from}, and got only empty batches up to {next}");
            cx.checker.violate_of(tp, Invariant::Compaction, message);
        }
        let poll = Poll {
            tp,
            from,
            bounds,
            high_watermark: told.high_watermark,
            records,
        };
        cx.checker.polled_up_to(&name, &poll, next);
        // What was promised while the answer travelled is read too, and what acks=1 answered before its sync is over.
        let caught_up = self.settings.verifies
            && next == from
            && next >= told.high_watermark.max(cx.checker.standing_end(tp));
        if caught_up {
            position.done = true;
            cx.checker.read_to_end(tp, position.start, next);
        }
        next > from
    }
}
