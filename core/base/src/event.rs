//! The node's events, as a closed enum. They feed logs, traces, coverage marks, reports and metrics, and affect no decision.

mod audit;
mod balance;
mod cleaner;
mod clients;
mod cluster;
mod deletion;
mod denial;
mod groups;
mod login;
mod requests;
mod share;
mod storage;

use std::time::Duration;

use trialog_wire::Str;
use trialog_wire::ids::{ConnId, Offset};

use crate::config::quotas::QuotaKind;
use crate::mark::MarkId;
pub use audit::{AdminChange, AuditEvent, OffsetReset};
pub use balance::{BalanceEvent, MoveStage};
pub use cleaner::CleanerEvent;
pub use clients::{ClientEvent, ClientLoad};
pub use cluster::{BrokerState, ClusterEvent, FailoverReason, FailoverRole, PeerFailure};
pub use deletion::{DeletionEvent, DeletionReason, Requester};
pub use denial::Denial;
pub use groups::{EvictionReason, GroupEvent, RebalanceReason};
pub use login::LoginEvent;
pub use requests::{CompletedRequest, Flow};
pub use share::{Delivery, ShareEvent};
pub use storage::StorageEvent;

/// The severity of a log line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Level {
    /// For tracing only.
    Debug,
    /// A normal change of state.
    Info,
    /// Something was rejected or repaired.
    Warn,
    /// Something is unavailable until an operator acts.
    Error,
}

/// One event of a step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A rare branch was reached.
    Mark(MarkId),
    /// A request has ended.
    RequestCompleted(CompletedRequest),
    /// Records of one partition were appended or returned.
    Traffic {
        /// The name of an existing topic.
        topic: Str,
        /// The direction.
        flow: Flow,
        /// The size of the record batches.
        bytes: u64,
        /// The number of records for [`Flow::Produced`], otherwise 0.
        records: u64,
    },
    /// A Produce or Fetch failed for a partition of an existing topic.
    TrafficFailed {
        /// The topic's name.
        topic: Str,
        /// The direction.
        flow: Flow,
    },
    /// A quota delays a request or a new connection.
    Throttled {
        /// The connection.
        conn: ConnId,
        /// The quota that is exceeded.
        quota: QuotaKind,
        /// How long the client has to wait.
        delay: Duration,
    },
    /// A client is busy or throttled.
    Client(Box<ClientEvent>),
    /// The authorizer denied a request, or a part of it.
    Denied(Box<Denial>),
    /// A request was rejected, because it would have added a producer id, a transactional id or a group beyond a limit.
    LimitReached {
        /// The property that sets the limit.
        property: &'static str,
        /// The partition, the transactional id or the group id.
        resource: Str,
        /// The sender, unless that is a broker.
        client: Option<Box<Requester>>,
    },
    /// A client has made administrative changes.
    Audit(Box<AuditEvent>),
    /// Data is deleted.
    Deletion(Box<DeletionEvent>),
    /// A change in the cluster.
    Cluster(ClusterEvent),
    /// A SASL login has ended.
    Login(LoginEvent),
    /// A cleaning pass has ended.
    Cleaner(CleanerEvent),
    /// A replica is repaired, or moves to another log directory.
    Storage(StorageEvent),
    /// A change in the group with this id.
    Group(Str, GroupEvent),
    /// An event of a share partition that this broker leads.
    Share(ShareEvent),
    /// The metadata sets a property that this release does not act on.
    PropertyIgnored {
        /// `topic`, `broker`, `group` or `client-metrics`.
        kind: &'static str,
        /// The resource's name; empty for the default of all brokers.
        resource: Str,
        /// The property's name. Its value may be a secret, and is left out.
        property: Str,
    },
    /// `trialog.log.level` has this value from now on.
    LogLevel(Option<Str>),
    /// The node serves clients from now on.
    Ready {
        /// Partitions whose logs are open.
        partitions: u64,
    },
    /// A connection was rejected or closed by the core, and why.
    ConnectionClosed {
        /// The connection.
        conn: ConnId,
        /// The reason.
        why: CloseWhy,
    },
    /// A log was opened.
    LogOpened {
        /// `topic-partition`.
        log: String,
        /// First offset.
        start: Offset,
        /// One past the last offset.
        end: Offset,
        /// Were its segments scanned?
        recovered: bool,
    },
    /// Recovery truncated incomplete writes that were never acknowledged as durable.
    TailTruncated {
        /// `topic-partition`.
        log: String,
        /// Where the log ends now.
        end: Offset,
        /// Bytes removed.
        bytes: u64,
    },
    /// A partition is offline. The message gives the file, offset, reason and remedy.
    PartitionOffline {
        /// `topic-partition`.
        log: String,
        /// The text for the operator.
        message: String,
    },
    /// A log directory failed; everything in it is offline.
    DirectoryFailed {
        /// Its path.
        path: String,
        /// The text for the operator.
        message: String,
    },
    /// A log directory has stopped completing changes, without an error.
    DirectoryStalled {
        /// Its path.
        path: String,
        /// `write` or `sync`.
        operation: &'static str,
        /// No such operation has completed for at least this long.
        duration_ms: u64,
    },
    /// A stalled log directory completes changes again.
    DirectoryResumed {
        /// Its path.
        path: String,
    },
    /// Anything else worth a line in the log.
    Note {
        /// The severity.
        level: Level,
        /// The text for the operator.
        message: String,
    },
    /// The node is stopping.
    Stopping,
    /// A decision of self-healing.
    Balance(Box<BalanceEvent>),
}

impl From<AuditEvent> for Event {
    fn from(event: AuditEvent) -> Event {
        Event::Audit(Box::new(event))
    }
}

impl From<DeletionEvent> for Event {
    fn from(event: DeletionEvent) -> Event {
        Event::Deletion(Box::new(event))
    }
}

/// Why the core closes a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CloseWhy {
    /// The request could not be decoded. The text gives the problem and its position.
    Malformed(String),
    /// An API key or version that is not served.
    Unsupported {
        /// API key.
        key: i16,
        /// Its version.
        version: i16,
    },
    /// No request for `connections.max.idle.ms`.
    Idle,
    /// The client of a SASL listener sent a request before it had logged in.
    NotAuthenticated {
        /// The API key.
        key: i16,
    },
    /// The login has failed, as [`LoginEvent::Failed`] has reported.
    LoginFailed,
    /// The login took too long.
    LoginTimeout,
    /// The client sent a request after its session had expired.
    SessionExpired,
    /// The client has logged in as a user whose SCRAM credentials are now deleted.
    UserDeleted,
    /// The peer does not read its responses.
    Stalled,
    /// A large response was dropped, because unsent responses have used up their memory.
    ResponseBudget,
    /// The peer has closed its sending side, and all its responses are sent.
    HalfClosed,
    /// The peer has closed its sending side, and the listener is not served or too many such connections wait.
    Abandoned,
    /// The node stops.
    Shutdown,
    /// A produce with acks=0 failed: closing is the only way to report it (as Kafka does).
    AcksZeroFailed,
    /// There are too many connections: `max.connections.per.ip` and its overrides, or `max.connections`.
    TooManyConnections {
        /// The address whose limit is reached; `None` for the limit on all connections.
        of: Option<String>,
        /// The maximum number of connections.
        limit: u32,
    },
    /// Connections arrive too fast.
    ConnectionRate {
        /// The limit is the `connection_creation_rate` of the address, not `max.connection.creation.rate`.
        of_address: bool,
    },
    /// The active controller changed or cannot be reached, so the outcome of the request is unknown.
    NewController,
    /// The listener is not in `early.start.listeners`, and the node has not loaded its ACLs yet.
    NotReady,
    /// The metadata directory has stalled, so the client must use a broker with current metadata.
    DiskStalled,
    /// This node opened the connection and no longer needs it.
    Done,
}
