//! What ConsumerGroupDescribe tells of a group.

use super::member::{Member, Position};
use super::records::by_topic;
use super::{Asked, ConsumerGroup, Target, TopicPartition};
use crate::group::{Groups, Response, Turn};
use crate::metadata::Image;
use crate::wire::consumer_group_describe_response::{
    Assignment, DescribedGroup, Member as DescribedMember, TopicPartitions,
};
use crate::wire::{ErrorCode, Str};

/// A member's type: it speaks the classic protocol, or the consumer protocol.
const CLASSIC: i8 = 0;
const CONSUMER: i8 = 1;

impl Groups {
    pub(in crate::group) fn describe_consumer_group(
        &self,
        turn: &mut Turn,
        asked: Asked,
        group: Str,
    ) {
        let refused = |error_code, why: Option<String>| DescribedGroup {
            error_code,
            error_message: why.map(Str::sentence),
            group_id: group.clone(),
            ..Default::default()
        };
        let described = if !super::admission::is_offered(turn) {
            let why = "Consumer groups are not enabled in this cluster.".to_owned();
            refused(ErrorCode::UNSUPPORTED_VERSION, Some(why))
        } else if group.is_empty() {
            refused(ErrorCode::INVALID_GROUP_ID, None)
        } else if let Some(state) = self.consumer_group(&group) {
            state.described(&group, turn)
        } else {
            let why = format!("There is no consumer group {group}.");
            refused(ErrorCode::GROUP_ID_NOT_FOUND, Some(why))
        };
        turn.reply(asked.waiter, Response::ConsumerGroupDescribe(described));
    }
}

impl ConsumerGroup {
    pub(in crate::group) fn described(&self, name: &Str, turn: &Turn) -> DescribedGroup {
        let members = self.members.iter();
        DescribedGroup {
            group_id: name.clone(),
            group_state: self.state().into(),
            group_epoch: self.epoch,
            assignment_epoch: self.assignment_epoch,
            assignor_name: self.assignor(turn.config).name().into(),
            members: members
                .map(|(id, member)| member.described(id, self.targets.get(id), turn.image))
                .collect(),
            ..Default::default()
        }
    }
}

impl Member {
    fn described(&self, id: &Str, target: Option<&Target>, image: &Image) -> DescribedMember {
        let own = &self.subscription;
        DescribedMember {
            member_id: id.clone(),
            instance_id: own.instance.clone(),
            rack_id: own.rack.clone(),
            member_epoch: self.position.epoch,
            client_id: own.client_id.clone(),
            client_host: own.client_host.clone(),
            subscribed_topic_names: own.topics.to_vec(),
            subscribed_topic_regex: Some(own.regex.clone()),
            assignment: assignment(answered_for(&self.position), image),
            target_assignment: assignment(target.into_iter().flatten().copied(), image),
            member_type: if self.is_classic() { CLASSIC } else { CONSUMER },
            ..Default::default()
        }
    }
}

/// Until a member has given up a partition, it answers for it.
fn answered_for(position: &Position) -> impl Iterator<Item = TopicPartition> {
    let all: Target = position.owned().copied().collect();
    all.into_iter()
}

/// Topics that are gone are left out.
fn assignment(partitions: impl Iterator<Item = TopicPartition>, image: &Image) -> Assignment {
    let topics = by_topic(partitions).into_iter();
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
