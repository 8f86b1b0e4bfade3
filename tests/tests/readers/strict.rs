//! A reader that fetches as Erlang's brod does, and so skips a record or fails where brod would.

use std::collections::BTreeMap;

use trialog_tests::client::{Client, records_of};
use trialog_tests::transactional::call;
use trialog_tests::wait::{TIMEOUT, Wait};
use trialog_wire::wire::batch::batches;
use trialog_wire::wire::fetch_request::{FetchPartition, FetchTopic};
use trialog_wire::wire::{ErrorCode, FetchRequest};

use super::expected::{Expected, Partition, Record};

/// The highest version of brod. It uses no session.
pub const VERSION: i16 = 10;
const READ_COMMITTED: i8 = 1;
/// The errors after which brod's consumer fetches again. Any other ends its process.
const RETRIED: [ErrorCode; 4] = [
    ErrorCode::REQUEST_TIMED_OUT,
    ErrorCode::LEADER_NOT_AVAILABLE,
    ErrorCode::NOT_LEADER_OR_FOLLOWER,
    ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
];

pub fn read(leader: &str, expected: &Expected) -> BTreeMap<Partition, Vec<Record>> {
    let client = &mut Client::connect(leader).expect("a connection");
    client.timeout(TIMEOUT);
    let mut read = BTreeMap::new();
    for (partition, last) in expected.last_offsets() {
        let (topic, index) = partition;
        let (error, mut next) = client.offset_of(topic, *index, -2).expect("a response");
        assert_eq!(error, 0, "{partition:?}");
        let mut records = Vec::new();
        while next <= last {
            let what = format!("{topic}-{index} has a batch at {next}");
            next = Wait::within(TIMEOUT)
                .until_some(&what, || fetch(client, partition, next, &mut records));
        }
        read.insert(partition.clone(), records);
    }
    read
}

pub fn request(topic: &str, index: i32, offset: i64, max_wait_ms: i32) -> FetchRequest {
    const MAX_BYTES: i32 = 1 << 20;
    FetchRequest {
        max_wait_ms,
        min_bytes: 1,
        max_bytes: MAX_BYTES,
        isolation_level: READ_COMMITTED,
        topics: vec![FetchTopic {
            topic: topic.to_owned().into(),
            partitions: vec![FetchPartition {
                partition: index,
                fetch_offset: offset,
                partition_max_bytes: MAX_BYTES,
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    }
}

/// Returns the next offset to fetch, or `None` if brod would repeat the request.
fn fetch(
    client: &mut Client,
    (topic, index): &Partition,
    offset: i64,
    records: &mut Vec<Record>,
) -> Option<i64> {
    let response = call(client, VERSION, &request(topic, *index, offset, 100));
    assert_eq!(response.error_code, ErrorCode::NONE);
    // A throttled response has no topic.
    let [partition] = &response.responses.first()?.partitions[..] else {
        panic!("not one partition: {response:?}");
    };
    if RETRIED.contains(&partition.error_code) {
        return None;
    }
    assert_eq!(
        partition.error_code,
        ErrorCode::NONE,
        "{topic}-{index} at {offset}"
    );
    let bytes = partition.records.as_ref().expect("records").to_bytes();
    let Some(last) = batches(&bytes).last() else {
        let stable = partition.last_stable_offset.min(partition.high_watermark);
        // brod takes the offset for a compacted one. If it has a record, that is missing in the end.
        return (offset < stable).then_some(offset + 1);
    };
    let header = last.expect("a complete batch").header;
    let fetched = records_of(bytes.clone())
        .expect("valid batches")
        .into_iter();
    let new = fetched.filter(|record| record.offset >= offset);
    records.extend(new.map(|record| Record::new(record.offset, &record.value.unwrap_or_default())));
    Some(header.base_offset.0 + i64::from(header.last_offset_delta) + 1)
}
