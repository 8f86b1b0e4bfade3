//! The simulated hardware, and the terms that all packages of the simulator share.
//!
//! Disks, the network and clocks are data here, and every random choice is keyed by a
//! seed. Nothing owns a file, a thread or a wall clock.
#![forbid(unsafe_code)]

pub mod choice;
pub mod clock;
pub mod damage;
pub mod derived;
pub mod difference;
pub mod disk;
pub mod faults;
pub mod hardware;
pub mod hash;
pub mod ids;
mod invariant;
pub mod limits;
pub mod medium;
pub mod members;
pub mod names;
pub mod net;
pub mod objects;
pub mod old_offsets;
pub mod records;
mod subject;
pub mod text;
pub mod users;
mod verdict;

pub use invariant::{Grade, Invariant, Rule, Violation};
pub use subject::Subject;
pub use verdict::{Findings, Strictness, Verdict};

/// A message with these fields, and the defaults for all others.
#[macro_export]
macro_rules! message {
    ($($path:ident)::+ { $($field:ident $(: $value:expr)?),* $(,)? }) => {{
        #[allow(clippy::needless_update)]
        let message = trialog_wire::wire::$($path)::+ { $($field $(: $value)?,)* ..Default::default() };
        message
    }};
}
