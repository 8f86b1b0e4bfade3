//! The leader's log, read by those who copy it; and what is known of the quorum, for tools. KIP-595, KIP-642.
//!
//! Holds no request: whoever asks waits elsewhere, and asks again when something has changed.

use super::progress::Progress;
use super::voters::listeners_of;
use super::{MetadataLog, Quorum, ReplicaKey, Role, SnapshotId};
use crate::ids::{LeaderEpoch, NodeId, Offset, Uuid};
use crate::io::{Cx, Room};
use crate::log::{Read, ReadId, ReadOutcome};
use crate::mutant::Mutant;
use crate::time::Now;
use crate::wire::describe_quorum_response::{
    Listener, Node, PartitionData as Described, ReplicaState,
};
use crate::wire::fetch_response::{
    EpochEndOffset, LeaderIdAndEpoch, PartitionData, SnapshotId as TheirSnapshotId,
};
use crate::wire::{ErrorCode, FetchRequest, Parts};

/// What a replica that fetches is told.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fetched {
    /// This, at once.
    Told(Box<PartitionData>),
    /// Nothing yet: it may wait.
    Nothing(Box<PartitionData>),
    /// This, with what the disk brings.
    Reading(ReadId, Box<PartitionData>),
}

impl Quorum {
    /// A replica asks for the log from where its own ends.
    pub fn on_fetch<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        request: &FetchRequest,
    ) -> Fetched {
        let mut told = PartitionData {
            high_watermark: -1,
            current_leader: LeaderIdAndEpoch {
                leader_id: self.leader().unwrap_or(NodeId::NONE).0,
                leader_epoch: self.state.epoch.0,
                ..Default::default()
            },
            records: Some(Parts::new()),
            aborted_transactions: Some(Vec::new()),
            ..Default::default()
        };
        let asked = request.topics.first();
        let asked = asked.filter(|topic| topic.topic_id == Uuid::METADATA_TOPIC);
        let asked = asked.and_then(|topic| topic.partitions.first());
        let epoch = asked.map(|asked| LeaderEpoch(asked.current_leader_epoch));
        told.error_code = match (epoch, self.log) {
            (None, _) => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            (Some(epoch), _) if epoch != LeaderEpoch::NONE && epoch < self.state.epoch => {
                ErrorCode::FENCED_LEADER_EPOCH
            }
            (Some(epoch), _) if epoch > self.state.epoch => ErrorCode::UNKNOWN_LEADER_EPOCH,
            _ if !self.is_leading() => ErrorCode::NOT_LEADER_OR_FOLLOWER,
            (Some(_), None) => ErrorCode::NOT_LEADER_OR_FOLLOWER,
            (Some(_), Some(_)) => ErrorCode::NONE,
        };
        let (Some(asked), Some(log), ErrorCode::NONE) = (asked, self.log, told.error_code) else {
            return Fetched::Told(Box::new(told));
        };
        let from = Offset(asked.fetch_offset);
        let (start, _) = store.bounds(log);
        told.log_start_offset = start.0;
        let last = LeaderEpoch(asked.last_fetched_epoch);
        let oldest = self.snapshots.oldest();
        // The log does not tell any more which record was the last one before its start; the snapshot that ends there does.
        let differs = |id: SnapshotId| last < id.epoch || (from == id.end && last != id.epoch);
        let is_behind = from < start || oldest.is_some_and(differs);
        if start > Offset(0) && is_behind {
            if let Some(id) = self.snapshots.newest() {
                told.snapshot_id = TheirSnapshotId {
                    end_offset: id.end.0,
                    epoch: id.epoch.0,
                    ..Default::default()
                };
            }
            return Fetched::Told(Box::new(told));
        }
        let (epoch, end) = store.epoch_end(log, last);
        // What a snapshot stands for is committed, and so the same everywhere.
        let follows_snapshot = self.snapshots.has(SnapshotId {
            end: from,
            epoch: last,
        });
        if from > Offset(0) && !follows_snapshot && (epoch < last || end < from) {
            told.diverging_epoch = EpochEndOffset {
                epoch: epoch.0.max(0),
                end_offset: end.0.max(0),
                ..Default::default()
            };
            return Fetched::Told(Box::new(told));
        }
        let replica = match request.replica_state.replica_id {
            -1 => request.replica_id,
            id => id,
        };
        self.note_progress(
            cx,
            store,
            ReplicaKey::new(replica, asked.replica_directory_id),
            from,
        );
        // A leader that has just started may know less than what is committed: it says nothing of it before its first record is.
        let knows = self.has_committed_epoch();
        let committed = if knows { self.high_watermark.0 } else { -1 };
        told.high_watermark = committed;
        told.last_stable_offset = committed;
        let read = Read {
            from,
            max_bytes: u32::try_from(asked.partition_max_bytes).unwrap_or(0),
            below: self.served_end(),
            at_least_one: true,
            skips_empty: false,
            room: Room::Api,
        };
        match store.read(cx, log, read) {
            Ok(ReadOutcome::Ready(records)) if records.parts.is_empty() => {
                // A replica that does not say what it knows to be committed is told when its wait is over.
                let knows = Offset(asked.high_watermark);
                match knows < Offset(committed) {
                    true => Fetched::Told(Box::new(told)),
                    false => Fetched::Nothing(Box::new(told)),
                }
            }
            Ok(ReadOutcome::Ready(records)) => {
                told.records = Some(records.parts);
                Fetched::Told(Box::new(told))
            }
            Ok(ReadOutcome::Later(id)) => Fetched::Reading(id, Box::new(told)),
            Err(error) => {
                told.error_code = ErrorCode(error.code());
                Fetched::Told(Box::new(told))
            }
        }
    }

    /// A replica has synced everything before `end`: it would not ask from there else.
    fn note_progress<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        replica: ReplicaKey,
        end: Offset,
    ) {
        let key = self.tracked_key(cx, replica);
        let Role::Leader(leading) = &mut self.role else {
            return;
        };
        if key.id.0 < 0
            || key.id == self.config.node_id
            || (leading.replicas.get(key).end == end
                && cx.mutants.has(Mutant::ResignDespiteFetches))
        {
            return;
        }
        let voters = &self.history.latest().voters;
        leading
            .replicas
            .on_fetch(cx.now, voters, key, end, self.next);
        self.advance(cx, store);
    }

    /// A follower has requested something other than records, so it is alive.
    pub(super) fn note_request(&mut self, cx: &mut Cx, replica: ReplicaKey) {
        let key = self.tracked_key(cx, replica);
        if let Role::Leader(leading) = &mut self.role {
            leading.replicas.on_request(cx.now.mono, key);
        }
    }

    /// The key under which the leader tracks a replica. A voter's node with another directory is an observer.
    fn tracked_key(&self, cx: &mut Cx, replica: ReplicaKey) -> ReplicaKey {
        let voter = self.voters().get(replica.id).map(|voter| voter.key);
        voter
            .filter(|key| key.matches(replica) || cx.mutants.has(Mutant::IgnoreVoterDirectory))
            .unwrap_or(replica)
    }

    /// What a fetch that waits might wait for: a new record, a new high watermark, another leader.
    #[must_use]
    pub fn news(&self) -> (LeaderEpoch, bool, Offset, Offset) {
        let leads = self.is_leading();
        (
            self.state.epoch,
            leads,
            self.served_end(),
            self.high_watermark,
        )
    }

    /// The end of the records that fetches get. None of an epoch leaves before its first is synced, so a leader that loses `quorum-state`
    /// still finds in its log every epoch of which another node has a record.
    fn served_end(&self) -> Offset {
        match &self.role {
            Role::Leader(leading) if self.synced <= leading.first => leading.first.min(self.next),
            _ => self.next,
        }
    }

    /// The quorum as its leader sees it; others name the leader.
    #[must_use]
    pub fn describe(&self, now: Now) -> (Described, Vec<Node>) {
        let me = self.replica_key();
        let mut told = Described {
            leader_id: self.leader().unwrap_or(NodeId::NONE).0,
            leader_epoch: self.state.epoch.0,
            high_watermark: self.high_watermark.0,
            ..Default::default()
        };
        let Role::Leader(leading) = &self.role else {
            told.error_code = ErrorCode::NOT_LEADER_OR_FOLLOWER;
            return (told, Vec::new());
        };
        let state = |(key, progress): (ReplicaKey, Progress)| ReplicaState {
            replica_id: key.id.0,
            replica_directory_id: key.directory,
            log_end_offset: progress.end.0,
            last_fetch_timestamp: progress.fetched.map_or(-1, |(at, _)| at.wall.0),
            last_caught_up_timestamp: progress.caught_up_at.map_or(-1, |at| at.wall.0),
            ..Default::default()
        };
        let own = Progress {
            end: self.next,
            active_at: now.mono,
            fetched: Some((now, self.next)),
            caught_up_at: Some(now),
        };
        let voters = self.voters().keys().map(|key| match key.matches(me) {
            true => (key, own),
            false => (key, leading.replicas.get(key)),
        });
        told.current_voters = voters.map(state).collect();
        let mut observers = leading.replicas.observers(now.mono, self.voters());
        observers.extend((!self.is_voter()).then_some((me, own)));
        told.observers = observers.into_iter().map(state).collect();
        let nodes = self.voters().iter().map(|voter| Node {
            node_id: voter.key.id.0,
            listeners: listeners_of!(voter.endpoints, Listener),
            ..Default::default()
        });
        (told, nodes.collect())
    }
}
