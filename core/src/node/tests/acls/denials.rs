//! Every version of every API denies a client without rights.

use super::*;

const GROUP: Code = Code::GROUP_AUTHORIZATION_FAILED;
const CLUSTER: Code = Code::CLUSTER_AUTHORIZATION_FAILED;
const TRANSACTION: Code = Code::TRANSACTIONAL_ID_AUTHORIZATION_FAILED;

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
        // They fail for every client. A denial needs SASL or TLS.
        CreateDelegationToken,
        RenewDelegationToken,
        ExpireDelegationToken,
        DescribeDelegationToken,
    ];
    let served = [api_table::apis(false), api_table::apis(true)].concat();
    let untested: Vec<_> = served
        .iter()
        .filter(|api| !all.apis.contains(api) && !without_denial.contains(api))
        .collect();
    assert!(untested.is_empty(), "add {untested:?} to this test");
}
