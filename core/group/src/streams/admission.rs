//! Validation of StreamsGroupHeartbeat. Every check runs before the first record is written.

use trialog_base::collect::set_of;
use trialog_base::mutate;
use trialog_wire::{ErrorCode, GroupRecordValue, Str, StreamsGroupHeartbeatRequest};

use super::{StreamsGroup, Task, Topology, records};
use crate::epochs::{CommonFields, JOIN, Rejection, STATIC_LEAVE, Unit, reject};
use crate::instrumentation::Mutant;
use crate::{CoordinatorContext, Group, Groups, record_bytes_max};

/// The lowest limit on [`member_bytes`].
const MEMBER_BYTES_MIN: usize = 1024;

/// Validates the parts of a request that do not depend on the group's state. Returns the topology of a joining member.
pub(super) fn check(
    ctx: &CoordinatorContext,
    request: &StreamsGroupHeartbeatRequest,
) -> Result<Option<Topology>, Rejection> {
    let fields = CommonFields {
        group: &request.group_id,
        member: Some(&request.member_id),
        instance: request.instance_id.as_ref(),
        rack: request.rack_id.as_ref(),
        epoch: request.member_epoch,
        rebalance_timeout_ms: request.rebalance_timeout_ms,
    };
    fields.check()?;
    let joins = request.member_epoch == JOIN;
    let lengths = [
        &request.active_tasks,
        &request.standby_tasks,
        &request.warmup_tasks,
    ]
    .map(|list| list.as_ref().map(Vec::len));
    require(
        !joins || lengths == [Some(0); 3],
        "The lists of tasks must be empty when joining.",
    )?;
    require(
        lengths == [None; 3] || !lengths.contains(&None),
        "A heartbeat has all three lists of tasks, or none.",
    )?;
    require(
        joins == request.topology.is_some(),
        "A heartbeat has a topology exactly when the member joins.",
    )?;
    // A heartbeat writes one batch: a topology, or a member twice, which can have the fields of several heartbeats.
    let bytes_max = record_bytes_max(ctx) / 2;
    require(
        member_bytes(request) <= (bytes_max / 8).max(MEMBER_BYTES_MIN),
        "The member's ids, endpoint and client tags are too long.",
    )?;
    let Some(topology) = request.topology.as_ref().map(Topology::of_request) else {
        return Ok(None);
    };
    let record = GroupRecordValue::from(topology.value().clone()).encode(records::VERSION);
    require(
        record.is_ok_and(|record| record.len() <= bytes_max),
        "The topology exceeds half of max.message.bytes of __consumer_offsets.",
    )?;
    let has_patterns = topology
        .subtopologies()
        .any(|subtopology| !subtopology.source_topic_regex.is_empty());
    require(
        !has_patterns,
        "Streams groups do not support patterns for source topics.",
    )?;
    topology
        .validate()
        .map_err(|why| reject(ErrorCode::STREAMS_INVALID_TOPOLOGY, why))?;
    Ok(Some(topology))
}

/// The stored size of a heartbeat's texts. The group id and the member id count four times, because many keys repeat them.
fn member_bytes(request: &StreamsGroupHeartbeatRequest) -> usize {
    let tags = request
        .client_tags
        .iter()
        .flatten()
        .flat_map(|tag| [&tag.key, &tag.value]);
    let texts = [&request.instance_id, &request.rack_id, &request.process_id]
        .into_iter()
        .flatten()
        .chain(request.user_endpoint.iter().map(|endpoint| &endpoint.host))
        .chain([&request.group_id, &request.member_id].repeat(4));
    texts.chain(tags).map(|text| text.len() + 4).sum()
}

fn check_task_offsets(request: &StreamsGroupHeartbeatRequest) -> Result<(), Rejection> {
    for offsets in request.task_offsets.iter().chain(&request.task_end_offsets) {
        let tasks = offsets
            .iter()
            .map(|task| (&task.subtopology_id, task.partition));
        require(
            set_of(tasks).len() == offsets.len(),
            "The member reports two offsets for one task.",
        )?;
    }
    Ok(())
}

fn require(condition: bool, message: &str) -> Result<(), Rejection> {
    condition
        .then_some(())
        .ok_or_else(|| reject(ErrorCode::INVALID_REQUEST, message))
}

impl Groups {
    pub(super) fn existing_streams_group(&self, name: &Str) -> Result<&StreamsGroup, Rejection> {
        self.streams_group(name).ok_or_else(|| {
            let message = match self.groups.contains_key(name) {
                true => format!("Group {name} is not a streams group."),
                false => format!("Group {name} not found."),
            };
            reject(ErrorCode::GROUP_ID_NOT_FOUND, message)
        })
    }

    /// Validates a join or a regular heartbeat against its group. Returns the id of the static member that this one replaces, if any.
    pub(super) fn admit_streams_member(
        &self,
        ctx: &mut CoordinatorContext,
        request: &StreamsGroupHeartbeatRequest,
        topology: Option<&Topology>,
        owned: Option<&[Task]>,
    ) -> Result<Option<Str>, Rejection> {
        let (name, id, instance) = (
            &request.group_id,
            &request.member_id,
            request.instance_id.as_ref(),
        );
        let is_free = self
            .groups
            .get(name)
            .is_none_or(|group| matches!(group, Group::Classic(group) if group.is_empty()));
        if is_free && request.member_epoch == JOIN {
            check_task_offsets(request)?;
            return self.admit_group(ctx, name).map(|()| None);
        }
        let group = self.existing_streams_group(name)?;
        let roster = group.roster();
        if request.member_epoch == JOIN {
            roster.check_size(id, instance, ctx.config.group_streams_max_size())?;
        }
        // A static member joins again under its id after a lost response, or when it was fenced.
        let rejoins = request.member_epoch == JOIN
            && roster
                .member(id, instance)
                .is_ok_and(|member| member.current.epoch != STATIC_LEAVE);
        let replaced = roster.check_member(
            id,
            instance.filter(|_| !rejoins),
            request.member_epoch,
            owned,
        )?;
        if let Some((stored, sent)) = group.topology.as_ref().zip(topology) {
            let is_accepted = sent.epoch() < stored.epoch()
                || sent.epoch() == stored.epoch() && sent.by_id() == stored.by_id();
            mutate!(ctx.mutants, Mutant::AcceptOtherTopology if sent.epoch() == stored.epoch()
                => let is_accepted = true);
            require(
                is_accepted,
                "The group has another topology, which cannot be updated. To keep its offsets, stop the application and run it once with group.protocol=classic. A new application.id or a deletion of the group loses them.",
            )?;
        }
        group.check_owned(id, owned.unwrap_or_default())?;
        check_task_offsets(request)?;
        Ok(replaced)
    }
}

impl StreamsGroup {
    /// A member may own a task that has just ceased to exist, but no other unknown one.
    fn check_owned(&self, id: &Str, owned: &[Task]) -> Result<(), Rejection> {
        let Some(layout) = self
            .layout
            .as_ref()
            .filter(|layout| layout.problem.is_none())
        else {
            return Ok(());
        };
        let is_owner = |task: Task| self.owners.contains(&(task, id.clone()));
        let is_known = |task: &Task| {
            layout.task(&task.id.0, task.id.1).is_some()
                || task.other_roles().chain([task.clone()]).any(is_owner)
        };
        require(
            owned.iter().all(is_known),
            "The member reports a task that the topology does not have.",
        )
    }
}
