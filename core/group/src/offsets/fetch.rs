//! OffsetFetch, for the requested partitions or for all of a group's offsets.

use std::collections::{BTreeMap, BTreeSet};

use trialog_metadata::Image;
use trialog_wire::ids::Uuid;
use trialog_wire::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use trialog_wire::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartitions, OffsetFetchResponseTopics,
};
use trialog_wire::{ErrorCode, Str};

use super::super::{CoordinatorContext, Group, Groups, RequestContext, Response};
use super::{Committed, Offsets};

/// From this version on a topic is named by its id.
const TOPIC_IDS: i16 = 10;

impl Groups {
    pub(crate) fn fetch_offsets(
        &self,
        ctx: &mut CoordinatorContext,
        request_ctx: RequestContext,
        request: OffsetFetchRequestGroup,
        require_stable: bool,
    ) {
        let with_ids = request_ctx.version >= TOPIC_IDS;
        let response = self.fetched(ctx, request, with_ids, require_stable);
        ctx.reply(request_ctx.waiter, Response::OffsetFetch(response));
    }

    pub(crate) fn fetched(
        &self,
        ctx: &CoordinatorContext,
        request: OffsetFetchRequestGroup,
        with_ids: bool,
        require_stable: bool,
    ) -> OffsetFetchResponseGroup {
        let (topics, error_code) = match (self.check_fetch(&request), &request.topics) {
            (Err(error), _) => (Vec::new(), error),
            (Ok(()), Some(topics)) => {
                let topics =
                    self.offsets
                        .fetch_some(ctx, &request, topics, with_ids, require_stable);
                (topics, ErrorCode::NONE)
            }
            (Ok(()), None) => {
                let topics = self
                    .offsets
                    .fetch_all(ctx, &request, with_ids, require_stable);
                (topics, ErrorCode::NONE)
            }
        };
        OffsetFetchResponseGroup {
            group_id: request.group_id,
            topics,
            error_code,
            ..Default::default()
        }
    }

    /// Checks that the member can fetch. An unknown group is not an error: it has no offsets.
    fn check_fetch(&self, request: &OffsetFetchRequestGroup) -> Result<(), ErrorCode> {
        match self.groups.get(&request.group_id) {
            None | Some(Group::Classic(_)) => Ok(()),
            Some(Group::Streams(group)) => group
                .roster()
                .check_fetch(request.member_id.as_deref(), request.member_epoch),
            Some(Group::Consumer(group)) => group
                .roster()
                .check_fetch(request.member_id.as_deref(), request.member_epoch),
        }
    }
}

impl Offsets {
    fn fetch_some(
        &self,
        ctx: &CoordinatorContext,
        request: &OffsetFetchRequestGroup,
        topics: &[OffsetFetchRequestTopics],
        with_ids: bool,
        require_stable: bool,
    ) -> Vec<OffsetFetchResponseTopics> {
        let is_known = |topic: &&OffsetFetchRequestTopics| {
            !with_ids || ctx.image.topics.by_id(topic.topic_id).is_some()
        };
        // Kafka's order: topics of unknown ids come last.
        let (known, unknown): (Vec<_>, Vec<_>) = topics.iter().partition(is_known);
        // Return each partition's metadata only once, so that a small request that repeats a partition cannot cause a huge response.
        let mut seen = BTreeSet::new();
        let known = known.into_iter().map(|topic| {
            let by_id = ctx.image.topics.by_id(topic.topic_id);
            let by_id = by_id.filter(|_| with_ids);
            let name = by_id.map_or(&topic.name, |found| &found.name).clone();
            let id = by_id.map_or(Uuid::ZERO, |found| found.id);
            let current_id = current_topic_id(ctx.image, &name);
            let topic_offsets = TopicOffsets::new(self, &request.group_id, &name, require_stable);
            let partitions = topic.partition_indexes.iter();
            let partitions = partitions.map(|index| {
                let mut response = topic_offsets.partition(*index, current_id);
                let metadata = response.metadata.as_mut().filter(|text| !text.is_empty());
                if let Some(metadata) = metadata
                    && !seen.insert((name.clone(), *index))
                {
                    *metadata = Str::EMPTY;
                }
                response
            });
            let partitions = partitions.collect();
            topic_response(name.clone(), id, partitions)
        });
        let unknown = unknown.into_iter().map(|topic| {
            let partitions = topic.partition_indexes.iter();
            let partitions = partitions.map(|index| no_offset(*index, ErrorCode::UNKNOWN_TOPIC_ID));
            topic_response(Str::EMPTY, topic.topic_id, partitions.collect())
        });
        known.chain(unknown).collect()
    }

    fn fetch_all(
        &self,
        ctx: &CoordinatorContext,
        request: &OffsetFetchRequestGroup,
        with_ids: bool,
        require_stable: bool,
    ) -> Vec<OffsetFetchResponseTopics> {
        let topics = self.committed.group(&request.group_id);
        let topics = topics.into_iter().flatten().filter_map(|(name, offsets)| {
            let id = topic_id(ctx.image, name, with_ids)?;
            let topic_offsets = TopicOffsets::new(self, &request.group_id, name, require_stable);
            let current_id = current_topic_id(ctx.image, name);
            let partitions = offsets
                .iter()
                .filter(|(_, committed)| committed.matches_topic(current_id));
            let partitions =
                partitions.map(|(index, _)| topic_offsets.partition(*index, current_id));
            let partitions: Vec<_> = partitions.collect();
            (!partitions.is_empty()).then(|| topic_response(name.clone(), id, partitions))
        });
        topics.collect()
    }
}

/// The id of the topic that now has this name; [`Uuid::ZERO`] if there is none. A crash may have left offsets of a deleted topic of that name.
fn current_topic_id(image: &Image, name: &str) -> Uuid {
    image.topics.id(name).unwrap_or(Uuid::ZERO)
}

/// The topic id for the response; `None` if the response needs an id and the topic does not exist.
fn topic_id(image: &Image, name: &str, with_ids: bool) -> Option<Uuid> {
    if with_ids {
        image.topics.id(name)
    } else {
        Some(Uuid::ZERO)
    }
}

/// A group's offsets in one topic.
struct TopicOffsets<'a> {
    committed: Option<&'a BTreeMap<i32, Committed>>,
    /// The pending transactional offsets; `None` if there are none, or the request does not set `require_stable`.
    unstable: Option<&'a BTreeMap<i32, BTreeMap<trialog_wire::ids::ProducerId, Committed>>>,
}

impl<'a> TopicOffsets<'a> {
    fn new(
        offsets: &'a Offsets,
        group: &str,
        topic: &str,
        require_stable: bool,
    ) -> TopicOffsets<'a> {
        let committed = offsets.committed.group(group);
        let pending = offsets.pending.group(group);
        TopicOffsets {
            committed: committed.and_then(|topics| topics.get(topic)),
            unstable: pending
                .filter(|_| require_stable)
                .and_then(|topics| topics.get(topic)),
        }
    }

    /// The response for one partition. An offset of a topic other than `id` is ignored; [`Uuid::ZERO`] matches any topic.
    fn partition(&self, index: i32, id: Uuid) -> OffsetFetchResponsePartitions {
        if self
            .unstable
            .is_some_and(|pending| pending.contains_key(&index))
        {
            return no_offset(index, ErrorCode::UNSTABLE_OFFSET_COMMIT);
        }
        let committed = self.committed.and_then(|committed| committed.get(&index));
        match committed.filter(|committed| committed.matches_topic(id)) {
            None => no_offset(index, ErrorCode::NONE),
            Some(committed) => OffsetFetchResponsePartitions {
                partition_index: index,
                committed_offset: committed.offset,
                committed_leader_epoch: committed.leader_epoch,
                metadata: Some(committed.metadata()),
                ..Default::default()
            },
        }
    }
}

/// The response for a partition without an offset to return.
fn no_offset(partition_index: i32, error_code: ErrorCode) -> OffsetFetchResponsePartitions {
    OffsetFetchResponsePartitions {
        partition_index,
        committed_offset: -1,
        committed_leader_epoch: -1,
        metadata: Some(Str::EMPTY),
        error_code,
        ..Default::default()
    }
}

fn topic_response(
    name: Str,
    topic_id: Uuid,
    partitions: Vec<OffsetFetchResponsePartitions>,
) -> OffsetFetchResponseTopics {
    OffsetFetchResponseTopics {
        name,
        topic_id,
        partitions,
        ..Default::default()
    }
}
