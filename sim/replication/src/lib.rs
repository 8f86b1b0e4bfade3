//! The replication world: a controller, and the leaders and followers of one topic, with a fault
//! every few steps.
//!
//! The rules of replication span the Fetch handler, the log store and the broker's lifecycle, and a
//! model of those would hide their bugs. So the nodes are complete. The world is small because they
//! have nothing else to do: no internal topics, no polling clients, and only short timeouts.
#![forbid(unsafe_code)]

mod actions;
mod client;
mod healing;
mod host;
mod records;
mod recovery;
mod sequences;
mod setup;
mod world;

use trialog_sim_harness::{Detail, Plan, Report, SmallWorld, enabled_actions};
use trialog_sim_trace::{Rank, Trace, Tracer};

use world::World;

/// The entry points of this world.
pub static WORLD: SmallWorld = SmallWorld {
    name: "replication",
    run: |plan| run(&mut World::new(plan), plan),
    explain,
};

/// The number of actions in a run.
const ACTIONS: u16 = 25;
/// The same with self-healing, whose clusters are larger and whose actions take longer.
const HEALING_ACTIONS: u16 = 12;

fn run(world: &mut World, plan: &Plan) -> Report {
    let (table, count) = if world.setup.heals {
        ([actions::TABLE, healing::TABLE].concat(), HEALING_ACTIONS)
    } else {
        (actions::TABLE.to_vec(), ACTIONS)
    };
    let actions = enabled_actions(plan.seed, &table);
    let mut last_action = 0;
    world.start();
    for (number, draws) in plan.streams(count) {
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
    let mut world = World::new(plan);
    world
        .env
        .start_trace(Tracer::of_simulation(Rank::Idle, None));
    let report = run(&mut world, plan);
    let events = world.env.end_trace();
    let mut lines = vec![world.setup.to_string()];
    match detail {
        Detail::Io => lines.extend(events.iter().map(ToString::to_string)),
        Detail::Decisions => {
            lines.extend(Trace::new(events, report.violation.as_ref(), None).explanation());
        }
    }
    lines
}
