//! Shrinks a failing plan: removes time, faults, clients, topics and settings while the same invariant fails.
//!
//! Any change shifts the timing of everything after it, so a smaller plan fails only with some probability. The search therefore makes
//! runs short first, and repeats its passes with other nodes and times. The caller provides threads and the time limit.

use std::collections::BTreeSet;

use trialog_base::collect::set_of;
use trialog_sim_base::Invariant;
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::faults::DISASTERS;
use trialog_sim_base::text::Nanos;

use crate::plan::{Minimum, NodeTarget, Plan, PlannedFault, Template, When};
use crate::report::Report;
use crate::world::{RunOptions, World};

/// A smaller plan may fail this much later than the current one. Disks are audited every five seconds.
const SLACK: u64 = 6 * SECOND;
/// The search ends after one round without progress for each remaining fault, within these bounds.
const IDLE_ROUNDS_MIN: usize = 3;
const IDLE_ROUNDS_MAX: usize = 12;

/// A plan and its failed run.
#[derive(Clone, Debug)]
pub struct Failing {
    /// The plan.
    pub plan: Plan,
    /// Its report, which has a violation.
    pub report: Report,
}

/// Runs one candidate, and returns it if it fails in the same way.
pub type Attempt<'a> = &'a (dyn Fn(usize) -> Option<Failing> + Sync);

/// Executes candidates for the search.
pub trait Runner {
    /// The lowest index below `count` whose attempt succeeds. Attempts may run in parallel. None starts after the time limit.
    fn first(&mut self, count: usize, attempt: Attempt<'_>) -> Option<(usize, Failing)>;
    /// Has the time limit passed?
    fn is_expired(&self) -> bool;
    /// The search has found a smaller plan.
    fn improved(&mut self, best: &Failing);
}

/// Returns the smallest failing plan found. Unless the time runs out, the result does not depend on the runner.
///
/// # Panics
/// If the report has no violation.
pub fn shrink(failing: Failing, runner: &mut dyn Runner) -> Failing {
    let invariant = failing
        .report
        .violation
        .as_ref()
        .expect("a failed run")
        .invariant;
    let mut search = Search {
        best: failing,
        invariant,
        runner,
        round: 0,
        improvements: 0,
    };
    search.best.plan.minimum.fault_kinds = 0;
    search.best.truncate(SLACK);
    let mut idle_rounds = 0;
    while idle_rounds
        < search
            .best
            .plan
            .faults
            .len()
            .clamp(IDLE_ROUNDS_MIN, IDLE_ROUNDS_MAX)
        && !search.runner.is_expired()
    {
        let before = search.improvements;
        search.apply(later_phases);
        search.apply(suffixes);
        if idle_rounds < IDLE_ROUNDS_MIN {
            search.apply(|plan, round| reseeded(client_kinds(plan), round));
        }
        search.remove_fault_chunks();
        search.apply(gaps);
        search.apply(fault_kinds);
        if idle_rounds < IDLE_ROUNDS_MIN {
            search.apply(|plan, round| reseeded(workload(plan), round));
        }
        idle_rounds = if search.improvements == before {
            idle_rounds + 1
        } else {
            0
        };
        search.round += 1;
    }
    search.apply(settings);
    search.remove_fault_chunks();
    search.best.truncate(SECOND);
    search.best
}

impl Failing {
    fn failed_at(&self) -> u64 {
        self.report
            .violation
            .as_ref()
            .map_or(0, |violation| violation.at)
    }

    fn fails_in_first_phase(&self) -> bool {
        self.failed_at() < self.plan.duration.0
    }

    /// Drops what comes after the violation. That cannot change the run, so it needs none.
    fn truncate(&mut self, slack: u64) {
        if self.fails_in_first_phase() {
            let end = self.failed_at();
            self.plan.faults.retain(|fault| fault.at <= When::At(end));
            self.plan.duration = self.plan.duration.min(Nanos(end / SECOND * SECOND + slack));
            self.plan.minimum = Minimum::default();
        }
    }
}

/// A reduction. It names elements by id, so it still applies after other edits.
type Edit = Box<dyn Fn(&mut Plan) + Sync>;

fn edit(change: impl Fn(&mut Plan) + Sync + 'static) -> Edit {
    Box::new(change)
}

struct Search<'a> {
    best: Failing,
    invariant: Invariant,
    runner: &'a mut dyn Runner,
    round: usize,
    improvements: usize,
}

impl Search<'_> {
    /// Tries the edits of a pass in order, and keeps each one after which the plan still fails.
    fn apply(&mut self, pass: impl Fn(&Plan, usize) -> Vec<Edit>) {
        let edits = pass(&self.best.plan, self.round);
        let mut remaining = edits.as_slice();
        loop {
            let (best, invariant) = (&self.best, self.invariant);
            let Some((index, smaller)) = self.runner.first(remaining.len(), &|index| {
                attempt(best, &remaining[index], invariant)
            }) else {
                return;
            };
            remaining = &remaining[index + 1..];
            self.best = smaller;
            self.best.truncate(SLACK);
            self.improvements += 1;
            self.runner.improved(&self.best);
        }
    }

    /// Removes halves, then quarters and so on. Late faults go first, because their removal disturbs the least.
    fn remove_fault_chunks(&mut self) {
        let mut size = usize::MAX;
        while size > 1 {
            size = size.min(self.best.plan.faults.len()).div_ceil(2).max(1);
            self.apply(|plan, round| {
                let chunks = plan.faults.rchunks(size).map(|chunk| {
                    let ids: BTreeSet<u64> = set_of(chunk.iter().map(|fault| fault.id));
                    remove_faults(move |fault| ids.contains(&fault.id), round)
                });
                chunks.collect()
            });
            // Cheaper runs pay off in the many attempts with small chunks.
            if size > 1 {
                self.apply(|plan, round| gaps(plan, round).into_iter().take(2).collect());
            }
        }
    }
}

fn attempt(best: &Failing, edit: &Edit, invariant: Invariant) -> Option<Failing> {
    let mut plan = best.plan.clone();
    edit(&mut plan);
    if plan == best.plan {
        return None;
    }
    // The saved plan must be valid, and leave nothing for the seed to draw.
    let saved = Template {
        document: plan.to_json().parse().ok()?,
        strictness: crate::Strictness::Lenient,
        ..Template::default()
    };
    saved
        .draw(plan.seed)
        .ok()
        .filter(|loaded| *loaded == plan)?;
    // Most candidates pass, and the later phases would take most of their time.
    let later_phases = best
        .failed_at()
        .checked_sub(best.plan.duration.0)
        .map_or(0, |time| time * 3 / 2 + 2 * SLACK);
    let stop_at = Some(plan.duration.0 + later_phases);
    let report = World::new(
        &plan,
        RunOptions {
            stop_at,
            ..RunOptions::default()
        },
    )
    .run();
    let is_same = report.violation.as_ref()?.invariant == invariant
        && (report.mattered > 0) == (best.report.mattered > 0);
    is_same.then_some(Failing { plan, report })
}

/// Moves everything from the time `from` on earlier by `amount`.
fn advance(plan: &mut Plan, from: u64, amount: u64) {
    for fault in &mut plan.faults {
        if let Some(time) = fault.time().filter(|time| *time >= from) {
            fault.at = When::At(time.saturating_sub(amount));
        }
    }
    plan.faults.sort_by_key(|fault| fault.at);
    plan.duration.0 = plan.duration.0.saturating_sub(amount);
}

/// Moves the faults from the time `from` on to other nodes. Without the removed faults, other nodes may have the roles that matter.
fn rotate(plan: &mut Plan, from: When, steps: usize) {
    let later = plan.faults.iter_mut().filter(|fault| fault.at >= from);
    for target in later.flat_map(|fault| [&mut fault.node, &mut fault.peer]) {
        if let Some(NodeTarget::Id(id)) = target {
            *id = (*id - 1 + steps) % plan.nodes + 1;
        }
    }
}

/// From the third round on, the faults after the removed ones also get other times or nodes.
fn remove_faults(
    is_removed: impl Fn(&PlannedFault) -> bool + Sync + 'static,
    round: usize,
) -> Edit {
    edit(move |plan| {
        let Some(first) = plan.faults.iter().copied().find(&is_removed) else {
            return;
        };
        plan.faults.retain(|fault| !is_removed(fault));
        if let Some(time) = first.time().filter(|_| round >= 2) {
            rotate(plan, first.at, round % 2 * (round / 2));
            advance(plan, time, round as u64 * 7 * MILLISECOND);
        }
    })
}

/// From the third round on, an edit that changes the plan also changes its seed, and with it all latencies.
fn reseeded(edits: Vec<Edit>, round: usize) -> Vec<Edit> {
    let edits = edits.into_iter().map(|change| {
        edit(move |plan| {
            let before = plan.clone();
            change(plan);
            if *plan != before {
                plan.seed = plan.seed.wrapping_add(round.saturating_sub(1) as u64);
            }
        })
    });
    edits.collect()
}

/// For a failure after the first phase: keeps only the disaster, only the later faults, or only the timed ones.
fn later_phases(plan: &Plan, round: usize) -> Vec<Edit> {
    let start = early_time(round);
    let disasters = plan
        .faults
        .iter()
        .filter(|fault| DISASTERS.contains(&fault.kind));
    let mut edits = Vec::from_iter(disasters.map(|&disaster| {
        edit(move |plan| {
            if plan.faults.len() > 1 {
                plan.faults = vec![PlannedFault {
                    at: When::At(start),
                    ..disaster
                }];
                plan.duration = Nanos(2 * start);
            }
        })
    }));
    edits.push(edit(move |plan| {
        plan.faults.retain(|fault| fault.time().is_none());
        plan.duration = plan.duration.min(Nanos(start));
    }));
    edits.push(remove_faults(|fault| fault.time().is_none(), round));
    edits
}

/// A time at which the clients have just started to write.
fn early_time(round: usize) -> u64 {
    (2000 + 370 * (round as u64 % 8)) * MILLISECOND
}

/// Keeps only the last few timed faults, and moves them to the start. These runs are short, and often remove most of the plan.
fn suffixes(plan: &Plan, round: usize) -> Vec<Edit> {
    let variants = [
        (2, 0),
        (4, 0),
        (8, 0),
        (4, 1),
        (4, 2),
        (16, 0),
        (8, 1),
        (8, 2),
        (32, 0),
    ];
    let edits = variants
        .into_iter()
        .filter(|(_, steps)| *steps < plan.nodes)
        .map(|(kept, steps)| {
            edit(move |plan| {
                let timed = plan.faults.iter().filter_map(PlannedFault::time).count();
                if timed > kept {
                    plan.faults.drain(..timed - kept);
                    let first = plan.faults[0].time().unwrap_or(0);
                    advance(plan, first, first.saturating_sub(early_time(round)));
                    rotate(plan, When::At(0), steps);
                }
            })
        });
    edits.collect()
}

/// Removes all kinds of fault but one, or one kind.
fn fault_kinds(plan: &Plan, round: usize) -> Vec<Edit> {
    let kinds = set_of(plan.faults.iter().map(|fault| fault.kind));
    let others = kinds.iter().map(|&kind| {
        remove_faults(
            move |fault| fault.kind != kind && fault.time().is_some(),
            round,
        )
    });
    others
        .chain(
            kinds
                .iter()
                .map(|&kind| remove_faults(move |fault| fault.kind == kind, round)),
        )
        .collect()
}

/// Shortens the idle time before each fault, and before the end of the first phase.
fn gaps(plan: &Plan, round: usize) -> Vec<Edit> {
    let ends = plan
        .faults
        .iter()
        .filter(|fault| fault.time().is_some())
        .map(|fault| Some(fault.id))
        .chain([None]);
    let reductions = ends.flat_map(|id| [85, 50].map(|percent| (id, percent - round as u64 % 10)));
    let edits = reductions.map(|(id, percent)| {
        edit(move |plan| {
            let fault = plan.faults.iter().find(|fault| Some(fault.id) == id);
            let end = fault
                .and_then(PlannedFault::time)
                .unwrap_or(plan.duration.0);
            let previous = plan
                .faults
                .iter()
                .filter_map(PlannedFault::time)
                .filter(|time| *time < end)
                .max();
            let gap = end - previous.unwrap_or(0);
            if gap > if fault.is_some() { 3 * SECOND } else { SLACK } {
                advance(plan, end, gap / MILLISECOND * percent / 100 * MILLISECOND);
            }
        })
    });
    edits.collect()
}

/// Removes all clients of a kind at once, which makes every later run cheaper.
fn client_kinds(plan: &Plan) -> Vec<Edit> {
    let kinds = plan.clients.ids_by_kind();
    let all_but_producers = kinds[..kinds.len() - 1].concat();
    let mut edits = vec![edit(|plan| plan.minimum = Minimum::default())];
    edits.extend(
        [all_but_producers]
            .into_iter()
            .chain(kinds)
            .map(|ids| edit(move |plan| plan.remove_clients(&ids))),
    );
    edits.push(edit(|plan| plan.clients.probe_interval = Nanos(0)));
    edits.push(edit(|plan| plan.clients.admin.tasks.clear()));
    edits
}

/// Removes single topics, partitions, clients and admin tasks.
fn workload(plan: &Plan) -> Vec<Edit> {
    let mut edits = Vec::new();
    for id in plan.topics.iter().rev().map(|topic| topic.id) {
        edits.extend([0, 1].map(|partitions| edit(move |plan| plan.reduce_topic(id, partitions))));
    }
    edits.extend(
        plan.clients
            .ids()
            .into_iter()
            .map(|id| edit(move |plan| plan.remove_clients(&[id]))),
    );
    edits.extend(
        plan.clients
            .admin
            .tasks
            .iter()
            .map(|&task| edit(move |plan| plan.clients.admin.tasks.retain(|other| *other != task))),
    );
    edits
}

/// Restores the defaults of properties and sizes, and removes triggers.
fn settings(plan: &Plan, _round: usize) -> Vec<Edit> {
    let mut edits = vec![
        edit(|plan| plan.cluster.sizes = Default::default()),
        edit(|plan| plan.cluster.sizes.chunk_items = None),
        edit(|plan| plan.cluster.sizes.chunk_bytes = None),
        edit(|plan| plan.old_logs.metadata = None),
        edit(|plan| plan.old_logs.topics.clear()),
    ];
    for id in plan.faults.iter().map(|fault| fault.id) {
        edits.push(edit(move |plan| {
            plan.faults
                .iter_mut()
                .filter(|fault| fault.id == id)
                .for_each(|fault| fault.trigger = None)
        }));
    }
    for (index, topic) in plan.topics.iter().enumerate() {
        edits.push(edit(move |plan| plan.topics[index].configs.clear()));
        edits.extend(
            topic
                .configs
                .keys()
                .cloned()
                .map(|name| edit(move |plan| drop(plan.topics[index].configs.remove(&name)))),
        );
    }
    // Properties with a common prefix may depend on each other, so they go together.
    let prefixes: BTreeSet<String> = set_of(
        plan.properties
            .keys()
            .filter_map(|name| Some(name.split_inclusive('.').next()?.to_owned())),
    );
    edits.extend(prefixes.into_iter().map(|prefix| {
        edit(move |plan| plan.properties.retain(|name, _| !name.starts_with(&prefix)))
    }));
    edits
}
