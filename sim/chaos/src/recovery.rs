//! Decides when the application has had enough time after the faults.

use trialog_sim_base::clock::SECOND;

use crate::verdict::{Backlog, Ending};

/// The application runs this long without a backlog, so that late duplicates can show.
const QUIET: u64 = 3 * SECOND;

/// How long the application may take after the faults, in nanoseconds.
#[derive(Clone, Copy, Debug)]
pub struct RecoveryLimits {
    /// In all.
    pub timeout: u64,
    /// For work that all groups have moved past. A thread or a table may still hold it.
    pub after_passing: u64,
}

/// The time from the recovery of the cluster on.
#[derive(Clone, Copy, Debug)]
pub struct Recovery {
    pub started_at: u64,
    limits: RecoveryLimits,
    backlog: Backlog,
    changed_at: u64,
}

impl Recovery {
    pub fn new(now: u64, limits: RecoveryLimits) -> Recovery {
        Recovery {
            started_at: now,
            limits,
            backlog: Backlog::default(),
            changed_at: now,
        }
    }

    /// `None` while the application gets more time.
    pub fn advance(&mut self, now: u64, backlog: Backlog) -> Option<Ending> {
        if std::mem::replace(&mut self.backlog, backlog) != backlog {
            self.changed_at = now;
        }
        let unchanged_for = now - self.changed_at;
        let is_over = now >= self.started_at + self.limits.timeout;
        match backlog {
            Backlog { open: 0, passed: 0 } if unchanged_for >= QUIET || is_over => {
                Some(Ending::CaughtUp)
            }
            // A backlog that still shrinks at the end is being worked on.
            Backlog { open: 0, .. }
                if unchanged_for >= self.limits.after_passing
                    || (is_over && unchanged_for >= self.limits.timeout / 3) =>
            {
                Some(Ending::CaughtUp)
            }
            _ if !is_over => None,
            _ if unchanged_for >= self.limits.timeout / 3 => Some(Ending::Stalled),
            _ => Some(Ending::Slow),
        }
    }
}
