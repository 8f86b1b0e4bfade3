//! The subject of a violation: the log, group, client or node that its explanation follows.

use std::fmt::Display;

use trialog_wire::ids::ConnId;

use crate::ids::{GroupNo, TopicNo, TopicPartition};
use crate::net::{ClientId, MachineId};

/// The entity that a violation concerns. It has no default: choose the narrowest that the checker
/// knows. If that is no log, an explanation still follows the first log that the message names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subject {
    /// A partition of a simulated client's topic, and the two most relevant offsets, if any.
    Partition(TopicPartition, Option<[i64; 2]>),
    /// Any partition as `topic-index`, and its most relevant offset, if any.
    Log(String, Option<i64>),
    /// The metadata log and its quorum.
    Quorum,
    /// A topic.
    Topic(TopicNo),
    /// A group of simulated consumers, and the partition on which its members conflict.
    Group(GroupNo, Option<TopicPartition>),
    /// Any group, by its id.
    GroupId(String),
    /// One client.
    Client(ClientId),
    /// The peer of one connection.
    Conn(ConnId),
    /// A node's process, registration or disk.
    Node(MachineId),
    /// No narrower subject: the run as a whole, or all of a small world.
    World,
}

impl Subject {
    /// The id of the node, if the subject is one.
    #[must_use]
    pub fn node(&self) -> Option<i32> {
        match self {
            Subject::Node(machine) => i32::try_from(machine + 1).ok(),
            _ => None,
        }
    }

    /// The node with this broker id.
    #[must_use]
    pub fn broker(id: i32) -> Subject {
        usize::try_from(id - 1).map_or(Subject::World, Subject::Node)
    }

    /// The entire log of this name.
    pub fn log(name: impl Display) -> Subject {
        Subject::Log(name.to_string(), None)
    }

    /// One offset in the log of this name.
    pub fn record(log: impl Display, offset: i64) -> Subject {
        Subject::Log(log.to_string(), Some(offset))
    }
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
