//! A cluster with one topic under load and an operator's throttles, and the ways to observe it.
//!
//! Nodes 1 to 3 are the voters. Methods take node ids.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde_json::{Value, json};
use trialog_extension::balance::State;
use trialog_tests::broker::{Kind, Setup};
use trialog_tests::cli::Cli;
use trialog_tests::cluster::{Cluster, NODES};
use trialog_tests::metrics;
use trialog_tests::wait::{until, until_some};

use super::producer::{PARTITIONS, Producer, metadata};

pub const MIN_FREE: &str = "trialog.balance.min.free.percent";

const PROPERTIES: &[(&str, &str)] = &[
    ("broker.heartbeat.interval.ms", "200"),
    // A fetch returns one batch, so no single fetch completes a move.
    ("replica.fetch.max.bytes", "1024"),
    // The machine's disk may be nearly full.
    (MIN_FREE, "0"),
];

const LEADER_RATE: &str = "leader.replication.throttled.rate";
const FOLLOWER_LIST: &str = "follower.replication.throttled.replicas";
/// The leader rate of nodes 1 to 3.
const OPERATOR_RATE: &str = "70000000";
const OPERATOR_LIST: &str = "5:9";

/// The replicas by partition.
pub type Assignment = BTreeMap<i32, Vec<i32>>;

pub struct Fixture {
    pub cli: Cli,
    producer: Producer,
    cluster: Cluster,
    /// The metrics endpoints and the logs of the voters.
    endpoints: Vec<String>,
    logs: Vec<PathBuf>,
}

impl Fixture {
    /// Only the voters get `properties`. Returns once every partition has records.
    pub fn start(brokers: usize, properties: &[(&str, &str)]) -> Fixture {
        let observed = |setup: Setup| {
            setup
                .with_metrics()
                .with_variable("TRIALOG_LOG_FORMAT", "json")
        };
        let properties = [PROPERTIES, properties].concat();
        let mut cluster = Cluster::start_with(Kind::Trialog, &properties, observed);
        let logs = Vec::from_iter((0..NODES).map(|at| cluster.running(at).log_path().to_owned()));
        let voters = cluster.all_running().into_iter();
        let endpoints = Vec::from_iter(voters.map(|node| node.setup().metrics().to_owned()));
        for _ in NODES..brokers {
            cluster.add_broker(PROPERTIES);
        }

        let cli = cluster.cli();
        let configs = format!("-X min.insync.replicas=2 -X {FOLLOWER_LIST}={OPERATOR_LIST}");
        cli.text(&format!("topic create t -p {PARTITIONS} -r 3 {configs}"));
        let mut producer = Producer::start(cluster.bootstraps());
        for id in 1..=NODES {
            cli.text(&format!(
                "cluster config --broker {id} -X {LEADER_RATE}={OPERATOR_RATE}"
            ));
        }
        producer.await_progress();
        Fixture {
            cli,
            producer,
            cluster,
            endpoints,
            logs,
        }
    }

    pub fn add_broker(&mut self, properties: &[(&str, &str)]) {
        self.cluster.add_broker(&[PROPERTIES, properties].concat());
    }

    pub fn kill(&mut self, id: usize) {
        self.cluster.kill(id - 1);
    }

    pub fn stop(&mut self, id: usize) {
        self.cluster.stop(id - 1);
    }

    pub fn restart(&mut self, id: usize) {
        self.cluster.start_node(id - 1);
    }

    /// Sets a property of the cluster.
    pub fn set(&self, (name, value): (&str, &str)) {
        self.cli.text(&format!("cluster config -X {name}={value}"));
    }

    /// Returns the first `status` for which `holds` is true. Its exit code does not matter.
    pub fn await_status(&self, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
        let mut balance = Value::Null;
        let status = self.cli.await_status(&["--json"], what, |status| {
            let status = status.json();
            if status["balance"] != balance {
                balance = status["balance"].clone();
                println!("{balance}");
            }
            holds(&status)
        });
        status.json()
    }

    /// Waits until a list of `balance` in the status has an entry with these fields.
    pub fn await_entry(&self, list: &str, fields: &Value) {
        self.await_status(&format!("{list} has {fields}"), |status| {
            let mut entries = status["balance"][list].as_array().into_iter().flatten();
            entries.any(|entry| has_fields(entry, fields))
        });
    }

    /// Waits until a running controller counts such moves.
    pub fn await_metric(&self, reason: &str, state: &str) {
        let series = format!("trialog_balance_moves{{reason=\"{reason}\",state=\"{state}\"}}");
        until(&format!("{series} is positive"), || {
            let mut endpoints = self.endpoints.iter();
            endpoints.any(|address| metrics::read(address, &series) > Some(0.0))
        });
    }

    /// Counts the log events of the controllers that have these fields.
    pub fn count_events(&self, fields: &Value) -> usize {
        let logs = self.logs.iter();
        let text = String::from_iter(logs.map(|log| std::fs::read_to_string(log).expect("a log")));
        let events = text
            .lines()
            .filter_map(|line| serde_json::from_str::<Value>(line).ok());
        events.filter(|event| has_fields(event, fields)).count()
    }

    pub fn await_event(&self, fields: &Value) {
        until(&format!("a controller logs {fields}"), || {
            self.count_events(fields) > 0
        });
    }

    /// Waits until no move runs or waits, and each partition has three replicas, all in sync.
    pub fn await_settled(&self, what: &str, holds: impl Fn(&Assignment) -> bool) -> Assignment {
        until_some(what, || {
            let assignment = self.healthy_assignment().filter(&holds)?;
            let is_settled = self.is_idle() && self.healthy_assignment()? == assignment;
            is_settled.then_some(assignment)
        })
    }

    /// The same, until the brokers from 1 up have these numbers of replicas.
    pub fn await_counts(&self, counts: &[usize]) -> Assignment {
        self.await_settled(
            &format!("the brokers have {counts:?} replicas"),
            |assignment| {
                counts
                    .iter()
                    .zip(1..)
                    .all(|(count, id)| count_replicas(assignment, id) == *count)
            },
        )
    }

    /// Checks the records, and that exactly the operator's throttles are left. The running brokers
    /// must have the lowest ids.
    pub fn finish(self) {
        self.await_throttles(
            "topic describe t",
            "/configs",
            &json!({ FOLLOWER_LIST: OPERATOR_LIST }),
        );
        for id in 1..=self.cluster.all_running().len() {
            let expected = if id <= NODES {
                json!({ LEADER_RATE: OPERATOR_RATE })
            } else {
                json!({})
            };
            self.await_throttles(&format!("cluster config --broker {id}"), "", &expected);
        }
        self.producer.assert_nothing_is_lost();
    }

    fn await_throttles(&self, command: &str, pointer: &str, expected: &Value) {
        until(&format!("`{command}` has the throttles {expected}"), || {
            let output = self.cli.json(command);
            let properties = output.pointer(pointer).and_then(Value::as_object);
            let mut throttles = properties.expect("properties").clone();
            throttles.retain(|name, _| name.contains("throttled"));
            expected.as_object() == Some(&throttles)
        });
    }

    fn healthy_assignment(&self) -> Option<Assignment> {
        let metadata = metadata(&self.cluster.bootstraps())?;
        let mut assignment = Assignment::new();
        for partition in &metadata.topics.first()?.partitions {
            let replicas = Vec::from_iter(partition.replica_nodes.iter().map(|id| id.0));
            assert!(replicas.len() >= 3, "{partition:?}");
            if replicas.len() > 3 || partition.isr_nodes.len() < 3 {
                return None;
            }
            assignment.insert(partition.partition_index, replicas);
        }
        Some(assignment)
    }

    fn is_idle(&self) -> bool {
        let properties = self.cli.json("cluster config");
        let state = State::parse(
            properties["trialog.balance.state"]
                .as_str()
                .unwrap_or_default(),
        );
        state.running.is_empty() && state.waiting.is_empty() && !state.is_rebalancing
    }
}

pub fn count_replicas(assignment: &Assignment, id: i32) -> usize {
    assignment
        .values()
        .filter(|replicas| replicas.contains(&id))
        .count()
}

fn has_fields(object: &Value, fields: &Value) -> bool {
    let mut fields = fields.as_object().expect("an object").iter();
    fields.all(|(name, value)| object[name] == *value)
}
