//! Connects the transaction model to the driver.

use trialog_core::config::Config;
use trialog_core::coordinator::TraceEvent;
use trialog_core::time::{Instant, Now};
use trialog_core::txn::{Ending, Transactions};
use trialog_sim_check_coordinator::transactions::Standalone;
use trialog_sim_harness::Checked;
use trialog_sim_harness::coordinator::Checker;

#[derive(Debug, Default)]
pub struct TransactionChecker(Standalone);

impl Checker<Transactions> for TransactionChecker {
    fn check(
        &mut self,
        now: Now,
        config: &Config,
        events: Vec<TraceEvent<Transactions>>,
        endings: &[Ending],
    ) -> Checked {
        self.0.check(now, config, events, endings)
    }

    fn next_deadline(&self) -> Option<Instant> {
        self.0.next_deadline()
    }
}
