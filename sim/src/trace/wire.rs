//! Requests and their answers in plain sentences, for a story: who was told what of which partition, topic or group.
//!
//! Decodes what passed the door of the node. Owns no state.

use bytes::Bytes;
use trialog_core::ids::Uuid;
use trialog_core::wire::{
    ApiKey, ConsumerGroupHeartbeatRequest, ConsumerProtocolAssignment, CreatePartitionsRequest,
    CreateTopicsRequest, DeleteRecordsRequest, DeleteTopicsRequest, ErrorCode, FetchRequest,
    HeartbeatRequest, IncrementalAlterConfigsRequest, JoinGroupRequest, LeaveGroupRequest,
    ListOffsetsRequest, Message, MetadataRequest, OffsetCommitRequest, OffsetFetchRequest,
    OffsetForLeaderEpochRequest, Parts, ProduceRequest, Reader, Request, RequestHeader,
    SyncGroupRequest, batch, decode_response,
};

use super::{Weight, offsets};
use crate::check::RecordId;
use crate::client::records;

/// Bytes before the frame of an answer: its length.
const LENGTH: usize = 4;

/// What a sentence is about.
#[derive(Clone, Debug, Default)]
pub(super) struct Said {
    pub(super) topic: Option<String>,
    pub(super) partition: Option<i32>,
    pub(super) group: Option<String>,
    /// The offsets that it is about, from the first to the end.
    pub(super) offsets: Option<(i64, i64)>,
    /// The partitions that a member is given.
    pub(super) given: Vec<String>,
    /// The records that it is about, from the first to the last.
    pub(super) records: Option<(RecordId, RecordId)>,
    pub(super) weight: Weight,
    /// The sentence without its subject.
    pub(super) text: String,
}

/// A request that waits for its answer.
#[derive(Clone, Debug)]
pub(super) struct Asked {
    pub(super) header: RequestHeader,
    frame: Bytes,
}

/// Names of topics by their ids.
pub(super) type Names<'a> = &'a dyn Fn(Uuid) -> Option<String>;

/// A topic as a message has it: by name, or by id.
fn named(name: &str, id: Uuid, names: Names<'_>) -> Option<String> {
    match name.is_empty() {
        true => names(id),
        false => Some(name.to_owned()),
    }
}

fn answer<R: Request>(parts: &Parts, version: i16) -> Option<R::Response> {
    let frame = parts.to_bytes();
    let frame = (frame.len() > LENGTH).then(|| frame.slice(LENGTH..))?;
    decode_response::<R>(frame, version)
        .ok()
        .map(|(_, body)| body)
}

/// "offset 5", or how an answer says that there is none.
fn place(offset: i64) -> String {
    match offset {
        ..0 => "nothing".to_owned(),
        _ => format!("offset {offset}"),
    }
}

impl Asked {
    pub(super) fn of(frame: &Bytes) -> Option<Asked> {
        let header = RequestHeader::decode(&mut Reader::new(frame.clone())).ok()?;
        let frame = frame.clone();
        Some(Asked { header, frame })
    }

    fn body<M: Message>(&self) -> Option<M> {
        let mut reader = Reader::new(self.frame.clone());
        let header = RequestHeader::decode(&mut reader).ok()?;
        M::decode(&mut reader, header.version).ok()
    }

    /// What came of it; `None`: no answer will ever come.
    pub(super) fn told(&self, parts: Option<&Parts>, names: Names<'_>) -> Vec<Said> {
        let said = match self.header.api {
            ApiKey::Produce => self.produce(parts, names),
            ApiKey::OffsetCommit => self.commit(parts, names),
            _ => parts.and_then(|parts| self.answered(parts, names)),
        };
        said.unwrap_or_else(|| {
            let name = self.header.api.name();
            let text = match parts {
                Some(_) => format!("sends {name} and gets a response"),
                None => format!("has sent {name} and gets no response"),
            };
            vec![Said {
                text,
                ..Said::default()
            }]
        })
    }

    fn answered(&self, parts: &Parts, names: Names<'_>) -> Option<Vec<Said>> {
        match self.header.api {
            ApiKey::Fetch => self.fetch(parts, names),
            ApiKey::ListOffsets => self.list_offsets(parts),
            ApiKey::DeleteRecords => self.delete_records(parts),
            ApiKey::OffsetForLeaderEpoch => self.epochs(parts),
            ApiKey::OffsetFetch => self.committed(parts, names),
            ApiKey::Metadata => self.metadata(parts),
            ApiKey::JoinGroup
            | ApiKey::SyncGroup
            | ApiKey::Heartbeat
            | ApiKey::LeaveGroup
            | ApiKey::ConsumerGroupHeartbeat => self.group(parts, names),
            _ => self.topics(parts),
        }
    }

    fn produce(&self, parts: Option<&Parts>, names: Names<'_>) -> Option<Vec<Said>> {
        let asked: ProduceRequest = self.body()?;
        let answer = match parts {
            Some(parts) => Some(answer::<ProduceRequest>(parts, self.header.version)?),
            None => None,
        };
        let mut said = Vec::new();
        for topic in &asked.topic_data {
            let name = named(&topic.name, topic.topic_id, names);
            for sent in &topic.partition_data {
                let records = sent.records.as_ref().and_then(first_and_last);
                let what =
                    records.map_or("records".to_owned(), |(first, last)| match first == last {
                        true => first.to_string(),
                        false => format!("{first} to {last}"),
                    });
                let count = records.map_or(1, |(first, last)| i64::from(last.nth - first.nth) + 1);
                let at = format!("{}-{}", name.as_deref().unwrap_or("a topic"), sent.index);
                let told = answer.iter().flat_map(|answer| &answer.responses);
                let told = told
                    .filter(|told| told.name == topic.name && told.topic_id == topic.topic_id)
                    .flat_map(|told| &told.partition_responses)
                    .find(|told| told.index == sent.index);
                let mut offsets = None;
                let (weight, text) = match told {
                    Some(told) if told.error_code != ErrorCode::NONE => (
                        Weight::Answer,
                        format!("produces {what} to {at}, rejected: {}", told.error_code),
                    ),
                    Some(told) if told.base_offset >= 0 => {
                        let end = told.base_offset + count;
                        offsets = Some((told.base_offset, end));
                        let place = super::offsets(told.base_offset, end);
                        let text = format!(
                            "gets an acknowledgement for {what} in {at} at {place} (acks={})",
                            if asked.acks == -1 { "all" } else { "1" }
                        );
                        (Weight::Promise, text)
                    }
                    Some(_) => (
                        Weight::Answer,
                        format!("gets a duplicate acknowledgement for {what} in {at}"),
                    ),
                    None if asked.acks == 0 => {
                        (Weight::Answer, format!("produces {what} to {at} (acks=0)"))
                    }
                    None => (
                        Weight::Answer,
                        format!("has sent {what} to {at} and gets no response"),
                    ),
                };
                said.push(Said {
                    topic: name.clone(),
                    partition: Some(sent.index),
                    offsets,
                    records,
                    weight,
                    text,
                    ..Said::default()
                });
            }
        }
        Some(said)
    }

    fn fetch(&self, parts: &Parts, names: Names<'_>) -> Option<Vec<Said>> {
        let answer = answer::<FetchRequest>(parts, self.header.version)?;
        let told = answer.responses.iter().flat_map(|topic| {
            let name = named(&topic.topic, topic.topic_id, names);
            topic
                .partitions
                .iter()
                .map(move |told| (name.clone(), told))
        });
        let said = told.map(|(topic, told)| {
            let name = topic.as_deref().unwrap_or("a topic");
            let at = format!("{name}-{}", told.partition_index);
            let watermark = told.high_watermark;
            let records = told.records.as_ref().map(Parts::to_bytes);
            let read = records.as_ref().and_then(|records| {
                let batches = batch::batches(records).map_while(Result::ok);
                let mut batches = batches.map(|view| view.header);
                let first = batches.next()?;
                let last = batches.last().unwrap_or(first);
                Some((first.base_offset.0, last.next_offset().0))
            });
            let (weight, text) = match read {
                _ if told.error_code != ErrorCode::NONE => (
                    Weight::Answer,
                    format!("cannot read {at}: {}", told.error_code),
                ),
                Some((from, to)) => {
                    let what = offsets(from, to);
                    (
                        Weight::Promise,
                        format!("reads {what} of {at}; its high watermark is {watermark}"),
                    )
                }
                None => (
                    Weight::Trifle,
                    format!("finds nothing new in {at}; its high watermark is {watermark}"),
                ),
            };
            Said {
                topic,
                partition: Some(told.partition_index),
                offsets: read,
                weight,
                text,
                ..Said::default()
            }
        });
        Some(said.collect())
    }

    fn list_offsets(&self, parts: &Parts) -> Option<Vec<Said>> {
        let asked: ListOffsetsRequest = self.body()?;
        let answer = answer::<ListOffsetsRequest>(parts, self.header.version)?;
        let mut said = Vec::new();
        for topic in &answer.topics {
            for told in &topic.partitions {
                let asked = asked.topics.iter().filter(|asked| asked.name == topic.name);
                let asked = asked
                    .flat_map(|asked| &asked.partitions)
                    .find(|asked| asked.partition_index == told.partition_index);
                let what = match asked.map_or(-1, |asked| asked.timestamp) {
                    -1 => "the latest offset".to_owned(),
                    -2 => "the earliest offset".to_owned(),
                    -3 => "the max timestamp".to_owned(),
                    time => format!("the first record from {time} on"),
                };
                let told_what = match told.error_code {
                    ErrorCode::NONE => place(told.offset),
                    error => error.to_string(),
                };
                said.push(Said {
                    topic: Some(topic.name.to_string()),
                    partition: Some(told.partition_index),
                    weight: Weight::Answer,
                    text: format!(
                        "queries {}-{} for {what}: {told_what}",
                        topic.name, told.partition_index
                    ),
                    ..Said::default()
                });
            }
        }
        Some(said)
    }

    fn delete_records(&self, parts: &Parts) -> Option<Vec<Said>> {
        let answer = answer::<DeleteRecordsRequest>(parts, self.header.version)?;
        let told = answer.topics.iter().flat_map(|topic| {
            let told = topic.partitions.iter();
            told.map(move |told| (&topic.name, told))
        });
        let said = told.map(|(name, told)| {
            let at = format!("{name}-{}", told.partition_index);
            let low = told.low_watermark;
            let done = told.error_code == ErrorCode::NONE;
            Said {
                topic: Some(name.to_string()),
                partition: Some(told.partition_index),
                offsets: done.then_some((0, low)),
                weight: if done {
                    Weight::Promise
                } else {
                    Weight::Answer
                },
                text: match done {
                    true => format!("has deleted the records below {low} in {at}"),
                    false => format!("cannot delete records of {at}: {}", told.error_code),
                },
                ..Said::default()
            }
        });
        Some(said.collect())
    }

    fn epochs(&self, parts: &Parts) -> Option<Vec<Said>> {
        let answer = answer::<OffsetForLeaderEpochRequest>(parts, self.header.version)?;
        let told = answer.topics.iter().flat_map(|topic| {
            let told = topic.partitions.iter();
            told.map(move |told| (&topic.topic, told))
        });
        let said = told.map(|(name, told)| Said {
            topic: Some(name.to_string()),
            partition: Some(told.partition),
            weight: Weight::Answer,
            text: format!(
                "learns that leader epoch {} of {name}-{} ends at {}",
                told.leader_epoch,
                told.partition,
                place(told.end_offset)
            ),
            ..Said::default()
        });
        Some(said.collect())
    }

    fn commit(&self, parts: Option<&Parts>, names: Names<'_>) -> Option<Vec<Said>> {
        let asked: OffsetCommitRequest = self.body()?;
        let answer = match parts {
            Some(parts) => Some(answer::<OffsetCommitRequest>(parts, self.header.version)?),
            None => None,
        };
        let mut said = Vec::new();
        for topic in &asked.topics {
            let name = named(&topic.name, topic.topic_id, names);
            for sent in &topic.partitions {
                let told = answer.iter().flat_map(|answer| &answer.topics);
                let told = told
                    .filter(|told| told.name == topic.name && told.topic_id == topic.topic_id)
                    .flat_map(|told| &told.partitions)
                    .find(|told| told.partition_index == sent.partition_index);
                let epoch = asked.generation_id_or_member_epoch;
                let what = format!(
                    "offset {} of {}-{} in generation {epoch}",
                    sent.committed_offset,
                    name.as_deref().unwrap_or("a topic"),
                    sent.partition_index
                );
                let (weight, text) = match told.map(|told| told.error_code) {
                    Some(ErrorCode::NONE) => (Weight::Promise, format!("has committed {what}")),
                    Some(error) => (Weight::Answer, format!("cannot commit {what}: {error}")),
                    None => (
                        Weight::Answer,
                        format!("has sent a commit of {what} and gets no response"),
                    ),
                };
                said.push(Said {
                    topic: name.clone(),
                    partition: Some(sent.partition_index),
                    group: Some(asked.group_id.to_string()),
                    weight,
                    text,
                    ..Said::default()
                });
            }
        }
        Some(said)
    }

    fn committed(&self, parts: &Parts, names: Names<'_>) -> Option<Vec<Said>> {
        let asked: OffsetFetchRequest = self.body()?;
        let answer = answer::<OffsetFetchRequest>(parts, self.header.version)?;
        let group = &asked.group_id;
        let one = answer.topics.iter().flat_map(|topic| {
            let told = topic.partitions.iter();
            told.map(move |told| {
                let of = (group.to_string(), Some(topic.name.to_string()));
                (
                    of,
                    told.partition_index,
                    told.committed_offset,
                    told.error_code,
                )
            })
        });
        let many = answer.groups.iter().flat_map(|group| {
            group.topics.iter().flat_map(move |topic| {
                let name = named(&topic.name, topic.topic_id, names);
                topic.partitions.iter().map(move |told| {
                    let of = (group.group_id.to_string(), name.clone());
                    (
                        of,
                        told.partition_index,
                        told.committed_offset,
                        told.error_code,
                    )
                })
            })
        });
        let said = one
            .chain(many)
            .map(|((group, topic), index, offset, error)| {
                let told = match error {
                    ErrorCode::NONE => place(offset),
                    error => error.to_string(),
                };
                let at = format!("{}-{index}", topic.as_deref().unwrap_or("a topic"));
                Said {
                    topic,
                    partition: Some(index),
                    weight: Weight::Answer,
                    text: format!("fetches the committed offset of {group} for {at}: {told}"),
                    group: Some(group),
                    ..Said::default()
                }
            });
        Some(said.collect())
    }

    fn group(&self, parts: &Parts, names: Names<'_>) -> Option<Vec<Said>> {
        let version = self.header.version;
        let (mut weight, mut given) = (Weight::Turn, Vec::new());
        let refused = |what: &str, error: ErrorCode| (Weight::Answer, format!("{what}: {error}"));
        let (group, text) = match self.header.api {
            ApiKey::JoinGroup => {
                let asked: JoinGroupRequest = self.body()?;
                let told = answer::<JoinGroupRequest>(parts, version)?;
                let leads = if told.leader == told.member_id {
                    " as its leader"
                } else {
                    ""
                };
                let mut text = format!("joins in generation {}{leads}", told.generation_id);
                if told.error_code != ErrorCode::NONE {
                    (weight, text) = refused("cannot join yet", told.error_code);
                }
                (asked.group_id, text)
            }
            ApiKey::SyncGroup => {
                let asked: SyncGroupRequest = self.body()?;
                let told = answer::<SyncGroupRequest>(parts, version)?;
                given = share(&told.assignment);
                let (share, generation) = (listed(&given), asked.generation_id);
                let mut text = format!("is assigned {share} in generation {generation}");
                if told.error_code != ErrorCode::NONE {
                    (weight, text) = refused("gets no assignment", told.error_code);
                }
                (asked.group_id, text)
            }
            ApiKey::Heartbeat => {
                let asked: HeartbeatRequest = self.body()?;
                let told = answer::<HeartbeatRequest>(parts, version)?;
                let what = format!("heartbeats in generation {}", asked.generation_id);
                let (heavy, text) = match told.error_code {
                    ErrorCode::NONE => (Weight::Trifle, what),
                    error => refused(&what, error),
                };
                weight = heavy;
                (asked.group_id, text)
            }
            ApiKey::LeaveGroup => {
                let asked: LeaveGroupRequest = self.body()?;
                (asked.group_id, "leaves".to_owned())
            }
            _ => {
                let asked: ConsumerGroupHeartbeatRequest = self.body()?;
                let told = answer::<ConsumerGroupHeartbeatRequest>(parts, version)?;
                let epoch = told.member_epoch;
                let text = match &told.assignment {
                    _ if told.error_code != ErrorCode::NONE => {
                        let (heavy, text) = refused("has its heartbeat rejected", told.error_code);
                        weight = heavy;
                        text
                    }
                    _ if asked.member_epoch < 0 => "leaves".to_owned(),
                    Some(share) => {
                        let share = share.topic_partitions.iter().flat_map(|topic| {
                            let name = names(topic.topic_id).unwrap_or_default();
                            let partitions = topic.partitions.iter();
                            partitions.map(move |index| format!("{name}-{index}"))
                        });
                        given = share.collect();
                        format!("is assigned {} in epoch {epoch}", listed(&given))
                    }
                    None => {
                        weight = Weight::Trifle;
                        format!("heartbeats in epoch {epoch}")
                    }
                };
                (asked.group_id, text)
            }
        };
        Some(vec![Said {
            group: Some(group.to_string()),
            given,
            weight,
            text,
            ..Said::default()
        }])
    }

    fn metadata(&self, parts: &Parts) -> Option<Vec<Said>> {
        let answer = answer::<MetadataRequest>(parts, self.header.version)?;
        let said = answer.topics.iter().map(|topic| {
            let name = topic.name.as_ref().map(ToString::to_string);
            let told = match topic.error_code {
                ErrorCode::NONE => format!("{} partitions", topic.partitions.len()),
                error => error.to_string(),
            };
            Said {
                text: format!("lists {}: {told}", name.as_deref().unwrap_or("a topic")),
                topic: name,
                ..Said::default()
            }
        });
        Some(said.collect())
    }

    /// What an admin has changed.
    fn topics(&self, parts: &Parts) -> Option<Vec<Said>> {
        let version = self.header.version;
        let (verb, told): (&str, Vec<(Option<String>, ErrorCode)>) = match self.header.api {
            ApiKey::CreateTopics => {
                let told = answer::<CreateTopicsRequest>(parts, version)?
                    .topics
                    .into_iter();
                let told = told.map(|told| (Some(told.name.to_string()), told.error_code));
                ("create", told.collect())
            }
            ApiKey::DeleteTopics => {
                let told = answer::<DeleteTopicsRequest>(parts, version)?
                    .responses
                    .into_iter();
                let told =
                    told.map(|told| (told.name.map(|name| name.to_string()), told.error_code));
                ("delete", told.collect())
            }
            ApiKey::CreatePartitions => {
                let told = answer::<CreatePartitionsRequest>(parts, version)?
                    .results
                    .into_iter();
                let told = told.map(|told| (Some(told.name.to_string()), told.error_code));
                ("add partitions to", told.collect())
            }
            ApiKey::IncrementalAlterConfigs => {
                let told = answer::<IncrementalAlterConfigsRequest>(parts, version)?;
                let told = told.responses.into_iter();
                let told = told.map(|told| (Some(told.resource_name.to_string()), told.error_code));
                ("configure", told.collect())
            }
            _ => return None,
        };
        let said = told.into_iter().map(|(topic, error)| {
            let done = error == ErrorCode::NONE;
            let end = if done {
                "done".to_owned()
            } else {
                error.to_string()
            };
            Said {
                weight: if done {
                    Weight::Promise
                } else {
                    Weight::Answer
                },
                text: format!(
                    "requests to {verb} {}: {end}",
                    topic.as_deref().unwrap_or("a topic")
                ),
                topic,
                ..Said::default()
            }
        });
        Some(said.collect())
    }
}

/// The first and the last record of a batch.
fn first_and_last(batch: &Bytes) -> Option<(RecordId, RecordId)> {
    let view = batch::batches(batch).next()?.ok()?;
    let values = records::values(&view)?;
    let mut ids = values
        .iter()
        .filter_map(|(_, value)| records::identify(value));
    let first = ids.next()?;
    Some((first, ids.last().unwrap_or(first)))
}

/// The partitions of a member's share in the classic protocol.
fn share(bytes: &Bytes) -> Vec<String> {
    let mut reader = Reader::new(bytes.clone());
    let version = reader.int16("the version").unwrap_or(0);
    let version = version.min(ConsumerProtocolAssignment::MAX_VERSION);
    let share = ConsumerProtocolAssignment::decode(&mut reader, version).unwrap_or_default();
    let share = share.assigned_partitions.iter().flat_map(|own| {
        let partitions = own.partitions.iter();
        partitions.map(|index| format!("{}-{index}", own.topic))
    });
    share.collect()
}

fn listed(names: &[String]) -> String {
    match names.is_empty() {
        true => "nothing".to_owned(),
        false => names.join(", "),
    }
}
