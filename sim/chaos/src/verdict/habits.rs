//! Narrows the cause of a consumer's finding by what it did with the partition's other records:
//! where it starts, whether it rewinds, and whether it commits without waiting for its sends.

use std::collections::BTreeMap;

use super::cause::{Cause, Diagnosis};
use crate::history::{Delivery, History, Id, Log, Outcome, Partition, PartitionReads, Rewind};
use crate::report::{counted, seconds};
use crate::rule::Inputs;

/// Examines each partition once, and only if it has a finding.
pub struct Habits<'a> {
    history: &'a History,
    inputs: Option<&'a Inputs>,
    /// By the name of the log.
    partitions: BTreeMap<&'a str, (Partition, &'a PartitionReads)>,
    unawaited_sends: BTreeMap<Partition, Option<String>>,
}

impl<'a> Habits<'a> {
    pub fn new(history: &'a History, inputs: Option<&'a Inputs>) -> Habits<'a> {
        let partitions = history.logs.iter().filter_map(|(partition, log)| {
            Some((
                log.name.as_str(),
                (partition, history.reads.partitions.get(&partition)?),
            ))
        });
        Habits {
            history,
            inputs,
            partitions: partitions.collect(),
            unawaited_sends: BTreeMap::new(),
        }
    }

    /// A better explanation than `cause` for the record at `offset`, if there is one.
    pub fn narrow(&mut self, cause: Cause, log: &Log, offset: i64) -> Option<Diagnosis> {
        let &(partition, reads) = self.partitions.get(log.name.as_str())?;
        if matches!(
            cause,
            Cause::CommitBeforeProcessing | Cause::NeverDelivered | Cause::NotProcessed
        ) && self.history.has_listed_latest
            && let Some(evidence) = start_behind(reads, offset)
        {
            return Some(Cause::StartAtLatest.because(evidence));
        }
        if cause == Cause::NotProcessed
            && !self.history.has_listed_latest
            && let Some(evidence) = resume_behind(self.history, reads, offset)
        {
            return Some(Cause::SavedPositionAhead.because(evidence));
        }
        let rewinds = &reads.rewinds;
        // One rewind only delays a record. It takes repeated ones to keep the consumer from it.
        let endless = || {
            let [.., previous, last] = &rewinds[..] else {
                return None;
            };
            (previous.at >= log.get(offset)?.at).then_some(last)
        };
        let (cause, rewind) = match cause {
            Cause::NotProcessed => (Cause::EndlessRewind, endless()?),
            Cause::StalledGroup => (Cause::StalledByRewind, endless()?),
            Cause::ExternalEffect
            | Cause::ReprocessedWithoutTransaction
            | Cause::RepeatedTransaction => {
                let rewind = rewinds
                    .iter()
                    .find(|rewind| (rewind.to..rewind.from).contains(&offset));
                (Cause::RepeatedAfterRewind, rewind?)
            }
            Cause::CommitBeforeProcessing | Cause::OutputNotStored => {
                let evidence = self.unawaited_sends.entry(partition).or_insert_with(|| {
                    unawaited_send(self.history, self.inputs, partition, log, reads)
                });
                return Some(Cause::UnawaitedSend.because(evidence.clone()?));
            }
            _ => return None,
        };
        Some(cause.because(describe_rewind(rewind, reads)))
    }
}

pub fn describe_rewind(rewind: &Rewind, reads: &PartitionReads) -> String {
    format!(
        "At {}, its fetches went from offset {} back to {}, although it had committed {}. No new assignment or offset error came before. The partition had {}.",
        seconds(rewind.at),
        rewind.from,
        rewind.to,
        rewind.committed,
        counted(reads.rewinds.len() as u64, "such rewind")
    )
}

/// Describes how the partition's only group has passed `offset` for good, without a commit.
fn start_behind(reads: &PartitionReads, offset: i64) -> Option<String> {
    let &(at, start) = reads
        .fresh_starts
        .iter()
        .find(|(_, start)| *start > offset)?;
    let readers = &reads.groups.values().next()?.readers;
    (reads.groups.len() == 1
        && reads
            .deliveries_of(offset)
            .all(|delivery| delivery.at <= at || !readers.contains(&delivery.client)))
    .then(|| {
        format!(
            "At {}, the group had no offset, and started at {start}.",
            seconds(at)
        )
    })
}

/// Describes how an application that commits no offsets has resumed behind `offset` in a new process.
fn resume_behind(history: &History, reads: &PartitionReads, offset: i64) -> Option<String> {
    let last = reads.deliveries_of(offset).next_back()?;
    let process = |delivery: &Delivery| history.clients[delivery.client].process;
    let mut later = reads.deliveries.iter().filter(|next| next.at > last.at);
    let next = later.find(|next| process(next) != process(last))?;
    let has_commits = reads.groups.values().any(|group| group.committed.is_some());
    (!has_commits && history.clients[last.client].is_terminated && next.offsets.start > offset).then(|| {
        format!(
            "No group has committed an offset. The process that had received offset {offset} ended, and the next one began at {}.",
            next.offsets.start
        )
    })
}

/// Describes an output that was acknowledged only after two commits beyond its input.
///
/// One such commit proves nothing: an automatic one can fall into any wait. The second has a higher
/// offset, so the consumer has taken further records meanwhile.
fn unawaited_send(
    history: &History,
    inputs: Option<&Inputs>,
    input: Partition,
    log: &Log,
    reads: &PartitionReads,
) -> Option<String> {
    // If an id repeats, its last offset is the one that proves the least.
    let mut offsets: BTreeMap<Id, i64> = log
        .visible()
        .filter_map(|record| Some((record.digest.id?, record.offset)))
        .collect();
    // The output for an id that another partition has too may belong to that one.
    // In a join, it also waits for the record of another input.
    let is_input = |other: &Log| {
        inputs.is_some_and(|inputs| inputs.has(&log.topic) && inputs.has(&other.topic))
    };
    let others = history.logs.iter().filter(|(partition, other)| {
        *partition != input && (other.topic == log.topic || is_input(other))
    });
    for id in others
        .flat_map(|(_, log)| log.visible())
        .filter_map(|record| record.digest.id)
    {
        offsets.remove(&id);
    }
    let mut outputs = history.sends.attempts.iter().filter(|attempt| {
        attempt.partition.topic != input.topic
            && matches!(attempt.outcome, Outcome::Acknowledged(_))
    });
    outputs.find_map(|attempt| {
        let offset = attempt.records.iter().filter_map(|digest| offsets.get(&digest.id?)).min()?;
        let consumer = reads.deliveries_of(*offset).rfind(|delivery| delivery.at <= attempt.sent_at)?;
        let commits = reads.commits_of(consumer.client);
        let [first, second, ..] = &commits[commits.partition_point(|commit| commit.offset <= *offset)..] else {
            return None;
        };
        let is_same_process = history.clients[consumer.client].process == history.clients[attempt.client].process;
        (is_same_process && consumer.at <= first.at && second.at < attempt.ended_at).then(|| {
            format!(
                "It had committed offset {}, and then {}, before the output for offset {offset} was acknowledged at {}.",
                first.offset,
                second.offset,
                seconds(attempt.ended_at)
            )
        })
    })
}
