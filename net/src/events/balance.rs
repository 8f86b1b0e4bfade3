//! Log lines about the moves of self-healing.

use tokio::time::Instant;
use trialog_base::event::{BalanceEvent, Level, MoveStage};
use trialog_extension::balance::Obstacle;

use super::CHANGES;
use super::cluster::list;
use super::limiter::{Limiter, Quota};

/// Small partitions move by the hundred in one window.
const MOVES: Quota = Quota {
    per_subject: 10,
    total: 1_000,
};

pub(super) fn log(limiter: &mut Limiter, event: &BalanceEvent) {
    match event {
        BalanceEvent::Move { topic, step, stage } => {
            let (level, message) = describe(*stage);
            // Logged by the active controller, for a move of [self-healing](self-healing.md). It is a warning if the target is dead
            // or full, and otherwise info.
            log!(limiter, MOVES, (topic, step.index); level, "balance_move",
                topic = topic.as_str(), partition = step.index, from = list(&step.from),
                to = list(&step.to), reason = step.reason.name(), stage = stage.name(),
                "{message}");
        }
        BalanceEvent::Waiting { topic, group } => {
            let (reason, obstacle) = (group.reason.name(), group.obstacle.name());
            let needs_operator = matches!(
                group.obstacle,
                Obstacle::Outage | Obstacle::NoTarget | Obstacle::Racks
            );
            let level = if needs_operator {
                Level::Warn
            } else {
                Level::Info
            };
            // Logged by the active controller, when moves meet a new [obstacle](self-healing.md#why-a-move-waits). `topic` and
            // `partition` are one example. It is a warning for `outage`, `no-target` and `racks`, and otherwise info.
            log!(limiter, CHANGES, (reason, obstacle); level, "balance_waiting", reason, obstacle,
                partitions = group.partitions, topic = topic.as_str(), partition = group.example.1,
                "Moves of self-healing wait because {}.", group.obstacle.explanation());
        }
    }
}

fn describe(stage: MoveStage) -> (Level, &'static str) {
    match stage {
        MoveStage::Started => (Level::Info, "Started to move a partition."),
        MoveStage::Completed => (Level::Info, "Moved a partition."),
        MoveStage::Superseded => (Level::Info, "An operator has cancelled or replaced a move."),
        MoveStage::SourceReturned => (
            Level::Info,
            "Cancelled a move: the old replica is in sync again.",
        ),
        MoveStage::TargetDead => (Level::Warn, "Cancelled a move: its target is dead."),
        MoveStage::TargetFull => (
            Level::Warn,
            "Cancelled a move: its target lacks space, or has lost a log directory.",
        ),
        MoveStage::TargetClosed => (
            Level::Info,
            "Cancelled a move: its target is cordoned or excluded.",
        ),
    }
}
