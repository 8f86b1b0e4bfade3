//! The client-side assignors of a classic group, and the encoding of subscriptions and assignments.
//!
//! The strategies are those of Kafka's clients: range, round robin, and a cooperative one, which moves as few partitions as it can, and
//! reassigns a partition only after its owner has revoked it. KIP-429.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use trialog_sim_base::ids::{TopicNo, TopicPartition};
use trialog_sim_base::names::{topic_name, topic_number};
use trialog_wire::wire::consumer_protocol_assignment::TopicPartition as Assigned;
use trialog_wire::wire::consumer_protocol_subscription::TopicPartition as Owned;
use trialog_wire::wire::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, Message, Reader, Str, Writer,
};

/// The group leader's assignment strategy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Strategy {
    /// Each member gets a contiguous range of each topic.
    Range,
    /// The members get the partitions in rotation.
    RoundRobin,
    /// As few partitions as possible change owners.
    Cooperative,
}

impl Strategy {
    /// Its name in JoinGroup.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Strategy::Range => "range",
            Strategy::RoundRobin => "roundrobin",
            Strategy::Cooperative => "cooperative-sticky",
        }
    }

    /// The strategy of this name.
    #[must_use]
    pub fn named(name: &str) -> Option<Strategy> {
        let all = [Strategy::Range, Strategy::RoundRobin, Strategy::Cooperative];
        all.into_iter().find(|strategy| strategy.name() == name)
    }
}

/// A member's subscription.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Subscription {
    /// The subscribed topics.
    pub topics: Vec<TopicNo>,
    /// The partitions that it has not revoked.
    pub owned: Vec<TopicPartition>,
}

const VERSION: i16 = 3;

/// A version above [`VERSION`] has the same fields.
fn message(version: i16, body: &impl Message) -> Bytes {
    let mut writer = Writer::new();
    writer.int16(version);
    match body.encode(&mut writer, version.min(VERSION)) {
        Ok(()) => writer.into_bytes(),
        Err(error) => panic!("a member built a message that cannot be encoded: {error}"),
    }
}

fn read<M: Message>(bytes: &Bytes) -> Option<M> {
    let mut reader = Reader::new(bytes.clone());
    let version = reader.int16("the version").ok()?;
    M::decode(&mut reader, version.min(M::MAX_VERSION)).ok()
}

fn by_topic(partitions: &[TopicPartition]) -> BTreeMap<TopicNo, Vec<i32>> {
    let mut topics: BTreeMap<TopicNo, Vec<i32>> = BTreeMap::new();
    for tp in partitions {
        topics.entry(tp.topic).or_default().push(tp.index);
    }
    topics
}

impl Subscription {
    /// Encodes the subscription for JoinGroup.
    #[must_use]
    pub fn encoded(&self, generation: i32) -> Bytes {
        self.encoded_as(VERSION, generation, None)
    }

    /// Encodes the fields that this version has.
    #[must_use]
    pub fn encoded_as(&self, version: i16, generation: i32, rack: Option<&'static str>) -> Bytes {
        let owned = by_topic(&self.owned).into_iter();
        message(
            version,
            &ConsumerProtocolSubscription {
                topics: self
                    .topics
                    .iter()
                    .map(|topic| topic_name(*topic).into())
                    .collect(),
                owned_partitions: owned
                    .map(|(topic, partitions)| Owned {
                        topic: topic_name(topic).into(),
                        partitions,
                        ..Default::default()
                    })
                    .collect(),
                generation_id: generation,
                rack_id: rack.map(Str::from),
                ..Default::default()
            },
        )
    }

    /// Decodes a member's JoinGroup metadata.
    #[must_use]
    pub fn decoded(metadata: &Bytes) -> Option<Subscription> {
        let subscription: ConsumerProtocolSubscription = read(metadata)?;
        let owned = subscription.owned_partitions.iter();
        Some(Subscription {
            topics: subscription
                .topics
                .iter()
                .filter_map(|t| topic_number(t))
                .collect(),
            owned: owned
                .flat_map(|entry| partitions(&entry.topic, &entry.partitions))
                .collect(),
        })
    }
}

fn partitions<'a>(topic: &str, indexes: &'a [i32]) -> impl Iterator<Item = TopicPartition> + 'a {
    let topic = topic_number(topic);
    let indexes = indexes.iter();
    indexes.filter_map(move |index| {
        let (topic, index) = (topic?, *index);
        Some(TopicPartition { topic, index })
    })
}

/// Encodes a member's assignment for SyncGroup.
#[must_use]
pub fn encoded(assignment: &[TopicPartition]) -> Bytes {
    encoded_with(assignment, None)
}

/// Encodes an assignment with the user data of a custom assignor.
#[must_use]
pub fn encoded_with(assignment: &[TopicPartition], user_data: Option<Bytes>) -> Bytes {
    let topics = by_topic(assignment).into_iter();
    message(
        VERSION,
        &ConsumerProtocolAssignment {
            user_data,
            assigned_partitions: topics
                .map(|(topic, partitions)| Assigned {
                    topic: topic_name(topic).into(),
                    partitions,
                    ..Default::default()
                })
                .collect(),
            ..Default::default()
        },
    )
}

/// Decodes an assignment; `None` if it is malformed. Empty bytes are an empty assignment.
#[must_use]
pub fn decoded(assignment: &Bytes) -> Option<BTreeSet<TopicPartition>> {
    if assignment.is_empty() {
        return Some(BTreeSet::new());
    }
    let parsed: ConsumerProtocolAssignment = read(assignment)?;
    let topics = parsed.assigned_partitions.iter();
    Some(
        topics
            .flat_map(|entry| partitions(&entry.topic, &entry.partitions))
            .collect(),
    )
}

/// Assigns partitions to the members. `counts` has the partition count of each topic.
#[must_use]
pub fn assign(
    strategy: Strategy,
    members: &BTreeMap<Str, Subscription>,
    counts: &BTreeMap<TopicNo, i32>,
) -> BTreeMap<Str, Vec<TopicPartition>> {
    let mut assignments: BTreeMap<Str, Vec<TopicPartition>> = BTreeMap::new();
    let mut rotation = 0;
    for (topic, count) in counts {
        let readers = members.iter();
        let readers = readers.filter(|(_, subscription)| subscription.topics.contains(topic));
        let readers: Vec<&Str> = readers.map(|(id, _)| id).collect();
        if readers.is_empty() {
            continue;
        }
        for index in 0..*count {
            let nth = usize::try_from(index).unwrap_or(0);
            let tp = TopicPartition {
                topic: *topic,
                index,
            };
            let reader = match strategy {
                Strategy::Range => {
                    let all = usize::try_from(*count).unwrap_or(1);
                    readers[nth * readers.len() / all]
                }
                Strategy::RoundRobin => {
                    rotation += 1;
                    readers[rotation % readers.len()]
                }
                Strategy::Cooperative => match cooperative(tp, &readers, members, &assignments) {
                    Some(reader) => reader,
                    None => continue,
                },
            };
            assignments.entry(reader.clone()).or_default().push(tp);
        }
    }
    assignments
}

/// The member that gets a partition. Its owner keeps it, unless the owner has two more than another member: then it stays unassigned until it
/// is revoked.
fn cooperative<'a>(
    tp: TopicPartition,
    readers: &[&'a Str],
    members: &BTreeMap<Str, Subscription>,
    assignments: &BTreeMap<Str, Vec<TopicPartition>>,
) -> Option<&'a Str> {
    let load = |id: &Str| assignments.get(id).map_or(0, Vec::len);
    let lightest = readers.iter().min_by_key(|id| load(id)).copied()?;
    let owns = |id: &Str| {
        members
            .get(id)
            .is_some_and(|subscription| subscription.owned.contains(&tp))
    };
    let owner = readers.iter().find(|id| owns(id)).copied();
    match owner {
        Some(owner) if load(owner) <= load(lightest) + 1 => Some(owner),
        Some(_) => None,
        // Its owner no longer subscribes to the topic, and must revoke it first.
        None if members.keys().any(owns) => None,
        None => Some(lightest),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tp(topic: TopicNo, index: i32) -> TopicPartition {
        TopicPartition { topic, index }
    }

    fn members(owned: [&[TopicPartition]; 3]) -> BTreeMap<Str, Subscription> {
        let names = ["a", "b", "c"].into_iter();
        let members = names.zip(owned).map(|(name, owned)| {
            let subscription = Subscription {
                topics: vec![0, 1],
                owned: owned.to_vec(),
            };
            (Str::from_static(name), subscription)
        });
        members.collect()
    }

    #[test]
    fn every_partition_has_one_reader() {
        let counts = BTreeMap::from([(0, 4), (1, 3)]);
        for strategy in [Strategy::Range, Strategy::RoundRobin, Strategy::Cooperative] {
            let assignments = assign(strategy, &members([&[], &[], &[]]), &counts);
            let mut all: Vec<TopicPartition> = assignments.into_values().flatten().collect();
            all.sort_unstable();
            assert_eq!(all.len(), 7, "{strategy:?}");
            all.dedup();
            assert_eq!(all.len(), 7, "{strategy:?}");
        }
    }

    #[test]
    fn a_partition_is_revoked_before_it_moves() {
        let all: Vec<TopicPartition> = (0..4).map(|index| tp(0, index)).collect();
        let counts = BTreeMap::from([(0, 4)]);
        let first = assign(Strategy::Cooperative, &members([&all, &[], &[]]), &counts);
        let kept = first[&Str::from_static("a")].clone();
        assert!(kept.len() < 4 && first.len() == 1, "{first:?}");
        let second = assign(Strategy::Cooperative, &members([&kept, &[], &[]]), &counts);
        assert_eq!(second.values().map(Vec::len).sum::<usize>(), 4);
        assert_eq!(second[&Str::from_static("a")], kept);
    }

    #[test]
    fn assignments_and_subscriptions_round_trip() {
        let assignment = vec![tp(0, 1), tp(2, 0), tp(2, 1)];
        let read = decoded(&encoded(&assignment)).expect("it can be read");
        assert_eq!(read.into_iter().collect::<Vec<_>>(), assignment);
        let subscription = Subscription {
            topics: vec![0, 2],
            owned: assignment,
        };
        let read = Subscription::decoded(&subscription.encoded(4));
        assert_eq!(read, Some(subscription));
    }
}
