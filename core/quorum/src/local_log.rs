//! This node's replica of the metadata log: how far it is written, synced and committed.
//!
//! Every append goes through here. The leader and the follower decide what is committed.

use trialog_base::io::{Component, Cx};
use trialog_base::work::ValidBatch;
use trialog_base::{invariant, mutate};
use trialog_log::{Append, AppendError, Appended, Origin, Read};
use trialog_wire::ids::{LeaderEpoch, LogId, Offset};
use trialog_wire::{Parts, batch};

use super::{Control, MetadataLog, SnapshotId, records};
use crate::instrumentation::Mutant;

/// Why fetched records were not appended.
pub(super) enum AppendFailure {
    /// The log is closing. This is normal during a shutdown, so it is not logged.
    Stopping,
    /// Any other reason, for the operator.
    Rejected(String),
}

/// The offsets of the local replica. After startup, none is beyond `end`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct LocalLog {
    /// `None` until the quorum starts.
    id: Option<LogId>,
    /// The log end offset. During startup, the offset at which replay continues.
    end: Offset,
    /// The log survives power loss up to here.
    synced: Offset,
    high_watermark: Offset,
    /// The epoch of the last record in the snapshot that was loaded.
    restored_epoch: LeaderEpoch,
    /// A diverging tail is being removed.
    is_truncating: bool,
}

impl LocalLog {
    pub fn new() -> LocalLog {
        LocalLog {
            id: None,
            end: Offset(0),
            synced: Offset(0),
            high_watermark: Offset(0),
            restored_epoch: LeaderEpoch(0),
            is_truncating: false,
        }
    }

    pub fn open(&mut self, id: LogId) {
        self.id = Some(id);
    }

    pub fn id(&self) -> Option<LogId> {
        self.id
    }

    pub fn end(&self) -> Offset {
        self.end
    }

    pub fn synced(&self) -> Offset {
        self.synced
    }

    pub fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    pub fn is_synced(&self) -> bool {
        self.synced >= self.end
    }

    /// Whether the log would have its present end after a power loss.
    pub fn has_durable_end(&self) -> bool {
        self.is_synced() && !self.is_truncating
    }

    pub fn is_truncating(&self) -> bool {
        self.is_truncating
    }

    /// The latest epoch in the log, or in the snapshot that was loaded.
    pub fn last_epoch<L: MetadataLog>(&self, store: &L) -> LeaderEpoch {
        let in_log = self.id.map_or(LeaderEpoch(0), |log| store.last_epoch(log));
        in_log.max(self.restored_epoch)
    }

    /// A snapshot is loaded. Its records are committed, and replay continues at its end.
    pub fn on_restored<L: MetadataLog>(&mut self, cx: &mut Cx, store: &L, snapshot: SnapshotId) {
        let end = snapshot.end;
        mutate!(cx.mutants, Mutant::SkipRecordBehindSnapshot
            => let end = self.id.map_or(end, |log| store.bounds(log).1.min(end.next())));
        self.end = end;
        self.high_watermark = snapshot.end;
        self.restored_epoch = snapshot.epoch.max(LeaderEpoch(0));
    }

    /// The startup of a single voter has replayed the log up to `end`.
    pub fn on_replayed(&mut self, end: Offset) {
        self.end = end;
    }

    /// Ends a startup without replay. An opened log is fully synced.
    pub fn skip_replay<L: MetadataLog>(&mut self, store: &L) {
        if let Some(log) = self.id {
            self.end = store.bounds(log).1;
            self.synced = self.end;
        }
    }

    pub fn append<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        log: LogId,
        batch: ValidBatch,
        epoch: LeaderEpoch,
    ) -> Result<Appended, AppendError> {
        let append = Append {
            batch,
            epoch,
            origin: Origin::Coordinator,
        };
        let appended = store.append(cx, log, append)?;
        self.end = appended.last.next();
        Ok(appended)
    }

    /// Appends batches as the leader of `epoch` sent them. `on_batch` receives the last offset, the
    /// size and the control records of each.
    pub fn append_fetched<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        records: &Parts,
        epoch: LeaderEpoch,
        mut on_batch: impl FnMut(Offset, usize, &[Control]),
    ) -> Result<(), AppendFailure> {
        let Some(log) = self.id.filter(|_| !records.is_empty()) else {
            return Ok(());
        };
        let (bytes, from) = (records.to_bytes(), self.end);
        for view in batch::batches(&bytes) {
            // Kafka may end a response inside a batch, which the next Fetch then returns.
            if matches!(view, Err(batch::BatchError::Short { .. })) && self.end > from {
                break;
            }
            let view =
                view.map_err(|error| AppendFailure::Rejected(format!("invalid batch: {error:?}")))?;
            let header = view.header;
            if header.base_offset != self.end || header.leader_epoch > epoch {
                return Err(AppendFailure::Rejected(format!(
                    "received a batch at offset {} in epoch {}, expected offset {}",
                    header.base_offset, header.leader_epoch, self.end
                )));
            }
            let batch = ValidBatch::trusted(&view.bytes).filter(|_| view.crc_holds());
            let batch =
                batch.ok_or_else(|| AppendFailure::Rejected("a batch is damaged".to_owned()))?;
            let controls = records::controls(&view).map_err(AppendFailure::Rejected)?;
            let appended = self.append(cx, store, log, batch, header.leader_epoch);
            let appended = appended.map_err(|error| {
                if matches!(error, AppendError::Stopping) {
                    AppendFailure::Stopping
                } else {
                    AppendFailure::Rejected(error.to_string())
                }
            })?;
            on_batch(appended.last, view.bytes.len(), &controls);
        }
        Ok(())
    }

    pub fn on_synced(&mut self, end: Offset) {
        self.synced = self.synced.max(end.min(self.end));
    }

    /// This leader has found the records below `end` on a majority of the voters.
    pub fn commit(&mut self, end: Offset) {
        self.high_watermark = self.high_watermark.max(end);
    }

    /// Adopts the leader's high watermark, as far as this log reaches.
    pub fn on_leader_high_watermark(&mut self, offset: Offset) {
        if offset > self.high_watermark {
            self.high_watermark = offset.min(self.end);
        }
    }

    /// Starts to remove the uncommitted records from `end` on.
    pub fn truncate<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        log: LogId,
        end: Offset,
    ) {
        invariant!(
            cx.mutants,
            end >= self.high_watermark,
            "truncating the metadata log to offset {end}, below the high watermark {}",
            self.high_watermark
        );
        self.is_truncating = true;
        store.truncate(cx, log, end);
    }

    pub fn on_truncated(&mut self, end: Offset) {
        self.end = end;
        self.synced = end;
        self.is_truncating = false;
    }
}

/// The quorum's read of one chunk, which has at least one batch.
pub(super) fn chunk_read(from: Offset, below: Offset, max_bytes: u32) -> Read {
    Read {
        from,
        max_bytes,
        below,
        at_least_one: true,
        skips_empty: false,
        component: Component::Quorum,
        block_bytes_max: u32::MAX,
        is_direct: false,
    }
}
