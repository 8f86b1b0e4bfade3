//! The search for the leader (KIP-595).
//!
//! A new leader announces itself to its voters only. So an observer that has no leader, or whose leader does not respond, sends a Fetch to
//! the voters and the bootstrap servers, whose responses name the leader. So does a voter whose voter set may be outdated.

use std::collections::BTreeSet;
use std::time::Duration;

use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_wire::FetchResponse;
use trialog_wire::ids::{LeaderEpoch, NodeId};

use super::membership::address_in;
use super::{Address, MetadataLog, Quorum, Role, SentRequest};
use crate::instrumentation::{Mark, Mutant};

/// The pause between two rounds of requests.
const BACKOFF: Duration = Duration::from_millis(100);

/// A leader that lasts for this many fetch timeouts has a majority. A deposed one resigns within two.
const LASTING_LEADER_TIMEOUTS: u32 = 4;

/// A leader that this broker does not follow, because it knows of a later epoch, or of another leader of that epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct OutdatedLeader {
    epoch: LeaderEpoch,
    leader: NodeId,
    /// The first and the last response of an unbroken series in which it has named itself.
    since: Instant,
    last_at: Instant,
}

/// The state of the search.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Search {
    /// The next round starts no sooner.
    next_at: Instant,
    /// The nodes whose response is outstanding.
    in_flight: BTreeSet<NodeId>,
    /// The nodes that were logged as unresponsive.
    reported: BTreeSet<NodeId>,
    outdated: Option<OutdatedLeader>,
}

impl Search {
    /// The earliest start of the next round.
    pub fn next_at(&self) -> Instant {
        self.next_at
    }

    fn start_round_if_due(&mut self, cx: &Cx) -> bool {
        let is_due = self.next_at <= cx.now.mono;
        if is_due {
            self.next_at = cx.now.mono + BACKOFF;
        }
        is_due
    }

    /// An outdated leader has named itself. Returns since when it has, with pauses below `timeout`.
    fn on_outdated_leader(
        &mut self,
        now: Instant,
        epoch: LeaderEpoch,
        leader: NodeId,
        timeout: Duration,
    ) -> Instant {
        let series = self.outdated.filter(|known| {
            (known.epoch, known.leader) == (epoch, leader) && now.since(known.last_at) < timeout
        });
        let since = series.map_or(now, |known| known.since);
        self.outdated = Some(OutdatedLeader {
            epoch,
            leader,
            since,
            last_at: now,
        });
        since
    }
}

impl Quorum {
    /// Starts an observer's next round, if it is due. The observer keeps fetching from its old leader meanwhile.
    pub(super) fn seek_leader<L: MetadataLog>(&mut self, cx: &mut Cx, store: &L) {
        let is_due = self.search.start_round_if_due(cx);
        if let Role::Unattached { election_at } = &mut self.role {
            *election_at = self.search.next_at();
        }
        if is_due {
            mutate!(cx.mutants, Mutant::ObserveDeadLeader if self.leader().is_some() => return);
            self.request_leader(cx, store);
        }
    }

    /// Sends one round of requests.
    pub(super) fn request_leader<L: MetadataLog>(&mut self, cx: &mut Cx, store: &L) {
        // The leader may count this node as a voter, and takes a fetch offset as synced.
        if self.config.is_controller && !self.log.has_durable_end() {
            return;
        }
        let mut nodes: BTreeSet<NodeId> = self.voters().ids().into_iter().collect();
        nodes.extend(self.config.static_voters.keys());
        let known: Vec<_> = nodes.iter().filter_map(|id| self.address(*id)).collect();
        let servers = self.config.bootstrap_servers.iter();
        let servers = servers.filter(|(_, (host, port))| !known.contains(&(host.as_str(), *port)));
        nodes.extend(servers.map(|(id, _)| id));
        nodes.remove(&self.config.node_id);
        for node in nodes {
            if Some(node) != self.leader() && self.search.in_flight.insert(node) {
                let mut request = self.fetch_request(store, 0, 0);
                if self.is_checking_epoch(cx) {
                    // A leader rejects this epoch, so the request does not count as its support.
                    request.topics[0].partitions[0].current_leader_epoch = 0;
                }
                self.send_when_saved(cx, node, request, SentRequest::Leader);
            }
        }
    }

    /// A node has responded to the search, or has failed to.
    pub(super) fn on_leader_named<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        node: NodeId,
        response: Option<FetchResponse>,
    ) {
        self.search.in_flight.remove(&node);
        let Some(response) = response else {
            if self.leader().is_none() && self.search.reported.insert(node) {
                let message = format!(
                    "{} does not respond. This node retries until it finds the active controller.",
                    describe_peer(node, self.address(node))
                );
                super::note(cx, message);
            }
            return;
        };
        let topic = response.responses.first();
        if let Some(partition) = topic.and_then(|topic| topic.partitions.first()) {
            let current = &partition.current_leader;
            let (epoch, leader) = (LeaderEpoch(current.leader_epoch), NodeId(current.leader_id));
            if self.is_checking_epoch(cx) {
                self.epoch_check.on_report(node, epoch);
                self.reschedule_fetch(cx.now.mono);
            }
            let address = address_in!(response, leader);
            if leader != NodeId::NONE
                && self.on_leader_report(cx, store, node, (epoch, leader), address)
            {
                cx.out.mark(Mark::ObserverFoundLeader);
            }
        }
    }

    /// `sender` has named the leader of an epoch in a Fetch response. True if this node's role changed.
    ///
    /// A broker returns to an earlier epoch whose leader lasts: the voters have lost `quorum-state` or their disks, and may never reach
    /// the broker's epoch again. That is safe, because a broker casts no votes and compares histories before it fetches.
    pub(super) fn on_leader_report<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        sender: NodeId,
        (epoch, leader): (LeaderEpoch, NodeId),
        address: Option<Address>,
    ) -> bool {
        let named = address.as_ref().map(|(host, port)| (host.as_str(), *port));
        let is_from_leader = sender == leader || (named.is_some() && named == self.address(sender));
        let is_outdated = epoch < self.state.epoch()
            || (epoch == self.state.epoch() && self.leader().is_some_and(|known| known != leader));
        if is_from_leader && is_outdated && epoch.0 > 0 && !self.config.is_controller {
            let (now, timeout) = (cx.now.mono, self.config.fetch_timeout);
            let since = self.search.on_outdated_leader(now, epoch, leader, timeout);
            if now.since(since) >= timeout * LASTING_LEADER_TIMEOUTS {
                let message = format!(
                    "Controller {leader} leads epoch {epoch}, although this node has seen epoch {}. The controllers have lost quorum-state or their disks.",
                    self.state.epoch()
                );
                super::note(cx, message);
                self.state.return_to_epoch(epoch);
                self.unattached(cx);
            }
        }
        self.on_epoch_report(cx, store, epoch, leader, address)
    }
}

/// Names a voter or a bootstrap server at the start of a sentence.
fn describe_peer(node: NodeId, address: Option<(&str, u16)>) -> String {
    let (host, port) = address.unwrap_or_default();
    match node.0 < 0 {
        true => format!("The bootstrap controller at {host}:{port}"),
        false => format!("Controller {node} at {host}:{port}"),
    }
}
