//! ConsumerGroupHeartbeat: joins, session renewal, reconciliation and leaves.

use std::borrow::Cow;
use std::sync::Arc;

use trialog_base::mutate;
use trialog_wire::consumer_group_heartbeat_request::TopicPartitions as OwnedPartitions;
use trialog_wire::consumer_group_heartbeat_response::{Assignment, TopicPartitions};
use trialog_wire::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, Str};

use super::admission::check;
use super::member::{CurrentAssignment, Subscription};
use super::{ConsumerContext, RequestContext, TopicPartition, settings};
use crate::epochs::{JOIN, LEAVE, Rejection, STATIC_LEAVE, grouped};
use crate::instrumentation::Mutant;
use crate::{CoordinatorContext, Groups, Response};

impl Groups {
    pub(crate) fn consumer_group_heartbeat(
        &mut self,
        ctx: &mut CoordinatorContext,
        request_ctx: RequestContext,
        request: ConsumerGroupHeartbeatRequest,
    ) {
        let result =
            check(ctx, request_ctx.version, &request).and_then(|()| match request.member_epoch {
                LEAVE | STATIC_LEAVE => self.leave(ctx, &request),
                _ => self.join_or_heartbeat(ctx, &request_ctx, &request),
            });
        if let Err(rejection) = &result {
            let sender = (&request.member_id, request.member_epoch);
            self.report_rejected_heartbeat(ctx, &request.group_id, sender, rejection.error_code);
        }
        let response = result.unwrap_or_else(|rejection| ConsumerGroupHeartbeatResponse {
            error_code: rejection.error_code,
            error_message: Some(Str::sentence(rejection.message)),
            ..Default::default()
        });
        ctx.reply(
            request_ctx.waiter,
            Response::ConsumerGroupHeartbeat(response),
        );
    }

    /// Handles a join or a regular heartbeat. All validation comes before the first record is written.
    fn join_or_heartbeat(
        &mut self,
        ctx: &mut CoordinatorContext,
        request_ctx: &RequestContext,
        request: &ConsumerGroupHeartbeatRequest,
    ) -> Result<ConsumerGroupHeartbeatResponse, Rejection> {
        let joins = request.member_epoch == JOIN;
        let owned = request.topic_partitions.as_deref().map(flattened);
        let owned = owned.as_deref();
        let group = self.group_for_heartbeat(ctx, &request.group_id, joins)?;
        self.admit_group(ctx, &request.group_id)?;
        let id = match &request.member_id {
            id if id.is_empty() => Str::from(ctx.new_id().to_string()),
            id => id.clone(),
        };
        let max = ctx.config.group_consumer_max_size();
        let (roster, instance) = (group.roster(), request.instance_id.as_ref());
        roster.check_size(&id, instance, max)?;
        let replaced = roster.check_member(&id, instance, request.member_epoch, owned)?;
        if let Some(expression) = &request.subscribed_topic_regex {
            group.expressions.check(expression)?;
        }

        let upgraded = match group {
            Cow::Owned(group) => Some(group),
            Cow::Borrowed(_) => None,
        };
        let name = &request.group_id;
        self.upgrade(ctx, name, upgraded);
        // The first record of a new group is the subscription that this heartbeat writes.
        self.consumer_group_or_new(name);
        let mut group = self.consumer(ctx, name);
        if let Some(replaced) = replaced {
            group.replace_member(&replaced, &id);
        }
        Ok(group.heartbeat(request_ctx, request, &id, owned))
    }
}

impl ConsumerContext<'_, '_> {
    /// Handles a join or a regular heartbeat that has passed its validation.
    fn heartbeat(
        &mut self,
        request_ctx: &RequestContext,
        request: &ConsumerGroupHeartbeatRequest,
        id: &Str,
        owned: Option<&[TopicPartition]>,
    ) -> ConsumerGroupHeartbeatResponse {
        let change = self.update_subscription(id, |before, mutants| {
            mutate!(mutants, Mutant::ForgetMemberRack if request.rack_id.is_none()
                => let before = Subscription { rack: None, ..before.clone() });
            before.updated_by_heartbeat(request_ctx, request)
        });
        self.bump_epoch_if_due(request_ctx, id, change);
        self.assign_if_due();
        let reassigned = self.reconcile(id, change, owned);
        self.await_heartbeat(id);

        let subscribes =
            request.subscribed_topic_names.is_some() || request.subscribed_topic_regex.is_some();
        let is_full = request.rebalance_timeout_ms != -1 && subscribes && owned.is_some();
        let member = self.group.members.get(id);
        let current = member.map(|member| &member.current);
        let sends_assignment = request.member_epoch == JOIN || is_full || reassigned;
        ConsumerGroupHeartbeatResponse {
            member_id: Some(id.clone()),
            member_epoch: current.map_or(0, |current| current.epoch),
            heartbeat_interval_ms: settings::HEARTBEAT_INTERVAL.int32_of(self.ctx, self.name),
            assignment: current.filter(|_| sends_assignment).map(assignment),
            ..Default::default()
        }
    }
}

impl Subscription {
    /// Updates the subscription from a heartbeat. Omitted fields keep their values.
    fn updated_by_heartbeat(
        mut self,
        request_ctx: &RequestContext,
        request: &ConsumerGroupHeartbeatRequest,
    ) -> Subscription {
        let merge = |before: Option<Str>, new: &Option<Str>| new.clone().or(before);
        self.instance = merge(self.instance, &request.instance_id);
        self.rack = merge(self.rack, &request.rack_id);
        self.assignor = merge(self.assignor, &request.server_assignor);
        if request.rebalance_timeout_ms != -1 {
            self.rebalance_timeout_ms = request.rebalance_timeout_ms;
        }
        if let Some(names) = &request.subscribed_topic_names {
            self.set_topics(names.clone());
        }
        if let Some(regex) = &request.subscribed_topic_regex {
            self.regex = regex.clone();
        }
        self.client_id = request_ctx.client_id.clone();
        self.client_host = request_ctx.client_host.clone();
        self.classic = None;
        self
    }
}

impl Subscription {
    /// Replaces the topics that the member subscribes to by name.
    pub(super) fn set_topics(&mut self, mut names: Vec<Str>) {
        names.sort_unstable();
        names.dedup();
        if *names != *self.topics {
            self.topics = Arc::from(names);
        }
    }
}

fn flattened(topics: &[OwnedPartitions]) -> Vec<TopicPartition> {
    let topics = topics.iter();
    topics
        .flat_map(|topic| {
            topic
                .partitions
                .iter()
                .map(|number| (topic.topic_id, *number))
        })
        .collect()
}

fn assignment(current: &CurrentAssignment) -> Assignment {
    let topics = grouped(current.assigned.keys().copied()).into_iter();
    let topics = topics.map(|(topic_id, partitions)| TopicPartitions {
        topic_id,
        partitions,
        ..Default::default()
    });
    Assignment {
        topic_partitions: topics.collect(),
        ..Default::default()
    }
}
