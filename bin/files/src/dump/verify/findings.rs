//! Words the [verdicts](trialog_log::verdict) on one log for the report.

use std::collections::BTreeSet;

use trialog_log::format::length_marker::LengthMarker;
use trialog_log::format::names::SWAP;
use trialog_log::verdict::{LastRun, Proof, Verdict};
use trialog_wire::ids::Offset;

use super::report::Kind;
use crate::dump::evidence::LogEvidence;
use crate::dump::files::Listing;

pub struct Findings {
    pub evidence: LogEvidence,
    /// A crash interrupted the swap of a compacted segment, so segments may overlap and indexes may be stale.
    pub is_swapping: bool,
    /// The segments with a length marker.
    closed: BTreeSet<Offset>,
}

impl Findings {
    pub fn new(log: &Listing, evidence: LogEvidence) -> Findings {
        let markers = log
            .names
            .iter()
            .filter_map(|name| LengthMarker::parse(name));
        Findings {
            evidence,
            is_swapping: log.names.iter().any(|name| name.ends_with(SWAP)),
            closed: markers.map(|marker| marker.base).collect(),
        }
    }

    /// A crash interrupted a truncation.
    pub fn is_truncating(&self) -> bool {
        self.evidence.records.truncation().is_some() && !self.evidence.records.is_clean()
    }

    /// The kind of invalid data in `segment` where `offset` should be, and the reason. With
    /// `is_incomplete_end`, the log ends within a batch or with zeros.
    pub fn invalid(
        &self,
        segment: Offset,
        offset: Offset,
        is_incomplete_end: bool,
    ) -> (Kind, String) {
        let records = &self.evidence.records;
        let synced = records.proven_end();
        let (kind, reason) = match records.classify_invalid(offset, self.closed.contains(&segment))
        {
            Verdict::Corrupt(Proof::CleanShutdown) => {
                (Kind::Corruption, "The node shut down cleanly".to_owned())
            }
            Verdict::Corrupt(Proof::Closed) => (
                Kind::Corruption,
                "The segment was closed and synced".to_owned(),
            ),
            Verdict::Corrupt(_) | Verdict::Hole => (
                Kind::Corruption,
                format!("The log was synced up to offset {synced}"),
            ),
            Verdict::Torn => (
                Kind::TornTail,
                format!("The node crashed, and the last confirmed sync ended at offset {synced}"),
            ),
            Verdict::Undecided if records.last_run() == LastRun::Unknown => (
                Kind::Damage,
                "No log directory shows how far the log was synced".to_owned(),
            ),
            Verdict::Undecided if is_incomplete_end => (
                Kind::TornTail,
                "The node crashed, and no batch follows".to_owned(),
            ),
            Verdict::Undecided => (
                Kind::Damage,
                format!("The node crashed, and its recovery point is offset {synced}"),
            ),
        };
        (kind, reason + ".")
    }

    /// The same for a gap between synced batches that ends at `end`; `None` if it is explained.
    pub fn gap(&self, end: Offset) -> Option<(Kind, String)> {
        let (kind, reason) = if self.evidence.gaps.classify(end)? == Verdict::Hole {
            (Kind::Corruption, "The log was never compacted.")
        } else {
            (
                Kind::Damage,
                "Gaps are normal only in a compacted topic. Later gaps in this log are not listed.",
            )
        };
        Some((kind, reason.to_owned()))
    }

    /// Whether the next start trusts the indexes and producer snapshots up to `end`. `None` stands for the active segment.
    pub fn trusts_indexes(&self, end: Option<Offset>) -> bool {
        let records = &self.evidence.records;
        match records.last_run() {
            _ if self.is_swapping => false,
            LastRun::Clean => true,
            LastRun::Unknown => end.is_some(),
            LastRun::TrialogCrashed | LastRun::KafkaCrashed => {
                end.is_some_and(|end| end <= records.recovery_point())
            }
        }
    }
}
