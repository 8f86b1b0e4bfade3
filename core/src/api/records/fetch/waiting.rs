//! The long poll: a fetch with too little data waits for its partitions, its session or its timeout.

use trialog_base::io::Cx;
use trialog_partition::fetch::session::PARTITIONS_PER_FETCH;
use trialog_partition::fetch::{FetchKey, TopicRef};
use trialog_partition::{LocalLogs, Wakeups};
use trialog_wire::Parts;
use trialog_wire::ids::{LogId, RequestId};

use super::Fetches;
use super::permission::ReadPermission;
use super::request::{PendingFetch, Watch};
use super::slot::Slot;
use super::throttling::Fetcher;
use crate::api::connection::{Connections, Response};
use crate::instrumentation::{Mark, Mutant};

impl Fetches {
    pub(super) fn await_data(
        &mut self,
        conns: &mut Connections,
        logs: &mut LocalLogs,
        mut fetch: PendingFetch,
    ) {
        conns.reserve(&fetch.ctx, fetch.waiting_bytes());
        let session = fetch.session.session();
        if let Some(id) = session {
            self.session_waits.insert(id, fetch.ctx.id);
        }
        for slot in fetch.slots.iter().filter(|_| session.is_none()) {
            if let Some(partition) = slot.log.and_then(|log| logs.partitions.of_mut(log)) {
                partition.watch(fetch.ctx.id, fetch.reader.is_follower());
            }
        }
        let mut watch = Watch::default();
        for (index, slot) in fetch.slots.iter_mut().enumerate() {
            // A waiting fetch holds no records. It reads them again when it completes.
            slot.result.records = Parts::new();
            self.throttling.refund(slot);
            watch.readable += slot.readable;
            watch.by_log.extend(slot.log.map(|log| (log, index)));
            if session.is_some() {
                watch.by_key.insert(slot.result.key.clone(), index);
            }
        }
        fetch.watch = Some(watch);
        let deadline = fetch.deadline;
        self.requests.insert(fetch.ctx.id, fetch, Some(deadline));
    }

    /// `log` has more records or has failed. Completes fetch `id` if that satisfies it.
    pub fn wake(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        logs: &mut LocalLogs,
        id: RequestId,
        log: LogId,
    ) {
        let satisfied = self.requests.remove_if(id, |fetch| {
            let fetcher = fetch.fetcher();
            let Some(watch) = &mut fetch.watch else {
                return false;
            };
            let Some(slot) = watch.by_log.get(&log).map(|index| &mut fetch.slots[*index]) else {
                return false;
            };
            if fetch.reader.reads_committed_only()
                && slot.result.last_stable_offset < slot.result.high_watermark
                && cx.mutants.has(Mutant::SleepThroughMarker)
            {
                return false;
            }
            watch.readable -= slot.readable;
            let high_watermark = slot.result.high_watermark;
            if self.throttling.limit(cx, logs, fetch.reader, slot) == Some(0) {
                slot.read_offsets(cx, logs, log, fetch.reader);
                self.throttling.hold(cx, slot, fetch.reader, fetcher);
            } else {
                slot.count(cx, logs, log, fetch.reader, fetch.max_bytes);
            }
            watch.readable += slot.readable;
            let owes_high_watermark = self.selects_by_rack
                && fetch.reader.is_follower()
                && match fetcher {
                    Fetcher::Session(id) => self.sessions.is_high_watermark_new(id, &slot.result),
                    Fetcher::Request(_) => slot.result.high_watermark != high_watermark,
                };
            slot.is_urgent() || watch.readable >= fetch.min_bytes || owes_high_watermark
        });
        if let Some(fetch) = satisfied {
            cx.out.mark(Mark::FetchWokenByAppend);
            self.end_wait(cx, conns, logs, fetch);
        }
    }

    /// Marks a partition as changed in the sessions of its followers or of its consumers, without waking them.
    pub fn mark_sessions(
        &mut self,
        logs: &mut LocalLogs,
        log: LogId,
        followers: bool,
    ) -> Vec<(i32, FetchKey)> {
        let Some(partition) = logs.partitions.of_mut(log) else {
            return Vec::new();
        };
        let sessions: Vec<i32> = partition.sessions(followers).collect();
        let mut due = Vec::with_capacity(sessions.len());
        for id in sessions {
            let (topic_id, topic) = (partition.topic_id, &partition.topic);
            match self.sessions.mark_due(id, topic_id, topic, partition.index) {
                Some(key) => due.push((id, key)),
                None => partition.unsubscribe(id),
            }
        }
        due
    }

    /// As [`Fetches::mark_sessions`], and wakes the fetches that wait in those sessions.
    pub fn wake_sessions(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        logs: &mut LocalLogs,
        log: LogId,
        followers: bool,
    ) {
        for (session, key) in self.mark_sessions(logs, log, followers) {
            self.wake_in_session(cx, conns, logs, session, log, key);
        }
    }

    /// The high watermark of `log` has moved. Followers learn it with their next response, which is due now if they serve consumers.
    pub fn notify_followers(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        logs: &mut LocalLogs,
        log: LogId,
    ) {
        if !self.selects_by_rack || cx.mutants.has(Mutant::DelayFollowerHighWatermark) {
            self.mark_sessions(logs, log, true);
            return;
        }
        let partition = logs.partitions.of(log).into_iter();
        let fetches = partition.flat_map(|partition| partition.watchers(true));
        for id in fetches.collect::<Vec<RequestId>>() {
            self.wake(cx, conns, logs, id, log);
        }
        self.wake_sessions(cx, conns, logs, log, true);
    }

    /// Wakes the fetches and sessions of a partition that has failed, moved or changed its leader epoch.
    pub fn on_partition_changed(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        logs: &mut LocalLogs,
        log: LogId,
        readers: Wakeups,
    ) {
        for request in readers.fetches {
            self.wake(cx, conns, logs, request, log);
        }
        if let Some((topic, topic_id, index)) = readers.partition {
            for session in readers.sessions {
                let key = self.sessions.mark_due(session, topic_id, &topic, index);
                if let Some(key) = key {
                    self.wake_in_session(cx, conns, logs, session, log, key);
                }
            }
        }
    }

    /// Sends a new log start offset to the followers at once, because DeleteRecords waits for them.
    pub fn on_start_moved(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        logs: &mut LocalLogs,
        log: LogId,
    ) {
        self.mark_sessions(logs, log, false);
        for (session, key) in self.mark_sessions(logs, log, true) {
            self.wake_in_session(cx, conns, logs, session, log, key);
            let waiting = self.session_waits.get(&session).copied();
            if let Some(id) = waiting
                && let Some(fetch) = self.requests.remove(id)
            {
                self.end_wait(cx, conns, logs, fetch);
            }
        }
    }

    /// Adds the changed partition `key` to the fetch that waits in `session`, and wakes it.
    pub(super) fn wake_in_session(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        logs: &mut LocalLogs,
        session: i32,
        log: LogId,
        key: FetchKey,
    ) {
        let Some(&id) = self.session_waits.get(&session) else {
            return;
        };
        let Some(PendingFetch {
            slots,
            watch: Some(watch),
            ..
        }) = self.requests.get_mut(id)
        else {
            return;
        };
        if slots.len() >= PARTITIONS_PER_FETCH && !watch.by_key.contains_key(&key) {
            // One step builds the response, so the fetch must not grow further. The partition stays due for the next fetch.
            if let Some(fetch) = self.requests.remove(id) {
                self.end_wait(cx, conns, logs, fetch);
            }
            return;
        }
        let Some(position) = self.sessions.take(session, &key) else {
            return;
        };
        if let Some(&index) = watch.by_key.get(&key) {
            slots[index].log = Some(log);
            watch.by_log.insert(log, index);
        } else if cx.mutants.has(Mutant::SleepThroughQuietPartition) {
            return;
        } else {
            watch.by_log.insert(log, slots.len());
            watch.by_key.insert(key.clone(), slots.len());
            slots.push(Slot::new(key, position, Ok(log)));
        }
        self.wake(cx, conns, logs, id, log);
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
                partition.unsubscribe(id);
                self.throttling.forget(partition.log, Fetcher::Session(id));
            }
        }
        retired > 0
    }

    /// Resumes throttled partitions, and completes the fetches whose `max_wait_ms` has passed.
    pub fn expire(&mut self, cx: &mut Cx, conns: &mut Connections, logs: &mut LocalLogs) {
        self.resume_held(cx, conns, logs);
        while let Some(fetch) = self.requests.pop_expired(cx.now.mono) {
            cx.out.mark(Mark::FetchTimedOut);
            self.end_wait(cx, conns, logs, fetch);
        }
    }

    fn end_wait(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        logs: &mut LocalLogs,
        mut fetch: PendingFetch,
    ) {
        self.stop_watching(logs, &mut fetch);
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
            if let Err(error) = permission.check(&slot.result.key.topic, || None)
                && !cx.mutants.has(Mutant::KeepReadInLongPoll)
            {
                slot.log = None;
                slot.fail(error);
            }
        }
        permission.report(cx);
        self.read_all(cx, conns, logs, &mut fetch);
        self.respond_after_reads(cx, conns, logs, fetch);
    }

    fn stop_watching(&mut self, logs: &mut LocalLogs, fetch: &mut PendingFetch) {
        if fetch.watch.take().is_none() {
            return;
        }
        let session = fetch.session.session();
        if let Some(id) = session
            && self.session_waits.get(&id) == Some(&fetch.ctx.id)
        {
            self.session_waits.remove(&id);
        }
        for slot in fetch.slots.iter().filter(|_| session.is_none()) {
            if let Some(partition) = slot.log.and_then(|log| logs.partitions.of_mut(log)) {
                partition.unwatch(fetch.ctx.id);
            }
        }
    }

    /// Cancels fetch `id` and its disk reads, because its client has disconnected.
    pub fn cancel(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        logs: &mut LocalLogs,
        id: RequestId,
    ) {
        let Some(mut fetch) = self.requests.remove(id) else {
            return;
        };
        self.stop_watching(logs, &mut fetch);
        self.throttling.forget_request(&fetch);
        for slot in &mut fetch.slots {
            self.throttling.refund(slot);
        }
        for read in fetch.slots.iter().filter_map(|slot| slot.reading) {
            self.reads.remove(&read);
            logs.store.cancel_read(cx, read);
        }
        self.sessions.restore_due(fetch.session, fetch.keys());
        conns.complete(cx, &fetch.ctx, Response::None);
    }
}
