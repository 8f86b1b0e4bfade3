//! One client sends one request at a time to one node: a small and a large request of each common kind.

use std::time::{Duration, Instant};

use bytes::Bytes;
use trialog_tests::broker::{Broker, Kind, Setup};
use trialog_tests::client::{Client, PLAIN, batch_at, now_ms};
use trialog_tests::transactional::{Transactional, call};
use trialog_tests::wait::until;
use trialog_wire::wire::fetch_request::{FetchPartition, FetchTopic};
use trialog_wire::wire::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use trialog_wire::wire::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use trialog_wire::wire::produce_request::{PartitionProduceData, TopicProduceData};
use trialog_wire::wire::{
    self, DescribeLogDirsRequest, ErrorCode, FetchRequest, ListGroupsRequest, ListOffsetsRequest,
    MetadataRequest, OffsetCommitRequest, OffsetFetchRequest, ProduceRequest, Request,
};

use crate::Line;

/// A topic with one partition of [`LONG_BATCHES`], which is larger than Trialog's cache.
const LONG: &str = "long";
const LONG_BATCHES: i64 = 40_000;
const RECORDS_PER_BATCH: i64 = 16;
/// A topic with [`WIDE_PARTITIONS`].
pub const WIDE: &str = "wide";
pub const WIDE_PARTITIONS: i32 = 1_000;
const GROUPS: usize = 1_000;
const LATEST: i64 = -1;
/// Lets the JVM compile the request's path.
const KAFKA_WARM_UP: Duration = Duration::from_secs(4);
const MEASURED: Duration = Duration::from_secs(1);

/// Requests that are sent in turn, and then again.
struct Case {
    name: String,
    frames: Vec<Bytes>,
    /// Panics unless a response frame reports success.
    check: Box<dyn Fn(Bytes)>,
}

pub fn measure() -> Vec<Line> {
    // Each batch of the long log is a millisecond later than the previous one.
    let first_ms = now_ms() - LONG_BATCHES;
    let cases = cases(first_ms);
    let [ours, kafka] = [Kind::Trialog, Kind::Kafka].map(|kind| {
        let broker = Setup::temporary(kind).measured().format_and_start();
        fill(&broker, first_ms);
        Vec::from_iter(cases.iter().map(|case| case.time(&broker, kind)))
    });
    let figures = cases.iter().zip(ours).zip(kafka);
    let lines = figures.flat_map(|((case, ours), kafka)| {
        [(0, "ms"), (1, "CPU ms")]
            .map(|(at, unit)| Line::beside(&case.name, unit, ours[at], kafka[at]))
    });
    lines.collect()
}

fn fill(broker: &Broker, first_ms: i64) {
    let client = &mut broker.client();
    client.create_topic(LONG, 1, &[]).expect("a topic");
    (client.create_topic(WIDE, WIDE_PARTITIONS, &[])).expect("a topic");
    let values = vec![vec![7; 1_000]; RECORDS_PER_BATCH as usize];
    let mut batch = batch_at(0, &values, PLAIN).to_vec();
    for at in 0..LONG_BATCHES {
        set_timestamp(&mut batch, first_ms + at);
        let response = call(client, 9, &produce(LONG, 1, batch.clone().into()));
        assert!(is_produced(&response));
    }
    let recent = batch_at(first_ms, &values[..1], PLAIN);
    assert!(is_produced(&call(
        client,
        9,
        &produce(WIDE, WIDE_PARTITIONS, recent)
    )));
    // This creates the topic of offsets.
    Transactional::connect(&broker.bootstrap(), "unused", LONG)
        .stable_offset()
        .expect("a coordinator");
    for group in 0..GROUPS {
        let request = commit(&format!("group-{group}"), WIDE, 1);
        until("the coordinator serves", || {
            is_committed(&call(client, 8, &request))
        });
    }
}

fn set_timestamp(batch: &mut [u8], timestamp: i64) {
    batch[27..43].copy_from_slice([timestamp.to_be_bytes(); 2].as_flattened());
    let crc = wire::batch::crc32c(&batch[21..]);
    batch[17..21].copy_from_slice(&crc.to_be_bytes());
}

fn cases(first_ms: i64) -> Vec<Case> {
    // A stride without a common divisor visits batches all over the log.
    let scattered = || (0..20_000).map(|at| at * 7_919 % LONG_BATCHES);
    let mut cases = vec![
        Case::new(
            "look up a time in 640 MB",
            6,
            scattered().map(|at| list_offsets(LONG, 1, first_ms + at)),
            is_found,
        ),
        Case::new(
            "fetch 16 KB from anywhere in 640 MB",
            11,
            scattered().map(|at| fetch(at * RECORDS_PER_BATCH)),
            |response| {
                let records = &response.responses[0].partitions[0].records;
                records.as_ref().is_some_and(|records| !records.is_empty())
            },
        ),
    ];
    for count in [1, WIDE_PARTITIONS] {
        let name = |action: &str| format!("{action}, {count} of {WIDE_PARTITIONS} partitions");
        let group = format!("commits-{count}");
        let offsets = OffsetFetchRequest {
            group_id: group.clone().into(),
            topics: None,
            ..Default::default()
        };
        let record = batch_at(now_ms(), &[vec![7; 100]], PLAIN);
        cases.extend([
            Case::new(
                name("look up a time"),
                6,
                [list_offsets(WIDE, count, first_ms)],
                is_found,
            ),
            Case::new(
                name("look up the end"),
                6,
                [list_offsets(WIDE, count, LATEST)],
                is_found,
            ),
            Case::new(
                name("write a record"),
                9,
                [produce(WIDE, count, record)],
                is_produced,
            ),
            Case::new(
                name("commit offsets"),
                8,
                [commit(&group, WIDE, count)],
                is_committed,
            ),
            Case::new(name("fetch offsets"), 7, [offsets], move |response| {
                response.topics[0].partitions.len() == count as usize
            }),
        ]);
    }
    let all_topics = MetadataRequest {
        topics: None,
        ..Default::default()
    };
    let all_logs = DescribeLogDirsRequest {
        topics: None,
        ..Default::default()
    };
    cases.extend([
        Case::new("describe all topics", 9, [all_topics], |response| {
            response.topics.len() > 2
        }),
        Case::new("describe all logs", 4, [all_logs], |response| {
            response.results[0].topics.len() > 2
        }),
        Case::new(
            format!("list {GROUPS} groups"),
            4,
            [ListGroupsRequest::default()],
            |response| response.groups.len() >= GROUPS,
        ),
    ]);
    cases
}

impl Case {
    fn new<R: Request>(
        name: impl Into<String>,
        version: i16,
        requests: impl IntoIterator<Item = R>,
        has_succeeded: impl Fn(&R::Response) -> bool + 'static,
    ) -> Case {
        let encode = |request| {
            let frame = wire::request_frame(version, 0, Some("bench".into()), &request);
            frame.expect("it fits its version").to_bytes()
        };
        let check = move |frame| {
            let (_, response) = wire::decode_response::<R>(frame, version).expect("a response");
            assert!(has_succeeded(&response), "{:?} has failed", R::API);
        };
        Case {
            name: name.into(),
            frames: requests.into_iter().map(encode).collect(),
            check: Box::new(check),
        }
    }

    /// The milliseconds of one request: by the clock, and of the broker's CPU time.
    fn time(&self, broker: &Broker, kind: Kind) -> [f64; 2] {
        let (client, mut frames) = (&mut broker.client(), self.frames.iter().cycle());
        let warm_up = if kind == Kind::Kafka {
            KAFKA_WARM_UP
        } else {
            KAFKA_WARM_UP / 10
        };
        self.repeat(client, &mut frames, warm_up);
        let (start, cpu_seconds) = (Instant::now(), broker.cpu_seconds());
        let count = self.repeat(client, &mut frames, MEASURED);
        let seconds = [
            start.elapsed().as_secs_f64(),
            broker.cpu_seconds() - cpu_seconds,
        ];
        seconds.map(|seconds| 1e3 * seconds / f64::from(count))
    }

    /// Returns the number of requests. Decoding would slow the client, so it checks only a sample.
    fn repeat<'a>(
        &self,
        client: &mut Client,
        frames: impl Iterator<Item = &'a Bytes>,
        duration: Duration,
    ) -> u32 {
        let (end, mut count) = (Instant::now() + duration, 0_u32);
        for frame in frames.take_while(|_| Instant::now() < end) {
            client.send_frame(frame).expect("an open connection");
            let response = client.frame().expect("a response");
            if count.is_multiple_of(100) {
                (self.check)(response);
            }
            count += 1;
        }
        count
    }
}

pub fn produce(topic: &'static str, partitions: i32, batch: Bytes) -> ProduceRequest {
    let partition = |index| PartitionProduceData {
        index,
        records: Some(batch.clone()),
        ..Default::default()
    };
    ProduceRequest {
        acks: -1,
        timeout_ms: 30_000,
        topic_data: vec![TopicProduceData {
            name: topic.into(),
            partition_data: (0..partitions).map(partition).collect(),
            ..Default::default()
        }],
        ..Default::default()
    }
}

pub fn is_produced(response: &wire::ProduceResponse) -> bool {
    let mut results = response.responses[0].partition_responses.iter();
    results.all(|result| result.error_code == ErrorCode::NONE)
}

fn list_offsets(topic: &'static str, partitions: i32, timestamp: i64) -> ListOffsetsRequest {
    let partition = |partition_index| ListOffsetsPartition {
        partition_index,
        timestamp,
        ..Default::default()
    };
    ListOffsetsRequest {
        replica_id: -1,
        topics: vec![ListOffsetsTopic {
            name: topic.into(),
            partitions: (0..partitions).map(partition).collect(),
            ..Default::default()
        }],
        ..Default::default()
    }
}

fn is_found(response: &wire::ListOffsetsResponse) -> bool {
    (response.topics[0].partitions.iter()).all(|result| result.offset >= 0)
}

fn fetch(fetch_offset: i64) -> FetchRequest {
    FetchRequest {
        max_wait_ms: 500,
        min_bytes: 1,
        topics: vec![FetchTopic {
            topic: LONG.into(),
            partitions: vec![FetchPartition {
                fetch_offset,
                partition_max_bytes: 16 << 10,
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    }
}

pub fn commit(group: &str, topic: &str, partitions: i32) -> OffsetCommitRequest {
    let partition = |partition_index| OffsetCommitRequestPartition {
        partition_index,
        ..Default::default()
    };
    OffsetCommitRequest {
        group_id: group.to_owned().into(),
        topics: vec![OffsetCommitRequestTopic {
            name: topic.to_owned().into(),
            partitions: (0..partitions).map(partition).collect(),
            ..Default::default()
        }],
        ..Default::default()
    }
}

pub fn is_committed(response: &wire::OffsetCommitResponse) -> bool {
    let mut results = response.topics[0].partitions.iter();
    results.all(|result| result.error_code == ErrorCode::NONE)
}
