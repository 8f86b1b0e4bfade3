//! The subject of a violation: the client, topic, partition or group that the failure trace follows.

use trialog_core::ids::ConnId;

use super::{Checker, GroupNo, Invariant, TopicNo, TopicPartition, Violation};
use crate::client::topic_number;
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

impl Checker {
    /// Records a violation that concerns `subject`. Only the first violation of a run is kept.
    pub fn violate_of(
        &mut self,
        subject: impl Into<Subject>,
        invariant: Invariant,
        message: String,
    ) {
        let subject = subject.into();
        if self.violation.is_none() && !self.rollbacks.exempt(subject, invariant) {
            self.violation = Some(Violation {
                invariant,
                at: self.now,
                message,
                subject,
            });
        }
    }

    /// Sets the subject of the violation that was just recorded, unless it already has a specific one.
    pub fn set_subject(&mut self, subject: Subject) {
        if let Some(violation) = &mut self.violation
            && violation.subject == Subject::Node
        {
            violation.subject = subject;
        }
    }

    /// The partition whose directory is named `dir`, with `offset`. [`Subject::Node`] if it is not a workload partition.
    pub(crate) fn subject_of_dir(&self, dir: &str, offset: Option<i64>) -> Subject {
        let tp = dir.rsplit_once('-').and_then(|(name, index)| {
            let topic = self.newest_of_name(topic_number(name)?)?;
            let index = index.parse().ok()?;
            Some(TopicPartition { topic, index })
        });
        tp.map_or(Subject::Node, |tp| {
            Subject::Partition(tp, offset.map(|offset| [offset; 2]))
        })
    }
}
