//! ConsumerGroupDescribe.

use trialog_metadata::Image;
use trialog_wire::consumer_group_describe_response::{
    Assignment, DescribedGroup, Member as DescribedMember, TopicPartitions,
};
use trialog_wire::{ErrorCode, Str};

use super::member::{CurrentAssignment, Member};
use super::{ConsumerGroup, RequestContext, Target, TopicPartition};
use crate::epochs::{EpochMember, grouped};
use crate::{CoordinatorContext, Groups, Response};

/// The values of `MemberType`: the member uses the classic protocol or the consumer protocol.
const CLASSIC: i8 = 0;
const CONSUMER: i8 = 1;

impl Groups {
    pub(crate) fn describe_consumer_group(
        &self,
        ctx: &mut CoordinatorContext,
        request_ctx: RequestContext,
        group: Str,
    ) {
        let failed = |error_code, message: Option<String>| DescribedGroup {
            error_code,
            error_message: message.map(Str::sentence),
            group_id: group.clone(),
            ..Default::default()
        };
        let described = if group.is_empty() {
            failed(ErrorCode::INVALID_GROUP_ID, None)
        } else if let Some(state) = self.consumer_group(&group) {
            state.described(&group, ctx)
        } else {
            let message = format!("There is no consumer group {group}.");
            failed(ErrorCode::GROUP_ID_NOT_FOUND, Some(message))
        };
        ctx.reply(
            request_ctx.waiter,
            Response::ConsumerGroupDescribe(described),
        );
    }
}

impl ConsumerGroup {
    pub(crate) fn described(&self, name: &Str, ctx: &CoordinatorContext) -> DescribedGroup {
        let members = self.members.iter();
        DescribedGroup {
            group_id: name.clone(),
            group_state: self.state().into(),
            group_epoch: self.epoch,
            assignment_epoch: self.assignment_epoch,
            assignor_name: self.assignor(ctx.config).name().into(),
            members: members
                .map(|(id, member)| member.described(id, self.targets.get(id), ctx.image))
                .collect(),
            ..Default::default()
        }
    }
}

impl Member {
    fn described(&self, id: &Str, target: Option<&Target>, image: &Image) -> DescribedMember {
        let subscription = &self.subscription;
        DescribedMember {
            member_id: id.clone(),
            instance_id: subscription.instance.clone(),
            rack_id: subscription.rack.clone(),
            member_epoch: self.current.epoch,
            client_id: subscription.client_id.clone(),
            client_host: subscription.client_host.clone(),
            subscribed_topic_names: subscription.topics.to_vec(),
            subscribed_topic_regex: Some(subscription.regex.clone()),
            assignment: assignment(owned_partitions(&self.current), image),
            target_assignment: assignment(target.into_iter().flatten().copied(), image),
            member_type: if self.is_classic() { CLASSIC } else { CONSUMER },
            ..Default::default()
        }
    }
}

/// The assigned partitions and those pending revocation, sorted. A member owns a partition until it has revoked it.
fn owned_partitions(current: &CurrentAssignment) -> impl Iterator<Item = TopicPartition> {
    let all: Target = current.owned().copied().collect();
    all.into_iter()
}

/// Omits deleted topics.
fn assignment(partitions: impl Iterator<Item = TopicPartition>, image: &Image) -> Assignment {
    let topics = grouped(partitions).into_iter();
    let topics = topics.filter_map(|(topic_id, partitions)| {
        let topic_name = image.topics.by_id(topic_id)?.name.clone();
        Some(TopicPartitions {
            topic_id,
            topic_name,
            partitions,
            ..Default::default()
        })
    });
    Assignment {
        topic_partitions: topics.collect(),
        ..Default::default()
    }
}
