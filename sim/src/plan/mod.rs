//! The complete description of a run: cluster, properties, topics, clients and faults. The world is built from a [`Plan`] alone.
//!
//! A seed draws a plan from a [`Template`], which holds what the user has fixed. A saved plan is a template that leaves nothing to draw.
//! Topics, clients and faults have ids, which key their random draws, so removing one does not change the others.
//!
//! # What default seeds draw
//!
//! `draw/themes.rs` selects the features of a seed, `draw/scale.rs` its size, and
//! `draw/faults/episodes.rs` the times of its disruptive faults.
//!
//! A seed with **small memory budgets** for responses has 4 to 64 kB in each, and a
//! `trialog.slow.client.timeout.ms` of at most 2.5 s. Up to 14 further consumers compete for them.
//! Some read only 1 to 10 kB/s, leave responses unread, set a large `min_bytes`, or have no session
//! and always list their partitions in the same order.
//!
//! One seed in four has **small chunks**: work that a deployed node does for hundreds of logs,
//! partitions or records at a time takes 2 to 8 (`cluster.sizes.chunk_items` in a plan).
//! Independently, one in four recovers, loads and copies in blocks of 4 or 16 kB (`chunk_bytes`). A
//! third of the small worlds' seeds have lower limits still. Responses to clients and the timers of
//! coordinators keep their deployed chunks.
//!
//! Some cluster seeds delete old metadata segments within seconds of a snapshot, and most of these
//! have a `long-absence`. In up to one in five, the transaction and share coordinators can append
//! only while all replicas are in sync. A plan file has neither these nor small chunks, unless it
//! states them.
//!
//! Each seed has a budget of 600 to 4,000 events for a simulated second, and half of that in
//! phases 2 and 3. Its clients slow down while it exceeds the budget. A run of your own
//! configuration file or workload has no budget.
//!
//! A **dynamic quorum** starts standalone, with initial controllers, or static until an upgrade; the
//! other controllers are observers, which join by themselves in one such seed of six. An *operator*
//! sends the voter changes of the plan to controllers or brokers, several at once, and retries them.
//! It replaces a voter that has lost its disk, and removes no other voter meanwhile.
//!
//! Some seeds have **old logs**, which cross offset 2^31, 2^32 or 2^33 in the run: the metadata log
//! of a static quorum, or the topics. See `draw/old_logs.rs`.
//!
//! In one cluster seed of eight, the operator has set a retention above the default, and one broker
//! has an **incomplete file** without it.
//!
//! A **compacted topic** has few keys, tombstones and a small key map. Cleaning passes run early and
//! often.
//!
//! # Situations that a run avoids
//!
//! The evidence is from reading the source of Kafka 4.3.1.
//!
//! | Situation | What is left out | Evidence |
//! |---|---|---|
//! | The transaction protocol before version 2 | Late markers. After a request without a response, the producer takes a new epoch. | `ProducerAppendInfo.checkProducerEpoch`, `TransactionCoordinator.endTransactionWithTV1` |
//! | A copier may reach a deposed group coordinator | A stale OffsetFetch: it first commits an offset at the same broker | `GroupCoordinatorService.fetchOffsets` |
//! | Producers expire within the run | Client quotas, which could delay a retry beyond the expiry | `ProducerStateManager.isProducerExpired` |
//! | A log without a second intact replica is corrupt | Damage to its journal too, which can lose records | `LogLoader.recoverLog` |
//! | Another broker has lost a log directory, and has not registered since | Damage to a second broker | One damaged broker |
//! | All ISR members of a partition are down | New disks for an ELR member: that fault waits | `ReplicationControlManager.handleBrokerShutdown` |
//! | `log.cleaner.delete.retention.ms` is below an hour | A restored or rolled-back disk | `Cleaner.shouldRetainRecord` |
//! | A dynamic quorum cannot spare the controller, or its voters changed after the backup | A wiped, restored or rolled-back disk | `VoterSet.isVoter`, `KRaftControlRecordStateMachine.lastVoterSet` |

mod clients;
mod clocks;
mod draw;
mod incident;
mod old_logs;
mod template;
mod validate;

use serde::{Deserialize, Serialize, Serializer};
use trialog_core::mutant::Mutant;
use trialog_sim_base::text::Nanos;
use trialog_sim_client::admin::NewTopic;
use trialog_sim_env::plan::document;
pub use trialog_sim_env::plan::{
    Cluster, Document, Expect, FORMAT, NODES_MAX, NodeTarget, PlanError, PlannedFault, Properties,
    Trigger, When, is_node_specific,
};
pub use trialog_sim_machine::DynamicQuorum;

pub(crate) use clients::ADMIN;
pub use clients::{CLIENT_IDS, Clients};
pub use incident::{Incident, Load};
pub use old_logs::OldLogs;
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
    /// A suspicion fails the run.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub strict: bool,
    /// The number of nodes.
    pub nodes: usize,
    /// The length of the first phase, in which faults are injected at fixed times.
    pub duration: Nanos,
    /// The faults, in the order of injection.
    pub faults: Vec<PlannedFault>,
    /// The topics that are created at the start.
    pub topics: Vec<NewTopic>,
    /// The logs that do not begin at offset 0.
    #[serde(skip_serializing_if = "OldLogs::is_empty")]
    pub old_logs: OldLogs,
    /// The workload.
    pub clients: Clients,
    /// The properties that all nodes share.
    pub properties: Properties,
    /// The disks are finite, and the live logs fill up to this much of them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_usage_percent: Option<u8>,
    /// The nodes do not check their own invariants and wake-ups, which cost an eighth of a run.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub skips_self_checks: bool,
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
