//! The checkers, which decide whether a run has violated an invariant.
//!
//! [`Checker`] holds the list of checkers and the [`Model`] that they share. Each checker has private state, and implements
//! `observation::Check` for the observations that it needs. Nothing here depends on clients, plans or the world.

// Types and decoders that depend on no checker.
mod ids;
mod invariant;
mod lookup;
pub(crate) mod medium;
pub(crate) mod moves;
mod names;
pub mod records;
mod replica_changes;
mod subject;
mod traffic;
mod view;
pub(crate) mod voters;

// The shared state, and the trait of a checker.
mod model;
mod observation;

// The checkers in the list.
mod cluster;
pub(crate) mod compaction;
mod configured;
pub mod coordinator;
mod expansions;
mod fencing;
mod final_read;
mod flushed;
mod groups;
mod order;
mod protection;
pub mod quorum;
mod reads;
mod registrations;
pub(crate) mod replicas;
mod responses;
mod retained;
mod risk;
mod transaction_model;
mod transactions;
mod voter_changes;

// The list.
mod checker;
mod reports;

// Rules without state, which their callers apply to a disk or a response.
pub(crate) mod authorization;
pub mod derived;
pub mod image;
mod leadership;
pub(crate) mod message;
pub mod moved;
pub mod offsets_log;
mod share;
pub mod stored;
pub(crate) mod tiered;

pub use checker::Checker;
pub(crate) use fencing::late_markers;
pub use groups::{CommitEnd, CommitNo, GroupRules, Member};
pub use ids::{Bounds, GroupNo, TopicNo, TopicPartition, name_of, next_of_name};
pub use invariant::{Invariant, Violation};
pub use lookup::{Lookup, Target};
pub use model::Model;
pub use model::admin::FORWARDED;
pub use model::rollback::Cause;
pub use model::topics::{TopicRules, TopicState};
pub use names::Names;
pub use observation::{Checks, Poll, Step};
pub use records::{Polled, RecordId};
pub use risk::{Outage, Risk};
pub use share::{LogContents, ShareRules};
pub use subject::Subject;
pub use traffic::PROBE_TAG;
pub use transactions::{Consumed, Stream, TxnNo, TxnRecord};
pub use view::NodeView;

#[cfg(test)]
mod tests;
