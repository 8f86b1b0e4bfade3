//! Appends fetched batches with the leader's offsets and epochs.

use bytes::Bytes;

use crate::ids::{LeaderEpoch, LogId, Offset};
use crate::io::Cx;
use crate::log::{Append, LogStore, Origin};
use crate::mutant::Mutant;
use crate::wire::batch::PREFIX_LEN;
use crate::work::{Scanned, ScannedBatch, ValidBatch};

/// Fetched batches whose checksums are being verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Check {
    pub(super) log: LogId,
    pub(super) epoch: LeaderEpoch,
    pub(super) block: Bytes,
}

/// The base offset of the first batch, if the replica is empty and starts inside it, as after DeleteRecords.
pub(super) fn begins_within(store: &LogStore, log: LogId, found: &Scanned) -> Option<Offset> {
    let (view, first) = (store.view(log)?, found.batches.first()?.header);
    let is_within = first.base_offset < view.end && first.last_offset() >= view.end;
    (view.start == view.end && is_within).then_some(first.base_offset)
}

/// Appends a batch of the leader as it is. One that is there already is passed over.
pub(super) fn append(
    cx: &mut Cx,
    store: &mut LogStore,
    check: &Check,
    batch: &ScannedBatch,
) -> Result<(), String> {
    let header = batch.header;
    let end = store.view(check.log).map_or(Offset(0), |view| view.end);
    if header.last_offset() < end {
        return Ok(());
    }
    if !batch.crc_holds {
        return Err(format!(
            "the batch at offset {} is damaged",
            header.base_offset
        ));
    }
    let is_later = header.leader_epoch > check.epoch && !cx.mutants.has(Mutant::TakeLaterEpoch);
    if header.base_offset < end || is_later {
        return Err(format!(
            "received a batch at offset {} in epoch {}, expected offset {end} in epoch {}",
            header.base_offset, header.leader_epoch, check.epoch
        ));
    }
    let at = batch.at as usize;
    let append = Append {
        batch: ValidBatch {
            header,
            body: check.block.slice(at + PREFIX_LEN..at + header.size()),
            log_append_time: -1,
            marker: batch.marker,
        },
        epoch: header.leader_epoch,
        origin: Origin::Leader,
    };
    let appended = store.append(cx, check.log, append);
    appended.map(|_| ()).map_err(|error| error.to_string())
}
