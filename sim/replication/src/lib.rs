//! The replication world: a controller, and the leaders and followers of one topic, with a fault
//! every few steps.
//!
//! The rules of replication span the Fetch handler, the log store and the broker's lifecycle, and a
//! model of those would hide their bugs. So the nodes are complete. The world is small because they
//! have nothing else to do: no internal topics, no polling clients, and only short timeouts.
//!
//! Some seeds start with [old logs](old_logs). In some, elections [overtake](overtaking) a broker's
//! requests or its metadata.
//!
//! Some seeds then import a topic. They do that in a second cluster, so the import changes nothing
//! about what a seed finds with ordinary writes.
//!
//! | When | Must hold |
//! |---|---|
//! | After every step | The invariants of `sim run` for replicas, ISR changes, elections, broker sessions and fencing |
//! | A write is acknowledged, or a record is read | Its offset has had no other committed record, unless the topic permits a rollback. |
//! | A replica has moved while its broker was down | The broker deletes its stray, but only with a full ISR that has the records intact on its disks. |
//! | A broker has lost a segment, a log or its newest records | Its replica has them again afterwards. With a missing log, it does not register as electable. |
//! | A disk is full | Its replica is reported as lost, if the ISR can spare it. |
//! | A throttled replica catches up | Its follower does not hold it while the high watermark waits for it. |
//! | The faults pause | All replicas are in sync within 60 s, without a further write. |
//! | At the end | Each partition accepts a write, and each replica serves all committed records that were not deleted. |
//!
//! One seed in four turns self-healing on, with a delay of 1 to 3 s, four to seven brokers, three
//! or four partitions, and 12 actions. Up to two brokers die for good, also a move's target. A
//! broker returns during its replacement, the controller fails, a target's disk fills up, or a
//! third of the brokers crash. An operator pauses self-healing, overrides its moves and throttles,
//! and restarts all nodes in turn, which must move nothing. If dead replicas keep a restarted
//! leader read-only, one of them returns.
//!
//! Within 60 s after the faults, each dead replica that can be replaced must be gone. The dead
//! brokers that still have replicas then return. The moves must stop and leave no throttle. With
//! `new-brokers`, the brokers of a rack must differ by at most one replica.
//!
//! The world does not run coordinators, retention or several log directories. Its `--trace` omits
//! disk operations.
#![forbid(unsafe_code)]

mod actions;
mod client;
mod compacted_strays;
mod damage;
mod full_disks;
mod healing;
mod host;
mod import;
mod old_logs;
mod overtaking;
mod records;
mod recovery;
mod rereads;
mod restarts;
mod sequences;
mod setup;
mod strays;
mod throttles;
mod world;

use trialog_sim_base::choice::Draws;
use trialog_sim_harness::{Detail, Plan, Report, SmallWorld, enabled_actions};
use trialog_sim_trace::{Rank, Trace};
use trialog_sim_tracer::Tracer;

use setup::Workload;
use world::World;

/// The entry points of this world.
pub static WORLD: SmallWorld = SmallWorld {
    name: "replication",
    run: |plan| run_workloads(plan, |world| run(world, plan)),
    explain,
};

/// The number of actions in a run.
const ACTIONS: u16 = 25;
/// The same with self-healing, whose clusters are larger and whose actions take longer.
const HEALING_ACTIONS: u16 = 12;
/// The same with an import, and how many of them precede the promotion.
const IMPORT_ACTIONS: u16 = 13;
const ACTIONS_BEFORE_PROMOTION: u16 = 10;

/// Calls `run` with a new cluster for each workload of the seed, up to the first violation.
fn run_workloads(plan: &Plan, mut run: impl FnMut(&mut World) -> Report) -> Report {
    let writes = run(&mut World::new(plan, Workload::Writes));
    if writes.violation.is_some() || !Draws::new(plan.seed, "import", 0).one_in(5) {
        return writes;
    }
    let mut report = run(&mut World::new(plan, Workload::Import));
    report.suspicion = writes.suspicion.or(report.suspicion);
    report.hash ^= writes.hash;
    report.operations += writes.operations;
    report.mattered += writes.mattered;
    for (name, count) in writes.counts {
        *report.counts.entry(name).or_default() += count;
    }
    for (mark, count) in writes.marks {
        *report.marks.entry(mark).or_default() += count;
    }
    report
}

fn run(world: &mut World, plan: &Plan) -> Report {
    let (table, count) = if world.setup.heals {
        ([actions::TABLE, healing::TABLE].concat(), HEALING_ACTIONS)
    } else if world.is_importing() {
        (actions::TABLE.to_vec(), IMPORT_ACTIONS)
    } else {
        (actions::TABLE.to_vec(), ACTIONS)
    };
    let actions = enabled_actions(plan.seed, &table);
    let mut last_action = 0;
    world.start();
    for (number, draws) in plan.streams(count) {
        if number > ACTIONS_BEFORE_PROMOTION && world.is_importing() {
            world.promote();
        }
        if world.is_violated() {
            break;
        }
        last_action = number;
        world.draws = draws;
        world.act(&actions);
    }
    world.finish();
    world.report(last_action)
}

fn explain(plan: &Plan, _: &Report, detail: Detail) -> Vec<String> {
    let mut lines = Vec::new();
    run_workloads(plan, |world| {
        world
            .env
            .start_trace(Tracer::of_simulation(Rank::Idle, None));
        let report = run(world, plan);
        let events = world.env.end_trace();
        match detail {
            Detail::Io => {
                lines.push(world.setup.to_string());
                lines.extend(events.iter().map(ToString::to_string));
            }
            // Only the last cluster can have a violation.
            Detail::Decisions => {
                lines = vec![world.setup.to_string()];
                lines.extend(Trace::new(events, report.violation.as_ref(), None).explanation());
            }
        }
        report
    });
    lines
}
