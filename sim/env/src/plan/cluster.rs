//! The shape of a planned cluster, and the configuration of each node.

use serde::{Deserialize, Serialize};
use trialog_base::config::Config;
use trialog_base::config::omissions::Remedy;
use trialog_core::mutant::Mutant;
use trialog_log::Sizes;
use trialog_sim_base::choice::Choices;
use trialog_sim_base::hardware::Hardware;
use trialog_sim_base::net::MachineId;
use trialog_sim_machine::{DynamicQuorum, Features, Identity, Machine};

use super::acls::Acls;
use super::names::rack_name;
use super::sasl::Sasl;
use super::{PlanError, Properties};

/// Roles and hardware. Every node has at least one role.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Cluster {
    /// The first so many nodes are brokers.
    pub brokers: usize,
    /// The last so many nodes are controllers.
    pub controllers: usize,
    /// `None`: all controllers are the voters of a static quorum.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dynamic_quorum: Option<DynamicQuorum>,
    /// Brokers are spread over this many racks; 0 for none.
    pub racks: usize,
    /// Log directories on each node.
    pub log_dirs: usize,
    /// The Kafka release whose metadata version the cluster has.
    pub metadata_version: MetadataVersion,
    /// SASL between nodes and controllers.
    #[serde(default)]
    pub sasl: Option<Sasl>,
    /// An authorizer, with guests whose ACLs keep changing.
    #[serde(default)]
    pub acls: Option<Acls>,
    /// The id of a broker whose file omits the properties that keep data for longer than their defaults.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub incomplete_file: Option<usize>,
    /// One entry for each node.
    pub machines: Vec<Hardware>,
    /// Cache and batch sizes that no property sets.
    #[serde(with = "SizesFormat")]
    pub sizes: Sizes,
}

/// The simulated values of `metadata.version`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MetadataVersion {
    /// Without directory ids and eligible leader replicas.
    #[serde(rename = "3.6")]
    Kafka36,
    /// Without eligible leader replicas.
    #[serde(rename = "3.9")]
    Kafka39,
    /// That of a new cluster.
    #[serde(rename = "latest")]
    Latest,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Sizes", deny_unknown_fields)]
struct SizesFormat {
    hot_bytes: u64,
    cold_bytes: u64,
    cold_files: usize,
    #[serde(rename = "frontier_bytes")]
    journal_file_bytes: u64,
    #[serde(default = "deployed_bypass_bytes")]
    journal_bypass_bytes: u64,
    recovery_snapshot_bytes: u64,
    fenced_logs: usize,
    metadata_records: usize,
    appends: usize,
    producer_epochs: usize,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    response_bytes: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    chunk_items: Option<usize>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    chunk_bytes: Option<u32>,
}

fn deployed_bypass_bytes() -> u64 {
    Sizes::default().journal_bypass_bytes
}

/// Does the property describe a node's identity, addresses, credentials or directories? Plans are shared, and hold none of those.
#[must_use]
pub fn is_node_specific(name: &str) -> bool {
    const NAMES: [&str; 10] = [
        "broker.id",
        "broker.rack",
        "controller.quorum.bootstrap.servers",
        "controller.quorum.voters",
        "log.dir",
        "log.dirs",
        "metadata.log.dir",
        "node.id",
        "process.roles",
        "security.inter.broker.protocol",
    ];
    NAMES.contains(&name)
        || [
            "authorizer",
            "super.users",
            ".acl.",
            "listener",
            "ssl.",
            "sasl.",
            "password",
            "secret",
        ]
        .iter()
        .any(|part| name.contains(part))
}

impl Cluster {
    /// The configuration of the first broker.
    pub fn config(&self, properties: &Properties) -> Result<Config, PlanError> {
        let names = trialog_sim_machine::names(self.machines.len());
        let parse = |index| {
            self.identity(index, &names)
                .config(properties, self.log_dirs)
                .map_err(|errors| PlanError::new("properties", errors))
        };
        // Controllers have rules of their own.
        parse(names.len() - 1)?;
        parse(0)
    }

    /// The number of a machine's rack.
    pub fn rack_of(&self, machine: MachineId) -> Option<usize> {
        machine.checked_rem(self.racks)
    }

    /// The formatted machines.
    pub fn build(
        &self,
        seed: u64,
        properties: &Properties,
        mutant: Option<Mutant>,
    ) -> Vec<Machine> {
        let names = trialog_sim_machine::names(self.machines.len());
        let features: Features = match self.metadata_version {
            MetadataVersion::Kafka36 => &[("metadata.version", 14), ("group.version", 1)],
            MetadataVersion::Kafka39 => &[("metadata.version", 21), ("group.version", 1)],
            MetadataVersion::Latest => &[],
        };
        let machines = self.machines.iter().enumerate().map(|(index, hardware)| {
            let mut properties = properties.clone();
            properties.extend(self.acls.into_iter().flat_map(Acls::properties));
            properties.extend(self.sasl.into_iter().flat_map(Sasl::properties));
            if let Some(rack) = self.rack_of(index) {
                properties.insert("broker.rack".to_owned(), rack_name(rack));
            }
            let (identity, choices) = (
                self.identity(index, &names),
                Choices::of_machine(seed, index),
            );
            let mut machine = Machine::new(
                &identity,
                &properties,
                self.sizes,
                self.log_dirs,
                *hardware,
                mutant,
                choices,
            );
            if self.incomplete_file == Some(index + 1) {
                for name in machine
                    .config()
                    .protective_settings(&[Remedy::Adopt])
                    .keys()
                {
                    machine.omit(name);
                }
            }
            machine.format(features);
            machine
        });
        machines.collect()
    }

    fn identity<'a>(&self, index: MachineId, names: &'a [String]) -> Identity<'a> {
        Identity {
            index,
            names,
            controllers: names.len() - self.controllers..names.len(),
            dynamic_quorum: self.dynamic_quorum,
            is_broker: index < self.brokers,
        }
    }
}
