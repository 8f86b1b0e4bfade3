//! How long it takes to read and write the messages of the hot path, with records of 64 KiB: to copy those takes above 2,000 ns.

use std::hint::black_box;
use std::time::Instant;

use bytes::Bytes;
use trialog_wire::ids::Uuid;
use trialog_wire::wire::{self, ApiKey, ErrorCode, Message, Reader, RequestHeader};
use wire::{fetch_request, fetch_response, produce_request, produce_response};

use crate::Line;

const RUNS: u32 = 31;
const CALLS: u32 = 20_000;

/// The time of one call in the fastest of some runs, in ns.
fn fastest(what: &str, mut call: impl FnMut()) -> Line {
    let run = |_| {
        let start = Instant::now();
        for _ in 0..CALLS {
            call();
        }
        start.elapsed().as_nanos() as f64 / f64::from(CALLS)
    };
    Line::new(what, "ns", (0..RUNS).map(run).fold(f64::INFINITY, f64::min))
}

/// A frame as a connection gives it: without its length, in shared memory.
fn frame(parts: &wire::Parts) -> Bytes {
    let frame = parts.to_bytes();
    drop(frame.clone());
    frame.slice(4..)
}

fn read_request<M: Message>(frame: &Bytes) {
    let mut reader = Reader::new(black_box(frame).clone());
    let header = RequestHeader::decode(&mut reader).expect("a header");
    black_box(M::decode(&mut reader, header.version).expect("a body"));
}

fn produce(records: &Bytes) -> wire::ProduceRequest {
    let partition = produce_request::PartitionProduceData {
        index: 3,
        records: Some(records.clone()),
        ..Default::default()
    };
    let topic = produce_request::TopicProduceData {
        topic_id: Uuid([7; 16]),
        partition_data: vec![partition],
        ..Default::default()
    };
    wire::ProduceRequest {
        acks: -1,
        timeout_ms: 30_000,
        topic_data: vec![topic],
        ..Default::default()
    }
}

fn produced() -> wire::ProduceResponse {
    let partition = produce_response::PartitionProduceResponse {
        index: 3,
        base_offset: 12_345,
        ..Default::default()
    };
    let topic = produce_response::TopicProduceResponse {
        topic_id: Uuid([7; 16]),
        partition_responses: vec![partition],
        ..Default::default()
    };
    wire::ProduceResponse {
        responses: vec![topic],
        ..Default::default()
    }
}

fn fetch() -> wire::FetchRequest {
    let partition = fetch_request::FetchPartition {
        partition: 3,
        fetch_offset: 12_345,
        partition_max_bytes: 1 << 20,
        ..Default::default()
    };
    let topic = fetch_request::FetchTopic {
        topic_id: Uuid([7; 16]),
        partitions: vec![partition],
        ..Default::default()
    };
    wire::FetchRequest {
        max_wait_ms: 500,
        min_bytes: 1,
        topics: vec![topic],
        ..Default::default()
    }
}

fn fetched(records: &Bytes) -> wire::FetchResponse {
    let partition = fetch_response::PartitionData {
        partition_index: 3,
        error_code: ErrorCode::NONE,
        high_watermark: 12_345,
        records: Some(records.clone().into()),
        ..Default::default()
    };
    let topic = fetch_response::FetchableTopicResponse {
        topic_id: Uuid([7; 16]),
        partitions: vec![partition],
        ..Default::default()
    };
    wire::FetchResponse {
        responses: vec![topic],
        ..Default::default()
    }
}

/// Each message.
pub fn measure() -> Vec<Line> {
    let records = Bytes::from(vec![5; 64 * 1024]);
    drop(records.clone());
    let client = Some(wire::Str::from("producer-1"));
    let (produce_version, fetch_version) = (
        *ApiKey::Produce.versions().end(),
        *ApiKey::Fetch.versions().end(),
    );
    let encoded = wire::request_frame(produce_version, 1, client.clone(), &produce(&records));
    let produce_frame = frame(&encoded.expect("encodes"));
    let encoded = wire::request_frame(fetch_version, 1, client, &fetch());
    let fetch_frame = frame(&encoded.expect("encodes"));
    let (produced, fetched) = (produced(), fetched(&records));
    let encoded_response = wire::response_frame(ApiKey::Fetch, fetch_version, 1, &fetched);
    let fetched_frame = frame(&encoded_response.expect("encodes"));
    vec![
        fastest("read a Produce request, 64 KiB", || {
            read_request::<wire::ProduceRequest>(&produce_frame);
        }),
        fastest("read a Fetch request", || {
            read_request::<wire::FetchRequest>(&fetch_frame);
        }),
        fastest("read a Fetch response, 64 KiB", || {
            let frame = black_box(&fetched_frame).clone();
            let read = wire::decode_response::<wire::FetchRequest>(frame, fetch_version);
            black_box(read.expect("decodes"));
        }),
        fastest("write a Produce response", || {
            let response = black_box(&produced);
            let frame = wire::response_frame(ApiKey::Produce, produce_version, 1, response);
            black_box(frame.expect("encodes"));
        }),
        fastest("write a Fetch response, 64 KiB", || {
            let response = black_box(&fetched);
            let frame = wire::response_frame(ApiKey::Fetch, fetch_version, 1, response);
            black_box(frame.expect("encodes"));
        }),
    ]
}
