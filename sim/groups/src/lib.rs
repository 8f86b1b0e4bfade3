//! The groups world: the state machine of the group coordinator alone, on a log that loses its tail
//! and is compacted.
//!
//! Classic and consumer members share groups and instance ids, lose responses, and send stale
//! requests. The reference model of the cluster runs checks every decision.
//!
//! In a quarter of the seeds, most classic members rebalance cooperatively, put user data in
//! assignments, send malformed metadata, or are Connect workers. Some of their SyncGroup requests
//! name the wrong protocol.
//!
//! In a quarter of the seeds, `offsets.retention.minutes` is unset and all members pause for days.
//! The leaders of their partitions then report log starts around the committed offsets, or fail to.
//!
//! In half of the seeds, the log begins with a group whose generation or epoch is large. The log may
//! be compacted in the middle of a load.
//!
//! Here and in the transactions world, a request that adds an id or an offset must have a memory
//! estimate above zero, so that a full coordinator can reject it. No expired timer may remain after
//! the timers have fired.
//!
//! The groups world does not run the coordinator runtime, or streams and share groups.
#![forbid(unsafe_code)]

mod actions;
mod application;
mod checker;
mod member;
mod old_group;

use trialog_sim_base::choice::Draws;
use trialog_sim_harness::{Checked, Detail, Plan, Report, Runtime, SmallWorld, enabled_actions};

use actions::World;
use application::Application;

/// The entry points of this world.
pub static WORLD: SmallWorld = SmallWorld {
    name: "groups",
    run: |plan| run(plan, None).0,
    explain: |plan, _, detail| run(plan, Some(detail)).1,
};

/// The number of actions in a run.
const ACTIONS: u16 = 400;

fn run(plan: &Plan, detail: Option<Detail>) -> (Report, Vec<String>) {
    let runtime = Runtime::new(plan, detail).with_ids(member::GROUPS);
    let has_long_pauses = Draws::new(plan.seed, "long pauses", 0).one_in(4);
    let mut world = World::new(runtime, Application::of_seed(plan.seed), has_long_pauses);
    old_group::inherit(plan.seed, &mut world.coordinator);
    let outcome = run_actions(&mut world, plan);
    world.coordinator.finish(outcome)
}

fn run_actions(world: &mut World, plan: &Plan) -> Checked {
    let actions = enabled_actions(plan.seed, actions::TABLE);
    world.start()?;
    for stream in plan.streams(ACTIONS) {
        world.coordinator.runtime.begin_action(stream);
        world.act(&actions)?;
    }
    world.coordinator.fail_over(0)
}
