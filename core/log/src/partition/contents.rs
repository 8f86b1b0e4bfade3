//! The contents of a log: its segments, and the state that is derived from their batches.

use std::collections::{BTreeSet, VecDeque};
use std::ops::{Range, RangeBounds};

use bytes::Bytes;
use trialog_base::decision;
use trialog_base::decision::Subject;
use trialog_base::event::Level;
use trialog_base::io::{Cx, Name};
use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_wire::batch::BatchHeader;
use trialog_wire::ids::{FileId, LogId, Offset, PartitionIndex, Uuid};

use super::arrival_samples::ArrivalSamples;
use super::checkpointed::Checkpointed;
use super::corruption::Corruption;
use super::epoch_cache::EpochCache;
use super::gaps::Gaps;
use super::holes::{Cause, Holes};
use super::offsets::Offsets;
use super::producers::Producers;
use super::segment::Segment;
use super::tail::Tail;
use super::tier::{RestorePoint, Tier};
use crate::config::LogConfig;
use crate::disk::{Folder, Io, LogPlan, Purpose, Stage, Step, files};
use crate::format::LogKey;
use crate::format::checkpoint::{CheckpointKind, LEADER_EPOCHS};
use crate::format::checksum_marker::ChecksumMarker;
use crate::format::compacted::PassResults;
use crate::format::gaps;
use crate::format::index::{EntryCounts, SegmentIndex};
use crate::format::length_marker::LengthMarker;
use crate::format::names::METADATA_TOPIC;
use crate::format::transaction_index::AbortedTransactions;
use crate::format::truncation::{self, Target, TruncationFile};
use crate::instrumentation::{Mark, Mutant};
use crate::types::{Read, ReadError, Role};
use crate::verdict::{GapEvidence, Verdict, lies_within};

/// Which partition a log holds, and where.
#[derive(Clone, Debug)]
pub struct Identity {
    pub id: LogId,
    pub topic: String,
    /// Zero until recovery has read it.
    pub topic_id: Uuid,
    pub partition: PartitionIndex,
    pub folder: Folder,
}

impl Identity {
    /// The subject of a decision about the entire log.
    pub fn subject(&self) -> Subject {
        Subject::partition(&self.topic, self.partition)
    }

    /// The subject of a decision about some of its offsets.
    pub fn records(&self, offsets: Range<Offset>) -> Subject {
        Subject::records(&self.topic, self.partition, offsets)
    }

    /// `topic-partition`, the name of the log's directory.
    pub fn name(&self) -> String {
        format!("{}-{}", self.topic, self.partition)
    }

    pub fn path(&self, io: &Io) -> String {
        format!("{}/{}", io.path(self.folder.dir), self.name())
    }

    pub fn key(&self) -> LogKey {
        (self.topic_id, self.partition)
    }

    pub fn is_metadata(&self) -> bool {
        self.topic == METADATA_TOPIC
    }
}

#[derive(Clone, Debug)]
pub struct Contents {
    pub identity: Identity,
    pub config: LogConfig,
    pub role: Role,
    pub offsets: Offsets,
    /// In ascending order. An online log has at least one, and the last is active.
    pub segments: Vec<Segment>,
    /// One roll for each of the last segments whose file does not durably exist yet, oldest first.
    pub pending_rolls: VecDeque<PendingRoll>,
    pub holes: Holes,
    pub corruption: Corruption,
    /// See [`GapEvidence::has_topic_marker`].
    pub has_topic_marker: bool,
    /// The last file with records that this replica has set aside.
    pub tail_file: Option<Name>,
    pub tail: Tail,
    pub epochs: EpochCache,
    pub producers: Producers,
    pub arrival_samples: ArrivalSamples,
    pub aborted: AbortedTransactions,
    /// The offsets of the producer snapshots on disk.
    pub snapshots: BTreeSet<Offset>,
    /// The metadata snapshots, including incomplete ones, that were on disk at startup.
    pub metadata_snapshots: Vec<Name>,
    /// The length of `trialog-recovery`, if that file may exist.
    pub recovery_snapshot_len: Option<u64>,
    pub index_flush: Option<Box<IndexFlush>>,
    pub checkpointed: Checkpointed,
    pub gaps: Gaps,
    /// See [`crate::format::compacted`].
    pub compacted_end: Offset,
    /// Set if the log is tiered, and from startup until its configuration shows that it is not.
    pub tier: Option<Tier>,
    /// The state with which the pending full truncation ends.
    pub restore: Option<Box<RestorePoint>>,
}

/// A roll that has happened only in memory. The batches of the new segment stay there too.
#[derive(Clone, Debug)]
pub struct PendingRoll {
    /// The base of the new segment.
    pub base: Offset,
    /// The producer snapshot at that offset.
    pub producers: Bytes,
    /// The disk had no space for the file. Other changes go first until it is time to try again.
    pub awaits_space: bool,
}

/// A write of index entries that is in progress.
#[derive(Clone, Debug)]
pub struct IndexFlush {
    pub segment: Offset,
    pub entries: Range<EntryCounts>,
    /// The segment has rolled meanwhile, with this producer snapshot. Its seal writes the same files, so it waits.
    pub deferred_seal: Option<Bytes>,
}

impl Contents {
    pub fn new(identity: Identity, config: LogConfig) -> Contents {
        Contents {
            has_topic_marker: !identity.is_metadata(),
            identity,
            tier: config.tiering.map(|_| Tier::new(Offset(0), Offset(0))),
            restore: None,
            config,
            role: Role::Leader,
            offsets: Offsets::default(),
            segments: Vec::new(),
            pending_rolls: VecDeque::new(),
            holes: Holes::default(),
            corruption: Corruption::default(),
            tail_file: None,
            tail: Tail::default(),
            epochs: EpochCache::default(),
            producers: Producers::default(),
            arrival_samples: ArrivalSamples::default(),
            aborted: AbortedTransactions::default(),
            snapshots: BTreeSet::new(),
            metadata_snapshots: Vec::new(),
            recovery_snapshot_len: None,
            index_flush: None,
            checkpointed: Checkpointed::default(),
            gaps: Gaps::default(),
            compacted_end: Offset(0),
        }
    }

    pub fn id(&self) -> LogId {
        self.identity.id
    }

    pub fn folder(&self) -> Folder {
        self.identity.folder
    }

    /// Starts a plan on the log's files.
    pub fn run(
        &self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        stages: impl Into<VecDeque<Stage>>,
        plan: LogPlan,
    ) {
        io.run(cx, self.folder().dir, stages, Purpose::Log(self.id(), plan));
    }

    /// Writes the leader epochs, unless the file is up to date or being written.
    pub fn write_epochs(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        if let Some((version, content)) = self.epochs.start_write() {
            let stages = files::replace(cx, io, self.folder(), LEADER_EPOCHS, content);
            mutate!(cx.mutants, Mutant::RenameEpochsBeforeSync
                => let stages = files::without_file_syncs(&stages));
            self.run(cx, io, stages, LogPlan::EpochsSynced(version));
        }
    }

    /// Starts to raise the limit in `trialog-gaps`, unless that file is being written.
    pub fn permit_gaps(&mut self, cx: &mut Cx<'_>, io: &mut Io, limit: Offset) {
        if self.gaps.start_write() {
            let stages = files::replace(cx, io, self.folder(), gaps::FILE, gaps::encode(limit));
            self.run(cx, io, stages, LogPlan::GapsRecorded(limit));
        }
    }

    pub fn gap_evidence(&self) -> GapEvidence {
        GapEvidence {
            recorded: self.gaps.limit,
            cleaned: self.checkpointed.or_zero(CheckpointKind::CleanerOffsets),
            log_start: self.offsets.start,
            is_compacted: self.config.compact,
            has_topic_marker: self.has_topic_marker,
        }
    }

    /// Whether a read must not skip the offsets in `gap`, which no batch has.
    pub fn is_hole(&self, gap: &Range<Offset>) -> bool {
        let is_new = || {
            self.gap_evidence().classify(gap.end) == Some(Verdict::Hole)
                && !self.holes.is_accepted(gap)
        };
        !gap.is_empty() && (self.holes.overlap(gap) || is_new())
    }

    /// Whether a hole is above the log start. The oldest local segments of a tiered log count only
    /// once the object store is known to lack them.
    pub fn has_hole(&self) -> bool {
        let start = self.offsets.start;
        let remote_end = self.holes.copied_end.unwrap_or(start).min(start);
        self.holes
            .above(remote_end.max(self.log_start()))
            .next()
            .is_some()
    }

    pub fn add_hole(&mut self, cx: &mut Cx<'_>, io: &Io, offsets: Range<Offset>, cause: Cause) {
        if !self.holes.overlap(&offsets) {
            cx.out.mark(Mark::HoleFound);
            let lack = self.describe_hole(io, &offsets);
            let message = format!("{lack}. The replica is repaired if only another one has them");
            io.report(cx, Level::Warn, message);
        } else if cause == Cause::Unknown {
            return;
        }
        self.holes.insert(offsets, cause);
    }

    pub fn describe_hole(&self, io: &Io, offsets: &Range<Offset>) -> String {
        let (path, first, last) = (self.identity.path(io), offsets.start, offsets.end.0 - 1);
        format!("{path} lacks the offsets {first} to {last}, which the broker has not deleted")
    }

    /// The offsets that segment `base` has or, if it is active, may get.
    pub fn span_of(&self, base: Offset) -> Range<Offset> {
        base..self.next_base(base).unwrap_or(Offset(i64::MAX))
    }

    /// Whether segment `base` is known to have a corrupt batch, even a deleted one.
    pub fn is_damaged(&self, base: Offset) -> bool {
        self.corruption.is_found_in(self.span_of(base))
    }

    /// Segment `base` cannot be read from about `offset` on. Returns the offset within the segment,
    /// if the finding is news for the operator.
    pub fn add_corruption(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        base: Offset,
        offset: Offset,
    ) -> Option<Offset> {
        // Any batch of the segment may be lost on the disk, so no cache may vouch for it.
        self.uncache(cx, io, base..=base, self.end_of(base));
        let offset = offset.min(self.end_of(base).previous()).max(base);
        let (segment, start) = (self.span_of(base), self.offsets.start);
        (self.corruption.insert(segment, offset, start)).then_some(offset)
    }

    /// See [`LogStore::uncache_from`](crate::LogStore::uncache_from).
    pub fn uncache_from(&mut self, cx: &mut Cx<'_>, io: &mut Io, from: Offset) {
        if let Some(index) = self.segment_at(from) {
            // The whole tail goes, because a read from the disk may continue into it.
            self.uncache(cx, io, self.segments[index].base.., self.offsets.end);
        }
    }

    /// Drops the blocks of the segments with these `bases`, and the tail below `tail_end`. A batch
    /// that its segment still lacks stays in the tail.
    fn uncache(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        bases: impl RangeBounds<Offset>,
        tail_end: Offset,
    ) {
        mutate!(cx.mutants, Mutant::ServeCachedCorruptBatch => return);
        decision!(
            cx.out,
            self.identity.subject(),
            "drops cached blocks",
            "the next read must verify the disk",
            below = tail_end
        );
        io.blocks.remove_blocks(self.id(), bases);
        let end = tail_end.min(self.offsets.evictable_end());
        while self.tail.exceeds(0, end) {
            self.evict_oldest(io);
        }
    }

    /// The contents of `trialog-compacted`.
    pub fn pass_results(&self) -> PassResults {
        PassResults {
            compacted_end: self.compacted_end,
            corrupt: self.corruption.to_record(self.offsets.start),
        }
    }

    /// The offset of the last producer snapshot, or 0.
    pub fn last_snapshot(&self) -> Offset {
        self.snapshots.last().copied().unwrap_or_default()
    }

    /// The stages that replace `trialog-truncation`. Recovery replays no journal entry below `synced`.
    pub fn write_truncation_file(
        &self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        pending: Option<Target>,
        synced: Offset,
    ) -> Vec<Stage> {
        let file = TruncationFile {
            truncations: self.offsets.truncations,
            pending,
            synced,
        };
        files::replace(cx, io, self.folder(), truncation::FILE, file.encode())
    }

    pub fn active(&mut self) -> &mut Segment {
        self.segments
            .last_mut()
            .expect("an online log has an active segment")
    }

    /// The segments whose files durably exist. Only the last of them is written to.
    pub fn created_segments(&self) -> &[Segment] {
        &self.segments[..self.segments.len() - self.pending_rolls.len()]
    }

    /// The markers of the closed segments.
    pub fn length_markers(&self) -> impl Iterator<Item = LengthMarker> {
        let pairs = self.created_segments().windows(2);
        pairs.map(|pair| pair[0].length_marker())
    }

    /// The step that creates the marker of a synced segment. If the disk is full, the next recovery
    /// creates it instead.
    pub fn create_marker(&self, io: &mut Io, marker: Name) -> Step {
        let create = self.folder().create(marker, io.ops.new_file());
        create.scoped().if_exists().optional()
    }

    /// Segment `base` gets this transaction index, or none. Returns the stage that creates its marker,
    /// and the one that removes the other markers once the index is durable.
    pub fn replace_checksum(
        &mut self,
        io: &mut Io,
        base: Offset,
        index: Option<&[u8]>,
    ) -> [Stage; 2] {
        let new = index.map(|index| ChecksumMarker::of(base, index));
        let old = (self.segment_mut(base))
            .map(|segment| std::mem::replace(&mut segment.checksums, Vec::from_iter(new)));
        let outdated = old.into_iter().flatten().filter(|old| Some(*old) != new);
        [
            Vec::from_iter(new.map(|marker| self.create_marker(io, marker.name()))),
            self.folder().unlink_all(outdated.map(ChecksumMarker::name)),
        ]
    }

    pub fn is_active(&self, base: Offset) -> bool {
        self.segments
            .last()
            .is_some_and(|active| active.base == base)
    }

    /// The index of the segment that would hold `offset`.
    pub fn segment_at(&self, offset: Offset) -> Option<usize> {
        self.segments
            .partition_point(|segment| segment.base <= offset)
            .checked_sub(1)
    }

    pub fn segment(&self, base: Offset) -> Option<&Segment> {
        Some(&self.segments[self.segment_at(base)?]).filter(|segment| segment.base == base)
    }

    pub fn segment_mut(&mut self, base: Offset) -> Option<&mut Segment> {
        let index = self.segment_at(base)?;
        Some(&mut self.segments[index]).filter(|segment| segment.base == base)
    }

    /// The index of segment `base`, if only its latest entries are in memory.
    pub fn partial_index(&self, base: Offset) -> Option<&SegmentIndex> {
        let index = self.segment(base)?.index.as_ref();
        index.filter(|index| index.is_partial())
    }

    /// The first segment from `base` on that `read` does not [skip](Read::skips_empty). Moves the
    /// start of the read past the skipped segments.
    pub fn skip_empty_segments(&self, mut base: Offset, read: &mut Read) -> Offset {
        while read.skips_empty
            && self
                .segment(base)
                .is_some_and(|segment| segment.has_no_records)
            && let Some(next) = self.next_base(base).filter(|next| *next < read.below)
        {
            (base, read.from) = (next, next.max(read.from));
        }
        base
    }

    /// The base of the first segment above `offset`.
    pub fn next_base(&self, offset: Offset) -> Option<Offset> {
        let next = self.segment_at(offset).map_or(0, |index| index + 1);
        self.segments.get(next).map(|segment| segment.base)
    }

    /// The end offset of the segment with this base.
    pub fn end_of(&self, base: Offset) -> Offset {
        self.next_base(base).unwrap_or(self.offsets.end)
    }

    /// The log start offset, which may be in the object store.
    pub fn log_start(&self) -> Offset {
        self.tier.map_or(self.offsets.start, |tier| tier.start)
    }

    /// The log start offset that no restart takes back.
    ///
    /// With tiered storage, the first segment does not prove it even for a local log: the topic may
    /// be tiered by the next restart, and the log then starts at its checkpoint.
    pub fn durable_log_start(&self) -> Offset {
        if self.config.may_be_tiered && self.tier.is_none() {
            self.offsets.checkpointed_start
        } else {
            self.offsets.log_start(self.tier).offset()
        }
    }

    pub fn checkpointable_log_start(&self) -> Offset {
        self.offsets.checkpointable_start().min(self.log_start())
    }

    /// Whether only the object store has the record at `offset`.
    pub fn is_remote(&self, offset: Offset) -> bool {
        (self.log_start()..self.offsets.start).contains(&offset)
    }

    pub fn oldest_base(&self) -> Offset {
        self.segments
            .first()
            .map_or(self.offsets.start, |first| first.base)
    }

    pub fn size_bytes(&self) -> u64 {
        self.segments
            .iter()
            .map(|segment| u64::from(segment.size))
            .sum()
    }

    /// Checks the fields of a batch that its CRC does not cover: the offsets against `allowed`, and the epoch against the epoch cache.
    pub fn is_plausible(&self, header: &BatchHeader, allowed: &Range<Offset>) -> bool {
        let epoch = self.epochs.at(header.base_offset);
        let has_epoch = epoch == header.leader_epoch || epoch.0 < 0 || header.leader_epoch.0 < 0;
        has_epoch && lies_within(header, allowed)
    }

    pub fn out_of_range(&self) -> ReadError {
        let Offsets { start, end, .. } = self.offsets;
        ReadError::OutOfRange { start, end }
    }

    /// Call after a directory sync: no segment below the first one can come back.
    pub fn confirm_first_segment(&mut self) {
        if let Some(first) = self.segments.first() {
            self.offsets.on_directory_synced(first.base);
        }
    }

    /// The files that a sync up to `end` must cover. Only recovery finds more than one.
    pub fn unsynced_files(&self, end: Offset) -> Vec<FileId> {
        let unsynced = self.segments[self.segment_at(self.offsets.synced).unwrap_or(0)..].iter();
        let segments = unsynced.filter(|segment| segment.base < end);
        segments.filter_map(|segment| segment.file).collect()
    }

    pub fn open_files(&self) -> Vec<FileId> {
        let segments = self.segments.iter();
        segments.filter_map(|segment| segment.file).collect()
    }

    /// Where recovery may begin. Records and epochs below are synced, and so are the indexes and snapshots of all segments before
    /// [`first_to_recover`](Contents::first_to_recover).
    ///
    /// It never decreases: once it is checkpointed, it may be the only proof that those records were synced.
    pub fn recovery_point(&self, mutants: &mut Mutants) -> Offset {
        let synced = self.offsets.synced;
        let unsealed = self.segments.windows(2).find(|pair| !pair[0].sealed);
        let unsealed = unsealed.map_or(synced, |pair| {
            let end = pair[1].base;
            mutate!(mutants, Mutant::LowerRecoveryPoint => let end = pair[0].base);
            end
        });
        // The next recovery must find the gap again.
        let gap = self.holes.of_crash().map(|gap| gap.start);
        let limits = [Some(unsealed), self.epochs.unsynced_from(), gap];
        limits.into_iter().flatten().fold(synced, Offset::min)
    }

    /// The index of the first segment whose index files recovery cannot trust: the one with the last record below the recovery point.
    /// It may have been active at the checkpoint, and have rolled since without being sealed.
    pub fn first_to_recover(&self, recovery_point: Offset, mutants: &mut Mutants) -> usize {
        let last = recovery_point.previous();
        let index = self.segment_at(last).unwrap_or(0);
        mutate!(mutants, Mutant::TrustIndexesAtRecoveryPoint
            => let index = self.segment_at(recovery_point).unwrap_or(0));
        index
    }

    pub fn producer_snapshot(&self) -> Bytes {
        self.producers.encode().into()
    }

    pub fn last_stable_offset(&self, high_watermark: Offset) -> Offset {
        let unstable = self.producers.first_unstable(high_watermark);
        unstable.map_or(high_watermark, |first| {
            first.max(self.log_start()).min(high_watermark)
        })
    }

    /// Nodes read each metadata record once, so older batches would only fill the cache.
    pub fn trim_metadata_tail(&mut self, io: &mut Io) {
        const BATCHES_MAX: usize = 512;
        while self.identity.is_metadata()
            && self.tail.exceeds(BATCHES_MAX, self.offsets.evictable_end())
        {
            self.evict_oldest(io);
        }
    }

    pub fn allow_eviction(&mut self, io: &mut Io) {
        let (id, end) = (self.id(), self.offsets.evictable_end());
        self.tail.allow_eviction(&mut io.tails, id, end);
    }

    /// Drops the oldest batch from memory.
    pub fn evict_oldest(&mut self, io: &mut Io) {
        if let Some(batch) = self.tail.pop_oldest(&mut io.tails, self.identity.id)
            && let Some(index) = self.segment_at(batch.base)
        {
            assert!(
                batch.last < self.offsets.evictable_end(),
                "{}: evicting offset {} from memory, but the log is durable and written only to {}",
                self.identity.name(),
                batch.last,
                self.offsets.evictable_end()
            );
            self.segments[index].note_evicted(batch.max_timestamp, batch.last);
        }
        self.allow_eviction(io);
    }
}
