//! The table of damage: every kind of file and folder in a log directory, the ways to damage it, and what a lone node must then do.
//!
//! The storage world, the cluster simulator and the tests on real nodes all draw from it. A [`Snapshot`] of a stopped node's log directory
//! turns a [`Cell`] of the table into [`Edit`]s, which each of them applies to its own kind of disk. This module never touches a disk.
//!
//! Each cell says what a lone node must do. Either nothing is affected, or the node reports the
//! damage: it exits, or takes the log offline at startup or at the read.
//! `docs/recovery-reference.md` lists the cases that no local check can detect.

mod snapshot;
mod table;

use std::fmt;
use std::str::FromStr;

pub use snapshot::{Damage, Edit, Extent, Snapshot};
pub use table::Kind;

/// A way to damage a file or folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum How {
    /// It is deleted.
    Missing,
    /// A file has no bytes, or a folder no files.
    Empty,
    /// The file has lost its end.
    Shortened,
    /// The file keeps its length, but ends in zeros.
    ZeroedEnd,
    /// A part of one record, batch or half of the file is zeroed.
    Zeroed,
    /// One bit is flipped.
    Flipped,
    /// An older version replaces it.
    Older,
    /// It is deleted by a [shell pattern](Kind::shell_pattern), with the other files that match.
    Matched,
}

impl How {
    /// Every way.
    pub const ALL: [How; 8] = [
        How::Missing,
        How::Empty,
        How::Shortened,
        How::ZeroedEnd,
        How::Zeroed,
        How::Flipped,
        How::Older,
        How::Matched,
    ];

    /// Its name in scenarios and traces.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            How::Missing => "missing",
            How::Empty => "empty",
            How::Shortened => "shortened",
            How::ZeroedEnd => "zeroed-end",
            How::Zeroed => "zeroed",
            How::Flipped => "flipped",
            How::Older => "older",
            How::Matched => "matched",
        }
    }
}

/// What a lone node must do after the damage. From [`Outcome::TornWrite`] on, no local check can detect it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outcome {
    /// Every log stays online, and serves what it did.
    Unaffected,
    /// The same, or the node reports the damage: it exits, or takes logs offline or finds their holes, at startup or at the read.
    /// No log is served shorter.
    Reported,
    /// The same, except that after a crash, damage to the last write looks like a torn write, which recovery truncates.
    TornWrite,
    /// The same, except that after a crash, logs may lack their tails.
    ShortTail,
    /// The logs may be as they were earlier.
    OlderLog,
    /// Records may be missing where compaction or retention could have removed them.
    Hole,
    /// Leader epochs may be wrong.
    WrongEpochs,
    /// Deleted records may be readable again.
    Undeleted,
    /// Lookups by timestamp may be wrong.
    WrongLookups,
    /// The state of producers and transactions may be wrong.
    WrongProducers,
    /// A voter may forget a vote.
    ForgottenVote,
}

/// The logs that damage to a kind of file can affect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// All of its log directory.
    Directory,
    /// The partition that has the file.
    Partition,
    /// The metadata log.
    Metadata,
}

/// One kind of file, damaged in one way.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cell {
    /// The row.
    pub kind: Kind,
    /// The column.
    pub how: How,
}

impl Cell {
    /// Every cell of the table. A folder has no bytes of its own, so it is only missing, empty or older.
    pub fn all() -> impl Iterator<Item = Cell> + Clone {
        let cells = Kind::ALL
            .into_iter()
            .flat_map(|kind| How::ALL.map(|how| Cell { kind, how }));
        cells.filter(|cell| match cell.how {
            How::Missing | How::Empty | How::Older => true,
            How::Matched => cell.kind.shell_pattern("").is_some(),
            How::Shortened | How::ZeroedEnd | How::Zeroed | How::Flipped => !cell.kind.is_folder(),
        })
    }

    /// What a lone node must do.
    #[must_use]
    pub fn outcome(self) -> Outcome {
        self.kind.outcome(self.how)
    }
}

impl fmt::Display for Cell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind.name(), self.how.name())
    }
}

impl FromStr for Cell {
    type Err = String;

    /// Parses `KIND HOW`.
    fn from_str(text: &str) -> Result<Cell, String> {
        let found = Cell::all().find(|cell| cell.to_string() == text);
        found.ok_or_else(|| format!("the table of damage has no cell `{text}`"))
    }
}
