//! How a node reports settings of its own `server.properties`, and its limit of replicas, to
//! the cluster.
//!
//! It lists each one among the features of its registration (KIP-584, KIP-919). So the settings are
//! in the metadata as soon as the node is, and its next registration replaces them. Controllers of
//! Kafka and of earlier releases store any feature whose range includes 0, and nothing finalizes
//! these.
//!
//! | Setting | Feature | Range |
//! |---|---|---|
//! | `min.insync.replicas=2` | `trialog.file.min.insync.replicas` | 0 to 2 |
//! | `log.retention.hours=-1`, or another value that fits no range | `trialog.file.log.retention.hours=-1` | 0 to 0 |
//! | A limit of 5000 replicas | `trialog.limit.replicas=5000` | 0 to 0 |

use std::collections::BTreeMap;

use trialog_wire::Str;

const FILE: &str = "trialog.file.";
const REPLICA_LIMIT: &str = "trialog.limit.replicas=";

/// The name, the minimum and the maximum of the feature that reports a setting.
#[must_use]
pub fn of_setting(name: &str, value: &str) -> (Str, i16, i16) {
    match value.parse() {
        Ok(max @ 0..) => (format!("{FILE}{name}").into(), 0, max),
        _ => (format!("{FILE}{name}={value}").into(), 0, 0),
    }
}

/// The settings among `features`, each of which is a name and the maximum of its range.
pub fn settings<'a>(features: impl Iterator<Item = (&'a str, i16)>) -> BTreeMap<String, String> {
    let settings = features.filter_map(|(feature, max)| {
        let setting = feature.strip_prefix(FILE)?;
        Some(match setting.split_once('=') {
            Some((name, value)) => (name.to_owned(), value.to_owned()),
            None => (setting.to_owned(), max.to_string()),
        })
    });
    settings.collect()
}

/// The feature that reports a node's `trialog.max.replicas`.
#[must_use]
pub fn of_replica_limit(limit: usize) -> (Str, i16, i16) {
    (format!("{REPLICA_LIMIT}{limit}").into(), 0, 0)
}

/// The limit in the names of a node's `features`. `None` for Apache Kafka and releases up to 0.8.0.
pub fn replica_limit<'a>(mut features: impl Iterator<Item = &'a Str>) -> Option<usize> {
    features.find_map(|name| name.strip_prefix(REPLICA_LIMIT)?.parse().ok())
}
