//! Cases for topics, configurations, ACLs, quotas and SCRAM credentials.

use trialog_wire::wire::alter_client_quotas_request::EntryData;
use trialog_wire::wire::create_acls_request::AclCreation;
use trialog_wire::wire::{
    AlterClientQuotasRequest, AlterUserScramCredentialsRequest, CreateTopicsRequest,
    DeleteAclsRequest, DescribeAclsRequest, F64Bits,
};

use super::fixture::{DOOMED, Fixture, NAMES, each};
use super::principals::code::*;
use super::{Cases, Listener};

const TIMEOUT_MS: i32 = 30_000;
/// Resource types of the configuration APIs.
const TOPIC_CONFIG: i8 = 2;
const BROKER_CONFIG: i8 = 4;
const CLIENT_METRICS_CONFIG: i8 = 16;
const GROUP_CONFIG: i8 = 32;

type Entity = &'static [(&'static str, Option<&'static str>)];

/// Cases that describe come before those that change, whose effects reach Apache Kafka's broker late.
pub fn add(cases: &mut Cases) {
    configs(cases);
    describe_acls(cases);
    change_acls(cases);
    describe_quotas(cases);
    alter_quotas(cases);
    scram(cases);
    delegation_tokens(cases);
    replicas(cases);
    topics(cases);
}

pub fn create_topics(names: &[&'static str], validate_only: bool) -> CreateTopicsRequest {
    let topics = each(names, |name| {
        message!(create_topics_request::CreatableTopic {
            name,
            num_partitions: 1,
            replication_factor: 1
        })
    });
    message!(CreateTopicsRequest {
        topics,
        validate_only
    })
}

fn topics(cases: &mut Cases) {
    cases.fixed("topics", create_topics(&NAMES, true));
    cases.fixed(
        "duplicates",
        create_topics(
            &[NAMES[2], NAMES[2], NAMES[3], NAMES[3], "__cluster_metadata"],
            true,
        ),
    );
    for (name, names) in [
        ("topics", NAMES),
        ("duplicates", [NAMES[0], NAMES[0], NAMES[1], NAMES[1]]),
    ] {
        let topics = each(&names, |name| {
            message!(create_partitions_request::CreatePartitionsTopic {
                name,
                count: 2,
                assignments: None
            })
        });
        cases.fixed(
            name,
            message!(CreatePartitionsRequest {
                topics,
                timeout_ms: TIMEOUT_MS,
                validate_only: true
            }),
        );
    }
    const DELETED: [&str; 4] = [DOOMED[0], DOOMED[1], NAMES[2], NAMES[3]];
    let restore: fn(&mut Fixture) = |fixture| fixture.create_topics(&DOOMED);
    let by_name = message!(DeleteTopicsRequest {
        topic_names: each(&DELETED, |name| name),
        timeout_ms: TIMEOUT_MS
    });
    cases.fixed("names", by_name).versions(0..=5).after(restore);
    let topics = each(&DELETED, |name| {
        message!(delete_topics_request::DeleteTopicState { name: Some(name) })
    });
    cases
        .fixed(
            "names",
            message!(DeleteTopicsRequest {
                topics,
                timeout_ms: TIMEOUT_MS
            }),
        )
        .since(6)
        .after(restore);
    cases
        .add("ids", |fixture, _| {
            let topics = each(&DELETED, |name| {
                message!(delete_topics_request::DeleteTopicState {
                    topic_id: fixture.id(&name)
                })
            });
            message!(DeleteTopicsRequest {
                topics,
                timeout_ms: TIMEOUT_MS
            })
        })
        .since(6)
        .after(restore);
}

fn replicas(cases: &mut Cases) {
    let topics = each(&NAMES, |topic| {
        message!(elect_leaders_request::TopicPartitions {
            topic,
            partitions: vec![0]
        })
    });
    cases.fixed(
        "topics",
        message!(ElectLeadersRequest {
            topic_partitions: Some(topics)
        }),
    );
    cases.fixed(
        "all",
        message!(ElectLeadersRequest {
            topic_partitions: None
        }),
    );
    let topics = each(&NAMES, |name| {
        message!(alter_partition_reassignments_request::ReassignableTopic {
            name,
            partitions: vec![Default::default()]
        })
    });
    cases.fixed(
        "cancellation",
        message!(AlterPartitionReassignmentsRequest { topics }),
    );
    let topics = each(&NAMES, |name| {
        message!(
            list_partition_reassignments_request::ListPartitionReassignmentsTopics {
                name,
                partition_indexes: vec![0]
            }
        )
    });
    cases.fixed(
        "topics",
        message!(ListPartitionReassignmentsRequest {
            topics: Some(topics)
        }),
    );
    cases.fixed("all", message!(ListPartitionReassignmentsRequest {}));
    cases.fixed(
        "unknown broker",
        message!(UnregisterBrokerRequest { broker_id: 99 }),
    );
    cases.fixed(
        "unknown controller",
        message!(UnregisterControllerRequest { controller_id: 99 }),
    );
    cases.fixed(
        "no directory",
        message!(AddRaftVoterRequest { cluster_id: None }),
    );
    cases.fixed(
        "no directory",
        message!(RemoveRaftVoterRequest { cluster_id: None }),
    );
    let feature_updates = vec![message!(update_features_request::FeatureUpdateKey {
        feature: "unknown".into(),
        max_version_level: 1
    })];
    cases.fixed(
        "unknown feature",
        message!(UpdateFeaturesRequest { feature_updates }),
    );
}

fn configs(cases: &mut Cases) {
    cases.fixed("all", message!(ListConfigResourcesRequest {}));
    let kinds: [(i8, &[&'static str], &'static str); 4] = [
        (TOPIC_CONFIG, &NAMES, "retention.ms"),
        (BROKER_CONFIG, &["1", ""], "log.retention.ms"),
        (CLIENT_METRICS_CONFIG, &NAMES[..2], "interval.ms"),
        (GROUP_CONFIG, &NAMES, "consumer.session.timeout.ms"),
    ];
    for (resource_type, names, property) in kinds {
        let (name, value) = (format!("type {resource_type}"), || Some("50000".into()));
        let resources = each(names, |resource_name| {
            message!(describe_configs_request::DescribeConfigsResource {
                resource_type,
                resource_name,
                configuration_keys: Some(vec![property.into()]),
            })
        });
        cases.fixed(&name, message!(DescribeConfigsRequest { resources }));
        let resources = each(names, |resource_name| {
            message!(alter_configs_request::AlterConfigsResource {
                resource_type,
                resource_name,
                configs: vec![message!(alter_configs_request::AlterableConfig {
                    name: property.into(),
                    value: value()
                })],
            })
        });
        cases.fixed(
            &name,
            message!(AlterConfigsRequest {
                resources,
                validate_only: true
            }),
        );
        for (name, value) in [
            (name.clone(), value()),
            (format!("{name}, invalid value"), Some("x".into())),
        ] {
            let resources = each(names, |resource_name| {
                message!(incremental_alter_configs_request::AlterConfigsResource {
                    resource_type,
                    resource_name,
                    configs: vec![message!(
                        incremental_alter_configs_request::AlterableConfig {
                            name: property.into(),
                            value: value.clone()
                        }
                    )],
                })
            });
            cases.fixed(
                &name,
                message!(IncrementalAlterConfigsRequest {
                    resources,
                    validate_only: true
                }),
            );
        }
    }
}

pub fn acl_filter(
    resource_type: i8,
    name: Option<&'static str>,
    pattern_type: i8,
    principal: Option<&'static str>,
    operation: i8,
    permission_type: i8,
) -> DescribeAclsRequest {
    message!(DescribeAclsRequest {
        resource_type_filter: resource_type,
        resource_name_filter: name.map(Into::into),
        pattern_type_filter: pattern_type,
        principal_filter: principal.map(Into::into),
        host_filter: None,
        operation,
        permission_type,
    })
}

fn delete_acls(filter: DescribeAclsRequest) -> DeleteAclsRequest {
    let filters = vec![message!(delete_acls_request::DeleteAclsFilter {
        resource_type_filter: filter.resource_type_filter,
        resource_name_filter: filter.resource_name_filter,
        pattern_type_filter: filter.pattern_type_filter,
        principal_filter: filter.principal_filter,
        host_filter: filter.host_filter,
        operation: filter.operation,
        permission_type: filter.permission_type,
    })];
    message!(DeleteAclsRequest { filters })
}

/// Valid and invalid filters. Each selects only ACLs of `principal`, if there is one.
fn acl_filters(principal: Option<&'static str>) -> Vec<(&'static str, DescribeAclsRequest)> {
    let on_host = |host: &'static str| DescribeAclsRequest {
        host_filter: Some(host.into()),
        ..acl_filter(ANY, None, ANY, principal, ANY, ANY)
    };
    vec![
        ("any", acl_filter(ANY, None, ANY, principal, ANY, ANY)),
        (
            "literal",
            acl_filter(TOPIC, Some("*"), LITERAL, principal, ANY, ANY),
        ),
        (
            "prefixed",
            acl_filter(ANY, Some("ok-"), PREFIXED, principal, ANY, ANY),
        ),
        (
            "name in any pattern",
            acl_filter(GROUP, Some("no-"), ANY, principal, ANY, ANY),
        ),
        (
            "match",
            acl_filter(TOPIC, Some("ok-present"), MATCH, principal, ANY, ANY),
        ),
        (
            "match without a name",
            acl_filter(CLUSTER, None, MATCH, principal, ANY, ANY),
        ),
        (
            "empty name",
            acl_filter(ANY, Some(""), ANY, principal, ANY, ANY),
        ),
        (
            "operation",
            acl_filter(ANY, None, ANY, principal, READ, ANY),
        ),
        (
            "operation All",
            acl_filter(ANY, None, ANY, principal, ALL, ANY),
        ),
        ("denials", acl_filter(ANY, None, ANY, principal, ANY, DENY)),
        ("wildcard host", on_host("*")),
        ("other host", on_host("10.0.0.1")),
        (
            "unknown resource type",
            acl_filter(0, None, ANY, principal, ANY, ANY),
        ),
        (
            "unknown pattern type",
            acl_filter(ANY, None, 99, principal, ANY, ANY),
        ),
        (
            "unknown operation",
            acl_filter(ANY, None, ANY, principal, 99, ANY),
        ),
        (
            "unknown permission",
            acl_filter(ANY, None, ANY, principal, ANY, 0),
        ),
    ]
}

fn describe_acls(cases: &mut Cases) {
    cases.fixed(
        "principal",
        acl_filter(ANY, None, ANY, Some("User:denied"), ANY, ANY),
    );
    for (name, filter) in acl_filters(None) {
        cases.fixed(name, filter).with_full_rights();
    }
}

/// A valid ACL of a principal that sends no request.
fn spare_acl() -> AclCreation {
    message!(create_acls_request::AclCreation {
        resource_type: TOPIC,
        resource_name: "ok-".into(),
        resource_pattern_type: PREFIXED,
        principal: "User:spare".into(),
        host: "*".into(),
        operation: READ,
        permission_type: ALLOW,
    })
}

fn change_acls(cases: &mut Cases) {
    let restore: fn(&mut Fixture) = |fixture| {
        fixture.create_acls(vec![
            spare_acl(),
            AclCreation {
                resource_name: "*".into(),
                resource_pattern_type: LITERAL,
                operation: ALL,
                ..spare_acl()
            },
            AclCreation {
                resource_type: GROUP,
                resource_name: "no-".into(),
                host: "10.0.0.1".into(),
                permission_type: DENY,
                ..spare_acl()
            },
        ])
    };
    let filters = acl_filters(Some("User:spare"));
    let mut overlapping = delete_acls(filters[0].1.clone());
    overlapping
        .filters
        .extend(delete_acls(filters[1].1.clone()).filters);
    cases
        .fixed("overlapping filters", overlapping)
        .after(restore);
    for (name, filter) in filters {
        cases
            .fixed(name, delete_acls(filter))
            .with_full_rights()
            .after(restore);
    }
    cases.fixed("no filter", message!(DeleteAclsRequest {}));
    cases.fixed(
        "valid",
        message!(CreateAclsRequest {
            creations: vec![spare_acl(), spare_acl()]
        }),
    );
    cases.fixed("no binding", message!(CreateAclsRequest {}));
    let changes: [(&str, fn(&mut AclCreation)); 17] = [
        ("resource type Any", |acl| acl.resource_type = ANY),
        ("unknown resource type", |acl| acl.resource_type = 99),
        ("resource type DelegationToken", |acl| acl.resource_type = 6),
        ("resource type User", |acl| acl.resource_type = 7),
        ("cluster with another name", |acl| {
            acl.resource_type = CLUSTER
        }),
        ("empty name", |acl| acl.resource_name = "".into()),
        ("wildcard as a prefix", |acl| acl.resource_name = "*".into()),
        ("pattern type Any", |acl| acl.resource_pattern_type = ANY),
        ("pattern type Match", |acl| {
            acl.resource_pattern_type = MATCH
        }),
        ("principal without a type", |acl| {
            acl.principal = "spare".into()
        }),
        ("principal of another type", |acl| {
            acl.principal = "Group:spare".into()
        }),
        ("host name", |acl| acl.host = "app.example".into()),
        ("address range", |acl| acl.host = "10.0.0.0/8".into()),
        ("operation Any", |acl| acl.operation = ANY),
        ("unknown operation", |acl| acl.operation = 99),
        ("permission Any", |acl| acl.permission_type = ANY),
        ("unknown permission", |acl| acl.permission_type = 0),
    ];
    for (name, change) in changes {
        let mut creations = vec![spare_acl(), spare_acl()];
        change(&mut creations[0]);
        cases
            .fixed(name, message!(CreateAclsRequest { creations }))
            .with_full_rights();
    }
}

fn quota(entity: Entity, changes: &[(&'static str, Option<f64>)]) -> EntryData {
    let entity = entity.iter().map(|(kind, name)| {
        message!(alter_client_quotas_request::EntityData {
            entity_type: (*kind).into(),
            entity_name: name.map(Into::into)
        })
    });
    let ops = changes.iter().map(|(key, value)| {
        message!(alter_client_quotas_request::OpData {
            key: (*key).into(),
            value: F64Bits(value.unwrap_or(0.0).to_bits()),
            remove: value.is_none(),
        })
    });
    message!(alter_client_quotas_request::EntryData {
        entity: entity.collect(),
        ops: ops.collect()
    })
}

const BYTES: &str = "producer_byte_rate";
const CONNECTIONS: &str = "connection_creation_rate";
const SPARE: Entity = &[("user", Some("spare"))];

/// Quotas that throttle none of the cases.
pub fn initial_quotas() -> AlterClientQuotasRequest {
    let entries = vec![
        quota(
            SPARE,
            &[(BYTES, Some(1.0)), ("request_percentage", Some(0.5))],
        ),
        quota(&[("user", None)], &[(BYTES, Some(1e12))]),
        quota(
            &[("user", Some("spare")), ("client-id", None)],
            &[(BYTES, Some(2.0))],
        ),
        quota(
            &[("client-id", Some("app"))],
            &[("consumer_byte_rate", Some(3.0))],
        ),
        quota(&[("ip", Some("10.0.0.1"))], &[(CONNECTIONS, Some(4.0))]),
    ];
    message!(AlterClientQuotasRequest { entries })
}

fn describe_quotas(cases: &mut Cases) {
    cases.fixed("all", message!(DescribeClientQuotasRequest {}));
    let filters: [&[(&'static str, i8, Option<&'static str>)]; 14] = [
        &[],
        &[("user", 0, Some("spare"))],
        &[("user", 1, None)],
        &[("user", 2, None)],
        &[("user", 2, None), ("client-id", 1, None)],
        &[("ip", 2, None)],
        &[("ip", 2, None), ("user", 2, None)],
        &[("user", 2, None), ("user", 1, None)],
        &[("", 2, None)],
        &[("group", 2, None)],
        &[("user", 0, None)],
        &[("user", 1, Some("spare"))],
        &[("user", 2, Some("spare"))],
        &[("user", 9, None)],
    ];
    for (filter, strict) in filters
        .iter()
        .flat_map(|filter| [(filter, false), (filter, true)])
    {
        let components = filter.iter().map(|(kind, match_type, name)| {
            message!(describe_client_quotas_request::ComponentData {
                entity_type: (*kind).into(),
                match_type: *match_type,
                r#match: name.map(Into::into),
            })
        });
        let request = message!(DescribeClientQuotasRequest {
            components: components.collect(),
            strict
        });
        cases
            .fixed(&format!("{filter:?}, strict: {strict}"), request)
            .with_full_rights();
    }
}

fn alter_quotas(cases: &mut Cases) {
    let request = |entries| {
        message!(AlterClientQuotasRequest {
            entries,
            validate_only: true
        })
    };
    cases.fixed("valid", request(initial_quotas().entries));
    cases.fixed(
        "duplicate entity",
        request(vec![quota(SPARE, &[(BYTES, Some(1.0))]); 2]),
    );
    let changes: [(Entity, &[(&str, Option<f64>)]); 18] = [
        (&[], &[(BYTES, Some(1.0))]),
        (&[("group", None)], &[(BYTES, Some(1.0))]),
        (&[("user", Some(""))], &[(BYTES, Some(1.0))]),
        (
            &[("user", Some("a")), ("user", Some("b"))],
            &[(BYTES, Some(1.0))],
        ),
        (&[("ip", None), ("user", None)], &[(CONNECTIONS, Some(1.0))]),
        (&[("ip", Some("::1"))], &[(CONNECTIONS, Some(1.0))]),
        (&[("ip", None)], &[(BYTES, Some(1.0))]),
        (&[("ip", None)], &[(CONNECTIONS, Some(3e9))]),
        (SPARE, &[]),
        (SPARE, &[(CONNECTIONS, Some(1.0))]),
        (SPARE, &[("unknown", None)]),
        (SPARE, &[(BYTES, Some(1.0)), (BYTES, None)]),
        (SPARE, &[(BYTES, Some(0.0))]),
        (SPARE, &[(BYTES, Some(1.5))]),
        (SPARE, &[(BYTES, Some(1e19))]),
        (SPARE, &[(BYTES, Some(f64::NAN))]),
        (SPARE, &[("request_percentage", Some(f64::INFINITY))]),
        (SPARE, &[("controller_mutation_rate", Some(0.25))]),
    ];
    for (entity, changes) in changes {
        cases
            .fixed(
                &format!("{entity:?}: {changes:?}"),
                request(vec![quota(entity, changes)]),
            )
            .with_full_rights();
    }
}

pub fn scram_upsertion(
    user: &'static str,
    mechanism: i8,
    iterations: i32,
) -> AlterUserScramCredentialsRequest {
    let upsertions = vec![message!(
        alter_user_scram_credentials_request::ScramCredentialUpsertion {
            name: user.into(),
            mechanism,
            iterations,
            salt: vec![1; 16].into(),
            salted_password: vec![2; if mechanism == 2 { 64 } else { 32 }].into(),
        }
    )];
    message!(AlterUserScramCredentialsRequest { upsertions })
}

fn delegation_tokens(cases: &mut Cases) {
    cases.fixed("own", message!(CreateDelegationTokenRequest {}));
    for name in ["", "none", "other"] {
        let request = message!(CreateDelegationTokenRequest {
            owner_principal_type: Some("User".into()),
            owner_principal_name: Some(name.into()),
        });
        cases.fixed(&format!("owner {name:?}"), request).since(3);
    }
    let renewers = vec![message!(
        create_delegation_token_request::CreatableRenewers {
            principal_type: "Group".into(),
            principal_name: "g".into(),
        }
    )];
    cases.fixed(
        "a group renews",
        message!(CreateDelegationTokenRequest { renewers }),
    );
    cases.fixed("unknown", message!(RenewDelegationTokenRequest {}));
    cases.fixed("unknown", message!(ExpireDelegationTokenRequest {}));
    cases.fixed("all", message!(DescribeDelegationTokenRequest {}));
}

fn scram(cases: &mut Cases) {
    // Apache Kafka 4.4.0 never responds if it denies this form: building the error throws a NullPointerException.
    cases
        .fixed(
            "no list",
            message!(DescribeUserScramCredentialsRequest { users: None }),
        )
        .on(Listener::Broker)
        .with_full_rights();
    for names in [
        Some(&[][..]),
        Some(&["stored", "missing"]),
        Some(&["stored", "stored"]),
    ] {
        let users = names.map(|names| {
            each(names, |name| {
                message!(describe_user_scram_credentials_request::UserName { name })
            })
        });
        cases.fixed(
            &format!("{names:?}"),
            message!(DescribeUserScramCredentialsRequest { users }),
        );
    }
    let deletion = |user: &'static str, mechanism| {
        message!(
            alter_user_scram_credentials_request::ScramCredentialDeletion {
                name: user.into(),
                mechanism
            }
        )
    };
    let deletions = vec![deletion("missing", 1)];
    cases.fixed(
        "two users",
        AlterUserScramCredentialsRequest {
            deletions,
            ..scram_upsertion("spare", 2, 8192)
        },
    );
    for (user, mechanism, iterations) in [
        ("", 1, 4096),
        ("spare", 0, 4096),
        ("spare", 9, 4096),
        ("spare", 1, 4095),
        ("spare", 1, 16_385),
    ] {
        cases
            .fixed(
                &format!("{user:?}, mechanism {mechanism}, {iterations} iterations"),
                scram_upsertion(user, mechanism, iterations),
            )
            .with_full_rights();
    }
    let deletions = vec![deletion("spare", 2)];
    cases
        .fixed(
            "one user twice",
            AlterUserScramCredentialsRequest {
                deletions,
                ..scram_upsertion("spare", 1, 4096)
            },
        )
        .with_full_rights();
    for (user, mechanism) in [("spare", 2), ("stored", 2), ("stored", 0), ("", 1)] {
        let deletions = vec![deletion(user, mechanism)];
        cases
            .fixed(
                &format!("delete {user:?}, mechanism {mechanism}"),
                message!(AlterUserScramCredentialsRequest { deletions }),
            )
            .with_full_rights();
    }
}
