//! The defaults of replication, and what the active controller stores to apply them.
//!
//! Its state consists of cluster-wide broker properties, so it needs no metadata record of its
//! own. They configure nothing, and no client sees or changes them.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};

use trialog_wire::ids::Uuid;

use super::topic_key;

/// The replication factor that an unset property stands for, in a cluster with enough brokers.
pub const FACTOR: usize = 3;
/// The `min.insync.replicas` that a new cluster stores if its first controller's file has none.
pub const MIN_ISR: i64 = 2;

/// The `min.insync.replicas` that the controller stores for a topic with too few replicas for
/// [`MIN_ISR`]. Brokers ignore the leading zero, which tells it from an operator's value.
pub const LOWERED_MIN_ISR: &str = "01";

/// The property that says who has chosen the cluster's `min.insync.replicas`.
pub const MIN_ISR_ORIGIN: &str = "trialog.replication.state.min.isr";
const STATE_PREFIX: &str = "trialog.replication.state.";
/// The first name that sorts after all those with [`STATE_PREFIX`].
const STATE_END: &str = "trialog.replication.state/";

/// The property that says whether the controller may add replicas to a topic.
#[must_use]
pub fn growth_property(topic: Uuid) -> String {
    format!("{STATE_PREFIX}{topic}")
}

/// The topic of a [`growth_property`].
#[must_use]
pub fn topic_of_growth_property(name: &str) -> Option<Uuid> {
    name.strip_prefix(STATE_PREFIX)?.parse().ok()
}

/// The property that lists the brokers that have not run since they got the replicas of a topic.
#[must_use]
pub fn unstarted_property(topic: Uuid) -> String {
    format!("{STATE_PREFIX}{topic}.unstarted")
}

/// The property that keeps an internal topic's own minimum ISR while that is lowered.
#[must_use]
pub fn saved_min_isr_property(topic: Uuid) -> String {
    format!("{STATE_PREFIX}{topic}.min.isr")
}

/// Whether the broker property `name` is a part of the controller's state.
#[must_use]
pub fn is_state(name: &str) -> bool {
    name.starts_with(STATE_PREFIX)
}

/// The `properties` that are not the controller's state, which may have an entry for each topic.
pub fn without_state(
    properties: &BTreeMap<String, String>,
) -> impl Iterator<Item = (&String, &String)> {
    let before = properties.range::<str, _>((Unbounded, Excluded(STATE_PREFIX)));
    before.chain(properties.range::<str, _>((Included(STATE_END), Unbounded)))
}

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

/// Whether a topic with these `overrides` has [`LOWERED_MIN_ISR`].
#[must_use]
pub fn has_lowered_min_isr(overrides: &BTreeMap<String, String>) -> bool {
    let value = overrides.get(topic_key::MIN_INSYNC_REPLICAS.name);
    value.is_some_and(|value| value == LOWERED_MIN_ISR)
}
