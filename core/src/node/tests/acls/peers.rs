//! Authorization between nodes: votes and forwarded requests.

use super::*;

#[test]
fn an_envelope_needs_a_valid_principal() {
    let mut world = World::with(&PROPERTIES);
    let conn = world.connect_at(ListenerId(1));
    let frame = request_frame(7, 1, None, &topic_request("t", 1))
        .expect("valid")
        .to_bytes();
    for request_principal in [None, Some(batch(&["no principal"]))] {
        let request = m!(EnvelopeRequest {
            request_data: frame.slice(4..),
            request_principal: request_principal,
            client_host_address: Bytes::from_static(&[10, 0, 0, 1])
        });
        assert_eq!(
            world.call(conn, 0, &request).error_code,
            Code::PRINCIPAL_DESERIALIZATION_FAILURE
        );
    }
}

#[test]
fn nodes_that_are_no_super_users_log_the_denial_and_keep_trying() {
    let mut cluster = Cluster::with(&PROPERTIES);
    assert!(!cluster.until(Duration::from_secs(10), |cluster| {
        cluster.leader().is_some()
    }));
    for member in &cluster.members {
        let is_denial = |event: &&Event| {
            matches!(
                event,
                Event::Cluster(ClusterEvent::PeerDenied {
                    api: ApiKey::Vote,
                    ..
                })
            )
        };
        let denials = member.events.iter().filter(is_denial).count();
        assert!((4..200).contains(&denials), "{denials}");
    }
}

#[test]
fn an_automatic_creation_reaches_a_remote_controller_with_its_client() {
    let mut cluster = Cluster::with(&[PROPERTIES[0], ("super.users", "User:ANONYMOUS")]);
    cluster.all_ready();
    let leader = cluster.leader().expect("elected");
    let broker = (leader + 1) % 3;
    let for_alice = |operation| AclCreation {
        principal: "User:alice".into(),
        host: "10.0.0.7".into(),
        ..on_topic(ALLOW, operation, "t")
    };
    cluster.call(
        broker,
        3,
        &m!(CreateAclsRequest {
            creations: vec![for_alice(Describe), for_alice(Create)]
        }),
    );
    cluster.until(Duration::from_secs(1), |_| false);

    let (conn, listener) = (cluster.conn(), ListenerId(0));
    let frame = request_frame(12, 1, None, &metadata(Some(&["t"])))
        .expect("valid")
        .to_bytes()
        .slice(4..);
    cluster.step(
        broker,
        Input::Opened {
            conn,
            listener,
            peer: "10.0.0.7:5000".to_owned(),
        },
    );
    cluster.step(
        broker,
        Input::Certified {
            conn,
            principal: "alice".to_owned(),
        },
    );
    cluster.step(broker, Input::Frame { conn, frame });
    cluster.until(Duration::from_secs(1), |_| false);
    assert!(cluster.topics(broker).contains_key("t"));
}

#[test]
fn too_many_denials_fail_the_envelope_and_keep_the_brokers_connection() {
    let mut world = World::with(&PROPERTIES);
    create(&mut world, &[on_cluster(ALLOW, ClusterAction)]);
    let topic = m!(elect_leaders_request::TopicPartitions {
        partitions: vec![0; 200_001]
    });
    let inner = m!(ElectLeadersRequest {
        topic_partitions: Some(vec![topic])
    });
    let request = m!(EnvelopeRequest {
        request_data: request_frame(2, 1, None, &inner)
            .expect("valid")
            .to_bytes()
            .slice(4..),
        request_principal: Some(Bytes::from_static(b"\0\0\x05User\x04bob\0\0")),
        client_host_address: Bytes::from_static(&[10, 0, 0, 1]),
    });
    let conn = world.connect_at(ListenerId(1));
    assert_eq!(
        world.call(conn, 0, &request).error_code,
        Code::INVALID_REQUEST
    );
    assert_eq!(world.closed(conn), None);
}
