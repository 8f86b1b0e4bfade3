//! A read-only summary of the quorum, for metrics.

use std::time::Duration;

use trialog_base::time::{Instant, WallMs};
use trialog_wire::ids::{LeaderEpoch, NodeId, Offset};

use super::{Quorum, Role};

/// This node's view of the metadata quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QuorumStatus {
    /// Kafka's name for the node's role.
    pub state: &'static str,
    /// The leader, or [`NodeId::NONE`].
    pub leader: NodeId,
    /// This node's vote in `epoch`, or [`NodeId::NONE`].
    pub vote: NodeId,
    /// The latest known epoch.
    pub epoch: LeaderEpoch,
    /// The end of the committed metadata.
    pub high_watermark: Offset,
    /// The end of the local metadata log.
    pub log_end: Offset,
}

impl Quorum {
    /// The last time that the current or the previous leader has committed, whichever is later. The
    /// current one may have booted with a clock that is behind. Older times do not count, so that
    /// one from a clock that was ahead is soon forgotten.
    #[must_use]
    pub fn latest_timestamp(&self) -> WallMs {
        WallMs(self.snapshots.latest_timestamp_ms())
    }

    /// Whether this node leads, or has applied everything that its leader reported as committed within the last second.
    #[must_use]
    pub fn is_current(&self, now: Instant) -> bool {
        match &self.role {
            Role::Leader(_) => !self.has_events(),
            Role::Follower(following) => {
                self.is_caught_up() && now.since(following.last_contact_at) < Duration::from_secs(1)
            }
            Role::Unattached { .. } | Role::Candidate(_) => false,
        }
    }

    /// The current status.
    #[must_use]
    pub fn status(&self) -> QuorumStatus {
        QuorumStatus {
            state: match &self.role {
                Role::Leader(_) => "leader",
                Role::Follower(_) if !self.is_voter() => "observer",
                Role::Follower(_) => "follower",
                Role::Candidate(campaign) if campaign.pre => "prospective",
                Role::Candidate(_) => "candidate",
                Role::Unattached { .. } => "unattached",
            },
            leader: self.leader().unwrap_or(NodeId::NONE),
            vote: self.state.current().voted,
            epoch: self.epoch(),
            high_watermark: self.log.high_watermark(),
            log_end: self.next_offset(),
        }
    }
}
