//! Many producers of large requests on a node with little memory: all are served, and none is closed.

use std::io::Write;
use std::thread;

use kafka_protocol::records::Compression;
use rustix::process::Signal;
use trialog_extension::Report;
use trialog_extension::report::memory::{BudgetReport, MemoryReport};
use trialog_tests::broker::{Broker, Kind, Setup};
use trialog_tests::cli::{Cli, Outcome};
use trialog_tests::client::{Client, PLAIN, PRODUCE, batch};
use trialog_tests::cluster::{Cluster, NODES};
use trialog_tests::transactional::call;
use trialog_tests::wait::{TIMEOUT, until};
use trialog_wire::wire::fetch_request::{FetchPartition, FetchTopic};
use trialog_wire::wire::produce_request::{PartitionProduceData, TopicProduceData};
use trialog_wire::wire::{FetchRequest, ProduceRequest, Request, request_frame};

const MIB: u64 = 1 << 20;
const HOUR_MS: &str = "3600000";
const PROPERTIES: [(&str, &str); 4] = [
    ("trialog.memory.bytes", "536870912"),
    ("trialog.slow.client.timeout.ms", HOUR_MS),
    ("replica.lag.time.max.ms", HOUR_MS),
    ("broker.session.timeout.ms", HOUR_MS),
];
/// What a slow producer sends at first.
const START_BYTES: usize = 20_000;

#[test]
fn slow_producers_are_all_served_and_delay_no_fast_one() {
    let (_home, broker) = Setup::serve_with(Kind::Trialog, &PROPERTIES);
    broker.client().create_topic("t", 1, &[]).unwrap();
    let request = produce_frame();
    let (start, rest) = request.split_at(START_BYTES);
    let slow = Vec::from_iter((0..200).map(|_| begin(&broker, start)));
    // Half of the budget of 32 MiB holds 16 requests.
    until("the others wait", || {
        budget(&broker, 1, "frames").waiting == 184
    });
    let mut fast = begin(&broker, &[]);
    for _ in 0..10 {
        finish(&mut fast, &request);
    }
    until("status names the budget", || {
        let Outcome {
            code, stdout: text, ..
        } = broker.cli().status(&[]);
        code == 1 && text.contains("`frames` (32 MiB) of broker 1 keeps 184 connections waiting")
    });
    let report = broker.cli().status(&["--json"]).json();
    let budgets = report["nodes"][0]["memory_budgets"].as_array().unwrap();
    let frames = budgets.iter().find(|row| row["name"] == "frames").unwrap();
    assert_eq!(frames["waiting"], 184);
    assert!(
        frames["used_bytes"].as_u64().unwrap() < 24 * MIB,
        "{frames}"
    );
    thread::scope(|scope| {
        for mut client in slow {
            scope.spawn(move || finish(&mut client, rest));
        }
    });
    until("the memory is returned", || {
        budget(&broker, 1, "frames").used_bytes == 0
    });
    broker.cli().await_health();
}

#[test]
fn a_large_fetch_of_a_follower_does_not_wait_behind_clients() {
    let properties = [("trialog.memory.bytes", "67108864"), PROPERTIES[1]];
    let (_home, broker) = Setup::serve_with(Kind::Trialog, &properties);
    let partitions = (0..3_000).map(|partition| FetchPartition {
        partition,
        ..Default::default()
    });
    let request = FetchRequest {
        topics: vec![FetchTopic {
            topic: "t".into(),
            partitions: partitions.collect(),
            ..Default::default()
        }],
        ..Default::default()
    };
    let of_consumer = frame(12, "consumer", &request);
    let incomplete = &of_consumer[..of_consumer.len() * 2 / 3];
    let _stalled = Vec::from_iter((0..60).map(|_| begin(&broker, incomplete)));
    until("the budget is spent", || {
        budget(&broker, 1, "frames").waiting > 10
    });
    let mut follower = begin(&broker, &frame(12, "broker-2-fetcher", &request));
    follower.frame().expect("a response");
}

#[test]
fn a_stalled_producer_is_closed_only_while_another_waits() {
    let properties = [
        ("trialog.memory.bytes", "67108864"),
        ("trialog.slow.client.timeout.ms", "100"),
    ];
    let (_home, broker) = Setup::serve_with(Kind::Trialog, &properties);
    broker.client().create_topic("t", 1, &[]).unwrap();
    let request = produce_frame();
    let (start, rest) = request.split_at(START_BYTES);
    let mut alone = begin(&broker, start);
    thread::sleep(std::time::Duration::from_secs(2));
    finish(&mut alone, rest);
    // Two of them fit.
    let _stalled = [(); 3].map(|()| begin(&broker, start));
    until("one is closed", || {
        broker.log_tail().contains("it sent only 19996 of")
    });
}

#[test]
fn produce_requests_stay_unread_while_earlier_ones_fill_their_budget() {
    const PRODUCERS: usize = 200;
    let mut cluster = Cluster::start_separate(1, &PROPERTIES);
    let mut client = cluster.running(0).client();
    until("all brokers are known", || {
        client.metadata().unwrap().brokers.len() == NODES
    });
    let cli = Cli(cluster.running(0).bootstrap());
    cli.text("topic create t --partitions 1 --replication-factor 2");
    cli.pipe("produce t", "first");
    let metadata = client.metadata().unwrap();
    let replicas = &metadata.topics[0].partitions[0].replica_nodes;
    let [leader, follower] = [0, 1].map(|index| replicas[index].0 as usize - 1);
    cluster.signal(follower, Signal::STOP);
    let request = &produce_frame();
    let before = cluster.running(leader).resident_bytes();
    thread::scope(|scope| {
        let broker = &*cluster.running(leader);
        for _ in 0..PRODUCERS {
            let mut client = begin(broker, &[]);
            scope.spawn(move || finish(&mut client, request));
        }
        let requests = || budget(broker, replicas[0].0, "requests");
        until("most producers wait", || {
            let requests = requests();
            requests.waiting > PRODUCERS / 2 && requests.wait_ms > 2_000
        });
        let (pending, taken) = (
            requests().used_bytes,
            broker.resident_bytes().saturating_sub(before),
        );
        cluster.signal(follower, Signal::CONT);
        // The budget, and the frames that were arriving when it filled.
        assert!(pending <= 65 * MIB, "{pending}");
        assert!(taken < 160 * MIB, "{taken}");
    });
}

fn frame<R: Request>(version: i16, client_id: &'static str, request: &R) -> Vec<u8> {
    let parts = request_frame(version, 0, Some(client_id.into()), request).unwrap();
    parts.slices().concat()
}

/// A request of 1 MB for the topic `t`.
fn produce_frame() -> Vec<u8> {
    let records = batch(&[vec![7; 1_000_000]], PLAIN, Compression::None);
    let request = ProduceRequest {
        acks: -1,
        timeout_ms: i32::MAX,
        topic_data: vec![TopicProduceData {
            name: "t".into(),
            partition_data: vec![PartitionProduceData {
                records: Some(records),
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    frame(PRODUCE, "producer", &request)
}

/// A new connection that has sent `bytes`.
fn begin(broker: &Broker, bytes: &[u8]) -> Client {
    let mut client = broker.client();
    client.timeout(TIMEOUT);
    client.stream().set_write_timeout(Some(TIMEOUT)).unwrap();
    client.stream().write_all(bytes).unwrap();
    client
}

/// Sends the end of a Produce request, and expects success.
fn finish(client: &mut Client, bytes: &[u8]) {
    client.stream().write_all(bytes).unwrap();
    assert_eq!(client.produced(0).unwrap().0, 0);
}

fn budget(broker: &Broker, id: i32, name: &str) -> BudgetReport {
    let response = call(&mut broker.client(), 4, &MemoryReport::request(id));
    let mut budgets = MemoryReport::read(&response).unwrap().budgets.into_iter();
    budgets.find(|budget| budget.name == name).unwrap()
}
