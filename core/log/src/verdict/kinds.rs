//! The verdicts, and the proofs of corruption.

use std::fmt;

use trialog_wire::ids::Offset;

use crate::format::length_marker::Mismatch;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// A crash has interrupted a write that was never acknowledged. The log ends before it.
    Torn,
    /// The disk has lost or changed data that it had.
    Corrupt(Proof),
    /// Intact batches surround offsets that nothing has deleted. Only other replicas can show
    /// whether those records still exist.
    Hole,
    /// The files do not show the cause, because other software wrote them.
    Undecided,
}

/// Why a log must have a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Proof {
    CleanShutdown,
    Synced(Offset),
    Journaled(Offset),
    /// Its segment has a length marker.
    Closed,
    LogStart(Offset),
}

impl Verdict {
    /// A closed segment that is gone together with its offset index was removed by hand. That
    /// leaves a hole, if a later segment remains.
    pub fn of_mismatch(mismatch: &Mismatch, has_index: bool) -> Verdict {
        if mismatch.found_bytes.is_none() && mismatch.next_base.is_some() && !has_index {
            Verdict::Hole
        } else {
            Verdict::Corrupt(Proof::Closed)
        }
    }
}

/// A clause that can follow "although".
impl fmt::Display for Proof {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Proof::CleanShutdown => write!(f, "the node was stopped cleanly after it was written"),
            Proof::Synced(end) => write!(f, "everything below offset {end} had been synced"),
            Proof::Journaled(end) => write!(
                f,
                "everything below offset {end} had been synced to it or to the journal"
            ),
            Proof::Closed => write!(f, "it had been closed and synced"),
            Proof::LogStart(start) => write!(f, "its log start offset is {start}"),
        }
    }
}
