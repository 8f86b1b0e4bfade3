//! Authorization through wire bytes. Every client here is `User:ANONYMOUS`, and a resource is open until it has an ACL.

use std::time::Duration;

use bytes::Bytes;
use trialog_base::acl::Operation::{
    self, All, Alter, ClusterAction, Create, Delete, Describe, Read, Write,
};
use trialog_base::acl::{self, ALLOW, DENY, LITERAL, ResourceType};
use trialog_base::config::authorizer::STANDARD;
use trialog_base::event::{ClusterEvent, Event};
use trialog_base::io::{CloseWhy, Input};
use trialog_wire::create_acls_request::AclCreation;
use trialog_wire::ids::{ConnId, ListenerId, Uuid};
use trialog_wire::{ErrorCode as Code, *};

use super::clients::{self, create_topic, fetched, produced, topic_request};
use super::cluster::Cluster;
use super::world::{World, batch};
use crate::node::api_table::{self, served_versions};

const PROPERTIES: [(&str, &str); 3] = [
    ("authorizer.class.name", STANDARD),
    ("allow.everyone.if.no.acl.found", "true"),
    ("offsets.topic.num.partitions", "1"),
];
const TOPIC: Code = Code::TOPIC_AUTHORIZATION_FAILED;
const GROUP: Code = Code::GROUP_AUTHORIZATION_FAILED;
const CLUSTER: Code = Code::CLUSTER_AUTHORIZATION_FAILED;
const TRANSACTION: Code = Code::TRANSACTIONAL_ID_AUTHORIZATION_FAILED;

/// A message with default values in the other fields.
macro_rules! m {
    ($($path:ident)::+ { $($field:ident: $value:expr),* $(,)? }) => {
        $($path)::+ { $($field: $value,)* ..Default::default() }
    };
}

fn rule(
    permission_type: i8,
    operation: Operation,
    kind: ResourceType,
    name: &'static str,
) -> AclCreation {
    m!(AclCreation {
        resource_type: kind as i8,
        resource_name: name.into(),
        resource_pattern_type: LITERAL,
        principal: "User:ANONYMOUS".into(),
        host: "*".into(),
        operation: operation as i8,
        permission_type: permission_type,
    })
}

fn on_topic(permission_type: i8, operation: Operation, name: &'static str) -> AclCreation {
    rule(permission_type, operation, ResourceType::Topic, name)
}

fn on_cluster(permission_type: i8, operation: Operation) -> AclCreation {
    rule(
        permission_type,
        operation,
        ResourceType::Cluster,
        acl::CLUSTER_NAME,
    )
}

fn create(world: &mut World, creations: &[AclCreation]) {
    let conn = world.connect();
    let response = world.call(
        conn,
        3,
        &m!(CreateAclsRequest {
            creations: creations.to_vec()
        }),
    );
    assert!(
        response
            .results
            .iter()
            .all(|result| result.error_code == Code::NONE),
        "{response:?}"
    );
}

fn describe_all() -> DescribeAclsRequest {
    m!(DescribeAclsRequest {
        resource_type_filter: 1,
        resource_name_filter: None,
        pattern_type_filter: 1,
        principal_filter: None,
        host_filter: None,
        operation: 1,
        permission_type: 1
    })
}

fn delete_denials() -> DeleteAclsRequest {
    let filter = m!(delete_acls_request::DeleteAclsFilter {
        resource_type_filter: 1,
        resource_name_filter: None,
        pattern_type_filter: 1,
        principal_filter: None,
        host_filter: None,
        operation: 1,
        permission_type: DENY
    });
    m!(DeleteAclsRequest {
        filters: vec![filter]
    })
}

fn metadata(names: Option<&[&'static str]>) -> MetadataRequest {
    let topic = |name: &&'static str| {
        m!(metadata_request::MetadataRequestTopic {
            name: Some((*name).into())
        })
    };
    m!(MetadataRequest {
        topics: names.map(|names| names.iter().map(topic).collect())
    })
}

fn world_with_topic() -> (World, ConnId, Uuid) {
    let mut world = World::with(&PROPERTIES);
    let conn = world.connect();
    let topic = create_topic(&mut world, conn, "t", 1);
    (world, conn, topic)
}

/// Sends requests that must be denied, and remembers their APIs.
struct Denials {
    world: World,
    apis: Vec<ApiKey>,
}

impl Denials {
    fn expect<R: Request>(&mut self, code: Code, request: impl Fn(i16) -> R) {
        self.expect_each(|_| code, request);
    }

    /// In every version, the response has this error and no other, and the denial is logged.
    fn expect_each<R: Request>(&mut self, code: impl Fn(i16) -> Code, request: impl Fn(i16) -> R) {
        let is_for_controller = !api_table::apis(false).contains(&R::API);
        let conn = self.world.connect_at(ListenerId(is_for_controller.into()));
        for version in served_versions(R::API).filter(|version| *version >= R::MIN_VERSION) {
            self.world.events.clear();
            let response = self.world.call(conn, version, &request(version));
            let (_, errors) = counted_response_frame(R::API, version, 0, &response).expect("valid");
            let codes: Vec<Code> = errors.iter().map(|(code, _)| code).collect();
            assert_eq!(codes, [code(version)], "{:?} {version}", R::API);
            let logged = self
                .world
                .events
                .iter()
                .filter(|event| matches!(event, Event::Denied(_)));
            assert_eq!(logged.count(), 1, "{:?} {version}", R::API);
        }
        self.apis.push(R::API);
    }

    fn expect_on_cluster<R: Request>(&mut self, request: &R) {
        self.expect(CLUSTER, |_| request.clone());
    }
}

fn only_if<T: Default>(condition: bool, value: T) -> T {
    if condition { value } else { T::default() }
}

fn deny_records(all: &mut Denials, id: Uuid) {
    let t = || Str::from("t");
    all.expect(TOPIC, |_| {
        let mut request = clients::produce(1, id, 0, &["a"]);
        request.topic_data[0].name = t();
        request
    });
    all.expect(TOPIC, |_| {
        let mut request = clients::fetch(id, 0);
        request.topics[0].topic = t();
        request
    });
    let topic = m!(list_offsets_request::ListOffsetsTopic {
        name: t(),
        partitions: vec![Default::default()]
    });
    all.expect(TOPIC, |_| {
        m!(ListOffsetsRequest {
            topics: vec![topic.clone()]
        })
    });
    let topic = m!(delete_records_request::DeleteRecordsTopic {
        name: t(),
        partitions: vec![Default::default()]
    });
    all.expect(TOPIC, |_| {
        m!(DeleteRecordsRequest {
            topics: vec![topic.clone()]
        })
    });
    let topic = m!(offset_for_leader_epoch_request::OffsetForLeaderTopic {
        topic: t(),
        partitions: vec![Default::default()]
    });
    all.expect(TOPIC, |_| {
        m!(OffsetForLeaderEpochRequest {
            topics: vec![topic.clone()]
        })
    });
    let topic = m!(describe_producers_request::TopicRequest {
        name: t(),
        partition_indexes: vec![0]
    });
    all.expect(TOPIC, |_| {
        m!(DescribeProducersRequest {
            topics: vec![topic.clone()]
        })
    });
    all.expect(TOPIC, |_| metadata(Some(&["t", "missing"])));
    let topic = m!(describe_topic_partitions_request::TopicRequest { name: t() });
    all.expect(TOPIC, |_| {
        m!(DescribeTopicPartitionsRequest {
            topics: vec![topic.clone()]
        })
    });
}

fn deny_groups(all: &mut Denials, id: Uuid) {
    let (t, g) = (|| Str::from("t"), || Str::from("g"));
    all.expect(GROUP, |v| {
        m!(FindCoordinatorRequest {
            key: only_if(v < 4, g()),
            coordinator_keys: only_if(v >= 4, vec![g()])
        })
    });
    all.expect(GROUP, |_| JoinGroupRequest::default());
    all.expect(GROUP, |_| SyncGroupRequest::default());
    all.expect(GROUP, |_| HeartbeatRequest::default());
    all.expect(GROUP, |_| StreamsGroupHeartbeatRequest::default());
    all.expect(GROUP, |_| {
        StreamsGroupTopologyDescriptionUpdateRequest::default()
    });
    all.expect(GROUP, |_| {
        m!(StreamsGroupDescribeRequest {
            group_ids: vec![g()]
        })
    });
    all.expect(GROUP, |_| LeaveGroupRequest::default());
    all.expect(GROUP, |_| ConsumerGroupHeartbeatRequest::default());
    all.expect(GROUP, |_| OffsetDeleteRequest::default());
    let topic = m!(offset_commit_request::OffsetCommitRequestTopic {
        name: t(),
        topic_id: id,
        partitions: vec![Default::default()]
    });
    all.expect(GROUP, |_| {
        m!(OffsetCommitRequest {
            topics: vec![topic.clone()]
        })
    });
    let topic = m!(offset_fetch_request::OffsetFetchRequestTopic {
        name: t(),
        partition_indexes: vec![0]
    });
    all.expect(GROUP, |v| {
        m!(OffsetFetchRequest {
            topics: Some(only_if(v < 8, vec![topic.clone()])),
            groups: only_if(v >= 8, vec![Default::default()])
        })
    });
    all.expect(GROUP, |_| m!(DescribeGroupsRequest { groups: vec![g()] }));
    all.expect(GROUP, |_| {
        m!(ConsumerGroupDescribeRequest {
            group_ids: vec![g()]
        })
    });
    all.expect(GROUP, |_| {
        m!(DeleteGroupsRequest {
            groups_names: vec![g()]
        })
    });
}

fn deny_share_groups(all: &mut Denials) {
    all.expect(GROUP, |_| ShareGroupHeartbeatRequest::default());
    all.expect(GROUP, |_| AlterShareGroupOffsetsRequest::default());
    all.expect(GROUP, |_| DeleteShareGroupOffsetsRequest::default());
    all.expect(GROUP, |_| {
        m!(ShareGroupDescribeRequest {
            group_ids: vec!["g".into()]
        })
    });
    all.expect(GROUP, |_| {
        m!(DescribeShareGroupOffsetsRequest {
            groups: vec![Default::default()]
        })
    });
    all.expect(GROUP, |_| {
        m!(ShareFetchRequest {
            group_id: Some("g".into())
        })
    });
    all.expect(GROUP, |_| {
        m!(ShareAcknowledgeRequest {
            group_id: Some("g".into())
        })
    });
    macro_rules! deny_state {
        ($($request:ident)+) => {$(
            let mut request = m!($request { topics: vec![Default::default()] });
            request.topics[0].partitions.push(Default::default());
            all.expect_on_cluster(&request);
        )+};
    }
    deny_state! {
        InitializeShareGroupStateRequest ReadShareGroupStateRequest WriteShareGroupStateRequest
        DeleteShareGroupStateRequest ReadShareGroupStateSummaryRequest
    }
}

fn deny_transactions(all: &mut Denials, id: Uuid) {
    let t = || Str::from("t");
    all.expect(CLUSTER, |_| {
        m!(InitProducerIdRequest {
            transactional_id: None
        })
    });
    all.expect(TRANSACTION, |_| {
        m!(InitProducerIdRequest {
            transactional_id: Some(t())
        })
    });
    let topic = m!(add_partitions_to_txn_request::AddPartitionsToTxnTopic {
        name: t(),
        partitions: vec![0]
    });
    all.expect_each(
        |v| if v < 4 { TRANSACTION } else { CLUSTER },
        |v| {
            m!(AddPartitionsToTxnRequest {
                v3_and_below_topics: only_if(v < 4, vec![topic.clone()])
            })
        },
    );
    all.expect(TRANSACTION, |_| AddOffsetsToTxnRequest::default());
    all.expect(TRANSACTION, |_| EndTxnRequest::default());
    let topic = m!(txn_offset_commit_request::TxnOffsetCommitRequestTopic {
        name: t(),
        topic_id: id,
        partitions: vec![Default::default()]
    });
    all.expect(TRANSACTION, |_| {
        m!(TxnOffsetCommitRequest {
            topics: vec![topic.clone()]
        })
    });
    all.expect(TRANSACTION, |_| {
        m!(DescribeTransactionsRequest {
            transactional_ids: vec![t()]
        })
    });
    let topic = m!(write_txn_markers_request::WritableTxnMarkerTopic {
        name: t(),
        partition_indexes: vec![0]
    });
    let marker = m!(write_txn_markers_request::WritableTxnMarker {
        topics: vec![topic]
    });
    all.expect_on_cluster(&m!(WriteTxnMarkersRequest {
        markers: vec![marker]
    }));
}

fn deny_administration(all: &mut Denials) {
    let t = || Str::from("t");
    all.expect(TOPIC, |_| topic_request("new", 1));
    let topic = m!(create_partitions_request::CreatePartitionsTopic {
        name: t(),
        count: 2
    });
    all.expect(TOPIC, |_| {
        m!(CreatePartitionsRequest {
            topics: vec![topic.clone()]
        })
    });
    let topic = m!(delete_topics_request::DeleteTopicState { name: Some(t()) });
    all.expect(TOPIC, |v| {
        m!(DeleteTopicsRequest {
            topic_names: only_if(v < 6, vec![t()]),
            topics: only_if(v >= 6, vec![topic.clone()])
        })
    });
    let resource = m!(describe_configs_request::DescribeConfigsResource {
        resource_type: 2,
        resource_name: t()
    });
    all.expect(TOPIC, |_| {
        m!(DescribeConfigsRequest {
            resources: vec![resource.clone()]
        })
    });
    let resource = m!(alter_configs_request::AlterConfigsResource { resource_type: 4 });
    all.expect_on_cluster(&m!(AlterConfigsRequest {
        resources: vec![resource]
    }));
    let resource = m!(incremental_alter_configs_request::AlterConfigsResource {
        resource_type: 32,
        resource_name: t()
    });
    all.expect(GROUP, |_| {
        m!(IncrementalAlterConfigsRequest {
            resources: vec![resource.clone()]
        })
    });
    let topic = m!(elect_leaders_request::TopicPartitions {
        topic: t(),
        partitions: vec![0]
    });
    all.expect_on_cluster(&m!(ElectLeadersRequest {
        topic_partitions: Some(vec![topic])
    }));
    all.expect_on_cluster(&m!(CreateAclsRequest {
        creations: vec![on_cluster(ALLOW, All)]
    }));
    all.expect_on_cluster(&m!(AlterClientQuotasRequest {
        entries: vec![Default::default()]
    }));
    all.expect_on_cluster(&m!(AlterUserScramCredentialsRequest {
        deletions: vec![Default::default()]
    }));
    all.expect_on_cluster(&delete_denials());
    all.expect_on_cluster(&describe_all());
    macro_rules! with_defaults {
        ($($request:ident)*) => { $(all.expect_on_cluster(&$request::default());)* };
    }
    with_defaults! {
        AlterPartitionReassignmentsRequest ListPartitionReassignmentsRequest UnregisterBrokerRequest UpdateFeaturesRequest
        DescribeQuorumRequest EnvelopeRequest BrokerRegistrationRequest BrokerHeartbeatRequest AllocateProducerIdsRequest
        DescribeClientQuotasRequest DescribeUserScramCredentialsRequest
        AlterPartitionRequest AssignReplicasToDirsRequest VoteRequest BeginQuorumEpochRequest EndQuorumEpochRequest FetchSnapshotRequest
        AddRaftVoterRequest RemoveRaftVoterRequest UpdateRaftVoterRequest ControllerRegistrationRequest UnregisterControllerRequest
    }
    let conn = all.world.connect();
    assert_eq!(
        all.world
            .call(conn, 4, &DescribeLogDirsRequest::default())
            .error_code,
        CLUSTER
    );
    // The first versions have no error code.
    assert_eq!(
        all.world
            .call(conn, 1, &DescribeLogDirsRequest::default())
            .results,
        []
    );
    all.apis.push(ApiKey::DescribeLogDirs);
    let mut moved = trialog_wire::AlterReplicaLogDirsRequest::default();
    moved.dirs.resize(1, Default::default());
    moved.dirs[0].topics.resize(1, Default::default());
    moved.dirs[0].topics[0].partitions.push(0);
    all.expect_on_cluster(&moved);
    all.expect_on_cluster(&ListConfigResourcesRequest::default());
}

#[test]
fn every_version_of_every_api_denies_a_client_without_rights() {
    let (mut world, _, id) = world_with_topic();
    let kinds = [
        ResourceType::Topic,
        ResourceType::Group,
        ResourceType::TransactionalId,
    ];
    let mut acls = kinds.map(|kind| rule(DENY, All, kind, "*")).to_vec();
    acls.push(on_cluster(DENY, All));
    create(&mut world, &acls);
    let metadata_offset = world.node.image().offset;
    let mut all = Denials {
        world,
        apis: Vec::new(),
    };
    deny_records(&mut all, id);
    deny_groups(&mut all, id);
    deny_share_groups(&mut all);
    deny_transactions(&mut all, id);
    deny_administration(&mut all);
    let conn = all.world.connect_at(ListenerId(1));
    assert_eq!(
        all.world
            .call(conn, 17, &FetchRequest::default())
            .error_code,
        CLUSTER
    );
    assert_eq!(
        all.world
            .call(conn, 1, &DescribeClusterRequest::default())
            .error_code,
        CLUSTER
    );
    assert_eq!(all.world.node.image().offset, metadata_offset);

    use ApiKey::*;
    let without_denial = [
        ApiVersions,
        SaslHandshake,
        SaslAuthenticate,
        DescribeCluster,
        ListGroups,
        ListTransactions,
    ];
    let served = [api_table::apis(false), api_table::apis(true)].concat();
    let untested: Vec<_> = served
        .iter()
        .filter(|api| !all.apis.contains(api) && !without_denial.contains(api))
        .collect();
    assert!(untested.is_empty(), "add {untested:?} to this test");
}

#[test]
fn acls_are_created_once_and_survive_a_restart_until_deleted() {
    let (mut world, _, topic) = world_with_topic();
    let acls = [
        on_topic(ALLOW, Write, "t"),
        on_topic(DENY, Write, "t"),
        on_topic(DENY, Write, "t"),
    ];
    create(&mut world, &acls);
    create(&mut world, &acls);
    world.restart();
    let conn = world.connect();
    assert_eq!(
        world.call(conn, 3, &describe_all()).resources[0].acls.len(),
        2
    );
    let produce = clients::produce(1, topic, 0, &["a"]);
    assert_eq!(produced(&world.call(conn, 13, &produce)).error_code, TOPIC);
    assert_eq!(
        world.call(conn, 3, &delete_denials()).filter_results[0]
            .matching_acls
            .len(),
        1
    );
    assert_eq!(produced(&world.call(conn, 13, &produce)).base_offset, 0);
}

#[test]
fn invalid_acls_are_rejected_one_by_one() {
    let (mut world, conn, _) = world_with_topic();
    let valid = on_topic(ALLOW, Read, "t");
    let creations = vec![
        AclCreation {
            host: "10.0.0.0/8".into(),
            ..valid.clone()
        },
        AclCreation {
            host: "10.0.0.0/33".into(),
            ..valid.clone()
        },
        AclCreation {
            principal: "alice".into(),
            ..valid.clone()
        },
        AclCreation {
            resource_pattern_type: 2,
            ..valid.clone()
        },
        AclCreation {
            operation: 1,
            ..valid
        },
        on_topic(ALLOW, Read, ""),
        rule(ALLOW, Alter, ResourceType::Cluster, "other"),
    ];
    let results = world
        .call(
            conn,
            3,
            &m!(CreateAclsRequest {
                creations: creations
            }),
        )
        .results;
    assert_eq!(results[0].error_code, Code::NONE);
    assert!(
        results[1..]
            .iter()
            .all(|result| result.error_code == Code::INVALID_REQUEST)
    );
    assert_eq!(world.node.image().acls.len(), 1);
}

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
