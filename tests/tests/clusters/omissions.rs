//! What one node's file or one request omits never deletes data or grants access.

use kafka_protocol::messages::alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::{AlterConfigsRequest, DeleteTopicsRequest, TopicName};
use trialog_base::config::authorizer::STANDARD;
use trialog_tests::broker::{Kind, Setup};
use trialog_tests::cli::Cli;
use trialog_tests::client::{now_ms, text};
use trialog_tests::cluster::{Cluster, NODES};
use trialog_tests::wait::until;
use trialog_wire::wire::ErrorCode;

const DAY_MS: i64 = 86_400_000;
const RETENTION: &str = "log.retention.hours";
const AUTHORIZER: &str = "authorizer.class.name";
const FREQUENT_CHECKS: (&str, &str) = ("log.retention.check.interval.ms", "100");

#[test]
fn a_broker_keeps_the_retention_of_the_others_until_no_file_has_it() {
    let by_timestamps = ("trialog.retention.from.arrival", "false");
    let mut cluster = Cluster::start(&[FREQUENT_CHECKS, by_timestamps, (RETENTION, "-1")]);
    let cli = cluster.cli();
    cli.text("topic create old -p 1 -r 1");
    produce_backfill(&cli, "old");
    cluster.add_broker(&[FREQUENT_CHECKS]);
    cli.text("topic create brief -p 1 -r 1 -X retention.ms=1");
    for topic in ["old", "brief"] {
        cli.text(&format!("cluster reassign {topic} -p 0 --replicas 4 --yes"));
    }
    await_retention_check(&cli);
    assert_eq!(count(&cli, "old"), 1);
    let warning =
        "the properties file of broker 4 omits log.retention.hours. It uses log.retention.hours=-1";
    cli.await_status(&[], "the status names broker 4", |status| {
        status.code == 0 && status.stdout.contains(warning)
    });

    // The last file with the line still counts while its broker is down.
    for at in 0..NODES {
        cluster.stop(at);
        if at == NODES - 1 {
            await_retention_check(&cli);
            assert_eq!(count(&cli, "old"), 1);
        }
        cluster.change(at, |setup| setup.without(RETENTION));
        cluster.start_node(at);
    }
    until("the default retention applies", || count(&cli, "old") == 0);
    cli.await_status(&[], "no broker uses another's value", |status| {
        status.code == 0 && !status.stdout.contains("omits")
    });
}

#[test]
fn a_broker_without_an_authorizer_starts_only_if_no_live_broker_has_one() {
    let anonymous = ("super.users", "User:ANONYMOUS");
    let mut cluster = Cluster::start(&[(AUTHORIZER, STANDARD), anonymous]);
    let cli = cluster.cli();
    cli.text("acl add --principal shop --producer --topic orders");
    // These only shorten its wait.
    let added = cluster.format_broker(&[
        ("broker.session.timeout.ms", "1000"),
        ("broker.heartbeat.interval.ms", "200"),
    ]);
    let assert_exits = |cluster: &mut Cluster| {
        let (_, why) = cluster
            .try_start(&[added])
            .pop()
            .expect("it does not serve");
        assert!(why.contains("exit status: 78"), "{why}");
        assert!(
            why.contains(&format!("Set {AUTHORIZER}={STANDARD}")),
            "{why}"
        );
    };
    assert_exits(&mut cluster);
    let status = cli.await_status(&["--json"], "the cluster is healthy", |status| {
        status.code == 0
    });
    let status: serde_json::Value = serde_json::from_str(&status.stdout).expect("JSON");
    assert_eq!(status["nodes"].as_array().map(Vec::len), Some(NODES));

    cluster.change(added, |setup| setup.with(AUTHORIZER, ""));
    cluster.start_node(added);
    cluster.stop(added);
    cluster.change(added, |setup| setup.without(AUTHORIZER));
    assert_exits(&mut cluster);

    // The metadata still has the ACL, and shows the killed brokers as unfenced.
    cluster.kill_all();
    for at in 0..NODES {
        cluster.change(at, |setup| setup.without(AUTHORIZER));
    }
    assert_eq!(cluster.try_start(&[0, 1, 2]), []);

    cluster.change(added, |setup| {
        setup.with(AUTHORIZER, STANDARD).with_all(&[anonymous])
    });
    cluster.start_node(added);
    cli.await_status(&[], "the running brokers only warn", |status| {
        let warns = |id| {
            status
                .stdout
                .contains(&format!("node {id} omits {AUTHORIZER}"))
        };
        status.code == 0 && (1..=NODES).all(warns)
    });
}

#[test]
fn the_only_controller_starts_without_the_authorizer_of_the_brokers() {
    let properties = [(AUTHORIZER, STANDARD), ("super.users", "User:ANONYMOUS")];
    let mut cluster = Cluster::start_separate(1, &properties);
    cluster.stop(NODES);
    cluster.change(NODES, |setup| setup.without(AUTHORIZER));
    cluster.start_node(NODES);
    let warning = format!("The properties file of node 4 omits {AUTHORIZER}");
    cluster.running(NODES).await_log(&warning);
    cluster.cli().await_health();
}

#[test]
fn a_controller_deletes_no_topic_if_another_voter_forbids_it() {
    let mut cluster = Cluster::start(&[]);
    let status = cluster
        .cli()
        .await_status(&["--json"], "it is healthy", |status| status.code == 0);
    let status: serde_json::Value = serde_json::from_str(&status.stdout).expect("JSON");
    let standby = status["active_controller"].as_u64().expect("an id") as usize % NODES;
    cluster.stop(standby);
    cluster.change(standby, |setup| setup.with("delete.topic.enable", "false"));
    cluster.restart(standby);
    let request = DeleteTopicsRequest::default()
        .with_topic_names(vec![TopicName(text("t"))])
        .with_timeout_ms(10_000);
    let mut client = cluster.running((standby + 1) % NODES).client();
    until("the deletion is rejected", || {
        let response = client.call(5, &request).expect("a response");
        ErrorCode(response.responses[0].error_code) == ErrorCode::TOPIC_DELETION_DISABLED
    });
}

#[test]
fn alter_configs_keeps_the_properties_of_trialog_that_it_does_not_name() {
    let (_home, broker) = Setup::serve_with(Kind::Trialog, &[FREQUENT_CHECKS]);
    let cli = broker.cli();
    cli.text("topic create old -p 1");
    cli.text("topic create brief -p 1 -X retention.ms=1");
    produce_backfill(&cli, "old");
    cli.text("cluster config -X message.max.bytes=2000000");
    let replace_with = |line: (&str, &str)| {
        let configs = [("min.insync.replicas", "1"), line].map(|(name, value)| {
            AlterableConfig::default()
                .with_name(text(name))
                .with_value(Some(text(value)))
        });
        let resource = AlterConfigsResource::default()
            .with_resource_type(4)
            .with_configs(configs.into());
        let request = AlterConfigsRequest::default().with_resources(vec![resource]);
        let response = broker.client().call(2, &request).expect("a response");
        assert_eq!(response.responses[0].error_code, 0, "{response:?}");
    };
    replace_with(("log.segment.bytes", "2000000"));
    await_retention_check(&cli);
    assert_eq!(count(&cli, "old"), 1);
    assert!(!cli.text("cluster config").contains("message.max.bytes"));

    replace_with(("trialog.retention.from.arrival", "false"));
    until("the backfill expires", || count(&cli, "old") == 0);
}

/// Produces a record that is older than the default retention.
fn produce_backfill(cli: &Cli, topic: &str) {
    let line = format!(r#"{{"value":"x","timestamp":{}}}"#, now_ms() - 8 * DAY_MS);
    cli.pipe(&format!("produce {topic} --from-json"), line + "\n");
}

/// Waits for a complete retention check on the leader of `brief`. One lies between two expiries.
fn await_retention_check(cli: &Cli) {
    for _ in 0..2 {
        cli.pipe("produce brief", "x\n");
        until("a record expires", || count(cli, "brief") == 0);
    }
}

fn count(cli: &Cli, topic: &str) -> usize {
    cli.text(&format!("consume {topic} -e")).lines().count()
}
