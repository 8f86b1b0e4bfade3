//! Rights on topics: producing, fetching, listing, creating and deleting.

use super::*;

#[test]
fn a_produce_appends_only_to_permitted_topics() {
    let (mut world, conn, hidden) = world_with_topic();
    let open = create_topic(&mut world, conn, "open", 1);
    create(&mut world, &[on_topic(ALLOW, Read, "t")]);
    let mut request = clients::produce(1, hidden, 0, &["a"]);
    request
        .topic_data
        .extend(clients::produce(1, open, 0, &["b"]).topic_data);
    let responses = world.call(conn, 13, &request).responses;
    let results = responses
        .iter()
        .map(|topic| (topic.topic_id, topic.partition_responses[0].error_code));
    assert_eq!(
        results.collect::<Vec<_>>(),
        [(open, Code::NONE), (hidden, TOPIC)]
    );

    world.send(conn, 13, &ProduceRequest { acks: 0, ..request });
    world.settle();
    assert_eq!(world.closed(conn), Some(&CloseWhy::AcksZeroFailed));
    let conn = world.connect();
    let fetch = |topic| FetchRequest {
        max_wait_ms: 0,
        ..clients::fetch(topic, 0)
    };
    assert_eq!(
        fetched(&world.call(conn, 17, &fetch(hidden))).high_watermark,
        0
    );
    assert_eq!(
        fetched(&world.call(conn, 17, &fetch(open))).high_watermark,
        2
    );
}

#[test]
fn metadata_hides_topics_and_creates_only_with_the_right() {
    let (mut world, conn, hidden) = world_with_topic();
    let acls = [
        on_topic(DENY, All, "t"),
        on_topic(DENY, All, "gone"),
        on_topic(ALLOW, Write, "new"),
        on_cluster(ALLOW, Alter),
    ];
    create(&mut world, &acls);
    let topics = world
        .call(conn, 12, &metadata(Some(&["t", "gone", "new"])))
        .topics;
    assert!(
        topics
            .iter()
            .all(|topic| (topic.error_code, topic.topic_id) == (TOPIC, Uuid::ZERO))
    );
    assert_eq!((topics.len(), world.node.image().topics.len()), (3, 1));
    let by_id = m!(metadata_request::MetadataRequestTopic {
        topic_id: hidden,
        name: None
    });
    let topic = &world
        .call(
            conn,
            12,
            &m!(MetadataRequest {
                topics: Some(vec![by_id])
            }),
        )
        .topics[0];
    assert_eq!((topic.error_code, &topic.name), (TOPIC, &None));

    create(&mut world, &[on_topic(ALLOW, Create, "new")]);
    world.call(conn, 12, &metadata(Some(&["new"])));
    let request = MetadataRequest {
        include_topic_authorized_operations: true,
        ..metadata(None)
    };
    let topics = world.call(conn, 12, &request).topics;
    assert_eq!((topics.len(), topics[0].name.as_deref()), (1, Some("new")));
    let operations = [Write, Create, Describe].map(|operation| 1 << operation as i8);
    assert_eq!(
        topics[0].topic_authorized_operations,
        operations.iter().sum::<i32>()
    );
}

#[test]
fn a_listing_in_chunks_continues_past_hidden_topics() {
    let mut world = World::with(&PROPERTIES);
    let conn = world.connect();
    let mut request = topic_request("z", 1);
    request
        .topics
        .extend((0..150).flat_map(|n| topic_request(&format!("hidden-{n}"), 1).topics));
    world.call(conn, 7, &request);
    create(
        &mut world,
        &[AclCreation {
            resource_pattern_type: acl::PREFIXED,
            ..on_topic(DENY, All, "hidden-")
        }],
    );
    let topics = world.call(conn, 12, &metadata(None)).topics;
    assert_eq!((topics.len(), topics[0].name.as_deref()), (1, Some("z")));
}

#[test]
fn a_deletion_names_a_topic_only_to_who_may_describe_it() {
    let (mut world, conn, topic) = world_with_topic();
    create(
        &mut world,
        &[on_cluster(ALLOW, Alter), on_topic(ALLOW, Create, "t")],
    );
    let by_id = m!(delete_topics_request::DeleteTopicState {
        name: None,
        topic_id: topic
    });
    let request = m!(DeleteTopicsRequest {
        topics: vec![by_id],
        timeout_ms: 1000
    });
    for (added, error, name) in [
        (Create, TOPIC, None),
        (Describe, TOPIC, Some("t")),
        (Delete, Code::NONE, Some("t")),
    ] {
        create(&mut world, &[on_topic(ALLOW, added, "t")]);
        let result = &world.call(conn, 6, &request).responses[0];
        assert_eq!((result.error_code, result.name.as_deref()), (error, name));
    }
    let created = &world.call(conn, 7, &topic_request("t", 1)).topics[0];
    assert_eq!(
        (
            created.error_code,
            created.topic_config_error_code,
            created.num_partitions
        ),
        (Code::NONE, TOPIC, -1)
    );
}

#[test]
fn a_fetch_with_a_replica_id_needs_cluster_action() {
    let (mut world, conn, topic) = world_with_topic();
    create(&mut world, &[on_cluster(DENY, ClusterAction)]);
    let mut request = clients::fetch(topic, 0);
    request.replica_state.replica_id = 1;
    assert_eq!(fetched(&world.call(conn, 17, &request)).error_code, TOPIC);
}

#[test]
fn revoking_read_ends_a_session_and_a_long_poll() {
    let (mut world, conn, topic) = world_with_topic();
    let first = FetchRequest {
        session_epoch: 0,
        max_wait_ms: 0,
        ..clients::fetch(topic, 0)
    };
    let next = |session_id, session_epoch, max_wait_ms| FetchRequest {
        session_id,
        session_epoch,
        max_wait_ms,
        topics: Vec::new(),
        ..first.clone()
    };
    let [quiet, polling] = [(); 2].map(|()| world.call(conn, 17, &first).session_id);
    assert_eq!(world.call(conn, 17, &next(quiet, 1, 0)).responses, []);
    assert_eq!(world.call(conn, 17, &next(polling, 1, 0)).responses, []);
    let poller = world.connect();
    let poll = world.send(poller, 17, &next(polling, 2, 10_000));

    create(&mut world, &[on_topic(ALLOW, Write, "t")]);
    assert_eq!(
        fetched(&world.call(conn, 17, &next(quiet, 2, 0))).error_code,
        TOPIC
    );
    world.call(conn, 13, &clients::produce(-1, topic, 0, &["secret"]));
    let response = world.receive::<FetchRequest>(poller, poll);
    assert_eq!(
        (
            fetched(&response).error_code,
            clients::bytes(fetched(&response))
        ),
        (TOPIC, 0)
    );
}
