//! The APIs of groups and of configuration. Our own codec writes them, which `codec_java` holds against Kafka's: the public one lacks the
//! newest versions.

use std::io::Write;
use trialog_tests::wait::until_some;

use bytes::Bytes;
use trialog_wire::ids::Uuid;
use trialog_wire::wire::{
    AlterConfigsRequest, ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest,
    DeleteGroupsRequest, DescribeGroupsRequest, ErrorCode, FindCoordinatorRequest,
    HeartbeatRequest, IncrementalAlterConfigsRequest, JoinGroupRequest, JoinGroupResponse,
    LeaveGroupRequest, ListGroupsRequest, OffsetCommitRequest, OffsetDeleteRequest,
    OffsetFetchRequest, Request, SyncGroupRequest, UpdateFeaturesRequest, alter_configs_request,
    decode_response, incremental_alter_configs_request, join_group_request, leave_group_request,
    offset_commit_request, offset_delete_request, offset_fetch_request, request_frame,
    sync_group_request, update_features_request,
};

use super::Caller;

/// The group that some version of JoinGroup has made.
fn joined(version: i16) -> String {
    format!("joined-{version}")
}

impl Caller {
    fn ours<R: Request>(&mut self, version: i16, request: &R) -> R::Response {
        let frame = request_frame(version, 1, Some("trialog-tests".into()), request);
        let frame = frame.expect("what it has room for").to_bytes();
        self.client.stream().write_all(&frame).expect("sent");
        let response = self.client.frame().expect("an answer");
        println!("API {} version {version}", R::API.code());
        self.tested.insert((R::API.code(), version));
        decode_response::<R>(response, version).expect("whole").1
    }

    pub(super) fn each_of_ours<R: Request>(
        &mut self,
        request: impl Fn(i16) -> R,
        mut check: impl FnMut(i16, R::Response),
    ) {
        let (min, max) = self.advertised[&R::API.code()];
        for version in min..=max {
            let response = self.ours(version, &request(version));
            check(version, response);
        }
    }
}

/// A member joins a group in each version, works in it, and leaves. `t` has a record.
pub fn classic(caller: &mut Caller) {
    find_coordinator(caller);
    let (first, last) = caller.advertised[&11];
    let members: Vec<Bytes> = (first..=last)
        .map(|version| join(caller, version))
        .collect();
    let id = |version: i16| {
        let id = members[(version - first) as usize].clone();
        trialog_wire::wire::Str::from_utf8(id).expect("text")
    };
    caller.each_of_ours(
        |version| SyncGroupRequest {
            group_id: joined(version).into(),
            generation_id: 1,
            member_id: id(version),
            protocol_type: Some("consumer".into()),
            protocol_name: Some("range".into()),
            assignments: vec![sync_group_request::SyncGroupRequestAssignment {
                member_id: id(version),
                assignment: Bytes::from_static(b"yours"),
                ..Default::default()
            }],
            ..Default::default()
        },
        |_, response| {
            assert_eq!(response.error_code, ErrorCode::NONE);
            assert_eq!(response.assignment, &b"yours"[..]);
        },
    );
    caller.each_of_ours(
        |version| HeartbeatRequest {
            group_id: joined(version).into(),
            generation_id: 1,
            member_id: id(version),
            ..Default::default()
        },
        |_, response| assert_eq!(response.error_code, ErrorCode::NONE),
    );
    caller.each_of_ours(
        |_| DescribeGroupsRequest {
            groups: vec![joined(1).into()],
            ..Default::default()
        },
        |_, response| {
            let group = &response.groups[0];
            assert_eq!(group.error_code, ErrorCode::NONE);
            assert_eq!(
                (&*group.group_state, &*group.protocol_data),
                ("Stable", "range")
            );
            assert_eq!(group.members[0].member_id, id(1));
            assert_eq!(group.members[0].member_assignment, &b"yours"[..]);
        },
    );
    caller.each_of_ours(
        |version| ListGroupsRequest {
            states_filter: (version >= 4)
                .then(|| "Stable".into())
                .into_iter()
                .collect(),
            types_filter: (version >= 5)
                .then(|| "classic".into())
                .into_iter()
                .collect(),
            ..Default::default()
        },
        |_, response| {
            assert_eq!(response.error_code, ErrorCode::NONE);
            let mut groups = response.groups.iter();
            assert!(groups.any(|group| *group.group_id == *joined(1)));
        },
    );
    caller.each_of_ours(
        |version| {
            let member = leave_group_request::MemberIdentity {
                member_id: id(version),
                ..Default::default()
            };
            let alone = version < 3;
            LeaveGroupRequest {
                group_id: joined(version).into(),
                member_id: if alone { id(version) } else { "".into() },
                members: if alone { Vec::new() } else { vec![member] },
                ..Default::default()
            }
        },
        |_, response| {
            assert_eq!(response.error_code, ErrorCode::NONE);
            let mut members = response.members.iter();
            assert!(members.all(|member| member.error_code == ErrorCode::NONE));
        },
    );
    caller.each_of_ours(
        |version| DeleteGroupsRequest {
            groups_names: vec![joined(version).into()],
            ..Default::default()
        },
        |version, response| {
            assert_eq!(*response.results[0].group_id, *joined(version));
            assert_eq!(response.results[0].error_code, ErrorCode::NONE);
        },
    );
}

/// Until the topic of offsets is there.
fn find_coordinator(caller: &mut Caller) {
    let port = caller.port;
    let (first, last) = caller.advertised[&10];
    for version in first..=last {
        let one = version < 4;
        let request = FindCoordinatorRequest {
            key: if one { "g".into() } else { "".into() },
            coordinator_keys: if one { Vec::new() } else { vec!["g".into()] },
            ..Default::default()
        };
        let found = until_some("a coordinator is available", || {
            let response = caller.ours(version, &request);
            let found = match response.coordinators.first() {
                Some(found) => (found.error_code, found.node_id, found.port),
                None => (response.error_code, response.node_id, response.port),
            };
            (found.0 != ErrorCode::COORDINATOR_NOT_AVAILABLE).then_some(found)
        });
        assert_eq!(found, (ErrorCode::NONE, 1, port));
    }
}

/// Joins a group alone; the member's id.
fn join(caller: &mut Caller, version: i16) -> Bytes {
    let mut request = JoinGroupRequest {
        group_id: joined(version).into(),
        session_timeout_ms: 45_000,
        rebalance_timeout_ms: if version >= 1 { 60_000 } else { -1 },
        protocol_type: "consumer".into(),
        protocols: vec![join_group_request::JoinGroupRequestProtocol {
            name: "range".into(),
            metadata: Bytes::from_static(b"\0\0\0\0\0\0\xff\xff\xff\xff"),
            ..Default::default()
        }],
        ..Default::default()
    };
    let response = until_some("the coordinator completes the join", || {
        let response: JoinGroupResponse = caller.ours(version, &request);
        match response.error_code {
            ErrorCode::MEMBER_ID_REQUIRED if version >= 4 => {
                request.member_id = response.member_id;
                None
            }
            ErrorCode::COORDINATOR_LOAD_IN_PROGRESS | ErrorCode::NOT_COORDINATOR => None,
            _ => Some(response),
        }
    });
    assert_eq!(
        (response.error_code, response.generation_id),
        (ErrorCode::NONE, 1)
    );
    assert_eq!(
        (&response.leader, response.members.len()),
        (&response.member_id, 1)
    );
    Bytes::copy_from_slice(response.member_id.as_bytes())
}

/// Offsets of a group without members.
pub fn offsets(caller: &mut Caller) {
    /// From this version both requests name topics by id.
    const BY_ID: i16 = 10;
    let (_, id) = caller.topic("t").expect("created");
    let id = Uuid(id.into_bytes());
    let topic = |version| match version < BY_ID {
        true => ("t".into(), Uuid::default()),
        false => ("".into(), id),
    };
    let mut last = 0;
    caller.each_of_ours(
        |version| {
            let (name, topic_id) = topic(version);
            let partition = offset_commit_request::OffsetCommitRequestPartition {
                committed_offset: version.into(),
                committed_metadata: Some("so far".into()),
                ..Default::default()
            };
            OffsetCommitRequest {
                group_id: "alone".into(),
                topics: vec![offset_commit_request::OffsetCommitRequestTopic {
                    name,
                    topic_id,
                    partitions: vec![partition],
                    ..Default::default()
                }],
                ..Default::default()
            }
        },
        |version, response| {
            let partition = &response.topics[0].partitions[0];
            assert_eq!(partition.error_code, ErrorCode::NONE);
            last = version.into();
        },
    );
    caller.each_of_ours(
        |version| {
            let (name, topic_id) = topic(version);
            if version < 8 {
                let topic = offset_fetch_request::OffsetFetchRequestTopic {
                    name,
                    partition_indexes: vec![0],
                    ..Default::default()
                };
                return OffsetFetchRequest {
                    group_id: "alone".into(),
                    topics: Some(vec![topic]),
                    ..Default::default()
                };
            }
            let topic = offset_fetch_request::OffsetFetchRequestTopics {
                name,
                topic_id,
                partition_indexes: vec![0],
                ..Default::default()
            };
            OffsetFetchRequest {
                groups: vec![offset_fetch_request::OffsetFetchRequestGroup {
                    group_id: "alone".into(),
                    topics: Some(vec![topic]),
                    ..Default::default()
                }],
                ..Default::default()
            }
        },
        |version, response| {
            let (offset, metadata) = if version < 8 {
                let partition = &response.topics[0].partitions[0];
                (partition.committed_offset, &partition.metadata)
            } else {
                let partition = &response.groups[0].topics[0].partitions[0];
                (partition.committed_offset, &partition.metadata)
            };
            assert_eq!((offset, metadata.as_deref()), (last, Some("so far")));
        },
    );
    caller.each_of_ours(
        |_| OffsetDeleteRequest {
            group_id: "alone".into(),
            topics: vec![offset_delete_request::OffsetDeleteRequestTopic {
                name: "t".into(),
                partitions: vec![Default::default()],
                ..Default::default()
            }],
            ..Default::default()
        },
        |_, response| {
            assert_eq!(response.error_code, ErrorCode::NONE);
            let partition = &response.topics[0].partitions[0];
            assert_eq!(partition.error_code, ErrorCode::NONE);
        },
    );
}

/// Groups of the new protocol, one a version.
pub fn consumer(caller: &mut Caller) {
    let group = |version: i16| format!("new-{version}");
    caller.each_of_ours(
        |version| ConsumerGroupHeartbeatRequest {
            group_id: group(version).into(),
            // From version 1 on members choose their ids.
            member_id: if version == 0 {
                ""
            } else {
                "AAAAAAAAAAAAAAAAAAAAAg"
            }
            .into(),
            rebalance_timeout_ms: 60_000,
            subscribed_topic_names: Some(vec!["t".into()]),
            topic_partitions: Some(Vec::new()),
            ..Default::default()
        },
        |_, response| {
            assert_eq!(response.error_code, ErrorCode::NONE, "{response:?}");
            assert!(response.member_epoch > 0 && response.member_id.is_some());
            let assignment = response.assignment.expect("an assignment");
            assert_eq!(assignment.topic_partitions.len(), 1);
        },
    );
    caller.each_of_ours(
        |version| ConsumerGroupDescribeRequest {
            group_ids: vec![group(version).into()],
            ..Default::default()
        },
        |_, response| {
            let group = &response.groups[0];
            assert_eq!(group.error_code, ErrorCode::NONE);
            assert_eq!(&*group.members[0].subscribed_topic_names[0], "t");
        },
    );
}

/// Settings of topics and features, changed to what they are.
pub fn configuration(caller: &mut Caller) {
    const A_TOPIC: i8 = 2;
    caller.each_of_ours(
        |_| AlterConfigsRequest {
            resources: vec![alter_configs_request::AlterConfigsResource {
                resource_type: A_TOPIC,
                resource_name: "t".into(),
                configs: vec![alter_configs_request::AlterableConfig {
                    name: "retention.ms".into(),
                    value: Some("3600000".into()),
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        },
        |_, response| assert_eq!(response.responses[0].error_code, ErrorCode::NONE),
    );
    caller.each_of_ours(
        |_| IncrementalAlterConfigsRequest {
            resources: vec![incremental_alter_configs_request::AlterConfigsResource {
                resource_type: A_TOPIC,
                resource_name: "t".into(),
                configs: vec![incremental_alter_configs_request::AlterableConfig {
                    name: "retention.ms".into(),
                    value: Some("3600000".into()),
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        },
        |_, response| assert_eq!(response.responses[0].error_code, ErrorCode::NONE),
    );
    caller.each_of_ours(
        |_| UpdateFeaturesRequest {
            feature_updates: vec![update_features_request::FeatureUpdateKey {
                feature: "group.version".into(),
                max_version_level: 1,
                ..Default::default()
            }],
            ..Default::default()
        },
        |_, response| assert_eq!(response.error_code, ErrorCode::NONE, "{response:?}"),
    );
}
