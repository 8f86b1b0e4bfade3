//! The tasks of replication: the followers' fetchers, and the leaders' reports to the controller.

use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::trigger::Trigger;

use super::Node;
use crate::instrumentation::Mutant;

impl Node {
    /// Runs the replica fetchers.
    pub(super) fn replicate(&mut self, cx: &mut Cx) {
        self.review_healing_targets(cx);
        for log in self.partitions.take_reassigned() {
            self.broker.directories.review(log);
            cx.wake(Trigger::Broker);
            mutate!(cx.mutants, Mutant::CutToHighWatermark
                if self.partitions.of(log).is_some_and(|replica| {
                    let end = self.store.view(log).map(|view| view.end);
                    replica.follows().is_some()
                        && !replica.is_truncating()
                        && end > Some(replica.high_watermark())
                }) => {
                let replica = self.partitions.of_mut(log).expect("the guard found it");
                let to = replica.high_watermark();
                replica.on_truncation();
                self.store.truncate(cx, log, to);
            });
            self.followers.review(cx, &mut self.partitions, log);
        }
        let (store, partitions) = (&mut self.store, &mut self.partitions);
        let moved = self
            .followers
            .resume(cx, store, partitions, &self.config, &self.image);

        let is_current = self.is_ready() && self.replicas.is_settled();
        self.followers.free_space(cx, &mut logs!(self), is_current);
        for log in moved {
            self.add_commit(cx, log);
        }
        self.complete_commits(cx);
        for log in self.partitions.repairs.take_caught_up() {
            self.broker.directories.review(log);
            cx.wake(Trigger::Broker);
        }
    }

    /// Declines the replicas of self-healing that lack space, and resumes the others. It must run
    /// after each change of the disks, the metadata or the local replicas, before the next fetch.
    pub(super) fn review_healing_targets(&mut self, cx: &mut Cx) {
        let directories = &mut self.broker.directories;
        let changed = directories.healing_targets.review(cx, &logs!(self));
        for log in changed {
            let is_declined = directories.healing_targets.is_declined(log);
            self.followers.set_declined(cx, log, is_declined);
            directories.review(log);
            cx.wake(Trigger::Broker);
        }
    }

    /// Lets the elected replicas lead whose logs are verified.
    pub(super) fn verify_leaders(&mut self, cx: &mut Cx) {
        let (quorum, now) = (&self.quorum, cx.now.mono);
        let has_controller = quorum.is_current(now);
        if logs!(self).verify_leaders(cx, has_controller, &|node| quorum.absent_since(now, node)) {
            self.on_replicas_changed(cx);
        }
    }

    /// Checks ISRs, and reports their changes and the replicas' directories. True if there may be more to check.
    pub(super) fn report_replicas(&mut self, cx: &mut Cx) -> bool {
        self.broker.report_replicas(cx, &mut logs!(self));
        self.review_follower_waits(cx)
    }
}
