//! The batches of the load. Their records are encoded once; each batch gets a new header, and its scheduled time in the last value.
//!
//! A compressed batch has no scheduled time: compressing each one would make this command the bottleneck.

use std::io::Read;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use trialog_base::work::codec;
use trialog_client::offsets::epoch_ms;
use trialog_client::producer::encode_batch;
use trialog_wire::wire::batch::{
    self, BatchHeader, BatchOptions, BatchView, Compression, HEADER_LEN, RecordToWrite,
};

/// The scheduled time is in nanoseconds since the start of the phase.
pub const STAMP_BYTES: usize = 8;
/// The last value is followed only by its record's header count.
const STAMP_FROM_END: usize = STAMP_BYTES + 1;
/// Above the largest batch that the flags allow.
const DECOMPRESSED_BYTES_MAX: u64 = 64 << 20;

/// The template for the batches of one producer.
pub struct Payload {
    header: BatchHeader,
    records: Vec<u8>,
}

impl Payload {
    pub fn new(
        identity: BatchOptions,
        batch_bytes: usize,
        record_bytes: usize,
        compression: Compression,
    ) -> Payload {
        let record_bytes = record_bytes.min(batch_bytes);
        let records = Vec::from_iter((0..batch_bytes / record_bytes).map(|_| {
            let value = if compression == Compression::None {
                random_bytes(record_bytes)
            } else {
                json_events(record_bytes)
            };
            RecordToWrite {
                value: Some(value.into()),
                ..Default::default()
            }
        }));
        let encoded =
            encode_batch(identity, &records, compression).expect("the output has no limit");
        Payload {
            header: BatchHeader::decode(&encoded).expect("the batch was just encoded"),
            records: encoded[HEADER_LEN..].to_vec(),
        }
    }

    /// The size, record count and producer id are those of every batch.
    pub fn header(&self) -> &BatchHeader {
        &self.header
    }

    /// Encodes a batch, and advances `sequence` past it.
    pub fn next_batch(&mut self, sequence: &mut i32, scheduled: Duration) -> Bytes {
        if self.header.compression() == Some(Compression::None) {
            let at = self.records.len() - STAMP_FROM_END;
            self.records[at..at + STAMP_BYTES]
                .copy_from_slice(&(scheduled.as_nanos() as u64).to_be_bytes());
        }
        self.header.base_timestamp = epoch_ms(SystemTime::now());
        self.header.max_timestamp = self.header.base_timestamp;
        self.header.base_sequence = *sequence;
        *sequence = batch::increment_sequence(*sequence, self.header.count);
        batch::header_and_body(&mut self.header, &self.records)
    }
}

/// The scheduled time of a fetched batch, which the broker may have compressed.
pub fn scheduled(view: &BatchView) -> Option<Duration> {
    let stamp = |records: &[u8]| {
        let bytes = records.last_chunk::<STAMP_FROM_END>()?.first_chunk()?;
        Some(Duration::from_nanos(u64::from_be_bytes(*bytes)))
    };
    match view.header.compression()? {
        Compression::None => stamp(&view.bytes[HEADER_LEN..]),
        compression => {
            let (mut records, mut budget) = (Vec::new(), DECOMPRESSED_BYTES_MAX);
            codec::decoder_within(compression, &view.records(), &mut budget)
                .and_then(|mut decoder| decoder.read_to_end(&mut records))
                .ok()?;
            stamp(&records)
        }
    }
}

fn random_bytes(len: usize) -> Vec<u8> {
    let mut value = vec![0; len];
    rand::fill(&mut value[..]);
    value
}

/// Lines of JSON with constant names and random values. The last one is truncated at `len`.
fn json_events(len: usize) -> Vec<u8> {
    let pick = |words: [&'static str; 4]| words[rand::random_range(..words.len())];
    let events = std::iter::repeat_with(|| {
        let event = serde_json::json!({
            "event_id": format!("{:016x}", rand::random::<u64>()),
            "type": pick(["page_view", "search", "add_to_cart", "checkout"]),
            "timestamp": epoch_ms(SystemTime::now()) - rand::random_range(0..60_000),
            "user_id": rand::random_range(0..1_000_000),
            "path": format!("/products/{}", rand::random::<u16>()),
            "platform": pick(["android", "ios", "web", "api"]),
            "duration_ms": rand::random_range(0..2_000),
        });
        format!("{event}\n").into_bytes()
    });
    events.flatten().take(len).collect()
}
