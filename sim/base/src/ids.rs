//! The numbers by which simulated clients refer to topics, partitions and groups. `names` maps them to the names on the wire.

/// The number of a group in the run.
pub type GroupNo = u32;

/// The number of a topic in the run.
pub type TopicNo = u32;

/// A partition of the run.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct TopicPartition {
    /// The topic's number.
    pub topic: TopicNo,
    /// The partition index.
    pub index: i32,
}

/// The offsets of a partition that were known to be committed and deleted when a request was sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Bounds {
    /// One past the last offset that must survive every fault.
    pub committed: i64,
    /// One past the last offset that must never be read again.
    pub deleted: i64,
}

/// The difference between the numbers of consecutive topics with the same name.
const INCARNATION: TopicNo = 1000;

/// The number that all topics with the same name share.
#[must_use]
pub fn name_of(topic: TopicNo) -> TopicNo {
    topic % INCARNATION
}

/// The number of the topic that reuses the name after `topic` is deleted.
#[must_use]
pub fn next_of_name(topic: TopicNo) -> TopicNo {
    topic + INCARNATION
}
