//! States what a finished run has tested, and whether its faults suffice for a verdict.

use super::Run;
use crate::faults::Coverage;
use crate::feed::Feeder;
use crate::report::{counted, seconds};
use crate::rule::Sink;

impl Run {
    /// Why the faults have tested too little, if they have.
    pub(super) fn lack_of_faults(&self) -> Option<String> {
        let missing = self.hits.missing().count() as u64;
        let mut reason = match self.settings.faults.cover_within {
            Some(limit) if missing > 0 => format!(
                "--until-covered still lacked {} when the run ended (its limit is {}); keep the application at work for longer, or see --without",
                counted(missing, "fault"),
                seconds(limit)
            ),
            _ if self.hits.spared_writes(self.faults()) => "no fault met a write or a commit; keep the application at work for longer, and see --until-covered".to_owned(),
            _ => return None,
        };
        if self.feeder.as_ref().and_then(Feeder::has_more) == Some(false) {
            reason.push_str(". The feed ran out of records");
        }
        Some(reason)
    }

    pub(super) fn coverage(&self) -> Coverage {
        let mut coverage = self.hits.coverage();
        let Coverage {
            covered,
            not_covered,
            ..
        } = &mut coverage;
        let outputs = &self.settings.outputs;
        let has_records = |topic: &str| {
            self.history
                .logs
                .of_topic(topic)
                .any(|(_, log)| log.visible().next().is_some())
        };
        let has_results = !self.history.processed.is_empty()
            || outputs.topics.iter().any(|topic| has_records(topic));
        match &self.settings.rule {
            Some(rule) => {
                let list = if has_results && has_records(&rule.input) {
                    &mut *covered
                } else {
                    &mut *not_covered
                };
                list.push(format!("the rule: {rule}"));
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
        if outputs.is_ordered && has_results {
            covered.push("the order of each key".to_owned());
        } else {
            not_covered.push("the application's order of each key; see --ordered".to_owned());
        }
        if outputs.is_unique && has_results {
            covered.push("unique ids".to_owned());
        }
        if self.feeder.as_ref().and_then(Feeder::has_more) == Some(true) {
            not_covered.push("the end of the feed, which outlasted the faults".to_owned());
        }
        coverage
    }
}
