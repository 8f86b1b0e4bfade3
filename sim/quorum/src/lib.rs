//! The quorum world: the metadata quorum alone, on logs in memory, with a fault every few steps.
//!
//! A cluster run has a handful of elections, and few are contested. Here they are the workload. The
//! quorum and its peer client are the real ones. The log store, the request handlers and the
//! metadata image are small models.
#![forbid(unsafe_code)]

mod actions;
mod checker;
mod corruption;
mod invalid;
mod liveness;
mod log;
mod network;
mod process;
mod requests;
mod server;
mod setup;
mod world;

use trialog_sim_harness::{Checked, Detail, Plan, Report, Runtime, SmallWorld, enabled_actions};

use world::World;

/// The entry points of this world.
pub static WORLD: SmallWorld = SmallWorld {
    name: "quorum",
    run: |plan| run(plan, None).0,
    explain: |plan, _, detail| run(plan, Some(detail)).1,
};

/// The number of actions in a run.
const ACTIONS: u16 = 150;

fn run(plan: &Plan, detail: Option<Detail>) -> (Report, Vec<String>) {
    let mut world = World::new(Runtime::new(plan, detail));
    let outcome = run_phases(&mut world, plan);
    let counts = [
        ("steps", world.steps),
        ("elections", world.checker.elections()),
    ];
    (world.runtime).finish(outcome, world.checker.committed_batches(), &counts)
}

fn run_phases(world: &mut World, plan: &Plan) -> Checked {
    let actions = enabled_actions(plan.seed, actions::TABLE);
    for stream in plan.streams(ACTIONS) {
        world.runtime.begin_action(stream);
        world.act(&actions)?;
    }
    world.check_liveness()
}
