//! Fetch and FetchSnapshot on a controller listener, by which voters and observers replicate the metadata log.

use bytes::Bytes;
use trialog_base::io::Cx;
use trialog_base::time::Instant;
use trialog_log::ReadId;
use trialog_quorum::{FetchOutcome, FetchState, Quorum};
use trialog_wire::fetch_response::{FetchableTopicResponse, NodeEndpoint, PartitionData};
use trialog_wire::{
    ErrorCode, FetchRequest, FetchResponse, FetchSnapshotRequest, FetchSnapshotResponse,
    fetch_snapshot_response,
};

use super::cluster_id::ClusterIdCheck;
use crate::api::connection::Connections;
use crate::api::context::RequestContext;
use crate::api::delayed::{DelayedOperation, DelayedOperations, Key, Progress, millis};
use crate::api::env::Env;

/// The first version that can carry the leader, a divergence or a snapshot id. The listener also advertises older ones.
const QUORUM_FIELDS_SINCE: i16 = 12;

#[derive(Clone, Debug, Default)]
pub struct MetadataFetches {
    cluster_id: ClusterIdCheck,
    /// The state of the quorum when [`Key::MetadataLog`] last fired.
    seen: Option<FetchState>,
}

#[derive(Clone, Debug)]
struct PendingFetch {
    ctx: RequestContext,
    request: FetchRequest,
    deadline: Instant,
    /// The leader as of the last attempt to read.
    leader: Vec<NodeEndpoint>,
    /// The disk read in flight, and the rest of the response. Without one, the fetch waits for new records.
    reading: Option<(ReadId, Box<PartitionData>)>,
}

impl MetadataFetches {
    /// True if the log, the high watermark or the leader has changed since the last call.
    pub fn has_log_changed(&mut self, quorum: &Quorum) -> bool {
        let state = Some(quorum.fetch_state());
        std::mem::replace(&mut self.seen, state) != state
    }
}

pub fn fetch(
    cx: &mut Cx,
    env: &mut Env,
    delayed: &mut DelayedOperations,
    mut ctx: RequestContext,
    request: FetchRequest,
) {
    ctx.from_replica = true;
    // Version 15 moved the replica id; the unused field is -1.
    let sender = Some(request.replica_id.max(request.replica_state.replica_id));
    let cluster_id = request.cluster_id.as_ref();
    let is_foreign =
        env.handlers
            .metadata_fetch
            .cluster_id
            .rejects(env.logs.store, cx, sender, cluster_id);
    if is_foreign || request.topics.is_empty() {
        let response = FetchResponse {
            error_code: match is_foreign {
                true => ErrorCode::INCONSISTENT_CLUSTER_ID,
                false => ErrorCode::INVALID_REQUEST,
            },
            ..Default::default()
        };
        return env.conns.respond(cx, &ctx, &response);
    }
    let deadline = cx.now.mono + millis(request.max_wait_ms);
    let fetch = Box::new(PendingFetch {
        ctx,
        request,
        deadline,
        leader: Vec::new(),
        reading: None,
    });
    fetch.read(cx, env, delayed);
}

pub fn fetch_snapshot(
    cx: &mut Cx,
    env: &mut Env,
    delayed: &mut DelayedOperations,
    ctx: RequestContext,
    request: FetchSnapshotRequest,
) {
    let sender = Some(request.replica_id);
    let cluster_id = request.cluster_id.as_ref();
    if env
        .handlers
        .metadata_fetch
        .cluster_id
        .rejects(env.logs.store, cx, sender, cluster_id)
    {
        let response = FetchSnapshotResponse {
            error_code: ErrorCode::INCONSISTENT_CLUSTER_ID,
            ..Default::default()
        };
        return env.conns.respond(cx, &ctx, &response);
    }
    if !matches!(&request.topics[..], [topic] if topic.partitions.len() == 1) {
        let response = FetchSnapshotResponse {
            error_code: ErrorCode::INVALID_REQUEST,
            ..Default::default()
        };
        return env.conns.respond(cx, &ctx, &response);
    }
    match env.quorum.on_fetch_snapshot(cx, env.logs.store, &request) {
        Ok(read) => {
            let (id, content) = (ctx.id, None);
            let pending = SnapshotRead {
                ctx,
                request,
                read,
                content,
            };
            delayed.insert(cx, env.logs.partitions, id, Box::new(pending), None);
        }
        Err(code) => env.conns.respond(
            cx,
            &ctx,
            &snapshot_response(env.quorum, &ctx, &request, Err(code)),
        ),
    }
}

/// A FetchSnapshot that waits for the disk.
#[derive(Clone, Debug)]
struct SnapshotRead {
    ctx: RequestContext,
    request: FetchSnapshotRequest,
    read: ReadId,
    /// Stays `None` if a newer snapshot has replaced this one meanwhile.
    content: Option<Bytes>,
}

impl DelayedOperation for SnapshotRead {
    fn for_each_key(&self, visit: &mut dyn FnMut(Key)) {
        visit(Key::Read(self.read));
    }

    fn try_complete(&mut self, _: &mut Cx, _: &mut Env, progress: Progress) -> bool {
        if let Progress::File(Ok(content)) = progress {
            self.content = content;
        }
        true
    }

    fn complete(self: Box<Self>, cx: &mut Cx, env: &mut Env, _: &mut DelayedOperations) {
        let content = self.content.ok_or(ErrorCode::SNAPSHOT_NOT_FOUND);
        let response = snapshot_response(env.quorum, &self.ctx, &self.request, content);
        env.conns.respond(cx, &self.ctx, &response);
    }
}

fn snapshot_response(
    quorum: &Quorum,
    ctx: &RequestContext,
    request: &FetchSnapshotRequest,
    file: Result<Bytes, ErrorCode>,
) -> FetchSnapshotResponse {
    FetchSnapshotResponse {
        node_endpoints: leader_endpoints!(fetch_snapshot_response::NodeEndpoint, 1, quorum, ctx),
        ..quorum.snapshot_response(request, file)
    }
}

impl DelayedOperation for PendingFetch {
    fn for_each_key(&self, visit: &mut dyn FnMut(Key)) {
        visit(
            self.reading
                .as_ref()
                .map_or(Key::MetadataLog, |(read, _)| Key::Read(*read)),
        );
    }

    fn try_complete(&mut self, _: &mut Cx, _: &mut Env, progress: Progress) -> bool {
        if let (Progress::Read(_, outcome), Some((_, partition))) = (progress, &mut self.reading) {
            match outcome {
                Ok(records) => partition.records = Some(records.parts),
                Err(error) => partition.error_code = ErrorCode(error.code()),
            }
        }
        true
    }

    fn complete(mut self: Box<Self>, cx: &mut Cx, env: &mut Env, delayed: &mut DelayedOperations) {
        match self.reading.take() {
            Some((_, partition)) => self.respond(cx, env.conns, *partition),
            None => self.read(cx, env, delayed),
        }
    }
}

impl PendingFetch {
    fn read(mut self: Box<Self>, cx: &mut Cx, env: &mut Env, delayed: &mut DelayedOperations) {
        self.leader = leader_endpoints!(NodeEndpoint, 17, env.quorum, self.ctx);
        let (id, deadline) = (self.ctx.id, self.deadline);
        match env.quorum.on_fetch(cx, env.logs.store, &self.request) {
            FetchOutcome::Empty(_) if cx.now.mono < deadline => {
                delayed.insert(cx, env.logs.partitions, id, self, Some(deadline))
            }
            FetchOutcome::Ready(partition) | FetchOutcome::Empty(partition) => {
                self.respond(cx, env.conns, *partition)
            }
            FetchOutcome::Reading(read, partition) => {
                self.reading = Some((read, partition));
                delayed.insert(cx, env.logs.partitions, id, self, None);
            }
        }
    }

    fn respond(&self, cx: &mut Cx, conns: &mut Connections, mut partition: PartitionData) {
        if self.ctx.version < QUORUM_FIELDS_SINCE {
            partition.current_leader = Default::default();
            partition.diverging_epoch = Default::default();
            partition.snapshot_id = Default::default();
        }
        let topic = self.request.topics.first();
        let response = FetchResponse {
            node_endpoints: self.leader.clone(),
            responses: vec![FetchableTopicResponse {
                topic: topic.map(|topic| topic.topic.clone()).unwrap_or_default(),
                topic_id: topic.map(|topic| topic.topic_id).unwrap_or_default(),
                partitions: vec![partition],
                ..Default::default()
            }],
            ..Default::default()
        };
        conns.respond(cx, &self.ctx, &response);
    }
}
