//! Simulates one small cluster for each class of partitions, so that a loss has a replay.
//!
//! The runs are ordinary incidents with a few properties. So a replay needs no file, and contains
//! no name from the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::Serialize;
use trialog_base::config::broker_key;
use trialog_client::properties::Override;
use trialog_runs::source::Source;
use trialog_seeds::Seeds;
use trialog_sim::NODES_MAX;
use trialog_sim::plan::{Incident, Load};
use trialog_terminal::exit::Failure;
use trialog_terminal::output::counted;

use super::impact::{Effect, Impact};
use super::inventory::{Inventory, Partition, Properties, Software};
use crate::risk::outcome::Status;
use crate::risk::{Args, Cell, KAFKA_FLUSH_MESSAGES, run_cells};

/// The incidents of every class.
const INCIDENTS: [Incident; 3] = [
    Incident::DiskLost,
    Incident::BrokerThenDisk,
    Incident::PowerFails,
];

/// Partitions that an incident treats alike.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Class {
    /// It stands for partitions that lose several replicas with a rack. Those count as one.
    pub is_rack: bool,
    replicas: usize,
    min_isr: usize,
    syncs: bool,
    elects_uncleanly: bool,
    software: Software,
}

/// One class in one incident. Scripts rely on the field names.
#[derive(Serialize)]
pub struct Simulation {
    pub class: Class,
    pub topics: BTreeSet<String>,
    pub incident: &'static str,
    pub status: Status,
    /// Why there are no figures.
    pub reason: Option<String>,
    pub acknowledged_records: u64,
    pub lost_records: u64,
    pub replay: String,
}

impl Class {
    fn of(cluster: &Inventory, properties: Properties, partition: &Partition) -> Class {
        let software = cluster.software_of(partition);
        let replicas = partition.replicas.len().clamp(1, NODES_MAX);
        let spare = partition.replicas.len() - properties.min_isr_of(partition);
        Class {
            is_rack: false,
            replicas,
            min_isr: replicas
                .saturating_sub(spare)
                .max(properties.min_isr.min(2).min(replicas)),
            syncs: properties.syncs(software),
            elects_uncleanly: properties.elects_uncleanly && replicas > 1,
            software,
        }
    }

    /// The class and the incident that show the loss of `destroyed` replicas, which had all
    /// committed records, as that of one.
    fn in_rack(self, partition: &Partition, destroyed: usize) -> (Class, Incident) {
        let replicas = (partition.replicas.len() + 1 - destroyed).min(NODES_MAX);
        let class = Class {
            is_rack: true,
            replicas,
            min_isr: 1,
            elects_uncleanly: false,
            ..self
        };
        match replicas {
            1 => (class, Incident::DiskLost),
            _ => (class, Incident::BrokerThenDisk),
        }
    }

    fn incidents(self) -> impl Iterator<Item = Incident> {
        let unclean = self.elects_uncleanly.then_some(Incident::BrokerThenPower);
        INCIDENTS.into_iter().chain(unclean)
    }

    fn overrides(self) -> Vec<Override> {
        let (replicas, min_isr) = (self.replicas.to_string(), self.min_isr.to_string());
        let is_kafka = self.software == Software::Kafka;
        let properties = [
            Some((broker_key::DEFAULT_REPLICATION_FACTOR.name, &*replicas)),
            Some((broker_key::MIN_INSYNC_REPLICAS.name, &*min_isr)),
            (!self.syncs).then_some((
                broker_key::LOG_FLUSH_INTERVAL_MESSAGES.name,
                KAFKA_FLUSH_MESSAGES,
            )),
            (self.elects_uncleanly)
                .then_some((broker_key::UNCLEAN_LEADER_ELECTION_ENABLE.name, "true")),
            is_kafka.then_some((broker_key::TRIALOG_FAST_FAILOVER_ENABLE.name, "false")),
        ];
        let properties = properties.into_iter().flatten();
        Vec::from_iter(properties.map(|(name, value)| Override::new(name, value.to_owned())))
    }
}

impl fmt::Display for Class {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.is_rack, self.replicas) {
            (true, 1) => f.write_str("all replicas in one rack, simulated as one")?,
            (true, _) => f.write_str("the whole ISR in one rack, simulated as one replica")?,
            (false, 1) => f.write_str("1 replica")?,
            (false, count) => write!(f, "{}, min ISR {}", counted(count, "replica"), self.min_isr)?,
        }
        let traits = [
            (!self.syncs, ", no fsync"),
            (self.elects_uncleanly, ", unclean elections"),
            (self.software == Software::Kafka, ", Kafka"),
        ];
        let mut present = traits.into_iter().filter(|(is_present, _)| *is_present);
        present.try_for_each(|(_, text)| f.write_str(text))
    }
}

/// Each class and incident, with its topics.
pub fn scenarios(
    cluster: &Inventory,
    impacts: &[Impact],
) -> Vec<(Class, Incident, BTreeSet<String>)> {
    let mut all: BTreeMap<(Class, Incident), BTreeSet<&String>> = BTreeMap::new();
    for (name, topic) in &cluster.topics {
        let partitions = topic.partitions.iter();
        let classes = partitions.map(|each| Class::of(cluster, topic.properties, each));
        for class in BTreeSet::from_iter(classes) {
            for incident in class.incidents() {
                all.entry((class, incident)).or_default().insert(name);
            }
        }
    }
    for impact in impacts {
        for (name, effects) in &impact.topics {
            let topic = &cluster.topics[name];
            let losses = effects.range(Effect::LosesNewest..);
            for index in losses.flat_map(|(_, indexes)| indexes) {
                let partition = &topic.partitions[*index];
                let replicas = partition.replicas.iter();
                let destroyed = replicas.filter(|id| impact.nodes.contains(id)).count();
                if destroyed > 1 {
                    let class = Class::of(cluster, topic.properties, partition);
                    let key = class.in_rack(partition, destroyed);
                    all.entry(key).or_default().insert(name);
                }
            }
        }
    }
    let all = all.into_iter().map(|((class, incident), topics)| {
        (class, incident, topics.into_iter().cloned().collect())
    });
    all.collect()
}

/// Runs the [`scenarios`] that `--incident` selects.
pub fn simulate(
    cluster: &Inventory,
    impacts: &[Impact],
    args: &Args,
    seeds: Seeds,
) -> Result<Vec<Simulation>, Failure> {
    let mut scenarios = scenarios(cluster, impacts);
    scenarios.retain(|(_, incident, _)| args.selects(*incident));
    let cells = scenarios.iter().map(|(class, incident, _)| {
        // The state topics belong to classes like all others.
        let source = Source::of_incident(
            *incident,
            None,
            &class.overrides(),
            Load::Records,
            args.strict,
        );
        Ok(Cell {
            incident: *incident,
            label: class.to_string(),
            planner: source.planner()?,
        })
    });
    let cells = cells.collect::<Result<Vec<Cell>, Failure>>()?;
    let outcomes = run_cells(&cells, seeds, args.jobs)?;
    let simulations = scenarios.into_iter().zip(outcomes);
    let simulations = simulations.map(|((class, incident, topics), outcome)| {
        let (acknowledged_records, lost_records) = outcome.records();
        Simulation {
            class,
            topics,
            incident: incident.name(),
            status: outcome.status,
            reason: outcome.reason,
            acknowledged_records,
            lost_records,
            replay: outcome.replay,
        }
    });
    Ok(simulations.collect())
}
