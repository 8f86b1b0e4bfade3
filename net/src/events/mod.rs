//! Writes the core's events as `tracing` lines. Each has a stable `event` name and its data in fields.
//!
//! `docs/log-events.md` is generated from the calls that log an event, here and in other modules. A comment before each call says which node
//! writes the line: "Logged by the leader." If the name is not a literal, the comment gives it: "Logged as `a` or `b` by the leader."
//!
//! Text that clients choose goes into string fields, which both log formats escape.

/// `log!([limiter, quota, subject;] level, event name, fields…, message)`. Debug logging lifts the limits.
macro_rules! log {
    ($limiter:expr, $quota:expr, $subject:expr; $level:expr, $name:expr, $($rest:tt)+) => {
        if tracing::enabled!(tracing::Level::DEBUG) || $limiter.allows(Instant::now(), $level, $name, $subject, $quota) {
            log!($level, $name, $($rest)+);
        }
    };
    ($level:expr, $name:expr, $($rest:tt)+) => {
        match $level {
            Level::Debug => tracing::debug!(event = $name, $($rest)+),
            Level::Info => tracing::info!(event = $name, $($rest)+),
            Level::Warn => tracing::warn!(event = $name, $($rest)+),
            Level::Error => tracing::error!(event = $name, $($rest)+),
        }
    };
}

mod audit;
mod balance;
mod clients;
mod cluster;
mod deletion;
mod limiter;

use std::fmt::Arguments;
use std::sync::OnceLock;

pub use audit::AUDIT_TARGET;
use cluster::ClusterLog;
use limiter::{Limiter, Quota};
use tokio::time::Instant;
use tracing::{debug, error, info, trace, warn};
use trialog_base::event::{
    CleanerEvent, Event, EvictionReason, GroupEvent, Level, LoginEvent, ShareEvent, StorageEvent,
};
use trialog_base::io::CloseWhy;
use trialog_wire::ids::ConnId;

/// For changes of partitions, groups and nodes.
const CHANGES: Quota = Quota {
    per_subject: 10,
    total: 100,
};
/// For lines whose subject is their entire text. Each may name a partition that needs attention.
const DISTINCT: Quota = Quota {
    per_subject: 1,
    total: 1_000,
};
/// For lines that any client can cause.
const CONNECTIONS: Quota = Quota {
    per_subject: 3,
    total: 3,
};
/// Clients may choose ids of 32 KiB.
const FIELD_BYTES_MAX: usize = 256;

/// Applies a value of `trialog.log.level`. The program that installs the logger sets it.
pub static SET_LEVEL: OnceLock<fn(Option<&str>)> = OnceLock::new();

/// Stands for the address of a peer that has already disconnected.
pub(crate) const UNKNOWN_PEER: &str = "a disconnected peer";

/// The kinds of warning about connections. Each is limited separately.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectionWarning {
    /// A connection limit is reached.
    LimitReached,
    /// A connection could not be accepted.
    NotAccepted,
    /// Another node cannot be resolved or reached.
    Unreachable,
    /// A frame's length is negative or above the limit.
    FrameLimit,
    /// A frame came too slowly while others waited for its memory.
    SlowFrame,
    /// Unread responses could not be moved to a file.
    SpillFailed,
    /// One side of a connection uses TLS, and the other does not.
    TlsPlaintext,
    /// A certificate has expired or is not valid yet.
    TlsExpired,
    /// A certificate is missing, untrusted or for another host.
    TlsUntrusted,
    /// A TLS handshake took too long.
    TlsTimeout,
    /// Any other TLS failure.
    TlsProtocol,
    /// [`CloseWhy::Malformed`]
    Malformed,
    /// [`CloseWhy::Unsupported`]
    Unsupported,
    /// [`CloseWhy::ResponseBudget`]
    ResponseBudget,
    /// [`CloseWhy::Stalled`]
    Stalled,
    /// A client of a SASL listener has not logged in, or its session has expired.
    NotAuthenticated,
}

impl ConnectionWarning {
    /// The kinds that count as TLS failures.
    pub const TLS: [ConnectionWarning; 5] = [
        Self::TlsPlaintext,
        Self::TlsExpired,
        Self::TlsUntrusted,
        Self::TlsTimeout,
        Self::TlsProtocol,
    ];

    /// The `event` field of the log line.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::LimitReached => "connection_limit",
            Self::NotAccepted => "accept_failed",
            Self::Unreachable => "connect_failed",
            Self::FrameLimit => "frame_too_large",
            Self::SlowFrame => "frame_too_slow",
            Self::SpillFailed => "spill_failed",
            Self::TlsPlaintext => "tls_plaintext",
            Self::TlsExpired => "tls_certificate_expired",
            Self::TlsUntrusted => "tls_certificate_rejected",
            Self::TlsTimeout => "tls_timeout",
            Self::TlsProtocol => "tls_protocol_error",
            Self::Malformed => "request_malformed",
            Self::Unsupported => "request_unsupported",
            Self::ResponseBudget => "response_dropped",
            Self::Stalled => "client_stalled",
            Self::NotAuthenticated => "not_authenticated",
        }
    }
}

/// Writes the log of one node.
#[derive(Default)]
pub struct EventLog {
    limiter: Limiter,
    cluster: ClusterLog,
}

impl EventLog {
    /// Logs one event. `peer` returns the remote address of a connection.
    pub fn log<'a>(&mut self, event: &Event, peer: impl FnOnce(ConnId) -> Option<&'a str>) {
        if !matches!(event, Event::Mark(_) | Event::Traffic { .. }) {
            self.end_window_if_over();
        }
        match event {
            // Logged by the node, when its code takes a rare branch.
            Event::Mark(mark) => trace!(event = "mark", ?mark),
            Event::Traffic { .. } | Event::TrafficFailed { .. } => {}
            // Logged by the node, for each delay of a [quota](quotas.md).
            Event::Throttled { conn, quota, delay } => debug!(
                event = "throttled",
                quota = quota.key(),
                address = peer(*conn),
                "Throttled connection {conn} for {delay:?}."
            ),
            // Logged by the node, for every completed request.
            Event::RequestCompleted(request) => trace!(
                target: "requests",
                event = "request",
                api = request.api.name(),
                version = request.version,
                address = peer(request.conn),
                request_bytes = request.request_bytes,
                response_bytes = request.response_bytes,
                latency_us = u64::try_from(request.latency.as_micros()).unwrap_or(u64::MAX),
                error = request.errors.iter().find_map(|(code, _)| code.name()),
                "Completed a request."
            ),
            Event::Login(LoginEvent::Succeeded {
                conn,
                mechanism,
                principal,
                ..
            }) => {
                // Logged by the node, for a SASL login.
                debug!(
                    event = "login",
                    address = peer(*conn),
                    mechanism = mechanism.name(),
                    user = shorten(principal),
                    "A client has logged in."
                );
            }
            Event::Login(LoginEvent::Failed {
                conn,
                mechanism,
                reason,
                ..
            }) => {
                // Logged by the node.
                log!(self.limiter, CHANGES, reason; Level::Warn, "login_failed", address = peer(*conn), mechanism = mechanism.map(|used| used.name()),
                    reason = shorten(reason), "Rejected a SASL login.");
            }
            Event::Denied(denial) => {
                let (user, operation) = (shorten(&denial.user), denial.operation.name());
                // Logged by the node that denied a request.
                log!(self.limiter, CHANGES, (user, operation, shorten(&denial.resource)); Level::Info, "authorization_denied", user,
                    address = denial.address.as_str(), api = denial.api.name(), operation, resource_type = denial.resource_type.name(),
                    resource = shorten(&denial.resource), "Denied a request: the ACLs do not allow the operation.");
            }
            Event::Audit(event) => audit::log(&mut self.limiter, event),
            Event::Balance(event) => balance::log(&mut self.limiter, event),
            Event::Deletion(event) => deletion::log(&mut self.limiter, event),
            Event::Client(event) => clients::log(&mut self.limiter, event),
            Event::Cluster(event) => self.cluster.log(&mut self.limiter, event),
            Event::Group(group, event) => self.log_group(shorten(group), event),
            Event::Share(event) => self.log_share(event),
            Event::PropertyIgnored {
                kind,
                resource,
                property,
            } => {
                // Logged by each node.
                log!(self.limiter, CHANGES, (kind, property); Level::Warn, "property_ignored", kind, resource = shorten(resource),
                    property = shorten(property), "A dynamic property is stored, but has no effect in this release.");
            }
            Event::LogLevel(level) => {
                let level = level.as_deref();
                if let Some(set_level) = SET_LEVEL.get() {
                    set_level(level);
                }
                // Logged by the node.
                warn!(
                    event = "log_level_changed",
                    setting = level,
                    "The log level has changed."
                );
            }
            Event::Ready { partitions } => {
                self.cluster.is_ready = true;
                // Logged by the node.
                info!(
                    event = "ready",
                    partitions,
                    release = env!("CARGO_PKG_VERSION"),
                    "Ready: {partitions} partition logs are open."
                );
            }
            Event::Stopping => {
                self.cluster.is_stopping = true;
                // Logged by the node.
                info!(
                    event = "stopping",
                    "Stopping: completing in-flight requests and syncing the logs."
                );
            }
            Event::ConnectionClosed { conn, why } => {
                self.log_closed(*conn, peer(*conn).unwrap_or(UNKNOWN_PEER), why)
            }
            Event::LogOpened {
                log,
                start,
                end,
                recovered,
            } => {
                // Logged by the replica.
                debug!(
                    event = "log_opened",
                    log,
                    start = start.0,
                    end = end.0,
                    recovered,
                    "Opened a log."
                );
            }
            // Logged by the replica, during crash recovery.
            Event::TailTruncated { log, end, bytes } => warn!(
                event = "log_truncated",
                log,
                end = end.0,
                bytes,
                "Truncated incomplete writes after an unclean shutdown. They were never acknowledged as durable, so no action is needed."
            ),
            Event::Cleaner(CleanerEvent::Cleaned {
                log,
                end,
                bytes_before,
                bytes_after,
                duration,
            }) => {
                // Logged by the replica.
                log!(self.limiter, CHANGES, log; Level::Info, "log_cleaned", log, end = end.0, bytes_before, bytes_after,
                    duration_ms = duration.as_millis() as u64, "Compacted a log.");
            }
            Event::Cleaner(CleanerEvent::Failed {
                log,
                message,
                retry,
            }) => {
                // Logged by the replica.
                log!(self.limiter, CHANGES, log; Level::Error, "cleaning_failed", log, retry_ms = retry.as_millis() as u64,
                    "Partition {log} cannot be compacted, and grows until a retry succeeds: {}", one_line(message));
            }
            Event::Storage(change) => {
                let log = change.log();
                match change {
                    StorageEvent::RepairStarted { .. } => {
                        // Logged by a corrupt replica, before its [repair](log-directories.md#repair-of-corrupt-replicas).
                        warn!(event = "repair_started", log, "{change}")
                    }
                    StorageEvent::Repaired { .. } => {
                        // Logged by the replica, after its repair.
                        warn!(event = "replica_repaired", log, "{change}")
                    }
                    StorageEvent::MoveStarted { .. } => {
                        // Logged by the replica, before a [move between log directories](log-directories.md#move-a-replica).
                        info!(event = "log_move_started", log, "{change}")
                    }
                    // Logged by the replica.
                    StorageEvent::Moved { .. } => info!(event = "log_moved", log, "{change}"),
                    StorageEvent::MoveAbandoned { failure: None, .. } => {
                        // Logged by the replica.
                        info!(event = "log_move_cancelled", log, "{change}")
                    }
                    StorageEvent::MoveAbandoned { .. } => {
                        // Logged by the replica.
                        error!(event = "log_move_failed", log, "{change}")
                    }
                }
            }
            // Logged by the replica.
            Event::PartitionOffline { log, message } => error!(
                event = "partition_offline",
                log,
                "Partition {log} is offline: {}",
                one_line(message)
            ),
            // Logged by the node.
            Event::DirectoryFailed { path, message } => error!(
                event = "directory_failed",
                path,
                "Log directory {path} failed, and all its partitions are offline: {}",
                one_line(message)
            ),
            Event::LimitReached {
                property,
                resource,
                client,
            } => {
                let client = client.as_deref();
                // Logged by the node that rejected a new id or topic at a
                // [limit](memory.md#limits-on-producer-ids-transactional-ids-and-groups).
                log!(self.limiter, Quota { per_subject: 3, total: 15 }, property; Level::Warn, "limit_reached", property, resource = shorten(resource),
                    user = client.map(|client| shorten(&client.user)), address = client.map(|client| client.address.as_str()),
                    client_id = client.map(|client| shorten(&client.client_id)),
                    "Rejected a new producer id, transactional id, group, member, offset, topic or partition. Stop the client that keeps creating them, or raise the property or the memory.");
            }
            // Logged by the node, for a [stalled disk](operations.md#stalled-disk).
            Event::DirectoryStalled {
                path,
                operation,
                duration_ms,
            } => error!(
                event = "directory_stalled",
                path,
                operation,
                duration_ms,
                "Log directory {path} has stalled: no {operation} has completed for {duration_ms} ms. Other replicas take over where they can. Check whether its file system is frozen or its device hangs."
            ),
            // Logged by the node, when a stall ends.
            Event::DirectoryResumed { path } => info!(
                event = "directory_resumed",
                path, "Log directory {path} completes writes again."
            ),
            Event::Note {
                level: Level::Debug,
                message,
            } => debug!(event = "message", "{}", one_line(message)),
            Event::Note { level, message } => {
                // Logged by the node, for everything else.
                log!(self.limiter, DISTINCT, message; *level, "message", "{}", one_line(message));
            }
        }
    }

    /// Logs a warning about a connection, within the limit for its kind.
    pub fn warn(&mut self, kind: ConnectionWarning, line: Arguments<'_>) {
        self.end_window_if_over();
        // Logged as `accept_failed`, `client_stalled`, `connect_failed`, `connection_limit`, `frame_too_large`, `frame_too_slow`,
        // `not_authenticated`, `request_malformed`, `request_unsupported`, `response_dropped`, `spill_failed`,
        // `tls_certificate_expired`, `tls_certificate_rejected`, `tls_plaintext`, `tls_protocol_error` or `tls_timeout` by the node,
        // for a connection. See also the [TLS errors](tls.md#errors).
        log!(self.limiter, CONNECTIONS, (); Level::Warn, kind.name(), "{}", one_line(&line.to_string()));
    }

    fn log_share(&mut self, event: &ShareEvent) {
        match event {
            ShareEvent::Records(..) => {}
            ShareEvent::Loaded { group, log, start } => {
                // Logged by the partition leader.
                log!(self.limiter, CHANGES, group; Level::Info, "share_partition_loaded", group = shorten(group), log, start,
                    "Loaded the delivery state of a share group.");
            }
            ShareEvent::StateUnavailable { group, log, error } => {
                // Logged by the partition leader.
                log!(self.limiter, Quota { per_subject: 3, total: 15 }, group; Level::Warn, "share_state_unavailable", group = shorten(group), log,
                    error = error.to_string(), "Cannot read or write the delivery state of a share group. Check the topic __share_group_state.");
            }
            ShareEvent::DeadLettersBlocked { group, log, reason } => {
                // Logged by the partition leader that cannot write [dead letters](share-groups.md#dead-letters).
                log!(self.limiter, Quota { per_subject: 3, total: 15 }, group; Level::Warn, "dead_letters_blocked", group = shorten(group), log,
                    "Cannot write dead letters, so their records are kept and hold the group back: {}", one_line(reason));
            }
            ShareEvent::DeadLettersSkipped {
                group,
                log,
                first,
                count,
                reason,
            } => {
                // Logged by the partition leader that cannot write to the [default dead-letter
                // topic](share-groups.md#the-default-topic).
                log!(self.limiter, Quota { per_subject: 3, total: 15 }, group; Level::Warn, "dead_letters_skipped", group = shorten(group), log, first, count,
                    "Records have used up their delivery attempts, and are skipped without dead letters: {}", one_line(reason));
            }
        }
    }

    fn log_group(&mut self, group: &str, event: &GroupEvent) {
        match event {
            GroupEvent::RebalanceStarted {
                generation,
                reason,
                member,
            } => {
                // Logged by the group coordinator, with `member` if one caused it.
                log!(self.limiter, CHANGES, group; Level::Info, "rebalance_started", group, generation, reason = reason.name(),
                    member = member.as_deref().map(shorten), "A group is rebalancing.");
            }
            GroupEvent::RebalanceCompleted {
                generation,
                members,
            } => {
                // Logged by the group coordinator.
                log!(self.limiter, CHANGES, group; Level::Info, "rebalance_completed", group, generation, members, "A group has rebalanced.");
            }
            GroupEvent::MemberEvicted { member, reason } => {
                let cause = match reason {
                    EvictionReason::SessionTimeout => {
                        "sent no heartbeat within its session timeout"
                    }
                    EvictionReason::RebalanceTimeout => {
                        "did not follow a rebalance within its max.poll.interval.ms"
                    }
                };
                // Logged by the group coordinator.
                log!(self.limiter, CHANGES, group; Level::Warn, "member_evicted", group, member = shorten(member), reason = reason.name(),
                    "Removed a group member that {cause}.");
            }
        }
    }

    fn log_closed(&mut self, conn: ConnId, peer: &str, why: &CloseWhy) {
        match why {
            CloseWhy::Malformed(what) => self.warn(
                ConnectionWarning::Malformed,
                format_args!("Closed connection {conn} with {peer}: its request could not be decoded: {what}. Check that the peer is a Kafka client with security.protocol=PLAINTEXT, or, if the request exceeds a limit (docs/node-reference.md), make it smaller."),
            ),
            CloseWhy::Unsupported { key, version } => self.warn(
                ConnectionWarning::Unsupported,
                format_args!("Closed connection {conn} with {peer}: this listener does not support API key {key} version {version}. Check the port that the client uses, and docs/compatibility.md for the supported APIs."),
            ),
            CloseWhy::NotAuthenticated { key } => self.warn(
                ConnectionWarning::NotAuthenticated,
                format_args!("Closed connection {conn} with {peer}: it sent a request with API key {key} before it had logged in. Set security.protocol, sasl.mechanism and the credentials in the client."),
            ),
            CloseWhy::LoginTimeout => self.warn(
                ConnectionWarning::NotAuthenticated,
                format_args!("Closed connection {conn} with {peer}: it did not complete a SASL login in time."),
            ),
            CloseWhy::SessionExpired => self.warn(
                ConnectionWarning::NotAuthenticated,
                format_args!("Closed connection {conn} with {peer}: its SASL session has expired, and the client did not log in again."),
            ),
            CloseWhy::UserDeleted => self.warn(
                ConnectionWarning::NotAuthenticated,
                format_args!("Closed connection {conn} with {peer}: its user was deleted."),
            ),
            CloseWhy::ResponseBudget => self.warn(
                ConnectionWarning::ResponseBudget,
                format_args!("Closed connection {conn} with {peer}: its response is large, and unsent responses have used up their memory. Look for clients that do not read theirs."),
            ),
            CloseWhy::Stalled => self.warn(
                ConnectionWarning::Stalled,
                format_args!("Closed connection {conn} with {peer}: the client does not read its responses. Check whether it hangs or is overloaded."),
            ),
            CloseWhy::TooManyConnections { of: Some(address), limit } => self.warn(
                ConnectionWarning::LimitReached,
                format_args!("Closed connection {conn} with {peer}: {address} reached its limit of {limit} connections. Raise max.connections.per.ip or max.connections.per.ip.overrides, or close idle clients."),
            ),
            CloseWhy::TooManyConnections { of: None, limit } => self.warn(
                ConnectionWarning::LimitReached,
                format_args!("Closed connection {conn} with {peer}: the limit of {limit} connections is reached. Raise max.connections, or close idle clients."),
            ),
            CloseWhy::ConnectionRate { of_address } => {
                let limit = if *of_address { "the connection_creation_rate quota of its address" } else { "max.connection.creation.rate" };
                self.warn(
                    ConnectionWarning::LimitReached,
                    format_args!("Closed connection {conn} with {peer}: new connections exceed {limit}. Raise the limit, or make clients reuse their connections."),
                )
            }
            CloseWhy::Idle
            | CloseWhy::LoginFailed
            | CloseWhy::Shutdown
            | CloseWhy::HalfClosed
            | CloseWhy::Abandoned
            | CloseWhy::AcksZeroFailed
            | CloseWhy::NewController
            | CloseWhy::NotReady
            | CloseWhy::DiskStalled
            | CloseWhy::Done => {
                // Logged by the node, if no warning reports the close.
                debug!(event = "connection_closed", ?why, "Closed connection {conn} with {peer}.");
            }
        }
    }

    fn end_window_if_over(&mut self) {
        if self.limiter.is_window_over(Instant::now) {
            self.end_window();
        }
    }

    /// A summary has the level of the lines that it stands for, so a filter that would have shown them shows it too.
    fn end_window(&mut self) {
        for (name, count, level) in self.limiter.reset() {
            // Logged by the node, for lines that a [limit on repeats](logging.md#repeats) has dropped.
            log!(
                level,
                "suppressed",
                name,
                count,
                "Left out repeated log lines."
            );
        }
    }
}

impl Drop for EventLog {
    fn drop(&mut self) {
        self.end_window();
    }
}

fn shorten(text: &str) -> &str {
    &text[..text.floor_char_boundary(FIELD_BYTES_MAX)]
}

/// The text format does not escape messages, and some of them quote file or host names.
fn one_line(message: &str) -> String {
    message.replace(char::is_control, " ")
}
