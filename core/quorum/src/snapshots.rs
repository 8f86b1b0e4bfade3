//! Snapshots of the metadata log (KIP-630): loading the newest at startup, writing a new one when the log has grown, and retention.
//!
//! A snapshot is on disk before any record that it covers is deleted. Snapshots are read and written batch by batch, so that a step stays short
//! with a large image.

use std::time::Duration;

use bytes::Bytes;
use trialog_base::invariant;
use trialog_base::io::Cx;
use trialog_base::time::Instant;
use trialog_base::trigger::Trigger;
use trialog_log::ReadId;
use trialog_wire::MetadataRecord;
use trialog_wire::ids::{LeaderEpoch, Offset};

use super::checkpoint::{CheckpointReader, CheckpointWriter, SnapshotId};
use super::history::VoterHistory;
use super::{MetadataLog, Phase, Quorum, QuorumEvent, checkpoint, readable};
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
    pub(super) last_timestamp: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Taken {
    id: SnapshotId,
    /// An upper bound for the timestamp of its last record, in ms.
    last_timestamp: i64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Writing {
    /// It is being encoded batch by batch.
    Encoding(SnapshotId, Box<CheckpointWriter>),
    /// It is being written to disk.
    Storing(SnapshotId, ReadId),
}

impl Snapshots {
    /// The newest on disk.
    pub(super) fn newest(&self) -> Option<SnapshotId> {
        self.taken.last().map(|taken| taken.id)
    }

    /// The oldest on disk. The log has all records after it.
    pub(super) fn oldest(&self) -> Option<SnapshotId> {
        self.taken.first().map(|taken| taken.id)
    }

    /// The epoch of the last record below `end` that some snapshot on disk holds; 0 if none does.
    pub(super) fn epoch_before(&self, end: Offset) -> LeaderEpoch {
        let held = self.taken.iter().filter(|taken| taken.id.end <= end);
        let last = held.map(|taken| taken.id.epoch).max();
        last.unwrap_or(LeaderEpoch(0))
    }

    pub(super) fn has(&self, id: SnapshotId) -> bool {
        self.taken.iter().any(|taken| taken.id == id)
    }

    pub(super) fn note_bytes(&mut self, bytes: usize) {
        self.bytes_since = self.bytes_since.saturating_add(bytes as u64);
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
        let Snapshots {
            writing,
            bytes_since,
            taken_at,
            ..
        } = &self.snapshots;
        if self.phase != Phase::Voting || writing.is_some() || *bytes_since == 0 {
            return None;
        }
        if *bytes_since >= self.config.snapshot_bytes {
            return Some(Instant(0));
        }
        let interval = Duration::from_millis(self.config.snapshot_interval_ms);
        taken_at
            .filter(|_| !interval.is_zero())
            .map(|at| at + interval)
    }

    /// Starts a snapshot of the image at `id`. False if the newest snapshot already covers that offset, or the image is empty.
    pub fn begin_snapshot(&mut self, cx: &mut Cx, id: SnapshotId) -> bool {
        cx.wake(Trigger::Quorum);
        self.snapshots.bytes_since = 0;
        self.snapshots.taken_at = Some(cx.now.mono);
        let newest = self.snapshots.taken.last();
        // A follower may replicate many records before it learns that the first is committed. Its image is still empty then.
        if id.end <= Offset(0) || newest.is_some_and(|newest| newest.id.end >= id.end) {
            return false;
        }
        let (rule, history) = (Mutant::SnapshotLatestVoters, &self.history);
        let entry = cx
            .mutants
            .instead(rule, history.at(id.end), || history.latest());
        let head = entry.to_head(self.snapshots.last_timestamp);
        self.history.compact(id.end.min(self.high_watermark));
        let writer = CheckpointWriter::new(&head, id.epoch, cx.now.wall.0);
        self.snapshots.writing = Some(Writing::Encoding(id, Box::new(writer)));
        true
    }

    /// Adds the image's next records as one batch: at most about [`checkpoint::BATCH_RECORDS`].
    pub fn add_to_snapshot(&mut self, records: &[(MetadataRecord, i16)]) {
        if let Some(Writing::Encoding(_, writer)) = &mut self.snapshots.writing {
            writer.add(records);
        }
    }

    /// Writes the snapshot to disk, after all its records were added.
    pub fn finish_snapshot<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L) {
        cx.wake(Trigger::Quorum);
        self.snapshots.writing = match (self.log, self.snapshots.writing.take()) {
            (Some(log), Some(Writing::Encoding(id, writer))) => {
                let read = store.replace_file(cx, log, &id.file_name(), writer.finish());
                Some(Writing::Storing(id, read))
            }
            (_, other) => other,
        };
    }

    /// Handles the result of a snapshot's write. After a failure the log is kept, and the next snapshot is tried when due. False for any other
    /// file.
    pub(super) fn on_snapshot_stored<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        read: ReadId,
        result: &Result<(), String>,
    ) -> bool {
        let Some(Writing::Storing(id, _)) = self
            .snapshots
            .writing
            .take_if(|writing| matches!(writing, Writing::Storing(_, write) if *write == read))
        else {
            return false;
        };
        if result.is_ok() {
            let last_timestamp = self.snapshots.last_timestamp;
            self.snapshots.taken.push(Taken { id, last_timestamp });
            self.apply_retention(cx, store, id);
        }
        true
    }

    /// Deletes old snapshots. Also deletes the log before the oldest remaining one, if the log exceeds `metadata.max.retention.bytes` or the
    /// previous snapshot is older than `metadata.max.retention.ms`.
    fn apply_retention<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L, newest: SnapshotId) {
        let Some(log) = self.log else {
            return;
        };
        let old = self.snapshots.taken.len().saturating_sub(KEPT);
        let taken = &mut self.snapshots.taken;
        let mut expired: Vec<Taken> = match old > 0 && cx.mutants.has(Mutant::KeepOldestSnapshots) {
            false => taken.drain(..old).collect(),
            true => taken.split_off(KEPT),
        };
        let too_large = self
            .config
            .retention_bytes
            .is_some_and(|limit| store.size_bytes(log) > limit);
        let too_old = self.snapshots.taken.len() == KEPT
            && self.config.retention_ms.is_some_and(|limit| {
                let age = cx
                    .now
                    .wall
                    .0
                    .saturating_sub(self.snapshots.taken[0].last_timestamp);
                u64::try_from(age).is_ok_and(|age| age > limit)
            });
        if too_old {
            expired.push(self.snapshots.taken.remove(0));
        }
        invariant!(
            cx.mutants,
            self.snapshots.has(newest),
            "deleting the newest snapshot, which ends at offset {}",
            newest.end
        );
        for Taken { id, .. } in expired {
            store.remove_file(cx, log, &id.file_name());
        }
        if too_large || too_old {
            let rule = Mutant::DeleteBehindSnapshot;
            // The older snapshot is of use only with the records that follow it.
            let oldest = self.snapshots.oldest().unwrap_or(newest);
            let end = cx.mutants.instead(rule, oldest.end, || self.high_watermark);
            invariant!(
                cx.mutants,
                end <= newest.end,
                "deleting the metadata log below offset {end}, but the newest snapshot ends at {}",
                newest.end
            );
            store.delete_before(cx, log, end);
        }
    }

    /// Finds the newest snapshot, and removes the files of interrupted ones.
    pub(super) fn find_snapshot<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
    ) -> Result<(), String> {
        let log = self.log.ok_or("the metadata log is not open")?;
        self.snapshots.taken_at = Some(cx.now.mono);
        let (start, end) = store.bounds(log);
        let mut ids = Vec::new();
        for name in store.snapshot_names(log) {
            match SnapshotId::from_file_name(&name) {
                Some(id) => ids.push(id),
                None => store.remove_file(cx, log, &name),
            }
        }
        ids.sort_unstable();
        let newest = ids.last().copied();
        // The log that a fetched snapshot replaces may be the longer one, if its tail had diverged.
        let last = store.last_epoch(log);
        let has_diverged = |id: SnapshotId| {
            last != LeaderEpoch::NONE
                && start < id.end
                && (last < id.epoch || id.end == end && last != id.epoch)
        };
        let taken = ids.into_iter().map(|id| Taken {
            id,
            last_timestamp: i64::MAX,
        });
        self.snapshots.taken = taken.collect();
        match newest {
            Some(id) if id.end > end || has_diverged(id) => {
                match self.config.static_voters.len() > 1 {
                    true => self.reset_to_snapshot(cx, store, log, id),
                    false => {
                        self.phase = Phase::Inspecting(store.read_file(cx, log, &id.file_name()));
                    }
                }
                Ok(())
            }
            Some(id) => {
                self.phase = Phase::Snapshot(store.read_file(cx, log, &id.file_name()));
                Ok(())
            }
            None if start > Offset(0) => Err(format!(
                "the metadata log begins at offset {start}, and no snapshot covers the earlier offsets: restore the directory from a backup"
            )),
            None => self.read_bootstrap(cx, store),
        }
    }

    /// The newest snapshot does not fit the log. With other voters it replaces the log, but the only voter has lost records.
    pub(super) fn on_unfit_snapshot<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        file: &Result<Option<Bytes>, String>,
    ) -> Result<(), String> {
        let log = self.log.ok_or("the metadata log is not open")?;
        let id = self.snapshots.newest().ok_or("no snapshot was requested")?;
        let bytes = readable(&id.file_name(), file)?.cloned();
        let mut reader = CheckpointReader::new(bytes.unwrap_or_default());
        let is_readable = reader.resume().is_ok();
        self.history =
            VoterHistory::from_snapshot(self.config.static_voter_set(), id, &reader.head);
        let (_, end) = store.bounds(log);
        if is_readable && !self.is_alone() {
            self.reset_to_snapshot(cx, store, log, id);
            return Ok(());
        }
        if id.end > end {
            return Err(format!(
                "the newest snapshot of the metadata ends at offset {}, the metadata log at {end}: restore the log from a backup",
                id.end
            ));
        }
        self.on_snapshot(cx, store, file)
    }

    /// The log has been emptied. Removes the other snapshots and loads snapshot `id`.
    pub(super) fn restart_from<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        id: SnapshotId,
    ) {
        let Some(log) = self.log else {
            return;
        };
        for old in std::mem::take(&mut self.snapshots.taken) {
            if old.id != id {
                store.remove_file(cx, log, &old.id.file_name());
            }
        }
        let last_timestamp = i64::MAX;
        self.snapshots.taken.push(Taken { id, last_timestamp });
        self.snapshots.writing = None;
        self.phase = Phase::Snapshot(store.read_file(cx, log, &id.file_name()));
    }

    pub(super) fn read_bootstrap<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
    ) -> Result<(), String> {
        let log = self.log.ok_or("the metadata log is not open")?;
        self.phase =
            Phase::Bootstrap(store.read_root_file(cx, log, checkpoint::BOOTSTRAP_FILE_NAME));
        Ok(())
    }

    /// Starts to restore the newest snapshot from its file.
    pub(super) fn on_snapshot<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        file: &Result<Option<Bytes>, String>,
    ) -> Result<(), String> {
        let log = self.log.ok_or("the metadata log is not open")?;
        let newest = self.snapshots.taken.last();
        let id = newest.ok_or("no snapshot was requested")?.id;
        let name = id.file_name();
        let bytes = readable(&name, file)?
            .ok_or_else(|| format!("{name} is gone since the directory was listed"))?;
        let (start, _) = store.bounds(log);
        if start > id.end {
            return Err(format!(
                "the metadata log begins at offset {start}, after the end of {name}: restore the directory from a backup"
            ));
        }
        self.snapshots.reading = Some((id, Box::new(CheckpointReader::new(bytes.clone()))));
        self.phase = Phase::Restoring;
        self.restore(cx, store);
        Ok(())
    }

    /// Emits the next batch of the snapshot, one per step.
    pub(super) fn restore<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L) {
        let Some((id, reader)) = &mut self.snapshots.reading else {
            return;
        };
        let id = *id;
        match reader.resume() {
            Ok(Some(records)) => {
                if id == SnapshotId::BOOTSTRAP {
                    // These records are not committed: the first leader appends them.
                    self.bootstrap.extend(records);
                } else if !records.is_empty() {
                    let last = Offset(id.end.0 - 1);
                    self.events.push_back(QuorumEvent::Loaded {
                        last,
                        epoch: id.epoch,
                        records,
                    });
                }
                self.resume_at = Some(cx.now.mono);
            }
            Ok(None) => {
                let head = std::mem::take(&mut reader.head);
                self.snapshots.reading = None;
                self.snapshots.last_timestamp = head.last_timestamp;
                // The older snapshots are not read, but none has a later timestamp.
                for taken in &mut self.snapshots.taken {
                    taken.last_timestamp = head.last_timestamp;
                }
                self.history =
                    VoterHistory::from_snapshot(self.config.static_voter_set(), id, &head);
                let end = self.log.map_or(id.end, |log| store.bounds(log).1);
                let rule = Mutant::SkipRecordBehindSnapshot;
                let second = || id.end.next().min(end);
                self.next = cx.mutants.instead(rule, id.end, second);
                (self.applied, self.high_watermark) = (id.end, id.end);
                if std::mem::take(&mut self.is_replacing_image) {
                    self.events.push_back(QuorumEvent::SnapshotLoaded);
                }
                self.restored_epoch = id.epoch.max(LeaderEpoch(0));
                if let Err(message) = self.read_bootstrap(cx, store) {
                    self.fail(message);
                }
            }
            Err(why) => self.fail(format!(
                "{} is damaged: {why}. Restore it from a backup",
                id.file_name()
            )),
        }
    }
}
