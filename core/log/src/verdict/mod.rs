//! Decides whether a finding in a log is a torn write, corruption, or the work of compaction.
//!
//! A start, a read, `trialog dump --verify` and `trialog recover` all use these rules. They only
//! supply the contents of the files, pass the batches to a [`Walker`], and act on the [`Verdict`].
//! This module never touches a disk.
//!
//! For example, a node crashes, and its journal shows that a log was synced up to offset 80:
//!
//! | Finding | Verdict |
//! |---|---|
//! | An invalid batch at offset 90 | [`Verdict::Torn`]: its write may not have ended |
//! | An invalid batch at offset 40, or a log that ends there | [`Verdict::Corrupt`] |
//! | No offsets from 20 to 39, in a log that was never compacted | [`Verdict::Hole`] |

mod base_offset;
mod evidence;
mod gaps;
mod kinds;
mod walker;

pub use base_offset::{Culprit, PossibleShift, Sequence, lies_within};
pub use evidence::{Evidence, JournalEvidence, LastRun, Truncation};
pub use gaps::GapEvidence;
pub use kinds::{Proof, Verdict};
pub use walker::{EpochDefect, Jump, Placement, Walker};
