//! Kafka's `ConsumerProtocol`: the subscriptions and assignments that classic members embed in JoinGroup and SyncGroup.

use bytes::Bytes;
use trialog_metadata::Image;
use trialog_wire::consumer_protocol_assignment::TopicPartition as AssignedTopic;
use trialog_wire::{
    ApiKey, ConsumerProtocolAssignment, ConsumerProtocolSubscription, Message, Reader, Str, Writer,
};

use super::{Target, TopicPartition};
use crate::epochs::grouped;

/// Decodes a member's subscription and owned partitions; `None` if they are malformed.
pub(super) fn subscription(metadata: &Bytes) -> Option<ConsumerProtocolSubscription> {
    decoded(metadata)
}

/// Decodes an assignment from a classic leader; `None` if it is malformed, or has user data, which an upgrade would lose.
pub(super) fn assignment(bytes: &Bytes, image: &Image) -> Option<Target> {
    if bytes.is_empty() {
        return Some(Target::new());
    }
    let assignment: ConsumerProtocolAssignment = decoded(bytes)?;
    if assignment.user_data.is_some_and(|data| !data.is_empty()) {
        return None;
    }
    let topics = assignment.assigned_partitions.iter();
    let topics = topics.map(|topic| (&topic.topic, &topic.partitions[..]));
    Some(by_id(topics, image).collect())
}

/// Encodes an assignment in the version of the member's subscription, `metadata`.
pub(super) fn assigned(
    partitions: impl Iterator<Item = TopicPartition>,
    metadata: &Bytes,
    image: &Image,
) -> Bytes {
    let topics = grouped(partitions).into_iter();
    let topics = topics.filter_map(|(id, partitions)| {
        let topic = image.topics.by_id(id)?.name.clone();
        Some(AssignedTopic {
            topic,
            partitions,
            ..Default::default()
        })
    });
    let assignment = ConsumerProtocolAssignment {
        assigned_partitions: topics.collect(),
        ..Default::default()
    };
    let subscription_version = Reader::new(metadata.clone()).int16("the version of a subscription");
    let version = subscription_version
        .unwrap_or(0)
        .clamp(0, ConsumerProtocolAssignment::MAX_VERSION);
    let mut writer = Writer::new();
    writer.int16(version);
    match assignment.encode(&mut writer, version) {
        Ok(()) => writer.into_bytes(),
        Err(error) => panic!("an assignment cannot be written: {error}"),
    }
}

/// Maps topic names to ids, and omits topics that do not exist.
pub(super) fn by_id<'a>(
    topics: impl Iterator<Item = (&'a Str, &'a [i32])>,
    image: &'a Image,
) -> impl Iterator<Item = TopicPartition> {
    topics.flat_map(|(name, partitions)| {
        let id = image.topics.id(name);
        let partitions = partitions.iter();
        partitions.filter_map(move |partition| Some((id?, *partition)))
    })
}

/// Decodes a version-prefixed message. A newer version is read as the latest known one, which is its prefix.
fn decoded<M: Message>(bytes: &Bytes) -> Option<M> {
    let mut reader = Reader::new(bytes.clone());
    // Subscriptions and assignments have the same limits in both group protocols.
    reader.limit_entries(ApiKey::ConsumerGroupHeartbeat);
    let version = reader.int16("the version of the consumer protocol").ok()?;
    M::decode(&mut reader, version.min(M::MAX_VERSION)).ok()
}
