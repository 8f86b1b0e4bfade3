//! The quorum world: the metadata quorum alone, on logs in memory, with a fault every few steps.
//!
//! A cluster run has a handful of elections, and few are contested. Here they are the workload. The
//! quorum and its peer client are the real ones. The log store, the request handlers and the
//! metadata image are small models.
//!
//! A seed draws 150 actions on two to five voters. Many follow within a few steps of a node's
//! change of role, and target that node.
//!
//! | When | Must hold |
//! |---|---|
//! | A vote is sent | It is synced, and the voter's only one in that epoch. |
//! | A request is sent | Its cluster id, sender, receiver, endpoints and preferred successors are correct. The log end in a Vote request is synced. |
//! | A Vote response of an earlier epoch arrives | It neither wins nor loses the current election or pre-vote. |
//! | A node leads | It is the only leader of its epoch, has the votes of a majority, and has all committed records. |
//! | A high watermark rises | A majority has synced the records, the last is of the leader's epoch, and all nodes have the same ones. |
//! | A node truncates or deletes | It keeps each committed record that it has, in its log or in a durable snapshot. |
//! | After every step | The image equals the committed records. The voters are the last set in the log, and change only after the previous change is committed. |
//! | Fetched records or snapshots are truncated, repeated or corrupt | No node commits a corrupt batch, stores a corrupt snapshot, or exits. |
//! | The write of a snapshot fails | The node keeps running, and can restart from its disk. |
//! | A request has an invalid epoch, node, directory or version | The node rejects it, and keeps its role, epoch, vote, log and voters. |
//! | After the faults | All nodes apply a new record within 60 s. If the voters can spare one, a failed link causes no election, and an isolated leader is replaced. |
//! | In half of those runs, instead of the isolation | Resets and a firewall before one node cause no election. One election replaces a killed leader within a second. |
//!
//! The world does not run the node's request handlers, the log store, clock skew, automatic
//! joining, or the loss of a majority's disks.
#![forbid(unsafe_code)]

mod actions;
mod checker;
mod corruption;
mod disks;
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
