//! Finds which of two groups on one topic writes the results.
//!
//! Both receive every id, so the order of events seldom distinguishes them. After a restart,
//! however, each resumes at its own offset, and the new process receives some ids through only one
//! of them. The topics to which it sends those ids are that group's outputs.

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::collect::set_of;

use super::drops::has_outlived;
use super::route::Stage;
use crate::history::{Attempt, History, Id, Process};
use crate::rule::Sink;

/// The fate of a single id may depend on its content.
const IDS_MIN: usize = 2;

type Receipt = (Option<Process>, Id);

/// The only group of the stage that writes to the sinks, if the run has shown that. No other stage
/// may lie between them.
pub fn sole_writer<'a>(history: &History, stage: &Stage<'a>, sinks: &[Sink]) -> Option<&'a str> {
    let [first, second] = stage.groups[..] else {
        return None;
    };
    let topics: Vec<&str> = sinks.iter().map(Sink::topic).collect::<Option<_>>()?;
    let mut results: BTreeMap<Receipt, &Attempt> = BTreeMap::new();
    let mut others = BTreeMap::new();
    let mut producers = BTreeSet::new();
    for attempt in &history.sends.attempts {
        let client = &history.clients[attempt.client];
        let log = history.logs.get(attempt.partition);
        let sends = match log.map(|log| log.topic.as_str()) {
            Some(topic) if topics.contains(&topic) => {
                producers.insert(client.name.as_str());
                &mut results
            }
            Some(topic) if topic != stage.topic => &mut others,
            _ => continue,
        };
        let ids = attempt
            .records
            .iter()
            .flat_map(|digest| history.ids(digest));
        sends.extend(ids.map(|id| ((client.process, id), attempt)));
    }
    // Each group may write a part of the results through a producer of its own.
    if producers.len() != 1 {
        return None;
    }
    let of_first = receipts(history, stage, first)?;
    let of_second = receipts(history, stage, second)?;
    let only_first = Vec::from_iter(of_first.difference(&of_second));
    let only_second = Vec::from_iter(of_second.difference(&of_first));
    let has_result = |receipt: &&Receipt| results.contains_key(*receipt);
    let writes = |own: &[&Receipt]| own.len() >= IDS_MIN && own.iter().all(has_result);
    let writes_elsewhere = |own: &[&Receipt]| {
        let sends = own.iter().filter_map(|receipt| others.get(*receipt));
        sends.filter(|send| has_outlived(history, send)).count() >= IDS_MIN
    };
    let is_sole = |own: &[&Receipt], other: &[&Receipt]| {
        !other.iter().any(has_result) && (writes(own) || writes_elsewhere(other))
    };
    match (
        is_sole(&only_first, &only_second),
        is_sole(&only_second, &only_first),
    ) {
        (true, false) => Some(first),
        (false, true) => Some(second),
        _ => None,
    }
}

/// The ids that each process has received through a consumer group. `None` if there are none.
fn receipts(history: &History, stage: &Stage<'_>, group: &str) -> Option<BTreeSet<Receipt>> {
    let mut receipts = Vec::new();
    for (partition, log) in history.logs.of_topic(stage.topic) {
        let reads = history.reads.partitions.get(&partition)?;
        let readers = &reads.groups.get(group)?.readers;
        for delivery in &reads.deliveries {
            if readers.contains(&delivery.client) {
                let process = history.clients[delivery.client].process;
                let offsets = delivery.offsets.start..delivery.offsets.end.min(log.end);
                let records = offsets.filter_map(|offset| log.get(offset));
                let ids = records.flat_map(|record| history.ids(&record.digest));
                receipts.extend(ids.map(|id| (process, id)));
            }
        }
    }
    (!receipts.is_empty()).then(|| set_of(receipts))
}
