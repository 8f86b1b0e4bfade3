//! Charges requests and connections to their quotas, and pauses the connections of clients in debt.
//!
//! As in Kafka, a throttled response leaves at once and carries the delay (KIP-219). The connection then starts no request until the
//! delay is over, which also holds back clients that ignore it or get no response.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use trialog_base::config::Config;
use trialog_base::config::quotas::QuotaKind;
use trialog_base::event::Event;
use trialog_base::io::{CloseWhy, Cx, Effects};
use trialog_base::time::Instant;
use trialog_metadata::{Delta, Image};
use trialog_quota::{ClientQuotas, MutationBudget, Quota};
use trialog_wire::ids::ConnId;
use trialog_wire::{ApiKey, ErrorCode, ErrorCounts};

use super::{Connections, Response, throttle_time};
use crate::api::context::{Client, RequestContext};
use crate::api::delayed::millis;

/// The cost model of `request_percentage`, in nanoseconds. The core cannot measure time within a step.
const REQUEST_NANOS: u64 = 20_000;
const RECORD_BYTE_NANOS: u64 = 1;
const OTHER_BYTE_NANOS: u64 = 10;
/// The most pauses that end in one step.
const RELEASES_PER_STEP: usize = 256;
/// With this many paused connections, one above its address's rate is closed without delay.
const DELAYED_CLOSES_MAX: usize = 1000;
/// The first version of AddPartitionsToTxn that only brokers send.
const VERIFICATION_SINCE: i16 = 4;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Throttles {
    quotas: ClientQuotas,
    pauses: BTreeMap<ConnId, Pause>,
    ends: BTreeSet<(Instant, ConnId)>,
    /// The sum of [`Pause::queued`]. These requests do not count towards `queued.max.requests`, which would slow down other clients.
    pub queued: usize,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Pause {
    end: Instant,
    /// The requests of the connection that have not started.
    queued: usize,
}

impl Throttles {
    pub fn new(config: &Config) -> Throttles {
        Throttles {
            quotas: ClientQuotas::new(config),
            pauses: BTreeMap::new(),
            ends: BTreeSet::new(),
            queued: 0,
        }
    }

    /// True if the connection is throttled. `queued` is the current number of its requests that have not started.
    pub fn holds(&mut self, conn: ConnId, queued: usize) -> bool {
        let Some(pause) = self.pauses.get_mut(&conn) else {
            return false;
        };
        self.queued = self.queued + queued - std::mem::replace(&mut pause.queued, queued);
        true
    }

    pub fn release(&mut self, conn: ConnId) {
        if let Some(pause) = self.pauses.remove(&conn) {
            self.ends.remove(&(pause.end, conn));
            self.queued -= pause.queued;
        }
    }

    fn pause_until(&mut self, conn: ConnId, end: Instant) {
        let pause = self.pauses.entry(conn).or_insert(Pause { end, queued: 0 });
        self.ends.remove(&(pause.end, conn));
        pause.end = end;
        self.ends.insert((end, conn));
    }

    fn remaining(&self, now: Instant, conn: ConnId) -> Duration {
        let pause = self.pauses.get(&conn);
        pause.map_or(Duration::ZERO, |pause| pause.end.since(now))
    }

    fn find(&self, kind: QuotaKind, ctx: &RequestContext) -> Option<Quota> {
        self.quotas
            .find(kind, &ctx.client.principal.0, &ctx.client.id)
    }

    /// Adds the client's usage, and returns the delay that results.
    fn charge(&mut self, cx: &Cx, kind: QuotaKind, ctx: &RequestContext, units: u64) -> Duration {
        match self.find(kind, ctx) {
            Some(quota) => self.quotas.charge(cx.now.mono, &quota, units),
            None => Duration::ZERO,
        }
    }
}

/// The allowance of a Fetch under `consumer_byte_rate`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FetchAllowance {
    /// At most this many bytes, but at least one batch.
    Bytes(i64),
    /// An empty response with this `throttle_time_ms`.
    Throttled(i32),
}

impl Connections {
    /// Applies the changed quotas. All pauses end, so that a raised quota takes effect at once; debts remain.
    pub fn update_quotas(&mut self, now: Instant, image: &Image, delta: &Delta) {
        for changed in &delta.quotas {
            let value = image.quotas.get(changed).copied();
            self.throttles.quotas.set(&changed.0, &changed.1, value);
        }
        if !delta.quotas.is_empty() {
            self.activity.end_throttles(now);
        }
        while !delta.quotas.is_empty()
            && let Some(&(end, conn)) = self.throttles.ends.last()
            && end > now
        {
            self.throttles.pause_until(conn, now);
        }
    }

    /// Charges a Produce request when it starts. Later, the requests behind it would have started too.
    pub(super) fn charge_start(&mut self, cx: &mut Cx, ctx: &RequestContext) {
        if ctx.api == ApiKey::Produce {
            let kind = QuotaKind::Produce;
            let delay = self.throttles.charge(cx, kind, ctx, ctx.size_bytes.into());
            self.throttle(cx.now.mono, ctx.conn, kind, delay, cx.out);
        }
    }

    /// Charges a completed request, pauses its connection if necessary, and writes the remaining delay into the response.
    pub(super) fn charge_response(
        &mut self,
        cx: &mut Cx,
        ctx: &RequestContext,
        response: &mut Response,
    ) {
        // The broker that forwarded a request charges it.
        if self.throttles.quotas.is_empty() || ctx.envelope.is_some() {
            return;
        }
        let Response::Frame(frame, errors) = response else {
            return;
        };
        if is_from_node(ctx, errors) || self.is_handshake(ctx) {
            return;
        }
        let (now, bytes) = (cx.now.mono, frame.len() as u64);
        let requested = millis(throttle_time::read(ctx.api, ctx.version, frame));
        match ctx.api {
            // The response was within the quota when its request started. If it causes debt, the next Fetch is throttled.
            ApiKey::Fetch | ApiKey::ShareFetch if requested.is_zero() => {
                self.throttles.charge(cx, QuotaKind::Fetch, ctx, bytes);
            }
            // The fetch lacks memory, and has waited for it already.
            ApiKey::Fetch if self.throttles.find(QuotaKind::Fetch, ctx).is_none() => {}
            ApiKey::Fetch | ApiKey::ShareFetch => {
                self.throttle(now, ctx.conn, QuotaKind::Fetch, requested, cx.out)
            }
            // A broker creates topics over the connection on which it forwards the requests of all its clients.
            _ if ctx.on_controller_listener => {
                report(ctx.conn, QuotaKind::Mutation, requested, cx.out)
            }
            _ => self.throttle(now, ctx.conn, QuotaKind::Mutation, requested, cx.out),
        }
        let kind = QuotaKind::Request;
        let delay = self.throttles.charge(cx, kind, ctx, cost_nanos(ctx, bytes));
        self.throttle(now, ctx.conn, kind, delay, cx.out);
        let remaining = self.throttles.remaining(now, ctx.conn);
        if remaining > requested
            && let Some(changed) = throttle_time::set(ctx.api, ctx.version, frame, ms(remaining))
        {
            *frame = changed;
        }
    }

    /// Authentication and one ApiVersions request are free. Other nodes send them too, and the principal is not known yet.
    fn is_handshake(&mut self, ctx: &RequestContext) -> bool {
        match ctx.api {
            ApiKey::SaslHandshake | ApiKey::SaslAuthenticate => true,
            ApiKey::ApiVersions => self
                .connections
                .get_mut(&ctx.conn)
                .is_some_and(|connection| !std::mem::replace(&mut connection.has_versions, true)),
            _ => false,
        }
    }

    /// Decides a consumer's Fetch before anything is read. One response takes at most the burst, which bounds the delay after it.
    pub fn fetch_allowance(&self, now: Instant, ctx: &RequestContext) -> FetchAllowance {
        let quota = self.throttles.find(QuotaKind::Fetch, ctx);
        let Some(quota) = quota.filter(|_| !ctx.from_replica && !ctx.checks_stray) else {
            return FetchAllowance::Bytes(i64::MAX);
        };
        match self.throttles.quotas.bucket(&quota).delay(now, quota.limit) {
            Duration::ZERO => FetchAllowance::Bytes(quota.limit.burst()),
            delay => FetchAllowance::Throttled(ms(delay)),
        }
    }

    /// Runs `decide` within the client's `controller_mutation_rate`. Returns its result and the `throttle_time_ms`. A version that does
    /// not know THROTTLING_QUOTA_EXCEEDED is only delayed.
    pub fn limit_mutations<T>(
        &mut self,
        now: Instant,
        ctx: &RequestContext,
        decide: impl FnOnce(&mut MutationBudget) -> T,
    ) -> (T, i32) {
        let Some(quota) = self.throttles.find(QuotaKind::Mutation, ctx) else {
            return (decide(&mut MutationBudget::unlimited()), 0);
        };
        let quotas = &mut self.throttles.quotas;
        let is_strict = match ctx.api {
            ApiKey::CreateTopics => ctx.version >= 6,
            ApiKey::DeleteTopics => ctx.version >= 5,
            _ => ctx.version >= 3,
        };
        let mut budget = match is_strict {
            true => MutationBudget::new(quotas.bucket(&quota).free(now, quota.limit)),
            false => MutationBudget::unlimited(),
        };
        let result = decide(&mut budget);
        let delay = quotas.charge(now, &quota, budget.spent);
        let is_throttled = budget.has_rejected || (!is_strict && budget.spent > 0);
        (result, if is_throttled { ms(delay) } else { 0 })
    }

    /// Charges the automatic creation of a topic on this broker. False if the client is in debt.
    pub fn charge_creation(&mut self, now: Instant, client: &Client, partitions: u64) -> bool {
        let quotas = &mut self.throttles.quotas;
        let Some(quota) = quotas.find(QuotaKind::Mutation, &client.principal.0, &client.id) else {
            return true;
        };
        let is_allowed = quotas.bucket(&quota).free(now, quota.limit).is_some();
        if is_allowed {
            quotas.charge(now, &quota, partitions);
        }
        is_allowed
    }

    /// Charges a new connection to its address. One above the rate is not charged. It stays unread for the delay, so that its client
    /// cannot retry at once, and is then closed.
    pub(super) fn exceeds_address_rate(
        &mut self,
        now: Instant,
        conn: ConnId,
        out: &mut Effects,
    ) -> bool {
        let quotas = &mut self.throttles.quotas;
        let connection = self.connections.get(&conn).filter(|_| !quotas.is_empty());
        let quota = connection.and_then(|new| {
            quotas.find_for_address(&new.client.address, new.on_controller_listener)
        });
        let Some(quota) = quota else {
            return false;
        };
        let delay = quotas.bucket(&quota).charge(now, quota.limit, 1);
        if delay.is_zero() {
            quotas.charge(now, &quota, 1);
            return false;
        }
        self.throttle(now, conn, QuotaKind::Connection, delay, out);
        if self.throttles.pauses.len() > DELAYED_CLOSES_MAX {
            self.throttles.pause_until(conn, now);
        }
        true
    }

    /// Pauses a connection for at least `delay`.
    fn throttle(
        &mut self,
        now: Instant,
        conn: ConnId,
        kind: QuotaKind,
        delay: Duration,
        out: &mut Effects,
    ) {
        report(conn, kind, delay, out);
        if !delay.is_zero()
            && delay > self.throttles.remaining(now, conn)
            && let Some(connection) = self.connections.get_mut(&conn)
            && !connection.is_gone()
        {
            // A new connection has no user yet, and the warning at its close names its address.
            if kind != QuotaKind::Connection {
                self.activity
                    .count_throttle(now, connection.sender(), kind, delay, out);
            }
            self.throttles.pause_until(conn, now + delay);
            self.update_pause(conn, out);
        }
    }

    /// Ends the pauses that are over, admits connections that waited for `max.connection.creation.rate`, and drops empty buckets.
    pub fn expire_throttles(&mut self, now: Instant, out: &mut Effects) {
        for _ in 0..RELEASES_PER_STEP {
            let Some(&(_, conn)) = self.throttles.ends.first().filter(|(end, _)| *end <= now)
            else {
                break;
            };
            self.throttles.release(conn);
            if self
                .connections
                .get(&conn)
                .is_some_and(|open| open.admitted)
            {
                self.ready.insert(conn);
                self.update_pause(conn, out);
            } else {
                self.close(conn, CloseWhy::ConnectionRate { of_address: true }, out);
            }
        }
        if self.quotas.end_delays(now) {
            self.admit_all_waiting(now, out);
        }
        self.throttles.quotas.expire(now);
    }

    /// When to call [`Connections::expire_throttles`].
    pub fn next_throttle_expiry(&self) -> Option<Instant> {
        let times = [
            self.throttles.ends.first().map(|(end, _)| *end),
            self.quotas.next_delay_end(),
            self.throttles.quotas.next_expiry(),
        ];
        times.into_iter().flatten().min()
    }
}

/// Requests between nodes are exempt, unless their sender was not allowed to act as a node.
pub(super) fn is_from_node(ctx: &RequestContext, errors: &ErrorCounts) -> bool {
    use ApiKey::*;
    let is_internal = match ctx.api {
        Fetch => ctx.from_replica || ctx.checks_stray || ctx.on_controller_listener,
        AddPartitionsToTxn => ctx.version >= VERIFICATION_SINCE,
        WriteTxnMarkers
        | InitializeShareGroupState
        | ReadShareGroupState
        | WriteShareGroupState
        | DeleteShareGroupState
        | ReadShareGroupStateSummary => true,
        api => !api.on_broker(),
    };
    let mut codes = errors.iter().map(|(code, _)| code);
    is_internal && !codes.any(|code| code == ErrorCode::CLUSTER_AUTHORIZATION_FAILED)
}

fn cost_nanos(ctx: &RequestContext, response_bytes: u64) -> u64 {
    let per_byte = |has_records| match has_records {
        true => RECORD_BYTE_NANOS,
        false => OTHER_BYTE_NANOS,
    };
    REQUEST_NANOS
        + u64::from(ctx.size_bytes) * per_byte(ctx.api == ApiKey::Produce)
        + response_bytes * per_byte(matches!(ctx.api, ApiKey::Fetch | ApiKey::ShareFetch))
}

pub(super) fn report(conn: ConnId, quota: QuotaKind, delay: Duration, out: &mut Effects) {
    if !delay.is_zero() {
        out.event(Event::Throttled { conn, quota, delay });
    }
}

/// Rounds up to milliseconds.
fn ms(delay: Duration) -> i32 {
    i32::try_from(delay.as_nanos().div_ceil(1_000_000)).unwrap_or(i32::MAX)
}
