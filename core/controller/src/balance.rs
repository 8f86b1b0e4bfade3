//! Automatic preferred leader election: leadership returns to each partition's first replica, which restores the balance of the placement.
//!
//! Owns only the schedule. Never elects a replica that lacks committed records.

use std::time::Duration;

use trialog_base::time::Instant;

use super::Controller;
use super::startup::Job;

impl Controller {
    /// Queues a rebalance if it is due. Heartbeats drive it: without any, there is no other broker to move leadership to.
    pub(super) fn balance_if_due(&mut self, now: Instant) {
        if !self.config.auto_leader_rebalance_enable() {
            return;
        }
        let seconds = self.config.leader_imbalance_check_interval_seconds();
        let interval = Duration::from_secs(u64::try_from(seconds).unwrap_or(0));
        if *self.balance_at.get_or_insert(now + interval) <= now {
            self.balance_at = Some(now + interval);
            self.jobs.push_back(Job::Balance(None));
        }
    }
}
