//! The transactions world: the state machine of the transaction coordinator alone, on a log that
//! loses its tail and is compacted.
//!
//! Producers of both protocols share transactional ids, exhaust their epochs, lose responses, and
//! send stale requests. Markers are not written: the world only reports them as committed. In
//! most seeds, the producer ids pass 31 or 32 bits, or are near the greatest.
//!
//! | When | Must hold |
//! |---|---|
//! | A record is written | Kafka has that transition, and a waiting request, a deadline or the committed markers call for it. |
//! | A response is sent | The records explain it. |
//! | A decision is written or loaded | The coordinator requests exactly its markers. |
//! | After every call | The state equals the records. A request waits only for markers, and no timeout or expiry is overdue. |
//!
//! It does not run the coordinator runtime, the marker sender, the partitions or clock skew.
#![forbid(unsafe_code)]

mod actions;
mod checker;
mod client;

use trialog_sim_base::choice::Draws;
use trialog_sim_harness::{Checked, Detail, Plan, Report, Runtime, SmallWorld, enabled_actions};

use actions::World;

/// The entry points of this world.
pub static WORLD: SmallWorld = SmallWorld {
    name: "transactions",
    run: |plan| run(plan, None).0,
    explain: |plan, _, detail| run(plan, Some(detail)).1,
};

/// The number of actions in a run.
const ACTIONS: u16 = 400;
/// The last producer id that the cluster has allocated before the run.
const USED_PRODUCER_IDS: [i64; 4] = [0, (1 << 31) - 10, (1 << 32) - 10, i64::MAX - 1000];

fn run(plan: &Plan, detail: Option<Detail>) -> (Report, Vec<String>) {
    let runtime = Runtime::new(plan, detail).with_ids(actions::IDS);
    let last_producer_id = Draws::new(plan.seed, "old producer ids", 0).pick(&USED_PRODUCER_IDS);
    let mut world = World::new(runtime, last_producer_id);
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
