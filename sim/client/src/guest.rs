//! The requests of guests, who are users with changing rights, and of the administrator who changes those rights.
//!
//! Guests use resources of their own, whose names start with [`PREFIX`], so they do not disturb the workload.

mod acls;

use bytes::Bytes;
use trialog_base::acl::Operation::{self, Alter, ClusterAction, Create, Describe, Read, Write};
use trialog_base::acl::ResourceType::{Cluster, Group, Topic, TransactionalId};
use trialog_base::acl::{ALLOW, CLUSTER_NAME};
use trialog_sim_base::choice::Draws;
use trialog_sim_base::message;
use trialog_sim_check::authorization::{Condition, Right, User};
use trialog_wire::ids::Uuid;
use trialog_wire::wire::batch::{BatchOptions, RecordToWrite, encode_batch};
use trialog_wire::wire::{ApiKey, FetchRequest, Request, request_frame};

pub use acls::{change_acls, create_base_acls};

const PREFIX: &str = "guarded";
/// The guests' topic. It has one partition.
pub const TOPIC: &str = "guarded-topic";
/// No topic can have this name, so a permitted creation changes nothing.
const MISSING_TOPIC: &str = "guarded but missing";
/// A topic that is only ever created in a fork.
pub(crate) const NEW_TOPIC: &str = "guarded-new";
/// The guests' group and transactional id.
pub const ID: &str = "guarded-id";
/// The guests, each with its address and the ACL hosts that match it.
pub const USERS: [User; 3] = [
    User {
        name: "alice",
        address: "10.0.2.1",
        hosts: &["10.0.2.1", "10.0.2.0/25", "0.0.0.0/0"],
    },
    User {
        name: "bob",
        address: "10.0.2.129",
        hosts: &["10.0.2.129", "10.0.2.128/25", "0.0.0.0/0"],
    },
    User {
        name: "bob",
        address: "2001:db8::1",
        hosts: &["2001:db8:0:0:0:0:0:1", "2001:db8::/64"],
    },
];
/// Precedes the serial number in the value of a guest's record.
const MARKER: &[u8] = b"guest#";

/// Which node and listener get a request, and which node authorizes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// Any broker, which handles it itself.
    AnyBroker,
    /// The leader of [`TOPIC`].
    Leader,
    /// Any broker, which forwards it to the active controller.
    Forwarded,
    /// The controller listener of any controller, even of a starting one.
    AnyController,
}

/// One request, in the latest version of its API.
#[derive(Clone, Debug)]
pub struct Call {
    /// The API of the request.
    pub api: ApiKey,
    /// The request without its length prefix.
    pub frame: Bytes,
    /// Where it is sent.
    pub route: Route,
    /// When the ACLs permit it.
    pub condition: Condition,
}

/// A guest's position in [`TOPIC`], and its fetch session.
#[derive(Clone, Copy, Debug, Default)]
pub struct Cursor {
    /// The next offset to fetch.
    pub offset: i64,
    /// The id of the fetch session; 0 for none.
    pub session_id: i32,
    /// The session epoch of the next request.
    pub session_epoch: i32,
    /// The session has the current offset, so the next request need not name the partition.
    pub is_known: bool,
}

impl Call {
    fn new<R: Request>(request: &R, route: Route, condition: Condition) -> Call {
        Call {
            api: R::API,
            frame: frame_of(request),
            route,
            condition,
        }
    }
}

/// A request in its latest version, without the length prefix.
pub fn frame_of<R: Request>(request: &R) -> Bytes {
    let frame = request_frame(
        R::API.latest_stable_version(),
        1,
        Some("guest".into()),
        request,
    );
    frame
        .expect("guests use only fields of the latest version")
        .to_bytes()
        .slice(size_of::<u32>()..)
}

fn on_cluster(operation: Operation) -> Right {
    (operation, Cluster, CLUSTER_NAME)
}

fn needs(user: User, right: Right) -> Condition {
    Condition::Has(user, vec![vec![right]])
}

/// Creates [`TOPIC`].
pub fn create_topic(replication_factor: i16) -> Call {
    let topic = message!(create_topics_request::CreatableTopic {
        name: TOPIC.into(),
        num_partitions: 1,
        replication_factor
    });
    Call::new(
        &message!(CreateTopicsRequest {
            topics: vec![topic]
        }),
        Route::Forwarded,
        Condition::Has(USERS[0], Vec::new()),
    )
}

/// Writes a record that carries `serial`.
pub fn produce(user: User, topic_id: Uuid, serial: u64, timestamp: i64) -> Call {
    let value = Some([MARKER, &serial.to_be_bytes()].concat().into());
    let record = RecordToWrite {
        timestamp,
        key: Some(MARKER[..1].into()),
        value,
        ..Default::default()
    };
    let records = Some(encode_batch(BatchOptions::default(), &[record]));
    let partition_data = vec![message!(produce_request::PartitionProduceData { records })];
    let topic_data = vec![message!(produce_request::TopicProduceData {
        topic_id,
        partition_data
    })];
    let request = message!(ProduceRequest {
        acks: 1,
        timeout_ms: 1000,
        topic_data
    });
    Call::new(&request, Route::Leader, needs(user, (Write, Topic, TOPIC)))
}

/// The serial numbers of the guests' records in a Fetch response.
pub fn serials(response: &[u8]) -> impl Iterator<Item = u64> {
    let values = response.windows(MARKER.len() + size_of::<u64>());
    values.filter_map(|value| {
        Some(u64::from_be_bytes(
            value.strip_prefix(MARKER)?.try_into().ok()?,
        ))
    })
}

/// A long poll in a session.
pub fn fetch(user: User, topic_id: Uuid, cursor: Cursor) -> Call {
    let mut request = FetchRequest {
        max_wait_ms: 2000,
        min_bytes: 1,
        session_id: cursor.session_id,
        session_epoch: cursor.session_epoch,
        ..fetch_at(topic_id, cursor.offset)
    };
    if cursor.is_known {
        request.topics.clear();
    }
    Call::new(&request, Route::Leader, needs(user, (Read, Topic, TOPIC)))
}

fn fetch_at(topic_id: Uuid, fetch_offset: i64) -> FetchRequest {
    let partitions = vec![message!(fetch_request::FetchPartition {
        fetch_offset,
        partition_max_bytes: 2000
    })];
    message!(FetchRequest {
        topics: vec![message!(fetch_request::FetchTopic {
            topic_id,
            partitions
        })]
    })
}

/// A request that has no effect even if it is permitted.
pub fn harmless(draws: &mut Draws, user: User, topic_id: Uuid) -> Call {
    let invalid_acl = message!(CreateAclsRequest {
        creations: vec![Default::default()]
    });
    let metadata = |name: &'static str, allow_auto_topic_creation| {
        let topics = Some(vec![message!(metadata_request::MetadataRequestTopic {
            name: Some(name.into())
        })]);
        message!(MetadataRequest {
            topics,
            allow_auto_topic_creation
        })
    };
    match draws.below(8) {
        0 => {
            let name = draws.pick(&[TOPIC, MISSING_TOPIC]);
            Call::new(
                &metadata(name, false),
                Route::AnyBroker,
                needs(user, (Describe, Topic, name)),
            )
        }
        1 => {
            let rights = vec![
                vec![(Describe, Topic, MISSING_TOPIC)],
                vec![(Create, Topic, MISSING_TOPIC), on_cluster(Create)],
            ];
            Call::new(
                &metadata(MISSING_TOPIC, true),
                Route::AnyBroker,
                Condition::Has(user, rights),
            )
        }
        2 => {
            let mut request = fetch_at(topic_id, 0);
            request.replica_state.replica_id = 99;
            Call::new(
                &request,
                Route::Leader,
                needs(user, on_cluster(ClusterAction)),
            )
        }
        3 => Call::new(
            &message!(HeartbeatRequest {
                group_id: ID.into()
            }),
            Route::AnyBroker,
            needs(user, (Read, Group, ID)),
        ),
        4 => Call::new(
            &message!(EndTxnRequest {
                transactional_id: ID.into()
            }),
            Route::AnyBroker,
            needs(user, (Write, TransactionalId, ID)),
        ),
        5 => {
            let request = message!(EnvelopeRequest {
                request_data: frame_of(&invalid_acl),
                request_principal: Some(crate::api_probe::ANONYMOUS_PRINCIPAL.into()),
                client_host_address: Bytes::from_static(&[127, 0, 0, 1]),
            });
            Call::new(
                &request,
                Route::AnyController,
                needs(user, on_cluster(ClusterAction)),
            )
        }
        _ => Call::new(
            &invalid_acl,
            Route::Forwarded,
            needs(user, on_cluster(Alter)),
        ),
    }
}

/// DescribeAcls on a controller listener.
pub fn describe_acls(user: User) -> Call {
    let request = message!(DescribeAclsRequest {
        resource_type_filter: Topic as i8,
        operation: Read as i8,
        permission_type: ALLOW
    });
    Call::new(
        &request,
        Route::AnyController,
        needs(user, on_cluster(Describe)),
    )
}
