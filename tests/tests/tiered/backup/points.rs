//! How points are written, listed and chosen, and which process may write them.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use serde_json::json;
use trialog_tests::broker::{Broker, CLUSTER_ID, binary, previous_release, run};
use trialog_tests::wait::{TIMEOUT, until};

use super::harness::{Backup, Service, Topics, result, start_node};

#[test]
fn each_run_copies_only_new_records_and_each_point_can_be_chosen() {
    let node = start_node();
    let backup = Backup::temporary();
    assert_eq!(result(backup.spawn("backup list"), 1)["count"], 0);
    node.create_numbered("t", 2);
    let first = backup.run_once(&node);
    node.append("t", 2..5);
    let second = backup.run_once(&node);
    node.append("t", 5..6);
    node.cli().text("topic alter t --partitions 2");
    let third = backup.run_once(&node);
    assert_eq!(
        third["topics"],
        json!({"t": [{"start": 0, "end": 6}, {"start": 0, "end": 0}]})
    );
    assert_eq!(backup.occurrences("<record "), 6);
    for key in backup.objects().keys() {
        let mode = fs::metadata(backup.path(key))
            .expect(key)
            .permissions()
            .mode();
        assert_eq!(mode & 0o777, 0o600, "{key}");
    }
    assert_eq!(
        backup.json("backup list --limit 2"),
        json!({"count": 3, "first": 1, "last": 3, "points": [second, third], "errors": []})
    );

    let [first_ms, second_ms] =
        [first, second].map(|point| point["written_ms"].as_i64().expect("a time"));
    for (name, choice, end) in [
        ("newest", String::new(), 6),
        ("numbered", "--point 1".to_owned(), 2),
        ("at", format!("--at {second_ms}"), 5),
        ("before", format!("--at {}", second_ms - 1), 2),
    ] {
        backup.restore(&node, &format!("--topic t --as {name} {choice}"));
        node.assert_numbered(name, 0..end);
    }
    backup
        .spawn_restore(
            &node,
            &format!("--topic t --as early --at {}", first_ms - 1),
        )
        .fails(1, "no point from before that time");
}

#[test]
fn a_writer_stops_when_another_has_written_its_point() {
    let node = start_node();
    let backup = Backup::temporary();
    node.create_numbered("t", 2);
    let mut service = Service::start(&backup, &node.bootstrap(), "--interval 200ms");
    service.await_point();
    service.process.pause_during(|| {
        node.append("t", 2..4);
        backup.run_once(&node);
        node.append("t", 4..6);
    });
    service
        .process
        .fails(1, "another process has written points/");

    backup.restore(&node, "--topic t --as winner");
    node.assert_numbered("winner", 0..4);
    node.cli().text("topic delete winner");
    backup.run_once(&node);
    backup.expire();
    assert_eq!(
        backup.occurrences("<record "),
        6,
        "an expiry deletes the data of the stopped writer"
    );
    backup.restore(&node, "--topic t --as continued");
    node.assert_numbered("continued", 0..6);
}

#[test]
fn another_cluster_can_restore_a_backup_but_not_continue_it() {
    const OTHER_ID: &str = "dHJpYWxvZy10ZXN0cy0wMg";
    let mut node = start_node();
    let backup = Backup::temporary();
    node.create_numbered("t", 2);
    backup.run_once(&node);
    let objects = backup.objects();

    format_again(&mut node, OTHER_ID);
    let message = format!("belongs to cluster {CLUSTER_ID}, but the brokers belong to {OTHER_ID}");
    backup.spawn_once(&node).fails(1, &message);
    backup.restore(&node, "");
    node.assert_numbered("t", 0..2);
    assert_eq!(backup.objects(), objects);
}

#[test]
fn a_cluster_that_is_formatted_again_with_its_id_stops_the_backup() {
    let mut node = start_node();
    let backup = Backup::temporary();
    node.create_numbered("t", 2);
    backup.run_once(&node);

    // Neither of these makes it another cluster, even together.
    let config = node.home().join("server.properties");
    node.while_stopped(|| {
        let mut recover = Command::new(binary());
        run(
            recover.args(["recover", "--yes", "-c"]).arg(config),
            TIMEOUT,
        );
    });
    node.cli().text("topic delete t");
    node.create_numbered("t", 200);
    backup.run_once(&node);

    let run = format!("backup run --interval 200ms -b {}", node.bootstrap());
    let mut service = backup.spawn(&run);
    let count = || backup.json("backup list")["count"].as_u64();
    until("the running backup has a point", || count() > Some(2));
    format_again(&mut node, CLUSTER_ID);
    node.create_numbered("t", 1);
    service.fails(1, "has been formatted again");
    backup
        .spawn_once(&node)
        .fails(1, "back the new cluster up to another");

    node.cli().text("topic delete t");
    backup.restore(&node, "");
    node.assert_numbered("t", 0..200);
}

#[test]
#[ignore = "needs previous"]
fn a_backup_of_the_previous_release_notices_a_new_format_too() {
    let mut node = start_node();
    let backup = Backup::temporary();
    node.create_numbered("t", 2);
    let mut previous = Command::new(previous_release());
    previous.args(["backup", "run", "--once", "-b", &node.bootstrap()]);
    run(previous.arg(backup.path("")), TIMEOUT);

    format_again(&mut node, CLUSTER_ID);
    node.create_numbered("t", 1);
    backup
        .spawn_once(&node)
        .fails(1, "has been formatted again");
}

fn format_again(node: &mut Broker, cluster_id: &str) {
    let data = node.data().to_owned();
    let config = node.home().join("server.properties");
    node.while_stopped(|| {
        fs::remove_dir_all(data).expect("a log directory");
        let mut format = Command::new(binary());
        run(
            format.args(["format", "-t", cluster_id, "-c"]).arg(config),
            TIMEOUT,
        );
    });
}

#[test]
fn a_mistyped_pattern_writes_no_empty_point() {
    let node = start_node();
    let backup = Backup::temporary();
    node.create_numbered("orders", 2);
    backup.run_once(&node);
    backup
        .spawn(&format!(
            "backup run --once --topics ordrs -b {}",
            node.bootstrap()
        ))
        .fails(1, "no topic to back up");
    assert_eq!(backup.json("backup list")["count"], 1);
}

#[test]
fn a_killed_restore_keeps_its_point_through_an_expiry_and_completes_under_a_quota() {
    let node = start_node();
    let backup = Backup::temporary();
    node.create_topic("t", 1, &[]);
    node.cli()
        .pipe("produce t", ("x".repeat(100_000) + "\n").repeat(80));
    backup.run_once(&node);
    node.cli()
        .text("quota set --client-id slow producer_byte_rate=250kB");
    let flags = "--topic t --as restored --at -1ms -X client.id=slow --timeout 9s";
    let end = || {
        node.client()
            .offset_of("restored", 0, -1)
            .expect("a response")
            .1
    };
    let restore = backup.spawn_restore(&node, flags);
    until("the restore has imported records", || end() > 0);
    drop(restore);
    assert!(end() < 80, "the kill came too late");

    node.cli().text("topic delete-records t --before end");
    backup.run_once(&node);
    assert_eq!(backup.expire()["oldest_point"], 1);
    assert_eq!(backup.restore(&node, flags)["point"], 1);
    assert_eq!(node.read("restored").records.len(), 80);
    assert_eq!(backup.expire()["oldest_point"], 2);
}
