//! What the bank of mutants expects of the simulator.
//!
//! The simulator is judged by whether it finds known bugs by the promise that they break; another violation counts too, but
//! is reported as such. The entries stand in [`trialog_core::mutant`].

use trialog_core::mutant::Mutant;

use crate::check::Invariant;

macro_rules! expect {
    ($($(#[$doc:meta])+ $name:ident: on $nodes:literal [$($promise:ident),*] $(missed $why:literal)?,)+) => {
        /// Why the default search cannot find it; `None` if it must.
        #[must_use]
        pub fn why_missed(mutant: Mutant) -> Option<&'static str> {
            let why: &[&str] = match mutant {
                $(Mutant::$name => &[$($why)?],)+
            };
            why.first().copied()
        }

        /// How many nodes the worlds have in which it is searched for.
        #[must_use]
        pub fn nodes(mutant: Mutant) -> usize {
            match mutant {
                $(Mutant::$name => $nodes,)+
            }
        }

        /// The invariants whose violation means that the mutant was found for what it is.
        #[must_use]
        pub fn expected(mutant: Mutant) -> &'static [Invariant] {
            match mutant {
                $(Mutant::$name => &[$(Invariant::$promise),*],)+
            }
        }
    };
}

trialog_core::for_each_mutant!(expect);
