//! Replaces a leader whose process is gone, without waiting for the fetch timeout.
//!
//! A follower suspects its leader if that has responded to it, and now refuses a connection. A
//! closed connection alone proves nothing. The follower then acts as after the fetch timeout: a
//! voter grants and requests pre-votes, and an observer searches. So an election still needs a
//! majority, each voter with evidence of its own. A response of the leader ends the suspicion.
//!
//! All voters notice within a few milliseconds, which needs two more rules:
//!
//! 1. They would split the vote. So they start in the order of their ids, and if two pre-votes
//!    still cross, the lower id wins among equal logs. Among five voters both could still win
//!    theirs, so a voter that grants one briefly denies the others, and suspends its own.
//! 2. The only electable voter may be the first to notice, and be denied. So it repeats its request.

use std::time::Duration;

use trialog_base::event::{ClusterEvent, Event, FailoverReason, FailoverRole, PeerFailure};
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_wire::ids::NodeId;

use super::{Quorum, Role};
use crate::instrumentation::Mutant;

/// The head start of each voter over the next.
const STAGGER: Duration = Duration::from_millis(50);

/// The leader that this node has lost, why and since when, until the quorum has one again.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct LeaderLoss(Option<(NodeId, FailoverReason, Instant)>);

impl LeaderLoss {
    /// Keeps the first evidence.
    pub fn note(&mut self, leader: NodeId, reason: FailoverReason, since: Instant) {
        self.0.get_or_insert((leader, reason, since));
    }

    pub fn clear(&mut self) {
        self.0 = None;
    }

    /// This node has become the active controller.
    pub fn report_failover(&mut self, cx: &mut Cx) {
        if let Some((node, reason, since)) = self.0.take() {
            cx.out.event(Event::Cluster(ClusterEvent::Failover {
                node,
                role: FailoverRole::Controller,
                reason,
                duration: cx.now.mono.since(since),
            }));
        }
    }
}

/// The candidate whose pre-vote this node has granted during a suspicion, and the end of its head start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct HeadStart(Option<(NodeId, Instant)>);

impl HeadStart {
    /// Whether `candidate` must wait for another one.
    pub fn delays(self, cx: &mut Cx, candidate: NodeId) -> bool {
        let must_wait = self
            .0
            .is_some_and(|(ahead, until)| ahead != candidate && cx.now.mono < until);
        mutate!(cx.mutants, Mutant::CampaignTogether => let must_wait = false);
        must_wait
    }
}

impl Quorum {
    /// Starts a suspicion if the state of the connection to the leader justifies one.
    pub(super) fn suspect_dead_leader(&mut self, cx: &mut Cx) {
        let Role::Follower(following) = &mut self.role else {
            return;
        };
        if !self.config.fast_failover || following.abandon_at.is_some() {
            return;
        }
        let leader = following.leader;
        let Some(failure) = self.peers.last_failure(leader) else {
            return;
        };
        let is_down = failure == PeerFailure::ConnectionRefused;
        mutate!(cx.mutants, Mutant::SuspectLeaderOnDisconnect => let is_down = true);
        let is_gone = is_down && following.has_responded;
        mutate!(cx.mutants, Mutant::SuspectUnreachedLeader => let is_gone = is_down);
        if !is_gone {
            return;
        }
        mutate!(cx.mutants, Mutant::AwaitFetchTimeout => return);
        let voters = self.membership.voters().keys();
        let ahead = voters.filter(|voter| voter.id != leader && voter.id < self.config.node_id);
        let rank = ahead.count() as u32;
        mutate!(cx.mutants, Mutant::CampaignTogether => let rank = 0);
        following.abandon_at = Some(cx.now.mono + STAGGER * (rank + 1));
        self.leader_loss
            .note(leader, FailoverReason::ConnectionRefused, cx.now.mono);
    }

    /// Gives a candidate that has this node's pre-vote the time to start its epoch.
    pub(super) fn postpone_candidacy(&mut self, cx: &Cx, candidate: NodeId) {
        let until = cx.now.mono + STAGGER;
        if let Role::Follower(following) = &mut self.role
            && let Some(at) = &mut following.abandon_at
        {
            *at = until.max(*at);
        } else if !self.role.is_early_candidate() {
            return;
        }
        self.head_start = HeadStart(Some((candidate, until)));
    }

    /// Whether this node's early pre-vote goes before that of `candidate`, whose log is equal.
    pub(super) fn has_precedence_over(&self, cx: &mut Cx, candidate: NodeId) -> bool {
        let is_first = self.role.is_early_candidate() && self.config.node_id < candidate;
        mutate!(cx.mutants, Mutant::CampaignTogether => let is_first = false);
        is_first
    }
}
