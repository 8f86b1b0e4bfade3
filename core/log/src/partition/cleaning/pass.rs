//! Sequences one pass. Within a segment it reads the next block, runs the job of the current one, and writes the previous one at the same
//! time. A pass that fails or is cancelled ends when its disk operations have completed.
//!
//! Unless a group is worth merging, a *trial* first cleans its first segment without writing. At the
//! first change the pass starts that segment again, now with an output. So a segment that loses
//! nothing is only read.
//!
//! A pass is its log's one maintenance task. Retention waits for it, while a truncation, a deletion
//! and a shutdown cancel it.

use std::ops::Range;

use trialog_base::decision;
use trialog_base::event::{CleanerEvent, Event};
use trialog_base::io::{Cx, DiskError, Token};
use trialog_base::mutate;
use trialog_base::rng::Purpose;
use trialog_base::time::Instant;
use trialog_base::work::clean::{Clean, InvalidBatch, KeyMap};
use trialog_base::work::{Job, JobResult};
use trialog_wire::ids::Offset;

use super::dirty::DirtySection;
use super::group::Group;
use super::input::Input;
use super::mapper::Mapper;
use super::output::Output;
use super::rules::Rules;
use super::swap;
use crate::disk::{DiskResult, Io, LogOp, LogPlan, Signal, files};
use crate::format::checkpoint::CheckpointKind;
use crate::format::compacted;
use crate::instrumentation::{Mark, Mutant};
use crate::partition::contents::Contents;
use crate::partition::durable::DurableLog;
use crate::partition::segment_reader::Block;

#[derive(Clone, Debug)]
pub struct Pass {
    mapper: Mapper,
    /// Set when the keys are mapped.
    rules: Option<Rules>,
    /// See [`Pass::start`].
    replicated: Offset,
    /// The base of the segment that is read now or next.
    source: Offset,
    input: Option<Input>,
    /// The job that maps or cleans a block. Each needs the result of the previous one.
    job: Option<Token>,
    trial: Option<Trial>,
    output: Option<Output>,
    waiting: Waiting,
    /// Set when the pass is ending.
    outcome: Option<Outcome>,
    is_cancelled: bool,
    /// The pass was cancelled because the disk is full, which counts as a failure.
    is_disk_full: bool,
    started: Instant,
    /// The sizes of the replaced segments, and of the new ones.
    bytes: (u64, u64),
}

#[derive(Clone, Debug)]
struct Trial {
    /// The offsets of the group.
    offsets: Range<Offset>,
    /// The state of the rules at its start.
    rules: Rules,
    is_changed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Waiting {
    /// The input, the job or the output.
    Blocks,
    /// The checkpointed high watermark must reach this offset.
    Checkpoint(Offset),
    /// `trialog-gaps` must permit the gaps that this pass makes.
    Gaps,
    /// A plan that completes the new segment or writes one of its indexes.
    Finishing,
    /// The swap must wait for the log's current change, and for the reads in progress.
    Readers,
    Swap,
    /// `trialog-compacted` gets the end of the pass.
    Record,
}

/// An input that advances a pass.
pub enum CleaningInput {
    Disk(DiskResult),
    Job(JobResult),
    /// A plan of the pass has ended. The error is a message for the operator.
    Plan(Result<(), String>),
    /// The same for a sync that runs beside the writes.
    Synced(Result<(), String>),
    Timer,
    /// A checkpoint of the high watermark is durable.
    Checkpointed,
    GapsRecorded,
    /// No read uses the log's files.
    ReadersDone,
    Cancel,
    /// The pass must end, and leave the remaining space to producers and retention.
    DiskFull,
}

/// How a pass has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The records below this offset are clean.
    Cleaned(Offset),
    /// It was cancelled, or the first dirty record was too young.
    Skipped,
    /// The log is intact. Holds the cause, for the operator.
    Failed(String),
    /// A segment is corrupt or unreadable. Holds the cause.
    Corrupt(String),
    /// The files no longer match the segments in memory. Holds the cause.
    SwapFailed(String),
}

/// `Err` ends the pass.
type Step = Result<(), Outcome>;

impl Pass {
    /// Every replica of the partition has the records below `replicated`.
    pub fn start(
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &Contents,
        section: DirtySection,
        replicated: Offset,
    ) -> Box<Pass> {
        let config = io.config.cleaner;
        let hash_key = cx.rng.bits(Purpose::KeyHash, 0, io.ops.new_id());
        let keys = KeyMap::new(
            section.start,
            config.map_bytes,
            config.load_factor_ppm,
            hash_key,
        );
        let source = data.segments[data.segment_at(section.start).unwrap_or(0)].base;
        Box::new(Pass {
            mapper: Mapper::new(section, keys),
            rules: None,
            replicated,
            source,
            input: Some(Input::open(cx, io, data, source)),
            job: None,
            trial: None,
            output: None,
            waiting: Waiting::Blocks,
            outcome: None,
            is_cancelled: false,
            is_disk_full: false,
            started: cx.now.mono,
            bytes: (0, 0),
        })
    }

    /// The offsets of the segments that the pass is ready to replace.
    pub fn pending_swap(&self) -> Option<Range<Offset>> {
        let is_ready = self.waiting == Waiting::Readers && self.outcome.is_none();
        Some(self.output.as_ref().filter(|_| is_ready)?.offsets.clone())
    }

    pub fn is_swapping(&self) -> bool {
        self.waiting == Waiting::Swap && self.outcome.is_none()
    }

    /// Returns the outcome when the pass has ended. It has then released its files.
    pub fn advance(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &mut Contents,
        input: CleaningInput,
    ) -> Option<Outcome> {
        self.is_disk_full |= matches!(input, CleaningInput::DiskFull);
        self.is_cancelled |= matches!(input, CleaningInput::Cancel | CleaningInput::DiskFull)
            || !io.is_running(data.folder().dir);
        if self.is_cancelled && !matches!(self.waiting, Waiting::Swap | Waiting::Record) {
            self.outcome.get_or_insert(Outcome::Skipped);
        }
        match self.outcome {
            Some(_) => self.on_input_while_ending(input),
            None => {
                let outcome = self.on_input(cx, io, data, input).err()?;
                if let (Outcome::Corrupt(_), Some(input)) = (&outcome, &self.input) {
                    data.add_corruption(cx, io, self.source, input.reader.end);
                }
                self.outcome = Some(outcome);
            }
        }
        self.end(cx, io, data)
    }

    fn on_input_while_ending(&mut self, input: CleaningInput) {
        match input {
            CleaningInput::Disk(result) => self.input().ignore(&result),
            CleaningInput::Plan(result) => _ = self.output().on_plan_ended(result.is_ok()),
            CleaningInput::Synced(_) => self.output().on_sync_ended(),
            CleaningInput::Job(_)
            | CleaningInput::Timer
            | CleaningInput::Checkpointed
            | CleaningInput::GapsRecorded
            | CleaningInput::ReadersDone
            | CleaningInput::Cancel
            | CleaningInput::DiskFull => {}
        }
    }

    /// Returns `None` while a disk operation is in flight.
    fn end(&mut self, cx: &mut Cx<'_>, io: &mut Io, data: &Contents) -> Option<Outcome> {
        if let Some(job) = self.job.take() {
            io.ops.cancel_job(job);
        }
        self.close_input(cx, io, data);
        if self.input.is_some() || self.output.as_ref().is_some_and(Output::is_busy) {
            return None;
        }
        if let Some(output) = self.output.take() {
            output.discard(cx, io, data);
        }
        let release = Clean::releasing(std::mem::take(&mut self.mapper.keys));
        io.ops.detach_job(cx, Job::Clean(Box::new(release)));
        match self.outcome.take() {
            Some(Outcome::Skipped) if self.is_disk_full => {
                Some(Outcome::Failed("the disk is full".to_owned()))
            }
            outcome => outcome,
        }
    }

    /// The input stays if a disk operation is using it.
    fn close_input(&mut self, cx: &mut Cx<'_>, io: &mut Io, data: &Contents) {
        if let Some(mut input) = self.input.take_if(|input| !input.is_busy()) {
            input.cancel(io, data);
            input.reader.close(cx, io);
        }
    }

    fn on_input(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &mut Contents,
        input: CleaningInput,
    ) -> Step {
        match (input, self.waiting) {
            (CleaningInput::Disk(result), _) => {
                let outcome = match result {
                    Ok(_) | Err(DiskError::Failed | DiskError::NotFound) => Outcome::Corrupt,
                    Err(_) => Outcome::Failed,
                };
                (self.input().on_disk(cx, io, data, result)).map_err(outcome)?;
                self.resume(cx, io, data)
            }
            (CleaningInput::Plan(result), _) => self.on_plan(cx, io, data, result),
            (CleaningInput::Synced(result), _) => {
                self.output().on_sync_ended();
                result.map_err(Outcome::Failed)?;
                self.resume(cx, io, data)
            }
            (CleaningInput::Job(result), Waiting::Blocks) => {
                self.on_job(cx, io, data, result)?;
                self.resume(cx, io, data)
            }
            (CleaningInput::Timer, Waiting::Blocks) => {
                self.input().on_timer();
                self.resume(cx, io, data)
            }
            // A cancelled pass may have requested an earlier checkpoint.
            (CleaningInput::Checkpointed, Waiting::Checkpoint(offset))
                if data.checkpointed.or_zero(CheckpointKind::HighWatermarks) >= offset =>
            {
                self.start_group(cx, io, data)
            }
            (CleaningInput::GapsRecorded, Waiting::Gaps) => self.start_group(cx, io, data),
            (CleaningInput::ReadersDone, Waiting::Readers) => {
                if let (Some(output), Some(rules)) = (self.output.take(), &mut self.rules) {
                    let removed_marker = std::mem::take(&mut rules.removed_marker);
                    self.bytes.1 += u64::from(output.segment.size);
                    self.bytes.0 += swap::start(cx, io, data, output, removed_marker);
                }
                self.waiting = Waiting::Swap;
                Ok(())
            }
            (
                CleaningInput::Job(_)
                | CleaningInput::Timer
                | CleaningInput::Checkpointed
                | CleaningInput::GapsRecorded
                | CleaningInput::ReadersDone
                | CleaningInput::Cancel
                | CleaningInput::DiskFull,
                _,
            ) => Ok(()),
        }
    }

    fn input(&mut self) -> &mut Input {
        self.input.as_mut().expect("a segment is being read")
    }

    fn output(&mut self) -> &mut Output {
        self.output.as_mut().expect("a segment is being written")
    }

    fn on_job(&mut self, cx: &mut Cx<'_>, io: &mut Io, data: &Contents, result: JobResult) -> Step {
        let invalid = |InvalidBatch { offset, reason }| {
            Outcome::Failed(format!("the batch at offset {offset} is invalid: {reason}"))
        };
        match result {
            JobResult::Scanned(scanned) => {
                self.input().on_scanned(scanned).map_err(Outcome::Corrupt)?
            }
            JobResult::Mapped(mapped) => {
                self.job = None;
                let mapped = mapped.map_err(invalid)?;
                if let Some(full_at) = mapped.full_at {
                    decision!(
                        cx.out,
                        data.identity.records(full_at..self.mapper.end),
                        "skips the keys of records",
                        "the cleaner's key map is full",
                        full_at
                    );
                }
                self.mapper.on_mapped(cx, mapped);
            }
            JobResult::Cleaned(cleaned) => {
                self.job = None;
                let cleaned = cleaned.map_err(invalid)?;
                if let Some(trial) = &mut self.trial {
                    trial.is_changed |= cleaned.is_changed;
                    return Ok(());
                }
                let rate = io.config.cleaner.bytes_per_second;
                io.throttle.charge(cx.now.mono, cleaned.data.len(), rate);
                (self.output().append(cx, data, cleaned)).map_err(Outcome::Failed)?;
            }
            JobResult::Validated(_)
            | JobResult::Found(_)
            | JobResult::Unpacked(_)
            | JobResult::Listed(_)
            | JobResult::ScannedEach(_)
            | JobResult::Planned(_)
            | JobResult::Matched(_)
            | JobResult::DeadLetters(_) => {}
        }
        Ok(())
    }

    fn job_for(
        &mut self,
        cx: &mut Cx<'_>,
        data: &mut Contents,
        block: Block,
    ) -> Result<Option<Job>, Outcome> {
        let offsets = self.source..data.end_of(self.source);
        let mut headers = block.batches.iter().map(|batch| &batch.header);
        if !headers.all(|header| data.is_plausible(header, &offsets)) {
            let defect = (self.input().reader).defect("a batch has an invalid offset or epoch");
            return Err(Outcome::Corrupt(defect));
        }
        let is_at_end = self.input().is_exhausted();
        let Some(rules) = &mut self.rules else {
            let job = self.mapper.on_block(cx, data, self.source, block);
            return Ok(job.map(|job| Job::MapKeys(Box::new(job))));
        };
        let group_end = (self.output.as_ref()).map_or(offsets.end, |output| output.offsets.end);
        let ends_segment = is_at_end && {
            let later = data.segments.iter();
            let mut later = later.filter(|s| (offsets.end..group_end).contains(&s.base));
            later.all(|segment| segment.size == 0)
        };
        Ok((!block.batches.is_empty()).then(|| {
            Job::Clean(Box::new(Clean {
                rules: rules.for_block(cx, data, &block, ends_segment),
                block: block.data,
                keys: self.mapper.keys.clone(),
                end: rules.end(),
            }))
        }))
    }

    fn on_plan(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &mut Contents,
        result: Result<(), String>,
    ) -> Step {
        if self.waiting == Waiting::Record {
            // If the write has failed, the next start only repeats the pass.
            return Err(Outcome::Cleaned(self.mapper.end));
        }
        if self.waiting == Waiting::Swap {
            result.map_err(Outcome::SwapFailed)?;
            return self.start_group(cx, io, data);
        }
        let output = self.output.as_mut().expect("a segment is being written");
        let index = output.on_plan_ended(result.is_ok());
        result.map_err(Outcome::Failed)?;
        if let Some(content) = index {
            output.write_index(cx, io, data, content);
        } else if self.waiting != Waiting::Finishing {
            return self.resume(cx, io, data);
        } else if !output.open_next_file(cx, io, data) {
            self.waiting = Waiting::Readers;
        }
        Ok(())
    }

    /// Whether the mapping or a trial needs no more blocks.
    fn has_read_enough(&self) -> bool {
        let is_mapped = self.rules.is_none() && self.mapper.is_complete();
        is_mapped || self.trial.as_ref().is_some_and(|trial| trial.is_changed)
    }

    /// Starts the write, the job and the read that can start now.
    fn fill_pipeline(&mut self, cx: &mut Cx<'_>, io: &mut Io, data: &mut Contents) -> Step {
        if let Some(output) = &mut self.output {
            output.flush(cx, io, data);
        }
        if self.job.is_none()
            && !self.has_read_enough()
            && self.output.as_ref().is_none_or(Output::can_append)
            && let Some(block) = self.input.as_mut().and_then(Input::take_block)
            && let Some(job) = self.job_for(cx, data, block)?
        {
            self.job = Some(io.ops.start_job(cx, data.id(), LogOp::Cleaning, job));
        }
        if !self.has_read_enough()
            && let Some(input) = &mut self.input
        {
            input.read_ahead(cx, io, data);
        }
        Ok(())
    }

    /// Continues with the current segment. At its end, opens the next one, or else ends the mapping or the group.
    fn resume(&mut self, cx: &mut Cx<'_>, io: &mut Io, data: &mut Contents) -> Step {
        self.fill_pipeline(cx, io, data)?;
        let is_done = self.has_read_enough();
        if let Some(input) = &self.input {
            if self.job.is_some() || input.is_busy() || !(is_done || input.is_exhausted()) {
                return Ok(());
            }
            self.close_input(cx, io, data);
            self.source = data.end_of(self.source);
        }
        if let Some(trial) = self.trial.take() {
            return self.end_trial(cx, io, data, trial);
        }
        match &mut self.output {
            None if is_done || self.source >= self.mapper.end => self.end_mapping(cx, io, data),
            Some(output) if self.source >= output.offsets.end => {
                if output.is_busy() {
                    return Ok(());
                }
                if output.is_changed {
                    output.finish_segment(cx, io, data);
                    self.waiting = Waiting::Finishing;
                    return Ok(());
                }
                if let Some(unchanged) = self.output.take() {
                    let size = u64::from(unchanged.segment.size);
                    self.bytes = (self.bytes.0 + size, self.bytes.1 + size);
                    unchanged.discard(cx, io, data);
                }
                self.start_group(cx, io, data)
            }
            None | Some(_) => {
                self.input = Some(Input::open(cx, io, data, self.source));
                Ok(())
            }
        }
    }

    fn end_trial(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &mut Contents,
        trial: Trial,
    ) -> Step {
        if trial.is_changed {
            self.rules = Some(trial.rules);
            self.source = trial.offsets.start;
            self.output = Some(Output::create(cx, io, data, trial.offsets));
            return Ok(());
        }
        cx.out.mark(Mark::UnchangedSegmentKept);
        let kept = data.segment(trial.offsets.start);
        let size = kept.map_or(0, |segment| u64::from(segment.size));
        self.bytes = (self.bytes.0 + size, self.bytes.1 + size);
        self.start_group(cx, io, data)
    }

    fn end_mapping(&mut self, cx: &mut Cx<'_>, io: &mut Io, data: &mut Contents) -> Step {
        let mapped = self.mapper.start..self.mapper.end;
        if mapped.is_empty() {
            return Err(Outcome::Skipped);
        }
        decision!(
            cx.out,
            data.identity.records(data.oldest_base()..mapped.end),
            "starts to compact",
            "the log is dirty",
            dirty_from = mapped.start,
            high_watermark = data.offsets.high_watermark,
            checkpointed_high_watermark = data.checkpointed.get(CheckpointKind::HighWatermarks),
            synced = data.offsets.synced,
            last_segment_age_ms = data
                .segment_at(mapped.end.previous())
                .and_then(|index| data.segments[index].largest_timestamp())
                .map(|ms| cx.expiry.age_ms(ms)),
            min_compaction_lag_ms = data.config.min_compaction_lag_ms
        );
        let last_batches = std::mem::take(&mut self.mapper.last_batches);
        self.rules = Some(Rules::new(mapped, self.replicated, last_batches));
        self.source = data.oldest_base();
        mutate!(cx.mutants, Mutant::CleanAboveCheckpoint => return self.start_group(cx, io, data));
        // After a crash, the high watermark starts at its checkpoint. It must not hide the records that have replaced earlier ones.
        let (dir, kind) = (data.folder().dir, CheckpointKind::HighWatermarks);
        io.signal(Signal::WriteCheckpoint(dir, kind, data.id()));
        self.waiting =
            Waiting::Checkpoint(self.mapper.end.min(DurableLog::of(data).committed_end()));
        Ok(())
    }

    fn start_group(&mut self, cx: &mut Cx<'_>, io: &mut Io, data: &mut Contents) -> Step {
        let end = self.mapper.end;
        if self.source >= end {
            cx.out.event(Event::Cleaner(CleanerEvent::Cleaned {
                log: data.identity.name(),
                end,
                bytes_before: self.bytes.0,
                bytes_after: self.bytes.1,
                duration: cx.now.mono.since(self.started),
            }));
            data.compacted_end = end;
            if self.is_cancelled {
                return Err(Outcome::Cleaned(end));
            }
            let stages = files::replace(
                cx,
                io,
                data.folder(),
                compacted::FILE,
                data.pass_results().encode(),
            );
            data.run(cx, io, stages, LogPlan::Cleaned);
            self.waiting = Waiting::Record;
            return Ok(());
        }
        if self.is_cancelled {
            return Err(Outcome::Skipped);
        }
        let must_record_gaps = data.gaps.limit < end;
        mutate!(cx.mutants, Mutant::CleanBeforeGapsRecorded => let must_record_gaps = false);
        if must_record_gaps {
            // Only the checkpoint explains the gaps that Kafka has left, and this pass may lower it.
            let cleaned = data.checkpointed.or_zero(CheckpointKind::CleanerOffsets);
            data.permit_gaps(cx, io, end.max(cleaned));
            self.waiting = Waiting::Gaps;
            return Ok(());
        }
        let Group {
            offsets,
            is_worth_merging,
        } = Group::starting_at(data, self.source, end, cx.mutants);
        let needs_trial = !is_worth_merging;
        mutate!(cx.mutants, Mutant::RewriteUnchangedSegment => let needs_trial = false);
        if let Some(rules) = self.rules.as_ref().filter(|_| needs_trial) {
            self.trial = Some(Trial {
                offsets,
                rules: rules.clone(),
                is_changed: false,
            });
            self.input = Some(Input::open(cx, io, data, self.source));
        } else {
            self.output = Some(Output::create(cx, io, data, offsets));
        }
        self.waiting = Waiting::Blocks;
        Ok(())
    }
}
