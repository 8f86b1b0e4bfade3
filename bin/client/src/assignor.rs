//! The consumer protocol inside JoinGroup and SyncGroup, and the assignors that a group's leader runs.

use std::collections::BTreeMap;

use bytes::Bytes;
use trialog_wire::wire::{
    ConsumerProtocolAssignment, Message, Reader, Str, Writer, consumer_protocol_assignment,
};

use super::error::{Error, Result};
use super::topic_partition::{TopicPartition, by_topic};

/// The protocol type of consumer groups.
pub const PROTOCOL_TYPE: &str = "consumer";
/// The supported assignors, the preferred one first.
pub const NAMES: [&str; 2] = ["range", ROUND_ROBIN];
const ROUND_ROBIN: &str = "roundrobin";

/// Assigns the sorted `partitions` to members. `subscriptions` has the topics of each member id.
pub fn assign(
    assignor: &str,
    subscriptions: &BTreeMap<Str, Vec<Str>>,
    partitions: &[TopicPartition],
) -> BTreeMap<Str, Vec<TopicPartition>> {
    let mut assignments: BTreeMap<Str, Vec<_>> = subscriptions
        .keys()
        .map(|id| (id.clone(), Vec::new()))
        .collect();
    let mut assigned = 0;
    for topic in partitions.chunk_by(|a, b| a.topic == b.topic) {
        let members: Vec<&Str> = subscriptions
            .iter()
            .filter(|(_, topics)| topics.contains(&topic[0].topic))
            .map(|(id, _)| id)
            .collect();
        if members.is_empty() {
            continue;
        }
        for (index, partition) in topic.iter().enumerate() {
            let member = match assignor {
                ROUND_ROBIN => assigned % members.len(),
                _ => index * members.len() / topic.len(),
            };
            assignments
                .entry(members[member].clone())
                .or_default()
                .push(partition.clone());
            assigned += 1;
        }
    }
    assignments
}

/// Encodes a subscription or assignment in version 0, which every client reads.
pub fn encode(message: &impl Message) -> Result<Bytes> {
    let mut writer = Writer::new();
    writer.int16(0);
    message.encode(&mut writer, 0).map_err(Error::fatal)?;
    Ok(writer.into_bytes())
}

/// Decodes the version 0 fields of a subscription or assignment. Later versions only append fields.
pub fn decode<M: Message>(bytes: &Bytes) -> Result<M> {
    if bytes.is_empty() {
        return Ok(M::default());
    }
    let mut reader = Reader::new(bytes.clone());
    reader
        .int16("version")
        .and_then(|_| M::decode(&mut reader, 0))
        .map_err(|error| {
            Error::fatal(format_args!(
                "a group member sent an invalid {}: {error}",
                M::NAME
            ))
        })
}

/// Encodes the partitions of one member.
pub fn encode_assignment(partitions: &[TopicPartition]) -> Result<Bytes> {
    let topic = |topic, partitions| consumer_protocol_assignment::TopicPartition {
        topic,
        partitions,
        ..Default::default()
    };
    encode(&ConsumerProtocolAssignment {
        assigned_partitions: by_topic(partitions, |partition| partition.index, topic),
        ..Default::default()
    })
}

/// Decodes the partitions of one member, sorted.
pub fn decode_assignment(bytes: &Bytes) -> Result<Vec<TopicPartition>> {
    let mut partitions = Vec::new();
    for topic in decode::<ConsumerProtocolAssignment>(bytes)?.assigned_partitions {
        partitions.extend(
            topic
                .partitions
                .iter()
                .map(|index| TopicPartition::new(&topic.topic, *index)),
        );
    }
    partitions.sort();
    Ok(partitions)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_partition_goes_to_one_subscriber() {
        let subscriptions = BTreeMap::from([
            ("x".into(), vec!["a".into()]),
            ("y".into(), vec!["a".into(), "b".into()]),
        ]);
        let partitions = [("a", 0), ("a", 1), ("a", 2), ("b", 0), ("c", 0)]
            .map(|(topic, index)| TopicPartition::new(&topic.into(), index));
        for (assignor, expected) in [
            ("range", ["a-0 a-1", "a-2 b-0"]),
            (ROUND_ROBIN, ["a-0 a-2", "a-1 b-0"]),
        ] {
            let assigned: Vec<String> = assign(assignor, &subscriptions, &partitions)
                .values()
                .map(|member| {
                    member
                        .iter()
                        .map(ToString::to_string)
                        .collect::<Vec<_>>()
                        .join(" ")
                })
                .collect();
            assert_eq!(assigned, expected);
        }
    }
}
