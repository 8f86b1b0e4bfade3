//! The admin APIs of share groups: list, describe, reset and delete.

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::event::{AdminChange, Event, Level, OffsetReset, RebalanceReason};
use trialog_base::mutate;
use trialog_wire::alter_share_group_offsets_response::{
    AlterShareGroupOffsetsResponsePartition, AlterShareGroupOffsetsResponseTopic,
};
use trialog_wire::delete_groups_response::DeletableGroupResult;
use trialog_wire::delete_share_group_offsets_response::DeleteShareGroupOffsetsResponseTopic;
use trialog_wire::ids::{Offset, PartitionIndex, Uuid};
use trialog_wire::list_groups_response::ListedGroup;
use trialog_wire::share_group_describe_response::{
    Assignment, DescribedGroup, Member, TopicPartitions,
};
use trialog_wire::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, DeleteShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsResponse, ErrorCode, Str,
};

use super::partitions::{AdminRequest, Stored, check_repeated_id};
use super::records::Entry;
use super::{
    INITIAL_EPOCH, Rejection, Request, Response, ShareContext, ShareGroup, ShareGroups, assignor,
    by_topic,
};
use crate::{CoordinatorContext, Groups, Mutant, RequestContext};

const TYPE: &str = "share";
/// Admin clients retry after this code.
const BUSY: Rejection = (
    ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
    "An earlier change of the group's state is still in progress.",
);

impl ShareGroup {
    /// A copy of its partitions, if an admin request may change them now.
    fn stored_for_change(&self) -> Result<Stored, Rejection> {
        match self.change {
            _ if !self.members.is_empty() => {
                Err((ErrorCode::NON_EMPTY_GROUP, "The share group has members."))
            }
            Some(_) => Err(BUSY),
            None => Ok(self.stored.clone()),
        }
    }
}

impl Groups {
    pub(crate) fn describe_share_group(&self, ctx: &CoordinatorContext, id: &Str) -> Response {
        let group = match check_id(id).and_then(|()| self.share_group(id)) {
            Ok(group) => group,
            Err((error, message)) => {
                return Request::Describe(id.clone())
                    .empty_response()
                    .with_error(error, Some(message.into()));
            }
        };
        let topic = |topic_id, partitions| {
            Some(TopicPartitions {
                topic_id,
                topic_name: ctx.image.topics.by_id(topic_id)?.name.clone(),
                partitions,
                ..Default::default()
            })
        };
        let members = group.members.iter().map(|(id, member)| Member {
            member_id: id.clone(),
            rack_id: member.metadata.rack_id.clone(),
            member_epoch: member.epoch,
            client_id: member.metadata.client_id.clone(),
            client_host: member.metadata.client_host.clone(),
            subscribed_topic_names: member.metadata.subscribed_topic_names.clone(),
            assignment: Assignment {
                topic_partitions: by_topic(&member.assignment, topic)
                    .into_iter()
                    .flatten()
                    .collect(),
                ..Default::default()
            },
            ..Default::default()
        });
        Response::Describe(DescribedGroup {
            group_id: id.clone(),
            group_state: group.state().into(),
            group_epoch: group.epoch,
            assignment_epoch: group.assignment_epoch(),
            assignor_name: assignor::NAME.into(),
            members: members.collect(),
            ..Default::default()
        })
    }

    /// While share groups are off, a consumer that joins under the id of one replaces it, as in
    /// release 0.3. A broker of that release may lead the group's partition of
    /// `__share_group_state`, so that state stays.
    pub(crate) fn free_id_of_disabled_share_group(
        &mut self,
        ctx: &mut CoordinatorContext,
        request: &crate::Request,
    ) {
        let id = match request {
            crate::Request::JoinGroup(join) => &join.group_id,
            crate::Request::ConsumerGroupHeartbeat(join) if join.member_epoch == 0 => {
                &join.group_id
            }
            _ => return,
        };
        let Some(group) = self
            .share
            .groups
            .get(id)
            .filter(|_| ctx.image.share_version() == 0)
        else {
            return;
        };
        let id = &id.detached();
        let members = Vec::from_iter(group.members.keys().cloned());
        let mut group = self.share(ctx, id);
        for member in members {
            group.remove_member(&member, RebalanceReason::MemberLeft);
        }
        group.fail_request(ErrorCode::GROUP_ID_NOT_FOUND);
        group.put_tombstones();
        ctx.out.event(Event::Note {
            level: Level::Warn,
            message: format!(
                "A consumer has taken over the id of the share group {id:?}. That group is deleted."
            ),
        });
    }
}

impl ShareGroups {
    /// The share groups whose state and type pass a filter.
    pub(crate) fn list(
        &self,
        passes: impl Fn(&str, &str) -> bool,
    ) -> impl Iterator<Item = ListedGroup> {
        let groups = self
            .groups
            .iter()
            .filter(move |(_, group)| passes(group.state(), TYPE));
        groups.map(|(id, group)| ListedGroup {
            group_id: id.clone(),
            protocol_type: TYPE.into(),
            group_state: group.state().into(),
            group_type: TYPE.into(),
            ..Default::default()
        })
    }
}

impl ShareContext<'_, '_> {
    pub(super) fn alter_offsets(
        &mut self,
        sender: &RequestContext,
        request: &AlterShareGroupOffsetsRequest,
    ) -> Result<(), Rejection> {
        let group = self.share.groups.get(self.id);
        let epoch = group.map_or(INITIAL_EPOCH, |group| group.epoch);
        let mut stored = group.map_or(Ok(Stored::default()), ShareGroup::stored_for_change)?;
        if !stored.deleting.is_empty() {
            return Err(BUSY);
        }
        let (mut response, mut starts) =
            (AlterShareGroupOffsetsResponse::default(), BTreeMap::new());
        let mut changes = Vec::new();
        for requested in &request.topics {
            let mut offsets = Vec::new();
            let topic = self.ctx.image.topics.by_name(&requested.topic_name);
            let partitions = requested.partitions.iter().map(|partition| {
                let partition_index = partition.partition_index;
                let mut error_code = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
                if let Some(topic) =
                    topic.filter(|topic| topic.partitions.contains_key(&partition_index))
                {
                    stored.start_initializing(topic, partition_index);
                    let start = partition.start_offset.max(-1);
                    starts.insert((topic.id, partition_index), start);
                    offsets.push(OffsetReset {
                        partition: PartitionIndex(partition_index),
                        offset: Offset(start),
                        previous: None,
                    });
                    error_code = ErrorCode::NONE;
                }
                AlterShareGroupOffsetsResponsePartition {
                    partition_index,
                    error_code,
                    ..Default::default()
                }
            });
            response
                .responses
                .push(AlterShareGroupOffsetsResponseTopic {
                    topic_name: requested.topic_name.clone(),
                    topic_id: topic.map_or(Uuid::ZERO, |topic| topic.id),
                    partitions: partitions.collect(),
                    ..Default::default()
                });
            changes.extend((!offsets.is_empty()).then(|| AdminChange::OffsetsReset {
                group: self.id.clone(),
                topic: requested.topic_name.clone(),
                offsets,
            }));
        }
        check_repeated_id(self.id, starts.len())?;
        if starts.is_empty() {
            self.ctx
                .reply(sender.waiter, Response::AlterOffsets(response));
            return Ok(());
        }
        // KAFKA-20910: the new state epoch fences the leaders that have loaded the old state.
        let next_epoch = epoch.saturating_add(1);
        mutate!(self.ctx.mutants, Mutant::ResetShareGroupInSameEpoch => let next_epoch = epoch);
        self.put_epoch(next_epoch);
        let request = AdminRequest {
            sender: sender.clone(),
            response: Response::AlterOffsets(response).into(),
            changes,
        };
        self.initialize_state(&stored, starts, Some(request));
        Ok(())
    }

    pub(super) fn delete_offsets(
        &mut self,
        sender: &RequestContext,
        request: &DeleteShareGroupOffsetsRequest,
    ) -> Result<(), Rejection> {
        let mut stored = self.share.groups[self.id].stored_for_change()?;
        let (mut response, mut topics) =
            (DeleteShareGroupOffsetsResponse::default(), BTreeSet::new());
        for requested in &request.topics {
            let topic = self
                .ctx
                .image
                .topics
                .id(&requested.topic_name)
                .filter(|topic| stored.names.contains_key(topic));
            topics.extend(topic);
            response
                .responses
                .push(DeleteShareGroupOffsetsResponseTopic {
                    topic_name: requested.topic_name.clone(),
                    topic_id: topic.unwrap_or(Uuid::ZERO),
                    error_code: topic
                        .map_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, |_| ErrorCode::NONE),
                    error_message: topic
                        .is_none()
                        .then(|| "The group has no offsets for this topic.".into()),
                    ..Default::default()
                });
        }
        stored.start_deleting(&topics);
        let deleted = topics.iter().filter_map(|topic| {
            Some(AdminChange::OffsetsDeleted {
                group: self.id.clone(),
                topic: self.ctx.image.topics.by_id(*topic)?.name.clone(),
                partitions: None,
            })
        });
        let request = AdminRequest {
            sender: sender.clone(),
            response: Response::DeleteOffsets(response).into(),
            changes: deleted.collect(),
        };
        self.delete_state(&stored, Some(request));
        Ok(())
    }

    /// Deletes the state of an existing share group, and then the group.
    pub(crate) fn delete(&mut self, sender: &RequestContext) {
        let response = crate::Response::DeleteGroup(DeletableGroupResult {
            group_id: self.id.clone(),
            ..Default::default()
        });
        match self.share.groups[self.id].stored_for_change() {
            Ok(mut stored) => {
                stored.start_deleting(&stored.names.keys().copied().collect());
                let request = AdminRequest {
                    sender: sender.clone(),
                    response,
                    changes: vec![AdminChange::GroupDeleted(self.id.clone())],
                };
                self.delete_state(&stored, Some(request));
            }
            Err((error, _)) => self.ctx.reply(sender.waiter, response.fail(error)),
        }
    }

    /// Writes the tombstones of a group whose state is deleted, unless a member has joined meanwhile.
    pub(super) fn remove_group(&mut self) -> Result<(), ErrorCode> {
        if !self.share.groups[self.id].members.is_empty() {
            return Err(ErrorCode::NON_EMPTY_GROUP);
        }
        self.put_tombstones();
        Ok(())
    }

    fn put_tombstones(&mut self) {
        // Kafka needs each of them, in this order, even if the record was never written.
        for tombstone in [
            Entry::Assigned(None),
            Entry::Stored(None),
            Entry::Epoch(None),
        ] {
            self.put(tombstone);
        }
    }
}

pub(super) fn check_id(id: &str) -> Result<(), Rejection> {
    match id.is_empty() {
        true => Err((ErrorCode::INVALID_GROUP_ID, "The group id is empty.")),
        false => Ok(()),
    }
}
