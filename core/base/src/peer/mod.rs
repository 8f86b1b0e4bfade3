//! The client for other nodes: one connection to each, opened when there is a request to send, and reopened after a failure.
//!
//! Owns the outbound connections, their API versions (KIP-35), the requests in flight, timeouts and the reconnect backoff. Each request is sent
//! at most once: the caller receives every failure, and decides whether to retry. Never interprets a request.

mod denial;
mod downgrade;
mod login;
mod request;
mod setup_timeout;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use self::login::{Action, Login};
use bytes::Bytes;
use trialog_sasl::{Mechanism, Outcome};
use trialog_wire::ids::{ConnId, NodeId};
use trialog_wire::{
    ApiKey, ApiVersionsRequest, ErrorCode, Str, decode_response, response_correlation_id,
};

use crate::config::Channel;
use crate::event::{ClusterEvent, Event, Level, PeerFailure};
use crate::instrumentation::Mutant;
use crate::io::{CloseWhy, Component, ConnectError, Cx, Effect, SaslRole, Token, Wake};
use crate::mutate;
use crate::pending::Pending;
use crate::rng::Purpose;
use crate::time::Instant;
use crate::trigger::Trigger;

pub use request::{PeerRequest, PeerResponse};
pub use setup_timeout::SetupTimeout;

/// The backoff after the first failed attempt. It doubles with each further failure, up to [`BACKOFF_MAX`].
const BACKOFF_INITIAL: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_secs(1);
/// The most requests to one node that may be queued or in flight. Further ones fail at once.
const WAITING_MAX: usize = 1_000;
/// The largest accepted response: the largest batch has 128 MiB, and other partitions share its response.
const FRAME_BYTES_MAX: u32 = 256 << 20;

/// Why a request got no response. Except for [`Failure::NotSent`], the other node may have executed it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The node is unknown, supports no suitable version of the request, or has too many pending requests.
    NotSent,
    /// No response arrived in time.
    TimedOut,
    /// The connection was lost.
    Lost,
}

/// An input of the driver that concerns an outbound connection.
#[derive(Clone, Debug)]
pub enum PeerInput {
    /// A connection attempt has succeeded.
    Connected(Token, ConnId),
    /// A connection attempt has failed.
    ConnectFailed(Token, ConnectError),
    /// A response has arrived.
    Frame(ConnId, Bytes),
    /// The driver has run a step of the login.
    Sasl(ConnId, Outcome),
    /// The connection is closed.
    Closed(ConnId),
}

/// The outcome of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply<W, K = NodeId> {
    /// The node that the request was for.
    pub from: K,
    /// The value that the caller passed with the request.
    pub waiter: W,
    /// The response, or why there is none.
    pub outcome: Result<PeerResponse, Failure>,
}

/// One component's connections to other nodes. `W` identifies a request to the caller.
/// Each key `K` has its own connection to the node that it converts to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peers<W, K = NodeId> {
    client_id: Str,
    setup_timeout: SetupTimeout,
    channel: Channel,
    /// Wakes the owner, which takes the replies and sets the timer.
    trigger: Trigger,
    /// Set if each connection begins with a SASL login.
    mechanism: Option<Mechanism>,
    peers: BTreeMap<K, Peer<W>>,
    conns: BTreeMap<ConnId, K>,
    connecting: Pending<K>,
    replies: VecDeque<Reply<W, K>>,
    correlation_id: i32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Peer<W> {
    host: String,
    port: u16,
    link: Link,
    /// Requests that are not sent yet, oldest first.
    waiting: VecDeque<Waiting<W>>,
    /// Requests in flight, oldest first.
    sent: VecDeque<Sent<W>>,
    /// Failures since a connection was last established.
    failures: u32,
    /// How many of those failed to connect.
    connect_failures: u32,
    /// How many of those timed out in the ApiVersions exchange.
    handshake_timeouts: u32,
    /// A failure has been reported, and no recovery since.
    is_failing: bool,
    /// The latest failure, until a connect succeeds.
    last_failure: Option<PeerFailure>,
    /// The end of the reconnect backoff.
    backoff_until: Instant,
    /// The API keys of requests that could not be sent to this node, so that each is logged once.
    unsupported: BTreeSet<i16>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Link {
    Down,
    Connecting(Token),
    /// The ApiVersions request is in flight, and times out at `until`.
    CheckingVersions {
        conn: ConnId,
        correlation_id: i32,
        until: Instant,
    },
    /// A login or its renewal must be complete by `until`.
    LoggingIn {
        conn: ConnId,
        versions: Versions,
        login: Login,
        /// Of the request in flight; `None` while the driver runs a step.
        correlation_id: Option<i32>,
        until: Instant,
    },
    Up {
        conn: ConnId,
        versions: Versions,
        /// From this time on, further requests wait for a new login.
        renew_at: Option<Instant>,
    },
}

/// The oldest and newest version of each API key.
pub type Versions = BTreeMap<i16, (i16, i16)>;

#[derive(Clone, Debug, PartialEq, Eq)]
struct Waiting<W> {
    request: PeerRequest,
    until: Instant,
    waiter: W,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Sent<W> {
    api: ApiKey,
    correlation_id: i32,
    version: i16,
    until: Instant,
    waiter: W,
}

impl<W, K: Copy + Ord + Into<NodeId>> Peers<W, K> {
    /// A client that knows no node yet. Completions of connects are routed to `component`; `client_id` goes into each request header.
    #[must_use]
    pub fn new(
        component: Component,
        client_id: String,
        setup_timeout: SetupTimeout,
    ) -> Peers<W, K> {
        Peers {
            client_id: Str::from(client_id),
            setup_timeout,
            channel: component.channel(),
            trigger: component.trigger(),
            mechanism: None,
            peers: BTreeMap::new(),
            conns: BTreeMap::new(),
            connecting: Pending::new(component),
            replies: VecDeque::new(),
            correlation_id: 0,
        }
    }

    /// Makes every connection log in first, if there is a mechanism.
    #[must_use]
    pub fn with_login(mut self, mechanism: Option<Mechanism>) -> Peers<W, K> {
        self.mechanism = mechanism;
        self
    }

    /// Sets the address of a node. If it has changed, the old connection is closed.
    pub fn set_address(&mut self, cx: &mut Cx, node: K, host: &str, port: u16) {
        let known = self.peers.get(&node);
        if known.is_some_and(|peer| peer.host == host && peer.port == port) {
            return;
        }
        let waiting = match known {
            Some(_) => self.disconnect(cx, node, Failure::Lost),
            None => VecDeque::new(),
        };
        let peer = Peer {
            host: host.to_owned(),
            port,
            link: Link::Down,
            waiting,
            sent: VecDeque::new(),
            failures: 0,
            connect_failures: 0,
            handshake_timeouts: 0,
            is_failing: false,
            last_failure: None,
            backoff_until: cx.now.mono,
            unsupported: BTreeSet::new(),
        };
        self.peers.insert(node, peer);
        self.resume(cx, node);
    }

    /// Whether the node's address is known.
    #[must_use]
    pub fn knows(&self, node: K) -> bool {
        self.peers.contains_key(&node)
    }

    /// Why there is no connection to a node, if the last one or the last attempt has failed.
    #[must_use]
    pub fn last_failure(&self, node: K) -> Option<PeerFailure> {
        self.peers.get(&node)?.last_failure
    }

    /// Whether the node has accepted a connection, which may still be in its handshakes.
    #[must_use]
    pub fn is_connected(&self, node: K) -> bool {
        let peer = self.peers.get(&node);
        peer.is_some_and(|peer| !matches!(peer.link, Link::Down | Link::Connecting(_)))
    }

    /// The API versions of a node, while there is a connection to it.
    pub fn versions(&self, node: K) -> Option<&Versions> {
        match &self.peers.get(&node)?.link {
            Link::LoggingIn { versions, .. } | Link::Up { versions, .. } => Some(versions),
            Link::Down | Link::Connecting(_) | Link::CheckingVersions { .. } => None,
        }
    }

    /// Sends a request to a node, as soon as there is a connection to it. Exactly one reply follows, within `timeout`.
    pub fn send(
        &mut self,
        cx: &mut Cx,
        node: K,
        request: impl Into<PeerRequest>,
        timeout: Duration,
        waiter: W,
    ) {
        cx.wake(self.trigger);
        let until = cx.now.mono + timeout;
        match self.peers.get_mut(&node) {
            Some(peer) if peer.waiting.len() + peer.sent.len() < WAITING_MAX => {
                let request = request.into();
                peer.waiting.push_back(Waiting {
                    request,
                    until,
                    waiter,
                });
                self.resume(cx, node);
            }
            _ => self.reply(node, waiter, Err(Failure::NotSent)),
        }
    }

    /// Drops the outdated requests that still wait for a connection. They get no reply.
    pub fn withdraw(&mut self, mut is_outdated: impl FnMut(&W) -> bool) {
        for peer in self.peers.values_mut() {
            peer.waiting.retain(|waiting| !is_outdated(&waiting.waiter));
        }
    }

    /// The next reply, in order of arrival.
    pub fn next_reply(&mut self) -> Option<Reply<W, K>> {
        self.replies.pop_front()
    }

    /// Whether this client opened the connection.
    #[must_use]
    pub fn has(&self, conn: ConnId) -> bool {
        self.conns.contains_key(&conn)
    }

    /// Whether a reply is ready for the caller.
    pub fn has_replies(&self) -> bool {
        !self.replies.is_empty()
    }

    /// Handles an input for one of this client's connections.
    pub fn on_input(&mut self, cx: &mut Cx, input: PeerInput) {
        cx.wake(self.trigger);
        match input {
            PeerInput::Connected(token, conn) => self.connected(cx, token, conn),
            PeerInput::ConnectFailed(token, error) => self.connect_failed(cx, token, error),
            PeerInput::Frame(conn, frame) => self.frame(cx, conn, frame),
            PeerInput::Sasl(conn, outcome) => self.on_sasl(cx, conn, outcome),
            PeerInput::Closed(conn) => self.closed(cx, conn),
        }
    }

    /// Handles a successful connect: sends ApiVersions.
    pub fn connected(&mut self, cx: &mut Cx, token: Token, conn: ConnId) {
        let node = self.connecting.complete(token, cx.mutants);
        let peer = node.and_then(|node| self.peers.get_mut(&node));
        let Some((node, peer)) = node
            .zip(peer)
            .filter(|(_, p)| p.link == Link::Connecting(token))
        else {
            // The attempt was cancelled or superseded.
            let why = CloseWhy::Done;
            return cx.out.push(Effect::Close { conn, why });
        };
        self.correlation_id = self.correlation_id.wrapping_add(1);
        let correlation_id = self.correlation_id;
        let until = cx.now.mono + self.setup_timeout.handshake(peer.handshake_timeouts);
        peer.link = Link::CheckingVersions {
            conn,
            correlation_id,
            until,
        };
        peer.last_failure = None;
        self.conns.insert(conn, node);
        let limit = FRAME_BYTES_MAX;
        cx.out.push(Effect::FrameLimit { conn, limit });
        let request = PeerRequest::from(ApiVersionsRequest {
            client_software_name: Str::from_static("trialog"),
            client_software_version: Str::from_static(env!("CARGO_PKG_VERSION")),
            ..Default::default()
        });
        // Version 3 is understood by every node that has a metadata quorum.
        if let Ok(parts) = request.frame(3, correlation_id, self.client_id.clone()) {
            cx.out.push(Effect::Send { conn, parts });
        }
    }

    /// Handles a failed connect.
    pub fn connect_failed(&mut self, cx: &mut Cx, token: Token, error: ConnectError) {
        let node = self.connecting.complete(token, cx.mutants);
        let is_awaited = |node: &K| {
            let peer = self.peers.get(node);
            peer.is_some_and(|peer| peer.link == Link::Connecting(token))
        };
        if let Some(node) = node.filter(is_awaited) {
            self.peers
                .entry(node)
                .and_modify(|peer| peer.connect_failures = peer.connect_failures.saturating_add(1));
            let cause = match error {
                ConnectError::ConnectionRefused => PeerFailure::ConnectionRefused,
                ConnectError::TimedOut => PeerFailure::ConnectTimeout,
                ConnectError::Unresolved => PeerFailure::UnresolvedHost,
                ConnectError::Tls => PeerFailure::TlsHandshake,
                ConnectError::Other => PeerFailure::Unreachable,
            };
            self.failed(cx, node, cause);
        }
    }

    /// Handles a frame from one of this client's connections.
    pub fn frame(&mut self, cx: &mut Cx, conn: ConnId, frame: Bytes) {
        let Some(node) = self.conns.get(&conn).copied() else {
            return;
        };
        let Some(peer) = self.peers.get_mut(&node) else {
            return;
        };
        let received_id = response_correlation_id(&frame).ok();
        let is_valid = match &mut peer.link {
            Link::CheckingVersions { correlation_id, .. }
                if received_id == Some(*correlation_id) =>
            {
                match versions(frame) {
                    Some(versions) => return self.start_login(cx, node, conn, versions),
                    None => false,
                }
            }
            Link::LoggingIn {
                login,
                correlation_id,
                ..
            } if received_id.is_some() && received_id == *correlation_id => {
                *correlation_id = None;
                match login.on_response(frame) {
                    Some(action) => return self.continue_login(cx, node, action),
                    None => false,
                }
            }
            Link::Up { .. } => {
                let first = peer.sent.pop_front();
                match first {
                    Some(sent) if received_id == Some(sent.correlation_id) => {
                        let version = sent.version;
                        let response = PeerResponse { version, frame };
                        if denial::is_denial(sent.api, &response) {
                            let (peer, api) = (node.into(), sent.api);
                            cx.out
                                .event(Event::Cluster(ClusterEvent::PeerDenied { peer, api }));
                        }
                        self.reply(node, sent.waiter, Ok(response));
                        self.resume(cx, node);
                        true
                    }
                    Some(sent) => {
                        peer.sent.push_front(sent);
                        false
                    }
                    None => false,
                }
            }
            _ => false,
        };
        if !is_valid {
            // An unexpected or malformed response: nothing on this connection can be trusted.
            self.failed(cx, node, PeerFailure::InvalidResponse);
        }
    }

    fn on_sasl(&mut self, cx: &mut Cx, conn: ConnId, outcome: Outcome) {
        if let Some(&node) = self.conns.get(&conn)
            && let Some(Link::LoggingIn { login, .. }) =
                self.peers.get_mut(&node).map(|peer| &mut peer.link)
        {
            let action = login.on_outcome(outcome);
            self.continue_login(cx, node, action);
        }
    }

    /// Logs in if the channel requires it, and then sends the waiting requests.
    fn start_login(&mut self, cx: &mut Cx, node: K, conn: ConnId, versions: Versions) {
        let (Some(mechanism), Some(peer)) = (self.mechanism, self.peers.get_mut(&node)) else {
            return self.established(cx, node, conn, versions, None);
        };
        let (login, action) = Login::start(mechanism);
        peer.link = Link::LoggingIn {
            conn,
            versions,
            login,
            correlation_id: None,
            // A login takes up to three round trips.
            until: cx.now.mono + 3 * self.setup_timeout.handshake(peer.handshake_timeouts),
        };
        self.continue_login(cx, node, action);
    }

    fn continue_login(&mut self, cx: &mut Cx, node: K, action: Action) {
        let Some(Link::LoggingIn {
            conn,
            versions,
            correlation_id,
            ..
        }) = self.peers.get_mut(&node).map(|peer| &mut peer.link)
        else {
            return;
        };
        let conn = *conn;
        match action {
            Action::Send(request) => {
                self.correlation_id = self.correlation_id.wrapping_add(1);
                *correlation_id = Some(self.correlation_id);
                let client_id = self.client_id.clone();
                if let Ok(parts) = request.frame(login::VERSION, self.correlation_id, client_id) {
                    cx.out.push(Effect::Send { conn, parts });
                }
            }
            Action::Check(step) => cx.out.push(Effect::Sasl {
                conn,
                role: SaslRole::Client(self.channel),
                step: Box::new(step),
            }),
            Action::Done(renew_after) => {
                let versions = std::mem::take(versions);
                let renew_at = renew_after.map(|after| cx.now.mono + after);
                self.established(cx, node, conn, versions, renew_at);
            }
            Action::Fail(reason) => {
                cx.out.event(Event::Note {
                    level: Level::Error,
                    message: format!(
                        "Cannot log in to node {}: {reason}. Check this node's SASL settings and its credential there.",
                        node.into()
                    ),
                });
                self.failed(cx, node, PeerFailure::Login);
            }
        }
    }

    fn established(
        &mut self,
        cx: &mut Cx,
        node: K,
        conn: ConnId,
        versions: Versions,
        renew_at: Option<Instant>,
    ) {
        let Some(peer) = self.peers.get_mut(&node) else {
            return;
        };
        peer.link = Link::Up {
            conn,
            versions,
            renew_at,
        };
        if std::mem::take(&mut peer.is_failing) {
            let peer = node.into();
            cx.out
                .event(Event::Cluster(ClusterEvent::PeerRecovered { peer }));
        }
        peer.failures = 0;
        peer.connect_failures = 0;
        peer.handshake_timeouts = 0;
        self.resume(cx, node);
    }

    /// Handles the end of one of this client's connections.
    pub fn closed(&mut self, cx: &mut Cx, conn: ConnId) {
        if let Some(node) = self.conns.remove(&conn) {
            self.failed(cx, node, PeerFailure::Disconnected);
        }
    }

    /// Times out requests and handshakes, and reconnects where the backoff has ended.
    pub fn on_wakeup(&mut self, cx: &mut Cx) {
        let now = cx.now.mono;
        let nodes: Vec<K> = self.peers.keys().copied().collect();
        for node in nodes {
            let Some(peer) = self.peers.get_mut(&node) else {
                continue;
            };
            let mut late = Vec::new();
            while let Some(waiting) = peer.waiting.pop_front_if(|waiting| waiting.until <= now) {
                late.push(waiting.waiter);
            }
            let is_stuck = match &peer.link {
                Link::CheckingVersions { until, .. } | Link::LoggingIn { until, .. } => {
                    *until <= now
                }
                _ => peer.sent.iter().any(|sent| sent.until <= now),
            };
            if is_stuck
                && matches!(
                    peer.link,
                    Link::CheckingVersions { .. } | Link::LoggingIn { .. }
                )
            {
                peer.handshake_timeouts = peer.handshake_timeouts.saturating_add(1);
            }
            for waiter in late {
                self.reply(node, waiter, Err(Failure::TimedOut));
            }
            if is_stuck {
                // Close the connection, so that a late response is not mistaken for that of another request.
                self.failed(cx, node, PeerFailure::RequestTimeout);
            } else {
                self.resume(cx, node);
            }
        }
    }

    /// When [`Peers::on_wakeup`] is due.
    #[must_use]
    pub fn next_wakeup(&self) -> Option<(Instant, Wake)> {
        let due = self.peers.values().flat_map(|peer| {
            let waiting = peer.waiting.front().map(|waiting| waiting.until);
            let sent = peer.sent.iter().map(|sent| sent.until).min();
            let link = match &peer.link {
                Link::CheckingVersions { until, .. } | Link::LoggingIn { until, .. } => {
                    Some(*until)
                }
                Link::Down if !peer.waiting.is_empty() => Some(peer.backoff_until),
                _ => None,
            };
            [waiting, sent, link].into_iter().flatten()
        });
        due.min().map(|due| (due, Wake::Peers))
    }

    /// Closes all connections, and fails all requests.
    pub fn stop(&mut self, cx: &mut Cx) {
        self.forget(cx, |_| true);
    }

    /// Forgets all nodes except this one, so that no request keeps waiting for a node that may be gone for good.
    pub fn keep_only(&mut self, cx: &mut Cx, node: K) {
        self.forget(cx, |other| other != node);
    }

    /// Closes the connections to these nodes, fails their requests and drops their addresses.
    pub fn forget(&mut self, cx: &mut Cx, is_forgotten: impl Fn(K) -> bool) {
        if self.peers.is_empty() {
            return;
        }
        let nodes = self.peers.keys().copied();
        let nodes: Vec<K> = nodes.filter(|node| is_forgotten(*node)).collect();
        for node in nodes {
            for waiting in self.disconnect(cx, node, Failure::Lost) {
                self.reply(node, waiting.waiter, Err(Failure::Lost));
            }
            self.peers.remove(&node);
        }
    }

    fn reply(&mut self, from: K, waiter: W, outcome: Result<PeerResponse, Failure>) {
        self.replies.push_back(Reply {
            from,
            waiter,
            outcome,
        });
    }

    /// Connects if requests are waiting and the backoff has ended, or sends the waiting requests.
    fn resume(&mut self, cx: &mut Cx, node: K) {
        let Some(peer) = self.peers.get_mut(&node) else {
            return;
        };
        let must_renew = !peer.waiting.is_empty()
            && matches!(peer.link, Link::Up { renew_at: Some(at), .. } if at < cx.now.mono);
        mutate!(cx.mutants, Mutant::NeverRenewLogin => let must_renew = false);
        match &peer.link {
            Link::Down if !peer.waiting.is_empty() && peer.backoff_until <= cx.now.mono => {
                let token = self.connecting.wait(node);
                peer.link = Link::Connecting(token);
                let timeout = self
                    .setup_timeout
                    .connect(cx, node.into(), peer.connect_failures);
                cx.out.push(Effect::Connect {
                    token,
                    host: peer.host.clone(),
                    port: peer.port,
                    timeout,
                });
            }
            // KIP-368. A login admits no other request, so it waits for the responses in flight.
            Link::Up { conn, versions, .. } if must_renew => {
                let (conn, versions) = (*conn, versions.clone());
                if peer.sent.is_empty() {
                    self.start_login(cx, node, conn, versions);
                }
            }
            Link::Up { conn, versions, .. } => {
                let conn = *conn;
                let mut not_sent = Vec::new();
                while let Some(mut waiting) = peer.waiting.pop_front() {
                    self.correlation_id = self.correlation_id.wrapping_add(1);
                    let correlation_id = self.correlation_id;
                    let api = waiting.request.api();
                    let version = common_version(api, versions);
                    let frame = version.and_then(|version| {
                        waiting.request.downgrade(version);
                        let client_id = self.client_id.clone();
                        let frame = waiting.request.frame(version, correlation_id, client_id);
                        Some((version, frame.ok()?))
                    });
                    let Some((version, parts)) = frame else {
                        // The quorum does without a pre-vote that it cannot send.
                        if api != ApiKey::Vote && peer.unsupported.insert(api.code()) {
                            log_unsupported(cx, node.into(), api);
                        }
                        not_sent.push(waiting.waiter);
                        continue;
                    };
                    cx.out.push(Effect::Send { conn, parts });
                    peer.sent.push_back(Sent {
                        api,
                        correlation_id,
                        version,
                        until: waiting.until,
                        waiter: waiting.waiter,
                    });
                }
                for waiter in not_sent {
                    self.reply(node, waiter, Err(Failure::NotSent));
                }
            }
            _ => {}
        }
    }

    /// Drops a failed connection and starts the backoff. Requests in flight fail; unsent ones wait for the next connection.
    fn failed(&mut self, cx: &mut Cx, node: K, cause: PeerFailure) {
        // The end of an idle connection is routine.
        if let Some(peer) = self.peers.get_mut(&node)
            && !(peer.sent.is_empty()
                && peer.waiting.is_empty()
                && cause == PeerFailure::Disconnected)
        {
            peer.is_failing = true;
            cx.out.event(Event::Cluster(ClusterEvent::PeerFailed {
                peer: node.into(),
                address: format!("{}:{}", peer.host, peer.port),
                cause,
                failures: peer.failures.saturating_add(1),
            }));
        }
        let waiting = self.disconnect(cx, node, Failure::Lost);
        let Some(peer) = self.peers.get_mut(&node) else {
            return;
        };
        peer.waiting = waiting;
        peer.last_failure = Some(cause);
        let backoff = BACKOFF_INITIAL * 2_u32.saturating_pow(peer.failures.min(6));
        peer.failures = peer.failures.saturating_add(1);
        let backoff = u64::try_from(backoff.min(BACKOFF_MAX).as_nanos()).unwrap_or(u64::MAX);
        let (subject, nth) = (u64::from(node.into().0.unsigned_abs()), cx.now.mono.0);
        let jitter = cx.rng.below(backoff, Purpose::PeerPause, subject, nth);
        peer.backoff_until = cx.now.mono + Duration::from_nanos(backoff / 2 + jitter / 2);
        self.resume(cx, node);
    }

    /// Closes the connection to a node, and fails the requests in flight. Returns the unsent requests.
    fn disconnect(&mut self, cx: &mut Cx, node: K, why: Failure) -> VecDeque<Waiting<W>> {
        cx.wake(self.trigger);
        let Some(peer) = self.peers.get_mut(&node) else {
            return VecDeque::new();
        };
        let link = std::mem::replace(&mut peer.link, Link::Down);
        let sent = std::mem::take(&mut peer.sent);
        let waiting = std::mem::take(&mut peer.waiting);
        match link {
            Link::CheckingVersions { conn, .. }
            | Link::LoggingIn { conn, .. }
            | Link::Up { conn, .. } => {
                if self.conns.remove(&conn).is_some() {
                    let why = CloseWhy::Done;
                    cx.out.push(Effect::Close { conn, why });
                }
            }
            Link::Connecting(token) => {
                self.connecting.cancel(token);
            }
            Link::Down => {}
        }
        let late = |sent: &Sent<W>| sent.until <= cx.now.mono;
        for sent in sent {
            let why = if late(&sent) { Failure::TimedOut } else { why };
            self.reply(node, sent.waiter, Err(why));
        }
        waiting
    }
}

fn log_unsupported(cx: &mut Cx, node: NodeId, api: ApiKey) {
    cx.out.event(Event::Note {
        level: Level::Warn,
        message: format!(
            "Node {node} supports no version of {} that fits this node's request, so the request fails until node {node} is upgraded.",
            api.name()
        ),
    });
}

/// Decodes an ApiVersions response; `None` if it is malformed or has an error.
fn versions(frame: Bytes) -> Option<Versions> {
    let (_, response) = decode_response::<ApiVersionsRequest>(frame, 3).ok()?;
    if response.error_code != ErrorCode::NONE {
        return None;
    }
    let keys = response.api_keys.into_iter();
    let keys = keys.map(|key| (key.api_key, (key.min_version, key.max_version)));
    Some(keys.collect())
}

/// The newest version that both nodes support.
fn common_version(api: ApiKey, theirs: &Versions) -> Option<i16> {
    let (min, max) = theirs.get(&api.code())?;
    let ours = api.versions();
    let version = *ours.end().min(max);
    (version >= *ours.start().max(min)).then_some(version)
}

#[cfg(test)]
mod tests;
