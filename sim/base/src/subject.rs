//! The subject of a violation: the client, topic, partition or group that the failure trace follows.

use trialog_wire::ids::ConnId;

use crate::ids::{GroupNo, TopicNo, TopicPartition};
use crate::net::ClientId;

/// The entity that a violation concerns.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Subject {
    /// The node itself, or no specific entity.
    #[default]
    Node,
    /// One client.
    Client(ClientId),
    /// The peer of one connection.
    Conn(ConnId),
    /// A topic.
    Topic(TopicNo),
    /// A partition, and the two most relevant offsets, if there are any.
    Partition(TopicPartition, Option<[i64; 2]>),
    /// A group, and the partition on which its members conflict.
    Group(GroupNo, Option<TopicPartition>),
}

impl From<TopicPartition> for Subject {
    fn from(tp: TopicPartition) -> Subject {
        Subject::Partition(tp, None)
    }
}

impl TopicPartition {
    /// One offset of this partition, as a subject.
    #[must_use]
    pub fn at(self, offset: i64) -> Subject {
        Subject::Partition(self, Some([offset; 2]))
    }

    /// Two offsets of this partition, or the first and last of a range, as a subject.
    #[must_use]
    pub fn at_both(self, first: i64, second: i64) -> Subject {
        Subject::Partition(self, Some([first, second]))
    }
}
