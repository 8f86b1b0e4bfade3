//! Coverage marks: names for rare branches, so that a run can report which of them it reached.
//!
//! A mark is an event like any other ([`Event::Mark`](crate::event::Event::Mark)). The simulator counts marks, and production only
//! traces them. Each package declares its own in its `instrumentation` module.

use std::fmt;

/// A mark without its package's type, as an event carries it. `Debug` prints its name.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MarkId {
    /// Unique among the marks of all packages. Reports list marks in this order.
    pub number: u16,
    name: &'static str,
}

impl MarkId {
    /// For [`marks!`](crate::marks).
    #[must_use]
    pub const fn new(number: u16, name: &'static str) -> MarkId {
        MarkId { number, name }
    }
}

impl fmt::Debug for MarkId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

/// Declares a package's `Mark` enum from documented names, after `package N;` as in [`mutants!`](crate::mutants).
#[macro_export]
macro_rules! marks {
    (package $package:literal; $($(#[$doc:meta])+ $name:ident,)+) => {
        /// A rare branch of this package that some simulation must reach.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Mark {
            $($(#[$doc])+ $name,)+
        }

        impl Mark {
            /// Every mark of this package.
            pub const ALL: &[$crate::mark::MarkId] = &[$($crate::mark::MarkId::new(
                $crate::mutant::number($package, Mark::$name as usize),
                stringify!($name),
            )),+];
        }

        impl From<Mark> for $crate::mark::MarkId {
            #[inline]
            fn from(mark: Mark) -> Self {
                Mark::ALL[mark as usize]
            }
        }
    };
}
