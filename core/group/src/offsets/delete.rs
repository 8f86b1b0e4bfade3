//! OffsetDelete: deletes a group's offsets in topics that no member subscribes to.

use trialog_base::decision;
use trialog_base::decision::Subject;
use trialog_base::event::AdminChange;
use trialog_base::mutate;
use trialog_wire::ids::PartitionIndex;
use trialog_wire::offset_delete_request::{OffsetDeleteRequestPartition, OffsetDeleteRequestTopic};
use trialog_wire::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use trialog_wire::{ErrorCode, OffsetCommitKey, OffsetDeleteRequest, OffsetDeleteResponse, Str};

use super::super::{CoordinatorContext, Group, Groups, RequestContext, Response};
use super::{Offsets, key};
use crate::instrumentation::{Mark, Mutant};
use crate::{append, encode};

impl Groups {
    pub(crate) fn delete_offsets(
        &mut self,
        ctx: &mut CoordinatorContext,
        request_ctx: RequestContext,
        request: OffsetDeleteRequest,
    ) {
        let response = match self.check_offset_delete(&request.group_id) {
            Ok(()) => {
                let group = &self.groups[&request.group_id];
                self.offsets
                    .delete_in_topics(ctx, &request_ctx, group, &request)
            }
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
}

impl Offsets {
    fn delete_in_topics(
        &mut self,
        ctx: &mut CoordinatorContext,
        sender: &RequestContext,
        state: &Group,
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
            let (group, mut deleted) = (&request.group_id, Vec::new());
            let partitions = Vec::from_iter(all.map(|(partition, exists)| {
                let partition_index = partition.partition_index;
                let was_committed = self.has_committed(group, &topic.name, partition_index);
                let error_code = if exists {
                    self.delete_offset(ctx, state, group, &topic.name, partition_index)
                } else {
                    ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
                };
                if was_committed && error_code == ErrorCode::NONE {
                    deleted.push(PartitionIndex(partition_index));
                }
                OffsetDeleteResponsePartition {
                    partition_index,
                    error_code,
                    ..Default::default()
                }
            }));
            let change = (!deleted.is_empty()).then(|| AdminChange::OffsetsDeleted {
                group: group.clone(),
                topic: topic.name.clone(),
                partitions: Some(deleted),
            });
            ctx.audit(|| sender.requester(), change);
            OffsetDeleteResponseTopic {
                name: topic.name.clone(),
                partitions,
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
        state: &Group,
        group: &Str,
        topic: &Str,
        partition: i32,
    ) -> ErrorCode {
        let is_subscribed = state.is_subscribed_to(topic);
        mutate!(ctx.mutants, Mutant::DeleteSubscribedOffsets => let is_subscribed = false);
        if is_subscribed {
            return ErrorCode::GROUP_SUBSCRIBED_TO_TOPIC;
        }
        let is_pending = self.has_open_transaction(group, topic, partition);
        if is_pending {
            ctx.mark(Mark::PendingOffsetDeleted);
        }
        let is_committed = self.has_committed(group, topic, partition);
        mutate!(ctx.mutants, Mutant::KeepDeletedPendingOffset if !is_committed
            => let is_pending = false);
        if is_committed || is_pending {
            decision!(
                ctx.out,
                Subject::Group(group.clone()),
                "deletes an offset",
                "a client requests it",
                partition = format!("{topic}-{partition}"),
                subscribed = state.is_subscribed_to(topic),
                in_transaction = is_pending
            );
            self.put_tombstone(ctx, key(group, topic, partition));
        }
        ErrorCode::NONE
    }

    /// Writes a tombstone for each of the group's offsets, as part of deleting the group.
    pub(crate) fn delete_all(&mut self, ctx: &mut CoordinatorContext, group: &Str) {
        for (topic, partition) in self.partitions(group) {
            self.put_tombstone(ctx, key(group, &topic, partition));
        }
    }

    pub(super) fn put_tombstone(&mut self, ctx: &mut CoordinatorContext, key: OffsetCommitKey) {
        let record = encode(&key.clone().into(), None);
        self.replay(key, None, None);
        append(ctx, record);
    }
}
