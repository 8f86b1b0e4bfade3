//! The channel to other nodes: a connection to each, made when there is something to ask, and made again when it was lost.
//!
//! Owns connections that this node opened, what both sides of each can speak (KIP-35), who waits for which answer, time-outs, and the pause
//! before the next attempt. Each request is asked at most once: whoever asked hears of every failure and decides itself whether to ask
//! again. Never knows what a request means.

mod ask;
mod denial;
mod downgrade;
mod login;
mod setup_timeout;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use trialog_sasl::{Mechanism, Outcome};

pub use ask::{Answer, Ask};
pub use setup_timeout::SetupTimeout;

use self::login::{Action, Login};
use crate::config::Channel;
use crate::event::{ClusterEvent, Event, Level, PeerFailure};
use crate::ids::{ConnId, NodeId};
use crate::io::{CloseWhy, ConnectError, Cx, Effect, Room, SaslRole, Token, Wake};
use crate::mutant::Mutant;
use crate::pending::Pending;
use crate::rng::Purpose;
use crate::time::Instant;
use crate::wire::{
    ApiKey, ApiVersionsRequest, ErrorCode, Str, decode_response, response_correlation_id,
};

/// The first pause after a failed attempt; each further one is twice as long, up to [`PAUSE_MAX`].
const PAUSE: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// Requests to one node that wait for an answer or a connection; more are refused at once.
const WAITING_MAX: usize = 1_000;
/// No answer of a node is larger, in bytes: the largest batch has 128 MiB, and other partitions share its response.
const FRAME_BYTES_MAX: u32 = 256 << 20;

/// Why there is no answer. Whether the request was carried out is not known, but for [`Failure::Refused`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// It was not sent: the node is unknown, speaks no version of it, or too much waits for it.
    Refused,
    /// Nobody answered in time.
    TimedOut,
    /// The connection was lost.
    Lost,
}

/// An input of the driver that concerns an outbound connection.
#[derive(Clone, Debug)]
pub(crate) enum PeerInput {
    Connected(Token, ConnId),
    ConnectFailed(Token, ConnectError),
    Frame(ConnId, Bytes),
    Sasl(ConnId, Outcome),
    Closed(ConnId),
}

/// What became of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply<W, K = NodeId> {
    /// Who was asked.
    pub from: K,
    /// Whoever waits.
    pub waiter: W,
    /// The answer, or why there is none.
    pub outcome: Result<Answer, Failure>,
}

/// The channels to all nodes that one room speaks to; `W` names what waits for an answer.
/// Each key `K` has its own connection to the node that it converts to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peers<W, K = NodeId> {
    client_id: Str,
    setup_timeout: SetupTimeout,
    channel: Channel,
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
    /// Not sent yet.
    waiting: VecDeque<Waiting<W>>,
    /// Sent and not answered, oldest first.
    sent: VecDeque<Sent<W>>,
    /// Attempts that failed since the last answer.
    failures: u32,
    /// How many of those failed to connect.
    connect_failures: u32,
    /// How many of those timed out in the ApiVersions exchange.
    handshake_timeouts: u32,
    /// A failure has been reported, and no recovery since.
    is_failing: bool,
    /// No attempt before this.
    rests_until: Instant,
    /// The API keys of requests that could not be sent to this node, so that each is logged once.
    unsupported: BTreeSet<i16>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Link {
    Down,
    Connecting(Token),
    /// The node was asked what it speaks, and must have answered by then.
    Greeting {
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
pub(crate) type Versions = BTreeMap<i16, (i16, i16)>;

#[derive(Clone, Debug, PartialEq, Eq)]
struct Waiting<W> {
    ask: Ask,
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
    /// Nobody is known yet. Completions of connects come back to `room`; `client_id` is what other nodes are told.
    #[must_use]
    pub fn new(room: Room, client_id: String, setup_timeout: SetupTimeout) -> Peers<W, K> {
        Peers {
            client_id: Str::from(client_id),
            setup_timeout,
            channel: room.channel(),
            mechanism: None,
            peers: BTreeMap::new(),
            conns: BTreeMap::new(),
            connecting: Pending::new(room),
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

    /// Where a node is reached. If that is news, the old connection ends.
    pub fn place(&mut self, cx: &mut Cx, node: K, host: &str, port: u16) {
        let known = self.peers.get(&node);
        if known.is_some_and(|peer| peer.host == host && peer.port == port) {
            return;
        }
        let waiting = match known {
            Some(_) => self.let_go(cx, node, Failure::Lost),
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
            rests_until: cx.now.mono,
            unsupported: BTreeSet::new(),
        };
        self.peers.insert(node, peer);
        self.go_on(cx, node);
    }

    /// Is it known where a node is reached?
    #[must_use]
    pub fn knows(&self, node: K) -> bool {
        self.peers.contains_key(&node)
    }

    /// The API versions of a node, while there is a connection to it.
    pub(crate) fn versions(&self, node: K) -> Option<&Versions> {
        match &self.peers.get(&node)?.link {
            Link::LoggingIn { versions, .. } | Link::Up { versions, .. } => Some(versions),
            Link::Down | Link::Connecting(_) | Link::Greeting { .. } => None,
        }
    }

    /// Asks a node, as soon as there is a connection to it. One reply follows, within `patience`.
    pub fn ask(
        &mut self,
        cx: &mut Cx,
        node: K,
        ask: impl Into<Ask>,
        patience: Duration,
        waiter: W,
    ) {
        let until = cx.now.mono + patience;
        match self.peers.get_mut(&node) {
            Some(peer) if peer.waiting.len() + peer.sent.len() < WAITING_MAX => {
                let ask = ask.into();
                peer.waiting.push_back(Waiting { ask, until, waiter });
                self.go_on(cx, node);
            }
            _ => self.reply(node, waiter, Err(Failure::Refused)),
        }
    }

    /// The next of the replies, in the order in which they came.
    pub fn next_reply(&mut self) -> Option<Reply<W, K>> {
        self.replies.pop_front()
    }

    /// Is this a connection that was opened here?
    #[must_use]
    pub fn has(&self, conn: ConnId) -> bool {
        self.conns.contains_key(&conn)
    }

    pub(crate) fn has_replies(&self) -> bool {
        !self.replies.is_empty()
    }

    pub(crate) fn on_input(&mut self, cx: &mut Cx, input: PeerInput) {
        match input {
            PeerInput::Connected(token, conn) => self.connected(cx, token, conn),
            PeerInput::ConnectFailed(token, error) => self.connect_failed(cx, token, error),
            PeerInput::Frame(conn, frame) => self.frame(cx, conn, frame),
            PeerInput::Sasl(conn, outcome) => self.on_sasl(cx, conn, outcome),
            PeerInput::Closed(conn) => self.closed(cx, conn),
        }
    }

    /// A connection is open.
    pub fn connected(&mut self, cx: &mut Cx, token: Token, conn: ConnId) {
        let node = self.connecting.complete(token, cx.mutants);
        let peer = node.and_then(|node| self.peers.get_mut(&node));
        let Some((node, peer)) = node
            .zip(peer)
            .filter(|(_, p)| p.link == Link::Connecting(token))
        else {
            // Whoever wanted it wants another by now.
            let why = CloseWhy::Done;
            return cx.out.push(Effect::Close { conn, why });
        };
        self.correlation_id = self.correlation_id.wrapping_add(1);
        let correlation_id = self.correlation_id;
        let until = cx.now.mono + self.setup_timeout.handshake(peer.handshake_timeouts);
        peer.link = Link::Greeting {
            conn,
            correlation_id,
            until,
        };
        self.conns.insert(conn, node);
        let limit = FRAME_BYTES_MAX;
        cx.out.push(Effect::FrameLimit { conn, limit });
        let greeting = Ask::from(ApiVersionsRequest {
            client_software_name: Str::from_static("trialog"),
            client_software_version: Str::from_static(env!("CARGO_PKG_VERSION")),
            ..Default::default()
        });
        // Version 3 is understood by every node that has a metadata quorum.
        if let Ok(parts) = greeting.frame(3, correlation_id, self.client_id.clone()) {
            cx.out.push(Effect::Send { conn, parts });
        }
    }

    /// A connection could not be opened.
    pub fn connect_failed(&mut self, cx: &mut Cx, token: Token, error: ConnectError) {
        let node = self.connecting.complete(token, cx.mutants);
        let is_awaited = |node: &K| {
            let peer = self.peers.get(node);
            peer.is_some_and(|peer| peer.link == Link::Connecting(token))
        };
        if let Some(node) = node.filter(is_awaited) {
            self.peers
                .entry(node)
                .and_modify(|peer| peer.connect_failures += 1);
            let cause = match error {
                ConnectError::Refused => PeerFailure::ConnectionRefused,
                ConnectError::TimedOut => PeerFailure::ConnectTimeout,
                ConnectError::Unresolved => PeerFailure::UnresolvedHost,
                ConnectError::Tls => PeerFailure::TlsHandshake,
                ConnectError::Other => PeerFailure::Unreachable,
            };
            self.failed(cx, node, cause);
        }
    }

    /// A frame came on a connection that was opened here.
    pub fn frame(&mut self, cx: &mut Cx, conn: ConnId, frame: Bytes) {
        let Some(node) = self.conns.get(&conn).copied() else {
            return;
        };
        let Some(peer) = self.peers.get_mut(&node) else {
            return;
        };
        let answered = response_correlation_id(&frame).ok();
        let taken = match &mut peer.link {
            Link::Greeting { correlation_id, .. } if answered == Some(*correlation_id) => {
                match versions(frame) {
                    Some(versions) => return self.start_login(cx, node, conn, versions),
                    None => false,
                }
            }
            Link::LoggingIn {
                login,
                correlation_id,
                ..
            } if answered.is_some() && answered == *correlation_id => {
                *correlation_id = None;
                match login.on_response(frame) {
                    Some(action) => return self.continue_login(cx, node, action),
                    None => false,
                }
            }
            Link::Up { .. } => {
                let first = peer.sent.pop_front();
                match first {
                    Some(sent) if answered == Some(sent.correlation_id) => {
                        let version = sent.version;
                        let answer = Answer { version, frame };
                        if denial::is_denial(sent.api, &answer) {
                            let (peer, api) = (node.into(), sent.api);
                            cx.out
                                .event(Event::Cluster(ClusterEvent::PeerDenied { peer, api }));
                        }
                        self.reply(node, sent.waiter, Ok(answer));
                        self.go_on(cx, node);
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
        if !taken {
            // It speaks another language than ours: nothing on this connection can be trusted.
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
        self.go_on(cx, node);
    }

    /// A connection that was opened here has ended.
    pub fn closed(&mut self, cx: &mut Cx, conn: ConnId) {
        if let Some(node) = self.conns.remove(&conn) {
            self.failed(cx, node, PeerFailure::Disconnected);
        }
    }

    /// Gives up what has waited long enough, and tries again where that is due.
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
                Link::Greeting { until, .. } | Link::LoggingIn { until, .. } => *until <= now,
                _ => peer.sent.iter().any(|sent| sent.until <= now),
            };
            if is_stuck && matches!(peer.link, Link::Greeting { .. } | Link::LoggingIn { .. }) {
                peer.handshake_timeouts += 1;
            }
            for waiter in late {
                self.reply(node, waiter, Err(Failure::TimedOut));
            }
            if is_stuck {
                // What is answered later must not be taken for the answer to something else.
                self.failed(cx, node, PeerFailure::RequestTimeout);
            } else {
                self.go_on(cx, node);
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
                Link::Greeting { until, .. } | Link::LoggingIn { until, .. } => Some(*until),
                Link::Down if !peer.waiting.is_empty() => Some(peer.rests_until),
                _ => None,
            };
            [waiting, sent, link].into_iter().flatten()
        });
        due.min().map(|due| (due, Wake::Peers))
    }

    /// Ends every connection; nothing is asked any more.
    pub fn stop(&mut self, cx: &mut Cx) {
        self.forget(cx, |_| true);
    }

    /// Whoever asked another node than this one need not wait for its answer: that node may be gone for good.
    pub fn turn_to(&mut self, cx: &mut Cx, node: K) {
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
            for waiting in self.let_go(cx, node, Failure::Lost) {
                self.reply(node, waiting.waiter, Err(Failure::Lost));
            }
            self.peers.remove(&node);
        }
    }

    fn reply(&mut self, from: K, waiter: W, outcome: Result<Answer, Failure>) {
        self.replies.push_back(Reply {
            from,
            waiter,
            outcome,
        });
    }

    /// Connects if that is needed and due, or sends what waits.
    fn go_on(&mut self, cx: &mut Cx, node: K) {
        let Some(peer) = self.peers.get_mut(&node) else {
            return;
        };
        match &peer.link {
            Link::Down if !peer.waiting.is_empty() && peer.rests_until <= cx.now.mono => {
                let token = self.connecting.wait(node);
                peer.link = Link::Connecting(token);
                let timeout = self
                    .setup_timeout
                    .connect(cx, node.into(), peer.connect_failures);
                cx.out.push(Effect::Connect {
                    token,
                    host: peer.host.clone(),
                    port: peer.port,
                    patience: timeout,
                });
            }
            // KIP-368. A login admits no other request, so it waits for the responses in flight.
            Link::Up {
                conn,
                versions,
                renew_at: Some(at),
            } if *at < cx.now.mono
                && !peer.waiting.is_empty()
                && !cx.mutants.has(Mutant::NeverRenewLogin) =>
            {
                let (conn, versions) = (*conn, versions.clone());
                if peer.sent.is_empty() {
                    self.start_login(cx, node, conn, versions);
                }
            }
            Link::Up { conn, versions, .. } => {
                let conn = *conn;
                let mut refused = Vec::new();
                while let Some(mut waiting) = peer.waiting.pop_front() {
                    self.correlation_id = self.correlation_id.wrapping_add(1);
                    let correlation_id = self.correlation_id;
                    let api = waiting.ask.api();
                    let version = common(api, versions);
                    let frame = version.and_then(|version| {
                        waiting.ask.downgrade(version);
                        let client_id = self.client_id.clone();
                        let frame = waiting.ask.frame(version, correlation_id, client_id);
                        Some((version, frame.ok()?))
                    });
                    let Some((version, parts)) = frame else {
                        // The quorum does without a pre-vote that it cannot send.
                        if api != ApiKey::Vote && peer.unsupported.insert(api.code()) {
                            log_unsupported(cx, node.into(), api);
                        }
                        refused.push(waiting.waiter);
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
                for waiter in refused {
                    self.reply(node, waiter, Err(Failure::Refused));
                }
            }
            _ => {}
        }
    }

    /// The connection to a node is of no use any more. What was sent has failed; what was not waits for the next one.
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
                failures: peer.failures + 1,
            }));
        }
        let waiting = self.let_go(cx, node, Failure::Lost);
        let Some(peer) = self.peers.get_mut(&node) else {
            return;
        };
        peer.waiting = waiting;
        let pause = PAUSE * 2_u32.saturating_pow(peer.failures.min(6));
        peer.failures += 1;
        let pause = u64::try_from(pause.min(PAUSE_MAX).as_nanos()).unwrap_or(u64::MAX);
        let (subject, nth) = (u64::from(node.into().0.unsigned_abs()), cx.now.mono.0);
        let more = cx.rng.below(pause, Purpose::PeerPause, subject, nth);
        peer.rests_until = cx.now.mono + Duration::from_nanos(pause / 2 + more / 2);
        self.go_on(cx, node);
    }

    /// Ends the connection to a node, and what was sent on it. Returns what was not.
    fn let_go(&mut self, cx: &mut Cx, node: K, why: Failure) -> VecDeque<Waiting<W>> {
        let Some(peer) = self.peers.get_mut(&node) else {
            return VecDeque::new();
        };
        let link = std::mem::replace(&mut peer.link, Link::Down);
        let sent = std::mem::take(&mut peer.sent);
        let waiting = std::mem::take(&mut peer.waiting);
        match link {
            Link::Greeting { conn, .. } | Link::LoggingIn { conn, .. } | Link::Up { conn, .. } => {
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

/// What a node says that it speaks; `None` if that is no such answer.
fn versions(frame: Bytes) -> Option<Versions> {
    let (_, answer) = decode_response::<ApiVersionsRequest>(frame, 3).ok()?;
    if answer.error_code != ErrorCode::NONE {
        return None;
    }
    let keys = answer.api_keys.into_iter();
    let keys = keys.map(|key| (key.api_key, (key.min_version, key.max_version)));
    Some(keys.collect())
}

/// The newest version that both sides speak.
fn common(api: ApiKey, theirs: &Versions) -> Option<i16> {
    let (least, most) = theirs.get(&api.code())?;
    let ours = api.versions();
    let version = *ours.end().min(most);
    (version >= *ours.start().max(least)).then_some(version)
}

#[cfg(test)]
mod tests;
