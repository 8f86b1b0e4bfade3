//! The events of repairs, and of moves between log directories. Each `log` is `topic-partition`.

use std::fmt;

use trialog_wire::ids::NodeId;

/// A change in where or how a replica is stored.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum StorageEvent {
    /// A corrupt log is set aside at the path `kept`, and the partition is replicated again from `leader`.
    RepairStarted {
        log: String,
        leader: NodeId,
        kept: String,
    },
    /// The new log has caught up. The corrupt files are now at the path `kept`.
    Repaired { log: String, kept: String },
    /// A log is being copied from one log directory to another.
    MoveStarted {
        log: String,
        from: String,
        to: String,
    },
    /// The log is in its new log directory.
    Moved { log: String, to: String },
    /// The log stays where it was. `failure` is `None` if the move was cancelled.
    MoveAbandoned {
        log: String,
        to: String,
        failure: Option<String>,
    },
}

impl StorageEvent {
    /// `topic-partition`.
    #[must_use]
    pub fn log(&self) -> &str {
        match self {
            StorageEvent::RepairStarted { log, .. }
            | StorageEvent::Repaired { log, .. }
            | StorageEvent::MoveStarted { log, .. }
            | StorageEvent::Moved { log, .. }
            | StorageEvent::MoveAbandoned { log, .. } => log,
        }
    }
}

/// The sentence for the operator.
impl fmt::Display for StorageEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StorageEvent::RepairStarted { log, leader, kept } => write!(
                f,
                "Partition {log} is corrupt here, and is replicated again from broker {leader}. Leave {kept} in place until that is done."
            ),
            StorageEvent::Repaired { log, kept } => write!(
                f,
                "Partition {log} is repaired. Check the disk. The corrupt files stay in {kept} until the other replicas have confirmed their records."
            ),
            StorageEvent::MoveStarted { log, from, to } => {
                write!(f, "Moving partition {log} from {from} to {to}.")
            }
            StorageEvent::Moved { log, to } => write!(f, "Moved partition {log} to {to}."),
            StorageEvent::MoveAbandoned { log, to, failure } => match failure {
                Some(cause) => write!(f, "Could not move partition {log} to {to}: {cause}."),
                None => write!(f, "Cancelled the move of partition {log} to {to}."),
            },
        }
    }
}
