//! The cost of Produce and Fetch in the state machine alone, over a disk that discards writes.

use bytes::Bytes;
use rustix::time::ClockId;
use trialog_base::config::Config;
use trialog_wire::ids::Uuid;
use trialog_wire::wire::batch::{BatchOptions, RecordToWrite, encode_batch};
use trialog_wire::wire::fetch_request::{FetchPartition, FetchTopic};
use trialog_wire::wire::produce_request::{PartitionProduceData, TopicProduceData};
use trialog_wire::wire::{FetchRequest, ProduceRequest};

use crate::Line;
use crate::disk::Disk;
use crate::driven::{Driven, frame};

/// Sends `frame` many times: what one costs in steps, and in jobs on payloads.
fn cost(driven: &mut Driven, name: &str, frame: &Bytes) -> [Line; 2] {
    const TIMES: i64 = 20_000;
    for _ in 0..1000 {
        driven.call_raw(frame.clone());
    }
    driven.steps.clear();
    driven.work = 0;
    for _ in 0..TIMES {
        driven.now.mono.0 += 1_000_000;
        driven.call_raw(frame.clone());
    }
    let us = |nanos: i64| nanos as f64 / 1e3 / TIMES as f64;
    let steps = driven.steps.iter().copied().map(i64::from).sum();
    [
        Line::new(format!("{name}: steps"), "µs", us(steps)),
        Line::new(format!("{name}: jobs"), "µs", us(driven.work)),
    ]
}

fn produce(topic: Uuid, acks: i16, bytes: usize) -> Bytes {
    let record = RecordToWrite {
        timestamp: 1_700_000_000_000,
        value: Some(Bytes::from(vec![b'x'; bytes - 80])),
        ..Default::default()
    };
    let partition = PartitionProduceData {
        records: Some(encode_batch(BatchOptions::default(), &[record])),
        ..Default::default()
    };
    let topic = TopicProduceData {
        topic_id: topic,
        partition_data: vec![partition],
        ..Default::default()
    };
    let request = ProduceRequest {
        acks,
        timeout_ms: 30_000,
        topic_data: vec![topic],
        ..Default::default()
    };
    frame(13, &request)
}

fn fetch(topic: Uuid, fetch_offset: i64, bytes: i32) -> Bytes {
    let partition = FetchPartition {
        fetch_offset,
        partition_max_bytes: bytes,
        ..Default::default()
    };
    let request = FetchRequest {
        max_wait_ms: 500,
        min_bytes: 1,
        max_bytes: bytes,
        topics: vec![FetchTopic {
            topic_id: topic,
            partitions: vec![partition],
            ..Default::default()
        }],
        ..Default::default()
    };
    frame(17, &request)
}

/// Requests of the hot path.
pub fn measure() -> Vec<Line> {
    let config = Config::single(1, &["/d"], &[]).expect("a good configuration");
    let mut disk = Disk::formatted(&config);
    disk.forgetful = true;
    let mut driven = Driven::start(config, disk, ClockId::Monotonic);
    let topic = driven.create("t".to_owned(), 1);
    let mut lines = Vec::new();
    for (acks, name) in [(1, "acks=1"), (-1, "acks=all")] {
        for bytes in [1_000, 16_384, 65_536] {
            let name = format!("produce {bytes} bytes, {name}");
            lines.extend(cost(&mut driven, &name, &produce(topic, acks, bytes)));
        }
    }
    let partitions = driven.node.partitions();
    let end = partitions.iter().next().expect("ours").high_watermark().0;
    for bytes in [65_536, 1_048_576] {
        // The last batches, 64 KiB each, are in memory.
        let frame = fetch(topic, end - 20, bytes);
        lines.extend(cost(&mut driven, &format!("fetch {bytes} bytes"), &frame));
    }
    lines
}
