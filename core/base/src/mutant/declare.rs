//! How a package declares its mutants.

use std::fmt;

/// The number of mutants, or of marks, that one package can have.
pub(super) const PACKAGE_CAPACITY: usize = 256;

/// The number of the mutant or mark at `index` in the list of `package`. Nothing stores these
/// numbers, so they may change whenever a list does.
#[must_use]
pub const fn number(package: u16, index: usize) -> u16 {
    assert!(
        index < PACKAGE_CAPACITY,
        "the list is too long: raise PACKAGE_CAPACITY"
    );
    package * PACKAGE_CAPACITY as u16 + index as u16
}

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
            "the number of the package is too large: raise WORDS"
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

/// Declares a package's `Mutant` enum from its names. They follow `package N;`, where `N` is the
/// package's position in the catalog of `trialog-core`.
#[macro_export]
macro_rules! mutants {
    (package $package:literal; $($name:ident,)+) => {
        /// A rule of this package that the simulator can break. `sim/src/mutants` describes each one.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Mutant {
            $(#[doc = stringify!($name)] $name,)+
        }

        impl Mutant {
            /// Every mutant of this package.
            pub const ALL: &[$crate::mutant::MutantId] = &[$($crate::mutant::MutantId::new(
                $crate::mutant::number($package, Mutant::$name as usize),
                stringify!($name),
            )),+];
        }

        impl $crate::mutant::Rule for Mutant {
            #[inline]
            fn number(self) -> u16 {
                const FIRST: u16 = $crate::mutant::number($package, 0);
                FIRST + self as u16
            }
        }
    };
}
