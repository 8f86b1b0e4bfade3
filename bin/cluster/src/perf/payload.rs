//! The batches of the load. Their records are encoded once, and each batch gets a new header.

use std::time::SystemTime;

use bytes::Bytes;
use trialog_client::offsets::epoch_ms;
use trialog_client::producer::encode_batch;
use trialog_wire::wire::batch::{
    self, BatchHeader, BatchOptions, Compression, HEADER_LEN, RecordToWrite,
};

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
    pub fn next_batch(&mut self, sequence: &mut i32) -> Bytes {
        self.header.base_timestamp = epoch_ms(SystemTime::now());
        self.header.max_timestamp = self.header.base_timestamp;
        self.header.base_sequence = *sequence;
        *sequence = batch::increment_sequence(*sequence, self.header.count);
        batch::header_and_body(&mut self.header, &self.records)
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
