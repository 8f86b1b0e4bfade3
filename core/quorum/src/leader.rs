//! The leader of an epoch: its leader change record, the voters' progress, and the high watermark.
//!
//! Each voter, including the leader, counts with its synced offset. Otherwise a power loss of all nodes could leave a majority without a
//! committed record. A leader resigns when a majority stops fetching, because it would not learn of a successor.

use trialog_base::decision::Subject;
use trialog_base::event::{ClusterEvent, Event};
use trialog_base::io::Cx;
use trialog_base::time::Instant;
use trialog_base::trigger::Trigger;
use trialog_base::{decision, invariant, mutate};
use trialog_wire::ids::{LeaderEpoch, NodeId, Offset};
use trialog_wire::leader_change_message::Voter as GrantingVoter;
use trialog_wire::{
    BeginQuorumEpochRequest, EndQuorumEpochRequest, LeaderChangeMessage, Str,
    begin_quorum_epoch_request, end_quorum_epoch_request,
};

use super::changes::version_and_voters;
use super::local_log::LocalLog;
use super::membership::Membership;
use super::progress::Replicas;
use super::voters::listeners_of;
use super::{
    Batch, Control, MetadataLog, Phase, Quorum, QuorumConfig, ReplicaKey, Role, SentRequest, TOPIC,
    VoterSet,
};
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

impl Leading {
    /// The offset below which a majority of the voters has synced the log. A leader that is not a voter does not count.
    fn majority_end(&self, cx: &mut Cx, membership: &Membership, log: &LocalLog) -> Offset {
        let me = membership.replica_key();
        let voters = membership.voters();
        mutate!(cx.mutants, Mutant::CountVotersFromCommit
            => let voters = membership.voters_at(log.high_watermark()));
        let local_end = log.synced();
        mutate!(cx.mutants, Mutant::CountOwnUnsynced => let local_end = log.end());
        let ends = voters.keys().map(|voter| match voter.matches(me) {
            true => local_end,
            false => self.replicas.get(voter).end,
        });
        let mut ends: Vec<Offset> = ends.collect();
        mutate!(cx.mutants, Mutant::CountRemovedLeader if !voters.contains(me)
            => ends.push(local_end));
        ends.sort_unstable_by(|a, b| b.cmp(a));
        ends.get(voters.majority() - 1)
            .copied()
            .unwrap_or(Offset(0))
    }

    /// The number of voters that have synced the record at `offset`.
    fn voters_with(&self, offset: Offset, membership: &Membership, log: &LocalLog) -> usize {
        let me = membership.replica_key();
        let ends = membership
            .voters()
            .keys()
            .map(|voter| match voter.matches(me) {
                true => log.synced(),
                false => self.replicas.get(voter).end,
            });
        ends.filter(|end| *end > offset).count()
    }
}

impl Quorum {
    /// Becomes the leader with these votes. The epoch opens once `quorum-state` is synced.
    pub(super) fn lead<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L, votes: Vec<NodeId>) {
        let me = self.config.node_id;
        invariant!(
            cx.mutants,
            votes.len() >= self.voters().majority(),
            "leading epoch {} with the votes {votes:?} of {} voters",
            self.state.epoch(),
            self.voters().len()
        );
        invariant!(
            cx.mutants,
            !self.log.is_truncating(),
            "leading epoch {} while the metadata log is being truncated",
            self.state.epoch()
        );
        self.state.lead(me);
        self.reports
            .on_leader(cx.now.mono, &self.membership, self.state.epoch());
        self.withdraw_vote_requests();
        self.reports.end_restart_wait();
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
        let voters = self.membership.other_voters();
        if let Role::Leader(leading) = &mut self.role {
            leading.replicas.track(cx.now.mono, &voters);
        }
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
            self.state.is_synced(),
            "opening epoch {} before quorum-state is synced",
            self.state.epoch()
        );
        invariant!(
            cx.mutants,
            self.applier.in_flight().is_empty(),
            "opening epoch {} with {} uncommitted batches of an earlier one",
            self.state.epoch(),
            self.applier.in_flight().len()
        );
        leading.first = self.log.end();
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
            let voters = self
                .voters()
                .with(self.membership.local_voter(&self.config));
            if self.voters_offset().is_none() || voters != *self.voters() {
                controls.extend(version_and_voters(self.kraft_version(), &voters));
            }
        }
        self.append_controls(cx, store, controls);
        mutate!(cx.mutants, Mutant::DecideBeforeReplay if !self.is_alone() => {
            let epoch = self.state.epoch();
            self.applier.emit(super::QuorumEvent::Leads { epoch });
        });
        if !self.is_alone() {
            cx.out.mark(Mark::ControllerElected);
            let epoch = self.state.epoch();
            let leader = self.config.node_id;
            cx.out
                .event(Event::Cluster(ClusterEvent::ControllerElected {
                    leader,
                    epoch,
                }));
            self.check_quorum(cx);
        }
    }

    /// Timers run after the queued requests. So a leader that was paused checks first, or a request
    /// could keep it in office for longer than `epoch_check` assumes.
    pub(super) fn check_quorum_after_pause(&mut self, cx: &mut Cx) {
        if let Role::Leader(leading) = &self.role
            && !self.membership.is_alone()
            && leading.check_at + self.config.fetch_timeout / 4 < cx.now.mono
        {
            self.check_quorum(cx);
        }
    }

    /// Resigns if a majority has not fetched recently. Otherwise sends BeginQuorumEpoch to the silent voters.
    pub(super) fn check_quorum(&mut self, cx: &mut Cx) {
        if self.membership.is_removed(self.log.high_watermark()) {
            return self.resign(cx);
        }
        let timeout = self.config.fetch_timeout;
        let (epoch, needed) = (self.state.epoch(), self.voters().majority());
        let (mut others, local_vote) =
            (self.membership.other_voters(), usize::from(self.is_voter()));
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
        let has_majority = active.count() + local_vote >= needed;
        mutate!(cx.mutants, Mutant::LeadWithoutMajority => let has_majority = true);
        if !has_majority {
            cx.out.mark(Mark::ControllerResigned);
            decision!(
                cx.out,
                Subject::Quorum,
                "resigns",
                "no majority fetches from it",
                voters = Vec::from_iter(others.iter().map(|voter| voter.id)),
                silent_ms = Vec::from_iter(others.iter().map(silent_for)),
                fetch_timeout_ms = timeout
            );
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
                cluster_id: self.membership.cluster_id(),
                voter_id: voter.id.0,
                topics: vec![begin_quorum_epoch_request::TopicData {
                    topic_name: Str::from_static(TOPIC),
                    partitions: vec![partition],
                    ..Default::default()
                }],
                leader_endpoints: listeners_of!(
                    self.membership.local_endpoints(&self.config),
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
            let common = leading.majority_end(cx, &self.membership, &self.log);
            let previous = self.log.high_watermark();
            let committed = self
                .applier
                .in_flight()
                .iter()
                .take_while(|batch| batch.last < common);
            let last_committed = committed.last();
            if let Some(Batch { last, epoch, .. }) = last_committed {
                invariant!(
                    cx.mutants,
                    *epoch == self.state.epoch(),
                    "committing offset {last} of epoch {epoch} in epoch {}",
                    self.state.epoch()
                );
                invariant!(
                    cx.mutants,
                    *last < self.log.end(),
                    "committing offset {last}, but the metadata log ends at {}",
                    self.log.end()
                );
                invariant!(
                    cx.mutants,
                    leading.voters_with(*last, &self.membership, &self.log)
                        >= self.voters().majority(),
                    "committing offset {last}, which only {} of {} voters have synced",
                    leading.voters_with(*last, &self.membership, &self.log),
                    self.voters().len()
                );
                self.log.commit(last.next());
            }
            mutate!(cx.mutants, Mutant::CommitEarlierEpoch
                if last_committed.is_none() && common > self.log.high_watermark()
                => self.log.commit(common));
            if self.log.high_watermark() > previous {
                self.report_commit(cx, leading, previous);
            }
        }
        if self.membership.is_removed(self.log.high_watermark())
            && let Role::Leader(leading) = &mut self.role
        {
            // It resigns in the next step, after the followers have received the high watermark.
            leading.check_at = cx.now.mono;
        }
        if let Some(log) = self.log.id() {
            store.note_high_watermark(log, self.log.high_watermark());
        }
        self.apply_committed(cx, store);
    }

    fn report_commit(&self, cx: &mut Cx, leading: &Leading, previous: Offset) {
        let end_of = |voter: ReplicaKey| {
            if voter.matches(self.membership.replica_key()) {
                self.log.synced()
            } else {
                leading.replicas.get(voter).end
            }
        };
        decision!(
            cx.out,
            Subject::records(TOPIC, 0, previous..self.log.high_watermark()),
            "commits records",
            "a majority has synced them",
            voters = Vec::from_iter(self.voters().keys().map(|voter| voter.id)),
            synced_ends = Vec::from_iter(self.voters().keys().map(end_of)),
            leader_epoch = self.state.epoch(),
            epoch_start = leading.first
        );
    }

    /// Stops this node's part in the quorum. A leader resigns first, unless it is the only voter.
    pub fn stop(&mut self, cx: &mut Cx) {
        cx.wake(Trigger::Quorum);
        if self.phase == Phase::Founding {
            self.phase = Phase::Stopped;
        }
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
        let mut successors = self.membership.other_voters();
        successors.sort_unstable_by_key(|voter| {
            std::cmp::Reverse((leading.replicas.get(*voter).end, voter.id))
        });
        let request = end_epoch_request(
            &self.config,
            &self.membership,
            self.state.epoch(),
            &successors,
        );
        let sent = SentRequest::EndEpoch {
            epoch: self.state.epoch(),
            is_retry: false,
        };
        for voter in self.membership.other_voters() {
            self.send_when_saved(cx, voter.id, request.clone(), sent);
        }
        self.unattached(cx);
    }
}

/// The request that ends `epoch` and names the preferred successors.
pub(super) fn end_epoch_request(
    config: &QuorumConfig,
    membership: &Membership,
    epoch: LeaderEpoch,
    successors: &[ReplicaKey],
) -> EndQuorumEpochRequest {
    let candidate = |voter: &ReplicaKey| end_quorum_epoch_request::ReplicaInfo {
        candidate_id: voter.id.0,
        candidate_directory_id: voter.directory,
        ..Default::default()
    };
    EndQuorumEpochRequest {
        cluster_id: membership.cluster_id(),
        topics: vec![end_quorum_epoch_request::TopicData {
            topic_name: Str::from_static(TOPIC),
            partitions: vec![end_quorum_epoch_request::PartitionData {
                leader_id: config.node_id.0,
                leader_epoch: epoch.0,
                preferred_candidates: successors.iter().map(candidate).collect(),
                preferred_successors: successors.iter().map(|voter| voter.id.0).collect(),
                ..Default::default()
            }],
            ..Default::default()
        }],
        leader_endpoints: listeners_of!(
            membership.local_endpoints(config),
            end_quorum_epoch_request::LeaderEndpoint
        ),
        ..Default::default()
    }
}
