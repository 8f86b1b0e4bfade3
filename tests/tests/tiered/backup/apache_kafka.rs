//! Apache Kafka as the source of a backup.

use trialog_tests::broker::Kind;

use super::harness::{Backup, Node, sample};

#[test]
#[ignore = "needs kafka"]
fn a_backup_of_kafka_is_restored_into_trialog() {
    let kafka = Node::start_adjusted(Kind::Kafka, &[], |setup| setup);
    let backup = Backup::temporary();
    sample::back_up(&kafka, &backup);
    let expected = sample::describe(&kafka);
    drop(kafka);

    let target = Node::start();
    backup.restore(&target, "");
    assert_eq!(sample::describe(&target), expected);
}
