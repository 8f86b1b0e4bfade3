//! This node as a candidate: it requests pre-votes (KIP-996), then votes in a new epoch (KIP-595),
//! and counts the responses. `voting` has the voter's side.

use std::collections::BTreeSet;
use std::time::Duration;

use trialog_base::decision::Subject;
use trialog_base::event::{ClusterEvent, Event};
use trialog_base::io::Cx;
use trialog_base::rng::Purpose;
use trialog_base::time::Instant;
use trialog_base::{decision, invariant, mutate};
use trialog_wire::ids::{LeaderEpoch, NodeId, Offset};
use trialog_wire::{Str, VoteRequest, VoteResponse, vote_request};

use super::epochs::next_epoch;
use super::follower::RETRY_BACKOFF;
use super::log_end::SyncedLogEnd;
use super::membership::address_in;
use super::{MetadataLog, Quorum, Role, SentRequest, TOPIC};
use crate::instrumentation::{Mark, Mutant};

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

impl Campaign {
    /// When [`Quorum::on_campaign_timer`] is due.
    pub(super) fn deadline(&self) -> Instant {
        self.retry_at
            .map_or(self.ends_at, |at| at.min(self.ends_at))
    }
}

impl Quorum {
    /// Requests pre-votes if `pre` is set, and otherwise votes in a new epoch.
    pub(super) fn start_election<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L, pre: bool) {
        let me = self.config.node_id;
        // Such a node still sends pre-votes, which report its log end to the others.
        let end = self.log_end(store);
        let is_unfit = !pre
            && (self.is_vote_suspended(cx, end)
                || self.reports.withholds_vote(cx, &self.membership, end));
        if self.is_storing_snapshot() || self.log.is_truncating() || is_unfit {
            if is_unfit && self.is_alone() {
                // No leader may count this node among its voters any more.
                self.request_leader(cx, store);
            }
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
                last_epoch = end.epoch,
                end = end.offset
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
    pub(super) fn request_votes<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &L,
        pre: bool,
        is_recipient: impl Fn(NodeId) -> bool,
    ) {
        let Some(end) = self.reportable_log_end(cx, store) else {
            if let Role::Candidate(campaign) = &mut self.role {
                campaign.awaits_sync = true;
            }
            return;
        };
        self.send_vote_requests(cx, store, end, pre, is_recipient);
    }

    /// Sends Vote requests that report `end`.
    pub(super) fn send_vote_requests<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &L,
        end: SyncedLogEnd,
        pre: bool,
        is_recipient: impl Fn(NodeId) -> bool,
    ) {
        let epoch = self.state.epoch();
        let partition = vote_request::PartitionData {
            replica_epoch: epoch.0,
            replica_id: self.config.node_id.0,
            replica_directory_id: self.replica_key().directory,
            last_offset_epoch: end.get().epoch.0,
            last_offset: end.get().offset.0,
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

    /// Call before the log grows: a survey takes the end in a Vote request for its sender's current one.
    pub(super) fn withdraw_vote_requests(&mut self) {
        self.peers
            .withdraw(|sent| matches!(sent, SentRequest::Vote { .. }));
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
            && let Some(end) = self.synced_log_end(store)
            && (self.is_surveying() || self.reports.awaited(&self.membership).contains(&from))
            && let Some(voter) = self.voters().get(from).map(|voter| voter.key)
        {
            // A voter that does not know of its addition sends no pre-votes. Its grant shows that
            // its log is no longer than this node's log.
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

    /// Repeats an early pre-vote to the voters that have denied it, or ends a campaign that is out of
    /// time.
    pub(super) fn on_campaign_timer<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L) {
        match &mut self.role {
            Role::Candidate(campaign) if cx.now.mono < campaign.ends_at => {
                campaign.retry_at = None;
                let rejected = std::mem::take(&mut campaign.rejected);
                self.request_votes(cx, store, true, |voter| rejected.contains(&voter));
            }
            _ => self.on_election_lost(cx, store),
        }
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

    fn needs_every_vote(&self) -> bool {
        self.log.end() == Offset(0) && self.kraft_version() == 0
    }
}

/// A random duration below `max`, keyed by node and time.
pub(super) fn jitter(cx: &Cx, node: NodeId, max: Duration) -> Duration {
    let max = u64::try_from(max.as_nanos()).unwrap_or(u64::MAX);
    let subject = u64::from(node.0.unsigned_abs());
    let nanos = cx.rng.below(max, Purpose::Election, subject, cx.now.mono.0);
    Duration::from_nanos(nanos)
}
