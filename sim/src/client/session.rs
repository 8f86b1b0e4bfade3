//! The part that all clients share: one connection to the broker, negotiated versions, requests and their answers in order.
//!
//! Owns connecting with back-off, the ApiVersions handshake, correlation ids, request timeouts and the cutting of frames. It
//! knows no API but that one; what a request was about is the owner's tag `T`.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use trialog_core::wire::{
    self, ApiKey, ApiVersionsRequest, ErrorCode, FrameDecoder, Request, decode_response,
    request_frame,
};

use super::{Act, Cx, Line, MILLISECOND, SECOND};
use crate::check::Invariant;
use crate::net::ToClient;

/// How a client behaves towards any broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Profile {
    /// How old its protocol is: it uses the newest version less up to this many. Below 0 it is newer than the broker's.
    #[serde(rename = "versions_behind")]
    pub age: i16,
    /// `request.timeout.ms`, in nanoseconds.
    #[serde(with = "crate::text::nanos")]
    pub request_timeout: u64,
    /// `reconnect.backoff.ms`, in nanoseconds.
    #[serde(with = "crate::text::nanos")]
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
    /// `None`: the handshake's.
    tag: Option<T>,
}

/// What came of a session's doings.
#[derive(Clone, Debug)]
pub enum Happened<T> {
    /// Requests may be sent now.
    Up,
    /// A request was answered in this version.
    Answer {
        /// What the request was about.
        tag: T,
        /// Its version.
        version: i16,
        /// The frame, for [`Session::decode`].
        frame: Bytes,
    },
    /// The connection is gone; nobody knows what became of these.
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
    /// The node that it was told to go to; `None` at whichever it found.
    node: Option<i32>,
}

/// From which version on an API speaks of topics by id.
fn topic_ids_from(api: ApiKey) -> Option<i16> {
    match api {
        ApiKey::Produce | ApiKey::Fetch => Some(13),
        ApiKey::OffsetCommit | ApiKey::OffsetFetch => Some(10),
        _ => None,
    }
}
/// Where a request has its version: behind its length and its API.
const VERSION_AT: usize = 6;
/// `socket.connection.setup.timeout.ms` of a client that knows other nodes, in nanoseconds.
const SETUP_TIMEOUT: u64 = 2 * SECOND;
/// No answer is longer.
const ANSWER_LIMIT: u32 = 100 << 20;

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
            decoder: FrameDecoder::new(ANSWER_LIMIT),
            versions: BTreeMap::new(),
            correlation: 0,
            in_flight: VecDeque::new(),
            failures: 0,
            node: None,
        }
    }

    /// The id of the node that it is connected to, if it went there for that.
    #[must_use]
    pub fn node(&self) -> Option<i32> {
        self.node
    }

    /// Leaves its node for another one; false if it is there. What it has asked is lost, so it ought to have asked nothing.
    pub fn go_to(&mut self, cx: &mut Cx<'_>, node: i32) -> bool {
        if self.node == Some(node) {
            return false;
        }
        cx.acts.push(Act::Close(self.line));
        cx.acts.push(Act::Connect(self.line, Some(node)));
        self.decoder = FrameDecoder::new(ANSWER_LIMIT);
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

    /// Requests that wait for their answers.
    #[must_use]
    pub fn in_flight(&self) -> usize {
        self.in_flight.len()
    }

    /// The least time at which [`Session::happens`] must be called.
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

    /// The version in which this client asks `api`; `None` if both sides share none.
    #[must_use]
    pub fn version(&self, api: ApiKey) -> Option<i16> {
        let version = self.aged(api)?;
        // Topic ids come with Metadata v10: a client that is older there names topics here. KIP-516.
        match topic_ids_from(api) {
            Some(from) if self.aged(ApiKey::Metadata)? < 10 => Some(version.min(from - 1)),
            Some(_) | None => Some(version),
        }
    }

    fn aged(&self, api: ApiKey) -> Option<i16> {
        let (min, max) = *self.versions.get(&api.code())?;
        let min = min.max(*api.versions().start());
        let max = max.min(api.latest_stable_version());
        (min <= max).then(|| max - self.profile.age.max(0).rem_euclid(max - min + 1))
    }

    /// Sends a request; `tag` comes back with its answer.
    pub fn request<R: Request>(&mut self, cx: &mut Cx<'_>, body: &R, tag: T) -> bool {
        let Some(version) = self.version(R::API) else {
            cx.checker.violate(
                Invariant::Protocol,
                format!("the broker does not offer {:?}", R::API),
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

    /// Sends a request whose answer may take `longer` than others.
    pub fn request_patiently<R: Request>(
        &mut self,
        cx: &mut Cx<'_>,
        body: &R,
        tag: T,
        longer: u64,
    ) -> bool {
        let sent = self.request(cx, body, tag);
        if let Some(last) = self.in_flight.back_mut().filter(|_| sent) {
            last.deadline += longer;
        }
        sent
    }

    /// Sends a request that is not answered.
    pub fn request_without_answer<R: Request>(&mut self, cx: &mut Cx<'_>, body: &R) -> bool {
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
        let client_id = wire::Str::from(format!("client-{}", cx.me));
        let frame = match request_frame(version, self.correlation, Some(client_id), body) {
            Ok(frame) => frame,
            Err(error) => panic!(
                "a client wrote what {:?} v{version} cannot say: {error:?}",
                R::API
            ),
        };
        cx.acts.push(Act::Send(self.line, frame.to_bytes()));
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

    /// Reads an answer to `R`. Bytes that cannot be read break the protocol.
    pub fn decode<R: Request>(cx: &mut Cx<'_>, version: i16, frame: Bytes) -> Option<R::Response> {
        match decode_response::<R>(frame, version) {
            Ok((_, body)) => Some(body),
            Err(error) => {
                cx.checker.violate(
                    Invariant::Protocol,
                    format!(
                        "the response to {:?} v{version} cannot be decoded: {error:?}",
                        R::API
                    ),
                );
                None
            }
        }
    }

    /// The client's process ends: nothing of the session is left.
    pub fn restart(&mut self, cx: &mut Cx<'_>) {
        if !matches!(self.phase, Phase::Down { .. }) {
            cx.acts.push(Act::Close(self.line));
        }
        *self = Session::on(self.line, self.profile);
        self.phase = Phase::Down {
            retry_at: cx.now + self.profile.backoff,
        };
    }

    /// Something arrived, or time has passed.
    pub fn happens(&mut self, cx: &mut Cx<'_>, event: Option<ToClient>) -> Vec<Happened<T>> {
        let mut happened = Vec::new();
        match event.filter(|_| cx.line == self.line) {
            None => {}
            Some(ToClient::Connected) => self.connected(cx),
            Some(ToClient::Failed | ToClient::Closed) => self.down(cx, &mut happened),
            Some(ToClient::Bytes(bytes)) => self.arrived(cx, &bytes, &mut happened),
        }
        match self.phase {
            Phase::Down { retry_at } if retry_at <= cx.now => {
                cx.acts.push(Act::Connect(self.line, None));
                self.phase = Phase::Connecting {
                    deadline: cx.now + self.profile.request_timeout,
                };
            }
            Phase::Connecting { deadline } if deadline <= cx.now => {
                cx.acts.push(Act::Close(self.line));
                self.down(cx, &mut happened);
            }
            Phase::Handshake | Phase::Up if self.next_wake() <= cx.now => {
                cx.acts.push(Act::Close(self.line));
                self.down(cx, &mut happened);
            }
            Phase::Down { .. } | Phase::Connecting { .. } | Phase::Handshake | Phase::Up => {}
        }
        happened
    }

    fn connected(&mut self, cx: &mut Cx<'_>) {
        self.phase = Phase::Handshake;
        let newest = ApiKey::ApiVersions.latest_stable_version();
        let version = (newest - self.profile.age.max(0).rem_euclid(newest + 1)).max(0);
        self.ask_versions(cx, version);
        if self.profile.age < 0 {
            self.ask_newer(cx, newest - self.profile.age);
        }
    }

    /// Makes what was asked last a question in a version that the broker does not have. KIP-511: it answers in version 0.
    fn ask_newer(&mut self, cx: &mut Cx<'_>, version: i16) {
        if let (Some(Act::Send(_, bytes)), Some(asked)) =
            (cx.acts.last_mut(), self.in_flight.back_mut())
        {
            let mut newer = bytes.to_vec();
            newer[VERSION_AT..VERSION_AT + 2].copy_from_slice(&version.to_be_bytes());
            *bytes = Bytes::from(newer);
            asked.version = 0;
        }
    }

    fn ask_versions(&mut self, cx: &mut Cx<'_>, version: i16) {
        let body = ApiVersionsRequest {
            client_software_name: "trialog-sim".into(),
            client_software_version: "1".into(),
            ..Default::default()
        };
        self.send(cx, version, &body, Some(None));
    }

    fn down(&mut self, cx: &mut Cx<'_>, happened: &mut Vec<Happened<T>>) {
        let backoff = self.profile.backoff << self.failures.min(4);
        self.failures += 1;
        self.node = None;
        let jitter = cx.below(backoff / 2 + 1, 0);
        self.phase = Phase::Down {
            retry_at: cx.now + backoff.max(MILLISECOND) + jitter,
        };
        self.decoder = FrameDecoder::new(ANSWER_LIMIT);
        let lost = self.in_flight.drain(..).filter_map(|one| one.tag).collect();
        happened.push(Happened::Lost(lost));
    }

    fn arrived(&mut self, cx: &mut Cx<'_>, bytes: &[u8], happened: &mut Vec<Happened<T>>) {
        if !matches!(self.phase, Phase::Handshake | Phase::Up) {
            return;
        }
        self.decoder.push(bytes);
        loop {
            match self.decoder.next_frame() {
                Ok(Some(frame)) => self.answered(cx, frame, happened),
                Ok(None) => return,
                Err(error) => {
                    cx.checker.violate(
                        Invariant::Protocol,
                        format!("client {} got an invalid frame: {error}", cx.me),
                    );
                    return;
                }
            }
        }
    }

    fn answered(&mut self, cx: &mut Cx<'_>, frame: Bytes, happened: &mut Vec<Happened<T>>) {
        let correlation = wire::response_correlation_id(&frame).ok();
        let Some(first) = self.in_flight.pop_front() else {
            cx.checker.violate(
                Invariant::Protocol,
                format!(
                    "client {} got a response without a request: {correlation:?}",
                    cx.me
                ),
            );
            return;
        };
        if correlation != Some(first.correlation) {
            cx.checker.violate(
                Invariant::Protocol,
                format!(
                    "client {} got the response to {correlation:?} before the one to {}",
                    cx.me, first.correlation
                ),
            );
            return;
        }
        match first.tag {
            Some(tag) => happened.push(Happened::Answer {
                tag,
                version: first.version,
                frame,
            }),
            None => self.versions_told(cx, first.version, frame, happened),
        }
    }

    fn versions_told(
        &mut self,
        cx: &mut Cx<'_>,
        version: i16,
        frame: Bytes,
        happened: &mut Vec<Happened<T>>,
    ) {
        let Some(told) = Session::<T>::decode::<ApiVersionsRequest>(cx, version, frame) else {
            return;
        };
        if told.error_code == ErrorCode::UNSUPPORTED_VERSION {
            let api = ApiKey::ApiVersions.code();
            let offered = told.api_keys.iter().find(|told| told.api_key == api);
            if let Some(offered) = offered {
                self.ask_versions(cx, offered.max_version);
                return;
            }
        }
        if told.error_code != ErrorCode::NONE {
            cx.checker.violate(
                Invariant::Protocol,
                format!("ApiVersions v{version} returned {}", told.error_code),
            );
            return;
        }
        self.versions = told
            .api_keys
            .iter()
            .map(|api| (api.api_key, (api.min_version, api.max_version)))
            .collect();
        self.failures = 0;
        self.phase = Phase::Up;
        happened.push(Happened::Up);
    }
}
