//! The results in a rule's sinks, and the sends that should have put them there.

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::collect::set_of;

use crate::history::{Attempt, History, Id, Outcome};
use crate::rule::Sink;

#[derive(Default)]
pub struct Results {
    /// Includes those without an id.
    pub total: usize,
    counts: BTreeMap<Id, usize>,
    /// These may be results, so they are neither missing nor repeated.
    pub undecided: BTreeSet<Id>,
}

impl Results {
    pub fn of(history: &History, sinks: &[Sink]) -> Results {
        let mut results = Results::default();
        for sink in sinks {
            let Some(topic) = sink.topic() else {
                history.processed.iter().for_each(|id| results.add([*id]));
                continue;
            };
            for (_, log) in history.logs.of_topic(topic) {
                log.visible()
                    .for_each(|record| results.add(history.ids(&record.digest)));
                results.undecided.extend(
                    log.undecided()
                        .flat_map(|record| history.ids(&record.digest)),
                );
            }
        }
        results
    }

    pub fn count(&self, id: Id) -> usize {
        self.counts.get(&id).copied().unwrap_or(0)
    }

    fn add(&mut self, ids: impl IntoIterator<Item = Id>) {
        self.total += 1;
        for id in ids {
            *self.counts.entry(id).or_default() += 1;
        }
    }
}

/// The last batch in which the application has sent each id to one of the sinks.
pub fn last_sends<'a>(history: &'a History, sinks: &[Sink]) -> BTreeMap<Id, &'a Attempt> {
    let logs = sinks
        .iter()
        .filter_map(Sink::topic)
        .flat_map(|topic| history.logs.of_topic(topic));
    let partitions = set_of(logs.map(|(partition, _)| partition));
    let attempts = history
        .sends
        .attempts
        .iter()
        .filter(|attempt| partitions.contains(&attempt.partition));
    attempts
        .flat_map(|attempt| {
            attempt
                .records
                .iter()
                .flat_map(|digest| history.ids(digest))
                .map(move |id| (id, attempt))
        })
        .collect()
}

/// Whether the library has reported the batch as written, so that the application could move on.
pub fn has_succeeded(attempt: &Attempt) -> bool {
    !attempt.is_transactional
        && (attempt.acks == 0 || matches!(attempt.outcome, Outcome::Acknowledged(_)))
}

/// Ids are not missing if each of them is a further match of the pattern in some result.
pub fn require_single_ids(
    history: &History,
    sinks: &[Sink],
    missing: impl Iterator<Item = Id>,
) -> Result<(), String> {
    let topics = sinks.iter().filter_map(Sink::topic);
    let results = topics.flat_map(|topic| history.logs.visible(topic));
    let further =
        set_of(results.flat_map(|result| history.logs.further_ids.of(&result.record.digest)));
    let is_matched = missing.map(|id| further.contains(&id)).min();
    if is_matched == Some(true) && !history.has_several_ids {
        return Err("--id-pattern matches each missing id in a record that has another id first; see --several-ids if results combine inputs, and otherwise narrow the pattern".to_owned());
    }
    Ok(())
}

/// A list without any id more likely has a wrong path or query than an application without results.
pub fn require_ids(sinks: &[Sink], total: usize) -> Result<(), String> {
    match (sinks, total) {
        ([Sink::Command], 0) => {
            Err("the list of processed ids is empty; see --processed-command".to_owned())
        }
        ([Sink::File], 0) => {
            Err("the file of processed ids is missing or empty; see --processed".to_owned())
        }
        _ => Ok(()),
    }
}
