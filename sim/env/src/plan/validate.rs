//! Rejects clusters and properties that cannot run. Each error names its field and the allowed values.

use std::ops::RangeInclusive;

use trialog_base::config::{BrokerKey, Config, broker_key, unknown};
use trialog_sim_base::clock::MILLISECOND;
use trialog_sim_base::clock::SKEW_MS_MAX;
use trialog_sim_base::hardware::DRIFT_PPM_MAX;
use trialog_sim_base::text::Nanos;

use super::document::Field;
use super::{Cluster, MetadataVersion, PlanError, Properties, is_node_specific};

/// Properties that need as many brokers as they say.
pub const REPLICA_COUNTS: [BrokerKey<i64>; 3] = [
    broker_key::DEFAULT_REPLICATION_FACTOR,
    broker_key::OFFSETS_TOPIC_REPLICATION_FACTOR,
    broker_key::MIN_INSYNC_REPLICAS,
];

/// The most partitions of a simulated topic.
pub const PARTITIONS_MAX: i32 = 100;

/// A top-level field, for error messages.
pub fn top(name: &str) -> Field<'static> {
    Field::default().get(name)
}

/// A range of times, given in milliseconds.
pub fn millis(low: u64, high: u64) -> RangeInclusive<Nanos> {
    Nanos(low * MILLISECOND)..=Nanos(high * MILLISECOND)
}

/// Checks the roles, hardware and sizes of a cluster.
pub fn cluster(cluster: &Cluster, nodes: usize) -> Result<(), PlanError> {
    let field = top("cluster");
    field.require(
        "machines",
        cluster.machines.len() == nodes,
        format_args!("expected one entry for each of the {nodes} nodes"),
    )?;
    field.within("controllers", cluster.controllers, 1..=nodes)?;
    field.within(
        "brokers",
        cluster.brokers,
        (nodes - cluster.controllers).max(nodes.min(2))..=nodes,
    )?;
    field.within(
        "log_dirs",
        cluster.log_dirs,
        1..=if cluster.metadata_version == MetadataVersion::Kafka36 {
            1
        } else {
            2
        },
    )?;
    // The checkers take the operator's settings from the first broker.
    if let Some(node) = cluster.incomplete_file {
        field.within("incomplete_file", node, 2..=cluster.brokers)?;
    }
    if let Some(quorum) = cluster.dynamic_quorum {
        field
            .get("dynamic_quorum")
            .within("voters", quorum.voters, 1..=cluster.controllers)?;
        field.require(
            "dynamic_quorum",
            cluster.metadata_version != MetadataVersion::Kafka36,
            "a dynamic quorum needs a metadata_version of \"3.9\" or \"latest\"",
        )?;
    }
    for (index, machine) in cluster.machines.iter().enumerate() {
        let (field, pace) = (field.get("machines").at(index), machine.pace);
        field.within("skew_ms", machine.skew_ms, -SKEW_MS_MAX..=SKEW_MS_MAX)?;
        field.within(
            "drift_ppm",
            machine.drift_ppm,
            -DRIFT_PPM_MAX..=DRIFT_PPM_MAX,
        )?;
        for (name, latency) in [
            ("disk", pace.disk),
            ("sync", pace.sync),
            ("work", pace.work),
            ("chunk", pace.chunk),
        ] {
            field
                .get("latency")
                .within(name, Nanos(latency), millis(0, 50))?;
        }
    }
    for (name, size) in serde_json::json!(cluster)["sizes"]
        .as_object()
        .into_iter()
        .flatten()
    {
        let min = match name.as_str() {
            "journal_bypass_bytes" => 0,
            name if name.ends_with("_bytes") => 1000,
            _ => 1,
        };
        field
            .get("sizes")
            .within(name, size.as_u64().unwrap_or(0), min..=1 << 40)?;
    }
    Ok(())
}

/// Returns the configuration of the first broker.
pub fn properties(properties: &Properties, cluster: &Cluster) -> Result<Config, PlanError> {
    let field = top("properties");
    for name in properties.keys() {
        field.require(name, !is_node_specific(name), "the simulator sets ids, roles, racks, listeners and directories itself, and uses no credentials; see `nodes` and `cluster`")?;
        if Config::is_unknown(name) {
            let problem = unknown::warning(name).replacen(" is ignored", "", 1);
            return Err(field.error(format_args!("{problem} (expected a broker property; a plan sets acks and other client settings under `clients`)")));
        }
    }
    let config = cluster.config(properties)?;
    for key in REPLICA_COUNTS {
        let (count, brokers) = (config.get(key), cluster.brokers);
        field.require(key.name, (1..=brokers as i64).contains(&count), format_args!("{count} is out of range, expected 1 to {brokers}, the number of brokers; see --nodes"))?;
    }
    for key in [
        broker_key::NUM_PARTITIONS,
        broker_key::OFFSETS_TOPIC_NUM_PARTITIONS,
    ] {
        field.within(key.name, config.get(key), 1..=i64::from(PARTITIONS_MAX))?;
    }
    Ok(config)
}
