//! Reconciliation, timeouts, static members, endpoints and shutdown requests.

use super::*;

const ALL: &str = "0_0 0_1 1_0 1_1";

#[test]
fn the_first_assignment_waits_for_more_members() {
    let mut app = Application::new(
        &[("group.streams.initial.rebalance.delay.ms", "3000")],
        &TOPICS,
    );
    assert_eq!(app.statuses("a"), [StatusCode::AssignmentDelayed as i8]);
    assert_eq!(app.beat("b"), "");
    app.pass(3);
    assert_eq!([app.beat("a"), app.beat("b")], ["0_0 1_0", "0_1 1_1"]);
}

#[test]
fn a_lost_assignment_is_repeated_even_if_it_promoted_a_standby() {
    let mut app = Application::new(&[STANDBY], &TOPICS);
    assert_eq!(app.settle(["a", "b"]), ["0_0 1_0 1_1s", "0_1 1_0s 1_1"]);
    app.leave("b");
    assert!(app.send(app.request("a")).response.active_tasks.is_some());
    assert_eq!(app.beat("a"), ALL);
}

#[test]
fn an_active_task_waits_for_its_owner_which_keeps_the_state_as_a_standby() {
    let mut app = Application::new(&[STANDBY], &TOPICS);
    assert_eq!([app.beat("a"), app.beat("b")], [ALL, "1_0s"]);
    assert_eq!([app.beat("a"), app.beat("b")], ["0_0 1_0 1_1s", "1_0s"]);
    app.bench.restart();
    assert_eq!(app.beat("b"), "1_0s");
    app.beat("a");
    assert_eq!(app.beat("b"), "0_1 1_0s 1_1");
}

#[test]
fn a_task_waits_for_a_standby_in_the_same_process() {
    let mut app = Application::new(&[STANDBY], &TOPICS);
    app.settle(["a1", "b"]);
    app.leave("b");
    assert_eq!(app.beat("a2"), "0_1");
    assert_eq!(app.settle(["a1", "a2"]), ["0_0 1_0", "0_1 1_1"]);
}

#[test]
fn members_that_miss_a_deadline_are_evicted_also_after_a_load() {
    let mut app = Application::new(&[], &TOPICS);
    for id in ["a", "b", "a"] {
        app.beat(id);
    }
    app.bench.restart();
    app.pass(9);
    assert_eq!(app.beat("b"), "");
    app.pass(1);
    assert_eq!(app.error("a", |_| {}), ErrorCode::UNKNOWN_MEMBER_ID);
    assert_eq!(app.beat("b"), ALL);
    app.pass(45);
    assert_eq!(app.state(), "Empty");
}

#[test]
fn a_static_member_restarts_without_a_rebalance() {
    let mut app = Application::new(&[STANDBY], &TOPICS);
    let send = |app: &mut Application, id, epoch| {
        app.error(id, |request| {
            (request.instance_id, request.member_epoch) = (Some("host".into()), epoch)
        })
    };
    send(&mut app, "a1", 0);
    let before = (app.settle(["a1", "b"]), app.members["b"].epoch);
    assert_eq!(send(&mut app, "a2", 0), ErrorCode::UNRELEASED_INSTANCE_ID);
    send(&mut app, "a1", -2);
    send(&mut app, "a2", 0);
    assert_eq!((app.settle(["a2", "b"]), app.members["b"].epoch), before);

    // In the process of the other member, it cannot keep the tasks that both have.
    send(&mut app, "a2", -2);
    send(&mut app, "b2", 0);
    assert_eq!(app.beat("b2"), "0_0");
    assert_eq!(app.settle(["b2", "b"]), ["0_0 1_0", "0_1 1_1"]);
}

#[test]
fn a_new_coordinator_moves_no_task_and_sends_the_endpoints_once() {
    let mut app = Application::new(&[STANDBY], &TOPICS);
    app.settle(["a", "b"]);
    let endpoints = |app: &mut Application| {
        let result = app.beat_with("a", |request| {
            (
                request.active_tasks,
                request.standby_tasks,
                request.warmup_tasks,
            ) = (None, None, None)
        });
        result.response.partitions_by_user_endpoint
    };
    assert_eq!(endpoints(&mut app), None);
    let records = app.bench.log.len();
    app.bench.restart();
    let of_b = endpoints(&mut app).expect("after a load").remove(1);
    let partitions = of_b
        .active_partitions
        .iter()
        .chain(&of_b.standby_partitions);
    let partitions =
        Vec::from_iter(partitions.map(|topic| format!("{}{:?}", topic.topic, topic.partitions)));
    assert_eq!(partitions, ["lines[1]", "words[1]", "words[0]"]);
    assert_eq!((endpoints(&mut app), app.bench.log.len()), (None, records));
}

#[test]
fn a_shutdown_request_lasts_until_the_group_is_empty() {
    let mut app = Application::new(&[], &TOPICS);
    app.settle(["a", "b"]);
    app.beat_with("a", |request| {
        (request.member_epoch, request.shutdown_application) = (-1, true)
    });
    assert_eq!(app.statuses("b"), [StatusCode::ShutdownApplication as i8]);
    app.leave("b");
    assert!(app.statuses("a").is_empty());
}

#[test]
fn a_member_learns_that_it_lacks_a_required_tag() {
    let mut app = Application::new(
        &[("group.streams.rack.aware.assignment.tags", "zone")],
        &TOPICS,
    );
    assert_eq!(app.statuses("a"), [StatusCode::MissingClientTags as i8]);
    app.beat_with("a", |request| {
        request.client_tags = Some(vec![pair("zone", "1")])
    });
    assert!(app.statuses("a").is_empty());
}

#[test]
fn a_static_member_repeats_its_join_and_restarts_after_a_shutdown() {
    let mut app = Application::new(&[], &TOPICS);
    for (id, epoch) in [("a1", 0), ("a1", 0), ("a1", -2), ("a2", 0)] {
        if epoch == 0 {
            app.members.remove(id);
        }
        let error = app.error(id, |request| {
            (request.instance_id, request.member_epoch) = (Some("host".into()), epoch);
            request.shutdown_application = epoch == -2;
        });
        assert_eq!(error, ErrorCode::NONE);
    }
    assert!(app.statuses("a2").is_empty());
}

#[test]
fn the_threads_of_a_process_have_one_endpoint() {
    let mut app = Application::new(&[], &TOPICS);
    app.settle(["a1", "a2"]);
    let endpoints = app
        .beat_with("a1", |_| {})
        .response
        .partitions_by_user_endpoint
        .expect("endpoints");
    assert_eq!(endpoints.len(), 1);
    assert_eq!(endpoints[0].active_partitions[0].partitions, [0, 1]);
}

#[test]
fn the_largest_topology_and_member_fit_in_one_batch() {
    let mut app = Application::new(&[], &TOPICS);
    let mut large = pair("name", "");
    large.value = "x".repeat(10_000).into();
    app.topology.subtopologies[1].state_changelog_topics[0].topic_configs = vec![large.clone(); 52];
    for (tags, expected) in [(7, ErrorCode::INVALID_REQUEST), (6, ErrorCode::NONE)] {
        assert_eq!(
            app.error("a", |request| request.client_tags =
                Some(vec![large.clone(); tags])),
            expected
        );
    }
}

#[test]
fn a_list_of_offsets_has_each_task_once() {
    let mut app = Application::new(&[], &TOPICS);
    let invalid = ErrorCode::INVALID_REQUEST;
    for (offsets, end_offsets, expected) in
        [(2, 1, invalid), (1, 1, ErrorCode::NONE), (1, 2, invalid)]
    {
        let error = app.error("a", |request| {
            request.task_offsets = Some(vec![Default::default(); offsets]);
            request.task_end_offsets = Some(vec![Default::default(); end_offsets]);
        });
        assert_eq!(error, expected);
    }
}

#[test]
fn the_tombstones_of_a_former_holder_leave_the_instance_id_to_its_successor() {
    let mut group = crate::streams::StreamsGroup::default();
    let (former, successor, instance) = (Str::from("a"), Str::from("b"), Str::from("host"));
    let metadata = trialog_wire::StreamsGroupMemberMetadataValue {
        instance_id: Some(instance.clone()),
        ..Default::default()
    };
    // A compaction during the load has removed the tombstones between these two records.
    group.set_metadata(&former, metadata.clone());
    group.set_metadata(&successor, metadata);
    group.update_member(&former, |_| {});
    group.remove_member(&former);
    assert_eq!(group.roster().static_members[&instance], successor);
}
