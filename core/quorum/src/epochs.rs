//! How this node learns of epochs and their leaders: from a leader's BeginQuorumEpoch and
//! EndQuorumEpoch, and from the epoch in any response (KIP-595).

use trialog_base::decision::Subject;
use trialog_base::io::Cx;
use trialog_base::trigger::Trigger;
use trialog_base::{decision, invariant, mutate};
use trialog_wire::ids::{LeaderEpoch, NodeId};
use trialog_wire::{
    BeginQuorumEpochRequest, EndQuorumEpochRequest, ErrorCode, begin_quorum_epoch_response,
};

use super::{Address, MetadataLog, Phase, Quorum, ReplicaKey, Role, endpoints_of};
use crate::instrumentation::Mutant;

/// No node enters this epoch, because no election could follow it.
pub(super) const EPOCH_LIMIT: LeaderEpoch = LeaderEpoch(i32::MAX);

impl Quorum {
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
        if let Some(partition) = partition.filter(|_| error_code != ErrorCode::NONE) {
            let sender = (
                NodeId(partition.leader_id),
                LeaderEpoch(partition.leader_epoch),
            );
            self.report_rejection(cx, "rejects a BeginQuorumEpoch request", sender, error_code);
        }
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

    /// Reports why a request that `sender` has sent in `sent_epoch` gets `error`.
    pub(super) fn report_rejection(
        &self,
        cx: &mut Cx,
        action: &'static str,
        (sender, sent_epoch): (NodeId, LeaderEpoch),
        error: ErrorCode,
    ) {
        decision!(
            cx.out,
            Subject::Quorum,
            action,
            match error {
                ErrorCode::FENCED_LEADER_EPOCH => "the sender's epoch has ended",
                ErrorCode::INCONSISTENT_VOTER_SET => "it does not take the sender for a voter",
                ErrorCode::INVALID_VOTER_KEY => "the request is for another directory",
                ErrorCode::INVALID_REQUEST => "no epoch could follow the sender's",
                _ => "it does not vote yet",
            },
            error,
            sender,
            sent_epoch,
            epoch = self.state.epoch(),
            voters = self.voters().ids()
        );
    }

    /// Enters a later epoch whose leader is unknown.
    pub(super) fn enter_epoch<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        epoch: LeaderEpoch,
    ) {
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
