//! Clients that stop reading a large response: others are served at once, and the response stays intact.

use std::io::Write;

use kafka_protocol::records::Compression;
use trialog_tests::broker::{Broker, Kind, Setup};
use trialog_tests::client::{Client, PLAIN, batch, records_of};
use trialog_tests::transactional::call;
use trialog_tests::wait::{TIMEOUT, until_some};
use trialog_wire::wire::fetch_request::{FetchPartition, FetchTopic};
use trialog_wire::wire::metadata_request::MetadataRequestTopic;
use trialog_wire::wire::{
    FetchRequest, FetchResponse, MetadataRequest, Request, decode_response, request_frame,
};

const VERSION: i16 = 12;
/// One response exceeds its budget of 2 MiB, and the buffers of its socket.
const RECORD_BYTES: usize = 3 << 20;

fn start(spill_bytes: &str, slow_client_timeout_ms: &str) -> Broker {
    let node = Setup::temporary(Kind::Trialog)
        .with("trialog.memory.bytes", "67108864")
        .with("message.max.bytes", "4000000")
        .with("trialog.response.spill.bytes", spill_bytes)
        .with("trialog.slow.client.timeout.ms", slow_client_timeout_ms)
        .format_and_start();
    let mut client = node.client();
    client.create_topic("t", 1, &[]).unwrap();
    for offset in 0..3 {
        let records = batch(&[value(offset)], PLAIN, Compression::None);
        assert_eq!(client.produce("t", 0, -1, records).unwrap(), (0, offset));
    }
    node
}

fn value(offset: i64) -> Vec<u8> {
    Vec::from_iter((offset as u8..251).cycle().take(RECORD_BYTES))
}

fn fetch(offset: i64) -> FetchRequest {
    FetchRequest {
        // It also waits this long for memory.
        max_wait_ms: 600_000,
        min_bytes: 1,
        max_bytes: 1,
        topics: vec![FetchTopic {
            topic: "t".into(),
            partitions: vec![FetchPartition {
                fetch_offset: offset,
                partition_max_bytes: 1,
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    }
}

/// A client that has received the start of its response, and reads nothing.
fn freeze<R: Request>(node: &Broker, request: &R) -> Client {
    let mut client = node.client();
    client.timeout(TIMEOUT);
    let frame = request_frame(VERSION, 0, None, request).unwrap().to_bytes();
    client.stream().write_all(&frame).unwrap();
    client.stream().peek(&mut [0]).expect("a response");
    client
}

fn assert_has_record(response: &FetchResponse, offset: i64) {
    let records = response.responses[0].partitions[0].records.as_ref();
    let records = records_of(records.expect("records").to_bytes()).unwrap();
    assert!(records[0].value.as_deref() == Some(&value(offset)[..]));
}

#[test]
fn paused_consumers_delay_no_other_and_continue_after_their_records_are_deleted() {
    let node = start("100000000", "3600000");
    let paused = [0, 1].map(|offset| (freeze(&node, &fetch(offset)), offset));
    let other = &mut node.client();
    assert_has_record(&call(other, VERSION, &fetch(2)), 2);

    node.cli().text("topic delete t");
    for (mut client, offset) in paused {
        let frame = client.frame().expect("the rest of the response");
        let (_, response) = decode_response::<FetchRequest>(frame, VERSION).unwrap();
        assert_has_record(&response, offset);
        client.metadata().expect("the next response");
    }
    assert!(!node.log().contains("spill_failed"), "{}", node.log_tail());
}

#[test]
fn clients_that_freeze_after_a_large_metadata_request_delay_no_other() {
    let node = start("100000000", "3600000");
    let topics = (0..10_000).map(|index| MetadataRequestTopic {
        name: Some(format!("{index:0240}").into()),
        ..Default::default()
    });
    let request = MetadataRequest {
        topics: Some(topics.collect()),
        allow_auto_topic_creation: false,
        ..Default::default()
    };
    for mut client in [(); 3].map(|()| freeze(&node, &request)) {
        let frame = client.frame().expect("the rest of the response");
        let (_, response) = decode_response::<MetadataRequest>(frame, VERSION).unwrap();
        assert_eq!(response.topics.len(), 10_000);
    }
}

#[test]
fn a_paused_consumer_is_closed_if_the_file_cannot_take_its_response() {
    let node = start("1", "3000");
    let _paused = freeze(&node, &fetch(0));
    assert_has_record(&call(&mut node.client(), VERSION, &fetch(1)), 1);
    until_some("the log explains both", || {
        let log = node.log();
        (log.contains("spill_failed") && log.contains("client_stalled")).then_some(())
    });
}
