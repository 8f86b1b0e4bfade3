//! Checks that each open log has the properties that its node's metadata gives it: those of its
//! topic, then the dynamic ones of its broker and of the cluster, then `server.properties`.
//!
//! Many properties have no effect that a short run would show. Owns no state.

use std::collections::BTreeMap;

use trialog_core::config::table::{self, Value};
use trialog_core::config::tiering::{self, Tiering};
use trialog_core::config::{self, Config};
use trialog_core::log::LogConfig;
use trialog_core::metadata::Resource;
use trialog_sim_base::Invariant;
use trialog_sim_model::Model;
use trialog_sim_model::observation::{Check, NodeAudit};

/// The checker of log properties.
#[derive(Clone, Debug, Default)]
pub(crate) struct LogProperties;

impl Check for LogProperties {
    fn on_node_audit(&mut self, audit: &NodeAudit<'_>, model: &mut Model) {
        let Some(node) = audit
            .view
            .node()
            .filter(|node| !node.is_applying_metadata())
        else {
            return;
        };
        let file = audit.view.machines[audit.view.machine].config();
        let id = file.node_id();
        let broker = file.overlaid(node.image().dynamic(id));
        for replica in node.partitions().iter().filter(|replica| replica.is_open()) {
            let overrides = node.image().config(&Resource::topic(replica.topic.clone()));
            if let Some(view) = node.store().view(replica.log)
                && let Some(difference) = wrong_number(view.config, &broker, overrides)
                    .or_else(|| wrong_field(view.config, &broker, &replica.topic, overrides))
            {
                let log = format!("{}-{}", replica.topic, replica.index);
                model.violate_of(
                    model.topics.subject_of_dir(&log, None),
                    Invariant::Configured,
                    format!("{log}: the log of node {id} has {difference}"),
                );
            }
        }
    }
}

/// Compares the numbers that a log takes unchanged, without the node's conversions.
fn wrong_number(
    log: &LogConfig,
    broker: &Config,
    overrides: &BTreeMap<String, String>,
) -> Option<String> {
    let numbers: [(&str, i64); 14] = [
        ("delete.retention.ms", log.delete_retention_ms),
        ("file.delete.delay.ms", log.file_delete_delay_ms),
        ("flush.ms", log.flush_ms.unwrap_or(i64::MAX)),
        ("index.interval.bytes", log.index_interval_bytes.into()),
        ("max.compaction.lag.ms", log.max_compaction_lag_ms),
        (
            "max.decompressed.message.bytes",
            log.max_decompressed_message_bytes.into(),
        ),
        ("max.message.bytes", log.max_message_bytes.into()),
        ("message.timestamp.after.max.ms", log.timestamp_after_max_ms),
        (
            "message.timestamp.before.max.ms",
            log.timestamp_before_max_ms,
        ),
        ("min.compaction.lag.ms", log.min_compaction_lag_ms),
        ("retention.bytes", log.retention_bytes),
        ("retention.ms", log.retention_ms),
        ("segment.index.bytes", log.segment_index_bytes.into()),
        ("segment.jitter.ms", log.segment_jitter_ms),
    ];
    let resolve = |name: &str| {
        let row = &table::TOPIC[table::position(&table::TOPIC, name).expect("a topic property")];
        let set = overrides.get(name).and_then(|text| row.parse(text).ok());
        set.unwrap_or_else(|| config::log::inherited(broker, row))
    };
    numbers.into_iter().find_map(|(name, actual)| {
        // A log that syncs each record has no use for an interval.
        let syncs_each_record =
            resolve("flush.messages") == Value::Int(1) || resolve("flush.ms") == Value::Int(0);
        let expected = if name == "flush.ms" && syncs_each_record {
            Value::Int(i64::MAX)
        } else {
            resolve(name)
        };
        (expected != Value::Int(actual))
            .then(|| format!("{name}={actual}, but its metadata gives {expected}"))
    })
}

/// Compares all fields with those of a log that is created now.
fn wrong_field(
    log: &LogConfig,
    broker: &Config,
    topic: &str,
    overrides: &BTreeMap<String, String>,
) -> Option<String> {
    let mut expected = LogConfig {
        may_be_tiered: broker.remote_log_storage_system_enable(),
        tiering: Tiering::of(broker, overrides).filter(|_| !tiering::is_always_local(topic)),
        ..LogConfig::from(&config::LogConfig::resolve(broker, overrides))
    };
    expected.restrict_for_tiering(topic);
    if *log == expected {
        return None;
    }
    let [actual, expected] = [log, &expected].map(|config| format!("{config:?}"));
    let mut fields = actual.split([',', '{']).zip(expected.split([',', '{']));
    let (actual, expected) = fields.find(|(actual, expected)| actual != expected)?;
    Some(format!(
        "`{}`, but its metadata gives `{}`",
        actual.trim(),
        expected.trim()
    ))
}
