//! Completes the commits of a round as one list.
//!
//! A journal round, a sync round or a follower's fetch moves the high watermarks of many partitions.
//! The node first advances all of them, and then wakes their waiters. A request for eight partitions
//! is thus looked up once, and a fetch gets all partitions in one response.
//!
//! Only offsets change between the two phases. Any other log event, such as a truncation, ends the list.

use trialog_base::io::Cx;
use trialog_partition::{Waiter, Watch};
use trialog_wire::ids::LogId;

use super::Node;
use crate::api::delayed::{Key, Progress};

/// It is empty between steps.
#[derive(Clone, Debug, Default)]
pub(super) struct Commits {
    logs: Vec<LogId>,
    /// For each log: the waiters for its appends, and then its fetches without a session.
    waiters: Vec<(LogId, Watch, Waiter)>,
}

impl Node {
    /// The high watermark of a single partition has moved.
    pub(super) fn on_high_watermark(&mut self, cx: &mut Cx, log: LogId) {
        self.add_commit(cx, log);
        self.complete_commits(cx);
    }

    /// The high watermark of `log` has moved. [`Node::complete_commits`] must follow in this step.
    pub(super) fn add_commit(&mut self, cx: &mut Cx, log: LogId) {
        let Some(partition) = self.partitions.of_mut(log) else {
            return;
        };
        if cx.out.decisions.is_enabled()
            && let Some(view) = self.store.view(log)
        {
            partition.report_commit(cx, view.high_watermark);
        }
        self.store
            .note_high_watermark(log, partition.high_watermark());
        partition.schedule_checkpoint(cx, &mut self.store, &self.config);
        if let Some(remote) = &mut self.remote {
            remote.on_commit(cx, partition.topic_id);
        }
        let Commits { logs, waiters } = &mut self.commits;
        logs.push(log);
        partition.remove_committed(|watch, waiter| waiters.push((log, watch, waiter)));
        for id in partition.watchers.requests(Watch::Commits) {
            waiters.push((log, Watch::Commits, Waiter::Request(id)));
        }
    }

    /// Wakes the waiters and the fetch sessions of the list.
    pub(super) fn complete_commits(&mut self, cx: &mut Cx) {
        if self.commits.logs.is_empty() {
            return;
        }
        let mut commits = std::mem::take(&mut self.commits);
        // A round has its logs in order of arrival, so the partitions of a request are adjacent.
        for run in commits.waiters.chunk_by(|a, b| a.2 == b.2) {
            if let Waiter::Request(id) = run[0].2 {
                let keys = run
                    .iter()
                    .map(|(log, watch, _)| Key::Partition(*log, *watch));
                let (delayed, env) = (&mut self.delayed, &mut handler_env!(self));
                delayed.notify_many(cx, env, id, keys.map(Progress::Reached));
            } else {
                for &(log, watch, waiter) in run {
                    self.wake(cx, log, watch, waiter);
                }
            }
        }
        commits.waiters.clear();
        let (conns, logs, delayed) = (&mut self.conns, &mut logs!(self), &mut self.delayed);
        for log in commits.logs.drain(..) {
            let fetches = &mut self.api.fetch;
            fetches.wake_sessions(cx, conns, logs, delayed, log, Watch::Commits);
            fetches.notify_followers(cx, conns, logs, delayed, log);
        }
        self.commits = commits;
    }
}
