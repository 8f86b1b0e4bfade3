//! Where a metadata log ends, and whether it would still end there after a power loss.

use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_wire::ids::{LeaderEpoch, Offset};
use trialog_wire::vote_request;

use super::{MetadataLog, Quorum};
use crate::instrumentation::Mutant;

/// The end of a log, or of a prefix of it. Votes compare logs in the order of these fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogEnd {
    /// The epoch of the last record.
    pub epoch: LeaderEpoch,
    /// One past the offset of that record.
    pub offset: Offset,
}

/// The end of a log that is synced up to there, and is not being truncated.
///
/// A surveying voter keeps the greatest end that it receives as the minimum for all candidates. If
/// a power loss could undo that end, no log might reach it again, and the quorum would never elect
/// a leader. So voters send and record only this type, which no other module can construct.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SyncedLogEnd(LogEnd);

impl SyncedLogEnd {
    /// The end in a Vote request, which its sender has taken from this module.
    pub fn of_candidate(request: &vote_request::PartitionData) -> SyncedLogEnd {
        SyncedLogEnd(LogEnd {
            epoch: LeaderEpoch(request.last_offset_epoch),
            offset: Offset(request.last_offset),
        })
    }

    pub fn get(self) -> LogEnd {
        self.0
    }
}

impl Quorum {
    /// The end of this node's log, including the records that are not synced yet.
    pub(super) fn log_end<L: MetadataLog>(&self, store: &L) -> LogEnd {
        LogEnd {
            epoch: self.last_written_epoch(store),
            offset: self.log.end(),
        }
    }

    /// The end of this node's log; `None` until all of it is synced, and during a truncation.
    pub(super) fn synced_log_end<L: MetadataLog>(&self, store: &L) -> Option<SyncedLogEnd> {
        self.log
            .has_durable_end()
            .then(|| SyncedLogEnd(self.log_end(store)))
    }

    /// The end for this node's Vote requests; `None` if it must not send any yet.
    pub(super) fn reportable_log_end<L: MetadataLog>(
        &self,
        cx: &mut Cx,
        store: &L,
    ) -> Option<SyncedLogEnd> {
        let end = self.synced_log_end(store);
        mutate!(cx.mutants, Mutant::ReportUnsyncedLogEnd
            => let end = Some(SyncedLogEnd(self.log_end(store))));
        end
    }

    /// The end of the records that this node knows to be committed; `None` until all are synced.
    pub(super) fn committed_log_end<L: MetadataLog>(&self, store: &L) -> Option<SyncedLogEnd> {
        let (log, offset) = (self.log.id()?, self.log.high_watermark());
        let mut epoch = self.synced_log_end(store)?.get().epoch;
        if offset <= store.bounds(log).0 {
            let epoch = self.snapshots.epoch_before(offset);
            return Some(SyncedLogEnd(LogEnd { epoch, offset }));
        }
        loop {
            let earlier = store.epoch_end(log, LeaderEpoch(epoch.0.saturating_sub(1)));
            if earlier.offset < offset || earlier.epoch >= epoch {
                return Some(SyncedLogEnd(LogEnd { epoch, offset }));
            }
            epoch = earlier.epoch;
        }
    }

    /// The epoch of the last record. It comes from a snapshot if the log is empty, for example after a truncation to its start.
    pub(super) fn last_written_epoch<L: MetadataLog>(&self, store: &L) -> LeaderEpoch {
        let before = self.snapshots.epoch_before(self.log.end());
        self.log.last_epoch(store).max(before)
    }
}
