//! Turns fetched batches into imports that keep their offsets.
//!
//! A [`Cursor`] checks that each response continues the copy of one partition, and returns the new
//! batches as a [`Run`]. A backup stores the run, and [`Run::imports`] prepares it for a broker.
//! This package does no I/O, so the simulator runs the same code as the commands.
#![forbid(unsafe_code)]

mod cursor;
mod fingerprint;
mod run;
mod stop;

pub use cursor::{Cursor, Removals};
pub use run::{Abort, Run};
pub use stop::Stop;

#[cfg(test)]
mod tests;
