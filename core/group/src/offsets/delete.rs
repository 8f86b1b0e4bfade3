//! OffsetDelete: deletes a group's offsets in topics that no member subscribes to.

use trialog_wire::offset_delete_request::{OffsetDeleteRequestPartition, OffsetDeleteRequestTopic};
use trialog_wire::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use trialog_wire::{ErrorCode, OffsetDeleteRequest, OffsetDeleteResponse, Str};

use super::super::{CoordinatorContext, Group, Groups, RequestContext, Response};
use super::key;
use crate::instrumentation::{Mark, Mutant};

impl Groups {
    pub(crate) fn delete_offsets(
        &mut self,
        ctx: &mut CoordinatorContext,
        request_ctx: RequestContext,
        request: OffsetDeleteRequest,
    ) {
        let response = match self.check_offset_delete(&request.group_id) {
            Ok(()) => self.delete_in_topics(ctx, &request),
            Err(error_code) => OffsetDeleteResponse {
                error_code,
                ..Default::default()
            },
        };
        ctx.reply(request_ctx.waiter, Response::OffsetDelete(response));
    }

    fn check_offset_delete(&self, name: &str) -> Result<(), ErrorCode> {
        if name.is_empty() {
            return Err(ErrorCode::INVALID_GROUP_ID);
        }
        match self.groups.get(name) {
            None => Err(ErrorCode::GROUP_ID_NOT_FOUND),
            Some(Group::Classic(group)) => group.check_offset_delete(),
            Some(Group::Consumer(_) | Group::Streams(_)) => Ok(()),
        }
    }

    fn delete_in_topics(
        &mut self,
        ctx: &mut CoordinatorContext,
        request: &OffsetDeleteRequest,
    ) -> OffsetDeleteResponse {
        let image = ctx.image;
        let exists = |topic: &OffsetDeleteRequestTopic,
                      partition: &OffsetDeleteRequestPartition| {
            let topic = image.topics.by_name(&topic.name);
            topic.is_some_and(|topic| topic.partitions.contains_key(&partition.partition_index))
        };
        let all_exist = |topic: &&OffsetDeleteRequestTopic| {
            topic
                .partitions
                .iter()
                .all(|partition| exists(topic, partition))
        };
        // Kafka's order: topics with unknown partitions come first, and within a topic the unknown partitions come first.
        let (valid, other): (Vec<_>, Vec<_>) = request.topics.iter().partition(all_exist);
        let topics = other.into_iter().chain(valid).map(|topic| {
            let (known, unknown): (Vec<_>, Vec<_>) = topic
                .partitions
                .iter()
                .partition(|partition| exists(topic, partition));
            let unknown = unknown.into_iter().map(|partition| (partition, false));
            let all = unknown.chain(known.into_iter().map(|partition| (partition, true)));
            let partitions = all.map(|(partition, exists)| OffsetDeleteResponsePartition {
                partition_index: partition.partition_index,
                error_code: if exists {
                    self.delete_offset(
                        ctx,
                        &request.group_id,
                        &topic.name,
                        partition.partition_index,
                    )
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
        ctx: &mut CoordinatorContext,
        group: &Str,
        topic: &Str,
        partition: i32,
    ) -> ErrorCode {
        if self
            .groups
            .get(group)
            .is_some_and(|group| group.is_subscribed_to(topic))
            && !ctx.mutants.has(Mutant::DeleteSubscribedOffsets)
        {
            return ErrorCode::GROUP_SUBSCRIBED_TO_TOPIC;
        }
        let is_pending = self.offsets.has_open_transaction(group, topic, partition);
        if is_pending {
            ctx.mark(Mark::PendingOffsetDeleted);
        }
        if self.offsets.has_committed(group, topic, partition)
            || (is_pending && !ctx.mutants.has(Mutant::KeepDeletedPendingOffset))
        {
            self.put(ctx, key(group, topic, partition), None);
        }
        ErrorCode::NONE
    }
    /// Writes a tombstone for each of the group's offsets, as part of deleting the group.
    pub(crate) fn delete_all_offsets(&mut self, ctx: &mut CoordinatorContext, group: &Str) {
        for (topic, partition) in self.offsets.partitions(group) {
            self.put(ctx, key(group, &topic, partition), None);
        }
    }
}
