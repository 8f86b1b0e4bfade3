//! OffsetFetch: of some partitions or of all that the group has offsets in.

use std::collections::{BTreeMap, BTreeSet};

use super::super::{Asked, Group, Groups, Response, Turn};
use super::Committed;
use crate::ids::Uuid;
use crate::metadata::Image;
use crate::wire::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use crate::wire::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartitions, OffsetFetchResponseTopics,
};
use crate::wire::{ErrorCode, Str};

/// From this version on a topic is named by its id.
const TOPIC_IDS: i16 = 10;

impl Groups {
    pub(in super::super) fn fetch_offsets(
        &self,
        turn: &mut Turn,
        asked: Asked,
        request: OffsetFetchRequestGroup,
        require_stable: bool,
    ) {
        let with_ids = asked.version >= TOPIC_IDS;
        let response = self.fetched(turn, request, with_ids, require_stable);
        turn.reply(asked.waiter, Response::OffsetFetch(response));
    }

    pub(in super::super) fn fetched(
        &self,
        turn: &Turn,
        request: OffsetFetchRequestGroup,
        with_ids: bool,
        require_stable: bool,
    ) -> OffsetFetchResponseGroup {
        let (topics, error_code) = match (self.check_fetch(&request), &request.topics) {
            (Err(error), _) => (Vec::new(), error),
            (Ok(()), Some(topics)) => {
                let topics = self.fetch_some(turn, &request, topics, with_ids, require_stable);
                (topics, ErrorCode::NONE)
            }
            (Ok(()), None) => {
                let topics = self.fetch_all(turn, &request, with_ids, require_stable);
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

    /// May the member fetch? A group that does not exist has no offsets, which is no error.
    fn check_fetch(&self, request: &OffsetFetchRequestGroup) -> Result<(), ErrorCode> {
        match self.groups.get(&request.group_id) {
            None | Some(Group::Classic(_)) => Ok(()),
            Some(Group::Consumer(group)) => {
                group.check_fetch(request.member_id.as_deref(), request.member_epoch)
            }
        }
    }

    fn fetch_some(
        &self,
        turn: &Turn,
        request: &OffsetFetchRequestGroup,
        topics: &[OffsetFetchRequestTopics],
        with_ids: bool,
        require_stable: bool,
    ) -> Vec<OffsetFetchResponseTopics> {
        let is_known = |topic: &&OffsetFetchRequestTopics| {
            !with_ids || turn.image.topics.by_id(topic.topic_id).is_some()
        };
        // Kafka's order: topics of unknown ids come last.
        let (known, unknown): (Vec<_>, Vec<_>) = topics.iter().partition(is_known);
        // A few bytes that name a partition once more must not bring its metadata once more.
        let mut told = BTreeSet::new();
        let known = known.into_iter().map(|topic| {
            let own = turn.image.topics.by_id(topic.topic_id);
            let own = own.filter(|_| with_ids);
            let name = own.map_or(&topic.name, |own| &own.name).clone();
            let id = own.map_or(Uuid::ZERO, |own| own.id);
            let meant = present(turn.image, &name);
            let of_topic = OfTopic::new(self, &request.group_id, &name, require_stable);
            let partitions = topic.partition_indexes.iter();
            let partitions = partitions.map(|index| {
                let mut own = of_topic.partition(*index, meant);
                let metadata = own.metadata.as_mut().filter(|own| !own.is_empty());
                if let Some(metadata) = metadata
                    && !told.insert((name.clone(), *index))
                {
                    *metadata = Str::EMPTY;
                }
                own
            });
            let partitions = partitions.collect();
            answer(name.clone(), id, partitions)
        });
        let unknown = unknown.into_iter().map(|topic| {
            let partitions = topic.partition_indexes.iter();
            let partitions = partitions.map(|index| none(*index, ErrorCode::UNKNOWN_TOPIC_ID));
            answer(Str::EMPTY, topic.topic_id, partitions.collect())
        });
        known.chain(unknown).collect()
    }

    fn fetch_all(
        &self,
        turn: &Turn,
        request: &OffsetFetchRequestGroup,
        with_ids: bool,
        require_stable: bool,
    ) -> Vec<OffsetFetchResponseTopics> {
        let topics = self.offsets.committed.group(&request.group_id);
        let topics = topics.into_iter().flatten().filter_map(|(name, own)| {
            let id = topic_id(turn.image, name, with_ids)?;
            let of_topic = OfTopic::new(self, &request.group_id, name, require_stable);
            let meant = present(turn.image, name);
            let partitions = own.iter().filter(|(_, own)| own.is_of(meant));
            let partitions = partitions.map(|(index, _)| of_topic.partition(*index, meant));
            let partitions: Vec<_> = partitions.collect();
            (!partitions.is_empty()).then(|| answer(name.clone(), id, partitions))
        });
        topics.collect()
    }
}

/// The topic that has this name now; [`Uuid::ZERO`] if there is none. A crash may have left offsets of one that was deleted.
fn present(image: &Image, name: &str) -> Uuid {
    image.topics.id(name).unwrap_or(Uuid::ZERO)
}

/// The id to answer with; `None` if the answer cannot name the topic.
fn topic_id(image: &Image, name: &str, with_ids: bool) -> Option<Uuid> {
    if with_ids {
        image.topics.id(name)
    } else {
        Some(Uuid::ZERO)
    }
}

/// What a group has in one topic.
struct OfTopic<'a> {
    committed: Option<&'a BTreeMap<i32, Committed>>,
    /// Partitions whose offset an open transaction may change; `None` if the client does not mind.
    unstable: Option<&'a BTreeMap<i32, BTreeMap<crate::ids::ProducerId, Committed>>>,
}

impl<'a> OfTopic<'a> {
    fn new(groups: &'a Groups, group: &str, topic: &str, require_stable: bool) -> OfTopic<'a> {
        let committed = groups.offsets.committed.group(group);
        let pending = groups.offsets.pending.group(group);
        OfTopic {
            committed: committed.and_then(|topics| topics.get(topic)),
            unstable: pending
                .filter(|_| require_stable)
                .and_then(|topics| topics.get(topic)),
        }
    }

    /// `id`: which topic of this name is meant; [`Uuid::ZERO`] if any is.
    fn partition(&self, index: i32, id: Uuid) -> OffsetFetchResponsePartitions {
        if self.unstable.is_some_and(|own| own.contains_key(&index)) {
            return none(index, ErrorCode::UNSTABLE_OFFSET_COMMIT);
        }
        let own = self.committed.and_then(|own| own.get(&index));
        match own.filter(|own| own.is_of(id)) {
            None => none(index, ErrorCode::NONE),
            Some(own) => OffsetFetchResponsePartitions {
                partition_index: index,
                committed_offset: own.offset,
                committed_leader_epoch: own.leader_epoch,
                metadata: Some(own.metadata()),
                ..Default::default()
            },
        }
    }
}

/// The partition has no offset that could be told.
fn none(partition_index: i32, error_code: ErrorCode) -> OffsetFetchResponsePartitions {
    OffsetFetchResponsePartitions {
        partition_index,
        committed_offset: -1,
        committed_leader_epoch: -1,
        metadata: Some(Str::EMPTY),
        error_code,
        ..Default::default()
    }
}

fn answer(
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
