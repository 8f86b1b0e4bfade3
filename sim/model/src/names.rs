//! The names of the topics and groups that simulated clients use.
//!
//! A name may be any string. Other topics and groups have no number: the checkers of nodes identify them by the ids and names in the metadata
//! and in requests.

use std::collections::BTreeMap;

use trialog_sim_base::Subject;
use trialog_sim_base::ids::{GroupNo, TopicNo, TopicPartition, name_of};

/// A two-way map between numbers and names.
#[derive(Clone, Debug, Default)]
struct Table {
    names: BTreeMap<u32, String>,
    numbers: BTreeMap<String, u32>,
}

impl Table {
    fn insert(&mut self, number: u32, name: &str) {
        self.names.insert(number, name.to_owned());
        self.numbers.insert(name.to_owned(), number);
    }

    fn name(&self, number: u32) -> &str {
        self.names.get(&number).map_or("(unnamed)", String::as_str)
    }
}

/// The names that clients have declared.
#[derive(Clone, Debug, Default)]
pub struct Names {
    topics: Table,
    groups: Table,
}

impl Names {
    pub(crate) fn add_topic(&mut self, topic: TopicNo, name: &str) {
        self.topics.insert(name_of(topic), name);
    }

    pub(crate) fn add_group(&mut self, group: GroupNo, name: &str) {
        self.groups.insert(group, name);
    }

    /// The name of a topic.
    pub fn topic(&self, topic: TopicNo) -> &str {
        self.topics.name(name_of(topic))
    }

    /// The id of a group.
    pub fn group(&self, group: GroupNo) -> &str {
        self.groups.name(group)
    }

    /// The number that all topics with this name share.
    pub fn topic_number(&self, name: &str) -> Option<TopicNo> {
        self.topics.numbers.get(name).copied()
    }

    /// The number of the group with this id.
    pub fn group_number(&self, name: &str) -> Option<GroupNo> {
        self.groups.numbers.get(name).copied()
    }

    /// The group with this id, as the subject of a violation.
    pub fn group_subject(&self, name: &str) -> Subject {
        match self.group_number(name) {
            Some(group) => Subject::Group(group, None),
            None => Subject::GroupId(name.to_owned()),
        }
    }

    /// The name of a partition's log directory.
    pub fn directory(&self, tp: TopicPartition) -> String {
        format!("{}-{}", self.topic(tp.topic), tp.index)
    }
}
