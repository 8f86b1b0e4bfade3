//! Derives from the placement and the ISRs what each failure does to a cluster as it is now. Pure.
//!
//! The records in question are those acknowledged with `acks=all`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::Serialize;
use trialog_base::config::replication::FACTOR;
use trialog_cluster::state_topics;
use trialog_coordinator::partition_for;
use trialog_metadata::{OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC};
use trialog_terminal::output::{counted, joined, some_of};

use super::inventory::{Inventory, Partition, Properties, Software};
use super::remedy::{self, Remedy};

/// What fails.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(tag = "kind", content = "name", rename_all = "kebab-case")]
pub enum Target {
    /// It is destroyed with its disks, and so is its controller if it has one.
    Broker(i32),
    /// A voter that is no broker is destroyed.
    Controller(i32),
    /// All its brokers are destroyed.
    Rack(String),
    /// All nodes lose power at once, and return.
    Power,
}

/// What happens to a partition, the worst last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Effect {
    /// Writes with `acks=all` fail.
    WritesStop,
    /// It has no leader.
    Offline,
    /// The replicas that remain may lack its newest records.
    LosesNewest,
    /// No replica remains.
    LosesAll,
}

/// What happens to the metadata quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Quorum {
    Survives,
    /// It has no majority, so no leader or ISR changes.
    Stops,
    /// No voter remains.
    Lost,
}

/// The consequences of one failure. Scripts rely on the field names.
#[derive(Serialize)]
pub struct Impact {
    #[serde(flatten)]
    pub target: Target,
    /// The nodes that are destroyed.
    pub nodes: BTreeSet<i32>,
    pub quorum: Quorum,
    /// The indexes of the affected partitions, by topic and effect.
    pub topics: BTreeMap<String, BTreeMap<Effect, Vec<usize>>>,
    /// Each with the effect on its coordinator's partition.
    pub groups: BTreeMap<String, Effect>,
    pub transactional_ids: BTreeMap<String, Effect>,
    pub remedies: Vec<Remedy>,
}

impl Effect {
    pub fn is_loss(self) -> bool {
        self >= Effect::LosesNewest
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Target::Broker(id) => write!(f, "broker {id}"),
            Target::Controller(id) => write!(f, "controller {id}"),
            Target::Rack(name) => write!(f, "rack {name}"),
            Target::Power => f.write_str("all power"),
        }
    }
}

/// The impact of each broker, controller and rack, and of a power failure. Commands get `flags`.
pub fn of_all(cluster: &Inventory, flags: &str) -> Vec<Impact> {
    let brokers = cluster.brokers.keys();
    let brokers = brokers.map(|id| (Target::Broker(*id), BTreeSet::from([*id])));
    let controllers = separate_voters(cluster).map(|id| (Target::Controller(id), [id].into()));
    let racks = cluster.racks().into_iter();
    let racks = racks.map(|(name, nodes)| (Target::Rack(name.to_owned()), nodes));
    let targets = brokers.chain(controllers).chain(racks);
    let targets = targets.chain([(Target::Power, BTreeSet::new())]);
    let mut impacts = Vec::from_iter(targets.map(|(target, nodes)| of(cluster, target, nodes)));
    remedy::add(cluster, &mut impacts, flags);
    impacts
}

fn separate_voters(cluster: &Inventory) -> impl Iterator<Item = i32> {
    let ids = cluster.voters.iter().map(|voter| voter.id);
    ids.filter(|id| !cluster.brokers.contains_key(id))
}

fn of(cluster: &Inventory, target: Target, nodes: BTreeSet<i32>) -> Impact {
    let quorum = quorum_without(cluster, &nodes);
    let mut topics: BTreeMap<String, BTreeMap<Effect, Vec<usize>>> = BTreeMap::new();
    for (name, topic) in &cluster.topics {
        let mut effects: BTreeMap<Effect, Vec<usize>> = BTreeMap::new();
        for (index, partition) in topic.partitions.iter().enumerate() {
            let effect = if target == Target::Power {
                effect_of_power(cluster, topic.properties, partition)
            } else {
                let own = effect(cluster, topic.properties, partition, &nodes);
                own.max(effect_of_quorum(quorum, partition, &nodes))
            };
            if let Some(effect) = effect {
                effects.entry(effect).or_default().push(index);
            }
        }
        topics.extend((!effects.is_empty()).then(|| (name.clone(), effects)));
    }
    let coordinated = |state_topic: &str, ids: &BTreeSet<String>| {
        let Some(effects) = topics.get(state_topic) else {
            return BTreeMap::new();
        };
        let count = cluster.topics[state_topic].partitions.len();
        let affected = ids.iter().filter_map(|id| {
            let index = partition_for(id, count).0 as usize;
            let mut effects = effects.iter();
            let (effect, _) = effects.find(|(_, all)| all.binary_search(&index).is_ok())?;
            Some((id.clone(), *effect))
        });
        affected.collect()
    };
    let mut groups = coordinated(OFFSETS_TOPIC, &cluster.groups);
    // The state of a share group is spread over that topic, by the partitions that it reads.
    let effects = topics.get(SHARE_STATE_TOPIC);
    if let Some(&worst) = effects.and_then(|effects| effects.keys().last()) {
        for group in &cluster.share_groups {
            let effect = groups.entry(group.clone()).or_insert(worst);
            *effect = worst.max(*effect);
        }
    }
    Impact {
        transactional_ids: coordinated(TRANSACTIONS_TOPIC, &cluster.transactional_ids),
        target,
        nodes,
        quorum,
        topics,
        groups,
        remedies: Vec::new(),
    }
}

fn quorum_without(cluster: &Inventory, nodes: &BTreeSet<i32>) -> Quorum {
    let voters = cluster.voters.len();
    let others = (cluster.voters.iter()).filter(|voter| !nodes.contains(&voter.id));
    let live = others.clone().filter(|voter| voter.is_up).count();
    match others.count() {
        count if count == voters || 2 * live > voters => Quorum::Survives,
        0 => Quorum::Lost,
        _ => Quorum::Stops,
    }
}

/// What the destruction of `nodes` does to a partition while a controller is active.
pub fn effect(
    cluster: &Inventory,
    properties: Properties,
    partition: &Partition,
    nodes: &BTreeSet<i32>,
) -> Option<Effect> {
    let Partition { replicas, isr, .. } = partition;
    let survives = |id: &&i32| !nodes.contains(id);
    if replicas.iter().all(|id| survives(&id)) {
        return None;
    }
    if !replicas.iter().any(|id| survives(&id)) {
        return Some(Effect::LosesAll);
    }
    // If no replica is known to be complete, any may be the only one with the newest records.
    if partition.complete().next().is_some() && partition.complete().all(|id| survives(&id)) {
        return None;
    }
    let is_up = |id: &&i32| cluster.brokers[*id].is_up;
    // A Kafka broker that is down may have lost what it had not flushed, and is then not eligible.
    let keeps_records = |id: &&i32| {
        let software = cluster.software_of(partition);
        if is_up(id) {
            !partition.offline.contains(id)
        } else {
            software == Software::Trialog && properties.syncs(software)
        }
    };
    let mut complete = partition.complete().filter(survives).filter(keeps_records);
    if complete.clone().next().is_none() {
        Some(Effect::LosesNewest)
    } else if !complete.any(|id| is_up(&id)) {
        // An unclean election does not wait for the complete replicas to return.
        if properties.elects_uncleanly && partition.incomplete().any(|id| survives(&id)) {
            Some(Effect::LosesNewest)
        } else {
            Some(Effect::Offline)
        }
    } else {
        let in_sync = isr.iter().filter(survives).count();
        (in_sync < properties.min_isr_of(partition)).then_some(Effect::WritesStop)
    }
}

/// The nodes return in any order, so an unclean election may pick a replica that is out of sync.
fn effect_of_power(
    cluster: &Inventory,
    properties: Properties,
    partition: &Partition,
) -> Option<Effect> {
    let syncs = properties.syncs(cluster.software_of(partition));
    let may_elect_incomplete =
        properties.elects_uncleanly && partition.incomplete().next().is_some();
    (!syncs || may_elect_incomplete).then_some(Effect::LosesNewest)
}

/// Without a controller, a dead leader stays the leader, and a dead follower stays in the ISR.
fn effect_of_quorum(
    quorum: Quorum,
    partition: &Partition,
    nodes: &BTreeSet<i32>,
) -> Option<Effect> {
    if quorum == Quorum::Survives {
        None
    } else if partition.leader.is_some_and(|id| nodes.contains(&id)) {
        Some(Effect::Offline)
    } else {
        let mut members = partition.isr.iter();
        (members.any(|id| nodes.contains(id))).then_some(Effect::WritesStop)
    }
}

/// What no single failure shows: the faults of the moment, and the topics that are still to be created.
pub fn warnings(cluster: &Inventory) -> Vec<String> {
    let mut warnings = Vec::new();
    let mut stopped = Vec::new();
    for (name, topic) in &cluster.topics {
        let partitions = topic.partitions.iter().enumerate();
        let partitions = partitions.filter(|(_, each)| {
            each.leader.is_none() || each.isr.len() < topic.properties.min_isr_of(each)
        });
        stopped.extend(partitions.map(|(index, _)| format!("{name}-{index}")));
    }
    if !stopped.is_empty() {
        warnings.push(format!(
            "Writes have stopped already in {}: {}. See `trialog status`.",
            counted(stopped.len(), "partition"),
            some_of(&stopped)
        ));
    }
    if !cluster.moving_topics.is_empty() {
        warnings.push(format!(
            "Reassignments are in progress in {}. Their old and new replicas both count, so run this command again afterwards.",
            some_of(&Vec::from_iter(&cluster.moving_topics))
        ));
    }
    let missing = state_topics::ALL.into_iter();
    let missing = missing.filter(|topic| !cluster.topics.contains_key(topic.name));
    for topic in missing.filter(|_| cluster.brokers.len() >= FACTOR) {
        let mut brokers = cluster.brokers.values();
        let warning = brokers.find_map(|each| each.state_topics.warning_before_creation(&topic));
        warnings.extend(warning.map(|warning| format!("{warning}.")));
    }
    let brokers = cluster.brokers.values();
    let without_rack = brokers.filter(|broker| broker.rack.is_none());
    let without_rack = without_rack.map(|broker| broker.id);
    let without_rack = Vec::from_iter(without_rack.chain(separate_voters(cluster)));
    if !without_rack.is_empty() && !cluster.racks().is_empty() {
        warnings.push(format!(
            "The racks of the nodes {} are unknown, so they count as surviving the loss of any rack.",
            joined(&without_rack)
        ));
    }
    warnings
}
