//! Decides whether recovery may start from a [`RecoverySnapshot`].
//!
//! A recovery that does not use the file removes it durably before the log grows again, so the file never outlives a truncation. Apache Kafka
//! and older releases ignore it, so the scan must also find the snapshot's last batch in its place.

use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_base::work::Scanned;

use crate::format::recovery_snapshot::{BatchIdentity, RecoverySnapshot};
use crate::instrumentation::Mutant;
use crate::partition::contents::Contents;
use crate::partition::producers::Producers;
use crate::verdict::{Evidence, LastRun};

/// Whether the snapshot covers only records that are known to be synced and that stay, and nothing before it needs a rebuild.
pub(super) fn applies(
    snapshot: &RecoverySnapshot,
    data: &Contents,
    evidence: &Evidence,
    mutants: &mut Mutants,
) -> bool {
    let last = snapshot.last_batch;
    // The frontier lags a round behind. A snapshot is written after its sync, which still holds unless Apache Kafka has used the log since.
    let is_synced = last.end <= evidence.synced()
        || (evidence.last_run() == LastRun::TrialogCrashed && evidence.truncation().is_none());
    let matches_log = data.segments.split_last().is_some_and(|(active, rolled)| {
        active.base == snapshot.segment
            // The replay may have written to an earlier segment, which only a scan syncs.
            && evidence.synced() >= active.base
            && active.size >= last.end_position()
            && rolled.iter().all(|segment| segment.sealed)
            && data.epochs.at(last.end.previous()) == last.epoch
    });
    mutate!(mutants, Mutant::TrustRecoverySnapshotBeyondSynced if matches_log
        => let is_synced = true);
    matches_log && is_synced
}

/// Loads the snapshot into `data`, if `scanned` starts with its last batch. Returns that batch.
pub(super) fn restore(
    snapshot: RecoverySnapshot,
    scanned: &Scanned,
    data: &mut Contents,
    mutants: &mut Mutants,
) -> Option<BatchIdentity> {
    let last = snapshot.last_batch;
    scanned.batches.first().filter(|batch| {
        batch.crc_holds && BatchIdentity::new(&batch.header, last.position) == last
    })?;
    let producers = Producers::decode(snapshot.producers)?;
    data.aborted.truncate_end(snapshot.segment);
    if !data
        .aborted
        .load(snapshot.aborted, snapshot.segment, last.end)
    {
        return None;
    }
    let active = data.active();
    active.index = Some(snapshot.index);
    active.max = Some(snapshot.max);
    // The process that wrote the snapshot may have taken the maximum from a `.timeindex` file.
    active.max_is_from_index = true;
    active.first_timestamp = Some(snapshot.first_timestamp);
    active.last_batch = Some(last);
    active.snapshot_size = last.end_position();
    mutate!(mutants, Mutant::ForgetProducersOfRecoverySnapshot if producers.len() > 0
        => return Some(last));
    data.producers = producers;
    Some(last)
}
