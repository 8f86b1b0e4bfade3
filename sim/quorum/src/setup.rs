//! The nodes and properties that a seed draws, and the disks with which the nodes are formatted.

use std::fmt;
use std::time::Duration;

use trialog_base::config::Config;
use trialog_quorum::{
    Checkpoint, Endpoints, QuorumConfig, ReplicaKey, SnapshotId, Voter, VoterSet,
};
use trialog_sim_base::choice::Draws;
use trialog_wire::ids::{LeaderEpoch, ListenerId, NodeId, Uuid};

use crate::log::MemoryLog;

/// The host of all nodes. A node's port is its id.
const HOST: &str = "node";
/// The controller listener of [`Config::single`].
pub const LISTENER: ListenerId = ListenerId(1);
pub const FETCH_TIMEOUT: Duration = Duration::from_secs(2);

/// The first nodes are the initial voters. Other controllers follow, and then brokers.
#[derive(Debug)]
pub struct Setup {
    pub voters: usize,
    pub controllers: usize,
    pub nodes: usize,
    pub is_dynamic: bool,
    /// The usual latencies are up to so many microseconds.
    pub network_us: u64,
    pub disk_us: u64,
    config: QuorumConfig,
}

impl Setup {
    pub fn draw(draws: &mut Draws) -> Setup {
        let is_dynamic = draws.one_in(2);
        let voters = draws.pick(&[2, 3, 3, 3, 3, 4, 5]);
        let controllers = voters + usize::from(is_dynamic) * draws.index(3);
        let defaults = Config::single(1, &["/d0"], &[]).expect("valid properties");
        let config = QuorumConfig {
            fetch_timeout: FETCH_TIMEOUT,
            election_timeout: Duration::from_millis(draws.pick(&[200, 1_000])),
            election_backoff_max: Duration::from_millis(draws.pick(&[100, 1_000])),
            verification_timeout: Duration::from_millis(draws.pick(&[0, 1_000, 10_000])),
            fetch_bytes: draws.pick(&[1, 300, 1 << 20]),
            fetch_snapshot_bytes: draws.one_in(2).then_some(150),
            snapshot_bytes: draws.pick(&[200, 1_000, 1 << 20]),
            retention_bytes: draws.pick(&[Some(0), Some(0), None]),
            retention_ms: draws.one_in(4).then_some(1_000),
            ..QuorumConfig::of(&defaults, &[])
        };
        Setup {
            voters,
            controllers,
            nodes: controllers + draws.index(2),
            is_dynamic,
            network_us: draws.pick(&[500, 10_000, 50_000]),
            disk_us: draws.pick(&[500, 10_000, 50_000]),
            config,
        }
    }

    pub fn config(&self, node: usize) -> QuorumConfig {
        let mut config = self.config.clone();
        config.node_id = node_id(node);
        config.is_controller = node < self.controllers;
        config.is_broker = !config.is_controller;
        for (listener, _) in &mut config.listeners {
            listener.host = HOST.to_owned();
            listener.port = node as u16 + 1;
        }
        config.static_voters.clear();
        for other in 0..self.controllers {
            let address = (HOST.to_owned(), other as u16 + 1);
            if self.is_dynamic {
                config
                    .bootstrap_servers
                    .insert(NodeId(-2 - other as i32), address);
            } else {
                config.static_voters.insert(node_id(other), address);
            }
        }
        config
    }

    pub fn initial_voters(&self) -> Vec<ReplicaKey> {
        let key = |node| ReplicaKey {
            id: node_id(node),
            directory: if self.is_dynamic {
                first_directory(node)
            } else {
                Uuid::ZERO
            },
        };
        (0..self.voters).map(key).collect()
    }

    pub fn format(&self, node: usize) -> MemoryLog {
        let mut log = MemoryLog::new(ReplicaKey::new(node_id(node).0, first_directory(node)));
        if self.is_dynamic && node < self.voters {
            let voters = VoterSet::from_iter(self.initial_voters().into_iter().map(voter));
            let checkpoint = Checkpoint {
                kraft_version: 1,
                voters: Some(voters.to_record()),
                ..Checkpoint::default()
            };
            let file = checkpoint.encode(LeaderEpoch(0), 0, |_| 0);
            log.files.insert(SnapshotId::BOOTSTRAP.file_name(), file);
        }
        log
    }
}

impl fmt::Display for Setup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} voters: {}; other controllers: {}; brokers: {}; bytes between snapshots: {}",
            if self.is_dynamic { "dynamic" } else { "static" },
            self.voters,
            self.controllers - self.voters,
            self.nodes - self.controllers,
            self.config.snapshot_bytes
        )
    }
}

pub fn node_id(node: usize) -> NodeId {
    NodeId(node as i32 + 1)
}

pub fn voter(key: ReplicaKey) -> Voter {
    Voter {
        key,
        endpoints: Endpoints::new([("CONTROLLER", HOST, key.id.0 as u16)]),
        versions: (0, 1),
    }
}

fn first_directory(node: usize) -> Uuid {
    Uuid([node as u8 + 1; 16])
}
