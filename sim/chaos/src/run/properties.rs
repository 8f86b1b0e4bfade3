//! Lists the properties that a run has checked, and the others with the option that checks them.
//!
//! A property is left out only if it cannot apply, as those of consumers for a pure producer.

use std::collections::BTreeSet;

use super::Run;
use crate::faults::Coverage;
use crate::report::counted;
use crate::rule::{Rule, Sink};
use crate::verdict::{Figures, Scope};

impl Run {
    pub(super) fn list_properties(&self, scope: &Scope, figures: &Figures, list: &mut Coverage) {
        if scope.has_wire {
            self.list_wire(scope, figures, list);
        }
        let rule = self.settings.rule.as_ref();
        match rule {
            Some(rule) => self.list_rule(rule, scope, list),
            None if self.history.reads.partitions.is_empty() => {}
            None => list
                .skip("whether the fetched records were processed; see --output and --processed"),
        }
        if rule.is_none() && figures.sent > 0 {
            list.skip("a loss before a record is sent, as from an outbox or a client's queue; see --expected and --expected-command");
        }
        if scope.has_order {
            list.check("the order of each key");
        } else {
            list.skip("the application's order of each key; see --ordered");
        }
        if scope.has_unique_ids {
            list.check("unique ids");
        } else if rule.is_none() && figures.sent > 0 {
            list.skip("records that the application itself sends twice; see --unique");
        }
    }

    fn list_wire(&self, scope: &Scope, figures: &Figures, list: &mut Coverage) {
        let history = &self.history;
        if figures.sent > 0 {
            list.check("acknowledged records, and those with acks=0, are in the log");
            list.check("retries neither duplicate nor reorder records");
        }
        if figures.sent > 0 && scope.has_failed_sends {
            list.check("failed sends are repeated");
        }
        if scope.resends_with_other_headers > 0 {
            list.skip(format!(
                "{} that the log has only with other headers; if a header is the id, see --match",
                counted(scope.resends_with_other_headers, "failed record")
            ));
        }
        if figures.delivered > 0 {
            list.check("commits and offset resets skip no record that a group has not received");
        }
        if figures.delivered > 0
            && scope.has_recovery
            && !history.clients.active_groups().is_empty()
        {
            list.check("groups resume after the faults");
        }
        if figures.delivered > 0 && figures.aborted > 0 {
            list.check("consumers receive no aborted record");
        }
        if history
            .sends
            .attempts
            .iter()
            .any(|attempt| attempt.is_transactional)
        {
            list.check("no transaction is left open");
        }
        if !history.shares.partitions.is_empty() {
            list.check("share groups discard no record");
        }
    }

    fn list_rule(&self, rule: &Rule, scope: &Scope, list: &mut Coverage) {
        let text = format!("the rule: {rule}");
        if scope.has_rule {
            list.check(text);
        } else {
            list.skip(text);
        }
        if !rule.is_exactly_once {
            list.skip("repeated results; see --expect exactly-once");
        }
        if let Some(input) = rule.matched_input() {
            list.skip("a loss among several results of one input record; see --expected-command");
            if self.has_repeated_ids(input) {
                list.skip("a loss that a repeat with the same id makes up for; see --match");
            }
        } else if self.has_repeated_expected_ids() {
            list.skip("a loss that a repeat with the same id makes up for; see --match");
        }
        if scope.late_ids > 0 {
            list.skip(format!(
                "{} that first appeared in the list after the faults; see --wait",
                counted(scope.late_ids, "id")
            ));
        }
        for group in &scope.observers {
            list.skip(format!("the group {group}, which never committed; test it in a run without --output or --processed"));
        }
        for topic in rule.sinks.iter().filter_map(Sink::topic) {
            if self
                .history
                .logs
                .of_topic(topic)
                .all(|(_, log)| log.visible().next().is_none())
            {
                list.skip(format!(
                    "the route to {topic}, which got no record; see --feed-file"
                ));
            }
        }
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

    fn has_repeated_expected_ids(&self) -> bool {
        let mut ids = BTreeSet::new();
        self.history
            .expected
            .entries
            .iter()
            .any(|entry| !ids.insert(entry.id))
    }
}

impl Coverage {
    fn check(&mut self, property: impl Into<String>) {
        let property = property.into();
        self.covered.push(property.clone());
        self.checked.push(property);
    }

    fn skip(&mut self, property: impl Into<String>) {
        let property = property.into();
        self.not_covered.push(property.clone());
        self.not_checked.push(property);
    }
}
