//! Compares a log's closed segments with their [length markers](crate::format::length_marker), and
//! brings the markers up to date with the recovered log.

use std::collections::BTreeSet;

use trialog_base::collect::{map_of, set_of};
use trialog_base::io::{Cx, Name};
use trialog_base::mutate;
use trialog_wire::ids::Offset;

use crate::disk::{Io, LogPlan, Stage};
use crate::format::checksum_marker::ChecksumMarker;
use crate::format::journal_check::REMEDY;
use crate::format::length_marker::LengthMarker;
use crate::format::names::{LOG, OFFSET_INDEX, file_name};
use crate::instrumentation::Mutant;
use crate::partition::contents::Contents;
use crate::partition::holes::Cause;
use crate::verdict::{Evidence, Verdict};

/// One plan creates so many markers. Each keeps a file descriptor until the plan ends.
const MARKERS_PER_PLAN: usize = 16;

#[derive(Clone, Debug, Default)]
pub(super) struct Lengths {
    /// The markers on disk.
    found: BTreeSet<LengthMarker>,
    /// The missing segments whose offset index remains. Each start must find it again.
    orphan_indexes: BTreeSet<Offset>,
    /// The markers that the recovered log lacks.
    missing: Vec<Name>,
    /// The checksums of the transaction indexes that had no marker.
    missing_checksums: Vec<ChecksumMarker>,
}

impl Lengths {
    pub(super) fn new(
        found: impl IntoIterator<Item = LengthMarker>,
        orphan_indexes: BTreeSet<Offset>,
    ) -> Lengths {
        Lengths {
            found: found.into_iter().collect(),
            orphan_indexes,
            ..Lengths::default()
        }
    }

    pub(super) fn add_missing_checksum(&mut self, marker: ChecksumMarker) {
        self.missing_checksums.push(marker);
    }

    /// Whether the segment at `base` has a marker, which proves that all of it was synced.
    pub(super) fn is_marked(&self, base: Offset) -> bool {
        self.found.iter().any(|marker| marker.base == base)
    }

    /// Fails if a closed segment is lost or has another length. One that was removed by hand becomes
    /// a hole of the log.
    pub(super) fn check(
        &self,
        cx: &mut Cx<'_>,
        io: &Io,
        data: &mut Contents,
        evidence: &mut Evidence,
    ) -> Result<(), String> {
        let segments = data.segments.iter();
        let lengths = map_of(segments.map(|file| (file.base, file.size.into())));
        let pending = evidence.target();
        for mismatch in (self.found.iter()).filter_map(|it| it.check(&lengths, pending)) {
            let base = mismatch.marker.base;
            let is_oldest = base < data.oldest_base();
            mutate!(cx.mutants, Mutant::TakeLostSegmentForDeleted if is_oldest => continue);
            mutate!(cx.mutants, Mutant::TakeLostBatchesForCompacted if !is_oldest => continue);
            mutate!(cx.mutants, Mutant::TakeLostBatchesForTruncated
                if mismatch.next_base.is_some_and(|next| evidence.truncates(next))
                => continue);
            let verdict = Verdict::of_mismatch(&mismatch, self.orphan_indexes.contains(&base));
            match mismatch.next_base.filter(|_| verdict == Verdict::Hole) {
                // The quorum checks that a snapshot has the records before the first segment.
                Some(_) if data.identity.is_metadata() && is_oldest => {}
                Some(end) if !data.identity.is_metadata() => {
                    evidence.add_removed_segment(end);
                    data.add_hole(cx, io, base..end, Cause::Removal(mismatch.marker));
                }
                Some(_) | None => {
                    let (path, file) = (data.identity.path(io), file_name(base, LOG));
                    return Err(format!(
                        "{path}/{file} {mismatch}: records were lost on the disk. {REMEDY}"
                    ));
                }
            }
        }
        Ok(())
    }

    /// Call when the segments are final. Returns the stage that removes the outdated markers, which
    /// must be durable before the log grows.
    pub(super) fn reconcile(&mut self, data: &Contents) -> Stage {
        let closed = set_of(data.length_markers().chain(data.holes.markers()));
        self.missing = closed.difference(&self.found).map(|it| it.name()).collect();
        let outdated = self.found.difference(&closed).map(|it| it.name());
        let indexes = self.orphan_indexes.iter();
        let indexes = indexes.map(|base| file_name(*base, OFFSET_INDEX));
        data.folder().unlink_all(outdated.chain(indexes))
    }

    /// Starts to create some of the missing markers, once their segments are synced. Returns false if
    /// none is left.
    pub(super) fn create_next(&mut self, cx: &mut Cx<'_>, io: &mut Io, data: &Contents) -> bool {
        // Recovery may have rebuilt or removed the index since.
        let is_current = |marker: &ChecksumMarker| {
            (data.segment(marker.base)).is_some_and(|segment| segment.checksums.contains(marker))
        };
        let checksums = self.missing_checksums.drain(..).filter(is_current);
        self.missing.extend(checksums.map(ChecksumMarker::name));
        let from = self
            .missing
            .len()
            .saturating_sub(cx.chunks.items(MARKERS_PER_PLAN));
        let markers = self.missing.drain(from..);
        let stage = Stage::from_iter(markers.map(|marker| data.create_marker(io, marker)));
        let is_started = !stage.is_empty();
        if is_started {
            data.run(cx, io, [stage], LogPlan::LengthsMarked);
        }
        is_started
    }
}
