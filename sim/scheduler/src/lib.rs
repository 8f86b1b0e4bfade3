//! The scheduler world: the disk scheduler alone, between a node's disk threads and a device with
//! limits.
//!
//! A *flow* stands for one thread that repeats one kind of operation. A seed draws 16 actions, which
//! start a flow, stop one, or stall the device. As on a real node, a waiting thread runs again only
//! at its deadline or after a change that the scheduler has counted.
//!
//! | When | Must hold |
//! |---|---|
//! | Always | No write waits more than 600 ms for its start, and no read or paced operation more than 50 ms. That holds beside syncs that never pause, and on a stalled device. |
//! | A transfer leaves the queue before its timeout | No earlier one still waits, and it is alone or fits into the window. |
//! | Time passes | No transfer waits that is first in its queue and fits. |
//! | An urgent sync runs | A transfer that leaves the queue first yields to it, unless its priority is high enough. |
//! | A commit runs | Reads are limited to 1 MiB in flight, and paced operations are at least 1 ms apart. |
//! | A write completes on a device without bursts | The window is at its minimum, or at most what the device takes in 32 ms. |
//!
//! The world has no page cache, and checks neither that writes are spread over time nor that they
//! keep the device busy.
#![forbid(unsafe_code)]

mod device;
mod flow;
mod world;

use trialog_sim_harness::{Checked, Detail, Plan, Report, Runtime, SmallWorld};

use world::World;

/// The entry points of this world.
pub static WORLD: SmallWorld = SmallWorld {
    name: "scheduler",
    run: |plan| run(plan, None).0,
    explain: |plan, _, detail| run(plan, Some(detail)).1,
};

/// The number of actions in a run.
const ACTIONS: u16 = 16;

fn run(plan: &Plan, detail: Option<Detail>) -> (Report, Vec<String>) {
    let mut world = World::new(Runtime::new(plan, detail).with_ids(&flow::NAMES));
    let outcome = run_actions(&mut world, plan);
    let counts = [("transfers", world.transfers), ("syncs", world.syncs)];
    world.runtime.finish(outcome, world.transfers, &counts)
}

fn run_actions(world: &mut World, plan: &Plan) -> Checked {
    for stream in plan.streams(ACTIONS) {
        world.runtime.begin_action(stream);
        world.act()?;
    }
    world.finish()
}
