//! After any event in a log, the transaction state that `read_committed` consumers get matches its batches.

use std::collections::BTreeMap;

use bytes::Bytes;
use trialog_base::work::ValidBatch;
use trialog_wire::batch::{
    ATTRIBUTE_CONTROL, ATTRIBUTE_TRANSACTIONAL, BatchOptions, NO_SEQUENCE, RecordToWrite,
    encode_batch,
};
use trialog_wire::ids::{LeaderEpoch, LogId, Offset, ProducerId};

use super::world::{World, batch};
use super::{small, small_log, values};
use crate::{Append, AppendError, Appended, Origin};

/// The kind of a batch.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Plain,
    Part(i64),
    End(i64, bool),
}

/// A log and what was written to it: first and last offset of each batch.
struct Fixture {
    world: World,
    id: LogId,
    sent: Vec<(i64, i64, Kind)>,
    origin: Origin,
}

fn part(producer: i64, values: &[String]) -> Bytes {
    let records = values.iter().map(|value| RecordToWrite {
        timestamp: 1_000_000,
        value: Some(Bytes::from(value.clone())),
        ..RecordToWrite::default()
    });
    let options = BatchOptions {
        attributes: ATTRIBUTE_TRANSACTIONAL,
        producer_id: ProducerId(producer),
        producer_epoch: 3,
        base_sequence: 0,
    };
    encode_batch(options, &records.collect::<Vec<_>>())
}

pub(super) fn marker(producer: i64, epoch: i16, coordinator_epoch: i32, commit: bool) -> Bytes {
    let value = [&[0, 0][..], &coordinator_epoch.to_be_bytes()].concat();
    let record = RecordToWrite {
        timestamp: 1_000_000,
        key: Some(Bytes::from(vec![0, 0, 0, u8::from(commit)])),
        value: Some(Bytes::from(value)),
        ..RecordToWrite::default()
    };
    let options = BatchOptions {
        attributes: ATTRIBUTE_TRANSACTIONAL | ATTRIBUTE_CONTROL,
        producer_id: ProducerId(producer),
        producer_epoch: epoch,
        base_sequence: NO_SEQUENCE,
    };
    encode_batch(options, &[record])
}

fn append(
    world: &mut World,
    id: LogId,
    batch: &Bytes,
    origin: Origin,
) -> Result<Appended, AppendError> {
    let append = Append {
        batch: ValidBatch::trusted(batch).expect("whole"),
        epoch: LeaderEpoch(0),
        origin,
    };
    world.call(|store, cx| store.append(cx, id, append))
}

impl Fixture {
    fn new(seed: u64) -> Fixture {
        let mut world = World::new(seed, small());
        world.start();
        let id = world.create("t", small_log());
        Fixture {
            world,
            id,
            sent: Vec::new(),
            origin: match seed % 2 {
                0 => Origin::Coordinator,
                _ => Origin::Leader,
            },
        }
    }

    fn send(&mut self, kind: Kind) {
        let count = 1 + self.world.draws.below(3);
        let values = values(self.sent.len(), count);
        let sent = match kind {
            Kind::Plain => batch(&values, 1_000_000, None),
            Kind::Part(producer) => part(producer, &values),
            Kind::End(producer, commit) => marker(producer, 3, 1, commit),
        };
        let appended = append(&mut self.world, self.id, &sent, self.origin).expect("taken");
        self.sent.push((appended.base.0, appended.last.0, kind));
    }

    /// The open transactions (producer and first offset), and the aborted ones (producer, first offset and marker offset).
    fn transactions(&self) -> (BTreeMap<i64, i64>, Vec<(i64, i64, i64)>) {
        let (mut open, mut aborted) = (BTreeMap::new(), Vec::new());
        for (base, _, kind) in &self.sent {
            match *kind {
                Kind::Plain => {}
                Kind::Part(producer) => drop(open.entry(producer).or_insert(*base)),
                Kind::End(producer, commit) => {
                    let first = open.remove(&producer);
                    aborted.extend(first.filter(|_| !commit).map(|f| (producer, f, *base)));
                }
            }
        }
        (open, aborted)
    }

    fn write(&mut self, batches: usize) {
        for _ in 0..batches {
            let producer = 40 + self.world.draws.below(4) as i64;
            let is_open = self.transactions().0.contains_key(&producer);
            let kind = match self.world.draws.below(6) {
                0 => Kind::Plain,
                1 | 2 if is_open => Kind::End(producer, self.world.draws.one_in(3)),
                _ => Kind::Part(producer),
            };
            self.send(kind);
            for _ in 0..self.world.draws.below(8) {
                self.world.step();
            }
        }
    }

    /// The log is open again, perhaps with fewer records.
    fn reopened(&mut self) {
        self.id = self.world.find("t");
        let end = self.world.store.view(self.id).expect("there").end.0;
        self.sent.retain(|(_, last, _)| *last < end);
    }

    fn check(&self, what: &str) {
        let store = &self.world.store;
        let view = store.view(self.id).expect("there");
        assert!(
            view.health.is_online(),
            "{what}: {:?}",
            view.health.offline_cause()
        );
        let (start, end) = (view.start, view.end);
        let (open, aborted) = self.transactions();
        let first = open.values().min().map(|first| start.max(Offset(*first)));
        let stable = store.last_stable_offset(self.id, end);
        assert_eq!(stable, first.unwrap_or(end), "{what}: {open:?}");
        let known = store
            .producers(self.id)
            .filter_map(|p| Some((p.id.0, p.transaction?.0)));
        assert_eq!(known.collect::<BTreeMap<_, _>>(), open, "{what}");
        for from in (start.0..end.0).step_by(5) {
            for below in (from + 1..=end.0).step_by(7) {
                let actual = store.aborted(self.id, Offset(from), Offset(below));
                let actual: Vec<(i64, i64)> = actual.map(|(id, first)| (id.0, first.0)).collect();
                let expected = aborted.iter().filter(|a| a.2 >= from && a.1 < below);
                let expected: Vec<(i64, i64)> = expected.map(|a| (a.0, a.1)).collect();
                assert_eq!(actual, expected, "{what}: from {from} below {below}");
            }
        }
    }
}

#[test]
fn transaction_state_always_matches_the_batches() {
    for seed in 0..24 {
        let mut fixture = Fixture::new(seed);
        for round in 0..12 {
            fixture.write(25);
            let event = fixture.world.draws.below(6);
            match event {
                0 | 1 => {
                    fixture.world.restart(event == 0);
                }
                2 => {
                    fixture.world.stop();
                    fixture.world.start();
                }
                3 => {
                    fixture.world.settle();
                    let at = fixture.world.draws.below(fixture.sent.len());
                    let to = Offset(fixture.sent[at].0);
                    let id = fixture.id;
                    if to > fixture.world.store.view(id).expect("there").start {
                        fixture.world.call(|store, cx| store.truncate(cx, id, to));
                    }
                }
                4 => {
                    fixture.world.settle();
                    let at =
                        fixture.sent.len() - 1 - fixture.world.draws.below(fixture.sent.len() / 2);
                    let (id, to) = (fixture.id, Offset(fixture.sent[at].0));
                    fixture.world.store.note_high_watermark(id, to);
                    let deleted = fixture
                        .world
                        .call(|store, cx| store.delete_records(cx, id, to));
                    deleted.expect("below the high watermark");
                }
                _ => {}
            }
            fixture.world.settle();
            fixture.reopened();
            fixture.check(&format!("seed {seed}, round {round}, event {event}"));
        }
    }
}

#[test]
fn a_damaged_transaction_index_is_rebuilt_from_the_log() {
    for seed in 0..10 {
        let mut fixture = Fixture::new(seed);
        fixture.write(120);
        fixture.world.settle();
        fixture.world.stop();
        let tree = fixture.world.disk.tree();
        let files: Vec<&String> = tree.keys().filter(|f| f.ends_with(".txnindex")).collect();
        assert!(files.len() > 2, "{files:?}");
        assert!(
            files
                .iter()
                .all(|file| tree[*file].len().is_multiple_of(34))
        );
        let damaged = files[fixture.world.draws.below(files.len())];
        if seed >= 5 {
            fixture.world.remove_length_markers();
            fixture.world.start();
            fixture.world.stop();
        }
        let disk = &mut fixture.world.disk;
        match seed % 4 {
            0 => disk.corrupt(damaged, |bytes| bytes.truncate(33)),
            1 => disk.corrupt(damaged, |bytes| bytes.clear()),
            2 => disk.corrupt(damaged, |bytes| bytes[9] ^= 1),
            _ => disk.remove("t-0", &damaged["t-0/".len()..]),
        }
        fixture.world.start();
        fixture.reopened();
        fixture.check(&format!("seed {seed}, {damaged}"));
        fixture.world.stop();
        assert_eq!(fixture.world.disk.tree()[damaged], tree[damaged]);

        // `rm *index*`, also where Apache Kafka has left no markers.
        if seed >= 5 {
            fixture.world.remove_length_markers();
        }
        let names = tree.keys().filter_map(|path| path.strip_prefix("t-0/"));
        for name in names.filter(|name| name.contains("index")) {
            fixture.world.disk.remove("t-0", name);
        }
        fixture.world.start();
        fixture.reopened();
        fixture.check(&format!("seed {seed}, without indexes"));
    }
}

/// A marker above the high watermark may be lost with its leader, so its transaction does not count as decided yet.
#[test]
fn a_transaction_is_stable_when_its_marker_is_committed() {
    let mut fixture = Fixture::new(0);
    fixture.send(Kind::Plain);
    fixture.send(Kind::Part(7));
    fixture.send(Kind::End(7, true));
    let (id, first, marker) = (fixture.id, fixture.sent[1].0, fixture.sent[2].0);
    let stable = |fixture: &Fixture, high_watermark| {
        fixture
            .world
            .store
            .last_stable_offset(id, Offset(high_watermark))
            .0
    };
    assert_eq!(stable(&fixture, first), first);
    assert_eq!(stable(&fixture, marker), first);
    assert_eq!(stable(&fixture, marker + 1), marker + 1);
    fixture
        .world
        .store
        .note_high_watermark(id, Offset(marker + 1));
    assert_eq!(stable(&fixture, marker + 1), marker + 1);
}

#[test]
fn markers_of_old_producers_and_old_coordinators_are_rejected() {
    let mut fixture = Fixture::new(0);
    fixture.send(Kind::Part(7));
    let mut write = |epoch, coordinator, version| {
        let batch = marker(7, epoch, coordinator, true);
        append(
            &mut fixture.world,
            fixture.id,
            &batch,
            Origin::Marker { version },
        )
        .map_err(|e| e.code())
    };
    assert_eq!(write(2, 5, 0), Err(47));
    // Since transaction version 2 the marker has the next epoch: one of the same may be a late one.
    assert_eq!(write(3, 5, 2), Err(47));
    assert!(write(4, 5, 2).is_ok());
    assert_eq!(write(4, 4, 0), Err(52));
    assert!(write(4, 5, 0).is_ok());
}

/// The snapshot's producers are those of the complete log.
#[test]
fn a_log_that_ends_below_the_snapshot_of_its_clean_stop_goes_offline() {
    let mut fixture = Fixture::new(0);
    fixture.send(Kind::Part(7));
    let len = fixture.world.contents(fixture.id).size_bytes() as usize;
    fixture.send(Kind::End(7, false));
    let world = &mut fixture.world;
    world.settle();
    world.stop();
    world
        .disk
        .corrupt("t-0/00000000000000000000.log", |bytes| bytes.truncate(len));
    world.disk.remove("", "recovery-point-offset-checkpoint");
    world.start();
    let cause = world
        .store
        .view(world.find("t"))
        .expect("there")
        .health
        .offline_cause();
    assert!(
        cause.is_some_and(|cause| cause.contains("files were lost")),
        "{cause:?}"
    );
}
