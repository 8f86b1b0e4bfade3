//! Explains the damage to an idempotent producer's records by its sequence numbers (KIP-98, KIP-360).
//!
//! Only a library assigns these numbers, so an application is never at fault for a wrong one. This
//! module finds no damage itself: [`super::producers`] does.

use std::collections::{BTreeMap, BTreeSet};

use trialog_wire::ids::ProducerId;
use trialog_wire::wire::ErrorCode;

use super::cause::{Cause, Diagnosis};
use crate::history::{Attempt, ClientNo, History, Outcome, Partition, SendNo, Stored};
use crate::report::{counted, seconds};

/// The errors with which a broker rejects the numbers of a batch.
const SEQUENCE_ERRORS: [ErrorCode; 3] = [
    ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER,
    ErrorCode::INVALID_PRODUCER_EPOCH,
    ErrorCode::UNKNOWN_PRODUCER_ID,
];

/// The batches of idempotent producers. Attempts are given by their index.
pub struct Sequences<'a> {
    history: &'a History,
    streams: BTreeMap<StreamKey, Stream>,
    /// The attempts of each producer that got a sequence error, each with the number after those
    /// that were acknowledged before it.
    rejections: BTreeMap<(ProducerId, usize), i64>,
}

/// How a record came to be sent a second time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resend {
    /// With the same numbers, as the protocol requires.
    Unchanged,
    /// By the library, which has given its number to another record.
    Renumbered,
    /// By the library, with a new epoch or producer id.
    NewEpoch,
    ByApplication,
    Unknown,
}

/// Sequence numbers count within a partition, a producer id and its epoch.
type StreamKey = (ClientNo, Partition, ProducerId, i16);

#[derive(Default)]
struct Stream {
    /// The first sequence number of each attempt, and the attempt.
    batches: BTreeSet<(i64, usize)>,
    records_max: i64,
    acknowledged_end: i64,
}

impl<'a> Sequences<'a> {
    pub fn new(history: &'a History) -> Sequences<'a> {
        let mut streams = BTreeMap::<_, Stream>::new();
        let mut rejections = BTreeMap::new();
        let attempts = history.sends.attempts.iter().enumerate();
        for (index, attempt) in attempts.filter(|(_, attempt)| attempt.producer != ProducerId::NONE)
        {
            let stream = streams.entry(key(attempt)).or_default();
            let (first, count) = (i64::from(attempt.sequence), attempt.records.len() as i64);
            stream.batches.insert((first, index));
            stream.records_max = stream.records_max.max(count);
            match attempt.outcome {
                Outcome::Acknowledged(_) => {
                    stream.acknowledged_end = stream.acknowledged_end.max(first + count);
                }
                Outcome::Rejected(code) if SEQUENCE_ERRORS.contains(&code) => {
                    rejections.insert((attempt.producer, index), stream.acknowledged_end);
                }
                Outcome::Rejected(_) | Outcome::Pending | Outcome::Disconnected => {}
            }
        }
        Sequences {
            history,
            streams,
            rejections,
        }
    }

    /// Explains why `send` was acknowledged with the offset of another record, which is `stored`.
    pub fn explain_loss(&self, send: SendNo, stored: &Stored) -> Option<Diagnosis> {
        let rival = self
            .rivals(send)
            .find(|rival| *self.history.sends.digest(*rival) == stored.digest)?;
        Some(Cause::ReusedSequence.because(format!(
            "It sent {}, and other records as {}. The log has the former at offset {}.",
            self.describe(rival.attempt),
            self.describe(send.attempt),
            stored.offset
        )))
    }

    /// Compares two sends of one record. The text is the evidence.
    pub fn explain_resend(&self, first: SendNo, again: SendNo) -> (Resend, String) {
        let History { sends, clients, .. } = self.history;
        let (before, after) = (self.attempt(first.attempt), self.attempt(again.attempt));
        let is_same_epoch = (before.producer, before.epoch) == (after.producer, after.epoch);
        let is_same_time = sends.digest(first).timestamp == sends.digest(again).timestamp;
        let keeps_timestamps = clients
            .software(before.client)
            .is_some_and(|software| software.library.keeps_timestamps);
        let (resend, reason) = if key(before) == key(after)
            && self.number(first) == self.number(again)
        {
            (Resend::Unchanged, "Its numbers were the same.")
        } else if keeps_timestamps && !is_same_time {
            (
                Resend::ByApplication,
                "It had a new timestamp, unlike in a retry by this library.",
            )
        } else if is_same_epoch && self.rivals(first).next().is_some() {
            (
                Resend::Renumbered,
                "Another record was given its first number.",
            )
        } else if !is_same_epoch && self.is_bystander(first, again) {
            (
                Resend::NewEpoch,
                "Between the two, only other records got a sequence error.",
            )
        } else if !is_same_epoch && before.records == after.records {
            (
                Resend::Unknown,
                "The batch was the same, including its timestamps. Unless the application sets those itself, the library sent it again.",
            )
        } else {
            (
                Resend::Unknown,
                "Its timestamps do not show which code sent it again.",
            )
        };
        let [first, again] = [first, again].map(|send| self.describe(send.attempt));
        (
            resend,
            format!("It sent a record in {first}, and again in {again}. {reason}"),
        )
    }

    /// Explains the sequence error of an attempt. `None` if it had none, or if the error only
    /// follows from the failure of the batch before it.
    pub fn explain_rejection(&self, index: usize) -> Option<Diagnosis> {
        let attempt = self.attempt(index);
        let expected = *self.rejections.get(&(attempt.producer, index))?;
        let earlier = |number| {
            self.holders(attempt, number)
                .filter(move |send| send.attempt < index)
        };
        let first = i64::from(attempt.sequence);
        let rejected = self.describe(index);
        if let Some(other) = earlier(first).find(|other| {
            !self.is_same_batch(other.attempt, index) && self.may_be_stored(other.attempt)
        }) {
            let other = self.describe(other.attempt);
            return Some(Cause::RebatchedRetry.because(format!("It sent {other}, and then a different batch as {rejected}, which the broker rejected.")));
        }
        let evidence = format!(
            "The broker rejected {rejected}. By the acknowledgements in that epoch, the next number was {expected}."
        );
        if first == expected {
            return Some(Cause::RejectedSequence.because(evidence));
        }
        let follows_failure = first > expected
            && earlier(expected).next().is_some_and(|one| {
                earlier(expected).all(|other| self.is_same_batch(one.attempt, other.attempt))
            });
        (!follows_failure).then(|| Cause::BrokenSequence.because(evidence))
    }

    fn attempt(&self, index: usize) -> &'a Attempt {
        &self.history.sends.attempts[index]
    }

    fn number(&self, send: SendNo) -> i64 {
        i64::from(self.attempt(send.attempt).sequence) + send.record as i64
    }

    /// The records that were sent with this number in the stream of `attempt`.
    fn holders(&self, attempt: &Attempt, number: i64) -> impl Iterator<Item = SendNo> {
        let stream = self.streams.get(&key(attempt)).into_iter();
        stream
            .flat_map(move |stream| {
                stream
                    .batches
                    .range((number - stream.records_max, 0)..(number + 1, 0))
            })
            .map(move |&(first, attempt)| SendNo {
                attempt,
                record: (number - first) as usize,
            })
            .filter(|send| send.record < self.attempt(send.attempt).records.len())
    }

    /// The different records that were sent with the number of `send`.
    fn rivals(&self, send: SendNo) -> impl Iterator<Item = SendNo> {
        let content = |send| self.history.sends.digest(send).content;
        self.holders(self.attempt(send.attempt), self.number(send))
            .filter(move |other| content(*other) != content(send))
    }

    fn is_same_batch(&self, one: usize, other: usize) -> bool {
        let contents = |index| {
            self.attempt(index)
                .records
                .iter()
                .map(|digest| digest.content)
        };
        self.attempt(one).sequence == self.attempt(other).sequence
            && contents(one).eq(contents(other))
    }

    /// A client may split or drop a batch that the broker has rejected for good.
    fn may_be_stored(&self, index: usize) -> bool {
        let attempt = self.attempt(index);
        !attempt.is_invalid() && !self.rejections.contains_key(&(attempt.producer, index))
    }

    /// Whether the producer got sequence errors between two sends of a record, but none for that
    /// record. They explain a new epoch without a failure that the application could have seen.
    fn is_bystander(&self, first: SendNo, again: SendNo) -> bool {
        let producer = self.attempt(first.attempt).producer;
        let content = self.history.sends.digest(first).content;
        let between = self
            .rejections
            .range((producer, first.attempt)..(producer, again.attempt));
        let mut records = between
            .flat_map(|((_, index), _)| &self.attempt(*index).records)
            .peekable();
        records.peek().is_some() && records.all(|digest| digest.content != content)
    }

    fn describe(&self, index: usize) -> String {
        let attempt = self.attempt(index);
        format!(
            "sequence {} ({}, producer {}, epoch {}, at {})",
            attempt.sequence,
            counted(attempt.records.len() as u64, "record"),
            attempt.producer.0,
            attempt.epoch,
            seconds(attempt.sent_at)
        )
    }
}

fn key(attempt: &Attempt) -> StreamKey {
    (
        attempt.client,
        attempt.partition,
        attempt.producer,
        attempt.epoch,
    )
}
