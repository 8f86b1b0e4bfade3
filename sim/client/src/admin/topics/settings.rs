//! The plan's settings for its topics and its admin client.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use trialog_sim_base::ids::{TopicNo, TopicPartition};

use crate::Profile;

/// A topic to create.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewTopic {
    /// Its name is `topic-<id>`.
    pub id: TopicNo,
    /// The initial number of partitions.
    pub partitions: i32,
    /// The initial number of replicas of each, or -1 for the cluster's default.
    pub replication_factor: i16,
    /// Topic properties.
    #[serde(deserialize_with = "trialog_sim_base::text::properties")]
    pub configs: BTreeMap<String, String>,
}

impl NewTopic {
    /// Its initial partitions.
    pub fn all_partitions(&self) -> impl Iterator<Item = TopicPartition> {
        (0..self.partitions).map(|index| TopicPartition {
            topic: self.id,
            index,
        })
    }
}

/// The kinds of task that the admin may run after it has created the plan's topics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TaskKind {
    /// Create up to six more topics.
    CreateTopics,
    /// Delete those, and delete and recreate the `deleted_topics`.
    DeleteTopics,
    /// Add partitions to a topic.
    AddPartitions,
    /// Delete records of the `trimmed_topics`.
    DeleteRecords,
    /// Change topic properties, including `min.insync.replicas`.
    AlterConfigs,
    /// Move replicas, and change their number.
    Reassign,
    /// Give the offsets topic small segments.
    RollOffsets,
    /// Send requests that must be rejected.
    InvalidRequests,
}

/// The behaviour of the admin.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Settings {
    /// Typical nanoseconds between two tasks.
    #[serde(with = "trialog_sim_base::text::nanos")]
    pub interval: u64,
    /// The enabled tasks.
    pub tasks: BTreeSet<TaskKind>,
    /// Topics whose records it may delete.
    pub trimmed_topics: Vec<TopicNo>,
    /// Topics that it may delete and recreate.
    pub deleted_topics: Vec<TopicNo>,
    /// It creates the plan's topics only once all brokers serve, so that each gets replicas.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub awaits_brokers: bool,
    /// How it connects.
    pub connection: Profile,
}

impl Settings {
    pub(super) fn does(&self, task: TaskKind) -> bool {
        self.tasks.contains(&task)
    }
}
