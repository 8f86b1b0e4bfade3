//! Distinguishes an application that drops records from one that commits too early.
//!
//! Both leave a record without a result. The first sends the outputs of the records around it, and
//! no commit ever precedes an output. Advice to commit later would then be wrong.

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::collect::set_of;
use trialog_sim_base::clock::SECOND;

use super::route::Stage;
use crate::history::{Attempt, History, Id, Log, Partition, Stored};

/// A send may wait this long in a client's queue during a failover.
const QUEUE_TIME: u64 = 10 * SECOND;

/// Describes a record among `missing` that a process has passed over, unless a commit came early.
pub fn dropped_record(
    history: &History,
    stage: &Stage<'_>,
    missing: &BTreeSet<(Partition, i64)>,
    sent: &BTreeMap<Id, &Attempt>,
) -> Option<String> {
    let mut evidence = None;
    for partition in set_of(missing.iter().map(|(partition, _)| *partition)) {
        let log = history.logs.get(partition)?;
        if commits_early(history, stage, partition, log, sent) {
            return None;
        }
        let mut before: Option<&Attempt> = None;
        let mut gap = None;
        for record in log.visible() {
            let Some(after) = output(record, sent) else {
                gap = gap.or(missing.get(&(partition, record.offset)));
                continue;
            };
            if let Some((_, offset)) = gap.take()
                && before.is_some_and(|before| before.client == after.client)
            {
                evidence.get_or_insert_with(|| format!("One process sent outputs for the records before and after offset {offset} of {}, and no commit came before an output.", log.name));
            }
            // A killed process may have had the output in its queue for another broker.
            before = Some(after).filter(|attempt| has_outlived(history, attempt));
        }
    }
    evidence
}

fn output<'a>(record: &Stored, sent: &BTreeMap<Id, &'a Attempt>) -> Option<&'a Attempt> {
    sent.get(&record.digest.id?).copied()
}

/// Whether the sender had the time to empty its queue afterwards.
pub fn has_outlived(history: &History, attempt: &Attempt) -> bool {
    let client = &history.clients[attempt.client];
    !client.is_terminated
        || client
            .activity
            .range((attempt.sent_at + QUEUE_TIME) / SECOND..)
            .next()
            .is_some()
}

/// Whether a process has committed a record before the output for it was acknowledged.
fn commits_early(
    history: &History,
    stage: &Stage<'_>,
    partition: Partition,
    log: &Log,
    sent: &BTreeMap<Id, &Attempt>,
) -> bool {
    stage
        .workers
        .readers(partition, &stage.groups)
        .into_iter()
        .flatten()
        .any(|reader| {
            let commits = history.reads.partitions[&partition].commits_of(reader);
            log.visible().any(|record| {
                let commit =
                    commits.get(commits.partition_point(|commit| commit.offset <= record.offset));
                commit
                    .zip(output(record, sent))
                    .is_some_and(|(commit, output)| {
                        history.clients[reader].process == history.clients[output.client].process
                            && commit.at < output.ended_at
                    })
            })
        })
}
