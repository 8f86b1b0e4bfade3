//! The long poll: a fetch with too little data waits for its partitions, its session or its timeout.

use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::trigger::Trigger;
use trialog_partition::fetch::session::PARTITIONS_PER_FETCH;
use trialog_partition::fetch::{FetchKey, TopicRef};
use trialog_partition::{LocalLogs, Watch};
use trialog_wire::ids::{LogId, PartitionIndex, RequestId, Uuid};
use trialog_wire::{ErrorCode, Str};

use super::Fetches;
use super::permission::ReadPermission;
use super::phase::{FetchPhase, LongPoll, WithoutGrant};
use super::request::PendingFetch;
use super::slot::Slot;
use super::throttling::Fetcher;
use crate::api::connection::Connections;
use crate::api::delayed::DelayedOperations;
use crate::instrumentation::{Mark, Mutant};

/// The result of adding a partition to a waiting fetch.
enum Addition {
    /// The index of its slot.
    At(usize),
    /// The partition stays due for the next fetch.
    FetchIsFull,
    NotInSession,
}

impl Fetches {
    pub(super) fn await_data(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        logs: &mut LocalLogs,
        delayed: &mut DelayedOperations,
        mut fetch: PendingFetch,
    ) {
        fetch.charge_wait(conns);
        let mut long_poll = LongPoll::default();
        if let Some(id) = fetch.session.session() {
            self.session_waits.insert(id, fetch.ctx.id);
            self.sessions.set_slots(id, fetch.keys());
        } else {
            let slots = fetch.slots.iter().zip(0..);
            long_poll.by_log = slots
                .filter_map(|(slot, index)| Some((slot.log?, index)))
                .collect();
        }
        self.drop_records(cx, &mut fetch);
        long_poll.readable = fetch.slots.iter().map(|slot| slot.readable).sum();
        let step = ("begins a long poll", "it counts less than min_bytes");
        fetch.report(cx, logs, step, || self.due_partitions(&fetch));
        fetch.phase.await_data(long_poll);
        fetch.wait(cx, logs, delayed);
    }

    /// `log` has more records or has failed. Counts them for the sessionless fetch `id`.
    pub(super) fn wake(
        &mut self,
        cx: &mut Cx,
        logs: &mut LocalLogs,
        delayed: &mut DelayedOperations,
        id: RequestId,
        log: LogId,
    ) {
        if let Some(fetch) = delayed.get_mut::<PendingFetch>(id) {
            self.recount(cx, logs, fetch, log);
        }
    }

    /// Counts the records of `log` again for a waiting fetch without a session.
    pub(super) fn recount(
        &mut self,
        cx: &mut Cx,
        logs: &mut LocalLogs,
        fetch: &mut PendingFetch,
        log: LogId,
    ) {
        if let FetchPhase::LongPoll(long_poll) = &fetch.phase
            && let Some(&index) = long_poll.by_log.get(&log)
        {
            self.recount_slot(cx, logs, fetch, log, index);
        }
    }

    fn recount_slot(
        &mut self,
        cx: &mut Cx,
        logs: &mut LocalLogs,
        fetch: &mut PendingFetch,
        log: LogId,
        index: usize,
    ) {
        let fetcher = fetch.fetcher();
        let FetchPhase::LongPoll(long_poll) = &mut fetch.phase else {
            unreachable!("{:?} counts no records", fetch.phase);
        };
        if long_poll.is_satisfied {
            return;
        }
        let slot = &mut fetch.slots[index];
        mutate!(cx.mutants, Mutant::SleepThroughMarker
            if fetch.reader.reads_committed_only()
                && slot.result.last_stable_offset < slot.result.high_watermark
            => return);
        long_poll.readable -= slot.readable;
        let high_watermark = slot.result.high_watermark;
        if self.throttling.limit(cx, logs, fetch.reader, slot, true) == Some(0) {
            slot.read_offsets(cx, logs, log, fetch.reader);
            self.throttling.hold(cx, slot, fetch.reader, fetcher);
        } else {
            slot.count(cx, logs, log, fetch.reader, fetch.max_bytes);
        }
        long_poll.readable += slot.readable;
        let owes_high_watermark = self.selects_by_rack
            && fetch.reader.is_follower()
            && match fetcher {
                Fetcher::Session(id) => self.sessions.is_high_watermark_new(id, &slot.result),
                Fetcher::Request(_) => slot.result.high_watermark != high_watermark,
            };
        // A round or a follower's fetch advances many partitions. A response at the first would
        // leave the others to another round trip.
        if slot.is_urgent() || long_poll.readable >= fetch.min_bytes || owes_high_watermark {
            cx.out.mark(Mark::FetchWokenByAppend);
            long_poll.is_satisfied = true;
            self.satisfied.push(fetch.ctx.id);
            cx.wake(Trigger::Fetches);
            let step = ("wakes a long poll", "a partition has changed");
            fetch.report(cx, logs, step, || self.due_partitions(fetch));
        }
    }

    /// Completes the fetches that were satisfied earlier in this step.
    pub fn complete_satisfied(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        logs: &mut LocalLogs,
        delayed: &mut DelayedOperations,
    ) {
        for id in std::mem::take(&mut self.satisfied) {
            let fetch = delayed.get::<PendingFetch>(id);
            if fetch.is_some_and(|fetch| fetch.phase.is_polling()) {
                self.end_wait_of(cx, conns, logs, delayed, id);
            }
        }
    }

    /// Marks a partition as changed in the sessions of its followers or of its consumers, without waking them.
    pub fn mark_sessions(&mut self, logs: &mut LocalLogs, log: LogId, watch: Watch) {
        self.marked.clear();
        let Some(partition) = logs.partitions.of_mut(log) else {
            return;
        };
        let (topic_id, topic) = (partition.topic_id, &partition.topic);
        partition.watchers.retain_sessions(watch, |id| {
            let key = self.sessions.mark_due(id, topic_id, topic, partition.index);
            key.map(|key| self.marked.push((id, key))).is_some()
        });
    }

    /// As [`Fetches::mark_sessions`], and wakes the fetches that wait in those sessions.
    pub fn wake_sessions(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        logs: &mut LocalLogs,
        delayed: &mut DelayedOperations,
        log: LogId,
        watch: Watch,
    ) {
        self.mark_sessions(logs, log, watch);
        let mut marked = std::mem::take(&mut self.marked);
        for (session, key) in marked.drain(..) {
            self.wake_in_session(cx, conns, logs, delayed, session, log, key);
        }
        self.marked = marked;
    }

    /// The high watermark of `log` has moved. Followers learn it with their next response, which is due now if they serve consumers.
    pub fn notify_followers(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        logs: &mut LocalLogs,
        delayed: &mut DelayedOperations,
        log: LogId,
    ) {
        let is_due = self.selects_by_rack;
        mutate!(cx.mutants, Mutant::DelayFollowerHighWatermark => let is_due = false);
        if !is_due {
            self.mark_sessions(logs, log, Watch::Writes);
            mutate!(cx.mutants, Mutant::ReportHighWatermarkOneFetchLate
                if self.marked.iter().any(|(id, _)| self.session_waits.contains_key(id))
                => return);
            // A follower that is elected before the next fetch would report its old high watermark
            // to consumers.
            return self.report_when_waits_end(cx, delayed, log);
        }
        let partition = logs.partitions.of(log);
        let fetches = partition.map(|partition| partition.watchers.requests(Watch::Writes));
        for id in fetches.unwrap_or_default() {
            self.wake(cx, logs, delayed, id, log);
        }
        self.wake_sessions(cx, conns, logs, delayed, log, Watch::Writes);
    }

    /// Adds `log` to the fetches that wait in the marked sessions, without waking them. Kafka's
    /// `DelayedFetch` reads all partitions of a session again when it completes. A change that was
    /// left to the next fetch would take a second long poll.
    fn report_when_waits_end(&mut self, cx: &mut Cx, delayed: &mut DelayedOperations, log: LogId) {
        let mut marked = std::mem::take(&mut self.marked);
        for (session, key) in marked.drain(..) {
            if let Some(fetch) = self.waiting_fetch(delayed, session) {
                self.add_slot(cx, fetch, session, log, key);
            }
        }
        self.marked = marked;
    }

    /// Wakes the sessions of a partition that has failed, moved or changed its leader epoch.
    pub fn on_partition_changed(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        logs: &mut LocalLogs,
        delayed: &mut DelayedOperations,
        log: LogId,
        (topic, topic_id, index): (Str, Uuid, PartitionIndex),
        sessions: Vec<i32>,
    ) {
        for session in sessions {
            if let Some(key) = self.sessions.mark_due(session, topic_id, &topic, index) {
                self.wake_in_session(cx, conns, logs, delayed, session, log, key);
            }
        }
    }

    /// Sends a new log start offset to the followers at once, because DeleteRecords waits for them.
    /// Consumers receive it with their next response.
    pub fn on_start_moved(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        logs: &mut LocalLogs,
        delayed: &mut DelayedOperations,
        log: LogId,
    ) {
        self.mark_sessions(logs, log, Watch::Commits);
        let awaiting = self.awaiting_deleted_copies(logs, delayed, log);
        self.report_when_waits_end(cx, delayed, log);
        for id in awaiting {
            self.end_wait_of(cx, conns, logs, delayed, id);
        }
        self.mark_sessions(logs, log, Watch::Writes);
        for (session, key) in std::mem::take(&mut self.marked) {
            self.wake_in_session(cx, conns, logs, delayed, session, log, key);
            if let Some(&id) = self.session_waits.get(&session) {
                self.end_wait_of(cx, conns, logs, delayed, id);
            }
        }
    }

    /// The consumers' long polls below the start of a log that is or was tiered, whose sessions are
    /// marked. No block from the object store will wake them any more.
    fn awaiting_deleted_copies(
        &self,
        logs: &LocalLogs,
        delayed: &DelayedOperations,
        log: LogId,
    ) -> Vec<RequestId> {
        let tiered = logs
            .store
            .view(log)
            .filter(|view| view.config.may_be_tiered);
        let Some((view, partition)) = tiered.zip(logs.partitions.of(log)) else {
            return Vec::new();
        };
        let is_deleted =
            |slot: &Slot| slot.log == Some(log) && slot.result.position.offset < view.log_start;
        let sessions = self.marked.iter();
        let in_sessions = sessions.filter_map(|(id, _)| self.session_waits.get(id).copied());
        let sessionless = partition.watchers.requests(Watch::Commits).into_iter();
        let awaiting = sessionless.chain(in_sessions).filter(|id| {
            delayed
                .get::<PendingFetch>(*id)
                .is_some_and(|fetch| fetch.phase.is_polling() && fetch.slots.iter().any(is_deleted))
        });
        awaiting.collect()
    }

    /// Adds the changed partition `key` to the fetch that waits in `session`, and wakes it.
    pub(super) fn wake_in_session(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        logs: &mut LocalLogs,
        delayed: &mut DelayedOperations,
        session: i32,
        log: LogId,
        key: FetchKey,
    ) {
        let Some(fetch) = self.waiting_fetch(delayed, session) else {
            return;
        };
        match self.add_slot(cx, fetch, session, log, key) {
            Addition::At(index) => self.recount_slot(cx, logs, fetch, log, index),
            Addition::FetchIsFull => {
                let id = fetch.ctx.id;
                self.end_wait_of(cx, conns, logs, delayed, id);
            }
            Addition::NotInSession => {}
        }
    }

    /// The fetch of `session` that is in its long poll.
    fn waiting_fetch<'a>(
        &self,
        delayed: &'a mut DelayedOperations,
        session: i32,
    ) -> Option<&'a mut PendingFetch> {
        let fetch = delayed.get_mut::<PendingFetch>(*self.session_waits.get(&session)?);
        fetch.filter(|fetch| fetch.phase.is_polling())
    }

    /// Has the response to the waiting `fetch` cover the changed partition `key`.
    fn add_slot(
        &mut self,
        cx: &mut Cx,
        fetch: &mut PendingFetch,
        session: i32,
        log: LogId,
        key: FetchKey,
    ) -> Addition {
        let Some((position, index)) = self.sessions.take(session, &key) else {
            return Addition::NotInSession;
        };
        let slot = fetch.slots.get_mut(usize::from(*index));
        if let Some(slot) = slot.filter(|slot| slot.result.key == key) {
            slot.log = Some(log);
        } else if fetch.slots.len() >= PARTITIONS_PER_FETCH {
            // One step builds the response, so the fetch must not grow further.
            self.sessions.restore_due(fetch.session, [&key].into_iter());
            return Addition::FetchIsFull;
        } else {
            mutate!(cx.mutants, Mutant::SleepThroughQuietPartition
                => return Addition::NotInSession);
            *index = fetch.slots.len() as u16;
            fetch.slots.push(Slot::new(key, position, Ok(log)));
        }
        Addition::At(usize::from(*index))
    }

    /// Unsubscribes sessions from a chunk of the partitions that they have dropped. True if there were any.
    pub fn retire_sessions(&mut self, logs: &mut LocalLogs) -> bool {
        let mut retired = 0;
        while retired < PARTITIONS_PER_FETCH
            && let Some((id, key)) = self.sessions.next_dropped()
        {
            retired += 1;
            let topic = match &key.topic {
                TopicRef::Id(id) => Some(*id),
                TopicRef::Name(name) => logs.image.topics.id(name),
            };
            let partition = topic.and_then(|topic| logs.partitions.find_mut(topic, key.partition));
            if let Some(partition) = partition {
                partition.watchers.remove_session(id);
                self.throttling.forget(partition.log, Fetcher::Session(id));
            }
        }
        retired > 0
    }

    fn end_wait_of(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        logs: &mut LocalLogs,
        delayed: &mut DelayedOperations,
        id: RequestId,
    ) {
        if let Some(fetch) = delayed.take(cx, logs.partitions, id) {
            self.end_wait(cx, conns, logs, delayed, *fetch, WithoutGrant::Wait);
        }
    }

    /// Reads the slots of a fetch that has left the table again. It then responds or waits again.
    pub(super) fn end_wait(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        logs: &mut LocalLogs,
        delayed: &mut DelayedOperations,
        mut fetch: PendingFetch,
        without_grant: WithoutGrant,
    ) {
        self.leave_session(&fetch);
        fetch.phase.resume(without_grant);
        let mut permission = ReadPermission::new(
            cx,
            &fetch.ctx,
            logs.config,
            logs.image,
            &mut self.acl_cache,
            fetch.reader,
        );
        for slot in fetch.slots.iter_mut().filter(|slot| slot.log.is_some()) {
            // A deleted topic has no name to check. Its read fails.
            if let Err(error) = permission.check(&slot.result.key.topic, || None) {
                mutate!(cx.mutants, Mutant::KeepReadInLongPoll => continue);
                slot.log = None;
                slot.fail(error);
            }
        }
        permission.report(cx);
        // The leader has not recorded a follower's position in a partition that it rejected. If the
        // second read succeeded, the session would omit that partition until its next write. The
        // follower would stay outside the ISR, whose minimum may forbid that write.
        for slot in &mut fetch.slots {
            if fetch.reader.is_follower() && slot.result.error != ErrorCode::NONE {
                mutate!(cx.mutants, Mutant::AcceptRejectedFetchOnReread if slot.log.is_some()
                    => continue);
                slot.log = None;
            }
        }
        self.read_all(cx, conns, logs, &mut fetch, true);
        self.respond_after_reads(cx, conns, logs, delayed, fetch);
    }

    /// The changes in its session no longer wake `fetch`.
    pub(super) fn leave_session(&mut self, fetch: &PendingFetch) {
        if fetch.phase.is_polling()
            && let Some(id) = fetch.session.session()
            && self.session_waits.get(&id) == Some(&fetch.ctx.id)
        {
            self.session_waits.remove(&id);
        }
    }
}
