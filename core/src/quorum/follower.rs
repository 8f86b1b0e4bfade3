//! A follower copies the leader's log: it fetches, appends, syncs, and only then asks for more, so that what it asks from is what it has
//! synced. KIP-595.
//!
//! Where its log has something that the leader's has not, that goes first: the leader tells up to where both are the same. Nothing that was
//! committed can go so.

use std::time::Duration;

use super::joining::Joining;
use super::membership::address_in;
use super::voting::TOPIC;
use super::{Asked, MetadataLog, Phase, Quorum, Role, SnapshotId, records};
use crate::event::{ClusterEvent, Event};
use crate::ids::{LeaderEpoch, NodeId, Offset, Uuid};
use crate::io::Cx;
use crate::log::{Append, AppendError, Origin};
use crate::mark::Mark;
use crate::mutant::Mutant;
use crate::peer::{Failure, Reply};
use crate::time::Instant;
use crate::wire::fetch_request::{FetchPartition, FetchTopic, ReplicaState};
use crate::wire::fetch_response::PartitionData;
use crate::wire::{
    ApiVersionsRequest, BeginQuorumEpochRequest, ErrorCode, FetchRequest, FetchResponse,
    FetchSnapshotRequest, Parts, Str, VoteRequest, batch,
};
use crate::work::ValidBatch;

/// So long the leader may wait for something new before it answers, in ms. As with Kafka.
const WAIT_MS: i32 = 500;
/// At most so many bytes are fetched at a time. As with Kafka.
const FETCH_BYTES: i32 = 8 << 20;
/// After an answer that brought nothing to go on with.
pub(super) const PAUSE: Duration = Duration::from_millis(50);

/// What a follower knows of its leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Following {
    pub(super) leader: NodeId,
    /// When it last answered as the leader, or was found.
    pub(super) heard_at: Instant,
    /// It has answered since it was found: until then this node knows no more of it than whoever asks for votes.
    pub(super) answers: bool,
    pub(super) fetching: Fetching,
    /// This node has everything that was committed when the leader last answered.
    pub(super) complete: bool,
    pub(super) joining: Joining,
    /// Until then an observer trusts that the leader has its history. After a failure or a pause, another process may respond.
    pub(super) verified_until: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fetching {
    /// Once this time has come, and everything is synced.
    Due(Instant),
    Asked,
    /// The leader's batch at the offset of the witness is requested.
    Verifying,
    /// The log is being cut.
    Truncating,
    /// A snapshot comes in the place of the log.
    Copying,
}

/// Why fetched records were not appended.
enum CopyError {
    /// The log is closing. This is normal during a shutdown, so it is not logged.
    Stopping,
    /// Any other reason, for the operator.
    Rejected(String),
}

impl Quorum {
    /// Somebody else leads.
    pub(super) fn follow<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        epoch: LeaderEpoch,
        leader: NodeId,
    ) {
        if epoch > self.state.epoch {
            self.state.set_vote(None);
        }
        let returns = matches!(self.role, Role::Candidate(_)) && self.state.leader == leader;
        if self.leader() != Some(leader) && !returns {
            cx.out
                .event(Event::Cluster(ClusterEvent::ControllerElected {
                    leader,
                    epoch,
                }));
        }
        (self.state.epoch, self.state.leader) = (epoch, leader);
        self.become_role(Role::Follower(Following {
            leader,
            heard_at: cx.now.mono,
            answers: false,
            fetching: Fetching::Due(cx.now.mono),
            complete: false,
            joining: Joining::default(),
            verified_until: Instant(0),
        }));
        cx.out.mark(Mark::ControllerFollowed);
        self.save(cx, store);
        self.fetch_if_due(cx, store);
    }

    pub(super) fn follower_due(&self, following: &Following) -> Instant {
        let silent = following.heard_at + self.config.fetch_timeout;
        let silent = silent.max(self.search.next_at);
        match following.fetching {
            Fetching::Due(at) if self.synced >= self.next && !self.is_saving() => silent.min(at),
            _ => silent,
        }
    }

    pub(super) fn follower_wakes<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L) {
        let Role::Follower(following) = &self.role else {
            return;
        };
        if cx.now.mono.since(following.heard_at) >= self.config.fetch_timeout {
            if self.may_stand() {
                cx.out.mark(Mark::LeaderLost);
                let pre_vote = !cx.mutants.has(Mutant::SkipPreVote);
                return self.stand(cx, store, pre_vote);
            }
            self.seek_leader(cx, store);
        }
        self.fetch_if_due(cx, store);
    }

    /// Fetches what comes next, if it is time and everything before is synced.
    pub(super) fn fetch_if_due<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L) {
        let synced = self.synced >= self.next || cx.mutants.has(Mutant::FetchBeforeSync);
        let takes_part = self.phase == Phase::Voting && !self.is_storing_copy();
        let ready = takes_part && synced && !self.is_saving();
        let Role::Follower(following) = &self.role else {
            return;
        };
        let is_due = matches!(following.fetching, Fetching::Due(at) if at <= cx.now.mono);
        if !ready || !is_due {
            return;
        }
        if self.blank && following.complete {
            // From now on it can vote: no committed record is missing.
            self.blank = false;
            return self.save(cx, store);
        }
        let (leader, epoch, from) = (following.leader, self.state.epoch, self.next);
        if self.request_witness(cx, store) {
            return;
        }
        self.reconcile_membership(cx);
        let request = self.fetch_request(store, WAIT_MS, FETCH_BYTES);
        let wait = Duration::from_millis(u64::from(WAIT_MS.unsigned_abs()));
        let patience = self.config.request_timeout + wait;
        if let Role::Follower(following) = &mut self.role {
            following.fetching = Fetching::Asked;
            following.verified_until = cx.now.mono + patience;
        }
        let waiter = Asked::Fetch { epoch, from };
        self.send(cx, leader, request.into(), patience, waiter);
    }

    /// A Fetch from the end of this node's log.
    pub(super) fn fetch_request<L: MetadataLog>(
        &self,
        store: &L,
        max_wait_ms: i32,
        max_bytes: i32,
    ) -> FetchRequest {
        let partition = FetchPartition {
            current_leader_epoch: self.state.epoch.0,
            fetch_offset: self.next.0,
            last_fetched_epoch: self.last_written_epoch(store).0,
            log_start_offset: 0,
            partition_max_bytes: max_bytes,
            replica_directory_id: self.directory_id,
            high_watermark: self.high_watermark.0,
            ..Default::default()
        };
        FetchRequest {
            cluster_id: store.cluster_id(),
            replica_state: ReplicaState {
                replica_id: self.config.node_id.0,
                ..Default::default()
            },
            max_wait_ms,
            max_bytes,
            session_epoch: -1,
            topics: vec![FetchTopic {
                topic: Str::from_static(TOPIC),
                topic_id: Uuid::METADATA_TOPIC,
                partitions: vec![partition],
                ..Default::default()
            }],
            ..Default::default()
        }
    }

    /// Takes what other voters answered.
    pub(super) fn take_replies<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L) {
        while let Some(reply) = self.peers.next_reply() {
            self.on_reply(cx, store, &reply);
        }
    }

    pub(super) fn on_reply<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        reply: &Reply<Asked>,
    ) {
        let from = reply.from;
        let answer = reply.outcome.as_ref().ok();
        self.contacts.on_reply(from, answer.is_some());
        match reply.waiter {
            Asked::Vote { epoch, pre } => {
                if let Some(answer) = answer.and_then(|answer| answer.read::<VoteRequest>()) {
                    self.report_cluster_id(cx, store, from, answer.error_code);
                    self.voted(cx, store, from, (epoch, pre), &answer);
                } else if pre && reply.outcome == Err(Failure::Refused) && self.peers.knows(from) {
                    // A voter without pre-vote (Kafka 3.9) responds only to a real election (KIP-996).
                    self.count_vote(cx, store, from, (epoch, pre), true);
                }
            }
            Asked::BeginEpoch { epoch: _ } => {
                let answer = answer.and_then(|answer| answer.read::<BeginQuorumEpochRequest>());
                let Some(answer) = answer else {
                    return;
                };
                self.report_cluster_id(cx, store, from, answer.error_code);
                if let Some(told) = answer
                    .topics
                    .first()
                    .and_then(|topic| topic.partitions.first())
                {
                    let (epoch, leader) = (LeaderEpoch(told.leader_epoch), NodeId(told.leader_id));
                    self.hears(cx, store, epoch, leader, address_in!(answer, leader));
                }
            }
            Asked::Versions => {
                let response = answer.and_then(|answer| answer.read::<ApiVersionsRequest>());
                self.on_versions(cx, store, response);
            }
            Asked::Membership { epoch, api } => self.on_membership_reply(cx, epoch, api, reply),
            Asked::Fetch { epoch, .. } | Asked::Witness { epoch } => {
                let answer = answer.and_then(|answer| answer.read::<FetchRequest>());
                if let Some(answer) = &answer {
                    self.report_cluster_id(cx, store, from, answer.error_code);
                }
                if answer.is_none() && !self.may_stand() {
                    self.seek_leader(cx, store);
                }
                match reply.waiter {
                    Asked::Fetch { from, .. } => self.fetched(cx, store, (epoch, from), answer),
                    _ => self.on_witness(cx, store, epoch, answer),
                }
            }
            Asked::Leader => {
                let answer = answer.and_then(|answer| answer.read::<FetchRequest>());
                if let Some(answer) = &answer {
                    self.report_cluster_id(cx, store, from, answer.error_code);
                }
                self.on_leader_named(cx, store, from, answer);
            }
            Asked::Snapshot { epoch, position } => {
                let answer = answer.and_then(|answer| answer.read::<FetchSnapshotRequest>());
                self.on_snapshot_piece(cx, store, (epoch, position), answer);
            }
            Asked::EndEpoch { epoch, is_retry } => {
                // The idle connection to a voter that has rebooted fails at its first use.
                if answer.is_none() && !is_retry && epoch == self.state.epoch {
                    let voter = self.voters().get(from).map(|voter| voter.key);
                    let request = self.end_epoch_request(voter.as_slice());
                    self.tell(
                        cx,
                        from,
                        request,
                        Asked::EndEpoch {
                            epoch,
                            is_retry: true,
                        },
                    );
                }
            }
        }
    }

    /// The leader has answered a fetch, or has not.
    pub(super) fn fetched<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        (epoch, from): (LeaderEpoch, Offset),
        answer: Option<FetchResponse>,
    ) {
        let Role::Follower(following) = &self.role else {
            return;
        };
        if epoch != self.state.epoch || following.fetching != Fetching::Asked || from != self.next {
            return;
        }
        let Some(told) = self.accept_response(cx, store, answer) else {
            return;
        };
        if told.diverging_epoch.epoch >= 0 {
            return self.diverged(cx, store, &told);
        }
        if told.snapshot_id.end_offset >= 0 {
            let id = SnapshotId {
                end: Offset(told.snapshot_id.end_offset),
                epoch: LeaderEpoch(told.snapshot_id.epoch),
            };
            let recoveries = |offset: Offset| offset.0 / super::checkpoint::RECOVERY_OFFSET_STEP;
            if self.next > Offset(0) && recoveries(id.end) > recoveries(self.next) {
                return self.fail(super::startup::predates_recovery(self.next));
            }
            if id.end > self.high_watermark && !cx.mutants.has(Mutant::PassOverSnapshot) {
                self.begin_copy(cx, store, id);
            }
            return;
        }
        self.set_fetching(Fetching::Due(cx.now.mono));
        self.clear_divergence(cx, store);
        let records = told.records.unwrap_or_default();
        if let Err(error) = self.copy(cx, store, &records) {
            if let Role::Follower(following) = &mut self.role {
                following.fetching = Fetching::Due(cx.now.mono + Duration::from_secs(1));
            }
            if let CopyError::Rejected(why) = error {
                super::note(
                    cx,
                    format!(
                        "rejected the metadata fetch response from the active controller: {why}"
                    ),
                );
            }
            return;
        }
        if let Err(message) = self.check_kraft_version() {
            return self.fail(message);
        }
        let rule = Mutant::ReplayUncommitted;
        let told_end = cx
            .mutants
            .instead(rule, Offset(told.high_watermark), || self.next);
        if told_end > self.high_watermark {
            self.high_watermark = told_end.min(self.next);
        }
        self.save_committed_end(cx, store);
        let complete = told_end <= self.next && self.is_of_epoch(store, told_end);
        if let Role::Follower(following) = &mut self.role {
            following.complete |= complete;
        }
        self.advance(cx, store);
        self.fetch_if_due(cx, store);
    }

    /// The partition in the leader's response to a Fetch, unless the request has failed. The next one is due after a pause.
    pub(super) fn accept_response<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        response: Option<FetchResponse>,
    ) -> Option<PartitionData> {
        let Role::Follower(following) = &mut self.role else {
            return None;
        };
        following.fetching = Fetching::Due(cx.now.mono + PAUSE);
        let verified_until = std::mem::take(&mut following.verified_until);
        let mut response = response.filter(|response| response.error_code == ErrorCode::NONE)?;
        let topic = std::mem::take(&mut response.responses).into_iter().next()?;
        let partition = topic.partitions.into_iter().next()?;
        if partition.error_code != ErrorCode::NONE {
            let (sender, current) = (following.leader, &partition.current_leader);
            let (epoch, leader) = (LeaderEpoch(current.leader_epoch), NodeId(current.leader_id));
            let address = address_in!(response, leader);
            self.on_leader_report(cx, store, sender, (epoch, leader), address);
            return None;
        }
        following.verified_until = verified_until;
        self.heard(cx);
        self.lost_state.reports.clear();
        Some(partition)
    }

    /// Is a record of the present epoch committed below `end`? A leader that was just elected may not know yet what was committed before.
    fn is_of_epoch<L: MetadataLog>(&self, store: &L, end: Offset) -> bool {
        let epoch = self.state.epoch;
        let former = LeaderEpoch(epoch.0 - 1);
        let begin = self.log.map(|log| store.epoch_end(log, former).1);
        self.last_written_epoch(store) == epoch && begin.is_some_and(|begin| end > begin)
    }

    /// Appends batches as the leader wrote them.
    fn copy<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        records: &Parts,
    ) -> Result<(), CopyError> {
        let Some(log) = self.log.filter(|_| !records.is_empty()) else {
            return Ok(());
        };
        let (bytes, from) = (records.to_bytes(), self.next);
        for view in batch::batches(&bytes) {
            // Kafka may end a response inside a batch, which the next Fetch then returns.
            if matches!(view, Err(batch::BatchError::Short { .. })) && self.next > from {
                break;
            }
            let view =
                view.map_err(|error| CopyError::Rejected(format!("invalid batch: {error:?}")))?;
            let header = view.header;
            if header.base_offset != self.next || header.leader_epoch > self.state.epoch {
                return Err(CopyError::Rejected(format!(
                    "received a batch at offset {} in epoch {}, expected offset {}",
                    header.base_offset, header.leader_epoch, self.next
                )));
            }
            let batch = ValidBatch::trusted(&view.bytes).filter(|_| view.crc_holds());
            let batch =
                batch.ok_or_else(|| CopyError::Rejected("a batch is damaged".to_owned()))?;
            let controls = records::controls(&view).map_err(CopyError::Rejected)?;
            let append = Append {
                batch,
                epoch: header.leader_epoch,
                origin: Origin::Coordinator,
            };
            let appended = store.append(cx, log, append);
            let appended = appended.map_err(|error| {
                if matches!(error, AppendError::Stopping) {
                    CopyError::Stopping
                } else {
                    CopyError::Rejected(error.to_string())
                }
            })?;
            self.snapshots.note_bytes(view.bytes.len());
            self.next = appended.last.next();
            self.history.append(appended.last, &controls);
        }
        Ok(())
    }

    /// The leader's log differs from ours: up to where?
    fn diverged<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L, told: &PartitionData) {
        let Some(log) = self.log else {
            return;
        };
        let theirs = &told.diverging_epoch;
        let (_, own) = store.epoch_end(log, LeaderEpoch(theirs.epoch));
        let same = Offset(theirs.end_offset).min(own.max(Offset(0)));
        if same < self.committed_end() || same >= self.next {
            return self.reject_leader(cx, store);
        }
        if cx.mutants.has(Mutant::KeepDivergingTail) {
            return;
        }
        cx.out.mark(Mark::MetadataTruncated);
        if let Role::Follower(following) = &mut self.role {
            following.fetching = Fetching::Truncating;
        }
        self.truncating = true;
        store.truncate(cx, log, same);
    }

    pub(super) fn set_fetching(&mut self, fetching: Fetching) {
        if let Role::Follower(following) = &mut self.role {
            following.fetching = fetching;
        }
    }

    /// The leader has answered.
    pub(super) fn heard(&mut self, cx: &Cx) {
        if let Role::Follower(following) = &mut self.role {
            (following.heard_at, following.answers) = (cx.now.mono, true);
        }
    }

    /// The log was cut: it ends here now.
    pub(super) fn on_truncated<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L, end: Offset) {
        (self.next, self.synced, self.truncating) = (end, end, false);
        self.divergence.truncate(end);
        if self.voters_offset() >= Some(end) && !cx.mutants.has(Mutant::KeepTruncatedVoters) {
            self.history.truncate(end);
        }
        if let Phase::Emptying(id) = self.phase {
            return self.restart_from(cx, store, id);
        }
        if let Role::Follower(following) = &mut self.role {
            following.fetching = Fetching::Due(cx.now.mono);
        }
        self.fetch_if_due(cx, store);
    }
}
