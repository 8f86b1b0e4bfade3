//! Cases for metadata and for the APIs between nodes. The latter name an unknown broker or cluster, so that they change nothing.

use trialog_wire::ids::Uuid;
use trialog_wire::wire::{self, Message, Str};

use super::fixture::{NAMES, PRESENT, each};
use super::{Cases, Listener, admin};

const UNKNOWN_NODE: i32 = 99;
const METADATA_TOPIC: &str = "__cluster_metadata";

pub fn add(cases: &mut Cases) {
    let software = message!(ApiVersionsRequest {
        client_software_name: "tests".into(),
        client_software_version: "1".into()
    });
    cases.fixed("plain", software);
    cases.fixed(
        "after login",
        message!(SaslHandshakeRequest {
            mechanism: "PLAIN".into()
        }),
    );
    cases.fixed("after login", message!(SaslAuthenticateRequest {}));
    metadata(cases);
    from_brokers(cases);
    quorum(cases);
}

/// Comes last, because its topics appear at unknown times.
pub fn add_automatic_creation(cases: &mut Cases) {
    cases
        .add("automatic creation", |fixture, _| {
            let names =
                ["ok", "no"].map(|prefix| Some(format!("{prefix}-{}", fixture.serial).into()));
            let topics =
                names.map(|name| message!(metadata_request::MetadataRequestTopic { name }));
            message!(MetadataRequest {
                topics: Some(topics.into())
            })
        })
        .versions(12..=12)
        .after(|fixture| fixture.serial += 1);
}

fn metadata(cases: &mut Cases) {
    let request = |version: i16, topics| {
        message!(MetadataRequest {
            topics,
            allow_auto_topic_creation: version < 4,
            include_cluster_authorized_operations: (8..=10).contains(&version),
            include_topic_authorized_operations: version >= 8,
        })
    };
    cases.add("all", move |_, version| {
        request(version, (version == 0).then(Vec::new))
    });
    cases.add("names", move |_, version| {
        // Older versions would create the missing topics.
        let names = if version < 4 { &PRESENT[..] } else { &NAMES };
        request(
            version,
            Some(each(names, |name| {
                message!(metadata_request::MetadataRequestTopic { name: Some(name) })
            })),
        )
    });
    cases
        .add("ids", move |fixture, version| {
            request(
                version,
                Some(each(&NAMES, |name| {
                    message!(metadata_request::MetadataRequestTopic {
                        name: None,
                        topic_id: fixture.id(&name)
                    })
                })),
            )
        })
        .since(12);
    for (name, topics) in [("all", &[][..]), ("names", &NAMES)] {
        let topics = each(topics, |name| {
            message!(describe_topic_partitions_request::TopicRequest { name })
        });
        cases.fixed(name, message!(DescribeTopicPartitionsRequest { topics }));
    }
    let describe = |endpoint_type| {
        message!(DescribeClusterRequest {
            include_cluster_authorized_operations: true,
            endpoint_type
        })
    };
    cases.fixed("brokers", describe(1));
    cases.fixed("controllers", describe(2)).since(1);
}

fn from_brokers(cases: &mut Cases) {
    let broker_id = UNKNOWN_NODE;
    cases.fixed(
        "another cluster",
        message!(BrokerRegistrationRequest {
            broker_id,
            cluster_id: "other".into()
        }),
    );
    cases.fixed(
        "unknown broker",
        message!(BrokerHeartbeatRequest { broker_id }),
    );
    cases.fixed(
        "unknown broker",
        message!(AllocateProducerIdsRequest { broker_id }),
    );
    cases.fixed(
        "unknown broker",
        message!(AlterPartitionRequest {
            broker_id,
            topics: vec![Default::default()]
        }),
    );
    cases.fixed(
        "unknown broker",
        message!(AssignReplicasToDirsRequest { broker_id }),
    );
    let inner = wire::request_frame(7, 1, None, &admin::create_topics(&NAMES, true));
    let mut principal = wire::Writer::new();
    principal.int16(0);
    let user = message!(DefaultPrincipalData {
        r#type: "User".into(),
        name: "create".into()
    });
    user.encode(&mut principal, 0).expect("a valid principal");
    cases.fixed(
        "CreateTopics",
        message!(EnvelopeRequest {
            request_data: inner.expect("a valid request").to_bytes().slice(4..),
            request_principal: Some(principal.into_bytes()),
            client_host_address: vec![127, 0, 0, 1].into(),
        }),
    );
}

fn quorum(cases: &mut Cases) {
    let cluster_id = || Some(Str::from("other"));
    cases.fixed(
        "another cluster",
        message!(VoteRequest {
            cluster_id: cluster_id()
        }),
    );
    cases.fixed(
        "another cluster",
        message!(BeginQuorumEpochRequest {
            cluster_id: cluster_id()
        }),
    );
    cases.fixed(
        "another cluster",
        message!(EndQuorumEpochRequest {
            cluster_id: cluster_id()
        }),
    );
    cases.fixed(
        "another cluster",
        message!(FetchSnapshotRequest {
            cluster_id: cluster_id()
        }),
    );
    cases.fixed(
        "another cluster",
        message!(UpdateRaftVoterRequest {
            cluster_id: cluster_id()
        }),
    );
    cases.fixed(
        "no listeners",
        message!(ControllerRegistrationRequest { controller_id: 98 }),
    );
    let topics = vec![message!(fetch_request::FetchTopic {
        topic: METADATA_TOPIC.into(),
        topic_id: Uuid::METADATA_TOPIC,
        partitions: vec![Default::default()],
    })];
    cases
        .fixed(
            "another cluster",
            message!(FetchRequest {
                cluster_id: cluster_id(),
                topics
            }),
        )
        .on(Listener::Controller)
        .since(12);
    cases
        .fixed("no partition", message!(FetchRequest {}))
        .on(Listener::Controller);
    let topics = vec![message!(describe_quorum_request::TopicData {
        topic_name: METADATA_TOPIC.into(),
        partitions: vec![Default::default()]
    })];
    cases.fixed("metadata log", message!(DescribeQuorumRequest { topics }));
}
