//! Connects the transaction model to the driver.

use trialog_base::config::Config;
use trialog_base::time::{Instant, Now};
use trialog_coordinator::TraceEvent;
use trialog_sim_check_coordinator::transactions::Standalone;
use trialog_sim_harness::Checked;
use trialog_sim_harness::coordinator::Checker;
use trialog_txn::{Ending, Transactions};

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
