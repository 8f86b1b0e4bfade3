//! Keeps a voter whose log was damaged unnoticed from electing a leader without committed records.
//!
//! Raft trusts each voter's log. Suppose that A and B have committed a record that C lacks, and A
//! loses it in a crash. A and C are a majority, and would elect one of themselves.
//!
//! So a restarted voter that has not caught up with a leader first collects the log ends of a
//! majority of the *other* voters, which their pre-votes carry. With itself that is one voter more
//! than an election needs, so an intact voter among them has each committed record. It then votes
//! only for a log that reaches the greatest end. A voter may stay down, so both conditions end
//! after `trialog.leader.verification.timeout.ms`.

use trialog_base::event::{Event, Level};
use trialog_base::io::Cx;
use trialog_base::time::Instant;
use trialog_wire::ids::{LeaderEpoch, NodeId};

use super::Quorum;
use super::lost_state::LogEnd;
use crate::instrumentation::Mutant;

/// A voter's wait for the other voters after its start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RestartWait {
    NotStarted,
    Until(Instant),
    Over,
}

impl Quorum {
    /// Starts the wait at the end of startup. A node that has seen no epoch has nothing to lose.
    pub(super) fn start_restart_wait(&mut self, cx: &Cx) {
        if self.restart_wait == RestartWait::NotStarted {
            self.restart_wait = if self.state.epoch > LeaderEpoch(0) {
                RestartWait::Until(cx.now.mono + self.config.verification_timeout)
            } else {
                RestartWait::Over
            };
        }
    }

    /// The voters whose log end this node still waits for.
    pub(super) fn awaited_voters(&self) -> Vec<NodeId> {
        let unreported = self.unreported_voters();
        let reported = self.other_voters().len() - unreported.len();
        let is_waiting = matches!(self.restart_wait, RestartWait::Until(_));
        if is_waiting && reported < self.voters().majority() {
            unreported
        } else {
            Vec::new()
        }
    }

    /// Whether the wait forbids a vote for a log that ends at `end`, which may be this node's.
    pub(super) fn withholds_vote(&mut self, cx: &mut Cx, end: LogEnd) -> bool {
        let RestartWait::Until(until) = self.restart_wait else {
            return false;
        };
        let awaited = self.awaited_voters();
        if cx.now.mono < until {
            let greatest = self.lost_state.reports.values().copied().max();
            let is_doubtful = !awaited.is_empty() || Some(end) < greatest;
            return is_doubtful && !cx.mutants.has(Mutant::VoteUnverified);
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
