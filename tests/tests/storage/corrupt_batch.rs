//! The only replica of a partition has one corrupt batch in an old segment.

use std::fs;

use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{FetchRequest, TopicName};
use kafka_protocol::records::Compression;
use trialog_tests::broker::{Broker, Kind, Setup};
use trialog_tests::client::{PLAIN, batch, text};
use trialog_wire::wire::batch::batches;

use super::journal_damage::{RECORDS, write};

const KAFKA_STORAGE_ERROR: i16 = 56;
const REPORT: &str = "has corrupt or missing records in t-0";

/// A node whose batch at offset 2 is corrupt.
fn start_with_flip(setup: &Setup) -> Broker {
    let mut node = setup.format_and_start();
    let configs = [("internal.segment.bytes", "1024")];
    node.client().create_topic("t", 1, &configs).unwrap();
    write(&node, RECORDS);
    let segment = node.data().join("t-0/00000000000000000000.log");
    node.while_stopped(|| {
        let mut content = fs::read(&segment).unwrap();
        let third = batches(&content.clone().into()).flatten().nth(2).unwrap();
        content[third.at + third.bytes.len() - 1] ^= 1;
        fs::write(&segment, content).unwrap();
    });
    node
}

fn await_report(node: &Broker) {
    node.cli().await_status(&[], REPORT, |status| {
        status.code == 1 && status.stdout.contains(REPORT)
    });
}

#[test]
fn only_the_read_of_the_batch_fails_until_it_is_deleted() {
    let setup = Setup::temporary(Kind::Trialog).with("trialog.scrub.period.ms", "0");
    let mut node = start_with_flip(&setup);
    let error_at = |node: &Broker, offset| node.client().fetch("t", 0, offset).unwrap().error_code;
    let errors = [0, 2, 3].map(|offset| error_at(&node, offset));
    assert_eq!(errors, [0, KAFKA_STORAGE_ERROR, 0]);
    write(&node, 1);
    await_report(&node);
    node.await_log("Deleting the records below offset 3");

    // No client and no scrubber reads the batch after this restart.
    node.while_stopped(|| {});
    assert_eq!(node.cli().status(&[]).code, 1);
    await_report(&node);

    node.cli().text("topic delete-records t --before 3");
    node.cli().await_health();
    node.while_stopped(|| {});
    assert_eq!(node.client().read_all("t", 0).unwrap().len(), RECORDS - 2);
    node.cli().await_health();
}

#[test]
fn a_later_partition_of_the_fetch_gets_a_batch_that_exceeds_its_limit() {
    let setup = Setup::temporary(Kind::Trialog).with("trialog.scrub.period.ms", "0");
    let node = start_with_flip(&setup);
    let topic = |name, offset| {
        let partition = FetchPartition::default().with_fetch_offset(offset);
        let topic = FetchTopic::default().with_topic(TopicName(text(name)));
        topic.with_partitions(vec![partition.with_partition_max_bytes(1)])
    };
    node.cli().text("topic create u");
    let records = batch(&[b"a".to_vec()], PLAIN, Compression::None);
    assert_eq!(node.client().produce("u", 0, -1, records).unwrap().0, 0);
    let request = FetchRequest::default().with_topics(vec![topic("t", 2), topic("u", 0)]);
    let response = node.client().call(12, &request).unwrap();
    let [corrupt, intact] = [0, 1].map(|index| &response.responses[index].partitions[0]);
    assert_eq!(corrupt.error_code, KAFKA_STORAGE_ERROR);
    assert!(
        intact
            .records
            .as_ref()
            .is_some_and(|bytes| !bytes.is_empty())
    );
}

#[test]
fn a_finding_of_the_scrubber_ends_with_its_segment() {
    let setup = Setup::temporary(Kind::Trialog)
        .with("trialog.scrub.period.ms", "500")
        .with("log.retention.check.interval.ms", "50")
        .with("log.initial.task.delay.ms", "0");
    let mut node = start_with_flip(&setup);
    await_report(&node);
    node.stop_cleanly();
    node.restart_with(|setup| setup.with("trialog.scrub.period.ms", "0"));
    await_report(&node);
    node.cli().text("topic alter t -X retention.bytes=500");
    node.cli().await_health();
}
