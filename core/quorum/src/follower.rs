//! Replicates the leader's log. A follower fetches, appends and syncs before it fetches again, so its fetch offset is always synced. KIP-595.
//!
//! If its log has diverged, the leader returns the diverging epoch, and the follower truncates first. It never truncates committed records.

use std::time::Duration;

use trialog_base::decision::Subject;
use trialog_base::event::{ClusterEvent, Event, FailoverReason};
use trialog_base::io::Cx;
use trialog_base::peer::{Failure, Reply};
use trialog_base::time::Instant;
use trialog_base::{decision, invariant, mutate};
use trialog_wire::fetch_request::{FetchPartition, FetchTopic, ReplicaState};
use trialog_wire::fetch_response::PartitionData;
use trialog_wire::ids::{LeaderEpoch, NodeId, Offset, Uuid};
use trialog_wire::{
    ApiVersionsRequest, BeginQuorumEpochRequest, ErrorCode, FetchRequest, FetchResponse,
    FetchSnapshotRequest, Str, VoteRequest,
};

use super::divergence::Witness;
use super::joining::Joining;
use super::leader::end_epoch_request;
use super::local_log::AppendFailure;
use super::membership::address_in;
use super::{MetadataLog, Phase, Quorum, Role, SentRequest, SnapshotId, TOPIC};
use crate::instrumentation::{Mark, Mutant};

/// The `max_wait_ms` of a Fetch, as in Kafka.
const WAIT_MS: i32 = 500;
/// The backoff after a failed request.
pub(super) const RETRY_BACKOFF: Duration = Duration::from_millis(50);

/// A follower's state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Following {
    pub(super) leader: NodeId,
    /// The time of the leader's last successful response, or when this node began to follow it.
    pub(super) last_contact_at: Instant,
    /// The leader has responded since this node began to follow it. Until then there is no evidence that it is alive, so pre-votes are granted.
    pub(super) has_responded: bool,
    /// Set while this node suspects the leader: when it acts on that. `suspicion` has the rules.
    pub(super) abandon_at: Option<Instant>,
    pub(super) fetching: Fetching,
    /// This node has caught up with a high watermark of the leader's epoch.
    pub(super) is_caught_up: bool,
    pub(super) joining: Joining,
    /// Until then an observer trusts that the leader has its history. After a failure or a pause, another process may respond.
    pub(super) verified_until: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fetching {
    /// The next Fetch is sent at this time, or later when the log is synced.
    Due(Instant),
    InFlight,
    /// The leader's batch at the offset of this witness is requested.
    Verifying(Witness),
    /// The log is being truncated.
    Truncating,
    /// A snapshot is being fetched to replace the log.
    Snapshot,
}

impl Quorum {
    /// Becomes a follower of `leader` in `epoch`.
    pub(super) fn follow<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        epoch: LeaderEpoch,
        leader: NodeId,
    ) {
        invariant!(
            cx.mutants,
            epoch >= self.state.epoch(),
            "following node {leader} in epoch {epoch}, after epoch {}",
            self.state.epoch()
        );
        invariant!(
            cx.mutants,
            leader != self.config.node_id,
            "node {leader} follows itself in epoch {epoch}"
        );
        invariant!(
            cx.mutants,
            epoch > self.state.epoch() || !matches!(self.role, Role::Leader(_)),
            "following node {leader} in epoch {epoch}, which this node leads"
        );
        let returns = matches!(self.role, Role::Candidate(_)) && self.state.leader() == leader;
        if self.leader() != Some(leader) && !returns {
            cx.out
                .event(Event::Cluster(ClusterEvent::ControllerElected {
                    leader,
                    epoch,
                }));
        }
        self.state.follow(epoch, leader);
        self.become_role(Role::Follower(Following {
            leader,
            last_contact_at: cx.now.mono,
            has_responded: false,
            abandon_at: None,
            fetching: Fetching::Due(cx.now.mono),
            is_caught_up: false,
            joining: Joining::default(),
            verified_until: Instant(0),
        }));
        cx.out.mark(Mark::ControllerFollowed);
        self.save(cx, store);
        self.fetch_if_due(cx, store);
    }

    pub(super) fn follower_deadline(&self, following: &Following) -> Instant {
        let deadline = following.last_contact_at + self.config.fetch_timeout;
        let deadline = following.abandon_at.map_or(deadline, |at| at.min(deadline));
        let deadline = deadline.max(self.search.next_at());
        let is_ready = self.log.has_durable_end() && !self.is_saving();
        match following.fetching {
            Fetching::Due(at) if is_ready => deadline.min(at),
            _ => deadline,
        }
    }

    pub(super) fn on_follower_timer<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L) {
        let Role::Follower(following) = &self.role else {
            return;
        };
        let has_timed_out =
            cx.now.mono.since(following.last_contact_at) >= self.config.fetch_timeout;
        if has_timed_out || following.abandon_at.is_some_and(|at| at <= cx.now.mono) {
            self.leader_loss.note(
                following.leader,
                FailoverReason::Timeout,
                following.last_contact_at,
            );
            if self.membership.may_campaign(self.log.high_watermark()) {
                cx.out.mark(Mark::LeaderLost);
                decision!(
                    cx.out,
                    Subject::Quorum,
                    "gives up on its leader",
                    if has_timed_out {
                        "its fetches have timed out"
                    } else {
                        "the leader refuses connections"
                    },
                    leader = following.leader,
                    silent_ms = cx.now.mono.since(following.last_contact_at),
                    fetch_timeout_ms = self.config.fetch_timeout
                );
                mutate!(cx.mutants, Mutant::SkipPreVote if has_timed_out
                    => return self.start_election(cx, store, false));
                mutate!(cx.mutants, Mutant::SkipPreVoteOnSuspicion if !has_timed_out
                    => return self.start_election(cx, store, false));
                return self.start_election(cx, store, true);
            }
            self.seek_leader(cx, store);
        }
        self.fetch_if_due(cx, store);
    }

    /// Sends the next Fetch if it is due and the log is synced.
    pub(super) fn fetch_if_due<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L) {
        let synced = self.log.is_synced();
        mutate!(cx.mutants, Mutant::FetchBeforeSync => let synced = true);
        let is_active = self.phase == Phase::Voting && !self.is_storing_snapshot();
        let ready = is_active && synced && !self.is_saving();
        let Role::Follower(following) = &self.role else {
            return;
        };
        let is_due = matches!(following.fetching, Fetching::Due(at) if at <= cx.now.mono);
        if !ready || !is_due {
            return;
        }
        // A truncation can outlast the role that began it. The log's end is then about to go, so no
        // leader may count it.
        let is_truncating = self.log.is_truncating();
        mutate!(cx.mutants, Mutant::FetchWhileTruncating => let is_truncating = false);
        if is_truncating {
            return;
        }
        let is_caught_up = following.is_caught_up;
        let (leader, epoch, from) = (following.leader, self.state.epoch(), self.log.end());
        if self.is_checking_epoch(cx) {
            let (timeout, committed) = (self.config.fetch_timeout, self.log.high_watermark());
            let check = &mut self.epoch_check;
            if !check.permits_fetch(cx, timeout, &self.membership, committed, (epoch, leader)) {
                self.seek_leader(cx, store);
                return self.reschedule_fetch(self.search.next_at());
            }
        }
        if self.state.is_lacking() && is_caught_up {
            self.state.on_caught_up();
            return self.save(cx, store);
        }
        if self.request_witness(cx, store) {
            return;
        }
        self.reconcile_membership(cx);
        let request = self.fetch_request(store, WAIT_MS, self.config.fetch_bytes);
        let wait = Duration::from_millis(u64::from(WAIT_MS.unsigned_abs()));
        let timeout = self.config.request_timeout + wait;
        if let Role::Follower(following) = &mut self.role {
            following.fetching = Fetching::InFlight;
            following.verified_until = cx.now.mono + timeout;
        }
        invariant!(
            cx.mutants,
            from <= self.log.synced(),
            "reporting offset {from} to the leader, but the metadata log is synced to {}",
            self.log.synced()
        );
        if from > self.log.high_watermark() {
            decision!(
                cx.out,
                Subject::records(TOPIC, 0, self.log.high_watermark()..from),
                "confirms records to its leader",
                "it has synced them",
                leader,
                synced = self.log.synced(),
                truncating = self.log.is_truncating()
            );
        }
        let waiter = SentRequest::Fetch { epoch, from };
        self.send(cx, leader, request.into(), timeout, waiter);
    }

    /// Could this node have forgotten a vote in a later epoch? `epoch_check` has the rule.
    pub(super) fn is_checking_epoch(&self, cx: &mut Cx) -> bool {
        let is_checking = self.is_surveying() && !self.epoch_check.is_over();
        mutate!(cx.mutants, Mutant::FetchAfterForgottenVote => let is_checking = false);
        is_checking
    }

    /// Moves the next Fetch, unless one is in flight.
    pub(super) fn reschedule_fetch(&mut self, to: Instant) {
        if let Role::Follower(Following {
            fetching: Fetching::Due(at),
            ..
        }) = &mut self.role
        {
            *at = to;
        }
    }

    /// A Fetch from the end of this node's log.
    pub(super) fn fetch_request<L: MetadataLog>(
        &self,
        store: &L,
        max_wait_ms: i32,
        max_bytes: i32,
    ) -> FetchRequest {
        let partition = FetchPartition {
            current_leader_epoch: self.state.epoch().0,
            fetch_offset: self.log.end().0,
            last_fetched_epoch: self.last_written_epoch(store).0,
            log_start_offset: 0,
            partition_max_bytes: max_bytes,
            replica_directory_id: self.replica_key().directory,
            high_watermark: self.log.high_watermark().0,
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

    /// Handles the responses from other nodes.
    pub(super) fn take_replies<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L) {
        while let Some(reply) = self.peers.next_reply() {
            self.on_reply(cx, store, &reply);
        }
    }

    pub(super) fn on_reply<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        reply: &Reply<SentRequest>,
    ) {
        let from = reply.from;
        let response = reply.outcome.as_ref().ok();
        let address = self
            .membership
            .address(&self.config, self.state.epoch(), from);
        self.contacts.on_reply(from, response.is_some());
        match reply.waiter {
            SentRequest::Vote { epoch, pre } => {
                if let Some(response) = response.and_then(|response| response.read::<VoteRequest>())
                {
                    self.contacts
                        .report_cluster_id(cx, store, from, address, response.error_code);
                    self.on_vote_response(cx, store, from, (epoch, pre), &response);
                } else if self.role.is_early_candidate() {
                    // A suspicion needs real grants, which a voter without pre-vote cannot give.
                    self.count_vote(cx, store, from, (epoch, pre), false);
                } else if pre && reply.outcome == Err(Failure::NotSent) && self.peers.knows(from) {
                    // A voter without pre-vote (Kafka 3.9) responds only to a real election (KIP-996).
                    self.count_vote(cx, store, from, (epoch, pre), true);
                }
            }
            SentRequest::BeginEpoch { epoch: _ } => {
                let response =
                    response.and_then(|response| response.read::<BeginQuorumEpochRequest>());
                let Some(response) = response else {
                    return;
                };
                self.contacts
                    .report_cluster_id(cx, store, from, address, response.error_code);
                if let Some(partition) = response
                    .topics
                    .first()
                    .and_then(|topic| topic.partitions.first())
                {
                    let (epoch, leader) = (
                        LeaderEpoch(partition.leader_epoch),
                        NodeId(partition.leader_id),
                    );
                    self.on_epoch_report(cx, store, epoch, leader, address_in!(response, leader));
                }
            }
            SentRequest::Probe => {
                let response = response.and_then(|response| response.read::<VoteRequest>());
                self.on_probe_response(cx, store, from, response);
            }
            SentRequest::Versions => {
                let response = response.and_then(|response| response.read::<ApiVersionsRequest>());
                self.on_versions(cx, store, response);
            }
            SentRequest::Membership { epoch, api } => {
                if let Role::Follower(following) = &mut self.role
                    && epoch == self.state.epoch()
                {
                    following.joining.on_reply(cx, api, reply);
                }
            }
            SentRequest::Fetch { epoch, .. } | SentRequest::Witness { epoch } => {
                let response = response.and_then(|response| response.read::<FetchRequest>());
                if let Some(response) = &response {
                    self.contacts
                        .report_cluster_id(cx, store, from, address, response.error_code);
                }
                if response.is_none() && !self.membership.may_campaign(self.log.high_watermark()) {
                    self.seek_leader(cx, store);
                }
                match reply.waiter {
                    SentRequest::Fetch { from, .. } => {
                        self.on_fetch_response(cx, store, epoch, from, response)
                    }
                    _ => self.on_witness(cx, store, epoch, response),
                }
            }
            SentRequest::Leader => {
                let response = response.and_then(|response| response.read::<FetchRequest>());
                if let Some(response) = &response {
                    self.contacts
                        .report_cluster_id(cx, store, from, address, response.error_code);
                }
                self.on_leader_named(cx, store, from, response);
            }
            SentRequest::Snapshot { epoch, position } => {
                let response =
                    response.and_then(|response| response.read::<FetchSnapshotRequest>());
                self.on_snapshot_chunk(cx, store, (epoch, position), response);
            }
            SentRequest::EndEpoch { epoch, is_retry } => {
                // The idle connection to a voter that has rebooted fails at its first use.
                if response.is_none() && !is_retry && epoch == self.state.epoch() {
                    let voter = self.voters().get(from).map(|voter| voter.key);
                    let request = end_epoch_request(
                        &self.config,
                        &self.membership,
                        self.state.epoch(),
                        voter.as_slice(),
                    );
                    self.send_when_saved(
                        cx,
                        from,
                        request,
                        SentRequest::EndEpoch {
                            epoch,
                            is_retry: true,
                        },
                    );
                }
            }
        }
    }

    /// Handles the leader's Fetch response; `None` if the request failed.
    pub(super) fn on_fetch_response<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        epoch: LeaderEpoch,
        from: Offset,
        response: Option<FetchResponse>,
    ) {
        let Role::Follower(following) = &self.role else {
            return;
        };
        if epoch != self.state.epoch()
            || following.fetching != Fetching::InFlight
            || from != self.log.end()
        {
            return;
        }
        let Some(partition) = self.accept_response(cx, store, response) else {
            return;
        };
        if self.stores_required_epoch(cx, store, &partition) {
            return;
        }
        if partition.diverging_epoch.epoch >= 0 {
            return self.on_diverging_epoch(cx, store, &partition);
        }
        if partition.snapshot_id.end_offset >= 0 {
            let id = SnapshotId {
                end: Offset(partition.snapshot_id.end_offset),
                epoch: LeaderEpoch(partition.snapshot_id.epoch),
            };
            let recoveries = |offset: Offset| offset.0 / super::checkpoint::RECOVERY_OFFSET_STEP;
            if self.log.end() > Offset(0) && recoveries(id.end) > recoveries(self.log.end()) {
                return self.fail(super::startup::predates_recovery(self.log.end()));
            }
            if id.end > self.log.high_watermark() {
                mutate!(cx.mutants, Mutant::PassOverSnapshot => return);
                self.begin_snapshot_fetch(cx, store, id);
            }
            return;
        }
        self.role.set_fetching(Fetching::Due(cx.now.mono));
        self.divergence.clear(cx, store, &self.log);
        let records = partition.records.unwrap_or_default();
        let on_batch = |last, bytes, controls: &[_]| {
            self.snapshots.note_bytes(bytes);
            self.membership.append(last, controls);
        };
        if let Err(error) = self
            .log
            .append_fetched(cx, store, &records, epoch, on_batch)
        {
            self.role
                .set_fetching(Fetching::Due(cx.now.mono + Duration::from_secs(1)));
            if let AppendFailure::Rejected(why) = error {
                super::note(
                    cx,
                    format!(
                        "rejected the metadata fetch response from the active controller: {why}"
                    ),
                );
            }
            return;
        }
        if let Err(message) = self.membership.check_kraft_version() {
            return self.fail(message);
        }
        let leader_high_watermark = Offset(partition.high_watermark);
        mutate!(cx.mutants, Mutant::ReplayUncommitted
            => let leader_high_watermark = self.log.end());
        let previous = self.log.high_watermark();
        self.log.on_leader_high_watermark(leader_high_watermark);
        if self.log.high_watermark() > previous {
            decision!(
                cx.out,
                Subject::records(TOPIC, 0, previous..self.log.high_watermark()),
                "takes records for committed",
                "its leader does",
                leader_high_watermark = partition.high_watermark
            );
        }
        if !self.config.is_controller {
            self.divergence.save_committed_end(cx, store, &self.log);
        }
        let is_caught_up = leader_high_watermark <= self.log.end()
            && self.is_of_epoch(store, leader_high_watermark);
        if let Role::Follower(following) = &mut self.role {
            following.is_caught_up |= is_caught_up;
            if is_caught_up {
                self.reports.end_restart_wait();
            }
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
        following.fetching = Fetching::Due(cx.now.mono + RETRY_BACKOFF);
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
        self.role.on_leader_contact(cx);
        self.reports
            .on_leader(cx.now.mono, &self.membership, self.state.epoch());
        self.withdraw_vote_requests();
        self.leader_loss.clear();
        Some(partition)
    }

    /// Is a record of the current epoch below `end`? Until one is committed, a new leader's high watermark may lag behind the committed
    /// records.
    fn is_of_epoch<L: MetadataLog>(&self, store: &L, end: Offset) -> bool {
        let epoch = self.state.epoch();
        let former = LeaderEpoch(epoch.0.saturating_sub(1));
        let begin = self.log.id().map(|log| store.epoch_end(log, former).offset);
        self.last_written_epoch(store) == epoch && begin.is_some_and(|begin| end > begin)
    }

    /// Truncates the log to the point where it diverges from the leader's.
    fn on_diverging_epoch<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        partition: &PartitionData,
    ) {
        let Some(log) = self.log.id() else {
            return;
        };
        let diverging = &partition.diverging_epoch;
        let local_end = store.epoch_end(log, LeaderEpoch(diverging.epoch)).offset;
        let common_end = Offset(diverging.end_offset).min(local_end.max(Offset(0)));
        // A leader never loses records of its own epoch, so this leader has reused the epoch. Only
        // an observer can outlive a history.
        let is_reused = diverging.epoch == self.state.epoch().0 && !self.is_voter();
        mutate!(cx.mutants, Mutant::TruncateWithinLeaderEpoch => let is_reused = false);
        if is_reused
            || common_end < self.divergence.committed_end(&self.log)
            || common_end >= self.log.end()
        {
            return self.reject_leader(cx, store);
        }
        mutate!(cx.mutants, Mutant::KeepDivergingTail => return);
        mutate!(cx.mutants, Mutant::TruncateMetadataToKnownCommit
            => let common_end = self.divergence.committed_end(&self.log));
        cx.out.mark(Mark::MetadataTruncated);
        decision!(
            cx.out,
            Subject::records(TOPIC, 0, common_end..self.log.end()),
            "discards its tail",
            "the leader ends an epoch earlier",
            to = common_end,
            end = self.log.end(),
            epoch = self.state.epoch(),
            diverging_epoch = diverging.epoch,
            leader_epoch_end = diverging.end_offset,
            committed = self.divergence.committed_end(&self.log)
        );
        self.role.set_fetching(Fetching::Truncating);
        self.log.truncate(cx, store, log, common_end);
    }

    /// The truncation has finished, and the log ends at `end`.
    pub(super) fn on_truncated<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L, end: Offset) {
        self.log.on_truncated(end);
        self.divergence.truncate(end);
        self.membership.truncate(cx, end);
        if let Phase::Emptying(id) = self.phase {
            return self.restart_from(cx, store, id);
        }
        self.role.set_fetching(Fetching::Due(cx.now.mono));
        self.fetch_if_due(cx, store);
    }
}
