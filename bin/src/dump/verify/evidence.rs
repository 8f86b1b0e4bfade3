//! Evidence about a log from the small files: how far it was synced, and where compaction may have left gaps.
//!
//! This separates corruption from a torn tail, by the rules of the broker's recovery (`core/log/src/partition/recovery/evidence.rs`).

use trialog_core::ids::Offset;
use trialog_core::log::format::checkpoint::CheckpointKind;
use trialog_core::log::format::journal_summary::JournaledLog;
use trialog_core::log::format::names::{LOG, SWAP, parse_topic_marker};
use trialog_core::log::format::truncation::TruncationFile;

use super::report::Kind;
use crate::dump::decode::Decoder;
use crate::dump::files::{self, Listing};
use crate::dump::log_dir::LogDir;

/// How the node stopped.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Shutdown {
    Clean,
    /// Trialog crashed, and its journal shows how far the log was synced.
    CrashWithFrontier,
    /// Apache Kafka crashed. Its recovery point may be far behind the synced data.
    Crash,
    /// The partition is outside its log directory.
    Unknown,
}

pub struct Evidence {
    pub shutdown: Shutdown,
    /// The records below this offset were synced.
    pub synced: Offset,
    /// The segments below this offset were synced with their indexes.
    pub recovery_point: Offset,
    pub log_start: Offset,
    /// A crash interrupted a truncation.
    pub is_truncating: bool,
    /// A crash interrupted the swap of a compacted segment, so segments may overlap and indexes may be stale.
    pub is_swapping: bool,
    /// A batch with a base offset up to this one may follow a gap.
    gap_limit: Offset,
    is_compacted: bool,
    /// Trialog created the log, and records the gaps that it makes.
    records_gaps: bool,
}

impl Evidence {
    pub fn new(
        log: &Listing,
        dir: Option<&LogDir>,
        mark: Option<&JournaledLog>,
        gap_limit: Option<Offset>,
        truncation: TruncationFile,
    ) -> Evidence {
        let partition = files::partition_of(&log.path);
        let checkpoint = |kind| dir?.checkpoint(kind, partition.as_ref()?);

        let shutdown = match dir {
            None => Shutdown::Unknown,
            Some(dir) if dir.is_clean => Shutdown::Clean,
            Some(dir) if dir.has_frontier || mark.is_some() => Shutdown::CrashWithFrontier,
            Some(_) => Shutdown::Crash,
        };
        let pending = truncation.pending.filter(|_| shutdown != Shutdown::Clean);
        let limit = pending.map_or(Offset(i64::MAX), |target| target.offset());
        let recovery_point = checkpoint(CheckpointKind::RecoveryPoints).unwrap_or_default();
        let mark = mark.filter(|mark| mark.truncations >= truncation.truncations);
        let mut synced = mark
            .map_or(recovery_point, |mark| mark.durable.max(recovery_point))
            .min(limit);
        if shutdown == Shutdown::CrashWithFrontier {
            synced = synced.max(truncation.synced);
        }
        let is_swapping = log.names.iter().any(|name| name.ends_with(SWAP));
        let has_lost_segments = shutdown == Shutdown::CrashWithFrontier
            && pending.is_none()
            && log.offsets(LOG).is_empty()
            && !is_swapping;
        if shutdown == Shutdown::Clean || has_lost_segments {
            synced = synced.max(log.last_producer_snapshot().unwrap_or_default());
        }
        let log_start = checkpoint(CheckpointKind::StartOffsets).unwrap_or_default();
        let cleaned = gap_limit.max(checkpoint(CheckpointKind::CleanerOffsets));
        let is_coordinator_log = matches!(
            Decoder::of_directory(&log.path),
            Decoder::Offsets | Decoder::Transactions | Decoder::Share
        );
        Evidence {
            shutdown,
            synced,
            recovery_point: recovery_point.min(limit),
            log_start,
            is_truncating: pending.is_some(),
            is_swapping,
            gap_limit: cleaned.unwrap_or_default().max(log_start),
            is_compacted: cleaned.is_some() || is_coordinator_log,
            records_gaps: log
                .names
                .iter()
                .any(|name| parse_topic_marker(name).is_some()),
        }
    }

    /// Classifies invalid data where `offset` should be, and gives the reason.
    pub fn classify(&self, offset: Offset, is_incomplete_end: bool) -> (Kind, String) {
        let synced = self.synced;
        let (kind, reason) = match self.shutdown {
            Shutdown::Clean => (Kind::Corruption, "The node shut down cleanly".to_owned()),
            Shutdown::Unknown => (
                Kind::Damage,
                "No log directory shows how far the log was synced".to_owned(),
            ),
            _ if offset < synced => (
                Kind::Corruption,
                format!("The log was synced up to offset {synced}"),
            ),
            Shutdown::CrashWithFrontier => (
                Kind::TornTail,
                format!("The node crashed, and the last confirmed sync ended at offset {synced}"),
            ),
            Shutdown::Crash if is_incomplete_end => (
                Kind::TornTail,
                "The node crashed, and no batch follows".to_owned(),
            ),
            Shutdown::Crash => (
                Kind::Damage,
                format!("The node crashed, and its recovery point is offset {synced}"),
            ),
        };
        (kind, reason + ".")
    }

    /// Classifies the missing offsets from `expected` up to `found`. Returns `None` if compaction explains them.
    pub fn classify_gap(&self, expected: Offset, found: Offset) -> Option<(Kind, String)> {
        if found <= self.gap_limit {
            return None;
        }
        let (synced, shutdown) = (self.synced, self.shutdown);
        let is_torn = shutdown == Shutdown::CrashWithFrontier && expected >= synced;
        let spans_synced = matches!(shutdown, Shutdown::Clean | Shutdown::CrashWithFrontier)
            && expected < synced
            && found >= synced;
        if is_torn || spans_synced || (self.records_gaps && !self.is_compacted) {
            return Some(self.classify(expected, false));
        }
        // A follower of Apache Kafka copies its leader's gaps, and does not record them.
        let reason =
            "Gaps are normal only in a compacted topic. Later gaps in this log are not listed.";
        (!self.is_compacted).then(|| (Kind::Damage, reason.to_owned()))
    }

    /// Whether the next start trusts the indexes and producer snapshots up to `end`. `None` stands for the active segment.
    pub fn trusts_indexes(&self, end: Option<Offset>) -> bool {
        match self.shutdown {
            _ if self.is_swapping => false,
            Shutdown::Clean => true,
            Shutdown::Unknown => end.is_some(),
            Shutdown::Crash | Shutdown::CrashWithFrontier => {
                end.is_some_and(|end| end <= self.recovery_point)
            }
        }
    }
}
