//! ShareGroupHeartbeat: joins, departures, the group epoch and the assignment.

use std::collections::BTreeSet;

use trialog_base::collect::set_of;
use trialog_base::event::{GroupEvent, RebalanceReason};
use trialog_base::mutate;
use trialog_metadata::Image;
use trialog_wire::batch::crc32c;
use trialog_wire::ids::Uuid;
use trialog_wire::share_group_heartbeat_response::{Assignment, TopicPartitions};
use trialog_wire::{
    ErrorCode, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
    ShareGroupMemberMetadataValue, Str,
};

use super::assignor::{Subscriber, assign};
use super::partitions::check_repeated_id;
use super::records::Entry;
use super::{
    INITIAL_EPOCH, Member, Partitions, Rejection, ShareContext, ShareGroup, Timer, by_topic,
    of_topic, settings,
};
use crate::{CoordinatorContext, Mutant, RequestContext};

pub(super) const JOIN: i32 = 0;
const LEAVE: i32 = -1;

/// Whether a client may use `id` as the id of a member.
#[must_use]
pub fn is_member_id(id: &str) -> bool {
    (1..=36).contains(&id.encode_utf16().count())
}

impl ShareContext<'_, '_> {
    pub(super) fn heartbeat(
        &mut self,
        request_ctx: &RequestContext,
        request: &ShareGroupHeartbeatRequest,
    ) -> Result<ShareGroupHeartbeatResponse, Rejection> {
        let member_id = &request.member_id.detached();
        let group = self.share.groups.get(self.id);
        let member = group.map_or(Ok(None), |group| group.admit(self.ctx, request))?;
        let mut response = ShareGroupHeartbeatResponse {
            member_id: Some(member_id.clone()),
            member_epoch: LEAVE,
            ..Default::default()
        };
        if request.member_epoch == LEAVE {
            self.remove_member(member_id, RebalanceReason::MemberLeft);
            return Ok(response);
        }

        // A member that repeats its previous epoch has lost the response with its assignment.
        let has_lost_response = member.is_some_and(|member| member.epoch != request.member_epoch);
        let before = member.map(|member| &member.metadata);
        let metadata = updated(before.cloned(), request_ctx, request);
        let reason = match before {
            None => Some(RebalanceReason::MemberJoined),
            Some(before) => (topic_names(before) != topic_names(&metadata))
                .then_some(RebalanceReason::SubscriptionChanged),
        };
        if reason.is_some() || group.is_some_and(|group| group.is_stale) {
            let topics = metadata
                .subscribed_topic_names
                .iter()
                .filter_map(|name| self.ctx.image.topics.by_name(name));
            let added = topics.filter(|topic| {
                group.is_none_or(|group| !group.stored.names.contains_key(&topic.id))
            });
            check_repeated_id(self.id, added.map(|topic| topic.partitions.len()).sum())?;
        }
        if before != Some(&metadata) {
            self.put(Entry::Subscription(member_id, Some(metadata)));
        }
        let epoch_before = self.share.groups[self.id].epoch;
        if let Some(reason) = reason {
            self.start_rebalance(reason, Some(member_id));
        }
        if std::mem::take(&mut self.group_mut().is_stale) || reason.is_some() {
            if self.share.groups[self.id].is_outdated(self.ctx) {
                self.start_rebalance(RebalanceReason::TopicsChanged, None);
            }
            self.update_partitions();
        }
        let settings = settings(self.ctx, self.id);
        self.assign_partitions(settings.assignment_interval_ms);
        // The member loses an unsubscribed or deleted topic even if the next assignment is not due.
        let has_new_topics = reason.is_some() || self.share.groups[self.id].epoch != epoch_before;
        let is_reassigned = self.reconcile_member(member_id, has_new_topics);
        self.timers.set(
            Timer::Session(self.id.clone(), member_id.clone()).into(),
            self.ctx.now.mono + settings.session_timeout,
        );

        let member = &self.share.groups[self.id].members[member_id];
        response.member_epoch = member.epoch;
        response.heartbeat_interval_ms = settings.heartbeat_interval_ms;
        if is_reassigned || has_lost_response || request.subscribed_topic_names.is_some() {
            let topic_partitions =
                by_topic(&member.assignment, |topic_id, partitions| TopicPartitions {
                    topic_id,
                    partitions,
                    ..Default::default()
                });
            response.assignment = Some(Assignment {
                topic_partitions,
                ..Default::default()
            });
        }
        Ok(response)
    }

    pub(super) fn remove_member(&mut self, member: &Str, reason: RebalanceReason) {
        // Kafka can load the tombstones only in this order.
        for tombstone in [
            Entry::Current(member, None),
            Entry::Target(member, None),
            Entry::Subscription(member, None),
        ] {
            self.put(tombstone);
        }
        self.timers
            .cancel(&Timer::Session(self.id.clone(), member.clone()).into());
        self.start_rebalance(reason, Some(member));
        let group = &self.share.groups[self.id];
        if group.members.is_empty() {
            // KAFKA-20442: the next member need not wait for the assignment interval.
            self.put(Entry::Assigned(Some((group.epoch, 0))));
        }
    }

    fn start_rebalance(&mut self, reason: RebalanceReason, member: Option<&Str>) {
        let generation = self.share.groups[self.id].epoch;
        self.report(GroupEvent::RebalanceStarted {
            generation,
            reason,
            member: member.cloned(),
        });
        self.put_epoch(generation.saturating_add(1));
    }

    pub(super) fn put_epoch(&mut self, mut epoch: i32) {
        let group = self.share.groups.get(self.id);
        let is_new = group.is_none_or(|group| group.epoch == INITIAL_EPOCH);
        let is_reused = is_new && epoch <= self.share.deleted_epoch;
        mutate!(self.ctx.mutants, Mutant::ReuseDeletedShareEpoch => let is_reused = false);
        if is_reused {
            epoch = self.share.deleted_epoch.saturating_add(1);
        }
        let hash = group.map_or(0, |group| group.current_hash(self.ctx.image));
        self.put(Entry::Epoch(Some((epoch, hash))));
    }

    /// Computes the target assignment, if it is behind the group epoch and the last one is old enough.
    fn assign_partitions(&mut self, interval_ms: i64) {
        let (group, now) = (&self.share.groups[self.id], self.ctx.now.wall.0);
        if group.assigned.is_some_and(|(epoch, at)| {
            epoch >= group.epoch || (0..interval_ms).contains(&now.saturating_sub(at))
        }) {
            return;
        }
        let members = group.members.iter().map(|(id, member)| Subscriber {
            topics: member.topic_ids(self.ctx.image),
            previous: group.target.get(id),
        });
        let members = Vec::from_iter(members);
        let targets = group
            .members
            .keys()
            .cloned()
            .zip(assign(&members, &group.assignable(self.ctx)));
        let changed = Vec::from_iter(
            targets.filter(|(member, target)| group.target.get(member) != Some(target)),
        );
        let (generation, members) = (group.epoch, members.len());
        for (member, target) in changed {
            self.put(Entry::Target(&member, Some(&target)));
        }
        self.put(Entry::Assigned(Some((generation, now))));
        self.report(GroupEvent::RebalanceCompleted {
            generation,
            members,
        });
    }

    /// Gives a member its target assignment. True if its partitions have changed.
    fn reconcile_member(&mut self, member_id: &Str, has_new_topics: bool) -> bool {
        let group = &self.share.groups[self.id];
        let (member, epoch) = (&group.members[member_id], group.assignment_epoch());
        if member.epoch == epoch && !has_new_topics {
            return false;
        }
        let topics = member.topic_ids(self.ctx.image);
        let target = group.target.get(member_id).into_iter().flatten();
        let next = Member {
            epoch,
            previous_epoch: if member.epoch == epoch {
                member.previous_epoch
            } else {
                member.epoch
            },
            assignment: target
                .filter(|(topic, _)| topics.contains(topic))
                .copied()
                .collect(),
            ..Member::default()
        };
        let is_reassigned = next.assignment != member.assignment;
        self.put(Entry::Current(member_id, Some(&next)));
        is_reassigned
    }
}

impl ShareGroup {
    /// The member of a heartbeat; `None` for a new one that may join.
    fn admit(
        &self,
        ctx: &CoordinatorContext,
        request: &ShareGroupHeartbeatRequest,
    ) -> Result<Option<&Member>, Rejection> {
        let is_full = self.members.len() as i64 >= ctx.config.group_share_max_size();
        match (self.members.get(&request.member_id), request.member_epoch) {
            (Some(member), epoch)
                if [JOIN, LEAVE, member.epoch, member.previous_epoch].contains(&epoch) =>
            {
                Ok(Some(member))
            }
            (Some(_), _) => Err((
                ErrorCode::FENCED_MEMBER_EPOCH,
                "The member has another epoch, and must join again.",
            )),
            (None, JOIN..) if is_full => Err((
                ErrorCode::GROUP_MAX_SIZE_REACHED,
                "The share group has reached group.share.max.size.",
            )),
            (None, JOIN) => Ok(None),
            (None, _) => Err((
                ErrorCode::UNKNOWN_MEMBER_ID,
                "The share group has no such member.",
            )),
        }
    }

    /// The subscribed partitions whose state is initialized, and is not being reset.
    fn assignable(&self, ctx: &mut CoordinatorContext) -> Partitions {
        let topics = self.subscribed_topics(ctx.image).map(|topic| topic.id);
        let mut assignable = Partitions::from_iter(
            topics.flat_map(|topic| of_topic(&self.stored.initialized, topic)),
        );
        assignable.retain(|partition| !self.stored.initializing.contains(partition));
        mutate!(ctx.mutants, Mutant::AssignUninitializedPartitions
            if !self.stored.initializing.is_empty()
            => assignable.extend(&self.stored.initializing));
        assignable
    }

    /// Whether the topics or their initialized partitions call for a new epoch.
    fn is_outdated(&self, ctx: &mut CoordinatorContext) -> bool {
        self.current_hash(ctx.image) != self.metadata_hash
            || (self.assignment_epoch() >= self.epoch
                && self.assignable(ctx) != self.target.values().flatten().copied().collect())
    }

    /// It is only compared with itself, so it need not equal Kafka's: a migration causes one extra epoch.
    fn current_hash(&self, image: &Image) -> i64 {
        let topics = self.subscribed_topics(image);
        let bytes = topics.flat_map(|topic| {
            topic
                .id
                .0
                .into_iter()
                .chain((topic.partitions.len() as u32).to_be_bytes())
        });
        crc32c(&Vec::from_iter(bytes)).into()
    }
}

impl Member {
    fn topic_ids(&self, image: &Image) -> BTreeSet<Uuid> {
        self.topics(image).iter().map(|topic| topic.id).collect()
    }
}

pub(super) fn validate(
    ctx: &CoordinatorContext,
    request: &ShareGroupHeartbeatRequest,
) -> Result<(), &'static str> {
    let is_blank = |text: &Str| text.trim().is_empty();
    let topics = request
        .subscribed_topic_names
        .as_deref()
        .unwrap_or_default();
    if !is_member_id(&request.member_id) || is_blank(&request.member_id) {
        Err("The member id must have 1 to 36 characters.")
    } else if is_blank(&request.group_id) || request.rack_id.as_ref().is_some_and(is_blank) {
        Err("The group id and the rack id must not be empty.")
    } else if request.member_epoch < LEAVE {
        Err("The member epoch is invalid.")
    } else if request.member_epoch == JOIN && topics.is_empty() {
        Err("A member must join with a subscription.")
    } else if topics.iter().map(|name| name.len() + 2).sum::<usize>()
        > crate::record_bytes_max(ctx) / 2
    {
        Err("The subscription is too large to be stored.")
    } else {
        Ok(())
    }
}

fn updated(
    before: Option<ShareGroupMemberMetadataValue>,
    request_ctx: &RequestContext,
    request: &ShareGroupHeartbeatRequest,
) -> ShareGroupMemberMetadataValue {
    let (rack_id, topics) = before
        .map(|before| (before.rack_id, before.subscribed_topic_names))
        .unwrap_or_default();
    let sorted = |names: &Vec<Str>| set_of(names).into_iter().cloned().collect();
    ShareGroupMemberMetadataValue {
        rack_id: request.rack_id.clone().or(rack_id),
        client_id: request_ctx.client_id.clone(),
        client_host: request_ctx.client_host.clone(),
        subscribed_topic_names: request
            .subscribed_topic_names
            .as_ref()
            .map_or(topics, sorted),
        ..Default::default()
    }
}

fn topic_names(metadata: &ShareGroupMemberMetadataValue) -> BTreeSet<&Str> {
    metadata.subscribed_topic_names.iter().collect()
}
