//! The memory that a node needs for each producer id, transactional id, group and share group.
//!
//! Each figure is the growth of the resident memory. The cache is tiny, and a first part of the
//! items is not counted, so that the node's buffers have their size by then.

use trialog_tests::broker::{Broker, Kind, Setup};
use trialog_tests::client::{Client, Producer, batch_at, now_ms};
use trialog_tests::share;
use trialog_tests::transactional::call;
use trialog_tests::wait::{until, until_some};
use trialog_wire::wire::share_fetch_request::FetchPartition;
use trialog_wire::wire::{ErrorCode, FindCoordinatorRequest, InitProducerIdRequest};

use crate::Line;
use crate::round_trips::{WIDE, WIDE_PARTITIONS, commit, is_committed, is_produced, produce};

pub fn measure() -> Vec<Line> {
    let mut lines = producers();
    let kilobytes = [
        ("a transactional id", each(&start(), 10_000, init)),
        ("a group with one offset", each(&start(), 4_000, add_group)),
        ("a share group on 1,000 partitions", share_groups()),
    ];
    lines.extend(kilobytes.map(|(what, bytes)| Line::new(what, "kB", bytes / 1e3)));
    lines
}

fn start() -> Broker {
    let setup = Setup::temporary(Kind::Trialog)
        .measured()
        .with("trialog.cache.bytes", "1048576")
        .with("group.share.assignment.interval.ms", "0");
    let node = setup.format_and_start();
    (node.client().create_topic(WIDE, WIDE_PARTITIONS, &[])).expect("a topic");
    node
}

/// The bytes for each of `count` items, which `add` creates by their index.
fn each(node: &Broker, count: i64, mut add: impl FnMut(&mut Client, i64)) -> f64 {
    let (client, uncounted) = (&mut node.client(), count / 4);
    (0..uncounted).for_each(|index| add(client, index));
    let before = node.resident_bytes();
    (uncounted..uncounted + count).for_each(|index| add(client, index));
    node.resident_bytes().saturating_sub(before) as f64 / count as f64
}

/// A producer that has written once is idle when new ones follow. A second write makes it active.
fn producers() -> Vec<Line> {
    let node = start();
    let lines = [(0, "an idle", 600), (1, "an active", 120)].map(|(sequence, kind, count)| {
        let bytes = each(&node, count, |client, id| {
            let producer = Producer {
                id,
                epoch: 0,
                sequence,
            };
            let batch = batch_at(now_ms(), &[Vec::new()], producer);
            let request = produce(WIDE, WIDE_PARTITIONS, batch);
            assert!(is_produced(&call(client, 9, &request)));
        });
        let what = format!("{kind} producer id on one replica");
        Line::new(what, "kB", bytes / f64::from(WIDE_PARTITIONS) / 1e3)
    });
    lines.into()
}

fn init(client: &mut Client, index: i64) {
    let request = InitProducerIdRequest {
        transactional_id: Some(format!("transaction-{index}").into()),
        transaction_timeout_ms: 60_000,
        ..Default::default()
    };
    until_served(client, 1, |client| {
        call(client, 4, &request).error_code == ErrorCode::NONE
    });
}

fn add_group(client: &mut Client, index: i64) {
    let request = commit(&format!("group-{index}"), WIDE, 1);
    until_served(client, 0, |client| is_committed(&call(client, 8, &request)));
}

/// A connection may have only a few share sessions, so each member has its own.
fn share_groups() -> f64 {
    let (node, mut members) = (start(), Vec::new());
    each(&node, 24, |_, index| {
        let mut member = node.client();
        add_share_group(&mut member, index);
        members.push(member);
    })
}

/// A member joins, and fetches from all partitions.
fn add_share_group(client: &mut Client, index: i64) {
    let group = format!("share-{index}");
    let join = share::heartbeat(&group, 0, WIDE);
    until_served(client, 0, |client| {
        call(client, 1, &join).error_code == ErrorCode::NONE
    });
    let assigned = until_some("the member has partitions", || {
        call(client, 1, &join).assignment?.topic_partitions.pop()
    });
    let mut fetch = share::fetch(&group, 0, 0, &[assigned.topic_id]);
    let partition = |partition_index| FetchPartition {
        partition_index,
        ..Default::default()
    };
    fetch.topics[0].partitions = (0..WIDE_PARTITIONS).map(partition).collect();
    fetch.max_wait_ms = 200;
    assert_eq!(call(client, 2, &fetch).error_code, ErrorCode::NONE);
}

/// Repeats `request` until the topic of the coordinators with this `key_type` exists and is loaded.
fn until_served(client: &mut Client, key_type: i8, request: impl Fn(&mut Client) -> bool) {
    let find = FindCoordinatorRequest {
        key: "any".into(),
        key_type,
        ..Default::default()
    };
    until("the coordinator serves", || {
        let is_served = request(client);
        if !is_served {
            call(client, 3, &find);
        }
        is_served
    });
}
