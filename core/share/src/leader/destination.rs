//! Finds the partition of a dead-letter topic that takes the letters of a share partition.

use trialog_base::config::{broker_key, topic_key};
use trialog_metadata::Resource;
use trialog_partition::LocalLogs;
use trialog_wire::Str;
use trialog_wire::ids::{PartitionIndex, Uuid};

use super::Resources;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Destination {
    pub partition: (Uuid, PartitionIndex),
    /// The topic's `max.message.bytes`.
    pub max_bytes: usize,
}

/// Why dead letters cannot be written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Obstacle {
    /// The text for the operator.
    pub reason: String,
    /// The obstacle may end without an operator.
    pub is_transient: bool,
}

impl Obstacle {
    pub fn lasting(reason: String) -> Obstacle {
        Obstacle {
            reason,
            is_transient: false,
        }
    }
}

impl Destination {
    /// The destination in the topic `name` for the records of the partition `source`. If the topic
    /// is missing and `may_create` is set, this requests its creation.
    pub fn find(
        logs: &LocalLogs,
        resources: &mut Resources,
        name: &Str,
        source: i32,
        may_create: bool,
    ) -> Result<Destination, Obstacle> {
        let lasting = |reason| Err(Obstacle::lasting(reason));
        let prefix = logs.config.errors_deadletterqueue_topic_name_prefix();
        if name.starts_with("__") {
            return lasting(format!("the name {name} is reserved for internal topics"));
        }
        if !name.starts_with(prefix) {
            return lasting(format!(
                "the name {name} must begin with {prefix} ({})",
                broker_key::ERRORS_DEADLETTERQUEUE_TOPIC_NAME_PREFIX
            ));
        }
        let enable = topic_key::ERRORS_DEADLETTERQUEUE_GROUP_ENABLE;
        let Some(topic) = logs.image.topics.by_name(name) else {
            if !may_create {
                return lasting(format!(
                    "the topic {name} does not exist; create it with {enable}=true"
                ));
            }
            resources.missing_topics.insert(name.clone());
            return Err(Obstacle {
                reason: format!("the topic {name} is not created yet"),
                is_transient: true,
            });
        };
        let overrides = logs.image.config(&Resource::topic(name.clone()));
        if !logs.config.topic_value(enable, overrides) {
            return lasting(format!("the topic {name} needs {enable}=true"));
        }
        let index = PartitionIndex(source % topic.partitions.len().max(1) as i32);
        let max_bytes = logs
            .config
            .topic_value(topic_key::MAX_MESSAGE_BYTES, overrides);
        Ok(Destination {
            partition: (topic.id, index),
            max_bytes: max_bytes as usize,
        })
    }
}
