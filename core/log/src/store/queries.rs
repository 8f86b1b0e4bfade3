//! The read-only part of the store's public interface. A `dir` is an index in `log.dirs`.

use trialog_base::io::{Name, Wake};
use trialog_base::time::Instant;
use trialog_wire::ids::{LeaderEpoch, LogId, Offset, PartitionIndex, ProducerId, Uuid};

use super::state::LogStore;
use crate::directory::{Directory, Missing};
use crate::partition::{Extent, Log, LogView};
use crate::types::{DiskUsage, LogEvent, ProducerState};

impl LogStore {
    /// When and why the store needs [`LogStore::on_wakeup`].
    #[must_use]
    pub fn next_wakeup(&self) -> Option<(Instant, Wake)> {
        let stall_check = self.next_stall_check().map(|at| (at, Wake::LogMaintenance));
        [self.io.schedule.next_wakeup(), stall_check]
            .into_iter()
            .flatten()
            .min()
    }

    /// Whether [`LogStore::next_event`] has an event.
    #[must_use]
    pub fn has_events(&self) -> bool {
        self.peek_event().is_some()
    }

    /// The event that [`LogStore::next_event`] returns next.
    #[must_use]
    pub fn peek_event(&self) -> Option<&LogEvent> {
        self.io.peek_event()
    }

    /// The log of a partition, online or not.
    #[must_use]
    pub fn find(&self, topic_id: Uuid, partition: PartitionIndex) -> Option<LogId> {
        self.logs.find((topic_id, partition))
    }

    /// Every log that is not deleted, in order of id.
    pub fn logs(&self) -> impl Iterator<Item = LogId> + '_ {
        self.logs
            .iter()
            .filter(|log| !log.is_deleted())
            .map(|log| log.identity().id)
    }

    /// The logs that are not deleted, each with its offsets.
    pub fn extents(&self) -> impl Iterator<Item = (LogId, Extent)> + '_ {
        self.logs.iter().filter(|log| !log.is_deleted()).map(|log| {
            let offsets = log.offsets();
            let extent = Extent {
                log_start: log.log_start(),
                start: offsets.start,
                end: offsets.end,
                is_serving: log.is_serving(),
            };
            (log.identity().id, extent)
        })
    }

    /// The id of the first log after `id`, or else [`LogStore::next_log`].
    #[must_use]
    pub fn log_after(&self, id: LogId) -> LogId {
        self.logs
            .first_from(LogId(id.0 + 1))
            .unwrap_or(self.next_log())
    }

    /// The id that the next log will get. All existing ids are lower.
    #[must_use]
    pub fn next_log(&self) -> LogId {
        self.logs.next_id()
    }

    /// The memory that the running cleaning passes may use for their key maps.
    #[must_use]
    pub fn compaction_bytes(&self) -> u64 {
        let passes = self.cleaner.running_passes() as u64;
        passes.saturating_mul(self.io.config.cleaner.map_bytes)
    }

    /// The memory of the records that were read from the object store.
    #[must_use]
    pub fn remote_cache_bytes(&self) -> u64 {
        self.remote.bytes()
    }

    /// The state of a log, unless it is deleted.
    #[must_use]
    #[inline]
    pub fn view(&self, id: LogId) -> Option<LogView<'_>> {
        self.logs
            .get(id)
            .filter(|log| !log.is_deleted())
            .map(Log::view)
    }

    /// [`LogView::log_start`], without the cost of a view.
    #[must_use]
    #[inline]
    pub fn log_start(&self, id: LogId) -> Option<Offset> {
        let log = self.logs.get(id).filter(|log| !log.is_deleted());
        log.map(Log::log_start)
    }

    /// Whether [`LogStore::read`] can serve the batch with `offset` without the disk.
    #[must_use]
    pub fn is_in_memory(&self, id: LogId, offset: Offset) -> bool {
        self.logs
            .get(id)
            .is_some_and(|log| log.is_in_memory(&self.io, offset) || log.is_remote(offset))
    }

    /// An upper bound of the size of the batches in `offsets`, found without the disk. It is exact
    /// for recent batches, and `u64::MAX` if nothing is known.
    #[must_use]
    pub fn bytes_between(&self, id: LogId, offsets: std::ops::Range<Offset>) -> u64 {
        self.logs
            .get(id)
            .map_or(0, |log| log.bytes_between(offsets))
    }

    /// The memory of recent batches, and of the blocks and indexes that were read from disk.
    #[must_use]
    pub fn cached_bytes(&self) -> u64 {
        self.io.tails.bytes + self.io.blocks.bytes()
    }

    /// The greatest known leader epoch up to `epoch`, and its end offset; (-1, -1) if unknown. KIP-101.
    #[must_use]
    pub fn epoch_end_offset(&self, id: LogId, epoch: LeaderEpoch) -> (LeaderEpoch, Offset) {
        self.logs
            .get(id)
            .map_or((LeaderEpoch::NONE, Offset(-1)), |log| {
                log.epochs().end_offset(epoch, log.offsets().end)
            })
    }

    /// The leader epoch of the record at `offset`; -1 if unknown or deleted.
    #[must_use]
    pub fn epoch_at(&self, id: LogId, offset: Offset) -> LeaderEpoch {
        self.logs
            .get(id)
            .filter(|log| offset >= log.log_start())
            .map_or(LeaderEpoch::NONE, |log| log.epochs().at(offset))
    }

    /// The offset below which every transaction has its marker below `high_watermark`.
    #[must_use]
    pub fn last_stable_offset(&self, id: LogId, high_watermark: Offset) -> Offset {
        self.logs
            .get(id)
            .map_or(high_watermark, |log| log.last_stable_offset(high_watermark))
    }

    /// The producer and first offset of each aborted transaction with records in `from..below`.
    pub fn aborted(
        &self,
        id: LogId,
        from: Offset,
        below: Offset,
    ) -> impl Iterator<Item = (ProducerId, Offset)> {
        let remote = self
            .is_remote(id, from)
            .then(|| self.remote.aborted(id, from, below))
            .flatten();
        let local = self
            .logs
            .get(id)
            .filter(|_| remote.is_none())
            .map(|log| log.aborted(from, below));
        remote
            .into_iter()
            .flatten()
            .chain(local.into_iter().flatten())
    }

    /// The state of a log's producers, in order of id.
    pub fn producers(&self, id: LogId) -> impl Iterator<Item = ProducerState> {
        self.logs.get(id).into_iter().flat_map(Log::producers)
    }

    /// The state of one producer, if the log knows it.
    #[must_use]
    pub fn producer(&self, id: LogId, producer: ProducerId) -> Option<ProducerState> {
        self.logs.get(id)?.producer(producer)
    }

    /// The metadata snapshots, including incomplete ones, that were in a log's directory at startup.
    pub fn snapshot_names(&self, id: LogId) -> Vec<Name> {
        self.logs
            .get(id)
            .map_or_else(Vec::new, |log| log.metadata_snapshots().to_vec())
    }

    /// The cluster that the directories belong to, once it is known.
    #[must_use]
    pub fn cluster_id(&self) -> Option<&str> {
        self.io.config.cluster_id.as_deref()
    }

    /// The id in a directory's `meta.properties`, once that has been read.
    #[must_use]
    pub fn directory_id(&self, dir: usize) -> Option<Uuid> {
        self.dirs.get(dir)?.id
    }

    /// The inverse of [`directory_id`](LogStore::directory_id).
    #[must_use]
    pub fn directory_of(&self, id: Uuid) -> Option<usize> {
        self.dirs
            .iter()
            .position(|directory| directory.id == Some(id))
    }

    /// The number of logs in a directory.
    #[must_use]
    pub fn log_count(&self, dir: usize) -> usize {
        self.logs.in_directory(dir).len()
    }

    /// Whether the directory is in service.
    #[must_use]
    pub fn directory_online(&self, dir: usize) -> bool {
        dir < self.dirs.len() && !self.io.has_failed(dir)
    }

    /// Whether the directory is in service and is one of `log.dirs`, unlike a separate `metadata.log.dir`.
    #[must_use]
    pub fn holds_partitions(&self, dir: usize) -> bool {
        let config = &self.io.config;
        self.directory_online(dir)
            && !(config.is_metadata_dir_separate && dir == config.metadata_dir)
    }

    /// Whether a directory failed before its id was read. Its logs are then unknown too.
    #[must_use]
    pub fn has_unidentified_directory(&self) -> bool {
        self.dirs
            .iter()
            .any(|directory| directory.has_failed(&self.io) && directory.id.is_none())
    }

    /// Whether any directory has failed since startup.
    #[must_use]
    pub fn has_failed_directory(&self) -> bool {
        self.dirs
            .iter()
            .any(|directory| directory.has_failed(&self.io))
    }

    /// Whether any directory is a copy. Its list of incarnations then does not prove that it has the latest records.
    #[must_use]
    pub fn has_copied_directory(&self) -> bool {
        self.online_directories()
            .any(|directory| directory.incarnations.is_copy())
    }

    /// Whether the times of this directory's files show that they are copies.
    #[must_use]
    pub fn has_copied_files(&self, dir: usize) -> bool {
        self.dirs[dir].incarnations.has_copied_files()
    }

    /// When the directory's files were created or copied; 0 if unknown.
    #[must_use]
    pub fn created_ns(&self, dir: usize) -> u64 {
        self.dirs[dir].incarnations.created_ns()
    }

    /// A number that changes when the directory's files are copied; 0 if unknown.
    #[must_use]
    pub fn fingerprint(&self, dir: usize) -> u64 {
        self.dirs[dir].incarnations.fingerprint()
    }

    /// The [fingerprint](LogStore::fingerprint) of the directory that has the metadata log.
    #[must_use]
    pub fn metadata_fingerprint(&self) -> u64 {
        self.fingerprint(self.io.config.metadata_dir)
    }

    /// Whether the directory durably lists any broker incarnation.
    #[must_use]
    pub fn lists_incarnations(&self, dir: usize) -> bool {
        !self.dirs[dir].incarnations.is_empty()
    }

    /// Whether the directory rejects producers' batches for lack of disk space.
    #[must_use]
    pub fn is_full(&self, dir: usize) -> bool {
        self.directory_online(dir) && self.dirs[dir].reserve.is_full()
    }

    /// Whether the directory of this log [is full](LogStore::is_full).
    #[must_use]
    pub fn is_in_full_directory(&self, id: LogId) -> bool {
        self.logs.get(id).is_some_and(|log| self.is_full(log.dir()))
    }

    /// The folders in `trialog.journal.dir`, if that volume is full.
    pub fn full_journal_folders(&self, now: Instant) -> impl Iterator<Item = &str> {
        let dirs = self.dirs.iter().zip(&self.io.volumes);
        dirs.filter(move |(dir, _)| dir.is_journal_volume_full(&self.io, now))
            .map(|(_, volume)| volume.journal_path())
    }

    /// The space of a directory that is in service, once the driver has reported it.
    #[must_use]
    pub fn usage(&self, dir: usize) -> Option<DiskUsage> {
        self.io
            .volumes
            .get(dir)?
            .usage
            .filter(|_| self.directory_online(dir))
    }

    /// Whether its reserve is used up too, so that even the node's own writes keep failing.
    #[must_use]
    pub fn is_exhausted(&self, dir: usize) -> bool {
        self.is_full(dir) && self.dirs[dir].reserve.is_exhausted()
    }

    /// Whether startup found every synced record. `is_assigned` says whether the metadata expects a missing log on this broker. Valid once
    /// all logs are open.
    #[must_use]
    pub fn found_all_synced_records(&self, is_assigned: impl Fn(&Missing) -> bool) -> bool {
        self.online_directories()
            .all(|directory| directory.incarnations.is_complete(&is_assigned))
    }

    /// Whether every directory durably lists this incarnation.
    #[must_use]
    pub fn has_incarnation(&self, incarnation: Uuid) -> bool {
        self.online_directories()
            .all(|directory| directory.incarnations.contains(incarnation))
    }

    /// The broker epoch of the last clean shutdown, if all directories agree on it.
    #[must_use]
    pub fn clean_epoch(&self) -> Option<i64> {
        let mut epochs = self
            .online_directories()
            .map(|directory| directory.clean_epoch);
        let first = epochs.next()??;
        epochs.all(|other| other == Some(first)).then_some(first)
    }

    /// Asserts the invariants of the plans, and of every online log.
    ///
    /// # Panics
    /// If one is violated, which is a bug of the broker.
    pub fn check(&self) {
        self.io.check();
        self.logs
            .iter()
            .filter(|log| log.is_serving())
            .for_each(Log::check);
    }

    fn online_directories(&self) -> impl Iterator<Item = &Directory> {
        self.dirs
            .iter()
            .filter(|directory| !directory.has_failed(&self.io))
    }
}
