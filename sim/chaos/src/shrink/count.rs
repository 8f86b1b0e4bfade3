//! How often a plan has reproduced its finding, and how many replays then show that it is fixed.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::report::counted;

const REPLAYS_MAX: usize = 20;
/// Probabilities are in parts of this.
const CERTAIN: u128 = 1_000_000_000;

/// The field `count` of a plan.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object")]
pub struct Count {
    /// The runs that had the finding. At most `runs`.
    pub reproductions: usize,
    /// All runs.
    pub runs: usize,
    /// Some of them were starved, so the count is unreliable.
    #[serde(
        default,
        rename = "starved",
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub is_starved: bool,
}

impl Count {
    /// The number of replays among which an unfixed bug shows with 99 %, but at most 20.
    #[must_use]
    pub fn replays(self) -> usize {
        let mut replays = 1..REPLAYS_MAX;
        replays
            .find(|replays| !self.is_starved && self.percent_within(*replays) >= 99)
            .unwrap_or(REPLAYS_MAX)
    }

    /// The probability that an unfixed bug shows in one of so many replays, rounded down.
    ///
    /// Ten reproductions in ten runs do not prove that it always shows. So this follows Laplace's
    /// rule of succession: after f failures in n runs, the next fails with (f + 1) / (n + 2).
    #[must_use]
    pub fn percent_within(self, replays: usize) -> usize {
        let runs = self.runs as u128;
        let failures = runs - self.reproductions as u128;
        let hidden = (0..replays as u128).fold(CERTAIN, |hidden, passed| {
            (hidden * (failures + passed + 1)).div_ceil(runs + passed + 2)
        });
        ((CERTAIN - hidden) * 100 / CERTAIN) as usize
    }

    pub(super) fn add(&mut self, is_reproduced: bool) {
        self.runs += 1;
        self.reproductions += usize::from(is_reproduced);
    }
}

/// Such as "9 of 10 runs".
impl fmt::Display for Count {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let runs = counted(self.runs as u64, "run");
        write!(f, "{} of {runs}", self.reproductions)?;
        if self.is_starved {
            f.write_str(" (unreliable: the machine was overloaded)")?;
        }
        Ok(())
    }
}
