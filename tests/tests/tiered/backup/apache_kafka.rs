//! Apache Kafka as the source of a backup.

use trialog_tests::broker::Kind;

use super::harness::{Backup, sample, setup, start_node};

#[test]
#[ignore = "needs kafka"]
fn a_backup_of_kafka_is_restored_into_trialog() {
    let kafka = setup(Kind::Kafka, &[]).format_and_start();
    let backup = Backup::temporary();
    sample::back_up(&kafka, &backup);
    let expected = sample::describe(&kafka);
    drop(kafka);

    let target = start_node();
    backup.restore(&target, "");
    assert_eq!(sample::describe(&target), expected);
}
