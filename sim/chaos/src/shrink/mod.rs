//! Decides which plans to run in the search for a small one that reproduces a finding reliably.
//!
//! The application's timing varies, so one run proves little either way. The search keeps a tally
//! for each candidate, and prefers fewer faults, then earlier ones:
//!
//! 1. The *leader* is the most preferred candidate that has reproduced, and has failed at most once.
//! 2. The untried candidates that are preferred to it run first, and then it runs until it has a
//!    full tally. The runs of other candidates are no longer needed.
//! 3. A candidate's first reproduction adds its reductions. Its second failure adds its variations.
//! 4. When nothing is left to try, the best candidate is chosen, and gets a full tally.
//!
//! It starts no run itself. [`Search`] decides which runs it may rely on, and counts its result.

mod candidates;
mod count;
mod search;
#[cfg(test)]
mod tests;

use crate::faults::TimedFault;
pub use count::Count;
pub use search::{Job, JobResult, Search, Setup, Shrunk, Target};

/// The runs of a full tally.
const RUNS: usize = 10;
/// If runs cannot overlap, so many reproductions in a row are a full tally too.
const SEQUENTIAL_RUNS: usize = 5;
/// A candidate with more failures cannot reproduce nine times in ten.
const FAILURES_MAX: usize = 1;
/// Once so many candidates have proved unreliable, a repetition is tried before further variations.
const UNRELIABLE_MAX: usize = 3;
/// The search chooses a candidate after so many results, side by side or one at a time.
const RESULTS_MAX: usize = 80;
const SEQUENTIAL_RESULTS_MAX: usize = 30;

/// A plan that the search has tried or will try.
#[derive(Clone, Debug)]
struct Candidate {
    /// Its faults, in the order of their times.
    faults: Vec<TimedFault>,
    /// Its completed runs.
    runs: usize,
    /// Those that had the same kind of finding.
    reproductions: usize,
    running: usize,
    /// It is given up after so many runs without a reproduction.
    tries: usize,
    /// The index of the initial candidate from which it derives. A lower one is more suspect.
    lineage: usize,
    derivation: Derivation,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Derivation {
    /// Some faults of the original run, perhaps earlier.
    Reduction,
    /// A candidate without its needless conditions. It is preferred to that candidate.
    Simplification,
    /// An unreliable candidate with another aim or time. A later time does not count against it.
    Variation,
    /// An unreliable candidate twice.
    Repetition,
}

/// Identifies a candidate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct CandidateId(usize);

/// The result of one run of a candidate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Trial {
    /// The same kind of finding has returned.
    Reproduced,
    /// The same, although no fault met its anchor before the deadline.
    ReproducedLate,
    /// It has not returned.
    NotReproduced,
    /// The run was stopped early, and does not count.
    Cancelled,
}

/// The state of the search.
#[derive(Debug)]
struct Shrinker {
    original: Vec<TimedFault>,
    candidates: Vec<Candidate>,
    is_sequential: bool,
    /// The search has ended with this candidate, which only completes its tally.
    chosen: Option<usize>,
}

impl Shrinker {
    /// `suspects` are indexes into `faults`, the most likely first. Up to `jobs` runs overlap.
    fn new(faults: Vec<TimedFault>, suspects: &[usize], jobs: usize) -> Shrinker {
        let initial = candidates::initial(&faults, suspects, jobs);
        let mut shrinker = Shrinker {
            original: faults,
            candidates: Vec::new(),
            is_sequential: jobs == 1,
            chosen: None,
        };
        for (lineage, (faults, tries)) in initial.into_iter().enumerate() {
            shrinker.add(Candidate::new(faults, tries, lineage));
        }
        shrinker
    }

    /// The candidate for a free job. The search is over if there is none while no run is in progress.
    fn start_next(&mut self) -> Option<CandidateId> {
        if self.chosen.is_none() && self.is_exhausted() {
            self.chosen = self.best_index();
        }
        let index = match self.chosen {
            Some(chosen) => Some(chosen).filter(|index| self.lacks_runs(*index)),
            None if self.is_over_budget() => None,
            None => self.next_of_search(),
        }?;
        self.candidates[index].running += 1;
        Some(CandidateId(index))
    }

    /// A run of [`Shrinker::start_next`] has ended.
    fn on_result(&mut self, CandidateId(index): CandidateId, trial: Trial) {
        let candidate = &mut self.candidates[index];
        let was_unreliable = candidate.is_unreliable();
        candidate.running -= 1;
        candidate.runs += usize::from(trial != Trial::Cancelled);
        let is_reproduced = matches!(trial, Trial::Reproduced | Trial::ReproducedLate);
        candidate.reproductions += usize::from(is_reproduced);
        let parent = candidate.clone();
        // Such a condition held by chance in the original run. It would only mislead and delay.
        if trial == Trial::ReproducedLate && parent.reproductions == 1 {
            let faults = candidates::without_conditions(&parent.faults);
            self.add(Candidate {
                derivation: Derivation::Simplification,
                ..Candidate::new(faults, 1, parent.lineage)
            });
        }
        if is_reproduced && parent.reproductions == 1 {
            for faults in candidates::reductions(&parent.faults) {
                self.add(Candidate::new(faults, 1, parent.lineage));
            }
        }
        if parent.is_unreliable() && !was_unreliable {
            let repetition = candidates::repetition(&parent.faults);
            let mut plans = Vec::from_iter(repetition.map(|plan| (plan, Derivation::Repetition)));
            if parent.derivation == Derivation::Reduction {
                let variations = candidates::variations(&parent.faults, &self.original).into_iter();
                plans.extend(variations.map(|plan| (plan, Derivation::Variation)));
            }
            for (faults, derivation) in plans {
                self.add(Candidate {
                    derivation,
                    ..Candidate::new(faults, 1, parent.lineage)
                });
            }
        }
    }

    /// Whether a run in progress can still change the result.
    fn is_needed(&self, CandidateId(index): CandidateId) -> bool {
        match (self.chosen, self.leader()) {
            (Some(chosen), _) => index == chosen,
            (None, Some(leader)) => self.preference(index) <= self.preference(leader),
            (None, None) => true,
        }
    }

    /// A candidate and its tally.
    fn candidate(&self, CandidateId(index): CandidateId) -> &Candidate {
        &self.candidates[index]
    }

    /// The result so far. `None` until a candidate has reproduced.
    fn best(&self) -> Option<&Candidate> {
        let best = &self.candidates[self.chosen.or_else(|| self.best_index())?];
        (best.reproductions > 0).then_some(best)
    }

    /// The completed runs of all candidates.
    fn runs(&self) -> usize {
        self.candidates.iter().map(|candidate| candidate.runs).sum()
    }

    /// A known candidate that is derived again gets one more try, because its failure may be chance.
    fn add(&mut self, new: Candidate) {
        let mut known = self.candidates.iter_mut();
        match known.find(|known| known.faults == new.faults) {
            Some(known) if known.runs > 0 => known.tries = known.tries.max(1 + FAILURES_MAX),
            Some(_) => {}
            None if new.faults.is_empty() => {}
            None => self.candidates.push(new),
        }
    }

    fn preference(&self, index: usize) -> (usize, u64, usize, bool, usize) {
        let candidate = &self.candidates[index];
        let start = match candidate.derivation {
            Derivation::Variation => candidates::EARLY,
            _ => candidates::start(&candidate.faults).max(candidates::EARLY),
        };
        let unreliable = self.candidates.iter().filter(|other| other.is_unreliable());
        let size = match candidate.derivation {
            Derivation::Repetition if unreliable.count() >= UNRELIABLE_MAX => {
                candidate.faults.len() / 2
            }
            _ => candidate.faults.len(),
        };
        let is_simplified = candidate.derivation == Derivation::Simplification;
        (size, start, candidate.lineage, !is_simplified, index)
    }

    fn most_preferred(&self, is_meant: impl Fn(&Candidate) -> bool) -> Option<usize> {
        let indexes = (0..self.candidates.len()).filter(|index| is_meant(&self.candidates[*index]));
        indexes.min_by_key(|index| self.preference(*index))
    }

    fn leader(&self) -> Option<usize> {
        self.most_preferred(|candidate| candidate.reproductions > 0 && !candidate.is_unreliable())
    }

    fn next_of_search(&self) -> Option<usize> {
        let untried = self.most_preferred(|candidate| {
            candidate.reproductions == 0 && candidate.runs + candidate.running < candidate.tries
        });
        untried
            .filter(|index| self.is_needed(CandidateId(*index)))
            .or_else(|| self.leader().filter(|leader| self.lacks_runs(*leader)))
    }

    fn lacks_runs(&self, index: usize) -> bool {
        let candidate = &self.candidates[index];
        let is_flawless = candidate.runs == candidate.reproductions;
        let runs = if self.is_sequential && is_flawless {
            SEQUENTIAL_RUNS
        } else {
            RUNS
        };
        candidate.runs + candidate.running < runs
    }

    fn is_over_budget(&self) -> bool {
        let results_max = if self.is_sequential {
            SEQUENTIAL_RESULTS_MAX
        } else {
            RESULTS_MAX
        };
        self.runs() >= results_max
    }

    fn is_exhausted(&self) -> bool {
        let is_awaited =
            |index: usize| self.candidates[index].running > 0 && self.is_needed(CandidateId(index));
        self.is_over_budget()
            || (self.next_of_search().is_none() && !(0..self.candidates.len()).any(is_awaited))
    }

    /// A leader with many faults may lose to a small plan that is less reliable.
    fn best_index(&self) -> Option<usize> {
        let small = |leader: &usize| self.candidates[*leader].faults.len() <= 2;
        self.leader().filter(small).or_else(|| {
            let scores = self.candidates.iter().filter_map(Candidate::score);
            let highest = scores.max()?;
            self.most_preferred(|candidate| candidate.score() == Some(highest))
        })
    }
}

impl Candidate {
    fn new(faults: Vec<TimedFault>, tries: usize, lineage: usize) -> Candidate {
        Candidate {
            faults,
            runs: 0,
            reproductions: 0,
            running: 0,
            tries,
            lineage,
            derivation: Derivation::Reduction,
        }
    }

    fn count(&self) -> Count {
        Count {
            reproductions: self.reproductions,
            runs: self.runs,
            is_starved: false,
        }
    }

    fn is_unreliable(&self) -> bool {
        self.reproductions > 0 && self.runs - self.reproductions > FAILURES_MAX
    }

    /// A cautious percentage of reproductions, less four for each fault.
    fn score(&self) -> Option<isize> {
        let percent = 100 * self.reproductions / (self.runs + 2);
        (self.reproductions > 0)
            .then(|| percent.cast_signed() - 4 * self.faults.len().cast_signed())
    }
}
