//! ConsumerGroupHeartbeat: a member joins, stays, moves towards its assignment, and leaves.

use std::borrow::Cow;
use std::sync::Arc;

use super::admission::{Refused, check, refuse};
use super::member::{AWAY, JOIN, LEAVE, Position, Subscription};
use super::records::by_topic;
use super::{Asked, TopicPartition, settings};
use crate::group::{Groups, Response, Turn};
use crate::wire::consumer_group_heartbeat_request::TopicPartitions as OwnedPartitions;
use crate::wire::consumer_group_heartbeat_response::{Assignment, TopicPartitions};
use crate::wire::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, ErrorCode, Str};

impl Groups {
    pub(in crate::group) fn consumer_group_heartbeat(
        &mut self,
        turn: &mut Turn,
        asked: Asked,
        request: ConsumerGroupHeartbeatRequest,
    ) {
        let heard =
            check(turn, asked.version, &request).and_then(|()| match request.member_epoch {
                LEAVE | AWAY => self.leave(turn, &request),
                _ => self.hear(turn, &asked, &request),
            });
        let response = heard.unwrap_or_else(|refused| ConsumerGroupHeartbeatResponse {
            error_code: refused.error_code,
            error_message: Some(Str::sentence(refused.why)),
            ..Default::default()
        });
        turn.reply(asked.waiter, Response::ConsumerGroupHeartbeat(response));
    }

    /// A member joins or stays. Everything that may refuse it comes before the first record.
    fn hear(
        &mut self,
        turn: &mut Turn,
        asked: &Asked,
        request: &ConsumerGroupHeartbeatRequest,
    ) -> Result<ConsumerGroupHeartbeatResponse, Refused> {
        let joins = request.member_epoch == JOIN;
        let owned = request.topic_partitions.as_deref().map(flattened);
        let owned = owned.as_deref();
        let group = self.heard_group(turn, &request.group_id, joins)?;
        self.check_limits(turn, &request.group_id)
            .map_err(|limit| {
                let why = format!(
                    "The coordinator accepts no new group, because it has reached {}.",
                    limit.property()
                );
                refuse(ErrorCode::POLICY_VIOLATION, why)
            })?;
        let id = match &request.member_id {
            id if id.is_empty() => Str::from(turn.new_id().to_string()),
            id => id.clone(),
        };
        let most = turn.config.int("group.consumer.max.size");
        group.check_size(&id, request.instance_id.as_ref(), most)?;
        let replaced = group.check_member(&id, request, owned)?;
        if let Some(expression) = &request.subscribed_topic_regex {
            group.expressions.check(expression)?;
        }

        let upgraded = match group {
            Cow::Owned(group) => Some(group),
            Cow::Borrowed(_) => None,
        };
        let name = self.open_consumer_group(turn, &request.group_id, upgraded);
        if let Some(replaced) = replaced {
            self.replace_member(turn, &name, &replaced, &id);
        }
        let change =
            self.update_subscription(turn, &name, &id, |before| before.told(asked, request));
        self.bump_epoch_if_due(turn, asked, &name, &id, change);
        self.assign_if_due(turn, &name);
        let reassigned = self.reconcile(turn, &name, &id, change, owned);
        self.await_heartbeat(turn, &name, &id);

        let subscribes =
            request.subscribed_topic_names.is_some() || request.subscribed_topic_regex.is_some();
        let is_full = request.rebalance_timeout_ms != -1 && subscribes && owned.is_some();
        let group = self.consumer_group(&name);
        let member = group.and_then(|group| group.members.get(&id));
        let position = member.map(|member| &member.position);
        let tells_assignment = joins || is_full || reassigned;
        Ok(ConsumerGroupHeartbeatResponse {
            member_id: Some(id.clone()),
            member_epoch: position.map_or(0, |position| position.epoch),
            heartbeat_interval_ms: heartbeat_interval_ms(turn, &name),
            assignment: position.filter(|_| tells_assignment).map(assignment),
            ..Default::default()
        })
    }
}

impl Subscription {
    /// With what a heartbeat tells; what it leaves out stays.
    fn told(mut self, asked: &Asked, request: &ConsumerGroupHeartbeatRequest) -> Subscription {
        let told = |before: Option<Str>, told: &Option<Str>| told.clone().or(before);
        self.instance = told(self.instance, &request.instance_id);
        self.rack = told(self.rack, &request.rack_id);
        self.assignor = told(self.assignor, &request.server_assignor);
        if request.rebalance_timeout_ms != -1 {
            self.rebalance_timeout_ms = request.rebalance_timeout_ms;
        }
        if let Some(names) = &request.subscribed_topic_names {
            self.name_topics(names.clone());
        }
        if let Some(regex) = &request.subscribed_topic_regex {
            self.regex = regex.clone();
        }
        self.client_id = asked.client_id.clone();
        self.client_host = asked.client_host.clone();
        self.classic = None;
        self
    }
}

impl Subscription {
    /// The member reads these topics, and no others by name.
    pub(super) fn name_topics(&mut self, mut names: Vec<Str>) {
        names.sort_unstable();
        names.dedup();
        if *names != *self.topics {
            self.topics = Arc::from(names);
        }
    }
}

fn heartbeat_interval_ms(turn: &Turn, group: &Str) -> i32 {
    let interval = settings::HEARTBEAT_INTERVAL.ms(turn, group);
    i32::try_from(interval).unwrap_or(i32::MAX)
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

fn assignment(position: &Position) -> Assignment {
    let topics = by_topic(position.assigned.keys().copied()).into_iter();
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
