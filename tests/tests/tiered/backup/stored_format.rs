//! Every release must restore the backups in `tests/golden/backup-*`. The text beside each is what
//! librdkafka read from its source.
//!
//! `TRIALOG_REWRITE=1 tests/chore test stored_format::` writes both, but only if the text is
//! missing: a backup by newer code would prove nothing about those that users have.

use std::fs;
use std::path::Path;
use std::process::Command;

use trialog_tests::broker::{previous_release, root, run};
use trialog_tests::cli::trialog;
use trialog_tests::wait::TIMEOUT;

use super::harness::{AUTHORIZER, Backup, Topics, sample, start_node, start_node_with};

#[test]
fn a_backup_of_format_1_is_restored() {
    check_restore(1);
}

#[test]
fn a_backup_of_format_2_is_restored() {
    check_restore(2);
}

#[test]
#[ignore = "needs previous"]
fn a_backup_of_the_previous_release_continues() {
    let (node, backup) = (start_node(), Backup::temporary());
    node.create_numbered("t", 2);
    node.commit("g", "t", 1);
    let mut previous = Command::new(previous_release());
    run(
        previous
            .args(["backup", "run", "--once", "-b", &node.bootstrap()])
            .arg(backup.path("")),
        TIMEOUT,
    );
    node.append("t", 2..4);
    let location = backup.path("").display().to_string();
    let verdict = trialog(&["backup", "verify", &location]).stdout;
    assert!(verdict.contains("The point is intact"), "{verdict}");
    let point = backup.run_once(&node);
    assert!(
        point["point"] == 2 && point["unknown_splits"] == false,
        "{point}"
    );
    assert_eq!(backup.occurrences("<record "), 4);
    backup.expire();
    backup.restore(&node, "--topic t --as restored");
    node.assert_numbered("restored", 0..4);
    assert_eq!(node.committed("g", "restored"), Some(1));
}

fn check_restore(version: u8) {
    let directory = root().join(format!("tests/golden/backup-{version}"));
    let text = directory.with_extension("txt");
    if std::env::var_os("TRIALOG_REWRITE").is_some() && !text.exists() {
        fs::write(&text, generate(&directory)).expect("a writable tree");
    }
    let expected = fs::read_to_string(text).expect("the text of the stored backup");
    // A restore writes its hold.
    let backup = Backup::temporary();
    run(
        Command::new("cp")
            .arg("-R")
            .args([directory.join("."), backup.path("")]),
        TIMEOUT,
    );
    let objects = backup.objects();
    for (key, object) in &objects {
        assert!(
            object.starts_with(format!("trialog-backup {version} ").as_bytes()),
            "{key}"
        );
    }

    let target = start_node_with(&AUTHORIZER);
    assert_eq!(backup.json("backup verify")["unknown_splits"], version == 1);
    backup.restore(&target, "--yes");
    assert_eq!(sample::describe(&target), expected);
    assert_eq!(target.cli().json("acl list")[0]["principal"], "User:alice");
    assert_eq!(
        target.cli().json("quota list")[0]["quotas"]["producer_byte_rate"],
        1_048_576
    );
    let workers = target.cli().json("group describe workers");
    assert_eq!(workers["type"], "share");
    assert_eq!(workers["partitions"][0]["committed_offset"], 3);

    backup.restore(&target, "--point 1 --topic orders --as earlier");
    target.assert_numbered("earlier", 2..4);
    assert_eq!(backup.objects(), objects);
}

/// Writes the backup, and returns the text.
fn generate(directory: &Path) -> String {
    assert!(!directory.exists(), "delete {} first", directory.display());
    let source = start_node_with(&AUTHORIZER);
    let backup = Backup::directory(directory);
    sample::back_up(&source, &backup);
    source
        .cli()
        .text("acl add --principal alice --topic orders --operation read");
    source
        .cli()
        .text("quota set --user alice producer_byte_rate=1MiB");
    source
        .cli()
        .text("group reset workers --share --topic orders:0 --to 3");
    // The lost object gets a rest, and the later points merge indexes.
    fs::remove_file(backup.path(&backup.data_key(1))).expect("an object");
    source.create_numbered("merged", 1);
    for offset in 1..16 {
        backup.run_once(&source);
        source.append("merged", offset..offset + 1);
    }
    backup.run_once(&source);
    sample::describe(&source)
}
