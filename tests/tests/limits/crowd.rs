//! The receive windows of producers among many connections.
//!
//! A request that arrives completely while the node is stopped needs only one round trip.

use std::collections::BTreeMap;
use std::fs;

use kafka_protocol::records::Compression;
use trialog_tests::broker::{Broker, Kind, Setup};
use trialog_tests::client::{Client, PLAIN, PRODUCE, batch, produce_request};
use trialog_tests::wait::until;

/// As many for each byte of memory as 9,600 on a node with 1 GiB.
const CONNECTIONS: usize = 600;
const MEMORY_BYTES: usize = 64 << 20;
const REQUEST_BYTES: usize = 30_000;

#[test]
fn a_rare_request_needs_one_round_trip_beside_idle_connections() {
    let (node, _idle) = start_with_crowd();
    let mut producer = node.client();
    let id = send(&mut producer);
    assert_eq!(producer.produced(id).unwrap().0, 0);
    node.pause_during(|| {
        send(&mut producer);
        until("the whole request has arrived", || {
            unread_bytes(&node).get(&port(&mut producer)) > Some(&REQUEST_BYTES)
        });
    });
}

#[test]
fn a_crowd_of_producers_gets_only_the_windows_that_memory_allows() {
    let (node, mut crowd) = start_with_crowd();
    for producer in &mut crowd {
        let id = send(producer);
        assert_eq!(producer.produced(id).unwrap().0, 0);
    }
    node.pause_during(|| {
        for producer in &mut crowd {
            send(producer);
        }
        let unread = unread_bytes(&node).into_values();
        let complete = unread.filter(|bytes| *bytes > REQUEST_BYTES).count();
        // The first 130 have large buffers anyway, and the budget has a few dozen loans.
        assert!((1..CONNECTIONS / 3).contains(&complete), "{complete}");
    });
}

fn start_with_crowd() -> (Broker, Vec<Client>) {
    let setup = Setup::temporary(Kind::Trialog);
    let setup = setup.with("trialog.memory.bytes", &MEMORY_BYTES.to_string());
    let node = setup.format_and_start();
    node.client().create_topic("t", 1, &[]).unwrap();
    let connect = |_| {
        let mut client = node.client();
        client.metadata().unwrap();
        // The client's kernel keeps what the node's does not take.
        rustix::net::sockopt::set_socket_send_buffer_size(client.stream(), 200_000).unwrap();
        client
    };
    let crowd = Vec::from_iter((0..CONNECTIONS).map(connect));
    (node, crowd)
}

fn send(producer: &mut Client) -> i32 {
    let records = batch(&[vec![7; REQUEST_BYTES]], PLAIN, Compression::None);
    let request = produce_request("t", 0, 1, records);
    producer.send(PRODUCE, &request).unwrap()
}

fn port(client: &mut Client) -> u16 {
    client.stream().local_addr().unwrap().port()
}

/// The bytes in each of the node's receive buffers, by the client's port.
fn unread_bytes(node: &Broker) -> BTreeMap<u16, usize> {
    let bootstrap = node.bootstrap();
    let node_port: usize = bootstrap.rsplit_once(':').unwrap().1.parse().unwrap();
    let after_colon = |field: &str| usize::from_str_radix(field.split_once(':')?.1, 16).ok();
    let table = fs::read_to_string("/proc/net/tcp").unwrap();
    let sockets = table.lines().filter_map(|line| {
        let fields = Vec::from_iter(line.split_whitespace());
        (after_colon(fields[1])? == node_port).then_some(())?;
        Some((after_colon(fields[2])? as u16, after_colon(fields[4])?))
    });
    sockets.collect()
}
