//! The waits of a partition leader, on real processes: for its own sync, a joining follower, and the deletion on all live replicas.

use std::thread;
use std::time::Duration;

use kafka_protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use kafka_protocol::messages::{
    BrokerId, CreateTopicsRequest, DeleteRecordsRequest, DeleteRecordsResponse, TopicName,
};
use kafka_protocol::records::Compression;
use rustix::process::Signal;
use trialog_tests::broker::{self, Setup};
use trialog_tests::client::{Client, PLAIN, batch, text};
use trialog_tests::cluster::Cluster;
use trialog_tests::links::Links;
use trialog_tests::wait::until;

const TOPIC: &str = "t";
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;

#[test]
fn a_sole_replica_lists_and_deletes_what_acks_1_has_just_acknowledged() {
    let (_home, broker) = Setup::serve(broker::target());
    let mut client = broker.client();
    client.create_topic(TOPIC, 1, &[]).expect("a topic");
    for _ in 0..50 {
        let end = produce(&mut client);
        assert_eq!(client.offset_of(TOPIC, 0, LATEST).ok(), Some((0, end)));
    }
    for round in 0..10 {
        let end = produce(&mut client);
        let offset = if round % 2 == 0 { end } else { LATEST };
        let response = client.call(2, &deletion(offset)).expect("a response");
        assert_eq!(result_of(&response), (0, end));
    }
}

#[test]
fn a_distant_follower_rejoins_the_isr_under_steady_writes() {
    let disk = tempfile::tempdir().expect("a directory");
    let mut links = Links::default();
    let mut cluster = Cluster::start_apart(disk.path(), &mut links, &[]);
    let mut client = cluster.running(0).client();
    let mut writer = cluster.running(0).client();
    create(&mut client, &[1, 2, 3]);
    cluster.stop(2);
    until("node 3 has left the ISR", || isr_size(&mut client) == 2);
    links.delay(3, Duration::from_millis(70));
    thread::scope(|scope| {
        let rejoin = scope.spawn(|| {
            cluster.restart(2);
            until("node 3 is back in the ISR", || isr_size(&mut client) == 3);
        });
        while !rejoin.is_finished() {
            produce(&mut writer);
            thread::sleep(Duration::from_millis(2));
        }
    });
}

#[test]
fn delete_records_waits_for_a_live_follower_outside_the_isr() {
    let properties = [
        ("replica.lag.time.max.ms", "1000"),
        ("broker.session.timeout.ms", "120000"),
    ];
    let mut cluster = Cluster::start_separate(1, &properties);
    let mut client = cluster.running(0).client();
    create(&mut client, &[1, 2]);
    let end = produce(&mut client);
    until("the record is committed", || {
        client.offset_of(TOPIC, 0, LATEST).ok() == Some((0, end))
    });
    cluster.signal(1, Signal::STOP);
    produce(&mut client);
    until("node 2 has left the ISR", || isr_size(&mut client) == 1);

    let request = client.send(2, &deletion(end)).expect("sent");
    client.timeout(Duration::from_millis(700));
    assert!(
        client.stream().peek(&mut [0]).is_err(),
        "the leader responded while node 2 still had the record"
    );
    cluster.signal(1, Signal::CONT);
    client.timeout(Duration::from_secs(60));
    let response = client
        .receive::<DeleteRecordsRequest>(2, request)
        .expect("a response");
    assert_eq!(result_of(&response), (0, end));

    until("node 2 is back in the ISR", || isr_size(&mut client) == 2);
    cluster.stop(0);
    let mut client = cluster.running(1).client();
    until("node 2 leads", || {
        matches!(client.offset_of(TOPIC, 0, EARLIEST), Ok((0, _)))
    });
    assert_eq!(client.offset_of(TOPIC, 0, EARLIEST).ok(), Some((0, end)));
}

/// Creates one partition with `min.insync.replicas=2`, led by the broker of `client`.
fn create(client: &mut Client, replicas: &[i32]) {
    let assignment = CreatableReplicaAssignment::default()
        .with_broker_ids(replicas.iter().copied().map(BrokerId).collect());
    let minimum = CreatableTopicConfig::default()
        .with_name(text("min.insync.replicas"))
        .with_value(Some(text("2")));
    let topic = CreatableTopic::default()
        .with_name(TopicName(text(TOPIC)))
        .with_num_partitions(-1)
        .with_replication_factor(-1)
        .with_assignments(vec![assignment])
        .with_configs(vec![minimum]);
    let response = client
        .call(7, &CreateTopicsRequest::default().with_topics(vec![topic]))
        .expect("a response");
    assert_eq!(response.topics[0].error_code, 0);
    until("the leader serves", || {
        client.offset_of(TOPIC, 0, LATEST).ok() == Some((0, 0))
    });
}

/// Writes one record with `acks=1` and returns the offset after it.
fn produce(client: &mut Client) -> i64 {
    let records = batch(&[b"value".to_vec()], PLAIN, Compression::None);
    let (error, offset) = client.produce(TOPIC, 0, 1, records).expect("a response");
    assert_eq!(error, 0);
    offset + 1
}

fn isr_size(client: &mut Client) -> usize {
    client.metadata().expect("metadata").topics[0].partitions[0]
        .isr_nodes
        .len()
}

fn deletion(offset: i64) -> DeleteRecordsRequest {
    let partition = DeleteRecordsPartition::default().with_offset(offset);
    let topic = DeleteRecordsTopic::default()
        .with_name(TopicName(text(TOPIC)))
        .with_partitions(vec![partition]);
    DeleteRecordsRequest::default()
        .with_topics(vec![topic])
        .with_timeout_ms(60_000)
}

/// The error code and the low watermark.
fn result_of(response: &DeleteRecordsResponse) -> (i16, i64) {
    let result = &response.topics[0].partitions[0];
    (result.error_code, result.low_watermark)
}
