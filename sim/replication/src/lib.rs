//! The replication world: a controller, and the leaders and followers of one topic, with a fault
//! every few steps.
//!
//! The rules of replication span the Fetch handler, the log store and the broker's lifecycle, and a
//! model of those would hide their bugs. So the nodes are complete. The world is small because they
//! have nothing else to do: no internal topics, no polling clients, and only short timeouts.
#![forbid(unsafe_code)]

mod actions;
mod client;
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

fn run(world: &mut World, plan: &Plan) -> Report {
    let actions = enabled_actions(plan.seed, actions::TABLE);
    let mut last_action = 0;
    world.start();
    for (number, draws) in plan.streams(ACTIONS) {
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
