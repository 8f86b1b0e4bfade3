//! When a voter may abandon its leader, start an epoch, vote, lead, commit and resign (KIP-595, KIP-853, KIP-996).

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::config::{BrokerKey, broker_key};
use trialog_base::io::{Component, ConnectError, Effect, Input, Token};
use trialog_quorum::state_file;
use trialog_sim_base::disk::Disk;
use trialog_sim_machine::machine_of;
use trialog_sim_machine::voter_set::{Replica, VoterSet};
use trialog_sim_model::coverage::error_codes;
use trialog_sim_model::image::METADATA_LOG;
use trialog_sim_model::traffic::{Call, Reply};
use trialog_sim_model::voters::{State, VoterHistory};
use trialog_wire::ids::{ConnId, NodeId, Offset, Uuid};
use trialog_wire::wire::fetch_request::FetchPartition;
use trialog_wire::wire::fetch_response::PartitionData;
use trialog_wire::wire::{
    ApiKey, BeginQuorumEpochRequest, ErrorCode, FetchRequest, FetchSnapshotRequest, VoteRequest,
    vote_request,
};

use super::{Checked, Context, Suspicion, ensure, suspect_unless};

const FETCH_TIMEOUT: BrokerKey<i64> = broker_key::CONTROLLER_QUORUM_FETCH_TIMEOUT_MS;
/// A dynamic voter without its vote files skips so many epochs after that of some voter's log.
const SKIPPED_EPOCHS: i32 = 1_000;

#[derive(Clone, Debug, Default)]
pub(super) struct VoterModel {
    /// The latest epoch in which a candidate has requested this node's vote.
    requested_epoch: Option<i32>,
    role: Role,
    /// The replicas that granted this node a vote, by epoch and by whether it was a pre-vote.
    grants: BTreeMap<(i32, bool), BTreeSet<Replica>>,
    /// The voter set that was in force before the current step.
    voters: VoterSet,
    /// EndQuorumEpoch requests without a response yet.
    resignations: BTreeSet<(ConnId, i32)>,
    /// The addresses of the quorum's connects in flight.
    connects: BTreeMap<Token, (String, u16)>,
}

/// The state since the node's epoch or leader last changed.
#[derive(Clone, Debug, Default)]
struct Role {
    epoch: i32,
    leader: Option<i32>,
    since: u64,
    /// On a follower, when its last fetch succeeded.
    fetched_at: Option<u64>,
    /// On a follower: the leader has responded, perhaps to a request that no longer counts.
    has_reached_leader: bool,
    /// That leader has refused a connection since the last fetch succeeded.
    suspects_leader: bool,
    /// On a leader, the progress of the other replicas.
    followers: BTreeMap<Replica, Follower>,
    high_watermark: i64,
}

#[derive(Clone, Debug, Default)]
struct Follower {
    /// The highest fetch offset.
    offset: i64,
    /// When its last successful fetch arrived.
    fetched_at: u64,
}

impl VoterModel {
    pub fn effect_issued(&mut self, effect: &Effect) {
        if let Effect::Connect {
            token, host, port, ..
        } = effect
            && token.component == Component::Quorum
        {
            self.connects.insert(*token, (host.clone(), *port));
        }
    }

    pub fn input_received(&mut self, cx: Context<'_>, input: &Input) {
        if let Input::Connected { token, .. } | Input::ConnectFailed { token, .. } = input
            && let Some((host, port)) = self.connects.remove(token)
            && let Input::ConnectFailed {
                reason: ConnectError::ConnectionRefused,
                ..
            } = input
            && let Some(leader) = self.role.leader
        {
            self.role.suspects_leader |= self.role.has_reached_leader
                && cx.machine.config().trialog_fast_failover_enable()
                && cx.node.quorum().address(NodeId(leader)) == Some((&host, port));
        }
    }

    pub fn request_received(&mut self, cx: Context<'_>, call: &Call) {
        if let Some(request) = call.decode::<VoteRequest>() {
            let votes = request.topics.iter().flat_map(|topic| &topic.partitions);
            let epochs = votes
                .filter(|vote| !vote.pre_vote)
                .map(|vote| vote.replica_epoch);
            self.requested_epoch = self.requested_epoch.max(epochs.max());
        }
        if call.api == ApiKey::EndQuorumEpoch {
            self.resignations.insert(call.id());
        }
        if self.role.leader == Some(cx.id)
            && let Some((voter, fetch)) = self.replica_fetch(call)
        {
            let follower = self.role.followers.entry(voter).or_default();
            follower.offset = follower.offset.max(fetch.fetch_offset);
        }
    }

    pub fn response_received(&mut self, cx: Context<'_>, reply: &Reply) {
        if let Some((voter, vote)) = granted_vote(cx, reply) {
            self.grants
                .entry((vote.replica_epoch, vote.pre_vote))
                .or_default()
                .insert(voter);
        }
        self.role.has_reached_leader = self.role.has_reached_leader
            || self.is_snapshot_of_leader(reply)
            || (self.replica_fetch(&reply.call).is_some() && successful_fetch(reply).is_some());
        // A follower ignores the response to a fetch from before it last changed its role, and to one that only searched for the leader.
        let quorum = cx.node.quorum();
        if reply.call.at >= self.role.since
            && !reply.call.is_queued
            && !quorum.is_saving()
            && self.replica_fetch(&reply.call).is_some_and(|(_, fetch)| {
                fetch.fetch_offset == quorum.next_offset().0 && fetch.partition_max_bytes > 0
            })
            && successful_fetch(reply).is_some()
        {
            self.role.fetched_at = Some(cx.now);
            self.role.suspects_leader = false;
        }
    }

    pub fn response_sent(
        &mut self,
        cx: Context<'_>,
        suspicion: &mut Suspicion,
        reply: &Reply,
    ) -> Checked {
        self.resignations.remove(&reply.call.id());
        if self.role.leader == Some(cx.id)
            && let Some((voter, _)) = self.replica_fetch(&reply.call)
            && successful_fetch(reply).is_some_and(|data| {
                data.diverging_epoch.epoch < 0 && data.snapshot_id.end_offset < 0
            })
        {
            let follower = self.role.followers.entry(voter).or_default();
            follower.fetched_at = follower.fetched_at.max(reply.call.at);
        }
        ensure!(
            !rejects_dynamic_sender(reply),
            Election,
            "node {} rejected the {} of a dynamic quorum because its own log does not list the sender",
            cx.id,
            reply.call.api.name()
        );
        // The node's state is that of its decision only if the response did not wait.
        match granted_vote(cx, reply) {
            Some((_, vote)) if reply.call.at == cx.now => self.check_grant(cx, suspicion, &vote),
            _ => Ok(()),
        }
    }

    pub fn stepped(
        &mut self,
        cx: Context<'_>,
        suspicion: &mut Suspicion,
        history: &VoterHistory,
        highest_epoch: &mut i32,
    ) -> Checked {
        let voters = history.in_force(cx.machine);
        let is_alone = !cx.machine.has_dynamic_quorum() && voters.len() == 1;
        if is_alone || !cx.machine.roles().controller {
            return Ok(());
        }
        *highest_epoch = history.initial_epoch().max(*highest_epoch);
        let checked = self.check_step(cx, suspicion, history, highest_epoch);
        if self.voters != *voters {
            self.voters = voters.clone();
        }
        checked
    }

    fn check_step(
        &mut self,
        cx: Context<'_>,
        suspicion: &mut Suspicion,
        history: &VoterHistory,
        highest_epoch: &mut i32,
    ) -> Checked {
        let (quorum, voters) = (cx.node.quorum(), history.in_force(cx.machine));
        let local = cx.machine.replica();
        let (id, epoch, leader) = (
            cx.id,
            quorum.epoch().0,
            quorum.leader().map(|leader| leader.0),
        );
        let high_watermark = quorum.high_watermark().0;
        if (epoch, leader) != (self.role.epoch, self.role.leader) {
            let has_won = |epoch, pre_vote| {
                let grants = self.grants.get(&(epoch, pre_vote)).into_iter().flatten();
                voters.is_majority(grants.copied().chain([local]))
            };
            // A skip follows a won pre-vote too: this node's, or that of a candidate.
            let is_skip = cx.machine.has_dynamic_quorum()
                && may_have_forgotten(&cx.machine.disk)
                && (1..=*highest_epoch + 1).contains(&(epoch - SKIPPED_EPOCHS))
                && epoch > self.role.epoch + 1
                && (has_won(self.role.epoch, true)
                    || self.requested_epoch >= Some(self.role.epoch));
            ensure!(
                epoch <= *highest_epoch || has_won(epoch - 1, true) || is_skip,
                Election,
                "node {id} started quorum epoch {epoch} without a majority of pre-votes"
            );
            ensure!(
                leader != Some(id) || has_won(epoch, false),
                Election,
                "node {id} leads quorum epoch {epoch} without a majority of the votes of {voters}"
            );
            ensure!(
                epoch >= self.role.epoch,
                LeaderEpoch,
                "node {id} went back from quorum epoch {} to {epoch}",
                self.role.epoch
            );
            if epoch == self.role.epoch && !cx.may_step_down() {
                self.check_leader_lost(cx, suspicion, history);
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
        if quorum.is_leading()
            && *voters != self.voters
            && let Some(offset) = history.prerequisite(cx.node)
        {
            // The new set may have committed that offset in this very step, so the high watermark does not show it.
            ensure!(
                self.voters.is_majority(self.synced(cx, offset.next().0)),
                VoterSet,
                "node {id} changed the voters from {} to {voters} before a majority of the former had synced offset {offset}",
                self.voters
            );
        }
        if leader == Some(id)
            && std::mem::replace(&mut self.role.high_watermark, high_watermark) < high_watermark
        {
            let synced = self.synced(cx, high_watermark);
            let copies = voters.count(synced.clone());
            // One step can commit by the old set, and then append a new one.
            ensure!(
                voters.is_majority(synced.clone()) || self.voters.is_majority(synced),
                Unsynced,
                "node {id} committed the metadata up to {high_watermark}, which only {copies} of the voters {voters} have synced"
            );
        }
        Ok(())
    }

    /// The replicas that the leader knows to have synced everything below `end`, itself included.
    fn synced(&self, cx: Context<'_>, end: i64) -> impl Iterator<Item = Replica> + Clone {
        let log = cx
            .node
            .quorum()
            .log()
            .and_then(|log| cx.node.store().view(log));
        let local = log
            .filter(|log| log.acknowledged.0 >= end)
            .map(|_| cx.machine.replica());
        let followers = self
            .role
            .followers
            .iter()
            .filter(move |(_, follower)| follower.offset >= end);
        followers.map(|(replica, _)| *replica).chain(local)
    }

    fn check_leader_lost(
        &self,
        cx: Context<'_>,
        suspicion: &mut Suspicion,
        history: &VoterHistory,
    ) {
        let (role, id, timeout) = (&self.role, cx.id, cx.duration(FETCH_TIMEOUT));
        let (voters, local) = (history.in_force(cx.machine), cx.machine.replica());
        let record = history.record_in_force(cx.machine);
        let is_pending = record.is_some_and(|record| record.state == State::Pending);
        match role.leader {
            // A leader resigns when its removal is committed, and an observer may look for another leader without disrupting the quorum.
            Some(leader) if !voters.contains(local) && (leader != id || !is_pending) => {}
            Some(leader) if leader == id => {
                let is_recent = |at| !cx.may_have_elapsed(at, timeout * 3 / 2);
                let fetching = role
                    .followers
                    .iter()
                    .filter(|(_, follower)| is_recent(follower.fetched_at))
                    .map(|(replica, _)| *replica);
                suspect_unless!(
                    suspicion,
                    cx,
                    !is_recent(role.since) && !voters.is_majority(fetching.chain([local])),
                    Election,
                    "node {id} resigned as quorum leader although a majority had fetched within 1.5 fetch timeouts"
                );
            }
            Some(leader) => {
                let contact = role.fetched_at.unwrap_or(role.since);
                suspect_unless!(
                    suspicion,
                    cx,
                    cx.may_have_elapsed(contact, timeout)
                        || role.suspects_leader
                        || !self.resignations.is_empty(),
                    Election,
                    "node {id} abandoned quorum leader {leader} only {} ms after their last contact",
                    cx.ms_since(contact)
                );
            }
            None => {}
        }
    }

    fn check_grant(
        &self,
        cx: Context<'_>,
        suspicion: &mut Suspicion,
        vote: &vote_request::PartitionData,
    ) -> Checked {
        let (id, candidate, quorum) = (cx.id, vote.replica_id, cx.node.quorum());
        ensure!(
            [Uuid::ZERO, cx.machine.replica().directory].contains(&vote.voter_directory_id),
            Election,
            "node {id} supported candidate {candidate}, which requested the vote of another directory"
        );
        let has_live_leader = self.role.leader.is_some_and(|leader| {
            leader == id
                || self
                    .role
                    .fetched_at
                    .filter(|_| !self.role.suspects_leader)
                    .is_some_and(|at| !cx.may_have_elapsed(at, cx.duration(FETCH_TIMEOUT)))
        });
        suspect_unless!(
            suspicion,
            cx,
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

    /// Whether this is a chunk of a snapshot, which only the leader of the requested epoch serves.
    fn is_snapshot_of_leader(&self, reply: &Reply) -> bool {
        let partitions = || {
            let request = reply
                .call
                .decode::<FetchSnapshotRequest>()?
                .topics
                .pop()?
                .partitions
                .pop()?;
            let response = reply
                .decode::<FetchSnapshotRequest>()?
                .topics
                .pop()?
                .partitions
                .pop()?;
            Some((request.current_leader_epoch, response.error_code))
        };
        partitions() == Some((self.role.epoch, ErrorCode::NONE))
    }

    /// The sender and position of a replica's fetch of the metadata log in the current epoch.
    fn replica_fetch(&self, call: &Call) -> Option<(Replica, FetchPartition)> {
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
        let sender = Replica {
            id: request.replica_state.replica_id,
            directory: fetch.replica_directory_id,
        };
        (fetch.current_leader_epoch == self.role.epoch).then_some((sender, fetch))
    }
}

/// A node must vote for and follow nodes that were added after the end of its log. Their requests name its directory.
fn rejects_dynamic_sender(reply: &Reply) -> bool {
    let call = &reply.call;
    let of_vote = || {
        Some(
            call.decode::<VoteRequest>()?
                .topics
                .pop()?
                .partitions
                .pop()?
                .voter_directory_id,
        )
    };
    let of_epoch = || {
        Some(
            call.decode::<BeginQuorumEpochRequest>()?
                .topics
                .pop()?
                .partitions
                .pop()?
                .voter_directory_id,
        )
    };
    of_vote()
        .or_else(of_epoch)
        .is_some_and(|directory| directory != Uuid::ZERO)
        && error_codes(call.api, call.version, &reply.frame)
            .is_some_and(|codes| codes.contains(&ErrorCode::INCONSISTENT_VOTER_SET))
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
fn granted_vote(cx: Context<'_>, reply: &Reply) -> Option<(Replica, vote_request::PartitionData)> {
    let is_granted = reply
        .decode::<VoteRequest>()?
        .topics
        .pop()?
        .partitions
        .pop()?
        .vote_granted;
    let mut request = reply.call.decode::<VoteRequest>().filter(|_| is_granted)?;
    let vote = request.topics.pop()?.partitions.pop()?;
    let mut voter = cx.machines.get(machine_of(request.voter_id)?)?.replica();
    // The voter's disk may have been replaced while its response was delayed.
    if vote.voter_directory_id != Uuid::ZERO {
        voter.directory = vote.voter_directory_id;
    }
    Some((voter, vote))
}

/// Whether a voter cannot rule out that it has forgotten a vote. One that has missed the first
/// election has the same disk as one that was formatted again: no `quorum-state`, and after its
/// survey a minimum log end.
fn may_have_forgotten(disk: &Disk) -> bool {
    let file = |name| disk.content(0, &[METADATA_LOG], name);
    let has_minimum = |copy| !String::from_utf8_lossy(copy).contains("\"minLogEnd\":-1");
    disk.was_faulty()
        || file(state_file::FILE_NAME).is_none()
        || file(state_file::COPY_NAME).is_some_and(has_minimum)
}
