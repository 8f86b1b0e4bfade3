//! Decides whether this voter grants a vote or a pre-vote (KIP-595, KIP-996). `campaign` has the
//! candidate's side.
//!
//! `survey` decides for a voter that may have forgotten votes or records.
//!
//! In a dynamic quorum a request names its voter's directory, and a node votes for and
//! follows nodes that its own log does not list yet (KIP-853).

use trialog_base::decision::Subject;
use trialog_base::io::Cx;
use trialog_base::trigger::Trigger;
use trialog_base::{decision, invariant, mutate};
use trialog_wire::ids::{LeaderEpoch, NodeId};
use trialog_wire::{ErrorCode, Str, VoteRequest, VoteResponse, vote_response};

use super::epochs::EPOCH_LIMIT;
use super::log_end::{LogEnd, SyncedLogEnd};
use super::{MetadataLog, Phase, Quorum, ReplicaKey, Role, TOPIC};
use crate::instrumentation::Mutant;

impl Quorum {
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
            let reported = SyncedLogEnd::of_candidate(requested);
            self.on_voter_report(cx, store, candidate, reported);
            let end = reported.get();
            let objection = (self.objection(cx, store, candidate, end, requested.pre_vote))
                .or_else(|| {
                    let is_skipped = !requested.pre_vote && self.skip_unsurveyed_epochs(cx, store);
                    is_skipped.then_some("it may have voted in this epoch before it lost its state")
                });
            vote_granted = objection.is_none();
            decision!(
                cx.out,
                Subject::Quorum,
                match (vote_granted, requested.pre_vote) {
                    (true, true) => "grants a pre-vote",
                    (true, false) => "grants its vote",
                    (false, true) => "denies a pre-vote",
                    (false, false) => "denies its vote",
                },
                objection.unwrap_or("the candidate is electable"),
                candidate = candidate.id,
                epoch,
                candidate_last_epoch = end.epoch,
                candidate_end = end.offset,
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
                self.cast_vote(cx, store, candidate, end);
            }
        } else {
            let sender = (candidate.id, epoch);
            self.report_rejection(cx, "rejects a Vote request", sender, error_code);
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

    /// Why this voter denies its vote to a candidate whose log ends at `end`; `None` if it grants it.
    fn objection<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &L,
        candidate: ReplicaKey,
        end: LogEnd,
        pre: bool,
    ) -> Option<&'static str> {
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
        let local_end = self.log_end(store);
        let is_shorter = end < local_end;
        mutate!(cx.mutants, Mutant::VoteForShorterLog if is_free => let is_shorter = false);
        if !is_free {
            return Some("it has a leader, or has voted in this epoch");
        }
        if is_shorter {
            return Some("the candidate's log is shorter");
        }
        if pre && self.head_start.delays(cx, candidate.id) {
            return Some("another voter has a head start");
        }
        if pre && end == local_end && self.has_precedence_over(cx, candidate.id) {
            return Some("it has the same log, and takes precedence");
        }
        if self.is_vote_suspended(cx, end) {
            return Some("it may have forgotten records that the candidate lacks");
        }
        if self.reports.withholds_vote(cx, &self.membership, end) {
            return Some("another voter's log is longer, or not known yet");
        }
        None
    }

    /// Gives the vote of the current epoch to a candidate whose log ends at `end`.
    fn cast_vote<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        candidate: ReplicaKey,
        end: LogEnd,
    ) {
        let epoch = self.state.epoch();
        invariant!(
            cx.mutants,
            self.state.leader() == NodeId::NONE && self.state.current().may_vote_for(candidate),
            "voting for {candidate} in epoch {epoch}, which has the vote {} and the leader {}",
            self.state.current().voted,
            self.state.leader()
        );
        let local_end = self.log_end(store);
        invariant!(
            cx.mutants,
            end >= local_end,
            "voting for {candidate}, whose log ends at offset {} in epoch {}, before this node's at offset {} in epoch {}",
            end.offset,
            end.epoch,
            local_end.offset,
            local_end.epoch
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
