//! What remains of a backup that has lost an object.

use std::fs;

use serde_json::json;
use trialog_tests::transactional::Transactional;
use trialog_wire::wire::ErrorCode;

use super::harness::{Backup, Topics, result, start_node};
use crate::tiered::s3::mock::{Mock, Response};

#[test]
fn a_lost_corrupt_or_archived_object_is_repaired_from_the_source() {
    let node = start_node();
    let backup = Backup::temporary();
    node.create_numbered("t", 2);
    backup.run_once(&node);
    node.append("t", 2..4);
    backup.run_once(&node);
    fs::remove_file(backup.path(&backup.data_key(1))).expect("an object");
    fs::write(backup.path(&backup.data_key(2)), [0; 200]).expect("an object");
    result(backup.spawn("backup verify"), 1);
    backup.run_once(&node);
    backup.json("backup verify --point 2");
    backup.restore(&node, "--topic t --as repaired");
    node.assert_numbered("repaired", 0..4);

    let mock = Mock::http();
    let backup = Backup::s3(&mock.endpoint());
    backup.run_once(&node);
    mock.inject(|request| {
        let is_archived =
            request.path.contains("/data/000000000001") && !request.path.ends_with(".rest");
        is_archived.then(|| Response::error(request, 403, "InvalidObjectState"))
    });
    assert!(
        result(backup.spawn("backup verify"), 1)["damage"]
            .to_string()
            .contains("InvalidObjectState")
    );
    backup.run_once(&node);
    backup.restore(&node, "--topic t --as thawed");
    node.assert_numbered("thawed", 0..4);
}

#[test]
fn a_gap_shows_no_aborted_record_and_the_last_intact_point_stays() {
    let node = start_node();
    let backup = Backup::temporary();
    node.create_numbered("t", 1);
    let mut producer = Transactional::connect(&node.bootstrap(), "id", "t");
    assert_eq!(producer.init(5, false), ErrorCode::NONE);
    assert_eq!(producer.produce(12, 0, 0, "aborted"), ErrorCode::NONE);
    backup.run_once(&node);
    assert_eq!(producer.end(5, false), ErrorCode::NONE);
    producer.describe();
    backup.run_once(&node);
    assert_eq!(producer.produce(12, 0, 0, "committed"), ErrorCode::NONE);
    assert_eq!(producer.end(5, true), ErrorCode::NONE);
    producer.describe();
    backup.run_once(&node);
    node.cli().text("topic delete t");
    fs::remove_file(backup.path(&backup.data_key(2))).expect("an object");

    assert_eq!(backup.expire()["oldest_point"], 1);
    backup.spawn_restore(&node, "").fails(1, "--accept-gaps");
    let outcome = backup.restore(&node, "--accept-gaps");
    assert_eq!(outcome["gaps"][0]["offsets"], json!({"start": 2, "end": 3}));
    assert_eq!(node.read("t").values(), ["<record 0>", "committed"]);
}
