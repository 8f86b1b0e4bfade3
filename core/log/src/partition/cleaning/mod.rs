//! Log compaction: removes the records whose key has a later record. Kafka's `Cleaner`.
//!
//! A pass maps the keys of the *dirty* records, which no pass has seen yet. It then rewrites every segment up to the last mapped record,
//! and merges small ones. Jobs read and rewrite the records; the pass decides everything that needs only batch headers.

mod dirty;
mod group;
mod input;
mod mapper;
mod output;
mod pass;
mod rules;
mod swap;

pub use dirty::{dirty_section, exceeds_max_lag};
pub use pass::{CleaningInput, Outcome, Pass};
