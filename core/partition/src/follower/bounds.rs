//! Requests the bounds of the leader's log, where a fetch does not show how a replica must continue.

use trialog_base::decision;
use trialog_base::decision::Subject;
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_log::{LogStore, RemoteRequest};
use trialog_wire::ids::{LeaderEpoch, LogId, Offset};
use trialog_wire::{ErrorCode, ListOffsetsResponse};

use super::{
    Bound, Followers, InFlight, Moved, Phase, RETRY_BACKOFF, Replica, follow_start, requests,
};
use crate::instrumentation::{Mark, Mutant};
use crate::verification::LogEnd;
use crate::{Partition, Partitions};

impl Followers {
    /// Requests the start or end of the leader's log, after OFFSET_OUT_OF_RANGE or for a repair.
    pub(super) fn request_offset(
        &mut self,
        cx: &mut Cx,
        partition: &Partition,
        replica: Replica,
        bound: Bound,
    ) {
        let (log, epoch) = (partition.log, replica.epoch);
        self.set_phase(cx, log, Phase::ListingOffsets);
        let request = requests::list_offsets(self.node, partition, epoch, bound);
        let waiter = InFlight::ListOffsets(log, epoch, bound);
        self.peers
            .send(cx, replica.fetcher, request, self.socket_timeout, waiter);
    }

    /// Handles the leader's log end or start. A replica that is ahead of the end truncates to it; one that is behind the start restarts there.
    pub(super) fn on_list_offsets_response(
        &mut self,
        cx: &mut Cx,
        store: &mut LogStore,
        partitions: &mut Partitions,
        (log, bound): (LogId, Bound),
        response: Option<ListOffsetsResponse>,
        moved: &mut Moved,
    ) {
        let topic = response.and_then(|response| response.topics.into_iter().next());
        let data = topic.and_then(|topic| topic.partitions.into_iter().next());
        let data = data.filter(|data| data.error_code == ErrorCode::NONE && data.offset >= 0);
        let epoch = LeaderEpoch(data.as_ref().map_or(-1, |data| data.leader_epoch));
        let offset = data.map(|data| Offset(data.offset));
        if let Some(end) = offset.filter(|_| bound == Bound::End && partitions.of(log).is_some()) {
            partitions.repairs.on_leader_end(store, log, end);
        }
        let (Some(offset), Some(view), Some(partition), Some(replica)) = (
            offset,
            store.view(log),
            partitions.of_mut(log),
            self.replicas.get(&log).copied(),
        ) else {
            return self.back_off(cx, log, self.backoff);
        };
        let logs_agree = bound == Bound::LastDeleted
            && offset == view.end
            && LogEnd::of(store, log, offset).epoch == Some(epoch);
        mutate!(cx.mutants, Mutant::ForgetProducersAtLeaderStart => let logs_agree = false);
        match bound {
            Bound::LocalStart => {
                if let Some(comparison) = partition.comparison_mut() {
                    comparison.on_restore();
                }
                store
                    .remote()
                    .request(cx, log, RemoteRequest::Restore(offset, epoch));
                return self.back_off(cx, log, self.backoff.max(RETRY_BACKOFF));
            }
            Bound::LastDeleted if offset != view.end => {
                return self.back_off(cx, log, RETRY_BACKOFF);
            }
            // The logs agree, so the replica keeps its producers. A leader that has forgotten its last deleted record returns the epoch of
            // its first one, which proves the same. Deleted records are committed.
            Bound::LastDeleted if logs_agree => {
                if partition.on_leader_high_watermark(offset) {
                    moved.push(log);
                }
                mutate!(cx.mutants, Mutant::AwaitRepeatedLeaderStart
                    => return self.set_phase(cx, log, Phase::Ready));
                // An incremental fetch does not repeat the log start of an idle partition.
                if let Some(replica) = self.replicas.get_mut(&log) {
                    replica.leader_start = offset;
                }
                follow_start(cx, store, partition, offset);
                return self.set_phase(cx, log, Phase::Ready);
            }
            Bound::End if offset >= view.end => {
                return self.request_offset(cx, partition, replica, Bound::Start);
            }
            Bound::Start if offset <= view.end => return self.back_off(cx, log, RETRY_BACKOFF),
            Bound::End => self.diverged.push((log, offset)),
            Bound::Start | Bound::LastDeleted => {
                decision!(
                    cx.out,
                    Subject::records(&partition.topic, partition.index, view.log_start..offset),
                    "restarts at the leader's log start",
                    "the leader has deleted the records to compare or fetch",
                    end = view.end,
                    last_epoch = view.last_epoch,
                    leader_start = offset,
                    leader_start_epoch = epoch
                );
                cx.out.mark(Mark::ReplicaTruncated);
                partition.on_truncation();
                store.truncate_fully(cx, log, offset);
            }
        }
        self.set_phase(cx, log, Phase::Truncating);
    }
}
