//! A point is one cut through all partitions, and only a topic with a problem lags behind it.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use serde_json::{Value, json};
use trialog_tests::broker::Broker;
use trialog_tests::transactional::Transactional;
use trialog_tests::wait::until_some;
use trialog_wire::wire::ErrorCode;

use super::harness::proxy::{Proxy, Quirks};
use super::harness::reader::{self, COMMITTED};
use super::harness::{AUTHORIZER, Backup, Service, Topics, result, start_node, start_node_with};

#[test]
fn transactions_during_a_backlog_are_complete_or_absent() {
    let node = start_node();
    let backup = Backup::temporary();
    node.create_topic("t", 2, &[]);
    node.cli()
        .pipe("produce t -p 0", ("x".repeat(100_000) + "\n").repeat(150));
    let mut producer = Transactional::connect(&node.bootstrap(), "id", "t");
    assert_eq!(producer.init(5, false), ErrorCode::NONE);
    let is_done = AtomicBool::new(false);
    let point = std::thread::scope(|scope| {
        scope.spawn(|| {
            for number in (0..2000).take_while(|_| !is_done.load(Relaxed)) {
                for partition in [0, 1] {
                    assert_eq!(
                        producer.produce(12, partition, 0, &number.to_string()),
                        ErrorCode::NONE
                    );
                }
                assert_eq!(producer.end(5, true), ErrorCode::NONE);
            }
        });
        until_some("a transaction is committed", || {
            (node.client().offset_of("t", 1, -1).ok()?.1 > 2).then_some(())
        });
        let point = backup.run_once(&node);
        is_done.store(true, Relaxed);
        point
    });
    assert_eq!(point["splits"], json!([]));
    backup.restore(&node, "--topic t --as restored");
    let partitions = reader::read(&node.bootstrap(), "restored", COMMITTED);
    assert_eq!(partitions[0].values()[150..], partitions[1].values());
}

#[test]
fn a_commit_with_a_late_marker_is_revoked_or_reported() {
    let node = start_node();
    let proxy = Proxy::start(
        &node,
        Quirks {
            late_partition: Some(1),
            ..Quirks::default()
        },
    );
    for (topic, has_own_epoch) in [("new", true), ("old", false)] {
        let backup = Backup::temporary();
        node.create_topic(topic, 2, &[]);
        let mut producer = Transactional::connect(&node.bootstrap(), topic, topic);
        assert_eq!(producer.init(4, false), ErrorCode::NONE);
        for (partition, value) in [(0, "order"), (1, "payment")] {
            if !has_own_epoch {
                assert_eq!(producer.add_partition(3, partition, false), ErrorCode::NONE);
            }
            assert_eq!(
                producer.produce(11 + i16::from(has_own_epoch), partition, 0, value),
                ErrorCode::NONE
            );
        }
        assert_eq!(
            producer.end(4 + i16::from(has_own_epoch), true),
            ErrorCode::NONE
        );
        producer.describe();
        backup.json(&format!(
            "backup run --once --topics {topic} -b {}",
            proxy.cli().0
        ));

        let mut restore =
            backup.spawn_restore(&node, &format!("--topic {topic} --as {topic}-copy"));
        assert_eq!(restore.wait(), 0);
        let partitions = reader::read(&node.bootstrap(), &format!("{topic}-copy"), COMMITTED);
        let visible = [partitions[0].values(), partitions[1].values()].concat();
        assert_eq!(visible.is_empty(), has_own_epoch, "{visible:?}");
        assert_eq!(
            restore.stderr().contains("in old-0, old-1"),
            !has_own_epoch,
            "{}",
            restore.stderr()
        );
    }
}

#[test]
fn only_an_offline_or_forbidden_topic_lags() {
    let node = start_node_with(&[AUTHORIZER[0], ("allow.everyone.if.no.acl.found", "true")]);
    let backup = Backup::temporary();
    let topics = ["forbidden", "healthy", "offline"];
    topics
        .iter()
        .for_each(|topic| node.create_numbered(topic, 2));
    backup.run_once(&node);
    topics.iter().for_each(|topic| node.append(topic, 2..4));
    node.commit("g", "healthy", 3);
    node.cli().text(
        "acl add --principal ANONYMOUS --topic forbidden --operation describe-configs,describe",
    );
    let proxy = Proxy::start(
        &node,
        Quirks {
            offline: Some("offline"),
            ..Quirks::default()
        },
    );
    let source = proxy.cli().0;

    let point = result(
        backup.spawn(&format!("backup run --once -b {source} --timeout 3s")),
        1,
    );
    let cause = |topic: &str| point["lagging"][topic]["cause"].to_string();
    assert!(
        cause("offline").contains("no leader") && cause("forbidden").contains("ACLs"),
        "{point}"
    );
    let target = start_node();
    backup.restore(&target, "--no-access");
    for (topic, end) in topics.into_iter().zip([2, 4, 2]) {
        target.assert_numbered(topic, 0..end);
    }
    assert_eq!(
        target.committed("g", "healthy"),
        Some(0),
        "the lagging topics may lack its outputs"
    );
    let mut alone = backup.spawn_restore(&target, "--topic healthy --as alone");
    assert_eq!(alone.wait(), 0);
    assert!(alone.stderr().contains("newer than topic forbidden"));
    assert_eq!(target.committed("g", "alone"), Some(3));

    node.append("healthy", 4..5);
    let service = Service::start(&backup, &source, "--interval 500ms --exclude forbidden");
    service.await_warning("topic offline lags");
    until_some("a point has the healthy topic", || {
        let listing: Value = backup.json("backup list --limit 1");
        let point = &listing["points"][0];
        (point["cut_ms"].is_number() && point["topics"]["healthy"][0]["end"] == 5).then_some(())
    });
    proxy.set(Quirks::default());
    service.await_point();
}

#[test]
fn a_hidden_topic_lags_and_its_group_keeps_the_input_that_the_source_deletes() {
    let node = start_node_with(&[AUTHORIZER[0], ("allow.everyone.if.no.acl.found", "true")]);
    let backup = Backup::temporary();
    for topic in ["input", "output"] {
        node.create_numbered(topic, 5);
        node.commit("g", topic, 1);
    }
    backup.run_once(&node);
    node.commit("g", "input", 4);
    node.cli().text("topic delete-records input --before 4");
    node.cli()
        .text("acl add --principal other --topic output --operation read");
    let point = result(backup.spawn_once(&node), 1);
    assert!(
        point["lagging"]["output"]["cause"]
            .to_string()
            .contains("ACLs"),
        "{point}"
    );

    let target = start_node();
    let offsets = |node: &Broker| ["input", "output"].map(|topic| node.committed("g", topic));
    backup.restore(&target, "--topic output");
    backup.restore(&target, "--no-access --skip-existing");
    target.assert_numbered("input", 1..5);
    assert_eq!(offsets(&target), [Some(1), Some(1)]);
    let latest = start_node();
    backup.restore(&latest, "--no-access --latest-offsets");
    assert_eq!(offsets(&latest), [Some(4), Some(1)]);
    for (flags, offset) in [("--latest-offsets", 4), ("", 1)] {
        let flags = format!("--offsets-only --groups g {flags}");
        let mut restore = backup.spawn_restore(&target, &flags);
        assert_eq!(restore.wait(), 0);
        let has_warned = restore.stderr().contains("before the lag of topic output");
        assert_eq!(
            (offsets(&target)[0], has_warned),
            (Some(offset), offset == 1)
        );
    }

    // The source deletes this input before the backup can copy it.
    node.append("input", 5..8);
    node.cli().text("topic delete-records input --before 7");
    result(backup.spawn_once(&node), 1);
    target.cli().text("topic delete input output");
    let mut restore = backup.spawn_restore(&target, "--no-access");
    assert_eq!(restore.wait(), 0);
    assert!(
        restore
            .stderr()
            .contains("group g skips offsets 1 to 6 of input-0"),
        "{}",
        restore.stderr()
    );
    assert_eq!(result(restore, 0)["skipped_input"][0]["offsets"]["end"], 7);
}
