//! Who leads: votes, and the epoch that they are given in. KIP-595, with the pre-vote of KIP-996.
//!
//! Owns `quorum-state`: nothing that says something of an epoch leaves this node before that is on disk. A static voter whose disk was replaced
//! must not elect a leader that lacks committed records: without `quorum-state` it votes only for a candidate whose log is as empty as its
//! own, and a candidate with an empty log needs every vote. So the first leader of a new cluster is elected by all its voters together, and
//! each of them knows from then on that it has taken part. `lost_state` has the rules for a voter that has records but lacks the file.
//!
//! In a dynamic quorum a request names the directory of its voter instead, and a node votes for and follows nodes that its own log
//! does not list yet (KIP-853).

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;

use super::membership::{LeaderAddress, address_in};
use super::{
    Address, Asked, MetadataLog, Phase, Quorum, ReplicaKey, Role, endpoints_of, state_file,
};
use crate::event::{ClusterEvent, Event, Level};
use crate::ids::{LeaderEpoch, NodeId, Offset, Uuid};
use crate::io::Cx;
use crate::mark::Mark;
use crate::mutant::Mutant;
use crate::peer::Ask;
use crate::rng::Purpose;
use crate::time::Instant;
use crate::wire::{
    BeginQuorumEpochRequest, EndQuorumEpochRequest, ErrorCode, Str, VoteRequest, VoteResponse,
    begin_quorum_epoch_response, vote_request, vote_response,
};

/// The metadata log's topic.
pub(super) const TOPIC: &str = "__cluster_metadata";

/// Votes that were asked for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Campaign {
    /// It only asks whether it would be elected: no epoch has begun.
    pub(super) pre: bool,
    granted: BTreeSet<NodeId>,
    refused: BTreeSet<NodeId>,
    /// It is given up then.
    ends_at: Instant,
}

impl Quorum {
    /// An observer, or one of several voters, begins to take part.
    pub(super) fn take_part<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L) {
        self.phase = Phase::Voting;
        if let Some(log) = self.log {
            // A log opens when all that is in it is synced.
            self.next = store.bounds(log).1;
            self.synced = self.next;
        }
        let epoch = self.last_epoch(store);
        if epoch > self.state.epoch {
            // Only a disk that lost `quorum-state` has records of a later epoch. What it voted there is not known: it votes no more in it.
            self.state.epoch = epoch;
            self.state.leader = NodeId::NONE;
            let vote = self.config.is_controller.then(|| self.replica_key());
            self.state.set_vote(vote);
        }
        // After a snapshot a follower fetches at once. If it waited, a busy leader could trim its log past that snapshot again and again.
        match &self.role {
            Role::Follower(following) if self.state.leader != NodeId::NONE => {
                // The snapshot proves that the leader is alive, so this voter keeps rejecting pre-votes (KIP-996).
                let is_alive = following.answers
                    && cx.now.mono.since(following.heard_at) < self.config.fetch_timeout;
                self.follow(cx, store, self.state.epoch, self.state.leader);
                if is_alive {
                    self.heard(cx);
                }
            }
            _ => self.unattached(cx),
        }
    }

    /// Waits for a leader, and stands if none shows.
    pub(super) fn unattached(&mut self, cx: &mut Cx) {
        let wait = self.config.election_timeout;
        let stands_at = match self.may_stand() {
            false => cx.now.mono,
            true => cx.now.mono + wait + self.chance(cx, wait),
        };
        self.become_role(Role::Unattached { stands_at });
    }

    /// A time below `most`, another for each voter and moment.
    pub(super) fn chance(&self, cx: &Cx, most: Duration) -> Duration {
        let most = u64::try_from(most.as_nanos()).unwrap_or(u64::MAX);
        let subject = u64::from(self.config.node_id.0.unsigned_abs());
        let nanos = cx
            .rng
            .below(most, Purpose::Election, subject, cx.now.mono.0);
        Duration::from_nanos(nanos)
    }

    /// Is something else from now on. A leader that no longer leads says so.
    pub(super) fn become_role(&mut self, role: Role) {
        let led = std::mem::replace(&mut self.role, role);
        if matches!(led, Role::Leader(leading) if leading.opened) {
            self.in_flight.clear();
            self.events.push_back(super::QuorumEvent::Resigned);
        }
    }

    /// When [`Quorum::role_wakes`] is due.
    pub(super) fn role_due(&self) -> Option<Instant> {
        match &self.role {
            _ if self.is_storing_copy() => None,
            Role::Unattached { stands_at } => Some(*stands_at),
            Role::Candidate(campaign) => Some(campaign.ends_at),
            Role::Follower(following) => Some(self.follower_due(following)),
            Role::Leader(_) if self.is_alone() => None,
            Role::Leader(leading) => Some(leading.looks_at),
        }
    }

    /// Does what is due by the role's own time.
    pub(super) fn role_wakes<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L) {
        if self.role_due().is_none_or(|due| due > cx.now.mono) {
            return;
        }
        match &self.role {
            Role::Unattached { .. } if !self.may_stand() => self.seek_leader(cx, store),
            Role::Unattached { .. } => self.stand(cx, store, true),
            Role::Candidate(_) => self.defeated(cx, store),
            Role::Follower(_) => self.follower_wakes(cx, store),
            Role::Leader(_) => self.look_at_followers(cx),
        }
    }

    /// Asks for votes: in a new epoch, or only whether there would be enough.
    pub(super) fn stand<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L, pre: bool) {
        let me = self.config.node_id;
        // Such a node still sends pre-votes, which report its log end to the others.
        let is_unfit = self.is_surveying()
            || self.is_below_survey((self.last_written_epoch(store), self.next));
        if self.is_storing_copy() || self.truncating || (is_unfit && !pre) {
            // It waits until a leader finds it.
            return self.unattached(cx);
        }
        if !pre {
            cx.out.mark(Mark::Candidate);
            let next = LeaderEpoch(self.state.epoch.0 + 1);
            let rule = Mutant::StandInSameEpoch;
            self.state.epoch = cx
                .mutants
                .instead(rule, next, || self.state.epoch.max(LeaderEpoch(1)));
            self.state.leader = NodeId::NONE;
            self.state.set_vote(Some(self.replica_key()));
            let epoch = self.state.epoch;
            cx.out
                .event(Event::Cluster(ClusterEvent::ElectionStarted { epoch }));
            self.blank = false;
            self.save(cx, store);
        }
        let wait = self.config.election_timeout;
        let campaign = Campaign {
            pre,
            granted: BTreeSet::new(),
            refused: BTreeSet::new(),
            ends_at: cx.now.mono + wait + self.chance(cx, wait),
        };
        self.become_role(Role::Candidate(campaign));
        let epoch = self.state.epoch;
        let partition = vote_request::PartitionData {
            replica_epoch: epoch.0,
            replica_id: me.0,
            replica_directory_id: self.directory_id,
            last_offset_epoch: self.last_written_epoch(store).0,
            last_offset: self.next.0,
            pre_vote: pre,
            ..Default::default()
        };
        for voter in self.other_voters() {
            let partition = vote_request::PartitionData {
                voter_directory_id: voter.directory,
                ..partition.clone()
            };
            let request = VoteRequest {
                cluster_id: store.cluster_id(),
                voter_id: voter.id.0,
                topics: vec![vote_request::TopicData {
                    topic_name: Str::from_static(TOPIC),
                    partitions: vec![partition],
                    ..Default::default()
                }],
                ..Default::default()
            };
            self.tell(cx, voter.id, request, Asked::Vote { epoch, pre });
        }
        if self.is_voter() {
            self.count_vote(cx, store, me, (epoch, pre), true);
        }
    }

    /// The epoch of the last record, of the snapshot where the log has none: it may have been cut back to where it begins.
    pub(super) fn last_written_epoch<L: MetadataLog>(&self, store: &L) -> LeaderEpoch {
        let in_log = self.log.map_or(LeaderEpoch(0), |log| store.last_epoch(log));
        let before = self.snapshots.epoch_before(self.next);
        in_log.max(self.restored_epoch).max(before)
    }

    /// Not elected: it stands again after a while of its own, so that two do not stand together for ever. Who has only asked goes back to the
    /// leader that it had, which others may still hear.
    fn defeated<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L) {
        let (epoch, leader) = (self.state.epoch, self.state.leader);
        if self.kraft_version() > 0 {
            // The voters in this log may all have been replaced.
            self.request_leader(cx, store);
        }
        if leader != self.config.node_id && self.address(leader).is_some() {
            return self.follow(cx, store, epoch, leader);
        }
        if let Role::Candidate(campaign) = &self.role
            && self.needs_every_vote()
            && !std::mem::replace(&mut self.warned, true)
        {
            let missing = self.config.static_voters.keys();
            let missing = missing.filter(|id| !campaign.granted.contains(id));
            let missing: Vec<String> = missing.map(NodeId::to_string).collect();
            let missing = missing.join(", ");
            super::note(
                cx,
                format!(
                    "This controller has no metadata yet. A new cluster begins when all its controllers run together for the first time; no vote came from {missing}."
                ),
            );
        }
        let stands_at = cx.now.mono + self.chance(cx, self.config.election_backoff_max);
        self.become_role(Role::Unattached { stands_at });
    }

    /// Another voter has answered.
    pub(super) fn voted<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        from: NodeId,
        (epoch, pre): (LeaderEpoch, bool),
        answer: &VoteResponse,
    ) {
        let told = answer.topics.first();
        let Some(told) = told.and_then(|topic| topic.partitions.first()) else {
            return;
        };
        let (current, leader) = (LeaderEpoch(told.leader_epoch), NodeId(told.leader_id));
        self.contacts.on_vote_response(from, told.error_code);
        let has_changed_role = self.hears(cx, store, current, leader, address_in!(answer, leader));
        if pre
            && told.vote_granted
            && self.is_surveying()
            && let Some(voter) = self.voters().get(from).map(|voter| voter.key)
        {
            // A voter that does not know of its addition sends no pre-votes. Its grant shows that its log is no longer than this one.
            let end = (self.last_written_epoch(store), self.next);
            self.on_voter_report(cx, store, voter, end);
        }
        if !has_changed_role {
            self.count_vote(cx, store, from, (epoch, pre), told.vote_granted);
        }
    }

    /// Counts a response to this node's campaign, and ends the campaign once it is decided.
    pub(super) fn count_vote<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        voter: NodeId,
        (epoch, pre): (LeaderEpoch, bool),
        is_granted: bool,
    ) {
        let (all, is_voter) = (self.voters().len(), self.voters().contains_id(voter));
        let needed = match self.needs_every_vote() {
            true => all,
            false => self.voters().majority(),
        };
        let Role::Candidate(campaign) = &mut self.role else {
            return;
        };
        if campaign.pre != pre || self.state.epoch != epoch || !is_voter {
            return;
        }
        match is_granted {
            true => campaign.granted.insert(voter),
            false => campaign.refused.insert(voter),
        };
        if campaign.granted.len() >= needed {
            let votes = campaign.granted.iter().copied().collect();
            match pre {
                true => self.stand(cx, store, false),
                false => self.lead(cx, store, votes),
            }
        } else if campaign.refused.len() > all - needed {
            self.defeated(cx, store);
        }
    }

    fn needs_every_vote(&self) -> bool {
        self.next == Offset(0) && self.kraft_version() == 0
    }

    /// Does this node take part in an election or epoch of `sender`? A sender that addresses it by `directory` belongs to a dynamic
    /// quorum, and may have joined after the end of the local log.
    fn accepts(&self, cx: &mut Cx, sender: NodeId, directory: Uuid) -> bool {
        let is_dynamic = self.kraft_version() > 0 || directory != Uuid::ZERO;
        self.voters().contains_id(sender)
            || (is_dynamic && sender.0 >= 0 && !cx.mutants.has(Mutant::RejectUnknownLeader))
    }

    /// Is a request for this voter meant for another replica, such as this node's previous disk? Version 0 names no voter.
    fn is_misdirected(&self, cx: &mut Cx, voter: ReplicaKey) -> bool {
        let me = self.replica_key();
        voter.id.0 >= 0
            && !voter.matches(me)
            && (voter.id != me.id || !cx.mutants.has(Mutant::IgnoreVoterDirectory))
    }

    /// Another node reported an epoch, its leader and perhaps that leader's address. True if this node's role changed.
    pub(super) fn hears<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        epoch: LeaderEpoch,
        leader: NodeId,
        address: Option<Address>,
    ) -> bool {
        let is_other = leader.0 >= 0 && leader != self.config.node_id;
        if let Some(address) = address.filter(|_| is_other && epoch >= self.state.epoch) {
            self.leader_address = Some(LeaderAddress {
                epoch,
                leader,
                address,
            });
        }
        let leads = is_other
            && self.address(leader).is_some()
            && (self.voters().contains_id(leader)
                || !self.is_voter()
                || !cx.mutants.has(Mutant::RejectUnknownLeader));
        if epoch > self.state.epoch {
            match leads {
                true => self.follow(cx, store, epoch, leader),
                false => self.enter(cx, store, epoch),
            }
            return true;
        }
        let is_free = match &self.role {
            Role::Unattached { .. } => true,
            // That its leader leads is no news to who asks for votes because it is silent.
            Role::Candidate(_) => self.state.leader != leader,
            Role::Leader(_) | Role::Follower(_) => false,
        };
        if epoch == self.state.epoch && leads && is_free {
            self.follow(cx, store, epoch, leader);
            return true;
        }
        false
    }

    /// A later epoch has begun, and nobody is known to lead it.
    fn enter<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L, epoch: LeaderEpoch) {
        self.state.epoch = epoch;
        self.state.leader = NodeId::NONE;
        self.state.set_vote(None);
        self.save(cx, store);
        self.unattached(cx);
    }

    /// Another voter asks for this one's vote.
    pub fn on_vote<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        request: &VoteRequest,
    ) -> VoteResponse {
        let asked = request.topics.first();
        let Some(asked) = asked.and_then(|topic| topic.partitions.first()) else {
            return VoteResponse {
                error_code: ErrorCode::INVALID_REQUEST,
                ..Default::default()
            };
        };
        let epoch = LeaderEpoch(asked.replica_epoch);
        let candidate = ReplicaKey::new(asked.replica_id, asked.replica_directory_id);
        let voter = ReplicaKey::new(request.voter_id, asked.voter_directory_id);
        let error_code = match () {
            () if self.phase != Phase::Voting => ErrorCode::BROKER_NOT_AVAILABLE,
            () if epoch < self.state.epoch => ErrorCode::FENCED_LEADER_EPOCH,
            () if candidate.id == self.config.node_id
                || !self.accepts(cx, candidate.id, voter.directory) =>
            {
                ErrorCode::INCONSISTENT_VOTER_SET
            }
            () if self.is_misdirected(cx, voter) => ErrorCode::INVALID_VOTER_KEY,
            () => ErrorCode::NONE,
        };
        let mut vote_granted = false;
        if error_code == ErrorCode::NONE {
            if epoch > self.state.epoch {
                self.enter(cx, store, epoch);
            }
            let end = (
                LeaderEpoch(asked.last_offset_epoch),
                Offset(asked.last_offset),
            );
            self.on_voter_report(cx, store, candidate, end);
            vote_granted = self.is_electable(cx, store, candidate, end, asked.pre_vote);
            if vote_granted && !asked.pre_vote {
                self.state.set_vote(Some(candidate));
                self.blank = false;
                self.save(cx, store);
                self.unattached(cx);
            }
        }
        let partition = vote_response::PartitionData {
            error_code,
            leader_id: self.leader().unwrap_or(NodeId::NONE).0,
            leader_epoch: self.state.epoch.0,
            vote_granted,
            ..Default::default()
        };
        VoteResponse {
            topics: vec![vote_response::TopicData {
                topic_name: Str::from_static(TOPIC),
                partitions: vec![partition],
                ..Default::default()
            }],
            ..Default::default()
        }
    }

    /// Does this voter give its vote to a candidate whose log ends so?
    fn is_electable<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &L,
        candidate: ReplicaKey,
        end: (LeaderEpoch, Offset),
        pre: bool,
    ) -> bool {
        let is_free = match &self.role {
            // Whoever has had an answer of a leader lately sees no need for another. KIP-996.
            Role::Leader(_) => false,
            Role::Follower(following) => {
                let silent = cx.now.mono.since(following.heard_at);
                pre && (!following.answers
                    || silent >= self.config.fetch_timeout
                    || cx.mutants.has(Mutant::GrantPreVoteDespiteLeader))
            }
            Role::Unattached { .. } | Role::Candidate(_) => {
                let has_led = self.state.leader != NodeId::NONE;
                let is_open = !has_led && self.state.may_vote_for(candidate);
                pre || is_open || cx.mutants.has(Mutant::VoteTwice)
            }
        };
        let own = (self.last_written_epoch(store), self.next);
        if !is_free || (end < own && !cx.mutants.has(Mutant::VoteForShorterLog)) {
            return false;
        }
        if self.is_surveying() || self.is_below_survey(end) {
            return false;
        }
        if self.blank && end.1 > Offset(0) {
            if !std::mem::replace(&mut self.warned, true) {
                let candidate = candidate.id;
                let message = format!(
                    "cannot vote for controller {candidate}: this node has no quorum-state and an empty metadata log, and has not caught up. Start a majority of the controllers that have metadata. To add controllers to a cluster, use `trialog cluster upgrade-quorum` and `trialog cluster add-controller`"
                );
                let level = Level::Warn;
                cx.out.event(Event::Note { level, message });
            }
            return false;
        }
        true
    }

    /// A leader tells that its epoch has begun.
    pub fn on_begin_epoch<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        request: &BeginQuorumEpochRequest,
    ) -> begin_quorum_epoch_response::PartitionData {
        let asked = request.topics.first();
        let told = asked.and_then(|topic| topic.partitions.first());
        let error_code = match told {
            None => ErrorCode::INVALID_REQUEST,
            Some(_) if self.phase != Phase::Voting => ErrorCode::BROKER_NOT_AVAILABLE,
            Some(told) if LeaderEpoch(told.leader_epoch) < self.state.epoch => {
                ErrorCode::FENCED_LEADER_EPOCH
            }
            // Another cluster's, or one that is configured otherwise: it must not take the leader away from this one.
            Some(told) if !self.accepts(cx, NodeId(told.leader_id), told.voter_directory_id) => {
                ErrorCode::INCONSISTENT_VOTER_SET
            }
            Some(told) => {
                let (epoch, leader) = (LeaderEpoch(told.leader_epoch), NodeId(told.leader_id));
                let endpoints = endpoints_of!(request.leader_endpoints);
                let address = endpoints.get(&self.config.listener).cloned();
                self.hears(cx, store, epoch, leader, address);
                let voter = ReplicaKey::new(request.voter_id, told.voter_directory_id);
                match self.is_misdirected(cx, voter) {
                    true => ErrorCode::INVALID_VOTER_KEY,
                    false => ErrorCode::NONE,
                }
            }
        };
        begin_quorum_epoch_response::PartitionData {
            error_code,
            leader_id: self.leader().unwrap_or(NodeId::NONE).0,
            leader_epoch: self.state.epoch.0,
            ..Default::default()
        }
    }

    /// A leader tells that it leads no more, and who should stand first.
    pub fn on_end_epoch(&mut self, cx: &mut Cx, request: &EndQuorumEpochRequest) -> ErrorCode {
        let asked = request.topics.first();
        let Some(told) = asked.and_then(|topic| topic.partitions.first()) else {
            return ErrorCode::INVALID_REQUEST;
        };
        let (epoch, leader) = (LeaderEpoch(told.leader_epoch), NodeId(told.leader_id));
        if epoch < self.state.epoch {
            return ErrorCode::FENCED_LEADER_EPOCH;
        }
        if epoch == self.state.epoch && self.leader() == Some(leader) {
            let me = self.config.node_id.0;
            let by_id = told.preferred_successors.iter().position(|id| *id == me);
            let candidates = &told.preferred_candidates;
            let rank = candidates.iter().position(|other| other.candidate_id == me);
            let rank = rank.or(by_id).unwrap_or(candidates.len());
            let wait = self.config.election_backoff_max / 10 * u32::try_from(rank).unwrap_or(10);
            let stands_at = cx.now.mono + wait;
            self.become_role(Role::Unattached { stands_at });
        }
        ErrorCode::NONE
    }

    /// `quorum-state` must say what this voter knows now. One whose disk may have been replaced writes none before it has everything.
    pub(super) fn save<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L) {
        let Some(log) = self.log.filter(|_| !self.blank) else {
            return;
        };
        if self.is_saving() {
            self.unsaved = true;
            return;
        }
        let text = self
            .state
            .to_text(self.kraft_version(), self.voters().ids());
        let name = state_file::FILE_NAME;
        let write = store.replace_file(cx, log, name, Bytes::from(text));
        let copy = self.save_vote_copy(cx, store, log);
        self.saving.extend([write].into_iter().chain(copy));
    }

    /// `quorum-state` is on disk: what rests on it may leave.
    pub(super) fn saved<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L) {
        self.saving.clear();
        if std::mem::take(&mut self.unsaved) {
            return self.save(cx, store);
        }
        for (to, ask, patience, waiter) in std::mem::take(&mut self.held) {
            self.send(cx, to, ask, patience, waiter);
        }
        self.open_epoch(cx, store);
        self.fetch_if_due(cx, store);
        self.take_replies(cx, store);
    }

    /// True while an answer to another voter must wait: what it rests on is not on disk yet.
    #[must_use]
    pub fn is_saving(&self) -> bool {
        !self.saving.is_empty()
    }

    /// Asks another voter, once `quorum-state` is on disk.
    pub(super) fn tell(&mut self, cx: &mut Cx, to: NodeId, ask: impl Into<Ask>, waiter: Asked) {
        let patience = self.config.request_timeout;
        match self.is_saving() {
            true => self.held.push((to, ask.into(), patience, waiter)),
            false => self.send(cx, to, ask.into(), patience, waiter),
        }
    }

    /// Sends a request to the node's current address.
    pub(super) fn send(
        &mut self,
        cx: &mut Cx,
        to: NodeId,
        request: Ask,
        timeout: Duration,
        waiter: Asked,
    ) {
        if let Some((host, port)) = self.address(to) {
            let host = host.to_owned();
            self.peers.place(cx, to, &host, port);
        }
        self.peers.ask(cx, to, request, timeout, waiter);
    }
}
