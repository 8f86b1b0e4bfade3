//! Keeps a node that was formatted with `--standalone` from starting a quorum beside that of its
//! bootstrap servers.
//!
//! Before its first epoch, the only voter sends a pre-vote to each other bootstrap server, and serves
//! theirs. The request names no cluster: nodes that were formatted without `-t` each have a random
//! id, but list each other because they are meant to be one cluster.
//!
//! | The server | This node |
//! |---|---|
//! | has seen an epoch, so it belongs to a quorum | exits |
//! | is starting too | repeats the request, until that server has exited or leads |
//! | sends such a request itself, and has a lower id | exits |
//! | waits to join, is this node under another name, or is silent | leads |
//!
//! A node listens before it sends, so of two nodes that start together, at least one reaches the
//! other. A node that has exited leaves the marker of `divergence`, and exits at every later start.
//! Otherwise a supervisor would restart it until the other node is down for a moment.

use std::collections::BTreeMap;
use std::time::Duration;

use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_wire::ids::{LeaderEpoch, NodeId, Offset};
use trialog_wire::{ErrorCode, Str, VoteRequest, VoteResponse, vote_request};

use super::{
    MetadataLog, Phase, Quorum, QuorumConfig, QuorumEvent, ReplicaKey, SentRequest, TOPIC,
};
use crate::instrumentation::Mutant;

/// The wait for a server that neither accepts nor refuses the connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The wait for a server with TLS, where a connection opens only after the handshake.
const TLS_CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The wait for a server that has accepted it.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_BACKOFF: Duration = Duration::from_millis(50);

/// The bootstrap servers that may still report a quorum.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Founding {
    /// When all servers are given up.
    ends_at: Instant,
    servers: BTreeMap<NodeId, Probe>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Probe {
    /// The first request is sent, and the connection must open by this time.
    Connecting(Instant),
    Sent,
    /// The server is starting, and gets another request at this time.
    Due(Instant),
}

impl Founding {
    pub fn next_wakeup(&self) -> Option<Instant> {
        let times = self.servers.values().map(|probe| match probe {
            Probe::Connecting(at) | Probe::Due(at) => self.ends_at.min(*at),
            Probe::Sent => self.ends_at,
        });
        times.min()
    }
}

impl Quorum {
    /// Ends the startup scan of the only voter, whose log ends at `log_end`.
    pub(super) fn start_alone<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        log_end: Offset,
    ) {
        let is_first_start = self.kraft_version() > 0
            && log_end == Offset(0)
            && self.state.epoch() <= LeaderEpoch(0);
        mutate!(cx.mutants, Mutant::StartSecondQuorum => let is_first_start = false);
        if is_first_start && self.divergence.has_marker() {
            return self.fail(second_quorum("an earlier start found another one"));
        }
        let servers = Vec::from_iter(other_servers(&self.config));
        if !is_first_start || servers.is_empty() {
            return self.start_loading(cx, store);
        }
        self.phase = Phase::Founding;
        self.applier.emit(QuorumEvent::Joined);
        self.founding.ends_at = cx.now.mono + RESPONSE_TIMEOUT;
        let timeout = if self.config.has_tls {
            TLS_CONNECT_TIMEOUT
        } else {
            CONNECT_TIMEOUT
        };
        let connecting = Probe::Connecting(cx.now.mono + timeout);
        for server in servers {
            self.founding.servers.insert(server, connecting);
            self.probe(cx, server);
        }
    }

    /// Repeats the requests that are due, gives up the silent servers, and leads once none is left.
    pub(super) fn continue_founding<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L) {
        if self.phase != Phase::Founding {
            return;
        }
        let now = cx.now.mono;
        let is_over = self.founding.ends_at <= now;
        for (server, probe) in std::mem::take(&mut self.founding.servers) {
            let next = match probe {
                _ if is_over || self.peers.last_failure(server).is_some() => continue,
                Probe::Connecting(_) if self.peers.is_connected(server) => Probe::Sent,
                Probe::Connecting(until) if until <= now => continue,
                Probe::Due(at) if at <= now => {
                    self.probe(cx, server);
                    Probe::Sent
                }
                Probe::Connecting(_) | Probe::Sent | Probe::Due(_) => probe,
            };
            self.founding.servers.insert(server, next);
        }
        if self.founding.servers.is_empty() {
            self.peers.stop(cx);
            self.start_loading(cx, store);
        }
    }

    /// A bootstrap server has responded, or has failed to.
    pub(super) fn on_probe_response<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        server: NodeId,
        response: Option<VoteResponse>,
    ) {
        if self.phase != Phase::Founding {
            return;
        }
        self.founding.servers.remove(&server);
        let topics = response.into_iter().flat_map(|response| response.topics);
        let Some(partition) = topics.flat_map(|topic| topic.partitions).next() else {
            return;
        };
        if partition.leader_epoch > 0 {
            let (host, port) = self.address(server).unwrap_or_default();
            let message = second_quorum(&format!("the controller at {host}:{port} has one"));
            self.exit_at_every_start(cx, store, message);
        } else if partition.error_code == ErrorCode::BROKER_NOT_AVAILABLE {
            let retry = Probe::Due(cx.now.mono + RETRY_BACKOFF);
            self.founding.servers.insert(server, retry);
        }
    }

    /// The error for a Vote request that arrives meanwhile. `voter` is its recipient.
    pub(super) fn on_vote_while_founding<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        candidate: ReplicaKey,
        voter: ReplicaKey,
    ) -> ErrorCode {
        let local = self.replica_key();
        if candidate == local {
            return ErrorCode::INCONSISTENT_VOTER_SET;
        }
        // Nodes that share a configuration file have the same id.
        if voter.id == NodeId::NONE
            && (candidate.id, candidate.directory) < (local.id, local.directory)
        {
            let cause = format!("node {} is starting one", candidate.id);
            self.exit_at_every_start(cx, store, second_quorum(&cause));
        }
        ErrorCode::BROKER_NOT_AVAILABLE
    }

    fn probe(&mut self, cx: &mut Cx, server: NodeId) {
        let local = self.replica_key();
        let partition = vote_request::PartitionData {
            replica_id: local.id.0,
            replica_directory_id: local.directory,
            pre_vote: true,
            ..Default::default()
        };
        let request = VoteRequest {
            cluster_id: None,
            voter_id: NodeId::NONE.0,
            topics: vec![vote_request::TopicData {
                topic_name: Str::from_static(TOPIC),
                partitions: vec![partition],
                ..Default::default()
            }],
            ..Default::default()
        };
        self.send(
            cx,
            server,
            request.into(),
            RESPONSE_TIMEOUT,
            SentRequest::Probe,
        );
    }
}

/// The bootstrap servers, except those that are known to be this node.
fn other_servers(config: &QuorumConfig) -> impl Iterator<Item = NodeId> {
    let is_local = |host: &str, port: u16| {
        let mut listeners = config.listeners.iter();
        listeners.any(|(listener, bound_host)| {
            listener.port == port && (listener.host == host || bound_host == host)
        })
    };
    let servers = config.bootstrap_servers.iter();
    let others = servers.filter(move |(_, (host, port))| !is_local(host, *port));
    others.map(|(id, _)| *id)
}

fn second_quorum(cause: &str) -> String {
    format!(
        "this node was formatted with --standalone to start the quorum of its cluster, but {cause}. Only one node of a cluster takes that flag. \
         This node has stored nothing yet: empty its log directories, format them with --no-initial-controllers and -t with that cluster's id, and start it. \
         Then `trialog cluster add-controller` makes it a voter. \
         For a separate cluster, remove the other nodes from controller.quorum.bootstrap.servers, and format again. \
         If the cluster's only voter is lost, see `trialog recover --help`"
    )
}
