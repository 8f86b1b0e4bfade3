//! Plans the segments of a damaged log: every intact batch of its files and of the journals, at its
//! original offsets. It only reads.
//!
//! An empty batch, such as compaction leaves, stands for each range of lost offsets. So consumers
//! pass over the range, no offset is used twice, and the log agrees with its checkpoints again.
//! With offsets 0 to 99 synced, a corrupt batch at 40 to 49, and a file that ends at 80:
//!
//! | Offsets | Source |
//! |---|---|
//! | 0 to 39, 50 to 79 | copied from the segment |
//! | 40 to 49, 95 to 99 | lost: an empty batch each |
//! | 80 to 94 | found in the journal |
//!
//! A local batch hides the remote one at its offset. So if the object store has lost offsets, the
//! log instead begins after the last remote segment that it needs, with the store's leader epochs.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use trialog_log::Epochs;
use trialog_log::format::LogKey;
use trialog_log::format::checkpoint::{CheckpointKind, LEADER_EPOCHS};
use trialog_log::format::index::relative;
use trialog_log::format::names::{CLEANED, LOG, SWAP, parse_log_name};
use trialog_log::format::truncation::{Target, TruncationFile};
use trialog_log::verdict::{JournalEvidence, Walker};
use trialog_remote::{RemoteHistory, RemoteListing};
use trialog_wire::ids::{LeaderEpoch, Offset, ProducerId};
use trialog_wire::wire::batch::{self, BatchHeader, BatchView, NO_SEQUENCE, PREFIX_LEN};

use super::journals::Journaled;
use crate::dump::evidence::LogEvidence;
use crate::dump::files::{self, Listing};
use crate::dump::log_dir::LogDir;
use crate::dump::segment::{Item, Segment, count_records};

/// A larger hole comes from a corrupt number, and would take too many segments.
const HOLE_MAX: i64 = 1 << 40;
const SEGMENT_BYTES_MAX: u64 = i32::MAX as u64;

pub struct Input<'a> {
    pub key: LogKey,
    /// Without names if the directory is missing.
    pub log: &'a Listing,
    pub dir: &'a LogDir,
    pub journaled: &'a Journaled,
    /// A journal that the log needs is damaged or missing.
    pub has_lost_journal: bool,
    pub is_compacted: bool,
    /// It lists the remote segments of a tiered log.
    pub remote: Option<&'a RemoteListing>,
}

/// The contents of the recovered log.
#[derive(Default)]
pub struct Salvage {
    pub segments: Vec<NewSegment>,
    pub epochs: Epochs,
    /// It voids the log's entries in the journal, whose positions are outdated.
    pub truncation: TruncationFile,
    pub end: Offset,
    /// The lost offsets from the log start offset on, in order.
    pub lost: Vec<Range<Offset>>,
    /// Nothing shows where the log ended, so records from `end` on may be lost too.
    pub is_end_unknown: bool,
    /// The offsets that are read from the object store, if it has any that the files have lost.
    pub remote: Option<Range<Offset>>,
    /// The records that stay, and those of them that only a journal had.
    pub records: u64,
    pub journal_records: u64,
    /// The batches whose offset or leader epoch was corrected.
    pub corrected: usize,
    pub has_transactions: bool,
}

pub struct NewSegment {
    pub base: Offset,
    pub chunks: Vec<Chunk>,
    len: u64,
    /// The existing file that has exactly these contents.
    pub same_as: Option<PathBuf>,
}

pub enum Chunk {
    File(PathBuf, Range<u64>),
    Bytes(Bytes),
}

struct Planner<'a> {
    plan: Salvage,
    journal: Option<&'a BTreeMap<Offset, BatchView>>,
    /// It walks the batches of the recovered log.
    walker: Walker,
    log_start: Offset,
    /// A batch with a base offset up to this one may follow a gap that compaction has left.
    gap_limit: Offset,
    /// Compaction may have removed records below this offset, which the journal must not bring back.
    cleaned: Offset,
    /// A pending truncation removes the batches that end above this offset.
    truncated_at: Offset,
    last_timestamp: i64,
}

/// What follows a batch in its segment. No checksum covers a batch's offset and leader epoch, so
/// they must fit between those of its neighbours.
#[derive(Clone, Copy)]
struct Successor {
    offset: Option<Offset>,
    epoch: Option<LeaderEpoch>,
}

impl Salvage {
    pub fn plan(input: &Input<'_>) -> io::Result<Salvage> {
        let history = input.remote_history();
        let local = Salvage::plan_from(input, &history, None)?;
        let is_needed = |segment: &&Range<Offset>| {
            let overlaps =
                |lost: &Range<Offset>| lost.start < segment.end && segment.start < lost.end;
            segment.end > local.end || local.lost.iter().any(overlaps)
        };
        let Some(last) = history.segments.iter().rfind(is_needed) else {
            return Ok(local);
        };
        let mut plan = Salvage::plan_from(input, &history, Some(last.end))?;
        plan.remote = Some(history.segments[0].start..last.end);
        Ok(plan)
    }

    /// The log begins at `start`, or else with its first segment.
    fn plan_from(
        input: &Input<'_>,
        history: &RemoteHistory,
        start: Option<Offset>,
    ) -> io::Result<Salvage> {
        let (log, dir, journaled) = (input.log, input.dir, input.journaled);
        let partition = parse_log_name(files::name(&log.path));
        let checkpoint = |kind| dir.checkpoint(kind, partition.as_ref()?);
        let journal = JournalEvidence {
            truncations: journaled.truncations,
            synced: None,
            durable: journaled.durable,
        };
        let LogEvidence {
            records,
            gaps,
            mismatches,
            truncations,
        } = LogEvidence::read(log, Some(dir), journal);
        let truncations = truncations.unwrap_or(journaled.truncations);
        let pending = records.target().filter(|_| !records.is_clean());
        let is_current = truncations == journaled.truncations;
        let log_start = gaps.log_start;
        let mut planner = Planner {
            plan: Salvage::default(),
            journal: is_current.then_some(&journaled.batches),
            walker: Walker::new(&records, gaps, input.listed_epochs()),
            log_start,
            gap_limit: if input.is_compacted {
                MAX
            } else {
                gaps.compacted_end()
            },
            cleaned: gaps.compacted_end(),
            truncated_at: pending.map_or(MAX, Target::offset),
            last_timestamp: 0,
        };
        let sources = segment_files(log);
        let damaged =
            BTreeSet::from_iter(mismatches.iter().map(|(mismatch, _)| mismatch.marker.base));
        let bases = BTreeSet::from_iter(sources.keys().chain(&damaged).copied());
        let start = start.or(bases.first().copied()).unwrap_or(log_start);
        planner.start_at(start, history, input.listed_epochs());
        for base in &bases {
            let next_base = bases.range(base.next()..).next().copied();
            if next_base.is_some_and(|next| next <= start) {
                continue;
            }
            match sources.get(base) {
                Some(path) => planner.add_segment(path, *base, next_base)?,
                None => planner.advance_to(*base)?,
            }
            // The offsets up to the next segment are lost, even in a compacted log.
            if damaged.contains(base) {
                planner.walker.skip_damage();
            }
        }

        let recovery_point = checkpoint(CheckpointKind::RecoveryPoints);
        let mut durable = records.proven_end();
        if sources.is_empty() {
            durable = durable.max(log.last_producer_snapshot().unwrap_or_default());
        }
        // A crash leaves a torn tail by itself, but a clean stop does not.
        let has_lost_tail = sources.is_empty() || (dir.is_clean && planner.walker.follows_damage());
        let high_watermark = checkpoint(CheckpointKind::HighWatermarks).unwrap_or_default();
        if has_lost_tail || input.has_lost_journal || planner.walker.end() < durable {
            durable = durable.max(high_watermark);
        }
        planner.walker.skip_damage();
        planner.advance_to(durable.min(planner.truncated_at).max(log_start))?;

        let mut plan = planner.plan;
        plan.end = planner.walker.end();
        let is_tail_filled = plan.lost.last().is_some_and(|lost| lost.end == plan.end);
        let is_end_recorded = dir.is_clean && recovery_point.is_some();
        plan.is_end_unknown =
            input.has_lost_journal || ((has_lost_tail || is_tail_filled) && !is_end_recorded);
        plan.truncation = TruncationFile {
            truncations: truncations.max(journaled.truncations).saturating_add(1),
            pending,
            synced: plan.end.min(planner.truncated_at),
        };
        Ok(plan)
    }

    /// Whether the log has exactly the batches that its other replicas have. One that begins in the
    /// object store may lack their producer state.
    pub fn is_lossless(&self) -> bool {
        self.lost.is_empty() && !self.is_end_unknown && self.corrected == 0 && self.remote.is_none()
    }
}

impl Input<'_> {
    fn log_start(&self) -> Offset {
        let partition = parse_log_name(files::name(&self.log.path));
        let start =
            partition.and_then(|key| self.dir.checkpoint(CheckpointKind::StartOffsets, &key));
        start.unwrap_or_default()
    }

    fn listed_epochs(&self) -> Epochs {
        let file = files::read(&self.log.path.join(LEADER_EPOCHS)).ok();
        file.and_then(|file| Epochs::decode(&file))
            .unwrap_or_default()
    }

    fn remote_history(&self) -> RemoteHistory {
        let Some(listing) = self.remote else {
            return RemoteHistory::default();
        };
        let history = |epochs: &Epochs| listing.history(self.key, epochs, self.log_start());
        let (listed, newest) = (self.listed_epochs(), history(&Epochs::default()));
        // After an unclean election the store has several histories, and the file selects one. But
        // an outdated file lacks the later epochs of its own history.
        let is_outdated = listed.entries().last().is_some_and(|(epoch, start)| {
            newest.epochs.at(*start) == *epoch && newest.epochs.latest() > Some(*epoch)
        });
        if is_outdated {
            newest
        } else {
            history(&listed)
        }
    }
}

const MAX: Offset = Offset(i64::MAX);

/// The segments by base offset. The committed result of Apache Kafka's cleaner replaces its original.
fn segment_files(log: &Listing) -> BTreeMap<Offset, PathBuf> {
    let mut suffixes = vec![LOG.to_owned()];
    if !log.names.iter().any(|name| name.ends_with(CLEANED)) {
        suffixes.push(format!("{LOG}{SWAP}"));
    }
    let files = suffixes.iter().flat_map(|suffix| {
        let bases = log.offsets(suffix).into_iter();
        bases.map(|base| (base, log.file(base, suffix)))
    });
    files.collect()
}

impl Planner<'_> {
    fn start_at(&mut self, start: Offset, history: &RemoteHistory, listed: Epochs) {
        // A tiered log needs the epochs of its remote records.
        let is_remote = history
            .segments
            .last()
            .is_some_and(|last| last.end >= start);
        self.plan.epochs = if is_remote {
            history.epochs.clone()
        } else {
            listed
        };
        self.plan.epochs.truncate_end(start);
        self.walker.enter_segment(start);
        self.begin_segment(start);
    }

    fn add_segment(&mut self, path: &Path, base: Offset, next: Option<Offset>) -> io::Result<()> {
        if base > self.truncated_at {
            return Ok(());
        }
        // The object store, or the result of an interrupted compaction, may cover its first batches.
        let covered_end = Some(self.walker.end()).filter(|end| base < *end);
        if covered_end.is_none() {
            self.advance_to(base)?;
            self.begin_segment(base);
            self.walker.enter_segment(base);
        }
        let mut segment = Segment::open(path)?;
        let mut item = segment.next_item()?;
        while let Some(current) = item {
            item = segment.next_item()?;
            let successor = match &item {
                Some(Item::Batch(_, next)) => Successor {
                    offset: Some(next.header.base_offset),
                    epoch: Some(next.header.leader_epoch),
                },
                Some(Item::Damage(_)) | None => Successor {
                    offset: next.filter(|_| item.is_none()),
                    epoch: None,
                },
            };
            match current {
                Item::Batch(_, batch) if Some(batch.header.base_offset) < covered_end => {}
                Item::Batch(position, batch) if count_records(&batch).is_ok() => {
                    self.add_batch(path, position, &batch, successor)?;
                }
                Item::Batch(..) | Item::Damage(_) => self.walker.skip_damage(),
            }
        }
        let new = self.active();
        if let [Chunk::File(source, range)] = &new.chunks[..]
            && (source.as_path(), new.base, range) == (path, base, &(0..segment.length))
        {
            new.same_as = Some(path.to_owned());
        }
        Ok(())
    }

    fn add_batch(
        &mut self,
        path: &Path,
        position: u64,
        batch: &BatchView,
        successor: Successor,
    ) -> io::Result<()> {
        let mut header = batch.header;
        let base = (self.walker).correct_offset(&header, successor.offset, self.gap_limit);
        let Some(base) = base else {
            self.walker.skip_damage();
            return Ok(());
        };
        header.base_offset = base;
        if header.next_offset() > self.truncated_at {
            return Ok(());
        }
        // A compressed v0 or v1 message has the offset of its last record.
        if !batch.is_message() || self.walker.follows_damage() {
            self.advance_to(base)?;
        }
        if !batch.is_message() {
            header.leader_epoch = self.walker.correct_epoch(&header, successor.epoch);
        }
        let mut range = position..position + batch.bytes.len() as u64;
        self.note_batch(&header);
        self.walker.accept_epoch(&header);
        if header != batch.header {
            self.plan.corrected += 1;
            let prefix = batch::prefix(base, header.length, header.leader_epoch);
            let prefix = Chunk::Bytes(Bytes::copy_from_slice(&prefix));
            self.active().chunks.push(prefix);
            range.start += PREFIX_LEN as u64;
        }
        let chunks = &mut self.active().chunks;
        match chunks.last_mut() {
            Some(Chunk::File(source, last)) if last.end == range.start && source == path => {
                last.end = range.end;
            }
            _ => chunks.push(Chunk::File(path.to_owned(), range)),
        }
        Ok(())
    }

    /// Continues the log up to `target` with the journal's batches, and fills what they lack.
    fn advance_to(&mut self, target: Offset) -> io::Result<()> {
        if target <= self.gap_limit && !self.walker.follows_damage() {
            self.walker.skip_compacted(target);
        }
        let journal = self.journal.into_iter();
        let range = self.walker.end().max(self.cleaned).min(target)..target;
        for (base, batch) in journal.flat_map(|batches| batches.range(range.clone())) {
            let header = &batch.header;
            let is_in_order =
                *base >= self.walker.end() && header.leader_epoch >= self.walker.last_epoch();
            if is_in_order && header.next_offset() <= target {
                self.fill(*base)?;
                self.note_batch(header);
                self.walker.accept_epoch(header);
                self.active().chunks.push(Chunk::Bytes(batch.bytes.clone()));
                self.plan.journal_records += u64::from(header.count.unsigned_abs());
            }
        }
        self.fill(target)
    }

    /// Appends empty batches for the lost offsets up to `target`.
    fn fill(&mut self, target: Offset) -> io::Result<()> {
        let start = self.walker.end();
        if target.0.saturating_sub(start.0) > HOLE_MAX {
            return Err(io::Error::other(format!(
                "it ends at offset {start}, but a checkpoint or a file name has the implausible offset {target}. Correct that first"
            )));
        }
        let lost = start.max(self.log_start)..target;
        match self.plan.lost.last_mut() {
            _ if lost.is_empty() => {}
            Some(last) if last.end == lost.start => last.end = lost.end,
            _ => self.plan.lost.push(lost),
        }
        while self.walker.end() < target {
            let (base, previous) = (self.walker.end(), self.plan.epochs.latest());
            let mut header = BatchHeader {
                base_offset: base,
                length: 0,
                leader_epoch: previous.unwrap_or(LeaderEpoch(0)),
                crc: 0,
                attributes: 0,
                last_offset_delta: i32::try_from(target.0 - base.0 - 1).unwrap_or(i32::MAX),
                base_timestamp: self.last_timestamp,
                max_timestamp: self.last_timestamp,
                producer_id: ProducerId(-1),
                producer_epoch: -1,
                base_sequence: NO_SEQUENCE,
                count: 0,
            };
            let empty = batch::header_and_body(&mut header, &[]);
            self.note_batch(&header);
            self.active().chunks.push(Chunk::Bytes(empty));
        }
        Ok(())
    }

    /// Accounts for the next batch, whose bytes the caller then adds to the active segment.
    fn note_batch(&mut self, header: &BatchHeader) {
        let (size, active) = (header.size() as u64, self.active());
        // An intact file is kept as it is, so that it need not be copied.
        if active.same_as.is_some()
            || active.len + size > SEGMENT_BYTES_MAX
            || relative(active.base, header.last_offset()).is_none()
        {
            self.begin_segment(header.base_offset);
        }
        let position = self.active().len;
        self.active().len += size;
        self.walker.accept_offsets(position, header);
        self.walker.raise_epoch(header.leader_epoch);
        self.last_timestamp = header.max_timestamp;
        let plan = &mut self.plan;
        plan.epochs.assign(header.leader_epoch, header.base_offset);
        plan.has_transactions |= header.is_transactional();
        if !header.is_control() {
            plan.records += u64::from(header.count.unsigned_abs());
        }
    }

    fn begin_segment(&mut self, base: Offset) {
        let segments = &mut self.plan.segments;
        segments.pop_if(|last| last.base == base);
        segments.push(NewSegment {
            base,
            chunks: Vec::new(),
            len: 0,
            same_as: None,
        });
    }

    fn active(&mut self) -> &mut NewSegment {
        let last = self.plan.segments.last_mut();
        last.expect("a plan starts with a segment")
    }
}
