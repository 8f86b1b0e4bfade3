//! What members of the classic protocol say and hear within JoinGroup and SyncGroup: Kafka's `ConsumerProtocol`.

use bytes::Bytes;

use super::records::by_topic;
use super::{Target, TopicPartition};
use crate::metadata::Image;
use crate::wire::consumer_protocol_assignment::TopicPartition as AssignedTopic;
use crate::wire::{
    ApiKey, ConsumerProtocolAssignment, ConsumerProtocolSubscription, Message, Reader, Str, Writer,
};

/// What a member reads and owns; `None` if it cannot be read.
pub(super) fn subscription(metadata: &Bytes) -> Option<ConsumerProtocolSubscription> {
    decoded(metadata)
}

/// The partitions that a leader gave a member; `None` if they cannot be read, or if there is more that would be lost.
pub(super) fn assignment(bytes: &Bytes, image: &Image) -> Option<Target> {
    if bytes.is_empty() {
        return Some(Target::new());
    }
    let assignment: ConsumerProtocolAssignment = decoded(bytes)?;
    if assignment.user_data.is_some_and(|own| !own.is_empty()) {
        return None;
    }
    let topics = assignment.assigned_partitions.iter();
    let topics = topics.map(|topic| (&topic.topic, &topic.partitions[..]));
    Some(by_id(topics, image).collect())
}

/// An assignment as a member understands it that sent `metadata`.
pub(super) fn assigned(
    partitions: impl Iterator<Item = TopicPartition>,
    metadata: &Bytes,
    image: &Image,
) -> Bytes {
    let topics = by_topic(partitions).into_iter();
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
    let told = Reader::new(metadata.clone()).int16("the version of a subscription");
    let version = told
        .unwrap_or(0)
        .clamp(0, ConsumerProtocolAssignment::MAX_VERSION);
    let mut writer = Writer::new();
    writer.int16(version);
    match assignment.encode(&mut writer, version) {
        Ok(()) => writer.into_bytes(),
        Err(error) => panic!("an assignment cannot be written: {error}"),
    }
}

/// Topics by name; those that do not exist are left out.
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

/// A later version begins as the last one that is known does.
fn decoded<M: Message>(bytes: &Bytes) -> Option<M> {
    let mut reader = Reader::new(bytes.clone());
    // Subscriptions and assignments have the same limits in both group protocols.
    reader.limit_entries(ApiKey::ConsumerGroupHeartbeat);
    let version = reader.int16("the version of the consumer protocol").ok()?;
    M::decode(&mut reader, version.min(M::MAX_VERSION)).ok()
}
