//! Finds what prevents the impact of a failure. Pure.
//!
//! A topic gets one remedy for all failures together, so that no command undoes another. None of
//! them removes a replica.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use trialog_base::config::replication::{FACTOR, MIN_ISR};
use trialog_cluster::state_topics::GROWTH_STOPS_WRITES;
use trialog_terminal::output::quoted;

use super::impact::{self, Impact, Quorum, Target};
use super::inventory::{Inventory, Topic};

/// Scripts rely on the field names.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Remedy {
    #[serde(skip)]
    action: Action,
    /// A sentence without its period.
    pub what: String,
    pub topics: Vec<String>,
    /// Shell commands. There are none if the cluster first needs other machines.
    pub commands: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Action {
    StartVoters,
    AddVoters,
    SpreadVoters,
    /// The placement is fine, but replicas are out of sync.
    CatchUp,
    /// During a reassignment, the number of replicas is not the topic's replication factor.
    AwaitMoves,
    /// The replicas suffice, but too many are in one rack.
    Spread,
    AddReplicas(usize),
    /// The minimum ISR is above the number of replicas, which has capped it so far (KAFKA-15583).
    AddReplicasWithOutage(usize),
    LowerMinIsr(usize),
    AddBrokers,
    AddRacks,
    SyncByDefault,
    SyncTopic,
}

/// Gives each of `impacts` its remedies. The commands get `flags`.
pub fn add(cluster: &Inventory, impacts: &mut [Impact], flags: &str) {
    let racks = Vec::from_iter(cluster.racks().into_values());
    // With a single rack, no placement survives its loss.
    let is_one_rack = racks.iter().any(|rack| rack.len() == cluster.brokers.len());
    let domains = Domains::of(cluster);
    let mut placements: BTreeMap<&str, Action> = BTreeMap::new();
    let mut remedies = Vec::new();
    for impact in &*impacts {
        let mut actions: BTreeMap<Action, Vec<String>> = BTreeMap::new();
        actions.extend(quorum_action(cluster, impact).map(|action| (action, Vec::new())));
        for (name, effects) in &impact.topics {
            let topic = &cluster.topics[name];
            let partitions = effects.values().flatten();
            let mut partitions = partitions.map(|index| &topic.partitions[*index]);
            let is_misplaced = partitions.clone().any(|partition| {
                let others = partition.replicas.iter();
                let others = others.filter(|id| !impact.nodes.contains(id));
                others.count() < topic.properties.min_isr_of(partition)
            });
            let syncs = (partitions.clone())
                .all(|partition| topic.properties.syncs(cluster.software_of(partition)));
            let action = match impact.target {
                // Only an unclean election loses records.
                Target::Power if syncs => Action::CatchUp,
                Target::Power if topic.properties.overrides_flush_messages => Action::SyncTopic,
                Target::Power => Action::SyncByDefault,
                Target::Rack(_) if is_one_rack => Action::AddRacks,
                _ if is_misplaced && cluster.moving_topics.contains(name) => Action::AwaitMoves,
                _ if is_misplaced => *placements
                    .entry(name)
                    .or_insert_with(|| placement(topic, &domains)),
                _ if partitions.any(|partition| {
                    impact::effect(cluster, topic.properties, partition, &impact.nodes).is_some()
                }) =>
                {
                    Action::CatchUp
                }
                // It stops only with the quorum.
                _ => continue,
            };
            // What suffices for a broker may not for a rack.
            let needs_racks = matches!(impact.target, Target::Rack(_))
                && matches!(
                    action,
                    Action::Spread
                        | Action::AddReplicas(_)
                        | Action::AddReplicasWithOutage(_)
                        | Action::LowerMinIsr(_)
                )
                && best_action(topic, &domains.racks).is_none();
            let action = if needs_racks {
                Action::AddRacks
            } else {
                action
            };
            actions.entry(action).or_default().push(name.clone());
        }
        remedies.push(actions);
    }
    for (impact, actions) in impacts.iter_mut().zip(remedies) {
        let remedy = |(action, topics)| Remedy::new(action, topics, flags);
        impact.remedies = actions.into_iter().map(remedy).collect();
    }
}

/// The remedies of all `impacts`, each once, with the failures that it is for.
pub fn combine<'a>(impacts: &'a [Impact], flags: &str) -> Vec<(Remedy, Vec<&'a Target>)> {
    let mut all: BTreeMap<Action, (BTreeSet<&String>, Vec<&Target>)> = BTreeMap::new();
    for impact in impacts {
        for remedy in &impact.remedies {
            let (topics, targets) = all.entry(remedy.action).or_default();
            topics.extend(&remedy.topics);
            targets.push(&impact.target);
        }
    }
    let combined = all.into_iter().map(|(action, (topics, targets))| {
        let topics = topics.into_iter().cloned().collect();
        (Remedy::new(action, topics, flags), targets)
    });
    combined.collect()
}

fn quorum_action(cluster: &Inventory, impact: &Impact) -> Option<Action> {
    let voters = cluster.voters.len();
    let others = (cluster.voters.iter()).filter(|voter| !impact.nodes.contains(&voter.id));
    if impact.quorum == Quorum::Survives {
        None
    } else if 2 * others.count() > voters {
        Some(Action::StartVoters)
    } else if voters < FACTOR {
        Some(Action::AddVoters)
    } else {
        Some(Action::SpreadVoters)
    }
}

/// The sizes of the groups of brokers that fail together.
struct Domains {
    brokers: Vec<usize>,
    /// The brokers without a rack count as one, as they do for `cluster rebalance`.
    racks: Vec<usize>,
}

impl Domains {
    fn of(cluster: &Inventory) -> Domains {
        let mut racks: BTreeMap<Option<&str>, usize> = BTreeMap::new();
        for broker in cluster.brokers.values() {
            *racks.entry(broker.rack.as_deref()).or_default() += 1;
        }
        Domains {
            brokers: vec![1; cluster.brokers.len()],
            racks: racks.into_values().collect(),
        }
    }
}

/// The change that lets a topic survive the loss of any rack if that is possible, and else of any broker.
fn placement(topic: &Topic, domains: &Domains) -> Action {
    best_action(topic, &domains.racks)
        .or_else(|| best_action(topic, &domains.brokers))
        .unwrap_or(Action::AddBrokers)
}

/// `None` if no change lets the topic survive the loss of any of the `domains`.
fn best_action(topic: &Topic, domains: &[usize]) -> Option<Action> {
    let counts = topic.partitions.iter().map(|each| each.replicas.len());
    let (fewest, most) = (counts.clone().min()?, counts.max()?);
    let (brokers, min_isr) = (domains.iter().sum::<usize>(), topic.properties.min_isr);
    let survivors = |replicas: usize| {
        let fits =
            |share: &usize| domains.iter().map(|size| size.min(share)).sum::<usize>() >= replicas;
        (1..=replicas)
            .find(fits)
            .map_or(0, |share| replicas - share)
    };
    // The default minimum ISR of a topic rises when it gets its third replica.
    let needed = |replicas: usize| match replicas {
        FACTOR.. if fewest < FACTOR => min_isr.max(MIN_ISR as usize),
        _ => min_isr,
    };
    if fewest == most && survivors(most) >= min_isr {
        return Some(Action::Spread);
    }
    let mut factors = most.max(FACTOR.min(brokers))..=brokers;
    if let Some(factor) = factors.find(|factor| survivors(*factor) >= needed(*factor)) {
        return Some(if min_isr > fewest {
            Action::AddReplicasWithOutage(factor)
        } else {
            Action::AddReplicas(factor)
        });
    }
    let lowered = survivors(fewest);
    (lowered >= MIN_ISR as usize).then_some(Action::LowerMinIsr(lowered))
}

impl Remedy {
    fn new(action: Action, topics: Vec<String>, flags: &str) -> Remedy {
        let selection = topics
            .iter()
            .map(|name| format!(" --topic {}", quoted(name)));
        let selection = String::from_iter(selection);
        let alter = |setting: &str| {
            let command =
                |name| format!("trialog topic alter {} -X {setting}{flags}", quoted(name));
            topics.iter().map(String::as_str).map(command).collect()
        };
        let grow = |factor: usize| {
            vec![format!(
                "trialog cluster rebalance --replication-factor {factor}{flags}{selection}"
            )]
        };
        let (what, commands) = match action {
            Action::StartVoters => (
                "Start the voters that are down".to_owned(),
                vec![format!("trialog status{flags}")],
            ),
            Action::AddVoters => (
                "Run three controllers, and make each a voter".to_owned(),
                vec![format!("trialog cluster add-controller ID{flags}")],
            ),
            Action::SpreadVoters => (
                "Move voters, so that no rack has half of them or more".to_owned(),
                ["add", "remove"]
                    .map(|verb| format!("trialog cluster {verb}-controller ID{flags}"))
                    .into(),
            ),
            Action::CatchUp => (
                "Bring the replicas that are out of sync back".to_owned(),
                vec![format!("trialog status{flags}")],
            ),
            Action::Spread => (
                "Spread the replicas over the racks".to_owned(),
                vec![format!("trialog cluster rebalance{flags}{selection}")],
            ),
            Action::AwaitMoves => (
                "Let the reassignments end, and then run this command again".to_owned(),
                Vec::new(),
            ),
            Action::AddReplicas(factor) => ("Add replicas".to_owned(), grow(factor)),
            Action::AddReplicasWithOutage(factor) => (
                format!("Add replicas, but {GROWTH_STOPS_WRITES}"),
                grow(factor),
            ),
            Action::LowerMinIsr(count) => (
                "Lower the minimum ISR".to_owned(),
                alter(&format!("min.insync.replicas={count}")),
            ),
            Action::AddBrokers => (
                "Add brokers, and then run this command again".to_owned(),
                Vec::new(),
            ),
            Action::AddRacks => (
                "Add brokers in other racks, and then run this command again".to_owned(),
                Vec::new(),
            ),
            Action::SyncByDefault => (
                "Sync each write, which can cost much of the throughput".to_owned(),
                vec![format!(
                    "trialog cluster config -X log.flush.interval.messages=1{flags}"
                )],
            ),
            Action::SyncTopic => (
                "Sync each write of the topics that set flush.messages".to_owned(),
                alter("flush.messages=1"),
            ),
        };
        Remedy {
            action,
            what,
            topics,
            commands,
        }
    }

    /// The same for at most `count` of its topics.
    pub fn shortened(&self, count: usize, flags: &str) -> Remedy {
        let topics = self.topics.iter().take(count).cloned().collect();
        Remedy::new(self.action, topics, flags)
    }
}
