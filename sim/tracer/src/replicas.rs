//! Detects changes of one node's replicas, including its replica of the metadata log.

use std::collections::BTreeMap;

use trialog_core::node::Node;
use trialog_partition::Partition;
use trialog_quorum::ReplicaKey;
use trialog_sim_machine::voter_set;
use trialog_wire::ids::{LogId, NodeId, Offset, Uuid};

use trialog_sim_trace::{Change, Event, Kind, METADATA_LOG, Replica, Role};

/// The last reported state of each replica, by topic id and partition index.
#[derive(Clone, Debug, Default)]
pub struct Replicas {
    known: BTreeMap<(Uuid, i32), Known>,
    voters: Vec<ReplicaKey>,
    steps: u64,
}

#[derive(Clone, Debug)]
struct Known {
    name: String,
    state: Option<Replica>,
    /// The last step in which the node had this replica.
    step: u64,
}

impl Replicas {
    pub fn observe(&mut self, at: u64, node: &Node, out: &mut Vec<Event>) {
        self.observe_voters(at, node, out);
        self.steps += 1;
        let step = self.steps;
        let mut update = |known: &mut Known, now: Replica| {
            let is_opening = known.state.is_none() && now.role == Role::Offline;
            if !is_opening && known.state.as_ref() != Some(&now) {
                let before = known.state.replace(now.clone());
                let kind = Kind::Replica(Box::new(Change { now, before }));
                out.push(
                    Event::new(at, Some(node.config().node_id()), kind).in_partition(&known.name),
                );
            }
        };
        let known = self.entry((Uuid::METADATA_TOPIC, 0), || METADATA_LOG.to_owned());
        // The metadata log is offline during a truncation, and the epoch lags until `quorum-state` is read.
        if let Some(now) = quorum_state(node)
            .filter(|now| now.role != Role::Offline && now.epoch >= now.last_epoch)
        {
            update(known, now);
        }
        for partition in node.partitions().iter() {
            let name = || format!("{}-{}", partition.topic, partition.index);
            let known = self.entry((partition.topic_id, partition.index.0), name);
            if let Some(now) = partition_state(node, partition) {
                update(known, now);
            }
        }
        for (_, mut known) in self.known.extract_if(.., |_, known| known.step != step) {
            if let Some(last) = known.state.clone() {
                update(
                    &mut known,
                    Replica {
                        role: Role::Removed,
                        ..last
                    },
                );
            }
        }
    }

    fn observe_voters(&mut self, at: u64, node: &Node, out: &mut Vec<Event>) {
        let quorum = node.quorum();
        let has_changed = !quorum.voters().keys().eq(self.voters.iter().copied());
        if has_changed && (quorum.kraft_version() > 0 || !self.voters.is_empty()) {
            self.voters = quorum.voters().keys().collect();
            let voters = self
                .voters
                .iter()
                .map(|key| voter_set::Replica::from(*key).to_string());
            let kind = Kind::Voters {
                voters: voters.collect(),
            };
            out.push(
                Event::new(at, Some(node.config().node_id()), kind).in_partition(METADATA_LOG),
            );
        }
    }

    fn entry(&mut self, key: (Uuid, i32), name: impl FnOnce() -> String) -> &mut Known {
        let known = self.known.entry(key).or_insert_with(|| Known {
            name: name(),
            state: None,
            step: 0,
        });
        known.step = self.steps;
        known
    }
}

fn log_state(node: &Node, log: LogId, leads: bool, leader: Option<NodeId>) -> Option<Replica> {
    let view = node.store().view(log)?;
    Some(Replica {
        role: match leader {
            _ if !view.health.is_online() => Role::Offline,
            _ if leads => Role::Leader,
            Some(leader) if leader.0 != node.config().node_id() => Role::Follower,
            _ => Role::Leaderless,
        },
        leader: leader.map(|id| id.0),
        epoch: view.last_epoch.0,
        isr: Vec::new(),
        proposed_isr: None,
        start: view.log_start.0,
        end: view.end.0,
        synced: view.durable.0,
        high_watermark: view.high_watermark.0,
        last_epoch: node.store().epoch_at(log, Offset(view.end.0 - 1)).0,
    })
}

fn quorum_state(node: &Node) -> Option<Replica> {
    let quorum = node.quorum();
    Some(Replica {
        epoch: quorum.epoch().0,
        high_watermark: quorum.high_watermark().0,
        ..log_state(node, quorum.log()?, quorum.is_leading(), quorum.leader())?
    })
}

fn partition_state(node: &Node, partition: &Partition) -> Option<Replica> {
    // The offsets of a log are not meaningful during its recovery, which a truncation also runs.
    if partition.is_opening() || partition.is_truncating() {
        return None;
    }
    let assignment = partition.assignment();
    let leader = Some(assignment.leader).filter(|id| id.0 >= 0);
    Some(Replica {
        epoch: assignment.leader_epoch.0,
        isr: assignment.isr.iter().map(|id| id.0).collect(),
        proposed_isr: partition
            .proposed()
            .map(|isr| isr.iter().map(|(id, _)| id.0).collect()),
        high_watermark: partition.high_watermark().0,
        ..log_state(node, partition.log, partition.leads(), leader)?
    })
}
