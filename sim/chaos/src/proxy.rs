//! The application's connections: splits their bytes into frames, and pairs each response with its request.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::{BufMut, Bytes, BytesMut};
use trialog_sim_hosted::View;
use trialog_wire::ids::{ConnId, NodeId};
use trialog_wire::wire::{
    self, ApiKey, ErrorCode, FrameDecoder, FrameError, Message, Reader, RequestHeader,
    response_correlation_id,
};

use crate::endpoints::Endpoints;
use crate::history::{Action, ClientNo, Exchange, Failure, History, Pending, Process, first_error};

/// One connection. The history sees requests when the application sends them, and responses when it receives them.
#[derive(Debug)]
pub struct Connection {
    pub id: ConnId,
    pub node: NodeId,
    process: Option<Process>,
    /// Known from the first request on.
    client: Option<ClientNo>,
    pub requests: FrameDecoder,
    pub responses: FrameDecoder,
    in_flight: VecDeque<InFlight>,
    /// The correlation id, API and version of every request that awaits its response.
    awaited: VecDeque<(i32, ApiKey, i16)>,
    pub endpoints: Endpoints,
    /// A request that waits for the end of a failover. The later ones wait behind it.
    pub held: Option<Bytes>,
    /// The application has closed its end, but the run still needs a response.
    pub is_abandoned: bool,
    /// It belongs to the user's check, so the history does not see it.
    pub is_of_check: bool,
    /// It loses a response only if the request has taken effect.
    pub delivers_rejections: bool,
}

/// A request that a fault can wait for.
#[derive(Debug)]
pub struct Observed {
    pub client: ClientNo,
    pub action: Action,
    pub correlation_id: i32,
    /// Of a commit or a heartbeat.
    pub group: Option<String>,
    /// The indexes of a write's batches in the history.
    pub attempts: Range<usize>,
    /// False for a write with `acks=0`.
    pub gets_response: bool,
}

#[derive(Debug)]
struct InFlight {
    correlation_id: i32,
    version: i16,
    pending: Pending,
    is_lost: bool,
}

/// The connection must be closed.
#[derive(Debug)]
pub struct Broken;

impl From<FrameError> for Broken {
    fn from(_: FrameError) -> Broken {
        Broken
    }
}

impl Connection {
    pub fn new(
        id: ConnId,
        node: NodeId,
        process: Option<Process>,
        request_bytes_max: u32,
    ) -> Connection {
        Connection {
            id,
            node,
            process,
            client: None,
            requests: FrameDecoder::new(request_bytes_max),
            responses: FrameDecoder::new(u32::MAX),
            in_flight: VecDeque::new(),
            awaited: VecDeque::new(),
            endpoints: Endpoints::default(),
            held: None,
            is_abandoned: false,
            is_of_check: false,
            delivers_rejections: false,
        }
    }

    pub fn next_request(&mut self) -> Result<Option<Bytes>, FrameError> {
        match self.held.take() {
            None => self.requests.next_frame(),
            held => Ok(held),
        }
    }

    /// `None` unless a fault can wait for this request. A malformed one is left to the broker.
    pub fn on_request(
        &mut self,
        frame: &Bytes,
        now: u64,
        view: View<'_>,
        history: &mut History,
    ) -> Option<Observed> {
        let mut body = Reader::new(frame.clone());
        let header = RequestHeader::decode(&mut body).ok()?;
        self.endpoints.on_request(&header);
        if self.is_of_check {
            return None;
        }
        let client = *self.client.get_or_insert_with(|| {
            history.clients.connect(
                header.client_id.as_deref().unwrap_or_default(),
                self.process,
            )
        });
        let exchange = Exchange {
            now,
            view,
            client,
            node: self.node,
            version: header.version,
        };
        let first_attempt = history.sends.attempts.len();
        let observed = history.on_request(&exchange, header.api, body.clone());
        let gets_response = !matches!(observed, Some((Some(Action::Write), None)));
        if gets_response {
            self.awaited
                .push_back((header.correlation_id, header.api, header.version));
        }
        let (action, pending) = observed?;
        if let Some(pending) = pending {
            self.in_flight.push_back(InFlight {
                correlation_id: header.correlation_id,
                version: header.version,
                pending,
                is_lost: false,
            });
        }
        let action = action?;
        Some(Observed {
            client,
            action,
            correlation_id: header.correlation_id,
            group: group_of(&header, body).filter(|_| action != Action::Read),
            attempts: first_attempt..history.sends.attempts.len(),
            gets_response,
        })
    }

    /// Whether the next response has the id of a new group member.
    pub fn awaits_member_id(&self) -> bool {
        self.in_flight
            .front()
            .is_some_and(|request| matches!(request.pending, Pending::FirstJoin(_)))
    }

    /// Has the connection break instead of delivering the response to the last request. False if none is due, as with `acks=0`.
    pub fn lose_response(&mut self) -> bool {
        self.in_flight
            .back_mut()
            .map(|request| request.is_lost = true)
            .is_some()
    }

    /// The next response for the application, with its length.
    pub fn next_response(
        &mut self,
        now: u64,
        view: View<'_>,
        history: &mut History,
    ) -> Result<Option<Bytes>, Broken> {
        let Some(frame) = self.responses.next_frame()? else {
            return Ok(None);
        };
        let id = response_correlation_id(&frame).ok();
        if let Some(client) = self.client
            && let Some(mut request) = self
                .in_flight
                .pop_front_if(|request| Some(request.correlation_id) == id)
        {
            let exchange = Exchange {
                now,
                view,
                client,
                node: self.node,
                version: request.version,
            };
            if request.is_lost
                && !(self.delivers_rejections
                    && request
                        .pending
                        .is_rejected_by(frame.clone(), request.version))
            {
                history.on_lost_response(&exchange, &mut request.pending, frame);
                self.in_flight.push_front(request);
                return Err(Broken);
            }
            history.on_response(&exchange, request.pending, frame.clone());
        }
        if let Some((_, api, version)) = self.awaited.pop_front_if(|request| Some(request.0) == id)
            && let Some(code) = first_error(api, version, &frame)
        {
            self.note_failure(now, api, Some(code), history);
        }
        let translated = self.endpoints.translate(&frame);
        Ok(Some(translated.unwrap_or_else(|| with_length(&frame))))
    }

    pub fn on_close(self, now: u64, history: &mut History) {
        if let Some(&(_, api, _)) = self.awaited.front() {
            self.note_failure(now, api, None, history);
        }
        if let Some(client) = self.client {
            history.on_disconnect(
                now,
                client,
                self.in_flight.into_iter().map(|request| request.pending),
            );
        }
    }

    fn note_failure(&self, at: u64, api: ApiKey, code: Option<ErrorCode>, history: &mut History) {
        if let Some(client) = self.client.filter(|_| !self.is_abandoned) {
            let node = self.node;
            let failure = Failure {
                at,
                node,
                api,
                code,
            };
            history.clients.on_failure(client, failure);
        }
    }
}

/// The group of a request that can be a commit or a heartbeat.
fn group_of(header: &RequestHeader, mut body: Reader) -> Option<String> {
    macro_rules! group {
        ($request:ident) => {
            wire::$request::decode(&mut body, header.version)
                .ok()?
                .group_id
        };
    }
    let group = match header.api {
        ApiKey::OffsetCommit => group!(OffsetCommitRequest),
        ApiKey::TxnOffsetCommit => group!(TxnOffsetCommitRequest),
        ApiKey::ShareFetch => group!(ShareFetchRequest)?,
        ApiKey::ShareAcknowledge => group!(ShareAcknowledgeRequest)?,
        ApiKey::Heartbeat => group!(HeartbeatRequest),
        ApiKey::ConsumerGroupHeartbeat => group!(ConsumerGroupHeartbeatRequest),
        ApiKey::ShareGroupHeartbeat => group!(ShareGroupHeartbeatRequest),
        ApiKey::StreamsGroupHeartbeat => group!(StreamsGroupHeartbeatRequest),
        _ => return None,
    };
    Some(group.to_string())
}

pub fn with_length(frame: &[u8]) -> Bytes {
    let mut bytes = BytesMut::with_capacity(size_of::<u32>() + frame.len());
    bytes.put_u32(frame.len() as u32);
    bytes.put_slice(frame);
    bytes.freeze()
}
