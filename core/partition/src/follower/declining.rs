//! Stops the fetches of the new replicas for which the broker has no space.
//!
//! One that has caught up continues until the metadata bars it from the ISR. The leader may have
//! proposed it already, and would commit nothing without it for as long as no controller responds.

use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_log::LogStore;
use trialog_metadata::Image;
use trialog_wire::ids::LogId;

use super::{FetcherId, Followers, Phase};
use crate::Partitions;
use crate::eligibility::Eligibility;
use crate::instrumentation::Mutant;

impl Followers {
    /// Stops or resumes the fetches of `log`. A fetch, write or truncation in progress completes.
    pub fn set_declined(&mut self, cx: &mut Cx, log: LogId, is_declined: bool) {
        if is_declined {
            self.declined.insert(log);
        } else {
            self.declined.remove(&log);
        }
        // The fetcher examines the replica again before its next request.
        let phase = self.replicas.get(&log).map(|replica| replica.phase);
        if matches!(phase, Some(Phase::Ready | Phase::Held | Phase::Declined)) {
            self.set_phase(cx, log, Phase::Ready);
        }
    }

    /// Stops the declined replicas that fetcher `id` would add to its next request.
    pub(super) fn stop_declined(
        &mut self,
        cx: &mut Cx,
        store: &LogStore,
        partitions: &Partitions,
        image: &Image,
        id: FetcherId,
    ) {
        if self.declined.is_empty() {
            return;
        }
        let changed = self.fetchers[&id].changed.iter();
        let logs = Vec::from_iter(changed.filter(|log| self.declined.contains(log)));
        for log in logs {
            let replica = self.replicas.get(&log);
            let is_ready = replica
                .is_some_and(|replica| replica.fetcher == id && replica.phase == Phase::Ready);
            let Some(partition) = partitions.of(log).filter(|_| is_ready) else {
                continue;
            };
            let is_awaited = Eligibility::of(image, partition).is_live(self.node)
                && self.is_in_sync(cx, store, partition);
            mutate!(cx.mutants, Mutant::StopAwaitedTarget => let is_awaited = false);
            if !is_awaited {
                mutate!(cx.mutants, Mutant::FetchDeclinedReplica => continue);
                self.set_phase(cx, log, Phase::Declined);
            }
        }
    }
}
