//! Log compaction, compared with a list of everything that was appended.

mod swaps;

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Buf, Bytes};
use trialog_base::event::{CleanerEvent, Event};
use trialog_base::io::Component;
use trialog_base::mutant::Mutants;
use trialog_base::work::{TimestampTarget, ValidBatch};
use trialog_wire::batch::{
    ATTRIBUTE_TRANSACTIONAL, BatchOptions, RecordToWrite, batches, encode_batch, varlong,
};
use trialog_wire::ids::{LeaderEpoch, LogId, Offset, ProducerId};

use super::transactions::marker;
use super::world::World;
use super::{fails_with, small, small_log};
use crate::instrumentation::{Mark, Mutant};
use crate::{Append, CleanerConfig, LogConfig, LogEvent, Origin, Read, StoreConfig};

const BACKOFF_MS: u64 = 100;
const DELETE_RETENTION_MS: u64 = 5000;

/// An offset, a key and a value.
type Record = (i64, Bytes, Option<Bytes>);

struct Fixture {
    world: World,
    id: LogId,
    config: LogConfig,
    /// The records that a `read_committed` consumer would get without compaction.
    committed: Vec<Record>,
    /// The records of each open transaction.
    open: BTreeMap<i64, Vec<Record>>,
    /// For each offset in an ended transaction, that of its marker.
    markers: BTreeMap<i64, i64>,
    /// The response to [`LogEvent::Cleanable`].
    replicated: Offset,
}

impl Fixture {
    fn new(seed: u64, mutants: Mutants) -> Fixture {
        Fixture::with_store(seed, mutants, small())
    }

    fn with_store(seed: u64, mutants: Mutants, store: StoreConfig) -> Fixture {
        let cleaner = CleanerConfig {
            backoff_ms: BACKOFF_MS,
            // An odd seed has fewer slots than one segment has keys.
            map_bytes: [4000, 120][seed as usize % 2],
            block_bytes: 700,
            ..CleanerConfig::default()
        };
        let config = LogConfig {
            compact: true,
            delete: false,
            delete_retention_ms: DELETE_RETENTION_MS as i64,
            min_cleanable_ratio_ppm: 0,
            ..small_log()
        };
        let mut world = World::new(seed, StoreConfig { cleaner, ..store });
        world.mutants = mutants;
        world.start();
        Fixture {
            id: world.create("t", config.clone()),
            world,
            config,
            committed: Vec::new(),
            markers: BTreeMap::new(),
            open: BTreeMap::new(),
            replicated: Offset(i64::MAX),
        }
    }

    fn append(&mut self, batch: &Bytes) -> i64 {
        let append = Append {
            batch: ValidBatch::trusted(batch).expect("a batch"),
            epoch: LeaderEpoch(0),
            origin: Origin::Coordinator,
        };
        let id = self.id;
        let appended = self.world.call(|store, cx| store.append(cx, id, append));
        appended.expect("appended").base.0
    }

    /// Appends one batch, within a transaction if there is a `producer`.
    fn put(&mut self, producer: Option<i64>, pairs: &[(String, bool)]) {
        let records = pairs.iter().map(|(key, is_tombstone)| RecordToWrite {
            timestamp: self.world.now.wall.0,
            key: Some(key.clone().into()),
            value: (!is_tombstone)
                .then(|| format!("{:40}", self.world.draws.below(999_999)).into()),
            headers: Vec::new(),
        });
        let records: Vec<_> = records.collect();
        let options = producer.map_or_else(BatchOptions::default, |id| BatchOptions {
            attributes: ATTRIBUTE_TRANSACTIONAL,
            producer_id: ProducerId(id),
            producer_epoch: 0,
            base_sequence: 0,
        });
        let base = self.append(&encode_batch(options, &records));
        let list = match producer {
            Some(id) => self.open.entry(id).or_default(),
            None => &mut self.committed,
        };
        let records = (base..).zip(records);
        list.extend(records.map(|(at, record)| (at, record.key.expect("a key"), record.value)));
    }

    fn end_transaction(&mut self, producer: i64, commit: bool) {
        if let Some(records) = self.open.remove(&producer) {
            let offset = self.append(&marker(producer, 0, 0, commit));
            self.markers.extend(records.iter().map(|it| (it.0, offset)));
            self.committed
                .extend(records.into_iter().filter(|_| commit));
            self.committed.sort();
        }
    }

    /// Appends random batches and transactions, and commits them.
    fn write(&mut self, batches: usize) {
        for _ in 0..batches {
            let draws = &mut self.world.draws;
            let (producer, commit) = (40 + draws.below(3) as i64, draws.one_in(2));
            let pairs: Vec<_> = (0..=draws.below(3))
                .map(|_| (format!("key {}", draws.below(40)), draws.one_in(6)))
                .collect();
            match draws.below(5) {
                0 | 1 => self.put(None, &pairs),
                2 | 3 => self.put(Some(producer), &pairs),
                _ => self.end_transaction(producer, commit),
            }
        }
        for producer in 40..43 {
            self.end_transaction(producer, producer % 2 == 0);
        }
        self.commit();
    }

    /// Pushes everything so far out of the active segment.
    fn roll(&mut self) {
        for _ in 0..20 {
            self.put(None, &[("filler".to_owned(), false)]);
        }
        self.commit();
    }

    fn commit(&mut self) {
        self.world.settle();
        let end = self.end();
        self.world.store.note_high_watermark(self.id, end);
    }

    fn end(&self) -> Offset {
        self.world.store.view(self.id).expect("a log").end
    }

    /// Lets the cleaner's timer fire and runs up to `steps` steps. Returns whether the store is idle.
    fn clean_for(&mut self, steps: usize) -> bool {
        self.world.sleep(BACKOFF_MS);
        for _ in 0..steps {
            let (id, replicated, reported) = (self.id, self.replicated, &mut self.world.reported);
            if let Some(at) = reported.iter().position(|e| *e == LogEvent::Cleanable(id)) {
                reported.remove(at);
                self.world.call(|store, cx| store.clean(cx, id, replicated));
            } else if !self.world.step() {
                return true;
            }
        }
        false
    }

    fn clean(&mut self) {
        assert!(self.clean_for(1_000_000));
    }

    fn restart(&mut self, power: bool) {
        self.id = self.world.restart(power);
        self.world.store.configure(self.id, self.config.clone());
        self.commit();
    }

    /// Reads the log as a `read_committed` consumer does.
    fn read(&mut self) -> Vec<Record> {
        let view = self.world.store.view(self.id).expect("a log");
        assert!(view.health.is_online(), "{:?}", view.health.offline_cause());
        let (mut next, end, mut found) = (view.start, view.end, Vec::new());
        assert_eq!(self.world.store.last_stable_offset(self.id, end), end);
        while next < end {
            let read = self.world.read_as(self.id, next.0, true).expect("readable");
            let first = batches(&read.parts.to_bytes()).flatten().next();
            assert!(
                first.is_some_and(|batch| batch.header.count > 0),
                "at {next}"
            );
            assert!(read.next > next, "no progress at {next}");
            let mut announced: Vec<_> =
                self.world.store.aborted(self.id, next, read.next).collect();
            let mut aborted = BTreeSet::new();
            for batch in batches(&read.parts.to_bytes()).map(|batch| batch.expect("a batch")) {
                let header = batch.header;
                let begun = announced.extract_if(.., |(_, first)| *first <= header.last_offset());
                aborted.extend(begun.map(|(producer, _)| producer));
                let mut rest = batch.records();
                while !rest.is_empty() {
                    let (delta, key, value) = take_record(&mut rest);
                    if header.is_control() && key[3] == 0 {
                        aborted.remove(&header.producer_id);
                    } else if !header.is_control() && !aborted.contains(&header.producer_id) {
                        found.push((header.base_offset.0 + delta, key, value));
                    }
                }
            }
            next = read.next;
        }
        found
    }

    /// Every record is one that was committed, and the log yields the same table as without compaction.
    fn check(&mut self) -> Vec<Record> {
        let found = self.read();
        assert!(found.is_sorted_by(|a, b| a.0 < b.0));
        for record in &found {
            assert!(self.committed.contains(record), "{record:?}");
        }
        assert_eq!(table(&found), table(&self.committed));
        let files = self.world.disk.tree().into_keys();
        let stray: Vec<_> = files
            .filter(|name| name.contains(".swap") || name.contains(".cleaned"))
            .collect();
        assert_eq!(stray, [""; 0]);
        found
    }

    /// Every committed transaction with one of the `found` records still has its marker.
    fn check_markers(&self, found: &[Record]) {
        let (mut files, mut markers) = (self.world.disk.tree(), Vec::new());
        for name in self.segments() {
            let content = Bytes::from(files.remove(&name).expect("a segment"));
            let headers = batches(&content).flatten().map(|batch| batch.header);
            let kept = headers.filter(|header| header.is_control() && header.count > 0);
            markers.extend(kept.map(|header| header.base_offset.0));
        }
        for marker in found.iter().filter_map(|it| self.markers.get(&it.0)) {
            assert!(markers.contains(marker), "the marker at {marker} is gone");
        }
    }

    fn segments(&self) -> Vec<String> {
        let files = self.world.disk.tree().into_keys();
        files
            .filter(|name| name.starts_with("t-0") && name.rsplit('.').next() == Some("log"))
            .collect()
    }

    fn failure(&self) -> Option<&str> {
        self.world.events.iter().find_map(|event| match event {
            Event::Cleaner(CleanerEvent::Failed { message, .. }) => Some(message.as_str()),
            _ => None,
        })
    }
}

/// Decodes one record, with its offset delta in place of the offset.
fn take_record(rest: &mut Bytes) -> Record {
    let number = |bytes: &mut Bytes| {
        let (value, len) = varlong(bytes).expect("a varint");
        bytes.advance(len);
        value
    };
    let field = |bytes: &mut Bytes| {
        let len = usize::try_from(number(bytes)).ok()?;
        Some(bytes.split_to(len))
    };
    let mut record = field(rest).expect("a record");
    let [_attributes, _timestamp, delta] = [(); 3].map(|()| number(&mut record));
    (
        delta,
        field(&mut record).expect("a key"),
        field(&mut record),
    )
}

fn table(records: &[Record]) -> BTreeMap<Bytes, Option<Bytes>> {
    let latest = records
        .iter()
        .map(|(_, key, value)| (key.clone(), value.clone()));
    let mut table: BTreeMap<_, _> = latest.collect();
    table.retain(|_, value| value.is_some());
    table
}

fn count_keyed(records: &[Record]) -> usize {
    records.iter().filter(|record| record.1 != "filler").count()
}

#[test]
fn only_the_latest_committed_value_of_each_key_stays() {
    cleans_transactions(Mutants::NONE);
    for mutant in [Mutant::MapAbortedRecords, Mutant::RemoveMarkerBeforeRecords] {
        assert!(fails_with(mutant, cleans_transactions), "{mutant:?}");
    }
}

#[test]
fn a_deleted_key_does_not_return_with_an_older_copy_of_the_directory() {
    let scenario = |mutants| {
        let mut log = Fixture::new(0, mutants);
        log.put(None, &[("key".to_owned(), false)]);
        log.put(None, &[("key".to_owned(), true)]);
        log.roll();
        let mut copy = log.world.disk.tree();
        copy.retain(|path, _| path.starts_with("t-0/"));
        log.clean();
        for path in log.world.disk.tree().keys() {
            if let Some(name) = path.strip_prefix("t-0/") {
                log.world.disk.remove("t-0", name);
            }
        }
        for (path, content) in &copy {
            log.world.disk.put(path, content);
        }
        log.restart(false);
        for _ in 0..2 {
            log.roll();
            log.clean();
            log.world.sleep(DELETE_RETENTION_MS);
        }
        assert_eq!(count_keyed(&log.check()), 0);

        log.restart(true);
        log.world.sleep(BACKOFF_MS);
        assert!(!log.world.reported.contains(&LogEvent::Cleanable(log.id)));
    };
    scenario(Mutants::NONE);
    assert!(fails_with(Mutant::TrustCleanerCheckpoint, scenario));
}

fn cleans_transactions(mutants: Mutants) {
    for seed in 0..8 {
        let mut log = Fixture::new(seed, mutants);
        for round in 0..7 {
            if round < 4 {
                log.write(50);
            }
            log.roll();
            log.clean();
            let found = log.check();
            log.check_markers(&found);
            log.world.sleep(DELETE_RETENTION_MS);
            if log.world.draws.one_in(2) {
                log.restart(true);
                log.check();
            }
        }
        assert_eq!(count_keyed(&log.check()), table(&log.committed).len() - 1);
        assert!(log.world.marked(Mark::SegmentsMerged));
        assert_eq!(log.world.marked(Mark::KeyMapFull), seed % 2 == 1);
        assert_eq!(log.failure(), None);
    }
}

#[test]
fn a_tombstone_stays_for_its_retention_and_until_every_replica_has_it() {
    let mut log = Fixture::new(0, Mutants::NONE);
    log.put(None, &[("a".to_owned(), false), ("a".to_owned(), true)]);
    log.replicated = Offset(1);
    let remaining_after = |log: &mut Fixture, ms| {
        log.world.sleep(ms);
        log.roll();
        log.clean();
        count_keyed(&log.check())
    };
    assert_eq!(remaining_after(&mut log, 2 * DELETE_RETENTION_MS), 1);
    log.replicated = Offset(2);
    assert_eq!(remaining_after(&mut log, DELETE_RETENTION_MS / 2), 1);
    log.replicated = Offset(1);
    assert_eq!(remaining_after(&mut log, DELETE_RETENTION_MS), 1);
    log.replicated = Offset(2);
    assert_eq!(remaining_after(&mut log, 0), 0);
}

#[test]
fn a_full_disk_stops_the_pass_until_there_is_space() {
    for free_bytes in [0, 300, 900] {
        let mut log = Fixture::new(0, Mutants::NONE);
        log.write(80);
        log.world.disk.free_bytes = Some(free_bytes);
        log.clean();
        assert!(log.failure().is_some(), "{free_bytes}");
        assert!(log.world.store.view(log.id).expect("a log").is_uncleanable);
        let before = log.check().len();
        log.world.disk.free_bytes = None;
        for _ in 0..3 {
            log.world.sleep(60_000);
        }
        log.clean();
        assert!(!log.world.store.view(log.id).expect("a log").is_uncleanable);
        assert!(log.check().len() < before);
    }
}

#[test]
fn a_pass_ends_when_a_producer_finds_the_disk_full() {
    let mut log = Fixture::new(0, Mutants::NONE);
    log.world.store.configure_cleaner(
        log.world.now.mono,
        CleanerConfig {
            bytes_per_second: Some(100),
            ..log.world.config.cleaner
        },
    );
    log.write(80);
    log.clean();
    log.world.bypass_journal();
    log.world.disk.free_bytes = Some(0);
    log.put(None, &[("a".to_owned(), false)]);
    log.world.settle();
    assert!(
        log.failure()
            .is_some_and(|text| text.ends_with("the disk is full"))
    );
}

#[test]
fn a_replica_keeps_gaps_of_any_size_through_a_full_disk_and_a_power_loss() {
    for gap in [400, 5 << 31] {
        let mut log = Fixture::new(0, Mutants::NONE);
        log.world.bypass_journal();
        log.roll();
        let (id, end) = (log.id, log.end());
        let base = Offset(end.0 + gap);
        for expected in [false, true] {
            let is_permitted = log
                .world
                .call(|store, cx| store.permit_gap(cx, id, base, base));
            assert_eq!(is_permitted, expected);
            log.world.settle();
        }
        let record = RecordToWrite {
            key: Some("a".into()),
            ..RecordToWrite::default()
        };
        let bytes = encode_batch(BatchOptions::default(), &[record]);
        let mut append = Append {
            batch: ValidBatch::trusted(&bytes).expect("a batch"),
            epoch: LeaderEpoch(0),
            origin: Origin::Leader,
        };
        append.batch.header.base_offset = base;
        for (free_bytes, expected) in [(Some(0), end), (None, base.next())] {
            log.world.disk.free_bytes = None;
            log.world.sleep(60_000);
            log.world.disk.free_bytes = free_bytes;
            let appended = log
                .world
                .call(|store, cx| store.append(cx, id, append.clone()));
            appended.expect("appended");
            log.world.settle();
            assert_eq!(
                (log.end(), log.world.acknowledged(id)),
                (expected, expected.0)
            );
        }
        log.committed.push((base.0, "a".into(), None));
        log.restart(true);
        assert_eq!(log.check(), log.committed);
        log.roll();
        log.clean();
        assert!(log.check().contains(&(base.0, "a".into(), None)));
    }
}

#[test]
fn a_corrupt_batch_stops_the_pass_and_changes_no_segment() {
    let mut log = Fixture::new(0, Mutants::NONE);
    log.write(80);
    let damaged = &log.segments()[1];
    log.world.disk.corrupt(damaged, |bytes| bytes[70] ^= 1);
    let before = log.world.disk.tree();
    log.clean();
    let message = log.failure().expect("the pass fails");
    assert!(message.contains(&damaged["t-0/".len()..]), "{message}");
    let after = log.world.disk.tree();
    for name in log.segments() {
        assert_eq!(before[&name], after[&name]);
    }
    assert!(
        log.world
            .store
            .view(log.id)
            .expect("a log")
            .health
            .is_online()
    );
    log.roll();
}

#[test]
fn truncation_deletion_and_shutdown_cancel_a_pass_at_any_step() {
    for steps in 0..240 {
        let mut log = Fixture::new(0, Mutants::NONE);
        log.write(35);
        log.roll();
        let (id, end, count) = (log.id, log.end(), log.committed.len());
        log.put(None, &[("key 1".to_owned(), false)]);
        log.committed.truncate(count + usize::from(steps % 3 > 0));
        log.clean_for(steps);
        match steps % 3 {
            0 => log.world.call(|store, cx| store.truncate(cx, id, end)),
            1 => {
                log.world.stop();
                log.restart(false);
            }
            _ => {
                log.world.call(|store, cx| store.delete(cx, id));
                log.world.settle();
                log.world.sleep(120_000);
                assert_eq!(log.segments(), [""; 0], "{steps}");
                continue;
            }
        }
        log.clean();
        log.check();
    }
}

#[test]
fn the_rate_limit_bounds_the_bytes_read_and_written() {
    let mut log = Fixture::new(0, Mutants::NONE);
    log.world.store.configure_cleaner(
        log.world.now.mono,
        CleanerConfig {
            bytes_per_second: Some(2000),
            ..log.world.config.cleaner
        },
    );
    log.write(80);
    for _ in 0..200 {
        log.clean();
    }
    let pass = log.world.events.iter().find_map(|event| match event {
        Event::Cleaner(CleanerEvent::Cleaned {
            bytes_before,
            bytes_after,
            duration,
            ..
        }) => Some((2 * bytes_before + bytes_after, duration.as_secs_f64())),
        _ => None,
    });
    let (bytes, seconds) = pass.expect("a complete pass");
    let rate = bytes as f64 / seconds;
    assert!((1200.0..2400.0).contains(&rate), "{bytes} in {seconds} s");
}

#[test]
fn an_epoch_without_records_does_not_claim_a_replicated_gap() {
    let mut log = Fixture::new(0, Mutants::NONE);
    log.roll();
    let (id, base) = (log.id, log.end().next());
    let bytes = encode_batch(BatchOptions::default(), &[RecordToWrite::default()]);
    let mut append = Append {
        batch: ValidBatch::trusted(&bytes).expect("a batch"),
        epoch: LeaderEpoch(2),
        origin: Origin::Leader,
    };
    append.batch.header.base_offset = base;
    log.world.call(|store, cx| {
        store.begin_epoch(cx, id, LeaderEpoch(1));
        store.append(cx, id, append).expect("appended");
    });
    assert_eq!(
        log.world.store.epoch_end_offset(id, LeaderEpoch(0)),
        (LeaderEpoch(0), base)
    );
}

#[test]
fn a_transaction_replaces_no_record_until_its_marker_is_synced() {
    fn scenario(mutants: Mutants) {
        let mut log = Fixture::new(0, mutants);
        log.config.flush_messages = Some(1_000_000);
        log.world.store.configure(log.id, log.config.clone());
        let pair = [("key".to_owned(), false)];
        log.put(None, &pair);
        log.put(Some(40), &pair);
        log.roll();
        log.end_transaction(40, true);
        log.commit();
        log.clean();
        assert_eq!(log.check()[0].0, 0);
        log.roll();
        log.clean();
        assert_eq!(log.check()[0].0, 1);
    }
    scenario(Mutants::NONE);
    assert!(fails_with(Mutant::CleanByUnsyncedMarker, scenario));
}

#[test]
fn a_compacted_log_that_has_lost_a_segment_or_its_end_goes_offline() {
    let scenario = |mutants| {
        for (index, is_missing) in [(0, true), (0, false), (1, true), (1, false)] {
            let mut log = Fixture::new(0, mutants);
            log.write(60);
            log.roll();
            log.clean();
            log.roll();
            log.roll();
            log.world.stop();
            let path = &log.segments()[index];
            if is_missing {
                log.world.disk.remove("t-0", &path["t-0/".len()..]);
            } else {
                log.world.disk.corrupt(path, |content| {
                    let last = batches(&content.clone().into()).flatten().last();
                    content.truncate(content.len() - last.expect("a batch").bytes.len());
                });
            }
            log.world.start();
            let view = log.world.store.view(log.world.find("t")).expect("a log");
            let message = view.health.offline_cause().expect("the log is offline");
            assert!(
                view.health.is_corrupt() && message.contains(path),
                "{message}"
            );
        }
    };
    scenario(Mutants::NONE);
    assert!(fails_with(Mutant::TakeLostSegmentForDeleted, scenario));
    assert!(fails_with(Mutant::TakeLostBatchesForCompacted, scenario));
}

#[test]
fn damage_to_a_closed_segment_is_no_torn_write_even_without_a_recovery_point() {
    let scenario = |mutants| {
        let mut log = Fixture::new(0, mutants);
        log.write(60);
        log.roll();
        log.world.stop();
        let path = &log.segments()[0];
        log.world.disk.remove("", ".kafka_cleanshutdown");
        log.world
            .disk
            .remove("", "recovery-point-offset-checkpoint");
        log.world.disk.corrupt(path, |content| {
            *content.last_mut().expect("a batch") ^= 1;
        });
        log.world.start();
        let view = log.world.store.view(log.world.find("t")).expect("a log");
        let message = view.health.offline_cause().expect("the log is offline");
        assert!(
            view.health.is_corrupt() && message.contains(path),
            "{message}"
        );
    };
    scenario(Mutants::NONE);
    assert!(fails_with(Mutant::TruncateClosedSegmentAsTorn, scenario));
}

#[test]
fn a_truncation_below_the_last_pass_removes_its_record() {
    let mut log = Fixture::new(0, Mutants::NONE);
    log.roll();
    log.clean();
    let is_recorded = |log: &Fixture| log.world.disk.tree().contains_key("t-0/trialog-compacted");
    assert!(is_recorded(&log));
    let id = log.id;
    log.world
        .call(|store, cx| store.truncate(cx, id, Offset(1)));
    log.world.settle();
    assert!(!is_recorded(&log));
}

#[test]
fn a_segment_that_loses_nothing_is_only_read() {
    fn scenario(mutants: Mutants) {
        let mut log = Fixture::new(0, mutants);
        for key in 0..60 {
            log.put(None, &[(format!("key {key}"), false)]);
        }
        log.commit();
        log.world.write_back();
        assert!(log.segments().len() > 2);
        // This is enough for the small files of a pass, but not for a segment.
        log.world.disk.free_bytes = Some(1000);
        log.clean();
        assert_eq!(log.failure(), None);
        assert!(log.world.marked(Mark::UnchangedSegmentKept));
        assert_eq!(log.check().len(), 60);
    }
    scenario(Mutants::NONE);
    assert!(fails_with(Mutant::RewriteUnchangedSegment, scenario));
}
