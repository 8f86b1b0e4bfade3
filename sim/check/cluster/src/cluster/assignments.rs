//! Replica placement and reassignments, checked against what operators have requested (KIP-36, KIP-455).

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::config::broker_key;
use trialog_metadata::{Partition, Resource};
use trialog_sim_base::text::plain;
use trialog_sim_model::describe;
use trialog_sim_model::moves::is_fully_cordoned;
use trialog_sim_model::traffic::Call;
use trialog_wire::ids::{ConnId, NodeId};
use trialog_wire::wire::{
    AlterConfigsRequest, AlterPartitionReassignmentsRequest, ApiKey, CreatePartitionsRequest,
    CreateTopicsRequest, ElectLeadersRequest, IncrementalAlterConfigsRequest, RegisterBrokerRecord,
    Request, Str, StreamsGroupHeartbeatRequest,
};

use super::metadata::{Metadata, is_same_set, is_subset, minus};
use super::{Checked, Context, PartitionId, defaults, ensure};

/// The election types of ElectLeaders.
pub(super) const PREFERRED: i8 = 0;
pub(super) const UNCLEAN: i8 = 1;

/// The admin requests that a node has received and not responded to.
#[derive(Clone, Debug, Default)]
pub(super) struct AdminRequests(BTreeMap<(ConnId, i32), Call>);

impl AdminRequests {
    pub fn insert(&mut self, call: &Call) {
        let forwarded = call.forwarded();
        let request = forwarded.as_ref().unwrap_or(call);
        if matches!(
            request.api,
            ApiKey::CreateTopics
                | ApiKey::CreatePartitions
                | ApiKey::AlterPartitionReassignments
                | ApiKey::ElectLeaders
                | ApiKey::AlterConfigs
                | ApiKey::IncrementalAlterConfigs
        ) {
            self.0.insert(call.id(), request.clone());
        }
    }

    pub fn remove(&mut self, call: &Call) {
        self.0.remove(&call.id());
    }

    pub fn has_election(&self, election_type: i8, name: &Str, index: i32) -> bool {
        self.all::<ElectLeadersRequest>().any(|request| {
            request.election_type == election_type
                && request.topic_partitions.is_none_or(|topics| {
                    topics
                        .iter()
                        .any(|topic| topic.topic == *name && topic.partitions.contains(&index))
                })
        })
    }

    /// The requested targets of a partition. `None` cancels its reassignment.
    pub fn targets(&self, name: &Str, index: i32) -> Vec<Option<Vec<i32>>> {
        self.all::<AlterPartitionReassignmentsRequest>()
            .flat_map(|request| request.topics)
            .filter(|topic| topic.name == *name)
            .flat_map(|topic| topic.partitions)
            .filter(|partition| partition.partition_index == index)
            .map(|partition| partition.replicas)
            .collect()
    }

    /// Whether a request may change the properties of `resource`.
    pub fn may_configure(&self, resource: &Resource) -> bool {
        let is_named = |kind: i8, name: &Str| kind == resource.kind && *name == resource.name;
        self.all::<IncrementalAlterConfigsRequest>()
            .flat_map(|request| request.resources)
            .any(|altered| is_named(altered.resource_type, &altered.resource_name))
            || self
                .all::<AlterConfigsRequest>()
                .flat_map(|request| request.resources)
                .any(|altered| is_named(altered.resource_type, &altered.resource_name))
            || self
                .all::<CreateTopicsRequest>()
                .flat_map(|request| request.topics)
                .any(|topic| is_named(Resource::TOPIC, &topic.name))
    }

    /// Checks a new partition.
    pub fn check_placement(
        &self,
        cx: Context<'_>,
        metadata: &Metadata,
        (topic, index): PartitionId,
        new: &Partition,
    ) -> Checked {
        let (name, replicas) = (metadata.name(topic), &new.replicas);
        let active: Vec<i32> = replicas
            .iter()
            .copied()
            .filter(|id| metadata.is_active(*id))
            .collect();
        ensure!(
            new.isr == active && active.first() == Some(&new.leader.0),
            Assignment,
            "a new partition must start with its active replicas {} in sync and the first as leader ({})",
            plain(&active),
            describe::assignment(new)
        );
        if self.is_manual(&name, index, replicas) {
            return Ok(());
        }
        let factors = match metadata.partitions.get(&(topic, 0)) {
            Some(first) => vec![first.replicas.len()],
            None => self.replication_factors(cx, metadata, &name),
        };
        ensure!(
            factors.contains(&replicas.len()),
            Assignment,
            "the replicas are {replicas:?}, but the requested replication factor is {}",
            plain(&factors)
        );
        let open = (metadata.brokers.values()).filter(|broker| !is_fully_cordoned(broker));
        let stays =
            |broker: &&RegisterBrokerRecord| broker.fenced || !broker.in_controlled_shutdown;
        // A derived factor counts the brokers that are shutting down.
        let needs_all = defaults::derived_factor(cx, metadata) == Some(replicas.len())
            && open.clone().filter(stays).count() < replicas.len();
        let candidates = open.filter(|broker| needs_all || stays(broker));
        let chosen = candidates
            .clone()
            .filter(|broker| replicas.contains(&broker.broker_id));
        ensure!(
            chosen.clone().count() == replicas.len() && replicas[0] == new.leader.0,
            Assignment,
            "the replicas {replicas:?} begin with a fenced broker, or include one that is unknown or shutting down"
        );
        let available = candidates
            .map(|broker| &broker.rack)
            .collect::<BTreeSet<_>>()
            .len();
        let used = chosen
            .map(|broker| &broker.rack)
            .collect::<BTreeSet<_>>()
            .len();
        ensure!(
            used == available.min(replicas.len()),
            Assignment,
            "the replicas {replicas:?} use {used} of {available} racks"
        );
        Ok(())
    }

    fn all<R: Request>(&self) -> impl Iterator<Item = R> {
        self.0.values().filter_map(Call::decode)
    }

    fn is_manual(&self, name: &Str, index: i32, replicas: &[i32]) -> bool {
        let created = self
            .all::<CreateTopicsRequest>()
            .flat_map(|request| request.topics)
            .filter(|topic| topic.name == *name);
        let grown = self
            .all::<CreatePartitionsRequest>()
            .flat_map(|request| request.topics)
            .filter(|topic| topic.name == *name);
        created
            .flat_map(|topic| topic.assignments)
            .any(|given| given.partition_index == index && given.broker_ids == replicas)
            || grown
                .filter_map(|topic| topic.assignments)
                .flatten()
                .any(|given| given.broker_ids == replicas)
    }

    fn replication_factors(&self, cx: Context<'_>, metadata: &Metadata, name: &Str) -> Vec<usize> {
        let configured = |property| usize::try_from(cx.machine.property(property)).unwrap_or(0);
        if let Some(key) = defaults::internal_factor(name) {
            // If each voter is a broker, nothing suggests that more brokers will follow.
            let (brokers, voters) = (&cx.node.image().brokers, cx.node.quorum().voters().ids());
            let is_complete = voters.iter().all(|id| brokers.contains_key(&id.0));
            let is_derived = is_complete && !cx.machine.properties().contains_key(key.name);
            let derived = (voters.len()..=brokers.len().min(3)).filter(|_| is_derived);
            return Vec::from_iter(derived.chain([configured(key)]));
        }
        let default = defaults::derived_factor(cx, metadata)
            .unwrap_or_else(|| configured(broker_key::DEFAULT_REPLICATION_FACTOR));
        let topics = self
            .all::<CreateTopicsRequest>()
            .flat_map(|request| request.topics)
            .filter(|topic| topic.name == *name);
        let requested: Vec<usize> = topics
            .map(|topic| usize::try_from(topic.replication_factor).unwrap_or(default))
            .collect();
        // Metadata requests and the heartbeats of streams groups create topics too.
        if requested.is_empty() {
            let internal = cx.internal_topics.iter().filter(|(topic, _)| topic == name);
            Vec::from_iter(
                internal
                    .map(|(_, factor)| *factor as usize)
                    .chain([default]),
            )
        } else {
            requested
        }
    }
}

/// Adds the internal topics of a heartbeat's topology to `known`. Any later coordinator of the group may create them.
pub(super) fn add_internal_topics(known: &mut Vec<(Str, i16)>, call: &Call) {
    let topology = call
        .decode::<StreamsGroupHeartbeatRequest>()
        .and_then(|request| request.topology);
    for part in topology
        .into_iter()
        .flat_map(|topology| topology.subtopologies)
    {
        let topics = part
            .repartition_source_topics
            .into_iter()
            .chain(part.state_changelog_topics);
        known.extend(topics.map(|topic| (topic.name, topic.replication_factor)));
        known.sort();
        known.dedup();
    }
}

/// Checks how a record changes the replicas of a partition. `requested` is from
/// [`AdminRequests::targets`], or is the target of self-healing.
pub(super) fn check_reassignment(
    before: &Partition,
    after: &Partition,
    requested: &[Option<Vec<i32>>],
) -> Checked {
    let (original, goal) = (original_replicas(before), target_replicas(after));
    // Kafka's `PartitionChangeBuilder.build` also tries to complete before it elects, so a leader from outside the ISR does not count yet.
    if is_reassigning(after) && before.isr.contains(&after.leader.0) {
        ensure!(
            !can_complete(&original_replicas(after), &goal, &after.isr),
            Assignment,
            "the reassignment did not complete although its target is in sync"
        );
    }
    if before.replicas == after.replicas
        && original == original_replicas(after)
        && goal == target_replicas(before)
    {
        return Ok(());
    }
    let stayed = after.isr.iter().filter(|id| before.isr.contains(id));
    let relocated =
        stayed.filter(|id| before.directory(NodeId(**id)) != after.directory(NodeId(**id)));
    // Any record completes a reassignment that is overdue, also one broker's AssignReplicasToDirs. Kafka's
    // `ReplicationControlManager.handleAssignReplicasToDirs` calls `PartitionChangeBuilder.build` too.
    let is_overdue =
        is_reassigning(before) && can_complete(&original, &target_replicas(before), &before.isr);
    let relocated = Vec::from_iter(relocated);
    ensure!(
        relocated.len() <= usize::from(is_overdue),
        Assignment,
        "the reassignment changed the log directories of the brokers {}",
        plain(&relocated)
    );
    if requested.contains(&None) && !is_reassigning(after) && after.replicas == original {
        return Ok(());
    }
    ensure!(
        goal == target_replicas(before) || requested.iter().flatten().any(|target| *target == goal),
        Assignment,
        "no operator requested the replicas {}",
        plain(&goal)
    );
    if is_reassigning(after) {
        ensure!(
            is_subset(&original, &original_replicas(after))
                && is_subset(&original_replicas(after), &before.replicas),
            Assignment,
            "the reassignment lost track of the original replicas {}",
            plain(&original)
        );
        // Only a new target turns an added replica into an original one, to keep the sole copy of committed records.
        ensure!(
            !requested.is_empty() || is_same_set(&original, &original_replicas(after)),
            Assignment,
            "the reassignment stopped waiting for a new replica"
        );
    } else {
        ensure!(
            is_same_set(&original, &goal) || can_complete(&original, &goal, &after.isr),
            Assignment,
            "the reassignment completed before its target was in sync"
        );
    }
    Ok(())
}

/// Every new replica must be in sync. If the replication factor drops, so must every remaining one.
fn can_complete(original: &[i32], target: &[i32], isr: &[i32]) -> bool {
    let lagging = minus(target, isr);
    lagging.is_empty()
        || (lagging.len() < target.len()
            && target.len() >= original.len()
            && is_subset(&lagging, original))
}

pub(super) fn is_reassigning(state: &Partition) -> bool {
    !(state.adding_replicas.is_empty() && state.removing_replicas.is_empty())
}

pub(super) fn original_replicas(state: &Partition) -> Vec<i32> {
    minus(&state.replicas, &state.adding_replicas)
}

pub(super) fn target_replicas(state: &Partition) -> Vec<i32> {
    minus(&state.replicas, &state.removing_replicas)
}
