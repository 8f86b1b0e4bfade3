//! Rights on groups, and on the topics that their members use.

use super::*;

fn world_with_coordinator() -> (World, ConnId, Uuid) {
    let (mut world, conn, topic) = world_with_topic();
    world.call(conn, 3, &m!(FindCoordinatorRequest { key: "g".into() }));
    world.pass(Duration::from_secs(1));
    (world, conn, topic)
}

#[test]
fn offsets_and_groups_are_hidden_without_describe() {
    let (mut world, conn, _) = world_with_coordinator();
    create_topic(&mut world, conn, "u", 1);
    let commit = |world: &mut World, group: &'static str| {
        let topics = ["u", "t"].map(|name| {
            m!(offset_commit_request::OffsetCommitRequestTopic {
                name: name.into(),
                partitions: vec![Default::default()]
            })
        });
        let response = world.call(
            conn,
            8,
            &m!(OffsetCommitRequest {
                group_id: group.into(),
                topics: topics.to_vec()
            }),
        );
        Vec::from_iter(
            response
                .topics
                .iter()
                .map(|topic| topic.partitions[0].error_code),
        )
    };
    assert_eq!(
        [commit(&mut world, "g"), commit(&mut world, "h")],
        [[Code::NONE; 2]; 2]
    );
    create(
        &mut world,
        &[
            on_topic(DENY, All, "t"),
            rule(DENY, All, ResourceType::Group, "h"),
            on_cluster(DENY, All),
        ],
    );
    assert_eq!(commit(&mut world, "g"), [TOPIC, Code::NONE]);

    let named = m!(offset_fetch_request::OffsetFetchRequestTopic {
        name: "t".into(),
        partition_indexes: vec![0]
    });
    for (topics, expected) in [
        (None, ("u", 0, Code::NONE)),
        (Some(vec![named]), ("t", -1, TOPIC)),
    ] {
        let topics = world
            .call(
                conn,
                7,
                &m!(OffsetFetchRequest {
                    group_id: "g".into(),
                    topics: topics
                }),
            )
            .topics;
        let results = topics.iter().map(|topic| {
            (
                topic.name.as_str(),
                topic.partitions[0].committed_offset,
                topic.partitions[0].error_code,
            )
        });
        assert_eq!(results.collect::<Vec<_>>(), [expected]);
    }
    let groups = world.call(conn, 5, &ListGroupsRequest::default()).groups;
    assert_eq!((groups.len(), groups[0].group_id.as_str()), (1, "g"));
}

#[test]
fn a_streams_group_creates_topics_with_the_rights_of_its_member_and_reports_failures() {
    use streams_group_heartbeat_request::{Subtopology, TopicInfo, Topology};

    let (mut world, conn, _) = world_with_coordinator();
    create(
        &mut world,
        &[
            on_topic(ALLOW, Describe, "denied"),
            on_topic(ALLOW, Describe, "allowed"),
            on_topic(ALLOW, Create, "allowed"),
            on_cluster(ALLOW, All),
            on_cluster(DENY, Create),
        ],
    );
    let mut status = |name: &'static str, replication_factor| {
        let subtopology = m!(Subtopology {
            source_topics: vec!["t".into()],
            state_changelog_topics: vec![m!(TopicInfo {
                name: name.into(),
                replication_factor: replication_factor
            })]
        });
        let join = m!(StreamsGroupHeartbeatRequest {
            group_id: name.into(),
            member_id: "m".into(),
            rebalance_timeout_ms: 60_000,
            topology: Some(m!(Topology {
                subtopologies: vec![subtopology]
            })),
            active_tasks: Some(Vec::new()),
            standby_tasks: Some(Vec::new()),
            warmup_tasks: Some(Vec::new()),
        });
        world.call(conn, 0, &join);
        world.pass(Duration::from_secs(5));
        let statuses = world.call(conn, 0, &join).status.expect("a list");
        String::from_iter(statuses.iter().map(|status| &*status.status_detail))
    };
    assert_eq!(status("allowed", 1), "");
    assert!(status("denied", 1).contains("needs the Create permission for denied"));
    assert!(status("replicated", 3).contains("Creating replicated failed"));
}

#[test]
fn a_regular_expression_loses_a_topic_with_describe() {
    let (mut world, conn, topic) = world_with_coordinator();
    let mut request = m!(ConsumerGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: "m".into(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_regex: Some("t.*".into()),
        topic_partitions: Some(Vec::new()),
    });
    let mut assignment_after_heartbeats = |world: &mut World| {
        let mut topics = Vec::new();
        for _ in 0..4 {
            world.pass(Duration::from_secs(5));
            let response = world.call(conn, 1, &request);
            request.member_epoch = response.member_epoch;
            topics = response
                .assignment
                .expect("a full request gets it")
                .topic_partitions;
        }
        Vec::from_iter(topics.iter().map(|topic| topic.topic_id))
    };
    assert_eq!(assignment_after_heartbeats(&mut world), [topic]);
    create(&mut world, &[on_topic(DENY, Describe, "t")]);
    assert!(assignment_after_heartbeats(&mut world).is_empty());
}
