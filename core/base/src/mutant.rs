//! Known bugs that can be switched on, to measure whether the simulator finds them.
//!
//! A mutant replaces one rule by a faulty one, in a [`mutate!`](crate::mutate) statement beside it.
//! Only the simulator's constructor of a node can set one; the deployed constructor always passes [`Mutants::NONE`].
//! Each package declares its own mutants in its `instrumentation` module.

mod declare;

pub use declare::{MutantId, Rule, number};

/// Breaks the rule beside it while a mutant is enabled. A reader can skip these statements: the code
/// without them is the deployed code.
///
/// The arguments are the node's [`Mutants`], a mutant, an optional guard, and what the mutant
/// does. It either shadows a variable, or runs an expression:
///
/// ```text
/// let is_short = end < synced;
/// mutate!(cx.mutants, Mutant::TrustMarkerOfShorterLog if is_clean => let is_short = false);
///
/// mutate!(cx.mutants, Mutant::SkipSync if self.is_dirty() => return);
/// self.sync(cx);
/// ```
///
/// A mutant counts as reached only where its guard holds and, with `let`, its value differs. Keep
/// the guard narrow, because the search skips the seeds that do not reach a mutant. Only probes and
/// the mutant's own runs evaluate the guard and the value, so neither may change any state.
#[macro_export]
macro_rules! mutate {
    ($mutants:expr, $($rule:ident)::+ $(if $guard:expr)? => let $variable:ident = $wrong:expr) => {
        let $variable = if $mutants.observes($($rule)::+) $(&& $guard)? {
            let wrong = $wrong;
            $mutants.choose($($rule)::+, $variable, wrong)
        } else {
            $variable
        };
    };
    ($mutants:expr, $($rule:ident)::+ $(if $guard:expr)? => $action:expr) => {
        if $mutants.observes($($rule)::+)
            $(&& $guard)?
            && $mutants.reach($($rule)::+)
        {
            $action;
        }
    };
}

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

/// The size of the set of reached mutants, which limits the number of packages.
const WORDS: usize = 15 * declare::PACKAGE_CAPACITY / 64;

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

    /// For [`mutate!`](crate::mutate): whether `rule` is enabled, or this is a probe.
    #[inline]
    #[must_use]
    pub fn observes(&self, rule: impl Rule) -> bool {
        self.broken == Some(rule.number()) || self.reached.is_some()
    }

    /// For [`mutate!`](crate::mutate): records that `rule` would change a decision, and returns
    /// whether it is enabled.
    #[cold]
    #[must_use]
    pub fn reach(&mut self, rule: impl Rule) -> bool {
        let broken = self.broken == Some(rule.number());
        if broken {
            self.mattered += 1;
        }
        if let Some(reached) = &mut self.reached {
            reached[usize::from(rule.number()) / 64] |= 1 << (usize::from(rule.number()) % 64);
        }
        broken
    }

    /// For [`mutate!`](crate::mutate): returns `right`, or `wrong` if `rule` is enabled.
    #[cold]
    #[must_use]
    pub fn choose<T: PartialEq>(&mut self, rule: impl Rule, right: T, wrong: T) -> T {
        if wrong != right && self.reach(rule) {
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
        package 1;
        AckBeforeSync,
        DeleteStray,
        VoteTwice,
    }

    #[test]
    fn a_mutant_counts_where_it_makes_a_difference() {
        let mut mutants = Mutants::only(Mutant::AckBeforeSync);
        assert!(!mutants.reach(Mutant::DeleteStray));
        assert_eq!(mutants.choose(Mutant::DeleteStray, 1, 2), 1);
        assert_eq!(mutants.choose(Mutant::AckBeforeSync, 2, 2), 2);
        assert_eq!(mutants.mattered(), 0);
        assert_eq!(mutants.choose(Mutant::AckBeforeSync, 1, 2), 2);
        assert!(mutants.reach(Mutant::AckBeforeSync));
        assert_eq!(mutants.mattered(), 2);
    }

    #[test]
    fn a_mutation_needs_its_mutant_and_its_guard() {
        let decide = |mut mutants: Mutants, value: u8| {
            mutate!(mutants, Mutant::VoteTwice if value > 1 => let value = 3);
            mutate!(mutants, Mutant::DeleteStray if value > 1 => return (0, mutants.mattered()));
            (value, mutants.mattered())
        };
        assert_eq!(decide(Mutants::NONE, 2), (2, 0));
        assert_eq!(decide(Mutants::PROBE, 2), (2, 0));
        assert_eq!(decide(Mutants::only(Mutant::VoteTwice), 1), (1, 0));
        assert_eq!(decide(Mutants::only(Mutant::VoteTwice), 2), (3, 1));
        assert_eq!(decide(Mutants::only(Mutant::VoteTwice), 3), (3, 0));
        assert_eq!(decide(Mutants::only(Mutant::DeleteStray), 1), (1, 0));
        assert_eq!(decide(Mutants::only(Mutant::DeleteStray), 2), (0, 1));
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
        assert!(!probe.reach(Mutant::VoteTwice));
        assert_eq!(probe.choose(Mutant::DeleteStray, 1, 2), 1);
        assert_eq!(probe.choose(Mutant::AckBeforeSync, 2, 2), 2);
        let reached = Mutant::ALL
            .iter()
            .filter(|mutant| probe.has_reached(**mutant))
            .map(|mutant| mutant.name());
        assert!(reached.eq(["DeleteStray", "VoteTwice"]));
    }
}
