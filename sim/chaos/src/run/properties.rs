//! States of each property whether it has held, was violated, or was not exercised, and lists the
//! others with the option that checks them.
//!
//! A property has held only if a fault that can break it has hit. It is left out only if it cannot
//! apply, as those of consumers for a pure producer.

use std::collections::BTreeSet;

use super::Run;
use crate::faults::{Coverage, Disruption, Kind, PropertyResult, Status};
use crate::history::Action;
use crate::report::counted;
use crate::rule::{Inputs, Rule, Sink};
use crate::verdict::{Cause, Figures, Finding, Scope};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Property {
    Durability,
    Retries,
    FailedSends,
    Offsets,
    Liveness,
    Isolation,
    Transactions,
    Deliveries,
    Rule,
    Check,
    Order,
    UniqueIds,
}

impl Property {
    /// Its name in JSON, and its text.
    fn texts(self) -> (&'static str, &'static str) {
        match self {
            Property::Durability => (
                "durability",
                "acknowledged records, and those with acks=0, are in the log",
            ),
            Property::Retries => ("retries", "retries neither duplicate nor reorder records"),
            Property::FailedSends => ("failed-sends", "failed sends are repeated"),
            Property::Offsets => (
                "offsets",
                "commits and offset resets skip no record that a group has not received",
            ),
            Property::Liveness => ("liveness", "groups resume after the faults"),
            Property::Isolation => ("isolation", "consumers receive no aborted record"),
            Property::Transactions => ("transactions", "no transaction is left open"),
            Property::Deliveries => ("deliveries", "share groups discard no record"),
            Property::Rule => ("rule", "the rule"),
            Property::Check => ("check", "the application passes --check-command"),
            Property::Order => ("order", "the order of each key"),
            Property::UniqueIds => ("unique-ids", "unique ids"),
        }
    }

    fn is_broken_by(self, finding: &Finding) -> bool {
        use Cause::{
            EndlessRewind, ExpectedNotStored, IdNotUnique, NeverDelivered, NotProcessed,
            OutputNotStored, ProcessedOutOfOrder, StartAtLatest, WrittenOutOfOrder,
        };
        let Finding { kind, cause, .. } = *finding;
        let is_of_order = matches!(cause, ProcessedOutOfOrder | WrittenOutOfOrder);
        match self {
            Property::Durability => kind == "lost",
            Property::Retries => matches!(kind, "duplicated" | "reordered") && !is_of_order,
            Property::FailedSends => {
                let has_failed_send = finding.path.iter().any(|step| step.kind == "failed");
                kind == "abandoned"
                    || matches!(cause, OutputNotStored | ExpectedNotStored)
                    || (kind == "missing" && has_failed_send)
            }
            Property::Offsets => {
                matches!(kind, "committed-ahead" | "skipped")
                    || matches!(cause, StartAtLatest | NeverDelivered)
            }
            Property::Liveness => {
                kind == "stalled" || matches!(cause, NotProcessed | EndlessRewind)
            }
            Property::Isolation => kind == "aborted-read",
            Property::Transactions => kind == "open-transaction",
            Property::Deliveries => kind == "discarded",
            Property::Rule => {
                (matches!(kind, "missing" | "repeated") && cause != IdNotUnique)
                    || finding.is_of_rule
            }
            Property::Check => cause == Cause::CheckFailed,
            Property::Order => is_of_order,
            Property::UniqueIds => cause == IdNotUnique,
        }
    }

    /// The faults that can break it: in words, and as a test of a fault and the request that it hit.
    fn threats(self) -> (&'static str, fn(Kind, Action) -> bool) {
        match self {
            Property::Durability => ("leader-isolation or leader-power-cut", |kind, _| {
                kind.outlasts_session()
            }),
            Property::Retries => ("lost-response at a write", |kind, action| {
                (kind, action) == (Kind::LostResponse, Action::Write)
            }),
            Property::FailedSends => ("a fault of the cluster at a write", |kind, action| {
                action == Action::Write && !matches!(kind, Kind::Instance(_))
            }),
            Property::Offsets | Property::Deliveries => (
                "a fault that ends a process or its membership",
                |kind, _| matches!(kind, Kind::ForcedRebalance | Kind::Instance(_)),
            ),
            Property::Liveness => (
                "a fault at a fetch, a commit or a heartbeat",
                |_, action| matches!(action, Action::Read | Action::Commit | Action::Heartbeat),
            ),
            // An aborted record is what exercises it.
            Property::Isolation => ("a fault at a request", |_, _| true),
            Property::Transactions => (
                "instance-kill or a fault at the end of a transaction",
                |kind, action| {
                    kind == Kind::Instance(Disruption::Kill) || action == Action::EndTransaction
                },
            ),
            Property::Rule | Property::Check | Property::Order | Property::UniqueIds => (
                "a fault that ends a process or its membership, or one at a write or a commit",
                |kind, action| {
                    action.stores() || matches!(kind, Kind::ForcedRebalance | Kind::Instance(_))
                },
            ),
        }
    }
}

impl Run {
    pub(super) fn list_properties(
        &self,
        scope: &Scope,
        figures: &Figures,
        findings: &[Finding],
        list: &mut Coverage,
    ) {
        for (property, is_compared) in self.compared(scope, figures) {
            let (name, text) = property.texts();
            let text = match &self.settings.rule {
                Some(rule) if property == Property::Rule => format!("{text}: {rule}"),
                _ => text.to_owned(),
            };
            let (threats, is_threat) = property.threats();
            let (status, needs) = if findings
                .iter()
                .any(|finding| property.is_broken_by(finding))
            {
                (Status::Violated, None)
            } else if !is_compared {
                continue;
            } else if self
                .hits
                .has_hit(|kind, action| is_threat(kind, action) && !self.is_harmless(kind, action))
            {
                (Status::Held, None)
            } else {
                (Status::NotExercised, Some(threats))
            };
            list.add(PropertyResult {
                name,
                text,
                status,
                needs,
            });
        }
        self.list_unchecked(scope, figures, list);
    }

    /// Why the properties allow no pass: none was exercised, or one that the user has stated was not.
    pub(super) fn lack_of_exercise(&self, list: &Coverage) -> Option<String> {
        const STATED: [Property; 4] = [
            Property::Rule,
            Property::Check,
            Property::Order,
            Property::UniqueIds,
        ];
        let faults = &self.settings.faults;
        // Faults that have broken the application before are a test of its fix, whatever their kinds.
        if faults.has_exposed_finding {
            return None;
        }
        let advice = if self.test.is_some() && self.settings.rule.is_some() {
            "arm one at a write or a commit while the application has work"
        } else if self.test.is_some() {
            "arm one at a write or a commit while it has work, and state a rule"
        } else if faults.tail.is_some() || faults.kinds.is_empty() {
            "give the plan a fault that the result names after \"it needs\""
        } else {
            "select more faults with --faults or --disrupt, or see --until-covered"
        };
        let mut results = list.properties.iter();
        let stated = results.clone().find(|result| {
            STATED.iter().any(|stated| stated.texts().0 == result.name)
                && result.status == Status::NotExercised
        });
        if let Some(PropertyResult { name, .. }) = stated {
            return Some(format!(
                "no fault exercised the property `{name}`; {advice}"
            ));
        }
        results
            .all(|result| result.status == Status::NotExercised)
            .then(|| format!("no fault exercised a property of the application; {advice}"))
    }

    /// Without a group, no other member takes over from a paused consumer, which just continues.
    fn is_harmless(&self, kind: Kind, action: Action) -> bool {
        kind == Kind::Instance(Disruption::Pause)
            && action == Action::Read
            && !self.hits.has_members()
    }

    /// Each property, and whether the run had records to compare for it.
    fn compared(&self, scope: &Scope, figures: &Figures) -> [(Property, bool); 12] {
        let history = &self.history;
        let has_sent = scope.has_wire && figures.sent > 0;
        let has_received = scope.has_wire && figures.delivered > 0;
        let has_groups = !history.clients.active_groups().is_empty();
        let mut attempts = history.sends.attempts.iter();
        let has_transactions = attempts.any(|attempt| attempt.is_transactional);
        [
            (Property::Rule, scope.has_rule),
            (Property::Check, scope.has_check),
            (Property::Order, scope.has_order),
            (Property::UniqueIds, scope.has_unique_ids),
            (Property::Durability, has_sent),
            (Property::Retries, has_sent),
            (Property::FailedSends, has_sent && scope.has_failed_sends),
            (Property::Offsets, has_received),
            (
                Property::Liveness,
                has_received && ((scope.has_recovery && has_groups) || self.has_resumed_in_test()),
            ),
            (Property::Isolation, has_received && figures.aborted > 0),
            (Property::Transactions, has_sent && has_transactions),
            (
                Property::Deliveries,
                has_received && !history.shares.partitions.is_empty(),
            ),
        ]
    }

    fn list_unchecked(&self, scope: &Scope, figures: &Figures, list: &mut Coverage) {
        if scope.resends_with_other_headers > 0 {
            list.skip(format!(
                "{} that the log has only with other headers; if a header is the id, see --match",
                counted(scope.resends_with_other_headers, "failed record")
            ));
        }
        let rule = self.settings.rule.as_ref();
        let has_check = self.settings.check.is_some();
        let is_unstated = rule.is_none() && !has_check;
        if let Some(rule) = rule {
            self.list_limits_of_rule(rule, scope, list);
        }
        if has_check && !list.has(Property::Check) {
            list.skip(Property::Check.texts().1);
        }
        if is_unstated && !self.history.reads.partitions.is_empty() {
            list.skip("whether the fetched records were processed; see --output, --processed and --check-command");
        }
        if is_unstated && figures.sent > 0 {
            list.skip("a loss before a record is sent, as from an outbox or a client's queue; see --expected and --expected-command");
        }
        if !list.has(Property::Order) {
            list.skip("the application's order of each key; see --ordered");
        }
        if is_unstated && figures.sent > 0 && !list.has(Property::UniqueIds) {
            list.skip("records that the application itself sends twice; see --unique");
        }
    }

    fn list_limits_of_rule(&self, rule: &Rule, scope: &Scope, list: &mut Coverage) {
        if !list.has(Property::Rule) {
            list.skip(format!("the rule: {rule}"));
        }
        if !rule.is_exactly_once {
            list.skip("repeated results; see --expect exactly-once");
        }
        if let Some(inputs) = rule.matched_inputs() {
            let logs = &self.history.logs;
            if inputs.is_join
                && let count @ 1.. =
                    logs.all_inputs(inputs).count() - logs.units(inputs).len() * inputs.topics.len()
            {
                list.skip(format!(
                    "{} without a partner in every input; see --expected-command",
                    counted(count as u64, "record")
                ));
            }
            list.skip("a loss among several results of one input record; see --expected-command");
            if self.has_repeated_ids(inputs) {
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

    fn has_repeated_ids(&self, inputs: &Inputs) -> bool {
        let mut ids = BTreeSet::new();
        let units = self.history.logs.units(inputs).into_iter();
        units
            .filter_map(|input| input.record.digest.id)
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
    fn add(&mut self, result: PropertyResult) {
        match result.needs {
            Some(needs) => self.skip(format!("{}; it needs {needs}", result.text)),
            None => {
                self.covered.push(result.text.clone());
                self.checked.push(result.text.clone());
            }
        }
        self.properties.push(result);
    }

    fn has(&self, property: Property) -> bool {
        let (name, _) = property.texts();
        self.properties.iter().any(|result| result.name == name)
    }

    fn skip(&mut self, property: impl Into<String>) {
        let property = property.into();
        self.not_covered.push(property.clone());
        self.not_checked.push(property);
    }
}
