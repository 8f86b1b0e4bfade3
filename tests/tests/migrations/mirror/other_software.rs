//! Apache Kafka and the previous release serve a promoted topic. Kafka cannot be the target of a mirror.

use std::process::Command;

use kafka_protocol::messages::DescribeConfigsRequest;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use trialog_tests::broker::{Broker, Kind, Setup, previous_release};
use trialog_tests::cli::Process;
use trialog_tests::wait::Wait;
use trialog_wire::wire::ErrorCode;

use super::pair::Pair;
use super::site::{await_markers, begin_transaction, committed, consume, offsets, produce};
use crate::migrations::import::{WIDE, end_import, import, record, sparse_log, start_import};

#[test]
#[ignore = "needs kafka"]
fn kafka_serves_a_promoted_topic_and_rejects_imports() {
    let kafka = |setup: Setup| setup.as_kind(Kind::Kafka);
    let (source, target, pair) = replace_target(kafka, ErrorCode::INVALID_REQUIRED_ACKS);
    source.cli().text("topic create other");
    pair.run("--topics other").fails(1, "cannot import");
    assert_eq!(offsets(&target.cli(), "other"), None);
    assert_no_import_property(&target);
}

#[test]
#[ignore = "needs previous"]
fn the_previous_release_serves_a_promoted_topic_and_imports_another() {
    let previous = |setup: Setup| setup.with_binary(&previous_release());
    let (source, target, pair) = replace_target(previous, ErrorCode::POLICY_VIOLATION);
    assert_no_import_property(&target);
    source.cli().text("topic create other");
    produce(&source.cli(), "other", "a b");
    let mut mirror = pair.run("--topics other");
    pair.await_copy("other");
    pair.promote("other");
    mirror.stop();
    produce(&target.cli(), "other", "c");
    assert_eq!(consume(&target.cli(), "other"), "0=a 1=b 2=c");
    assert_no_import_property(&target);
}

#[test]
#[ignore = "needs previous"]
fn a_mirror_of_the_previous_release_continues() {
    let (source, target, pair) = Pair::start();
    write_gaps_and_transactions(&source);
    let (from, to) = (source.bootstrap(), target.bootstrap());
    let mut command = Command::new(previous_release());
    command.args(["mirror", "run", "--topics", "t", "--from", &from, "-b", &to]);
    let previous = Process::spawn(&mut command);
    pair.await_copy("t");
    drop(previous);

    produce(&source.cli(), "t", "later");
    source.cli().text("group reset app --topic t --to 1");
    let _mirror = pair.run("--topics t");
    pair.await_copy("t");
    Wait::SLOW.until("the offset is copied", || {
        committed(&target.cli(), "app").is_some()
    });
    pair.json("verify");
    pair.promote("t");
    assert_no_import_property(&target);
}

/// Mirrors and promotes topic `t`. Then `software` serves it, and rejects an import into it with `rejection`.
fn replace_target(software: fn(Setup) -> Setup, rejection: ErrorCode) -> (Broker, Broker, Pair) {
    let (source, mut target, pair) = Pair::start();
    let end = write_gaps_and_transactions(&source);
    let mut mirror = pair.run("--topics t");
    pair.await_copy("t");
    pair.promote("t");
    mirror.stop();
    target.stop_cleanly();

    target.restart_with(software);
    pair.await_copy("t");
    // Offset 0 makes it a valid ordinary batch, which a broker could renumber.
    let result = import(&mut target.client(), &[record(0)]);
    assert_eq!(result.map_err(|(code, _)| code), Err(rejection));
    produce(&target.cli(), "t", "new");
    let original = consume(&source.cli(), "t --read-committed");
    assert_eq!(
        consume(&target.cli(), "t --read-committed"),
        format!("{original} {end}=new")
    );
    (source, target, pair)
}

/// Creates topic `t`, and returns its end.
fn write_gaps_and_transactions(source: &Broker) -> i64 {
    let client = &mut source.client();
    start_import(client);
    assert_eq!(import(client, &sparse_log()), Ok(0));
    end_import(client);
    for (value, commits) in [("aborted", false), ("committed", true)] {
        assert_eq!(
            begin_transaction(source, "t", value).end(5, commits),
            ErrorCode::NONE
        );
    }
    await_markers(&source.cli());
    source
        .cli()
        .text(&format!("topic delete-records t --before {}", WIDE / 2));
    2 * WIDE + 5
}

fn assert_no_import_property(node: &Broker) {
    const BROKER_RESOURCE: i8 = 4;
    let resource = DescribeConfigsResource::default()
        .with_resource_type(BROKER_RESOURCE)
        .with_configuration_keys(None);
    let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
    let response = node.client().call(4, &request).expect("a response");
    assert_eq!(response.results[0].error_code, 0, "{response:?}");
    for config in &response.results[0].configs {
        assert!(!config.name.starts_with("trialog.import."), "{config:?}");
    }
}
