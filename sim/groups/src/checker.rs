//! Connects the reference model of groups to the driver.

use std::collections::BTreeSet;

use trialog_base::config::Config;
use trialog_base::time::{Instant, Now};
use trialog_coordinator::{Machine, Record, TraceEvent};
use trialog_group::Groups;
use trialog_sim_check_coordinator::groups::Standalone;
use trialog_sim_harness::coordinator::Checker;
use trialog_sim_harness::{Checked, require};

#[derive(Debug, Default)]
pub struct GroupChecker(pub Standalone);

impl Checker<Groups> for GroupChecker {
    fn check(
        &mut self,
        now: Now,
        config: &Config,
        events: Vec<TraceEvent<Groups>>,
        _: &[<Groups as Machine>::Action],
    ) -> Checked {
        self.0.check(now, config, events)
    }

    fn next_deadline(&self) -> Option<Instant> {
        self.0.next_deadline()
    }

    fn check_replay(latest: &Groups, replayed: &Groups) -> Checked {
        require!(
            persistent_state(latest) == persistent_state(replayed),
            Replay,
            "the state of the coordinator differs from the replay of its records"
        );
        Ok(())
    }
}

fn persistent_state(groups: &Groups) -> BTreeSet<Record> {
    let all = std::iter::successors(groups.records_after(None), |(name, _)| {
        groups.records_after(Some(name))
    });
    all.flat_map(|(_, records)| records).collect()
}
