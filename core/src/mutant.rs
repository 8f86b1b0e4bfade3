//! Known bugs that can be switched on, to measure whether the simulator finds them.
//!
//! A mutant replaces one rule by a faulty one, at exactly the line whose rule it breaks, through [`Mutants`].
//! Only the simulator's constructor of a node can set one; the deployed constructor always passes [`Mutants::NONE`].

macro_rules! define {
    ($($name:ident,)+) => {
        /// One rule that can be broken.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Mutant {
            $(#[doc = stringify!($name)] $name,)+
        }

        impl Mutant {
            /// Every mutant, in the order of the report.
            pub const ALL: [Mutant; [$(Mutant::$name),+].len()] = [$(Mutant::$name),+];

            /// The name that `sim mutants --only` takes.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self {
                    $(Mutant::$name => stringify!($name),)+
                }
            }
        }
    };
}

mod names;

pub use names::Mutant;

/// The active mutant of this node, if any, and how often it changed a decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Mutants {
    /// The discriminant of the mutant. With the enum itself here, a new variant would recompile all code that holds a `Mutants`.
    broken: Option<u16>,
    mattered: u64,
    /// In a probe, a bit for each mutant that would have mattered.
    reached: Option<[u64; WORDS]>,
}

/// Fixed, so that a new mutant changes no layout and recompiles little.
const WORDS: usize = 5;
const _: () = assert!(Mutant::ALL.len() <= WORDS * 64);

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
    pub const fn only(mutant: Mutant) -> Mutants {
        Mutants {
            broken: Some(mutant as u16),
            ..Mutants::NONE
        }
    }

    /// Is the mutant `rule` active? Each true result counts in [`Mutants::mattered`], so a condition must call this last, where the result
    /// decides it.
    #[inline]
    #[must_use]
    pub fn has(&mut self, rule: Mutant) -> bool {
        let broken = self.broken == Some(rule as u16);
        if broken {
            self.mattered += 1;
        }
        if let Some(reached) = &mut self.reached {
            reached[rule as usize / 64] |= 1 << (rule as usize % 64);
        }
        broken
    }

    /// Returns `right`, or `wrong` if the mutant `rule` is active. Counts in [`Mutants::mattered`] only if the two differ.
    #[inline]
    #[must_use]
    pub fn instead<T: PartialEq>(
        &mut self,
        rule: Mutant,
        right: T,
        wrong: impl FnOnce() -> T,
    ) -> T {
        if self.broken != Some(rule as u16) && self.reached.is_none() {
            return right;
        }
        let wrong = wrong();
        if wrong != right && self.has(rule) {
            wrong
        } else {
            right
        }
    }

    /// Has a probe reached a decision that `mutant` would have changed?
    #[must_use]
    pub fn has_reached(&self, mutant: Mutant) -> bool {
        let at = mutant as usize;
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
    fn a_probe_breaks_nothing_and_notes_what_would_differ() {
        let mut probe = Mutants::PROBE;
        assert!(!probe.has(Mutant::VoteTwice));
        assert_eq!(probe.instead(Mutant::DeleteStray, 1, || 2), 1);
        assert_eq!(probe.instead(Mutant::AckBeforeSync, 2, || 2), 2);
        let reached = Mutant::ALL
            .into_iter()
            .filter(|mutant| probe.has_reached(*mutant));
        assert!(reached.eq([Mutant::DeleteStray, Mutant::VoteTwice]));
    }
}
