//! States what a finished run has tested, and whether its faults suffice for a verdict.

use std::collections::BTreeSet;

use trialog_sim_base::clock::SECOND;

use super::Run;
use crate::faults::Coverage;
use crate::feed::Feeder;
use crate::report::{counted, seconds};
use crate::rule::Sink;
use crate::verdict::Scope;

/// A fault still meets a record this long after its last request, as before an automatic commit.
const PROCESSING_TIME: u64 = 5 * SECOND;
/// After the end of the feed, an application without progress for this long has finished.
const FINISHED_AFTER: u64 = 30 * SECOND;

impl Run {
    /// Whether further faults would meet no record.
    pub(super) fn is_out_of_work(&self) -> bool {
        self.has_feed_ended() && self.history.last_progress_at() + FINISHED_AFTER <= self.now()
    }

    /// Takes the faults after the application's last record out of the coverage, and counts them.
    pub(super) fn discard_idle_faults(&mut self) -> usize {
        self.hits
            .discard_after(self.history.last_progress_at() + PROCESSING_TIME)
    }

    /// Why the faults have tested too little, if they have.
    pub(super) fn lack_of_faults(&self) -> Option<String> {
        let missing = self.hits.missing().count() as u64;
        let spared_writes = self.hits.spared_writes(self.faults());
        let first_fault_at = self.faults().first().map(|fault| fault.at_ns);
        let mut reason = if spared_writes && self.hits.last_store_at() < first_fault_at {
            "no fault met a write or a commit: all came before the first fault; keep the application at work for longer, or let --feed write its input".to_owned()
        } else if let Some(limit) = self.settings.faults.cover_within
            && missing > 0
        {
            format!(
                "--until-covered still lacked {} when the run ended (its limit is {}); keep the application at work for longer, or see --duration and --without",
                counted(missing, "fault"),
                seconds(limit)
            )
        } else if spared_writes {
            "no fault met a write or a commit; keep the application at work for longer, and see --until-covered".to_owned()
        } else if self.hits.spared_instances() {
            "no instance was disrupted while it was at work; raise --duration, or see --until-covered".to_owned()
        } else {
            return None;
        };
        if self.has_feed_ended() {
            reason.push_str(". The feed ran out of records");
        }
        Some(reason)
    }

    pub(super) fn coverage(&self, scope: &Scope, idle_faults: usize) -> Coverage {
        let mut coverage = self.hits.coverage();
        let Coverage {
            covered,
            not_covered,
            ..
        } = &mut coverage;
        if idle_faults > 0 {
            not_covered.push(format!(
                "{} after the application's last record",
                counted(idle_faults as u64, "fault")
            ));
        }
        let has_records = |topic: &str| {
            self.history
                .logs
                .of_topic(topic)
                .any(|(_, log)| log.visible().next().is_some())
        };
        match &self.settings.rule {
            Some(rule) => {
                let list = if scope.has_rule {
                    &mut *covered
                } else {
                    &mut *not_covered
                };
                list.push(format!("the rule: {rule}"));
                if self.has_repeated_ids(&rule.input) {
                    not_covered.push(
                        "a loss that a repeat with the same id makes up for; see --match"
                            .to_owned(),
                    );
                }
                let unused = rule
                    .sinks
                    .iter()
                    .filter_map(Sink::topic)
                    .filter(|topic| !has_records(topic));
                not_covered.extend(
                    unused.map(|topic| format!("the route to {topic}, which got no record")),
                );
            }
            None if self.history.reads.partitions.is_empty() => {}
            None => not_covered.push(
                "whether the fetched records were processed; see --output and --processed"
                    .to_owned(),
            ),
        }
        if scope.has_order {
            covered.push("the order of each key".to_owned());
        } else {
            not_covered.push("the application's order of each key; see --ordered".to_owned());
        }
        if scope.has_unique_ids {
            covered.push("unique ids".to_owned());
        }
        if self.feeder.as_ref().and_then(Feeder::has_more) == Some(true) {
            not_covered.push("the end of the feed, which outlasted the faults".to_owned());
        }
        coverage
    }

    fn has_feed_ended(&self) -> bool {
        self.feeder.as_ref().and_then(Feeder::has_more) == Some(false)
    }

    fn has_repeated_ids(&self, topic: &str) -> bool {
        let mut ids = BTreeSet::new();
        let records = self
            .history
            .logs
            .of_topic(topic)
            .flat_map(|(_, log)| log.visible());
        records
            .filter_map(|record| record.digest.id)
            .any(|id| !ids.insert(id))
    }
}
