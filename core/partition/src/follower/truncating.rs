//! Truncates the replicas that have diverged from their leader, as `truncation_guard` decides.

use trialog_base::config::Config;
use trialog_base::decision;
use trialog_base::decision::Subject;
use trialog_base::io::Cx;
use trialog_base::trigger::Trigger;
use trialog_log::{LogEvent, LogStore};
use trialog_metadata::Image;
use trialog_wire::ids::Offset;

use super::tail_copy::Tail;
use super::truncation_guard::{Decision, report_set_aside};
use super::{FetcherId, Followers, Phase, RETRY_BACKOFF};
use crate::instrumentation::Mark;
use crate::{Partition, Partitions};

impl Followers {
    /// Continues the copy of a tail. False if `event` belongs to none.
    pub fn on_log_event(&mut self, cx: &mut Cx, store: &mut LogStore, event: &LogEvent) -> bool {
        let is_taken = self.tail_copies.on_log_event(cx, store, event);
        if is_taken {
            cx.wake(Trigger::Follow);
        }
        is_taken
    }

    /// Truncates the replicas of fetcher `id` at a gap that recovery has found. A fetch from their
    /// end would report the missing records as synced.
    pub(super) fn truncate_gaps(
        &mut self,
        cx: &mut Cx,
        store: &mut LogStore,
        partitions: &mut Partitions,
        id: FetcherId,
    ) {
        let gaps = self.fetchers[&id].changed.iter().filter_map(|log| {
            let gap = store.view(log)?.health.gap?;
            (self.replicas.get(&log)?.phase == Phase::Ready).then_some((log, gap))
        });
        for (log, gap) in gaps.collect::<Vec<_>>() {
            if let Some(partition) = partitions.of_mut(log) {
                decision!(
                    cx.out,
                    Subject::records(&partition.topic, partition.index, gap..Offset(i64::MAX)),
                    "fetches records again",
                    "its log has an unexplained gap"
                );
                truncate(cx, store, partition, gap);
                self.set_phase(cx, log, Phase::Truncating);
            }
        }
    }

    pub(super) fn truncate_diverged(
        &mut self,
        cx: &mut Cx,
        store: &mut LogStore,
        partitions: &mut Partitions,
        settings: (&Config, &Image),
    ) {
        for (log, from) in std::mem::take(&mut self.diverged) {
            let Some((partition, view)) = partitions.of_mut(log).zip(store.view(log)) else {
                continue;
            };
            if let Some(comparison) = partition.comparison_mut()
                && !comparison.fetches_from_witness()
            {
                comparison.dismiss_source();
                partitions.review(log);
                self.back_off(cx, log, RETRY_BACKOFF);
                continue;
            }
            let tail = Tail {
                log,
                epoch: partition.assignment().leader_epoch,
                from,
                end: view.end,
            };
            let decision = self.guard.decide(cx, store, settings, partition, from);
            let (action, reason) = match decision {
                Decision::Truncate => ("discards its tail", "the leader lacks it"),
                Decision::SetAside => ("sets its tail aside", "the leader may have lost it"),
                Decision::Keep => ("keeps its tail", "it may be committed"),
            };
            decision!(
                cx.out,
                Subject::records(&partition.topic, partition.index, from..tail.end),
                action,
                reason,
                leader = partition.follows(),
                high_watermark = partition.high_watermark(),
                elr = partition.assignment().elr
            );
            match decision {
                Decision::Truncate => truncate(cx, store, partition, from),
                Decision::SetAside => self.tail_copies.start(cx, store, tail),
                Decision::Keep => self.back_off(cx, log, self.backoff.max(RETRY_BACKOFF)),
            }
        }
    }

    /// Truncates the tails that are copied, unless the replica has another leader epoch by now.
    pub(super) fn truncate_copied(
        &mut self,
        cx: &mut Cx,
        store: &mut LogStore,
        partitions: &mut Partitions,
    ) {
        for tail in std::mem::take(&mut self.tail_copies.complete) {
            let partition = partitions.of_mut(tail.log).filter(|partition| {
                partition.follows().is_some() && partition.assignment().leader_epoch == tail.epoch
            });
            let Some(partition) = partition else {
                self.tail_copies.failed.push(tail.log);
                continue;
            };
            cx.out.mark(Mark::TailSetAside);
            report_set_aside(cx, partition, tail);
            truncate(cx, store, partition, tail.from);
        }
        for log in std::mem::take(&mut self.tail_copies.failed) {
            let phase = self.replicas.get(&log).map(|replica| replica.phase);
            let is_truncating = partitions.of(log).is_some_and(Partition::is_truncating);
            if phase == Some(Phase::Truncating) && !is_truncating {
                self.back_off(cx, log, RETRY_BACKOFF);
            }
        }
    }
}

fn truncate(cx: &mut Cx, store: &mut LogStore, partition: &mut Partition, to: Offset) {
    cx.out.mark(Mark::ReplicaTruncated);
    partition.on_truncation();
    store.truncate(cx, partition.log, to);
}
