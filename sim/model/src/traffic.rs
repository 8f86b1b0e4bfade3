//! Pairs the responses on a node's connections with their requests.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use trialog_base::io::{Effect, Input};
use trialog_sim_base::net::{ConnRole, conn_role};
use trialog_wire::ids::ConnId;
use trialog_wire::wire::{
    ApiKey, EnvelopeRequest, Parts, Reader, Request, RequestHeader, decode_response,
    response_correlation_id,
};

/// A request that a node has sent or received.
#[derive(Clone, Debug)]
pub struct Call {
    /// Its connection.
    pub conn: ConnId,
    /// Its API.
    pub api: ApiKey,
    /// Its version.
    pub version: i16,
    /// The id that its response repeats.
    pub correlation_id: i32,
    /// When the node sent or received it.
    pub at: u64,
    /// Whether an earlier request on the connection had no response yet.
    pub is_queued: bool,
    body: Reader,
}

/// A response and its request.
#[derive(Clone, Debug)]
pub struct Reply {
    /// The request.
    pub call: Call,
    /// The bytes of the response.
    pub frame: Bytes,
}

/// A message that a node has sent or received.
#[derive(Clone, Debug)]
pub enum Packet {
    /// A request.
    Request(Call),
    /// A response, with its request.
    Response(Reply),
}

/// The requests in flight on the connections of one node.
#[derive(Clone, Debug, Default)]
pub struct Traffic(BTreeMap<ConnId, VecDeque<Call>>);

impl Call {
    /// The request in a frame without its length prefix.
    pub fn parse(conn: ConnId, frame: Bytes, at: u64) -> Option<Call> {
        let mut body = Reader::new(frame);
        let RequestHeader {
            api,
            version,
            correlation_id,
            ..
        } = RequestHeader::decode(&mut body).ok()?;
        Some(Call {
            conn,
            api,
            version,
            correlation_id,
            at,
            is_queued: false,
            body,
        })
    }

    /// The request, if it is an `R`.
    pub fn decode<R: Request>(&self) -> Option<R> {
        (self.api == R::API).then(|| R::decode(&mut self.body.clone(), self.version).ok())?
    }

    /// The forwarded request, if this is an Envelope.
    pub fn forwarded(&self) -> Option<Call> {
        Call::parse(
            self.conn,
            self.decode::<EnvelopeRequest>()?.request_data,
            self.at,
        )
    }

    /// Identifies the request among those of its node.
    pub fn id(&self) -> (ConnId, i32) {
        (self.conn, self.correlation_id)
    }

    /// Whether it arrived on a connection of a client.
    pub fn is_from_client(&self) -> bool {
        matches!(conn_role(self.conn), ConnRole::ServesClient)
    }
}

impl Reply {
    /// The response, if the request is an `R`.
    pub fn decode<R: Request>(&self) -> Option<R::Response> {
        let frame = (self.call.api == R::API).then(|| self.frame.clone())?;
        Some(decode_response::<R>(frame, self.call.version).ok()?.1)
    }
}

impl Traffic {
    /// Tracks an input, and returns its message.
    pub fn receive(&mut self, input: &Input, now: u64) -> Option<Packet> {
        if let Input::Closed { conn, .. } = input {
            self.0.remove(conn);
        }
        let Input::Frame { conn, frame } = input else {
            return None;
        };
        match conn_role(*conn) {
            ConnRole::Outbound => self.response(*conn, frame.clone()),
            ConnRole::ServesClient | ConnRole::ServesNode => {
                self.request(*conn, frame.clone(), now)
            }
        }
    }

    /// Tracks an effect, and returns its message.
    pub fn send(&mut self, effect: &Effect, now: u64) -> Option<Packet> {
        let Effect::Send { conn, parts } = effect else {
            return None;
        };
        let frame = parts.to_bytes().slice(size_of::<u32>()..);
        match conn_role(*conn) {
            ConnRole::Outbound => self.request(*conn, frame, now),
            ConnRole::ServesClient | ConnRole::ServesNode => self.response(*conn, frame),
        }
    }

    /// Whether no request on the connection awaits a response.
    pub fn is_idle(&self, conn: ConnId) -> bool {
        self.0.get(&conn).is_none_or(VecDeque::is_empty)
    }

    fn request(&mut self, conn: ConnId, frame: Bytes, now: u64) -> Option<Packet> {
        let mut call = Call::parse(conn, frame, now)?;
        let in_flight = self.0.entry(conn).or_default();
        call.is_queued = !in_flight.is_empty();
        in_flight.push_back(call.clone());
        Some(Packet::Request(call))
    }

    fn response(&mut self, conn: ConnId, frame: Bytes) -> Option<Packet> {
        let id = response_correlation_id(&frame).ok()?;
        let in_flight = self.0.get_mut(&conn)?;
        // A Produce with acks=0 gets no response.
        let call =
            std::iter::from_fn(|| in_flight.pop_front()).find(|call| call.correlation_id == id)?;
        Some(Packet::Response(Reply { call, frame }))
    }
}

/// The size of a frame's length prefix.
pub const LENGTH: usize = 4;

/// Decodes the message that follows a header.
pub fn body<M: trialog_wire::wire::Message>(reader: &mut Reader, version: i16) -> Option<M> {
    M::decode(reader, version).ok()
}

/// Decodes the response in a frame.
pub fn response_body<R: Request>(parts: &Parts, version: i16) -> Option<R::Response> {
    let frame = parts.to_bytes().slice(LENGTH..);
    decode_response::<R>(frame, version)
        .ok()
        .map(|(_, body)| body)
}
