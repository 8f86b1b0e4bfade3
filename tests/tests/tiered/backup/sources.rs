//! Unusual sources and stores.

use std::collections::BTreeSet;

use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{GroupId, OffsetCommitRequest, TopicName};
use serde_json::json;
use trialog_tests::broker::full_or_smoke;
use trialog_tests::client::{Producer, text};
use trialog_tests::wait::Wait;

use super::harness::proxy::{Proxy, Quirks};
use super::harness::{Backup, Topics, now_ms, reader, start_node, start_node_with};
use crate::tiered::s3::mock::{Mock, Response};

#[test]
fn a_key_that_was_deleted_during_a_pause_does_not_return() {
    let node = start_node();
    let backup = Backup::temporary();
    node.create_topic(
        "t",
        1,
        &[
            ("cleanup.policy", "compact"),
            ("segment.ms", "1"),
            ("delete.retention.ms", "1000"),
        ],
    );
    node.cli().pipe("produce t -K :", "deleted:1\nkept:1\n");
    backup.run_once(&node);
    node.cli().pipe("produce t -K : -Z", "deleted:\n");
    Wait::SLOW.until("the tombstone is removed", || {
        node.cli().pipe("produce t -K :", "last:1\n");
        node.read("t").records.range(..3).count() == 1
    });
    backup.run_once(&node);
    backup.restore(&node, "--topic t --as restored --set cleanup.policy=delete");
    let keys = node
        .read("restored")
        .records
        .into_values()
        .filter_map(|record| record.key);
    assert_eq!(
        BTreeSet::from_iter(keys),
        ["kept", "last"].map(str::to_owned).into()
    );
}

#[test]
fn the_largest_producer_id_is_restored() {
    let node = start_node();
    let backup = Backup::temporary();
    node.create_topic("t", 1, &[]);
    node.append_as(
        Producer {
            id: i64::MAX,
            epoch: 0,
            sequence: 0,
        },
        now_ms(),
        "t",
        0..2,
    );
    backup.run_once(&node);
    backup.restore(&node, "--topic t --as restored");
    node.assert_numbered("restored", 0..2);
}

/// JSON has six bytes for each zero, which is more than 512 MiB at the full size.
#[test]
fn offsets_with_long_metadata_are_restored() {
    let node = start_node_with(&[("trialog.max.coordinator.bytes", "1000000000")]);
    let (backup, metadata) = (Backup::temporary(), "\0".repeat(4096));
    node.create_topic("t", 32, &[]);
    node.commit("g0", "t", 0);
    let (mut client, groups) = (node.client(), full_or_smoke(700, 10));
    for group in 0..groups {
        let partitions = (0..32).map(|index| {
            OffsetCommitRequestPartition::default()
                .with_partition_index(index)
                .with_committed_metadata(Some(text(&metadata)))
        });
        let topic = OffsetCommitRequestTopic::default()
            .with_name(TopicName(text("t")))
            .with_partitions(partitions.collect());
        let request = OffsetCommitRequest::default()
            .with_group_id(GroupId(text(&format!("g{group}"))))
            .with_topics(vec![topic]);
        assert_eq!(
            client.call(8, &request).expect("a response").topics[0].partitions[0].error_code,
            0
        );
    }
    backup.run_once(&node);
    assert_eq!(backup.run_once(&node)["groups"], groups);
    let target = start_node();
    backup.restore(&target, "--groups g1");
    assert_eq!(
        reader::committed(&target.bootstrap(), "g1", "t", 31).map(|(offset, _)| offset),
        Some(0)
    );
    let again = Backup::temporary();
    again.run_once(&target);
    let point = super::access::decompressed(&again);
    assert_eq!(
        String::from_utf8_lossy(&point).matches("\"zstd\"").count(),
        32
    );
    assert!(point.len() < 32 * 4096);
}

#[test]
fn a_source_may_list_no_replicas_and_no_idle_groups_and_keep_tombstones_for_ever() {
    let node = start_node();
    let backup = Backup::temporary();
    node.create_numbered("t", 3);
    node.commit("seen", "t", 1);
    backup.run_once(&node);
    node.commit("seen", "t", 2);
    node.commit("named", "t", 3);
    let property = Some(("delete.retention.ms", "-1"));
    let proxy = Proxy::start(
        &node,
        Quirks {
            hides_replicas: true,
            hides_groups: true,
            property,
            ..Quirks::default()
        },
    );
    backup.json(&format!(
        "backup run --once --groups s.* --groups named -b {}",
        proxy.cli().0
    ));

    let target = start_node();
    assert_eq!(
        backup.restore(&target, "")["groups"],
        json!(["named", "seen"])
    );
    assert_eq!(target.committed("seen", "t"), Some(2));
    assert_eq!(
        target.properties("t")["delete.retention.ms"],
        i64::MAX.to_string()
    );
    target.assert_numbered("t", 0..3);
}

#[test]
fn a_store_without_conditional_writes_works_with_a_warning() {
    let (mock, node) = (Mock::http(), start_node());
    let backup = Backup::s3(&mock.endpoint());
    node.create_numbered("t", 2);
    for (point, status) in [(1, 501), (2, 400)] {
        mock.inject(move |request| {
            let is_conditional = request.headers.contains_key("if-none-match");
            is_conditional.then(|| Response::error(request, status, "NotImplemented"))
        });
        let mut run = backup.spawn_once(&node);
        assert_eq!(run.wait(), 0);
        assert!(run.stderr().contains("no conditional writes"));
        assert_eq!(backup.json("backup verify")["point"], point);
    }
}
