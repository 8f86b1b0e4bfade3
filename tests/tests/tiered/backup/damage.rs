//! A missing or damaged object is an error, and never results in a shorter topic.

use std::fs;
use std::path::Path;
use trialog_tests::broker::Broker;

use serde_json::json;

use super::harness::{Backup, Topics, now_ms, result, start_node};

#[derive(Clone, Copy)]
enum Fault {
    Remove,
    Truncate,
    FlipBit,
}

impl Fault {
    /// Returns the intact object.
    fn inject(self, path: &Path) -> Vec<u8> {
        let intact = fs::read(path).expect("an object");
        let last = intact.len() - 1;
        let changed = match self {
            Fault::Remove => fs::remove_file(path),
            Fault::Truncate => fs::write(path, &intact[..last]),
            Fault::FlipBit => {
                let mut corrupt = intact.clone();
                corrupt[last] ^= 1;
                fs::write(path, corrupt)
            }
        };
        changed.expect("a writable directory");
        intact
    }
}

#[test]
fn damaged_data_names_its_offsets_and_spares_other_topics() {
    let backup = three_points(&start_node());
    let key = backup.data_key(2);
    for (fault, cause) in [
        (Fault::Remove, "is missing"),
        (Fault::Truncate, "is truncated"),
        (Fault::FlipBit, "is damaged: a checksum is wrong"),
    ] {
        check_damage_and_repair(&backup, &key, fault, &format!("{key} {cause}"));
    }
}

#[test]
fn a_lost_index_is_an_error_once_its_point_has_expired() {
    let backup = three_points(&start_node());
    let key = "indexes/000000000002";
    // The point has a copy, from which the expiry repairs the index.
    Fault::Remove.inject(&backup.path(key));
    backup.json("backup verify");
    assert_eq!(backup.expire()["oldest_point"], 3);
    backup.json("backup verify");
    for fault in [Fault::Remove, Fault::FlipBit] {
        check_damage_and_repair(&backup, key, fault, "their index is missing or damaged");
    }
}

#[test]
fn no_command_silently_falls_back_from_a_lost_newest_point() {
    let source = start_node();
    let backup = three_points(&source);
    let target = start_node();
    let key = "points/000000000003";
    for (fault, cause) in [
        (Fault::FlipBit, "is damaged"),
        (Fault::Truncate, "is damaged"),
        (Fault::Remove, "is missing"),
    ] {
        fault.inject(&backup.path(key));
        let objects = backup.objects();
        let message = format!("{key} {cause}");
        backup.spawn_restore(&target, "").fails(1, &message);
        backup.spawn("backup verify").fails(1, &message);
        backup.spawn("backup expire --keep 1ms").fails(1, &message);
        let listing = result(backup.spawn("backup list"), 1);
        assert!(
            listing["errors"].to_string().contains(&message),
            "{listing}"
        );
        assert_eq!(backup.objects(), objects);
    }
    assert!(target.topics().is_empty());

    backup.spawn_once(&source).fails(1, "is missing");

    // The error offers these two ways out.
    backup.restore(&target, "--point 2");
    target.assert_numbered("t", 0..5);
    Fault::Remove.inject(&backup.path("indexes/000000000003"));
    backup.run_once(&source);
    backup.restore(&target, "--topic t --as continued");
    target.assert_numbered("continued", 0..7);
}

#[test]
fn a_backup_continues_from_the_point_before_a_corrupt_one() {
    let (source, target) = (start_node(), start_node());
    let backup = three_points(&source);
    Fault::FlipBit.inject(&backup.path("points/000000000003"));
    source.append("t", 7..9);
    check_continues(&backup, &source, 3, 2);

    // The version has no checksum, and now reads as 3.
    let path = backup.path("points/000000000004");
    let mut object = fs::read(&path).expect("a point");
    object["trialog-backup ".len()] ^= 1;
    fs::write(path, object).expect("a writable directory");
    check_continues(&backup, &source, 4, 2);

    backup.restore(&target, "--point 2 --topic t --as earlier");
    target.assert_numbered("earlier", 0..5);
    let expiry = backup.expire();
    assert_eq!(
        (&expiry["points"], &expiry["oldest_point"]),
        (&json!(4), &json!(5))
    );
    backup.json("backup list");
    backup.restore(&target, "--topic t --topic intact");
    target.assert_numbered("t", 0..9);
    target.assert_numbered("intact", 0..3);

    Fault::FlipBit.inject(&backup.path("points/000000000005"));
    let mut run = backup.spawn_once(&source);
    run.fails(1, "no earlier point is intact");
}

/// Point 4 lacks `t`, but point 5 continues that topic from point 3.
#[test]
fn an_abandoned_point_that_is_intact_again_lets_no_needed_object_expire() {
    let source = start_node();
    let backup = three_points(&source);
    let address = source.bootstrap();
    backup.json(&format!("backup run --once --topics intact -b {address}"));
    let path = backup.path("points/000000000004");
    let intact = Fault::FlipBit.inject(&path);
    check_continues(&backup, &source, 4, 3);
    fs::write(path, intact).expect("a writable directory");

    // A restore of point 4 would make that one the oldest.
    let hold = format!("holds/000000000004-{}-1", now_ms() + 3_600_000);
    fs::create_dir_all(backup.path("holds")).expect("a writable directory");
    fs::write(backup.path(&hold), "trialog-backup 2 hold\n").expect("a writable directory");
    assert_eq!(backup.expire()["oldest_point"], 3);
    backup.json("backup verify --point 4");
    backup.json("backup verify --point 5");
}

#[test]
fn a_backup_does_not_pass_over_the_point_of_a_later_release() {
    let source = start_node();
    let backup = three_points(&source);
    for folder in ["points", "indexes"] {
        let path = backup.path(&format!("{folder}/000000000003"));
        fs::write(path, "trialog-backup 3\n").expect("a writable directory");
    }
    let objects = backup.objects();
    backup.spawn_once(&source).fails(1, "has format version 3");
    assert_eq!(backup.objects(), objects);
}

/// The next run names both points, takes a new number, and changes no existing object.
fn check_continues(backup: &Backup, source: &Broker, corrupt: u64, intact: u64) {
    let before = backup.objects();
    let mut run = backup.spawn_once(source);
    assert_eq!(run.wait(), 0, "{}", run.stderr());
    let warnings = run.stderr();
    assert!(
        warnings.contains(&format!("points/{corrupt:012} "))
            && warnings.contains(&format!("continues from point {intact},")),
        "{warnings}"
    );
    assert_eq!(backup.json("backup verify")["point"], corrupt + 1);
    let after = backup.objects();
    for (key, object) in &before {
        assert!(after.get(key) == Some(object), "{key} has changed");
    }
}

/// The second point adds only the offsets `2..5` of `t`. The others have data of both topics.
fn three_points(source: &Broker) -> Backup {
    let backup = Backup::temporary();
    source.create_numbered("t", 2);
    source.create_numbered("intact", 1);
    backup.run_once(source);
    source.append("t", 2..5);
    backup.run_once(source);
    source.append("t", 5..7);
    source.append("intact", 1..3);
    backup.run_once(source);
    backup
}

/// `key` is an object of the second point.
fn check_damage_and_repair(backup: &Backup, key: &str, fault: Fault, cause: &str) {
    let intact = fault.inject(&backup.path(key));
    let damage = json!([
        {"topic": "t", "partition": 0, "offsets": {"start": 2, "end": 5}, "cause": cause}
    ]);
    assert_eq!(result(backup.spawn("backup verify"), 1)["damage"], damage);

    let target = start_node();
    let outcome = result(backup.spawn_restore(&target, ""), 1);
    assert_eq!(outcome["damage"], damage);
    assert_eq!(outcome["topics"], json!(["intact"]));
    target.append("intact", 3..4);
    target.assert_numbered("intact", 0..4);
    target.assert_rejects_writes("t");

    fs::write(backup.path(key), intact).expect("a writable directory");
    backup.restore(&target, "--topic t");
    target.append("t", 7..8);
    target.assert_numbered("t", 0..8);
}
