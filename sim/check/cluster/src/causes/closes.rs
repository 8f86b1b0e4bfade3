//! The cause that each reason to close a connection needs.

use trialog_base::io::CloseWhy;
use trialog_core::node::api_table;
use trialog_sim_base::clock::MILLISECOND;
use trialog_sim_base::net::{ConnRole, conn_role, is_probe};
use trialog_sim_model::coverage::is_decodable;
use trialog_wire::ids::ConnId;
use trialog_wire::wire::{ApiKey, ProduceRequest};

use super::case::{Case, Context};
use super::connection::Connection;
use super::history::Condition;
use super::targets::Target;
use super::{Process, Unexplained, table};

/// A broker starts new attempts to forward a request for this long.
const FORWARDING_TIMEOUT_MS: i64 = 50_000;
/// Beyond this many half-closed connections, a node closes those that have been idle for the timeout.
const HALF_CLOSED_MAX: usize = 64;
const HALF_CLOSED_TIMEOUT_MS: i64 = 5_000;

pub(super) fn check(
    cx: Context<'_>,
    process: &Process,
    conn: ConnId,
    why: &CloseWhy,
) -> Option<Unexplained> {
    let outbound = Connection::default();
    let connection = process.connections.get(&conn).unwrap_or(&outbound);
    let (text, holds) = cause(cx, process, conn, connection, why);
    if holds {
        return None;
    }
    let oldest = connection.pending.front();
    let facts = oldest.map(|pending| Case::new(cx, process, connection, pending).facts());
    Some(Unexplained {
        partition: None,
        message: format!(
            "node {} closes a connection for a cause that does not hold: {text}. Connection {} is one of {}, \
             was active {} ms ago, and has {} pending requests. {}",
            cx.id,
            conn.0,
            process.connections.len(),
            (cx.now - connection.active_at) / MILLISECOND,
            connection.pending.len(),
            facts.unwrap_or_default(),
        ),
    })
}

/// The cause that `why` needs, and whether it holds.
fn cause(
    cx: Context<'_>,
    process: &Process,
    conn: ConnId,
    connection: &Connection,
    why: &CloseWhy,
) -> (&'static str, bool) {
    let config = cx.machine.config();
    let pending = connection.pending.iter().rev();
    let mut cases = pending.map(|pending| Case::new(cx, process, connection, pending));
    let has_expired =
        |since: u64, timeout_ms: i64| timeout_ms > 0 && cx.has_elapsed(since, timeout_ms);
    match why {
        CloseWhy::Malformed(_) => (
            "a request cannot be decoded",
            connection.has_invalid_header || cases.any(|case| !is_decodable(case.call)),
        ),
        CloseWhy::Unsupported { .. } => (
            "the listener does not advertise a request's version",
            cases.any(|case| {
                !api_table::is_served(
                    connection.is_to_controller,
                    case.call.api,
                    case.call.version,
                )
            }),
        ),
        CloseWhy::Idle => (
            "no bytes have moved for connections.max.idle.ms",
            has_expired(connection.active_at, config.connections_max_idle_ms()),
        ),
        CloseWhy::NotAuthenticated { .. } | CloseWhy::LoginFailed | CloseWhy::LoginTimeout => (
            "its login has not succeeded, or `authentication` checks it",
            connection.needs_login || is_probe(conn),
        ),
        CloseWhy::SessionExpired => (
            "the lifetime of its session has passed, or `authentication` checks it",
            // Old versions do not report the lifetime.
            is_probe(conn)
                || connection
                    .session
                    .is_some_and(|(since, lifetime_ms)| cx.has_elapsed(since, lifetime_ms)),
        ),
        CloseWhy::UserDeleted => ("only nodes log in with SCRAM, and they stay", false),
        CloseWhy::Stalled | CloseWhy::ResponseBudget => (
            "it is inbound, so `memory` checks it",
            conn_role(conn) != ConnRole::Outbound,
        ),
        // Kafka's `Processor` mutes a channel until its response is sent, so it sees the end later.
        CloseWhy::HalfClosed => (
            "the peer has half-closed, and only a Produce with acks=0 lacks a response",
            connection.is_half_closed
                && cases.all(|case| case.is(|request: ProduceRequest| request.acks == 0)),
        ),
        CloseWhy::Abandoned
            if cx.machine.stopping
                || !cx.node.is_ready()
                || cases.clone().any(|case| case.was(Condition::NotReady)) =>
        {
            ("the peer has half-closed", connection.is_half_closed)
        }
        CloseWhy::Abandoned => {
            let all = process.connections.values();
            (
                "it is one of many half-closed connections, and idle",
                connection.is_half_closed
                    && all.filter(|other| other.is_half_closed).count() > HALF_CLOSED_MAX
                    && has_expired(connection.active_at, HALF_CLOSED_TIMEOUT_MS),
            )
        }
        CloseWhy::Shutdown => ("a shutdown was requested", cx.machine.stopping),
        CloseWhy::AcksZeroFailed => (
            "a Produce with acks=0 has a cause to fail",
            cases.any(|case| may_fail_unacknowledged(&case)),
        ),
        CloseWhy::TooManyConnections { limit, .. } => (
            "a limit is set, and the node has more connections",
            is_set(cx, "max.connections") && process.connections.len() > *limit as usize,
        ),
        CloseWhy::ConnectionRate { .. } => (
            "a connection rate is set (the actual rate is unverified)",
            is_set(cx, "max.connection.creation.rate")
                || cx
                    .node
                    .image()
                    .quotas
                    .keys()
                    .any(|(_, key)| key.as_str() == "connection_creation_rate"),
        ),
        CloseWhy::NewController => (
            "the controller has resigned during a request, or forwarding has timed out",
            cases.any(|case| has_lost_controller(&case)),
        ),
        CloseWhy::NotReady => (
            "a starting node has an authorizer",
            config.authorizer().is_some() && cases.any(|case| case.was(Condition::NotReady)),
        ),
        CloseWhy::DiskStalled => (
            "the disk has stalled, and a request waits on the broker listener",
            cx.machine.has_stalled
                && !connection.is_to_controller
                && !connection.pending.is_empty(),
        ),
        CloseWhy::Done => (
            "the node has opened it (its reason is unverified)",
            conn_role(conn) == ConnRole::Outbound,
        ),
    }
}

fn may_fail_unacknowledged(case: &Case<'_>) -> bool {
    case.is(|request: ProduceRequest| {
        request.acks == 0
            && request.topic_data.iter().any(|topic| {
                topic.partition_data.iter().any(|entry| {
                    let target = Target::new(&topic.name, topic.topic_id, entry.index);
                    let case = case.about(&target);
                    table::causes_of_api(ApiKey::Produce, case.connection.is_to_controller)
                        .any(|cause| (cause.holds)(&case))
                })
            })
    })
}

/// A broker that knows no controller sends no Envelope, so any request of the controller may time out.
fn has_lost_controller(case: &Case<'_>) -> bool {
    let mut terms = case.process.history.controller.since(case.pending.since);
    let has_resigned = terms.any(Option::is_some) && case.was(Condition::NotController);
    case.call.api.on_controller() && (has_resigned || case.has_waited(FORWARDING_TIMEOUT_MS))
}

/// Whether a property is set, also with a listener's prefix or with a suffix such as `.per.ip`.
fn is_set(cx: Context<'_>, name: &str) -> bool {
    let levels = cx
        .node
        .image()
        .configs
        .values()
        .chain([cx.machine.properties()]);
    levels
        .flatten()
        .any(|(property, _)| property.contains(name))
}
