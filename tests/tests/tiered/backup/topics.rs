//! What a restore gives a topic, and which topics it leaves alone.

use serde_json::json;
use trialog_tests::broker::Broker;
use trialog_tests::client::{PLAIN, Producer};
use trialog_tests::wait::until;

use super::harness::{Backup, Topics, now_ms, sample, start_node, start_node_with};

#[test]
fn records_offsets_and_properties_survive_a_restore_of_a_restored_cluster() {
    let source = start_node();
    let backup = Backup::temporary();
    sample::back_up(&source, &backup);
    let expected = sample::describe(&source);

    let first = start_node();
    let outcome = backup.restore(&first, "");
    assert_eq!(outcome["topics"], json!(["orders", "payments", "state"]));
    assert_eq!(outcome["groups"], json!(["billing"]));
    assert_eq!(sample::describe(&first), expected);

    let second = start_node();
    let backup = Backup::temporary();
    backup.run_once(&first);
    backup.restore(&second, "");
    assert_eq!(sample::describe(&second), expected);
}

/// Each cluster gives its first producer the same id, and all batches have the same sequences.
#[test]
fn a_new_producer_is_not_taken_for_a_restored_one() {
    let append = |node: &Broker, offset: i64| {
        let (id, epoch) = node.client().init_producer_id().expect("an id");
        let producer = Producer {
            id,
            epoch,
            sequence: 0,
        };
        node.append_as(producer, now_ms(), "t", offset..offset + 2);
        id
    };
    let mut node = start_node();
    node.create_topic("t", 1, &[]);
    let id = append(&node, 0);
    for offset in [2, 4] {
        let backup = Backup::temporary();
        backup.run_once(&node);
        node = start_node();
        backup.restore(&node, "");
        assert_eq!(append(&node, offset), id);
    }
    node.assert_numbered("t", 0..6);
}

#[test]
fn a_restore_never_overwrites_a_topic() {
    let source = start_node();
    let backup = Backup::temporary();
    source.create_numbered("absent", 2);
    source.create_numbered("present", 3);
    source.commit("g", "present", 3);
    backup.run_once(&source);

    let target = start_node();
    target.create_numbered("present", 1);
    for flags in ["", "--topic absent --as present"] {
        backup
            .spawn_restore(&target, flags)
            .fails(1, "topic present exists");
    }
    let plan = backup.restore(&target, "--skip-existing --dry-run");
    assert_eq!(plan["skipped"], json!(["present"]));
    assert_eq!(target.topics(), ["present"]);

    assert_eq!(
        backup.restore(&target, "--skip-existing")["topics"],
        json!(["absent"])
    );
    assert_eq!(
        backup.restore(&target, "--skip-existing")["topics"],
        json!([])
    );
    target.assert_numbered("absent", 0..2);
    target.append("present", 1..2);
    target.assert_numbered("present", 0..2);
    assert_eq!(target.committed("g", "present"), None);
}

#[test]
fn retention_from_the_arrival_stays_if_it_leaves_a_day() {
    const DAY_MS: i64 = 86_400_000;
    let (node, backup) = (start_node_with(&[]), Backup::temporary());
    for (topic, retention_ms) in [("hour", 3_600_000), ("week", 7 * DAY_MS)] {
        node.create_topic(topic, 1, &[("retention.ms", &retention_ms.to_string())]);
        node.append_as(PLAIN, now_ms() - 8 * DAY_MS, topic, 0..2);
    }
    backup.run_once(&node);
    let target = start_node_with(&[]);
    assert_eq!(
        backup.restore(&target, "")["suspended_retention"],
        json!({"hour": 3_600_000})
    );
    assert_eq!(target.properties("week")["retention.ms"], "604800000");
}

#[test]
fn retention_that_would_delete_restored_records_is_suspended() {
    const CHECK_INTERVAL: &str = "log.retention.check.interval.ms";
    // The topics inherit their retention, which the target's default must not replace.
    let source = start_node_with(&[
        ("log.retention.ms", "3600000"),
        (CHECK_INTERVAL, "86400000"),
    ]);
    let backup = Backup::temporary();
    source.create_numbered("recent", 2);
    source.create_topic("old", 1, &[]);
    source.append_as(PLAIN, now_ms() - 7_200_000, "old", 0..2);
    backup.run_once(&source);

    let target = start_node_with(&[
        ("log.retention.ms", "1"),
        (CHECK_INTERVAL, "50"),
        ("trialog.retention.from.arrival", "false"),
    ]);
    assert_eq!(
        backup.restore(&target, "")["suspended_retention"],
        json!({"old": 3_600_000})
    );
    assert_eq!(target.properties("old")["retention.ms"], "-1");
    assert_eq!(target.properties("recent")["retention.ms"], "3600000");

    backup.restore(&target, "--topic old --as expired --apply-retention");
    until("retention has deleted the records", || {
        target.read("expired").offsets == (2..2)
    });
    target.assert_numbered("old", 0..2);
    target.assert_numbered("recent", 0..2);

    let note = "has suspended retention.ms=3600000 of old,";
    target.cli().await_status(&[], note, |status| {
        status.code == 0 && status.stdout.contains(note)
    });
    target
        .cli()
        .text("topic alter old -X retention.ms=86400000");
    target
        .cli()
        .await_status(&[], "the note is gone", |status| {
            !status.stdout.contains("suspended")
        });
}
