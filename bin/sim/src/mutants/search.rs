//! Searches for many mutants at once. They take turns, so a rare one delays no other's result.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use trialog_seeds::pool;
use trialog_sim::Violation;

use super::trial::Trial;

/// The result of the search for one mutant from one starting point.
#[derive(Clone, Default)]
pub struct Search {
    pub seeds: u64,
    /// The seeds in which it mattered that the rule was broken, and how often it did in all of them.
    pub mattered: (u64, u64),
    pub wall_ms: f64,
    /// The violation, and the command that replays it.
    pub found: Option<(Violation, String)>,
    /// The seeds that fail without the mutant too, and the commands that replay them.
    pub alarms: BTreeMap<u64, String>,
}

impl Search {
    fn count(&mut self, seed: u64, trial: Trial) {
        self.seeds += 1;
        self.mattered.0 += u64::from(trial.mattered > 0);
        self.mattered.1 += trial.mattered;
        self.wall_ms += trial.wall_ms;
        self.found = trial.found;
        self.alarms.extend(trial.alarm.map(|alarm| (seed, alarm)));
    }
}

/// Which seeds each mutant gets.
pub struct Schedule<'a> {
    pub mutants: usize,
    pub starts: &'a [u64],
    /// The most seeds from each start.
    pub seeds: u64,
    pub jobs: usize,
}

impl Schedule<'_> {
    /// Calls `run` with a mutant's index and a seed, and `on_end` once all searches for a mutant have ended.
    pub fn search<E>(
        &self,
        run: impl Fn(usize, u64) -> Trial + Sync,
        mut on_end: impl FnMut(usize, &[Search]) -> Result<(), E>,
    ) -> Result<(), E> {
        let starts = self.starts.len();
        let mut searches = vec![Search::default(); self.mutants * starts];
        let ended = Vec::from_iter(searches.iter().map(|_| AtomicBool::new(false)));
        let is_open = |search: usize| !ended[search].load(Ordering::Relaxed);
        // A turn has one seed for each thread, so that they do not all need the same healthy run.
        let turns = (0..self.seeds)
            .step_by(self.jobs)
            .take_while(|_| (0..ended.len()).any(is_open))
            .flat_map(|first| (0..ended.len()).map(move |search| (search, first)));
        let trials = turns
            .flat_map(|(search, first)| {
                let offsets = (first..self.seeds).take(self.jobs);
                offsets.map(move |offset| (search, self.starts[search % starts] + offset))
            })
            .filter(|(search, _)| is_open(*search));
        let run = |(search, seed)| (search, seed, run(search / starts, seed));
        let mut result = Ok(());
        pool::ordered(trials, self.jobs, run, |(index, seed, trial)| {
            if !is_open(index) {
                return true;
            }
            let search = &mut searches[index];
            search.count(seed, trial);
            let has_ended = search.found.is_some() || search.seeds == self.seeds;
            ended[index].store(has_ended, Ordering::Relaxed);
            let mutant = index / starts;
            let of_mutant = mutant * starts..(mutant + 1) * starts;
            if !of_mutant.clone().any(is_open) {
                result = on_end(mutant, &searches[of_mutant]);
            }
            result.is_ok()
        });
        result
    }
}
