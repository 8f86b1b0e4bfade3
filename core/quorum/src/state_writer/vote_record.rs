//! What a node knows about the votes that it has cast. `lost_state` has the rules for each case.
//!
//! | Startup finds | The log is empty | The log has records |
//! |---|---|---|
//! | `quorum-state` | `Known` | `Known` |
//! | only its copy: `Copied` | `Known` | `Known`, or `Lost` if the log has a later epoch |
//! | neither: `Missing` | `Blank`, or `Known` in a dynamic quorum | `Lost` |
//!
//! `Blank` and `Lost` end when the node catches up with a leader, completes its survey, votes or
//! leads. Nothing leads back from `Known`.

use crate::membership::Membership;

/// What a node knows about its own votes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum VoteRecord {
    /// During startup: this controller has found no `quorum-state`, and no copy that it trusts.
    Missing,
    /// During startup: this controller has found no `quorum-state`, and has loaded the copy.
    Copied,
    /// The node has never been in the quorum, or its disk was replaced. A broker without
    /// `quorum-state` also starts here. A controller surveys as soon as its log has records.
    Blank,
    /// The log had records at startup, so this controller may have forgotten a vote. It surveys,
    /// even if a truncation empties the log.
    Lost,
    /// The state has every vote that can still matter.
    Known,
}

/// What the scan at startup has found in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ScannedLog {
    Empty,
    /// It has records, and none is of an epoch after that of the state.
    WithinEpoch,
    /// It has records of a later epoch.
    BeyondEpoch,
}

impl VoteRecord {
    /// The record after a scan of the log. One also follows each snapshot that replaces the log.
    pub fn after_scan(self, log: ScannedLog, membership: &Membership) -> VoteRecord {
        // In a dynamic quorum the directory id distinguishes a new disk from the voter. A restored
        // backup keeps that id, but it has records.
        let is_static = membership.kraft_version() <= 0 && !membership.voters().is_empty();
        match (self, log) {
            (Self::Known, _) | (Self::Copied, ScannedLog::Empty | ScannedLog::WithinEpoch) => {
                Self::Known
            }
            (Self::Copied, ScannedLog::BeyondEpoch) => Self::Lost,
            (Self::Missing | Self::Blank | Self::Lost, ScannedLog::Empty) if !is_static => {
                Self::Known
            }
            (Self::Missing, ScannedLog::Empty) | (Self::Blank, _) => Self::Blank,
            (Self::Missing | Self::Lost, _) => Self::Lost,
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

    /// Is this a controller without `quorum-state` that has not scanned its log yet?
    pub fn awaits_scan(self) -> bool {
        matches!(self, Self::Missing | Self::Copied)
    }

    /// Could the state lack a vote that this node has cast?
    pub fn is_lacking(self) -> bool {
        matches!(self, Self::Missing | Self::Blank | Self::Lost)
    }
}
