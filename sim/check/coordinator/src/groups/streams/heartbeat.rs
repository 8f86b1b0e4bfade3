//! The model's StreamsGroupHeartbeat: who may join or continue, and what the response must contain.

use trialog_base::config::broker_key;
use trialog_group::Response;
use trialog_group::streams::StatusCode;
use trialog_metadata::Image;
use trialog_wire::wire::streams_group_heartbeat_request::Topology;
use trialog_wire::wire::{ErrorCode, Str, StreamsGroupHeartbeatRequest};

use super::messages::{Endpoints, Reply, Tasks, described_tasks, reported_tasks};
use super::topology::{self, Needs};
use super::{Member, STATIC_LEAVE_EPOCH, Streams};
use crate::groups::context::{Context, require};
use crate::groups::group::{Group, Kind};

impl Group {
    pub(in crate::groups) fn streams_heartbeat(
        &mut self,
        cx: &mut Context,
        request: &StreamsGroupHeartbeatRequest,
    ) -> Result<Reply, ErrorCode> {
        require(
            (request.member_epoch == 0) == request.topology.is_some(),
            ErrorCode::INVALID_REQUEST,
        )?;
        if let Some(topology) = &request.topology {
            require(
                topology::is_valid(topology),
                ErrorCode::STREAMS_INVALID_TOPOLOGY,
            )?;
            if self.is_empty() && matches!(self.kind, Kind::Absent | Kind::Classic(_)) {
                require(!cx.is_at_limit, ErrorCode::POLICY_VIOLATION)?;
                self.kind = Kind::Streams(Streams {
                    topology: Box::new(topology.clone()),
                    epoch: 1,
                    assignment_epoch: 1,
                    ..Streams::default()
                });
            }
        }
        match &mut self.kind {
            Kind::Streams(group) => group.heartbeat(cx, request),
            _ => Err(ErrorCode::GROUP_ID_NOT_FOUND),
        }
    }
}

impl Streams {
    fn heartbeat(
        &mut self,
        cx: &mut Context,
        request: &StreamsGroupHeartbeatRequest,
    ) -> Result<Reply, ErrorCode> {
        let (id, epoch, reported) = (
            &request.member_id,
            request.member_epoch,
            reported_tasks(request),
        );
        match &request.topology {
            Some(topology) => self.join(cx, request, topology)?,
            None => self.identify(request, reported.as_ref())?,
        }
        self.check_reported(cx, id, reported.as_ref())?;
        self.is_shutting_down |= request.shutdown_application;
        if epoch < 0 {
            self.leave(cx, id, epoch);
            return Ok(Reply {
                epoch,
                ..Reply::default()
            });
        }
        let needs = topology::needs(&self.topology, cx.image);
        self.is_ready = needs.problem.is_none();
        let before = self.members[id].assigned.clone();
        if let Err(why) = self.adopt(cx, id, reported.as_ref(), &needs) {
            cx.invalid_choice = Some(why);
            // Report that violation, not its effect on the response.
            return Ok(actual_reply(cx));
        }
        let assigned = &self.members[id].assigned;
        let has_tasks = epoch == 0
            || before != *assigned
            || reported.is_some_and(|reported| reported != *assigned);
        Ok(self.reply(cx, request, has_tasks, needs))
    }

    /// A coordinator that has seen a source topic shrink rejects a report of a task that no longer
    /// exists, as `GroupMetadataManager.throwIfRequestContainsInvalidTasks` does.
    fn check_reported(
        &self,
        cx: &Context,
        id: &Str,
        reported: Option<&Tasks>,
    ) -> Result<(), ErrorCode> {
        let Some((_, Response::StreamsGroupHeartbeat(result))) = cx.decision.responses.last()
        else {
            return Ok(());
        };
        if result.response.error_code != ErrorCode::INVALID_REQUEST {
            return Ok(());
        }
        let tasks = topology::needs(&self.topology, cx.image).tasks;
        let owned = &self.members[id].owned;
        let mut reported = reported.into_iter().flatten();
        let is_known =
            reported.all(|task| tasks.contains_key(&task.id) || owned.contains_key(task));
        require(is_known, ErrorCode::INVALID_REQUEST)
    }

    fn holder_of(&self, instance: Option<&Str>) -> Option<(&Str, &Member)> {
        self.members
            .iter()
            .find(|(_, member)| instance.is_some() && member.instance.as_ref() == instance)
    }

    fn identify(
        &self,
        request: &StreamsGroupHeartbeatRequest,
        reported: Option<&Tasks>,
    ) -> Result<(), ErrorCode> {
        let found = match &request.instance_id {
            Some(instance) => self.holder_of(Some(instance)),
            None => self.members.get_key_value(&request.member_id),
        };
        let (id, member) = found.ok_or(ErrorCode::UNKNOWN_MEMBER_ID)?;
        require(*id == request.member_id, ErrorCode::FENCED_INSTANCE_ID)?;
        let epoch = request.member_epoch;
        let has_lost_response = epoch == member.previous_epoch
            && epoch < member.epoch
            && reported
                .is_some_and(|tasks| tasks.iter().all(|task| task.continues_in(&member.assigned)));
        require(
            epoch < 0 || epoch == member.epoch || has_lost_response,
            ErrorCode::FENCED_MEMBER_EPOCH,
        )
    }

    fn join(
        &mut self,
        cx: &Context,
        request: &StreamsGroupHeartbeatRequest,
        topology: &Topology,
    ) -> Result<(), ErrorCode> {
        let holder = self.holder_of(request.instance_id.as_ref());
        let former_id = holder.map_or(&request.member_id, |(id, _)| id).clone();
        let fits = self.members.contains_key(&former_id)
            || self.members.len() < cx.limit(broker_key::GROUP_STREAMS_MAX_SIZE);
        require(fits, ErrorCode::GROUP_MAX_SIZE_REACHED)?;
        require(
            holder.is_none_or(|(id, member)| {
                *id == request.member_id || member.epoch == STATIC_LEAVE_EPOCH
            }),
            ErrorCode::UNRELEASED_INSTANCE_ID,
        )?;
        require(
            topology.epoch < self.topology.epoch || *topology == *self.topology,
            ErrorCode::INVALID_REQUEST,
        )?;
        if self.is_empty() && self.initial_delay_end <= Some(cx.now.mono) {
            self.initial_delay_end =
                Some(cx.after(cx.setting(broker_key::GROUP_STREAMS_INITIAL_REBALANCE_DELAY_MS)));
        }
        let former = self.members.remove(&former_id).unwrap_or_default();
        let member = Member {
            instance: request.instance_id.clone(),
            process: request.process_id.clone().unwrap_or_default(),
            endpoint: request
                .user_endpoint
                .as_ref()
                .map(|endpoint| (endpoint.host.clone(), endpoint.port)),
            topology_epoch: topology.epoch,
            rebalance_timeout_ms: request.rebalance_timeout_ms,
            epoch: former.epoch.max(0),
            sent_endpoints: None,
            ..former
        };
        self.members.insert(request.member_id.clone(), member);
        Ok(())
    }

    /// Validates and takes the coordinator's choices. If it has rejected the member, the responses differ.
    fn adopt(
        &mut self,
        cx: &Context,
        id: &Str,
        reported: Option<&Tasks>,
        needs: &Needs,
    ) -> Result<(), String> {
        topology::check_created_topics(&self.topology, cx.image)?;
        if let Some(Response::StreamsGroupDescribe(decided)) = cx.description()
            && let Some(member) = decided
                .members
                .iter()
                .find(|member| member.member_id == *id)
        {
            self.adopt_targets(cx, decided, &needs.tasks)?;
            self.adopt_assignment(cx, id, reported, described_tasks(&member.assignment))?;
        }
        Ok(())
    }

    fn reply(
        &mut self,
        cx: &Context,
        request: &StreamsGroupHeartbeatRequest,
        has_tasks: bool,
        needs: Needs,
    ) -> Reply {
        let (actual, endpoints) = (actual_reply(cx), self.endpoints(cx.image));
        let member = self
            .members
            .get_mut(&request.member_id)
            .expect("an admitted member");
        member.renew_session(cx);
        // The coordinator may leave the endpoints out only if it knows that the member has them.
        let sent = member
            .sent_endpoints
            .replace((actual.endpoint_epoch, endpoints.clone()));
        let has_endpoints = sent.is_some_and(|(epoch, sent)| {
            epoch == request.endpoint_information_epoch && sent == endpoints
        });
        let statuses = [
            (member.topology_epoch < self.topology.epoch).then_some(StatusCode::StaleTopology),
            (self.assignment_epoch < self.epoch).then_some(StatusCode::AssignmentDelayed),
            self.is_shutting_down
                .then_some(StatusCode::ShutdownApplication),
            needs.problem,
        ];
        Reply {
            epoch: member.epoch,
            interval_ms: cx.setting(broker_key::GROUP_STREAMS_HEARTBEAT_INTERVAL_MS),
            statuses: statuses
                .into_iter()
                .flatten()
                .map(|code| code as i8)
                .collect(),
            tasks: has_tasks.then(|| member.assigned.clone()),
            endpoint_epoch: actual.endpoint_epoch,
            endpoints: (!has_endpoints || actual.endpoints.is_some()).then_some(endpoints),
            missing_topics: needs.missing_topics,
        }
    }

    fn endpoints(&self, image: &Image) -> Endpoints {
        let mut endpoints = Endpoints::new();
        for member in self.members.values() {
            let Some(endpoint) = &member.endpoint else {
                continue;
            };
            let partitions = endpoints.entry(endpoint.clone()).or_default();
            for task in &member.assigned {
                let (id, index) = &task.id;
                let subtopology = self
                    .topology
                    .subtopologies
                    .iter()
                    .filter(|subtopology| subtopology.subtopology_id == *id);
                let topics = subtopology
                    .flat_map(topology::inputs)
                    .filter(|topic| topology::partitions(image, topic) > Some(*index));
                partitions.extend(topics.map(|topic| (topic.clone(), *index, task.is_active)));
            }
        }
        endpoints
    }
}

fn actual_reply(cx: &Context) -> Reply {
    match cx.decision.responses.last() {
        Some((_, Response::StreamsGroupHeartbeat(result))) => Reply::of(result),
        _ => Reply::default(),
    }
}
