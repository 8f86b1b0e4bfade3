//! The part of a Produce request's work that needs no state of the node, so the thread that has read the frame can do it.
//!
//! It only recognizes valid batches. Everything else, such as a compressed batch or one that breaks a rule, goes to a
//! [`Job::Validate`](super::Job::Validate), which alone decides on errors.

use bytes::Bytes;
use trialog_wire::batch::{BatchHeader, Compression, HEADER_LEN, PREFIX_LEN, checksum};
use trialog_wire::{ApiKey, Message, ProduceRequest, Reader, RequestHeader};

use super::records::Records;
use super::validate::{check_header, is_out_of_range};
use super::{TimestampType, ValidBatch, ValidateRules};

/// A longer frame would delay the other connections of its thread.
const FRAME_BYTES_MAX: usize = 2 << 20;
/// A batch this many times smaller than its frame is copied, because a slice in the log's cache keeps the entire frame alive.
const COPY_RATIO: usize = 4;
/// The log copies a shorter body when it appends the batch, so an earlier copy would be wasted.
pub const SHARED_BODY_BYTES_MIN: usize = 2048;

/// A request that waits to be served.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Received {
    /// Header and body, not decoded.
    Frame(Bytes),
    /// A decoded Produce request.
    Produce(Box<PreparedProduce>),
}

/// A decoded Produce request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PreparedProduce {
    /// Header and body, as received.
    pub frame: Bytes,
    /// The header.
    pub header: RequestHeader,
    /// The body.
    pub request: ProduceRequest,
    /// Set if every partition has one intact, uncompressed batch.
    pub summary: Option<RecordsSummary>,
}

/// What a topic's rules need to know about the records of a request, beside the batch headers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordsSummary {
    /// The least timestamp, in ms. Never negative.
    pub min_timestamp: i64,
    /// No key is null.
    pub has_keys: bool,
}

/// Whether a batch of `batch_bytes` must not reach the log as a slice of its frame.
#[must_use]
pub fn needs_copy(batch_bytes: usize, frame_bytes: usize) -> bool {
    (PREFIX_LEN + SHARED_BODY_BYTES_MIN..frame_bytes / COPY_RATIO).contains(&batch_bytes)
}

impl Received {
    /// Decodes and checks the frame of an accepted connection, if it is a Produce request.
    #[must_use]
    pub fn prepare(frame: Bytes) -> Received {
        match PreparedProduce::decode(&frame) {
            Some(mut produce) => {
                produce.summary = produce.summarize();
                Received::Produce(produce)
            }
            None => Received::Frame(frame),
        }
    }

    /// Header and body, as received.
    #[inline]
    #[must_use]
    pub fn frame(&self) -> &Bytes {
        match self {
            Received::Frame(frame) => frame,
            Received::Produce(produce) => &produce.frame,
        }
    }
}

impl PreparedProduce {
    /// Decodes `frame` without reading its records. `None` unless it is an ordinary Produce request.
    #[must_use]
    pub fn decode(frame: &Bytes) -> Option<Box<PreparedProduce>> {
        let key = ApiKey::Produce.code().to_be_bytes();
        if frame.first_chunk() != Some(&key) || frame.len() > FRAME_BYTES_MAX {
            return None;
        }
        let mut reader = Reader::new(frame.clone());
        let header = RequestHeader::decode(&mut reader).ok()?;
        let request = ProduceRequest::decode(&mut reader, header.version).ok()?;
        is_mostly_records(&request).then(|| {
            Box::new(PreparedProduce {
                frame: frame.clone(),
                header,
                request,
                summary: None,
            })
        })
    }

    /// Checks every batch. If all pass, it also makes the copies that their jobs would have made.
    fn summarize(&mut self) -> Option<RecordsSummary> {
        let mut summary = RecordsSummary {
            min_timestamp: i64::MAX,
            has_keys: true,
        };
        for topic in &self.request.topic_data {
            for partition in &topic.partition_data {
                summary.add(partition.records.as_ref()?)?;
            }
        }
        for topic in &mut self.request.topic_data {
            for partition in &mut topic.partition_data {
                let batch = partition.records.as_mut()?;
                if needs_copy(batch.len(), self.frame.len()) {
                    *batch = Bytes::copy_from_slice(batch);
                }
            }
        }
        Some(summary)
    }
}

impl RecordsSummary {
    /// The result of a validation job for `batch`, one of the summarized ones, if that job would certainly accept it unchanged.
    #[must_use]
    pub fn accept(self, batch: &Bytes, rules: &ValidateRules) -> Option<ValidBatch> {
        let header = BatchHeader::decode(batch).ok()?;
        let is_accepted = batch.len() <= usize::try_from(rules.max_message_bytes).ok()?
            && matches!(rules.compression, None | Some(Compression::None))
            && rules.timestamp_type == TimestampType::CreateTime
            && (self.has_keys || !rules.compacted)
            // Without negative times no age wraps, so the two extremes stand for all records.
            && rules.now.0 >= 0
            && !is_out_of_range(self.min_timestamp, rules)
            && !is_out_of_range(header.max_timestamp, rules);
        is_accepted.then(|| ValidBatch {
            header,
            body: batch.slice(PREFIX_LEN..),
            log_append_time: -1,
            marker: None,
        })
    }

    /// `None` unless `batch` is intact and uncompressed, and its header matches its records.
    fn add(&mut self, batch: &[u8]) -> Option<()> {
        let header = BatchHeader::decode(batch).ok()?;
        let is_plain = header.size() == batch.len()
            && header.compression() == Some(Compression::None)
            && !header.is_log_append_time();
        if !is_plain || check_header(&header).is_err() || checksum(batch) != header.crc {
            return None;
        }
        let mut records = Records::new(&batch[HEADER_LEN..]);
        let (mut min, mut max, mut has_keys) = (self.min_timestamp, 0, self.has_keys);
        for index in 0..i64::from(header.count) {
            let record = records.next_record().ok()?;
            if record.offset_delta != index {
                return None;
            }
            let timestamp = header.base_timestamp.wrapping_add(record.timestamp_delta);
            (min, max) = (min.min(timestamp), timestamp.max(max));
            has_keys &= record.has_key;
        }
        (self.min_timestamp, self.has_keys) = (min, has_keys);
        (records.at_end().ok()? && min >= 0 && max == header.max_timestamp).then_some(())
    }
}

/// A queued request is charged for its frame only, so it must not have many entries that are larger in memory than on the wire.
fn is_mostly_records(request: &ProduceRequest) -> bool {
    request.unknown_tagged.is_empty()
        && request.topic_data.iter().all(|topic| {
            topic.unknown_tagged.is_empty()
                && !topic.partition_data.is_empty()
                && topic.partition_data.iter().all(|partition| {
                    let len = partition.records.as_ref().map_or(0, Bytes::len);
                    partition.unknown_tagged.is_empty() && len >= HEADER_LEN
                })
        })
}
