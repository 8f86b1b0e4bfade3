//! `trialog topic copy` writes each committed record, and commits only what it has written.

use serde_json::{Value, json};
use trialog_tests::broker::{Broker, Kind, Setup};
use trialog_tests::cli::Cli;
use trialog_tests::transactional::Transactional;
use trialog_tests::wait::until;
use trialog_wire::wire::ErrorCode;

fn start_node() -> Broker {
    Setup::temporary(Kind::Trialog)
        .with("offsets.topic.num.partitions", "1")
        .with("transaction.state.log.num.partitions", "1")
        .with(
            "authorizer.class.name",
            "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        )
        .with("allow.everyone.if.no.acl.found", "true")
        .format_and_start()
}

/// The records of a topic, by partition and offset, without the topic's name.
fn records(cli: &Cli, topic: &str) -> Vec<Value> {
    let text = cli.text(&format!("consume {topic} -e --json"));
    let parse = |line| serde_json::from_str::<Value>(line).expect("JSON");
    let mut records = Vec::from_iter(text.lines().map(parse));
    for record in &mut records {
        record.as_object_mut().expect("an object").remove("topic");
    }
    records.sort_by_key(|record| (record["partition"].as_i64(), record["offset"].as_i64()));
    records
}

fn committed(cli: &Cli, partition: usize) -> Value {
    cli.json("group describe g")["partitions"][partition]["committed_offset"].take()
}

#[test]
fn all_fields_are_copied_to_another_cluster_and_a_second_run_adds_only_new_records() {
    let (source, target) = (start_node(), start_node());
    let (from, to) = (source.cli(), target.cli());
    from.text("topic create t -p 3 -X retention.ms=-1");
    let headers = json!([{"key": "h", "value": null}, {"key": "h", "value": {"hex": "00ff"}}]);
    let lines = [
        json!({"partition": 0, "timestamp": 1_700_000_000_000_i64, "value": {"hex": "ff000a"}, "headers": headers}),
        json!({"partition": 2, "timestamp": 9, "key": {"hex": "80"}, "value": null}),
        json!({"partition": 2, "timestamp": -1, "key": "", "value": ""}),
    ];
    let lines = lines.map(|record| format!("{record}\n")).concat();
    from.pipe("produce t -J --keep-partitions -z zstd", lines);
    let copy = format!("topic copy t t --from {}", from.0);
    to.spawn(&copy).fails(1, "topic t does not exist");
    to.text("topic create t -p 3 -X retention.ms=-1");
    assert_eq!(to.json(&copy)["records"], 3);
    from.pipe("produce t", "later\n");
    assert_eq!(to.json(&copy)["records"], 1);
    assert_eq!(records(&to, "t"), records(&from, "t"));

    to.text("topic delete t");
    to.text("topic create t -p 3");
    assert_eq!(to.json(&copy)["records"], 4);
    to.spawn("topic copy t t").fails(64, "the same topic");
}

#[test]
fn another_number_of_partitions_places_each_key_as_a_producer_does() {
    let node = start_node();
    let cli = node.cli();
    cli.text("topic create a -p 2");
    cli.text("topic create copied produced -p 5");
    let lines = String::from_iter((0..60).map(|number| format!("{}:{number}\n", number % 20)));
    cli.pipe("produce a -K :", &lines);
    cli.pipe("produce produced -K :", &lines);
    cli.text("topic copy a copied");
    let [copied, produced] = ["copied", "produced"].map(|topic| {
        let mut records = records(&cli, topic);
        records.sort_by_key(|record| record["key"].to_string());
        Vec::from_iter(
            records
                .iter()
                .map(|record| json!([record["partition"], record["key"], record["value"]])),
        )
    });
    assert_eq!(copied, produced);
}

#[test]
fn aborted_records_are_omitted_and_an_open_transaction_waits_for_the_next_run() {
    let node = start_node();
    let cli = node.cli();
    cli.text("topic create a b");
    let mut producer = Transactional::connect(&node.bootstrap(), "id", "a");
    assert_eq!(producer.init(5, false), ErrorCode::NONE);
    assert_eq!(producer.produce(12, 0, 0, "aborted"), ErrorCode::NONE);
    assert_eq!(producer.end(5, false), ErrorCode::NONE);
    producer.describe();
    cli.pipe("produce a", "plain\n");
    assert_eq!(producer.produce(12, 0, 0, "open"), ErrorCode::NONE);
    cli.spawn("topic copy a b")
        .fails(0, "a transaction is open");
    assert_eq!(cli.text("consume b -e"), "plain\n");
    assert_eq!(producer.end(5, true), ErrorCode::NONE);
    producer.describe();
    cli.text("topic copy a b");
    assert_eq!(cli.text("consume b -e"), "plain\nopen\n");
}

#[test]
fn after_a_denied_or_rejected_write_the_copy_resumes_at_that_record() {
    let node = start_node();
    let cli = node.cli();
    cli.text("topic create a b -p 2");
    cli.pipe("produce a -p 0", format!("0\n1\n{}\n3\n", "x".repeat(5000)));
    cli.pipe("produce a -p 1", "0\n");
    let copy = "topic copy a b -g g";
    cli.text("acl add --principal ANONYMOUS --topic b --operation read,alter-configs");
    cli.spawn(copy).fails(1, "the operation write on the topic");
    assert_eq!([committed(&cli, 0), committed(&cli, 1)], [0, 0]);

    cli.text("acl add --principal ANONYMOUS --topic b --operation write");
    cli.text("topic alter b -X max.message.bytes=1000");
    cli.spawn(copy)
        .fails(1, "The target acknowledged 3 records");
    assert_eq!([committed(&cli, 0), committed(&cli, 1)], [2, 1]);
    cli.text("topic alter b --delete-config max.message.bytes");
    assert_eq!(cli.json(copy)["records"], 2);
    assert_eq!(records(&cli, "b"), records(&cli, "a"));
}

#[test]
fn a_denied_commit_and_deleted_records_stop_the_copy_before_it_writes() {
    let node = start_node();
    let cli = node.cli();
    cli.text("topic create a b");
    cli.pipe("produce a", "0\n1\n2\n3\n");
    cli.text("acl add --principal ANONYMOUS --group denied --operation describe");
    cli.spawn("topic copy a b -g denied")
        .fails(1, "the operation read on the group");
    cli.text("topic copy a b --offset 1 --until +1");
    cli.text("topic delete-records a --before 3");
    cli.spawn("topic copy a b")
        .fails(1, "deleted offsets 2 to 2 of a-0");
    assert_eq!(cli.text("consume b -e"), "1\n");
    cli.text("topic copy a b --accept-gaps");
    assert_eq!(cli.text("consume b -e"), "1\n3\n");
}

#[test]
fn an_interrupted_copy_repeats_nothing() {
    let node = start_node();
    let cli = node.cli();
    cli.text("topic create a b");
    let padding = "x".repeat(100_000);
    let lines = String::from_iter((0..120).map(|number| format!("{number}:{padding}\n")));
    cli.pipe("produce a -K :", lines);
    cli.text("quota set --client-id slow producer_byte_rate=250kB");
    let end = || node.client().offset_of("b", 0, -1).expect("a response").1;
    let mut copy = cli.spawn("topic copy a b -g g --command-property client.id=slow");
    until("the copy has written records", || end() > 0);
    copy.interrupt();
    copy.fails(1, "The same command resumes");
    assert!(end() < 120, "the signal came too late");
    assert_eq!(committed(&cli, 0), end());
    cli.text("topic copy a b -g g");
    assert_eq!(
        cli.text("consume b -e -f %k,"),
        cli.text("consume a -e -f %k,")
    );
}
