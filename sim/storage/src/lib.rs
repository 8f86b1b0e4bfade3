//! The storage world: the log store alone on a simulated disk, crashed after every disk operation of a short trace.
//!
//! A cluster run crashes a few times, so it rarely hits a window that is one operation wide. This world hits each of them. It compares the
//! store with a plain model through the store's public interface, and decodes Trialog's own files only to classify damage
//! and to check that a start has understood them.
//!
//! A seed draws 50 actions on one or two log directories with tiny segments, caches and journal
//! files: appends, reads, truncations, deletions, moves, restarts, a full or failing disk, and time
//! for retention and compaction. Disk operations complete in a random order, and some stall for
//! several actions. Half of the reads may load only tiny blocks, and are repeated if a batch is
//! larger. After every change to the disk, the world forks, and each fork ends differently:
//!
//! | Ending | Must hold after recovery |
//! |---|---|
//! | A power loss | Every durable batch has its bytes, nothing truncated or deleted is back, and no log is offline. Leader epochs, producers, aborted transactions and timestamp lookups agree with the batches. |
//! | A kill | The same, for every written batch |
//! | A second crash, during recovery or soon after it | The same |
//! | A shutdown, also on a full or failing disk | The same. On a healthy disk it is clean, and then `meta.properties` has `version=1`. |
//! | Invalid and repeated batches and offsets out of range, then a crash | The same. Each request got its error, or the offset of the original batch. |
//! | All logs are truncated at once, then a crash | The same. Every truncation has ended. |
//! | A change of `index.interval.bytes`, then a crash | The same. Recovery uses the stored interval. |
//! | A crash, then an idle store | In each of two passes, the scrubber reads every batch of the topics from the medium. It then finds a flipped bit, which stays reported across a restart and until its batch is deleted. |
//! | A crash, then a shifted base offset between two adjoining batches | A read that starts in that batch fails or returns the original, and reports no hole. |
//! | A crash, then corrupt offset indexes and a full disk | Reads return the original batches or fail, while the rebuilt indexes wait for space. |
//! | An open, listing or read fails, in recovery or in service: an I/O error, no permission or no file descriptor | The same, at the next start |
//! | The journal is ignored while `meta.properties` has `version=1` | The same |
//! | A cell of the table of damage, after a crash or a shutdown; a flipped bit in one or both copies of a batch | The same for the logs outside its scope. Those within it are the same, reported, or wrong only as the table permits. |
//!
//! Without damage, a start must also understand its checkpoints, leader epochs and list of
//! incarnations. Retention by time must count from a batch's arrival. No two reads in flight may
//! have the same id. Right after each rollback and truncation, the producers and the last stable
//! offset must agree with the remaining batches.
//!
//! In a third of the seeds, the journal has its own volume. That fills up and loses power by
//! itself, and is rolled back, emptied or wrongly mounted. The layout can change at a clean stop. A
//! sixth of the seeds list directories in tiny pages, and a sixth throttle the cleaner.
//!
//! In half of the seeds, two producers interleave transactions. Truncations reopen them, and the
//! cleaner removes their records and markers. The last stable offset must stay below every open
//! transaction, and no record may outlive its marker.
//!
//! It does not check:
//!
//! - A log for which a restored `log-start-offset-checkpoint` has too high a start, if the node
//!   crashed before its manifest rejected that version. A start cannot detect that.
//! - A metadata log whose oldest segment was removed. The quorum then requires a snapshot that
//!   covers it.
//! - Corruption of a directory's last commits, or of those since its disk was full. Recovery can
//!   take that for a torn write.
//! - Tombstones, compressed batches, replicated gaps and repairs, which only `sim run` has.
#![forbid(unsafe_code)]

mod access_errors;
mod actions;
mod crashes;
mod damage;
mod invalid_requests;
mod journal_volume;
mod model;
mod old_offsets;
mod process;
mod reads;
mod scrubber;
mod setup;
mod shifted_batches;
mod small_files;
mod startup;
mod trace;
mod transactions;
mod twins;
mod world;
mod wrong_indexes;

use std::collections::BTreeMap;

use trialog_sim_harness::{Checked, Detail, Plan, Report, SmallWorld, require};
use trialog_sim_trace::Subjects;

use crashes::Forks;
use world::World;

/// The entry points of this world.
pub static WORLD: SmallWorld = SmallWorld {
    name: "storage",
    run,
    explain,
};

/// The number of actions in a trace.
const ACTIONS: u16 = 50;
/// Counts the points of the trace at which it was forked.
const CRASH_POINTS: &str = "crash_points";

/// Runs the trace, with all its forks.
fn run(plan: &Plan) -> Report {
    let mut world = World::new(plan.seed, plan.mutant);
    let forks = plan.mutant.map_or(Forks::Everywhere, |_| Forks::NearMutant);
    let outcome = world.run(plan, forks);
    let at = world.process.now.mono.0;
    let findings = trialog_sim_harness::findings(plan.strictness, outcome, at);
    Report {
        hash: world.process.hash.value(),
        last_action: world.crashes.action,
        operations: world.appends,
        counts: BTreeMap::from([
            (CRASH_POINTS, world.crashes.point),
            ("recoveries", world.process.starts - 1),
        ]),
        mattered: world.process.mutants.mattered() + world.crashes.mattered_in_forks,
        violation: findings.violation,
        suspicion: findings.suspicion,
        marks: world.process.marks,
    }
}

/// The actions and events that led to the end of `report`, including those of the fork that failed.
fn explain(plan: &Plan, report: &Report, detail: Detail) -> Vec<String> {
    let mut world = World::new(plan.seed, plan.mutant);
    world.process.trace.enable(detail == Detail::Io);
    // The report already has the outcome.
    let _ = world.run(plan, Forks::At(report.counts[CRASH_POINTS]));
    let logs = Subjects::Logs(world.partitions.iter().map(ToString::to_string).collect());
    let violation = report
        .violation
        .as_ref()
        .filter(|_| detail == Detail::Decisions);
    logs.explain(&world.process.trace.into_notes(), violation)
}

impl World {
    fn run(&mut self, plan: &Plan, forks: Forks) -> Checked {
        self.crashes.forks = forks;
        self.process.trace.note(|| self.setup.to_string());
        self.start()?;
        self.create_logs()?;
        self.start_at_old_offsets()?;
        for (action, draws) in plan.streams(ACTIONS) {
            self.crashes.begin_action(action);
            self.process.draws = draws;
            self.keep_version()?;
            self.act()?;
        }
        self.check_idle()?;
        self.create_and_delete_twin()
    }
}
