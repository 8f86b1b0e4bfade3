//! Serves Fetch and DescribeQuorum for the metadata log. KIP-595, KIP-642.
//!
//! Holds no request: `api` delays a fetch, and calls again when the state has changed.

use trialog_base::decision;
use trialog_base::decision::Subject;
use trialog_base::io::{Component, Cx};
use trialog_base::mutate;
use trialog_base::time::Now;
use trialog_base::trigger::Trigger;
use trialog_log::{Read, ReadId, ReadOutcome};
use trialog_wire::describe_quorum_response::{
    Listener, Node, PartitionData as Described, ReplicaState,
};
use trialog_wire::fetch_response::{
    EpochEndOffset, LeaderIdAndEpoch, PartitionData, SnapshotId as TheirSnapshotId,
};
use trialog_wire::ids::{LeaderEpoch, NodeId, Offset, Uuid};
use trialog_wire::{ErrorCode, FetchRequest, Parts};

use super::progress::Progress;
use super::voters::listeners_of;
use super::{LogEnd, MetadataLog, Quorum, ReplicaKey, Role, SnapshotId, TOPIC};
use crate::instrumentation::Mutant;

/// The outcome of a replica's fetch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FetchOutcome {
    /// The response is ready.
    Ready(Box<PartitionData>),
    /// There is nothing new. The fetch may be delayed, and gets this response if it expires.
    Empty(Box<PartitionData>),
    /// The response is complete once this disk read has returned its records.
    Reading(ReadId, Box<PartitionData>),
}

/// What a delayed fetch has seen. It runs again when this changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchState {
    epoch: LeaderEpoch,
    is_leading: bool,
    served_end: Option<Offset>,
    high_watermark: Offset,
}

impl Quorum {
    /// Handles a replica's Fetch.
    pub fn on_fetch<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        request: &FetchRequest,
    ) -> FetchOutcome {
        cx.wake(Trigger::Quorum);
        self.check_quorum_after_pause(cx);
        let mut response = PartitionData {
            high_watermark: -1,
            current_leader: LeaderIdAndEpoch {
                leader_id: self.leader().unwrap_or(NodeId::NONE).0,
                leader_epoch: self.state.epoch().0,
                ..Default::default()
            },
            records: Some(Parts::new()),
            aborted_transactions: Some(Vec::new()),
            ..Default::default()
        };
        let requested = request.topics.first();
        let requested = requested.filter(|topic| topic.topic_id == Uuid::METADATA_TOPIC);
        let requested = requested.and_then(|topic| topic.partitions.first());
        let epoch = requested.map(|requested| LeaderEpoch(requested.current_leader_epoch));
        response.error_code = match (epoch, self.log.id()) {
            (None, _) => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            (Some(epoch), _) if epoch != LeaderEpoch::NONE && epoch < self.state.epoch() => {
                ErrorCode::FENCED_LEADER_EPOCH
            }
            (Some(epoch), _) if epoch > self.state.epoch() => ErrorCode::UNKNOWN_LEADER_EPOCH,
            _ if !self.is_leading() => ErrorCode::NOT_LEADER_OR_FOLLOWER,
            (Some(_), None) => ErrorCode::NOT_LEADER_OR_FOLLOWER,
            (Some(_), Some(_)) => ErrorCode::NONE,
        };
        let (Some(requested), Some(log), ErrorCode::NONE) =
            (requested, self.log.id(), response.error_code)
        else {
            return FetchOutcome::Ready(Box::new(response));
        };
        let from = Offset(requested.fetch_offset);
        let (start, _) = store.bounds(log);
        response.log_start_offset = start.0;
        let replica_id = match request.replica_state.replica_id {
            -1 => request.replica_id,
            id => id,
        };
        let replica = ReplicaKey::new(replica_id, requested.replica_directory_id);
        let Some(served_end) = self.role.served_end(&self.log) else {
            self.note_request(cx, replica);
            return FetchOutcome::Empty(Box::new(response));
        };
        let last = LeaderEpoch(requested.last_fetched_epoch);
        let oldest = self.snapshots.oldest_from(start);
        // Only the snapshot that ends at the log start has the epoch of the record before it.
        let differs = |id: SnapshotId| last < id.epoch || (from == id.end && last != id.epoch);
        let is_behind = from < start || oldest.is_some_and(differs);
        if start > Offset(0) && is_behind {
            response.high_watermark = self.reported_high_watermark();
            if let Some(id) = self.snapshots.newest() {
                response.snapshot_id = TheirSnapshotId {
                    end_offset: id.end.0,
                    epoch: id.epoch.0,
                    ..Default::default()
                };
            }
            return FetchOutcome::Ready(Box::new(response));
        }
        let LogEnd { epoch, offset: end } = store.epoch_end(log, last);
        // A snapshot covers only committed records, which cannot diverge.
        let follows_snapshot = self.snapshots.has(SnapshotId {
            end: from,
            epoch: last,
        });
        if from > Offset(0) && !follows_snapshot && (epoch < last || end < from) {
            decision!(
                cx.out,
                Subject::records(TOPIC, 0, end..from),
                "has a diverging follower truncate",
                "its own log ends that epoch earlier",
                follower = replica_id,
                last_fetched_epoch = last,
                epoch,
                epoch_end = end
            );
            response.diverging_epoch = EpochEndOffset {
                epoch: epoch.0.max(0),
                end_offset: end.0.max(0),
                ..Default::default()
            };
            return FetchOutcome::Ready(Box::new(response));
        }
        self.note_progress(cx, store, replica, from, last);
        let committed = self.reported_high_watermark();
        response.high_watermark = committed;
        response.last_stable_offset = committed;
        let read = Read {
            from,
            max_bytes: u32::try_from(requested.partition_max_bytes).unwrap_or(0),
            below: served_end,
            at_least_one: true,
            skips_empty: false,
            component: Component::Api,
            block_bytes_max: u32::MAX,
            is_direct: false,
        };
        match store.read(cx, log, read) {
            Ok(ReadOutcome::Ready(records)) if records.parts.is_empty() => {
                // A replica whose request has no high watermark learns the new one when its fetch expires.
                let replica_high_watermark = Offset(requested.high_watermark);
                match replica_high_watermark < Offset(committed) {
                    true => FetchOutcome::Ready(Box::new(response)),
                    false => FetchOutcome::Empty(Box::new(response)),
                }
            }
            Ok(ReadOutcome::Ready(records)) => {
                response.records = Some(records.parts);
                FetchOutcome::Ready(Box::new(response))
            }
            Ok(ReadOutcome::Later(id)) => FetchOutcome::Reading(id, Box::new(response)),
            Err(error) => {
                response.error_code = ErrorCode(error.code());
                FetchOutcome::Ready(Box::new(response))
            }
        }
    }

    /// A new leader's high watermark may lag behind the committed records, so it reports none until
    /// its first record is committed.
    fn reported_high_watermark(&self) -> i64 {
        if self.role.has_committed_epoch(&self.log) {
            self.log.high_watermark().0
        } else {
            -1
        }
    }

    /// Records a replica's fetch offset `end`. A replica fetches only from an offset that it has synced.
    fn note_progress<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        replica: ReplicaKey,
        end: Offset,
        last_fetched_epoch: LeaderEpoch,
    ) {
        let key = self.membership.tracked_key(cx, replica);
        let Role::Leader(leading) = &mut self.role else {
            return;
        };
        if key.id.0 < 0 || key.id == self.config.node_id {
            return;
        }
        mutate!(cx.mutants, Mutant::ResignDespiteFetches if leading.replicas.get(key).end == end
            => return);
        let voters = self.membership.voters();
        let previous = leading.replicas.get(key).end;
        if previous != end {
            decision!(
                cx.out,
                Subject::records(TOPIC, 0, previous..end),
                "accepts a fetch",
                "the follower's log matches",
                follower = key.id,
                offset = end,
                last_fetched_epoch,
                voter = voters.contains(key)
            );
        }
        leading
            .replicas
            .on_fetch(cx.now, voters, key, end, self.log.end());
        self.advance(cx, store);
    }

    /// A follower has requested something other than records, so it is alive.
    pub(super) fn note_request(&mut self, cx: &mut Cx, replica: ReplicaKey) {
        let key = self.membership.tracked_key(cx, replica);
        if let Role::Leader(leading) = &mut self.role {
            leading.replicas.on_request(cx.now.mono, key);
        }
    }

    /// The state whose change can complete a delayed fetch.
    #[must_use]
    pub fn fetch_state(&self) -> FetchState {
        FetchState {
            epoch: self.state.epoch(),
            is_leading: self.is_leading(),
            served_end: self.role.served_end(&self.log),
            high_watermark: self.log.high_watermark(),
        }
    }

    /// The DescribeQuorum response. A node that does not lead only names the leader.
    #[must_use]
    pub fn describe(&self, now: Now) -> (Described, Vec<Node>) {
        let me = self.replica_key();
        let mut response = Described {
            leader_id: self.leader().unwrap_or(NodeId::NONE).0,
            leader_epoch: self.state.epoch().0,
            high_watermark: self.log.high_watermark().0,
            ..Default::default()
        };
        let Role::Leader(leading) = &self.role else {
            response.error_code = ErrorCode::NOT_LEADER_OR_FOLLOWER;
            return (response, Vec::new());
        };
        let state = |(key, progress): (ReplicaKey, Progress)| ReplicaState {
            replica_id: key.id.0,
            replica_directory_id: key.directory,
            log_end_offset: progress.end.0,
            last_fetch_timestamp: progress.fetched.map_or(-1, |(at, _)| at.wall.0),
            last_caught_up_timestamp: progress.caught_up_at.map_or(-1, |at| at.wall.0),
            ..Default::default()
        };
        let local = Progress {
            end: self.log.end(),
            active_at: now.mono,
            fetched: Some((now, self.log.end())),
            caught_up_at: Some(now),
        };
        let voters = self.voters().keys().map(|key| match key.matches(me) {
            true => (key, local),
            false => (key, leading.replicas.get(key)),
        });
        response.current_voters = voters.map(state).collect();
        let mut observers = leading.replicas.observers(now.mono, self.voters());
        observers.extend((!self.is_voter()).then_some((me, local)));
        response.observers = observers.into_iter().map(state).collect();
        let nodes = self.voters().iter().map(|voter| Node {
            node_id: voter.key.id.0,
            listeners: listeners_of!(voter.endpoints, Listener),
            ..Default::default()
        });
        (response, nodes.collect())
    }
}
