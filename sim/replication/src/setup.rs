//! The cluster and the topic that a seed draws.

use std::fmt;

use trialog_core::log::Sizes;
use trialog_sim_base::choice::Draws;
use trialog_sim_base::hardware::{Hardware, Pace};
use trialog_sim_env::plan::{Cluster, MetadataVersion, Properties};
use trialog_sim_harness::drawn_sizes;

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

#[derive(Debug)]
pub struct Setup {
    pub cluster: Cluster,
    pub properties: Properties,
    pub partitions: i32,
    pub topic_configs: Vec<(String, String)>,
}

impl Setup {
    pub fn draw(seed: u64, draws: &mut Draws) -> Setup {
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
        let owned = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
        let properties = PROPERTIES
            .iter()
            .map(|(name, values)| (*name, draws.pick(values)));
        Setup {
            cluster,
            properties: properties.map(owned).collect(),
            partitions: draws.pick(&[1, 1, 2]),
            topic_configs: topic_configs.into_iter().map(owned).collect(),
        }
    }
}

impl fmt::Display for Setup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cluster = &self.cluster;
        write!(
            f,
            "nodes={} brokers={} controllers={} metadata={:?} partitions={}",
            cluster.machines.len(),
            cluster.brokers,
            cluster.controllers,
            cluster.metadata_version,
            self.partitions
        )?;
        let topic = self.topic_configs.iter().map(|(name, value)| (name, value));
        topic
            .chain(&self.properties)
            .try_for_each(|(name, value)| write!(f, " {name}={value}"))
    }
}
