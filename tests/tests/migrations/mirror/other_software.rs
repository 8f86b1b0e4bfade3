//! Apache Kafka and release 0.5.0 serve a promoted topic, but cannot be the target of a mirror.

use kafka_protocol::messages::DescribeConfigsRequest;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use trialog_core::wire::ErrorCode;
use trialog_tests::broker::{Kind, Setup, previous_release};

use super::pair::Pair;
use super::site::{Node, await_markers, consume, offsets, produce};
use crate::migrations::import::{WIDE, end_import, import, record, sparse_log, start_import};

#[test]
#[ignore = "needs kafka"]
fn kafka_serves_a_promoted_topic_and_rejects_imports() {
    replace_target(|setup| setup.as_kind(Kind::Kafka));
}

#[test]
#[ignore = "needs previous"]
fn the_previous_release_serves_a_promoted_topic_and_rejects_imports() {
    replace_target(|setup| setup.with_binary(&previous_release()));
}

fn replace_target(software: fn(Setup) -> Setup) {
    let (source, mut target, pair) = Pair::start();
    let end = write_gaps_and_transactions(&source);
    let mut mirror = pair.run("--topics t");
    pair.await_copy("t");
    pair.promote("t");
    mirror.stop();
    assert!(target.broker.stop().0.success());

    target.broker = software(target.setup.clone()).start();
    pair.await_copy("t");
    // Offset 0 makes it a valid ordinary batch, which a broker could renumber.
    let result = import(&mut target.broker.client(), &[record(0)]);
    assert_eq!(
        result.map_err(|(code, _)| code),
        Err(ErrorCode::INVALID_REQUIRED_ACKS)
    );
    produce(&target.cli, "t", "new");
    let original = consume(&source.cli, "t --read-committed");
    assert_eq!(
        consume(&target.cli, "t --read-committed"),
        format!("{original} {end}=new")
    );

    source.cli.text("topic create other");
    pair.run("--topics other").fails(1, "cannot import");
    assert_eq!(offsets(&target.cli, "other"), None);
    assert_no_import_property(&target);
}

/// Creates topic `t`, and returns its end.
fn write_gaps_and_transactions(source: &Node) -> i64 {
    let client = &mut source.broker.client();
    start_import(client);
    assert_eq!(import(client, &sparse_log()), Ok(0));
    end_import(client);
    for (value, commits) in [("aborted", false), ("committed", true)] {
        assert_eq!(
            source.begin_transaction("t", value).end(5, commits),
            ErrorCode::NONE
        );
    }
    await_markers(&source.cli);
    source
        .cli
        .text(&format!("topic delete-records t --before {}", WIDE / 2));
    2 * WIDE + 5
}

fn assert_no_import_property(node: &Node) {
    const BROKER_RESOURCE: i8 = 4;
    let resource = DescribeConfigsResource::default()
        .with_resource_type(BROKER_RESOURCE)
        .with_configuration_keys(None);
    let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
    let response = node.broker.client().call(4, &request).expect("a response");
    assert_eq!(response.results[0].error_code, 0, "{response:?}");
    for config in &response.results[0].configs {
        assert!(!config.name.starts_with("trialog.import."), "{config:?}");
    }
}
