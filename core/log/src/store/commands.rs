//! The part of the store's public interface that starts work. Results that need the disk arrive as [`LogEvent`]s.

use std::time::Duration;

use bytes::Bytes;
use trialog_base::config::loans::Share;
use trialog_base::decision;
use trialog_base::event::Level;
use trialog_base::io::{Component, Cx, Name};
use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_base::time::WallMs;
use trialog_wire::batch::BatchHeader;
use trialog_wire::ids::{LeaderEpoch, LogId, Offset, Uuid};

use super::state::LogStore;
use crate::config::{CleanerConfig, LogConfig};
use crate::disk::{FileUse, Folder, LogPlan, Purpose, Timer, files};
use crate::format::LogKey;
use crate::format::checkpoint::CheckpointKind;
use crate::format::names::TAIL_FILE_PREFIX;
use crate::format::truncation::Target;
use crate::instrumentation::Mutant;
use crate::partition::{Disposal, Log, ReadInput};
use crate::types::{
    Append, AppendError, Appended, DELETED, LogEvent, LookupOutcome, NewLog, Read, ReadError,
    ReadId, ReadOutcome, TimestampQuery,
};

impl LogStore {
    /// Loads the log directories. [`LogEvent::MetadataLogOpened`], [`LogEvent::Opened`] and [`LogEvent::AllOpened`] follow, or [`LogEvent::Fatal`].
    pub fn start(&mut self, cx: &mut Cx<'_>) {
        if self.dirs.is_empty() {
            self.io
                .notify(LogEvent::Fatal("log.dirs names no directory".to_owned()));
        }
        for directory in &self.dirs {
            directory.list(cx, &mut self.io, None);
        }
    }

    /// Starts a clean shutdown, which ends with [`LogEvent::Stopped`]. From now on appends and reads from disk fail, and requests for small
    /// files are ignored. `broker_epoch` goes into the marker (KIP-966); it is -1 if the node never registered.
    pub fn shutdown(&mut self, cx: &mut Cx<'_>, broker_epoch: i64) {
        if !self.shutdown.has_begun() {
            self.stop_moves(cx);
            self.cancel_examination(cx);
            self.shutdown.start(
                cx,
                &mut self.io,
                &mut self.logs,
                &mut self.dirs,
                broker_epoch,
            );
            self.dispatch_signals(cx);
            self.advance_shutdown(cx);
        }
    }

    /// Takes the oldest pending event.
    pub fn next_event(&mut self) -> Option<LogEvent> {
        self.io.next_event()
    }

    /// The node's time has been too early since its start. The records that it has dated meanwhile
    /// count as arriving now.
    pub fn date_arrivals_again(&mut self, cx: &mut Cx<'_>) {
        for id in Vec::from_iter(self.logs.iter().map(|log| log.identity().id)) {
            if let Some(log) = self.logs.get_mut(id) {
                log.date_arrivals_again(cx, &mut self.io);
            }
        }
    }

    /// Takes `producer.id.expiration.ms` and the limits on producer ids.
    pub fn configure_producer_expiry(&mut self, config: &trialog_base::config::Config) {
        self.io.config.producer_id_expiration_ms = config.producer_id_expiration_ms();
        self.io.config.producer_budget = config.into();
    }

    /// Sets the `log.cleaner.*` properties. A pass in progress keeps its key map.
    pub fn configure_cleaner(&mut self, now: Instant, config: CleanerConfig) {
        if std::mem::replace(&mut self.io.config.cleaner, config) == config {
            return;
        }
        // The old backoff or rate may have set a timer that is hours away.
        self.io.throttle.resumes_at = now;
        let timers = &mut self.io.schedule.timers;
        let is_outdated =
            |(_, timer): &(_, _)| matches!(timer, Timer::Cleaner | Timer::Throttle(_));
        let outdated: Vec<_> = timers.extract_if(.., is_outdated).collect();
        timers.extend(outdated.into_iter().map(|(_, timer)| (now, timer)));
    }

    /// Limits the caches to `share` of their configured sizes. Later appends complete the eviction.
    pub fn limit_caches(&mut self, share: Share) {
        self.io.cache_share = share;
        self.io.blocks.evict(self.io.cold_bytes());
        self.logs.evict_batches(&mut self.io);
    }

    /// Sets the memory that the key maps of all passes share, for the passes that start from now on.
    pub fn limit_key_maps(&mut self, bytes: u64) {
        let cleaner = &mut self.io.config.cleaner;
        cleaner.map_bytes = bytes / cleaner.threads.max(1) as u64;
    }

    /// Responds to [`LogEvent::Cleanable`]. Every replica of the partition has the records below `replicated`, so the pass may remove
    /// expired tombstones and markers among them.
    pub fn clean(&mut self, cx: &mut Cx<'_>, id: LogId, replicated: Offset) {
        self.with_log(cx, id, |log, cx, io| log.start_cleaning(cx, io, replicated));
        self.cleaner.on_started(&mut self.io, id);
    }

    /// Whether a replicated batch may start at `base`, above the log end. If not, the log starts to record that it has gaps up to `limit`,
    /// and a later call succeeds.
    pub fn permit_gap(&mut self, cx: &mut Cx<'_>, id: LogId, base: Offset, limit: Offset) -> bool {
        self.with_log(cx, id, |log, cx, io| log.permit_gap(cx, io, base, limit)) == Some(true)
    }

    /// Adds `incarnation` to every directory's list, and drops the entries before `since`, or all of them.
    /// [`has_incarnation`](LogStore::has_incarnation) shows when that is durable.
    pub fn add_incarnation(&mut self, cx: &mut Cx<'_>, incarnation: Uuid, since: Option<Uuid>) {
        for directory in &mut self.dirs {
            directory
                .incarnations
                .add(cx, &mut self.io, incarnation, since);
        }
    }

    /// Creates a log. [`LogEvent::Opened`] or [`LogEvent::Offline`] follows.
    pub fn create(&mut self, cx: &mut Cx<'_>, new: NewLog) -> LogId {
        let key = (new.topic.clone(), new.partition);
        for directory in &mut self.dirs {
            directory.checkpoints.forget_vanished(&key);
        }
        let online = (0..self.dirs.len()).filter(|dir| self.holds_partitions(*dir));
        let dir = new
            .dir
            .or_else(|| online.min_by_key(|dir| self.logs.in_directory(*dir).len()))
            .unwrap_or(0);
        self.shutdown.note_unclosable_log(dir);
        let id = self.dirs[dir].create_log(cx, &mut self.io, &mut self.logs, new);
        self.dispatch_signals(cx);
        id
    }

    /// Replaces a log's configuration. Nothing is deleted from a log that was found at startup before this call.
    pub fn configure(&mut self, id: LogId, config: LogConfig) {
        if let Some(log) = self.logs.get_mut(id) {
            log.configure(&mut self.io, config);
            self.dirs[log.dir()]
                .index_intervals
                .update(&mut self.io, log);
        }
    }

    /// Makes `id` the log of its partition in topic `topic_id`. If its `partition.metadata` disagrees, that file is corrupt: the log goes
    /// offline, and no empty log replaces it.
    pub fn claim(&mut self, cx: &mut Cx<'_>, id: LogId, topic_id: Uuid) {
        let Some(stored) = self.logs.get(id).map(|log| log.identity().topic_id) else {
            return;
        };
        self.logs.claim(id, topic_id);
        if stored != topic_id {
            let message = format!(
                "{}/partition.metadata is damaged: it has the topic id {stored}, but the metadata has {topic_id}. Correct the id in the file, check the disk, and restart",
                self.path_of(id)
            );
            self.with_log(cx, id, |log, cx, io| log.on_corruption(cx, io, message));
        }
    }

    /// Records the space of a log directory or, with the index after the last, of `trialog.journal.dir`.
    pub fn note_usage(&mut self, dir: usize, usage: crate::types::DiskUsage) {
        if let Some(volume) = self.io.volumes.get_mut(dir) {
            volume.usage = Some(usage);
        } else {
            self.io.journal_usage = Some(usage);
        }
    }

    /// Takes two logs of one partition offline, because either could be the outdated one.
    pub fn reject_duplicates(&mut self, cx: &mut Cx<'_>, logs: [LogId; 2]) {
        let [first, second] = logs.map(|id| self.path_of(id));
        let message = format!(
            "{first} and {second} hold the same partition, and the metadata does not show which one is current. Move the outdated one away and restart the node"
        );
        for id in logs {
            self.with_log(cx, id, |log, cx, io| {
                log.take_offline(cx, io, message.clone())
            });
        }
    }

    /// Deletes a log. Its directory is renamed at once ([`LogEvent::Deleted`]), and removed after `file.delete.delay.ms`.
    pub fn delete(&mut self, cx: &mut Cx<'_>, id: LogId) {
        self.cancel_repair(cx, id);
        self.retire(cx, id, Disposal::Remove);
    }

    /// Drops what the store remembers about a partition of a deleted topic, with or without a log.
    pub fn forget_partition(&mut self, topic: &str, key: LogKey) {
        self.logs.forget_departed(key);
        for directory in &mut self.dirs {
            directory.index_intervals.forget(topic);
        }
    }

    /// Deletes the log of a partition that has moved to other brokers, and may come back.
    pub fn delete_moved(&mut self, cx: &mut Cx<'_>, id: LogId) {
        self.cancel_repair(cx, id);
        self.retire_replica(cx, id, Disposal::Remove);
    }

    /// Renames to `-stray` a log that the metadata does not assign to this broker. As in Kafka, metadata that lost a topic must not cost its
    /// records. Returns the log's path and new name, unless its log directory has failed.
    pub fn set_aside(&mut self, cx: &mut Cx<'_>, id: LogId) -> Option<(String, Name)> {
        mutate!(cx.mutants, Mutant::DeleteStray => {
            self.delete(cx, id);
            return None;
        });
        self.retire_replica(cx, id, Disposal::Keep)
    }

    /// Renames to `-stray` a log whose partition is served from another log directory.
    pub fn set_aside_duplicate(&mut self, cx: &mut Cx<'_>, id: LogId) {
        if let Some((path, renamed)) = self.retire_replica(cx, id, Disposal::Keep) {
            let message = format!(
                "{path} duplicates a partition that this broker serves from another log directory. It is set aside as {renamed}"
            );
            self.io.report(cx, Level::Warn, message);
        }
    }

    /// Renames to `-stray` the log of a replica that was replaced while this broker was unreachable.
    pub fn set_aside_replaced(&mut self, cx: &mut Cx<'_>, id: LogId) {
        self.cancel_repair(cx, id);
        if let Some((path, renamed)) = self.retire_replica(cx, id, Disposal::Keep) {
            let message = format!(
                "{path} was moved to another broker while this one was unreachable. It is set aside as {renamed} until the other replicas have confirmed its records"
            );
            self.io.report(cx, Level::Info, message);
        }
    }

    /// Renames to `-stray` the log of a replica that was reassigned away and back.
    pub fn set_aside_outdated(&mut self, cx: &mut Cx<'_>, id: LogId) {
        if let Some((path, renamed)) = self.retire_replica(cx, id, Disposal::Keep) {
            let message = format!(
                "{path} may hold deleted keys, because its replica was reassigned away from this broker and back. It is renamed to {renamed}, and the partition is replicated again from its leader. Rename that directory back before an unclean election"
            );
            self.io.report(cx, Level::Warn, message);
        }
    }

    /// Retires a log whose partition may get a new log here. Returns its path and new name, unless its log directory has failed.
    pub(super) fn retire_replica(
        &mut self,
        cx: &mut Cx<'_>,
        id: LogId,
        disposal: Disposal,
    ) -> Option<(String, Name)> {
        let log = self.logs.get(id)?;
        self.logs
            .note_departed(log.identity().key(), log.offsets().truncations);
        self.retire(cx, id, disposal);
        Some((
            self.path_of(id),
            self.logs.get(id)?.retired_name(cx, disposal),
        ))
    }

    fn retire(&mut self, cx: &mut Cx<'_>, id: LogId, disposal: Disposal) {
        self.end_move_of_deleted(cx, id);
        if disposal != Disposal::Keep {
            self.remove_idle_futures(cx, id);
        }
        if let Some(log) = self.logs.get_mut(id)
            && log.delete(cx, &mut self.io, disposal)
        {
            let dir = log.dir();
            self.dirs[dir].checkpoints.orphan(log);
            self.dirs[dir].manifest.remove_log(log.identity().key());
            if log.defers_rename() {
                let renames = &mut self.dirs[dir].deferred_renames;
                renames.insert(log.identity().name(), Vec::new());
            }
            self.logs.unclaim(id);
            if self.io.has_failed(dir) {
                self.logs.remove(&mut self.io, id);
                self.io.notify(LogEvent::Deleted(id));
            }
            self.dispatch_signals(cx);
        }
    }

    /// Assigns offsets to a batch and writes it. [`LogEvent::Acknowledged`] follows, after [`LogEvent::Written`] if it bypasses the journal.
    ///
    /// # Errors
    /// See [`AppendError`]. The log is unchanged.
    pub fn append(
        &mut self,
        cx: &mut Cx<'_>,
        id: LogId,
        append: Append,
    ) -> Result<Appended, AppendError> {
        let log = self
            .logs
            .get_mut(id)
            .ok_or_else(|| AppendError::Offline(DELETED.to_owned()))?;
        let admitted = self.dirs[log.dir()].reserve.admit(
            cx,
            &self.io,
            log,
            append.origin,
            append.batch.body.len(),
        );
        admitted.inspect_err(|_| log.note_rejected(&append.batch.header, cx.mutants))?;
        let appended = log.append(cx, &mut self.io, append)?;
        if !log.identity().is_metadata() {
            self.dirs[log.dir()].on_append(cx, &mut self.io);
        }
        if !appended.duplicate {
            self.logs.evict_batches(&mut self.io);
        }
        Ok(appended)
    }

    /// Starts the journal and sync rounds that earlier calls have requested. Call it at the end of each step, so that all its appends share
    /// a round. It reports no event.
    pub fn submit(&mut self, cx: &mut Cx<'_>) {
        for dir in 0..self.dirs.len() {
            for target in self.dirs[dir].manifest.move_targets() {
                if self.dirs[target].manifest.lists_all_logs() || self.io.has_failed(target) {
                    self.dirs[dir].manifest.on_listed_in(target);
                }
            }
            self.dirs[dir].submit(cx, &mut self.io, &mut self.logs);
        }
    }

    /// Reports [`LogEvent::Journaled`] for those logs of the new journal rounds that have followers.
    /// Returns whether there are any.
    pub fn report_journaled(&mut self, has_followers: impl Fn(LogId) -> bool) -> bool {
        let mut has_reported = false;
        for directory in &mut self.dirs {
            for (id, entry) in directory.journal.take_unreported() {
                if has_followers(*id) {
                    self.io.notify(LogEvent::Journaled(*id, entry.log.end));
                    has_reported = true;
                }
            }
        }
        has_reported
    }

    /// Records that the caller has rejected a batch with a retriable error. If its producer is new to the log, the producer's later
    /// batches are rejected too until this one is retried.
    pub fn note_rejected(&mut self, id: LogId, header: &BatchHeader) {
        if let Some(log) = self.logs.get_mut(id) {
            log.note_rejected(header, &mut Mutants::default());
        }
    }

    /// Starts a leader epoch at the log end. KIP-101.
    pub fn begin_epoch(&mut self, cx: &mut Cx<'_>, id: LogId, epoch: LeaderEpoch) {
        self.with_log(cx, id, |log, cx, io| log.begin_epoch(cx, io, epoch));
    }

    /// Sets whether the log decides by itself which records are too old. At first it does.
    pub fn set_role(&mut self, id: LogId, role: crate::types::Role) {
        if let Some(log) = self.logs.get_mut(id) {
            log.set_role(role);
        }
    }

    /// What a leader reports to a follower that fetches `offsets`.
    #[must_use]
    pub fn ages(
        &self,
        cx: &Cx<'_>,
        id: LogId,
        offsets: std::ops::Range<Offset>,
    ) -> trialog_extension::message::Ages {
        let ages = self.logs.get(id).map(|log| log.ages(offsets, cx.expiry));
        ages.unwrap_or_default()
    }

    /// Call after an append, if that batch has reached its leader at the earlier `time`.
    pub fn backdate_last_batch(&mut self, cx: &Cx<'_>, id: LogId, time: WallMs) {
        if let Some(log) = self.logs.get_mut(id) {
            log.backdate_last_batch(cx, time);
        }
    }

    /// Raises the high watermark, which bounds retention and is checkpointed.
    pub fn note_high_watermark(&mut self, id: LogId, offset: Offset) {
        if let Some(log) = self.logs.get_mut(id) {
            log.note_high_watermark(offset);
        }
    }

    /// Starts to store a new high watermark after `delay` at the latest, ahead of the periodic checkpoints.
    pub fn checkpoint_high_watermark(&mut self, cx: &mut Cx<'_>, id: LogId, delay: Duration) {
        let is_new = |log: &&Log| {
            log.offsets().high_watermark > log.checkpointed_at_most(CheckpointKind::HighWatermarks)
        };
        if let Some(log) = self.logs.get(id).filter(is_new) {
            let checkpoints = &mut self.dirs[log.dir()].checkpoints;
            checkpoints.schedule_high_watermarks(cx, &mut self.io, delay);
        }
    }

    /// Reads whole batches, starting with the first that ends at or after `read.from`.
    ///
    /// # Errors
    /// The offset is out of range, or the log is offline. Corruption on disk is reported in [`LogEvent::ReadDone`].
    pub fn read(
        &mut self,
        cx: &mut Cx<'_>,
        id: LogId,
        read: Read,
    ) -> Result<ReadOutcome, ReadError> {
        let mut read = read;
        if self.is_remote(id, read.from) {
            read.from = self.remote.skip_gaps(id, read.from, read.below);
            if self.is_remote(id, read.from) {
                let records = self.remote.read(cx, id, read);
                if let Some(log) = self.logs.get(id) {
                    decision!(
                        cx.out,
                        log.identity().records(read.from..records.next),
                        "reads the remote tier",
                        if records.parts.is_empty() {
                            "its cache has no block of them yet"
                        } else {
                            "its cache has their block"
                        },
                        from = read.from,
                        bound = read.below,
                        local_start = log.offsets().start
                    );
                }
                return Ok(ReadOutcome::Ready(records));
            }
        }
        self.with_log(cx, id, |log, cx, io| log.read(cx, io, read))
            .ok_or_else(deleted)?
    }

    /// Makes the next [`read`](LogStore::read) at `from` use the segment files, or a recent
    /// download of a remote segment. With [`Read::is_direct`], that read shows what the medium
    /// stores. Batches that are yet to be written to their segment still come from memory.
    pub fn uncache_from(&mut self, cx: &mut Cx<'_>, id: LogId, from: Offset) {
        let first = self.first_remote_offset(id, from);
        self.remote.drop_old_block(cx.now.mono, id, first);
        self.with_log(cx, id, |log, cx, io| log.uncache_from(cx, io, from));
    }

    /// Finds a record by its timestamp.
    ///
    /// # Errors
    /// The log is offline. Corruption on disk is reported in [`LogEvent::LookupDone`].
    pub fn lookup_timestamp(
        &mut self,
        cx: &mut Cx<'_>,
        id: LogId,
        query: TimestampQuery,
    ) -> Result<LookupOutcome, ReadError> {
        self.with_log(cx, id, |log, cx, io| log.lookup_timestamp(cx, io, query))
            .ok_or_else(deleted)?
    }

    /// Cancels a read or lookup. A read or lookup that is using a file still runs to its end, and
    /// reports its result.
    pub fn cancel_read(&mut self, cx: &mut Cx<'_>, id: ReadId) {
        self.advance_read(cx, id, ReadInput::Cancel);
    }

    /// Raises the log start offset to `to`. [`LogEvent::StartMoved`] follows when that is durable.
    ///
    /// # Errors
    /// `to` is above the high watermark, or the log is offline, closed or being truncated.
    pub fn delete_records(
        &mut self,
        cx: &mut Cx<'_>,
        id: LogId,
        to: Offset,
    ) -> Result<(), ReadError> {
        self.with_log(cx, id, |log, cx, io| log.delete_records(cx, io, to))
            .ok_or_else(deleted)?
    }

    /// Removes every batch with a record at or above `to`. If `to` is below the log start, the log is emptied and starts there.
    ///
    /// [`LogEvent::Truncated`] reports the new end, unless the log goes offline, is deleted or is closed first. Until then appends fail with
    /// [`AppendError::Truncating`], [`begin_epoch`](LogStore::begin_epoch) has no lasting effect, offsets and epochs may be the old or the
    /// new ones, and reads from disk wait. Several truncations of a log run in order, and each is reported.
    pub fn truncate(&mut self, cx: &mut Cx<'_>, id: LogId, to: Offset) {
        self.request_truncation(cx, id, Target::To(to));
    }

    /// Removes every record, and restarts the log at `start`. Otherwise like [`truncate`](LogStore::truncate).
    pub fn truncate_fully(&mut self, cx: &mut Cx<'_>, id: LogId, start: Offset) {
        self.request_truncation(cx, id, Target::All(start));
    }

    fn request_truncation(&mut self, cx: &mut Cx<'_>, id: LogId, target: Target) {
        self.remote.forget(id);
        self.with_log(cx, id, |log, cx, io| log.request_truncation(cx, io, target));
        self.advance_maintenance(cx, id);
    }

    /// Reads a small file in a log's directory. [`LogEvent::FileRead`] follows.
    pub fn read_file(&mut self, cx: &mut Cx<'_>, id: LogId, name: Name) -> ReadId {
        self.read_small_file(cx, Some(id), self.folder_of(id), name)
    }

    /// Reads a small file in one of `log.dirs`. [`LogEvent::FileRead`] follows.
    pub fn read_root_file(&mut self, cx: &mut Cx<'_>, dir: usize, name: Name) -> ReadId {
        let root = self
            .directory_online(dir)
            .then(|| self.io.volumes[dir].root);
        self.read_small_file(cx, None, root.ok_or("the log directory is offline"), name)
    }

    fn read_small_file(
        &mut self,
        cx: &mut Cx<'_>,
        log: Option<LogId>,
        folder: Result<Folder, &str>,
        name: Name,
    ) -> ReadId {
        let request = self.new_file_request(log);
        match folder {
            _ if self.io.is_stopping() => {}
            Ok(folder) => self
                .io
                .read_file(cx, folder, name, FileUse::External(request)),
            Err(message) => self
                .io
                .notify(LogEvent::FileRead(request, Err(message.to_owned()))),
        }
        request
    }

    /// Atomically and durably replaces a small file in a log's directory. [`LogEvent::FileReplaced`] follows.
    pub fn replace_file(
        &mut self,
        cx: &mut Cx<'_>,
        id: LogId,
        name: Name,
        content: Bytes,
    ) -> ReadId {
        let request = self.new_file_request(Some(id));
        match self.folder_of(id) {
            _ if self.io.is_stopping() => {}
            _ if content.len() as u64 > self.io.config.file_max => {
                let message = format!("cannot read {} bytes of {name}: too large", content.len());
                self.io
                    .notify(LogEvent::FileReplaced(request, Err(message)));
            }
            Ok(folder) => {
                if name.as_str().starts_with(TAIL_FILE_PREFIX)
                    && let Some(log) = self.logs.get_mut(id)
                {
                    log.note_tail_file(Some(name.clone()));
                }
                let stages = files::replace(cx, &mut self.io, folder, name.as_str(), content);
                mutate!(cx.mutants, Mutant::RenameMetadataFileBeforeSync
                    => let stages = files::without_file_syncs(&stages));
                mutate!(cx.mutants, Mutant::TrustRenameOfSnapshot
                    if name.as_str().ends_with(".checkpoint")
                    => let stages = stages[..stages.len() - 1].to_vec());
                mutate!(cx.mutants, Mutant::UnlinkMetadataFileBeforeRename
                    => let stages = [vec![vec![folder.unlink(name)]], stages.clone()].concat());
                self.io.run(
                    cx,
                    folder.dir,
                    stages,
                    Purpose::Log(id, LogPlan::Replaced(request)),
                );
            }
            Err(message) => self
                .io
                .notify(LogEvent::FileReplaced(request, Err(message.to_owned()))),
        }
        request
    }

    /// Removes a small file in a log's directory. If that fails, the next startup finds the file again.
    pub fn remove_file(&mut self, cx: &mut Cx<'_>, id: LogId, name: Name) {
        let request = self.new_file_request(Some(id));
        if let (Ok(folder), Some(log)) = (self.folder_of(id), self.logs.get_mut(id))
            && self.io.is_running(folder.dir)
        {
            log.forget_metadata_snapshot(&name);
            self.io.run(
                cx,
                folder.dir,
                [vec![folder.unlink(name)]],
                Purpose::Log(id, LogPlan::Replaced(request)),
            );
        }
    }

    /// The quorum and tiered storage use small files. Each recognizes its results by their ids.
    fn new_file_request(&mut self, log: Option<LogId>) -> ReadId {
        ReadId {
            nth: self.io.ops.new_id(),
            component: Component::Quorum,
            log,
        }
    }

    fn folder_of(&self, id: LogId) -> Result<Folder, &'static str> {
        let folder = self.logs.get(id).map(|log| log.identity().folder);
        folder
            .filter(|folder| !self.io.has_failed(folder.dir))
            .ok_or("the log is offline")
    }

    /// The path of a log, for messages; empty if the log is gone.
    #[must_use]
    pub fn path_of(&self, id: LogId) -> String {
        self.logs
            .get(id)
            .map(|log| log.identity().path(&self.io))
            .unwrap_or_default()
    }
}

fn deleted() -> ReadError {
    ReadError::Offline(DELETED.to_owned())
}
