//! A model of transactions, built only from what clients request and receive.
//!
//! Each record names its transaction. A `read_committed` fetch reveals the outcome of every transaction that has a record in its range,
//! and so do an EndTxn response and a fetched offset. All must agree, and a commit needs its producer's request. The committed
//! transactions of a copier must hold each committed input record exactly once.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;

use trialog_sim_base::net::ClientId;
use trialog_sim_base::{Invariant, Subject};
use trialog_sim_model::Model;
use trialog_sim_model::observation::Check;

/// A partition of a pipeline's input or output topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Stream {
    /// The id of the pipeline.
    pub pipeline: u32,
    /// False for the input topic.
    pub is_output: bool,
    /// The partition index.
    pub index: i32,
}

/// A transaction of the run, in order of their beginning.
pub type TxnNo = u32;

/// A record of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TxnRecord {
    /// Its transaction.
    pub transaction: TxnNo,
    /// Its position in that transaction.
    pub nth: u32,
}

/// The input of a copier's transaction.
#[derive(Clone, Debug)]
pub struct Consumed {
    /// The input partition.
    pub input: Stream,
    /// The offsets of the records that it copies.
    pub records: Vec<i64>,
    /// The offset that it commits.
    pub next: i64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Outcome {
    Open,
    CommitRequested,
    /// With the evidence.
    Committed(String),
    Aborted(String),
}

#[derive(Clone, Debug)]
struct Transaction {
    client: ClientId,
    outcome: Outcome,
    consumed: Option<Consumed>,
}

/// The checker of all transactions. It needs only the reports of clients.
#[derive(Clone, Debug, Default)]
pub(crate) struct Transactions {
    all: Vec<Transaction>,
    /// Every acknowledged record, by its offset.
    records: BTreeMap<(Stream, i64), TxnRecord>,
    /// The committed transaction that copied each input record.
    copies: BTreeMap<(Stream, i64), TxnNo>,
    /// The highest input offset that a transaction is known to have committed.
    positions: BTreeMap<Stream, i64>,
    /// The offset and timestamp of each producer's last marker that a client has read.
    markers: BTreeMap<(Stream, i64), (i64, i64)>,
    /// The pipeline and client id of the writers that have not stopped, and whether each is a source.
    writers: BTreeSet<(u32, bool, ClientId)>,
}

impl Stream {
    /// The name of its topic.
    #[must_use]
    pub fn topic(self) -> String {
        let side = if self.is_output { "output" } else { "input" };
        format!("pipeline-{}-{side}", self.pipeline)
    }
}

impl fmt::Display for Stream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic(), self.index)
    }
}

impl Transactions {
    fn outcome(&self, record: &TxnRecord) -> &Outcome {
        &self.all[record.transaction as usize].outcome
    }

    fn records_of(&self, stream: Stream) -> impl DoubleEndedIterator<Item = (i64, &TxnRecord)> {
        let records = self.records.range((stream, 0)..=(stream, i64::MAX));
        records.map(|((_, offset), record)| (*offset, record))
    }
}

impl Check for Transactions {}

impl Transactions {
    /// A source or a copier starts, or stops for good.
    pub fn set_writer(&mut self, pipeline: u32, is_source: bool, client: ClientId, runs: bool) {
        let writers = &mut self.writers;
        match runs {
            true => writers.insert((pipeline, is_source, client)),
            false => writers.remove(&(pipeline, is_source, client)),
        };
    }

    /// A client begins a transaction.
    pub fn begin_transaction(&mut self, client: ClientId, consumed: Option<Consumed>) -> TxnNo {
        let all = &mut self.all;
        all.push(Transaction {
            client,
            outcome: Outcome::Open,
            consumed,
        });
        TxnNo::try_from(all.len() - 1).expect("few transactions")
    }

    /// A Produce response has acknowledged `record` at `offset`.
    pub fn transactional_ack(
        &mut self,
        stream: Stream,
        offset: i64,
        record: TxnRecord,
        model: &mut Model,
    ) {
        let before = self.records.insert((stream, offset), record);
        if let Some(other) = before.filter(|other| *other != record) {
            let (first, second) = (other.transaction, record.transaction);
            let message = format!(
                "{stream} acknowledged two records at offset {offset}, of transactions {first} and {second}"
            );
            model.violate_of(
                Subject::record(stream, offset),
                Invariant::Atomicity,
                message,
            );
        }
    }

    /// The producer is about to send EndTxn for a commit. All its writes are acknowledged.
    pub fn request_commit(&mut self, number: TxnNo) {
        let transaction = &mut self.all[number as usize];
        if transaction.outcome == Outcome::Open {
            transaction.outcome = Outcome::CommitRequested;
        }
    }

    /// Evidence shows that a transaction has committed.
    pub fn transaction_committed(
        &mut self,
        number: TxnNo,
        evidence: impl FnOnce() -> String,
        model: &mut Model,
    ) {
        let Some(transaction) = self.all.get_mut(number as usize) else {
            let message = format!("{}, but no client began transaction {number}", evidence());
            return model.violate_of(Subject::World, Invariant::Atomicity, message);
        };
        let client = transaction.client;
        let conflict = match &transaction.outcome {
            Outcome::Committed(_) => return,
            Outcome::CommitRequested => {
                transaction.outcome = Outcome::Committed(evidence());
                model.acknowledged();
                return self.count_copies(number, model);
            }
            Outcome::Open => "its producer has not requested a commit",
            Outcome::Aborted(why) => why,
        };
        let message = format!(
            "transaction {number} of client {client} counts as committed: {}; but {conflict}",
            evidence()
        );
        model.violate_of(Subject::Client(client), Invariant::Atomicity, message);
    }

    /// Evidence shows that a transaction has not committed, and never will.
    pub fn transaction_aborted(
        &mut self,
        number: TxnNo,
        evidence: impl FnOnce() -> String,
        model: &mut Model,
    ) {
        let transaction = &mut self.all[number as usize];
        match &transaction.outcome {
            Outcome::Aborted(_) => {}
            Outcome::Open | Outcome::CommitRequested => {
                transaction.outcome = Outcome::Aborted(evidence())
            }
            Outcome::Committed(why) => {
                let message = format!(
                    "transaction {number} of client {} counts as aborted: {}; but {why}",
                    transaction.client,
                    evidence()
                );
                model.violate_of(
                    Subject::Client(transaction.client),
                    Invariant::Atomicity,
                    message,
                );
            }
        }
    }

    fn count_copies(&mut self, number: TxnNo, model: &mut Model) {
        let Some(consumed) = self.all[number as usize].consumed.clone() else {
            return;
        };
        let input = consumed.input;
        let position = self.positions.entry(input).or_default();
        let from = std::mem::replace(position, consumed.next.max(*position));
        for offset in consumed.records {
            if let Some(other) = self.copies.insert((input, offset), number) {
                let message = format!(
                    "the committed transactions {other} and {number} both copied {input} offset {offset}"
                );
                return model.violate_of(Subject::log(input), Invariant::ExactlyOnce, message);
            }
        }
        let skipped = self.records_of(input).find(|(offset, record)| {
            (from..consumed.next).contains(offset)
                && matches!(self.outcome(record), Outcome::Committed(_))
                && !self.copies.contains_key(&(input, *offset))
        });
        if let Some((offset, _)) = skipped {
            let message = format!(
                "transaction {number} committed offset {} of {input}, but no committed transaction copied offset {offset}",
                consumed.next
            );
            model.violate_of(Subject::log(input), Invariant::ExactlyOnce, message);
        }
    }

    /// A `read_committed` fetch has covered `range`, and returned `records` to the consumer.
    pub fn read_committed(
        &mut self,
        stream: Stream,
        range: Range<i64>,
        records: &BTreeMap<i64, TxnRecord>,
        model: &mut Model,
    ) {
        for (&offset, record) in records {
            self.transaction_committed(
                record.transaction,
                || {
                    format!(
                        "a read_committed fetch of {stream} returned its record at offset {offset}"
                    )
                },
                model,
            );
            if self.records.get(&(stream, offset)) != Some(record) {
                let message = format!(
                    "record {} of transaction {} is in {stream} at offset {offset}, but was acknowledged elsewhere",
                    record.nth, record.transaction
                );
                model.violate_of(
                    Subject::record(stream, offset),
                    Invariant::ExactlyOnce,
                    message,
                );
            }
        }
        let covered = (stream, range.start)..(stream, range.end);
        let skipped = self.records.range(covered);
        let skipped = skipped.filter(|((_, offset), _)| !records.contains_key(offset));
        let skipped = skipped.map(|((_, offset), record)| (*offset, record.transaction));
        for (offset, number) in Vec::from_iter(skipped) {
            self.transaction_aborted(
                number,
                || {
                    format!(
                        "a read_committed fetch of {stream} skipped its record at offset {offset}"
                    )
                },
                model,
            );
        }
    }

    /// A fetch has returned a marker.
    pub fn marker_read(&mut self, stream: Stream, producer_id: i64, offset: i64, timestamp: i64) {
        let markers = &mut self.markers;
        let last = markers.entry((stream, producer_id)).or_default();
        *last = (offset, timestamp).max(*last);
    }

    /// The partition, producer id and offset of each marker that is younger than `age_ms` by every broker's clock.
    pub fn recent_markers(
        &self,
        age_ms: i64,
        model: &Model,
    ) -> impl Iterator<Item = (Stream, i64, i64)> + use<'_> {
        let wall_ms = model.clocks.wall_ms_max();
        let markers = self.markers.iter();
        let recent = markers.filter(move |(_, (_, at_ms))| wall_ms - at_ms < age_ms);
        recent.map(|((stream, producer_id), (offset, _))| (*stream, *producer_id, *offset))
    }

    /// The offset of `input` that a stable OffsetFetch must at least return from now on.
    pub fn committed_position(&self, input: Stream) -> i64 {
        let position = self.positions.get(&input);
        position.copied().unwrap_or(0)
    }

    /// A stable OffsetFetch has returned `offset`, whose metadata names its transaction. `min` is from [`Self::committed_position`].
    pub fn position_fetched(
        &mut self,
        input: Stream,
        offset: i64,
        of: Option<TxnNo>,
        min: i64,
        model: &mut Model,
    ) {
        if let Some(number) = of {
            self.transaction_committed(
                number,
                || format!("OffsetFetch returned its offset {offset} of {input}"),
                model,
            );
        }
        if offset < min {
            let message = format!(
                "a transaction committed offset {min} of {input}, but a later stable OffsetFetch returned {offset}"
            );
            model.violate_of(Subject::log(input), Invariant::Atomicity, message);
        }
    }

    /// Have the sources stopped, and are all their committed records copied?
    pub fn is_input_copied(&self, inputs: impl IntoIterator<Item = Stream>) -> bool {
        inputs.into_iter().all(|input| {
            let mut writers = self.writers.iter();
            let position = self.committed_position(input);
            let left = self.records_of(input).rev();
            let mut left = left.take_while(|(offset, _)| *offset >= position);
            !writers.any(|(pipeline, is_source, _)| *pipeline == input.pipeline && *is_source)
                && left.all(|(_, record)| matches!(self.outcome(record), Outcome::Aborted(_)))
        })
    }

    /// Have all writers stopped, and is `position` past every acknowledged record?
    pub fn is_stream_read(&self, stream: Stream, position: i64) -> bool {
        let mut writers = self.writers.iter();
        let last = self.records_of(stream).next_back();
        !writers.any(|(pipeline, ..)| *pipeline == stream.pipeline)
            && last.is_none_or(|(offset, _)| offset < position)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Checker;

    const INPUT: Stream = Stream {
        pipeline: 0,
        is_output: false,
        index: 0,
    };

    /// A transaction with one acknowledged record at `offset`.
    fn written(checker: &mut Checker, offset: i64) -> TxnRecord {
        let transaction = checker.begin_transaction(1, None);
        let record = TxnRecord {
            transaction,
            nth: 0,
        };
        checker.transactional_ack(INPUT, offset, record);
        record
    }

    fn violated(checker: &Checker) -> Option<Invariant> {
        checker.violation().map(|violation| violation.invariant)
    }

    #[test]
    fn a_record_is_visible_only_after_its_commit_was_requested() {
        for (is_requested, expected) in [(true, None), (false, Some(Invariant::Atomicity))] {
            let mut checker = Checker::new();
            let record = written(&mut checker, 0);
            if is_requested {
                checker.request_commit(record.transaction);
            }
            checker.read_committed(INPUT, 0..2, &BTreeMap::from([(0, record)]));
            assert_eq!(violated(&checker), expected);
        }
    }

    #[test]
    fn a_skipped_record_contradicts_a_commit() {
        let mut checker = Checker::new();
        let record = written(&mut checker, 0);
        checker.request_commit(record.transaction);
        checker.read_committed(INPUT, 0..2, &BTreeMap::new());
        assert_eq!(violated(&checker), None);
        checker.transaction_committed(record.transaction, String::new);
        assert_eq!(violated(&checker), Some(Invariant::Atomicity));
    }

    #[test]
    fn each_committed_input_is_copied_once() {
        let wrong = Some(Invariant::ExactlyOnce);
        for (second, expected) in [(vec![1], None), (vec![0, 1], wrong), (vec![], wrong)] {
            let mut checker = Checker::new();
            let mut numbers = vec![
                written(&mut checker, 0).transaction,
                written(&mut checker, 1).transaction,
            ];
            for (records, next) in [(vec![0], 1), (second, 2)] {
                let consumed = Consumed {
                    input: INPUT,
                    records,
                    next,
                };
                numbers.push(checker.begin_transaction(2, Some(consumed)));
            }
            for number in numbers {
                checker.request_commit(number);
                checker.transaction_committed(number, String::new);
            }
            assert_eq!(violated(&checker), expected);
        }
    }
}
