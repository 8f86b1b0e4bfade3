//! The checkers, which decide whether a run has violated an invariant.
//!
//! [`Checker`] holds the list of all checkers and the model that they share. This package has those
//! of logs, responses and the clients' histories. Nothing here depends on clients, plans or the world.
//!
//! Checkers test the precondition of a deletion or truncation at that moment. They compare the
//! clients' history with the disks every five simulated seconds, and at the end.
//!
//! # Limits
//!
//! `docs/invariants.md` has the exemptions, and `docs/simulation-reference.md` the main limits. These
//! are the smaller ones.
//!
//! Write gaps in a clean shutdown are not checked on hardware so slow that timeouts can expire. The
//! group model omits byte limits and general regular expressions.
//!
//! The transaction model runs only in plans with a pipeline. It checks that a timeout or expiry is
//! not early only within one coordinator epoch and before any clock jump. It checks that one is not
//! late under the same conditions, while `__transaction_state` has full ISRs. On a single node, the
//! checker knows the last stable offset only from fetch responses, so it notices fewer late
//! `read_committed` fetches than in a cluster.
//!
//! The cluster models do not check:
//!
//! - Why a node gives up a role once it is stopping, or after its disk has failed or filled.
//! - That a controller's success is committed, if the request had to wait or came from the broker
//!   in its own process.
//! - The unfencing of the broker in the active controller's own process.
//! - Timers that are less than 2 s late, or a missing ISR shrink while another AlterPartition is
//!   pending.
//! - With several replica fetchers, in most cases: that a follower with the whole log stays in the
//!   ISR.
//! - Whether placement is balanced, or when `-delete` directories are removed.
#![forbid(unsafe_code)]

// The checkers in the list.
mod assumptions;
pub mod compaction;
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
