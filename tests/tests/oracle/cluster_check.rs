//! `trialog cluster check` finds the groups and features of a real Kafka that block a migration, and its commands clear them.
//! Groups that are left over do not keep Kafka from coming back.

use std::path::Path;

use serde_json::Value;
use trialog_core::wire::streams_group_heartbeat_request::{Subtopology, Topology};
use trialog_core::wire::{
    ConsumerGroupHeartbeatRequest, ErrorCode, FindCoordinatorRequest, ShareGroupHeartbeatRequest,
    StreamsGroupHeartbeatRequest,
};
use trialog_tests::broker::{Broker, Kind, Setup, finish};
use trialog_tests::cluster::{TIMEOUT, until};
use trialog_tests::guide;
use trialog_tests::transactional::call;

/// A member of the share group "queue" and one of the streams group "app" send heartbeats with these epochs: 0 joins, and -1 leaves.
fn create_groups(kafka: &Broker, member_epochs: &[i32]) {
    let client = &mut kafka.client();
    call(
        client,
        3,
        &FindCoordinatorRequest {
            key: "queue".into(),
            ..Default::default()
        },
    );
    for &member_epoch in member_epochs {
        let joins = member_epoch == 0;
        let share = ShareGroupHeartbeatRequest {
            group_id: "queue".into(),
            member_id: "member".into(),
            member_epoch,
            subscribed_topic_names: joins.then(|| vec!["absent".into()]),
            ..Default::default()
        };
        until("the share heartbeat succeeds", || {
            call(client, 1, &share).error_code == ErrorCode::NONE
        });
        let subtopology = Subtopology {
            subtopology_id: "0".into(),
            source_topics: vec!["t".into()],
            ..Default::default()
        };
        let streams = StreamsGroupHeartbeatRequest {
            group_id: "app".into(),
            member_id: "member".into(),
            member_epoch,
            rebalance_timeout_ms: 60_000,
            topology: joins.then(|| Topology {
                subtopologies: vec![subtopology],
                ..Default::default()
            }),
            active_tasks: Some(Vec::new()),
            standby_tasks: Some(Vec::new()),
            warmup_tasks: Some(Vec::new()),
            process_id: Some("process".into()),
            ..Default::default()
        };
        until("the streams heartbeat succeeds", || {
            call(client, 0, &streams).error_code == ErrorCode::NONE
        });
    }
}

/// The exit code and the blockers.
fn check(kafka: &Broker, flags: &str) -> (Option<i32>, Vec<Value>) {
    let line = format!(
        "trialog cluster check --json -b {} {flags}",
        kafka.bootstrap()
    );
    let (status, stdout, stderr) = finish(&mut guide::command(&line), TIMEOUT);
    let report: Value = serde_json::from_str(&stdout).expect(&stderr);
    (
        status.code(),
        report["blockers"].as_array().expect("a list").clone(),
    )
}

fn setup(home: &Path, kind: Kind, name: &str) -> Setup {
    Setup::new(kind, &home.join(name), &home.join(name).join("data"))
}

/// Starts Kafka with its default features and the topic "t".
fn start_kafka(home: &Path) -> (Setup, Broker) {
    let setup = setup(home, Kind::Kafka, "kafka")
        .with_default_features()
        .with("offsets.topic.num.partitions", "1")
        .with("share.coordinator.state.topic.replication.factor", "1")
        .with("share.coordinator.state.topic.min.isr", "1");
    setup.format();
    let kafka = setup.start();
    kafka.client().create_topic("t", 1, &[]).expect("a topic");
    (setup, kafka)
}

#[test]
fn apache_kafka_loads_consumer_groups_that_replaced_share_and_streams_groups() {
    let home = tempfile::tempdir().expect("a directory");
    let (setup, mut kafka) = start_kafka(home.path());
    create_groups(&kafka, &[0]);
    guide::execute(&guide::line(
        "migration.md",
        "trialog cluster features",
        &kafka.bootstrap(),
    ));
    kafka.stop();
    for kind in [Kind::Trialog, Kind::Kafka] {
        let mut broker = setup.clone().as_kind(kind).start();
        for group in ["queue", "app"] {
            let join = ConsumerGroupHeartbeatRequest {
                group_id: group.into(),
                member_id: "consumer".into(),
                rebalance_timeout_ms: 60_000,
                subscribed_topic_names: Some(vec!["t".into()]),
                topic_partitions: Some(Vec::new()),
                ..Default::default()
            };
            until("the consumer joins", || {
                call(&mut broker.client(), 1, &join).error_code == ErrorCode::NONE
            });
        }
        if kind == Kind::Trialog {
            let log = broker.log_tail();
            assert!(
                log.contains("does not serve share groups")
                    && log.contains("does not serve streams groups"),
                "{log}"
            );
            broker.stop();
        }
    }
}

#[test]
fn the_commands_of_cluster_check_prepare_apache_kafka() {
    let home = tempfile::tempdir().expect("a directory");
    let (_, kafka) = start_kafka(home.path());
    create_groups(&kafka, &[0, -1]);

    let voters = format!("1@{}", kafka.controllers());
    let trialog = setup(home.path(), Kind::Trialog, "trialog")
        .only_broker()
        .with("node.id", "2")
        .with("controller.quorum.voters", &voters);
    trialog.format();
    let rejection = trialog.try_start(TIMEOUT).err().expect("the broker exits");
    assert!(
        rejection.contains("downgrade --feature share.version=0 --feature streams.version=0"),
        "{rejection}"
    );

    let (code, blockers) = check(&kafka, "");
    let kinds = Vec::from_iter(
        blockers
            .iter()
            .map(|blocker| blocker["kind"].as_str().expect("a kind")),
    );
    assert_eq!(
        (code, kinds),
        (Some(1), vec!["group", "group", "feature", "availability"]),
        "{blockers:?}"
    );
    guide::execute(&format!(
        "kafka-streams-groups.sh --bootstrap-server {} --delete --group app",
        kafka.bootstrap()
    ));
    for command in blockers
        .iter()
        .flat_map(|blocker| blocker["commands"].as_array().expect("a list"))
    {
        guide::execute(command.as_str().expect("a command"));
    }
    until("nothing blocks", || {
        check(&kafka, "--offline") == (Some(0), Vec::new())
    });
    trialog.start();
}
