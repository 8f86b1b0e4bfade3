//! The offsets of consumer groups and share groups.

use serde_json::json;
use trialog_tests::transactional::Transactional;
use trialog_tests::wait::until;
use trialog_wire::wire::ErrorCode;

use super::harness::{Backup, Service, Topics, start_node};

#[test]
fn the_selected_groups_continue_inside_the_restored_log() {
    let source = start_node();
    let backup = Backup::temporary();
    source.create_numbered("t", 5);
    for (group, offset) in [("behind", 1), ("ahead", 9), ("excluded", 3)] {
        source.commit(group, "t", offset);
    }
    source
        .cli()
        .text("group reset workers --share --topic t --to 3");
    source
        .cli()
        .text("group config workers -X share.isolation.level=read_committed");
    source.cli().text("topic delete-records t --before 2");
    backup.run_once(&source);

    let target = start_node();
    let outcome = backup.restore(&target, "--topic t --as renamed --exclude-groups ex.*");
    assert_eq!(outcome["groups"], json!(["ahead", "behind", "workers"]));
    assert_eq!(target.committed("behind", "renamed"), Some(2));
    assert_eq!(target.committed("ahead", "renamed"), Some(5));
    assert_eq!(target.committed("excluded", "renamed"), None);
    assert!(
        target
            .cli()
            .text("group config workers")
            .contains("read_committed")
    );
    assert_eq!(
        target.cli().text("consume renamed --share workers -n 2"),
        "<record 3>\n<record 4>\n"
    );
}

#[test]
fn a_group_with_members_holds_back_a_restore_unless_the_topic_is_renamed() {
    let source = start_node();
    let backup = Backup::temporary();
    source.create_numbered("t", 3);
    source.commit("g", "t", 2);
    backup.run_once(&source);

    let target = start_node();
    target.create_numbered("other", 1);
    target.commit("g", "other", 0);
    let mut member = target.cli().spawn("consume other -g g");
    until("the group has a member", || {
        target.cli().json("group describe g")["state"] == "Stable"
    });
    assert_eq!(
        backup.restore(&target, "--topic t --as renamed")["active_groups"],
        json!(["g"])
    );
    target.append("renamed", 3..4);
    backup
        .spawn_restore(&target, "")
        .fails(1, "have members, so they cannot get their offsets: g");
    target.assert_rejects_writes("t");
    member.stop();

    // The second run keeps the point of the first.
    source.append("t", 3..9);
    backup.run_once(&source);
    assert_eq!(backup.restore(&target, "")["point"], 1);
    assert_eq!(target.committed("g", "t"), Some(2));
    target.append("t", 3..4);
    target.assert_numbered("t", 0..4);
}

#[test]
fn group_offsets_wait_for_an_open_transaction_and_records_do_not() {
    let source = start_node();
    let backup = Backup::temporary();
    source.create_numbered("input", 2);
    source.create_topic("output", 1, &[]);
    source.commit("g", "input", 1);
    backup.run_once(&source);

    // This is what a backup sees if a commit's marker reaches the group before the output.
    let mut producer = Transactional::connect(&source.bootstrap(), "id", "output");
    assert_eq!(producer.init(5, false), ErrorCode::NONE);
    assert_eq!(producer.produce(12, 0, 0, "result"), ErrorCode::NONE);
    source.commit("g", "input", 2);
    source.append("input", 2..4);
    let service = Service::start(&backup, &source.bootstrap(), "--interval 200ms");
    service.await_point();
    service.await_warning("wait for the open transaction at offset 0 of output-0");

    let target = start_node();
    assert_eq!(backup.restore(&target, "")["aborted"], 1);
    assert_eq!(target.committed("g", "input"), Some(1));
    target.assert_numbered("input", 0..4);
    backup.restore(&target, "--topic input --as alone");
    assert_eq!(
        target.committed("g", "alone"),
        Some(2),
        "only the topic with the transaction lags"
    );
    target.append("output", 2..3);
    assert_eq!(target.read("output").values(), ["<record 2>"]);

    // The next process knows of the transaction only from the last point.
    drop(service);
    assert_eq!(producer.end(5, true), ErrorCode::NONE);
    producer.describe();
    backup.run_once(&source);
    let target = start_node();
    assert_eq!(backup.restore(&target, "")["aborted"], 0);
    assert_eq!(target.committed("g", "input"), Some(2));
    assert_eq!(target.read("output").values(), ["result"]);
}

#[test]
fn group_offsets_are_restored_alone() {
    let node = start_node();
    let backup = Backup::temporary();
    node.create_numbered("t", 5);
    node.commit("g", "t", 3);
    node.commit("other", "t", 1);
    backup.run_once(&node);
    node.cli().text("group delete g");
    node.commit("other", "t", 4);
    for (flags, code, advice) in [
        ("--skip-existing --groups g", 1, "--offsets-only"),
        (
            "--offsets-only --groups typo",
            1,
            "no offsets of the selected groups",
        ),
        ("--offsets-only", 64, "--yes"),
    ] {
        backup.spawn_restore(&node, flags).fails(code, advice);
    }
    assert_eq!(
        backup.restore(&node, "--offsets-only --groups g")["groups"],
        json!(["g"])
    );
    assert_eq!(
        [node.committed("g", "t"), node.committed("other", "t")],
        [Some(3), Some(4)]
    );
}
