//! What the checkers of clients and disks need to know about tiered storage.

use std::collections::{BTreeMap, BTreeSet};

use trialog_sim_base::Subject;
use trialog_sim_base::ids::TopicPartition;

use super::admin::{Change, FORWARDED};
use crate::Model;

#[derive(Clone, Debug, Default)]
pub struct Tiers {
    /// By the name of a partition: the greatest end of a committed copy.
    pub copied_ends: BTreeMap<String, i64>,
    /// The topics whose tiering properties an operator has changed.
    pub toggled: BTreeSet<String>,
    /// Those of them whose remote records the operator has given up.
    pub disabled: BTreeSet<String>,
}

impl Tiers {
    pub fn copied_end(&self, partition: &str) -> i64 {
        self.copied_ends.get(partition).copied().unwrap_or(0)
    }
}

impl Model {
    /// Only the records below this offset may be in the object store. It is 0 unless the topic is tiered.
    #[must_use]
    pub fn copied_end(&self, tp: TopicPartition) -> i64 {
        self.tiers.copied_end(&self.topics.names.directory(tp))
    }

    /// An operator requests these tiering properties of a topic, and ignores the response.
    pub fn tiering_toggled(&mut self, topic: &str, configs: Vec<(String, Option<String>)>) {
        self.tiers.toggled.insert(topic.to_owned());
        if configs
            .iter()
            .any(|(name, _)| name == "remote.storage.enable")
        {
            self.tiers.disabled.insert(topic.to_owned());
        }
        // Its connection stays open, so the broker keeps forwarding the request.
        self.topics.admin.abandon(
            &Change::Configure(topic.to_owned(), configs),
            self.now + FORWARDED,
        );
    }

    /// Whether an operator has ever turned off the tiering of a partition.
    #[must_use]
    pub fn was_tiering_disabled(&self, tp: TopicPartition) -> bool {
        self.tiers
            .disabled
            .contains(self.topics.names.topic(tp.topic))
    }

    /// A replica of such a partition starts at its first local segment, at `start`.
    pub fn remote_records_dropped(&mut self, partition: &str, start: i64) {
        if let Subject::Partition(tp, _) = self.topics.subject_of_dir(partition, None) {
            self.partitions
                .may_delete(tp, start.min(self.copied_end(tp)));
        }
    }
}
