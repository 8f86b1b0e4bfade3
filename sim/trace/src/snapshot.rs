//! The state of the nodes at one time, folded from the events up to it.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::event::{Event, Group, Kind, Partition, Replica, Role, Status};
use crate::filter::{Filter, allows};
use crate::injection::{Injection, Phase};
use crate::phrases::list;
use crate::text;

/// The output of `sim replay --at`.
#[derive(Debug, Default, Serialize)]
#[serde(tag = "type", rename = "state")]
pub struct Snapshot {
    at_ns: u64,
    nodes: BTreeMap<i32, NodeState>,
    /// The committed metadata.
    partitions: BTreeMap<String, Partition>,
}

#[derive(Debug, Default, Serialize)]
struct NodeState {
    status: Status,
    broker: Option<&'static str>,
    /// The voters that it uses, if the quorum is dynamic.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    voters: Vec<String>,
    /// The faults that are still in effect.
    faults: Vec<Injection>,
    replicas: BTreeMap<String, Replica>,
    groups: BTreeMap<String, GroupState>,
    /// False for the other brokers in the recording of a node.
    #[serde(skip)]
    is_observed: bool,
}

#[derive(Debug, Serialize)]
struct GroupState {
    /// Its partition of the offsets topic.
    partition: String,
    #[serde(flatten)]
    group: Group,
    offsets: BTreeMap<String, i64>,
}

impl Snapshot {
    /// An empty snapshot, which ignores events after `at_ns`.
    #[must_use]
    pub fn new(at_ns: u64) -> Snapshot {
        Snapshot {
            at_ns,
            ..Snapshot::default()
        }
    }

    /// Applies the next event.
    pub fn apply(&mut self, event: &Event) {
        if event.at_ns > self.at_ns {
            return;
        }
        match (&event.kind, event.node, &event.partition) {
            (Kind::Partition(change), _, Some(name)) => {
                self.partitions.insert(name.clone(), change.now.clone());
            }
            (Kind::PartitionDeleted, _, Some(name)) => {
                self.partitions.remove(name);
            }
            (Kind::Phase(Phase::Heal), ..) => {
                self.nodes.values_mut().for_each(|node| node.faults.clear())
            }
            (_, Some(node), _) => self.nodes.entry(node).or_default().apply(event, self.at_ns),
            _ => {}
        }
    }

    /// Keeps the nodes, partitions and groups of a filter.
    pub fn restrict(&mut self, filter: &Filter) {
        let everything = filter.partitions.is_empty() && filter.groups.is_empty();
        self.nodes.retain(|id, node| {
            node.is_observed && allows(&filter.nodes, |selected| selected == id)
        });
        self.partitions
            .retain(|name, _| everything || filter.partitions.contains(name));
        for node in self.nodes.values_mut() {
            node.replicas
                .retain(|name, _| everything || filter.partitions.contains(name));
            node.groups
                .retain(|name, _| everything || filter.groups.contains(name));
        }
    }

    /// The state as text.
    #[must_use]
    pub fn lines(&self) -> Vec<String> {
        let mut lines = vec![format!("State at {}", text::seconds(self.at_ns))];
        for (id, node) in &self.nodes {
            let broker = node
                .broker
                .map(|status| format!(", broker {status}"))
                .unwrap_or_default();
            lines.push(format!("node {id}: {}{broker}", node.status));
            node.describe(&mut lines);
        }
        if !self.partitions.is_empty() {
            lines.push("committed metadata:".to_owned());
        }
        for (name, partition) in &self.partitions {
            lines.push(format!("  {name}: {}", text::partition(partition, None)));
        }
        lines
            .into_iter()
            .map(trialog_sim_base::text::printable)
            .collect()
    }
}

impl NodeState {
    fn apply(&mut self, event: &Event, until: u64) {
        let partition = || event.partition.clone().unwrap_or_default();
        let group = || event.group.clone().unwrap_or_default();
        match &event.kind {
            Kind::Process { status } => {
                (self.status, self.is_observed) = (*status, true);
                if *status == Status::Down {
                    self.voters.clear();
                    self.replicas.clear();
                    self.groups.clear();
                }
            }
            Kind::Broker { status, .. } => self.broker = Some(status),
            Kind::Voters { voters } => self.voters.clone_from(voters),
            Kind::Fault(Injection::End) => self.faults.clear(),
            Kind::Fault(fault)
                if fault.is_lasting()
                    || fault
                        .duration_ns()
                        .is_some_and(|ns| until - event.at_ns < ns) =>
            {
                self.faults.push(fault.clone());
            }
            Kind::Replica(change) if change.now.role == Role::Removed => {
                self.replicas.remove(&partition());
            }
            Kind::Replica(change) => {
                self.replicas.insert(partition(), change.now.clone());
            }
            Kind::Coordinator { .. } => self
                .groups
                .retain(|_, state| state.partition != partition()),
            Kind::Group(change) => {
                let offsets = self
                    .groups
                    .remove(&group())
                    .map(|state| state.offsets)
                    .unwrap_or_default();
                if change.now.state != "Dead" {
                    self.groups.insert(
                        group(),
                        GroupState {
                            partition: partition(),
                            group: change.now.clone(),
                            offsets,
                        },
                    );
                }
            }
            Kind::Offsets { offsets } => {
                let Some(state) = self.groups.get_mut(&group()) else {
                    return;
                };
                for (name, offset) in offsets {
                    match offset {
                        Some(offset) => state.offsets.insert(name.clone(), *offset),
                        None => state.offsets.remove(name),
                    };
                }
            }
            _ => {}
        }
    }

    fn describe(&self, lines: &mut Vec<String>) {
        lines.extend(self.faults.iter().map(|fault| format!("  FAULT {fault}")));
        if !self.voters.is_empty() {
            lines.push(format!("  voters {}", list(&self.voters)));
        }
        if let Some(width) = self
            .replicas
            .keys()
            .map(|name| name.len().max("replica".len()))
            .max()
        {
            lines.push(format!(
                "  {:width$}  role       epoch     start       end    synced        HW  ISR",
                "replica"
            ));
            for (
                name,
                Replica {
                    role,
                    epoch,
                    start,
                    end,
                    synced,
                    high_watermark,
                    isr,
                    ..
                },
            ) in &self.replicas
            {
                let isr = if isr.is_empty() {
                    "-".to_owned()
                } else {
                    list(isr)
                };
                lines.push(format!("  {name:width$}  {role:10} {epoch:5} {start:9} {end:9} {synced:9} {high_watermark:9}  {isr}"));
            }
        }
        for (name, GroupState { group, offsets, .. }) in &self.groups {
            let offsets = list(
                offsets
                    .iter()
                    .map(|(partition, offset)| format!("{partition}={offset}")),
            );
            lines.push(format!(
                "  group {name}: {}, offsets {offsets}",
                group.state
            ));
            lines.extend(
                group
                    .members
                    .iter()
                    .map(|(id, member)| format!("    {} {member}", text::member_name(id, member))),
            );
        }
    }
}
