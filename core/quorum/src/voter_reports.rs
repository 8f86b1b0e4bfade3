//! The log ends that the other voters report, for the survey in `lost_state` and for the wait after
//! a restart. That wait keeps a voter whose log was damaged unnoticed from electing a leader
//! without committed records.
//!
//! Raft trusts each voter's log. Suppose that A and B have committed a record that C lacks, and A
//! loses it in a crash. A and C are a majority, and would elect one of themselves.
//!
//! So a restarted voter that has not caught up with a leader first collects the log ends of a
//! majority of the *other* voters, which their pre-votes carry. With itself that is one voter more
//! than an election needs, so an intact voter among them has each committed record. It then votes
//! only for a log that reaches the greatest end. A voter may stay down, so both conditions end
//! after `trialog.leader.verification.timeout.ms`.
//!
//! Unlike a partition's replica, a voter cannot wait for ever. No record shows which voters were in
//! sync, so the example looks like an intact A and a dead B. And without an active controller, an
//! operator could neither see nor end the wait of the partitions.
//!
//! The broker of such a voter is absent too. Its session and the comparisons of its replicas count
//! from the start of this wait, so that the three timeouts do not add up.

use std::collections::BTreeMap;
use std::time::Duration;

use trialog_base::event::{Event, Level};
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_wire::ids::{LeaderEpoch, NodeId, Offset};

use super::Quorum;
use super::log_end::{LogEnd, SyncedLogEnd};
use super::membership::Membership;
use crate::instrumentation::Mutant;

/// A voter's wait for the other voters after its start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum RestartWait {
    #[default]
    NotStarted,
    Until(Instant),
    Over,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct VoterReports {
    /// The log end that each voter has reported since this node last had a leader.
    ends: BTreeMap<NodeId, SyncedLogEnd>,
    restart_wait: RestartWait,
    absence: Absence,
    /// When this node may next request reports outside a campaign.
    next_requests_at: Instant,
}

/// The voters that the first election after this node's start has done without.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
enum Absence {
    /// No majority of the voters is present yet.
    #[default]
    Unknown,
    /// A majority has been present since this time.
    Waiting(Instant),
    Known {
        voters: Vec<NodeId>,
        since: Instant,
        /// The epoch and the time of that election.
        election: (LeaderEpoch, Instant),
    },
}

impl Quorum {
    /// Since when the running voters have waited for `node`, if they have just elected their first
    /// leader without it.
    #[must_use]
    pub fn absent_since(&self, now: Instant, node: NodeId) -> Option<Instant> {
        let Absence::Known {
            voters,
            since,
            election: (epoch, elected_at),
        } = &self.reports.absence
        else {
            return None;
        };
        let is_current = *epoch == self.state.epoch()
            && now.since(*elected_at) < self.config.verification_timeout;
        (is_current && voters.contains(&node)).then_some(*since)
    }
}

impl VoterReports {
    pub fn insert(
        &mut self,
        now: Instant,
        membership: &Membership,
        voter: NodeId,
        end: SyncedLogEnd,
    ) {
        self.ends.insert(voter, end);
        if self.absence == Absence::Unknown && self.ends.len() + 1 >= membership.voters().majority()
        {
            self.absence = Absence::Waiting(now);
        }
    }

    /// The quorum has a leader, so the logs may grow beyond the reports.
    pub fn on_leader(&mut self, now: Instant, membership: &Membership, epoch: LeaderEpoch) {
        let known = |voters, since| Absence::Known {
            voters,
            since,
            election: (epoch, now),
        };
        match self.absence {
            Absence::Unknown => self.absence = known(Vec::new(), now),
            Absence::Waiting(since) => self.absence = known(self.unreported(membership), since),
            Absence::Known { .. } => {}
        }
        self.ends.clear();
    }

    pub fn greatest(&self) -> Option<SyncedLogEnd> {
        self.ends.values().copied().max()
    }

    /// Has any voter reported a log with records?
    pub fn has_records(&self) -> bool {
        self.ends.values().any(|end| end.get().offset > Offset(0))
    }

    pub fn has_empty_log(&self, voter: NodeId) -> bool {
        self.ends
            .get(&voter)
            .is_some_and(|end| end.get().offset == Offset(0))
    }

    /// The voters whose report the survey still needs.
    pub fn unreported(&self, membership: &Membership) -> Vec<NodeId> {
        let others = membership.other_voters().into_iter().map(|voter| voter.id);
        others.filter(|id| !self.ends.contains_key(id)).collect()
    }

    /// Returns false if the last requests for reports were less than `interval` ago. A removed voter
    /// responds to each with a pre-vote, which would otherwise cause the next request at once.
    pub fn begin_requests(&mut self, now: Instant, interval: Duration) -> bool {
        let is_due = now >= self.next_requests_at;
        if is_due {
            self.next_requests_at = now + interval;
        }
        is_due
    }

    /// Starts the wait at the end of startup. A node that has seen no epoch has nothing to lose.
    pub fn start_restart_wait(&mut self, cx: &Cx, epoch: LeaderEpoch, timeout: Duration) {
        if self.restart_wait == RestartWait::NotStarted {
            self.restart_wait = if epoch > LeaderEpoch(0) {
                RestartWait::Until(cx.now.mono + timeout)
            } else {
                RestartWait::Over
            };
        }
    }

    /// This node leads, or has caught up with a leader.
    pub fn end_restart_wait(&mut self) {
        self.restart_wait = RestartWait::Over;
    }

    /// The voters whose log end this node still waits for.
    pub fn awaited(&self, membership: &Membership) -> Vec<NodeId> {
        let unreported = self.unreported(membership);
        let reported = membership.other_voters().len() - unreported.len();
        let is_waiting = matches!(self.restart_wait, RestartWait::Until(_));
        if is_waiting && reported < membership.voters().majority() {
            unreported
        } else {
            Vec::new()
        }
    }

    /// Whether the wait forbids a vote for a log that ends at `end`, which may be this node's.
    pub fn withholds_vote(&mut self, cx: &mut Cx, membership: &Membership, end: LogEnd) -> bool {
        let RestartWait::Until(until) = self.restart_wait else {
            return false;
        };
        let awaited = self.awaited(membership);
        if cx.now.mono < until {
            let is_doubtful =
                !awaited.is_empty() || Some(end) < self.greatest().map(SyncedLogEnd::get);
            mutate!(cx.mutants, Mutant::VoteUnverified => let is_doubtful = false);
            return is_doubtful;
        }
        self.restart_wait = RestartWait::Over;
        if !awaited.is_empty() {
            let voters = Vec::from_iter(awaited.iter().map(NodeId::to_string)).join(", ");
            let message = format!(
                "This node votes without having compared its metadata log with that of controller {voters}, which did not respond within trialog.leader.verification.timeout.ms. Committed metadata is lost only if a disk is damaged"
            );
            let level = Level::Warn;
            cx.out.event(Event::Note { level, message });
        }
        false
    }
}
