//! Passes requests to the quorum as the node's handlers do, one at a time for each connection.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use trialog_base::io::Cx;
use trialog_base::time::Instant;
use trialog_log::{LogEvent, ReadId};
use trialog_quorum::{FetchOutcome, FetchState, Quorum, ReplicaKey};
use trialog_sim_base::message;
use trialog_wire::ids::{ConnId, LeaderEpoch, NodeId, Uuid};
use trialog_wire::wire::{
    ApiKey, ApiVersionsResponse, ErrorCode, FetchRequest, FetchResponse, FetchSnapshotRequest,
    FetchSnapshotResponse, Message, Parts, Reader, RequestHeader, UpdateRaftVoterRequest,
    VoteRequest, response_frame,
};

use crate::corruption::Corruption;
use crate::log::MemoryLog;
use crate::setup::{LISTENER, voter};

/// The `node_endpoints` of a response.
macro_rules! leader_endpoints {
    ($response:ident, $quorum:expr) => {
        Vec::from_iter($quorum.leader_endpoint(LISTENER).map(|(id, (host, port))| {
            message!($response::NodeEndpoint {
                node_id: id.0,
                host: host.into(),
                port: port.into()
            })
        }))
    };
}

#[derive(Debug)]
pub struct Response {
    pub frame: Parts,
    /// The vote that it grants: the epoch and the candidate.
    pub vote: Option<(LeaderEpoch, NodeId)>,
    /// For a Vote: the later of the epochs in the request and in the response.
    pub election_epoch: Option<LeaderEpoch>,
}

/// A request, by what it waits for.
#[derive(Debug)]
enum Stage {
    Queued(Reader),
    Ready(Response),
    /// The sync of `quorum-state`.
    Unsaved(Response),
    /// Its deadline, or a change of [`Quorum::fetch_state`].
    Delayed(FetchRequest, Instant, FetchState),
    Reading(ReadId, FetchResponse),
    ReadingSnapshot(ReadId, FetchSnapshotRequest),
    /// Ready, except that its records may still be corrupted.
    Fetched(FetchResponse),
    FetchedSnapshot(FetchSnapshotResponse),
}

#[derive(Debug, Default)]
pub struct Server {
    pub corruption: Option<Corruption>,
    connections: BTreeMap<ConnId, VecDeque<(RequestHeader, Stage)>>,
}

impl Server {
    pub fn receive(&mut self, conn: ConnId, frame: Bytes) {
        let mut reader = Reader::new(frame);
        let header = RequestHeader::decode(&mut reader).expect("a valid request header");
        let requests = self.connections.entry(conn).or_default();
        requests.push_back((header, Stage::Queued(reader)));
    }

    pub fn close(&mut self, conn: ConnId) {
        self.connections.remove(&conn);
    }

    pub fn connections(&self) -> Vec<ConnId> {
        self.connections.keys().copied().collect()
    }

    pub fn next_deadline(&self) -> Option<Instant> {
        let deadlines =
            self.connections
                .values()
                .filter_map(|requests| match requests.front()? {
                    (_, Stage::Delayed(_, deadline, _)) => Some(*deadline),
                    _ => None,
                });
        deadlines.min()
    }

    pub fn on_log_event(&mut self, quorum: &Quorum, event: &LogEvent) {
        for (_, stage) in self.connections.values_mut().flatten() {
            match (&mut *stage, event) {
                (Stage::Reading(read, response), LogEvent::ReadDone(id, Ok(records)))
                    if read == id =>
                {
                    response.responses[0].partitions[0].records = Some(records.parts.clone());
                    *stage = Stage::Fetched(std::mem::take(response));
                }
                (Stage::ReadingSnapshot(read, request), LogEvent::FileRead(id, Ok(file)))
                    if read == id =>
                {
                    let file = file.clone().ok_or(ErrorCode::SNAPSHOT_NOT_FOUND);
                    *stage = Stage::FetchedSnapshot(quorum.snapshot_response(request, file));
                }
                _ => {}
            }
        }
    }

    /// Advances the requests until all of them wait, and returns the responses.
    pub fn poll(
        &mut self,
        cx: &mut Cx,
        quorum: &mut Quorum,
        log: &mut MemoryLog,
    ) -> Vec<(ConnId, Response)> {
        let mut responses = Vec::new();
        loop {
            let is_due = |(_, stage): &mut (RequestHeader, Stage)| match stage {
                Stage::Queued(_)
                | Stage::Ready(_)
                | Stage::Fetched(_)
                | Stage::FetchedSnapshot(_) => true,
                Stage::Unsaved(_) => !quorum.is_saving(),
                Stage::Delayed(_, deadline, seen) => {
                    *deadline <= cx.now.mono || *seen != quorum.fetch_state()
                }
                Stage::Reading(..) | Stage::ReadingSnapshot(..) => false,
            };
            let next = self.connections.iter_mut().find_map(|(conn, requests)| {
                Some((*conn, requests.pop_front_if(is_due)?, requests))
            });
            let Some((conn, (header, stage), requests)) = next else {
                return responses;
            };
            let stage = match stage {
                Stage::Ready(response) | Stage::Unsaved(response) => {
                    responses.push((conn, response));
                    continue;
                }
                Stage::Fetched(mut response) => {
                    if let Some(corruption) = &mut self.corruption
                        && let Some(records) = &mut response.responses[0].partitions[0].records
                    {
                        corruption.apply(cx.now.mono, records);
                    }
                    Stage::Ready(encode(&header, &response))
                }
                Stage::FetchedSnapshot(mut response) => {
                    if let Some(corruption) = &mut self.corruption {
                        let chunk = &mut response.topics[0].partitions[0].unaligned_records;
                        corruption.apply(cx.now.mono, chunk);
                    }
                    Stage::Ready(encode(&header, &response))
                }
                Stage::Queued(body) => handle(cx, quorum, log, &header, body),
                Stage::Delayed(request, deadline, _) => fetch(cx, quorum, log, request, deadline),
                Stage::Reading(..) | Stage::ReadingSnapshot(..) => stage,
            };
            requests.push_front((header, stage));
        }
    }
}

fn handle(
    cx: &mut Cx,
    quorum: &mut Quorum,
    log: &mut MemoryLog,
    header: &RequestHeader,
    body: Reader,
) -> Stage {
    match header.api {
        ApiKey::ApiVersions => Stage::Ready(encode(header, &api_versions())),
        ApiKey::Vote => {
            let request: VoteRequest = decode(header, body);
            let mut response = quorum.on_vote(cx, log, &request);
            response.node_endpoints = leader_endpoints!(vote_response, quorum);
            let candidate = &request.topics[0].partitions[0];
            let partition = &response.topics[0].partitions[0];
            let epoch = LeaderEpoch(candidate.replica_epoch.max(partition.leader_epoch));
            let is_vote = partition.vote_granted && !candidate.pre_vote;
            Stage::Unsaved(Response {
                vote: is_vote.then_some((
                    LeaderEpoch(candidate.replica_epoch),
                    NodeId(candidate.replica_id),
                )),
                election_epoch: Some(epoch),
                ..encode(header, &response)
            })
        }
        ApiKey::BeginQuorumEpoch => {
            let partitions = vec![quorum.on_begin_epoch(cx, log, &decode(header, body))];
            let response = message!(BeginQuorumEpochResponse {
                topics: vec![message!(begin_quorum_epoch_response::TopicData {
                    partitions
                })],
                node_endpoints: leader_endpoints!(begin_quorum_epoch_response, quorum),
            });
            Stage::Unsaved(encode(header, &response))
        }
        ApiKey::EndQuorumEpoch => {
            let error_code = quorum.on_end_epoch(cx, &decode(header, body));
            Stage::Unsaved(encode(
                header,
                &message!(EndQuorumEpochResponse { error_code }),
            ))
        }
        ApiKey::Fetch => {
            let request: FetchRequest = decode(header, body);
            let deadline = cx.now.mono + Duration::from_millis(request.max_wait_ms as u64);
            fetch(cx, quorum, log, request, deadline)
        }
        ApiKey::FetchSnapshot => {
            let request = decode(header, body);
            match quorum.on_fetch_snapshot(cx, log, &request) {
                Ok(read) => Stage::ReadingSnapshot(read, request),
                Err(code) => Stage::Ready(encode(
                    header,
                    &quorum.snapshot_response(&request, Err(code)),
                )),
            }
        }
        ApiKey::UpdateRaftVoter => {
            let request: UpdateRaftVoterRequest = decode(header, body);
            let voter = voter(ReplicaKey::new(
                request.voter_id,
                request.voter_directory_id,
            ));
            let result =
                quorum.update_voter(cx, log, LeaderEpoch(request.current_leader_epoch), voter);
            let error_code = result
                .err()
                .map_or(ErrorCode::NONE, |rejection| rejection.code);
            Stage::Ready(encode(
                header,
                &message!(UpdateRaftVoterResponse { error_code }),
            ))
        }
        api => panic!("received {}, which is not advertised", api.name()),
    }
}

fn fetch(
    cx: &mut Cx,
    quorum: &mut Quorum,
    log: &mut MemoryLog,
    request: FetchRequest,
    deadline: Instant,
) -> Stage {
    let (read, partition) = match quorum.on_fetch(cx, log, &request) {
        FetchOutcome::Empty(_) if cx.now.mono < deadline => {
            return Stage::Delayed(request, deadline, quorum.fetch_state());
        }
        FetchOutcome::Ready(partition) | FetchOutcome::Empty(partition) => (None, partition),
        FetchOutcome::Reading(read, partition) => (Some(read), partition),
    };
    let response = message!(FetchResponse {
        node_endpoints: leader_endpoints!(fetch_response, quorum),
        responses: vec![message!(fetch_response::FetchableTopicResponse {
            topic_id: Uuid::METADATA_TOPIC,
            partitions: vec![*partition],
        })],
    });
    match read {
        Some(read) => Stage::Reading(read, response),
        None => Stage::Fetched(response),
    }
}

fn api_versions() -> ApiVersionsResponse {
    let apis = [
        ApiKey::ApiVersions,
        ApiKey::Vote,
        ApiKey::BeginQuorumEpoch,
        ApiKey::EndQuorumEpoch,
        ApiKey::Fetch,
        ApiKey::FetchSnapshot,
        ApiKey::UpdateRaftVoter,
    ];
    let versions = |api: ApiKey| {
        message!(api_versions_response::ApiVersion {
            api_key: api.code(),
            max_version: *api.versions().end()
        })
    };
    message!(ApiVersionsResponse {
        api_keys: apis.map(versions).into(),
        supported_features: vec![message!(api_versions_response::SupportedFeatureKey {
            name: "kraft.version".into(),
            max_version: 1,
        })],
    })
}

pub fn decode<M: Message>(header: &RequestHeader, mut body: Reader) -> M {
    M::decode(&mut body, header.version).expect("a valid request")
}

fn encode<M: Message>(header: &RequestHeader, body: &M) -> Response {
    let frame = response_frame(header.api, header.version, header.correlation_id, body);
    Response {
        frame: frame.expect("a response that fits its version"),
        vote: None,
        election_epoch: None,
    }
}
