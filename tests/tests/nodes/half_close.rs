//! Clients that leave a node no time: a timeout of 0, or a half-close right after their requests.

use std::io::Read;
use std::net::Shutdown;

use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{FetchRequest, MetadataRequest, ProduceRequest, TopicName};
use kafka_protocol::records::Compression;
use trialog_tests::broker::{Kind, Setup, free_address};
use trialog_tests::client::{Client, FETCH, PLAIN, PRODUCE, batch, produce_request, text};
use trialog_tests::tls;

#[test]
fn a_single_replica_acknowledges_a_produce_with_a_timeout_of_zero() {
    let (_home, node) = Setup::serve(Kind::Trialog);
    let mut client = node.client();
    client.create_topic("t", 1, &[]).unwrap();
    for offset in 0..5 {
        let id = client.send(PRODUCE, &produce().with_timeout_ms(0)).unwrap();
        assert_eq!(client.produced(id).unwrap(), (0, offset));
    }
}

#[test]
fn every_request_before_a_half_close_gets_its_response() {
    // More than a connection may have pending, so that it is paused when its input ends.
    const PRODUCES: i64 = 600;
    let secure = free_address();
    let setup = Setup::temporary(Kind::Trialog).with_listener("SECURE", "SSL", &secure);
    let node = tls::with_stores(setup).format_and_start();
    node.client().create_topic("t", 1, &[]).unwrap();
    let encrypted = Client::connect_tls(&secure, &tls::context(None)).unwrap();
    for (mut client, first) in [(node.client(), 0), (encrypted, PRODUCES)] {
        let end = first + PRODUCES;
        let produces = (first..end).map(|offset| (client.send(PRODUCE, &produce()), offset));
        let produces = Vec::from_iter(produces);
        let fetch = client.send(FETCH, &long_poll(end)).unwrap();
        let metadata = client.send(12, &MetadataRequest::default()).unwrap();
        client.stream().shutdown(Shutdown::Write).unwrap();

        for (id, offset) in produces {
            assert_eq!(client.produced(id.unwrap()).unwrap(), (0, offset));
        }
        let fetched = client.receive::<FetchRequest>(FETCH, fetch).unwrap();
        assert_eq!(fetched.responses[0].partitions[0].high_watermark, end);
        client.receive::<MetadataRequest>(12, metadata).unwrap();
        // The node closes its side. With TLS, an alert precedes that.
        client.stream().read_to_end(&mut Vec::new()).unwrap();
    }
}

fn produce() -> ProduceRequest {
    let records = batch(&[b"a".to_vec()], PLAIN, Compression::None);
    produce_request("t", 0, -1, records)
}

fn long_poll(offset: i64) -> FetchRequest {
    let partition = FetchPartition::default().with_fetch_offset(offset);
    let topic = FetchTopic::default()
        .with_topic(TopicName(text("t")))
        .with_partitions(vec![partition]);
    FetchRequest::default()
        .with_max_wait_ms(200)
        .with_min_bytes(1)
        .with_topics(vec![topic])
}
