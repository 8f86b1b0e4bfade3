//! Tests that the share coordinator keeps what was written, in memory and in its records.

use trialog_base::io::Effects;
use trialog_base::mutant::Mutants;
use trialog_base::rng::Rng;
use trialog_base::time::Now;
use trialog_metadata::Delta;
use trialog_wire::ids::Uuid;
use trialog_wire::{PartitionRecord, ShareRecordKey, TopicRecord};

use super::ranges::code::{ACKNOWLEDGED, ARCHIVED, AVAILABLE};
use super::*;

const TOPIC: Uuid = Uuid([7; 16]);

/// A machine with one share partition, and its log.
struct Bench {
    machine: ShareStates,
    log: Vec<Record>,
    /// The records below this offset are pruned.
    log_start: usize,
    image: Image,
    config: Config,
    now: Now,
}

impl Bench {
    fn new(updates_per_snapshot: &str) -> Bench {
        let topic = TopicRecord {
            name: Str::from_static("jobs"),
            topic_id: TOPIC,
            ..Default::default()
        };
        let partition = PartitionRecord {
            topic_id: TOPIC,
            partition_id: 1,
            replicas: vec![1],
            ..Default::default()
        };
        let mut image = Image::default();
        for record in [topic.into(), partition.into()] {
            image.apply(record, &mut Delta::default()).expect("new");
        }
        let property = "share.coordinator.snapshot.update.records.per.snapshot";
        Bench {
            machine: ShareStates::default(),
            log: Vec::new(),
            log_start: 0,
            image,
            config: Config::single(1, &["/a"], &[(property, updates_per_snapshot)]).expect("valid"),
            now: Now::default(),
        }
    }

    fn step<T>(&mut self, act: impl FnOnce(&mut ShareStates, &mut Context) -> T) -> T {
        let mut mutants = Mutants::NONE;
        let mut out = Effects::default();
        let rng = Rng::new([1; 32]);
        let mut ids_generated = 0;
        self.now.wall.0 += 1;
        let mut ctx = Context::new(
            self.now,
            &self.image,
            &self.config,
            &mut mutants,
            &mut out,
            &rng,
            &mut ids_generated,
        );
        self.machine.on_position(Offset(self.log.len() as i64));
        let result = act(&mut self.machine, &mut ctx);
        self.log.append(&mut ctx.records);
        if let Some(needed) = ctx.actions.pop() {
            self.log_start = needed.0 as usize;
        }
        result
    }

    fn initialize(&mut self, state_epoch: i32, start: i64) {
        let outcome = self.step(|machine, ctx| machine.initialize(ctx, &key(), state_epoch, start));
        outcome.expect("accepted");
    }

    fn write(&mut self, change: State) {
        let outcome = self.step(|machine, ctx| machine.write(ctx, &key(), change));
        outcome.expect("accepted");
    }

    /// Runs a scan at a time when every snapshot is cold.
    fn prune(&mut self) {
        self.step(|machine, ctx| machine.resume(ctx));
        self.now.mono = self.machine.next_timer().expect("a scan is scheduled");
        self.now.wall.0 += self
            .config
            .share_coordinator_cold_partition_snapshot_interval_ms();
        assert!(self.step(|machine, ctx| machine.on_timer(ctx)));
    }

    /// The log, with `S` for a snapshot and `u` for an update.
    fn record_types(&self) -> String {
        let letter =
            |record: &Record| match ShareRecordKey::decode(record.key.clone()).expect("valid") {
                ShareRecordKey::ShareSnapshot(_) => 'S',
                ShareRecordKey::ShareUpdate(_) => 'u',
            };
        self.log[self.log_start..].iter().map(letter).collect()
    }

    /// Checks the machine, and a replay from each offset that pruning may have reached.
    #[track_caller]
    fn assert_state(&self, expected: Option<&State>) {
        let key = key();
        assert_eq!(
            self.machine.state_after(None),
            expected.map(|state| (&key, state))
        );
        for start in 0..=self.log_start {
            let mut loaded = ShareStates::default();
            for (offset, record) in self.log.iter().enumerate().skip(start) {
                loaded.on_position(Offset(offset as i64));
                loaded.replay(record, None).expect("valid");
            }
            assert_eq!(loaded.entries, self.machine.entries, "from offset {start}");
        }
    }
}

fn key() -> ShareKey {
    ShareKey::new(&Str::from_static("group"), (TOPIC, 1))
}

/// A state of state epoch 3 and leader epoch 5.
fn state(start: i64, completed: i32, ranges: &[StateRange]) -> State {
    State {
        state_epoch: 3,
        leader_epoch: 5,
        start,
        completed,
        ranges: ranges.to_vec(),
    }
}

fn range(offsets: std::ops::Range<i64>, state: i8, count: i16) -> StateRange {
    StateRange {
        first: offsets.start,
        end: offsets.end,
        state,
        count,
    }
}

#[test]
fn an_initialization_replaces_the_state_and_a_deletion_removes_it() {
    let mut bench = Bench::new("500");
    for (state_epoch, start, completed) in [(1, NO_START, -1), (2, 40, 0), (3, 7, 0)] {
        bench.initialize(state_epoch, start);
        bench.assert_state(Some(&State {
            state_epoch,
            start,
            completed,
            ..State::default()
        }));
        bench.write(State {
            state_epoch,
            ..state(50, 2, &[range(52..54, ACKNOWLEDGED, 1)])
        });
    }
    let outcome = bench.step(|machine, ctx| machine.delete(ctx, &key()));
    outcome.expect("accepted");
    bench.assert_state(None);
}

#[test]
fn writes_survive_snapshots_pruning_and_replay() {
    for (updates_per_snapshot, record_types) in [
        ("0", "SSSSS"),
        ("1", "SuSuS"),
        ("2", "SuuSu"),
        ("500", "Suuuu"),
    ] {
        let mut bench = Bench::new(updates_per_snapshot);
        bench.initialize(3, 10);
        let outcome = bench.step(|machine, ctx| machine.read_and_fence(ctx, &key(), 5));
        assert_eq!(outcome.expect("accepted").start, 10);
        bench.assert_state(Some(&state(10, 0, &[])));

        let accepted = range(20..24, ACKNOWLEDGED, 1);
        let first = state(12, 4, &[range(12..18, AVAILABLE, 2), accepted]);
        bench.write(first.clone());
        bench.assert_state(Some(&first));

        let archived = range(16..18, ARCHIVED, 3);
        bench.write(state(14, 6, &[archived]));
        let merged = state(14, 6, &[range(14..16, AVAILABLE, 2), archived, accepted]);
        bench.assert_state(Some(&merged));

        // A late duplicate undoes nothing.
        bench.write(first);
        bench.assert_state(Some(&merged));
        assert_eq!(bench.record_types(), record_types);

        bench.prune();
        assert_eq!(bench.record_types(), "S");
        bench.assert_state(Some(&merged));
    }
}
