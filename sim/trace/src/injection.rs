//! The events that the simulated world emits itself: the steps of faults, and the phases of a run.

use std::fmt;

use serde::Serialize;
use trialog_sim_base::clock::MILLISECOND;
use trialog_sim_base::faults::Fault;

/// The direction of traffic, seen from the target of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Direction {
    /// From the target.
    Outgoing,
    /// To the target.
    Incoming,
    /// Both.
    Both,
}

/// One action of a fault on a node or client. A targeted fault takes several. `peer` is a node id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "action", rename_all = "kebab-case")]
#[allow(missing_docs, reason = "Display describes each variant")]
pub enum Injection {
    Armed {
        fault: &'static str,
        trigger: String,
    },
    Begin {
        fault: &'static str,
    },
    End,
    Kill,
    ShutdownRequest,
    Shutdown,
    PowerLoss {
        lost: u64,
        torn: u64,
        reordered: u64,
        entries: u64,
    },
    Pause {
        duration_ns: u64,
    },
    SlowWork {
        duration_ns: u64,
    },
    ClockJump {
        offset_ms: i64,
    },
    SlowDisk {
        duration_ns: u64,
    },
    HeldOperation {
        operation: String,
        duration_ns: u64,
    },
    DiskFull {
        duration_ns: u64,
    },
    DiskError {
        operation: String,
    },
    DisksReplaced,
    QuorumStateDeleted,
    Corruption {
        fault: &'static str,
        path: String,
        byte: Option<usize>,
    },
    DuplicateLog {
        log: String,
        directory: usize,
    },
    Isolation {
        duration_ns: u64,
    },
    BlockedLink {
        peer: i32,
        direction: Direction,
        duration_ns: u64,
    },
    SlowLink {
        peer: Option<i32>,
        latency_ns: u64,
        duration_ns: u64,
    },
    SlowConnect {
        latency_ns: u64,
        duration_ns: u64,
    },
    ConnectsRejected {
        direction: Direction,
        duration_ns: u64,
    },
    ConnectsReset {
        duration_ns: u64,
    },
    ConnectionReset {
        connection: u64,
        silent: bool,
    },
    LateIsrExpansion {
        peer: i32,
        duration_ns: u64,
    },
    LateVerification {
        duration_ns: u64,
    },
    LateRequest {
        api: &'static str,
        peer: i32,
        duration_ns: u64,
    },
    LostIsrResponse {
        duration_ns: u64,
    },
    MinimalMajority {
        peer: i32,
    },
    LaterBatch,
    ClonedBroker,
    VoterChange {
        change: String,
    },
    NewEndpoint {
        host: String,
    },
    ClientStall {
        direction: Direction,
        duration_ns: u64,
    },
    ClientTimeout,
    ClientCrash {
        permanent: bool,
    },
    /// A fault of `trialog chaos`.
    Chaos {
        fault: String,
        description: String,
        duration_ns: u64,
    },
}

/// A phase of a run after the random faults.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "phase", rename_all = "kebab-case")]
#[allow(missing_docs, reason = "Display describes each variant")]
pub enum Phase {
    Heal,
    Liveness { goal: String, situation: String },
    Backlog,
    Drain,
    FinalRead,
}

impl Injection {
    /// Whether it stays in effect until [`Injection::End`].
    #[must_use]
    pub fn is_lasting(&self) -> bool {
        matches!(self, Self::Begin { fault } if fault.starts_with("lasting-"))
    }

    /// How long its effect lasts; `None` if it is instantaneous or open-ended.
    #[must_use]
    pub fn duration_ns(&self) -> Option<u64> {
        match self {
            Self::Pause { duration_ns }
            | Self::SlowWork { duration_ns }
            | Self::SlowDisk { duration_ns }
            | Self::HeldOperation { duration_ns, .. }
            | Self::DiskFull { duration_ns }
            | Self::Isolation { duration_ns }
            | Self::BlockedLink { duration_ns, .. }
            | Self::SlowLink { duration_ns, .. }
            | Self::SlowConnect { duration_ns, .. }
            | Self::ConnectsRejected { duration_ns, .. }
            | Self::ConnectsReset { duration_ns }
            | Self::LateIsrExpansion { duration_ns, .. }
            | Self::LateVerification { duration_ns }
            | Self::LateRequest { duration_ns, .. }
            | Self::LostIsrResponse { duration_ns }
            | Self::ClientStall { duration_ns, .. } => Some(*duration_ns),
            _ => None,
        }
    }
}

impl fmt::Display for Direction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Outgoing => "to",
            Self::Incoming => "from",
            Self::Both => "to and from",
        })
    }
}

impl fmt::Display for Injection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Armed { fault, trigger } => write!(f, "{fault} is armed for {trigger}"),
            Self::Begin { fault } => match fault.parse::<Fault>() {
                Ok(kind) => write!(f, "{fault} begins ({})", kind.spec().effect),
                Err(_) => write!(f, "{fault} begins"),
            },
            Self::End => f.write_str("the lasting fault ends"),
            Self::Kill => f.write_str("the process is killed"),
            Self::ShutdownRequest => f.write_str("shutdown is requested"),
            Self::Shutdown => f.write_str("the process has shut down"),
            Self::PowerLoss {
                lost,
                torn,
                reordered,
                entries,
            } => write!(
                f,
                "power loss: {lost} writes lost, {torn} torn, {reordered} reordered, {entries} directory changes undone"
            ),
            Self::Pause { .. } => f.write_str("the process is paused"),
            Self::SlowWork { .. } => f.write_str("worker jobs are slow"),
            Self::ClockJump { offset_ms } => write!(f, "the wall clock is set {offset_ms} ms off"),
            Self::SlowDisk { .. } => f.write_str("the disk is slow"),
            Self::HeldOperation { operation, .. } => write!(f, "the disk holds one {operation}"),
            Self::DiskFull { .. } => f.write_str("the disk is full"),
            Self::DiskError { operation } => write!(f, "the next {operation} fails"),
            Self::QuorumStateDeleted => f.write_str("a start script deletes quorum-state"),
            Self::DisksReplaced => f.write_str("the disks are replaced and formatted"),
            Self::Corruption { fault, path, byte } => {
                write!(f, "{fault} damages {path}")?;
                byte.map_or(Ok(()), |byte| write!(f, " at byte {byte}"))
            }
            Self::DuplicateLog { log, directory } => write!(
                f,
                "an older copy of {log} appears in log directory {directory}"
            ),
            Self::Isolation { .. } => f.write_str("isolated from all other nodes"),
            Self::BlockedLink {
                peer, direction, ..
            } => write!(f, "traffic {direction} node {peer} is blocked"),
            Self::SlowLink {
                peer, latency_ns, ..
            } => {
                let peer = peer.map_or("all nodes".to_owned(), |peer| format!("node {peer}"));
                write!(
                    f,
                    "{} ms extra latency to and from {peer}",
                    latency_ns / MILLISECOND
                )
            }
            Self::SlowConnect { latency_ns, .. } => write!(
                f,
                "outgoing connections are reset, and DNS lookups take {} ms",
                latency_ns / MILLISECOND
            ),
            Self::ConnectsRejected { direction, .. } => {
                write!(f, "connections {direction} other nodes are refused")
            }
            Self::ConnectsReset { .. } => {
                f.write_str("connections from other nodes are accepted and reset")
            }
            Self::ConnectionReset { silent: true, .. } => {
                f.write_str("a connection is dropped silently")
            }
            Self::ConnectionReset { silent: false, .. } => f.write_str("a connection is reset"),
            Self::LateIsrExpansion { peer, .. } => {
                write!(f, "its request to add node {peer} to an ISR is delayed")
            }
            Self::LateVerification { .. } => {
                f.write_str("the response to its verification of a transaction is delayed")
            }
            Self::LateRequest { api, peer, .. } => {
                write!(f, "its {api} request to node {peer} is delayed")
            }
            Self::LostIsrResponse { .. } => {
                f.write_str("the response to its ISR expansion is lost, and its metadata lags")
            }
            Self::MinimalMajority { peer } => write!(
                f,
                "only node {peer} receives the new metadata records, and this node syncs late"
            ),
            Self::LaterBatch => f.write_str("it sends a follower a batch of a later leader epoch"),
            Self::ClonedBroker => f.write_str("a clone of this broker tries to register"),
            Self::VoterChange { change } => write!(f, "an operator requests {change}"),
            Self::NewEndpoint { host } => write!(f, "its controller listener moves to {host}"),
            Self::ClientStall { direction, .. } => {
                write!(f, "traffic {direction} the nodes stalls")
            }
            Self::Chaos { description, .. } => f.write_str(description),
            Self::ClientTimeout => f.write_str("gives up on its write, and aborts"),
            Self::ClientCrash { permanent: true } => f.write_str("stops permanently"),
            Self::ClientCrash { permanent: false } => f.write_str("crashes and restarts"),
        }?;
        self.duration_ns()
            .map_or(Ok(()), |ns| write!(f, " for {} ms", ns / MILLISECOND))
    }
}

impl fmt::Display for Phase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Heal => {
                f.write_str("the timed faults are over, and links and disks are repaired")
            }
            Self::Liveness { goal, situation } => {
                let expectation = match goal.as_str() {
                    "Converge" => "the controller, leaders and ISRs must settle",
                    "Serve" => "every partition must serve a write and a read",
                    "Administer" => "every broker must serve the requests for the controller",
                    other => other,
                };
                write!(f, "liveness check {situation}: {expectation}")
            }
            Self::Backlog => {
                f.write_str("the producers pause, and the followers' backlog must fall")
            }
            Self::Drain => f.write_str("clients finish their pending requests"),
            Self::FinalRead => f.write_str("a fresh consumer reads everything"),
        }
    }
}
