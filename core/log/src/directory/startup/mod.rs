//! What a log directory knows while it starts, and the phase that it is in.
//!
//! [`Startup`] owns the phase. The directory passes it the completions (`start`), and acts on its
//! findings (`journal_creation`, `opening`).

mod listing;
mod loading;
mod phases;

pub use listing::{Leftovers, Listing};
pub use phases::{Checked, JournalRead, Startup};
