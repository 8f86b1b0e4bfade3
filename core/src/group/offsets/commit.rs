//! OffsetCommit and TxnOffsetCommit: which partitions exist, whether the member may commit, and the records.

use std::collections::BTreeMap;

use super::super::{Asked, Group, Groups, Response, Turn};
use super::{NO_EXPIRY, key, version};
use crate::ids::{ProducerId, Uuid};
use crate::metadata::{Image, Topic};
use crate::mutant::Mutant;
use crate::wire::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use crate::wire::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use crate::wire::{ErrorCode, OffsetCommitRequest, OffsetCommitResponse, OffsetCommitValue, Str};

/// From this version on a topic is named by its id.
const TOPIC_IDS: i16 = 10;
/// From this version on clients know the error GROUP_ID_NOT_FOUND.
const GROUP_ID_NOT_FOUND: i16 = 9;
/// From this version on, TxnOffsetCommit names topics by id and has the error codes of OffsetCommit (KIP-1319).
const TRANSACTIONAL_TOPIC_IDS: i16 = 6;
/// A commit whose records would take more than about so many bytes is refused, as by Kafka: each partition repeats the group's name.
const COMMIT_BYTES_MAX: usize = 16 << 20;
/// The client leaves it to the broker how long offsets are kept.
const DEFAULT_RETENTION: i64 = -1;

/// One topic of a request after a look at the metadata.
struct Checked<'a> {
    name: Str,
    topic_id: Uuid,
    exists: bool,
    known: Vec<&'a OffsetCommitRequestPartition>,
    /// The answer to the other partitions.
    unknown: Vec<OffsetCommitResponsePartition>,
}

impl<'a> Checked<'a> {
    fn new(image: &Image, version: i16, asked: &'a OffsetCommitRequestTopic) -> Checked<'a> {
        let (topic, error) = if version >= TOPIC_IDS {
            let topic = image.topics.by_id(asked.topic_id);
            (topic, ErrorCode::UNKNOWN_TOPIC_ID)
        } else {
            let topic = image.topics.by_name(&asked.name);
            (topic, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
        };
        let exists = |topic: &Topic, partition: &OffsetCommitRequestPartition| {
            topic.partitions.contains_key(&partition.partition_index)
        };
        let (known, unknown): (Vec<_>, Vec<_>) = asked
            .partitions
            .iter()
            .partition(|own| topic.is_some_and(|topic| exists(topic, own)));
        let error = topic.map_or(error, |_| ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
        Checked {
            name: topic.map_or(&asked.name, |topic| &topic.name).clone(),
            topic_id: topic.map_or(asked.topic_id, |topic| topic.id),
            exists: topic.is_some(),
            known,
            unknown: unknown.into_iter().map(|own| answer(own, error)).collect(),
        }
    }

    /// The partitions that exist and whose metadata is short enough.
    fn written(&self, turn: &Turn) -> impl Iterator<Item = &'a OffsetCommitRequestPartition> {
        let known = self.known.iter().copied();
        known.filter(|own| !is_too_large(turn, own.committed_metadata.as_ref()))
    }
}

/// The topics of an answer, as Kafka puts them together: first what is unknown, then what the group says. A topic has one place in it,
/// unless the group alone answers: that repeats what the request repeats.
struct Answered {
    topics: Vec<OffsetCommitResponseTopic>,
    places: BTreeMap<(Str, Uuid), usize>,
    merges: bool,
}

impl Default for Answered {
    fn default() -> Answered {
        Answered {
            topics: Vec::new(),
            places: BTreeMap::new(),
            merges: true,
        }
    }
}

impl Answered {
    fn add(&mut self, topic: &Checked, partitions: Vec<OffsetCommitResponsePartition>) {
        let key = (topic.name.clone(), topic.topic_id);
        match self.places.get(&key) {
            Some(place) if self.merges => self.topics[*place].partitions.extend(partitions),
            _ => {
                self.places.insert(key, self.topics.len());
                self.topics.push(OffsetCommitResponseTopic {
                    name: topic.name.clone(),
                    topic_id: topic.topic_id,
                    partitions,
                    ..Default::default()
                });
            }
        }
    }
}

fn answer(
    asked: &OffsetCommitRequestPartition,
    error_code: ErrorCode,
) -> OffsetCommitResponsePartition {
    OffsetCommitResponsePartition {
        partition_index: asked.partition_index,
        error_code,
        ..Default::default()
    }
}

impl Groups {
    /// Writes offsets that count once the transaction of `producer` commits.
    pub(in super::super) fn commit_transactional_offsets(
        &mut self,
        turn: &mut Turn,
        asked: Asked,
        request: OffsetCommitRequest,
        producer: (ProducerId, i16),
    ) {
        let version = match asked.version >= TRANSACTIONAL_TOPIC_IDS {
            true => TOPIC_IDS,
            false => GROUP_ID_NOT_FOUND,
        };
        turn.producer = Some(producer);
        self.commit_offsets(turn, Asked { version, ..asked }, request);
        if turn.mutants.has(Mutant::PreferTransactionalOffset) {
            self.offsets.postdate(producer.0);
        }
    }

    pub(in super::super) fn commit_offsets(
        &mut self,
        turn: &mut Turn,
        asked: Asked,
        request: OffsetCommitRequest,
    ) {
        let topics = request.topics.iter();
        let topics = topics.map(|topic| Checked::new(turn.image, asked.version, topic));
        let mut topics: Vec<Checked> = topics.collect();
        let mut answered = Answered::default();
        for topic in &mut topics {
            if !topic.exists || !topic.unknown.is_empty() {
                let partitions = std::mem::take(&mut topic.unknown);
                answered.add(topic, partitions);
            }
        }
        answered.merges = !answered.topics.is_empty();
        topics.retain(|topic| !topic.known.is_empty());
        // Kafka asks the group only if there is something to commit.
        let refused = if topics.is_empty() {
            None
        } else {
            self.check_commit(turn, asked.version, &request, &topics)
                .and_then(|()| check_size(turn, &request, &topics))
                .and_then(|()| {
                    self.check_limits(turn, &request.group_id)
                        .map_err(|_| ErrorCode::POLICY_VIOLATION)
                })
                .err()
        };
        for topic in topics {
            let partitions = match refused {
                Some(error) => topic.known.iter().map(|own| answer(own, error)).collect(),
                None => self.commit_topic(turn, &request, &topic),
            };
            answered.add(&topic, partitions);
        }
        let response = OffsetCommitResponse {
            topics: answered.topics,
            ..Default::default()
        };
        turn.reply(asked.waiter, Response::OffsetCommit(response));
    }

    /// May the member commit? A commit is a sign of life of a classic member.
    fn check_commit(
        &mut self,
        turn: &mut Turn,
        version: i16,
        request: &OffsetCommitRequest,
        topics: &[Checked],
    ) -> Result<(), ErrorCode> {
        let member = &request.member_id;
        let instance = request.group_instance_id.as_deref();
        let generation = request.generation_id_or_member_epoch;
        let is_transactional = turn.producer.is_some();
        match self.groups.get(&request.group_id) {
            // Producers from before KIP-447 do not name a member.
            _ if is_transactional
                && generation == -1
                && member.is_empty()
                && instance.is_none() =>
            {
                Ok(())
            }
            // Who manages its partitions by itself needs no group: one of offsets alone comes with the first.
            None if generation < 0 => Ok(()),
            None if version >= GROUP_ID_NOT_FOUND => Err(ErrorCode::GROUP_ID_NOT_FOUND),
            None => Err(ErrorCode::ILLEGAL_GENERATION),
            // A producer's commit is no sign of life of its consumer, and need not wait for the assignment.
            Some(Group::Classic(group)) if is_transactional => {
                match group.check_commit(member, instance, generation, version) {
                    Err(ErrorCode::REBALANCE_IN_PROGRESS) => Ok(()),
                    checked => checked,
                }
            }
            Some(Group::Classic(group)) => {
                let checked = group.check_commit(member, instance, generation, version);
                let rule = Mutant::AcceptCommitOfFormerMember;
                turn.mutants.instead(rule, checked, || Ok(()))?;
                self.classic_member_lives(turn, &request.group_id, member);
                Ok(())
            }
            Some(Group::Consumer(group)) => {
                match group.check_commit(member, instance, generation, version) {
                    Err(ErrorCode::STALE_MEMBER_EPOCH)
                        if turn.mutants.has(Mutant::AcceptStaleMemberEpoch) =>
                    {
                        Ok(())
                    }
                    // A member that has not heard of its newest epoch may commit what has been its own all the while. (KIP-1251.)
                    Err(ErrorCode::STALE_MEMBER_EPOCH | ErrorCode::ILLEGAL_GENERATION) => topics
                        .iter()
                        .flat_map(|topic| topic.written(turn).map(|own| (topic.topic_id, own)))
                        .try_for_each(|(topic, own)| {
                            group.check_commit_of(member, generation, topic, own.partition_index)
                        }),
                    known => known,
                }
            }
        }
    }

    fn commit_topic(
        &mut self,
        turn: &mut Turn,
        request: &OffsetCommitRequest,
        topic: &Checked,
    ) -> Vec<OffsetCommitResponsePartition> {
        let mut partitions = Vec::with_capacity(topic.known.len());
        for own in &topic.known {
            let error = if is_too_large(turn, own.committed_metadata.as_ref()) {
                ErrorCode::OFFSET_METADATA_TOO_LARGE
            } else {
                let mut value = value(turn, request, topic.topic_id, own);
                value.leader_epoch =
                    turn.mutants
                        .instead(Mutant::DropOffsetLeaderEpoch, value.leader_epoch, || -1);
                let version = version(&value);
                let key = key(&request.group_id, &topic.name, own.partition_index);
                self.put(turn, key, Some((value.into(), version)));
                ErrorCode::NONE
            };
            partitions.push(answer(own, error));
        }
        partitions
    }
}

/// May the records of a commit be made, all at once?
fn check_size(
    turn: &Turn,
    request: &OffsetCommitRequest,
    topics: &[Checked],
) -> Result<(), ErrorCode> {
    let sizes = topics.iter().flat_map(|topic| {
        let names = request.group_id.len() + topic.name.len();
        let metadata = topic.written(turn).map(|own| &own.committed_metadata);
        metadata.map(move |own| names + own.as_ref().map_or(0, |own| own.len()))
    });
    if sizes.sum::<usize>() > COMMIT_BYTES_MAX {
        return Err(ErrorCode::UNKNOWN_SERVER_ERROR);
    }
    Ok(())
}

/// Kafka counts as Java does: in UTF-16.
fn is_too_large(turn: &Turn, metadata: Option<&Str>) -> bool {
    let is_larger = |own: &Str| {
        let max = turn.config.int("offset.metadata.max.bytes");
        let max = usize::try_from(max).unwrap_or(0);
        own.len() > max && own.encode_utf16().count() > max
    };
    metadata.is_some_and(|own| !own.is_empty() && is_larger(own))
}

fn value(
    turn: &Turn,
    request: &OffsetCommitRequest,
    topic_id: Uuid,
    partition: &OffsetCommitRequestPartition,
) -> OffsetCommitValue {
    let now = turn.now.wall.0;
    let expire_timestamp = match request.retention_time_ms {
        DEFAULT_RETENTION => NO_EXPIRY,
        retention => now.saturating_add(retention),
    };
    OffsetCommitValue {
        offset: partition.committed_offset,
        leader_epoch: partition.committed_leader_epoch,
        metadata: partition.committed_metadata.clone().unwrap_or_default(),
        commit_timestamp: now,
        expire_timestamp,
        topic_id,
        ..Default::default()
    }
}
