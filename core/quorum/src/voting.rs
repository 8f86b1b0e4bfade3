//! Elections: votes and epochs. KIP-595, with the pre-vote of KIP-996.
//!
//! `quorum-state` is synced before any message that depends on it is sent.
//!
//! A static voter whose disk was replaced must not elect a leader that lacks committed records. So a voter without `quorum-state` and with an
//! empty log votes only for a candidate with an empty log, and such a candidate needs every vote. The first leader of a new cluster is thus
//! elected by all its voters, each of which then has the file. `lost_state` has the rules for a voter that has records but lacks the file.
//!
//! In a dynamic quorum a request names its voter's directory instead, and a node votes for and follows nodes that its own log does not list yet
//! (KIP-853).

use std::collections::BTreeSet;
use std::time::Duration;

use trialog_base::decision::Subject;
use trialog_base::event::{ClusterEvent, Event, Level};
use trialog_base::io::Cx;
use trialog_base::peer::PeerRequest;
use trialog_base::rng::Purpose;
use trialog_base::time::Instant;
use trialog_base::trigger::Trigger;
use trialog_base::{decision, invariant, mutate};
use trialog_log::ReadId;
use trialog_wire::ids::{LeaderEpoch, NodeId, Offset};
use trialog_wire::{
    BeginQuorumEpochRequest, EndQuorumEpochRequest, ErrorCode, Str, VoteRequest, VoteResponse,
    begin_quorum_epoch_response, vote_request, vote_response,
};

use super::follower::RETRY_BACKOFF;
use super::local_log::LogEnd;
use super::membership::address_in;
use super::state_writer::{HeldRequest, SaveProgress};
use super::{Address, MetadataLog, Phase, Quorum, ReplicaKey, Role, SentRequest, endpoints_of};
use crate::instrumentation::{Mark, Mutant};

/// The metadata log's topic.
pub(super) const TOPIC: &str = "__cluster_metadata";

/// No node enters this epoch, because no election could follow it.
const EPOCH_LIMIT: LeaderEpoch = LeaderEpoch(i32::MAX);

/// The state of this node's election or pre-vote.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Campaign {
    /// This is a pre-vote, which begins no epoch.
    pub(super) pre: bool,
    /// This pre-vote follows a suspicion. The other voters may yet share it, so no denial is final.
    pub(super) is_early: bool,
    /// When an early pre-vote is requested again from the voters in `rejected`.
    retry_at: Option<Instant>,
    /// The requests wait for a sync of the log.
    awaits_sync: bool,
    granted: BTreeSet<NodeId>,
    rejected: BTreeSet<NodeId>,
    /// The election counts as lost at this time.
    ends_at: Instant,
}

impl Quorum {
    /// Ends the startup of an observer, or of one of several voters.
    pub(super) fn join<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L) {
        self.phase = Phase::Voting;
        self.log.skip_replay(store);
        let epoch = self.last_epoch(store);
        if epoch > self.state.epoch() {
            // The log has a later epoch only if `quorum-state` was lost. The vote of that epoch is unknown, so this node casts no other in it.
            let vote = self.config.is_controller.then(|| self.replica_key());
            self.state.enter_epoch(epoch, vote);
        }
        self.reports
            .start_restart_wait(cx, self.state.epoch(), self.config.verification_timeout);
        // After a snapshot a follower fetches at once. If it waited, a busy leader could trim its log past that snapshot again and again.
        match &self.role {
            Role::Follower(following) if self.state.leader() != NodeId::NONE => {
                // The snapshot proves that the leader is alive, so this voter keeps rejecting pre-votes (KIP-996).
                let is_alive = following.has_responded
                    && cx.now.mono.since(following.last_contact_at) < self.config.fetch_timeout;
                self.follow(cx, store, self.state.epoch(), self.state.leader());
                if is_alive {
                    self.role.on_leader_contact(cx);
                }
            }
            _ => self.unattached(cx),
        }
    }

    /// Becomes unattached: waits for a leader, and starts an election if none appears.
    pub(super) fn unattached(&mut self, cx: &mut Cx) {
        let wait = self.config.election_timeout;
        let election_at = match self.membership.may_campaign(self.log.high_watermark()) {
            false => cx.now.mono,
            true => cx.now.mono + wait + jitter(cx, self.config.node_id, wait),
        };
        self.become_role(Role::Unattached { election_at });
    }

    /// Changes the role. A leader that has opened its epoch emits `Resigned`.
    pub(super) fn become_role(&mut self, role: Role) {
        let previous = std::mem::replace(&mut self.role, role);
        if matches!(previous, Role::Leader(leading) if leading.opened) {
            self.applier.on_resigned();
        }
    }

    /// When [`Quorum::on_role_timer`] is due.
    pub(super) fn role_deadline(&self) -> Option<Instant> {
        match &self.role {
            _ if self.is_storing_snapshot() => None,
            Role::Unattached { election_at } => Some(*election_at),
            Role::Candidate(campaign) => campaign
                .retry_at
                .into_iter()
                .chain([campaign.ends_at])
                .min(),
            Role::Follower(following) => Some(self.follower_deadline(following)),
            Role::Leader(_) if self.is_alone() => None,
            Role::Leader(leading) => Some(leading.check_at),
        }
    }

    /// Handles the role's timer, if it has expired.
    pub(super) fn on_role_timer<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L) {
        if self.role_deadline().is_none_or(|due| due > cx.now.mono) {
            return;
        }
        match &mut self.role {
            Role::Unattached { .. } if !self.membership.may_campaign(self.log.high_watermark()) => {
                self.seek_leader(cx, store)
            }
            Role::Unattached { .. } => self.start_election(cx, store, true),
            Role::Candidate(campaign) if cx.now.mono < campaign.ends_at => {
                campaign.retry_at = None;
                let rejected = std::mem::take(&mut campaign.rejected);
                self.request_votes(cx, store, true, |voter| rejected.contains(&voter));
            }
            Role::Candidate(_) => self.on_election_lost(cx, store),
            Role::Follower(_) => self.on_follower_timer(cx, store),
            Role::Leader(_) => self.check_quorum(cx),
        }
    }

    /// Requests pre-votes if `pre` is set, and otherwise votes in a new epoch.
    pub(super) fn start_election<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L, pre: bool) {
        let me = self.config.node_id;
        // Such a node still sends pre-votes, which report its log end to the others.
        let end = (self.last_written_epoch(store), self.log.end());
        // A node can become the only voter during its survey, which no report then ends.
        let is_surveying = self.state.is_surveying(&self.log, &self.membership);
        let awaits_reports = is_surveying && !self.is_alone();
        let is_unfit = !pre
            && (awaits_reports
                || self.state.is_below_survey(end)
                || self.reports.withholds_vote(cx, &self.membership, end));
        if self.is_storing_snapshot() || self.log.is_truncating() || is_unfit {
            // Wait for a leader instead.
            return self.unattached(cx);
        }
        if !pre {
            let last = self.last_possible_epoch(cx, self.state.epoch());
            let epoch = match next_epoch(last.max(self.last_unsurveyed_epoch(cx, store))) {
                Ok(next) => next,
                Err(message) => {
                    if !std::mem::replace(&mut self.warned, true) {
                        super::note(cx, message);
                    }
                    return self.unattached(cx);
                }
            };
            cx.out.mark(Mark::Candidate);
            mutate!(cx.mutants, Mutant::StandInSameEpoch
                => let epoch = self.state.epoch().max(LeaderEpoch(1)));
            decision!(
                cx.out,
                Subject::Quorum,
                "stands for election",
                "it has no leader",
                epoch,
                previous_epoch = self.state.epoch(),
                last_epoch = end.0,
                end = end.1
            );
            self.state.enter_epoch(epoch, None);
            self.state.vote(self.replica_key());
            cx.out
                .event(Event::Cluster(ClusterEvent::ElectionStarted { epoch }));
            self.save(cx, store);
            invariant!(
                cx.mutants,
                self.is_saving(),
                "campaigning in epoch {epoch} without saving it"
            );
        }
        let wait = self.config.election_timeout;
        let is_early = pre
            && matches!(&self.role, Role::Follower(following) if following.abandon_at.is_some());
        let mut ends_at = cx.now.mono + wait + jitter(cx, me, wait);
        if is_early {
            // A voter without fast failover grants nothing before its fetch timeout.
            ends_at = ends_at + self.config.fetch_timeout;
        }
        self.become_role(Role::Candidate(Campaign {
            pre,
            is_early,
            retry_at: None,
            awaits_sync: false,
            granted: BTreeSet::new(),
            rejected: BTreeSet::new(),
            ends_at,
        }));
        self.request_votes(cx, store, pre, |_| true);
        if self.is_voter() {
            self.count_vote(cx, store, me, (self.state.epoch(), pre), true);
        }
    }

    /// Sends nothing while the log has unsynced records, because a survey keeps the reported end as
    /// its minimum. If a power loss then discarded them, no log would reach it, and the surveying
    /// voter would never vote again. A candidate sends its requests after the sync.
    fn request_votes<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &L,
        pre: bool,
        is_recipient: impl Fn(NodeId) -> bool,
    ) {
        let is_durable = self.log.has_durable_end();
        mutate!(cx.mutants, Mutant::ReportUnsyncedLogEnd => let is_durable = true);
        if !is_durable {
            if let Role::Candidate(campaign) = &mut self.role {
                campaign.awaits_sync = true;
            }
            return;
        }
        let epoch = self.state.epoch();
        let partition = vote_request::PartitionData {
            replica_epoch: epoch.0,
            replica_id: self.config.node_id.0,
            replica_directory_id: self.replica_key().directory,
            last_offset_epoch: self.last_written_epoch(store).0,
            last_offset: self.log.end().0,
            pre_vote: pre,
            ..Default::default()
        };
        let others = self.membership.other_voters().into_iter();
        for voter in others.filter(|voter| is_recipient(voter.id)) {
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
            self.send_when_saved(cx, voter.id, request, SentRequest::Vote { epoch, pre });
        }
    }

    /// More of the log is synced, so a candidate may now request its votes.
    pub(super) fn resume_campaign<L: MetadataLog>(&mut self, cx: &mut Cx, store: &L) {
        if let Role::Candidate(campaign) = &mut self.role
            && std::mem::take(&mut campaign.awaits_sync)
        {
            let pre = campaign.pre;
            self.request_votes(cx, store, pre, |_| true);
        }
    }

    /// The epoch of the last record. It comes from a snapshot if the log is empty, for example after a truncation to its start.
    pub(super) fn last_written_epoch<L: MetadataLog>(&self, store: &L) -> LeaderEpoch {
        let before = self.snapshots.epoch_before(self.log.end());
        self.log.last_epoch(store).max(before)
    }

    /// Ends a lost election. The next starts after a random backoff, which breaks repeated ties. After a pre-vote the node follows its previous
    /// leader again, which other voters may still reach.
    fn on_election_lost<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L) {
        let (epoch, leader) = (self.state.epoch(), self.state.leader());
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
        let election_at =
            cx.now.mono + jitter(cx, self.config.node_id, self.config.election_backoff_max);
        self.become_role(Role::Unattached { election_at });
    }

    /// Handles another voter's Vote response.
    pub(super) fn on_vote_response<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        from: NodeId,
        (epoch, pre): (LeaderEpoch, bool),
        response: &VoteResponse,
    ) {
        let topic = response.topics.first();
        let Some(partition) = topic.and_then(|topic| topic.partitions.first()) else {
            return;
        };
        let (current, leader) = (
            LeaderEpoch(partition.leader_epoch),
            NodeId(partition.leader_id),
        );
        self.contacts.on_vote_response(from, partition.error_code);
        let has_changed_role =
            self.on_epoch_report(cx, store, current, leader, address_in!(response, leader));
        if pre
            && partition.vote_granted
            && self.log.has_durable_end()
            && (self.state.is_surveying(&self.log, &self.membership)
                || self.reports.awaited(&self.membership).contains(&from))
            && let Some(voter) = self.voters().get(from).map(|voter| voter.key)
        {
            // A voter that does not know of its addition sends no pre-votes. Its grant shows that its log is no longer than this one.
            let end = (self.last_written_epoch(store), self.log.end());
            self.on_voter_report(cx, store, voter, end);
        }
        let is_from_leader =
            (leader, current) == (from, self.state.epoch()) && !partition.vote_granted;
        let has_lost = is_from_leader && self.role.is_early_candidate();
        mutate!(cx.mutants, Mutant::CampaignAgainstLiveLeader => let has_lost = false);
        if has_lost {
            return self.on_election_lost(cx, store);
        }
        if !has_changed_role {
            self.count_vote(cx, store, from, (epoch, pre), partition.vote_granted);
        }
    }

    /// A removed voter starts no election, but the survey of a voter that has missed the removal
    /// waits for its log end. So it sends a pre-vote to that one voter, and ignores the response.
    fn report_longer_log<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &L,
        voter: NodeId,
        voter_end: LogEnd,
    ) {
        if voter_end < (self.last_written_epoch(store), self.log.end())
            && !self.membership.may_campaign(self.log.high_watermark())
        {
            mutate!(cx.mutants, Mutant::HideLogOfRemovedVoter => return);
            self.request_votes(cx, store, true, |other| other == voter);
        }
    }

    /// A new voter whose log does not list it yet starts no election either, so a removed voter has
    /// no reason to report to its survey. It sends those pre-votes when a candidate needs its vote.
    fn request_reports<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &L,
        candidate: NodeId,
        candidate_end: LogEnd,
    ) {
        if candidate_end > (self.last_written_epoch(store), self.log.end())
            && self.state.is_surveying(&self.log, &self.membership)
            && !self.membership.may_campaign(self.log.high_watermark())
        {
            let unreported = self.reports.unreported(&self.membership);
            self.request_votes(cx, store, true, |voter| {
                voter != candidate && unreported.contains(&voter)
            });
        }
    }

    /// Records that the log of `voter` ends at or before `end`. This node must already be in that voter's epoch, or a later one.
    fn on_voter_report<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        voter: ReplicaKey,
        end: LogEnd,
    ) {
        if !self.voters().contains(voter) {
            return;
        }
        self.reports
            .insert(cx.now.mono, &self.membership, voter.id, end);
        let Some(log) = self
            .log
            .id()
            .filter(|_| self.state.is_surveying(&self.log, &self.membership))
        else {
            return;
        };
        if !self.reports.unreported(&self.membership).is_empty() {
            return;
        }
        mutate!(cx.mutants, Mutant::AwaitLeaderWithoutState => return);
        self.state
            .end_survey(cx, store, log, &self.membership, self.reports.greatest());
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
        if campaign.pre != pre || self.state.epoch() != epoch || !is_voter {
            return;
        }
        let me = self.config.node_id;
        let is_suspended = campaign.is_early && voter != me && self.head_start.delays(cx, me);
        let is_granted = is_granted && !is_suspended;
        match is_granted {
            true => campaign.granted.insert(voter),
            false => campaign.rejected.insert(voter),
        };
        if campaign.granted.len() >= needed {
            let votes = campaign.granted.iter().copied().collect();
            decision!(
                cx.out,
                Subject::Quorum,
                if pre {
                    "wins the pre-vote"
                } else {
                    "wins the election"
                },
                "it has enough votes",
                epoch,
                granted = campaign.granted,
                needed,
                voters = all
            );
            invariant!(
                cx.mutants,
                pre || self.state.leader() == NodeId::NONE,
                "winning epoch {epoch}, which node {} leads",
                self.state.leader()
            );
            match pre {
                true => self.start_election(cx, store, false),
                false => self.lead(cx, store, votes),
            }
        } else if campaign.is_early {
            if !is_granted {
                mutate!(cx.mutants, Mutant::RequestPreVoteOnce => return);
                campaign.retry_at.get_or_insert(cx.now.mono + RETRY_BACKOFF);
            }
        } else if campaign.rejected.len() > all - needed {
            self.on_election_lost(cx, store);
        }
    }

    fn needs_every_vote(&self) -> bool {
        self.log.end() == Offset(0) && self.kraft_version() == 0
    }

    /// Another node reported an epoch, its leader and perhaps that leader's address. True if this node's role changed.
    pub(super) fn on_epoch_report<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        epoch: LeaderEpoch,
        leader: NodeId,
        address: Option<Address>,
    ) -> bool {
        if epoch == EPOCH_LIMIT {
            return false;
        }
        let is_other = leader.0 >= 0 && leader != self.config.node_id;
        if let Some(address) = address.filter(|_| is_other && epoch >= self.state.epoch()) {
            self.membership.on_leader_address(epoch, leader, address);
        }
        let leads = is_other && self.address(leader).is_some();
        mutate!(cx.mutants, Mutant::RejectUnknownLeader
            if !self.voters().contains_id(leader) && self.is_voter()
            => let leads = false);
        if epoch > self.state.epoch() {
            match leads {
                true => self.follow(cx, store, epoch, leader),
                false => self.enter_epoch(cx, store, epoch),
            }
            return true;
        }
        let is_free = match &self.role {
            Role::Unattached { .. } => true,
            // A candidate that has timed out on its leader ignores reports that name the same leader.
            Role::Candidate(_) => self.state.leader() != leader,
            Role::Leader(_) | Role::Follower(_) => false,
        };
        if epoch == self.state.epoch() && leads && is_free {
            self.follow(cx, store, epoch, leader);
            return true;
        }
        false
    }

    /// Enters a later epoch whose leader is unknown.
    fn enter_epoch<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L, epoch: LeaderEpoch) {
        invariant!(
            cx.mutants,
            epoch > self.state.epoch(),
            "clearing the vote of epoch {} to enter epoch {epoch}",
            self.state.epoch()
        );
        self.state.enter_epoch(epoch, None);
        self.save(cx, store);
        self.unattached(cx);
    }

    /// Returns whether this node may have forgotten a vote in its epoch. It then moves on to the last
    /// such epoch, and the candidate follows.
    fn skip_unsurveyed_epochs<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L) -> bool {
        let (current, last) = (self.state.epoch(), self.last_unsurveyed_epoch(cx, store));
        if current < last && last < EPOCH_LIMIT {
            self.enter_epoch(cx, store, last);
        }
        current <= last
    }

    /// Handles a Vote request.
    pub fn on_vote<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        request: &VoteRequest,
    ) -> VoteResponse {
        cx.wake(Trigger::Quorum);
        let topic = request.topics.first();
        let Some(requested) = topic.and_then(|topic| topic.partitions.first()) else {
            return VoteResponse {
                error_code: ErrorCode::INVALID_REQUEST,
                ..Default::default()
            };
        };
        let epoch = LeaderEpoch(requested.replica_epoch);
        let candidate = ReplicaKey::new(requested.replica_id, requested.replica_directory_id);
        let voter = ReplicaKey::new(request.voter_id, requested.voter_directory_id);
        let error_code = match () {
            () if self.phase == Phase::Founding => {
                self.on_vote_while_founding(cx, store, candidate, voter)
            }
            () if self.phase != Phase::Voting => ErrorCode::BROKER_NOT_AVAILABLE,
            () if epoch == EPOCH_LIMIT => ErrorCode::INVALID_REQUEST,
            () if epoch < self.state.epoch() => ErrorCode::FENCED_LEADER_EPOCH,
            () if candidate.id == self.config.node_id
                || !self.membership.accepts(cx, candidate.id, voter.directory) =>
            {
                ErrorCode::INCONSISTENT_VOTER_SET
            }
            () if self.membership.is_misdirected(cx, voter) => ErrorCode::INVALID_VOTER_KEY,
            () => ErrorCode::NONE,
        };
        mutate!(cx.mutants, Mutant::FenceVoteOfCurrentEpoch
            if epoch == self.state.epoch() && !requested.pre_vote
            => let error_code = ErrorCode::FENCED_LEADER_EPOCH);
        let mut vote_granted = false;
        if error_code == ErrorCode::NONE {
            if epoch > self.state.epoch() {
                self.enter_epoch(cx, store, epoch);
            }
            let end = (
                LeaderEpoch(requested.last_offset_epoch),
                Offset(requested.last_offset),
            );
            self.on_voter_report(cx, store, candidate, end);
            vote_granted = self.is_electable(cx, store, candidate, end, requested.pre_vote)
                && (requested.pre_vote || !self.skip_unsurveyed_epochs(cx, store));
            decision!(
                cx.out,
                Subject::Quorum,
                match (vote_granted, requested.pre_vote) {
                    (true, true) => "grants a pre-vote",
                    (true, false) => "grants its vote",
                    (false, true) => "denies a pre-vote",
                    (false, false) => "denies its vote",
                },
                if vote_granted {
                    "the candidate is electable"
                } else {
                    "it is not free to vote for this log"
                },
                candidate = candidate.id,
                epoch,
                candidate_last_epoch = end.0,
                candidate_end = end.1,
                last_epoch = self.last_written_epoch(store),
                end = self.log.end(),
                voted_for = self.state.current().voted.to_string(),
                leader = self.leader(),
                blank_disk = self.state.is_lacking()
            );
            if vote_granted && requested.pre_vote {
                self.postpone_candidacy(cx, candidate.id);
            } else if requested.pre_vote {
                self.report_longer_log(cx, store, candidate.id, end);
                self.request_reports(cx, store, candidate.id, end);
            }
            if vote_granted && !requested.pre_vote {
                invariant!(
                    cx.mutants,
                    self.state.leader() == NodeId::NONE
                        && self.state.current().may_vote_for(candidate),
                    "voting for {candidate} in epoch {epoch}, which has the vote {} and the leader {}",
                    self.state.current().voted,
                    self.state.leader()
                );
                let local_end = (self.last_written_epoch(store), self.log.end());
                invariant!(
                    cx.mutants,
                    end >= local_end,
                    "voting for {candidate}, whose log ends at {end:?}, before this node's at {local_end:?}"
                );
                self.state.vote(candidate);
                self.save(cx, store);
                invariant!(
                    cx.mutants,
                    self.is_saving(),
                    "voting for {candidate} in epoch {epoch} without saving the vote"
                );
                self.unattached(cx);
            }
        }
        let partition = vote_response::PartitionData {
            error_code,
            leader_id: self.leader().unwrap_or(NodeId::NONE).0,
            leader_epoch: self.state.epoch().0,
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

    /// Does this voter grant its vote to a candidate whose log ends at `end`?
    fn is_electable<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &L,
        candidate: ReplicaKey,
        end: (LeaderEpoch, Offset),
        pre: bool,
    ) -> bool {
        let is_free = match &self.role {
            // The leader, and a follower with a recent response from it, reject pre-votes. KIP-996.
            Role::Leader(_) => false,
            Role::Follower(following) => {
                let silent = cx.now.mono.since(following.last_contact_at);
                let has_lost_leader = !following.has_responded
                    || following.abandon_at.is_some()
                    || silent >= self.config.fetch_timeout;
                mutate!(cx.mutants, Mutant::GrantPreVoteDespiteLeader if pre
                    => let has_lost_leader = true);
                pre && has_lost_leader
            }
            Role::Unattached { .. } | Role::Candidate(_) => {
                let has_led = self.state.leader() != NodeId::NONE;
                let is_open = !has_led && self.state.current().may_vote_for(candidate);
                mutate!(cx.mutants, Mutant::VoteTwice if !pre => let is_open = true);
                pre || is_open
            }
        };
        let local_end = (self.last_written_epoch(store), self.log.end());
        let is_shorter = end < local_end;
        mutate!(cx.mutants, Mutant::VoteForShorterLog if is_free => let is_shorter = false);
        if !is_free || is_shorter {
            return false;
        }
        if pre && self.head_start.delays(cx, candidate.id) {
            return false;
        }
        if pre && end == local_end && self.has_precedence_over(cx, candidate.id) {
            return false;
        }
        if self.state.is_surveying(&self.log, &self.membership)
            || self.state.is_below_survey(end)
            || self.reports.withholds_vote(cx, &self.membership, end)
        {
            return false;
        }
        if self.state.is_lacking() && end.1 > Offset(0) {
            mutate!(cx.mutants, Mutant::VoteWithBlankDisk => return true);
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

    /// Handles a BeginQuorumEpoch request.
    pub fn on_begin_epoch<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        request: &BeginQuorumEpochRequest,
    ) -> begin_quorum_epoch_response::PartitionData {
        cx.wake(Trigger::Quorum);
        let topic = request.topics.first();
        let partition = topic.and_then(|topic| topic.partitions.first());
        let error_code = match partition {
            None => ErrorCode::INVALID_REQUEST,
            Some(_) if self.phase != Phase::Voting => ErrorCode::BROKER_NOT_AVAILABLE,
            Some(partition) if partition.leader_epoch == EPOCH_LIMIT.0 => {
                ErrorCode::INVALID_REQUEST
            }
            Some(partition) if LeaderEpoch(partition.leader_epoch) < self.state.epoch() => {
                ErrorCode::FENCED_LEADER_EPOCH
            }
            // A leader of another cluster, or with other voters, must not displace this quorum's leader.
            Some(partition)
                if !self.membership.accepts(
                    cx,
                    NodeId(partition.leader_id),
                    partition.voter_directory_id,
                ) =>
            {
                ErrorCode::INCONSISTENT_VOTER_SET
            }
            Some(partition) => {
                let (epoch, leader) = (
                    LeaderEpoch(partition.leader_epoch),
                    NodeId(partition.leader_id),
                );
                let endpoints = endpoints_of!(request.leader_endpoints);
                let address = endpoints.get(&self.config.listener).cloned();
                self.on_epoch_report(cx, store, epoch, leader, address);
                let voter = ReplicaKey::new(request.voter_id, partition.voter_directory_id);
                match self.membership.is_misdirected(cx, voter) {
                    true => ErrorCode::INVALID_VOTER_KEY,
                    false => ErrorCode::NONE,
                }
            }
        };
        begin_quorum_epoch_response::PartitionData {
            error_code,
            leader_id: self.leader().unwrap_or(NodeId::NONE).0,
            leader_epoch: self.state.epoch().0,
            ..Default::default()
        }
    }

    /// Handles an EndQuorumEpoch request. The resigning leader's preferred successors start their elections first.
    pub fn on_end_epoch(&mut self, cx: &mut Cx, request: &EndQuorumEpochRequest) -> ErrorCode {
        cx.wake(Trigger::Quorum);
        let topic = request.topics.first();
        let Some(partition) = topic.and_then(|topic| topic.partitions.first()) else {
            return ErrorCode::INVALID_REQUEST;
        };
        let (epoch, leader) = (
            LeaderEpoch(partition.leader_epoch),
            NodeId(partition.leader_id),
        );
        if epoch < self.state.epoch() {
            return ErrorCode::FENCED_LEADER_EPOCH;
        }
        if epoch == self.state.epoch() && self.leader() == Some(leader) {
            let me = self.config.node_id.0;
            let by_id = partition
                .preferred_successors
                .iter()
                .position(|id| *id == me);
            let candidates = &partition.preferred_candidates;
            let rank = candidates.iter().position(|other| other.candidate_id == me);
            let rank = rank.or(by_id).unwrap_or(candidates.len());
            let wait = self.config.election_backoff_max / 10 * u32::try_from(rank).unwrap_or(10);
            let election_at = cx.now.mono + wait;
            self.become_role(Role::Unattached { election_at });
        }
        ErrorCode::NONE
    }

    /// Writes the current state to `quorum-state`.
    pub(super) fn save<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L) {
        if let Some(log) = self.log.id() {
            self.state.save(cx, store, log, &self.membership);
        }
    }

    /// A write of `quorum-state` or its copy is synced. The last one releases the waiting messages.
    pub(super) fn on_saved<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L, write: ReadId) {
        let held = match self.state.on_synced(write) {
            SaveProgress::Pending => return,
            SaveProgress::Outdated => return self.save(cx, store),
            SaveProgress::Synced(held) => held,
        };
        let timeout = self.config.request_timeout;
        // A survey takes the epoch of a Vote request for its sender's current one.
        let current = self.state.epoch();
        let is_outdated = |sent: &SentRequest| matches!(sent, SentRequest::Vote { epoch, .. } if *epoch < current);
        self.peers.withdraw(is_outdated);
        for held in held {
            if !is_outdated(&held.waiter) {
                self.send(cx, held.to, held.request, timeout, held.waiter);
            }
        }
        self.open_epoch(cx, store);
        self.fetch_if_due(cx, store);
        self.take_replies(cx, store);
    }

    /// Call before the log grows: a survey takes the end in a Vote request for its sender's current one.
    pub(super) fn withdraw_vote_requests(&mut self) {
        self.peers
            .withdraw(|sent| matches!(sent, SentRequest::Vote { .. }));
    }

    /// True while `quorum-state` is being written. Responses to other voters must wait for that.
    #[must_use]
    pub fn is_saving(&self) -> bool {
        self.state.is_saving()
    }

    /// Sends a request to another node once `quorum-state` is synced.
    pub(super) fn send_when_saved(
        &mut self,
        cx: &mut Cx,
        to: NodeId,
        request: impl Into<PeerRequest>,
        waiter: SentRequest,
    ) {
        let request = request.into();
        if self.is_saving() {
            self.state.send_after_sync(HeldRequest {
                to,
                request,
                waiter,
            });
        } else {
            self.send(cx, to, request, self.config.request_timeout, waiter);
        }
    }

    /// Sends a request to the node's current address.
    pub(super) fn send(
        &mut self,
        cx: &mut Cx,
        to: NodeId,
        request: PeerRequest,
        timeout: Duration,
        waiter: SentRequest,
    ) {
        // A FetchSnapshot reports neither a vote nor progress.
        invariant!(
            cx.mutants,
            !self.is_saving() || matches!(waiter, SentRequest::Snapshot { .. }),
            "sending {waiter:?} to node {to} before quorum-state is synced"
        );
        if let Some((host, port)) = self.address(to) {
            let host = host.to_owned();
            self.peers.set_address(cx, to, &host, port);
        }
        self.peers.send(cx, to, request, timeout, waiter);
    }
}

/// The epoch of the election after `epoch`. The error is a message for the operator.
pub(super) fn next_epoch(epoch: LeaderEpoch) -> Result<LeaderEpoch, String> {
    let next = LeaderEpoch(epoch.0.saturating_add(1));
    match next < EPOCH_LIMIT {
        true => Ok(next),
        false => Err(format!(
            "this controller cannot start an election, because no epoch follows {epoch}. A faulty node has probably sent that epoch"
        )),
    }
}

/// A random duration below `max`, keyed by node and time.
fn jitter(cx: &Cx, node: NodeId, max: Duration) -> Duration {
    let max = u64::try_from(max.as_nanos()).unwrap_or(u64::MAX);
    let subject = u64::from(node.0.unsigned_abs());
    let nanos = cx.rng.below(max, Purpose::Election, subject, cx.now.mono.0);
    Duration::from_nanos(nanos)
}
