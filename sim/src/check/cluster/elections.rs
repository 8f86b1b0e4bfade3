//! When a voter may abandon its leader, start an epoch, vote, lead, commit and resign (KIP-595, KIP-996).

use std::collections::{BTreeMap, BTreeSet};

use trialog_core::ids::{ConnId, Offset, Uuid};
use trialog_core::wire::fetch_request::FetchPartition;
use trialog_core::wire::fetch_response::PartitionData;
use trialog_core::wire::{ApiKey, ErrorCode, FetchRequest, VoteRequest, vote_request};

use super::{Checked, Context, ensure};
use crate::check::traffic::{Call, Reply};
use crate::machine::machine_of;

const FETCH_TIMEOUT: &str = "controller.quorum.fetch.timeout.ms";

#[derive(Debug, Default)]
pub(super) struct VoterModel {
    role: Role,
    /// The voters that granted this node a vote, by epoch and by whether it was a pre-vote.
    grants: BTreeMap<(i32, bool), BTreeSet<i32>>,
    /// EndQuorumEpoch requests without a response yet.
    resignations: BTreeSet<(ConnId, i32)>,
}

/// What has happened since the node's epoch or leader last changed.
#[derive(Debug, Default)]
struct Role {
    epoch: i32,
    leader: Option<i32>,
    since: u64,
    /// On a follower, when its last fetch succeeded.
    fetched_at: Option<u64>,
    /// On a leader, the progress of the other voters.
    followers: BTreeMap<i32, Follower>,
    high_watermark: i64,
}

#[derive(Debug, Default)]
struct Follower {
    /// The highest fetch offset.
    offset: i64,
    /// When its last successful fetch arrived.
    fetched_at: u64,
}

impl VoterModel {
    pub fn request_received(&mut self, cx: Context<'_>, call: &Call) {
        if call.api == ApiKey::EndQuorumEpoch {
            self.resignations.insert(call.id());
        }
        if self.role.leader == Some(cx.id)
            && let Some((voter, fetch)) = self.voter_fetch(cx, call)
        {
            let follower = self.role.followers.entry(voter).or_default();
            follower.offset = follower.offset.max(fetch.fetch_offset);
        }
    }

    pub fn response_received(&mut self, cx: Context<'_>, reply: &Reply) {
        if let Some((voter, vote)) = granted_vote(reply) {
            self.grants
                .entry((vote.replica_epoch, vote.pre_vote))
                .or_default()
                .insert(voter);
        }
        // A follower ignores the response to a fetch from before it last changed its role.
        let quorum = cx.node.quorum();
        if reply.call.at >= self.role.since
            && !reply.call.is_queued
            && !quorum.is_saving()
            && self
                .voter_fetch(cx, &reply.call)
                .is_some_and(|(_, fetch)| fetch.fetch_offset == quorum.next_offset().0)
            && successful_fetch(reply).is_some()
        {
            self.role.fetched_at = Some(cx.now);
        }
    }

    pub fn response_sent(&mut self, cx: Context<'_>, reply: &Reply) -> Checked {
        self.resignations.remove(&reply.call.id());
        if self.role.leader == Some(cx.id)
            && let Some((voter, _)) = self.voter_fetch(cx, &reply.call)
            && successful_fetch(reply).is_some_and(|data| {
                data.diverging_epoch.epoch < 0 && data.snapshot_id.end_offset < 0
            })
        {
            let follower = self.role.followers.entry(voter).or_default();
            follower.fetched_at = follower.fetched_at.max(reply.call.at);
        }
        // The node's state is that of its decision only if the response did not wait.
        match granted_vote(reply) {
            Some((_, vote)) if reply.call.at == cx.now => self.check_grant(cx, &vote),
            _ => Ok(()),
        }
    }

    pub fn stepped(&mut self, cx: Context<'_>, highest_epoch: &mut i32) -> Checked {
        let quorum = cx.node.quorum();
        if quorum.is_alone() || !cx.machine.roles().controller {
            return Ok(());
        }
        let (id, epoch, leader) = (
            cx.id,
            quorum.epoch().0,
            quorum.leader().map(|leader| leader.0),
        );
        let high_watermark = quorum.high_watermark().0;
        if (epoch, leader) != (self.role.epoch, self.role.leader) {
            let has_won = |epoch, pre_vote| {
                is_majority(
                    cx,
                    1 + self.grants.get(&(epoch, pre_vote)).map_or(0, BTreeSet::len),
                )
            };
            ensure!(
                epoch <= *highest_epoch || has_won(epoch - 1, true),
                Election,
                "node {id} started quorum epoch {epoch} without a majority of pre-votes"
            );
            ensure!(
                leader != Some(id) || has_won(epoch, false),
                Election,
                "node {id} leads quorum epoch {epoch} without a majority of votes"
            );
            ensure!(
                epoch >= self.role.epoch,
                LeaderEpoch,
                "node {id} went back from quorum epoch {} to {epoch}",
                self.role.epoch
            );
            if epoch == self.role.epoch && !cx.may_step_down() {
                self.check_leader_lost(cx)?;
            }
            *highest_epoch = epoch.max(*highest_epoch);
            self.role = Role {
                epoch,
                leader,
                since: cx.now,
                high_watermark,
                ..Role::default()
            };
        }
        if leader == Some(id)
            && std::mem::replace(&mut self.role.high_watermark, high_watermark) < high_watermark
        {
            let log = quorum.log().and_then(|log| cx.node.store().view(log));
            let ends = self
                .role
                .followers
                .values()
                .map(|follower| follower.offset)
                .chain(log.map(|log| log.durable.0));
            let copies = ends.filter(|end| *end >= high_watermark).count();
            ensure!(
                is_majority(cx, copies),
                Unsynced,
                "node {id} committed the metadata up to {high_watermark}, which only {copies} of the voters have synced"
            );
        }
        Ok(())
    }

    fn check_leader_lost(&self, cx: Context<'_>) -> Checked {
        let (role, id, timeout) = (&self.role, cx.id, cx.duration(FETCH_TIMEOUT));
        match role.leader {
            Some(leader) if leader == id => {
                let is_recent = |at| !cx.may_have_elapsed(at, timeout * 3 / 2);
                let fetching = role
                    .followers
                    .values()
                    .filter(|follower| is_recent(follower.fetched_at));
                ensure!(
                    !is_recent(role.since) && !is_majority(cx, 1 + fetching.count()),
                    Election,
                    "node {id} resigned as quorum leader although a majority had fetched within 1.5 fetch timeouts"
                );
            }
            Some(leader) => {
                let contact = role.fetched_at.unwrap_or(role.since);
                ensure!(
                    cx.may_have_elapsed(contact, timeout) || !self.resignations.is_empty(),
                    Election,
                    "node {id} abandoned quorum leader {leader} only {} ms after their last contact",
                    cx.ms_since(contact)
                );
            }
            None => {}
        }
        Ok(())
    }

    fn check_grant(&self, cx: Context<'_>, vote: &vote_request::PartitionData) -> Checked {
        let (id, candidate, quorum) = (cx.id, vote.replica_id, cx.node.quorum());
        let has_live_leader = self.role.leader.is_some_and(|leader| {
            leader == id
                || self
                    .role
                    .fetched_at
                    .is_some_and(|at| !cx.may_have_elapsed(at, cx.duration(FETCH_TIMEOUT)))
        });
        ensure!(
            !has_live_leader,
            Election,
            "node {id} supported candidate {candidate} although its quorum leader is alive"
        );
        let end = quorum.next_offset().0;
        let last_epoch = quorum
            .log()
            .filter(|_| end > 0)
            .map_or(-1, |log| cx.node.store().epoch_at(log, Offset(end - 1)).0);
        ensure!(
            (vote.last_offset_epoch, vote.last_offset) >= (last_epoch, end),
            Election,
            "node {id} supported candidate {candidate}, whose metadata log is behind its own"
        );
        Ok(())
    }

    /// The sender and position of a voter's fetch of the metadata log in the current epoch.
    fn voter_fetch(&self, cx: Context<'_>, call: &Call) -> Option<(i32, FetchPartition)> {
        if call.is_from_client() {
            return None;
        }
        let mut request = call.decode::<FetchRequest>()?;
        let fetch = request
            .topics
            .pop()
            .filter(|topic| topic.topic_id == Uuid::METADATA_TOPIC)?
            .partitions
            .pop()?;
        let sender = request.replica_state.replica_id;
        let is_voter = cx.machines.get(machine_of(sender)?)?.roles().controller;
        (is_voter && fetch.current_leader_epoch == self.role.epoch).then_some((sender, fetch))
    }
}

fn is_majority(cx: Context<'_>, count: usize) -> bool {
    2 * count
        > cx.machines
            .iter()
            .filter(|machine| machine.roles().controller)
            .count()
}

fn successful_fetch(reply: &Reply) -> Option<PartitionData> {
    let data = reply
        .decode::<FetchRequest>()?
        .responses
        .pop()?
        .partitions
        .pop()?;
    (data.error_code == ErrorCode::NONE).then_some(data)
}

/// The voter and the request, if the response grants a vote or pre-vote.
fn granted_vote(reply: &Reply) -> Option<(i32, vote_request::PartitionData)> {
    let is_granted = reply
        .decode::<VoteRequest>()?
        .topics
        .pop()?
        .partitions
        .pop()?
        .vote_granted;
    let mut request = reply.call.decode::<VoteRequest>().filter(|_| is_granted)?;
    Some((request.voter_id, request.topics.pop()?.partitions.pop()?))
}
