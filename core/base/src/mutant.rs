//! Known bugs that can be switched on, to measure whether the simulator finds them.
//!
//! A mutant replaces one rule by a faulty one, at exactly the line whose rule it breaks, through [`Mutants`].
//! Only the simulator's constructor of a node can set one; the deployed constructor always passes [`Mutants::NONE`].
//! Each package declares its own mutants in its `instrumentation` module.

mod declare;

pub use declare::{MutantId, Rule};

/// An `assert!` that holds in every deployed node, but that a mutant may violate. The first argument is the node's [`Mutants`].
///
/// While a mutant is enabled it does not panic, so that the simulator's checkers must find the bug.
#[macro_export]
macro_rules! invariant {
    ($mutants:expr, $holds:expr, $($message:tt)+) => {
        assert!($holds || $mutants.is_any_enabled(), $($message)+)
    };
}

/// The active mutant of this node, if any, and how often it changed a decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Mutants {
    /// The number of the enabled mutant.
    broken: Option<u16>,
    mattered: u64,
    /// In a probe, a bit for each mutant that would have mattered.
    reached: Option<[u64; WORDS]>,
}

/// The size of the set of reached mutants, which limits their numbers.
const WORDS: usize = 11;

impl Mutants {
    /// No mutant is active, as in every deployed node.
    pub const NONE: Mutants = Mutants {
        broken: None,
        mattered: 0,
        reached: None,
    };

    /// No mutant is active, but the node records which ones would change a decision. With any of the others, the run would be identical.
    pub const PROBE: Mutants = Mutants {
        reached: Some([0; WORDS]),
        ..Mutants::NONE
    };

    /// Activates one mutant. For the simulator.
    #[must_use]
    pub fn only(mutant: impl Rule) -> Mutants {
        Mutants {
            broken: Some(mutant.number()),
            ..Mutants::NONE
        }
    }

    /// Is the mutant `rule` active? Each true result counts in [`Mutants::mattered`], so a condition must call this last, where the result
    /// decides it.
    #[inline]
    #[must_use]
    pub fn has(&mut self, rule: impl Rule) -> bool {
        let broken = self.broken == Some(rule.number());
        if broken {
            self.mattered += 1;
        }
        if let Some(reached) = &mut self.reached {
            reached[usize::from(rule.number()) / 64] |= 1 << (usize::from(rule.number()) % 64);
        }
        broken
    }

    /// Returns `right`, or `wrong` if the mutant `rule` is active. Counts in [`Mutants::mattered`] only if the two differ.
    #[inline]
    #[must_use]
    pub fn instead<T: PartialEq>(
        &mut self,
        rule: impl Rule,
        right: T,
        wrong: impl FnOnce() -> T,
    ) -> T {
        if self.broken != Some(rule.number()) && self.reached.is_none() {
            return right;
        }
        let wrong = wrong();
        if wrong != right && self.has(rule) {
            wrong
        } else {
            right
        }
    }

    /// Is a mutant enabled? Never in a deployed node or in a probe. Does not count in [`Mutants::mattered`].
    #[must_use]
    pub fn is_any_enabled(&self) -> bool {
        self.broken.is_some()
    }

    /// Has a probe reached a decision that `mutant` would have changed?
    #[must_use]
    pub fn has_reached(&self, mutant: impl Rule) -> bool {
        let at = usize::from(mutant.number());
        self.reached
            .is_some_and(|reached| reached[at / 64] >> (at % 64) & 1 == 1)
    }

    /// How often the active mutant has changed a decision.
    #[must_use]
    pub fn mattered(&self) -> u64 {
        self.mattered
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    crate::mutants! {
        AckBeforeSync = 0,
        DeleteStray = 25,
        VoteTwice = 164,
    }

    #[test]
    fn a_mutant_counts_where_it_makes_a_difference() {
        let mut mutants = Mutants::only(Mutant::AckBeforeSync);
        assert!(!mutants.has(Mutant::DeleteStray));
        assert_eq!(mutants.instead(Mutant::DeleteStray, 1, || 2), 1);
        assert_eq!(mutants.instead(Mutant::AckBeforeSync, 2, || 2), 2);
        assert_eq!(mutants.mattered(), 0);
        assert_eq!(mutants.instead(Mutant::AckBeforeSync, 1, || 2), 2);
        assert!(mutants.has(Mutant::AckBeforeSync));
        assert_eq!(mutants.mattered(), 2);
    }

    #[test]
    fn only_an_enabled_mutant_suspends_an_invariant() {
        let panics = |mutants: Mutants| {
            let check = || crate::invariant!(mutants, mutants.mattered() > 0, "violated");
            std::panic::catch_unwind(check).is_err()
        };
        assert!(panics(Mutants::NONE));
        assert!(panics(Mutants::PROBE));
        assert!(!panics(Mutants::only(Mutant::VoteTwice)));
    }

    #[test]
    fn a_probe_breaks_nothing_and_notes_what_would_differ() {
        let mut probe = Mutants::PROBE;
        assert!(!probe.has(Mutant::VoteTwice));
        assert_eq!(probe.instead(Mutant::DeleteStray, 1, || 2), 1);
        assert_eq!(probe.instead(Mutant::AckBeforeSync, 2, || 2), 2);
        let reached = Mutant::ALL
            .iter()
            .filter(|mutant| probe.has_reached(**mutant))
            .map(|mutant| mutant.name());
        assert!(reached.eq(["DeleteStray", "VoteTwice"]));
    }
}
