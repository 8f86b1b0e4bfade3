//! `trialog.max.replicas`: a client that keeps creating topics cannot exhaust the nodes' memory.

use trialog_tests::broker::{Broker, Kind, Setup};
use trialog_tests::cli::Cli;
use trialog_tests::client::Client;
use trialog_tests::cluster::Cluster;
use trialog_tests::transactional::call;
use trialog_tests::wait::Wait;
use trialog_wire::wire::metadata_request::MetadataRequestTopic;
use trialog_wire::wire::{ErrorCode, MetadataRequest};

const LIMIT: &str = "trialog.max.replicas";

/// Requests the metadata of topics that do not exist, and returns the error of the first.
fn request_new_topics(client: &mut Client, next: &mut usize) -> ErrorCode {
    let topics = (*next..*next + 100).map(|nth| MetadataRequestTopic {
        name: Some(format!("topic-{nth}").into()),
        ..Default::default()
    });
    let request = MetadataRequest {
        topics: Some(topics.collect()),
        allow_auto_topic_creation: true,
        ..Default::default()
    };
    *next += 100;
    call(client, 9, &request).topics[0].error_code
}

fn assert_rejected(cli: &Cli, arguments: &str, reason: &str) {
    let mut command = cli.spawn(arguments);
    assert_eq!(command.wait(), 1, "{arguments}");
    let stderr = command.stderr();
    assert!(stderr.contains("POLICY_VIOLATION"), "{stderr}");
    assert!(stderr.contains(reason), "{stderr}");
}

fn await_metric(node: &Broker, name: &str, value: usize) {
    let line = format!("\ntrialog_limit_{name}{{property=\"{LIMIT}\"}} {value}\n");
    Wait::SLOW.until(&line, || node.scrape().contains(&line));
}

#[test]
fn automatic_creation_ends_at_a_limit_that_follows_the_memory() {
    let setup = Setup::temporary(Kind::Trialog)
        .with("trialog.memory.bytes", "64MiB")
        .with("offsets.topic.num.partitions", "1")
        .with_metrics();
    let mut node = setup.format_and_start();
    node.cli().pipe("produce old", "a\n");
    let (mut client, mut next) = (node.client(), 0);
    Wait::SLOW.until("new topics are rejected", || {
        request_new_topics(&mut client, &mut next) == ErrorCode::POLICY_VIOLATION
    });
    node.await_log_line(&["WARN", "count", "towards", LIMIT]);
    node.await_log_line(&["limit_reached", LIMIT, "topic-", "127.0.0.1"]);
    await_metric(&node, "capacity", 4_096);
    await_metric(&node, "used", 4_096);

    node.kill();
    let node = setup.start();
    let cli = node.cli();
    assert_rejected(&cli, "topic create new", "is 4096 on node 1");
    assert_rejected(&cli, "topic alter old --partitions 2", "is 4096 on node 1");
    // The group needs an internal topic.
    assert_eq!(
        cli.text("consume old --group g --from-beginning -n 1"),
        "a\n"
    );
    cli.await_status(&["--json"], "a rolling restart can continue", |status| {
        status.code == 0 && status.stdout.contains(LIMIT)
    });
    cli.text(&format!("cluster config -X {LIMIT}=5000"));
    cli.pipe("produce new", "b\n");
}

#[test]
fn the_controller_enforces_each_brokers_own_limit_except_for_moves() {
    let mut cluster = Cluster::start_separate(1, &[]);
    cluster.add_broker(&[(LIMIT, "4")]);
    let cli = cluster.cli();
    assert_rejected(&cli, "topic create wide -p 4 -r 4", "is 4 on node 5");
    cli.text("topic create t -p 6 -r 1");
    cli.text("cluster rebalance --replication-factor 4 --yes");
    assert_rejected(&cli, "topic create u -r 1", "already count 7");
    cli.text("topic delete t");
    cli.text("topic create u -r 4");
}
