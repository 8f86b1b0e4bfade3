//! Tests of the runtime, with a machine that only has timers and a size.

use trialog_base::config::Config;
use trialog_base::config::memory::Budget;
use trialog_base::io::{Boot, Effects};
use trialog_base::mutant::Mutants;
use trialog_base::rng::Rng;
use trialog_base::time::Now;
use trialog_log::LogStore;
use trialog_metadata::Image;
use trialog_partition::Partitions;
use trialog_partition::replicas::store_config;
use trialog_wire::ids::ProducerId;

use super::*;

const NOW: Instant = Instant(1);
const LATER: Instant = Instant(2);

/// It has `expired` timers that are due now, and one that is due later.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct TestMachine {
    expired: usize,
    pub id_bytes: usize,
    pub pending_bytes: usize,
}

impl Machine for TestMachine {
    type Request = ();
    type RequestContext = ();
    type Response = ();
    type Action = ();

    const BUDGET: Budget = Budget::GroupState;

    fn next_timer(&self) -> Option<Instant> {
        Some(if self.expired > 0 { NOW } else { LATER })
    }

    fn on_timer(&mut self, _: &mut ContextOf<Self>) -> bool {
        let fires = self.expired > 0;
        self.expired -= usize::from(fires);
        fires
    }

    fn handle(&mut self, _: &mut ContextOf<Self>, _: (), _: ()) {}
    fn is_read(_: &()) -> bool {
        false
    }
    fn read(&self, _: &Self, _: &mut ContextOf<Self>, _: (), _: ()) {}
    fn growth<'a>(&self, _: &Image, _: &(), _: &'a Self::Request) -> Option<(&'a Str, Growth)> {
        None
    }
    fn id_bytes(&self) -> usize {
        self.id_bytes
    }
    fn pending_bytes(&self) -> usize {
        self.pending_bytes
    }
    fn state_bytes(record: &Record) -> usize {
        record.value.as_ref().map_or(0, |value| value.len())
    }
    fn response_bytes(_: &()) -> usize {
        0
    }
    fn inspect(&self, _: &ContextOf<Self>, _: Option<&()>) -> Vec<()> {
        Vec::new()
    }
    fn check(&self) {}
    fn time_out(_: ()) {}
    fn reject(_: &(), _: ErrorCode) {}
    fn fail(_: (), _: ErrorCode) {}
    fn replay(&mut self, _: &Record, _: Option<ProducerId>) -> Result<(), String> {
        Ok(())
    }
    fn end_transaction(&mut self, _: ProducerId, _: bool) {}
    fn resume(&mut self, _: &mut ContextOf<Self>) {}
    fn release(&mut self, _: &mut ContextOf<Self>, _: ErrorCode) {}
    fn on_topics(&mut self, _: &mut ContextOf<Self>, _: &[Str], _: &[Str]) {}
}

pub(super) fn loaded_shard() -> Shard<TestMachine> {
    Shard {
        log: LogId(0),
        epoch: LeaderEpoch(0),
        is_read_only: false,
        load: None,
        loaded_at: Instant(0),
        machine: TestMachine::default(),
        committed: None,
        end: Offset(0),
        held: VecDeque::new(),
        held_actions: VecDeque::new(),
        held_audit: VecDeque::new(),
        removed: Vec::new(),
        ledger: Ledger::default(),
        oversized: None,
        timers_paused_until: Instant(0),
    }
}

/// A coordinator whose loaded partitions have these numbers of expired timers.
fn with_expired_timers(counts: &[usize]) -> Coordinator<TestMachine> {
    let mut coordinator = Coordinator::new("state", Component::Group);
    for (index, &expired) in (0..).map(PartitionIndex).zip(counts) {
        let mut shard = loaded_shard();
        shard.machine.expired = expired;
        coordinator.shards.insert(index, shard);
        coordinator.timers.set(index, NOW);
    }
    coordinator
}

/// Runs one step, and returns how many expired timers each partition still has.
fn wake_up(coordinator: &mut Coordinator<TestMachine>) -> Vec<usize> {
    let config = Config::single(1, &["/a"], &[]).expect("valid");
    let boot = Boot {
        boot_id: [1; 16],
        log_dirs: Vec::new(),
        listeners: Vec::new(),
        journal_dir: None,
    };
    let mut logs = LocalLogs {
        store: &mut LogStore::new(store_config(&config), &boot),
        partitions: &mut Partitions::default(),
        image: &Image::default(),
        config: &config,
    };
    let now = Now {
        mono: NOW,
        ..Now::default()
    };
    let mut out = Effects::default();
    let mut mutants = Mutants::NONE;
    let rng = Rng::new([1; 32]);
    coordinator.on_wakeup(&mut Cx::new(now, &mut out, &rng, &mut mutants), &mut logs);
    let machines = coordinator.machines();
    machines.map(|(_, _, machine)| machine.expired).collect()
}

#[test]
fn a_step_ends_at_the_first_partition_with_too_many_expired_timers() {
    let mut coordinator = with_expired_timers(&[1, TIMERS_PER_STEP + 5, 1]);
    assert_eq!(wake_up(&mut coordinator), [0, 5, 1]);
    assert_eq!(coordinator.next_wakeup(), Some((NOW, Wake::Groups)));
    assert_eq!(wake_up(&mut coordinator), [0, 0, 0]);
    assert_eq!(coordinator.next_wakeup(), Some((LATER, Wake::Groups)));
}

#[test]
fn keys_map_to_the_same_partitions_as_in_kafka() {
    // Java: "group".hashCode() = 98629247.
    assert_eq!(partition_for("group", 50), PartitionIndex(47));
    assert_eq!(partition_for("", 50), PartitionIndex(0));
    // Java: "polygenelubricants".hashCode() is Integer.MIN_VALUE, which has no absolute value.
    assert_eq!(partition_for("polygenelubricants", 50), PartitionIndex(0));
}
