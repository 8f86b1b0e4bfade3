//! `trialog.max.replicas`: what counts towards it, and how a node reports its value.
//!
//! The default follows each node's memory, but the active controller enforces the limit for all of
//! them. So a node lists its value among the features of its registration, in the name of one with
//! the range 0 to 0. Every controller stores such a feature, and nothing finalizes it.

use trialog_wire::Str;

use super::Config;
use super::limits::Limit;

const FEATURE_PREFIX: &str = "trialog.limit.replicas=";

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
    let name = format!("{FEATURE_PREFIX}{}", file.limit(Limit::Replicas));
    is_known.then(|| (name.into(), 0, 0))
}

/// The limit in the names of a node's `features`. `None` for Apache Kafka and releases up to 0.8.0.
pub fn reported<'a>(mut features: impl Iterator<Item = &'a Str>) -> Option<usize> {
    features.find_map(|name| name.strip_prefix(FEATURE_PREFIX)?.parse().ok())
}
