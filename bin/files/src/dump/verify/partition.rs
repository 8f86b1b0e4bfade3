//! Checks one partition: its small files, then every batch of every segment.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use bytes::Bytes;
use trialog_base::work::ValidBatch;
use trialog_log::format::checkpoint::{
    LEADER_EPOCHS, PARTITION_METADATA, decode_epochs, decode_partition_metadata,
};
use trialog_log::format::gaps;
use trialog_log::format::journal_summary::JournaledLog;
use trialog_log::format::names::{
    LOG, OFFSET_INDEX, PRODUCER_SNAPSHOT, TIME_INDEX, parse_topic_marker,
};
use trialog_log::format::truncation::{self, TruncationFile};
use trialog_log::verdict::{JournalEvidence, Proof, Verdict};
use trialog_log::{Epochs, decode_producer_snapshot};
use trialog_quorum::{QuorumState, state_file};
use trialog_wire::ids::{Offset, ProducerId};
use trialog_wire::wire::batch::BatchView;

use super::findings::Findings;
use super::indexes::{Abort, Indexes};
use super::report::{Kind, Report};
use super::sequence::Sequence;
use super::snapshot;
use crate::dump::decode::Decoder;
use crate::dump::evidence::LogEvidence;
use crate::dump::files::{self, Listing};
use crate::dump::log_dir::LogDir;
use crate::dump::node;
use crate::dump::segment::{Item, Segment, count_records};

/// `dir` is the log directory that serves the partition, if there is one. `dirs` are all known
/// log directories of its node.
pub fn verify(log: &Listing, dir: Option<&LogDir>, dirs: &[LogDir], report: &mut Report<'_>) {
    report.partitions += 1;
    let bases = log.offsets(LOG);
    let is_metadata = Decoder::of_directory(&log.path) == Decoder::Metadata;
    if is_metadata {
        metadata_files(log, &bases, dir.is_some(), report);
    } else if dir.is_some() {
        topic_id(log, &bases, report);
    }
    if let Some(cause) = dir.and_then(|dir| node::lost_journal(log, dir, dirs)) {
        let message = format!("it may lack acknowledged records, because {cause}");
        report.fault(Kind::Corruption, &log.path, 0, &message);
    }
    small_file(log, gaps::FILE, Kind::Checkpoint, report, gaps::decode);
    small_file(
        log,
        truncation::FILE,
        Kind::Corruption,
        report,
        TruncationFile::decode,
    );
    let journaled = dir
        .and_then(|dir| dir.journaled(&log.path))
        .unwrap_or_default();
    let journal = JournalEvidence::from(&journaled);
    let findings = Findings::new(log, LogEvidence::read(log, dir, journal));
    if findings.is_truncating() || findings.is_swapping {
        report.note(
            &log.path,
            "a truncation or compaction was interrupted, and the next start completes it",
        );
    }
    for (mismatch, verdict) in &findings.evidence.mismatches {
        let path = log.file(mismatch.marker.base, LOG);
        if *verdict == Verdict::Hole && mismatch.next_base.as_ref() == bases.first() {
            report.note(&path, "the oldest segment was removed by hand. Its records count as deleted, unless another replica has them");
        } else {
            report.fault(
                Kind::Corruption,
                &path,
                0,
                &format!("the segment {mismatch}"),
            );
        }
    }
    for offset in log.offsets(PRODUCER_SNAPSHOT) {
        if findings.trusts_indexes(Some(offset)) {
            let path = log.file(offset, PRODUCER_SNAPSHOT);
            small_file(
                log,
                files::name(&path),
                Kind::Index,
                report,
                decode_producer_snapshot,
            );
        }
    }
    let epochs = small_file(log, LEADER_EPOCHS, Kind::Checkpoint, report, |content| {
        let entries = decode_epochs(&content)?;
        let is_ordered = entries.is_sorted_by(|one, next| one.0 < next.0 && one.1 <= next.1);
        is_ordered.then(|| Epochs::from_entries(entries))
    });
    let mut scan = Scan {
        log,
        findings: &findings,
        journaled,
        sequence: Sequence::new(&findings, epochs.unwrap_or_default()),
        open_transactions: BTreeSet::new(),
    };
    for (index, base) in bases.iter().enumerate() {
        scan.segment(*base, bases.get(index + 1).copied(), report);
    }
    scan.check_end(bases.last().copied(), report);
    if let Some((other, end)) = dir.and_then(|dir| node::journaled_elsewhere(&log.path, dir, dirs))
        && scan.sequence.walker.end() < end
    {
        let message = format!(
            "it was moved after a crash, and its newest records are in the journal of {}",
            other.display()
        );
        report.fault(Kind::Corruption, &log.path, 0, &message);
    }
}

struct Scan<'a> {
    log: &'a Listing,
    findings: &'a Findings,
    journaled: JournaledLog,
    sequence: Sequence<'a>,
    /// The producers with transactional records after their last marker.
    open_transactions: BTreeSet<ProducerId>,
}

impl Scan<'_> {
    fn segment(&mut self, base: Offset, next_base: Option<Offset>, report: &mut Report<'_>) {
        let path = self.log.file(base, LOG);
        if let Some((kind, message)) = self.sequence.start_segment(base) {
            report.fault(kind, &path, 0, &message);
            self.open_transactions.clear();
        }
        let mut segment = match Segment::open(&path) {
            Ok(segment) => segment.with_journal(&self.journaled, base),
            Err(error) => {
                self.skip_damage();
                return report.unreadable(&path, 0, &error);
            }
        };
        report.segments += 1;
        report.bytes = report.bytes.saturating_add(segment.length);
        // The segment that ends at the recovery point may have rolled without being sealed.
        let beyond = next_base.map(|next| Offset(next.0.saturating_add(1)));
        // After an unclean stop, as after `trialog recover`, a start builds indexes that are missing.
        let is_unindexed = !self.findings.evidence.records.is_clean()
            && [OFFSET_INDEX, TIME_INDEX]
                .iter()
                .all(|suffix| !self.log.file(base, suffix).exists());
        let is_trusted = self.findings.trusts_indexes(beyond) && !is_unindexed;
        report.unchecked_indexes += usize::from(segment.length > 0 && !is_trusted);
        // Dropped at the first fault of the segment, which the indexes would only repeat.
        let mut indexes = (segment.length > 0 && is_trusted).then(|| Indexes::open(self.log, base));
        loop {
            match segment.next_item() {
                Ok(None) => break,
                Ok(Some(Item::Batch(position, batch))) => {
                    let abort = self.track_transactions(&batch);
                    if !self.batch(&path, position, &batch, report) {
                        indexes = None;
                    } else if let Some(indexes) = &mut indexes {
                        indexes.batch(position, &batch.header, abort);
                    }
                }
                Ok(Some(Item::Damage(damage))) => {
                    let (offset, length) = (self.sequence.walker.end(), damage.length);
                    let is_incomplete_end = damage.is_incomplete_end && next_base.is_none();
                    let (kind, reason) = self.findings.invalid(base, offset, is_incomplete_end);
                    let message = format!(
                        "{} (offset {offset}, {length} bytes). {reason}",
                        damage.cause
                    );
                    report.fault(kind, &path, damage.position, &message);
                    self.skip_damage();
                    indexes = None;
                }
                Err(error) => {
                    self.skip_damage();
                    return report.unreadable(&path, segment.position, &error);
                }
            }
        }
        // A segment that was truncated at a batch boundary is reported as missing offsets.
        let end = self.sequence.walker.end();
        let is_short = match next_base {
            Some(next) => {
                end < next && matches!(self.findings.gap(next), Some((Kind::Corruption, _)))
            }
            None => self.findings.evidence.records.disproves_end(end).is_some(),
        };
        if let Some(indexes) = indexes.filter(|_| !is_short) {
            indexes.finish(next_base.is_none(), report);
        }
    }

    /// Returns false if the batch has a wrong offset.
    fn batch(
        &mut self,
        path: &Path,
        position: u64,
        batch: &BatchView,
        report: &mut Report<'_>,
    ) -> bool {
        let header = &batch.header;
        if let Some((kind, message)) = self.sequence.offsets(position, header) {
            report.fault(kind, path, position, &message);
            return false;
        }
        if let Some((kind, message)) = self.sequence.epoch(header) {
            report.fault(kind, path, position, &message);
        }
        match count_records(batch) {
            Ok(count) => report.records += count,
            Err(cause) => {
                let message = format!(
                    "the batch at offset {} has a valid checksum, but {cause}",
                    header.base_offset
                );
                report.fault(Kind::Corruption, path, position, &message);
            }
        }
        true
    }

    fn track_transactions(&mut self, batch: &BatchView) -> Option<Abort> {
        let header = &batch.header;
        if !header.is_transactional() {
            return None;
        }
        if !header.is_control() {
            if header.count > 0 && header.last_offset() >= self.findings.evidence.gaps.log_start {
                self.open_transactions.insert(header.producer_id);
            }
            return None;
        }
        let has_records = self.open_transactions.remove(&header.producer_id);
        let marker = ValidBatch::trusted(&batch.bytes)?.marker?;
        (!marker.commit).then_some(if has_records {
            Abort::WithRecords
        } else {
            Abort::Empty
        })
    }

    /// The damaged bytes may have held any records and markers.
    fn skip_damage(&mut self) {
        self.sequence.walker.skip_damage();
        self.open_transactions.clear();
    }

    fn check_end(&self, last: Option<Offset>, report: &mut Report<'_>) {
        let (end, findings) = (self.sequence.walker.end(), self.findings);
        if self.sequence.walker.follows_damage() || findings.is_truncating() {
            return;
        }
        let (records, log_start) = (&findings.evidence.records, findings.evidence.gaps.log_start);
        let proof = if last.is_some() || findings.is_swapping {
            records.disproves_end(end)
        } else {
            let snapshot = self.log.last_producer_snapshot().unwrap_or_default();
            records.disproves_no_segments(log_start, snapshot)
        };
        let cause = match proof.or((end < log_start).then_some(Proof::LogStart(log_start))) {
            None => return,
            Some(Proof::Synced(synced) | Proof::Journaled(synced)) => format!(
                "it was synced up to offset {}",
                synced.max(records.proven_end())
            ),
            Some(proof) => proof.to_string(),
        };
        let path = last.map_or_else(|| self.log.path.clone(), |base| self.log.file(base, LOG));
        let length = last.map_or(0, |_| file_length(&path));
        let message = format!("the log ends at offset {end}, but {cause}");
        report.fault(Kind::Corruption, &path, length, &message);
    }
}

fn metadata_files(log: &Listing, bases: &[Offset], is_served: bool, report: &mut Report<'_>) {
    let snapshots = log.snapshots();
    for id in &snapshots {
        snapshot::verify(&log.path.join(id.file_name()), report);
    }
    let covered = snapshots.last().map_or(Offset(0), |id| id.end);
    if let Some(first) = bases.first().filter(|first| is_served && **first > covered) {
        let message =
            format!("no snapshot holds the metadata from offset {covered} up to this segment");
        report.fault(Kind::Corruption, &log.file(*first, LOG), 0, &message);
    }
    small_file(
        log,
        state_file::FILE_NAME,
        Kind::Checkpoint,
        report,
        |content| QuorumState::parse(str::from_utf8(&content).ok()?).ok(),
    );
}

fn topic_id(log: &Listing, bases: &[Offset], report: &mut Report<'_>) {
    // A crash may interrupt the creation of a log, which is then still empty.
    let is_empty = |base: &Offset| *base == Offset(0) && file_length(&log.file(*base, LOG)) == 0;
    if bases.iter().all(is_empty) {
        return;
    }
    if !log.names.contains(PARTITION_METADATA) {
        report.fault(
            Kind::Corruption,
            &log.path.join(PARTITION_METADATA),
            0,
            "the file is missing",
        );
    }
    let decode = |content: Bytes| decode_partition_metadata(&content);
    let topic_id = small_file(log, PARTITION_METADATA, Kind::Corruption, report, decode);
    let marked = log.names.iter().find_map(|name| parse_topic_marker(name));
    if let Some((topic_id, marked)) = topic_id.zip(marked).filter(|ids| ids.0 != ids.1) {
        let message = format!("the topic id is {topic_id}, but the log was created for {marked}");
        report.fault(
            Kind::Corruption,
            &log.path.join(PARTITION_METADATA),
            0,
            &message,
        );
    }
}

/// Decodes a file if it exists. If that fails, reports a fault of `kind`.
fn small_file<T>(
    log: &Listing,
    name: &str,
    kind: Kind,
    report: &mut Report<'_>,
    decode: impl FnOnce(Bytes) -> Option<T>,
) -> Option<T> {
    let path = log.path.join(log.names.get(name)?);
    let content = files::read(&path).inspect_err(|error| report.unreadable(&path, 0, error));
    let decoded = decode(content.ok()?);
    if decoded.is_none() {
        report.fault(
            kind,
            &path,
            0,
            "the file is malformed, or its checksum is wrong",
        );
    }
    decoded
}

fn file_length(path: &Path) -> u64 {
    fs::metadata(path).map_or(0, |metadata| metadata.len())
}
