//! The first part of recovery: lists the directory, and reads every file but the segments and their indexes.

use std::collections::VecDeque;

use bytes::Bytes;
use trialog_base::decision;
use trialog_base::event::Level;
use trialog_base::io::{Cx, DiskDone, Entry, Name};
use trialog_base::mutate;
use trialog_wire::ids::{Offset, Uuid};

use super::lengths::Lengths;
use super::listing::Listing;
use super::swap::InterruptedSwap;
use crate::disk::{FileUse, Io, LogOp, LogPlan, Signal};
use crate::format::checkpoint::{
    CheckpointKind, LEADER_EPOCHS, PARTITION_METADATA, decode_partition_metadata,
};
use crate::format::checksum_marker::ChecksumMarker;
use crate::format::index::EntryCounts;
use crate::format::journal_check::REMEDY;
use crate::format::names::{PRODUCER_SNAPSHOT, TRANSACTION_INDEX, file_name, name};
use crate::format::truncation::{self, TruncationFile};
use crate::format::{compacted, gaps, recovery_snapshot};
use crate::instrumentation::Mutant;
use crate::partition::contents::Contents;
use crate::partition::producers::Producers;
use crate::verdict::{Evidence, GapEvidence};

#[derive(Clone, Debug, Default)]
pub(super) struct Loader {
    entries: Vec<Entry>,
    /// The small files that have not been read yet.
    small_files: Vec<&'static str>,
    /// From `partition.metadata`.
    topic_id: Option<Uuid>,
    /// Segments whose transaction index has not been read yet.
    transaction_indexes: VecDeque<Offset>,
    /// The first segment with an unusable transaction index. Producer state is replayed from there, to rebuild it.
    replay_from: Option<Offset>,
    /// A producer snapshot is corrupt, or Trialog created the log and has written one at each stop.
    expects_snapshot: bool,
    tried_recovery_snapshot: bool,
    /// The entries in the index files of the active segment.
    pub(super) active_entries: EntryCounts,
    pub(super) lengths: Lengths,
    /// While this is in progress, it gets all results. The directory is then listed again.
    pub(super) swap: Option<InterruptedSwap>,
}

/// Reads a file of the log for recovery.
fn read_file(cx: &mut Cx<'_>, io: &mut Io, data: &Contents, file: Name) {
    io.read_file(
        cx,
        data.folder(),
        file.clone(),
        FileUse::Recovery(data.id(), file),
    );
}

impl Loader {
    /// The directory was opened, or a page of it was listed.
    pub(super) fn on_disk(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &mut Contents,
        evidence: &Evidence,
        done: DiskDone,
    ) {
        let mut after = None;
        if let DiskDone::Listed { entries, more } = done {
            after = entries
                .last()
                .filter(|_| more)
                .map(|entry| entry.name.clone());
            self.entries.extend(entries);
            if after.is_none() {
                let entries = std::mem::take(&mut self.entries);
                if entries.iter().any(|entry| entry.is_on_other_device) {
                    io.ops.unchanged.on_link_found(cx.mutants, data.id());
                }
                self.swap = InterruptedSwap::start(cx, io, data, &entries);
                if self.swap.is_none() {
                    let listing = Listing::new(&entries, cx.now.wall);
                    self.apply_listing(cx, io, data, evidence, listing);
                }
                return;
            }
        }
        io.ops
            .issue_for_log(cx, data.id(), LogOp::Recovery, data.folder().list(after));
    }

    fn apply_listing(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &mut Contents,
        evidence: &Evidence,
        listing: Listing,
    ) {
        let (dir, markers) = (data.folder().dir, listing.journal_markers);
        io.signal(Signal::Listed(dir, data.id(), markers));
        // The marker names the topic even if `partition.metadata` is unreadable.
        data.identity.topic_id = listing.topic_marker.unwrap_or(data.identity.topic_id);
        data.has_topic_marker = listing.topic_marker.is_some();
        data.tail_file = listing.tail_file;
        self.lengths = Lengths::new(listing.length_markers, listing.orphan_indexes);
        // As in Kafka, a segment without its offset index may have lost its transaction index too.
        self.replay_from = listing.first_unindexed;
        data.segments = listing.segments;
        data.segments.shrink_to_fit();
        self.expects_snapshot = listing.topic_marker.is_some() && data.size_bytes() > 0;
        data.recovery_snapshot_len = listing.recovery_snapshot_len;
        if evidence.is_clean() && listing.is_snapshot_current {
            let active = data.active();
            active.snapshot_size = active.size;
        }
        self.active_entries = listing.active_entries;
        data.snapshots = listing.producer_snapshots;
        data.metadata_snapshots = listing.metadata_snapshots;
        self.transaction_indexes = data
            .segments
            .iter()
            .filter(|segment| segment.has_aborted)
            .map(|segment| segment.base)
            .collect();
        self.small_files = vec![PARTITION_METADATA, LEADER_EPOCHS];
        self.small_files.extend(listing.optional_files);
        if !listing.unlink.is_empty() {
            decision!(
                cx.out,
                data.identity.subject(),
                "deletes leftover files",
                "no segment needs them",
                files = Vec::from_iter(listing.unlink.iter().map(Name::as_str))
            );
        }
        let unlink = data.folder().unlink_all(listing.unlink);
        // A killed process may have deleted a segment without syncing the directory. It must not come back without its other files.
        let sync = match unlink.is_empty() || evidence.is_clean() {
            true => Vec::new(),
            false => data.folder().sync(cx.mutants),
        };
        data.run(cx, io, [sync, unlink], LogPlan::LeftoversRemoved);
    }

    pub(super) fn read_small_files(&self, cx: &mut Cx<'_>, io: &mut Io, data: &Contents) {
        for file in &self.small_files {
            read_file(cx, io, data, name(*file));
        }
    }

    pub(super) fn on_small_file(
        &mut self,
        io: &mut Io,
        data: &mut Contents,
        evidence: &mut Evidence,
        file: &str,
        content: Option<Bytes>,
    ) -> Result<(), String> {
        match (file, content) {
            (PARTITION_METADATA, Some(content)) => {
                self.topic_id = decode_partition_metadata(&content)
            }
            (LEADER_EPOCHS, Some(content)) => {
                data.epochs.load(&content);
                if data
                    .checkpointed
                    .get(CheckpointKind::StartOffsets)
                    .is_none()
                {
                    data.epochs.note_start_lost();
                }
            }
            (gaps::FILE, Some(content)) => data.gaps.limit = GapEvidence::recorded_in(content),
            (compacted::FILE, Some(content)) => {
                let results = compacted::PassResults::decode(&content).unwrap_or_default();
                data.compacted_end = results.compacted_end;
                data.corruption.suspect(results.corrupt);
            }
            (truncation::FILE, Some(content)) => {
                let recorded = TruncationFile::decode(content).ok_or_else(|| format!(
                    "{}/{file} is damaged, so a pending truncation cannot be completed. {REMEDY}",
                    data.identity.path(io)
                ))?;
                data.offsets.truncations = recorded.truncations;
                evidence.add_truncation_file(recorded);
            }
            _ => {}
        }
        self.small_files.retain(|pending| *pending != file);
        if self.small_files.is_empty() {
            evidence.add_last_snapshot(data.last_snapshot());
            io.signal(self.identify(io, data)?);
        }
        Ok(())
    }

    fn identify(&self, io: &Io, data: &Contents) -> Result<Signal, String> {
        // No checksum covers the id, so it must agree with the topic marker, if there is one.
        let marker = data.identity.topic_id;
        match self
            .topic_id
            .filter(|id| marker == Uuid::ZERO || marker == *id)
        {
            _ if data.identity.is_metadata() => {
                Ok(Signal::Identified(data.id(), Uuid::METADATA_TOPIC))
            }
            Some(topic_id) => Ok(Signal::Identified(data.id(), topic_id)),
            None if data
                .segments
                .iter()
                .all(|segment| segment.base == Offset(0) && segment.size == 0) =>
            {
                Ok(Signal::NeverCreated(data.id()))
            }
            None => Err(format!(
                "{}/partition.metadata is missing or damaged, so the topic of the log is unknown. {REMEDY}",
                data.identity.path(io)
            )),
        }
    }

    /// Reads the next transaction index, or else the next usable snapshot. When there is nothing left to read, returns the
    /// offset from which batches must be replayed into the producer state.
    pub(super) fn load_producers(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &mut Contents,
        evidence: &Evidence,
    ) -> Option<Offset> {
        if let Some(base) = self.transaction_indexes.pop_front() {
            read_file(cx, io, data, file_name(base, TRANSACTION_INDEX));
            return None;
        }
        // Without its epochs, a log cannot say where another one diverges from it.
        let lacks_epochs =
            data.epochs.latest().is_none() && data.segments.iter().any(|segment| segment.size > 0);
        mutate!(cx.mutants, Mutant::OpenWithoutEpochs => let lacks_epochs = false);
        if lacks_epochs {
            self.tried_recovery_snapshot = true;
            for segment in &mut data.segments {
                segment.sealed = false;
            }
        }
        if data.recovery_snapshot_len.is_some()
            && !evidence.is_clean()
            && !self.tried_recovery_snapshot
        {
            self.tried_recovery_snapshot = true;
            read_file(cx, io, data, name(recovery_snapshot::FILE));
            return None;
        }
        let mut limit = self.replay_from.unwrap_or(Offset(i64::MAX));
        if !evidence.is_clean() {
            let first = data
                .segments
                .get(data.first_to_recover(evidence.recovery_point(), cx.mutants));
            limit = limit.min(first.map_or(Offset(0), |segment| segment.base));
        }
        if let Some(offset) = data.snapshots.range(..=limit).next_back() {
            read_file(cx, io, data, file_name(*offset, PRODUCER_SNAPSHOT));
            return None;
        }
        // In a log of Kafka, a clean shutdown without a snapshot means that there were no producers.
        let is_intact = evidence.is_clean() && self.replay_from.is_none();
        let has_no_producers = is_intact && !self.expects_snapshot;
        mutate!(cx.mutants, Mutant::ForgetProducersOfLostSnapshot
            => let has_no_producers = is_intact);
        if has_no_producers {
            decision!(
                cx.out,
                data.identity.subject(),
                "skips the replay of its producer state",
                "a clean shutdown without a snapshot means that it has no producers",
                expects_snapshot = self.expects_snapshot
            );
            return Some(Offset(i64::MAX));
        }
        // Kafka skips the batches below the log start, and would append a late retry of one again.
        mutate!(cx.mutants, Mutant::ForgetProducersBelowStart if data.offsets.start != Offset(0)
            => return Some(data.offsets.start));
        Some(Offset(0))
    }

    pub(super) fn on_transaction_index(
        &mut self,
        cx: &mut Cx<'_>,
        io: &Io,
        data: &mut Contents,
        evidence: &Evidence,
        base: Offset,
        content: Option<Bytes>,
    ) {
        let end = data.next_base(base).unwrap_or(Offset(i64::MAX));
        let content =
            content.filter(|content| self.matches_marker(data, ChecksumMarker::of(base, content)));
        mutate!(cx.mutants, Mutant::SkipTransactionIndexAtLoad if content.is_some() => return);
        if content.is_some_and(|content| data.aborted.load(content, base, end)) {
            return;
        }
        if let Some(segment) = data.segment_mut(base) {
            segment.sealed = false;
        }
        self.replay_from = Some(self.replay_from.map_or(base, |from| from.min(base)));
        // A crash may have interrupted the write of this index.
        if !evidence.is_clean() && end >= evidence.recovery_point() {
            return;
        }
        let (path, file) = (data.identity.path(io), file_name(base, TRANSACTION_INDEX));
        io.report(
            cx,
            Level::Warn,
            format!("{path}/{file} does not match its segment or is too large, and is rebuilt from the log"),
        );
    }

    /// An index without a current marker, as Apache Kafka and earlier releases leave it, gets `found`.
    fn matches_marker(&mut self, data: &mut Contents, found: ChecksumMarker) -> bool {
        data.segment_mut(found.base).is_some_and(|segment| {
            let mut markers = segment.checksums.iter();
            let matches = markers.len() == 0 || markers.any(|marker| marker.crc == found.crc);
            if matches && !segment.checksums.contains(&found) {
                segment.checksums.push(found);
                self.lengths.add_missing_checksum(found);
            }
            matches
        })
    }

    /// Returns false, and removes the file, if the snapshot is unusable.
    pub(super) fn on_snapshot(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &mut Contents,
        offset: Offset,
        content: Option<Bytes>,
    ) -> bool {
        if let Some(producers) = content.and_then(Producers::decode) {
            decision!(
                cx.out,
                data.identity.subject(),
                "skips the replay of earlier producer state",
                "a producer snapshot covers it",
                snapshot_offset = offset,
                producers = producers.len()
            );
            data.producers = producers;
            return true;
        }
        data.snapshots.remove(&offset);
        self.expects_snapshot = true;
        let (path, file) = (data.identity.path(io), file_name(offset, PRODUCER_SNAPSHOT));
        let message = format!(
            "producer snapshot {path}/{file} is damaged or too large: rebuilding producer state from an earlier snapshot and the log"
        );
        io.report(cx, Level::Warn, message);
        io.ops.unchanged.take(data.id());
        io.ops.detach(cx, data.folder().unlink(file).op);
        false
    }
}
