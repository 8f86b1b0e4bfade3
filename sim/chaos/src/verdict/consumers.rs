//! Compares the deliveries to consumers with the logs: skipped, aborted and discarded records, and groups that stall.

use super::finding::{Findings, Occasion};
use super::habits::describe_rewind;
use super::{Cause, Ending, Evidence, Workers};
use crate::history::{
    ClientNo, Log, PartitionReads, ResetCause, ShareState, Shares, Status, Stored,
};

/// A due record that a group with members has yet to consume.
struct Unconsumed<'a> {
    client: Option<ClientNo>,
    log: &'a Log,
    record: &'a Stored,
}

pub fn backlog(evidence: &Evidence<'_>) -> usize {
    unconsumed(evidence).len()
}

pub fn check<'a>(evidence: &Evidence<'a>, ending: Ending, findings: &mut Findings<'a>) {
    let history = evidence.history;
    let workers = Workers::of(evidence);
    for (partition, log) in history.logs.iter() {
        if let Some(reads) = history.reads.partitions.get(&partition) {
            check_reads(
                log,
                reads,
                |client| workers.is_observer(partition, client),
                findings,
            );
        }
        for (group, records) in history
            .shares
            .partitions
            .get(&partition)
            .into_iter()
            .flatten()
        {
            let discards = !Shares::has_dead_letter_topic(evidence.view, group);
            for (&offset, record) in records {
                let is = |status| log.records(offset..offset + 1, status).next().is_some();
                if is(Status::Aborted) {
                    findings.add(
                        Cause::ReadUncommitted,
                        Some(record.client),
                        log,
                        Some(offset),
                        Occasion::Habit(record.at),
                    );
                } else if is(Status::Visible) && record.state == ShareState::Exhausted && discards {
                    findings.add(
                        Cause::DeliveryLimit,
                        Some(record.client),
                        log,
                        Some(offset),
                        Occasion::Interrupted(record.at),
                    );
                }
            }
        }
    }
    if ending == Ending::Stalled {
        let unconsumed = unconsumed(evidence);
        let since = unconsumed
            .iter()
            .map(|entry| entry.record.at)
            .min()
            .unwrap_or(0);
        for Unconsumed {
            client,
            log,
            record,
        } in unconsumed
        {
            findings.add(
                Cause::StalledGroup,
                client,
                log,
                Some(record.offset),
                Occasion::After(since),
            );
        }
    }
}

fn check_reads<'a>(
    log: &'a Log,
    reads: &PartitionReads,
    is_observer: impl Fn(ClientNo) -> bool,
    findings: &mut Findings<'a>,
) {
    let mut reported = 0..0;
    for rewind in &reads.rewinds {
        // A consumer may return to the same offset thousands of times.
        if !reported.contains(&rewind.to) {
            reported = rewind.to..rewind.to;
        }
        let diagnosis = Cause::Rewind.because(describe_rewind(rewind, reads));
        for record in log.records(reported.end..rewind.committed, Status::Visible) {
            findings.add(
                diagnosis.clone(),
                Some(rewind.client),
                log,
                Some(record.offset),
                Occasion::Habit(rewind.at),
            );
        }
        reported.end = reported.end.max(rewind.committed);
    }
    for jump in &reads.commits_ahead {
        for record in log.records(jump.offsets.clone(), Status::Visible) {
            findings.add(
                Cause::CommitAhead,
                Some(jump.client),
                log,
                Some(record.offset),
                Occasion::Habit(jump.at),
            );
        }
    }
    for (jump, cause) in &reads.resets {
        let cause = match cause {
            ResetCause::NoOffset if is_observer(jump.client) => continue,
            ResetCause::NoOffset => Cause::ResetToLatest,
            ResetCause::OutOfRange => Cause::OffsetOutOfRange,
        };
        let peers = reads.peers(jump.client);
        for record in log.records(jump.offsets.clone(), Status::Visible) {
            if !reads
                .deliveries_of(record.offset)
                .any(|delivery| peers.contains(&delivery.client))
            {
                findings.add(
                    cause,
                    Some(jump.client),
                    log,
                    Some(record.offset),
                    Occasion::After(jump.at),
                );
            }
        }
    }
    for delivery in reads
        .deliveries
        .iter()
        .filter(|delivery| delivery.reads_aborted)
    {
        for record in log.records(delivery.offsets.clone(), Status::Aborted) {
            findings.add(
                Cause::ReadUncommitted,
                Some(delivery.client),
                log,
                Some(record.offset),
                Occasion::Interrupted(record.at),
            );
        }
    }
}

fn unconsumed<'a>(evidence: &Evidence<'a>) -> Vec<Unconsumed<'a>> {
    let (history, mut unconsumed) = (evidence.history, Vec::new());
    let workers = Workers::of(evidence);
    for (partition, log) in history.logs.existing() {
        let due = |from| {
            log.records(from..log.end, Status::Visible)
                .filter(|record| record.at <= evidence.cutoff)
        };
        for name in history.clients.active_groups() {
            if let Some(reads) = history.reads.partitions.get(&partition)
                && let Some((_, group)) =
                    workers.groups(partition).find(|(other, _)| *other == name)
                && let Some(reached) = reads.reached(&group.readers)
            {
                let client = reads
                    .deliveries
                    .iter()
                    .map(|delivery| delivery.client)
                    .rfind(|client| group.readers.contains(client))
                    .or(group.readers.last().copied());
                unconsumed.extend(due(reached).map(|record| Unconsumed {
                    client,
                    log,
                    record,
                }));
            }
            if let Some(records) = history
                .shares
                .partitions
                .get(&partition)
                .and_then(|groups| groups.get(name))
                && let Some(first) = records.keys().next()
            {
                let client = records.values().next_back().map(|record| record.client);
                let is_unfinished = |record: &&Stored| {
                    records
                        .get(&record.offset)
                        .is_none_or(|record| record.state == ShareState::Unfinished)
                };
                unconsumed.extend(due(*first).filter(is_unfinished).map(|record| Unconsumed {
                    client,
                    log,
                    record,
                }));
            }
        }
    }
    unconsumed
}
