//! OffsetDelete: a group forgets where it was in topics that nobody of it reads.

use super::super::{Asked, Group, Groups, Response, Turn};
use super::key;
use crate::mutant::Mutant;
use crate::wire::offset_delete_request::{OffsetDeleteRequestPartition, OffsetDeleteRequestTopic};
use crate::wire::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use crate::wire::{ErrorCode, OffsetDeleteRequest, OffsetDeleteResponse, Str};

impl Groups {
    pub(in super::super) fn delete_offsets(
        &mut self,
        turn: &mut Turn,
        asked: Asked,
        request: OffsetDeleteRequest,
    ) {
        let response = match self.check_offset_delete(&request.group_id) {
            Ok(()) => self.delete_in_topics(turn, &request),
            Err(error_code) => OffsetDeleteResponse {
                error_code,
                ..Default::default()
            },
        };
        turn.reply(asked.waiter, Response::OffsetDelete(response));
    }

    fn check_offset_delete(&self, name: &str) -> Result<(), ErrorCode> {
        if name.is_empty() {
            return Err(ErrorCode::INVALID_GROUP_ID);
        }
        match self.groups.get(name) {
            None => Err(ErrorCode::GROUP_ID_NOT_FOUND),
            Some(Group::Classic(group)) => group.check_offset_delete(),
            Some(Group::Consumer(_)) => Ok(()),
        }
    }

    fn delete_in_topics(
        &mut self,
        turn: &mut Turn,
        request: &OffsetDeleteRequest,
    ) -> OffsetDeleteResponse {
        let image = turn.image;
        let exists = |topic: &OffsetDeleteRequestTopic, own: &OffsetDeleteRequestPartition| {
            let topic = image.topics.by_name(&topic.name);
            topic.is_some_and(|topic| topic.partitions.contains_key(&own.partition_index))
        };
        let is_whole = |topic: &&OffsetDeleteRequestTopic| {
            topic.partitions.iter().all(|own| exists(topic, own))
        };
        // Kafka's order: first the topics of which something is unknown, and in them what is unknown.
        let (whole, other): (Vec<_>, Vec<_>) = request.topics.iter().partition(is_whole);
        let topics = other.into_iter().chain(whole).map(|topic| {
            let (known, unknown): (Vec<_>, Vec<_>) =
                topic.partitions.iter().partition(|own| exists(topic, own));
            let unknown = unknown.into_iter().map(|own| (own, false));
            let all = unknown.chain(known.into_iter().map(|own| (own, true)));
            let partitions = all.map(|(own, exists)| OffsetDeleteResponsePartition {
                partition_index: own.partition_index,
                error_code: if exists {
                    self.delete_offset(turn, &request.group_id, &topic.name, own.partition_index)
                } else {
                    ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
                },
                ..Default::default()
            });
            OffsetDeleteResponseTopic {
                name: topic.name.clone(),
                partitions: partitions.collect(),
                ..Default::default()
            }
        });
        OffsetDeleteResponse {
            topics: topics.collect(),
            ..Default::default()
        }
    }

    fn delete_offset(
        &mut self,
        turn: &mut Turn,
        group: &Str,
        topic: &Str,
        partition: i32,
    ) -> ErrorCode {
        if self
            .groups
            .get(group)
            .is_some_and(|group| group.reads(topic))
            && !turn.mutants.has(Mutant::DeleteSubscribedOffsets)
        {
            return ErrorCode::GROUP_SUBSCRIBED_TO_TOPIC;
        }
        if self.offsets.has_committed(group, topic, partition)
            || self.offsets.has_open_transaction(group, topic, partition)
        {
            self.put(turn, key(group, topic, partition), None);
        }
        ErrorCode::NONE
    }
    /// With tombstones, as part of the deletion of the group.
    pub(in super::super) fn delete_all_offsets(&mut self, turn: &mut Turn, group: &Str) {
        for (topic, partition) in self.offsets.places(group) {
            self.put(turn, key(group, &topic, partition), None);
        }
    }
}
