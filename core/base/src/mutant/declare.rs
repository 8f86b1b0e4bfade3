//! How a package declares its mutants.

use std::fmt;

/// A mutant of any package.
pub trait Rule: Copy {
    /// Unique among the mutants of all packages. Reports list mutants in this order.
    fn number(self) -> u16;
}

/// A mutant without its package's type, as the simulator holds it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MutantId {
    /// See [`Rule::number`].
    pub number: u16,
    name: &'static str,
}

impl MutantId {
    /// For [`mutants!`](crate::mutants).
    #[must_use]
    pub const fn new(number: u16, name: &'static str) -> MutantId {
        assert!(
            (number as usize) < super::WORDS * 64,
            "the number of a mutant is too large: raise WORDS"
        );
        MutantId { number, name }
    }

    /// The name that `sim mutants --only` takes.
    #[must_use]
    pub const fn name(self) -> &'static str {
        self.name
    }
}

impl Rule for MutantId {
    #[inline]
    fn number(self) -> u16 {
        self.number
    }
}

impl fmt::Debug for MutantId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

/// Declares a package's `Mutant` enum from `Name = number,` entries. See [`Rule::number`](crate::mutant::Rule::number).
#[macro_export]
macro_rules! mutants {
    ($($name:ident = $number:literal,)+) => {
        /// A rule of this package that the simulator can break. `sim/src/mutants` describes each one.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[repr(u16)]
        pub enum Mutant {
            $(#[doc = stringify!($name)] $name = $number,)+
        }

        impl Mutant {
            /// Every mutant of this package.
            pub const ALL: &[$crate::mutant::MutantId] =
                &[$($crate::mutant::MutantId::new($number, stringify!($name))),+];
        }

        impl $crate::mutant::Rule for Mutant {
            #[inline]
            fn number(self) -> u16 {
                self as u16
            }
        }
    };
}
