//! Cleans a log beside a running producer, on Trialog and on Apache Kafka: the cleaner's rate and memory, and the producer's latency.

use std::collections::VecDeque;
use std::io::Read;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::{ProduceResponse, ResponseHeader};
use kafka_protocol::protocol::Decodable;
use kafka_protocol::records::{Compression, Record, RecordBatchEncoder, RecordEncodeOptions};
use trialog_tests::broker::{Broker, Kind, Setup};
use trialog_tests::client::{PLAIN, PRODUCE, batch, produce_request, records_of};
use trialog_tests::compaction::{self, EAGER_CLEANER, closed_bytes, wait_until_clean};
use trialog_wire::wire::batch::crc32c;

use crate::Line;
use crate::generator::{GIB, quantile};

/// Kafka's default of `log.cleaner.dedupe.buffer.size`.
const DEDUPE_BUFFER_BYTES: u64 = 128 << 20;
/// The topic of the running producer. It is not compacted.
const LIVE_TOPIC: &str = "live";
/// The producer sends 16 records of 1,000 bytes this often, with `acks=all`.
const SEND_INTERVAL: Duration = Duration::from_millis(2);
/// How long the producer is measured before the cleaner starts.
const BASELINE: Duration = Duration::from_secs(4);

/// A log to clean. It has two full segments.
#[derive(Clone, Copy)]
struct Shape {
    segment_bytes: u64,
    value_bytes: usize,
    /// Each record's key is drawn at random from this many. One pass maps about five million.
    keys: u64,
    /// Each figure is the median of so many logs.
    rounds: usize,
}

/// They have about 440,000 and 18 million different keys.
const SHAPES: [Shape; 2] = [
    Shape {
        segment_bytes: GIB / 2,
        value_bytes: 1_000,
        keys: 500_000,
        rounds: 3,
    },
    Shape {
        segment_bytes: GIB / 2,
        value_bytes: 24,
        keys: 30_000_000,
        rounds: 1,
    },
];

/// Runs first and is not reported, so that the JVM has compiled its cleaner and its produce path.
const WARM_UP: Shape = Shape {
    segment_bytes: GIB / 8,
    value_bytes: 100,
    keys: 100_000,
    rounds: 1,
};

const FIGURES: [(&str, &str); 11] = [
    ("duration", "s"),
    ("size afterwards", "%"),
    ("broker CPU, also for the producer", "s"),
    ("RSS before", "MiB"),
    ("peak RSS meanwhile", "MiB"),
    ("producer p50 before", "ms"),
    ("producer p50 meanwhile", "ms"),
    ("producer p99 before", "ms"),
    ("producer p99 meanwhile", "ms"),
    ("producer p99 meanwhile and before", "ratio"),
    ("producer maximum meanwhile", "ms"),
];

type Measured = [f64; FIGURES.len()];

pub fn measure() -> Vec<Line> {
    let (ours, kafka) = (measure_broker(Kind::Trialog), measure_broker(Kind::Kafka));
    let mut lines = Vec::new();
    for ((shape, ours), kafka) in SHAPES.iter().zip(ours).zip(kafka) {
        for (((name, unit), ours), kafka) in FIGURES.iter().zip(ours).zip(kafka) {
            let what = format!("cleaning {} B values: {name}", shape.value_bytes);
            lines.push(Line::beside(what, unit, ours, kafka));
        }
    }
    lines
}

fn measure_broker(kind: Kind) -> [Measured; SHAPES.len()] {
    let home = tempfile::tempdir().expect("a home");
    let data = home.path().join("data");
    let buffer_bytes = DEDUPE_BUFFER_BYTES.to_string();
    let setup = Setup::new(kind, home.path(), &data)
        .with("log.cleaner.dedupe.buffer.size", &buffer_bytes)
        // Otherwise Kafka would delete the replaced segments a minute later, during the next measurement.
        .with("log.segment.delete.delay.ms", "0")
        .measured();
    let setup = (EAGER_CLEANER.iter()).fold(setup, |setup, (name, value)| setup.with(name, value));
    setup.format();
    let broker = setup.start();
    let created = broker.client().create_topic(LIVE_TOPIC, 1, &[]);
    created.expect("a topic");
    clean(&broker, &data, WARM_UP, 0);
    SHAPES.map(|shape| {
        let rounds =
            Vec::from_iter((0..shape.rounds).map(|round| clean(&broker, &data, shape, round)));
        eprintln!("        {kind:?} {rounds:.1?}");
        std::array::from_fn(|index| {
            let values = rounds.iter().map(|round| round[index]);
            quantile(&Vec::from_iter(values), 0.5)
        })
    })
}

/// Fills a topic, and measures from the change of its `cleanup.policy` until the cleaner's checkpoint reaches the active segment.
fn clean(broker: &Broker, data: &Path, shape: Shape, round: usize) -> Measured {
    let topic = format!("keys-{}-{round}", shape.keys);
    fill(broker, &topic, shape);
    // The writeback of the topic must not compete with the measurement.
    rustix::fs::sync();
    let bytes = closed_bytes(data, &topic) as f64;
    let before = producer_latencies(broker, || thread::sleep(BASELINE));

    // No `warm_memory` here: two seconds later the virtual machine would stall, as it returns that memory to its host.
    let peak_reset = std::fs::write(format!("/proc/{}/clear_refs", broker.pid()), "5");
    peak_reset.expect("the peak RSS is reset");
    let (resident, cpu, started) = (
        broker.resident_bytes(),
        broker.cpu_seconds(),
        Instant::now(),
    );
    let meanwhile = producer_latencies(broker, || {
        compaction::enable(&mut broker.client(), &topic);
        wait_until_clean(data, &topic);
    });
    [
        started.elapsed().as_secs_f64(),
        100.0 * closed_bytes(data, &topic) as f64 / bytes,
        broker.cpu_seconds() - cpu,
        resident as f64 / f64::from(1 << 20),
        broker.peak_resident_bytes() as f64 / f64::from(1 << 20),
        quantile(&before, 0.5),
        quantile(&meanwhile, 0.5),
        quantile(&before, 0.99),
        quantile(&meanwhile, 0.99),
        quantile(&meanwhile, 0.99) / quantile(&before, 0.99),
        quantile(&meanwhile, 1.0),
    ]
}

/// Creates the topic without compaction, and produces until its third segment has started.
fn fill(broker: &Broker, topic: &str, shape: Shape) {
    const IN_FLIGHT: u64 = 5;
    let mut client = broker.client();
    let segment_bytes = shape.segment_bytes.to_string();
    let created = client.create_topic(topic, 1, &[("segment.bytes", &segment_bytes)]);
    created.expect("a topic");
    let mut batches = KeyedBatches::new(shape);
    let count = 2 * (shape.segment_bytes / batches.template.len() as u64) + 1;
    let mut pending = VecDeque::new();
    for remaining in (0..count).rev() {
        let request = produce_request(topic, 0, -1, batches.next_batch());
        pending.push_back(client.send(PRODUCE, &request).expect("a request is sent"));
        while pending.len() as u64 > remaining.min(IN_FLIGHT - 1) {
            let oldest = pending.pop_front().expect("a pending request");
            assert_eq!(client.produced(oldest).expect("a response").0, 0);
        }
    }
}

/// Makes batches of about 64 KiB with random keys, the same ones in every run. Only the keys and the CRC of one encoded batch change.
struct KeyedBatches {
    template: Vec<u8>,
    key_positions: Vec<usize>,
    keys: u64,
    random: u64,
}

impl KeyedBatches {
    const PLACEHOLDER: &[u8; 8] = b"the key.";
    /// The CRC ends here in a batch's header, and covers all that follows.
    const CRC_END: usize = 21;

    fn new(shape: Shape) -> KeyedBatches {
        let values = vec![vec![b'a'; shape.value_bytes]; (64 << 10) / (shape.value_bytes + 16)];
        let records = records_of(batch(&values, PLAIN, Compression::None)).expect("a valid batch");
        let records = Vec::from_iter(records.into_iter().map(|record| Record {
            key: Some(Bytes::from_static(Self::PLACEHOLDER)),
            ..record
        }));
        let options = RecordEncodeOptions {
            version: 2,
            compression: Compression::None,
        };
        let mut encoded = BytesMut::new();
        RecordBatchEncoder::encode(&mut encoded, &records, &options).expect("valid records");
        let is_key = |position: &usize| encoded[*position..].starts_with(Self::PLACEHOLDER);
        KeyedBatches {
            key_positions: (0..encoded.len()).filter(is_key).collect(),
            template: encoded.to_vec(),
            keys: shape.keys,
            random: 1,
        }
    }

    fn next_batch(&mut self) -> Bytes {
        let mut batch = self.template.clone();
        for &position in &self.key_positions {
            // Xorshift.
            self.random ^= self.random << 13;
            self.random ^= self.random >> 7;
            self.random ^= self.random << 17;
            let key = (self.random % self.keys).to_be_bytes();
            batch[position..position + key.len()].copy_from_slice(&key);
        }
        let crc = crc32c(&batch[Self::CRC_END..]);
        batch[Self::CRC_END - 4..Self::CRC_END].copy_from_slice(&crc.to_be_bytes());
        batch.into()
    }
}

/// Runs the producer during `work`, and returns its latencies in ms.
///
/// It sends on schedule without waiting for responses, and a latency starts at the scheduled time. So a stall counts for every request
/// that it delays.
fn producer_latencies(broker: &Broker, work: impl FnOnce()) -> Vec<f64> {
    let mut client = broker.client();
    let mut responses = client.stream().try_clone().expect("a second handle");
    let records = batch(&vec![vec![b'a'; 1_000]; 16], PLAIN, Compression::None);
    let request = produce_request(LIVE_TOPIC, 0, -1, records);
    let (sent, schedule) = mpsc::channel();
    let is_done = &AtomicBool::new(false);
    let send = move || {
        let mut due = Instant::now();
        while !is_done.load(Ordering::Relaxed) {
            client.send(PRODUCE, &request).expect("a request is sent");
            sent.send(due).expect("the receiver runs");
            due += SEND_INTERVAL;
            thread::sleep(due.saturating_duration_since(Instant::now()));
        }
    };
    let receive = move |due: Instant| {
        let mut length = [0; 4];
        responses.read_exact(&mut length).expect("a response");
        let mut frame = vec![0; u32::from_be_bytes(length) as usize];
        responses.read_exact(&mut frame).expect("a response");
        let latency_ms = due.elapsed().as_secs_f64() * 1e3;
        let mut frame = Bytes::from(frame);
        ResponseHeader::decode(&mut frame, 1).expect("a header");
        let response = ProduceResponse::decode(&mut frame, PRODUCE).expect("a body");
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
        latency_ms
    };
    thread::scope(|scope| {
        scope.spawn(send);
        let receiver = scope.spawn(|| schedule.into_iter().map(receive).collect());
        // The scope would wait for the sender for ever if `work` panicked before the flag is set.
        let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(work));
        is_done.store(true, Ordering::Relaxed);
        outcome.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        receiver.join().expect("no panic")
    })
}
