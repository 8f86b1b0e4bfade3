//! Finds the transactions that the application left open.

use trialog_sim_base::clock::SECOND;
use trialog_wire::ids::ProducerId;

use super::finding::{Findings, Occasion};
use super::{Cause, Ending, Evidence};
use crate::history::{Attempt, History, Partition, Sends, Status};

/// A transaction is left open if its producer neither writes nor tries to end it for this long. That is above the default
/// `request.timeout.ms`, and below the default `transaction.timeout.ms`.
const IDLE_MAX: u64 = 40 * SECOND;

pub fn backlog(evidence: &Evidence<'_>) -> usize {
    let transactions = evidence
        .history
        .logs
        .existing()
        .flat_map(|(_, log)| &log.transactions);
    transactions
        .filter(|transaction| {
            transaction.end.is_none()
                && transaction.written_at <= evidence.cutoff
                && evidence.now <= transaction.written_at + IDLE_MAX
        })
        .count()
}

pub fn check<'a>(evidence: &Evidence<'a>, ending: Ending, findings: &mut Findings<'a>) {
    let history = evidence.history;
    for (partition, log) in history.logs.iter() {
        for (index, transaction) in log.transactions.iter().enumerate() {
            // A deleted log gets no marker, so only the request shows the end.
            if log.is_deleted()
                && transaction.end.is_none()
                && has_requested_end(&history.sends, transaction.producer, partition)
            {
                continue;
            }
            let ended_at = transaction.end.map_or(evidence.now, |(at, _)| at);
            let is_deserted = transaction.end.is_none() && ending == Ending::Exited;
            if transaction.end.is_some_and(|(_, commits)| commits)
                || (!is_deserted && ended_at <= transaction.written_at + IDLE_MAX)
            {
                continue;
            }
            let Some(last) = history.sends.attempts.iter().rfind(|attempt| {
                attempt.producer == transaction.producer && attempt.sent_at <= ended_at
            }) else {
                continue;
            };
            let requests = history.sends.transaction_ends.get(&transaction.producer);
            let last_end = requests.and_then(|times| times.iter().rfind(|at| **at <= ended_at));
            if !is_deserted
                && ended_at <= last.ended_at.max(last_end.copied().unwrap_or(0)) + IDLE_MAX
            {
                continue;
            }
            let cause = if !history.clients[last.client].is_terminated {
                Cause::UnfinishedTransaction
            } else if keeps_transactional_id(history, last) {
                Cause::LateInitialization
            } else {
                Cause::ChangingTransactionalId
            };
            let status = if transaction.end.is_some() {
                Status::Aborted
            } else {
                Status::Open
            };
            for record in log
                .records(transaction.offsets.clone(), status)
                .filter(|record| record.transaction() == Some(index))
            {
                findings.add(
                    cause,
                    Some(last.client),
                    log,
                    Some(record.offset),
                    Occasion::Interrupted(last.sent_at),
                );
            }
        }
    }
}

/// Whether another process has had the producer id of this batch, and so its transactional id.
fn keeps_transactional_id(history: &History, batch: &Attempt) -> bool {
    let process = |attempt: &Attempt| history.clients[attempt.client].process;
    history
        .sends
        .attempts
        .iter()
        .any(|other| other.producer == batch.producer && process(other) != process(batch))
}

/// Whether the producer has tried to end a transaction after its last write to the partition.
fn has_requested_end(sends: &Sends, producer: ProducerId, partition: Partition) -> bool {
    let write = sends
        .attempts
        .iter()
        .rfind(|attempt| attempt.producer == producer && attempt.partition == partition);
    let end = sends
        .transaction_ends
        .get(&producer)
        .and_then(|times| times.last());
    write
        .zip(end)
        .is_some_and(|(write, end)| write.sent_at <= *end)
}
