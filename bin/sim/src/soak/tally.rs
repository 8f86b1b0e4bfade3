//! The results of a soak so far, by world and by cause, and which world runs next.
//!
//! Two failures have one cause if they have the same invariant, and their messages begin with the
//! same words apart from numbers and names.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use serde::Serialize;
use serde_json::{Value, json};
use trialog_seeds::cause::Cause;
use trialog_seeds::{Suspicions, ViolationRecord, again};
use trialog_sim::Verdict;
use trialog_sim::plan::RELEASE;
use trialog_terminal::output::{counted, table};

use super::worlds::{Outcome, World};

/// The summary lists so many failures of a cause.
const EXAMPLES_MAX: usize = 20;

pub struct Tally {
    first_seed: u64,
    worlds: BTreeMap<World, Counts>,
    causes: BTreeMap<Cause, Failures>,
    pub suspicions: Suspicions,
    /// How many passed seeds have used each exemption.
    exemptions: BTreeMap<&'static str, u64>,
    /// The seeds in progress, and when each started.
    running: BTreeMap<(World, u64), Instant>,
    is_finished: bool,
}

#[derive(Default)]
struct Counts {
    started: u64,
    passed: u64,
    inconclusive: u64,
    violated: u64,
    /// Of the finished seeds, without shrinking.
    cpu_time: Duration,
}

#[derive(Default, Serialize)]
struct Failures {
    count: u64,
    examples: Vec<Example>,
    /// Both are `None` until the first failure is saved.
    directory: Option<String>,
    shrunk: Option<ViolationRecord>,
}

#[derive(Serialize)]
struct Example {
    world: String,
    seed: u64,
    violation: ViolationRecord,
}

impl Tally {
    pub fn new(worlds: &[World], first_seed: u64) -> Tally {
        Tally {
            first_seed,
            worlds: worlds
                .iter()
                .map(|world| (*world, Counts::default()))
                .collect(),
            causes: BTreeMap::new(),
            suspicions: Suspicions::default(),
            exemptions: BTreeMap::new(),
            running: BTreeMap::new(),
            is_finished: false,
        }
    }

    pub fn has_started_all(&self) -> bool {
        self.worlds.values().all(|counts| counts.started > 0)
    }

    pub fn causes(&self) -> usize {
        self.causes.len()
    }

    /// The next seed of the world that is furthest below its share of the CPU time.
    pub fn start_seed(&mut self) -> (World, u64) {
        let next = self.worlds.iter_mut().min_by_key(|(world, counts)| {
            // A running seed counts with the world's mean time.
            let mean = counts.cpu_time.as_micros() / u128::from(counts.finished().max(1));
            (
                mean * u128::from(counts.started) / world.weight(),
                counts.started,
            )
        });
        let (world, counts) = next.expect("a soak has a world");
        counts.started += 1;
        let run = (*world, self.first_seed.wrapping_add(counts.started - 1));
        self.running.insert(run, Instant::now());
        run
    }

    /// A seed that has run for at least `limit`.
    pub fn stuck_seed(&self, limit: Duration) -> Option<(World, u64)> {
        self.running
            .iter()
            .find(|(_, start)| start.elapsed() >= limit)
            .map(|(run, _)| *run)
    }

    /// The soak has ended normally. Until then it cannot have passed.
    pub fn finish(&mut self) {
        self.is_finished = true;
    }

    /// Counts a finished seed. Returns the cause of its failure, if that is new.
    pub fn add(
        &mut self,
        world: World,
        seed: u64,
        outcome: &Outcome,
        time: Duration,
    ) -> Option<Cause> {
        self.running.remove(&(world, seed));
        let counts = self.worlds.entry(world).or_default();
        counts.cpu_time += time;
        match outcome {
            Outcome::Passed(exemptions) => {
                counts.passed += 1;
                for name in exemptions {
                    *self.exemptions.entry(name).or_default() += 1;
                }
            }
            Outcome::Inconclusive => counts.inconclusive += 1,
            Outcome::Failed(_) => counts.violated += 1,
        }
        let Outcome::Failed(failed) = outcome else {
            return None;
        };
        let failures = self.causes.entry(failed.cause()).or_default();
        failures.count += 1;
        if failures.examples.len() < EXAMPLES_MAX {
            failures.examples.push(Example {
                world: world.to_string(),
                seed,
                violation: failed.violation.clone(),
            });
        }
        (failures.count == 1).then(|| failed.cause())
    }

    pub fn on_saved(&mut self, cause: &Cause, directory: &Path, shrunk: ViolationRecord) {
        if let Some(failures) = self.causes.get_mut(cause) {
            failures.directory = Some(directory.display().to_string());
            failures.shrunk = Some(shrunk);
        }
    }

    pub fn verdict(&self) -> Verdict {
        if !self.causes.is_empty() {
            Verdict::Violated
        } else if !self.is_finished
            || self
                .worlds
                .values()
                .any(|counts| counts.passed <= counts.inconclusive)
        {
            Verdict::Inconclusive
        } else {
            Verdict::Passed
        }
    }

    pub fn progress(&self) -> String {
        let seeds = self
            .worlds
            .iter()
            .map(|(world, counts)| format!("{} {world}", counts.finished()));
        format!(
            "{}; seeds: {}",
            self.failures(),
            Vec::from_iter(seeds).join(", ")
        )
    }

    pub fn text(&self) -> String {
        let rows = self.worlds.iter().map(|(world, counts)| {
            [
                world.to_string(),
                counts.passed.to_string(),
                counts.inconclusive.to_string(),
                counts.violated.to_string(),
                counts.cpu_time.as_secs().to_string(),
            ]
        });
        let mut parts = vec![table(
            ["WORLD", "PASSED", "INCONCLUSIVE", "VIOLATED", "CPU S"],
            rows,
        )];
        if !self.exemptions.is_empty() {
            let rows = self
                .exemptions
                .iter()
                .map(|(name, seeds)| [name.to_string(), seeds.to_string()]);
            parts.push(table(["EXEMPTION", "PASSED SEEDS"], rows));
        }
        parts.extend(self.suspicions.paragraphs());
        for failures in self.causes.values() {
            let violation = failures
                .shrunk
                .as_ref()
                .unwrap_or(&failures.examples[0].violation);
            let saved = failures
                .directory
                .iter()
                .map(|path| format!("\n  saved in {path}"));
            parts.push(format!(
                "{} in {}: {}{}\n{}",
                violation.invariant,
                counted(failures.count as usize, "seed"),
                violation.message,
                String::from_iter(saved),
                again(&violation.replay)
            ));
        }
        parts.push(format!(
            "{}: {}, in the seeds from {}{}",
            self.verdict().name(),
            self.failures(),
            self.first_seed,
            self.suspicions.remark()
        ));
        parts.join("\n\n")
    }

    pub fn json(&self) -> Value {
        let worlds = self.worlds.iter().map(|(world, counts)| {
            json!({
                "world": world.to_string(),
                "passed": counts.passed,
                "inconclusive": counts.inconclusive,
                "violated": counts.violated,
                "thread_ms": counts.cpu_time.as_millis() as u64,
            })
        });
        let running = self
            .running
            .keys()
            .map(|(world, seed)| json!({"world": world.to_string(), "seed": seed}));
        json!({
            "release": RELEASE,
            "verdict": self.verdict().name(),
            "finished": self.is_finished,
            "running": Vec::from_iter(running),
            "first_seed": self.first_seed,
            "worlds": Vec::from_iter(worlds),
            "exemptions": self.exemptions,
            "causes": Vec::from_iter(self.causes.values()),
            "suspicions": self.suspicions,
        })
    }

    fn failures(&self) -> String {
        let count: u64 = self.causes.values().map(|failures| failures.count).sum();
        format!(
            "{} with {}",
            counted(count as usize, "failure"),
            counted(self.causes(), "cause")
        )
    }
}

impl Counts {
    fn finished(&self) -> u64 {
        self.passed + self.inconclusive + self.violated
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn worlds_share_the_time_by_weight_however_long_their_seeds_take() {
        let mut tally = Tally::new(&[World::Single, World::Quorum], u64::MAX);
        assert_eq!(tally.verdict(), Verdict::Inconclusive);
        for _ in 0..1_040 {
            let (world, seed) = tally.start_seed();
            let ms = if world == World::Single { 1_000 } else { 10 };
            tally.add(
                world,
                seed,
                &Outcome::Passed(Vec::new()),
                Duration::from_millis(ms),
            );
        }
        assert_eq!(
            tally.progress(),
            "0 failures with 0 causes; seeds: 40 single, 1000 quorum"
        );
    }

    #[test]
    fn only_a_finished_soak_with_mostly_conclusive_seeds_passes() {
        let mut tally = Tally::new(&[World::Single], 7);
        let (world, seed) = tally.start_seed();
        assert_eq!(tally.stuck_seed(Duration::ZERO), Some((world, 7)));
        tally.add(
            world,
            seed,
            &Outcome::Passed(vec!["rollback"]),
            Duration::ZERO,
        );
        assert_eq!(tally.json()["exemptions"], json!({"rollback": 1}));
        assert_eq!(tally.stuck_seed(Duration::ZERO), None);
        assert_eq!(tally.verdict(), Verdict::Inconclusive);
        tally.finish();
        assert_eq!(tally.verdict(), Verdict::Passed);
        tally.add(world, 8, &Outcome::Inconclusive, Duration::ZERO);
        assert_eq!(tally.verdict(), Verdict::Inconclusive);
    }
}
