//! The quorum's interface to the log store. It is a trait so that the quorum can be tested without a disk.

use std::collections::BTreeSet;

use bytes::Bytes;
use trialog_base::io::{Cx, Name};
use trialog_log::{Append, AppendError, Appended, LogStore, Read, ReadError, ReadId, ReadOutcome};
use trialog_wire::Str;
use trialog_wire::ids::{LeaderEpoch, LogId, Offset, Uuid};

use super::LogEnd;

/// The signs that a log directory was restored from a backup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DirectoryOrigin {
    /// Changes when the directory's files are copied; 0 if unknown.
    pub fingerprint: u64,
    /// When its files were created or copied; 0 if unknown.
    pub created_ns: u64,
    /// The times of its files show that they are copies.
    pub has_copied_files: bool,
    /// `trialog-incarnations` names a broker incarnation.
    pub lists_incarnations: bool,
}

/// The metadata log and the small files beside it.
pub trait MetadataLog {
    /// Reads a small file in the partition directory of `log`.
    fn read_file(&mut self, cx: &mut Cx, log: LogId, name: &str) -> ReadId;
    /// Reads a small file in the log directory that contains `log`.
    fn read_root_file(&mut self, cx: &mut Cx, log: LogId, name: &str) -> ReadId;
    /// Durably replaces a small file in the partition directory of `log`.
    fn replace_file(&mut self, cx: &mut Cx, log: LogId, name: &str, content: Bytes) -> ReadId;
    /// The names of the snapshot files, including unfinished ones, that were found when the log was opened.
    fn snapshot_names(&self, log: LogId) -> Vec<String>;
    /// Removes a small file from the partition directory of `log`.
    fn remove_file(&mut self, cx: &mut Cx, log: LogId, name: &str);
    /// The size of the log.
    fn size_bytes(&self, log: LogId) -> u64;
    /// Deletes the records before `offset`.
    fn delete_before(&mut self, cx: &mut Cx, log: LogId, offset: Offset);
    /// The log start offset and the log end offset.
    fn bounds(&self, log: LogId) -> (Offset, Offset);
    /// The epoch of the last batch.
    fn last_epoch(&self, log: LogId) -> LeaderEpoch;
    /// The greatest epoch in the log up to `epoch`, and its end offset; (-1, -1) if there is none.
    fn epoch_end(&self, log: LogId, epoch: LeaderEpoch) -> LogEnd;
    /// Removes every batch that ends above `to`. [`LogEvent::Truncated`](trialog_log::LogEvent::Truncated) follows.
    fn truncate(&mut self, cx: &mut Cx, log: LogId, to: Offset);
    /// Removes every record, and restarts the log at `start`. The same event follows.
    fn truncate_fully(&mut self, cx: &mut Cx, log: LogId, start: Offset);
    /// The id of the cluster.
    fn cluster_id(&self) -> Option<Str>;
    /// Reads complete batches.
    fn read(&mut self, cx: &mut Cx, log: LogId, read: Read) -> Result<ReadOutcome, ReadError>;
    /// Appends a batch.
    fn append(&mut self, cx: &mut Cx, log: LogId, append: Append) -> Result<Appended, AppendError>;
    /// The id of the log directory that contains `log`; [`Uuid::ZERO`] if it has none.
    fn directory_id(&self, log: LogId) -> Uuid;
    /// The signs that this log directory was restored from a backup.
    fn origin(&self, log: LogId) -> DirectoryOrigin;
    /// The topics of the partitions in all log directories. [`Uuid::ZERO`] stands for ids that are not read yet.
    fn topic_ids(&self) -> BTreeSet<Uuid>;
    /// Passes the high watermark to the log.
    fn note_high_watermark(&mut self, log: LogId, offset: Offset);
}

impl MetadataLog for LogStore {
    fn read_file(&mut self, cx: &mut Cx, log: LogId, name: &str) -> ReadId {
        LogStore::read_file(self, cx, log, file_name(name))
    }

    fn read_root_file(&mut self, cx: &mut Cx, log: LogId, name: &str) -> ReadId {
        let dir = self.view(log).map_or(0, |view| view.dir);
        LogStore::read_root_file(self, cx, dir, file_name(name))
    }

    fn replace_file(&mut self, cx: &mut Cx, log: LogId, name: &str, content: Bytes) -> ReadId {
        LogStore::replace_file(self, cx, log, file_name(name), content)
    }

    fn snapshot_names(&self, log: LogId) -> Vec<String> {
        let names = LogStore::snapshot_names(self, log).into_iter();
        names.map(|name| name.as_str().to_owned()).collect()
    }

    fn remove_file(&mut self, cx: &mut Cx, log: LogId, name: &str) {
        LogStore::remove_file(self, cx, log, file_name(name));
    }

    fn size_bytes(&self, log: LogId) -> u64 {
        self.view(log).map_or(0, |view| view.size_bytes())
    }

    fn delete_before(&mut self, cx: &mut Cx, log: LogId, offset: Offset) {
        // If the store rejects this, the next snapshot tries again.
        let _ = self.delete_records(cx, log, offset);
    }

    fn bounds(&self, log: LogId) -> (Offset, Offset) {
        self.view(log)
            .map_or((Offset(0), Offset(0)), |view| (view.start, view.end))
    }

    fn last_epoch(&self, log: LogId) -> LeaderEpoch {
        self.view(log)
            .map_or(LeaderEpoch::NONE, |view| view.last_epoch)
    }

    fn epoch_end(&self, log: LogId, epoch: LeaderEpoch) -> LogEnd {
        let (epoch, offset) = self.epoch_end_offset(log, epoch);
        LogEnd { epoch, offset }
    }

    fn truncate(&mut self, cx: &mut Cx, log: LogId, to: Offset) {
        LogStore::truncate(self, cx, log, to);
    }

    fn truncate_fully(&mut self, cx: &mut Cx, log: LogId, start: Offset) {
        LogStore::truncate_fully(self, cx, log, start);
    }

    fn cluster_id(&self) -> Option<Str> {
        LogStore::cluster_id(self).map(|id| Str::from(id.to_owned()))
    }

    fn read(&mut self, cx: &mut Cx, log: LogId, read: Read) -> Result<ReadOutcome, ReadError> {
        LogStore::read(self, cx, log, read)
    }

    fn append(&mut self, cx: &mut Cx, log: LogId, append: Append) -> Result<Appended, AppendError> {
        LogStore::append(self, cx, log, append)
    }

    fn directory_id(&self, log: LogId) -> Uuid {
        let dir = self.view(log).map(|view| view.dir);
        dir.and_then(|dir| LogStore::directory_id(self, dir))
            .unwrap_or(Uuid::ZERO)
    }

    fn origin(&self, log: LogId) -> DirectoryOrigin {
        let Some(dir) = self.view(log).map(|view| view.dir) else {
            return DirectoryOrigin::default();
        };
        DirectoryOrigin {
            fingerprint: self.fingerprint(dir),
            created_ns: self.created_ns(dir),
            has_copied_files: self.has_copied_files(dir),
            lists_incarnations: self.lists_incarnations(dir),
        }
    }

    fn topic_ids(&self) -> BTreeSet<Uuid> {
        let ids = self.logs().filter_map(|log| Some(self.view(log)?.topic_id));
        ids.filter(|id| *id != Uuid::METADATA_TOPIC).collect()
    }

    fn note_high_watermark(&mut self, log: LogId, offset: Offset) {
        LogStore::note_high_watermark(self, log, offset);
    }
}

fn file_name(name: &str) -> Name {
    Name::new(name).unwrap_or_else(|| panic!("{name} is a file name"))
}
