//! One consumer reads many remote partitions. The cache, the blocks and the fetches have 1/64 of
//! their default sizes.

use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{FetchRequest, TopicName};
use kafka_protocol::records::Compression;
use trialog_tests::broker::{Kind, Setup, free_address};
use trialog_tests::client::{Client, PLAIN, batch, produce_request, records_of, text};
use trialog_tests::metrics;
use trialog_tests::wait::until;

const SCALE: i32 = 64;
const PARTITIONS: i32 = 100;
const BATCHES: i64 = 32;

#[test]
fn a_consumer_of_100_partitions_downloads_their_records_once() {
    let home = tempfile::tempdir().expect("a home");
    let address = free_address();
    let setup = Setup::new(Kind::Trialog, home.path(), &home.path().join("data"))
        .with_arguments(&["--metrics", &address])
        .with("remote.log.storage.system.enable", "true")
        .with(
            "trialog.remote.url",
            &format!("file://{}/objects", home.path().display()),
        )
        .with(
            "trialog.remote.cache.bytes",
            &((128 << 20) / SCALE).to_string(),
        )
        .with(
            "trialog.remote.part.bytes",
            &((8 << 20) / SCALE).to_string(),
        )
        .with("remote.log.manager.task.interval.ms", "200")
        .with("rlmm.config.remote.log.metadata.topic.num.partitions", "1")
        .with("log.retention.check.interval.ms", "200")
        .with("log.initial.task.delay.ms", "0");
    setup.format();
    let broker = setup.start();
    let mut client = broker.client();
    client
        .create_topic("t", PARTITIONS, &[("retention.ms", "-1")])
        .expect("a topic");
    let stored_bytes = produce(&mut client);
    broker
        .cli()
        .text("topic alter t -X remote.storage.enable=true -X local.retention.bytes=0");
    until("the segments have left the disk", || {
        (0..PARTITIONS).all(|index| {
            !setup
                .data()
                .join(format!("t-{index}/{:020}.log", 0))
                .exists()
        })
    });

    let mut offsets = [0; PARTITIONS as usize];
    until("all records are read", || {
        fetch(&mut client, &mut offsets);
        offsets.iter().all(|offset| *offset == BATCHES)
    });
    let mut ratio = 0.0;
    until("the metric has counted the records", || {
        let (_, body) = metrics::get(&address, "/metrics").expect("metrics");
        let value = body
            .lines()
            .find_map(|line| line.strip_prefix("trialog_remote_downloaded_bytes_total "));
        ratio = value.expect("a metric").parse::<f64>().expect("a number") / stored_bytes as f64;
        ratio >= 1.0
    });
    assert!(ratio <= 1.3, "downloaded {ratio} times the records");
}

/// Returns the bytes in all partitions.
fn produce(client: &mut Client) -> usize {
    let records = batch(&[vec![7; 4100]], PLAIN, Compression::None);
    let mut request = produce_request("t", 0, -1, records.clone());
    let partitions = &mut request.topic_data[0].partition_data;
    *partitions = (0..PARTITIONS)
        .map(|index| partitions[0].clone().with_index(index))
        .collect();
    for _ in 0..BATCHES {
        let response = client.call(9, &request).expect("a response");
        let mut results = response.responses[0].partition_responses.iter();
        assert!(results.all(|result| result.error_code == 0));
    }
    records.len() * BATCHES as usize * PARTITIONS as usize
}

/// Fetches all partitions, those that are furthest behind first.
fn fetch(client: &mut Client, offsets: &mut [i64]) {
    let mut partitions = Vec::from_iter(offsets.iter().zip(0..).map(|(offset, index)| {
        FetchPartition::default()
            .with_partition(index)
            .with_fetch_offset(*offset)
            .with_partition_max_bytes((1 << 20) / SCALE)
    }));
    partitions.sort_by_key(|partition| partition.fetch_offset);
    let topic = FetchTopic::default()
        .with_topic(TopicName(text("t")))
        .with_partitions(partitions);
    let request = FetchRequest::default()
        .with_min_bytes(1)
        .with_max_bytes((50 << 20) / SCALE)
        .with_topics(vec![topic]);
    let response = client.call(12, &request).expect("a response");
    for data in response
        .responses
        .into_iter()
        .flat_map(|topic| topic.partitions)
    {
        let next = &mut offsets[data.partition_index as usize];
        for record in records_of(data.records.unwrap_or_default()).expect("intact batches") {
            assert_eq!(record.offset, *next);
            *next += 1;
        }
    }
}
