//! Builds the records that a share group writes to its dead-letter topic. KIP-1191.
//!
//! The originals are decompressed as a stream. Only the copies for one batch of letters are held.

use bytes::Bytes;
use trialog_wire::batch::{
    BatchOptions, BatchView, Compression, HEADER_LEN, RecordToWrite, encode_batch, stored_batches,
};
use trialog_wire::ids::Offset;
use trialog_wire::{Parts, Str};

use super::codec::decoder_within;
use super::find::bad_records;
use super::records::{Fields, RecordError, Records, Source, Window};
use super::{RecordsFault, RecordsFaultKind, messages};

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
    /// The job fails if the key and value for the first letter together exceed this size.
    pub copy_bytes_max: usize,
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
    let mut batch = LetterBatch {
        job,
        pending: &job.letters,
        records: Vec::new(),
        bytes: HEADER_LEN,
    };
    for original in stored_batches(&job.originals.to_bytes()).flatten() {
        batch.copy_batch(&original, budget).map_err(bad_records)?;
    }
    batch.skip_to(i64::MAX);
    let last = job.letters[..batch.records.len()]
        .last()
        .ok_or_else(|| RecordsFault {
            kind: RecordsFaultKind::TooLarge,
            message: "it exceeds the topic's max.message.bytes".to_owned(),
            records: Vec::new(),
        })?;
    let encoded = encode_batch(BatchOptions::default(), &batch.records);
    Ok((encoded, Offset(last.offset).next()))
}

/// The batch under construction. It has a record for each of the job's first letters.
struct LetterBatch<'a> {
    job: &'a DeadLetters,
    /// The letters to add. Empty once the batch is full.
    pending: &'a [Letter],
    records: Vec<RecordToWrite>,
    /// An upper bound on the encoded size.
    bytes: usize,
}

impl LetterBatch<'_> {
    fn copy_batch(&mut self, original: &BatchView, budget: &mut u64) -> Result<(), RecordError> {
        if original.header.is_control() || !self.needs(original) {
            return Ok(());
        }
        if original.is_message() {
            return messages::each(original, budget, |message| self.copy_message(&message));
        }
        let payload = original.records();
        match original.header.compression() {
            None => Err(RecordError::Malformed("the compression type is unknown")),
            Some(Compression::None) => self.copy_records(original, &payload[..]),
            Some(codec) => {
                let decoder = decoder_within(codec, &payload, budget)?;
                self.copy_records(original, Window::new(decoder))
            }
        }
    }

    fn copy_records(
        &mut self,
        original: &BatchView,
        source: impl Source,
    ) -> Result<(), RecordError> {
        let mut records = Records::new(source);
        for _ in 0..original.header.count {
            let offset = original
                .header
                .base_offset
                .0
                .saturating_add(records.seek_next_key()?);
            self.skip_to(offset);
            if self.next_offset() == Some(offset) {
                self.push(records.copy_fields(self.job.copy_bytes_max)?);
            }
            if !self.needs(original) {
                break;
            }
        }
        Ok(())
    }

    fn copy_message(&mut self, message: &messages::Message) {
        self.skip_to(message.offset);
        if self.next_offset() == Some(message.offset) {
            let fields = [message.key, message.value];
            let bytes: usize = fields.iter().flatten().map(|field| field.len()).sum();
            let fits = bytes <= self.job.copy_bytes_max;
            self.push(fits.then(|| fields.map(|field| field.map(Bytes::copy_from_slice))));
        }
    }

    fn next_offset(&self) -> Option<i64> {
        self.pending.first().map(|letter| letter.offset)
    }

    fn needs(&self, original: &BatchView) -> bool {
        self.next_offset()
            .is_some_and(|next| next < original.header.next_offset().0)
    }

    /// Adds the letters before `offset`, whose originals are gone.
    fn skip_to(&mut self, offset: i64) {
        while self.next_offset().is_some_and(|next| next < offset) {
            self.push(Some([None, None]));
        }
    }

    /// Adds the next letter, or ends the batch before it. `None` is an original that is too large.
    fn push(&mut self, fields: Option<Fields>) {
        let letter = fields.map(|[key, value]| RecordToWrite {
            key,
            value,
            ..record(self.job, &self.pending[0])
        });
        match letter {
            Some(letter)
                if self.records.is_empty() || self.bytes + size(&letter) <= self.job.max_bytes =>
            {
                self.bytes += size(&letter);
                self.records.push(letter);
                self.pending = &self.pending[1..];
            }
            Some(_) | None => self.pending = &[],
        }
    }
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
                copy_bytes_max: 1_000,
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
