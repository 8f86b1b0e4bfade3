//! Follows the connections of one node: pairs responses with their requests, and identifies the other side.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use bytes::Bytes;
use trialog_base::io::Token;
use trialog_core::node::Node;
use trialog_wire::ids::ConnId;
use trialog_wire::wire::{Reader, RequestHeader};

use crate::metadata::Metadata;
use crate::wire::{Exchange, Subject};
use trialog_sim_trace::SLOW;
use trialog_sim_trace::{Body, Event, Kind, Message, Rank};

/// Requests with `acks=0` get no response, so a connection forgets the oldest beyond this number.
const PENDING_MAX: usize = 1024;

#[derive(Clone, Debug, Default)]
pub struct Connections {
    connecting: Vec<(Token, Option<i32>)>,
    open: BTreeMap<ConnId, Connection>,
}

#[derive(Clone, Debug, Default)]
struct Connection {
    /// Whether this node opened it, and so sends the requests.
    is_outbound: bool,
    peer: Option<i32>,
    pending: VecDeque<Request>,
    /// The last content by API, direction and subject, to recognize repetitions.
    last: BTreeMap<(&'static str, bool, Subject), Body>,
}

#[derive(Clone, Debug)]
struct Request {
    at: u64,
    header: RequestHeader,
    frame: Bytes,
}

/// A frame without its length, as a node sends or receives it.
pub struct Frame {
    pub at: u64,
    pub node: i32,
    pub conn: ConnId,
    pub outgoing: bool,
    pub bytes: Bytes,
}

impl Connections {
    pub fn connecting(&mut self, token: Token, node: &Node, host: &str, port: u16) {
        let quorum = node.quorum();
        let mut known = quorum.voters().ids().into_iter().chain(quorum.leader());
        let voter = known.find(|id| quorum.address(*id) == Some((host, port)));
        let controller = node.image().controllers.values().find(|controller| {
            let mut endpoints = controller.end_points.iter();
            endpoints.any(|endpoint| &*endpoint.host == host && endpoint.port == port)
        });
        let broker = node.image().brokers.values().find(|broker| {
            broker
                .end_points
                .iter()
                .any(|endpoint| &*endpoint.host == host && endpoint.port == port)
        });
        let peer = voter
            .map(|voter| voter.0)
            .or(controller.map(|controller| controller.controller_id))
            .or(broker.map(|broker| broker.broker_id));
        self.connecting.push((token, peer));
    }

    /// An attempt to connect has ended; without `conn`, it has failed.
    pub fn connected(&mut self, token: Token, conn: Option<ConnId>) {
        let attempt = self
            .connecting
            .extract_if(.., |(pending, _)| *pending == token)
            .next();
        if let Some(conn) = conn {
            let peer = attempt.and_then(|(_, peer)| peer);
            self.open.insert(
                conn,
                Connection {
                    is_outbound: true,
                    peer,
                    ..Connection::default()
                },
            );
        }
    }

    pub fn closed(&mut self, conn: ConnId) {
        self.open.remove(&conn);
    }

    /// The client id of a frame's request, and one event for each of its subjects. `None` if it is malformed.
    pub fn decode(
        &mut self,
        frame: &Frame,
        names: &Metadata,
        is_simulated: bool,
    ) -> Option<(String, Vec<Event>)> {
        let connection = self.open.entry(frame.conn).or_default();
        let response = frame.outgoing != connection.is_outbound;
        let request = match response {
            true => connection.take_request(&frame.bytes)?,
            false => connection.add_request(frame)?,
        };
        let header = &request.header;
        let client_id = header.client_id.as_deref().unwrap_or_default();
        let peer = if connection.is_outbound {
            connection.peer
        } else {
            node_in(client_id)
        };
        let exchange = Exchange {
            header,
            request: &request.frame,
            response: response.then_some(&frame.bytes),
            names,
            is_simulated,
        };
        let api = header.api.name();
        let events = exchange.parts().into_iter().map(|part| {
            let (subject, mut body) = (part.subject, part.body);
            if connection
                .last
                .insert((api, response, subject.clone()), body.clone())
                .as_ref()
                == Some(&body)
            {
                body.rank = Rank::Idle;
            }
            let message = Message {
                api,
                version: header.version,
                correlation_id: header.correlation_id,
                response,
                outgoing: frame.outgoing,
                peer,
                latency_ns: response.then(|| frame.at.saturating_sub(request.at)),
                transit_ns: None,
                undelivered: false,
                body,
            };
            Event {
                client: (peer.is_none() && !connection.is_outbound).then(|| client_id.to_owned()),
                topic: subject.topic,
                partition: subject.partition,
                group: subject.group,
                ..Event::new(frame.at, Some(frame.node), Kind::Message(Box::new(message)))
            }
        });
        Some((client_id.to_owned(), events.collect()))
    }
}

impl Connection {
    fn add_request(&mut self, frame: &Frame) -> Option<Request> {
        let header = RequestHeader::decode(&mut Reader::new(frame.bytes.clone())).ok()?;
        if self.pending.len() == PENDING_MAX {
            self.pending.pop_front();
        }
        self.pending.push_back(Request {
            at: frame.at,
            header,
            frame: frame.bytes.clone(),
        });
        self.pending.back().cloned()
    }

    fn take_request(&mut self, response: &[u8]) -> Option<Request> {
        let id = i32::from_be_bytes(*response.first_chunk()?);
        let position = self
            .pending
            .iter()
            .position(|request| request.header.correlation_id == id)?;
        self.pending.drain(..=position).next_back()
    }
}

/// The node that uses this client id, such as `broker-2-fetcher`.
fn node_in(client_id: &str) -> Option<i32> {
    let rest = client_id
        .strip_prefix("broker-")
        .or(client_id.strip_prefix("controller-"))?;
    rest.trim_end_matches("-fetcher").parse().ok()
}

/// Messages between simulated nodes. Both ends see each, but the trace shows an arrival only if it is late.
#[derive(Clone, Debug, Default)]
pub struct InTransit {
    /// Indexes of the sender's events, by sender and receiver, client id, API and correlation id.
    sent: BTreeMap<([i32; 2], String, &'static str, i32), Range<usize>>,
}

impl InTransit {
    /// Links the events of a frame to those of its other end, before they are appended to `trace`.
    pub fn link(
        &mut self,
        frame: &Frame,
        client_id: String,
        events: &mut Vec<Event>,
        trace: &mut [Event],
    ) {
        let Some(&Message {
            peer: Some(peer),
            api,
            correlation_id,
            ..
        }) = events.first().and_then(Event::message)
        else {
            return;
        };
        let ends = if frame.outgoing {
            [frame.node, peer]
        } else {
            [peer, frame.node]
        };
        let key = (ends, client_id, api, correlation_id);
        if frame.outgoing {
            self.sent
                .insert(key, trace.len()..trace.len() + events.len());
            set_transit(events, None);
        } else if let Some(sent) = self.sent.remove(&key) {
            let transit = frame.at - trace[sent.start].at_ns;
            set_transit(&mut trace[sent], Some(transit));
            set_transit(events, Some(transit));
            if transit < SLOW {
                events.clear();
            }
        }
    }
}

fn set_transit(events: &mut [Event], transit: Option<u64>) {
    for event in events {
        if let Kind::Message(message) = &mut event.kind {
            (message.transit_ns, message.undelivered) = (transit, transit.is_none());
        }
    }
}
