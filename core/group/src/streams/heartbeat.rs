//! StreamsGroupHeartbeat: joins, session renewal, and the response.

use trialog_base::event::{EvictionReason, RebalanceReason};
use trialog_base::mutate;
use trialog_wire::streams_group_heartbeat_response::TaskIds;
use trialog_wire::streams_group_member_metadata_value::{Endpoint, KeyValue};
use trialog_wire::{
    ErrorCode, Str, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse,
    StreamsGroupMemberMetadataValue,
};

use super::records::Key;
use super::task::{from_lists, to_lists};
use super::{HeartbeatResult, StreamsContext, StreamsGroup, Task, Topology, admission, settings};
use crate::epochs::{JOIN, LEAVE, Rejection, STATIC_LEAVE, millis};
use crate::instrumentation::{Mark, Mutant};
use crate::{CoordinatorContext, Group, Groups, RequestContext, Response};

impl HeartbeatResult {
    /// The result of a heartbeat that fails.
    #[must_use]
    pub fn failure(error_code: ErrorCode, message: Option<String>) -> Response {
        let response = StreamsGroupHeartbeatResponse {
            error_code,
            error_message: message.map(Str::sentence),
            ..Default::default()
        };
        Response::StreamsGroupHeartbeat(HeartbeatResult::of(response))
    }

    pub(super) fn of(response: StreamsGroupHeartbeatResponse) -> Box<HeartbeatResult> {
        Box::new(HeartbeatResult {
            response,
            missing_topics: Vec::new(),
        })
    }
}

impl Groups {
    pub(crate) fn streams_group_heartbeat(
        &mut self,
        ctx: &mut CoordinatorContext,
        request_ctx: &RequestContext,
        request: &StreamsGroupHeartbeatRequest,
    ) {
        let result =
            admission::check(ctx, request).and_then(|topology| match request.member_epoch {
                LEAVE | STATIC_LEAVE => {
                    self.existing_streams_group(&request.group_id)?;
                    let mut group = self.streams(ctx, &request.group_id);
                    group.leave(request).map(HeartbeatResult::of)
                }
                _ => self.renew_streams_member(ctx, request_ctx, request, topology),
            });
        if let Err(rejection) = &result {
            let sender = (&request.member_id, request.member_epoch);
            self.report_rejected_heartbeat(ctx, &request.group_id, sender, rejection.error_code);
        }
        let response = match result {
            Ok(result) => Response::StreamsGroupHeartbeat(result),
            Err(rejection) => {
                HeartbeatResult::failure(rejection.error_code, Some(rejection.message))
            }
        };
        ctx.reply(request_ctx.waiter, response);
    }

    /// Handles a join, which has a `topology`, or a regular heartbeat.
    fn renew_streams_member(
        &mut self,
        ctx: &mut CoordinatorContext,
        request_ctx: &RequestContext,
        request: &StreamsGroupHeartbeatRequest,
        topology: Option<Topology>,
    ) -> Result<Box<HeartbeatResult>, Rejection> {
        let (name, id, joins) = (&request.group_id, &request.member_id, topology.is_some());
        let owned = owned_tasks(request);
        let replaced =
            self.admit_streams_member(ctx, request, topology.as_ref(), owned.as_deref())?;

        if let Some(topology) = topology {
            self.open_streams_group(ctx, name, &topology);
        }
        let mut group = self.streams(ctx, name);
        if let Some(replaced) = replaced {
            group.replace_member(&replaced, id);
        }
        Ok(group.heartbeat(request_ctx, request, joins, owned))
    }

    /// Creates the group if it does not exist. It replaces an empty classic group, and keeps that group's offsets.
    fn open_streams_group(
        &mut self,
        ctx: &mut CoordinatorContext,
        name: &Str,
        topology: &Topology,
    ) {
        if let Some(Group::Classic(_)) = self.groups.get(name) {
            ctx.mark(Mark::ClassicGroupBecameStreams);
            mutate!(ctx.mutants, Mutant::DropOffsetsOfClassicGroup if self.offsets.has_group(name)
                => self.offsets.delete_all(ctx, name));
            self.release_classic(ctx, name, ErrorCode::UNKNOWN_MEMBER_ID);
            self.delete_records(ctx, name);
        }
        if self.streams_group(name).is_none() {
            let group = Group::Streams(Box::new(StreamsGroup::new()));
            self.groups.insert(name.detached(), group);
        }
        self.streams(ctx, name).prepare_join(topology);
    }
}

impl StreamsContext<'_, '_> {
    /// Stores the first member's topology, and starts the initial delay of an empty group.
    fn prepare_join(&mut self, topology: &Topology) {
        if self.group.topology.is_none() {
            let value = topology.value().clone();
            mutate!(self.ctx.mutants, Mutant::NormalizeStoredTopology => let value = {
                let mut sorted = value.clone();
                for subtopology in &mut sorted.subtopologies {
                    for topic in &mut subtopology.state_changelog_topics {
                        topic.topic_configs.sort_by_key(|config| config.key.clone());
                    }
                }
                sorted
            });
            self.put(Key::Topology, value);
        }
        let group = &mut *self.group;
        if group.members.is_empty() && !group.is_in_initial_delay(self.ctx) {
            group.assign_after =
                Some(self.ctx.now.mono + millis(settings::INITIAL_DELAY.of(self.ctx, self.name)));
        }
    }

    /// Handles a join or a regular heartbeat that has passed its validation.
    fn heartbeat(
        &mut self,
        request_ctx: &RequestContext,
        request: &StreamsGroupHeartbeatRequest,
        joins: bool,
        owned: Option<Vec<Task>>,
    ) -> Box<HeartbeatResult> {
        let id = &request.member_id;
        let change = self.update_member(request_ctx, request);
        self.bump_epoch_if_due(change.map(|reason| (reason, id)));
        self.group.note_reports(request);
        self.assign_tasks_if_due();
        let is_reassigned = self.reconcile_tasks(id, joins, owned.as_deref());
        self.start_timer(id, EvictionReason::SessionTimeout);

        let group = &mut *self.group;
        // Unlike Kafka, repeat the tasks for a member that reports others: it may have lost the
        // response that had them.
        let differs =
            |owned: Vec<Task>| !owned.iter().eq(group.members[id].current.assigned.keys());
        let has_tasks = joins || is_reassigned || owned.is_some_and(differs);
        mutate!(self.ctx.mutants, Mutant::OmitRepeatedTasks
            => let has_tasks = joins || is_reassigned);
        group.result(self.ctx, request_ctx.version, request, has_tasks)
    }

    /// Writes the member's metadata if it is new or has changed. Returns why that needs a new group epoch, if it does.
    fn update_member(
        &mut self,
        request_ctx: &RequestContext,
        request: &StreamsGroupHeartbeatRequest,
    ) -> Option<RebalanceReason> {
        let id = &request.member_id;
        let before = self.group.members.get(id).map(|member| &member.metadata);
        let after = updated(before.cloned().unwrap_or_default(), request_ctx, request);
        let reason = match before {
            None => Some(RebalanceReason::MemberJoined),
            Some(before) if *before == after => return None,
            // A static member restarts without a rebalance, even on another host.
            Some(before)
                if request.instance_id.is_some() && placement(before) == placement(&after) =>
            {
                None
            }
            Some(_) => Some(RebalanceReason::SubscriptionChanged),
        };
        self.put(Key::Member(id), after);
        reason
    }
}

impl StreamsGroup {
    /// Keeps the parts of a heartbeat that are never stored. Offsets of unknown tasks are dropped, which bounds them.
    pub(super) fn note_reports(&mut self, request: &StreamsGroupHeartbeatRequest) {
        if request.shutdown_application {
            self.shutdown_requester
                .get_or_insert_with(|| request.member_id.detached());
        }
        let (Some(member), Some(layout)) = (self.members.get_mut(&request.member_id), &self.layout)
        else {
            return;
        };
        for (kept, reported) in [
            (&mut member.offsets, &request.task_offsets),
            (&mut member.end_offsets, &request.task_end_offsets),
        ] {
            if let Some(reported) = reported {
                *kept = reported
                    .iter()
                    .filter_map(|task| {
                        Some((
                            layout.task(&task.subtopology_id, task.partition)?,
                            task.offset,
                        ))
                    })
                    .collect();
            }
        }
    }

    fn result(
        &mut self,
        ctx: &mut CoordinatorContext,
        version: i16,
        request: &StreamsGroupHeartbeatRequest,
        has_tasks: bool,
    ) -> Box<HeartbeatResult> {
        let partitions_by_user_endpoint = self.endpoints_for(ctx, request);
        let (name, member) = (&request.group_id, &self.members[&request.member_id]);
        let mut response = StreamsGroupHeartbeatResponse {
            member_id: request.member_id.clone(),
            member_epoch: member.current.epoch,
            heartbeat_interval_ms: settings::HEARTBEAT_INTERVAL.int32_of(ctx, name),
            task_offset_interval_ms: settings::TASK_OFFSET_INTERVAL.int32_of(ctx, name),
            acceptable_recovery_lag: settings::RECOVERY_LAG.of(ctx, name),
            status: Some(self.statuses(ctx, name, member, version)),
            endpoint_information_epoch: self.endpoint_epoch,
            partitions_by_user_endpoint,
            ..Default::default()
        };
        if has_tasks {
            let lists = to_lists(
                member.current.assigned.keys(),
                |subtopology_id, partitions| TaskIds {
                    subtopology_id,
                    partitions,
                    ..Default::default()
                },
            );
            [
                response.active_tasks,
                response.standby_tasks,
                response.warmup_tasks,
            ] = lists.map(Some);
        }
        let missing_topics = self
            .layout
            .as_ref()
            .map(|layout| layout.missing_topics.clone())
            .unwrap_or_default();
        Box::new(HeartbeatResult {
            response,
            missing_topics,
        })
    }
}

/// The tasks that the member reports, sorted; `None` if they have not changed.
fn owned_tasks(request: &StreamsGroupHeartbeatRequest) -> Option<Vec<Task>> {
    let lists = [
        request.active_tasks.as_deref()?,
        request.standby_tasks.as_deref()?,
        request.warmup_tasks.as_deref()?,
    ];
    Some(from_lists(lists, |tasks| {
        (&tasks.subtopology_id, &tasks.partitions)
    }))
}

/// The fields that an assignor may depend on.
fn placement(member: &StreamsGroupMemberMetadataValue) -> impl PartialEq {
    (
        member.topology_epoch,
        &member.process_id,
        &member.rack_id,
        &member.client_tags,
    )
}

/// Applies a heartbeat to a member's metadata. Omitted fields keep their values.
fn updated(
    mut member: StreamsGroupMemberMetadataValue,
    request_ctx: &RequestContext,
    request: &StreamsGroupHeartbeatRequest,
) -> StreamsGroupMemberMetadataValue {
    // The schema's default for these two is the empty string, which no request may have.
    let merged = |sent: &Option<Str>, stored: Option<Str>| {
        sent.clone().or(stored).filter(|id| !id.is_empty())
    };
    member.instance_id = merged(&request.instance_id, member.instance_id);
    member.rack_id = merged(&request.rack_id, member.rack_id);
    member.process_id = request.process_id.clone().unwrap_or(member.process_id);
    member.client_id = request_ctx.client_id.clone();
    member.client_host = request_ctx.client_host.clone();
    if request.rebalance_timeout_ms != -1 {
        member.rebalance_timeout_ms = request.rebalance_timeout_ms;
    }
    if let Some(topology) = &request.topology {
        member.topology_epoch = topology.epoch;
    }
    if request.member_epoch == JOIN || request.user_endpoint.is_some() {
        member.user_endpoint = request.user_endpoint.as_ref().map(|endpoint| Endpoint {
            host: endpoint.host.clone(),
            port: endpoint.port,
            ..Default::default()
        });
    }
    if let Some(tags) = &request.client_tags {
        member.client_tags = tags
            .iter()
            .map(|tag| KeyValue {
                key: tag.key.clone(),
                value: tag.value.clone(),
                ..Default::default()
            })
            .collect();
        // Kafka cannot load a record that has a key twice.
        member.client_tags.sort_by(|a, b| a.key.cmp(&b.key));
        member.client_tags.dedup_by(|a, b| a.key == b.key);
    }
    member
}
