//! Log lines about partitions, brokers, the quorum and peers. A failure that a start or a clean stop explains is not a warning.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;
use trialog_base::event::{BrokerState, ClusterEvent, Level, PeerFailure};
use trialog_wire::ids::NodeId;

use super::CHANGES;
use super::limiter::Limiter;

/// How often a peer that stays unreachable is logged.
const PEER_REMINDER: Duration = Duration::from_secs(60);

/// The state that decides the levels of these log lines.
#[derive(Default)]
pub(super) struct ClusterLog {
    pub is_ready: bool,
    pub is_stopping: bool,
    /// Brokers that are shutting down, or did so cleanly.
    stopped: BTreeSet<NodeId>,
    /// The last line about each failing peer. A node has several connections to a peer, which fail together.
    failing: BTreeMap<NodeId, (Instant, Level)>,
}

impl ClusterLog {
    pub fn log(&mut self, limiter: &mut Limiter, event: &ClusterEvent) {
        let warn = if self.is_stopping {
            Level::Info
        } else {
            Level::Warn
        };
        match event {
            ClusterEvent::LeaderChanged {
                topic,
                partition,
                leader,
                previous,
                epoch,
            } => {
                let (level, name, message) = match *leader {
                    NodeId::NONE => (warn, "leader_lost", "A partition has no leader."),
                    _ => (
                        Level::Info,
                        "leader_changed",
                        "A partition has a new leader.",
                    ),
                };
                // Logged as `leader_changed` or `leader_lost` by each replica. A change is info, and a loss is a warning with
                // `leader` -1.
                log!(limiter, CHANGES, (topic, partition); level, name, topic = topic.as_str(), partition = partition.0,
                    leader = leader.0, previous = previous.0, epoch = epoch.0, "{message}");
            }
            ClusterEvent::IsrChanged {
                topic,
                partition,
                isr,
                previous,
            } => {
                let (name, message) = match previous.iter().all(|id| isr.contains(id)) {
                    true => ("isr_expanded", "The ISR expanded."),
                    false => ("isr_shrank", "The ISR shrank."),
                };
                // Logged as `isr_expanded` or `isr_shrank` by the leader.
                log!(limiter, CHANGES, (topic, partition); Level::Info, name, topic = topic.as_str(), partition = partition.0,
                    isr = list(isr), previous_isr = list(previous), "{message}");
            }
            ClusterEvent::UncleanElection {
                topic,
                partition,
                leader,
            } => {
                // Logged by the active controller.
                log!(
                    Level::Warn,
                    "unclean_election",
                    topic = topic.as_str(),
                    partition = partition.0,
                    leader = leader.0,
                    "Elected a leader that was not in sync. Committed records may be lost."
                );
            }
            ClusterEvent::LeaderUnverified {
                topic,
                partition,
                end,
                awaited,
            } => {
                // Logged by a restarted leader whose [wait for another replica](durability.md#one-damaged-broker) has ended.
                log!(limiter, CHANGES, (topic, partition); Level::Warn, "leader_unverified", topic = topic.as_str(), partition = partition.0,
                    end = end.0, awaited = list(awaited),
                    "Leading after a restart, without having compared the log with another replica. Records are lost only if this disk is damaged.");
            }
            ClusterEvent::CommittedRecordsMissing {
                topic,
                partition,
                leader,
                first,
                last,
            } => {
                // Logged by a follower that has committed records which its leader lacks.
                log!(
                    Level::Error,
                    "committed_records_missing",
                    topic = topic.as_str(),
                    partition = partition.0,
                    leader = leader.0,
                    first = first.0,
                    last = last.0,
                    "The leader lacks committed records. This broker keeps them."
                );
            }
            ClusterEvent::BrokerChanged { broker, state } => {
                let (level, name, message) = match state {
                    BrokerState::Active => (Level::Info, "broker_active", "A broker is active."),
                    BrokerState::ShuttingDown => {
                        (Level::Info, "broker_stopping", "A broker is shutting down.")
                    }
                    BrokerState::Stopped => {
                        (Level::Info, "broker_stopped", "A broker has stopped.")
                    }
                    BrokerState::Fenced => (
                        warn,
                        "broker_fenced",
                        "A broker was fenced: it missed its heartbeats, ended without a controlled shutdown, or has a stalled disk.",
                    ),
                };
                match state {
                    BrokerState::ShuttingDown | BrokerState::Stopped => {
                        self.stopped.insert(*broker)
                    }
                    BrokerState::Active | BrokerState::Fenced => self.stopped.remove(broker),
                };
                // Logged as `broker_active`, `broker_fenced`, `broker_stopped` or `broker_stopping` by each node. `broker_fenced` is
                // a warning, and the others are info.
                log!(limiter, CHANGES, broker; level, name, broker = broker.0, "{message}");
            }
            ClusterEvent::ElectionStarted { epoch } => {
                // Logged by the candidate.
                log!(limiter, CHANGES, (); Level::Info, "election_started", epoch = epoch.0, "This node started a controller election.");
            }
            ClusterEvent::ControllerElected { leader, epoch } => {
                // Logged by each node.
                log!(limiter, CHANGES, leader; Level::Info, "controller_elected", leader = leader.0, epoch = epoch.0,
                    "Node {leader} is the active controller.");
            }
            ClusterEvent::Failover {
                node,
                role,
                reason,
                duration,
            } => {
                // Logged by the active controller. The [guide](failover.md#observe-it) explains the fields.
                log!(limiter, CHANGES, node; Level::Info, "failover", failed_node = node.0, role = role.name(), reason = reason.name(),
                    duration_ms = duration.as_millis() as u64, "Other nodes have taken over from a failed node.");
            }
            ClusterEvent::VotersChanged { voters, offset } => {
                let voters: Vec<String> = voters.iter().map(ToString::to_string).collect();
                let voters = voters.join(",");
                // Logged by each node.
                log!(
                    Level::Info,
                    "voters_changed",
                    voters,
                    offset = offset.0,
                    "The voters of the metadata quorum are {voters}."
                );
            }
            ClusterEvent::QuorumUnavailable { seconds, cause } => {
                // Logged by each node without a controller, every 30 s.
                log!(
                    warn,
                    "quorum_unavailable",
                    seconds,
                    "No active controller is reachable, so leaders and topics cannot change. {cause}"
                );
            }
            ClusterEvent::PeerFailed {
                peer,
                address,
                cause,
                failures,
            } => {
                // A single disconnect says little; the next attempt shows whether the peer is gone.
                let is_expected = !self.is_ready
                    || self.stopped.contains(peer)
                    || (*cause == PeerFailure::Disconnected && *failures == 1);
                let (now, level) = (Instant::now(), if is_expected { Level::Info } else { warn });
                if self
                    .failing
                    .get(peer)
                    .is_none_or(|(at, logged)| level > *logged || now - *at >= PEER_REMINDER)
                {
                    self.failing.insert(*peer, (now, level));
                    // Logged by the connecting node, once a minute per peer. It is a warning, but info during a start, after the
                    // peer's clean stop, and for a single disconnect.
                    log!(limiter, CHANGES, peer; level, "peer_failed", peer = peer.0, address = super::shorten(address),
                        cause = cause.name(), failures, "A connection to another node failed.");
                }
            }
            ClusterEvent::PeerDenied { peer, api } => {
                // Logged by a node whose request another node's authorizer denied.
                log!(limiter, super::DISTINCT, (peer, api); warn, "peer_denied", peer = peer.0, api = api.name(),
                    "Another node denied a request of this node, which will retry. Add this node's principal to super.users on all nodes.");
            }
            ClusterEvent::PeerRecovered { peer } => {
                if self.failing.remove(peer).is_some() {
                    // Logged by the connecting node.
                    log!(limiter, CHANGES, peer; Level::Info, "peer_recovered", peer = peer.0, "Reconnected to another node.");
                }
            }
        }
    }
}

pub(super) fn list(nodes: &[impl ToString]) -> String {
    Vec::from_iter(nodes.iter().map(ToString::to_string)).join(",")
}
