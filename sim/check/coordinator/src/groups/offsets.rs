//! The model of a group's committed offsets: commits, fetches, deletion and expiry. KIP-211, KIP-496.

use trialog_base::config::{LogConfig, broker_key};
use trialog_metadata::{Resource, Topic};
use trialog_wire::ids::{ProducerId, Uuid};
use trialog_wire::wire::offset_fetch_request::OffsetFetchRequestGroup;
use trialog_wire::wire::{ErrorCode, OffsetCommitRequest, OffsetDeleteRequest, Str};

use super::classic::{Classic, State};
use super::context::{Context, require};
use super::group::{Group, Kind, PendingOffset, StoredOffset};
use super::outcome::{ByPartition, Fetched, Outcome};

/// OffsetCommit and OffsetFetch name topics by id from this version on.
const TOPIC_IDS_SINCE: i16 = 10;

impl Group {
    /// Applies a marker.
    pub(super) fn end_transaction(&mut self, producer: ProducerId, commit: bool) {
        while let Some(at) = self.pending.iter().position(|p| p.producer == producer) {
            let PendingOffset { key, offset, .. } = self.pending.remove(at);
            if let Some(offset) = offset.filter(|_| commit) {
                self.store(key, offset, at);
            }
        }
    }

    /// Stores an offset whose record follows those of the first `earlier` pending offsets.
    fn store(&mut self, key: (Str, i32), offset: StoredOffset, earlier: usize) {
        for pending in self.pending[..earlier].iter_mut().filter(|p| p.key == key) {
            pending.offset = None;
        }
        self.offsets.insert(key, offset);
    }

    /// Applies `require_stable` to the response of an OffsetFetch.
    pub(super) fn stable(&self, mut fetched: Outcome) -> Outcome {
        if let Outcome::Offsets(offsets) = &mut fetched {
            for pending in &self.pending {
                let entry = offsets.entry(pending.key.clone());
                entry.and_modify(|offset| *offset = Err(ErrorCode::UNSTABLE_OFFSET_COMMIT));
            }
        }
        fetched
    }

    /// `producer` is set for a TxnOffsetCommit.
    pub(super) fn commit(
        &mut self,
        cx: &mut Context,
        version: i16,
        request: &OffsetCommitRequest,
        producer: Option<ProducerId>,
    ) -> Outcome {
        let (mut unknown, mut known, mut writes) =
            (ByPartition::new(), ByPartition::new(), ByPartition::new());
        let now_ms = cx.now.wall.0;
        for sent in &request.topics {
            let topic = find_topic(cx, version, &sent.name, sent.topic_id);
            for partition in &sent.partitions {
                let key = (
                    topic.map_or(&sent.name, |topic| &topic.name).clone(),
                    partition.partition_index,
                );
                let metadata = partition.committed_metadata.clone().unwrap_or_default();
                match topic {
                    Err(error) => unknown.insert(key, error),
                    Ok(topic) if !topic.partitions.contains_key(&key.1) => {
                        unknown.insert(key, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
                    }
                    Ok(_)
                        if metadata.encode_utf16().count()
                            > cx.limit(broker_key::OFFSET_METADATA_MAX_BYTES) =>
                    {
                        known.insert(key, ErrorCode::OFFSET_METADATA_TOO_LARGE)
                    }
                    Ok(topic) => {
                        let offset = StoredOffset {
                            value: (
                                partition.committed_offset,
                                partition.committed_leader_epoch,
                                metadata,
                            ),
                            topic_id: topic.id,
                            committed_at_ms: now_ms,
                            expires_at_ms: (request.retention_time_ms != -1)
                                .then(|| now_ms + request.retention_time_ms),
                        };
                        writes.insert(key.clone(), offset);
                        known.insert(key, ErrorCode::NONE)
                    }
                };
            }
        }
        // Producers from before KIP-447 name no member.
        let is_anonymous = request.generation_id_or_member_epoch == -1
            && request.member_id.is_empty()
            && request.group_instance_id.is_none();
        let admitted = match &mut self.kind {
            _ if known.is_empty() => Ok(()),
            Kind::Absent if request.generation_id_or_member_epoch < 0 => {
                require(!cx.is_at_limit, ErrorCode::POLICY_VIOLATION)
            }
            Kind::Absent if version >= 9 => Err(ErrorCode::GROUP_ID_NOT_FOUND),
            Kind::Absent => Err(ErrorCode::ILLEGAL_GENERATION),
            _ if producer.is_some() && is_anonymous => Ok(()),
            Kind::Classic(group) => group.admit_commit(cx, request, producer.is_some()),
            Kind::Streams(group) => group.admit_commit(version, request, writes.keys()),
            Kind::Consumer(group) => {
                let partitions = writes
                    .iter()
                    .map(|((_, index), offset)| (offset.topic_id, *index));
                group.admit_commit(version, request, &partitions.collect())
            }
        };
        match admitted {
            Err(error) => known.values_mut().for_each(|code| *code = error),
            Ok(()) if writes.is_empty() => {}
            Ok(()) => {
                cx.must_write = true;
                for (key, offset) in writes {
                    match producer {
                        Some(producer) => self.pending.push(PendingOffset {
                            producer,
                            key,
                            offset: Some(offset),
                        }),
                        None => self.store(key, offset, self.pending.len()),
                    }
                }
                if matches!(self.kind, Kind::Absent) {
                    self.kind = Kind::Classic(Classic::default());
                }
            }
        }
        known.extend(unknown);
        Outcome::PartitionCodes(known)
    }

    pub(super) fn fetch(
        &self,
        cx: &Context,
        version: i16,
        request: &OffsetFetchRequestGroup,
    ) -> Result<Outcome, ErrorCode> {
        if let Kind::Consumer(group) = &self.kind
            && (request.member_id.is_some() || request.member_epoch >= 0)
        {
            let member = request
                .member_id
                .as_ref()
                .and_then(|id| group.members.get(id));
            member
                .ok_or(ErrorCode::UNKNOWN_MEMBER_ID)?
                .check_epoch(request.member_epoch)?;
        }
        if let Kind::Streams(group) = &self.kind
            && (request.member_id.is_some() || request.member_epoch >= 0)
        {
            group.check_epoch(request.member_id.as_ref(), request.member_epoch)?;
        }
        let mut all = self.visible_offsets(cx);
        let Some(topics) = &request.topics else {
            all.retain(|(name, _), _| {
                version < TOPIC_IDS_SINCE || cx.image.topics.id(name).is_some()
            });
            return Ok(Outcome::Offsets(all));
        };
        let mut offsets = ByPartition::new();
        for sent in topics {
            let topic = find_topic(cx, version, &sent.name, sent.topic_id);
            for index in &sent.partition_indexes {
                let key = (
                    topic.map_or(&sent.name, |topic| &topic.name).clone(),
                    *index,
                );
                let fetched = match topic {
                    Err(error @ ErrorCode::UNKNOWN_TOPIC_ID) => Err(error),
                    _ => all.get(&key).cloned().unwrap_or(Ok((-1, -1, Str::EMPTY))),
                };
                offsets.insert(key, fetched);
            }
        }
        Ok(Outcome::Offsets(offsets))
    }

    /// Leaves out the offsets of an earlier topic of the same name. The record of an offset with its own expiry has no topic id.
    pub(super) fn visible_offsets(&self, cx: &Context) -> ByPartition<Result<Fetched, ErrorCode>> {
        let visible = self.offsets.iter().filter(|((name, _), offset)| {
            offset.expires_at_ms.is_some()
                || cx
                    .image
                    .topics
                    .id(name)
                    .is_none_or(|id| id == offset.topic_id)
        });
        visible
            .map(|(key, offset)| (key.clone(), Ok(offset.value.clone())))
            .collect()
    }

    pub(super) fn delete_offsets(
        &mut self,
        cx: &mut Context,
        request: &OffsetDeleteRequest,
    ) -> Result<Outcome, ErrorCode> {
        match &self.kind {
            Kind::Absent => return Err(ErrorCode::GROUP_ID_NOT_FOUND),
            Kind::Classic(group) => require(
                group.has_consumers() || self.is_empty(),
                ErrorCode::NON_EMPTY_GROUP,
            )?,
            Kind::Streams(_) | Kind::Consumer(_) => {}
        }
        let mut codes = ByPartition::new();
        for sent in &request.topics {
            let topic = cx.image.topics.by_name(&sent.name);
            for partition in &sent.partitions {
                let key = (sent.name.clone(), partition.partition_index);
                let code = if !topic.is_some_and(|topic| topic.partitions.contains_key(&key.1)) {
                    ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
                } else if is_subscribed(&self.kind, &sent.name) {
                    ErrorCode::GROUP_SUBSCRIBED_TO_TOPIC
                } else {
                    let pending = self
                        .pending
                        .extract_if(.., |pending| pending.key == key)
                        .count();
                    cx.must_write |= self.offsets.remove(&key).is_some() || pending > 0;
                    ErrorCode::NONE
                };
                codes.insert(key, code);
            }
        }
        Ok(Outcome::PartitionCodes(codes))
    }

    /// Removes expired offsets, and then the group if it has neither members nor offsets.
    pub(super) fn expire_offsets(&mut self, cx: &Context, rule: Expiry) {
        for key in self.expired_offsets(cx, rule) {
            self.offsets.remove(&key);
        }
        if self.offsets.is_empty() && self.pending.is_empty() && self.is_empty() {
            *self = Group::default();
        }
    }

    pub(super) fn expired_offsets(&self, cx: &Context, rule: Expiry) -> Vec<(Str, i32)> {
        let empty_since_ms = match &self.kind {
            Kind::Classic(group) if !group.protocol_type.is_empty() => match group.state {
                State::Empty => Some(group.empty_since_ms),
                State::Stable if group.has_consumers() => None,
                _ => return Vec::new(),
            },
            _ => None,
        };
        let expired = self.offsets.iter().filter(|(key @ (topic, _), offset)| {
            let since_ms = empty_since_ms.unwrap_or(offset.committed_at_ms);
            let age_ms = cx.expiry.written_age_ms(since_ms);
            let default_ms = cx
                .expiry
                .cutoff_ms(age_ms)
                .saturating_add(rule.retention_ms(cx, topic));
            cx.expiry.ms() >= offset.expires_at_ms.unwrap_or(default_ms)
                && !rule.is_resumable(cx, key, offset)
                && !is_subscribed(&self.kind, topic)
                && !self.pending.iter().any(|pending| pending.key == **key)
        });
        expired.map(|(key, _)| key.clone()).collect()
    }
}

/// A rule by which offsets expire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Expiry {
    /// After `offsets.retention.minutes`. It applies at a limit.
    Kafka,
    /// Unless that is set, also not before their topic's retention, and only below the log start.
    WithTopic,
}

impl Expiry {
    pub(super) fn is_extended(cx: &Context) -> bool {
        !cx.config.set().contains_key("offsets.retention.minutes")
    }

    /// Whether the offset must stay because its group may still get records from there. Only the
    /// report of the partition's current leader shows that it cannot.
    fn is_resumable(self, cx: &Context, (name, index): &(Str, i32), offset: &StoredOffset) -> bool {
        let is_default =
            self == Expiry::WithTopic && Expiry::is_extended(cx) && offset.expires_at_ms.is_none();
        let topic = cx.image.topics.by_name(name);
        let topic = topic.filter(|topic| is_default && topic.id == offset.topic_id);
        let Some(partition) = topic.and_then(|topic| topic.partitions.get(index)) else {
            return false;
        };
        match cx.log_starts.get(&(offset.topic_id, *index)) {
            Some(start) if start.leader_epoch == partition.leader_epoch => {
                start.offset.0 <= offset.value.0
            }
            Some(_) | None => true,
        }
    }

    fn retention_ms(self, cx: &Context, topic: &Str) -> i64 {
        let kafka_ms = cx.config.offsets_retention_minutes() * 60_000;
        if self == Expiry::Kafka || !Expiry::is_extended(cx) || cx.image.topics.id(topic).is_none()
        {
            return kafka_ms;
        }
        let overrides = cx.image.config(&Resource::topic(topic.clone()));
        match LogConfig::resolve(cx.config, overrides) {
            LogConfig {
                delete: true,
                retention_ms: ms @ 0..,
                ..
            } => ms.max(kafka_ms),
            _ => i64::MAX,
        }
    }
}

fn is_subscribed(kind: &Kind, topic: &Str) -> bool {
    match kind {
        Kind::Absent => false,
        Kind::Streams(group) => group.is_subscribed(topic),
        Kind::Classic(group) => group.is_subscribed(topic),
        Kind::Consumer(group) => group.topics().any(|name| name == topic),
    }
}

fn find_topic<'a>(
    cx: &Context<'a>,
    version: i16,
    name: &str,
    id: Uuid,
) -> Result<&'a Topic, ErrorCode> {
    match version {
        TOPIC_IDS_SINCE.. => cx.image.topics.by_id(id).ok_or(ErrorCode::UNKNOWN_TOPIC_ID),
        _ => cx
            .image
            .topics
            .by_name(name)
            .ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
    }
}
