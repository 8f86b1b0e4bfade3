//! Snapshots of the metadata log (KIP-630): their files, when the next is due, and retention.
//!
//! A snapshot is on disk before any record that it covers is deleted. Snapshots are read and written batch by batch, so that a step stays short
//! with a large image.

use std::time::Duration;

use bytes::Bytes;
use trialog_base::decision::Subject;
use trialog_base::io::Cx;
use trialog_base::time::Instant;
use trialog_base::trigger::Trigger;
use trialog_base::{decision, invariant, mutate};
use trialog_log::ReadId;
use trialog_wire::MetadataRecord;
use trialog_wire::ids::{LeaderEpoch, LogId, Offset};

use super::checkpoint::{CheckpointReader, CheckpointWriter, Head, SnapshotId};
use super::local_log::LocalLog;
use super::membership::Membership;
use super::{Batch, MetadataLog, Phase, Quorum, QuorumConfig};
use crate::instrumentation::Mutant;

/// The number of snapshots to keep: the newest, and one for a manual fallback.
const KEPT: usize = 2;

/// The snapshots on disk, and those being read or written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Snapshots {
    /// On disk, oldest first.
    taken: Vec<Taken>,
    reading: Option<(SnapshotId, Box<CheckpointReader>)>,
    writing: Option<Writing>,
    /// The bytes appended to the log since the newest snapshot.
    bytes_since: u64,
    /// When the newest snapshot was taken, or this incarnation started.
    taken_at: Option<Instant>,
    /// The timestamp of the last committed record, in ms.
    last_timestamp: i64,
    /// The epoch of the last committed record, and its timestamp in ms.
    last_leader: (LeaderEpoch, i64),
    /// The last timestamp of the epoch before that.
    previous_leader_ms: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Taken {
    id: SnapshotId,
    /// An upper bound for the timestamp of its last record, in ms.
    last_timestamp: i64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Writing {
    /// The snapshot is being encoded batch by batch.
    Encoding(SnapshotId, Box<CheckpointWriter>),
    /// The snapshot is being written to disk.
    Storing(SnapshotId, ReadId),
}

/// A part of the snapshot that is being read.
pub(super) enum Chunk {
    Records(Vec<MetadataRecord>),
    /// All records have been returned.
    End(Head),
}

impl Snapshots {
    /// The newest on disk.
    pub fn newest(&self) -> Option<SnapshotId> {
        self.taken.last().map(|taken| taken.id)
    }

    /// The oldest that a log with this `start` continues. A power loss can bring back an older one.
    pub fn oldest_from(&self, start: Offset) -> Option<SnapshotId> {
        self.taken
            .iter()
            .map(|taken| taken.id)
            .find(|id| id.end >= start)
    }

    /// The oldest on disk.
    pub fn oldest(&self) -> Option<SnapshotId> {
        self.taken.first().map(|taken| taken.id)
    }

    /// The epoch of the last record below `end` that some snapshot on disk holds; 0 if none does.
    pub fn epoch_before(&self, end: Offset) -> LeaderEpoch {
        let held = self.taken.iter().filter(|taken| taken.id.end <= end);
        let last = held.map(|taken| taken.id.epoch).max();
        last.unwrap_or(LeaderEpoch(0))
    }

    pub fn has(&self, id: SnapshotId) -> bool {
        self.taken.iter().any(|taken| taken.id == id)
    }

    pub fn note_bytes(&mut self, bytes: usize) {
        self.bytes_since = self.bytes_since.saturating_add(bytes as u64);
    }

    pub fn on_applied(&mut self, batch: &Batch) {
        self.last_timestamp = batch.timestamp;
        self.note_timestamp(batch.epoch, batch.timestamp);
    }

    pub fn note_timestamp(&mut self, epoch: LeaderEpoch, ms: i64) {
        let (previous_epoch, previous_ms) = std::mem::replace(&mut self.last_leader, (epoch, ms));
        if previous_epoch != epoch {
            self.previous_leader_ms = previous_ms;
        }
    }

    pub fn latest_timestamp_ms(&self) -> i64 {
        self.last_leader.1.max(self.previous_leader_ms)
    }

    fn due_at(&self, config: &QuorumConfig) -> Option<Instant> {
        if self.writing.is_some() || self.bytes_since == 0 {
            return None;
        }
        if self.bytes_since >= config.snapshot_bytes {
            return Some(Instant(0));
        }
        let interval = Duration::from_millis(config.snapshot_interval_ms);
        self.taken_at
            .filter(|_| !interval.is_zero())
            .map(|at| at + interval)
    }

    fn begin(
        &mut self,
        cx: &mut Cx,
        id: SnapshotId,
        log: &LocalLog,
        membership: &mut Membership,
    ) -> bool {
        self.bytes_since = 0;
        self.taken_at = Some(cx.now.mono);
        let newest = self.taken.last();
        // A follower may replicate many records before it learns that the first is committed. Its image is still empty then.
        if id.end <= Offset(0) || newest.is_some_and(|newest| newest.id.end >= id.end) {
            return false;
        }
        let head = membership.begin_snapshot(cx, id, self.last_timestamp, log.high_watermark());
        let writer = CheckpointWriter::new(&head, id.epoch, cx.now.wall.0);
        self.writing = Some(Writing::Encoding(id, Box::new(writer)));
        true
    }

    fn add(&mut self, records: &[(MetadataRecord, i16)]) {
        if let Some(Writing::Encoding(_, writer)) = &mut self.writing {
            writer.add(records);
        }
    }

    fn finish<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L, log: &LocalLog) {
        self.writing = match (log.id(), self.writing.take()) {
            (Some(log), Some(Writing::Encoding(id, writer))) => {
                let read = store.replace_file(cx, log, &id.file_name(), writer.finish());
                Some(Writing::Storing(id, read))
            }
            (_, other) => other,
        };
    }

    /// Handles the result of a snapshot's write. After a failure the log is kept, and the next snapshot is tried when due. False for any other
    /// file.
    pub fn on_stored<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        config: &QuorumConfig,
        log: &LocalLog,
        read: ReadId,
        result: &Result<(), String>,
    ) -> bool {
        let Some(Writing::Storing(id, _)) = self
            .writing
            .take_if(|writing| matches!(writing, Writing::Storing(_, write) if *write == read))
        else {
            return false;
        };
        let is_stored = result.is_ok();
        mutate!(cx.mutants, Mutant::TrustFailedSnapshot => let is_stored = true);
        if is_stored {
            let last_timestamp = self.last_timestamp;
            self.taken.push(Taken { id, last_timestamp });
            self.apply_retention(cx, store, config, log, id);
        }
        true
    }

    /// Deletes old snapshots. Also deletes the log before the oldest remaining one, if the log exceeds `metadata.max.retention.bytes` or the
    /// previous snapshot is older than `metadata.max.retention.ms`.
    fn apply_retention<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        config: &QuorumConfig,
        log: &LocalLog,
        newest: SnapshotId,
    ) {
        let high_watermark = log.high_watermark();
        let Some(log) = log.id() else {
            return;
        };
        let old = self.taken.len().saturating_sub(KEPT);
        let mut expired: Vec<Taken> = self.taken.drain(..old).collect();
        let too_large = config
            .retention_bytes
            .is_some_and(|limit| store.size_bytes(log) > limit);
        let too_old = self.taken.len() == KEPT
            && config.retention_ms.is_some_and(|limit| {
                let age = cx.expiry.age_ms(self.taken[0].last_timestamp);
                u64::try_from(age).is_ok_and(|age| age > limit)
            });
        if too_old {
            expired.push(self.taken.remove(0));
        }
        invariant!(
            cx.mutants,
            self.has(newest),
            "deleting the newest snapshot, which ends at offset {}",
            newest.end
        );
        for Taken { id, .. } in expired {
            decision!(
                cx.out,
                Subject::Quorum,
                "deletes a snapshot",
                "it exceeds the retention",
                end = id.end,
                newest_snapshot_end = newest.end
            );
            store.remove_file(cx, log, &id.file_name());
        }
        if too_large || too_old {
            // The older snapshot is of use only with the records that follow it.
            let oldest = self.oldest().unwrap_or(newest);
            let end = oldest.end;
            mutate!(cx.mutants, Mutant::DeleteBehindSnapshot => let end = high_watermark);
            invariant!(
                cx.mutants,
                end <= newest.end,
                "deleting the metadata log below offset {end}, but the newest snapshot ends at {}",
                newest.end
            );
            decision!(
                cx.out,
                Subject::Quorum,
                "deletes old metadata",
                "a snapshot covers it",
                below = end,
                oldest_snapshot_end = oldest.end,
                newest_snapshot_end = newest.end,
                high_watermark
            );
            store.delete_before(cx, log, end);
        }
    }

    /// Finds the snapshots on disk at startup, and removes the files of interrupted ones.
    pub fn discover<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L, log: LogId) {
        self.taken_at = Some(cx.now.mono);
        let mut ids = Vec::new();
        for name in store.snapshot_names(log) {
            match SnapshotId::from_file_name(&name) {
                Some(id) => ids.push(id),
                None => store.remove_file(cx, log, &name),
            }
        }
        ids.sort_unstable();
        let taken = ids.into_iter().map(|id| Taken {
            id,
            last_timestamp: i64::MAX,
        });
        self.taken = taken.collect();
    }

    /// Removes every snapshot other than `id`, and abandons the one being written.
    pub fn keep_only<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        log: LogId,
        id: SnapshotId,
    ) {
        for old in std::mem::take(&mut self.taken) {
            if old.id != id {
                store.remove_file(cx, log, &old.id.file_name());
            }
        }
        let last_timestamp = i64::MAX;
        self.taken.push(Taken { id, last_timestamp });
        self.writing = None;
    }

    pub fn begin_read(&mut self, id: SnapshotId, file: Bytes) {
        self.reading = Some((id, Box::new(CheckpointReader::new(file))));
    }

    /// The next part of the snapshot that is being read, if there is such a snapshot.
    pub fn read_chunk(&mut self) -> Option<(SnapshotId, Result<Chunk, String>)> {
        let (id, reader) = self.reading.as_mut()?;
        let id = *id;
        if let Some(records) = reader.resume().transpose() {
            return Some((id, records.map(Chunk::Records)));
        }
        let head = std::mem::take(&mut reader.head);
        self.reading = None;
        self.last_timestamp = head.last_timestamp;
        self.note_timestamp(id.epoch, head.last_timestamp);
        // The older snapshots are not read, but none has a later timestamp.
        for taken in &mut self.taken {
            taken.last_timestamp = head.last_timestamp;
        }
        Some((id, Ok(Chunk::End(head))))
    }
}

impl Quorum {
    /// Is a snapshot due? As in Kafka, either enough bytes were appended, or the interval has passed and the log has new records.
    #[must_use]
    pub fn is_snapshot_due(&self, now: Instant) -> bool {
        self.snapshot_due_at().is_some_and(|at| at <= now)
    }

    /// When the snapshot interval ends, if that is after `now` and there are records for a snapshot.
    #[must_use]
    pub fn next_snapshot(&self, now: Instant) -> Option<Instant> {
        self.snapshot_due_at().filter(|at| *at > now)
    }

    fn snapshot_due_at(&self) -> Option<Instant> {
        if self.phase != Phase::Voting {
            return None;
        }
        self.snapshots.due_at(&self.config)
    }

    /// Starts a snapshot of the image at `id`. False if the newest snapshot already covers that offset, or the image is empty.
    pub fn begin_snapshot(&mut self, cx: &mut Cx, id: SnapshotId) -> bool {
        cx.wake(Trigger::Quorum);
        self.snapshots
            .begin(cx, id, &self.log, &mut self.membership)
    }

    /// Adds the image's next records as one batch: at most about [`crate::checkpoint::BATCH_RECORDS`].
    pub fn add_to_snapshot(&mut self, records: &[(MetadataRecord, i16)]) {
        self.snapshots.add(records);
    }

    /// Writes the snapshot to disk, after all its records were added.
    pub fn finish_snapshot<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L) {
        cx.wake(Trigger::Quorum);
        self.snapshots.finish(cx, store, &self.log);
    }
}
