//! OffsetCommit and TxnOffsetCommit: validates the partitions and the member, and writes the offset records.

use std::collections::BTreeMap;

use trialog_base::event::AdminChange;
use trialog_base::mutate;
use trialog_metadata::{Image, Topic};
use trialog_wire::ids::{ProducerId, Uuid};
use trialog_wire::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use trialog_wire::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use trialog_wire::{ErrorCode, OffsetCommitRequest, OffsetCommitResponse, OffsetCommitValue, Str};

use super::super::{CoordinatorContext, Group, Groups, RequestContext, Response};
use super::{NO_EXPIRY, key, version};
use crate::instrumentation::{Mark, Mutant};

/// From this version on a topic is named by its id.
const TOPIC_IDS: i16 = 10;
/// From this version on clients know the error GROUP_ID_NOT_FOUND.
const GROUP_ID_NOT_FOUND: i16 = 9;
/// From this version on, TxnOffsetCommit names topics by id and has the error codes of OffsetCommit (KIP-1319).
const TRANSACTIONAL_TOPIC_IDS: i16 = 6;
/// A commit whose records would exceed roughly this many bytes is rejected, as in Kafka. Each partition's record repeats the group id.
const COMMIT_BYTES_MAX: usize = 16 << 20;
/// The `retention_time_ms` that selects the broker's retention.
const DEFAULT_RETENTION: i64 = -1;

/// One topic of a request, with its partitions split by whether they exist in the metadata.
struct CheckedTopic<'a> {
    name: Str,
    topic_id: Uuid,
    exists: bool,
    known: Vec<&'a OffsetCommitRequestPartition>,
    /// The error responses for the partitions that do not exist.
    unknown: Vec<OffsetCommitResponsePartition>,
}

impl<'a> CheckedTopic<'a> {
    fn new(
        image: &Image,
        version: i16,
        requested: &'a OffsetCommitRequestTopic,
    ) -> CheckedTopic<'a> {
        let (topic, error) = if version >= TOPIC_IDS {
            let topic = image.topics.by_id(requested.topic_id);
            (topic, ErrorCode::UNKNOWN_TOPIC_ID)
        } else {
            let topic = image.topics.by_name(&requested.name);
            (topic, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
        };
        let exists = |topic: &Topic, partition: &OffsetCommitRequestPartition| {
            topic.partitions.contains_key(&partition.partition_index)
        };
        let (known, unknown): (Vec<_>, Vec<_>) = requested
            .partitions
            .iter()
            .partition(|partition| topic.is_some_and(|topic| exists(topic, partition)));
        let error = topic.map_or(error, |_| ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
        CheckedTopic {
            name: topic.map_or(&requested.name, |topic| &topic.name).clone(),
            topic_id: topic.map_or(requested.topic_id, |topic| topic.id),
            exists: topic.is_some(),
            known,
            unknown: unknown
                .into_iter()
                .map(|partition| partition_response(partition, error))
                .collect(),
        }
    }

    /// The partitions that exist and whose metadata is within the size limit.
    fn written(
        &self,
        ctx: &CoordinatorContext,
    ) -> impl Iterator<Item = &'a OffsetCommitRequestPartition> {
        let known = self.known.iter().copied();
        known.filter(|partition| !is_too_large(ctx, partition.committed_metadata.as_ref()))
    }
}

/// Builds the topics of a response in Kafka's order: unknown topics and partitions first, then the group's results. Each topic appears once,
/// unless nothing is unknown: then a topic that the request repeats is repeated.
struct ResponseTopics {
    topics: Vec<OffsetCommitResponseTopic>,
    indexes: BTreeMap<(Str, Uuid), usize>,
    merges: bool,
}

impl Default for ResponseTopics {
    fn default() -> ResponseTopics {
        ResponseTopics {
            topics: Vec::new(),
            indexes: BTreeMap::new(),
            merges: true,
        }
    }
}

impl ResponseTopics {
    fn add(&mut self, topic: &CheckedTopic, partitions: Vec<OffsetCommitResponsePartition>) {
        let key = (topic.name.clone(), topic.topic_id);
        match self.indexes.get(&key) {
            Some(index) if self.merges => self.topics[*index].partitions.extend(partitions),
            _ => {
                self.indexes.insert(key, self.topics.len());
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

fn partition_response(
    partition: &OffsetCommitRequestPartition,
    error_code: ErrorCode,
) -> OffsetCommitResponsePartition {
    OffsetCommitResponsePartition {
        partition_index: partition.partition_index,
        error_code,
        ..Default::default()
    }
}

impl Groups {
    /// Writes offsets that take effect when the transaction of `producer` commits.
    pub(crate) fn commit_transactional_offsets(
        &mut self,
        ctx: &mut CoordinatorContext,
        request_ctx: RequestContext,
        request: OffsetCommitRequest,
        producer: (ProducerId, i16),
    ) {
        let version = match request_ctx.version >= TRANSACTIONAL_TOPIC_IDS {
            true => TOPIC_IDS,
            false => GROUP_ID_NOT_FOUND,
        };
        ctx.producer = Some(producer);
        self.commit_offsets(
            ctx,
            RequestContext {
                version,
                ..request_ctx
            },
            request,
        );
        mutate!(ctx.mutants, Mutant::PreferTransactionalOffset
            => self.offsets.postdate(producer.0));
    }

    pub(crate) fn commit_offsets(
        &mut self,
        ctx: &mut CoordinatorContext,
        request_ctx: RequestContext,
        request: OffsetCommitRequest,
    ) {
        let topics = request.topics.iter();
        let topics = topics.map(|topic| CheckedTopic::new(ctx.image, request_ctx.version, topic));
        let mut topics: Vec<CheckedTopic> = topics.collect();
        let mut response_topics = ResponseTopics::default();
        for topic in &mut topics {
            if !topic.exists || !topic.unknown.is_empty() {
                let partitions = std::mem::take(&mut topic.unknown);
                response_topics.add(topic, partitions);
            }
        }
        response_topics.merges = !response_topics.topics.is_empty();
        topics.retain(|topic| !topic.known.is_empty());
        // Kafka validates the group only if there is something to commit.
        let rejection = if topics.is_empty() {
            None
        } else {
            self.check_commit(ctx, request_ctx.version, &request, &topics)
                .and_then(|()| check_size(ctx, &request, &topics))
                .and_then(|()| {
                    self.check_limits(ctx, &request.group_id)
                        .map_err(|_| ErrorCode::POLICY_VIOLATION)
                })
                .err()
        };
        if !topics.is_empty() {
            self.report_commit(ctx, &request, rejection);
        }
        if rejection.is_none() {
            self.audit_resets(ctx, &request_ctx, &request, &topics);
        }
        for topic in topics {
            let partitions = match rejection {
                Some(error) => topic
                    .known
                    .iter()
                    .map(|partition| partition_response(partition, error))
                    .collect(),
                None => self.commit_topic(ctx, &request, &topic),
            };
            response_topics.add(&topic, partitions);
        }
        let response = OffsetCommitResponse {
            topics: response_topics.topics,
            ..Default::default()
        };
        ctx.reply(request_ctx.waiter, Response::OffsetCommit(response));
    }

    /// Call before the offsets are written.
    fn audit_resets(
        &self,
        ctx: &mut CoordinatorContext,
        sender: &RequestContext,
        request: &OffsetCommitRequest,
        topics: &[CheckedTopic],
    ) {
        if request.generation_id_or_member_epoch >= 0 || ctx.producer.is_some() {
            return;
        }
        let group = &request.group_id;
        let changes = topics.iter().filter_map(|topic| {
            let named = (topic.name.as_str(), topic.topic_id);
            let reset = |commit| self.offsets.reset_by(sender, group, named, commit);
            let offsets = Vec::from_iter(topic.written(ctx).filter_map(reset));
            (!offsets.is_empty()).then(|| AdminChange::OffsetsReset {
                group: group.clone(),
                topic: topic.name.clone(),
                offsets,
            })
        });
        let changes = Vec::from_iter(changes);
        ctx.audit(|| sender.requester(), changes);
    }

    /// Checks that the member can commit. A non-transactional commit also restarts the session of a classic member.
    fn check_commit(
        &mut self,
        ctx: &mut CoordinatorContext,
        version: i16,
        request: &OffsetCommitRequest,
        topics: &[CheckedTopic],
    ) -> Result<(), ErrorCode> {
        let member = &request.member_id;
        let instance = request.group_instance_id.as_deref();
        let generation = request.generation_id_or_member_epoch;
        let is_transactional = ctx.producer.is_some();
        match self.groups.get(&request.group_id) {
            // Producers from before KIP-447 do not name a member.
            _ if is_transactional
                && generation == -1
                && member.is_empty()
                && instance.is_none() =>
            {
                Ok(())
            }
            // A client that assigns its partitions manually needs no existing group. Its first offset creates a simple group.
            None if generation < 0 => Ok(()),
            None if version >= GROUP_ID_NOT_FOUND => Err(ErrorCode::GROUP_ID_NOT_FOUND),
            None => Err(ErrorCode::ILLEGAL_GENERATION),
            // A transactional commit does not restart the consumer's session, and need not wait for the assignment.
            Some(Group::Classic(group)) if is_transactional => {
                let checked = group.check_commit(member, instance, generation, version);
                mutate!(ctx.mutants, Mutant::AcceptFencedTransactionalCommit
                    if checked == Err(ErrorCode::ILLEGAL_GENERATION)
                    => return Ok(()));
                match checked {
                    Err(ErrorCode::REBALANCE_IN_PROGRESS) => Ok(()),
                    checked => checked,
                }
            }
            Some(Group::Classic(group)) => {
                let checked = group.check_commit(member, instance, generation, version);
                mutate!(ctx.mutants, Mutant::AcceptCommitOfFormerMember => let checked = Ok(()));
                checked?;
                self.restart_classic_session(ctx, &request.group_id, member);
                Ok(())
            }
            Some(Group::Streams(group)) => {
                let written = topics.iter().flat_map(|topic| {
                    topic
                        .written(ctx)
                        .map(|partition| (&topic.name, partition.partition_index))
                });
                let written = Vec::from_iter(written);
                group.check_commit(ctx, version, request, &written)
            }
            Some(Group::Consumer(group)) => {
                let roster = group.roster();
                let checked = roster.check_commit(member, generation, version);
                mutate!(ctx.mutants, Mutant::AcceptStaleMemberEpoch
                    if checked == Err(ErrorCode::STALE_MEMBER_EPOCH)
                    => return Ok(()));
                match checked {
                    // Accept a stale member epoch if the member has owned each partition since that epoch (KIP-1251).
                    Err(ErrorCode::STALE_MEMBER_EPOCH | ErrorCode::ILLEGAL_GENERATION) => {
                        let written = topics.iter().flat_map(|topic| {
                            topic
                                .written(ctx)
                                .map(|partition| (topic.topic_id, partition.partition_index))
                        });
                        let written: Vec<_> = written.collect();
                        let check = |epoch| {
                            written.iter().try_for_each(|partition| {
                                roster.check_unit_commit(member, epoch, partition)
                            })
                        };
                        let checked = check(generation);
                        mutate!(ctx.mutants, Mutant::AcceptCommitBeforeOwnership
                            => let checked = checked.or(check(generation.saturating_add(1))));
                        checked?;
                        ctx.mark(Mark::EarlierEpochAccepted);
                        Ok(())
                    }
                    known => known,
                }
            }
        }
    }

    fn commit_topic(
        &mut self,
        ctx: &mut CoordinatorContext,
        request: &OffsetCommitRequest,
        topic: &CheckedTopic,
    ) -> Vec<OffsetCommitResponsePartition> {
        let mut partitions = Vec::with_capacity(topic.known.len());
        for partition in &topic.known {
            let error = if is_too_large(ctx, partition.committed_metadata.as_ref()) {
                ErrorCode::OFFSET_METADATA_TOO_LARGE
            } else {
                let value = value(ctx, request, topic.topic_id, partition);
                mutate!(ctx.mutants, Mutant::DropOffsetLeaderEpoch
                    => let value = OffsetCommitValue { leader_epoch: -1, ..value.clone() });
                let version = version(&value);
                let key = key(&request.group_id, &topic.name, partition.partition_index);
                self.put(ctx, key, Some((value.into(), version)));
                ErrorCode::NONE
            };
            partitions.push(partition_response(partition, error));
        }
        partitions
    }
}

/// Checks the total size of a commit's records against [`COMMIT_BYTES_MAX`].
fn check_size(
    ctx: &CoordinatorContext,
    request: &OffsetCommitRequest,
    topics: &[CheckedTopic],
) -> Result<(), ErrorCode> {
    let sizes = topics.iter().flat_map(|topic| {
        let names = request.group_id.len() + topic.name.len();
        let metadata = topic
            .written(ctx)
            .map(|partition| &partition.committed_metadata);
        metadata.map(move |text| names + text.as_ref().map_or(0, |text| text.len()))
    });
    if sizes.sum::<usize>() > COMMIT_BYTES_MAX {
        return Err(ErrorCode::UNKNOWN_SERVER_ERROR);
    }
    Ok(())
}

/// Whether the metadata exceeds `offset.metadata.max.bytes`. Like Kafka, this counts UTF-16 code units.
fn is_too_large(ctx: &CoordinatorContext, metadata: Option<&Str>) -> bool {
    let is_larger = |text: &Str| {
        let max = ctx.config.offset_metadata_max_bytes();
        let max = usize::try_from(max).unwrap_or(0);
        text.len() > max && text.encode_utf16().count() > max
    };
    metadata.is_some_and(|text| !text.is_empty() && is_larger(text))
}

fn value(
    ctx: &CoordinatorContext,
    request: &OffsetCommitRequest,
    topic_id: Uuid,
    partition: &OffsetCommitRequestPartition,
) -> OffsetCommitValue {
    let now = ctx.now.wall.0;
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
