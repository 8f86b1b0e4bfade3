//! Wakes the waiting requests when a log, the metadata or the time has moved on.

use super::{Api, IDLE_AT_ONCE, Rooms, Waiting};
use crate::ids::{LogId, Offset, RequestId};
use crate::io::{Cx, Wake};
use crate::mutant::Mutant;
use crate::partition::{GivenUp, Waiter};
use crate::time::Instant;

/// The most partitions that one call of [`Api::review_follower_waits`] looks at.
const REVIEWS_AT_ONCE: usize = 256;

impl Api {
    /// The metadata log is committed up to `offset`, and the image has it.
    pub fn on_committed(&mut self, cx: &mut Cx, offset: Offset) {
        while let Some(&(last, id)) = self.commits.first() {
            if last > offset {
                return;
            }
            self.commits.pop_first();
            match self.requests.remove(&id) {
                Some(Waiting::Commit { answer, topics }) if !topics.is_empty() => {
                    self.await_logs(cx, id, answer, topics);
                }
                Some(Waiting::Commit { answer, .. }) => {
                    self.connections.finish(id, answer, cx.out);
                }
                _ => {}
            }
        }
    }

    /// A log is written up to `end`.
    pub fn on_written(&mut self, rooms: &mut Rooms, cx: &mut Cx, log: LogId, end: Offset) {
        let Some(partition) = rooms.partitions.of_mut(log) else {
            return;
        };
        let waiting = partition.on_written(end);
        let fetches: Vec<RequestId> = partition.watchers(true).collect();
        let has_sessions = partition.sessions(true).next().is_some();
        for waiter in waiting {
            self.let_go(rooms, cx, waiter, log);
        }
        for request in fetches {
            self.wake_fetch(rooms, cx, request, log);
        }
        if has_sessions && cx.mutants.has(Mutant::SkipFollowerWakeup) {
            self.mark_sessions(rooms, log, true);
            return;
        }
        self.wake_sessions(rooms, cx, log, true);
    }

    /// A log is durable up to `end`.
    pub fn on_durable(&mut self, rooms: &mut Rooms, cx: &mut Cx, log: LogId, end: Offset) {
        self.on_written(rooms, cx, log, end);
        let Some(partition) = rooms.partitions.of_mut(log) else {
            return;
        };
        if partition.on_durable(end) {
            self.on_high_watermark(rooms, cx, log);
        }
        self.wake_sync_waits(rooms, cx, log);
    }

    /// Ends waits for followers that have lagged, been fenced or been removed. True if it looked at any partition.
    pub fn review_follower_waits(&mut self, rooms: &mut Rooms, cx: &mut Cx) -> bool {
        let mut reviewed = 0;
        while reviewed < REVIEWS_AT_ONCE
            && let Some(log) = rooms.partitions.next_wait_to_review()
        {
            reviewed += 1;
            if rooms.review_followers(cx, log) {
                self.on_high_watermark(rooms, cx, log);
            }
            self.on_deleted(rooms, cx, log);
        }
        reviewed > 0
    }

    /// The high watermark of a partition has moved: whoever waited for it goes on.
    pub fn on_high_watermark(&mut self, rooms: &mut Rooms, cx: &mut Cx, log: LogId) {
        let Some(partition) = rooms.partitions.of_mut(log) else {
            return;
        };
        rooms
            .store
            .note_high_watermark(log, partition.high_watermark());
        let committed = partition.committed();
        let fetches: Vec<RequestId> = partition.watchers(false).collect();
        for waiter in committed {
            self.let_go(rooms, cx, waiter, log);
        }
        for request in fetches {
            self.wake_fetch(rooms, cx, request, log);
        }
        self.wake_sessions(rooms, cx, log, false);
        // Followers learn it with their next answer.
        self.mark_sessions(rooms, log, true);
    }

    /// What `waiter` has appended to `log` may be acknowledged.
    fn let_go(&mut self, rooms: &mut Rooms, cx: &mut Cx, waiter: Waiter, log: LogId) {
        match waiter {
            Waiter::Request(request) => {
                self.acknowledge(rooms, cx, request, log);
                self.markers_committed(rooms, cx, request, log);
            }
            Waiter::Coordinator => {
                if let Some(partition) = rooms.partitions.of(log) {
                    rooms.groups.on_committed(cx, partition);
                }
            }
        }
    }

    /// Appends to a log from offset `from` on are lost, and why.
    pub fn on_lost(&mut self, rooms: &mut Rooms, cx: &mut Cx, log: LogId, from: Offset, why: &str) {
        let Some(partition) = rooms.partitions.of_mut(log) else {
            return;
        };
        let rule = Mutant::KeepWaiterOfLostAppend;
        let lost = cx.mutants.instead(rule, from, || from.next());
        for waiter in partition.lost(lost) {
            match waiter {
                Waiter::Request(request) => {
                    self.fail_appends(rooms, cx, request, log, from, why);
                    self.markers_lost(cx, request, log, from);
                }
                Waiter::Coordinator => {
                    let (groups, mut world) = rooms.coordinate();
                    groups.on_lost(cx, &mut world, log, from);
                }
            }
        }
        self.wake_sync_waits(rooms, cx, log);
    }

    /// A partition has failed, is gone or has another leader: nobody needs to wait for it.
    pub fn on_lost_partition(
        &mut self,
        rooms: &mut Rooms,
        cx: &mut Cx,
        log: LogId,
        given_up: GivenUp,
    ) {
        for waiter in given_up.waiting {
            self.let_go(rooms, cx, waiter, log);
            if let Waiter::Request(request) = waiter {
                self.start_moved(rooms, cx, request, log);
                self.end_sync_wait(rooms, cx, request, log);
            }
        }
        for request in given_up.fetches {
            self.wake_fetch(rooms, cx, request, log);
        }
        if let Some((topic, topic_id, index)) = given_up.place {
            for session in given_up.sessions {
                let key = self.sessions.mark_due(session, topic_id, &topic, index);
                if let Some(key) = key {
                    self.wake_in_session(rooms, cx, session, log, key);
                }
            }
        }
        self.on_opened(rooms, cx, log);
        self.on_high_watermark(rooms, cx, log);
    }

    /// A log starts at `start` for good.
    pub fn on_start_moved(&mut self, rooms: &mut Rooms, cx: &mut Cx, log: LogId, start: Offset) {
        let Some(partition) = rooms.partitions.of_mut(log) else {
            return;
        };
        partition.on_start_moved(start);
        self.mark_sessions(rooms, log, false);
        self.hurry_followers(rooms, cx, log);
        self.on_deleted(rooms, cx, log);
    }

    /// Whoever waited until records were deleted for good may go on.
    pub(super) fn on_deleted(&mut self, rooms: &mut Rooms, cx: &mut Cx, log: LogId) {
        let Some(partition) = rooms.partitions.of_mut(log) else {
            return;
        };
        let mut waiting = partition.deleted(&rooms.image, cx.mutants);
        if waiting.len() > 1 && cx.mutants.has(Mutant::WakeOneDeletion) {
            waiting.truncate(1);
        }
        for request in waiting {
            self.start_moved(rooms, cx, request, log);
        }
    }

    /// Ends waits that have lasted long enough, and idle connections.
    pub fn on_wakeup(&mut self, rooms: &mut Rooms, cx: &mut Cx) {
        while let Some(&(due, id)) = self.timers.first() {
            if due > cx.now.mono {
                break;
            }
            self.timers.pop_first();
            match self.requests.remove(&id) {
                Some(Waiting::Produce(wait)) => self.expire_produce(rooms, cx, wait),
                Some(Waiting::Fetch(wait)) => self.expire_fetch(rooms, cx, wait),
                Some(Waiting::DeleteRecords(wait)) => self.expire_delete_records(rooms, cx, wait),
                Some(Waiting::Sync(wait)) => self.run_deferred(rooms, cx, wait),
                Some(Waiting::Markers(wait)) => self.expire_markers(rooms, cx, wait),
                Some(Waiting::Quorum(wait)) => self.expire_quorum_fetch(rooms, cx, wait),
                Some(Waiting::Logs(wait)) => self.answer_creation(cx, id, wait),
                Some(other) => {
                    self.requests.insert(id, other);
                }
                None => {}
            }
        }
        let now = cx.now.mono;
        self.connections.check_idle(now, IDLE_AT_ONCE, cx.out);
        self.forwards_wake(rooms, cx);
    }

    /// When and why this room wants to be woken.
    #[must_use]
    pub fn next_wakeup(&self) -> Option<(Instant, Wake)> {
        let timer = self.timers.first().map(|(due, id)| {
            let wake = match self.requests.get(id) {
                Some(Waiting::Fetch(_)) => Wake::DelayedFetch,
                Some(_) | None => Wake::DelayedProduce,
            };
            (*due, wake)
        });
        let idle = self.connections.next_check();
        let idle = idle.map(|due| (due, Wake::IdleConnections));
        let wakes = [timer, idle, self.forwards.next_wakeup()];
        wakes.into_iter().flatten().min()
    }
}
