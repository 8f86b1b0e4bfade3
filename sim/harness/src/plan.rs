//! The plan of a small world: a seed, and which of its actions run.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use trialog_base::mutant::MutantId as Mutant;
use trialog_sim_base::Strictness;
use trialog_sim_base::choice::Draws;

/// Everything that determines a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// Draws the configuration and the actions.
    pub seed: u64,
    /// The known bug to enable.
    pub mutant: Option<Mutant>,
    /// The actions that run; `None` for all.
    pub actions: Option<ActionSet>,
    /// Whether a suspicion fails the run. Only the replication world goes on after one.
    pub strictness: Strictness,
}

impl Plan {
    /// The strict plan with all actions of the seed.
    #[must_use]
    pub fn new(seed: u64, mutant: Option<Mutant>) -> Plan {
        Plan {
            seed,
            mutant,
            actions: None,
            strictness: Strictness::Strict,
        }
    }

    /// The number and the random stream of each action, in a world that has `count` by default.
    pub fn streams(&self, count: u16) -> impl Iterator<Item = (u16, Draws)> {
        let numbers = match &self.actions {
            Some(actions) => actions.0.clone(),
            None => BTreeSet::from_iter(1..=count),
        };
        let stream = |number: u16| (number, Draws::new(self.seed, "action", number.into()));
        numbers.into_iter().map(stream)
    }
}

/// The actions that a seed enables, each as often as its weight. A row of `table` has an action, its
/// weight, and the share of the seeds that enable it: one in so many. With only a subset enabled,
/// rare actions meet each other often.
pub fn enabled_actions<A: Copy>(seed: u64, table: &[(A, usize, u64)]) -> Vec<A> {
    let draws = &mut Draws::new(seed, "enabled actions", 0);
    let enabled = table.iter().filter(|(.., one_in)| draws.one_in(*one_in));
    Vec::from_iter(enabled.flat_map(|(action, weight, _)| std::iter::repeat_n(*action, *weight)))
}

/// Numbers of actions, written as `1..4,9`, or `none`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ActionSet(pub(crate) BTreeSet<u16>);

impl FromStr for ActionSet {
    type Err = &'static str;
    fn from_str(text: &str) -> Result<ActionSet, Self::Err> {
        let mut numbers = BTreeSet::new();
        for range in text.split(',').filter(|_| text != "none") {
            let (first, last) = range.split_once("..").unwrap_or((range, range));
            match (first.parse::<u16>(), last.parse()) {
                (Ok(first @ 1..), Ok(last)) if first <= last => numbers.extend(first..=last),
                _ => return Err("expected `none`, or numbers from 1 to 65535, such as 1..4,9"),
            }
        }
        Ok(ActionSet(numbers))
    }
}

impl fmt::Display for ActionSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return f.write_str("none");
        }
        let numbers = Vec::from_iter(self.0.iter().copied());
        let ranges = numbers.chunk_by(|left, right| left + 1 == *right);
        let ranges = ranges.map(|range| match range {
            [first, .., last] => format!("{first}..{last}"),
            _ => range[0].to_string(),
        });
        f.write_str(&Vec::from_iter(ranges).join(","))
    }
}
