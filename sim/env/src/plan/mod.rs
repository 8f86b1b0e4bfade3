//! The parts of a plan that simulated runs and hosted clusters share: its text, the cluster, and
//! the faults.

pub mod acls;
mod cluster;
pub mod document;
mod fault;
mod names;
mod old_metadata;
pub mod sasl;
pub mod validate;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub use cluster::{Cluster, MetadataVersion, is_node_specific};
pub use document::{Document, PlanError, parse_object};
pub use fault::{NodeTarget, PlannedFault, Trigger, When};
pub use old_metadata::OldMetadata;

/// The version of the plan format.
pub const FORMAT: u32 = 1;

/// The largest cluster.
pub const NODES_MAX: usize = 7;

/// Kafka properties by name.
pub type Properties = BTreeMap<String, String>;

/// A requirement beyond the invariants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Expect {
    /// No acknowledged record is lost, even if the configuration permits it.
    NoLoss,
}

/// The property that enables tiered storage.
pub const TIERED_STORAGE: &str = "remote.log.storage.system.enable";

/// Do the brokers have tiered storage?
pub fn is_tiered(properties: &Properties) -> bool {
    properties
        .get(TIERED_STORAGE)
        .is_some_and(|value| value.eq_ignore_ascii_case("true"))
}
