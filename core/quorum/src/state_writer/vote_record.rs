//! What a node knows about the votes that it has cast. `lost_state` has the rules for each case.
//!
//! | Startup finds | The log is empty | The log has records |
//! |---|---|---|
//! | `quorum-state` | `Known` | `Known` |
//! | `quorum-state` in a restored directory: `Restored` | `Blank` | `Lost` |
//! | only its copy: `Copied` | `Known` | `Known`, or `Lost` if the log has a later epoch |
//! | neither: `Missing` | `Blank` | `Lost` |
//!
//! The only voter has no other to learn from, so it takes a restored or an empty directory as
//! `Known`. `Blank` and `Lost` end when the node catches up with a leader, completes its survey,
//! votes or leads. Nothing leads back from `Known`.

use crate::membership::Membership;

/// What a node knows about its own votes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum VoteRecord {
    /// During startup: this controller has found no `quorum-state`, and no copy that it trusts.
    Missing,
    /// During startup: this controller has found no `quorum-state`, and has loaded the copy.
    Copied,
    /// During startup: this controller's `quorum-state` is from a backup.
    Restored,
    /// The log was empty at startup: the node is new, or has lost its disk or its metadata log. A
    /// broker without `quorum-state` also starts here.
    Blank,
    /// The log had records at startup, so this controller is not new, even if a truncation empties
    /// the log.
    Lost,
    /// The state has every vote that can still matter.
    Known,
}

/// What the scan at startup has found in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ScannedLog {
    Empty,
    /// The log has records, and none is of an epoch after that of the state.
    WithinEpoch,
    /// The log has records of a later epoch.
    BeyondEpoch,
}

impl VoteRecord {
    /// The record after a scan of the log. A scan also follows each snapshot that replaces the log.
    pub fn after_scan(self, log: ScannedLog, membership: &Membership) -> VoteRecord {
        let is_alone = membership.is_alone();
        match (self, log) {
            (Self::Known, _) | (Self::Copied, ScannedLog::Empty | ScannedLog::WithinEpoch) => {
                Self::Known
            }
            (Self::Copied, ScannedLog::BeyondEpoch) => Self::Lost,
            (Self::Restored, _) | (_, ScannedLog::Empty) if is_alone => Self::Known,
            (Self::Missing | Self::Restored, ScannedLog::Empty) | (Self::Blank, _) => Self::Blank,
            (Self::Missing | Self::Restored | Self::Lost, _) => Self::Lost,
        }
    }

    /// The node has caught up with a leader, completed its survey, voted or won an election.
    pub fn become_known(&mut self) {
        assert!(
            !self.awaits_scan(),
            "the node acts in the quorum during its startup, with the vote record {self:?}"
        );
        *self = Self::Known;
    }

    /// Does the scan of the log have yet to decide about this controller's votes?
    pub fn awaits_scan(self) -> bool {
        matches!(self, Self::Missing | Self::Copied | Self::Restored)
    }

    /// Could the state lack a vote that this node has cast?
    pub fn is_lacking(self) -> bool {
        !matches!(self, Self::Copied | Self::Known)
    }
}
