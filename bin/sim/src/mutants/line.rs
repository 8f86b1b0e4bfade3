//! The result for one mutant, as a sentence, a table row and JSON.

use std::collections::BTreeSet;

use trialog_core::mutant::Mutant;
use trialog_seeds::{ViolationRecord, replay_of};
use trialog_sim::{Violation, mutants};

use super::search::Search;

/// The report for one mutant.
pub struct Line {
    mutant: Mutant,
    seeds: Vec<Option<u64>>,
    median: Option<u64>,
    mattered: (u64, u64),
    cpu_s: f64,
    invariants: BTreeSet<&'static str>,
    expected: bool,
    replay: Option<String>,
    violation: Option<ViolationRecord>,
}

impl Line {
    pub fn of(mutant: Mutant, searches: &[Search]) -> Line {
        let seeds: Vec<Option<u64>> = searches
            .iter()
            .map(|search| search.found.as_ref().map(|_| search.seeds))
            .collect();
        let mut sorted: Vec<u64> = seeds
            .iter()
            .map(|seeds| seeds.unwrap_or(u64::MAX))
            .collect();
        sorted.sort_unstable();
        let median = sorted.get(sorted.len() / 2).copied();
        let found: Vec<&(Violation, String)> = searches
            .iter()
            .filter_map(|search| search.found.as_ref())
            .collect();
        let broken: Vec<trialog_sim::Invariant> = found
            .iter()
            .map(|(violation, _)| violation.invariant)
            .collect();

        Line {
            mutant,
            seeds,
            median: median.filter(|median| *median != u64::MAX),
            mattered: searches.iter().fold((0, 0), |sum, search| {
                (sum.0 + search.mattered.0, sum.1 + search.mattered.1)
            }),
            cpu_s: searches.iter().map(|search| search.wall_ms).sum::<f64>() / 1000.0,
            invariants: broken.iter().map(|invariant| invariant.name()).collect(),
            expected: broken
                .iter()
                .all(|invariant| mutants::expected(mutant).contains(invariant)),
            replay: (found.first()).map(|(violation, replay)| replay_of(replay, Some(violation))),
            violation: found
                .first()
                .map(|(violation, replay)| ViolationRecord::new(violation, replay.clone())),
        }
    }

    fn invariant(&self) -> String {
        let names: Vec<&str> = self.invariants.iter().copied().collect();
        let other = match self.expected {
            true => "",
            false => " (including unexpected invariants)",
        };
        format!("{}{other}", names.join(", "))
    }

    fn counts(&self) -> String {
        let counts: Vec<String> = self
            .seeds
            .iter()
            .map(|seeds| seeds.map_or("never".to_owned(), |seeds| seeds.to_string()))
            .collect();
        counts.join(" ")
    }

    pub fn in_words(&self) -> String {
        match self.median {
            Some(median) => format!(
                "found after a median of {median} seeds, by {}",
                self.invariant()
            ),
            None => format!("not found: {}", self.difference()),
        }
    }

    /// Says whether a surviving mutant was never reached, or was reached without a violation.
    fn difference(&self) -> String {
        match self.mattered {
            (0, _) => "its code was never reached".to_owned(),
            (seeds, times) => {
                format!("its code was reached {times} times in {seeds} seeds without a violation")
            }
        }
    }

    pub fn row(&self) -> Vec<String> {
        vec![
            self.mutant.name().to_owned(),
            self.median
                .map_or("never".to_owned(), |median| median.to_string()),
            self.counts(),
            format!("{:.1}", self.cpu_s),
            self.invariant(),
            self.replay.clone().unwrap_or_default(),
        ]
    }

    pub fn json(&self) -> serde_json::Value {
        serde_json::json!({
            "mutant": self.mutant.name(),
            "killed": self.seeds.iter().all(Option::is_some),
            "seeds": self.seeds,
            "median_seeds": self.median,
            "mattered": self.mattered.1,
            "mattered_seeds": self.mattered.0,
            "cpu_s": (self.cpu_s * 10.0).round() / 10.0,
            "invariants": self.invariants,
            "expected": self.expected,
            "violation": self.violation,
            "replay": self.replay,
        })
    }
}
