//! The defaults of replication.

use std::collections::BTreeMap;

use trialog_extension::Owner;

use super::topic_key;

/// The replication factor that an unset property stands for, in a cluster with enough brokers.
pub const FACTOR: usize = 3;
/// The `min.insync.replicas` that a new cluster stores if its first controller's file has none.
pub const MIN_ISR: i64 = 2;

/// The replication factor of a new topic if neither its request nor a property has one.
#[must_use]
pub fn derived_factor(brokers: usize) -> usize {
    brokers.clamp(1, FACTOR)
}

/// The replication factor of an internal topic whose property is unset. A voter without a broker
/// shows that more brokers may follow: its own has not registered yet, or the brokers are separate
/// nodes, whose number is unknown. The creation then waits for three, as in Kafka.
#[must_use]
pub fn internal_factor(brokers: usize, are_all_voters_brokers: bool) -> usize {
    if are_all_voters_brokers {
        derived_factor(brokers)
    } else {
        FACTOR
    }
}

/// The replication factor of the copy that a mirror or a restore makes of a topic with `source`
/// replicas. `default` is the factor that the target gives its own topics.
#[must_use]
pub fn copied_factor(source: i16, default: i16, brokers: i16) -> i16 {
    source.max(default).min(brokers)
}

/// Whether a topic with these `overrides` has a minimum ISR that the controller has lowered.
#[must_use]
pub fn has_lowered_min_isr(overrides: &BTreeMap<String, String>) -> bool {
    let value = overrides.get(topic_key::MIN_INSYNC_REPLICAS.name);
    value.is_some_and(|value| Owner::of_min_isr(value) == Owner::Controller)
}
