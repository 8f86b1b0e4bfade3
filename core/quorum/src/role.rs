//! A node's role in its epoch (KIP-595), with the state and the timer that end when the role
//! changes.

use std::time::Duration;

use trialog_base::io::Cx;
use trialog_base::time::Instant;
use trialog_wire::ids::Offset;

use super::campaign::{Campaign, jitter};
use super::follower::{Fetching, Following};
use super::leader::Leading;
use super::local_log::LocalLog;
use super::{MetadataLog, Quorum, ReplicaKey};

/// A node's role in its epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Role {
    /// It knows no leader. At `election_at` a voter starts an election, and an observer searches for the leader.
    Unattached {
        election_at: Instant,
    },
    /// It requests votes or pre-votes.
    Candidate(Campaign),
    /// It replicates the leader's log.
    Follower(Following),
    Leader(Leading),
}

impl Role {
    pub fn set_fetching(&mut self, fetching: Fetching) {
        if let Role::Follower(following) = self {
            following.fetching = fetching;
        }
    }

    /// Records a successful response from the leader.
    pub fn on_leader_contact(&mut self, cx: &Cx) {
        if let Role::Follower(following) = self {
            following.last_contact_at = cx.now.mono;
            following.has_responded = true;
            following.abandon_at = None;
        }
    }

    /// Does this node request pre-votes because it suspects its leader?
    pub fn is_early_candidate(&self) -> bool {
        matches!(self, Role::Candidate(campaign) if campaign.is_early)
    }

    pub fn is_fetching_snapshot(&self) -> bool {
        matches!(self, Role::Follower(following) if following.fetching == Fetching::Snapshot)
    }

    /// Does this node lead an epoch whose first record is committed?
    pub fn has_committed_epoch(&self, log: &LocalLog) -> bool {
        matches!(self, Role::Leader(leading) if leading.first < log.high_watermark())
    }

    /// The end of the records that fetches get; `None` until the first record of the epoch is synced.
    ///
    /// A leader that loses `quorum-state` then still finds in its log every epoch of which another
    /// node has a record. And a voter that catches up never waits for an epoch without a record.
    pub fn served_end(&self, log: &LocalLog) -> Option<Offset> {
        match self {
            Role::Leader(leading) if log.synced() <= leading.first => None,
            _ => Some(log.end()),
        }
    }

    /// Does this node lead, and has the replica reached its log end within `timeout`?
    pub fn has_caught_up(&self, cx: &Cx, key: ReplicaKey, timeout: Duration) -> bool {
        let Role::Leader(leading) = self else {
            return false;
        };
        let caught_up_at = leading.replicas.get(key).caught_up_at;
        caught_up_at.is_some_and(|at| cx.now.mono.since(at.mono) < timeout)
    }
}

impl Quorum {
    /// Changes the role. A leader that has opened its epoch emits `Resigned`.
    pub(super) fn become_role(&mut self, role: Role) {
        let previous = std::mem::replace(&mut self.role, role);
        if matches!(previous, Role::Leader(leading) if leading.opened) {
            self.applier.on_resigned();
        }
    }

    /// Becomes unattached: waits for a leader, and starts an election if none appears.
    pub(super) fn unattached(&mut self, cx: &mut Cx) {
        let wait = self.config.election_timeout;
        let election_at = match self.membership.may_campaign(self.log.high_watermark()) {
            false => cx.now.mono,
            true => cx.now.mono + wait + jitter(cx, self.config.node_id, wait),
        };
        self.become_role(Role::Unattached { election_at });
    }

    /// When [`Quorum::on_role_timer`] is due.
    pub(super) fn role_deadline(&self) -> Option<Instant> {
        match &self.role {
            _ if self.is_storing_snapshot() => None,
            Role::Unattached { election_at } => Some(*election_at),
            Role::Candidate(campaign) => Some(campaign.deadline()),
            Role::Follower(following) => Some(self.follower_deadline(following)),
            Role::Leader(_) if self.is_alone() => None,
            Role::Leader(leading) => Some(leading.check_at),
        }
    }

    /// Handles the role's timer, if it has expired.
    pub(super) fn on_role_timer<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L) {
        if self.role_deadline().is_none_or(|due| due > cx.now.mono) {
            return;
        }
        match &self.role {
            Role::Unattached { .. } if !self.membership.may_campaign(self.log.high_watermark()) => {
                self.seek_leader(cx, store)
            }
            Role::Unattached { .. } => self.start_election(cx, store, true),
            Role::Candidate(_) => self.on_campaign_timer(cx, store),
            Role::Follower(_) => self.on_follower_timer(cx, store),
            Role::Leader(_) => self.check_quorum(cx),
        }
    }
}
