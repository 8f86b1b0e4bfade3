//! Routes the progress of logs, metadata and time to the delayed operations, coordinators and fetch sessions that watch it.

use trialog_base::io::{Cx, Wake};
use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_base::trigger::Trigger;
use trialog_partition::{Waiter, Wakeups, Watch};
use trialog_wire::FetchRequest;
use trialog_wire::ids::{ConnId, LogId, Offset};

use super::Node;
use super::scheduler::Timer;
use crate::api::connection::Serving;
use crate::api::context::RequestContext;
use crate::api::delayed::{Key, Progress};
use crate::instrumentation::Mutant;

/// The most partitions that one call of [`Node::review_follower_waits`] checks.
const REVIEWS_AT_ONCE: usize = 256;

impl Node {
    /// Runs a Fetch of partitions. A follower's fetch offsets may commit records, which completes other requests.
    pub(super) fn fetch(&mut self, cx: &mut Cx, ctx: RequestContext, request: &FetchRequest) {
        let (conns, logs) = (&mut self.conns, &mut logs!(self));
        let Some(mut fetch) = self
            .api
            .fetch
            .start(cx, conns, logs, &self.delayed, ctx, request)
        else {
            return;
        };
        while let Some((log, has_committed)) = fetch.next_progress(cx, &mut logs!(self)) {
            self.on_follower_progress(cx, log, has_committed);
        }
        self.complete_commits(cx);
        let (conns, logs, delayed) = (&mut self.conns, &mut logs!(self), &mut self.delayed);
        self.api
            .fetch
            .respond_or_wait(cx, conns, logs, delayed, fetch);
    }

    /// Ends waits for followers that have lagged, been fenced or been removed. True if it checked any partition.
    pub(super) fn review_follower_waits(&mut self, cx: &mut Cx) -> bool {
        let mut reviewed = 0;
        while reviewed < cx.chunks.items(REVIEWS_AT_ONCE)
            && let Some(log) = self.partitions.next_wait_to_review()
        {
            reviewed += 1;
            let has_committed = logs!(self).review_followers(cx, log);
            self.on_follower_progress(cx, log, has_committed);
        }
        self.complete_commits(cx);
        reviewed > 0
    }

    fn on_follower_progress(&mut self, cx: &mut Cx, log: LogId, has_committed: bool) {
        if has_committed {
            self.add_commit(cx, log);
        }
        if self.partitions.has_isr_checks() {
            cx.wake(Trigger::Broker);
        }
        self.api.fetch.release_joining(cx, &self.partitions, log);
        self.wake_deletions(cx, log);
    }

    /// A log is written up to `end`.
    pub(super) fn on_written(&mut self, cx: &mut Cx, log: LogId, end: Offset) {
        let Some(partition) = self.partitions.of_mut(log) else {
            return;
        };
        let written = partition.on_written(end);
        self.wake_all(cx, log, written);
        self.on_replicable(cx, log, end);
    }

    /// Followers may read a log up to `end`.
    pub(super) fn on_replicable(&mut self, cx: &mut Cx, log: LogId, end: Offset) {
        let Some(partition) = self.partitions.of_mut(log) else {
            return;
        };
        if !partition.on_replicable(end) {
            return;
        }
        let fetches = partition.watchers.requests(Watch::Writes);
        let has_sessions = partition.watchers.sessions(Watch::Writes).next().is_some();
        for id in fetches {
            self.wake(cx, log, Watch::Writes, Waiter::Request(id));
        }
        let (conns, logs, delayed) = (&mut self.conns, &mut logs!(self), &mut self.delayed);
        if has_sessions {
            mutate!(cx.mutants, Mutant::SkipFollowerWakeup => {
                self.api.fetch.mark_sessions(logs, log, Watch::Writes);
                return;
            });
            (self.api.fetch).wake_sessions(cx, conns, logs, delayed, log, Watch::Writes);
        }
    }

    /// A log is synced up to `end`. [`Node::complete_commits`] must follow.
    pub(super) fn on_acknowledged(&mut self, cx: &mut Cx, log: LogId, end: Offset) {
        self.on_written(cx, log, end);
        let Some(partition) = self.partitions.of_mut(log) else {
            return;
        };
        let (has_committed, synced) = (
            partition.on_acknowledged(end),
            partition.take_acknowledged(),
        );
        if has_committed {
            self.add_commit(cx, log);
        }
        self.wake_all(cx, log, synced);
    }

    /// The appends to a log from offset `from` on are lost.
    pub(super) fn on_appends_lost(&mut self, cx: &mut Cx, log: LogId, from: Offset, why: &str) {
        let Some(partition) = self.partitions.of_mut(log) else {
            return;
        };
        let first_lost = from;
        mutate!(cx.mutants, Mutant::KeepWaiterOfLostAppend => let first_lost = from.next());
        for waiter in partition.take_lost(first_lost) {
            match waiter {
                Waiter::Request(id) => {
                    let progress = Progress::AppendsLost(log, from, why);
                    self.delayed
                        .notify(cx, &mut handler_env!(self), id, progress);
                }
                Waiter::Coordinator(component) => {
                    (self.coordinators).on_lost(cx, &mut logs!(self), component, log, from)
                }
                Waiter::Markers => self.outbound.markers.on_appends_lost(cx, log, from),
                Waiter::Producer => self.producer.on_appends_lost(cx, log, from),
                Waiter::Session(_) => unreachable!("a fetch session waits for no append"),
            }
        }
    }

    /// A partition has failed, been deleted, or changed its leader or ISR.
    pub(super) fn on_partition_changed(&mut self, cx: &mut Cx, log: LogId, wakeups: Wakeups) {
        let mut sessions = Vec::new();
        for (watch, waiter) in wakeups.waiters {
            match waiter {
                Waiter::Session(id) => sessions.push(id),
                Waiter::Request(_)
                | Waiter::Coordinator(_)
                | Waiter::Markers
                | Waiter::Producer => self.wake(cx, log, watch, waiter),
            }
        }
        if let Some(partition) = wakeups.partition {
            let (conns, logs, delayed) = (&mut self.conns, &mut logs!(self), &mut self.delayed);
            (self.api.fetch)
                .on_partition_changed(cx, conns, logs, delayed, log, partition, sessions);
        }
        self.delayed
            .fire(cx, &mut handler_env!(self), Key::LogOpened(log));
        self.on_high_watermark(cx, log);
    }

    /// The new start offset of a log is durable.
    pub(super) fn on_start_moved(&mut self, cx: &mut Cx, log: LogId, start: Offset) {
        let Some(partition) = self.partitions.of_mut(log) else {
            return;
        };
        partition.on_start_moved(start);
        let (conns, logs, delayed) = (&mut self.conns, &mut logs!(self), &mut self.delayed);
        self.api.fetch.on_start_moved(cx, conns, logs, delayed, log);
        self.wake_deletions(cx, log);
    }

    fn wake_deletions(&mut self, cx: &mut Cx, log: LogId) {
        if let Some(partition) = self.partitions.of_mut(log) {
            let deleted = partition.take_deleted(&self.image, cx.mutants);
            mutate!(cx.mutants, Mutant::WakeOneDeletion if deleted.len() > 1
                => let deleted = vec![deleted[0]]);
            self.wake_all(cx, log, deleted);
        }
    }

    #[inline]
    fn wake_all(&mut self, cx: &mut Cx, log: LogId, waiters: Vec<(Watch, Waiter)>) {
        for (watch, waiter) in waiters {
            self.wake(cx, log, watch, waiter);
        }
    }

    /// The partition has reached the watch of `waiter`, or never will.
    pub(super) fn wake(&mut self, cx: &mut Cx, log: LogId, watch: Watch, waiter: Waiter) {
        match waiter {
            Waiter::Request(id) => {
                let progress = Progress::Reached(Key::Partition(log, watch));
                self.delayed
                    .notify(cx, &mut handler_env!(self), id, progress);
            }
            Waiter::Coordinator(component) => {
                if let Some(partition) = self.partitions.of(log) {
                    self.coordinators.on_committed(cx, component, partition);
                }
            }
            Waiter::Markers => self.outbound.markers.on_progress(cx, &logs!(self), log),
            Waiter::Producer => self.producer.on_progress(cx, &logs!(self), log),
            Waiter::Session(_) => unreachable!("the fetch handler wakes its sessions"),
        }
    }

    /// An inbound connection has ended. Its reads are cancelled. Its writes continue, as if only their responses were lost.
    pub(super) fn on_disconnect(&mut self, cx: &mut Cx, conn: ConnId) {
        let (conns, logs, delayed) = (&mut self.conns, &mut logs!(self), &mut self.delayed);
        let started = conns.closed(cx.now.mono, conn, cx.out);
        self.api.logins.closed(cx, conns, conn);
        self.api.fetch.on_disconnect(conn);
        self.api.share.on_disconnect(cx, conn);
        self.monitor.on_disconnect(cx, conn);
        (self.api.produce).on_disconnect(cx, conns, logs, delayed, conn, &started);
        for id in started {
            self.delayed.cancel(cx, &mut handler_env!(self), id);
        }
        let (conns, logs, delayed) = (&mut self.conns, &mut logs!(self), &mut self.delayed);
        self.api
            .produce
            .append_in_order(cx, conns, logs, delayed, conn);
    }

    /// Fires the keys of the quorum, of the metadata and of the replica assignment.
    pub(super) fn fire_metadata_keys(&mut self, cx: &mut Cx) {
        writer!(self).follow_voter_change(cx);
        self.api.auto_creation.voters = self.quorum.voters().ids();
        self.warn_of_replica_limit(cx);
        let committed = Key::Metadata(Offset(i64::MIN))..=Key::Metadata(self.image.offset);
        let (delayed, env) = (&mut self.delayed, &mut handler_env!(self));
        delayed.notify_all(cx, env, committed, Progress::Reached);
        delayed.fire(cx, env, Key::Quorum);
        env.handlers.commits.changes.report_controls(cx, env.quorum);
        if env.handlers.metadata_fetch.has_log_changed(env.quorum) {
            delayed.fire(cx, env, Key::MetadataLog);
        }
        if !self.replicas.has_work() {
            delayed.fire(cx, env, Key::Assigned);
        }
    }

    /// The local controller has resigned, so its uncommitted records may be lost.
    pub(super) fn on_resigned(&mut self, cx: &mut Cx) {
        let all = Key::Metadata(Offset(i64::MIN))..=Key::Metadata(Offset(i64::MAX));
        (self.delayed).notify_all(cx, &mut handler_env!(self), all, |_| Progress::Resigned);
        self.api.commits.on_resigned(cx, &mut self.conns);
        self.broker.client.on_resigned();
        self.forwarding.on_resigned();
    }

    pub(super) fn request_timer(&self) -> Timer {
        if self.conns.has_resumable() {
            return Some((Instant(0), Wake::Continue));
        }
        let timers = [
            (self.delayed.next_deadline(), Wake::DelayedOperation),
            (self.api.logins.next_deadline(), Wake::IdleConnections),
            (self.conns.next_check(), Wake::IdleConnections),
            (self.conns.next_throttle_expiry(), Wake::Throttle),
        ];
        let timers = timers.into_iter().filter_map(|(at, why)| Some((at?, why)));
        timers.min()
    }

    /// Handles the timeouts and retries of requests, and closes idle connections.
    pub(super) fn expire_requests(&mut self, cx: &mut Cx) {
        self.delayed.expire(cx, &mut handler_env!(self));
        self.conns.expire_throttles(cx.now.mono, cx.out);
        self.api.logins.expire(cx, &mut self.conns);
        self.conns.close_stalled(cx);
        self.conns.check_idle(cx.now.mono, cx.out);
        while let Some(request) = self.api.forwards.next_retry() {
            // Thousands may be due when this node becomes the controller, and the queue bounds how many one step decides.
            match self.controller.is_active() || self.conns.serving == Serving::Nothing {
                true => self.blocked_writes.push_back(request),
                false => self.dispatch(cx, request),
            }
        }
    }

    /// Does one chunk of a large response. True if there was one.
    pub(super) fn resume_listing(&mut self, cx: &mut Cx) -> bool {
        let Some(ctx) = self.api.listings.next_request().cloned() else {
            return false;
        };
        let (api, view) = (&mut self.api, view!(self, ctx));
        api.listings.resume(
            cx,
            &mut self.conns,
            view,
            &self.file,
            &mut api.auto_creation,
        );
        true
    }

    /// The local replicas have changed. A coordinator may have gained or lost a partition.
    pub(super) fn on_replicas_changed(&mut self, cx: &mut Cx) {
        self.coordinators.mark_stale(cx);
        cx.wake(Trigger::Partitions);
    }
}
