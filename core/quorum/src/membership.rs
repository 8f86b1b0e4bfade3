//! This node's view of the membership: the voters, and the address of each node.

use trialog_base::config::Listener;
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_wire::Str;
use trialog_wire::ids::{LeaderEpoch, ListenerId, NodeId, Offset, Uuid};

use super::checkpoint::{Head, SnapshotId};
use super::history::VoterHistory;
use super::voters::{Address, Endpoints, ReplicaKey, Voter, VoterSet};
use super::{Control, KRAFT_VERSION_MAX, Quorum, QuorumConfig};
use crate::instrumentation::Mutant;

/// The address that a message gave for the leader of an epoch. The local log may lack that leader, or have an older address.
#[derive(Clone, Debug, PartialEq, Eq)]
struct LeaderAddress {
    epoch: LeaderEpoch,
    leader: NodeId,
    address: Address,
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

/// This node's identity, the voter sets in its log, and the leader's announced address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Membership {
    /// Has no directory id until the quorum starts.
    local: ReplicaKey,
    is_controller: bool,
    cluster_id: Option<Str>,
    history: VoterHistory,
    leader_address: Option<LeaderAddress>,
}

impl Membership {
    pub fn new(config: &QuorumConfig) -> Membership {
        Membership {
            local: ReplicaKey::new(config.node_id.0, Uuid::ZERO),
            is_controller: config.is_controller,
            cluster_id: None,
            history: VoterHistory::new(config.static_voter_set()),
            leader_address: None,
        }
    }

    /// Takes the ids of the directory that holds the metadata log.
    pub fn identify(&mut self, directory: Uuid, cluster_id: Option<Str>) {
        self.local.directory = directory;
        self.cluster_id = cluster_id;
    }

    pub fn replica_key(&self) -> ReplicaKey {
        self.local
    }

    pub fn is_controller(&self) -> bool {
        self.is_controller
    }

    pub fn cluster_id(&self) -> Option<Str> {
        self.cluster_id.clone()
    }

    pub fn voters(&self) -> &VoterSet {
        &self.history.latest().voters
    }

    pub fn voters_offset(&self) -> Option<Offset> {
        self.history.latest().offset
    }

    pub fn kraft_version(&self) -> i16 {
        self.history.latest().kraft_version
    }

    pub fn is_voter(&self) -> bool {
        self.is_controller && self.voters().contains(self.local)
    }

    pub fn is_alone(&self) -> bool {
        self.voters().len() == 1 && self.is_voter()
    }

    /// The voters of a log that ends at `end`.
    pub fn voters_at(&self, end: Offset) -> &VoterSet {
        &self.history.at(end).voters
    }

    /// The voters on other nodes.
    pub fn other_voters(&self) -> Vec<ReplicaKey> {
        let keys = self.voters().keys();
        keys.filter(|key| key.id != self.local.id).collect()
    }

    /// The other nodes in the set at `high_watermark` and in all later ones, with repetitions.
    pub fn other_voters_since(&self, high_watermark: Offset) -> impl Iterator<Item = NodeId> {
        let sets = self.history.since(high_watermark);
        let ids = sets.flat_map(|entry| entry.voters.keys().map(|key| key.id));
        ids.filter(|id| *id != self.local.id)
    }

    /// May this node start an election? A removed voter may until it knows that its removal is committed, because it could be the only
    /// node with that record (Ongaro's dissertation, section 4.2.2).
    pub fn may_campaign(&self, high_watermark: Offset) -> bool {
        let mut sets = self.history.since(high_watermark);
        self.is_controller && sets.any(|entry| entry.voters.contains(self.local))
    }

    /// Is this node outside the voters, in a committed set?
    pub fn is_removed(&self, high_watermark: Offset) -> bool {
        !self.is_voter() && self.voters_offset() < Some(high_watermark)
    }

    /// Does this node accept an election or epoch of `sender`? A sender that addresses it by `directory` belongs to a dynamic quorum, and may
    /// have joined after the end of the local log.
    pub fn accepts(&self, cx: &mut Cx, sender: NodeId, directory: Uuid) -> bool {
        let is_dynamic = self.kraft_version() > 0 || directory != Uuid::ZERO;
        let is_voter = self.voters().contains_id(sender);
        let may_have_joined = is_dynamic && sender.0 >= 0;
        mutate!(cx.mutants, Mutant::RejectUnknownLeader if !is_voter
            => let may_have_joined = false);
        is_voter || may_have_joined
    }

    /// Is a request for this voter meant for another replica, such as this node's previous disk? Version 0 names no voter.
    pub fn is_misdirected(&self, cx: &mut Cx, voter: ReplicaKey) -> bool {
        let me = self.local;
        let is_other = voter.id.0 >= 0 && !voter.matches(me);
        mutate!(cx.mutants, Mutant::IgnoreVoterDirectory if voter.id == me.id
            => let is_other = false);
        is_other
    }

    /// The key under which the leader tracks a replica. A voter's node with another directory is an observer.
    pub fn tracked_key(&self, cx: &mut Cx, replica: ReplicaKey) -> ReplicaKey {
        let voter = self.voters().get(replica.id).map(|voter| voter.key);
        mutate!(cx.mutants, Mutant::IgnoreVoterDirectory
            if voter.is_some_and(|key| !key.matches(replica))
            => return voter.unwrap_or(replica));
        voter.filter(|key| key.matches(replica)).unwrap_or(replica)
    }

    /// Records a control batch that was appended with its last record at `last`.
    pub fn append(&mut self, last: Offset, controls: &[Control]) {
        self.history.append(last, controls);
    }

    /// The log was truncated to end at `end`.
    pub fn truncate(&mut self, cx: &mut Cx, end: Offset) {
        if self.voters_offset() >= Some(end) {
            mutate!(cx.mutants, Mutant::KeepTruncatedVoters => return);
            self.history.truncate(end);
        }
    }

    /// Starts again with the voters of a snapshot.
    pub fn restore(&mut self, config: &QuorumConfig, id: SnapshotId, head: &Head) {
        self.history = VoterHistory::from_snapshot(config.static_voter_set(), id, head);
    }

    /// The head of snapshot `id`. Drops the sets that were superseded below its end.
    pub fn begin_snapshot(
        &mut self,
        cx: &mut Cx,
        id: SnapshotId,
        last_timestamp: i64,
        high_watermark: Offset,
    ) -> Head {
        let entry = self.history.at(id.end);
        mutate!(cx.mutants, Mutant::SnapshotLatestVoters => let entry = self.history.latest());
        let head = entry.to_head(last_timestamp);
        self.history.compact(id.end.min(high_watermark));
        head
    }

    pub fn on_leader_address(&mut self, epoch: LeaderEpoch, leader: NodeId, address: Address) {
        self.leader_address = Some(LeaderAddress {
            epoch,
            leader,
            address,
        });
    }

    /// [`Quorum::address`], while this node is in `epoch`.
    pub fn address<'a>(
        &'a self,
        config: &'a QuorumConfig,
        epoch: LeaderEpoch,
        node: NodeId,
    ) -> Option<(&'a str, u16)> {
        let announced = self.leader_address.as_ref();
        let announced = announced.filter(|known| known.leader == node && known.epoch >= epoch);
        let address = config
            .static_voters
            .get(&node)
            .or(announced.map(|known| &known.address))
            .or_else(|| self.voters().get(node)?.endpoints.get(&config.listener))
            .or_else(|| config.bootstrap_servers.get(&node));
        address.map(|(host, port)| (host.as_str(), *port))
    }

    fn advertised_listeners(&self, config: &QuorumConfig) -> Vec<Listener> {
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

    pub fn local_endpoints(&self, config: &QuorumConfig) -> Endpoints {
        super::endpoints_of!(self.advertised_listeners(config))
    }

    /// This node as it should appear in the voter set.
    pub fn local_voter(&self, config: &QuorumConfig) -> Voter {
        Voter {
            key: self.local,
            endpoints: self.local_endpoints(config),
            versions: (0, KRAFT_VERSION_MAX),
        }
    }

    /// Rejects a directory with which this node could never join the quorum.
    pub fn check_voters(
        &self,
        config: &QuorumConfig,
        last_leader: NodeId,
        log_end: Offset,
    ) -> Result<(), String> {
        self.check_kraft_version()?;
        let (me, voters) = (self.local, self.voters());
        let has_led = last_leader == me.id;
        if voters.is_empty() && (has_led || config.bootstrap_servers.is_empty()) {
            return Err("the directory belongs to a static quorum, but controller.quorum.voters is not set: set it, and remove it only after upgrading kraft.version to 1".to_owned());
        }
        // Otherwise the log may still be catching up, and later sets may have other voters.
        let is_final = has_led || log_end == Offset(0);
        match voters.get(me.id) {
            Some(only) if voters.len() == 1 && !only.key.matches(me) && is_final => Err(format!(
                "the voter of node {} has directory id {}, but this log directory has {}, so it cannot vote. Restore the original directory, or format a new cluster",
                me.id, only.key.directory, me.directory
            )),
            _ => Ok(()),
        }
    }

    pub fn check_kraft_version(&self) -> Result<(), String> {
        match self.kraft_version() {
            ..=KRAFT_VERSION_MAX => Ok(()),
            version => Err(format!(
                "the cluster has finalized kraft.version {version}; this release implements {KRAFT_VERSION_MAX}"
            )),
        }
    }
}

impl Quorum {
    /// The voters in force: the latest set in the log, committed or not, or the static voters.
    #[must_use]
    pub fn voters(&self) -> &VoterSet {
        self.membership.voters()
    }

    /// The voters at the high watermark.
    #[must_use]
    pub fn committed_voters(&self) -> &VoterSet {
        self.membership.voters_at(self.log.high_watermark())
    }

    /// The offset at which [`Quorum::voters`] took effect; `None` if they are not in the log.
    #[must_use]
    pub fn voters_offset(&self) -> Option<Offset> {
        self.membership.voters_offset()
    }

    /// The latest `kraft.version` in the log.
    #[must_use]
    pub fn kraft_version(&self) -> i16 {
        self.membership.kraft_version()
    }

    /// The key of the local replica.
    #[must_use]
    pub fn replica_key(&self) -> ReplicaKey {
        self.membership.replica_key()
    }

    /// Is this node one of [`Quorum::voters`]?
    #[must_use]
    pub fn is_voter(&self) -> bool {
        self.membership.is_voter()
    }

    /// Is this node the only voter at present?
    #[must_use]
    pub fn is_alone(&self) -> bool {
        self.membership.is_alone()
    }

    /// Where another node or a bootstrap server is reached. An address in `controller.quorum.voters` takes precedence.
    #[must_use]
    pub fn address(&self, node: NodeId) -> Option<(&str, u16)> {
        self.membership
            .address(&self.config, self.state.epoch(), node)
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
            self.membership
                .local_endpoints(&self.config)
                .get(listener)?
                .clone()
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
        self.membership.advertised_listeners(&self.config)
    }
}
