//! Inbound connections: the order of requests and responses, and backpressure.
//!
//! As in Kafka, a request starts once the earlier ones of its connection have completed. Produce requests are the exception: they overlap,
//! so that one sync covers several. While requests exceed their memory budget, each connection with a pending request is paused. Requests
//! therefore use at most the budget plus one frame per connection. This module never decodes a body.

mod access;
mod activity;
mod completion;
mod half_close;
mod queries;
mod throttle_time;
mod throttling;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;
use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::Bytes;
use trialog_base::config::Config;
use trialog_base::config::loans::Loans;
use trialog_base::config::memory::Budget;
use trialog_base::config::quotas::QuotaKind;
use trialog_base::event::Event;
use trialog_base::io::{CloseWhy, Cx, Effect, Effects};
use trialog_base::mutate;
use trialog_base::reservations::Reservations;
use trialog_base::time::Instant;
use trialog_base::work::Received;
use trialog_wire::ids::{ConnId, ListenerId, RequestId};
use trialog_wire::{ApiKey, Reader, RequestHeader, Str};

use activity::{RowHandle, Sender};
use queries::Query;
use throttling::Throttles;

use super::connection_quotas::{Admission, ConnectionQuotas};
use super::context::{Client, Incoming, Principal, RequestContext};
use super::id_reserve::IdReserve;
use super::response_memory::{Charge, ResponseMemory, SMALL_BYTES_MAX};
use crate::instrumentation::{Mark, Mutant};

pub use access::Access;
pub use activity::Activity;
pub use completion::Response;
pub use throttling::FetchAllowance;

/// A connection with this many pending requests is paused.
const PIPELINED_MAX: usize = 256;
/// The same before a login, so that strangers cannot use up the request budget.
const PIPELINED_BEFORE_LOGIN_MAX: usize = 2;
/// A connection with more unsent bytes starts no further request.
const UNSENT_MAX: u64 = 1024 * 1024;
/// The most starved connections that are resumed at a time, because each may deliver a full frame.
const RESUMED_AT_ONCE: usize = 16;
/// The most connections that one step checks for idleness.
const IDLE_CHECKS_PER_STEP: usize = 256;

/// Which listeners may start requests. Requests on the others stay queued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Serving {
    Nothing,
    ControllerListeners,
    AllListeners,
}

impl Serving {
    fn includes(self, connection: &Connection) -> bool {
        match self {
            Serving::Nothing => false,
            Serving::ControllerListeners => connection.on_controller_listener,
            Serving::AllListeners => true,
        }
    }
}

/// A request that has started.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Running {
    id: RequestId,
    produce: bool,
    /// It may delete its own user.
    alters_users: bool,
    /// Its share of the request budget.
    bytes: u64,
    /// Set once it has completed and waits for earlier requests.
    response: Option<Response>,
    /// The memory of that response, unless it is small.
    charge: Option<Box<Charge>>,
    query: Option<Box<Query>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Connection {
    listener: ListenerId,
    on_controller_listener: bool,
    /// The remote address and port.
    peer: String,
    /// The sender, with the client id of its latest request.
    client: Client,
    access: Access,
    /// Where `client` is counted. A change of `client` resets it.
    activity_row: RowHandle,
    /// Frames that have not started, with their arrival times, oldest first.
    queued: VecDeque<(Received, Instant)>,
    /// Started requests, by ascending id.
    running: VecDeque<Running>,
    /// Response bytes that have not reached the operating system.
    unsent: u64,
    paused: bool,
    /// It counts towards the connection limits. Until then it is paused.
    admitted: bool,
    /// Its one ApiVersions request that no quota counts has been served.
    has_versions: bool,
    /// It has carried a JoinGroup request, and so may carry heartbeats.
    has_joined_group: bool,
    /// The wall times between which it has carried OffsetCommit requests, since it last described a group.
    commits_ms: Option<RangeInclusive<i64>>,
    /// It has carried a request that only nodes send.
    is_from_node: bool,
    /// When bytes last moved in either direction.
    active: Instant,
    /// Its key in [`Connections::checks`].
    check_at: Instant,
    peer_state: PeerState,
    /// This node is closing it, so no further request starts.
    closing: bool,
}

fn is_produce(request: &Received) -> bool {
    request.frame().first_chunk() == Some(&ApiKey::Produce.code().to_be_bytes())
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PeerState {
    Open,
    /// It sends nothing more. The time is its key in [`Connections::half_closed`].
    HalfClosed(Instant),
    /// It has disconnected, so responses are dropped.
    Gone,
}

impl Connection {
    fn is_gone(&self) -> bool {
        self.peer_state == PeerState::Gone
    }

    /// Neither side has ended it.
    fn is_open(&self) -> bool {
        !self.is_gone() && !self.closing
    }

    fn sender(&mut self) -> Sender<'_> {
        Sender {
            client: &self.client,
            is_logged_in: self.access.is_granted(),
            handle: &mut self.activity_row,
        }
    }

    fn owes_responses(&self) -> bool {
        !self.queued.is_empty() || !self.running.is_empty() || self.unsent > 0
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Limits {
    /// `connections.max.idle.ms`.
    idle: Duration,
    /// `socket.request.max.bytes`.
    frame_bytes: u32,
    /// `queued.max.requests`.
    requests: usize,
}

/// All inbound connections.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Connections {
    pub serving: Serving,
    limits: Limits,
    connections: BTreeMap<ConnId, Connection>,
    next_request: u64,
    /// Queued and running requests, within `queued.max.request.bytes`.
    requests: Reservations,
    /// Bytes of unsent responses.
    unsent: u64,
    /// The running Produce requests among them. At its limit, connections stop pipelining. The rest
    /// of the budget is for those without a pending request, so a stalled partition does not stop them.
    produces: Reservations,
    pub memory: ResponseMemory,
    pub id_reserve: IdReserve,
    pub activity: Activity,
    /// The number of queued requests.
    waiting: usize,
    quotas: ConnectionQuotas,
    throttles: Throttles,
    /// Connections above the limits, in order of arrival for each listener.
    unadmitted: BTreeSet<(ListenerId, ConnId)>,
    /// Connections that sent a frame while the budget was exceeded. Each is paused until that ends or its own requests complete.
    starved: BTreeSet<ConnId>,
    /// The next idle check of each connection.
    checks: BTreeSet<(Instant, ConnId)>,
    /// The half-closed connections that wait for responses, oldest first.
    half_closed: BTreeSet<(Instant, ConnId)>,
    /// Connections whose next request may be able to start.
    ready: BTreeSet<ConnId>,
    /// The round-robin position in `ready`.
    last_started: ConnId,
}

impl Connections {
    pub fn new(config: &Config) -> Connections {
        let positive = |value: i64| u64::try_from(value).ok().filter(|value| *value > 0);
        let request_bytes = config.budget(Budget::Requests);
        let pipelined_bytes =
            positive(config.queued_max_request_bytes()).unwrap_or(request_bytes / 2);
        let limits = Limits {
            idle: positive(config.connections_max_idle_ms())
                .map_or(Duration::MAX, Duration::from_millis),
            frame_bytes: config.socket_request_max_bytes(),
            requests: usize::try_from(config.queued_max_requests()).unwrap_or(usize::MAX),
        };
        Connections {
            limits,
            connections: BTreeMap::new(),
            serving: Serving::Nothing,
            next_request: 0,
            requests: Reservations::new(request_bytes),
            unsent: 0,
            produces: Reservations::new(pipelined_bytes),
            memory: ResponseMemory::new(config),
            id_reserve: IdReserve::default(),
            activity: Activity::default(),
            waiting: 0,
            quotas: ConnectionQuotas::new(config),
            throttles: Throttles::new(config),
            unadmitted: BTreeSet::new(),
            starved: BTreeSet::new(),
            checks: BTreeSet::new(),
            half_closed: BTreeSet::new(),
            ready: BTreeSet::new(),
            last_started: ConnId(0),
        }
    }

    /// The number of open connections on each listener.
    pub fn counts(&self) -> &[u32] {
        self.quotas.listener_counts()
    }

    /// Registers a new connection. On a SASL listener, `login_limit` is its frame limit until it has logged in.
    pub fn opened(
        &mut self,
        now: Instant,
        conn: ConnId,
        listener: ListenerId,
        peer: String,
        login_limit: Option<u32>,
        out: &mut Effects,
    ) {
        let host = peer.rsplit_once(':').map_or("", |(host, _)| host);
        let client = Client {
            principal: Principal::ANONYMOUS,
            id: Str::EMPTY,
            address: host.trim_matches(['[', ']']).to_owned().into(),
        };
        let connection = Connection {
            listener,
            on_controller_listener: self.quotas.is_controller(listener),
            peer,
            client,
            access: login_limit.map_or(Access::Open, |_| Access::Handshake),
            activity_row: RowHandle::default(),
            queued: VecDeque::new(),
            running: VecDeque::new(),
            unsent: 0,
            paused: false,
            admitted: false,
            has_versions: false,
            active: now,
            check_at: now + self.limits.idle,
            peer_state: PeerState::Open,
            has_joined_group: false,
            commits_ms: None,
            is_from_node: false,
            closing: false,
        };
        self.connections.insert(conn, connection);
        let before = (listener, ConnId(0))..=(listener, conn);
        let before = self.unadmitted.range(before).count();
        if self.exceeds_address_rate(now, conn, out) {
            return;
        } else if before == 0 && self.quotas.has_capacity(listener) {
            self.admit(now, conn, out);
        } else if before < self.quotas.backlog_max() {
            self.unadmitted.insert((listener, conn));
            self.update_pause(conn, out);
        } else {
            let why = self.quotas.too_many(listener);
            self.close(conn, why, out);
        }
        let limit = login_limit.unwrap_or(u32::MAX).min(self.limits.frame_bytes);
        if self.connections.get(&conn).is_some_and(|c| !c.closing) {
            out.push(Effect::FrameLimit { conn, limit });
        }
    }

    fn admit(&mut self, now: Instant, conn: ConnId, out: &mut Effects) {
        let Some(connection) = self.connections.get_mut(&conn) else {
            return;
        };
        connection.admitted = true;
        connection.active = now;
        connection.check_at = now + self.limits.idle;
        self.checks.insert((connection.check_at, conn));
        let delay = self.quotas.charge_rates(now, connection.listener);
        throttling::report(conn, QuotaKind::Connection, delay, out);
        match self.quotas.opened(connection.listener, &connection.peer) {
            Admission::Rejected(why) => return self.close(conn, why, out),
            Admission::Displaces => self.displace_one(out),
            Admission::Accepted => {}
        }
        self.update_pause(conn, out);
    }

    /// Admits the connection that has waited longest, if the limits allow it.
    fn admit_waiting(&mut self, now: Instant, out: &mut Effects) {
        let has_capacity = |waits: &&(ListenerId, ConnId)| self.quotas.has_capacity(waits.0);
        if let Some(next) = self.unadmitted.iter().find(has_capacity).copied() {
            self.unadmitted.remove(&next);
            self.admit(now, next.1, out);
        }
    }

    /// Applies new connection limits. Lower limits close no connection.
    pub fn reconfigure(&mut self, now: Instant, config: &Config, out: &mut Effects) {
        self.quotas.reconfigure(config);
        self.admit_all_waiting(now, out);
    }

    fn admit_all_waiting(&mut self, now: Instant, out: &mut Effects) {
        let mut before = self.unadmitted.len() + 1;
        while self.unadmitted.len() < before {
            before = self.unadmitted.len();
            self.admit_waiting(now, out);
        }
    }

    /// Drops the queued requests of a connection and closes it.
    pub fn close(&mut self, conn: ConnId, why: CloseWhy, out: &mut Effects) {
        self.drop_queued(conn);
        self.forget_half_close(conn);
        if let Some(connection) = self.connections.get_mut(&conn)
            && !std::mem::replace(&mut connection.closing, true)
            && !connection.is_gone()
        {
            out.event(Event::ConnectionClosed {
                conn,
                why: why.clone(),
            });
            out.push(Effect::Close { conn, why });
        }
    }

    /// Closes the client connection that has been idle longest.
    fn displace_one(&mut self, out: &mut Effects) {
        let open = |conn: &ConnId| {
            let connection = self.connections.get(conn)?;
            (connection.is_open() && self.quotas.is_displaceable(connection.listener))
                .then_some((*conn, connection.listener))
        };
        if let Some((conn, listener)) = self.checks.iter().find_map(|(_, conn)| open(conn)) {
            self.close(conn, self.quotas.too_many(listener), out);
        }
    }

    /// Drops the requests of a connection that have not started.
    pub fn drop_queued(&mut self, conn: ConnId) {
        if let Some(connection) = self.connections.get_mut(&conn) {
            for (request, _) in connection.queued.drain(..) {
                self.requests.release(request.frame().len() as u64);
                self.waiting -= 1;
            }
        }
    }

    /// A frame arrived.
    pub fn frame(&mut self, now: Instant, conn: ConnId, request: Received, out: &mut Effects) {
        let Some(connection) = self.connections.get_mut(&conn) else {
            return;
        };
        if !connection.is_open() {
            return;
        }
        connection.active = now;
        self.requests.reserve(request.frame().len() as u64);
        connection.queued.push_back((request, now));
        self.waiting += 1;
        self.ready.insert(conn);
        if self.is_full() {
            self.starved.insert(conn);
        }
        self.update_pause(conn, out);
    }

    /// Bytes reached the operating system.
    pub fn sent(&mut self, now: Instant, conn: ConnId, bytes: u64, out: &mut Effects) {
        let Some(connection) = self.connections.get_mut(&conn) else {
            return;
        };
        let bytes = bytes.min(connection.unsent);
        connection.unsent -= bytes;
        connection.active = now;
        self.unsent -= bytes;
        self.memory.on_sent(now, conn, bytes);
        self.ready.insert(conn);
        self.close_if_served(conn, out);
        self.update_pause(conn, out);
    }

    /// The connection has ended. Returns its started requests, except those that completed without a response.
    pub fn closed(&mut self, now: Instant, conn: ConnId, out: &mut Effects) -> Vec<RequestId> {
        self.requeue_postponed(conn);
        self.forget_half_close(conn);
        let Some(connection) = self.connections.get_mut(&conn) else {
            return Vec::new();
        };
        let counted = connection.admitted && !connection.is_gone();
        connection.peer_state = PeerState::Gone;
        if counted {
            self.quotas.closed(connection.listener, &connection.peer);
        }
        self.unadmitted.remove(&(connection.listener, conn));
        self.throttles.release(conn);
        self.memory.forget(conn);
        self.unsent -= std::mem::take(&mut connection.unsent);
        self.starved.remove(&conn);
        let started = connection
            .running
            .iter()
            .filter(|running| running.response != Some(Response::None));
        let started = started.map(|running| running.id).collect();
        if self.serving.includes(connection) {
            self.ready.insert(conn);
        } else {
            // A node may wait for its quorum for hours while clients keep reconnecting, so their requests must not pile up.
            self.ready.remove(&conn);
            self.drop_queued(conn);
            self.forget_if_done(conn);
        }
        self.admit_waiting(now, out);
        started
    }

    /// True if the sender of the request has disconnected.
    pub fn is_gone(&self, ctx: &RequestContext) -> bool {
        self.connections
            .get(&ctx.conn)
            .is_none_or(Connection::is_gone)
    }

    /// Whether a response to the request would still be sent.
    pub fn is_open(&self, ctx: &RequestContext) -> bool {
        let connection = self.connections.get(&ctx.conn);
        connection.is_some_and(Connection::is_open)
    }

    /// Whether a member of a group may send its heartbeats on `conn`.
    pub fn has_joined_group(&self, conn: ConnId) -> bool {
        let connection = self.connections.get(&conn);
        connection.is_some_and(|connection| connection.has_joined_group)
    }

    /// The memory of queued and running requests.
    pub fn requests(&self) -> Reservations {
        self.requests
    }

    /// Resizes the budgets for requests and responses.
    pub fn lend(&mut self, config: &Config, loans: Loans) {
        let share = loans.share(config, Budget::Requests);
        self.requests.keep(share);
        self.produces.keep(share);
        self.memory.lend(config, loans);
    }

    /// Only running Produce requests count, because they complete whatever any client does.
    pub fn accepts_large_produce(&self) -> bool {
        self.produces.used_bytes() <= self.requests.limit_bytes()
    }

    /// Charges a request for memory beyond its frame, until it completes.
    pub fn reserve(&mut self, ctx: &RequestContext, bytes: u64) {
        if let Some(running) = self.running(ctx.conn, ctx.id) {
            running.bytes += bytes;
            if running.produce {
                self.produces.reserve(bytes);
            }
            self.requests.reserve(bytes);
        }
    }

    fn running(&mut self, conn: ConnId, id: RequestId) -> Option<&mut Running> {
        let running = &mut self.connections.get_mut(&conn)?.running;
        let index = running
            .binary_search_by_key(&id, |request| request.id)
            .ok()?;
        running.get_mut(index)
    }

    /// Starts the next request, taking the connections in round-robin order.
    pub fn next_request(&mut self, cx: &mut Cx) -> Option<Incoming> {
        while !self.ready.is_empty() {
            let is_served = |conn: &&ConnId| {
                let connection = self.connections.get(conn);
                connection.is_none_or(|connection| self.serving.includes(connection))
            };
            let after = (Bound::Excluded(self.last_started), Bound::Unbounded);
            let Some(&conn) = self.ready.range(after).chain(&self.ready).find(is_served) else {
                break;
            };
            self.last_started = conn;
            if let Some(incoming) = self.start_on(cx, conn) {
                return Some(incoming);
            }
            self.ready.remove(&conn);
            self.forget_if_done(conn);
        }
        // Started requests no longer count towards `queued.max.requests`.
        self.resume_starved(cx.out);
        None
    }

    fn start_on(&mut self, cx: &mut Cx, conn: ConnId) -> Option<Incoming> {
        let connection = self.connections.get_mut(&conn)?;
        let is_throttled = self.throttles.holds(conn, connection.queued.len());
        let unsent_max = if self.unsent < self.memory.limit_bytes(Budget::Responses) {
            UNSENT_MAX
        } else {
            SMALL_BYTES_MAX
        };
        if connection.closing || connection.unsent > unsent_max || is_throttled {
            return None;
        }
        let (next, _) = connection.queued.front()?;
        let access = connection.access;
        let produce = access.is_granted() && is_produce(next);
        // Any other request runs alone, so it is enough to check the last one.
        let overlaps = |last: &Running| last.produce && produce;
        if !connection.running.back().is_none_or(overlaps) {
            return None;
        }
        let (request, received_at) = connection.queued.pop_front()?;
        let (frame, prepared) = match request {
            Received::Produce(prepared) if produce => (
                prepared.frame,
                Some((prepared.header, prepared.request, prepared.summary)),
            ),
            Received::Produce(prepared) => (prepared.frame, None),
            Received::Frame(frame) => (frame, None),
        };
        self.waiting -= 1;
        let id = RequestId(self.next_request);
        self.next_request += 1;
        connection.running.push_back(Running {
            id,
            produce,
            alters_users: false,
            bytes: frame.len() as u64,
            response: None,
            charge: None,
            query: None,
        });
        if produce {
            self.produces.reserve(frame.len() as u64);
        }
        let (mut body, mut decoded, mut records) = (Reader::new(Bytes::new()), None, None);
        let header = if let Some((header, request, summary)) = prepared {
            (decoded, records) = (Some(request), summary);
            Ok(header)
        } else if access == (Access::Tokens { raw: true }) {
            let header;
            (header, body) = access::wrap_raw_token(&frame);
            Ok(header)
        } else {
            body = Reader::new(frame.clone());
            RequestHeader::decode(&mut body)
        };
        let header = header
            .map_err(|error| Response::malformed(cx, &error))
            .and_then(|header| {
                match access.rejection(header.api, received_at, cx.now.mono, cx.mutants) {
                    Some(why) => Err(Response::Close(why)),
                    None => Ok(header),
                }
            });
        let header = match header {
            Ok(header) => header,
            Err(response) => {
                self.finish(cx, conn, id, response, None);
                return None;
            }
        };
        // One copy per connection: a slice would keep the frame's buffer alive during a long poll.
        let client_id = header.client_id.unwrap_or_default();
        if connection.client.id != client_id {
            connection.client.id = client_id.detached();
            connection.activity_row = RowHandle::default();
        }
        connection.has_joined_group |= header.api == ApiKey::JoinGroup;
        let ctx = RequestContext {
            id,
            conn,
            listener: connection.listener,
            on_controller_listener: connection.on_controller_listener,
            client: connection.client.clone(),
            api: header.api,
            version: header.version,
            correlation_id: header.correlation_id,
            received_at,
            size_bytes: u32::try_from(frame.len()).unwrap_or(u32::MAX),
            from_replica: false,
            checks_stray: false,
            envelope: None,
            denied: None,
            records,
        };
        if let Some(running) = connection.running.back_mut() {
            running.alters_users = ctx.api == ApiKey::AlterUserScramCredentials;
            running.query = Query::of(&ctx, &frame).map(Box::new);
        }
        self.charge_start(cx, &ctx);
        Some(Incoming {
            ctx,
            body,
            frame,
            decoded,
        })
    }

    /// Pauses or resumes a connection according to its pending requests and unsent bytes.
    fn update_pause(&mut self, conn: ConnId, out: &mut Effects) {
        let Some(connection) = self.connections.get_mut(&conn) else {
            return;
        };
        if !connection.is_open() {
            return;
        }
        let pending = connection.queued.len() + connection.running.len();
        if pending == 0 {
            self.starved.remove(&conn);
        }
        let starved = self.starved.contains(&conn);
        // Between the two bounds the connection stays as it is, so that it does not flap.
        let (pending_max, unsent_max) = if !connection.access.is_granted() {
            (PIPELINED_BEFORE_LOGIN_MAX, UNSENT_MAX)
        } else if connection.paused {
            (PIPELINED_MAX / 2, UNSENT_MAX / 2)
        } else {
            (PIPELINED_MAX, UNSENT_MAX)
        };
        let waits = !connection.admitted || self.throttles.holds(conn, connection.queued.len());
        let pause = waits || starved || pending >= pending_max || connection.unsent > unsent_max;
        if pause == connection.paused {
            return;
        }
        connection.paused = pause;
        if pause {
            out.mark(Mark::ConnectionPaused);
            out.push(Effect::Pause { conn });
        } else {
            out.push(Effect::Resume { conn });
        }
    }

    /// True if two more queued requests stay within `queued.max.requests`.
    pub fn may_queue(&self) -> bool {
        self.waiting + 1 < self.limits.requests
    }

    /// True if requests exceed their budget.
    fn is_full(&self) -> bool {
        let waiting = self.waiting.saturating_sub(self.throttles.queued);
        self.requests.is_exceeded() || self.produces.is_exceeded() || waiting > self.limits.requests
    }

    /// Resumes starved connections while requests are within their budget.
    fn resume_starved(&mut self, out: &mut Effects) {
        for _ in 0..RESUMED_AT_ONCE {
            if self.is_full() {
                return;
            }
            let Some(conn) = self.starved.pop_first() else {
                return;
            };
            self.update_pause(conn, out);
        }
    }

    /// Spills the unread responses whose memory others wait for, and closes the connections that
    /// keep it for too long.
    pub fn close_stalled(&mut self, cx: &mut Cx) {
        while let Some(conn) = self.memory.take_unread(cx) {
            mutate!(cx.mutants, Mutant::KeepUnreadResponseInMemory => continue);
            let connection = self.connections.get(&conn);
            if connection.is_some_and(Connection::is_open) {
                cx.out.push(Effect::Spill { conn });
            }
        }
        while let Some(conn) = self.memory.take_overdue(cx) {
            mutate!(cx.mutants, Mutant::KeepStalledReader => continue);
            cx.out.mark(Mark::StalledReaderClosed);
            self.close(conn, CloseWhy::Stalled, cx.out);
        }
    }

    /// Closes connections without traffic for `connections.max.idle.ms`. As in Kafka, a pending request is no excuse: a paused
    /// connection is not read, so its end would go unnoticed.
    pub fn check_idle(&mut self, now: Instant, out: &mut Effects) {
        for _ in 0..IDLE_CHECKS_PER_STEP {
            let Some((due, conn)) = self.checks.first().copied() else {
                break;
            };
            if due > now {
                break;
            }
            self.checks.remove(&(due, conn));
            let Some(connection) = self.connections.get_mut(&conn) else {
                continue;
            };
            if !connection.is_open() {
                continue;
            }
            if now.since(connection.active) < self.limits.idle {
                connection.check_at = connection.active + self.limits.idle;
                self.checks.insert((connection.check_at, conn));
                continue;
            }
            let stalled = connection.unsent > 0;
            let why = if stalled {
                CloseWhy::Stalled
            } else {
                CloseWhy::Idle
            };
            self.close(conn, why, out);
        }
        self.close_abandoned(now, out);
        self.resume_starved(out);
    }

    /// When to call [`Connections::close_stalled`] and [`Connections::check_idle`].
    #[must_use]
    pub fn next_check(&self) -> Option<Instant> {
        let idle = self.checks.first().map(|(due, _)| *due);
        let checks = [idle, self.next_abandoned(), self.memory.next_deadline()];
        checks.into_iter().flatten().min()
    }

    /// Whether a starved connection can be resumed. [`Connections::check_idle`] does that, also while no listener is served.
    pub fn has_resumable(&self) -> bool {
        !self.starved.is_empty() && !self.is_full()
    }

    /// Closes every connection after its pending bytes are sent.
    pub fn close_all(&mut self, out: &mut Effects) {
        self.unadmitted.clear();
        for conn in self.connections.keys().copied().collect::<Vec<_>>() {
            self.close(conn, CloseWhy::Shutdown, out);
        }
    }

    /// Closes the connections of the broker listeners that wait for a response.
    pub fn close_waiting_clients(&mut self, why: &CloseWhy, out: &mut Effects) {
        let connections = self.connections.iter();
        let waiting = connections.filter(|(_, connection)| {
            !connection.on_controller_listener && !connection.running.is_empty()
        });
        for conn in waiting.map(|(conn, _)| *conn).collect::<Vec<_>>() {
            self.close(conn, why.clone(), out);
        }
    }

    fn forget_if_done(&mut self, conn: ConnId) {
        let done = self.connections.get(&conn).is_some_and(|connection| {
            connection.is_gone()
                && connection.running.is_empty()
                && (connection.closing || connection.queued.is_empty())
        });
        if done && let Some(connection) = self.connections.remove(&conn) {
            self.checks.remove(&(connection.check_at, conn));
            self.starved.remove(&conn);
            self.memory.forget(conn);
        }
    }

    /// Asserts that the totals match the connections.
    pub fn check(&self) {
        let held: usize = self
            .connections
            .values()
            .map(|c| {
                let running: u64 = c.running.iter().map(|r| r.bytes).sum();
                running as usize
                    + c.queued
                        .iter()
                        .map(|(request, _)| request.frame().len())
                        .sum::<usize>()
            })
            .sum();
        assert_eq!(
            held as u64,
            self.requests.used_bytes(),
            "bytes of pending requests"
        );
        let waiting: usize = self.connections.values().map(|c| c.queued.len()).sum();
        assert_eq!(waiting, self.waiting, "requests that have not begun");
        let open = self
            .connections
            .values()
            .filter(|c| !c.is_gone() && c.admitted);
        assert_eq!(
            open.count(),
            self.quotas.len(),
            "connections that are counted"
        );
        let unsent: u64 = self.connections.values().map(|c| c.unsent).sum();
        assert_eq!(unsent, self.unsent, "bytes of unsent responses");
        let running = self.connections.values().flat_map(|c| &c.running);
        let produce_bytes: u64 = running.filter(|r| r.produce).map(|r| r.bytes).sum();
        assert_eq!(
            produce_bytes,
            self.produces.used_bytes(),
            "bytes of Produce requests"
        );
        for (_, conn) in &self.half_closed {
            assert!(
                self.connections[conn].owes_responses(),
                "{conn:?} is half-closed, and waits for nothing"
            );
        }
        self.memory.check(|conn| {
            let c = &self.connections[&conn];
            (c.closing || c.queued.len() + c.running.len() > 0, c.unsent)
        });
    }
}
