//! Request validation.

use super::*;

fn joining() -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest {
        group_id: GROUP,
        member_id: "a".into(),
        rebalance_timeout_ms: 1000,
        subscribed_topic_names: Some(vec!["t".into()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    }
}

#[test]
fn invalid_requests_are_rejected() {
    let assert_rejected = |error: ErrorCode, change: fn(&mut ConsumerGroupHeartbeatRequest)| {
        let mut fleet = Fleet::new(&[], &[("t", 1)]);
        let mut request = joining();
        change(&mut request);
        let response = fleet.heartbeat(request.clone());
        assert_eq!(response.error_code, error, "{request:?}");
        assert!(response.error_message.is_some(), "{request:?}");
        assert!(fleet.bench.log.is_empty(), "{request:?}");
    };
    let invalid = ErrorCode::INVALID_REQUEST;
    assert_rejected(invalid, |request| request.member_id = Str::EMPTY);
    assert_rejected(invalid, |request| request.group_id = " ".into());
    assert_rejected(invalid, |request| request.instance_id = Some(Str::EMPTY));
    assert_rejected(invalid, |request| request.rack_id = Some(Str::EMPTY));
    assert_rejected(invalid, |request| request.rebalance_timeout_ms = -1);
    assert_rejected(invalid, |request| request.topic_partitions = None);
    assert_rejected(invalid, |request| {
        request.topic_partitions = Some(vec![TopicPartitions::default()])
    });
    assert_rejected(invalid, |request| request.subscribed_topic_names = None);
    assert_rejected(invalid, |request| request.member_epoch = -2);
    assert_rejected(invalid, |request| request.member_epoch = -3);
    assert_rejected(invalid, |request| {
        request.subscribed_topic_names = Some(vec!["t".repeat(30_000).into(); 40]);
    });
    let assignor = ErrorCode::UNSUPPORTED_ASSIGNOR;
    assert_rejected(assignor, |request| {
        request.server_assignor = Some("sticky".into())
    });
    let unknown = ErrorCode::GROUP_ID_NOT_FOUND;
    assert_rejected(unknown, |request| request.member_epoch = 1);
    assert_rejected(unknown, |request| request.member_epoch = -1);
}

#[test]
fn a_member_of_the_first_version_gets_its_id_from_the_coordinator() {
    let mut fleet = Fleet::new(&[], &[("t", 1)]);
    let request = ConsumerGroupHeartbeatRequest {
        member_id: Str::EMPTY,
        ..joining()
    };
    let request = Request::ConsumerGroupHeartbeat(request);
    let Response::ConsumerGroupHeartbeat(response) = fleet.bench.call("client", 0, request) else {
        panic!("a response of another type");
    };
    assert_eq!(response.error_code, ErrorCode::NONE);
    let id = response.member_id.expect("an id");
    assert!(id.parse::<Uuid>().is_ok() && fleet.group().members.contains_key(&id));
}

#[test]
fn a_full_group_rejects_new_members() {
    let mut fleet = Fleet::new(&[("group.consumer.max.size", "1")], &[("t", 1)]);
    fleet.join("a", &["t"]);
    let response = fleet.join("b", &["t"]);
    assert_eq!(response.error_code, ErrorCode::GROUP_MAX_SIZE_REACHED);
    assert_eq!(fleet.join("a", &["t"]).error_code, ErrorCode::NONE);
}
