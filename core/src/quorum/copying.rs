//! A snapshot of the leader takes the place of a log that ends before the leader's begins: KIP-630's FetchSnapshot, both sides.
//!
//! Owns the copy that is under way. It is on disk, whole, before the log is emptied; a start that finds it beyond the log's end goes on from there.
//! What the image was before does not matter then: everything is handed on anew.

use bytes::{Bytes, BytesMut};

use super::follower::Fetching;
use super::voting::TOPIC;
use super::{
    Asked, CheckpointReader, MetadataLog, Quorum, QuorumEvent, ReplicaKey, Role, SnapshotId,
};
use crate::ids::{LeaderEpoch, Offset};
use crate::io::Cx;
use crate::log::ReadId;
use crate::mark::Mark;
use crate::wire::{
    ErrorCode, FetchSnapshotRequest, FetchSnapshotResponse, Str, fetch_snapshot_request,
    fetch_snapshot_response,
};

/// So many bytes of a snapshot are asked for at a time, and given at most.
const PIECE: i32 = 8 << 20;
/// No snapshot is larger, in bytes.
const SNAPSHOT_BYTES_MAX: i64 = 4 << 30;

/// A snapshot that comes from the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Copying {
    id: SnapshotId,
    bytes: BytesMut,
    /// It is whole, and on its way to the disk.
    storing: Option<ReadId>,
}

impl Quorum {
    /// The leader's log begins after the end of this one, and it has this snapshot.
    pub(super) fn begin_copy<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        id: SnapshotId,
    ) {
        self.copying = Some(Copying {
            id,
            bytes: BytesMut::new(),
            storing: None,
        });
        self.go_on_copying(cx, store);
    }

    fn go_on_copying<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L) {
        let (Some(copying), Some(leader)) = (&self.copying, self.leader()) else {
            return;
        };
        let (id, position) = (copying.id, copying.bytes.len() as i64);
        let epoch = self.state.epoch;
        let partition = fetch_snapshot_request::PartitionSnapshot {
            current_leader_epoch: epoch.0,
            snapshot_id: fetch_snapshot_request::SnapshotId {
                end_offset: id.end.0,
                epoch: id.epoch.0,
                ..Default::default()
            },
            position,
            replica_directory_id: self.directory_id,
            ..Default::default()
        };
        let request = FetchSnapshotRequest {
            cluster_id: store.cluster_id(),
            replica_id: self.config.node_id.0,
            max_bytes: PIECE,
            topics: vec![fetch_snapshot_request::TopicSnapshot {
                name: Str::from_static(TOPIC),
                partitions: vec![partition],
                ..Default::default()
            }],
            ..Default::default()
        };
        self.set_fetching(Fetching::Copying);
        let waiter = Asked::Snapshot { epoch, position };
        let patience = self.config.request_timeout;
        self.send(cx, leader, request.into(), patience, waiter);
    }

    /// The next piece of a snapshot is here. Without one the follower fetches again, and learns what there is now.
    pub(super) fn on_snapshot_piece<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        (epoch, position): (LeaderEpoch, i64),
        answer: Option<FetchSnapshotResponse>,
    ) {
        if epoch != self.state.epoch || !self.is_copying() {
            return;
        }
        self.set_fetching(Fetching::Due(cx.now.mono + super::follower::PAUSE));
        let answer = answer.filter(|answer| answer.error_code == ErrorCode::NONE);
        let topic = answer.and_then(|answer| answer.topics.into_iter().next());
        let told = topic.and_then(|topic| topic.partitions.into_iter().next());
        let Some(copying) = &mut self.copying else {
            return;
        };
        let fits = |told: &fetch_snapshot_response::PartitionSnapshot| {
            told.error_code == ErrorCode::NONE
                && told.position == position
                && (0..=SNAPSHOT_BYTES_MAX).contains(&told.size)
        };
        let Some(told) = told.filter(fits) else {
            self.copying = None;
            return;
        };
        for slice in told.unaligned_records.slices() {
            copying.bytes.extend_from_slice(slice);
        }
        let (have, progress) = (
            copying.bytes.len() as i64,
            !told.unaligned_records.is_empty(),
        );
        let whole = have == told.size && is_whole(copying.bytes.clone().freeze());
        self.heard(cx);
        if have < told.size && progress {
            return self.go_on_copying(cx, store);
        }
        if !whole {
            super::note(
                cx,
                "the metadata snapshot from the active controller is damaged; fetching it again"
                    .to_owned(),
            );
            self.copying = None;
            return;
        }
        let file = self.copying.as_ref().map(|copying| copying.bytes.clone());
        if self.is_foreign_snapshot(cx, store, file.unwrap_or_default().freeze()) {
            return self.reject_leader(cx, store);
        }
        if let Some((log, copying)) = self.log.zip(self.copying.as_mut()) {
            let (name, content) = (copying.id.file_name(), copying.bytes.clone().freeze());
            copying.storing = Some(store.replace_file(cx, log, &name, content));
            self.set_fetching(Fetching::Copying);
        }
    }

    /// A file was replaced: if it is the copy, the log begins anew behind it. False if it is not.
    pub(super) fn on_copy_stored<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        read: ReadId,
        result: &Result<(), String>,
    ) -> bool {
        let is_copy = |copying: &Copying| copying.storing == Some(read);
        let Some(log) = self
            .log
            .filter(|_| self.copying.as_ref().is_some_and(is_copy))
        else {
            return false;
        };
        let id = self
            .copying
            .take()
            .map_or(SnapshotId::BOOTSTRAP, |copying| copying.id);
        match result {
            Ok(()) => {
                cx.out.mark(Mark::SnapshotCopied);
                self.begin_behind(cx, store, log, id);
            }
            Err(_) => self.set_fetching(Fetching::Due(cx.now.mono + super::follower::PAUSE)),
        }
        true
    }

    /// The log ends before this snapshot, which is on disk: it begins anew behind it.
    pub(super) fn begin_behind<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        log: crate::ids::LogId,
        id: SnapshotId,
    ) {
        self.phase = super::Phase::Emptying(id);
        self.anew = true;
        self.divergence.forget_batches();
        self.in_flight.clear();
        self.handing = None;
        self.events.push_back(QuorumEvent::Anew);
        store.truncate_fully(cx, log, id.end);
    }

    /// Whoever copies the log asks for a piece of a snapshot. The file comes from disk, and [`Quorum::snapshot_piece`] makes the answer of it.
    pub fn on_fetch_snapshot<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        request: &FetchSnapshotRequest,
    ) -> Result<ReadId, ErrorCode> {
        let topic = request.topics.first();
        let asked = topic.and_then(|topic| topic.partitions.first());
        let asked = asked.ok_or(ErrorCode::INVALID_REQUEST)?;
        let log = self.log.filter(|_| self.is_leading());
        let log = log.ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
        if LeaderEpoch(asked.current_leader_epoch) != self.state.epoch {
            return Err(ErrorCode::FENCED_LEADER_EPOCH);
        }
        let id = SnapshotId {
            end: Offset(asked.snapshot_id.end_offset),
            epoch: LeaderEpoch(asked.snapshot_id.epoch),
        };
        if !self.snapshots.has(id) || id == SnapshotId::BOOTSTRAP {
            return Err(ErrorCode::SNAPSHOT_NOT_FOUND);
        }
        self.note_request(
            cx,
            ReplicaKey::new(request.replica_id, asked.replica_directory_id),
        );
        Ok(store.read_file(cx, log, &id.file_name()))
    }

    /// The answer with a piece of the file, or why there is none.
    #[must_use]
    pub fn snapshot_piece(
        &self,
        request: &FetchSnapshotRequest,
        file: Result<Bytes, ErrorCode>,
    ) -> FetchSnapshotResponse {
        use fetch_snapshot_response::{
            LeaderIdAndEpoch, PartitionSnapshot, SnapshotId as TheirId, TopicSnapshot,
        };
        let topic = request.topics.first();
        let asked = topic.and_then(|topic| topic.partitions.first());
        let asked = asked.cloned().unwrap_or_default();
        let mut told = PartitionSnapshot {
            snapshot_id: TheirId {
                end_offset: asked.snapshot_id.end_offset,
                epoch: asked.snapshot_id.epoch,
                ..Default::default()
            },
            current_leader: LeaderIdAndEpoch {
                leader_id: self.leader().map_or(-1, |leader| leader.0),
                leader_epoch: self.state.epoch.0,
                ..Default::default()
            },
            position: asked.position,
            ..Default::default()
        };
        let piece = file.and_then(|file| {
            let from = usize::try_from(asked.position)
                .ok()
                .filter(|from| *from < file.len());
            let from = from.ok_or(ErrorCode::POSITION_OUT_OF_RANGE)?;
            let most = usize::try_from(request.max_bytes.min(PIECE)).unwrap_or(0);
            let to = from.saturating_add(most).min(file.len());
            Ok((file.len(), file.slice(from..to)))
        });
        match piece {
            Ok((size, piece)) => {
                told.size = i64::try_from(size).unwrap_or(i64::MAX);
                told.unaligned_records.push(piece);
            }
            Err(code) => told.error_code = code,
        }
        FetchSnapshotResponse {
            topics: vec![TopicSnapshot {
                name: Str::from_static(TOPIC),
                partitions: vec![told],
                ..Default::default()
            }],
            ..Default::default()
        }
    }

    /// Is a snapshot on its way to the disk? The log is emptied when it gets there, so until then this node neither fetches nor stands.
    pub(super) fn is_storing_copy(&self) -> bool {
        self.copying
            .as_ref()
            .is_some_and(|own| own.storing.is_some())
    }

    fn is_copying(&self) -> bool {
        matches!(&self.role, Role::Follower(following) if following.fetching == Fetching::Copying)
    }
}

/// Can every batch of the snapshot be read?
fn is_whole(file: Bytes) -> bool {
    let mut reader = CheckpointReader::new(file);
    loop {
        match reader.go_on() {
            Ok(Some(_)) => {}
            Ok(None) => return true,
            Err(_) => return false,
        }
    }
}
