//! The batches that producers sent, and their outcomes.
//!
//! The wire does not mark retries. A record counts as one if the same client has sent the same content to the same topic before, and
//! that send has failed and has not been repeated yet.

use std::collections::{BTreeMap, VecDeque};

use trialog_wire::ids::{NodeId, ProducerId, Uuid};
use trialog_wire::wire::ErrorCode;

use super::digest::Digest;
use super::{ClientNo, Partition};

#[derive(Debug, Default)]
pub struct Sends {
    pub attempts: Vec<Attempt>,
    /// The first send of each record that is a retry.
    pub retries: BTreeMap<SendNo, SendNo>,
    /// When each producer has requested the end of a transaction, in order.
    pub transaction_ends: BTreeMap<ProducerId, Vec<u64>>,
    /// The failed sends without a retry, by client, topic and content. A transaction is not repeated record by record, so it has none.
    failed: BTreeMap<(ClientNo, Uuid, u64), VecDeque<SendNo>>,
}

/// One batch in one Produce request.
#[derive(Debug)]
pub struct Attempt {
    pub client: ClientNo,
    pub node: NodeId,
    pub partition: Partition,
    pub acks: i16,
    pub producer: ProducerId,
    pub epoch: i16,
    /// The sequence number of its first record.
    pub sequence: i32,
    pub is_transactional: bool,
    pub records: Vec<Digest>,
    pub sent_at: u64,
    pub ended_at: u64,
    pub outcome: Outcome,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// With `acks=0`, this is final.
    Pending,
    /// At this base offset.
    Acknowledged(i64),
    Rejected(ErrorCode),
    Disconnected,
}

/// One record of one attempt. These sort in the order of sending.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SendNo {
    pub attempt: usize,
    pub record: usize,
}

impl Attempt {
    /// Whether the broker has rejected its records themselves, so that no retry can succeed.
    pub fn is_invalid(&self) -> bool {
        matches!(
            self.outcome,
            Outcome::Rejected(
                ErrorCode::MESSAGE_TOO_LARGE
                    | ErrorCode::RECORD_LIST_TOO_LARGE
                    | ErrorCode::INVALID_RECORD
                    | ErrorCode::INVALID_TIMESTAMP
            )
        )
    }
}

impl Sends {
    /// Returns the index of the attempt.
    pub fn begin(&mut self, attempt: Attempt) -> usize {
        let index = self.attempts.len();
        for (record, digest) in attempt.records.iter().enumerate() {
            let key = (attempt.client, attempt.partition.topic, digest.content);
            if let Some(failed) = self.failed.get_mut(&key).and_then(VecDeque::pop_front) {
                self.retries.insert(
                    SendNo {
                        attempt: index,
                        record,
                    },
                    self.first_send(failed),
                );
            }
        }
        self.attempts.push(attempt);
        index
    }

    pub fn complete(&mut self, index: usize, now: u64, outcome: Outcome) {
        let attempt = &mut self.attempts[index];
        (attempt.outcome, attempt.ended_at) = (outcome, now);
        if !matches!(outcome, Outcome::Acknowledged(_)) && !attempt.is_transactional {
            for (record, digest) in attempt.records.iter().enumerate() {
                let key = (attempt.client, attempt.partition.topic, digest.content);
                self.failed.entry(key).or_default().push_back(SendNo {
                    attempt: index,
                    record,
                });
            }
        }
    }

    pub fn first_send(&self, send: SendNo) -> SendNo {
        self.retries.get(&send).copied().unwrap_or(send)
    }

    /// The failed sends that have not been repeated.
    pub fn unrepeated(&self) -> impl Iterator<Item = SendNo> {
        self.failed.values().flatten().copied()
    }

    /// Every record of every attempt.
    pub fn iter(&self) -> impl Iterator<Item = SendNo> {
        self.attempts
            .iter()
            .enumerate()
            .flat_map(|(attempt, batch)| {
                (0..batch.records.len()).map(move |record| SendNo { attempt, record })
            })
    }

    pub fn digest(&self, send: SendNo) -> &Digest {
        &self.attempts[send.attempt].records[send.record]
    }

    /// The offset that the producer was given for a record.
    pub fn offset(&self, send: SendNo) -> Option<i64> {
        match self.attempts[send.attempt].outcome {
            Outcome::Acknowledged(base) if base >= 0 => Some(base + send.record as i64),
            _ => None,
        }
    }
}
