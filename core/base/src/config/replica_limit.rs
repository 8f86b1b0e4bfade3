//! `trialog.max.replicas`: what counts towards it, and how a node reports its value.
//!
//! The default follows each node's memory, but the active controller enforces the limit for all of
//! them. So a node lists its value among the features of its registration.

use trialog_extension::feature;
use trialog_wire::Str;

use super::Config;
use super::limits::Limit;

/// What counts towards the limit of a node with so many `replicas`. Every node holds the metadata
/// of all `topics`, and that of one topic takes about as much memory as an idle replica.
#[must_use]
pub fn usage(replicas: usize, topics: usize) -> usize {
    replicas.saturating_add(topics)
}

/// Whether the operator should hear of the limit, because `used` is above 80 % of its `capacity`.
#[must_use]
pub fn is_near(used: usize, capacity: usize) -> bool {
    used > capacity - capacity / 5
}

/// The feature that reports the limit of a node's `file`. `None` if its memory is unknown.
#[must_use]
pub fn feature(file: &Config) -> Option<(Str, i16, i16)> {
    let is_known = file.trialog_memory_bytes().is_some() || file.is_limit_set(Limit::Replicas);
    is_known.then(|| feature::of_replica_limit(file.limit(Limit::Replicas)))
}
