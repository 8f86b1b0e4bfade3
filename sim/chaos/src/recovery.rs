//! Decides when the application has had enough time after the faults.

use trialog_sim_base::clock::SECOND;

use crate::verdict::{Backlog, Ending};

/// The application runs this long without a backlog, so that late duplicates can show.
const QUIET: u64 = 3 * SECOND;
/// The wait for work that it has moved past. Another thread may still be on it.
const QUIET_AFTER_PASSING: u64 = 10 * SECOND;

/// The time from the recovery of the cluster on.
#[derive(Clone, Copy, Debug)]
pub struct Recovery {
    pub started_at: u64,
    timeout: u64,
    backlog: Backlog,
    changed_at: u64,
}

impl Recovery {
    pub fn new(now: u64, timeout: u64) -> Recovery {
        Recovery {
            started_at: now,
            timeout,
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
        let is_over = now >= self.started_at + self.timeout;
        match backlog {
            Backlog { open: 0, passed: 0 } if unchanged_for >= QUIET || is_over => {
                Some(Ending::CaughtUp)
            }
            Backlog { open: 0, .. }
                if unchanged_for >= QUIET_AFTER_PASSING.min(self.timeout / 2) =>
            {
                Some(Ending::CaughtUp)
            }
            _ if !is_over => None,
            _ if unchanged_for >= self.timeout / 3 => Some(Ending::Stalled),
            _ => Some(Ending::Slow),
        }
    }
}
