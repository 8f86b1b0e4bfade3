//! The state of the moves between log directories. `moves` advances it.

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::io::Name;
use trialog_base::time::Instant;
use trialog_wire::ids::{LogId, Uuid};

use super::copier::Copier;
use crate::directory::Versions;
use crate::disk::Throttle;
use crate::format::checkpoint::Key;
use crate::format::names::is_future_of;
use crate::partition::Checkpointed;

/// A future directory that no move is using.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IdleFuture {
    /// Index in `log.dirs`.
    pub dir: usize,
    pub(super) name: Name,
}

impl IdleFuture {
    /// Whether it may belong to this topic, and not to a deleted one of the same name.
    #[must_use]
    pub fn is_of(&self, topic_id: Uuid) -> bool {
        is_future_of(self.name.as_str(), topic_id)
    }

    /// Its name in the log directory.
    #[must_use]
    pub fn name(&self) -> &str {
        self.name.as_str()
    }
}

/// The progress of a move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MoveView {
    /// The destination's index in `log.dirs`.
    pub dir: usize,
    /// The bytes of segments that are copied.
    pub size_bytes: u64,
    /// So little is left that the move can be committed.
    pub is_caught_up: bool,
}

#[derive(Clone, Debug, Default)]
pub struct Moves {
    /// An abandoned move stays until its last operation has completed.
    pub(super) all: BTreeMap<u64, Move>,
    pub(super) current: BTreeMap<LogId, u64>,
    pub(super) idle: BTreeMap<Key, Vec<IdleFuture>>,
    /// The moves that are copying and have not caught up: at most one per log directory.
    pub(super) running: BTreeSet<u64>,
    /// The moves that wait to join `running`.
    pub(super) waiting: BTreeSet<u64>,
    pub(super) throttle: Throttle,
    pub(super) bytes_per_second: Option<u64>,
}

#[derive(Clone, Debug)]
pub(super) struct Move {
    pub(super) log: LogId,
    pub(super) key: Key,
    /// The index in `log.dirs` that the log comes from.
    pub(super) source: usize,
    pub(super) phase: Phase,
    pub(super) copier: Copier,
    pub(super) is_caught_up: bool,
    pub(super) is_committed: bool,
    /// The pass must end when the operation in flight has completed.
    pub(super) must_interrupt: bool,
    /// When the next read may start, once it is charged to the rate limit.
    pub(super) reads_at: Option<Instant>,
    /// The deadline of the move's timer.
    pub(super) wakes_at: Instant,
    /// The log directory whose checkpoint files list the log although it is not there.
    pub(super) pinned_in: Option<usize>,
    /// A destination that was requested too late to abandon this move.
    pub(super) next: Option<usize>,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Phase {
    /// The future directory is created or listed.
    Preparing,
    /// The next pass starts at this time.
    BackingOff(Instant),
    Copying,
    /// The log is held, at most until this time.
    Holding(Instant, Hold),
    /// The log uses the copy, whose directory is being renamed. There is no way back.
    Promoting,
    /// That rename has failed. The original stays for the next startup.
    Stranded,
    /// The log runs again, and its old directory is being renamed.
    Retiring,
    /// Holds whether the future directory may be removed at once.
    Abandoned(bool),
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Hold {
    Draining,
    Copying,
    /// The destination's checkpoint files get the log's entries in these versions.
    Checkpointing(Checkpointed, Versions),
}

impl Phase {
    pub(super) fn is_reversible(self) -> bool {
        !matches!(self, Phase::Promoting | Phase::Stranded | Phase::Retiring)
    }
}

impl Moves {
    pub(super) fn get(&mut self, number: u64) -> &mut Move {
        let found = self.all.get_mut(&number);
        found.expect("a move exists until its last operation has completed")
    }

    /// Whether a move is renaming directories, which a shutdown waits for.
    pub(super) fn is_swapping(&self) -> bool {
        let mut phases = self.all.values().map(|current| current.phase);
        phases.any(|phase| matches!(phase, Phase::Promoting | Phase::Retiring))
    }
}

impl Move {
    pub(super) fn log_name(&self) -> String {
        format!("{}-{}", self.key.0, self.key.1)
    }
}
