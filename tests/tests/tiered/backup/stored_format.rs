//! Every release must restore the backup in `tests/golden/backup-1`. The text beside it is what
//! librdkafka read from its source.
//!
//! `TRIALOG_REWRITE=1 tests/chore test stored_format::` writes both, but only if the text is
//! missing: a backup by newer code would prove nothing about those that users have.

use std::fs;
use std::path::Path;

use trialog_tests::broker::root;

use super::harness::{AUTHORIZER, Backup, Topics, sample, start_node_with};

#[test]
fn a_backup_of_format_1_is_restored() {
    let directory = root().join("tests/golden/backup-1");
    let text = directory.with_extension("txt");
    if std::env::var_os("TRIALOG_REWRITE").is_some() && !text.exists() {
        fs::write(&text, generate(&directory)).expect("a writable tree");
    }
    let expected = fs::read_to_string(text).expect("the text of the stored backup");
    let backup = Backup::directory(&directory);
    let objects = backup.objects();
    for (key, object) in &objects {
        assert!(object.starts_with(b"trialog-backup 1 "), "{key}");
    }

    let target = start_node_with(&AUTHORIZER);
    backup.json("backup verify");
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
    backup.run_once(&source);
    sample::describe(&source)
}
