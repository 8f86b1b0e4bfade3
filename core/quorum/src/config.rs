//! The quorum's properties.

use std::collections::BTreeMap;
use std::time::Duration;

use trialog_base::config::{Config, Listener, broker_key};
use trialog_base::io::{Component, ListenerBoot};
use trialog_base::peer::SetupTimeout;
use trialog_wire::ids::{NodeId, Uuid};

use super::voters::{Address, Endpoints, ReplicaKey, Voter, VoterSet};

/// The properties of the quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumConfig {
    /// `node.id`.
    pub node_id: NodeId,
    /// `controller.quorum.voters`, with host and port of each; empty with a dynamic quorum.
    pub static_voters: BTreeMap<NodeId, Address>,
    /// `controller.quorum.bootstrap.servers`. Their node ids are unknown, so they get ids from -2 downwards, as in Kafka.
    pub bootstrap_servers: BTreeMap<NodeId, Address>,
    /// `process.roles` has `controller`.
    pub is_controller: bool,
    /// `process.roles` has `broker`.
    pub is_broker: bool,
    /// `controller.quorum.auto.join.enable`.
    pub auto_join: bool,
    /// `controller.quorum.election.timeout.ms`: a voter without a leader starts an election after one to two times this.
    pub election_timeout: Duration,
    /// `controller.quorum.fetch.timeout.ms`: a follower abandons a leader that is silent for this long. A leader resigns if a majority has not
    /// fetched for 1.5 times this.
    pub fetch_timeout: Duration,
    /// `controller.quorum.request.timeout.ms`.
    pub request_timeout: Duration,
    /// `controller.quorum.fetch.max.bytes`.
    pub fetch_bytes: i32,
    /// `controller.quorum.fetch.snapshot.max.bytes`, if it is set. Kafka's default would be slow,
    /// because a leader reads the entire file for each chunk.
    pub fetch_snapshot_bytes: Option<i32>,
    /// How long connecting to a voter may take.
    pub setup_timeout: SetupTimeout,
    /// The controller listener has TLS.
    pub has_tls: bool,
    /// `sasl.mechanism.controller.protocol`, if the controller listener has SASL.
    pub mechanism: Option<trialog_sasl::Mechanism>,
    /// `controller.quorum.election.backoff.max.ms`: the maximum backoff after a lost election.
    pub election_backoff_max: Duration,
    /// `trialog.leader.verification.timeout.ms`: how long a restarted voter waits for the others.
    pub verification_timeout: Duration,
    /// `trialog.fast.failover.enable`.
    pub fast_failover: bool,
    /// The first of `controller.listener.names`, by which this node reaches the voters.
    pub listener: String,
    /// The names of `listeners`, in order.
    pub listener_names: Vec<String>,
    /// The advertised controller listeners, each with the host that it is bound to.
    pub listeners: Vec<(Listener, String)>,
    /// `metadata.log.max.record.bytes.between.snapshots`.
    pub snapshot_bytes: u64,
    /// `metadata.log.max.snapshot.interval.ms`; 0: no limit.
    pub snapshot_interval_ms: u64,
    /// `metadata.max.retention.bytes`; `None`: no limit.
    pub retention_bytes: Option<u64>,
    /// `metadata.max.retention.ms`; `None`: no limit.
    pub retention_ms: Option<u64>,
}

impl QuorumConfig {
    /// The properties of a node whose listeners are `bound`.
    #[must_use]
    pub fn of(config: &Config, bound: &[ListenerBoot]) -> QuorumConfig {
        let at_least = |value: i64, min: u64| u64::try_from(value).unwrap_or(min).max(min);
        let time = |ms: i64| Duration::from_millis(at_least(ms, 1));
        let with_binding = |mut listener: Listener| {
            let bound = bound.iter().find(|bound| bound.name == listener.name);
            if let Some(bound) = bound.filter(|_| listener.port == 0) {
                listener.port = bound.port;
            }
            let host = bound.map(|bound| bound.host.clone());
            (listener, host.unwrap_or_default())
        };
        let listeners = config.advertised_controller_listeners().iter().cloned();
        let names = config.controller_listener_names();
        let servers = (2..).zip(config.bootstrap_servers());
        QuorumConfig {
            node_id: NodeId(config.node_id()),
            static_voters: config
                .voters()
                .iter()
                .map(|voter| (NodeId(voter.id), (voter.host.clone(), voter.port)))
                .collect(),
            election_timeout: time(config.controller_quorum_election_timeout_ms()),
            fetch_timeout: time(config.controller_quorum_fetch_timeout_ms()),
            setup_timeout: SetupTimeout::of(config),
            has_tls: config
                .channel_listener(Component::Quorum.channel())
                .is_some_and(|(_, protocol)| protocol.has_tls()),
            mechanism: config.channel_mechanism(Component::Quorum.channel()),
            request_timeout: time(config.controller_quorum_request_timeout_ms()),
            fetch_bytes: config.controller_quorum_fetch_max_bytes() as i32,
            fetch_snapshot_bytes: config
                .explicit(broker_key::CONTROLLER_QUORUM_FETCH_SNAPSHOT_MAX_BYTES)
                .map(|bytes| bytes as i32),
            election_backoff_max: time(config.controller_quorum_election_backoff_max_ms()),
            verification_timeout: Duration::from_millis(at_least(
                config.trialog_leader_verification_timeout_ms(),
                0,
            )),
            fast_failover: config.trialog_fast_failover_enable(),
            bootstrap_servers: servers
                .map(|(nth, server)| (NodeId(-nth), server))
                .collect(),
            is_controller: config.roles().controller,
            is_broker: config.roles().broker,
            auto_join: config.controller_quorum_auto_join_enable(),
            listener: names
                .first()
                .map(|name| name.to_ascii_uppercase())
                .unwrap_or_default(),
            listener_names: config
                .listeners()
                .iter()
                .map(|listener| listener.name.clone())
                .collect(),
            listeners: listeners.map(with_binding).collect(),
            snapshot_bytes: at_least(config.metadata_log_max_record_bytes_between_snapshots(), 1),
            snapshot_interval_ms: at_least(config.metadata_log_max_snapshot_interval_ms(), 0),
            retention_bytes: u64::try_from(config.metadata_max_retention_bytes()).ok(),
            retention_ms: u64::try_from(config.metadata_max_retention_ms()).ok(),
        }
    }

    /// The voters until the log names others.
    pub(super) fn static_voter_set(&self) -> VoterSet {
        let voters = self.static_voters.iter().map(|(id, (host, port))| Voter {
            key: ReplicaKey::new(id.0, Uuid::ZERO),
            endpoints: Endpoints::new([(self.listener.as_str(), host.as_str(), *port)]),
            versions: (0, 0),
        });
        voters.collect()
    }
}
