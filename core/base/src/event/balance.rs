//! The decisions of self-healing, on the active controller.

use trialog_extension::balance::{Move, Waiting};
use trialog_wire::Str;

/// A decision of self-healing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BalanceEvent {
    /// A move has started or ended.
    Move {
        /// The topic's name.
        topic: Str,
        /// The move.
        step: Move,
        /// What has happened to it.
        stage: MoveStage,
    },
    /// Moves have begun to wait.
    Waiting {
        /// The name of the example's topic.
        topic: Str,
        /// The moves.
        group: Waiting,
    },
}

/// What has happened to a move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MoveStage {
    /// The controller has started it.
    Started,
    /// The partition has its new replicas. A change of their order has only this stage.
    Completed,
    /// An operator has cancelled or replaced it.
    Superseded,
    /// Cancelled: the replica of the dead broker is in sync again.
    SourceReturned,
    /// Cancelled: the target is dead.
    TargetDead,
    /// Cancelled: the target lacks space, or has lost the replica's directory.
    TargetFull,
    /// Cancelled: the target is cordoned or excluded.
    TargetClosed,
}

impl MoveStage {
    /// Its name in the log.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            MoveStage::Started => "started",
            MoveStage::Completed => "completed",
            MoveStage::Superseded => "superseded",
            MoveStage::SourceReturned => "source-returned",
            MoveStage::TargetDead => "target-dead",
            MoveStage::TargetFull => "target-full",
            MoveStage::TargetClosed => "target-closed",
        }
    }
}
