//! Routes progress of logs, metadata and time to the handlers whose requests wait for it.
//!
//! A partition knows its waiters only by request id. Each handler ignores the ids that it does not own.

use trialog_base::io::Cx;
use trialog_partition::{Partition, Waiter, Wakeups};
use trialog_wire::FetchRequest;
use trialog_wire::ids::{ConnId, LogId, Offset, RequestId};

use super::Node;
use crate::api::connection::Serving;
use crate::api::context::RequestContext;
use crate::instrumentation::Mutant;

/// The most partitions that one call of [`Node::review_follower_waits`] checks.
const REVIEWS_AT_ONCE: usize = 256;

impl Node {
    /// Runs a Fetch of partitions. A follower's fetch offsets may commit records, which completes other requests.
    pub(super) fn fetch(&mut self, cx: &mut Cx, ctx: RequestContext, request: &FetchRequest) {
        let Some(mut fetch) =
            self.api
                .fetch
                .start(cx, &mut self.conns, &mut logs!(self), ctx, request)
        else {
            return;
        };
        while let Some((log, has_committed)) = fetch.next_progress(cx, &mut logs!(self)) {
            self.on_follower_progress(cx, log, has_committed);
        }
        self.api
            .fetch
            .respond_or_wait(cx, &mut self.conns, &mut logs!(self), fetch);
    }

    /// Ends waits for followers that have lagged, been fenced or been removed. True if it checked any partition.
    pub(super) fn review_follower_waits(&mut self, cx: &mut Cx) -> bool {
        let mut reviewed = 0;
        while reviewed < REVIEWS_AT_ONCE
            && let Some(log) = self.partitions.next_wait_to_review()
        {
            reviewed += 1;
            let has_committed = logs!(self).review_followers(cx, log);
            self.on_follower_progress(cx, log, has_committed);
        }
        reviewed > 0
    }

    fn on_follower_progress(&mut self, cx: &mut Cx, log: LogId, has_committed: bool) {
        if has_committed {
            self.on_high_watermark(cx, log);
        }
        self.api.fetch.release_joining(&self.partitions, log);
        self.api
            .delete_records
            .on_replica_progress(cx, &mut self.conns, &mut logs!(self), log);
    }

    /// A log is written up to `end`.
    pub(super) fn on_written(&mut self, cx: &mut Cx, log: LogId, end: Offset) {
        let Some(partition) = self.partitions.of_mut(log) else {
            return;
        };
        let waiting = partition.on_written(end);
        let fetches: Vec<RequestId> = partition.watchers(true).collect();
        let has_sessions = partition.sessions(true).next().is_some();
        for waiter in waiting {
            self.wake_writer(cx, waiter, log);
        }
        let (fetch, conns, logs) = (&mut self.api.fetch, &mut self.conns, &mut logs!(self));
        for request in fetches {
            fetch.wake(cx, conns, logs, request, log);
        }
        if has_sessions && cx.mutants.has(Mutant::SkipFollowerWakeup) {
            fetch.mark_sessions(logs, log, true);
            return;
        }
        fetch.wake_sessions(cx, conns, logs, log, true);
    }

    /// A log is synced up to `end`.
    pub(super) fn on_durable(&mut self, cx: &mut Cx, log: LogId, end: Offset) {
        self.on_written(cx, log, end);
        let Some(partition) = self.partitions.of_mut(log) else {
            return;
        };
        if partition.on_durable(end) {
            self.on_high_watermark(cx, log);
        }
        self.wake_sync_waits(cx, log);
    }

    /// The high watermark of a partition has moved.
    pub(super) fn on_high_watermark(&mut self, cx: &mut Cx, log: LogId) {
        let Some(partition) = self.partitions.of_mut(log) else {
            return;
        };
        self.store
            .note_high_watermark(log, partition.high_watermark());
        let committed = partition.take_committed();
        let fetches: Vec<RequestId> = partition.watchers(false).collect();
        for waiter in committed {
            self.wake_writer(cx, waiter, log);
        }
        let (fetch, conns, logs) = (&mut self.api.fetch, &mut self.conns, &mut logs!(self));
        for request in fetches {
            fetch.wake(cx, conns, logs, request, log);
        }
        fetch.wake_sessions(cx, conns, logs, log, false);
        fetch.notify_followers(cx, conns, logs, log);
    }

    /// The appends of `waiter` to `log` may be acknowledged or have failed.
    fn wake_writer(&mut self, cx: &mut Cx, waiter: Waiter, log: LogId) {
        let (api, conns, logs) = (&mut self.api, &mut self.conns, &logs!(self));
        match waiter {
            Waiter::Request(id) => {
                api.produce.on_progress(cx, conns, logs, id, log);
                api.markers.on_progress(cx, conns, logs, id, log);
            }
            Waiter::Coordinator => {
                if let Some(partition) = self.partitions.of(log) {
                    self.coordinators.on_committed(cx, partition);
                }
            }
            Waiter::Markers => self.outbound.markers.on_progress(cx, logs, log),
        }
    }

    /// The appends to a log from offset `from` on are lost.
    pub(super) fn on_appends_lost(&mut self, cx: &mut Cx, log: LogId, from: Offset, why: &str) {
        let Some(partition) = self.partitions.of_mut(log) else {
            return;
        };
        let rule = Mutant::KeepWaiterOfLostAppend;
        let lost = cx.mutants.instead(rule, from, || from.next());
        for waiter in partition.lost(lost) {
            let (api, conns, logs) = (&mut self.api, &mut self.conns, &mut logs!(self));
            match waiter {
                Waiter::Request(id) => {
                    api.produce
                        .on_appends_lost(cx, conns, logs, id, (log, from), why);
                    api.markers.on_appends_lost(cx, conns, id, (log, from));
                }
                Waiter::Coordinator => self.coordinators.on_lost(cx, logs, log, from),
                Waiter::Markers => self.outbound.markers.on_appends_lost(cx, log, from),
            }
        }
        self.wake_sync_waits(cx, log);
    }

    fn wake_sync_waits(&mut self, cx: &mut Cx, log: LogId) {
        let synced = self.partitions.of_mut(log).map(Partition::take_synced);
        for id in synced.into_iter().flatten() {
            self.end_sync_wait(cx, id, log);
        }
    }

    fn end_sync_wait(&mut self, cx: &mut Cx, id: RequestId, log: LogId) {
        let (api, conns, logs) = (&mut self.api, &mut self.conns, &mut logs!(self));
        api.list_offsets.on_synced(cx, conns, logs, id, log);
        api.delete_records.on_synced(cx, conns, logs, id, log);
    }

    /// A partition has failed, been deleted, or changed its leader or ISR. `released` lists the waiters to wake.
    pub(super) fn on_partition_changed(&mut self, cx: &mut Cx, log: LogId, mut released: Wakeups) {
        for waiter in std::mem::take(&mut released.waiting) {
            self.wake_writer(cx, waiter, log);
            if let Waiter::Request(id) = waiter {
                self.api
                    .delete_records
                    .resolve(cx, &mut self.conns, &mut logs!(self), id, log);
                self.end_sync_wait(cx, id, log);
            }
        }
        self.api
            .fetch
            .on_partition_changed(cx, &mut self.conns, &mut logs!(self), log, released);
        self.on_log_opened(cx, log);
        self.on_high_watermark(cx, log);
    }

    /// A new log has opened, failed or been deleted.
    pub(super) fn on_log_opened(&mut self, cx: &mut Cx, log: LogId) {
        self.api.commits.new_logs.on_log_opened(log);
        self.api
            .produce
            .on_log_opened(cx, &mut self.conns, &mut logs!(self), log);
    }

    /// The new start offset of a log is durable.
    pub(super) fn on_start_moved(&mut self, cx: &mut Cx, log: LogId, start: Offset) {
        let Some(partition) = self.partitions.of_mut(log) else {
            return;
        };
        partition.on_start_moved(start);
        let (api, conns, logs) = (&mut self.api, &mut self.conns, &mut logs!(self));
        api.fetch.on_start_moved(cx, conns, logs, log);
        api.delete_records.on_replica_progress(cx, conns, logs, log);
    }

    /// An inbound connection has ended. Its reads are cancelled. Its writes continue, as if only their responses were lost.
    pub(super) fn on_disconnect(&mut self, cx: &mut Cx, conn: ConnId) {
        let (api, conns, logs) = (&mut self.api, &mut self.conns, &mut logs!(self));
        let started = conns.closed(cx.now.mono, conn, cx.out);
        api.logins.closed(cx, conns, conn);
        api.produce.on_disconnect(cx, conns, conn, &started);
        for id in started {
            api.fetch.cancel(cx, conns, logs, id);
            api.list_offsets.cancel(cx, conns, logs, id);
        }
        api.produce.append_in_order(cx, conns, logs, conn);
    }

    /// Completes the requests that waited for the metadata log or the quorum.
    pub(super) fn wake_metadata_waits(&mut self, cx: &mut Cx) {
        writer!(self).follow_voter_change(cx);
        let (api, conns) = (&mut self.api, &mut self.conns);
        api.auto_creation.has_other_voters = !self.quorum.is_alone();
        api.voter_changes.poll(cx, conns, &mut self.quorum);
        api.commits.on_committed(cx, conns, self.image.offset);
        api.elections.poll(cx, conns, &self.quorum);
        api.metadata_fetch
            .poll(cx, conns, &mut self.quorum, &mut self.store);
        if !self.replicas.has_work() {
            api.commits
                .new_logs
                .poll(cx, conns, &self.image, &self.partitions);
        }
    }

    /// Handles the timeouts and retries of requests, and closes idle connections.
    pub(super) fn expire_requests(&mut self, cx: &mut Cx) {
        let (api, conns, logs) = (&mut self.api, &mut self.conns, &mut logs!(self));
        api.produce.expire(cx, conns, logs);
        api.fetch.expire(cx, conns, logs);
        api.list_offsets.expire(cx, conns, logs);
        api.delete_records.expire(cx, conns, logs);
        api.markers.expire(cx, conns, logs);
        api.producer_ids.expire(cx, conns);
        api.commits.new_logs.expire(cx, conns);
        api.metadata_fetch
            .expire(cx, conns, &mut self.quorum, &mut self.store);
        conns.expire_throttles(cx.now.mono, cx.out);
        api.logins.expire(cx, conns);
        conns.check_idle(cx.now.mono, cx.out);
        while let Some(request) = self.api.forwards.next_retry(cx, &mut self.conns) {
            // Thousands may be due when this node becomes the controller, and the queue bounds how many one step decides.
            match self.controller.is_active() || self.conns.serving == Serving::Nothing {
                true => self.blocked_writes.push_back(request),
                false => self.dispatch(cx, request),
            }
        }
    }

    /// Does one chunk of a large response and one of a wide Produce. True if there was either.
    pub(super) fn resume_requests(&mut self, cx: &mut Cx) -> bool {
        let (api, conns) = (&mut self.api, &mut self.conns);
        let mut resumed = false;
        if let Some(ctx) = api.listings.next_request().cloned() {
            let view = view!(self, ctx);
            api.listings
                .resume(cx, conns, view, &self.file, &mut api.auto_creation);
            resumed = true;
        }
        resumed | api.produce.resume(cx, conns, &mut logs!(self))
    }
}
