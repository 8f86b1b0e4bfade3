//! Named incidents: plans that differ only in their faults, so that configurations can be compared.
//!
//! The cluster has at least three controllers and four brokers, on equal hardware. One topic has the brokers' default settings, except that it
//! keeps every record. It is created once all brokers serve, so every rack has a leader. Each of its partitions has two producers of its own, so the outage of one does not delay another.
//! Each partition's leader also coordinates a consumer group, a transactional producer and a share group.
//!
//! The committers of the first partition commit twice a second, and the others every 2 s. All retry
//! after 3 s. The coordinators' topics have the file's replication factors and minimum ISRs, but
//! always four partitions. The share group commits a start offset directly at its coordinator.

use serde_json::{Value, json};
use trialog_base::config::replication;
use trialog_base::config::{BrokerKey, broker_key, table};
use trialog_extension::balance::Reason;
use trialog_sim_base::faults::Fault;
use trialog_sim_base::text::lookup;
use trialog_sim_client::committer::Kind;
use trialog_sim_env::plan::validate::REPLICA_COUNTS;

use super::{Document, NODES_MAX, Plan, Properties};

const CONTROLLERS: usize = 3;
const BROKERS_MIN: usize = 4;
const RACKS: usize = 3;
const PARTITIONS: usize = 4;
/// The time of the first fault, in seconds.
const START: u64 = 8;
/// How long a failed node or link stays that way, in seconds. It is well above the default broker session.
const REPAIR: u64 = 30;
/// The simulated seconds that stand for the hour of [`Incident::TwoBrokersDie`].
const COMPRESSED_HOUR: u64 = 30;
const HOUR_MS: i64 = 3_600_000;
/// The smallest `trialog.balance.delay.ms`.
const DELAY_MS_MIN: i64 = 1000;
/// The producers' `delivery.timeout.ms`, in seconds.
const DELIVERY_TIMEOUT: u64 = 120;
/// The target of an incident on one broker.
const LEADER: &str = "leader:topic-0-0";

/// Beyond [`REPLICA_COUNTS`], the properties that the committers need brokers for.
const STATE_REPLICA_COUNTS: [BrokerKey<i64>; 2] = [
    broker_key::TRANSACTION_STATE_LOG_REPLICATION_FACTOR,
    broker_key::SHARE_COORDINATOR_STATE_TOPIC_REPLICATION_FACTOR,
];

/// An event that a cluster should expect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Incident {
    /// A leader is killed, and restarts later.
    BrokerDies,
    /// A leader fails, and returns with empty disks.
    DiskLost,
    /// Two brokers and a controller lose power.
    RackLost,
    /// All machines lose power at once.
    PowerFails,
    /// A leader is isolated from the other nodes, but not from its clients.
    NetworkSplits,
    /// All nodes restart cleanly, one after the other.
    RollingRestart,
    /// A follower is killed. Shortly before it returns, its leader is killed too.
    BrokerThenBroker,
    /// A follower is killed. Shortly before it returns, its leader loses its disks.
    BrokerThenDisk,
    /// A broker is killed. Shortly before it returns, all other brokers lose power, so only an unclean election can end the outage.
    BrokerThenPower,
    /// A follower dies, and a compressed hour later its leader loses its disks. Both stay down
    /// until the incident ends, so only self-healing can restore a replica in between.
    TwoBrokersDie,
    /// The object store of a tiered topic is down.
    StoreOutage,
}

/// The clients of an incident.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Load {
    /// Only producers. Such a run takes less time.
    Records,
    /// Also consumer groups, transactions and share groups.
    RecordsAndCommits,
}

impl Incident {
    /// Every incident.
    pub const ALL: [Incident; 11] = [
        Incident::BrokerDies,
        Incident::DiskLost,
        Incident::RackLost,
        Incident::PowerFails,
        Incident::NetworkSplits,
        Incident::RollingRestart,
        Incident::BrokerThenBroker,
        Incident::BrokerThenDisk,
        Incident::BrokerThenPower,
        Incident::TwoBrokersDie,
        Incident::StoreOutage,
    ];

    /// Its name on the command line.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Incident::BrokerDies => "broker-dies",
            Incident::DiskLost => "disk-lost",
            Incident::RackLost => "rack-lost",
            Incident::PowerFails => "power-fails",
            Incident::NetworkSplits => "network-splits",
            Incident::RollingRestart => "rolling-restart",
            Incident::BrokerThenBroker => "broker-then-broker",
            Incident::BrokerThenDisk => "broker-then-disk",
            Incident::BrokerThenPower => "broker-then-power",
            Incident::TwoBrokersDie => "two-brokers-die",
            Incident::StoreOutage => "store-outage",
        }
    }

    /// The plan for brokers with these `properties`. They know their racks only if `has_racks`.
    #[must_use]
    pub fn document(self, properties: &Properties, has_racks: bool, load: Load) -> Document {
        let count = |key: BrokerKey<i64>| properties.get(key.name)?.parse::<usize>().ok();
        let keys = REPLICA_COUNTS.into_iter().chain(STATE_REPLICA_COUNTS);
        let replicas_max = keys.filter_map(count).max();
        let (brokers, controllers, racks) = self.shape(replicas_max.unwrap_or(0));
        let replicas = count(broker_key::DEFAULT_REPLICATION_FACTOR);
        let faults = self.faults(brokers, replicas.unwrap_or(replication::FACTOR));
        let end = faults.iter().map(|step| step.at + step.duration).max();
        let machine = json!({
            "latency": {"disk": "100us", "sync": "2ms", "work": "50us", "chunk": "10us"},
            "skew_ms": 0,
            "drift_ppm": 0,
        });
        // Idempotence has no effect if brokers forget a producer while it still retries.
        let deduplicates = count(broker_key::PRODUCER_ID_EXPIRATION_MS)
            .is_none_or(|ms| ms as u64 >= DELIVERY_TIMEOUT * 1000);
        let producers = (0..PARTITIONS)
            .flat_map(|index| [deduplicates, false].map(|idempotent| producer(index, idempotent)));
        let committers = (0..PARTITIONS)
            .filter(|_| load == Load::RecordsAndCommits)
            .flat_map(|index| Kind::ALL.map(|kind| committer(index, kind)));
        let mut configs =
            json!({"cleanup.policy": "delete", "retention.ms": -1, "retention.bytes": -1});
        let mut needed = json!({});
        if self == Incident::StoreOutage {
            needed["remote.log.storage.system.enable"] = true.into();
            configs["remote.storage.enable"] = true.into();
            configs["internal.segment.bytes"] = 3000.into();
            configs["local.retention.bytes"] = 3000.into();
        }
        Document::of(json!({
            "description": self.name(),
            "nodes": NODES_MAX,
            "duration": seconds(end.unwrap_or(START)),
            "cluster": {
                "brokers": brokers,
                "controllers": controllers,
                "racks": if has_racks { racks } else { 0 },
                "log_dirs": 1,
                "machines": vec![machine; NODES_MAX],
            },
            "properties": needed,
            "topics": [{
                "partitions": PARTITIONS,
                "replication_factor": replicas.map_or(json!(-1), Value::from),
                "configs": configs,
            }],
            "clients": {
                "producers": Vec::from_iter(producers),
                "committers": Vec::from_iter(committers),
                "admin": {"interval": "5s", "awaits_brokers": true, "connection": connection()},
            },
            "faults": Vec::from_iter(faults.iter().map(Step::to_json)),
        }))
    }

    /// The sizes of the coordinators' topics, which replace those of a configuration. With fewer
    /// partitions an incident could miss all coordinators, and more would only cost time.
    pub fn state_partitions() -> impl Iterator<Item = (String, String)> {
        let keys = [
            broker_key::OFFSETS_TOPIC_NUM_PARTITIONS,
            broker_key::TRANSACTION_STATE_LOG_NUM_PARTITIONS,
            broker_key::SHARE_COORDINATOR_STATE_TOPIC_NUM_PARTITIONS,
        ];
        keys.into_iter()
            .map(|key| (key.name.to_owned(), PARTITIONS.to_string()))
    }

    /// The property that replaces one of `properties`, because the incident compresses time.
    ///
    /// A delay of an hour or more keeps its value. Compressed, it could end before the session of
    /// the second broker does, and show a gain that no real cluster has.
    #[must_use]
    pub fn compressed_property(self, properties: &Properties) -> Option<(String, String)> {
        let name = broker_key::TRIALOG_BALANCE_DELAY_MS.name;
        let row = &table::BROKER[table::position(&table::BROKER, name)?];
        let delay = match properties.get(name) {
            Some(text) => row.parse(text).ok(),
            None => row.default().cloned(),
        };
        match delay? {
            table::Value::Int(ms) if self == Incident::TwoBrokersDie && ms < HOUR_MS => {
                let compressed_ms = ms * COMPRESSED_HOUR as i64 * 1000 / HOUR_MS;
                Some((name.to_owned(), compressed_ms.max(DELAY_MS_MIN).to_string()))
            }
            _ => None,
        }
    }

    /// Names the setting that keeps the cluster of `plan` from healing during this incident.
    #[must_use]
    pub fn advice(self, plan: &Plan) -> Option<&'static str> {
        if self != Incident::TwoBrokersDie {
            return None;
        }
        let config = plan.cluster.config(&plan.properties).ok()?;
        if plan
            .topics
            .iter()
            .any(|topic| topic.replication_factor == 1)
        {
            Some(
                "trialog.balance=dead-brokers needs a default.replication.factor above 1 to rebuild a replica",
            )
        } else if !config.balance_reasons().contains(&Reason::DeadBroker) {
            Some(
                "trialog.balance=dead-brokers would rebuild the first broker's replicas before the second dies",
            )
        } else if config.trialog_balance_delay_ms() >= HOUR_MS {
            Some(
                "trialog.balance.delay.ms must be below an hour to rebuild the first broker's replicas in time",
            )
        } else {
            None
        }
    }

    /// The numbers of brokers, controllers and racks for partitions with so many replicas.
    fn shape(self, replicas: usize) -> (usize, usize, usize) {
        if self != Incident::TwoBrokersDie {
            return (replicas.clamp(BROKERS_MIN, NODES_MAX), CONTROLLERS, RACKS);
        }
        // Self-healing needs a spare broker, and never spreads replicas over fewer racks. With two
        // racks, no broker is the last of its rack.
        let brokers = replicas.saturating_add(1).clamp(BROKERS_MIN, NODES_MAX);
        let may_lose_two_voters = brokers + CONTROLLERS >= NODES_MAX + 2;
        let controllers = if may_lose_two_voters { 5 } else { CONTROLLERS };
        (brokers, controllers, 2)
    }

    fn faults(self, brokers: usize, replicas: usize) -> Vec<Step> {
        let step = |kind, node: &str, at, duration| Step {
            kind,
            node: node.to_owned(),
            at,
            duration,
        };
        let power_cut =
            |duration| move |id: usize| step(Fault::PowerCut, &id.to_string(), START, duration);
        // Without followers, another broker fails first.
        let first = if replicas > 1 {
            "follower:topic-0-0"
        } else {
            "leader:topic-0-1"
        };
        let first = step(Fault::ProcessCrash, first, START, REPAIR);
        let second = START + REPAIR - 5;
        match self {
            Incident::BrokerDies => vec![step(Fault::ProcessCrash, LEADER, START, REPAIR)],
            Incident::DiskLost => vec![step(Fault::DisksReplaced, LEADER, START, REPAIR)],
            Incident::RackLost => (1..=NODES_MAX)
                .step_by(RACKS)
                .map(power_cut(REPAIR))
                .collect(),
            Incident::PowerFails => (1..=NODES_MAX).map(power_cut(5)).collect(),
            Incident::StoreOutage => vec![step(Fault::StoreOutage, "", START, REPAIR)],
            Incident::NetworkSplits => vec![step(Fault::Isolation, LEADER, START, REPAIR)],
            Incident::RollingRestart => {
                let mut next = START;
                let restarts = (1..=NODES_MAX).map(|id| {
                    let at = next;
                    next += if id <= brokers { 15 } else { 5 };
                    step(Fault::CleanRestart, &id.to_string(), at, 3)
                });
                restarts.collect()
            }
            Incident::BrokerThenBroker => {
                vec![first, step(Fault::ProcessCrash, LEADER, second, REPAIR)]
            }
            Incident::BrokerThenDisk => {
                vec![first, step(Fault::DisksReplaced, LEADER, second, REPAIR)]
            }
            Incident::TwoBrokersDie => {
                // The leader gets its new disks only when all other nodes serve again.
                let duration = COMPRESSED_HOUR + REPAIR;
                let second = step(
                    Fault::DisksReplaced,
                    LEADER,
                    START + COMPRESSED_HOUR,
                    REPAIR,
                );
                vec![Step { duration, ..first }, second]
            }
            Incident::BrokerThenPower => {
                // No other broker shares the rack of broker 2, so it has replicas however they are placed.
                let others = (1..=brokers).filter(|id| *id != 2);
                let others =
                    others.map(|id| step(Fault::PowerCut, &id.to_string(), second, REPAIR));
                let first = step(Fault::ProcessCrash, "2", START, REPAIR);
                [first].into_iter().chain(others).collect()
            }
        }
    }
}

impl std::str::FromStr for Incident {
    type Err = String;
    fn from_str(name: &str) -> Result<Incident, String> {
        lookup(
            &Incident::ALL.map(|incident| (incident.name(), incident)),
            name,
        )
    }
}

/// One fault of an incident. Times are in seconds.
struct Step {
    kind: Fault,
    node: String,
    at: u64,
    duration: u64,
}

impl Step {
    fn to_json(&self) -> Value {
        // A node with new disks returns as soon as the others can do without its old ones.
        let duration = self.kind.spec().duration_ms.map(|_| seconds(self.duration));
        json!({"kind": self.kind, "node": (!self.node.is_empty()).then_some(&self.node), "at": seconds(self.at), "duration": duration})
    }
}

fn producer(partition: usize, idempotent: bool) -> Value {
    json!({
        "partitions": [format!("topic-0-{partition}")],
        "idempotent": idempotent,
        "max_in_flight": 5,
        "records_max": 3,
        "value_bytes_max": 60,
        "interval": "250ms",
        "delivery_timeout": seconds(DELIVERY_TIMEOUT),
        "retry_backoff": "100ms",
        "disorder_ms": 0,
        "compression": "none",
        "bumps_epoch": false,
        "connection": connection(),
    })
}

/// Those on the usual target commit more often, so that they also notice a fast failover.
fn committer(partition: usize, kind: Kind) -> Value {
    json!({
        "kind": kind,
        "partition": format!("topic-0-{partition}"),
        "interval": if partition == 0 { "500ms" } else { "2s" },
        "connection": connection(),
    })
}

/// The request timeout is short, so that an outage shows the cluster's failover rather than the client's wait.
fn connection() -> Value {
    json!({"versions_behind": 0, "request_timeout": "3s", "backoff": "50ms"})
}

fn seconds(count: u64) -> String {
    format!("{count}s")
}
