//! A small world for the decisions of backups, restores and mirrors: `trialog sim backup`.
//!
//! It runs `trialog-transfer-core` against models of a source, a store and a target. Producers write
//! between any two requests, and a transaction gets its markers one by one.
//!
//! | Part | Faults |
//! |---|---|
//! | The source | Compaction, deleted records, truncation, recreated topics, late markers, hanging transactions, topics that are offline, forbidden or hidden. A fifth of the seeds have no topic ids. |
//! | The store | Lost, corrupt and archived objects, a corrupt newest point that may become intact again, and an outage during a scrub. |
//! | The commands | Kills at any write, long pauses, slow fetches, a clock that is hours or a year ahead, an expiry on a machine that is days ahead, imports with an unknown outcome, and an expiry during a restore. |
//!
//! | When | Must hold |
//! |---|---|
//! | `verify` accepts a point | It restores, and equals the source at its cut. |
//! | A point is restored, even with gaps, in parts or in several runs | No aborted record is visible. A transaction is complete or absent, or the point names it. No group skips input whose output is missing, unless the backup could not keep that input and the plan names it. |
//! | No object was damaged | `verify` accepts every point, and no scrub finds damage. |
//! | The clock is right | The time of a point finds that point. It may find an earlier one only if a jump of the clock looks like a pause between points. |
//! | Points expire | The point for that time stays, and so does an intact point of each topic. |
//! | Points expire with a wrong clock | They are old in true time. Each jump may age them by one earlier pause and 5 minutes. |
//! | The newest point is corrupt | A restarted backup continues, and all other points stay intact. |
//! | A mirror copies group offsets | It has their outputs. |
//! | The faults end | The next point is complete and intact. Soon no topic lags, and nightly runs let all earlier points expire. |
//!
//! Without topic ids, a topic is recreated only while no backup runs. All markers that do not hang
//! are written before a pause of 15 minutes, and a corrupt point has an intact predecessor.
#![forbid(unsafe_code)]

mod actions;
mod check;
mod corrupt_points;
mod expiry;
mod mirror;
mod restore;
mod source;
mod store;
mod world;

use std::collections::BTreeMap;

use trialog_sim_base::clock::SECOND;
use trialog_sim_harness::{Checked, Detail, Plan, Report, SmallWorld, catch_panic};

use world::World;

/// The entry points of this world.
pub static WORLD: SmallWorld = SmallWorld {
    name: "backup",
    run,
    explain,
};

const ACTIONS: u16 = 80;
/// A short trace has so many of the last notes.
const SHORT_TRACE_LINES: usize = 50;

fn run(plan: &Plan) -> Report {
    let mut world = World::new(plan);
    let outcome = run_actions(&mut world, plan);
    let at = world.elapsed_ms().unsigned_abs() * (SECOND / 1000);
    let findings = trialog_sim_harness::findings(plan.strictness, outcome, at);
    Report {
        hash: world.hash.value(),
        last_action: world.action,
        operations: world.source.records,
        counts: BTreeMap::from([("points", world.points), ("restores", world.restores)]),
        marks: BTreeMap::new(),
        mattered: world.mutants.mattered(),
        violation: findings.violation,
        suspicion: findings.suspicion,
    }
}

fn explain(plan: &Plan, _: &Report, detail: Detail) -> Vec<String> {
    let mut world = World::new(plan);
    world.notes = Some(vec![world.source.to_string()]);
    world.detail = detail;
    // The report already has the outcome.
    let _ = run_actions(&mut world, plan);
    let mut notes = world.notes.unwrap_or_default();
    if detail == Detail::Decisions {
        notes.drain(1..notes.len().saturating_sub(SHORT_TRACE_LINES).max(1));
    }
    notes
}

fn run_actions(world: &mut World, plan: &Plan) -> Checked {
    catch_panic("a transfer", || {
        for (action, draws) in plan.streams(ACTIONS) {
            (world.action, world.draws) = (action, draws);
            world.act()?;
        }
        world.finish()
    })?
}
