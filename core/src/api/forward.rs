//! Requests that the active controller decides on, when that is another node: they go there in an Envelope, and the client gets the answer as
//! if this node had given it. KIP-590.
//!
//! Owns who waits for such an answer. One whose controller is gone, or is no more the active one, is asked again, as by Kafka's brokers: a change that was
//! made all the same is then refused as made already.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};

use super::connection::Answer;
use super::dispatch::changes_metadata;
use super::{Api, Asked, Queued, Rooms};
use crate::config::Config;
use crate::ids::{NodeId, RequestId};
use crate::io::{CloseWhy, Cx, Room, Wake};
use crate::mutant::Mutant;
use crate::peer::{Failure, Peers, SetupTimeout};
use crate::time::Instant;
use crate::wire::{
    AllocateProducerIdsRequest, ApiKey, CreateTopicsRequest, DefaultPrincipalData, EncodeError,
    EnvelopeRequest, EnvelopeResponse, ErrorCode, InitProducerIdResponse, Message, Parts, Reader,
    RequestHeader, Str, response_frame,
};

/// So long a request is asked again and again; the client has given up by then.
const PATIENCE: Duration = Duration::from_secs(60);
/// So long one attempt waits for its answer: what is between the nodes may have forgotten their connection. Nothing that a controller decides on
/// takes as long.
const ATTEMPT: Duration = Duration::from_secs(10);
/// InitProducerId waits this long for a block of producer ids, then gets COORDINATOR_LOAD_IN_PROGRESS. Kafka returns that error without waiting.
const PRODUCER_IDS_TIMEOUT: Duration = Duration::from_secs(2);
/// Between two attempts.
const AGAIN: Duration = Duration::from_millis(50);
/// So many requests wait for the controller at most; further ones end their connections.
const WAITING_MAX: usize = 10_000;

/// What was asked of the controller.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Sent {
    Request(RequestId),
    /// A block of producer ids.
    Ids,
    /// Topics that clients asked for by asking for their metadata.
    Topics,
}

/// A client's request.
#[derive(Clone, Debug)]
struct Forwarded {
    request: Queued,
    until: Instant,
    /// Asked again then; `None` while an answer is awaited.
    again_at: Option<Instant>,
}

/// What waits for another node's decision.
#[derive(Clone, Debug)]
pub(super) struct Forwards {
    peers: Peers<Sent>,
    requests: BTreeMap<RequestId, Forwarded>,
    /// Producers that wait for a block of ids, each with its deadline.
    idless: VecDeque<(Instant, Queued)>,
    /// A block was asked for.
    asked_ids: bool,
    /// Topics were asked for: whoever needs another asks again.
    asked_topics: bool,
}

impl Forwards {
    pub(super) fn new(config: &Config) -> Forwards {
        let node = config.node_id();
        Forwards {
            peers: Peers::new(
                Room::Forward,
                format!("broker-{node}"),
                SetupTimeout::of(config),
            ),
            requests: BTreeMap::new(),
            idless: VecDeque::new(),
            asked_ids: false,
            asked_topics: false,
        }
    }

    pub(super) fn next_wakeup(&self) -> Option<(Instant, Wake)> {
        let again = self.requests.values().filter_map(|own| own.again_at).min();
        let expiry = self.idless.front().map(|(deadline, _)| *deadline);
        let again = again.into_iter().chain(expiry).min();
        let again = again.map(|at| (at, Wake::ControllerTimeout));
        again.into_iter().chain(self.peers.next_wakeup()).min()
    }
}

impl Api {
    /// The channel to the active controller.
    pub fn on_forwards(
        &mut self,
        rooms: &mut Rooms,
        cx: &mut Cx,
        conn: crate::ids::ConnId,
        frame: Option<Bytes>,
    ) -> bool {
        let peers = &mut self.forwards.peers;
        if !peers.has(conn) {
            return false;
        }
        match frame {
            Some(frame) => peers.frame(cx, conn, frame),
            None => peers.closed(cx, conn),
        }
        self.take_forwarded(rooms, cx);
        true
    }

    /// A connection to the active controller is open, or cannot be opened.
    pub fn on_forward_connected(
        &mut self,
        cx: &mut Cx,
        token: crate::io::Token,
        conn: Option<crate::ids::ConnId>,
    ) {
        match conn {
            Some(conn) => self.forwards.peers.connected(cx, token, conn),
            None => self.forwards.peers.connect_failed(cx, token),
        }
    }

    /// Another node decides on this request.
    pub(super) fn forward(&mut self, rooms: &mut Rooms, cx: &mut Cx, request: Queued) {
        let id = request.asked.id;
        if self.forwards.requests.len() >= WAITING_MAX {
            let why = CloseWhy::NewController;
            return self.connections.finish(id, Answer::Close(why), cx.out);
        }
        let forwarded = Forwarded {
            request,
            until: cx.now.mono + PATIENCE,
            again_at: Some(cx.now.mono),
        };
        self.forwards.requests.insert(id, forwarded);
        self.ask_controller(rooms, cx, id);
    }

    fn ask_controller(&mut self, rooms: &mut Rooms, cx: &mut Cx, id: RequestId) {
        if self.connections.is_gone(id) {
            self.forwards.requests.remove(&id);
            return;
        }
        let Some(forwarded) = self.forwards.requests.get_mut(&id) else {
            return;
        };
        if forwarded.until <= cx.now.mono {
            self.forwards.requests.remove(&id);
            let why = CloseWhy::NewController;
            return self.connections.finish(id, Answer::Close(why), cx.out);
        }
        let Some(controller) = rooms.other_controller() else {
            forwarded.again_at = Some(cx.now.mono + AGAIN);
            return;
        };
        forwarded.again_at = None;
        let host = self.connections.host_of(forwarded.request.asked.conn);
        let envelope = EnvelopeRequest {
            request_data: forwarded.request.frame.clone(),
            request_principal: principal(),
            client_host_address: address(host),
            ..Default::default()
        };
        let patience = forwarded.until.since(cx.now.mono).min(ATTEMPT);
        let peers = &mut self.forwards.peers;
        rooms.place_controller(cx, peers, controller);
        peers.ask(cx, controller, envelope, patience, Sent::Request(id));
        self.take_forwarded(rooms, cx);
    }

    /// Asks the controller to create topics.
    pub(super) fn forward_creation(
        &mut self,
        rooms: &Rooms,
        cx: &mut Cx,
        request: CreateTopicsRequest,
    ) {
        let Some(controller) = rooms
            .other_controller()
            .filter(|_| !self.forwards.asked_topics)
        else {
            return;
        };
        self.forwards.asked_topics = true;
        let peers = &mut self.forwards.peers;
        rooms.place_controller(cx, peers, controller);
        peers.ask(cx, controller, request, PATIENCE / 2, Sent::Topics);
    }

    /// A producer needs an id, and the block of this broker is used up.
    pub(super) fn wait_for_ids(&mut self, rooms: &Rooms, cx: &mut Cx, request: Queued) {
        let deadline = cx.now.mono + PRODUCER_IDS_TIMEOUT;
        self.forwards.idless.push_back((deadline, request));
        self.ask_for_ids(rooms, cx);
    }

    fn expire_id_waits(&mut self, rooms: &Rooms, cx: &mut Cx) {
        while self
            .forwards
            .idless
            .front()
            .is_some_and(|(deadline, _)| *deadline <= cx.now.mono)
            && let Some((_, request)) = self.forwards.idless.pop_front()
        {
            if cx.mutants.has(Mutant::AwaitProducerIdsForever) {
                self.wait_for_ids(rooms, cx, request);
                continue;
            }
            let response = InitProducerIdResponse {
                error_code: ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
                producer_id: -1,
                producer_epoch: -1,
                ..Default::default()
            };
            self.reply(cx, request.asked, &response);
        }
    }

    fn ask_for_ids(&mut self, rooms: &Rooms, cx: &mut Cx) {
        let forwards = &mut self.forwards;
        let Some(controller) = rooms.other_controller() else {
            return;
        };
        if forwards.asked_ids || forwards.idless.is_empty() {
            return;
        }
        forwards.asked_ids = true;
        let request = AllocateProducerIdsRequest {
            broker_id: rooms.node.0,
            broker_epoch: rooms.broker_epoch(),
            ..Default::default()
        };
        rooms.place_controller(cx, &mut forwards.peers, controller);
        let patience = PATIENCE / 12;
        forwards
            .peers
            .ask(cx, controller, request, patience, Sent::Ids);
    }

    /// Takes the controller's answers to those who wait.
    fn take_forwarded(&mut self, rooms: &mut Rooms, cx: &mut Cx) {
        while let Some(reply) = self.forwards.peers.next_reply() {
            let answer = reply.outcome;
            match reply.waiter {
                Sent::Topics => self.forwards.asked_topics = false,
                Sent::Ids => {
                    self.forwards.asked_ids = false;
                    let answer = answer.ok();
                    let block =
                        answer.and_then(|answer| answer.read::<AllocateProducerIdsRequest>());
                    if let Some(block) = block.filter(|own| own.error_code == ErrorCode::NONE) {
                        let (first, len) = (block.producer_id_start, block.producer_id_len);
                        self.producer_ids.take_block(first, len);
                        for (_, request) in std::mem::take(&mut self.forwards.idless) {
                            self.dispatch(rooms, cx, request);
                        }
                    }
                }
                Sent::Request(id) => {
                    let envelope = match answer {
                        Ok(answer) => answer.read::<EnvelopeRequest>(),
                        Err(Failure::Refused | Failure::TimedOut | Failure::Lost) => None,
                    };
                    self.take_enveloped(cx, id, envelope);
                }
            }
        }
    }

    fn take_enveloped(&mut self, cx: &mut Cx, id: RequestId, envelope: Option<EnvelopeResponse>) {
        let again = match envelope {
            Some(envelope) if envelope.error_code == ErrorCode::NONE => {
                self.forwards.requests.remove(&id);
                let body = envelope.response_data.unwrap_or_default();
                let answer = Answer::Frame(framed(body));
                return self.connections.finish(id, answer, cx.out);
            }
            Some(envelope) => envelope.error_code == ErrorCode::NOT_CONTROLLER,
            None => true,
        };
        if !again {
            self.forwards.requests.remove(&id);
            let why = CloseWhy::Malformed(
                "the controller could not decode the forwarded request".to_owned(),
            );
            return self.connections.finish(id, Answer::Close(why), cx.out);
        }
        if let Some(forwarded) = self.forwards.requests.get_mut(&id) {
            forwarded.again_at = Some(cx.now.mono + AGAIN);
        }
    }

    /// Who waits for a former controller asks the present one.
    pub(super) fn follow_controller(&mut self, rooms: &mut Rooms, cx: &mut Cx) {
        if let Some(controller) = rooms.quorum.leader() {
            self.forwards.peers.turn_to(cx, controller);
            self.take_forwarded(rooms, cx);
        }
    }

    /// Asks again where that is due; what this node decides on by now, it does.
    pub(super) fn forwards_wake(&mut self, rooms: &mut Rooms, cx: &mut Cx) {
        self.forwards.peers.on_wakeup(cx);
        self.take_forwarded(rooms, cx);
        let due = |own: &Forwarded| own.again_at.is_some_and(|at| at <= cx.now.mono);
        let due = self.forwards.requests.iter().filter(|(_, own)| due(own));
        let due: Vec<RequestId> = due.map(|(id, _)| *id).collect();
        for id in due {
            if !rooms.controller.is_active() {
                self.ask_controller(rooms, cx, id);
            } else if let Some(own) = self.forwards.requests.remove(&id)
                && !self.connections.is_gone(id)
            {
                self.queue.push_back(own.request);
            }
        }
        if rooms.controller.is_active() {
            let waiting = self.forwards.idless.drain(..);
            self.queue.extend(waiting.map(|(_, request)| request));
        } else {
            self.expire_id_waits(rooms, cx);
            self.ask_for_ids(rooms, cx);
        }
    }

    /// A request that another broker forwards: it is done here as if it had come from the client.
    pub(super) fn open_envelope(
        &mut self,
        rooms: &mut Rooms,
        cx: &mut Cx,
        asked: Asked,
        envelope: EnvelopeRequest,
    ) {
        let frame = envelope.request_data;
        let mut body = Reader::new(frame.clone());
        let header = RequestHeader::decode(&mut body).ok();
        let header = header.filter(|header| is_forwarded(header.api));
        let error_code = match (&header, rooms.controller.is_active()) {
            (_, false) => ErrorCode::NOT_CONTROLLER,
            (None, true) => ErrorCode::INVALID_REQUEST,
            (Some(_), true) => ErrorCode::NONE,
        };
        let Some(header) = header.filter(|_| error_code == ErrorCode::NONE) else {
            return self.refuse_envelope(cx, asked, error_code);
        };
        let inner = Asked {
            api: header.api,
            version: header.version,
            correlation_id: header.correlation_id,
            envelope: Some((asked.version, asked.correlation_id)),
            ..asked
        };
        let request = Queued {
            asked: inner,
            header,
            body,
            frame,
        };
        self.dispatch_in_turn(rooms, cx, request);
    }

    /// Tells the broker that forwarded a request why it is not done.
    pub(super) fn refuse_envelope(&mut self, cx: &mut Cx, asked: Asked, error_code: ErrorCode) {
        let (version, correlation_id) = asked
            .envelope
            .unwrap_or((asked.version, asked.correlation_id));
        let response = EnvelopeResponse {
            error_code,
            ..Default::default()
        };
        let outer = Asked {
            api: ApiKey::Envelope,
            version,
            correlation_id,
            envelope: None,
            ..asked
        };
        self.reply(cx, outer, &response);
    }
}

impl Rooms {
    /// The active controller, if it is another node.
    pub(super) fn other_controller(&self) -> Option<NodeId> {
        let leader = self.quorum.leader();
        leader.filter(|leader| *leader != self.node)
    }

    fn place_controller<W>(&self, cx: &mut Cx, peers: &mut Peers<W>, node: NodeId) {
        if let Some((host, port)) = self.quorum.address(node) {
            peers.place(cx, node, host, port);
        }
    }
}

/// Is it the active controller that answers such a request?
pub(super) fn is_forwarded(api: ApiKey) -> bool {
    let by_brokers = matches!(
        api,
        ApiKey::InitProducerId
            | ApiKey::AllocateProducerIds
            | ApiKey::AlterPartition
            | ApiKey::AssignReplicasToDirs
    );
    let only_told = matches!(
        api,
        ApiKey::DescribeQuorum | ApiKey::ListPartitionReassignments
    );
    (changes_metadata(api) && !by_brokers) || only_told
}

/// An answer in its envelope.
pub(super) fn enclose(
    (version, correlation_id): (i16, i32),
    frame: &Parts,
) -> Result<Parts, EncodeError> {
    let response = EnvelopeResponse {
        response_data: Some(frame.to_bytes().slice(4..)),
        ..Default::default()
    };
    response_frame(ApiKey::Envelope, version, correlation_id, &response)
}

/// `body` as a frame: its length goes before it.
fn framed(body: Bytes) -> Parts {
    let mut head = BytesMut::with_capacity(4);
    head.put_u32(u32::try_from(body.len()).unwrap_or(u32::MAX));
    let mut parts = Parts::new();
    parts.push(head.freeze());
    parts.push(body);
    parts
}

/// Everybody is anonymous: there is no authentication in this release. Kafka's principal, its version first.
fn principal() -> Option<Bytes> {
    let principal = DefaultPrincipalData {
        r#type: Str::from_static("User"),
        name: Str::from_static("ANONYMOUS"),
        ..Default::default()
    };
    let mut writer = crate::wire::Writer::new();
    writer.int16(0);
    principal.encode(&mut writer, 0).ok()?;
    Some(writer.into_bytes())
}

fn address(host: &str) -> Bytes {
    match host.trim_matches(['[', ']']).parse() {
        Ok(core::net::IpAddr::V4(address)) => Bytes::copy_from_slice(&address.octets()),
        Ok(core::net::IpAddr::V6(address)) => Bytes::copy_from_slice(&address.octets()),
        Err(_) => Bytes::from_static(&[127, 0, 0, 1]),
    }
}
