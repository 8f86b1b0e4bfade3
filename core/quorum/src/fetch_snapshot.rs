//! Both sides of FetchSnapshot (KIP-630): the leader's snapshot replaces a log that ends before the leader's log start offset.
//!
//! Owns the transfer in progress. The complete snapshot is on disk before the log is emptied, so a startup that finds it beyond the log's end
//! finishes the replacement. The metadata image is then rebuilt from the snapshot.

use bytes::{Bytes, BytesMut};
use trialog_base::decision;
use trialog_base::decision::Subject;
use trialog_base::io::Cx;
use trialog_base::trigger::Trigger;
use trialog_log::ReadId;
use trialog_wire::ids::{LeaderEpoch, Offset};
use trialog_wire::{
    ErrorCode, FetchSnapshotRequest, FetchSnapshotResponse, Str, fetch_snapshot_request,
    fetch_snapshot_response,
};

use super::follower::Fetching;
use super::{CheckpointReader, MetadataLog, Quorum, ReplicaKey, SentRequest, SnapshotId, TOPIC};
use crate::instrumentation::Mark;

/// The maximum size of one chunk, both requested and served.
const CHUNK_BYTES: i32 = 8 << 20;
/// The maximum size of a snapshot.
const SNAPSHOT_BYTES_MAX: i64 = 4 << 30;

/// A snapshot that is being fetched from the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SnapshotFetch {
    id: SnapshotId,
    bytes: BytesMut,
    /// The write that stores the complete snapshot.
    storing: Option<ReadId>,
}

impl Quorum {
    /// Starts to fetch the leader's snapshot `id`, because the leader's log starts after the end of this one.
    pub(super) fn begin_snapshot_fetch<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        id: SnapshotId,
    ) {
        self.snapshot_fetch = Some(SnapshotFetch {
            id,
            bytes: BytesMut::new(),
            storing: None,
        });
        self.resume_snapshot_fetch(cx, store);
    }

    fn resume_snapshot_fetch<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L) {
        let (Some(fetch), Some(leader)) = (&self.snapshot_fetch, self.leader()) else {
            return;
        };
        let (id, position) = (fetch.id, fetch.bytes.len() as i64);
        let epoch = self.state.epoch();
        let partition = fetch_snapshot_request::PartitionSnapshot {
            current_leader_epoch: epoch.0,
            snapshot_id: fetch_snapshot_request::SnapshotId {
                end_offset: id.end.0,
                epoch: id.epoch.0,
                ..Default::default()
            },
            position,
            replica_directory_id: self.replica_key().directory,
            ..Default::default()
        };
        let request = FetchSnapshotRequest {
            cluster_id: store.cluster_id(),
            replica_id: self.config.node_id.0,
            max_bytes: self
                .config
                .fetch_snapshot_bytes
                .unwrap_or(cx.chunks.bytes(CHUNK_BYTES)),
            topics: vec![fetch_snapshot_request::TopicSnapshot {
                name: Str::from_static(TOPIC),
                partitions: vec![partition],
                ..Default::default()
            }],
            ..Default::default()
        };
        self.role.set_fetching(Fetching::Snapshot);
        let waiter = SentRequest::Snapshot { epoch, position };
        let timeout = self.config.request_timeout;
        self.send(cx, leader, request.into(), timeout, waiter);
    }

    /// Handles a FetchSnapshot response. After a failure the follower sends a Fetch again, which names the leader's current snapshot.
    pub(super) fn on_snapshot_chunk<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        (epoch, position): (LeaderEpoch, i64),
        response: Option<FetchSnapshotResponse>,
    ) {
        if epoch != self.state.epoch() || !self.role.is_fetching_snapshot() {
            return;
        }
        self.role
            .set_fetching(Fetching::Due(cx.now.mono + super::follower::RETRY_BACKOFF));
        let response = response.filter(|response| response.error_code == ErrorCode::NONE);
        let topic = response.and_then(|response| response.topics.into_iter().next());
        let partition = topic.and_then(|topic| topic.partitions.into_iter().next());
        let Some(fetch) = &mut self.snapshot_fetch else {
            return;
        };
        let is_valid = |partition: &fetch_snapshot_response::PartitionSnapshot| {
            partition.error_code == ErrorCode::NONE
                && partition.position == position
                && (0..=SNAPSHOT_BYTES_MAX).contains(&partition.size)
        };
        let Some(partition) = partition.filter(is_valid) else {
            self.snapshot_fetch = None;
            return;
        };
        for slice in partition.unaligned_records.slices() {
            fetch.bytes.extend_from_slice(slice);
        }
        let (received, progress) = (
            fetch.bytes.len() as i64,
            !partition.unaligned_records.is_empty(),
        );
        let is_complete = received == partition.size && is_intact(fetch.bytes.clone().freeze());
        self.role.on_leader_contact(cx);
        if received < partition.size && progress {
            return self.resume_snapshot_fetch(cx, store);
        }
        if !is_complete {
            super::note(
                cx,
                "the metadata snapshot from the active controller is damaged; fetching it again"
                    .to_owned(),
            );
            self.snapshot_fetch = None;
            return;
        }
        let file = self
            .snapshot_fetch
            .as_ref()
            .map(|fetch| fetch.bytes.clone());
        let file = file.unwrap_or_default().freeze();
        if self
            .divergence
            .is_foreign_snapshot(cx, store, &self.log, &self.membership, file)
        {
            return self.reject_leader(cx, store);
        }
        if let Some((log, fetch)) = self.log.id().zip(self.snapshot_fetch.as_mut()) {
            let (name, content) = (fetch.id.file_name(), fetch.bytes.clone().freeze());
            fetch.storing = Some(store.replace_file(cx, log, &name, content));
            self.role.set_fetching(Fetching::Snapshot);
        }
    }

    /// Handles the completion of a file replacement. If it stored the fetched snapshot, the log is reset. False for any other file.
    pub(super) fn on_fetched_snapshot_stored<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        read: ReadId,
        result: &Result<(), String>,
    ) -> bool {
        let is_this_write = |fetch: &SnapshotFetch| fetch.storing == Some(read);
        let Some(log) = self
            .log
            .id()
            .filter(|_| self.snapshot_fetch.as_ref().is_some_and(is_this_write))
        else {
            return false;
        };
        let id = self
            .snapshot_fetch
            .take()
            .map_or(SnapshotId::BOOTSTRAP, |fetch| fetch.id);
        match result {
            Ok(()) => {
                cx.out.mark(Mark::SnapshotCopied);
                decision!(
                    cx.out,
                    Subject::Quorum,
                    "replaces its log by the leader's snapshot",
                    "the leader has deleted the records that it needs",
                    snapshot_end = id.end,
                    end = self.log.end()
                );
                self.reset_to_snapshot(cx, store, log, id);
            }
            Err(_) => self
                .role
                .set_fetching(Fetching::Due(cx.now.mono + super::follower::RETRY_BACKOFF)),
        }
        true
    }

    /// Empties the log so that it starts at the end of snapshot `id`, which is on disk.
    pub(super) fn reset_to_snapshot<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        log: trialog_wire::ids::LogId,
        id: SnapshotId,
    ) {
        self.phase = super::Phase::Emptying(id);
        self.divergence.forget_batches();
        self.applier.replace_image();
        store.truncate_fully(cx, log, id.end);
    }

    /// Handles a FetchSnapshot request by reading the file. [`Quorum::snapshot_response`] then builds the response.
    pub fn on_fetch_snapshot<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        request: &FetchSnapshotRequest,
    ) -> Result<ReadId, ErrorCode> {
        cx.wake(Trigger::Quorum);
        self.check_quorum_after_pause(cx);
        let topic = request.topics.first();
        let requested = topic.and_then(|topic| topic.partitions.first());
        let requested = requested.ok_or(ErrorCode::INVALID_REQUEST)?;
        let log = self.log.id().filter(|_| self.is_leading());
        let log = log.ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
        let epoch = LeaderEpoch(requested.current_leader_epoch);
        if epoch < self.state.epoch() {
            return Err(ErrorCode::FENCED_LEADER_EPOCH);
        } else if epoch > self.state.epoch() {
            return Err(ErrorCode::UNKNOWN_LEADER_EPOCH);
        }
        let id = SnapshotId {
            end: Offset(requested.snapshot_id.end_offset),
            epoch: LeaderEpoch(requested.snapshot_id.epoch),
        };
        if !self.snapshots.has(id) || id == SnapshotId::BOOTSTRAP {
            return Err(ErrorCode::SNAPSHOT_NOT_FOUND);
        }
        self.note_request(
            cx,
            ReplicaKey::new(request.replica_id, requested.replica_directory_id),
        );
        Ok(store.read_file(cx, log, &id.file_name()))
    }

    /// The response with the requested chunk of `file`, or with its error.
    #[must_use]
    pub fn snapshot_response(
        &self,
        request: &FetchSnapshotRequest,
        file: Result<Bytes, ErrorCode>,
    ) -> FetchSnapshotResponse {
        use fetch_snapshot_response::{
            LeaderIdAndEpoch, PartitionSnapshot, SnapshotId as TheirId, TopicSnapshot,
        };
        let topic = request.topics.first();
        let requested = topic.and_then(|topic| topic.partitions.first());
        let requested = requested.cloned().unwrap_or_default();
        let mut partition = PartitionSnapshot {
            snapshot_id: TheirId {
                end_offset: requested.snapshot_id.end_offset,
                epoch: requested.snapshot_id.epoch,
                ..Default::default()
            },
            current_leader: LeaderIdAndEpoch {
                leader_id: self.leader().map_or(-1, |leader| leader.0),
                leader_epoch: self.state.epoch().0,
                ..Default::default()
            },
            position: requested.position,
            ..Default::default()
        };
        let chunk = file.and_then(|file| {
            let from = usize::try_from(requested.position)
                .ok()
                .filter(|from| *from < file.len());
            let from = from.ok_or(ErrorCode::POSITION_OUT_OF_RANGE)?;
            let max_bytes = usize::try_from(request.max_bytes.min(CHUNK_BYTES)).unwrap_or(0);
            let to = from.saturating_add(max_bytes).min(file.len());
            Ok((file.len(), file.slice(from..to)))
        });
        match chunk {
            Ok((size, chunk)) => {
                partition.size = i64::try_from(size).unwrap_or(i64::MAX);
                partition.unaligned_records.push(chunk);
            }
            Err(code) => partition.error_code = code,
        }
        FetchSnapshotResponse {
            topics: vec![TopicSnapshot {
                name: Str::from_static(TOPIC),
                partitions: vec![partition],
                ..Default::default()
            }],
            ..Default::default()
        }
    }

    /// Is a fetched snapshot being written? The log is emptied afterwards, so until then this node neither fetches nor starts an election.
    pub(super) fn is_storing_snapshot(&self) -> bool {
        self.snapshot_fetch
            .as_ref()
            .is_some_and(|fetch| fetch.storing.is_some())
    }
}

/// Can every batch of the snapshot be read?
fn is_intact(file: Bytes) -> bool {
    let mut reader = CheckpointReader::new(file);
    loop {
        match reader.resume() {
            Ok(Some(_)) => {}
            Ok(None) => return true,
            Err(_) => return false,
        }
    }
}
