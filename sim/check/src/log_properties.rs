//! Checks that each open log has the properties that its node's metadata gives it: those of its
//! topic, then the dynamic ones of its broker and of the cluster, then `server.properties`. What that
//! file omits, the operator has still requested in the files of the other registered brokers.
//!
//! Many properties have no effect that a short run would show, and `removals` trusts them all. So
//! the checker compares them whenever a node has applied records or a snapshot, or opened a log, and
//! in each audit. It resolves a topic's properties again only if their sources have changed.

use std::borrow::Cow;
use std::collections::BTreeMap;

use trialog_base::config::table::{self, Value};
use trialog_base::config::tiering::{self, Tiering};
use trialog_base::config::{self, Config, LogConfig, TimestampType};
use trialog_base::io::Effect;
use trialog_coordinator::TraceEvent;
use trialog_core::node::Node;
use trialog_group::Groups;
use trialog_metadata::{Image, Resource};
use trialog_sim_base::Invariant;
use trialog_sim_base::net::MachineId;
use trialog_sim_machine::Machine;
use trialog_sim_model::Model;
use trialog_sim_model::observation::{Check, NodeAudit, Step};
use trialog_wire::ids::{LogId, Offset, Uuid};

type Properties = BTreeMap<String, String>;

/// The checker of log properties.
#[derive(Clone, Debug, Default)]
pub(crate) struct LogProperties {
    processes: BTreeMap<MachineId, Process>,
}

#[derive(Clone, Debug, Default)]
struct Process {
    /// At the last comparison: the offset of its image, its next log, and how many logs were open.
    compared: Option<(Offset, LogId, usize)>,
    /// The dynamic properties of the cluster and of the broker at that time.
    dynamic: [Properties; 2],
    /// The lines that its file has lacked at that time.
    omitted: Properties,
    /// For each topic: its own properties, and those of a log that has matched all of these.
    verified: BTreeMap<Uuid, (Properties, LogConfig)>,
}

impl Check for LogProperties {
    fn on_step(
        &mut self,
        step: &Step<'_>,
        effects: &[Effect],
        _: &mut Vec<TraceEvent<Groups>>,
        model: &mut Model,
    ) {
        let machine = &step.machines[step.machine];
        let Some(node) = machine.node().filter(|node| !node.is_applying_metadata()) else {
            return;
        };
        let open = node.partitions().iter().filter(|replica| replica.is_open());
        let state = (node.image().offset, node.store().next_log(), open.count());
        let process = self.processes.entry(step.machine).or_default();
        let halts = || {
            effects
                .iter()
                .any(|effect| matches!(effect, Effect::Halt { .. }))
        };
        if process.compared.replace(state) != Some(state) && !halts() {
            process.compare(machine, step.machines, node, model);
        }
    }

    fn on_process_end(&mut self, machine: MachineId, _: &mut Model) {
        self.processes.remove(&machine);
    }

    fn on_node_audit(&mut self, audit: &NodeAudit<'_>, model: &mut Model) {
        let view = audit.view;
        if let Some(node) = view.node().filter(|node| !node.is_applying_metadata()) {
            let process = self.processes.entry(view.machine).or_default();
            process.compare(&view.machines[view.machine], view.machines, node, model);
        }
    }
}

impl Process {
    fn compare(&mut self, machine: &Machine, machines: &[Machine], node: &Node, model: &mut Model) {
        let (file, image) = (machine.config(), node.image());
        let id = file.node_id();
        let dynamic = [Resource::all_brokers(), Resource::broker(id)].map(|of| image.config(&of));
        let omitted = omitted_lines(file, machines, image);
        if self.dynamic.each_ref() != dynamic || self.omitted != omitted {
            self.omitted = omitted;
            self.dynamic = dynamic.map(Properties::clone);
            self.verified.clear();
        }
        let mut broker = None;
        for replica in node.partitions().iter().filter(|replica| replica.is_open()) {
            let Some(view) = node.store().view(replica.log) else {
                continue;
            };
            let overrides = image.config(&Resource::topic(replica.topic.clone()));
            let verified = self.verified.get(&replica.topic_id);
            if verified.is_some_and(|(known, log)| known == overrides && log == view.config) {
                continue;
            }
            let broker = broker
                .get_or_insert_with(|| completed(file, &self.omitted).overlaid(image.dynamic(id)));
            if let Some(difference) = wrong_number(view.config, broker, overrides)
                .or_else(|| wrong_field(view.config, broker, &replica.topic, overrides))
            {
                let log = format!("{}-{}", replica.topic, replica.index);
                return model.violate_of(
                    model.topics.subject_of_dir(&log, None),
                    Invariant::Configured,
                    format!(
                        "{log}: at metadata offset {}, the log of node {id} has {difference}",
                        image.offset
                    ),
                );
            }
            let verified = (overrides.clone(), view.config.clone());
            self.verified.insert(replica.topic_id, verified);
        }
    }
}

/// The properties of logs that `file` lacks, and that a broker in `image` has. The files of a
/// simulated cluster differ in no other way.
fn omitted_lines(file: &Config, machines: &[Machine], image: &Image) -> Properties {
    let others = machines.iter().map(Machine::config);
    let others = others.filter(|other| image.brokers.contains_key(&other.node_id()));
    others
        .flat_map(Config::set)
        .filter(|(name, _)| name.starts_with("log.") || name.starts_with("trialog.retention."))
        .filter(|(name, _)| !file.set().contains_key(*name))
        .map(|(name, value)| (name.clone(), value.clone()))
        .collect()
}

fn completed<'a>(file: &'a Config, omitted: &Properties) -> Cow<'a, Config> {
    if omitted.is_empty() {
        return Cow::Borrowed(file);
    }
    let mut lines = file.set().clone();
    lines.extend(omitted.clone());
    Cow::Owned(Config::parse(&lines).expect("another node has these lines"))
}

/// Compares the numbers that a log takes unchanged, without the node's conversions.
fn wrong_number(log: &LogConfig, broker: &Config, overrides: &Properties) -> Option<String> {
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
    overrides: &Properties,
) -> Option<String> {
    let mut expected = LogConfig {
        may_be_tiered: broker.remote_log_storage_system_enable(),
        tiering: Tiering::of(broker, overrides).filter(|_| !tiering::is_always_local(topic)),
        ..LogConfig::resolve(broker, overrides)
    };
    expected.restrict_for_tiering(topic);
    if *log == expected {
        return None;
    }
    let mut fields = converted(log).into_iter().zip(converted(&expected));
    Some(match fields.find(|(actual, expected)| actual != expected) {
        Some(((name, actual), (_, expected))) => {
            format!("{actual} for {name}, but its metadata gives {expected}")
        }
        None => "other properties than a new log of its topic".to_owned(),
    })
}

/// The properties that a log keeps in another form than the metadata, for a message.
fn converted(log: &LogConfig) -> [(&'static str, String); 16] {
    let number = |value: Option<i64>| value.map_or("no value".to_owned(), |it| it.to_string());
    let of_tier = |field: fn(Tiering) -> i64| number(log.tiering.map(field));
    let is_append_time = log.timestamp_type == TimestampType::LogAppendTime;
    let is_copy_disabled = log.tiering.is_some_and(|tier| tier.is_copy_disabled);
    [
        ("compact in cleanup.policy", log.compact.to_string()),
        ("delete in cleanup.policy", log.delete.to_string()),
        ("segment.bytes", log.segment_bytes.to_string()),
        ("segment.ms", log.segment_ms.to_string()),
        (
            "trialog.retention.from.arrival",
            log.retention_from_arrival.to_string(),
        ),
        (
            "min.cleanable.dirty.ratio in millionths",
            log.min_cleanable_ratio_ppm.to_string(),
        ),
        ("flush.messages", number(log.flush_messages)),
        ("LogAppendTime", is_append_time.to_string()),
        (
            "the id of its codec",
            number(log.compression.map(|codec| codec as i64)),
        ),
        ("the compression level", log.compression_level.to_string()),
        ("remote.storage.enable", log.tiering.is_some().to_string()),
        ("remote.log.copy.disable", is_copy_disabled.to_string()),
        (
            "local.retention.ms",
            of_tier(|tier| tier.local_retention_ms),
        ),
        (
            "local.retention.bytes",
            of_tier(|tier| tier.local_retention_bytes),
        ),
        ("remote.copy.lag.ms", of_tier(|tier| tier.copy_lag_ms)),
        ("remote.copy.lag.bytes", of_tier(|tier| tier.copy_lag_bytes)),
    ]
}
