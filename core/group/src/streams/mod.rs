//! Streams groups: the coordinator derives the tasks of a Kafka Streams application from its topology, and assigns them. KIP-1071.
//!
//! Epochs and reconciliation are those of [`crate::epochs`]. A member is a thread, and the members with one process id share a state
//! directory. So a task is active on one member of the group, and has one role in each process.

mod admission;
mod assignor;
mod commits;
mod departure;
mod describe;
mod endpoints;
mod heartbeat;
mod layout;
mod membership;
mod rebalance;
mod records;
mod settings;
mod status;
mod task;
mod topology;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use trialog_base::event::EvictionReason;
use trialog_base::time::Instant;
use trialog_machine::Timers;
use trialog_wire::create_topics_request::CreatableTopic;
use trialog_wire::{
    Str, StreamsGroupHeartbeatResponse, StreamsGroupMetadataValue,
    StreamsGroupTargetAssignmentMetadataValue,
};

pub(crate) use records::is_streams_key;
pub use settings::{ASSIGNOR, unknown_assignors};
pub use status::StatusCode;

use crate::epochs::{Roster, Topics};
use crate::{CoordinatorContext, Group, Groups};
use layout::Layout;
use membership::Member;
use task::Task;
use topology::Topology;

/// The target assignment of one member.
type Target = BTreeSet<Task>;

/// The coordinator's result for a StreamsGroupHeartbeat.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeartbeatResult {
    /// The response for the client.
    pub response: StreamsGroupHeartbeatResponse,
    /// The internal topics that the node must create, with the client's rights.
    pub missing_topics: Vec<CreatableTopic>,
}

/// A deadline for a member, which is evicted if it expires.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Timer {
    group: Str,
    member: Str,
    timeout: EvictionReason,
}

impl Timer {
    pub(crate) fn group(&self) -> &Str {
        &self.group
    }
}

/// One streams group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StreamsGroup {
    /// The group epoch, and the topics and settings that it was started for.
    metadata: StreamsGroupMetadataValue,
    /// The epoch and time of `targets`.
    assignment: StreamsGroupTargetAssignmentMetadataValue,
    /// The first member's. It never changes.
    topology: Option<Box<Topology>>,
    members: BTreeMap<Str, Member>,
    /// The target assignment, by member id.
    targets: BTreeMap<Str, Target>,

    /// The source and internal topics. Derived from `topology`.
    topics: Topics,
    /// The member id of each `group.instance.id`. Derived from `members`.
    static_members: BTreeMap<Str, Str>,
    /// Each task with each member that it is assigned to, or is pending revocation from. Derived from `members`.
    owners: BTreeSet<(Task, Str)>,

    // The remaining fields are never stored.
    /// `None` after a load or a change of `topics`, until the next heartbeat.
    layout: Option<Box<Layout>>,
    /// The end of the initial rebalance delay.
    assign_after: Option<Instant>,
    /// Changes whenever an endpoint or its partitions do. It means nothing to another coordinator.
    endpoint_epoch: i32,
    /// The member that has requested a shutdown of the application. `None` once all members have left.
    shutdown_requester: Option<Str>,
}

impl StreamsGroup {
    fn new() -> StreamsGroup {
        let mut group = StreamsGroup::default();
        // Member epoch 0 means that a member is joining.
        (group.metadata.epoch, group.assignment.assignment_epoch) = (1, 1);
        group
    }

    pub(crate) fn member_count(&self) -> usize {
        self.members.len()
    }

    pub(crate) fn assigned_at(&self) -> i64 {
        self.assignment.assignment_timestamp
    }

    /// The source and repartition topics.
    pub(crate) fn input_topics(&self) -> impl Iterator<Item = &Str> {
        let subtopologies = self.topology.iter().flat_map(|all| all.subtopologies());
        subtopologies.flat_map(topology::inputs)
    }

    /// `Empty`, `NotReady`, `Assigning`, `Reconciling` or `Stable`.
    pub(crate) fn state(&self) -> &'static str {
        let topology_epoch = self.topology.as_ref().map(|topology| topology.epoch());
        if !self.members.is_empty()
            && topology_epoch != Some(self.metadata.validated_topology_epoch)
        {
            return "NotReady";
        }
        self.roster().state()
    }

    pub(crate) fn roster(&self) -> Roster<'_, Member> {
        Roster {
            members: &self.members,
            static_members: &self.static_members,
            epoch: self.metadata.epoch,
            assignment_epoch: self.assignment.assignment_epoch,
        }
    }

    /// Makes the next heartbeat check the topics again, if the topology has any of the `changed` ones.
    pub(crate) fn on_topics(&mut self, changed: &BTreeSet<&Str>) {
        if self.topics.forget_hashes(changed) {
            self.layout = None;
            self.invalidate_endpoints();
        }
    }

    /// Panics if an invariant is violated.
    pub(crate) fn check(&self, name: &Str) {
        let require = |holds: bool, what: &str| {
            let (epoch, members) = (self.roster().epoch, self.members.len());
            assert!(
                holds,
                "group {name}, with {members} members in epoch {epoch}: {what}"
            );
        };
        self.roster().check(self.targets.keys(), require);
        let owners = self.members.iter().flat_map(|(id, member)| {
            member
                .current
                .owned()
                .map(|task| (task.clone(), id.clone()))
        });
        require(
            self.owners == owners.collect(),
            "the index of task owners is stale",
        );
    }
}

/// A streams group, borrowed together with the timers and the coordinator context for one call.
pub(crate) struct StreamsContext<'a, 't> {
    /// The stored copy of the group id, which keeps no request frame in memory.
    name: &'a Str,
    group: &'a mut StreamsGroup,
    timers: &'a mut Timers<crate::Timer>,
    ctx: &'a mut CoordinatorContext<'t>,
}

impl Groups {
    /// Borrows a streams group that the caller has found or created.
    pub(crate) fn streams<'a, 't>(
        &'a mut self,
        ctx: &'a mut CoordinatorContext<'t>,
        name: &str,
    ) -> StreamsContext<'a, 't> {
        let only = (Bound::Included(name), Bound::Included(name));
        let Some((name, Group::Streams(group))) = self.groups.range_mut::<str, _>(only).next()
        else {
            panic!("{name} is not a streams group");
        };
        StreamsContext {
            name,
            group,
            timers: &mut self.timers,
            ctx,
        }
    }

    fn streams_group(&self, name: &str) -> Option<&StreamsGroup> {
        let Group::Streams(group) = self.groups.get(name)? else {
            return None;
        };
        Some(group)
    }
}

#[cfg(test)]
mod tests;
