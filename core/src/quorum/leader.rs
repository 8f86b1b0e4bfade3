//! The leader of an epoch: the record that opens it, what each voter has synced, and the high watermark that follows from that.
//!
//! Every voter counts by what it has synced, the leader too: else a power cut of all could leave a majority without a record that was
//! committed. A leader that a majority does not ask any more leads no more: it could not know of another.

use std::collections::BTreeMap;

use super::voting::TOPIC;
use super::{
    Asked, Batch, Content, Control, GrantingVoter, MetadataLog, Phase, Quorum, Role, records,
};
use crate::event::{ClusterEvent, Event};
use crate::ids::{NodeId, Offset};
use crate::io::Cx;
use crate::mark::Mark;
use crate::mutant::Mutant;
use crate::time::Instant;
use crate::wire::{
    BeginQuorumEpochRequest, EndQuorumEpochRequest, KRaftVersionRecord, LeaderChangeMessage, Str,
    begin_quorum_epoch_request, end_quorum_epoch_request,
};

/// What a leader knows of its epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Leading {
    /// Its first record is in the log.
    pub(super) opened: bool,
    /// Where: what is committed is known once that is.
    pub(super) first: Offset,
    /// Whose votes it has.
    votes: Vec<NodeId>,
    /// The other voters.
    pub(super) voters: BTreeMap<NodeId, Progress>,
    /// Whoever else copies the log.
    pub(super) observers: BTreeMap<NodeId, Progress>,
    /// When the followers are looked at next.
    pub(super) looks_at: Instant,
}

/// How far a follower has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Progress {
    /// It has synced everything before this.
    pub(super) end: Offset,
    /// When it asked last.
    pub(super) asked_at: Instant,
    /// The same on the wall clock, in ms; 0: never.
    pub(super) asked_at_ms: i64,
    /// When it last had everything, in ms.
    pub(super) caught_up_at_ms: i64,
}

impl Quorum {
    /// Elected, by these votes: the epoch opens once `quorum-state` says so.
    pub(super) fn lead<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L, votes: Vec<NodeId>) {
        let me = self.config.node_id;
        (self.state.leader, self.state.voted) = (me, NodeId::NONE);
        self.blank = false;
        // Whoever never asks is counted from the election on.
        let unheard = Progress {
            asked_at: cx.now.mono,
            ..Default::default()
        };
        let voters = self.others().into_iter().map(|id| (id, unheard));
        self.become_role(Role::Leader(Leading {
            opened: false,
            first: Offset(i64::MAX),
            votes,
            voters: voters.collect(),
            observers: BTreeMap::new(),
            looks_at: cx.now.mono,
        }));
        self.save(cx, store);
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
        leading.first = self.next;
        let voter = |id: NodeId| GrantingVoter {
            voter_id: id.0,
            ..Default::default()
        };
        let mut all: Vec<NodeId> = leading.voters.keys().copied().chain([me]).collect();
        all.sort_unstable();
        let votes = match leading.votes.as_slice() {
            [] => vec![me],
            votes => votes.to_vec(),
        };
        let change = LeaderChangeMessage {
            leader_id: me.0,
            voters: all.into_iter().map(voter).collect(),
            granting_voters: votes.into_iter().map(voter).collect(),
            ..Default::default()
        };
        let mut controls = vec![Control::LeaderChange(change)];
        if self.kraft_version > 0 {
            let voters = self.present_voters();
            if !self.voters_in_log || self.voters.as_ref() != Some(&voters) {
                controls.push(Control::KRaftVersion(KRaftVersionRecord {
                    kraft_version: self.kraft_version,
                    ..Default::default()
                }));
                controls.push(Control::Voters(voters.clone()));
                self.voters = Some(voters);
                self.voters_in_log = true;
            }
        }
        let bytes = records::encode_control(&controls, cx.now.wall.0);
        self.append_batch(cx, store, &bytes, Content::Control(controls));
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
            self.look_at_followers(cx);
        }
    }

    /// Tells those who have not asked lately that this node leads, and resigns if they are a majority.
    pub(super) fn look_at_followers(&mut self, cx: &mut Cx) {
        let patience = self.config.fetch_timeout;
        let (epoch, needed) = (self.state.epoch, self.majority());
        let Role::Leader(leading) = &mut self.role else {
            return;
        };
        leading.looks_at = cx.now.mono + patience / 4;
        let silent_for = |progress: &Progress| cx.now.mono.since(progress.asked_at);
        let heard = leading.voters.values();
        // Kafka's one and a half fetch timeouts (KIP-835): the followers give up their leader after one.
        let heard = heard
            .filter(|voter| silent_for(voter) < patience * 3 / 2)
            .count();
        if heard + 1 < needed && !cx.mutants.has(Mutant::LeadWithoutMajority) {
            cx.out.mark(Mark::ControllerResigned);
            super::note(cx, "This node resigned as the active controller: a majority of voters has not fetched from it in time. Check the other controllers and the network.".to_owned());
            return self.unattached(cx);
        }
        let silent = leading.voters.iter();
        let silent =
            silent.filter(|(_, own)| own.asked_at_ms == 0 || silent_for(own) > patience / 2);
        let silent: Vec<NodeId> = silent.map(|(id, _)| *id).collect();
        for voter in silent {
            let partition = begin_quorum_epoch_request::PartitionData {
                leader_id: self.config.node_id.0,
                leader_epoch: epoch.0,
                ..Default::default()
            };
            let (name, host, port) = self.config.endpoint.clone();
            let request = BeginQuorumEpochRequest {
                cluster_id: self.cluster_id.clone(),
                voter_id: voter.0,
                topics: vec![begin_quorum_epoch_request::TopicData {
                    topic_name: Str::from_static(TOPIC),
                    partitions: vec![partition],
                    ..Default::default()
                }],
                leader_endpoints: vec![begin_quorum_epoch_request::LeaderEndpoint {
                    name: Str::from(name),
                    host: Str::from(host),
                    port,
                    ..Default::default()
                }],
                ..Default::default()
            };
            self.tell(cx, voter, request, Asked::BeginEpoch { epoch });
        }
    }

    /// The high watermark follows what a majority has synced. Nothing of an earlier epoch is committed before the first record of this one is
    /// (Raft, figure 8): only batches of this epoch are in flight.
    pub(super) fn advance<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L) {
        let needed = self.majority();
        if let Role::Leader(leading) = &self.role {
            let others = leading.voters.values().map(|voter| voter.end);
            let rule = Mutant::CountOwnUnsynced;
            let own = cx.mutants.instead(rule, self.synced, || self.next);
            let mut ends: Vec<Offset> = others.chain([own]).collect();
            ends.sort_unstable_by(|a, b| b.cmp(a));
            let common = ends.get(needed - 1).copied().unwrap_or(Offset(0));
            let committed = self
                .in_flight
                .iter()
                .take_while(|batch| batch.last < common);
            if let Some(Batch { last, .. }) = committed.last() {
                self.high_watermark = self.high_watermark.max(last.next());
            } else if common > self.high_watermark && cx.mutants.has(Mutant::CommitEarlierEpoch) {
                self.high_watermark = common;
            }
        }
        if let Some(log) = self.log {
            store.note_high_watermark(log, self.high_watermark);
        }
        self.hand_on(cx, store);
    }

    /// The node stops: another voter should lead, the one first that has most.
    pub fn stop(&mut self, cx: &mut Cx) {
        if self.phase != Phase::Voting || self.is_alone() {
            return;
        }
        self.resign(cx);
        self.phase = Phase::Stopped;
    }

    /// Ends the epoch if this node leads it, and names the voters with the longest logs as its successors.
    pub fn resign(&mut self, cx: &mut Cx) {
        let Role::Leader(leading) = &self.role else {
            return;
        };
        let mut heirs: Vec<(Offset, NodeId)> = leading
            .voters
            .iter()
            .map(|(id, progress)| (progress.end, *id))
            .collect();
        heirs.sort_unstable_by(|a, b| b.cmp(a));
        let request = self.end_epoch_request(heirs.into_iter().map(|(_, id)| id.0).collect());
        let sent = Asked::EndEpoch {
            epoch: self.state.epoch,
            is_retry: false,
        };
        for voter in self.others() {
            self.tell(cx, voter, request.clone(), sent);
        }
        self.unattached(cx);
    }

    /// The request that ends the current epoch and names the preferred successors.
    pub(super) fn end_epoch_request(&self, heirs: Vec<i32>) -> EndQuorumEpochRequest {
        let candidate = |id: &i32| end_quorum_epoch_request::ReplicaInfo {
            candidate_id: *id,
            ..Default::default()
        };
        EndQuorumEpochRequest {
            cluster_id: self.cluster_id.clone(),
            topics: vec![end_quorum_epoch_request::TopicData {
                topic_name: Str::from_static(TOPIC),
                partitions: vec![end_quorum_epoch_request::PartitionData {
                    leader_id: self.config.node_id.0,
                    leader_epoch: self.state.epoch.0,
                    preferred_candidates: heirs.iter().map(candidate).collect(),
                    preferred_successors: heirs,
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        }
    }
}
