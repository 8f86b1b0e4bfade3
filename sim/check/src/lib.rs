//! The checkers, which decide whether a run has violated an invariant.
//!
//! [`Checker`] holds the list of all checkers and the model that they share. This package has those
//! of logs, responses and the clients' histories. Nothing here depends on clients, plans or the world.
#![forbid(unsafe_code)]

// The checkers in the list.
pub mod compaction;
mod configured;
mod final_read;
mod flushed;
mod groups;
mod log_properties;
mod order;
mod reads;
mod removals;
mod responses;
mod retained;
mod risk;
mod share;
mod single_node;
mod transactions;

// The list.
mod checker;
mod reports;

// Rules that their callers apply to a disk, a store or a response.
pub mod authorization;
pub mod healing;
pub mod message;
pub mod moved;
pub mod offsets_log;
pub mod tiered;

pub use checker::Checker;
pub use groups::{CommitEnd, CommitNo, GroupRules, Member};
pub use risk::{Outage, Risk};
pub use share::{LogContents, ShareRules};
pub use transactions::{Consumed, Stream, TxnNo, TxnRecord};

#[cfg(test)]
mod tests;
