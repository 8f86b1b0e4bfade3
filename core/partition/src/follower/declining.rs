//! Stops the fetches of the replicas for which the broker has no space: new ones, and repairs.
//!
//! One that has caught up continues until the metadata bars it from the ISR. The leader may have
//! proposed it already, and would commit nothing without it for as long as no controller responds.

use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_log::LogStore;
use trialog_metadata::Image;
use trialog_wire::ids::LogId;

use super::{FetcherId, Followers, Phase};
use crate::eligibility::Eligibility;
use crate::instrumentation::Mutant;
use crate::{LocalLogs, Partitions};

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

    /// Stops the repairs without space that fetcher `id` would add to its next request. One that the
    /// leader may admit to the ISR continues, because commits would wait for it.
    pub(super) fn stop_repairs(
        &mut self,
        cx: &mut Cx,
        store: &LogStore,
        partitions: &mut Partitions,
        image: &Image,
        id: FetcherId,
    ) {
        if !store.has_repairs() {
            return;
        }
        let may_join = |partition| Eligibility::of(image, partition).is_live(self.node);
        let is_stopped = |log: &LogId| {
            let replica = self.replicas.get(log);
            replica.is_some_and(|replica| replica.fetcher == id && replica.phase == Phase::Ready)
                && partitions.repairs.space.allowance(store, *log) == Some(0)
                && !partitions.of(*log).is_some_and(may_join)
        };
        for log in Vec::from_iter(self.fetchers[&id].changed.iter().filter(is_stopped)) {
            mutate!(cx.mutants, Mutant::RepairWithoutSpace => continue);
            partitions.repairs.space.on_stopped(log);
            self.set_phase(cx, log, Phase::AwaitingRepairSpace);
        }
    }

    /// Shares the free space again, and resumes the stopped repairs that have space, or have ended.
    pub(super) fn review_repairs(&mut self, cx: &mut Cx, logs: &mut LocalLogs) {
        logs.partitions.review_repair_space(cx.now.mono, logs.store);
        for log in logs.partitions.repairs.space.take_resumable(logs.store) {
            let phase = self.replicas.get(&log).map(|replica| replica.phase);
            if phase == Some(Phase::AwaitingRepairSpace) {
                self.set_phase(cx, log, Phase::Ready);
            }
        }
    }
}
