//! The cluster and the topic that a seed draws.

use std::fmt;

use trialog_log::Sizes;
use trialog_sim_base::choice::Draws;
use trialog_sim_base::hardware::{Hardware, Pace};
use trialog_sim_env::plan::{Cluster, MetadataVersion, Properties};
use trialog_sim_harness::drawn_sizes;

use crate::old_logs::OldLogs;

/// The broker properties, each with the values to draw from.
const PROPERTIES: &[(&str, &[&str])] = &[
    ("broker.heartbeat.interval.ms", &["500"]),
    ("broker.session.timeout.ms", &["1600", "2000"]),
    ("leader.imbalance.check.interval.seconds", &["2", "300"]),
    ("metadata.max.idle.interval.ms", &["0"]),
    ("replica.fetch.max.bytes", &["1", "1048576"]),
    (
        "replica.high.watermark.checkpoint.interval.ms",
        &["1000", "60000"],
    ),
    ("replica.lag.time.max.ms", &["500", "500", "1500"]),
    ("replica.socket.timeout.ms", &["2000", "300000"]),
    ("request.timeout.ms", &["3000"]),
];

/// The values of `trialog.balance` to draw from.
pub const BALANCE: &[&str] = &["dead-brokers", "new-brokers", BOTH, BOTH, BOTH, BOTH];
const BOTH: &str = "dead-brokers,new-brokers";

const HEALING_PROPERTIES: &[(&str, &[&str])] = &[
    ("trialog.balance", BALANCE),
    ("trialog.balance.delay.ms", &["1000", "2000", "3000"]),
    ("trialog.balance.moves.per.broker", &["1", "1", "4"]),
    ("trialog.balance.rate", &["1000", "50000000"]),
];

/// How the topic of a run gets its records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Workload {
    Writes,
    /// An import into one partition, and writes after its promotion.
    Import,
}

#[derive(Debug)]
pub struct Setup {
    pub workload: Workload,
    pub cluster: Cluster,
    pub properties: Properties,
    pub partitions: i32,
    pub topic_configs: Vec<(String, String)>,
    /// `trialog.balance` is set.
    pub heals: bool,
    /// The topic starts without a replica on the last broker.
    pub has_empty_broker: bool,
    pub old_logs: OldLogs,
}

impl Setup {
    pub fn draw(seed: u64, workload: Workload, draws: &mut Draws) -> Setup {
        let (nodes, brokers, controllers) =
            draws.pick(&[(4, 3, 1), (4, 3, 1), (5, 4, 1), (3, 3, 3)]);
        let mut hardware = || Hardware {
            pace: Pace {
                disk: 20_000,
                sync: draws.pick(&[100_000, 500_000, 3_000_000]),
                work: draws.pick(&[10_000, 1_000_000]),
                chunk: 0,
            },
            skew_ms: 0,
            drift_ppm: 0,
        };
        let cluster = Cluster {
            machines: (0..nodes).map(|_| hardware()).collect(),
            brokers,
            controllers,
            dynamic_quorum: None,
            racks: draws.pick(&[0, 2]),
            log_dirs: 1,
            metadata_version: if draws.one_in(8) {
                MetadataVersion::Kafka39
            } else {
                MetadataVersion::Latest
            },
            sasl: None,
            acls: None,
            incomplete_file: None,
            sizes: Sizes {
                journal_file_bytes: 16 << 10,
                journal_bypass_bytes: draws.pick(&[0, 1 << 18, 1 << 18]),
                ..drawn_sizes(seed)
            },
        };
        let mut topic_configs = vec![("min.insync.replicas", draws.pick(&["1", "2", "2", "2"]))];
        match draws.below(6) {
            0 => topic_configs.push(("unclean.leader.election.enable", "true")),
            1 => topic_configs.push(("flush.ms", "60000")),
            _ => {}
        }
        let old_logs = OldLogs::draw(seed, workload);
        if old_logs.has_uneven_segments {
            topic_configs.push(("index.interval.bytes", "0"));
        }
        let owned = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
        let properties = PROPERTIES
            .iter()
            .map(|(name, values)| (*name, draws.pick(values)));
        let mut setup = Setup {
            workload,
            cluster,
            properties: properties.map(owned).collect(),
            partitions: draws.pick(&[1, 1, 2]),
            topic_configs: topic_configs.into_iter().map(owned).collect(),
            heals: false,
            has_empty_broker: false,
            old_logs,
        };
        let (name, value) = owned(("trialog.stray.retention.ms", "0"));
        setup.properties.insert(name, value);
        let mut healing = Draws::new(seed, "self-healing", 0);
        if workload == Workload::Import {
            setup.partitions = 1;
        } else if healing.one_in(4) {
            setup.enable_healing(&mut healing);
        }
        setup
    }

    fn enable_healing(&mut self, draws: &mut Draws) {
        // Two dead brokers are an outage unless there are seven.
        let (nodes, brokers, controllers) = if draws.one_in(8) {
            (7, 7, 3)
        } else {
            draws.pick(&[(5, 4, 1), (4, 4, 3), (6, 5, 1), (5, 5, 3)])
        };
        let cluster = &mut self.cluster;
        cluster.machines.resize(nodes, cluster.machines[0]);
        for hardware in &mut cluster.machines {
            hardware.skew_ms = draws.around_zero(1000);
            hardware.drift_ppm = draws.around_zero(200);
        }
        cluster.brokers = brokers;
        cluster.controllers = controllers;
        cluster.racks = draws.pick(&[0, 0, 2, 3]);
        for &(name, values) in HEALING_PROPERTIES {
            self.properties
                .insert(name.to_owned(), draws.pick(values).to_owned());
        }
        self.partitions = draws.pick(&[3, 4]);
        self.heals = true;
        self.has_empty_broker = draws.one_in(3);
    }
}

impl fmt::Display for Setup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.workload == Workload::Import {
            f.write_str("import: ")?;
        }
        let cluster = &self.cluster;
        write!(
            f,
            "nodes={} brokers={} controllers={} racks={} metadata={:?} partitions={}",
            cluster.machines.len(),
            cluster.brokers,
            cluster.controllers,
            cluster.racks,
            cluster.metadata_version,
            self.partitions
        )?;
        self.old_logs.fmt(f)?;
        let topic = self.topic_configs.iter().map(|(name, value)| (name, value));
        topic
            .chain(&self.properties)
            .try_for_each(|(name, value)| write!(f, " {name}={value}"))
    }
}
