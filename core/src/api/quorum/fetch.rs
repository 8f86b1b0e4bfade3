//! Fetch and FetchSnapshot on a controller listener, by which voters and observers replicate the metadata log.

use std::collections::BTreeMap;

use bytes::Bytes;
use trialog_base::io::Cx;
use trialog_base::time::Instant;
use trialog_log::{LogStore, ReadError, ReadId, Records};
use trialog_quorum::{FetchOutcome, Quorum};
use trialog_wire::fetch_response::{FetchableTopicResponse, NodeEndpoint, PartitionData};
use trialog_wire::ids::{LeaderEpoch, Offset};
use trialog_wire::{
    ErrorCode, FetchRequest, FetchResponse, FetchSnapshotRequest, FetchSnapshotResponse,
    fetch_snapshot_response,
};

use super::cluster_id::ClusterIdCheck;
use crate::api::connection::Connections;
use crate::api::context::RequestContext;
use crate::api::delayed::{Delayed, millis};

/// The first version that can carry the leader, a divergence or a snapshot id. The listener also advertises older ones.
const QUORUM_FIELDS_SINCE: i16 = 12;

#[derive(Clone, Debug, Default)]
pub struct MetadataFetches {
    cluster_id: ClusterIdCheck,
    /// Fetches that found nothing new.
    waiting: Delayed<Box<PendingFetch>>,
    /// The state of the quorum when `waiting` was last checked.
    seen: Option<(LeaderEpoch, bool, Offset, Offset)>,
    /// Fetches that wait for a disk read, each with the rest of its response.
    reading: BTreeMap<ReadId, (Box<PendingFetch>, Box<PartitionData>)>,
    snapshot_reads: BTreeMap<ReadId, (RequestContext, FetchSnapshotRequest)>,
}

#[derive(Clone, Debug)]
struct PendingFetch {
    ctx: RequestContext,
    request: FetchRequest,
    deadline: Instant,
    /// The leader as of the last attempt to read.
    leader: Vec<NodeEndpoint>,
}

impl MetadataFetches {
    pub fn fetch(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        quorum: &mut Quorum,
        store: &mut LogStore,
        mut ctx: RequestContext,
        request: FetchRequest,
    ) {
        ctx.from_replica = true;
        // Version 15 moved the replica id; the unused field is -1.
        let sender = Some(request.replica_id.max(request.replica_state.replica_id));
        let cluster_id = request.cluster_id.as_ref();
        let is_foreign = self.cluster_id.rejects(store, cx, sender, cluster_id);
        if is_foreign || request.topics.is_empty() {
            let response = FetchResponse {
                error_code: match is_foreign {
                    true => ErrorCode::INCONSISTENT_CLUSTER_ID,
                    false => ErrorCode::INVALID_REQUEST,
                },
                ..Default::default()
            };
            return conns.respond(cx, &ctx, &response);
        }
        let deadline = cx.now.mono + millis(request.max_wait_ms);
        let fetch = Box::new(PendingFetch {
            ctx,
            request,
            deadline,
            leader: Vec::new(),
        });
        self.read(cx, conns, quorum, store, fetch);
    }

    fn read(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        quorum: &mut Quorum,
        store: &mut LogStore,
        mut fetch: Box<PendingFetch>,
    ) {
        fetch.leader = leader_endpoints!(NodeEndpoint, 17, quorum, fetch.ctx);
        let (id, deadline) = (fetch.ctx.id, fetch.deadline);
        match quorum.on_fetch(cx, store, &fetch.request) {
            FetchOutcome::Empty(_) if cx.now.mono < deadline => {
                self.waiting.insert(id, fetch, Some(deadline))
            }
            FetchOutcome::Ready(partition) | FetchOutcome::Empty(partition) => {
                fetch.respond(cx, conns, *partition)
            }
            FetchOutcome::Reading(read, partition) => {
                self.reading.insert(read, (fetch, partition));
            }
        }
    }

    /// Retries the waiting fetches if the log, the high watermark or the leader has changed.
    pub fn poll(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        quorum: &mut Quorum,
        store: &mut LogStore,
    ) {
        let state = quorum.fetch_state();
        if self.seen.replace(state) != Some(state) {
            for fetch in self.waiting.take_all() {
                self.read(cx, conns, quorum, store, fetch);
            }
        }
    }

    /// Completes the fetches whose `max_wait_ms` has passed.
    pub fn expire(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        quorum: &mut Quorum,
        store: &mut LogStore,
    ) {
        while let Some(fetch) = self.waiting.pop_expired(cx.now.mono) {
            self.read(cx, conns, quorum, store, fetch);
        }
    }

    /// True if one of these fetches waits for `read`.
    pub fn awaits(&self, read: ReadId) -> bool {
        self.reading.contains_key(&read)
    }

    pub fn on_read(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        read: ReadId,
        outcome: Result<Records, ReadError>,
    ) {
        if let Some((fetch, mut partition)) = self.reading.remove(&read) {
            match outcome {
                Ok(records) => partition.records = Some(records.parts),
                Err(error) => partition.error_code = ErrorCode(error.code()),
            }
            fetch.respond(cx, conns, *partition);
        }
    }

    pub fn fetch_snapshot(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        quorum: &mut Quorum,
        store: &mut LogStore,
        ctx: RequestContext,
        request: FetchSnapshotRequest,
    ) {
        let sender = Some(request.replica_id);
        let cluster_id = request.cluster_id.as_ref();
        if self.cluster_id.rejects(store, cx, sender, cluster_id) {
            let response = FetchSnapshotResponse {
                error_code: ErrorCode::INCONSISTENT_CLUSTER_ID,
                ..Default::default()
            };
            return conns.respond(cx, &ctx, &response);
        }
        match quorum.on_fetch_snapshot(cx, store, &request) {
            Ok(read) => {
                self.snapshot_reads.insert(read, (ctx, request));
            }
            Err(code) => conns.respond(
                cx,
                &ctx,
                &snapshot_response(quorum, &ctx, &request, Err(code)),
            ),
        }
    }

    pub fn on_snapshot_read(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        quorum: &Quorum,
        read: ReadId,
        content: Result<Option<Bytes>, String>,
    ) {
        if let Some((ctx, request)) = self.snapshot_reads.remove(&read) {
            // A newer snapshot may have replaced this one meanwhile.
            let content = content.ok().flatten().ok_or(ErrorCode::SNAPSHOT_NOT_FOUND);
            let response = snapshot_response(quorum, &ctx, &request, content);
            conns.respond(cx, &ctx, &response);
        }
    }

    pub fn next_deadline(&self) -> Option<Instant> {
        self.waiting.next_deadline()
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

impl PendingFetch {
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
