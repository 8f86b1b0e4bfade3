//! The protocols that classic members offer, and the consumer protocol inside their metadata and assignments.

use std::collections::BTreeSet;

use bytes::Bytes;
use trialog_metadata::Image;
use trialog_wire::wire::consumer_protocol_assignment::TopicPartition;
use trialog_wire::wire::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, JoinGroupRequest, Message, Reader,
    Str, Writer,
};

use super::outcome::{Partitions, flatten};

/// Names and metadata, in the member's order of preference.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Protocols(pub Vec<(Str, Bytes)>);

impl Protocols {
    pub(super) fn of(request: &JoinGroupRequest) -> Protocols {
        let mut seen = BTreeSet::new();
        let offered = request
            .protocols
            .iter()
            .filter(|protocol| seen.insert(&protocol.name));
        Protocols(
            offered
                .map(|protocol| (protocol.name.clone(), protocol.metadata.clone()))
                .collect(),
        )
    }

    pub(super) fn metadata(&self, name: &str) -> Bytes {
        let found = self.0.iter().find(|(offered, _)| offered.as_str() == name);
        found
            .map(|(_, metadata)| metadata.clone())
            .unwrap_or_default()
    }

    pub(super) fn first(&self) -> (Str, Bytes) {
        self.0.first().cloned().unwrap_or_default()
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &Str> {
        self.0.iter().map(|(name, _)| name)
    }

    /// The first of these protocols that all members support.
    pub(super) fn vote(&self, members: &[&Protocols]) -> Option<&Str> {
        self.names().find(|name| {
            members
                .iter()
                .all(|member| member.names().any(|offered| offered == *name))
        })
    }
}

pub(super) fn votes(name: &Str, members: &[&Protocols]) -> usize {
    members
        .iter()
        .filter(|member| member.vote(members) == Some(name))
        .count()
}

pub(super) fn subscription(metadata: Bytes) -> Option<ConsumerProtocolSubscription> {
    decode(metadata)
}

/// A classic group reads a subscription as version 0, like Kafka's `ClassicGroup.computeSubscribedTopics`.
pub(super) fn topics(metadata: Bytes) -> Option<Vec<Str>> {
    let mut reader = Reader::new(metadata);
    reader.int16("version").ok()?;
    Some(
        ConsumerProtocolSubscription::decode(&mut reader, 0)
            .ok()?
            .topics,
    )
}

/// `None` also for an assignment with user data, like Kafka's `ConsumerGroup.fromClassicGroup`.
pub(super) fn decode_assignment(bytes: Bytes, image: &Image) -> Option<Partitions> {
    if bytes.is_empty() {
        return Some(Partitions::new());
    }
    let assignment: ConsumerProtocolAssignment = decode(bytes)?;
    if assignment.user_data.is_some_and(|data| !data.is_empty()) {
        return None;
    }
    let topics = assignment.assigned_partitions.iter();
    Some(flatten(topics.filter_map(|topic| {
        Some((image.topics.id(&topic.topic)?, &topic.partitions))
    })))
}

/// Encodes an assignment in the version of the member's `metadata`.
pub(super) fn encode_assignment(partitions: &Partitions, metadata: Bytes, image: &Image) -> Bytes {
    let partitions: Vec<_> = partitions.iter().collect();
    let topics = partitions
        .chunk_by(|left, right| left.0 == right.0)
        .filter_map(|chunk| {
            Some(TopicPartition {
                topic: image.topics.by_id(chunk[0].0)?.name.clone(),
                partitions: chunk.iter().map(|(_, index)| *index).collect(),
                ..Default::default()
            })
        });
    let assignment = ConsumerProtocolAssignment {
        assigned_partitions: topics.collect(),
        ..Default::default()
    };
    let version = Reader::new(metadata).int16("version").unwrap_or(0);
    let version = version.clamp(0, ConsumerProtocolAssignment::MAX_VERSION);
    let mut writer = Writer::new();
    writer.int16(version);
    assignment
        .encode(&mut writer, version)
        .expect("the version is a known one");
    writer.into_bytes()
}

fn decode<M: Message>(bytes: Bytes) -> Option<M> {
    let mut reader = Reader::new(bytes);
    let version = reader.int16("version").ok()?;
    M::decode(&mut reader, version.min(M::MAX_VERSION)).ok()
}
