//! Runs one seed with a mutant, and without it for comparison. Both runs are strict.

use std::collections::BTreeMap;
use std::sync::Mutex;

use trialog_core::mutant::Mutant;
use trialog_seeds::pool::{self, Timed};
use trialog_seeds::{replay_of, small_world};
use trialog_sim::mutants::SearchWorld;
use trialog_sim::{Options, Report, Verdict, Violation};
use trialog_sim_harness::Plan;

/// What one seed says about a mutant.
#[derive(Default)]
pub struct Trial {
    /// How often it mattered that the rule was broken.
    pub mattered: u64,
    pub wall_ms: f64,
    /// The violation, and the command that replays it.
    pub found: Option<(Violation, String)>,
    /// The command that replays the seed, if it fails without the mutant.
    pub alarm: Option<String>,
}

/// Runs the trials of all mutants, which share the runs of healthy nodes.
pub struct Trials {
    duration_ms: u64,
    /// By number of nodes and seed.
    healthy: Mutex<BTreeMap<(usize, u64), Report>>,
}

impl Trials {
    pub fn new(duration_ms: u64) -> Trials {
        Trials {
            duration_ms,
            healthy: Mutex::default(),
        }
    }

    pub fn run(&self, mutant: Mutant, world: SearchWorld, seed: u64) -> Trial {
        match world {
            SearchWorld::Nodes(nodes) => self.run_nodes(mutant, nodes, seed),
            SearchWorld::Small(name) => run_small(mutant, name, seed),
        }
    }

    /// A seed says nothing of the mutant if healthy nodes never reach its line, or fail there too.
    fn run_nodes(&self, mutant: Mutant, nodes: usize, seed: u64) -> Trial {
        let mut options = Options {
            duration_ms: self.duration_ms,
            nodes,
            ..Options::default()
        };
        let healthy = self.run_healthy(seed, &options);
        let alarm = (healthy.violation.as_ref())
            .map(|violation| replay_of(&replay_line(seed, &options), Some(violation)));
        if alarm.is_some() || !healthy.reached.contains(&mutant) {
            return Trial {
                alarm,
                ..Trial::default()
            };
        }
        options.mutant = Some(mutant);
        let Timed { report, wall_ms } = pool::timed(seed, || trialog_sim::run(seed, &options));
        let replay = (report.verdict == Verdict::Violated).then(|| replay_line(seed, &options));
        Trial {
            mattered: report.mattered,
            wall_ms,
            found: report.violation.zip(replay),
            alarm,
        }
    }

    fn run_healthy(&self, seed: u64, options: &Options) -> Report {
        let reports = || {
            self.healthy
                .lock()
                .expect("nothing panics while it is held")
        };
        let key = (options.nodes, seed);
        if let Some(report) = reports().get(&key) {
            return report.clone();
        }
        let probe = Options {
            probes: true,
            ..*options
        };
        let report = pool::timed(seed, || trialog_sim::run(seed, &probe)).report;
        reports().insert(key, report.clone());
        report
    }
}

/// A storage seed is much cheaper with a mutant than without, so only the failing ones run without it too.
fn run_small(mutant: Mutant, world: &str, seed: u64) -> Trial {
    let world = crate::small_worlds::named(world).expect("the bank names a small world");
    let plan = Plan::new(seed, Some(mutant));
    let (report, wall_ms) = small_world::timed(world, &plan);
    let mut trial = Trial {
        mattered: report.mattered,
        wall_ms,
        ..Trial::default()
    };
    if let Some(violation) = report.violation {
        let healthy = Plan::new(seed, None);
        match small_world::timed(world, &healthy).0.violation {
            Some(alarm) => {
                let replay = small_world::replay_line(world, &healthy);
                trial.alarm = Some(replay_of(&replay, Some(&alarm)));
            }
            None => trial.found = Some((violation, small_world::replay_line(world, &plan))),
        }
    }
    trial
}

/// How to run one seed again.
fn replay_line(seed: u64, options: &Options) -> String {
    let nodes = match options.nodes {
        1 => String::new(),
        many => format!(" --nodes {many}"),
    };
    let mutant = options.mutant.map_or(String::new(), |mutant| {
        format!(" --mutant {}", mutant.name())
    });
    format!(
        "trialog sim replay {seed} --duration {}ms{nodes}{mutant}",
        options.duration_ms
    )
}
