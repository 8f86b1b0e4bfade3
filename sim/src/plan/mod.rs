//! The complete description of a run: cluster, properties, topics, clients and faults. The world is built from a [`Plan`] alone.
//!
//! A seed draws a plan from a [`Template`], which holds what the user has fixed. A saved plan is a template that leaves nothing to draw.
//! Topics, clients and faults have ids, which key their random draws, so removing one does not change the others.

mod clients;
mod clocks;
mod draw;
mod incident;
mod template;
mod validate;

use serde::{Deserialize, Serialize, Serializer};
use trialog_core::mutant::Mutant;
pub use trialog_sim_base::machine::DynamicQuorum;
use trialog_sim_base::text::Nanos;
use trialog_sim_client::admin::NewTopic;
use trialog_sim_env::plan::document;
pub use trialog_sim_env::plan::{
    Cluster, Document, Expect, FORMAT, NODES_MAX, NodeTarget, PlanError, PlannedFault, Properties,
    Trigger, When, is_node_specific,
};

pub(crate) use clients::ADMIN;
pub use clients::{CLIENT_IDS, Clients};
pub use incident::Incident;
pub use template::Template;

/// The release of this simulator.
pub const RELEASE: &str = env!("CARGO_PKG_VERSION");
/// The longest transaction timeout of a simulated producer. The liveness deadlines assume it.
pub const TRANSACTION_TIMEOUT_MS_MAX: i32 = 10_000;

/// One run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Plan {
    /// Always [`FORMAT`].
    pub format: u32,
    /// The release that saved the plan.
    pub release: String,
    /// Free text.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// How the plan failed when it was saved.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<SavedFailure>,
    /// Keys the draws at run time: latencies, payloads, and the details of faults.
    pub seed: u64,
    /// A known bug to enable in all nodes.
    #[serde(
        skip_serializing_if = "Option::is_none",
        serialize_with = "mutant_name"
    )]
    pub mutant: Option<Mutant>,
    /// Conditions that must hold besides the invariants.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expect: Option<Expect>,
    /// The number of nodes.
    pub nodes: usize,
    /// The length of the first phase, in which faults are injected at fixed times.
    pub duration: Nanos,
    /// The faults, in the order of injection.
    pub faults: Vec<PlannedFault>,
    /// The topics that are created at the start.
    pub topics: Vec<NewTopic>,
    /// The workload.
    pub clients: Clients,
    /// The properties that all nodes share.
    pub properties: Properties,
    /// Roles and hardware.
    pub cluster: Cluster,
    /// A run that does less is inconclusive.
    pub minimum: Minimum,
}

/// The minimum activity for a run to count as passed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Minimum {
    /// Acknowledged client operations.
    pub operations: u64,
    /// Kinds of fault that took effect.
    pub fault_kinds: usize,
}

/// The violation that a saved plan reproduces.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SavedFailure {
    /// The name of the invariant.
    pub invariant: String,
    /// The simulated time of the violation.
    pub at_ms: u64,
    /// The checker's message.
    pub message: String,
    /// The hash of the run.
    pub hash: String,
}

impl Plan {
    /// The text of a plan file, with one line for each fault, topic and client.
    #[must_use]
    pub fn to_json(&self) -> String {
        document::format(self)
    }

    /// Removes the clients with these ids, and the faults that target them. The admin stays.
    pub fn remove_clients(&mut self, ids: &[usize]) {
        self.clients.remove(ids);
        self.remove_orphaned_faults();
    }

    /// Reduces a topic to `partitions`, or removes it if that is 0. Clients that are left without partitions are removed too.
    pub fn reduce_topic(&mut self, id: u32, partitions: i32) {
        for topic in self.topics.iter_mut().filter(|topic| topic.id == id) {
            topic.partitions = topic.partitions.min(partitions);
        }
        self.topics.retain(|topic| topic.partitions > 0);
        self.clients
            .retain_partitions(|tp| tp.topic != id || tp.index < partitions);
        self.remove_orphaned_faults();
    }

    fn remove_orphaned_faults(&mut self) {
        let clients = self.clients.ids();
        self.faults
            .retain(|fault| fault.client.is_none_or(|id| clients.contains(&id)));
    }
}

fn mutant_name<S: Serializer>(mutant: &Option<Mutant>, output: S) -> Result<S::Ok, S::Error> {
    mutant.map(Mutant::name).serialize(output)
}
