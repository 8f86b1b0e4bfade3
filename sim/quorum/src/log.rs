//! A metadata log in memory. It guarantees only what the log store documents: operations complete
//! in any order, and a crash keeps any prefix of the unsynced batches.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use trialog_base::io::{Component, Cx};
use trialog_log::{
    Append, AppendError, Appended, Epochs, LogEvent, Read, ReadError, ReadId, ReadOutcome, Records,
};
use trialog_quorum::{
    Content, Control, DirectoryOrigin, LogEnd, MetadataLog, ReplicaKey, SnapshotId, VoterSet,
    records,
};
use trialog_sim_base::choice::Draws;
use trialog_wire::ids::{LeaderEpoch, LogId, Offset, Uuid};
use trialog_wire::wire::{Str, batch};

pub const CLUSTER_ID: &str = "quorum-world";
pub const LOG: LogId = LogId(0);
/// A read of so many latest batches needs no disk.
const CACHED_BATCHES: usize = 3;
/// Every disk has a partition of this topic, by which an observer recognizes its cluster's snapshots.
pub const TOPIC_ID: Uuid = Uuid([0x55; 16]);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    pub base: Offset,
    pub end: Offset,
    pub epoch: LeaderEpoch,
    pub bytes: Bytes,
    /// The voter set in it.
    pub voters: Option<Vec<ReplicaKey>>,
}

#[derive(Debug)]
enum Operation {
    Sync(Offset),
    /// Carries out the oldest of [`MemoryLog::truncations`].
    Truncate,
    MoveStart(Offset),
    Read(ReadId, Records),
    ReadFile(ReadId, String),
    Replace(ReadId, String, Bytes),
    Remove(String),
}

#[derive(Clone, Copy, Debug)]
enum Truncation {
    To(Offset),
    All(Offset),
}

#[derive(Debug)]
pub struct MemoryLog {
    /// The durable small files.
    pub files: BTreeMap<String, Bytes>,
    pub origin: DirectoryOrigin,
    key: ReplicaKey,
    /// Begins at `durable_start`.
    batches: Vec<Batch>,
    epochs: Epochs,
    durable_start: Offset,
    start: Offset,
    synced: Offset,
    high_watermark: Offset,
    truncations: VecDeque<Truncation>,
    /// Files whose removal no sync of the directory has followed.
    unlinked: Vec<(String, Bytes)>,
    in_flight: BTreeMap<u64, Operation>,
    /// The operations that the world has not scheduled yet.
    issued: Vec<u64>,
    next_operation: u64,
}

impl MemoryLog {
    pub fn new(key: ReplicaKey) -> MemoryLog {
        MemoryLog {
            files: BTreeMap::new(),
            origin: DirectoryOrigin::default(),
            key,
            batches: Vec::new(),
            epochs: Epochs::default(),
            durable_start: Offset(0),
            start: Offset(0),
            synced: Offset(0),
            high_watermark: Offset(0),
            truncations: VecDeque::new(),
            unlinked: Vec::new(),
            in_flight: BTreeMap::new(),
            issued: Vec::new(),
            next_operation: 0,
        }
    }

    /// A file copy of what is durable now.
    pub fn backup(&self) -> MemoryLog {
        let mut backup = MemoryLog {
            files: self.files.clone(),
            origin: DirectoryOrigin {
                fingerprint: u64::MAX / 2,
                created_ns: self.origin.created_ns + 1,
                ..self.origin
            },
            batches: self.batches.clone(),
            epochs: self.epochs.clone(),
            durable_start: self.durable_start,
            start: self.durable_start,
            high_watermark: self.durable_start,
            ..MemoryLog::new(self.key)
        };
        backup.apply(Truncation::To(self.synced));
        backup
    }

    pub fn key(&self) -> ReplicaKey {
        self.key
    }

    pub fn start(&self) -> Offset {
        self.start
    }

    pub fn end(&self) -> Offset {
        self.batches.last().map_or(self.start, |batch| batch.end)
    }

    pub fn synced(&self) -> Offset {
        self.synced
    }

    pub fn batches_from(&self, from: Offset) -> &[Batch] {
        &self.batches[self.batches.partition_point(|batch| batch.end <= from)..]
    }

    /// Whether the log has the batch, or a snapshot has replaced its offsets.
    pub fn has(&self, batch: &Batch) -> bool {
        batch.end <= self.start || self.batches_from(batch.base).first() == Some(batch)
    }

    pub fn has_synced(&self, batch: &Batch) -> bool {
        self.has(batch) && batch.end <= self.synced
    }

    pub fn pending_truncations(&self) -> usize {
        self.truncations.len()
    }

    pub fn is_truncation(&self, operation: u64) -> bool {
        matches!(self.in_flight.get(&operation), Some(Operation::Truncate))
    }

    pub fn take_issued(&mut self) -> Vec<u64> {
        std::mem::take(&mut self.issued)
    }

    /// The name and content of the file that an operation writes.
    pub fn written_by(&self, operation: u64) -> Option<(&str, &Bytes)> {
        match self.in_flight.get(&operation)? {
            Operation::Replace(_, name, content) => Some((name, content)),
            _ => None,
        }
    }

    /// The offset to which an operation truncates the log, unless it empties it.
    pub fn truncated_by(&self, operation: u64) -> Option<Offset> {
        match self.truncations.back()? {
            Truncation::To(end) if self.is_truncation(operation) => Some(*end),
            Truncation::To(_) | Truncation::All(_) => None,
        }
    }

    /// Whether an operation deletes a file, or records from the start of the log.
    pub fn is_deletion(&self, operation: u64) -> bool {
        matches!(
            self.in_flight.get(&operation),
            Some(Operation::MoveStart(_) | Operation::Remove(_) | Operation::Truncate)
        )
    }

    /// Where the log will start once the operations in flight have completed.
    pub fn pending_start(&self) -> Offset {
        match self.truncations.back() {
            Some(Truncation::All(start)) => *start,
            Some(Truncation::To(_)) | None => self.start,
        }
    }

    /// The end of the newest durable snapshot that is not being removed; 0 without one.
    pub fn snapshot_end(&self) -> Offset {
        let is_removed = |name: &String| {
            let mut operations = self.in_flight.values();
            operations.any(|operation| matches!(operation, Operation::Remove(file) if file == name))
        };
        let kept = self.files.keys().filter(|name| !is_removed(name));
        let ids = kept.filter_map(|name| SnapshotId::from_file_name(name));
        ids.map(|id| id.end).max().unwrap_or_default()
    }

    pub fn complete(&mut self, operation: u64) -> Option<LogEvent> {
        match self.in_flight.remove(&operation)? {
            Operation::Sync(end) if end <= self.synced => None,
            Operation::Sync(end) => {
                self.synced = end;
                Some(LogEvent::Acknowledged(LOG, end))
            }
            Operation::Truncate => {
                let truncation = self.truncations.pop_front()?;
                self.apply(truncation);
                Some(LogEvent::Truncated(LOG, self.end()))
            }
            Operation::MoveStart(start) => {
                self.durable_start = self.durable_start.max(start);
                self.synced = self.synced.max(start);
                self.batches.retain(|batch| batch.end > start);
                self.epochs.truncate_start(start);
                Some(LogEvent::Acknowledged(LOG, self.synced))
            }
            Operation::Read(id, records) => Some(LogEvent::ReadDone(id, Ok(records))),
            Operation::ReadFile(id, name) => {
                Some(LogEvent::FileRead(id, Ok(self.files.get(&name).cloned())))
            }
            Operation::Replace(id, name, content) => {
                self.files.insert(name, content);
                self.unlinked.clear();
                Some(LogEvent::FileReplaced(id, Ok(())))
            }
            Operation::Remove(name) => {
                self.unlinked.extend(self.files.remove_entry(&name));
                None
            }
        }
    }

    /// Ends the operation with an error and no effect, if it writes a snapshot.
    pub fn fail_snapshot_write(&mut self, operation: u64) -> Option<LogEvent> {
        let id = match self.in_flight.get(&operation)? {
            Operation::Replace(id, name, _) if SnapshotId::from_file_name(name).is_some() => *id,
            _ => return None,
        };
        self.in_flight.remove(&operation);
        Some(LogEvent::FileReplaced(id, Err("no space".to_owned())))
    }

    /// Leaves what a recovery after a power loss may find.
    pub fn crash(&mut self, draws: &mut Draws) {
        for operation in Vec::from_iter(self.in_flight.keys().copied()) {
            if draws.one_in(3) {
                self.complete(operation);
            }
        }
        self.in_flight.clear();
        self.truncations.clear();
        self.files
            .extend(self.unlinked.drain(..).filter(|_| draws.one_in(2)));
        self.start = self.durable_start;
        self.high_watermark = self.start;
        self.apply(Truncation::To(self.synced));
    }

    fn apply(&mut self, truncation: Truncation) {
        match truncation {
            Truncation::To(end) if end >= self.start => {
                self.batches.retain(|batch| batch.end <= end);
                self.epochs.truncate_end(self.end());
            }
            Truncation::To(start) | Truncation::All(start) => {
                self.batches.clear();
                self.epochs = Epochs::default();
                self.start = start;
                self.durable_start = start;
            }
        }
        self.synced = self.end();
        self.in_flight
            .retain(|_, operation| !matches!(operation, Operation::Sync(_)));
    }

    fn issue(&mut self, operation: impl FnOnce(ReadId) -> Operation) -> ReadId {
        let id = ReadId {
            log: Some(LOG),
            nth: self.next_operation,
            component: Component::Quorum,
        };
        self.next_operation += 1;
        self.in_flight.insert(id.nth, operation(id));
        self.issued.push(id.nth);
        id
    }
}

impl MetadataLog for MemoryLog {
    fn read_file(&mut self, _: &mut Cx, _: LogId, name: &str) -> ReadId {
        self.issue(|id| Operation::ReadFile(id, name.to_owned()))
    }

    fn read_root_file(&mut self, cx: &mut Cx, log: LogId, name: &str) -> ReadId {
        self.read_file(cx, log, name)
    }

    fn replace_file(&mut self, _: &mut Cx, _: LogId, name: &str, content: Bytes) -> ReadId {
        self.issue(|id| Operation::Replace(id, name.to_owned(), content))
    }

    fn snapshot_names(&self, _: LogId) -> Vec<String> {
        let names = self
            .files
            .keys()
            .filter(|name| name.ends_with(".checkpoint"));
        names.cloned().collect()
    }

    fn remove_file(&mut self, _: &mut Cx, _: LogId, name: &str) {
        self.issue(|_| Operation::Remove(name.to_owned()));
    }

    fn size_bytes(&self, _: LogId) -> u64 {
        self.batches
            .iter()
            .map(|batch| batch.bytes.len() as u64)
            .sum()
    }

    fn delete_before(&mut self, _: &mut Cx, _: LogId, offset: Offset) {
        if self.truncations.is_empty() && self.start < offset && offset <= self.high_watermark {
            self.start = offset;
            self.issue(|_| Operation::MoveStart(offset));
        }
    }

    fn bounds(&self, _: LogId) -> (Offset, Offset) {
        (self.start, self.end())
    }

    fn last_epoch(&self, _: LogId) -> LeaderEpoch {
        self.epochs.latest().unwrap_or(LeaderEpoch::NONE)
    }

    fn epoch_end(&self, _: LogId, epoch: LeaderEpoch) -> LogEnd {
        let (epoch, offset) = self.epochs.end_offset(epoch, self.end());
        LogEnd { epoch, offset }
    }

    fn truncate(&mut self, _: &mut Cx, _: LogId, to: Offset) {
        self.truncations.push_back(Truncation::To(to));
        self.issue(|_| Operation::Truncate);
    }

    fn truncate_fully(&mut self, _: &mut Cx, _: LogId, start: Offset) {
        self.truncations.push_back(Truncation::All(start));
        self.issue(|_| Operation::Truncate);
    }

    fn cluster_id(&self) -> Option<Str> {
        Some(Str::from_static(CLUSTER_ID))
    }

    fn read(&mut self, _: &mut Cx, _: LogId, read: Read) -> Result<ReadOutcome, ReadError> {
        let (start, end) = (self.start, self.end());
        if !(start..=end).contains(&read.from) {
            return Err(ReadError::OutOfRange { start, end });
        }
        let batches = self.batches_from(read.from);
        let mut records = Records {
            buffer: None,
            first: batches.first().map_or(read.from, |batch| batch.base),
            next: read.from,
            ..Records::default()
        };
        for batch in batches.iter().take_while(|batch| batch.end <= read.below) {
            let fits = records.parts.len() + batch.bytes.len() <= read.max_bytes as usize;
            if !(fits || (read.at_least_one && records.parts.is_empty())) {
                break;
            }
            records.parts.push(batch.bytes.clone());
            records.next = batch.end;
        }
        Ok(
            if batches.len() <= CACHED_BATCHES || records.parts.is_empty() {
                ReadOutcome::Ready(records)
            } else {
                ReadOutcome::Later(self.issue(|id| Operation::Read(id, records)))
            },
        )
    }

    fn append(&mut self, _: &mut Cx, _: LogId, append: Append) -> Result<Appended, AppendError> {
        if !self.truncations.is_empty() {
            return Err(AppendError::Truncating);
        }
        let (base, epoch, header) = (self.end(), append.epoch, append.batch.header);
        let last = Offset(base.0 + i64::from(header.last_offset_delta));
        let prefix = batch::prefix(base, header.length, epoch);
        let bytes = Bytes::from([&prefix[..], &append.batch.body[..]].concat());
        self.epochs.assign(epoch, base);
        self.batches.push(Batch {
            base,
            end: last.next(),
            epoch,
            voters: header.is_control().then(|| voters_in(&bytes)).flatten(),
            bytes,
        });
        self.issue(|_| Operation::Sync(last.next()));
        Ok(Appended {
            base,
            last,
            log_append_time: -1,
            duplicate: false,
        })
    }

    fn directory_id(&self, _: LogId) -> Uuid {
        self.key.directory
    }

    fn origin(&self, _: LogId) -> DirectoryOrigin {
        self.origin
    }

    fn topic_ids(&self) -> BTreeSet<Uuid> {
        BTreeSet::from([TOPIC_ID])
    }

    fn note_high_watermark(&mut self, _: LogId, offset: Offset) {
        self.high_watermark = offset;
    }
}

pub fn content_of(batch: &Bytes) -> Content {
    records::decode(batch)
        .expect("an intact batch")
        .remove(0)
        .content
}

fn voters_in(batch: &Bytes) -> Option<Vec<ReplicaKey>> {
    let Content::Control(controls) = content_of(batch) else {
        return None;
    };
    controls.iter().find_map(|control| match control {
        Control::Voters(record) => Some(VoterSet::from(record).keys().collect()),
        _ => None,
    })
}
