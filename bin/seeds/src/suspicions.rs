//! The suspicions of many seeds, grouped by rule. They decide no verdict.

use std::collections::BTreeMap;

use serde::{Serialize, Serializer};
use trialog_terminal::output::counted;

use super::cause::Cause;
use super::{ViolationRecord, again};

/// In JSON, a list with one object for each rule.
#[derive(Default)]
pub struct Suspicions(BTreeMap<Cause, Group>);

#[derive(Serialize)]
struct Group {
    /// The number of seeds whose first suspicion was of this rule.
    count: usize,
    /// The suspicion at the earliest simulated time, which is the quickest to replay.
    earliest: ViolationRecord,
}

impl Suspicions {
    /// Adds the first suspicion of a seed.
    pub fn add(&mut self, suspicion: &ViolationRecord) {
        let rule = Cause::new(&suspicion.invariant, &suspicion.message);
        let group = self.0.entry(rule).or_insert_with(|| Group {
            count: 0,
            earliest: suspicion.clone(),
        });
        group.count += 1;
        if suspicion.at_ms < group.earliest.at_ms {
            group.earliest = suspicion.clone();
        }
    }

    /// A paragraph for each rule.
    pub fn paragraphs(&self) -> impl Iterator<Item = String> {
        self.0.values().map(|Group { count, earliest }| {
            format!(
                "suspicion of {} in {}, earliest at {} ms: {}\n{}",
                earliest.invariant,
                counted(*count, "seed"),
                earliest.at_ms,
                earliest.message,
                again(&earliest.replay)
            )
        })
    }

    /// The end of a line with a verdict; empty without suspicions.
    pub fn remark(&self) -> String {
        match self.0.values().map(|group| group.count).sum() {
            0 => String::new(),
            seeds => format!("; {} with a suspicion", counted(seeds, "seed")),
        }
    }
}

impl Serialize for Suspicions {
    fn serialize<S: Serializer>(&self, output: S) -> Result<S::Ok, S::Error> {
        output.collect_seq(self.0.values())
    }
}
