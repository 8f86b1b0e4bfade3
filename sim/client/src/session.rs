//! The part that all clients share: one connection to a broker, negotiated versions, and requests with their responses in order.
//!
//! Owns connecting with backoff, the ApiVersions handshake, correlation ids, request timeouts and framing. It knows no other API: the owner
//! identifies each request with a tag `T`.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::net::ToClient;
use trialog_sim_base::text::plain;
use trialog_sim_base::{Grade, Invariant};
use trialog_wire::wire::{
    self, ApiKey, ApiVersionsRequest, ErrorCode, FrameDecoder, Request, decode_response,
    request_frame,
};

use crate::{Cx, Line, NetAction};

/// A client's connection settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Profile {
    /// How many versions it is behind the newest one, modulo the supported range. Below 0, its ApiVersions request is newer than the broker's.
    #[serde(rename = "versions_behind")]
    pub age: i16,
    /// `request.timeout.ms`, in nanoseconds.
    #[serde(with = "trialog_sim_base::text::nanos")]
    pub request_timeout: u64,
    /// `reconnect.backoff.ms`, in nanoseconds.
    #[serde(with = "trialog_sim_base::text::nanos")]
    pub backoff: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Phase {
    Down { retry_at: u64 },
    Connecting { deadline: u64 },
    Handshake,
    Up,
}

#[derive(Clone, Debug)]
struct InFlight<T> {
    correlation: i32,
    version: i16,
    deadline: u64,
    /// `None` for the handshake.
    tag: Option<T>,
}

/// An event that a session reports to its owner.
#[derive(Clone, Debug)]
pub enum SessionEvent<T> {
    /// Requests may be sent now.
    Up,
    /// A response has arrived.
    Response {
        /// The request's tag.
        tag: T,
        /// The request's version.
        version: i16,
        /// The frame, for [`Session::decode`].
        frame: Bytes,
    },
    /// The connection is closed. The outcome of these requests is unknown.
    Lost(Vec<T>),
}

/// One connection of a client, over all its reconnects.
#[derive(Clone, Debug)]
pub struct Session<T> {
    profile: Profile,
    line: Line,
    phase: Phase,
    decoder: FrameDecoder,
    versions: BTreeMap<i16, (i16, i16)>,
    correlation: i32,
    in_flight: VecDeque<InFlight<T>>,
    failures: u32,
    /// The node chosen with `connect_to`; `None` if it connects to any node.
    node: Option<i32>,
}

/// The `client.id` in the requests of a client.
pub(crate) fn client_id(cx: &Cx<'_>) -> wire::Str {
    format!("client-{}", cx.me).into()
}

/// The first version of an API that identifies topics by id.
fn topic_ids_from(api: ApiKey) -> Option<i16> {
    match api {
        ApiKey::Produce | ApiKey::Fetch => Some(13),
        ApiKey::OffsetCommit | ApiKey::OffsetFetch => Some(10),
        _ => None,
    }
}
/// The position of the version in a request frame, after the length and the API key.
const VERSION_AT: usize = 6;
/// `socket.connection.setup.timeout.ms` of a client that knows other nodes, in nanoseconds.
const SETUP_TIMEOUT: u64 = 2 * SECOND;
/// The maximum size of a response.
const RESPONSE_BYTES_MAX: u32 = 100 << 20;

impl<T> Session<T> {
    /// A session that will connect at its first wake.
    #[must_use]
    pub fn new(profile: Profile) -> Session<T> {
        Session::on(Line::First, profile)
    }

    /// The same on one of several connections.
    #[must_use]
    pub fn on(line: Line, profile: Profile) -> Session<T> {
        Session {
            profile,
            line,
            phase: Phase::Down { retry_at: 0 },
            decoder: FrameDecoder::new(RESPONSE_BYTES_MAX),
            versions: BTreeMap::new(),
            correlation: 0,
            in_flight: VecDeque::new(),
            failures: 0,
            node: None,
        }
    }

    /// The node chosen with [`Session::connect_to`], unless that connection has been lost.
    #[must_use]
    pub fn node(&self) -> Option<i32> {
        self.node
    }

    /// Reconnects to `node`; false if it is already there. Requests in flight are dropped silently, so there should be none.
    pub fn connect_to(&mut self, cx: &mut Cx<'_>, node: i32) -> bool {
        if self.node == Some(node) {
            return false;
        }
        cx.actions.push(NetAction::Close(self.line));
        cx.actions.push(NetAction::Connect(self.line, Some(node)));
        self.decoder = FrameDecoder::new(RESPONSE_BYTES_MAX);
        self.in_flight.clear();
        self.node = Some(node);
        self.phase = Phase::Connecting {
            deadline: cx.now + self.profile.request_timeout.min(SETUP_TIMEOUT),
        };
        true
    }

    /// May requests be sent?
    #[must_use]
    pub fn is_up(&self) -> bool {
        self.phase == Phase::Up
    }

    /// Whether it is up, and has no request in flight.
    #[must_use]
    pub fn is_free(&self) -> bool {
        self.is_up() && self.in_flight.is_empty()
    }

    /// The number of requests in flight.
    #[must_use]
    pub fn in_flight(&self) -> usize {
        self.in_flight.len()
    }

    /// The time at which [`Session::on_event`] must be called even without an event.
    #[must_use]
    pub fn next_wake(&self) -> u64 {
        match self.phase {
            Phase::Down { retry_at } => retry_at,
            Phase::Connecting { deadline } => deadline,
            Phase::Handshake | Phase::Up => self
                .in_flight
                .front()
                .map_or(u64::MAX, |first| first.deadline),
        }
    }

    /// The version that this client uses for `api`; `None` if it shares none with the broker.
    #[must_use]
    pub fn version(&self, api: ApiKey) -> Option<i16> {
        let version = self.negotiated_version(api)?;
        // Topic ids come with Metadata v10, so a client with an older Metadata version must use names. KIP-516.
        match topic_ids_from(api) {
            Some(from) if self.negotiated_version(ApiKey::Metadata)? < 10 => {
                Some(version.min(from - 1))
            }
            Some(_) | None => Some(version),
        }
    }

    fn negotiated_version(&self, api: ApiKey) -> Option<i16> {
        let (min, max) = *self.versions.get(&api.code())?;
        let min = min.max(*api.versions().start());
        let max = max.min(api.latest_stable_version());
        (min <= max).then(|| max - self.profile.age.max(0).rem_euclid(max - min + 1))
    }

    /// Sends a request; `tag` is returned with its response.
    pub fn request<R: Request>(&mut self, cx: &mut Cx<'_>, body: &R, tag: T) -> bool {
        let Some(version) = self.version(R::API) else {
            cx.violate(
                Invariant::Protocol,
                format!("the broker does not offer {}", R::API.name()),
            );
            return false;
        };
        self.send(cx, version, body, Some(Some(tag)))
    }

    /// Sends a request in a given version.
    pub fn request_in<R: Request>(
        &mut self,
        cx: &mut Cx<'_>,
        version: i16,
        body: &R,
        tag: T,
    ) -> bool {
        self.send(cx, version, body, Some(Some(tag)))
    }

    /// Sends a request whose timeout is `extra_timeout` nanoseconds longer than usual.
    pub fn request_with_extra_timeout<R: Request>(
        &mut self,
        cx: &mut Cx<'_>,
        body: &R,
        tag: T,
        extra_timeout: u64,
    ) -> bool {
        let sent = self.request(cx, body, tag);
        if let Some(last) = self.in_flight.back_mut().filter(|_| sent) {
            last.deadline += extra_timeout;
        }
        sent
    }

    /// Sends a request that has no response.
    pub fn request_without_response<R: Request>(&mut self, cx: &mut Cx<'_>, body: &R) -> bool {
        match self.version(R::API) {
            Some(version) => self.send(cx, version, body, None),
            None => false,
        }
    }

    fn send<R: Request>(
        &mut self,
        cx: &mut Cx<'_>,
        version: i16,
        body: &R,
        expect: Option<Option<T>>,
    ) -> bool {
        self.correlation = self.correlation.wrapping_add(1);
        let frame = match request_frame(version, self.correlation, Some(client_id(cx)), body) {
            Ok(frame) => frame,
            Err(error) => panic!(
                "a client built a request that {:?} v{version} cannot encode: {error:?}",
                R::API
            ),
        };
        cx.actions
            .push(NetAction::Send(self.line, frame.to_bytes()));
        if let Some(tag) = expect {
            self.in_flight.push_back(InFlight {
                correlation: self.correlation,
                version,
                deadline: cx.now + self.profile.request_timeout,
                tag,
            });
        }
        true
    }

    /// Decodes a response to `R`. A malformed one is a protocol violation.
    pub fn decode<R: Request>(cx: &mut Cx<'_>, version: i16, frame: Bytes) -> Option<R::Response> {
        match decode_response::<R>(frame, version) {
            Ok((_, body)) => Some(body),
            Err(error) => {
                cx.violate(
                    Invariant::Protocol.graded(Grade::Harm),
                    format!(
                        "the response to {} v{version} cannot be decoded: {error}",
                        R::API.name()
                    ),
                );
                None
            }
        }
    }

    /// Resets the session, as when the client's process restarts.
    pub fn restart(&mut self, cx: &mut Cx<'_>) {
        if !matches!(self.phase, Phase::Down { .. }) {
            cx.actions.push(NetAction::Close(self.line));
        }
        *self = Session::on(self.line, self.profile);
        self.phase = Phase::Down {
            retry_at: cx.now + self.profile.backoff,
        };
    }

    /// Handles a network event, if any, and the timers that are due.
    pub fn on_event(&mut self, cx: &mut Cx<'_>, event: Option<ToClient>) -> Vec<SessionEvent<T>> {
        let mut events = Vec::new();
        match event.filter(|_| cx.line == self.line) {
            None => {}
            Some(ToClient::Connected) => self.on_connected(cx),
            Some(ToClient::Failed | ToClient::Closed) => self.on_disconnected(cx, &mut events),
            Some(ToClient::Bytes(bytes)) => self.on_bytes(cx, &bytes, &mut events),
        }
        match self.phase {
            Phase::Down { retry_at } if retry_at <= cx.now => {
                cx.actions.push(NetAction::Connect(self.line, None));
                self.phase = Phase::Connecting {
                    deadline: cx.now + self.profile.request_timeout,
                };
            }
            Phase::Connecting { deadline } if deadline <= cx.now => {
                cx.actions.push(NetAction::Close(self.line));
                self.on_disconnected(cx, &mut events);
            }
            Phase::Handshake | Phase::Up if self.next_wake() <= cx.now => {
                cx.actions.push(NetAction::Close(self.line));
                self.on_disconnected(cx, &mut events);
            }
            Phase::Down { .. } | Phase::Connecting { .. } | Phase::Handshake | Phase::Up => {}
        }
        events
    }

    fn on_connected(&mut self, cx: &mut Cx<'_>) {
        self.phase = Phase::Handshake;
        let newest = ApiKey::ApiVersions.latest_stable_version();
        let version = (newest - self.profile.age.max(0).rem_euclid(newest + 1)).max(0);
        self.request_versions(cx, version);
        if self.profile.age < 0 {
            self.set_unsupported_version(cx, newest - self.profile.age);
        }
    }

    /// Patches the request just sent to a version that the broker does not support. KIP-511: the broker responds in version 0.
    fn set_unsupported_version(&mut self, cx: &mut Cx<'_>, version: i16) {
        if let (Some(NetAction::Send(_, bytes)), Some(sent)) =
            (cx.actions.last_mut(), self.in_flight.back_mut())
        {
            let mut newer = bytes.to_vec();
            newer[VERSION_AT..VERSION_AT + 2].copy_from_slice(&version.to_be_bytes());
            *bytes = Bytes::from(newer);
            sent.version = 0;
        }
    }

    fn request_versions(&mut self, cx: &mut Cx<'_>, version: i16) {
        let body = ApiVersionsRequest {
            client_software_name: "trialog-sim".into(),
            client_software_version: "1".into(),
            ..Default::default()
        };
        self.send(cx, version, &body, Some(None));
    }

    fn on_disconnected(&mut self, cx: &mut Cx<'_>, events: &mut Vec<SessionEvent<T>>) {
        let backoff = self.profile.backoff << self.failures.min(4);
        self.failures += 1;
        self.node = None;
        let jitter = cx.below(backoff / 2 + 1, 0);
        self.phase = Phase::Down {
            retry_at: cx.now + backoff.max(MILLISECOND) + jitter,
        };
        self.decoder = FrameDecoder::new(RESPONSE_BYTES_MAX);
        let lost = self.in_flight.drain(..).filter_map(|one| one.tag).collect();
        events.push(SessionEvent::Lost(lost));
    }

    fn on_bytes(&mut self, cx: &mut Cx<'_>, bytes: &[u8], events: &mut Vec<SessionEvent<T>>) {
        if !matches!(self.phase, Phase::Handshake | Phase::Up) {
            return;
        }
        self.decoder.push(bytes);
        loop {
            match self.decoder.next_frame() {
                Ok(Some(frame)) => self.on_frame(cx, frame, events),
                Ok(None) => return,
                Err(error) => {
                    cx.violate(
                        Invariant::Protocol.graded(Grade::Harm),
                        format!("client {} got an invalid frame: {error}", cx.me),
                    );
                    return;
                }
            }
        }
    }

    fn on_frame(&mut self, cx: &mut Cx<'_>, frame: Bytes, events: &mut Vec<SessionEvent<T>>) {
        let correlation = wire::response_correlation_id(&frame).ok();
        let Some(first) = self.in_flight.pop_front() else {
            cx.violate(
                Invariant::Protocol.graded(Grade::Harm),
                format!(
                    "client {} got a response without a request, with the correlation id {}",
                    cx.me,
                    plain(&correlation)
                ),
            );
            return;
        };
        if correlation != Some(first.correlation) {
            cx.violate(
                Invariant::Protocol.graded(Grade::Harm),
                format!(
                    "client {} got the response to request {} before the one to {}",
                    cx.me,
                    plain(&correlation),
                    first.correlation
                ),
            );
            return;
        }
        match first.tag {
            Some(tag) => events.push(SessionEvent::Response {
                tag,
                version: first.version,
                frame,
            }),
            None => self.on_versions(cx, first.version, frame, events),
        }
    }

    fn on_versions(
        &mut self,
        cx: &mut Cx<'_>,
        version: i16,
        frame: Bytes,
        events: &mut Vec<SessionEvent<T>>,
    ) {
        let Some(response) = Session::<T>::decode::<ApiVersionsRequest>(cx, version, frame) else {
            return;
        };
        if response.error_code == ErrorCode::UNSUPPORTED_VERSION {
            let api = ApiKey::ApiVersions.code();
            let offered = response.api_keys.iter().find(|entry| entry.api_key == api);
            if let Some(offered) = offered {
                self.request_versions(cx, offered.max_version);
                return;
            }
        }
        if response.error_code != ErrorCode::NONE {
            cx.violate(
                Invariant::Protocol,
                format!("ApiVersions v{version} returned {}", response.error_code),
            );
            return;
        }
        self.versions = response
            .api_keys
            .iter()
            .map(|api| (api.api_key, (api.min_version, api.max_version)))
            .collect();
        self.failures = 0;
        self.phase = Phase::Up;
        events.push(SessionEvent::Up);
    }
}
