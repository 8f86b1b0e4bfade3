//! Handles the responses of leaders: decides whether a replica appends, truncates or backs off.

use trialog_base::decision;
use trialog_base::decision::Subject;
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::peer::Reply;
use trialog_extension::message::Ages;
use trialog_log::LogStore;
use trialog_wire::fetch_response::PartitionData;
use trialog_wire::ids::{LeaderEpoch, LogId, Offset, PartitionIndex};
use trialog_wire::{ErrorCode, FetchRequest, FetchResponse, ListOffsetsRequest};

use super::append::Check;
use super::{
    Bound, FetcherId, Followers, InFlight, Moved, Phase, RETRY_BACKOFF, Replica, follow_start,
    next_offset,
};
use crate::Partitions;
use crate::instrumentation::Mutant;

impl Followers {
    pub(super) fn on_reply(
        &mut self,
        cx: &mut Cx,
        store: &mut LogStore,
        partitions: &mut Partitions,
        reply: &Reply<InFlight, FetcherId>,
        moved: &mut Moved,
    ) {
        let response = reply.outcome.as_ref().ok();
        match reply.waiter {
            InFlight::Fetch => {
                let response = response.and_then(|response| response.read::<FetchRequest>());
                let topics = response.iter().flat_map(|response| &response.responses);
                let has_records = topics.flat_map(|topic| &topic.partitions).any(|data| {
                    data.records
                        .as_ref()
                        .is_some_and(|records| !records.is_empty())
                });
                let is_lost = response.is_none();
                self.on_fetch_response(cx, store, partitions, reply.from, response, moved);
                self.checks.submit(cx);
                self.settle_grants(reply.from, has_records, is_lost);
            }
            InFlight::Stray(request) => self.strays.on_reply(request, response),
            InFlight::ListOffsets(log, epoch, bound) => {
                let response = response.and_then(|response| response.read::<ListOffsetsRequest>());
                let is_current = |replica: &Replica| {
                    replica.epoch == epoch && replica.phase == Phase::ListingOffsets
                };
                if self.replicas.get(&log).is_some_and(is_current) {
                    self.on_list_offsets_response(
                        cx,
                        store,
                        partitions,
                        (log, bound),
                        response,
                        moved,
                    );
                }
            }
        }
    }

    fn on_fetch_response(
        &mut self,
        cx: &mut Cx,
        store: &mut LogStore,
        partitions: &mut Partitions,
        id: FetcherId,
        response: Option<FetchResponse>,
        moved: &mut Moved,
    ) {
        let Some(fetcher) = self.fetchers.get_mut(&id) else {
            return;
        };
        fetcher.in_flight = false;
        let response = response.filter(|response| response.error_code == ErrorCode::NONE);
        let Some(response) = response else {
            // The leader has lost the session or is unreachable. Send a full fetch after a backoff.
            fetcher.lose_session();
            let ready = self.replicas.iter();
            let ready =
                ready.filter(|(_, replica)| replica.fetcher == id && replica.phase == Phase::Ready);
            let ready: Vec<LogId> = ready.map(|(log, _)| *log).collect();
            for log in ready {
                self.back_off(cx, log, RETRY_BACKOFF);
            }
            return;
        };
        fetcher.advance_session(response.session_id);
        for topic in response.responses {
            for data in topic.partitions {
                let log = store.find(topic.topic_id, PartitionIndex(data.partition_index));
                if let Some(log) = log {
                    if let Some((partition, records)) =
                        partitions.of(log).zip(data.records.as_ref())
                    {
                        self.charge_fetched(cx, store, partition, records.len() as u64);
                    }
                    self.on_partition_data(cx, store, partitions, (id, log), data, moved);
                }
            }
        }
    }

    /// Handles one partition of a Fetch response.
    fn on_partition_data(
        &mut self,
        cx: &mut Cx,
        store: &mut LogStore,
        partitions: &mut Partitions,
        (id, log): (FetcherId, LogId),
        data: PartitionData,
        moved: &mut Moved,
    ) {
        let needs_target = partitions.repairs.needs_target(store, log);
        let fetcher = self.fetchers.get(&id);
        let sent = fetcher
            .and_then(|fetcher| fetcher.partitions.get(&log))
            .copied();
        let (Some(replica), Some(sent), Some(view), Some(partition)) = (
            self.replicas.get(&log).copied(),
            sent,
            store.view(log),
            partitions.of_mut(log),
        ) else {
            return;
        };
        if (replica.fetcher, replica.epoch) != (id, sent.epoch) {
            return;
        }
        if let Some(comparison) = partition.comparison_mut() {
            comparison.on_response(id.leader);
        }
        if data.error_code == ErrorCode::NONE && data.diverging_epoch.epoch < 0 {
            self.note_high_watermark(cx, log, view.end, Offset(data.high_watermark));
        }
        let is_current = replica.phase == Phase::Ready
            && sent.fetch_offset == next_offset(&self.mid_batch_starts, log, &view);
        if !is_current {
            return;
        }
        match data.error_code {
            ErrorCode::NONE if needs_target => {
                return self.request_offset(cx, partition, replica, Bound::End);
            }
            ErrorCode::NONE => {}
            ErrorCode::OFFSET_MOVED_TO_TIERED_STORAGE if view.config.tiering.is_some() => {
                mutate!(cx.mutants, Mutant::RetryMovedOffset
                    => return self.back_off(cx, log, RETRY_BACKOFF));
                return self.request_offset(cx, partition, replica, Bound::LocalStart);
            }
            ErrorCode::OFFSET_OUT_OF_RANGE => {
                return self.request_offset(cx, partition, replica, Bound::End);
            }
            _ => return self.back_off(cx, log, RETRY_BACKOFF),
        }
        if data.diverging_epoch.epoch >= 0 {
            mutate!(cx.mutants, Mutant::BelieveBeforeCut
                => partition.on_leader_high_watermark(Offset(data.high_watermark)));
            let diverging = &data.diverging_epoch;
            let (local_epoch, local_end) =
                store.epoch_end_offset(log, LeaderEpoch(diverging.epoch));
            let leader_end = Offset(diverging.end_offset.max(0));
            let common_end = match local_epoch {
                LeaderEpoch::NONE => leader_end,
                _ => leader_end.min(local_end),
            };
            mutate!(cx.mutants, Mutant::CutWithoutEpoch => let common_end = leader_end);
            decision!(
                cx.out,
                Subject::records(&partition.topic, partition.index, common_end..view.end),
                "finds a diverging tail",
                "the leader ends an epoch earlier",
                leader_epoch = diverging.epoch,
                leader_epoch_end = leader_end,
                local_epoch,
                local_epoch_end = local_end,
                high_watermark = partition.high_watermark()
            );
            let keeps_all = common_end >= view.end;
            mutate!(cx.mutants, Mutant::KeepDivergingCopy => let keeps_all = true);
            if keeps_all {
                return self.back_off(cx, log, RETRY_BACKOFF);
            }
            mutate!(cx.mutants, Mutant::TruncateSharedRecords
                => let common_end = common_end.min(partition.high_watermark()));
            self.diverged.push((log, common_end));
            return self.set_phase(cx, log, Phase::Truncating);
        }
        if view.health.lacks_head && !partition.is_verifying() {
            let start = view.log_start;
            mutate!(cx.mutants, Mutant::SpreadRemovedHead => {
                store.accept_holes(cx, log, start);
                return self.back_off(cx, log, RETRY_BACKOFF);
            });
            store.compare_start(cx, log, Offset(data.log_start_offset));
            store.accept_holes(cx, log, start);
            return self.back_off(cx, log, RETRY_BACKOFF);
        }
        // A fetch cannot show whether a log that ends at the leader's log start has diverged. Advancing only the log start, as Kafka does,
        // would keep the producer state of uncommitted batches, and their retries would pass as duplicates.
        let may_have_diverged = view.end == Offset(data.log_start_offset)
            && view.log_start < view.end
            && partition.high_watermark() < view.end
            && store.epoch_at(log, view.end.previous()) != replica.epoch;
        mutate!(cx.mutants, Mutant::KeepDivergedBelowStart => let may_have_diverged = false);
        if may_have_diverged {
            return self.request_offset(cx, partition, replica, Bound::LastDeleted);
        }
        if partition.on_leader_high_watermark(Offset(data.high_watermark)) {
            moved.push(log);
        }
        if let Some(replica) = self.replicas.get_mut(&log) {
            replica.leader_start = Offset(data.log_start_offset);
            follow_start(cx, store, partition, replica.leader_start);
        }
        let block = data.records.unwrap_or_default();
        if block.is_empty() {
            return;
        }
        let check = Check {
            log,
            epoch: replica.epoch,
            block: block.to_bytes(),
            ages: Ages::from_tagged_fields(&data.unknown_tagged),
            high_watermark: Offset(data.high_watermark),
        };
        self.checks.add(cx, check);
        self.set_phase(cx, log, Phase::Writing);
    }
}
