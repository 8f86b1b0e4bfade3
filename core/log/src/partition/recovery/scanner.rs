//! The second part of recovery: scans segments block by block, up to the end or the first invalid batch. Kafka's `LogSegment.recover`.
//!
//! The [verdict](crate::verdict) on an invalid batch decides whether the log goes offline or is truncated.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

use bytes::Bytes;
use trialog_base::decision;
use trialog_base::io::{Cx, DiskDone, DiskOp};
use trialog_base::mutate;
use trialog_base::work::{Job, ScanRest, Scanned, ScannedBatch};
use trialog_wire::ids::{FileId, LeaderEpoch, Offset};

use super::snapshot;
use crate::config::BATCH_MAX;
use crate::disk::{FileUse, Io, LogOp, Step};
use crate::format::epochs::Epochs;
use crate::format::index::{EntryCounts, IndexFiles};
use crate::format::journal_check::REMEDY;
use crate::format::names::{LOG, file_name};
use crate::format::recovery_snapshot::RecoverySnapshot;
use crate::instrumentation::{Mark, Mutant};
use crate::partition::contents::Contents;
use crate::partition::holes::Cause;
use crate::types::has_producer;
use crate::verdict::{EpochDefect, Evidence, Jump, Placement, Walker};

const BLOCK_BYTES: u64 = 256 * 1024;

#[derive(Clone, Debug, Default)]
pub(super) struct Scanner {
    /// Batches from this offset on are replayed into the producer state.
    producers_from: Offset,
    active_index: IndexFiles,
    /// The entries at the start of those files that are not read.
    skipped_entries: EntryCounts,
    /// The snapshot that the first block must confirm.
    snapshot: Option<RecoverySnapshot>,
    tasks: VecDeque<Task>,
    scan: Option<Scan>,
    walker: Walker,
    /// The scan has stopped at the first batch that a truncation removes.
    reached_truncation: bool,
    pub(super) found: Findings,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Findings {
    /// The end offset of the log, once the scan has ended. `None` if it has no segment.
    pub(super) end: Option<Offset>,
    /// The epoch and CRC of the last valid batch.
    pub(super) last_batch: Option<(LeaderEpoch, u32)>,
    pub(super) used_recovery_snapshot: bool,
    /// The size of the tail that recovery has removed.
    pub(super) removed_bytes: u64,
    pub(super) has_removed_segments: bool,
    /// Segments whose indexes were rebuilt.
    pub(super) rebuilt: BTreeSet<Offset>,
    /// The missing or untrusted producer snapshots at the ends of those segments. Retention needs them before it deletes a segment.
    pub(super) snapshots: BTreeMap<Offset, Bytes>,
}

/// A segment to scan.
#[derive(Clone, Copy, Debug)]
struct Task {
    base: Offset,
    /// The position at which the scan starts.
    from: u64,
    /// Batches before this position are already indexed.
    indexed: u64,
}

#[derive(Clone, Debug)]
struct Scan {
    task: Task,
    file: FileId,
    len: u64,
    /// The position of `block`.
    position: u64,
    block: Bytes,
    /// The length of the valid batches in `block`, and what follows them.
    valid: usize,
    rest: ScanRest,
}

pub(super) enum ScanStatus {
    Waiting,
    Complete,
    /// The log must end at this offset. If that is inside a segment, also holds its base and its new length.
    Truncate(Offset, Option<(Offset, u64)>),
    /// There is no valid batch at this offset. Also holds the segment and the position.
    Invalid(Offset, (Offset, u64)),
    Corrupt(String),
    /// The recovery snapshot is unusable. Recovery must start again without it.
    SnapshotRejected,
}

impl Scanner {
    /// Chooses the segments to scan. The log has at least one.
    pub(super) fn start(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &mut Contents,
        evidence: &Evidence,
        producers_from: Offset,
        active_entries: EntryCounts,
    ) -> ScanStatus {
        self.producers_from = producers_from;
        self.walker = new_walker(data, evidence);
        let count = data.segments.len();
        let recover_from = if evidence.is_clean() {
            count
        } else {
            data.first_to_recover(evidence.recovery_point(), cx.mutants)
        };
        let replay_from = data.segment_at(producers_from).unwrap_or(0);
        if let Some(first) = data.segments.get(recover_from) {
            // The scan finds these aborted transactions again.
            data.aborted.truncate_end(first.base);
        }
        for (index, segment) in data.segments.iter_mut().enumerate() {
            let rebuild = index >= recover_from || !segment.sealed;
            if !segment.sealed && evidence.is_clean() {
                cx.out.mark(Mark::IndexRebuilt);
            }
            if rebuild {
                segment.reset_indexes();
                self.found.rebuilt.insert(segment.base);
            }
            if rebuild || index >= replay_from {
                self.tasks.push_back(Task {
                    base: segment.base,
                    from: 0,
                    indexed: 0,
                });
            }
        }
        let active = data.active().base;
        if self.found.rebuilt.contains(&active) {
            return self.next_segment(cx, io, data, evidence);
        }
        let limit = io.config.index_flush_entries();
        if active_entries.offsets >= limit {
            self.skipped_entries = active_entries.map(|count| count.saturating_sub(limit));
        }
        read_index_files(cx, io, data, active, self.skipped_entries..active_entries)
    }

    /// Scans the active segment from the last batch of the recovery snapshot in `file`.
    pub(super) fn start_at_snapshot(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &mut Contents,
        evidence: &Evidence,
        file: Option<Bytes>,
    ) -> ScanStatus {
        self.snapshot = file
            .and_then(RecoverySnapshot::decode)
            .filter(|snapshot| snapshot::applies(snapshot, data, evidence, cx.mutants));
        let Some(snapshot) = &self.snapshot else {
            return ScanStatus::SnapshotRejected;
        };
        self.walker = new_walker(data, evidence);
        self.tasks.push_back(Task {
            base: snapshot.segment,
            from: snapshot.last_batch.position.into(),
            indexed: snapshot.last_batch.end_position().into(),
        });
        if snapshot.index.is_partial() {
            mutate!(cx.mutants, Mutant::TrustIndexFilesOfRecoverySnapshot
                => return self.next_segment(cx, io, data, evidence));
            let entries = snapshot.index.omitted()..snapshot.index.required();
            return read_index_files(cx, io, data, snapshot.segment, entries);
        }
        self.next_segment(cx, io, data, evidence)
    }

    /// A part of an index file of the active segment: its end after a clean shutdown, or the entry that a recovery snapshot starts with.
    pub(super) fn on_index_file(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &mut Contents,
        evidence: &Evidence,
        suffix: &str,
        content: Option<Bytes>,
    ) -> ScanStatus {
        if !self.active_index.add(suffix, content) {
            return ScanStatus::Waiting;
        }
        let active = data.active();
        let base = active.base;
        let index = self.active_index.take(active.size, i64::MAX);
        if let Some(snapshot) = &self.snapshot {
            // Apache Kafka, an older release or an operator may have replaced the files.
            if !index.is_some_and(|found| snapshot.index.continues(&found)) {
                return ScanStatus::SnapshotRejected;
            }
            cx.out.mark(Mark::PartialIndexRecovered);
            return self.next_segment(cx, io, data, evidence);
        }
        let index = index
            .map(|index| index.after(self.skipped_entries))
            .filter(|index| index.last_time().is_some() || index.last_position(base).is_none());
        if let Some((mut index, task)) = index.zip(self.tasks.back_mut()) {
            task.indexed = index
                .last_position(base)
                .map_or(0, |(_, position)| u64::from(position));
            task.from = u64::from(index.position(base, self.producers_from));
            active.load_max_timestamp(&index);
            if index.counts().offsets >= io.config.index_flush_entries() {
                index.omit(index.counts());
            }
            active.index = Some(index);
        } else {
            cx.out.mark(Mark::IndexRebuilt);
            active.reset_indexes();
            self.found.rebuilt.insert(base);
        }
        self.next_segment(cx, io, data, evidence)
    }

    fn next_segment(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &mut Contents,
        evidence: &Evidence,
    ) -> ScanStatus {
        let file = io.ops.new_file();
        let Some(task) = self.tasks.pop_front() else {
            self.found.end = self.scan.is_some().then(|| self.walker.end());
            return ScanStatus::Complete;
        };
        let base = task.base;
        let placement = self.walker.check_segment(base);
        let lost = self.lost_before_truncation(data, evidence, base);
        mutate!(cx.mutants, Mutant::TakeLostBatchesForTruncated => let lost = None);
        if let Some(lost) = lost {
            return ScanStatus::Corrupt(describe_gap(io, data, &lost));
        }
        if self.scan.is_some()
            && (matches!(placement, Placement::AfterInvalidGap(_)) || evidence.truncates(base))
        {
            return ScanStatus::Truncate(self.walker.end(), None);
        }
        let gap = self.gap_of_crash(data, evidence, placement);
        mutate!(cx.mutants, Mutant::KeepUnexplainedGap => let gap = None);
        if let Some(gap) = gap {
            // The metadata log is never compacted, and commits only what it has synced.
            if data.identity.is_metadata() && gap.start >= evidence.synced() {
                return ScanStatus::Truncate(gap.start, None);
            } else if data.identity.is_metadata() {
                return ScanStatus::Corrupt(describe_gap(io, data, &gap));
            }
            data.holes.insert(gap, Cause::Crash);
        }
        if task.from == 0 {
            self.walker.enter_segment(base);
        } else {
            self.walker.seek_into_segment(base);
        }
        let previous = data
            .segment_at(base.previous())
            .map(|index| data.segments[index].base);
        // A stop writes its snapshot in place, so a crash or a full disk can leave a torn one. If
        // the log then rolls at that offset and crashes again, nothing has replaced it.
        let may_be_torn = !evidence.is_clean() && base >= evidence.recovery_point();
        mutate!(cx.mutants, Mutant::KeepUnreadSnapshotOfCrash => let may_be_torn = false);
        if previous.is_some_and(|previous| self.found.rebuilt.contains(&previous))
            && self.producers_from < base
            && (may_be_torn || !data.snapshots.contains(&base))
        {
            self.found.snapshots.insert(base, data.producer_snapshot());
        }
        self.scan = Some(Scan {
            task,
            file,
            len: 0,
            position: task.from,
            block: Bytes::new(),
            valid: 0,
            rest: ScanRest::Nothing,
        });
        if let Some(segment) = data.segment_mut(base) {
            segment.file = Some(file);
        }
        issue(cx, io, data, data.folder().open(file_name(base, LOG), file))
    }

    /// The synced offsets that a truncation keeps and the log lacks, if that truncation removes the
    /// next segment, `base`. Afterwards nothing would show that they are missing.
    fn lost_before_truncation(
        &self,
        data: &Contents,
        evidence: &Evidence,
        base: Offset,
    ) -> Option<Range<Offset>> {
        let gap = self.walker.end()..base;
        let is_known = data.holes.overlap(&gap) || data.holes.of_crash().is_some();
        let is_lost = self.scan.is_some()
            && evidence.truncates(base)
            && gap.start < evidence.synced()
            && data.is_hole(&gap)
            && !is_known;
        is_lost.then(|| gap.start..evidence.synced())
    }

    /// The offsets that are missing between the segment just scanned and its successor, unless they
    /// were deleted or are known to be compacted.
    fn gap_of_crash(
        &self,
        data: &Contents,
        evidence: &Evidence,
        successor: Placement,
    ) -> Option<Range<Offset>> {
        let Placement::AfterGap(gap) = successor else {
            return None;
        };
        let is_unexplained = data.next_base(self.walker.segment()) == Some(gap.end)
            && !data.holes.overlap(&gap)
            && evidence.is_gap_of_crash(&gap, &data.gap_evidence());
        is_unexplained.then_some(gap)
    }

    fn scan(&mut self) -> &mut Scan {
        self.scan.as_mut().expect("a segment is being scanned")
    }

    /// Whether the operation in flight writes a block again.
    pub(super) fn is_rewriting(&self) -> bool {
        self.scan
            .as_ref()
            .is_some_and(|scan| !scan.block.is_empty())
    }

    pub(super) fn on_disk(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &mut Contents,
        evidence: &Evidence,
        done: DiskDone,
    ) -> ScanStatus {
        match done {
            DiskDone::Opened { len } => {
                self.scan().len = len;
                if let Some(segment) = data.segment_mut(self.scan().task.base) {
                    segment.size = u32::try_from(len).unwrap_or(u32::MAX);
                }
                let first_batch = self
                    .snapshot
                    .as_ref()
                    .map_or(0, |snapshot| snapshot.last_batch.len);
                self.read_block(
                    cx,
                    io,
                    data,
                    evidence,
                    cx.chunks.bytes(BLOCK_BYTES).max(first_batch.into()),
                )
            }
            DiskDone::Read(block) => {
                self.scan().block = block.clone();
                io.ops
                    .start_job(cx, data.id(), LogOp::Recovery, Job::Scan { block });
                ScanStatus::Waiting
            }
            DiskDone::Written => self.next_block(cx, io, data, evidence),
            DiskDone::Done | DiskDone::Synced | DiskDone::Listed { .. } => ScanStatus::Waiting,
        }
    }

    fn read_block(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &mut Contents,
        evidence: &Evidence,
        len_max: u64,
    ) -> ScanStatus {
        let Scan {
            file,
            len,
            position,
            ..
        } = *self.scan();
        match u32::try_from(len.saturating_sub(position).min(len_max)).unwrap_or(u32::MAX) {
            0 => self.finish_segment(cx, io, data, evidence),
            len => issue(
                cx,
                io,
                data,
                DiskOp::Read {
                    file,
                    at: position,
                    len,
                    is_direct: false,
                },
            ),
        }
    }

    pub(super) fn on_scanned(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &mut Contents,
        evidence: &Evidence,
        scanned: &Scanned,
    ) -> ScanStatus {
        if let Some(snapshot) = self.snapshot.take() {
            let Some(last_batch) = snapshot::restore(snapshot, scanned, data, cx.mutants) else {
                io.ops.close(cx, self.scan().file);
                data.active().file = None;
                return ScanStatus::SnapshotRejected;
            };
            self.producers_from = last_batch.end;
            self.found.used_recovery_snapshot = true;
            decision!(
                cx.out,
                data.identity.records(data.oldest_base()..last_batch.end),
                "skips the scan of records",
                "a recovery snapshot covers them",
                known_synced = evidence.synced(),
                truncating_to = evidence.target().map(|target| target.offset()),
                producers = data.producers.len()
            );
        }
        let Scan {
            task,
            position: start,
            ..
        } = *self.scan();
        let (mut valid, mut rest, mut unsynced_from) = (0, scanned.rest, None);
        for (index, batch) in scanned.batches.iter().enumerate() {
            let position = start + u64::from(batch.at);
            let placement = check_offsets(cx, &self.walker, batch);
            if let Placement::AfterShifted(jump) = &placement {
                return ScanStatus::Corrupt(describe_jump(io, data, jump, batch));
            }
            if !self.accepts(cx, data, evidence, batch, &placement) {
                let expected = self.walker.end();
                // A corrupt offset must not move a synced batch into the truncated range.
                if self.reached_truncation
                    && expected < evidence.synced()
                    && let Some(next) = scanned.batches.get(index + 1)
                {
                    let mut ahead = self.walker.clone();
                    ahead.accept_offsets(position, &batch.header);
                    if let Placement::AfterShifted(jump) = check_offsets(cx, &ahead, next) {
                        return ScanStatus::Corrupt(describe_jump(io, data, &jump, next));
                    }
                }
                // Trialog never writes the old formats, so such a message is not a torn tail.
                let is_corrupt = is_old_message(batch) && !self.reached_truncation;
                mutate!(cx.mutants, Mutant::CutOldMessages => let is_corrupt = false);
                if is_corrupt {
                    let (path, file) = (data.identity.path(io), file_name(task.base, LOG));
                    let offset = batch.header.base_offset;
                    return ScanStatus::Corrupt(format!(
                        "{path}/{file} has a v0 or v1 message at byte {position} with a valid CRC, but its offset {offset} cannot follow the preceding records, which end at {expected}. Nothing was truncated. {REMEDY}"
                    ));
                }
                decision!(
                    cx.out,
                    data.identity
                        .records(batch.header.base_offset..Offset(i64::MAX)),
                    "ends its scan at a batch",
                    if self.reached_truncation {
                        "the truncation starts there"
                    } else {
                        "it is damaged or out of order"
                    },
                    segment = task.base,
                    position,
                    expected_offset = expected,
                    crc_valid = batch.crc_holds,
                    leader_epoch = batch.header.leader_epoch,
                    latest_epoch = data.epochs.latest()
                );
                rest = ScanRest::Damage { at: batch.at };
                break;
            }
            self.replay(cx, data, task, batch, position);
            let is_unsynced =
                batch.header.next_offset() > evidence.synced() && !evidence.is_clean();
            mutate!(cx.mutants, Mutant::TrustPageCache => let is_unsynced = false);
            if is_unsynced {
                unsynced_from.get_or_insert(batch.at as usize);
            }
            valid = batch.at as usize + batch.header.size();
        }
        let scan = self.scan();
        (scan.valid, scan.rest) = (valid, rest);
        match unsynced_from {
            // After a failed sync, the kernel marks the unwritten pages clean. No later sync covers them unless they are written again.
            Some(from) => issue(
                cx,
                io,
                data,
                Step::write(
                    scan.file,
                    start + from as u64,
                    scan.block.slice(from..valid),
                )
                .op,
            ),
            None => self.next_block(cx, io, data, evidence),
        }
    }

    /// Whether the batch is valid and stays in the log.
    fn accepts(
        &mut self,
        cx: &mut Cx<'_>,
        data: &Contents,
        evidence: &Evidence,
        batch: &ScannedBatch,
        placement: &Placement,
    ) -> bool {
        let (header, base) = (&batch.header, batch.header.base_offset);
        let defect = self.walker.check_epoch(header);
        mutate!(cx.mutants, Mutant::AdoptUnknownEpoch
            if matches!(defect, Some(EpochDefect::Unlisted(_)))
            => let defect = None);
        let is_intact = batch.crc_holds && defect.is_none();
        mutate!(cx.mutants, Mutant::SkipTornTailCheck => let is_intact = true);
        mutate!(cx.mutants, Mutant::CutOldMessages if is_old_message(batch)
            => let is_intact = false);
        if !is_intact || *placement == Placement::Misplaced {
            return false;
        }
        if evidence.truncates(header.next_offset()) {
            // Only compaction leaves a gap here, and Apache Kafka's is not recorded. Otherwise the offset is corrupt, and truncating would
            // drop synced records.
            let skips_synced = self.walker.expected(base) < base.min(evidence.synced());
            self.reached_truncation =
                !skips_synced || base <= data.gaps.limit || data.config.compact;
            return false;
        }
        !matches!(placement, Placement::AfterInvalidGap(_))
    }

    /// Adds a batch to the indexes, the epochs and the producer state.
    fn replay(
        &mut self,
        cx: &mut Cx<'_>,
        data: &mut Contents,
        task: Task,
        batch: &ScannedBatch,
        position: u64,
    ) {
        let header = &batch.header;
        self.walker.accept_offsets(position, header);
        self.found.last_batch = Some((header.leader_epoch, header.crc));
        let interval = data.config.index_interval_bytes;
        if let Some(segment) = data
            .segment_mut(task.base)
            .filter(|segment| segment.index.is_some() && position >= task.indexed)
        {
            segment.note(
                header,
                u32::try_from(position).unwrap_or(u32::MAX),
                interval,
                cx.mutants,
            );
        }
        if self.walker.accept_epoch(header) {
            data.epochs.assign(header.leader_epoch, header.base_offset);
        }
        let (last, from) = (header.last_offset(), self.producers_from);
        mutate!(cx.mutants, Mutant::SkipBatchAtProducerSnapshot
            if has_producer(header) && last == from
            => return);
        if has_producer(header)
            && last >= from
            && let (_, Some(aborted)) =
                data.producers
                    .apply(header, header.base_offset, batch.marker)
        {
            data.aborted.insert(aborted);
        }
    }

    fn next_block(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &mut Contents,
        evidence: &Evidence,
    ) -> ScanStatus {
        let scan = self.scan();
        let was_empty = std::mem::take(&mut scan.block).is_empty();
        scan.position += scan.valid as u64;
        match scan.rest {
            ScanRest::Nothing if was_empty => self.finish_segment(cx, io, data, evidence),
            ScanRest::Nothing => {
                self.read_block(cx, io, data, evidence, cx.chunks.bytes(BLOCK_BYTES))
            }
            ScanRest::Short { need, .. }
                if scan.position + need <= scan.len && need <= u64::from(BATCH_MAX) =>
            {
                self.read_block(
                    cx,
                    io,
                    data,
                    evidence,
                    need.max(cx.chunks.bytes(BLOCK_BYTES)),
                )
            }
            ScanRest::Short { .. } | ScanRest::Damage { .. } => self.stop_at_invalid_batch(),
        }
    }

    fn finish_segment(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &mut Contents,
        evidence: &Evidence,
    ) -> ScanStatus {
        let base = self.scan().task.base;
        if !data.is_active(base)
            && let Some(segment) = data.segment_mut(base)
        {
            segment.finish_index(cx.mutants);
            // After a crash the file stays open for the first sync round.
            if let Some(file) = segment.file.take_if(|_| evidence.is_clean()) {
                io.ops.close(cx, file);
            }
        }
        self.next_segment(cx, io, data, evidence)
    }

    fn stop_at_invalid_batch(&mut self) -> ScanStatus {
        let Scan { task, position, .. } = *self.scan();
        let offset = self.walker.end();
        if self.reached_truncation {
            ScanStatus::Truncate(offset, Some((task.base, position)))
        } else {
            ScanStatus::Invalid(offset, (task.base, position))
        }
    }
}

fn new_walker(data: &Contents, evidence: &Evidence) -> Walker {
    Walker::new(evidence, data.gap_evidence(), Epochs::clone(&data.epochs))
}

/// Only an intact batch is evidence against its predecessor.
fn check_offsets(cx: &mut Cx<'_>, walker: &Walker, batch: &ScannedBatch) -> Placement {
    let placement = walker.check_offsets(&batch.header);
    if let Placement::AfterShifted(_) = placement {
        if !batch.crc_holds {
            return Placement::Misplaced;
        }
        mutate!(cx.mutants, Mutant::TrustShiftedBatch => return Placement::Misplaced);
    }
    placement
}

/// The error message for a batch whose base offset the `next` one disproves.
fn describe_jump(io: &Io, data: &Contents, jump: &Jump, next: &ScannedBatch) -> String {
    let (path, file) = (data.identity.path(io), file_name(jump.segment, LOG));
    format!(
        "{path}/{file} is damaged at byte {}, offset {}: the batch has the base offset {}, but the next one begins at {}. {REMEDY}",
        jump.position, jump.shift.gap.start, jump.shift.gap.end, next.header.base_offset
    )
}

/// The error message for a log that lacks the offsets in `gap`.
pub fn describe_gap(io: &Io, data: &Contents, gap: &Range<Offset>) -> String {
    let (path, last) = (data.identity.path(io), gap.end.0 - 1);
    format!(
        "{path} lacks the offsets {} to {last} between two segments, and is not compacted: records were lost in a crash or on the disk. {REMEDY}",
        gap.start
    )
}

fn read_index_files(
    cx: &mut Cx<'_>,
    io: &mut Io,
    data: &Contents,
    base: Offset,
    entries: Range<EntryCounts>,
) -> ScanStatus {
    for (suffix, part) in entries.start.byte_ranges(entries.end) {
        let file = file_name(base, suffix);
        let purpose = FileUse::Recovery(data.id(), file.clone());
        io.read_file_part(cx, data.folder(), file, part, purpose);
    }
    ScanStatus::Waiting
}

fn issue(cx: &mut Cx<'_>, io: &mut Io, data: &Contents, op: DiskOp) -> ScanStatus {
    io.ops.issue_for_log(cx, data.id(), LogOp::Recovery, op);
    ScanStatus::Waiting
}

/// Whether this is an intact v0 or v1 message. Those have no leader epoch.
fn is_old_message(batch: &ScannedBatch) -> bool {
    batch.crc_holds && batch.header.leader_epoch == LeaderEpoch::NONE
}
