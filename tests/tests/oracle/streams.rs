//! A streams group gets the same responses as from Apache Kafka, and each broker continues the groups that the other has stored.

use std::collections::{BTreeMap, BTreeSet};

use trialog_tests::broker::{Kind, Setup};
use trialog_tests::client::Client;
use trialog_tests::streams::{describe, heartbeat, join, stabilize, stateful, stateless};
use trialog_tests::transactional::call;
use trialog_wire::wire::streams_group_describe_response::{Assignment, DescribedGroup, TaskIds};
use trialog_wire::wire::{
    DeleteGroupsRequest, ErrorCode, Str, StreamsGroupHeartbeatRequest as Heartbeat,
};

#[test]
#[ignore = "needs kafka"]
fn streams_groups_behave_as_in_apache_kafka_and_survive_a_change_of_software() {
    let kafka = transcript(Kind::Kafka, Kind::Trialog);
    let ours = transcript(Kind::Trialog, Kind::Kafka);
    let differences = Vec::from_iter(
        kafka
            .iter()
            .zip(&ours)
            .filter(|(kafka, ours)| kafka != ours),
    );
    assert!(differences.is_empty(), "{differences:#?}");
}

/// Runs a group on the `first` software, and continues it on the `second`.
fn transcript(first: Kind, second: Kind) -> Vec<String> {
    let home = tempfile::tempdir().expect("a directory");
    let setup = Setup::new(Kind::Kafka, home.path(), &home.path().join("data"))
        .with("offsets.topic.num.partitions", "1")
        .with("group.streams.num.standby.replicas", "1")
        .with("group.streams.assignment.interval.ms", "0")
        .with("group.streams.initial.rebalance.delay.ms", "0")
        .as_kind(first);
    setup.format();
    let mut broker = setup.start();
    let client = &mut broker.client();
    let mut lines = vec![summary(&describe(client, "app"))];
    let mut members = ["a", "b"].map(|member| join("app", member, stateful("t")));
    // Apache Kafka 4.4.0 fails the join of a member with an endpoint while a source topic is missing.
    lines.push(outcome(
        client,
        &Heartbeat {
            user_endpoint: None,
            ..members[0].clone()
        },
    ));
    lines.push(summary(&describe(client, "app")));
    client.create_topic("t", 4, &[]).expect("a topic");
    lines.push(summary(&stabilize(client, &mut members[..1])));
    let before = stabilize(client, &mut members);
    lines.push(summary(&before));
    lines.extend(rejections(client, &members[0]));
    let mut deleted = [join("deleted", "a", stateless("t"))];
    stabilize(client, &mut deleted);
    lines.extend(leave_and_delete(client, &mut deleted[0]));
    broker.stop();

    let broker = setup.as_kind(second).start();
    let client = &mut broker.client();
    assert_eq!(
        describe(client, "deleted").error_code,
        ErrorCode::GROUP_ID_NOT_FOUND
    );
    // The brokers hash topics differently, so the group gets a new epoch.
    assert_eq!(
        assignments(stabilize(client, &mut members)),
        assignments(before),
        "{second:?} moves no task"
    );
    members[1].shutdown_application = true;
    lines.extend(leave_and_delete(client, &mut members[1]));
    lines.push(outcome(client, &members[0]));
    lines.extend(leave_and_delete(client, &mut members[0]));
    lines
}

fn rejections(client: &mut Client, member: &Heartbeat) -> Vec<String> {
    let changes: [fn(&mut Heartbeat); 10] = [
        |request| request.member_epoch += 1,
        |request| request.member_epoch = -2,
        |request| request.member_epoch = -3,
        |request| request.member_id = "unknown".into(),
        |request| request.group_id = "unknown".into(),
        |request| request.standby_tasks = None,
        |request| request.topology = Some(stateful("t")),
        |request| *request = join("app", "c", stateless("t")),
        |request| *request = join("other", "c", stateless("__consumer_offsets")),
        |request| *request = join("other", "c", stateless("no spaces")),
    ];
    Vec::from_iter(changes.iter().enumerate().map(|(index, change)| {
        let mut request = member.clone();
        change(&mut request);
        format!("change {index}: {}", outcome(client, &request))
    }))
}

fn leave_and_delete(client: &mut Client, member: &mut Heartbeat) -> [String; 2] {
    member.member_epoch = -1;
    heartbeat(client, member);
    let left = summary(&describe(client, &member.group_id));
    let request = DeleteGroupsRequest {
        groups_names: vec![member.group_id.clone()],
        ..Default::default()
    };
    [left, format!("{:?}", call(client, 2, &request))]
}

/// A heartbeat's response without texts, epochs and tasks.
fn outcome(client: &mut Client, request: &Heartbeat) -> String {
    let response = call(client, 1, request);
    let statuses = Vec::from_iter(
        response
            .status
            .iter()
            .flatten()
            .map(|status| status.status_code),
    );
    let settings = (
        response.heartbeat_interval_ms,
        response.task_offset_interval_ms,
        response.acceptable_recovery_lag,
    );
    format!("{:?} {statuses:?} {settings:?}", response.error_code)
}

/// Epochs depend on timing, and the choice among balanced assignments is free.
fn summary(group: &DescribedGroup) -> String {
    let count = |tasks: &[TaskIds]| {
        tasks
            .iter()
            .map(|tasks| tasks.partitions.len())
            .sum::<usize>()
    };
    let members = BTreeSet::from_iter(group.members.iter().map(|member| {
        (
            &member.process_id,
            count(&member.assignment.active_tasks),
            count(&member.assignment.standby_tasks),
        )
    }));
    format!(
        "{:?} {} {:?} {members:?}",
        group.error_code, group.group_state, group.topology
    )
}

fn assignments(group: DescribedGroup) -> BTreeMap<Str, Assignment> {
    BTreeMap::from_iter(
        group
            .members
            .into_iter()
            .map(|member| (member.member_id, member.assignment)),
    )
}
