//! The leader of an epoch: its leader change record, the voters' progress, and the high watermark.
//!
//! Each voter, including the leader, counts with its synced offset. Otherwise a power loss of all nodes could leave a majority without a
//! committed record. A leader resigns when a majority stops fetching, because it would not learn of a successor.

use trialog_base::event::{ClusterEvent, Event};
use trialog_base::invariant;
use trialog_base::io::Cx;
use trialog_base::time::Instant;
use trialog_base::trigger::Trigger;
use trialog_wire::ids::{NodeId, Offset};
use trialog_wire::leader_change_message::Voter as GrantingVoter;
use trialog_wire::{
    BeginQuorumEpochRequest, EndQuorumEpochRequest, LeaderChangeMessage, Str,
    begin_quorum_epoch_request, end_quorum_epoch_request,
};

use super::changes::version_and_voters;
use super::progress::Replicas;
use super::restart_wait::RestartWait;
use super::voters::listeners_of;
use super::voting::TOPIC;
use super::{Batch, Control, MetadataLog, Phase, Quorum, ReplicaKey, Role, SentRequest, VoterSet};
use crate::instrumentation::{Mark, Mutant};

/// A leader's state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Leading {
    /// The epoch's first record is appended.
    pub(super) opened: bool,
    /// The offset of that record. The high watermark is reliable once the record is committed.
    pub(super) first: Offset,
    /// The voters that elected this leader.
    votes: Vec<NodeId>,
    pub(super) replicas: Replicas,
    /// The static voters that have sent UpdateRaftVoter to this leader.
    pub(super) reported: VoterSet,
    /// The time of the next [`Quorum::check_quorum`].
    pub(super) check_at: Instant,
}

impl Quorum {
    /// Becomes the leader with these votes. The epoch opens once `quorum-state` is synced.
    pub(super) fn lead<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L, votes: Vec<NodeId>) {
        let me = self.config.node_id;
        invariant!(
            cx.mutants,
            votes.len() >= self.voters().majority(),
            "leading epoch {} with the votes {votes:?} of {} voters",
            self.state.epoch,
            self.voters().len()
        );
        invariant!(
            cx.mutants,
            !self.truncating,
            "leading epoch {} while the metadata log is being truncated",
            self.state.epoch
        );
        self.state.leader = me;
        self.state.set_vote(None);
        self.lacks_state = false;
        self.lost_state.reports.clear();
        self.restart_wait = RestartWait::Over;
        self.become_role(Role::Leader(Leading {
            opened: false,
            first: Offset(i64::MAX),
            votes,
            replicas: Replicas::default(),
            reported: VoterSet::default(),
            check_at: cx.now.mono,
        }));
        self.track_voters(cx);
        self.save(cx, store);
    }

    /// Starts to track the progress of any new voters.
    pub(super) fn track_voters(&mut self, cx: &Cx) {
        let voters = self.other_voters();
        if let Role::Leader(leading) = &mut self.role {
            leading.replicas.track(cx.now.mono, &voters);
        }
    }

    /// Does this node lead an epoch whose first record is committed?
    pub(super) fn has_committed_epoch(&self) -> bool {
        matches!(&self.role, Role::Leader(leading) if leading.first < self.high_watermark)
    }

    fn is_removed(&self) -> bool {
        !self.is_voter() && self.voters_offset() < Some(self.high_watermark)
    }

    /// Writes the first record of the epoch.
    pub(super) fn open_epoch<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L) {
        let me = self.config.node_id;
        let Role::Leader(leading) = &mut self.role else {
            return;
        };
        if std::mem::replace(&mut leading.opened, true) {
            return;
        }
        invariant!(
            cx.mutants,
            self.saving.is_empty() && !self.unsaved,
            "opening epoch {} before quorum-state is synced",
            self.state.epoch
        );
        invariant!(
            cx.mutants,
            self.in_flight.is_empty(),
            "opening epoch {} with {} uncommitted batches of an earlier one",
            self.state.epoch,
            self.in_flight.len()
        );
        leading.first = self.next;
        let voter = |id: NodeId| GrantingVoter {
            voter_id: id.0,
            ..Default::default()
        };
        let votes = leading.votes.clone();
        let change = LeaderChangeMessage {
            leader_id: me.0,
            voters: self.voters().ids().into_iter().map(voter).collect(),
            granting_voters: votes.into_iter().map(voter).collect(),
            ..Default::default()
        };
        let mut controls = vec![Control::LeaderChange(change)];
        if self.kraft_version() > 0 && self.is_voter() {
            let voters = self.voters().with(self.local_voter());
            if self.voters_offset().is_none() || voters != *self.voters() {
                controls.extend(version_and_voters(self.kraft_version(), &voters));
            }
        }
        self.append_controls(cx, store, controls);
        if !self.is_alone() && cx.mutants.has(Mutant::DecideBeforeReplay) {
            let epoch = self.state.epoch;
            self.events.push_back(super::QuorumEvent::Leads { epoch });
        }
        if !self.is_alone() {
            cx.out.mark(Mark::ControllerElected);
            let epoch = self.state.epoch;
            let leader = self.config.node_id;
            cx.out
                .event(Event::Cluster(ClusterEvent::ControllerElected {
                    leader,
                    epoch,
                }));
            self.check_quorum(cx);
        }
    }

    /// Resigns if a majority has not fetched recently. Otherwise sends BeginQuorumEpoch to the silent voters.
    pub(super) fn check_quorum(&mut self, cx: &mut Cx) {
        if self.is_removed() {
            return self.resign(cx);
        }
        let timeout = self.config.fetch_timeout;
        let (epoch, needed) = (self.state.epoch, self.voters().majority());
        let (mut others, local_vote) = (self.other_voters(), usize::from(self.is_voter()));
        let Role::Leader(leading) = &mut self.role else {
            return;
        };
        leading.check_at = cx.now.mono + timeout / 4;
        let replicas = &leading.replicas;
        let silent_for = |voter: &ReplicaKey| cx.now.mono.since(replicas.get(*voter).active_at);
        // 1.5 fetch timeouts, as in Kafka (KIP-835). Followers abandon their leader after one.
        let active = others
            .iter()
            .filter(|voter| silent_for(voter) < timeout * 3 / 2);
        if active.count() + local_vote < needed && !cx.mutants.has(Mutant::LeadWithoutMajority) {
            cx.out.mark(Mark::ControllerResigned);
            super::note(cx, "This node resigned as the active controller: a majority of voters has not fetched from it in time. Check the other controllers and the network.".to_owned());
            return self.unattached(cx);
        }
        others.retain(|voter| {
            replicas.get(*voter).fetched.is_none() || silent_for(voter) > timeout / 2
        });
        for voter in others {
            let partition = begin_quorum_epoch_request::PartitionData {
                leader_id: self.config.node_id.0,
                leader_epoch: epoch.0,
                voter_directory_id: voter.directory,
                ..Default::default()
            };
            let request = BeginQuorumEpochRequest {
                cluster_id: self.cluster_id.clone(),
                voter_id: voter.id.0,
                topics: vec![begin_quorum_epoch_request::TopicData {
                    topic_name: Str::from_static(TOPIC),
                    partitions: vec![partition],
                    ..Default::default()
                }],
                leader_endpoints: listeners_of!(
                    self.local_endpoints(),
                    begin_quorum_epoch_request::LeaderEndpoint
                ),
                ..Default::default()
            };
            self.send_when_saved(cx, voter.id, request, SentRequest::BeginEpoch { epoch });
        }
    }

    /// Advances the high watermark to the offset that a majority has synced. Records of an earlier epoch commit only with the first record of
    /// this one (Raft, figure 8), because `in_flight` has only batches of this epoch.
    pub(super) fn advance<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L) {
        if let Role::Leader(leading) = &self.role {
            let common = self.majority_end(cx, &leading.replicas);
            let committed = self
                .in_flight
                .iter()
                .take_while(|batch| batch.last < common);
            if let Some(Batch { last, epoch, .. }) = committed.last() {
                invariant!(
                    cx.mutants,
                    *epoch == self.state.epoch,
                    "committing offset {last} of epoch {epoch} in epoch {}",
                    self.state.epoch
                );
                invariant!(
                    cx.mutants,
                    *last < self.next,
                    "committing offset {last}, but the metadata log ends at {}",
                    self.next
                );
                invariant!(
                    cx.mutants,
                    self.voters_with(*last, &leading.replicas) >= self.voters().majority(),
                    "committing offset {last}, which only {} of {} voters have synced",
                    self.voters_with(*last, &leading.replicas),
                    self.voters().len()
                );
                self.high_watermark = self.high_watermark.max(last.next());
            } else if common > self.high_watermark && cx.mutants.has(Mutant::CommitEarlierEpoch) {
                self.high_watermark = common;
            }
        }
        if self.is_removed()
            && let Role::Leader(leading) = &mut self.role
        {
            // It resigns in the next step, after the followers have received the high watermark.
            leading.check_at = cx.now.mono;
        }
        if let Some(log) = self.log {
            store.note_high_watermark(log, self.high_watermark);
        }
        self.apply_committed(cx, store);
    }

    /// The offset below which a majority of the voters has synced the log. A leader that is not a voter does not count.
    fn majority_end(&self, cx: &mut Cx, replicas: &Replicas) -> Offset {
        let (me, rule) = (self.replica_key(), Mutant::CountVotersFromCommit);
        let voters = cx
            .mutants
            .instead(rule, self.voters(), || self.committed_voters());
        let local_end = cx
            .mutants
            .instead(Mutant::CountOwnUnsynced, self.synced, || self.next);
        let ends = voters.keys().map(|voter| match voter.matches(me) {
            true => local_end,
            false => replicas.get(voter).end,
        });
        let mut ends: Vec<Offset> = ends.collect();
        if !voters.contains(me) && cx.mutants.has(Mutant::CountRemovedLeader) {
            ends.push(local_end);
        }
        ends.sort_unstable_by(|a, b| b.cmp(a));
        ends.get(voters.majority() - 1)
            .copied()
            .unwrap_or(Offset(0))
    }

    /// The number of voters that have synced the record at `offset`.
    fn voters_with(&self, offset: Offset, replicas: &Replicas) -> usize {
        let me = self.replica_key();
        let ends = self.voters().keys().map(|voter| match voter.matches(me) {
            true => self.synced,
            false => replicas.get(voter).end,
        });
        ends.filter(|end| *end > offset).count()
    }

    /// Stops this node's part in the quorum. A leader resigns first, unless it is the only voter.
    pub fn stop(&mut self, cx: &mut Cx) {
        cx.wake(Trigger::Quorum);
        if self.phase != Phase::Voting || (self.is_alone() && matches!(self.role, Role::Leader(_)))
        {
            return;
        }
        self.resign(cx);
        self.phase = Phase::Stopped;
    }

    /// Ends the epoch if this node leads it, and names the voters with the longest logs as its successors.
    pub fn resign(&mut self, cx: &mut Cx) {
        cx.wake(Trigger::Quorum);
        let Role::Leader(leading) = &self.role else {
            return;
        };
        let mut successors = self.other_voters();
        successors.sort_unstable_by_key(|voter| {
            std::cmp::Reverse((leading.replicas.get(*voter).end, voter.id))
        });
        let request = self.end_epoch_request(&successors);
        let sent = SentRequest::EndEpoch {
            epoch: self.state.epoch,
            is_retry: false,
        };
        for voter in self.other_voters() {
            self.send_when_saved(cx, voter.id, request.clone(), sent);
        }
        self.unattached(cx);
    }

    /// The request that ends the current epoch and names the preferred successors.
    pub(super) fn end_epoch_request(&self, successors: &[ReplicaKey]) -> EndQuorumEpochRequest {
        let candidate = |voter: &ReplicaKey| end_quorum_epoch_request::ReplicaInfo {
            candidate_id: voter.id.0,
            candidate_directory_id: voter.directory,
            ..Default::default()
        };
        EndQuorumEpochRequest {
            cluster_id: self.cluster_id.clone(),
            topics: vec![end_quorum_epoch_request::TopicData {
                topic_name: Str::from_static(TOPIC),
                partitions: vec![end_quorum_epoch_request::PartitionData {
                    leader_id: self.config.node_id.0,
                    leader_epoch: self.state.epoch.0,
                    preferred_candidates: successors.iter().map(candidate).collect(),
                    preferred_successors: successors.iter().map(|voter| voter.id.0).collect(),
                    ..Default::default()
                }],
                ..Default::default()
            }],
            leader_endpoints: listeners_of!(
                self.local_endpoints(),
                end_quorum_epoch_request::LeaderEndpoint
            ),
            ..Default::default()
        }
    }
}
