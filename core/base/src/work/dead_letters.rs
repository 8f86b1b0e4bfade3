//! Builds the records that a share group writes to its dead-letter topic. KIP-1191.

use std::collections::BTreeMap;

use bytes::Bytes;
use trialog_wire::batch::{BatchOptions, HEADER_LEN, RecordToWrite, encode_batch, stored_batches};
use trialog_wire::ids::Offset;
use trialog_wire::{Parts, Str};

use super::RecordsFault;
use super::unpack::for_each_record;

/// An upper bound on the bytes of a record's lengths, deltas and attributes, with six headers.
const RECORD_OVERHEAD: usize = 48;

/// The input of [`Job::DeadLetters`](super::Job::DeadLetters).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetters {
    /// The share group.
    pub group: Str,
    /// The topic of the original records.
    pub topic: Str,
    /// Their partition.
    pub partition: i32,
    /// At least one, in offset order.
    pub letters: Vec<Letter>,
    /// Batches from which to copy keys and values. A letter whose record is not in them has neither.
    pub originals: Parts,
    /// The timestamp of the new records, in ms.
    pub timestamp: i64,
    /// The batch ends before it exceeds this size, but has at least one record.
    pub max_bytes: usize,
}

/// A record that was not processed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Letter {
    /// Its offset.
    pub offset: i64,
    /// How often it was delivered.
    pub delivery_count: i16,
    /// Whether a member has rejected it. Otherwise it has reached the delivery limit.
    pub is_rejected: bool,
}

pub(super) fn build(job: &DeadLetters, budget: &mut u64) -> Result<(Bytes, Offset), RecordsFault> {
    let mut records: BTreeMap<_, _> = job
        .letters
        .iter()
        .map(|letter| (letter.offset, record(job, letter)))
        .collect();
    let (mut copied, mut next) = (0, 0);
    for batch in stored_batches(&job.originals.to_bytes()).flatten() {
        let from = std::mem::replace(&mut next, batch.header.next_offset().0);
        let is_needed = records
            .range(from..)
            .next()
            .is_some_and(|(offset, _)| *offset < next);
        // Once the copies fill the batch, the later letters are left out below.
        if is_needed && copied <= job.max_bytes {
            for_each_record(&batch, budget, |offset, key, value| {
                if let Some(record) = records.get_mut(&offset).filter(|_| copied <= job.max_bytes) {
                    record.key = key.map(Bytes::copy_from_slice);
                    record.value = value.map(Bytes::copy_from_slice);
                    copied += size(record);
                }
            })?;
        }
    }
    let (mut batch, mut bytes, mut end) = (Vec::new(), HEADER_LEN, Offset(0));
    for (offset, record) in records {
        bytes += size(&record);
        if bytes > job.max_bytes && !batch.is_empty() {
            break;
        }
        batch.push(record);
        end = Offset(offset).next();
    }
    Ok((encode_batch(BatchOptions::default(), &batch), end))
}

fn record(job: &DeadLetters, letter: &Letter) -> RecordToWrite {
    // Applications match on these values, so they are Kafka's.
    let message = match letter.is_rejected {
        true => "Offset rejected by client.",
        false => "Offset delivery count exceeded the threshold.",
    };
    let headers = [
        ("topic", job.topic.to_string()),
        ("partition", job.partition.to_string()),
        ("offset", letter.offset.to_string()),
        ("group", job.group.to_string()),
        ("delivery.count", letter.delivery_count.to_string()),
        ("message", message.to_owned()),
    ];
    RecordToWrite {
        timestamp: job.timestamp,
        headers: headers
            .map(|(name, value)| (format!("__dlq.errors.{name}"), Some(value.into())))
            .into(),
        ..RecordToWrite::default()
    }
}

/// An upper bound on the encoded size.
fn size(record: &RecordToWrite) -> usize {
    let len = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
    let headers = record
        .headers
        .iter()
        .map(|(name, value)| name.len() + len(value));
    RECORD_OVERHEAD + len(&record.key) + len(&record.value) + headers.sum::<usize>()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::work::unpack::unpack;

    #[test]
    fn a_batch_has_the_copies_that_fit_and_at_least_one() {
        let original = |byte| RecordToWrite {
            value: Some(vec![byte; 1_000].into()),
            ..RecordToWrite::default()
        };
        let letter = |offset| Letter {
            offset,
            delivery_count: 1,
            is_rejected: true,
        };
        let built = |max_bytes| {
            let job = DeadLetters {
                group: "g".into(),
                topic: "t".into(),
                partition: 0,
                letters: [0, 2, 3, 9].map(letter).into(),
                originals: encode_batch(BatchOptions::default(), &[0, 1, 2, 3].map(original))
                    .into(),
                timestamp: 0,
                max_bytes,
            };
            let (batch, end) = build(&job, &mut 1_000_000).expect("intact");
            let records = unpack(&batch, &mut 1_000_000)
                .expect("intact")
                .remove(0)
                .records;
            (
                Vec::from_iter(
                    records
                        .into_iter()
                        .map(|record| record.value.map(|value| value[0])),
                ),
                end.0,
            )
        };
        assert_eq!(built(10), (vec![Some(0)], 1));
        assert_eq!(built(3_000), (vec![Some(0), Some(2)], 3));
        assert_eq!(built(9_000), (vec![Some(0), Some(2), Some(3), None], 10));
    }
}
