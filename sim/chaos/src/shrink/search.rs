//! Takes a search from its target, a kind of finding, to a plan with a count that a user can trust.
//!
//! 1. A [`Shrinker`] finds the best plan. For speed, it accepts starved runs and a short recovery.
//!    Either can stand in for a fault, so that the plan lacks one that the finding needs.
//! 2. Fresh runs *count* that plan, with the full recovery. A starved one is repeated, with half
//!    the jobs. If a single job is starved too, starved runs count, and the count is unreliable.
//! 3. If those runs do not reproduce, the search resumes once, under the rules of step 2. So does
//!    one that has had many starved runs without reaching a result.
//! 4. If the target does not return, another kind of the original run that does takes its place.
//!
//! It starts no run itself.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::{CandidateId, Count, FAILURES_MAX, RUNS, SEQUENTIAL_RUNS, Shrinker, Trial};
use crate::faults::TimedFault;
use crate::report::counted;

/// After so many starved runs in a row with a single job, the load is not the search's own.
const STARVED_ALONE_MAX: usize = 2;
/// A first attempt with so many starved runs is chasing the effects of the load.
const STARVED_RUNS_MAX: usize = 2 * RUNS;
/// A kind replaces the default target once it has returned so many times, and so many times as often.
const FALLBACK_FACTOR: usize = 3;

/// A kind of finding of the original run.
#[derive(Clone, Debug)]
pub struct Target {
    /// Its name.
    pub kind: String,
    /// The indexes of the faults that may have exposed it, the most likely first.
    pub suspects: Vec<usize>,
}

/// The parameters of a search.
#[derive(Clone, Debug)]
pub struct Setup {
    /// The faults of the original run.
    pub faults: Vec<TimedFault>,
    /// The first target.
    pub target: Target,
    /// The user has chosen it, so it is given up only if no plan reproduces it.
    pub is_target_chosen: bool,
    /// The other kinds of the original run.
    pub fallbacks: Vec<Target>,
    /// So many runs may overlap.
    pub jobs: usize,
    /// The finding comes only at the end of a long recovery, which the search may shorten.
    pub is_recovery_long: bool,
}

/// A run that the driver is to start.
#[derive(Clone, Debug)]
pub struct Job {
    /// Its plan.
    pub faults: Vec<TimedFault>,
    /// It waits only briefly for the application to catch up.
    pub has_short_recovery: bool,
    /// `None` in a count.
    candidate: Option<CandidateId>,
    /// The limit of jobs at its start.
    jobs: usize,
}

/// What such a run has shown.
#[derive(Clone, Debug, Default)]
pub struct JobResult {
    /// The kinds of its findings, each once.
    pub kinds: Vec<String>,
    /// No fault met its anchor before the deadline.
    pub is_late: bool,
    /// Other work on the machine kept it from the CPU.
    pub is_starved: bool,
}

/// A plan that has reproduced the target.
#[derive(Clone, Debug)]
pub struct Shrunk {
    /// Its faults.
    pub faults: Vec<TimedFault>,
    /// Until the search has ended, this may be the tally of the shrinker.
    pub count: Count,
}

/// The state of the search.
#[derive(Debug)]
pub struct Search {
    /// Its target and its fallbacks are the current ones.
    setup: Setup,
    stage: Stage,
    /// The search for this target is in its second attempt.
    has_resumed: bool,
    /// The starved runs that the shrinker of this attempt has accepted.
    starved_runs: usize,
    /// The best plan with a complete count.
    counted: Option<Shrunk>,
    /// How many runs have had each kind of finding.
    returns: BTreeMap<String, usize>,
    /// The current limit, from 1 to `setup.jobs`.
    jobs: usize,
    /// The starved runs in a row with a single job.
    starved_alone: usize,
    running: usize,
    runs: usize,
    messages: Vec<String>,
}

#[derive(Debug)]
enum Stage {
    Shrinking(Shrinker),
    Counting {
        /// With the shrinker's tally.
        plan: Shrunk,
        count: Count,
        /// The starved runs that `count` leaves out.
        starved: Count,
    },
    Done,
}

impl Search {
    /// A search that has had no run.
    #[must_use]
    pub fn new(setup: Setup) -> Search {
        let mut search = Search {
            jobs: setup.jobs,
            setup,
            stage: Stage::Done,
            has_resumed: false,
            starved_runs: 0,
            counted: None,
            returns: BTreeMap::new(),
            starved_alone: 0,
            running: 0,
            runs: 0,
            messages: Vec::new(),
        };
        search.stage = search.shrink();
        search
    }

    /// The next run to start. The search is over if there is none while no run is in progress.
    pub fn start_next(&mut self) -> Option<Job> {
        while self.running < self.jobs {
            if let Some(job) = self.next_of_stage() {
                self.running += 1;
                return Some(job);
            }
            if self.running > 0 || matches!(self.stage, Stage::Done) {
                break;
            }
            self.stage = self.next_stage();
        }
        None
    }

    /// Whether a run in progress can still change the result.
    #[must_use]
    pub fn is_needed(&self, job: &Job) -> bool {
        match (&self.stage, job.candidate) {
            (Stage::Shrinking(shrinker), Some(candidate)) => {
                shrinker.is_needed(candidate) && !self.is_outdone() && !self.is_misled()
            }
            (Stage::Counting { count, .. }, None) => count.runs < self.runs_of(*count),
            _ => unreachable!("a stage ends only when its runs have"),
        }
    }

    /// A run has ended, without a result if it was cancelled. Returns the tally of its plan.
    pub fn on_ended(&mut self, job: &Job, result: Option<&JobResult>) -> Count {
        self.running -= 1;
        let is_starved = result.is_some_and(|result| result.is_starved);
        let is_strict = self.has_resumed || job.candidate.is_none();
        if result.is_some() && is_strict {
            self.throttle(job, is_starved);
        }
        let is_accepted = !is_starved || !is_strict || self.is_overloaded();
        let mut trial = Trial::Cancelled;
        if let Some(result) = result {
            self.runs += 1;
            for kind in &result.kinds {
                *self.returns.entry(kind.clone()).or_default() += usize::from(is_accepted);
            }
            trial = match result.kinds.contains(&self.setup.target.kind) {
                true if result.is_late => Trial::ReproducedLate,
                true => Trial::Reproduced,
                false => Trial::NotReproduced,
            };
        }
        match (&mut self.stage, job.candidate) {
            (Stage::Shrinking(shrinker), Some(id)) => {
                self.starved_runs += usize::from(is_starved && is_accepted);
                shrinker.is_sequential |= self.jobs == 1;
                shrinker.on_result(id, if is_accepted { trial } else { Trial::Cancelled });
                shrinker.candidate(id).count()
            }
            (Stage::Counting { count, starved, .. }, None) => {
                if trial != Trial::Cancelled {
                    let tally = if is_starved {
                        &mut *starved
                    } else {
                        &mut *count
                    };
                    tally.add(trial != Trial::NotReproduced);
                }
                if is_starved && is_accepted {
                    let starved = std::mem::take(starved);
                    count.runs += starved.runs;
                    count.reproductions += starved.reproductions;
                    count.is_starved = true;
                }
                *count
            }
            _ => unreachable!("a stage ends only when its runs have"),
        }
    }

    /// The kind of finding that must return.
    #[must_use]
    pub fn kind(&self) -> &str {
        &self.setup.target.kind
    }

    /// The result so far.
    #[must_use]
    pub fn best(&self) -> Option<Shrunk> {
        self.counted.clone().or_else(|| match &self.stage {
            Stage::Shrinking(shrinker) => self.best_of(shrinker),
            Stage::Counting { plan, .. } => Some(plan.clone()),
            Stage::Done => None,
        })
    }

    /// The number of completed runs.
    #[must_use]
    pub fn runs(&self) -> usize {
        self.runs
    }

    /// The decisions since the last call, for the user.
    pub fn take_messages(&mut self) -> Vec<String> {
        std::mem::take(&mut self.messages)
    }

    fn next_of_stage(&mut self) -> Option<Job> {
        let has_short_recovery = self.has_short_recovery();
        let is_abandoned = self.is_outdone() || self.is_misled();
        let (faults, candidate) = match &mut self.stage {
            Stage::Shrinking(shrinker) if !is_abandoned => {
                let id = shrinker.start_next()?;
                (shrinker.candidate(id).faults.clone(), Some(id))
            }
            Stage::Counting { plan, count, .. } => {
                let (faults, count) = (plan.faults.clone(), *count);
                (count.runs + self.running < self.runs_of(count)).then_some((faults, None))?
            }
            Stage::Shrinking(_) | Stage::Done => return None,
        };
        Some(Job {
            faults,
            has_short_recovery: has_short_recovery && candidate.is_some(),
            candidate,
            jobs: self.jobs,
        })
    }

    fn next_stage(&mut self) -> Stage {
        let is_outdone = self.is_outdone();
        match std::mem::replace(&mut self.stage, Stage::Done) {
            Stage::Shrinking(_) if is_outdone => self.conclude(),
            Stage::Shrinking(_) if self.is_misled() => self.resume("many runs were starved"),
            Stage::Shrinking(shrinker) => match self.best_of(&shrinker) {
                Some(plan) => {
                    self.messages.push("fresh runs count the best plan".into());
                    Stage::Counting {
                        plan,
                        count: Count::default(),
                        starved: Count::default(),
                    }
                }
                None if self.has_short_recovery() => self.resume("no plan has reproduced"),
                None => self.conclude(),
            },
            Stage::Counting { plan, count, .. } => self.on_counted(Shrunk { count, ..plan }),
            Stage::Done => Stage::Done,
        }
    }

    fn on_counted(&mut self, plan: Shrunk) -> Stage {
        let count = plan.count;
        let rank = |count: Count| (!count.is_starved, count.reproductions * 100 / count.runs);
        let earlier = self.counted.as_ref();
        if count.reproductions > 0 && earlier.is_none_or(|best| rank(best.count) <= rank(count)) {
            self.counted = Some(plan);
        }
        let may_lack_fault = self.starved_runs > 0 || self.has_short_recovery();
        let is_weak = may_lack_fault && !count.is_starved && 2 * count.reproductions < count.runs;
        if !self.has_resumed && (count.reproductions == 0 || is_weak) {
            self.resume(&format!("the best plan has reproduced in {count}"))
        } else {
            self.conclude()
        }
    }

    fn resume(&mut self, reason: &str) -> Stage {
        self.messages.push(format!(
            "{reason}, so the search resumes, with the full recovery and without starved runs"
        ));
        self.has_resumed = true;
        self.shrink()
    }

    /// Ends the search, unless it has no result and another kind has returned.
    fn conclude(&mut self) -> Stage {
        let Some((index, returns)) = self.fallback().filter(|_| self.counted.is_none()) else {
            return Stage::Done;
        };
        let target = self.setup.fallbacks.remove(index);
        self.messages.push(format!(
            "`{}` has not returned reliably, and `{}` has in {}, so that is the new target",
            self.kind(),
            target.kind,
            counted(returns as u64, "run")
        ));
        self.setup.target = target;
        self.setup.is_target_chosen = false;
        self.has_resumed = false;
        self.shrink()
    }

    fn shrink(&mut self) -> Stage {
        self.starved_runs = 0;
        let Setup { faults, target, .. } = &self.setup;
        Stage::Shrinking(Shrinker::new(faults.clone(), &target.suspects, self.jobs))
    }

    /// The index of the fallback that has returned most often, and how often.
    fn fallback(&self) -> Option<(usize, usize)> {
        let fallbacks = self.setup.fallbacks.iter().enumerate();
        fallbacks
            .map(|(index, target)| (index, self.returns_of(&target.kind)))
            .filter(|(_, returns)| *returns > 0)
            .min_by_key(|(_, returns)| Reverse(*returns))
    }

    /// Whether another kind returns so much more often that the default target is not worth its runs.
    fn is_outdone(&self) -> bool {
        let returns_min = FALLBACK_FACTOR * self.returns_of(self.kind()).max(1);
        !self.setup.is_target_chosen
            && self.counted.is_none()
            && self
                .fallback()
                .is_some_and(|(_, returns)| returns >= returns_min)
    }

    fn is_misled(&self) -> bool {
        !self.has_resumed && self.starved_runs >= STARVED_RUNS_MAX
    }

    fn returns_of(&self, kind: &str) -> usize {
        self.returns.get(kind).copied().unwrap_or(0)
    }

    fn best_of(&self, shrinker: &Shrinker) -> Option<Shrunk> {
        shrinker.best().map(|best| Shrunk {
            faults: best.faults.clone(),
            count: Count {
                is_starved: self.starved_runs > 0,
                ..best.count()
            },
        })
    }

    /// The number of runs that complete a count.
    fn runs_of(&self, count: Count) -> usize {
        let is_flawless = self.jobs == 1 && count.reproductions == count.runs;
        let is_futile = count.runs >= SEQUENTIAL_RUNS && count.reproductions == 0;
        if self.setup.is_recovery_long {
            self.jobs.clamp(1 + FAILURES_MAX, RUNS)
        } else if is_flawless || (is_futile && !self.has_resumed) {
            SEQUENTIAL_RUNS
        } else {
            RUNS
        }
    }

    fn throttle(&mut self, job: &Job, is_starved: bool) {
        // A run that began under a higher limit says nothing about the current one.
        if job.jobs != self.jobs || self.is_overloaded() {
            return;
        }
        if !is_starved {
            self.starved_alone = 0;
        } else if self.jobs > 1 {
            self.jobs /= 2;
            let jobs = counted(self.jobs as u64, "run");
            self.messages.push(format!(
                "a run was starved of CPU time, and does not count; the search goes on with {jobs} at a time"
            ));
        } else {
            self.starved_alone += 1;
            if self.is_overloaded() {
                let message = "even a single run is starved, so the count will be unreliable";
                self.messages.push(message.to_owned());
            }
        }
    }

    fn is_overloaded(&self) -> bool {
        self.starved_alone >= STARVED_ALONE_MAX
    }

    fn has_short_recovery(&self) -> bool {
        self.setup.is_recovery_long && !self.has_resumed
    }
}
