//! Sources that lose records: a topic is deleted, recreated or truncated, or overtakes the backup.

use std::fs;
use std::process::Command;

use serde_json::json;
use trialog_tests::broker::run;
use trialog_tests::client::{PLAIN, now_ms};
use trialog_tests::wait::{TIMEOUT, until};

use super::harness::{Backup, Service, Topics, start_node, start_node_with};

#[test]
fn the_error_for_a_deleted_topic_names_the_point_that_has_it() {
    let node = start_node();
    let backup = Backup::temporary();
    node.create_numbered("kept", 1);
    node.create_numbered("t", 3);
    node.commit("g", "t", 2);
    backup.run_once(&node);
    node.cli().text("topic delete t");
    backup.run_once(&node);
    backup.run_once(&node);

    backup
        .spawn_restore(&node, "--topic t")
        .fails(1, "pass --point 1");
    backup.restore(&node, "--topic t --point 1");
    node.append("t", 3..4);
    node.assert_numbered("t", 0..4);
    assert_eq!(node.committed("g", "t"), Some(2));
}

#[test]
fn a_recreated_topic_starts_a_new_history() {
    let node = start_node();
    let backup = Backup::temporary();
    node.create_numbered("t", 2);
    let service = Service::start(&backup, &node.bootstrap(), "--interval 200ms");
    let point = service.await_point();
    // The new log is longer, so the backup's next fetch offset is valid in it.
    service.process.pause_during(|| {
        node.cli().text("topic delete t");
        node.create_topic("t", 1, &[]);
        node.cli().pipe("produce t", "a\nb\nc\n");
    });
    service.await_warning("topic t was deleted");
    service.await_point();
    drop(service);

    backup.restore(&node, "--topic t --as new");
    assert_eq!(node.read("new"), node.read("t"));
    backup.restore(&node, &format!("--topic t --as old --point {point}"));
    node.assert_numbered("old", 0..2);
}

#[test]
fn a_truncated_topic_starts_a_new_history() {
    let mut node = start_node();
    let backup = Backup::temporary();
    let topics = ["regrown", "shorter"];
    for topic in topics {
        node.create_numbered(topic, 2);
    }
    let data = node.data().to_owned();
    let snapshot = node.home().join("snapshot");
    node.while_stopped(|| {
        run(
            Command::new("cp").arg("-a").args([&data, &snapshot]),
            TIMEOUT,
        );
    });
    for topic in topics {
        node.append(topic, 2..4);
    }
    node.commit("g", "regrown", 4);
    backup.run_once(&node);

    node.while_stopped(|| {
        fs::remove_dir_all(&data).expect("a log directory");
        fs::rename(&snapshot, &data).expect("a snapshot");
    });
    // This batch has the offsets of the lost one.
    node.cli().pipe("produce regrown", "a\nb\n");
    let point = backup.run_once(&node);

    let target = start_node();
    backup.restore(&target, "");
    assert!(target.committed("g", "regrown") <= Some(2));
    for topic in topics {
        let mut ended = point["ended"].as_array().expect("a list").iter();
        let ended = ended.find(|ended| ended["topic"] == topic).expect(topic);
        assert_eq!(ended["cause"], "truncated");
        assert_eq!(ended["last_point"], 1);
        assert_eq!(target.read(topic), node.read(topic));
        backup.restore(
            &target,
            &format!("--point 1 --topic {topic} --as old-{topic}"),
        );
        target.assert_numbered(&format!("old-{topic}"), 0..4);
    }
}

#[test]
fn records_that_were_deleted_before_their_backup_are_reported() {
    let node = start_node();
    let backup = Backup::temporary();
    node.create_numbered("t", 2);
    assert_eq!(backup.run_once(&node)["holes"], json!({}));
    node.append("t", 2..4);
    node.append("t", 4..7);
    node.cli().text("topic delete-records t --before 5");

    let mut service = Service::start(&backup, &node.bootstrap(), "--interval 200ms");
    service.await_warning("t-0 has a hole: the source deleted offsets 2 to 4");
    service.await_point();
    service
        .metrics
        .await_value("trialog_backup_skipped_offsets_total", 3.0);
    service.process.stop();

    assert_eq!(
        backup.json("backup verify")["holes"],
        json!({"t-0": {"start": 2, "end": 5}})
    );
    backup.restore(&node, "--topic t --as after");
    node.assert_numbered("after", 5..7);
    backup.restore(&node, "--topic t --as before --point 1");
    node.assert_numbered("before", 0..2);
}

#[test]
fn the_purge_of_a_backfill_is_named() {
    let (node, backup) = (start_node(), Backup::temporary());
    node.create_topic("t", 1, &[]);
    backup.run_once(&node);
    node.append_as(PLAIN, now_ms() - 8 * 86_400_000, "t", 0..2);
    backup.run_once(&node);
    node.cli().text("topic delete-records t --before end");
    backup.run_once(&node);
    backup.run_once(&node);
    let list = backup.json("backup list");
    let ended = &list["points"].as_array().unwrap().last().unwrap()["ended"];
    assert_eq!(ended[0]["cause"], "purged", "{list}");
}

#[test]
fn the_last_point_before_a_purge_is_named() {
    let node = start_node_with(&[
        ("log.retention.check.interval.ms", "50"),
        ("log.initial.task.delay.ms", "0"),
    ]);
    let backup = Backup::temporary();
    let purges = [
        ("by-request", "topic delete-records by-request --before end"),
        ("by-size", "topic alter by-size -X retention.bytes=1"),
        ("by-time", "topic alter by-time -X retention.ms=1"),
    ];
    for (topic, _) in purges {
        node.create_topic(topic, 1, &[("segment.ms", "1")]);
        node.append(topic, 0..2);
        node.cli().pipe(&format!("produce {topic}"), "last");
    }
    backup.run_once(&node);
    for (topic, command) in purges {
        node.cli().text(command);
        until("the records are deleted", || {
            node.client()
                .offset_of(topic, 0, -2)
                .is_ok_and(|(_, start)| start > 0)
        });
    }
    backup.run_once(&node);
    backup.run_once(&node);

    let ended = &backup.json("backup list")["points"][2]["ended"];
    for (index, (topic, _)) in purges.into_iter().enumerate() {
        assert_eq!(
            json!([
                ended[index]["topic"],
                ended[index]["cause"],
                ended[index]["last_point"]
            ]),
            json!([topic, "purged", 1])
        );
        let mut restore =
            backup.spawn_restore(&node, &format!("--topic {topic} --as new --dry-run"));
        assert_eq!(restore.wait(), 0);
        assert!(
            restore.stderr().contains("pass --point 1"),
            "{}",
            restore.stderr()
        );
    }
}
