//! Cases for groups and offsets. Their member ids are unknown, so no case changes a membership.

use trialog_wire::wire::{ConsumerGroupHeartbeatRequest, OffsetCommitRequest, OffsetFetchRequest};

use super::Cases;
use super::fixture::{CONSUMER_GROUPS, DOOMED, Fixture, NAMES, PRESENT, STREAMS_GROUPS, each};
use crate::streams;

pub fn add(cases: &mut Cases) {
    listings(cases);
    streams_groups(cases);
    for group in &NAMES[..3] {
        membership(cases, group);
    }
    for group in PRESENT {
        cases.add(group, move |fixture, _| {
            offset_commit(fixture, group, &NAMES)
        });
    }
    for group in NAMES {
        cases.add(group, move |fixture, version| {
            offset_fetch(fixture, version, group, Some(&NAMES))
        });
        cases
            .add(&format!("all of {group}"), move |fixture, version| {
                offset_fetch(fixture, version, group, None)
            })
            .since(2);
    }
    let restore: fn(&mut Fixture) = |fixture| {
        DOOMED
            .into_iter()
            .for_each(|group| fixture.commit_offsets(group))
    };
    for group in DOOMED {
        let topics = each(&NAMES, |name| {
            message!(offset_delete_request::OffsetDeleteRequestTopic {
                name,
                partitions: vec![Default::default()]
            })
        });
        cases
            .fixed(
                group,
                message!(OffsetDeleteRequest {
                    group_id: group.into(),
                    topics
                }),
            )
            .after(restore);
    }
    let groups_names = each(&[&DOOMED, &NAMES[2..]].concat(), |name| name);
    cases
        .fixed("groups", message!(DeleteGroupsRequest { groups_names }))
        .after(restore);
}

fn listings(cases: &mut Cases) {
    cases.fixed("all", message!(ListGroupsRequest {}));
    cases.add("groups", |_, version| {
        message!(DescribeGroupsRequest {
            groups: each(&NAMES, |name| name),
            include_authorized_operations: version >= 3
        })
    });
    let consumer_groups = CONSUMER_GROUPS.map(|(group, _)| group);
    let group_ids = each(&[&consumer_groups[..], &NAMES].concat(), |name| name);
    cases.fixed(
        "groups",
        message!(ConsumerGroupDescribeRequest {
            group_ids,
            include_authorized_operations: true
        }),
    );
    for (name, key_type, since) in [("group", 0, 0), ("transaction", 1, 1)] {
        for key in PRESENT {
            cases
                .fixed(
                    &format!("{name} {key}"),
                    message!(FindCoordinatorRequest {
                        key_type,
                        key: key.into()
                    }),
                )
                .versions(since..=3);
        }
        cases
            .fixed(
                name,
                message!(FindCoordinatorRequest {
                    key_type,
                    coordinator_keys: each(&NAMES, |key| key)
                }),
            )
            .since(4);
    }
}

fn streams_groups(cases: &mut Cases) {
    let groups = STREAMS_GROUPS.map(|(group, _)| group);
    let group_ids = each(&[&groups[..], &NAMES].concat(), |name| name);
    cases.fixed(
        "groups",
        message!(StreamsGroupDescribeRequest {
            group_ids,
            include_authorized_operations: true
        }),
    );
    for (group, topic) in STREAMS_GROUPS {
        // The coordinator rejects a topology in a later heartbeat, after the authorization.
        let mut heartbeat = streams::join(group, "unknown", streams::stateless(topic));
        heartbeat.member_epoch = 5;
        cases.fixed(group, heartbeat);
        cases.fixed(
            group,
            message!(StreamsGroupTopologyDescriptionUpdateRequest {
                group_id: group.into(),
                member_id: "unknown".into()
            }),
        );
    }
}

fn membership(cases: &mut Cases, group: &'static str) {
    let (group_id, member_id) = (|| group.into(), || "unknown".into());
    cases.fixed(
        group,
        message!(JoinGroupRequest {
            group_id: group_id(),
            member_id: member_id(),
            session_timeout_ms: 10_000,
            protocol_type: "consumer".into(),
            protocols: vec![message!(join_group_request::JoinGroupRequestProtocol {
                name: "range".into()
            })],
        }),
    );
    let sync = message!(SyncGroupRequest {
        group_id: group_id(),
        member_id: member_id(),
        protocol_type: Some("consumer".into()),
        protocol_name: Some("range".into()),
    });
    cases.fixed(group, sync);
    cases.fixed(
        group,
        message!(HeartbeatRequest {
            group_id: group_id(),
            member_id: member_id()
        }),
    );
    cases
        .fixed(
            group,
            message!(LeaveGroupRequest {
                group_id: group_id(),
                member_id: member_id()
            }),
        )
        .versions(0..=2);
    let members = vec![message!(leave_group_request::MemberIdentity {
        member_id: member_id()
    })];
    cases
        .fixed(
            group,
            message!(LeaveGroupRequest {
                group_id: group_id(),
                members
            }),
        )
        .since(3);
    for topic in PRESENT {
        cases.fixed(
            &format!("{group} with {topic}"),
            consumer_heartbeat(group, topic, 5),
        );
    }
}

pub fn consumer_heartbeat(
    group: &'static str,
    topic: &'static str,
    member_epoch: i32,
) -> ConsumerGroupHeartbeatRequest {
    message!(ConsumerGroupHeartbeatRequest {
        group_id: group.into(),
        member_id: "member".into(),
        member_epoch,
        rebalance_timeout_ms: 900_000,
        subscribed_topic_names: Some(vec![topic.into()]),
        topic_partitions: Some(Vec::new()),
    })
}

pub fn offset_commit(
    fixture: &Fixture,
    group: &'static str,
    topics: &[&'static str],
) -> OffsetCommitRequest {
    message!(OffsetCommitRequest {
        group_id: group.into(),
        topics: each(topics, |name| message!(
            offset_commit_request::OffsetCommitRequestTopic {
                topic_id: fixture.id(&name),
                name,
                partitions: vec![message!(
                    offset_commit_request::OffsetCommitRequestPartition {
                        committed_offset: 1
                    }
                )],
            }
        )),
    })
}

fn offset_fetch(
    fixture: &Fixture,
    version: i16,
    group: &'static str,
    topics: Option<&[&'static str]>,
) -> OffsetFetchRequest {
    if version < 8 {
        let topic = |name| {
            message!(offset_fetch_request::OffsetFetchRequestTopic {
                name,
                partition_indexes: vec![0]
            })
        };
        return message!(OffsetFetchRequest {
            group_id: group.into(),
            topics: topics.map(|names| each(names, topic))
        });
    }
    let topic = |name: trialog_wire::wire::Str| {
        message!(offset_fetch_request::OffsetFetchRequestTopics {
            topic_id: fixture.id(&name),
            name,
            partition_indexes: vec![0]
        })
    };
    let groups = vec![message!(offset_fetch_request::OffsetFetchRequestGroup {
        group_id: group.into(),
        topics: topics.map(|names| each(names, topic))
    })];
    message!(OffsetFetchRequest { groups })
}
