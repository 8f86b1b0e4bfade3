//! `trialog cluster check` finds the groups and features of a real Kafka that block a migration, and its commands clear them.

use serde_json::Value;
use trialog_core::wire::streams_group_heartbeat_request::{Subtopology, Topology};
use trialog_core::wire::{
    ErrorCode, FindCoordinatorRequest, ShareGroupHeartbeatRequest, StreamsGroupHeartbeatRequest,
};
use trialog_tests::broker::{Broker, Kind, Setup, finish};
use trialog_tests::cluster::{PATIENCE, until};
use trialog_tests::guide;
use trialog_tests::transactional::call;

/// A member joins and leaves the share group "queue", and one the streams group "app".
fn create_groups(kafka: &Broker) {
    let client = &mut kafka.client();
    call(
        client,
        3,
        &FindCoordinatorRequest {
            key: "queue".into(),
            ..Default::default()
        },
    );
    for member_epoch in [0, -1] {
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
    let (status, stdout, stderr) = finish(&mut guide::command(&line), PATIENCE);
    let report: Value = serde_json::from_str(&stdout).expect(&stderr);
    (
        status.code(),
        report["blockers"].as_array().expect("a list").clone(),
    )
}

#[test]
fn the_commands_of_cluster_check_prepare_apache_kafka() {
    let home = tempfile::tempdir().expect("a directory");
    let setup = |kind, name: &str| {
        Setup::new(
            kind,
            &home.path().join(name),
            &home.path().join(name).join("data"),
        )
    };
    let kafka = setup(Kind::Kafka, "kafka")
        .with_default_features()
        .with("offsets.topic.num.partitions", "1");
    let kafka = kafka
        .with("share.coordinator.state.topic.replication.factor", "1")
        .with("share.coordinator.state.topic.min.isr", "1");
    kafka.format();
    let kafka = kafka.start();
    kafka.client().create_topic("t", 1, &[]).expect("a topic");
    create_groups(&kafka);

    let voters = format!("1@{}", kafka.controllers());
    let trialog = setup(Kind::Trialog, "trialog")
        .only_broker()
        .with("node.id", "2")
        .with("controller.quorum.voters", &voters);
    trialog.format();
    let rejection = trialog.try_start(PATIENCE).err().expect("the broker exits");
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
