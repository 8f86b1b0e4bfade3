//! The cluster's committed metadata: the image that a broker serves from, and its deltas.
//!
//! Owns the meaning of every record of `__cluster_metadata` (KIP-500, KIP-631). Never writes a record, and changes only by replaying records.
#![forbid(unsafe_code)]

mod changes;
pub mod delta;
pub mod features;
pub mod founding;
pub mod image;
mod instrumentation;
pub mod listing;
pub mod quotas;
mod scram;
mod share;
pub mod topics;
mod transaction;

pub use changes::{ChangeReporter, report_unclean_elections};
pub use delta::Delta;
pub use image::{Image, ReplayError, Resource};
pub use instrumentation::Mutant;
pub use listing::Listing;
pub use scram::scram_record;
pub use share::ShareSettings;
pub use topics::{Partition, Topic, Topics};

/// The topic that holds the state of groups.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";
/// The topic that holds the state of transactions.
pub const TRANSACTIONS_TOPIC: &str = "__transaction_state";
/// The topic that holds the delivery state of share groups.
pub const SHARE_STATE_TOPIC: &str = "__share_group_state";

#[cfg(test)]
mod tests;
