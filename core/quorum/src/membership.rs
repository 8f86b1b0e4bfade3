//! This node's view of the membership: the voters, and the address of each node.

use trialog_base::config::Listener;
use trialog_wire::ids::{LeaderEpoch, ListenerId, NodeId, Offset};

use super::voters::{Address, Endpoints, ReplicaKey, Voter, VoterSet};
use super::{KRAFT_VERSION_MAX, Quorum};

/// The address that a message gave for the leader of an epoch. The local log may lack that leader, or have an older address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct LeaderAddress {
    pub epoch: LeaderEpoch,
    pub leader: NodeId,
    pub address: Address,
}

/// The address that the `node_endpoints` of any response give for `$leader`.
macro_rules! address_in {
    ($response:expr, $leader:expr) => {
        $response
            .node_endpoints
            .iter()
            .find(|node| node.node_id == $leader.0)
            .and_then(|node| {
                let port = u16::try_from(i64::from(node.port)).ok()?;
                Some((node.host.as_str().to_owned(), port))
            })
    };
}
pub(super) use address_in;

impl Quorum {
    /// The voters in force: the latest set in the log, committed or not, or the static voters.
    #[must_use]
    pub fn voters(&self) -> &VoterSet {
        &self.history.latest().voters
    }

    /// The voters at the high watermark.
    #[must_use]
    pub fn committed_voters(&self) -> &VoterSet {
        &self.history.at(self.high_watermark).voters
    }

    /// The offset at which [`Quorum::voters`] took effect; `None` if they are not in the log.
    #[must_use]
    pub fn voters_offset(&self) -> Option<Offset> {
        self.history.latest().offset
    }

    /// The latest `kraft.version` in the log.
    #[must_use]
    pub fn kraft_version(&self) -> i16 {
        self.history.latest().kraft_version
    }

    /// The key of the local replica.
    #[must_use]
    pub fn replica_key(&self) -> ReplicaKey {
        ReplicaKey::new(self.config.node_id.0, self.directory_id)
    }

    /// Is this node one of [`Quorum::voters`]?
    #[must_use]
    pub fn is_voter(&self) -> bool {
        self.config.is_controller && self.voters().contains(self.replica_key())
    }

    /// Is this node the only voter at present?
    #[must_use]
    pub fn is_alone(&self) -> bool {
        self.voters().len() == 1 && self.is_voter()
    }

    /// May this node start an election? A removed voter may until it knows that its removal is committed, because it could be the only
    /// node with that record (Ongaro's dissertation, section 4.2.2).
    pub(super) fn may_campaign(&self) -> bool {
        let mut sets = self.history.since(self.high_watermark);
        self.config.is_controller && sets.any(|entry| entry.voters.contains(self.replica_key()))
    }

    /// The voters on other nodes.
    pub(super) fn other_voters(&self) -> Vec<ReplicaKey> {
        let keys = self.voters().keys();
        keys.filter(|key| key.id != self.config.node_id).collect()
    }

    /// Where another node or a bootstrap server is reached. An address in `controller.quorum.voters` takes precedence.
    #[must_use]
    pub fn address(&self, node: NodeId) -> Option<(&str, u16)> {
        let config = &self.config;
        let announced = self.leader_address.as_ref();
        let announced =
            announced.filter(|known| known.leader == node && known.epoch >= self.state.epoch);
        let address = config
            .static_voters
            .get(&node)
            .or(announced.map(|known| &known.address))
            .or_else(|| self.voters().get(node)?.endpoints.get(&config.listener))
            .or_else(|| config.bootstrap_servers.get(&node));
        address.map(|(host, port)| (host.as_str(), *port))
    }

    /// The leader and its address for a response on `listener`.
    #[must_use]
    pub fn leader_endpoint(&self, listener: ListenerId) -> Option<(NodeId, Address)> {
        let listener = self.config.listener_names.get(usize::from(listener.0))?;
        let leader = self.leader()?;
        let is_local = leader == self.config.node_id;
        let is_default = listener.eq_ignore_ascii_case(&self.config.listener);
        let address = if is_default && !(is_local && self.kraft_version() > 0) {
            let (host, port) = self.address(leader)?;
            (host.to_owned(), port)
        } else if is_local {
            self.local_endpoints().get(listener)?.clone()
        } else {
            self.voters().get(leader)?.endpoints.get(listener)?.clone()
        };
        Some((leader, address))
    }

    /// The controller listeners of this node as other nodes reach them.
    ///
    /// A listener without a routable host takes the one that the operator gave for this voter, or else the one that it is bound to.
    #[must_use]
    pub fn advertised_listeners(&self) -> Vec<Listener> {
        let config = &self.config;
        let voter = self.voters().get(config.node_id);
        // The only voter's recorded host may be its own earlier choice, which no other node could correct.
        let voter = voter.filter(|_| self.is_voter() && !self.is_alone());
        let resolve = |(listener, bound_host): &(Listener, String)| {
            let mut listener = listener.clone();
            if listener.has_host() {
                return listener;
            }
            let configured = config.static_voters.get(&config.node_id);
            let configured = configured.filter(|_| listener.name == config.listener);
            let recorded = voter.and_then(|voter| voter.endpoints.get(&listener.name));
            // Formatting records `localhost` for want of a host.
            let recorded = recorded.filter(|(host, _)| host != "localhost");
            if let Some((_, port)) = configured.filter(|_| config.static_voters.len() > 1) {
                listener.port = *port;
            }
            let given = configured.or(recorded).map(|(host, _)| host.as_str());
            for host in given.into_iter().chain([bound_host.as_str(), "localhost"]) {
                if !listener.has_host() {
                    host.clone_into(&mut listener.host);
                }
            }
            listener
        };
        config.listeners.iter().map(resolve).collect()
    }

    pub(super) fn local_endpoints(&self) -> Endpoints {
        super::endpoints_of!(self.advertised_listeners())
    }

    /// This node as it should appear in the voter set.
    pub(super) fn local_voter(&self) -> Voter {
        Voter {
            key: self.replica_key(),
            endpoints: self.local_endpoints(),
            versions: (0, KRAFT_VERSION_MAX),
        }
    }
}
