//! A store with a disk, jobs and a clock around it, all driven by one seed.

use std::time::Duration;

use bytes::Bytes;
use trialog_base::event::Event;
use trialog_base::io::{Boot, Cx, DiskOp, DiskPriority, Effect, Effects, LogDirBoot, Token};
use trialog_base::mark::MarkId;
use trialog_base::mutant::Mutants;
use trialog_base::rng::Rng;
use trialog_base::time::{Instant, Now, WallMs};
use trialog_base::work::{self, Job, JobResult, TimestampTarget, ValidBatch};
use trialog_test_disk::{Disk, Draws};
use trialog_wire::batch::{BatchOptions, RecordToWrite, encode_batch};
use trialog_wire::ids::{DirId, LeaderEpoch, LogId, Offset, PartitionIndex, ProducerId, Uuid};

use crate::{
    Append, AppendError, Appended, LogConfig, LogEvent, LogStore, LookupOutcome, NewLog, Origin,
    Read, ReadError, ReadOutcome, Records, StoreConfig, TimestampQuery,
};

pub(super) const ROOT: DirId = DirId(7);
pub(super) const META: &[u8] =
    b"version=1\nnode.id=1\ncluster.id=c\ndirectory.id=AAAAAAAAAAAAAAAAAAAAAQ\n";

/// The world.
pub(super) struct World {
    pub(super) store: LogStore,
    pub(super) disk: Disk,
    pub(super) draws: Draws,
    pub(super) now: Now,
    pub(super) mutants: Mutants,
    pub(super) config: StoreConfig,
    /// The operations of this priority collect in `starved`, and do not reach the disk.
    pub(super) starved_priority: Option<DiskPriority>,
    /// So do the renames of this root's manifest.
    pub(super) starved_manifest: Option<DirId>,
    pub(super) starved: Vec<(Token, DiskOp)>,
    jobs: Vec<(Token, Job)>,
    out: Effects,
    /// All events that the store has reported so far.
    pub(super) reported: Vec<LogEvent>,
    pub(super) events: Vec<Event>,
}

pub(super) fn boot() -> Boot {
    Boot {
        boot_id: [1; 16],
        journal_dir: None,
        log_dirs: vec![LogDirBoot {
            dir: ROOT,
            path: "/data".to_owned(),
            fingerprint: 0,
            created_ns: 0,
            copied: false,
        }],
        listeners: Vec::new(),
    }
}

impl World {
    pub(super) fn new(seed: u64, config: StoreConfig) -> World {
        let mut disk = Disk::new(ROOT);
        disk.put("meta.properties", META);
        World {
            store: LogStore::new(config.clone(), &boot()),
            disk,
            draws: Draws(seed),
            now: Now {
                mono: Instant(0),
                wall: WallMs(1_000_000),
            },
            mutants: Mutants::NONE,
            config,
            starved_priority: None,
            starved_manifest: None,
            starved: Vec::new(),
            jobs: Vec::new(),
            out: Effects::default(),
            reported: Vec::new(),
            events: Vec::new(),
        }
    }

    /// Calls the store and collects its effects.
    pub(super) fn call<T>(&mut self, call: impl FnOnce(&mut LogStore, &mut Cx<'_>) -> T) -> T {
        let rng = Rng::new([9; 32]);
        let mut cx = Cx::new(self.now, &mut self.out, &rng, &mut self.mutants);
        let result = call(&mut self.store, &mut cx);
        self.store.submit(&mut cx);
        for effect in std::mem::take(&mut self.out.effects) {
            match effect {
                Effect::Disk {
                    token,
                    op,
                    priority,
                } if Some(priority) == self.starved_priority => self.starved.push((token, op)),
                Effect::Disk { token, op, .. } if self.is_starved_manifest(&op) => {
                    self.starved.push((token, op))
                }
                Effect::Disk { token, op, .. } => self.disk.issue(token, op),
                Effect::Work { token, job } => self.jobs.push((token, job)),
                other => panic!("the store asked for {other:?}"),
            }
        }
        self.events.append(&mut self.out.events);
        while let Some(event) = self.store.next_event() {
            self.reported.push(event);
        }
        result
    }

    fn is_starved_manifest(&self, op: &DiskOp) -> bool {
        matches!(op, DiskOp::Rename { dir, to, .. }
            if Some(*dir) == self.starved_manifest && to.as_str() == crate::format::manifest::FILE)
    }

    /// One completion or wakeup; false if nothing is under way.
    pub(super) fn step(&mut self) -> bool {
        self.now.mono = self.now.mono + Duration::from_micros(50);
        let due = self
            .store
            .next_wakeup()
            .is_some_and(|(at, _)| at <= self.now.mono);
        if due {
            self.call(LogStore::on_wakeup);
            return true;
        }
        if !self.jobs.is_empty() && (self.disk.is_idle() || self.draws.one_in(2)) {
            let at = self.draws.below(self.jobs.len());
            let (token, job) = self.jobs.remove(at);
            let result: JobResult = work::run(job);
            self.call(|store, cx| store.on_worked(cx, token, result));
            return true;
        }
        match self.disk.complete(&mut self.draws) {
            Some((token, result)) => {
                self.call(|store, cx| store.on_disk(cx, token, result));
                true
            }
            None => false,
        }
    }

    pub(super) fn settle(&mut self) {
        for _ in 0..1_000_000 {
            if !self.step() {
                return;
            }
        }
        panic!("the store does not come to rest");
    }

    /// From now on, every batch is written to its segment at once, as a large one is.
    pub(super) fn bypass_journal(&mut self) {
        self.config.journal_bypass_bytes = 0;
        self.store.io.config.journal_bypass_bytes = 0;
    }

    /// Waits until the segments have all batches, and the recovery points say so. The journal then repairs no damage.
    pub(super) fn write_back(&mut self) {
        self.sleep(self.config.writeback_delay_ms);
        self.sleep(self.config.checkpoint_interval_ms);
    }

    /// Leaves the directory as software without a journal would have left it.
    pub(super) fn remove_journal_as_if_unused(&mut self) {
        for path in self.disk.tree().into_keys() {
            let (dir, name) = path.rsplit_once('/').unwrap_or(("", &path));
            let kinds = ["trialog-journal-", "trialog-unsynced-", "trialog-manifest"];
            if kinds.iter().any(|kind| name.starts_with(kind)) {
                self.disk.remove(dir, name);
            }
        }
        self.disk.put("meta.properties", META);
    }

    /// Removes the length markers, as Apache Kafka and earlier releases do when they open a log.
    pub(super) fn remove_length_markers(&mut self) {
        for path in self.disk.tree().into_keys() {
            if let Some((dir, name)) = path.rsplit_once('/')
                && (name.contains("trialog-length-") || name.contains("trialog-aborted-"))
            {
                self.disk.remove(dir, name);
            }
        }
    }

    /// Time passes.
    pub(super) fn sleep(&mut self, ms: u64) {
        self.now.mono = self.now.mono + Duration::from_millis(ms);
        self.now.wall = WallMs(self.now.wall.0 + ms as i64);
        self.settle();
    }

    pub(super) fn start(&mut self) {
        self.call(LogStore::start);
        self.settle();
    }

    /// Stops cleanly and makes a store that has not started.
    pub(super) fn stop(&mut self) {
        self.call(|store, cx| store.shutdown(cx, 5));
        self.settle();
        assert!(
            self.reported.contains(&LogEvent::Stopped),
            "{:?}",
            self.reported.last()
        );
        self.replace_store(false, false);
    }

    /// Crashes and starts again; the log `t` then.
    pub(super) fn restart(&mut self, power: bool) -> LogId {
        self.crash(power);
        self.start();
        self.find("t")
    }

    /// Crashes and makes a store that has not started.
    pub(super) fn crash(&mut self, power: bool) {
        self.replace_store(true, power);
    }

    fn replace_store(&mut self, crash: bool, power: bool) {
        assert!(crash || self.disk.is_idle());
        self.disk.crash(&mut self.draws, power);
        self.jobs.clear();
        self.reported.clear();
        self.store = LogStore::new(self.config.clone(), &boot());
    }

    pub(super) fn create(&mut self, topic: &str, config: LogConfig) -> LogId {
        let id = self.begin_create(topic, config);
        self.settle();
        assert!(
            self.reported.contains(&LogEvent::Opened(id)),
            "{:?}",
            self.reported
        );
        id
    }

    pub(super) fn begin_create(&mut self, topic: &str, config: LogConfig) -> LogId {
        self.begin_create_as(topic, topic, config)
    }

    pub(super) fn begin_create_as(&mut self, topic: &str, id: &str, config: LogConfig) -> LogId {
        let new = NewLog {
            topic: topic.to_owned(),
            topic_id: topic_id(id),
            partition: PartitionIndex(0),
            config,
            dir: None,
        };
        self.call(|store, cx| store.create(cx, new))
    }

    pub(super) fn find(&self, topic: &str) -> LogId {
        self.store
            .find(topic_id(topic), PartitionIndex(0))
            .expect("the log is there")
    }

    pub(super) fn find_metadata(&self) -> LogId {
        self.store
            .find(Uuid::METADATA_TOPIC, PartitionIndex(0))
            .expect("the metadata log is there")
    }

    pub(super) fn append(&mut self, id: LogId, batch: &Bytes) -> Result<Appended, AppendError> {
        let append = Append {
            batch: ValidBatch::trusted(batch).expect("whole"),
            epoch: LeaderEpoch(0),
            origin: Origin::Client,
        };
        self.call(|store, cx| store.append(cx, id, append))
    }

    /// Appends what must be taken.
    pub(super) fn put(&mut self, id: LogId, batch: &Bytes) -> Appended {
        self.append(id, batch).expect("appended")
    }

    /// Reads, from disk if need be.
    pub(super) fn read(&mut self, id: LogId, from: i64) -> Result<Records, ReadError> {
        self.read_as(id, from, false)
    }

    pub(super) fn read_as(
        &mut self,
        id: LogId,
        from: i64,
        skips_empty: bool,
    ) -> Result<Records, ReadError> {
        let read = Read {
            skips_empty,
            ..self.read_of(id, from)
        };
        self.complete(id, read)
    }

    /// Reads two offsets, and loads at most `size` bytes from the disk at once.
    pub(super) fn read_in_blocks(
        &mut self,
        id: LogId,
        from: i64,
        size: usize,
    ) -> Result<Records, ReadError> {
        let read = Read {
            below: Offset(from + 2),
            block_bytes_max: size as u32,
            ..self.read_of(id, from)
        };
        self.complete(id, read)
    }

    fn read_of(&self, id: LogId, from: i64) -> Read {
        Read {
            from: Offset(from),
            max_bytes: 1 << 20,
            below: self.store.view(id).expect("there").end,
            at_least_one: true,
            skips_empty: false,
            component: trialog_base::io::Component::Api,
            block_bytes_max: u32::MAX,
            is_direct: false,
        }
    }

    fn complete(&mut self, id: LogId, read: Read) -> Result<Records, ReadError> {
        match self.call(|store, cx| store.read(cx, id, read))? {
            ReadOutcome::Ready(records) => Ok(records),
            ReadOutcome::Later(pending) => {
                self.settle();
                let done = self.reported.iter().find_map(|event| match event {
                    LogEvent::ReadDone(id, result) if *id == pending => Some(result.clone()),
                    _ => None,
                });
                done.expect("the read is answered")
            }
        }
    }

    /// Timestamp and offset of the record that a lookup finds.
    pub(super) fn look_up(&mut self, id: LogId, target: TimestampTarget) -> Option<(i64, i64)> {
        let below = self.store.view(id).expect("there").end;
        let query = TimestampQuery { target, below };
        let outcome = self.call(|store, cx| store.lookup_timestamp(cx, id, query));
        let found = match outcome.expect("online") {
            LookupOutcome::Ready(found) => found,
            LookupOutcome::Later(pending) => {
                self.settle();
                let done = self.reported.iter().find_map(|event| match event {
                    LogEvent::LookupDone(id, result) if *id == pending => Some(result.clone()),
                    _ => None,
                });
                done.expect("answered").expect("readable")
            }
        };
        found.map(|found| (found.timestamp, found.offset.0))
    }

    /// The values of all records from the start on, in order of offset; offsets must be dense.
    pub(super) fn values(&mut self, id: LogId) -> Vec<String> {
        let view = self.store.view(id).expect("there");
        assert!(view.health.is_online(), "{:?}", view.health.offline_cause());
        let (mut next, end) = (view.start, view.end);
        let mut values = Vec::new();
        while next < end {
            let records = self.read(id, next.0).expect("readable");
            assert!(records.next > next, "nothing at {next} below {end}");
            for batch in trialog_wire::batch::batches(&records.parts.to_bytes()) {
                let batch = batch.expect("whole");
                assert_eq!(
                    trialog_wire::batch::checksum(&batch.bytes),
                    batch.header.crc
                );
                for (n, value) in decode_values(&batch.records()).into_iter().enumerate() {
                    let offset = batch.header.base_offset.0 + n as i64;
                    if offset >= next.0 {
                        values.push(value);
                    }
                }
            }
            next = records.next;
        }
        values
    }

    pub(super) fn contents(&mut self, id: LogId) -> &mut crate::partition::Contents {
        self.store.logs.get_mut(id).expect("there").contents()
    }

    pub(super) fn marked(&self, mark: impl Into<MarkId>) -> bool {
        self.events.contains(&Event::Mark(mark.into()))
    }

    pub(super) fn acknowledged(&self, id: LogId) -> i64 {
        self.store.view(id).map_or(-1, |view| view.acknowledged.0)
    }
}

pub(super) fn topic_id(topic: &str) -> Uuid {
    let mut id = [0; 16];
    id[..topic.len()].copy_from_slice(topic.as_bytes());
    Uuid(id)
}

/// A batch of records with these values.
pub(super) fn batch(values: &[String], timestamp: i64, producer: Option<(i64, i16, i32)>) -> Bytes {
    let records: Vec<_> = values
        .iter()
        .map(|value| RecordToWrite {
            timestamp,
            value: Some(Bytes::from(value.clone())),
            ..RecordToWrite::default()
        })
        .collect();
    let mut options = BatchOptions::default();
    if let Some((id, epoch, sequence)) = producer {
        options.producer_id = ProducerId(id);
        options.producer_epoch = epoch;
        options.base_sequence = sequence;
    }
    encode_batch(options, &records)
}

fn decode_values(records: &Bytes) -> Vec<String> {
    use trialog_wire::batch::varlong;
    let mut values = Vec::new();
    let mut at = 0;
    while at < records.len() {
        let (len, n) = varlong(&records[at..]).expect("length");
        let end = at + n + len as usize;
        let mut field = at + n + 1;
        for _ in 0..2 {
            field += varlong(&records[field..]).expect("delta").1;
        }
        let (key, n) = varlong(&records[field..]).expect("key");
        assert_eq!(key, -1);
        field += n;
        let (len, n) = varlong(&records[field..]).expect("value");
        let value = &records[field + n..field + n + len as usize];
        values.push(String::from_utf8(value.to_vec()).expect("text"));
        at = end;
    }
    values
}
