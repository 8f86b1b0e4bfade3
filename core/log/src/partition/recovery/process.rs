//! Sequences a recovery: load, replay the journal, scan, remove the tail, and end with the barrier.
//!
//! A truncation is recorded in the truncation file before any segment changes, so every later startup completes it. It ends when the
//! remaining records are durable and no checkpoint names an offset beyond them.

use std::collections::BTreeSet;

use trialog_base::decision;
use trialog_base::event::Event;
use trialog_base::io::{Cx, DiskDone, DiskError, DiskOp, Name};
use trialog_base::mutate;
use trialog_base::work::Scanned;
use trialog_wire::batch::HEADER_LEN;
use trialog_wire::ids::Offset;
use trialog_wire::message_set;

use super::barrier::Barrier;
use super::lengths::Lengths;
use super::loader::Loader;
use super::replay::Replay;
use super::scanner::{ScanStatus, Scanner};
use crate::disk::{
    DiskResult, FileError, FileResult, Io, LogOp, LogPlan, Signal, Stage, Step, Timer, files,
};
use crate::format::checkpoint::CheckpointKind;
use crate::format::journal_check::REMEDY;
use crate::format::journal_summary::JournaledLog;
use crate::format::names::{
    LOG, OFFSET_INDEX, PRODUCER_SNAPSHOT, TIME_INDEX, TRANSACTION_INDEX, file_name, parse_file_name,
};
use crate::format::transaction_index::AbortedTransactions;
use crate::format::truncation::Target;
use crate::format::{compacted, recovery_snapshot};
use crate::instrumentation::{Mark, Mutant};
use crate::partition::contents::Contents;
use crate::partition::producer_expiry;
use crate::partition::producers::Producers;
use crate::partition::segment::Segment;
use crate::partition::sync::SyncState;
use crate::partition::tier::{RestorePoint, Tier};
use crate::verdict::{Evidence, JournalEvidence, Proof, Truncation, Verdict};

#[derive(Clone, Debug)]
pub struct Recovery {
    phase: Phase,
    evidence: Evidence,
    loader: Loader,
    replay: Replay,
    scanner: Scanner,

    /// Checkpoint files that name an offset beyond the truncated log.
    stale_checkpoints: Vec<CheckpointKind>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Loading,
    Replaying,
    Scanning,
    /// Reads the timestamp of the active segment's first batch, for `segment.ms`.
    ReadingFirstBatch,
    Barrier(Barrier),
    CorrectingCheckpoints,
}

/// An input that advances a recovery.
pub enum RecoveryInput {
    Disk(DiskResult),
    File(Name, FileResult),
    Scanned(Scanned),
    SwapRecovered,
    LeftoversRemoved,
    /// The log's part of the journal.
    Journal(JournaledLog),
    Replayed,
    StartTruncation,
    TailRemoved,
    CheckpointWritten(CheckpointKind),
}

impl RecoveryInput {
    /// Whether it is an error that says nothing about the contents of the files.
    pub fn is_obstructed(&self) -> bool {
        let (RecoveryInput::Disk(Err(error)) | RecoveryInput::File(_, Err(FileError::Disk(error)))) =
            self
        else {
            return false;
        };
        matches!(
            error,
            DiskError::Denied | DiskError::TooManyOpen | DiskError::Full
        )
    }
}

impl Recovery {
    pub fn new(evidence: Evidence) -> Box<Recovery> {
        Box::new(Recovery {
            phase: Phase::Loading,
            evidence,
            loader: Loader::default(),
            replay: Replay::default(),
            scanner: Scanner::default(),

            stale_checkpoints: Vec::new(),
        })
    }

    /// Drops the derived state of an online log, so that [`RecoveryInput::StartTruncation`] can load it again.
    pub fn for_truncation(
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &mut Contents,
        target: Target,
    ) -> Box<Recovery> {
        let evidence =
            Evidence::for_truncation(data.recovery_point(cx.mutants), data.offsets.synced, target);
        data.offsets.truncations = data.offsets.truncations.saturating_add(1);
        // That voids the journal's entries, so a writeback that begins now has nothing to wait for.
        data.offsets.journaled = Offset(0);
        let start = data
            .checkpointed
            .get(CheckpointKind::StartOffsets)
            .max(Some(data.checkpointable_log_start()));
        data.checkpointed.set(CheckpointKind::StartOffsets, start);
        for segment in &mut data.segments {
            if let Some(file) = segment.file.take() {
                io.close_segment(cx, data.identity.folder.dir, file);
            }
            segment.index = None;
            segment.scrub = None;
        }
        let mut recovery = Recovery::new(evidence);
        let markers = data.length_markers().chain(data.holes.markers());
        recovery.loader.lengths = Lengths::new(markers, BTreeSet::new());
        mutate!(cx.mutants, Mutant::KeepProducersOfCut => return recovery);
        data.producers = Producers::default();
        recovery
    }

    pub fn advance(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &mut Contents,
        input: RecoveryInput,
    ) -> Result<(), String> {
        let status = match input {
            RecoveryInput::Disk(result) if let Some(swap) = &mut self.loader.swap => {
                let result = swap.on_disk(cx, io, data, result);
                return result.map_err(|defect| corrupt_swap(cx, io, data, &defect));
            }
            RecoveryInput::Scanned(scanned) if let Some(swap) = &mut self.loader.swap => {
                let result = swap.on_scanned(cx, io, data, scanned);
                return result.map_err(|defect| corrupt_swap(cx, io, data, &defect));
            }
            RecoveryInput::SwapRecovered => {
                self.loader.swap = None;
                let list = data.folder().list(None);
                io.ops.issue_for_log(cx, data.id(), LogOp::Recovery, list);
                ScanStatus::Waiting
            }
            RecoveryInput::Disk(result) => self.on_disk(cx, io, data, result)?,
            RecoveryInput::File(file, result) if file.as_str() == recovery_snapshot::FILE => {
                self.phase = Phase::Scanning;
                self.scanner
                    .start_at_snapshot(cx, io, data, &self.evidence, result.ok().flatten())
            }
            RecoveryInput::File(file, result) => {
                self.on_file(cx, io, data, file.as_str(), result)?
            }
            RecoveryInput::Scanned(scanned) if self.phase == Phase::Replaying => {
                if let Some(end) = self.replay.on_scanned(cx, io, data, &scanned) {
                    self.evidence.add_replayed(cx.mutants, end);
                }
                ScanStatus::Waiting
            }
            RecoveryInput::Scanned(scanned) => {
                self.scanner
                    .on_scanned(cx, io, data, &self.evidence, &scanned)
            }
            RecoveryInput::LeftoversRemoved => {
                self.loader.read_small_files(cx, io, data);
                ScanStatus::Waiting
            }
            RecoveryInput::Journal(log) => {
                let journal = journal_evidence(cx, &log, data.offsets.truncations);
                self.evidence.add_journal(journal, data.offsets.truncations);
                let checked = (self.loader.lengths).check(cx, io, data, &mut self.evidence);
                checked.inspect_err(|_| cx.out.mark(Mark::RotDetected))?;
                self.replay = Replay::new(cx, data, &self.evidence, log);
                self.replay(cx, io, data)
            }
            RecoveryInput::Replayed => self.replay(cx, io, data),
            RecoveryInput::StartTruncation => self.load(cx, io, data),
            RecoveryInput::TailRemoved => ScanStatus::Complete,
            RecoveryInput::CheckpointWritten(kind) => {
                if self.stale_checkpoints == [kind] && self.phase == Phase::CorrectingCheckpoints {
                    end_truncation(cx, io, data);
                }
                self.stale_checkpoints.retain(|stale| *stale != kind);
                ScanStatus::Waiting
            }
        };
        self.on_status(cx, io, data, status)
    }

    fn on_status(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &mut Contents,
        status: ScanStatus,
    ) -> Result<(), String> {
        match status {
            ScanStatus::Waiting => {}
            ScanStatus::SnapshotRejected => {
                (self.phase, self.scanner) = (Phase::Loading, Scanner::default());
                let status = self.load(cx, io, data);
                return self.on_status(cx, io, data, status);
            }
            ScanStatus::Complete => return self.on_scan_complete(cx, io, data),
            ScanStatus::Invalid(end, (base, position)) => {
                let is_closed = self.loader.lengths.is_marked(base);
                mutate!(cx.mutants, Mutant::TruncateClosedSegmentAsTorn => let is_closed = false);
                if let Verdict::Corrupt(proof) = self.evidence.classify_invalid(end, is_closed) {
                    cx.out.mark(Mark::RotDetected);
                    let (path, file) = (data.identity.path(io), file_name(base, LOG));
                    return Err(format!(
                        "{path}/{file} is damaged at byte {position}, offset {end}, although {proof}: records were lost on the disk. {REMEDY}"
                    ));
                }
                self.remove_tail(cx, io, data, end, Some((base, position)));
            }
            ScanStatus::Truncate(end, _) if end < self.evidence.durable() => {
                cx.out.mark(Mark::RotDetected);
                return Err(ends_early(
                    io,
                    data,
                    end,
                    Proof::Journaled(self.evidence.durable()),
                ));
            }
            ScanStatus::Truncate(end, within) => self.remove_tail(cx, io, data, end, within),
            ScanStatus::Corrupt(message) => {
                cx.out.mark(Mark::RotDetected);
                return Err(message);
            }
        }
        Ok(())
    }

    fn on_disk(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &mut Contents,
        result: DiskResult,
    ) -> Result<ScanStatus, String> {
        let done = match result {
            Ok(done) => done,
            // A copy-on-write file system without space keeps the bytes that are there.
            Err(DiskError::Full) if self.scanner.is_rewriting() => DiskDone::Written,
            Err(error) => {
                return Err(format!(
                    "cannot open {}: {error}. {} and restart the node",
                    data.identity.path(io),
                    error.remedy()
                ));
            }
        };
        match self.phase {
            Phase::Loading => self.loader.on_disk(cx, io, data, &self.evidence, done),
            Phase::Scanning => return Ok(self.scanner.on_disk(cx, io, data, &self.evidence, done)),
            Phase::ReadingFirstBatch => {
                if let DiskDone::Read(bytes) = done
                    && let Ok(header) = message_set::decode(&bytes)
                {
                    data.active().first_timestamp = Some(header.max_timestamp);
                }
                self.adopt_findings(cx, io, data)?;
            }
            Phase::Replaying | Phase::Barrier(_) | Phase::CorrectingCheckpoints => {}
        }
        Ok(ScanStatus::Waiting)
    }

    fn on_file(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &mut Contents,
        file: &str,
        result: FileResult,
    ) -> Result<ScanStatus, String> {
        let parsed = parse_file_name(file);
        let content = match (result, parsed) {
            (Ok(content), _) => content,
            // These files can be rebuilt.
            (Err(FileError::TooLarge(_)), Some((_, PRODUCER_SNAPSHOT | TRANSACTION_INDEX))) => None,
            (Err(_), Some((_, OFFSET_INDEX | TIME_INDEX))) if !self.evidence.is_clean() => None,
            (Err(_), None) if file == compacted::FILE => None,
            (Err(error), _) => {
                let cause = if let FileError::Disk(cause) = error {
                    cause
                } else {
                    DiskError::Failed
                };
                return Err(format!(
                    "{}/{file}: {error}. {} and restart the node",
                    data.identity.path(io),
                    cause.remedy()
                ));
            }
        };
        Ok(match parsed {
            None => {
                self.loader
                    .on_small_file(io, data, &mut self.evidence, file, content)?;
                ScanStatus::Waiting
            }
            Some((base, TRANSACTION_INDEX)) => {
                self.loader
                    .on_transaction_index(cx, io, data, &self.evidence, base, content);
                self.load(cx, io, data)
            }
            Some((offset, PRODUCER_SNAPSHOT)) => {
                match self.loader.on_snapshot(cx, io, data, offset, content) {
                    true => self.scan(cx, io, data, offset),
                    false => self.load(cx, io, data),
                }
            }
            Some((_, suffix)) => {
                self.scanner
                    .on_index_file(cx, io, data, &self.evidence, suffix, content)
            }
        })
    }

    fn replay(&mut self, cx: &mut Cx<'_>, io: &mut Io, data: &mut Contents) -> ScanStatus {
        if self.replay.next_block(cx, io, data) {
            self.phase = Phase::Replaying;
            return ScanStatus::Waiting;
        }
        self.phase = Phase::Loading;
        self.load(cx, io, data)
    }

    fn load(&mut self, cx: &mut Cx<'_>, io: &mut Io, data: &mut Contents) -> ScanStatus {
        if let Some(Target::All(start)) = self.evidence.target() {
            self.remove_all(cx, io, data, start);
            return ScanStatus::Waiting;
        }
        match self.loader.load_producers(cx, io, data, &self.evidence) {
            Some(producers_from) => self.scan(cx, io, data, producers_from),
            None => ScanStatus::Waiting,
        }
    }

    fn scan(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &mut Contents,
        producers_from: Offset,
    ) -> ScanStatus {
        self.phase = Phase::Scanning;
        if !data.segments.is_empty() {
            if producers_from < Offset(i64::MAX) {
                decision!(
                    cx.out,
                    data.identity.subject(),
                    "replays batches into its producer state",
                    "no usable snapshot covers them",
                    from = producers_from,
                    first_segment = data.oldest_base(),
                    log_start = data.offsets.start,
                    producer_snapshots = data.snapshots,
                    known_producers = data.producers.len()
                );
            }
            self.scanner.start(
                cx,
                io,
                data,
                &self.evidence,
                producers_from,
                self.loader.active_entries,
            )
        } else {
            let snapshot = data.last_snapshot();
            mutate!(cx.mutants, Mutant::RecreateLostOnlySegment => let snapshot = Offset(0));
            let proof = self
                .evidence
                .disproves_no_segments(data.offsets.start, snapshot);
            proof.map_or(ScanStatus::Complete, |proof| {
                let path = data.identity.path(io);
                ScanStatus::Corrupt(format!(
                    "{path} has no segment, although {proof}: files were lost. {REMEDY}"
                ))
            })
        }
    }

    /// Ends the log at `end`. If that is inside a segment, `within` has its base and its new length.
    fn remove_tail(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &mut Contents,
        end: Offset,
        within: Option<(Offset, u64)>,
    ) {
        let (folder, size_before) = (data.folder(), data.size_bytes());
        let mut truncate = Vec::new();
        if let Some((base, len)) = within
            && let Some(segment) = data.segment_mut(base)
        {
            truncate.extend(
                segment
                    .file
                    .map(|file| Step::new(DiskOp::Truncate { file, len })),
            );
            segment.size = u32::try_from(len).unwrap_or(u32::MAX);
        }
        // An empty segment may start exactly at the end.
        let last_kept = within.map_or(end, |(base, _)| base);
        let removed = data
            .segments
            .extract_if(.., |segment| segment.base > last_kept);
        let unlink = folder.unlink_all(removed.flat_map(Segment::into_file_names));
        mutate!(cx.mutants, Mutant::LeaveSegmentsBehindCut => let unlink = Vec::new());
        decision!(
            cx.out,
            data.identity.records(end..Offset(i64::MAX)),
            "removes the tail of its files",
            if self.evidence.truncation().is_some() {
                "a truncation is in progress"
            } else {
                "recovery takes it for a torn write"
            },
            bytes = size_before - data.size_bytes(),
            unlinked_files = unlink.len(),
            known_synced = self.evidence.synced(),
            known_durable = self.evidence.durable()
        );
        self.scanner.found.removed_bytes = size_before - data.size_bytes();
        self.evidence.add_removed_tail(end);
        // Later segments must not come back behind a shortened one, or the log would have a gap.
        self.scanner.found.has_removed_segments = !unlink.is_empty();
        let sync = if unlink.is_empty() {
            Vec::new()
        } else {
            folder.sync(cx.mutants)
        };
        mutate!(cx.mutants, Mutant::TrustRemovalOfTornSegments if self.evidence.truncation().is_none()
            => let sync = Vec::new());
        self.run_removal(cx, io, data, Target::To(end), vec![unlink, sync, truncate]);
    }

    fn remove_all(&mut self, cx: &mut Cx<'_>, io: &mut Io, data: &mut Contents, start: Offset) {
        let folder = data.folder();
        let segments = data.segments.drain(..).flat_map(Segment::into_file_names);
        let snapshots = std::mem::take(&mut data.snapshots)
            .into_iter()
            .map(|offset| file_name(offset, PRODUCER_SNAPSHOT));
        let unlink = folder.unlink_all(segments.chain(snapshots));
        data.aborted = AbortedTransactions::default();
        data.holes.truncate(Offset(0));
        data.corruption.remove(Offset(0)..Offset(i64::MAX));
        let log_start = data.log_start().min(start);
        data.offsets.start = start;
        data.epochs.clear(start);
        if let Some(point) = data.restore.take().filter(|point| point.offset == start) {
            // The recorded target is the log start: after a crash the follower restores again, and never continues with a part of the state.
            let record =
                data.write_truncation_file(cx, io, Some(Target::All(log_start)), log_start);
            let stages = [record, vec![unlink], restore(cx, io, data, *point)].concat();
            self.scanner.found.end = Some(start);
            return data.run(cx, io, stages, LogPlan::TailRemoved);
        }
        data.tier = data.tier.map(|tier| Tier::new(start, tier.durable_start));
        self.run_removal(cx, io, data, Target::All(start), vec![unlink]);
    }

    /// Runs `removal`. If it is part of a truncation, makes the record of that durable first.
    fn run_removal(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &Contents,
        target: Target,
        removal: Vec<Stage>,
    ) {
        self.scanner.found.end = Some(target.offset());
        let stages = match self.evidence.truncation() {
            None => removal,
            // A killed process may have renamed the file without syncing the directory.
            Some(Truncation {
                is_recorded: true, ..
            }) => [vec![data.folder().sync(cx.mutants)], removal].concat(),
            Some(_) => {
                let record =
                    data.write_truncation_file(cx, io, Some(target), self.evidence.synced());
                mutate!(cx.mutants, Mutant::CutBeforeNoted
                    => return data.run(cx, io, [removal, record].concat(), LogPlan::TailRemoved));
                [record, removal].concat()
            }
        };
        data.run(cx, io, stages, LogPlan::TailRemoved);
    }

    fn on_scan_complete(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &mut Contents,
    ) -> Result<(), String> {
        let end = self.scanner.found.end.unwrap_or(data.offsets.start);
        let proof = self
            .evidence
            .disproves_end(end)
            .filter(|_| !data.segments.is_empty() || end < self.evidence.durable());
        mutate!(cx.mutants, Mutant::TrustMarkerOfShorterLog if self.evidence.is_clean()
            => let proof = None);
        if let Some(proof) = proof {
            cx.out.mark(Mark::RotDetected);
            return Err(ends_early(io, data, end, proof));
        }
        if let Some(active) = data.segments.last()
            && let Some(file) = active
                .file
                .filter(|_| active.size > 0 && active.first_timestamp.is_none())
        {
            self.phase = Phase::ReadingFirstBatch;
            let read = DiskOp::Read {
                file,
                at: 0,
                len: HEADER_LEN as u32,
                is_direct: false,
            };
            io.ops.issue_for_log(cx, data.id(), LogOp::Recovery, read);
            return Ok(());
        }
        self.adopt_findings(cx, io, data)
    }

    /// Sets the log's offsets and derived state to what the scan found, and starts to make that durable.
    fn adopt_findings(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &mut Contents,
    ) -> Result<(), String> {
        let (evidence, end) = (
            &mut self.evidence,
            self.scanner.found.end.unwrap_or(data.offsets.start),
        );
        evidence.add_log_end(end);
        if evidence.truncation().is_some() {
            data.offsets.limit_start(end);
            self.stale_checkpoints = data.checkpointed.limit(data.offsets.start, end);
            if let Some(tier) = &mut data.tier {
                *tier = Tier::new(tier.start.min(end), tier.durable_start);
                let kind = CheckpointKind::StartOffsets;
                data.checkpointed.set(kind, Some(tier.start));
                if tier.durable_start < tier.start && !self.stale_checkpoints.contains(&kind) {
                    self.stale_checkpoints.push(kind);
                }
            }
        }
        // A release without a cleaner may have truncated or recreated the log. As in Kafka, all of it is then dirty.
        let cleaner = CheckpointKind::CleanerOffsets;
        if data.checkpointed.or_zero(cleaner) > end {
            data.checkpointed.set(cleaner, None);
            io.signal(Signal::WriteCheckpoint(
                data.folder().dir,
                cleaner,
                data.id(),
            ));
        }
        // Other records get the offsets of a lost tail. After a kill, they must not count as committed.
        let high_watermarks = CheckpointKind::HighWatermarks;
        if data.checkpointed.or_zero(high_watermarks) > end {
            data.checkpointed.set(high_watermarks, Some(end));
            let timer = Timer::HighWatermarks(data.folder().dir);
            io.schedule.after(cx, 0, timer);
        }
        let (start, oldest) = (data.offsets.start, data.oldest_base());
        if start.max(oldest) > end {
            return Err(ends_early(
                io,
                data,
                end,
                Proof::LogStart(start.max(oldest)),
            ));
        }
        let start = start.max(oldest);
        mutate!(cx.mutants, Mutant::RestoreDeletedRecords => let start = oldest);
        data.offsets.start = start;
        data.offsets.on_recovered(
            end,
            if evidence.is_clean() {
                end
            } else {
                evidence.synced()
            },
        );
        data.offsets.high_watermark = data.offsets.high_watermark.min(end).max(start);
        if evidence.is_clean() {
            data.confirm_first_segment();
        }
        producer_expiry::after_recovery(cx, io, data);
        mutate!(cx.mutants, Mutant::ForgetProducerState if data.producers.len() > 0
            => data.producers = Producers::default());
        data.aborted.truncate_end(end);
        data.holes.truncate(end);
        data.corruption.remove(end..Offset(i64::MAX));
        decision!(
            cx.out,
            data.identity.subject(),
            "accepts the recovered log",
            "its scan is complete",
            start,
            end,
            checkpointed_start = data.checkpointed.get(CheckpointKind::StartOffsets),
            clean_shutdown = self.evidence.is_clean(),
            recovery_point = self.evidence.recovery_point(),
            known_synced = self.evidence.synced(),
            known_durable = self.evidence.durable(),
            producer_snapshots = data.snapshots,
            producers = data.producers.len(),
            leader_epochs = (data.epochs.entries().iter())
                .filter(|(_, start)| *start < end)
                .count(),
            aborted_in_each_index = aborted_in_each_index(data)
        );
        io.signal(Signal::Scanned(data.id()));
        self.phase = Phase::Barrier(Barrier::start(
            cx,
            io,
            data,
            &self.evidence,
            &mut self.scanner.found,
            &mut self.loader.lengths,
        ));
        Ok(())
    }

    pub fn is_syncing(&self) -> bool {
        matches!(self.phase, Phase::Barrier(barrier) if barrier.has_final_epochs())
    }

    pub fn on_directory_synced(&mut self) {
        if let Phase::Barrier(barrier) = &mut self.phase {
            barrier.on_directory_synced();
        }
    }

    pub fn on_round_synced(&mut self) {
        if let Phase::Barrier(barrier) = &mut self.phase {
            barrier.on_round_synced();
        }
    }

    /// Advances the barrier. Returns true if the log may serve. A truncation instead ends with
    /// [`LogPlan::TruncationEnded`].
    pub fn poll(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &mut Contents,
        sync: &mut SyncState,
    ) -> bool {
        let Phase::Barrier(barrier) = &mut self.phase else {
            return false;
        };
        let findings = (&self.evidence, &self.scanner.found);
        if !barrier.poll(cx, io, data, sync, findings, &mut self.loader.lengths) {
            return false;
        }
        if self.evidence.truncation().is_some() {
            self.phase = Phase::CorrectingCheckpoints;
            for kind in &self.stale_checkpoints {
                io.signal(Signal::WriteCheckpoint(data.folder().dir, *kind, data.id()));
            }
            if self.stale_checkpoints.is_empty() {
                end_truncation(cx, io, data);
            }
        }
        self.evidence.truncation().is_none()
    }

    pub fn report_opened(&self, cx: &mut Cx<'_>, data: &Contents) {
        let (log, start, end) = (data.identity.name(), data.offsets.start, data.offsets.end);
        if self.scanner.found.removed_bytes > 0 {
            cx.out.mark(Mark::TornTailCut);
            cx.out.event(Event::TailTruncated {
                log: log.clone(),
                end,
                bytes: self.scanner.found.removed_bytes,
            });
        }
        cx.out.event(Event::LogOpened {
            log,
            start,
            end,
            recovered: !self.evidence.is_clean(),
        });
    }
}

/// How many aborted transactions the log knows of in each segment that has a transaction index.
fn aborted_in_each_index(data: &Contents) -> Option<Vec<usize>> {
    let indexed = data.segments.iter().filter(|segment| segment.has_aborted);
    let counts = Vec::from_iter(indexed.map(|segment| {
        let offsets = segment.base..data.next_base(segment.base).unwrap_or(Offset(i64::MAX));
        let all = data.aborted.within(Offset(0), Offset(i64::MAX));
        all.filter(|aborted| offsets.contains(&aborted.last))
            .count()
    }));
    (!counts.is_empty()).then_some(counts)
}

/// The journal's offsets for a log that has had so many `truncations`.
fn journal_evidence(cx: &mut Cx<'_>, log: &JournaledLog, truncations: u32) -> JournalEvidence {
    let mut journal = JournalEvidence::from(log);
    mutate!(cx.mutants, Mutant::BelieveProofOfCut
        if log.durable > Offset(0) && log.truncations < truncations
        => journal.truncations = truncations);
    mutate!(cx.mutants, Mutant::StopAtJournalDamage if !log.entries.is_empty()
        => journal.durable = Offset(0));
    if log.entries.is_empty() {
        journal.durable = Offset(0);
    }
    journal
}

fn ends_early(io: &Io, data: &Contents, end: Offset, proof: Proof) -> String {
    let path = data.identity.path(io);
    format!("{path} ends at offset {end}, although {proof}: files were lost or replaced. {REMEDY}")
}

/// Gives an emptied log its epochs and producers. Returns the stages that write the producer snapshot.
fn restore(cx: &mut Cx<'_>, io: &mut Io, data: &mut Contents, point: RestorePoint) -> Vec<Stage> {
    for (epoch, start) in point.epochs {
        data.epochs.assign(epoch, start);
    }
    mutate!(cx.mutants, Mutant::RestoreWithoutProducers => return Vec::new());
    data.producers = Producers::decode(point.producers.clone()).unwrap_or_default();
    data.snapshots.insert(point.offset);
    let file = file_name(point.offset, PRODUCER_SNAPSHOT);
    files::replace(cx, io, data.folder(), file.as_str(), point.producers)
}

fn corrupt_swap(cx: &mut Cx<'_>, io: &Io, data: &Contents, defect: &str) -> String {
    cx.out.mark(Mark::RotDetected);
    format!("{}/{defect}. {REMEDY}", data.identity.path(io))
}

fn end_truncation(cx: &mut Cx<'_>, io: &mut Io, data: &Contents) {
    let stages = data.write_truncation_file(cx, io, None, data.offsets.synced);
    data.run(cx, io, stages, LogPlan::TruncationEnded);
}
