//! The topics, groups, transactions, quotas and credentials that exist before the first case.

use std::collections::BTreeMap;

use trialog_wire::ids::Uuid;
use trialog_wire::wire::{self, ErrorCode, Request, Str};

use super::principals::{self, code::ANY};
use super::{admin, groups, records, share};
use crate::client::Client;
use crate::streams;
use crate::transactional::call;
use crate::wait::until;

/// Topics, groups and transactional ids: with and without rights, existing and missing.
pub const NAMES: [&str; 4] = ["ok-present", "no-present", "ok-missing", "no-missing"];
/// Those of [`NAMES`] that exist.
pub const PRESENT: [&str; 2] = [NAMES[0], NAMES[1]];
/// Topics and groups that cases delete.
pub const DOOMED: [&str; 2] = ["ok-doomed", "no-doomed"];
/// Groups of the consumer protocol, and the topic that the member of each reads.
pub const CONSUMER_GROUPS: [(&str, &str); 3] = [
    ("ok-modern", NAMES[0]),
    ("ok-reads-forbidden", NAMES[1]),
    ("no-modern", NAMES[0]),
];

/// Empty streams groups, and the source topic of each.
pub const STREAMS_GROUPS: [(&str, &str); 3] = [
    ("ok-streams", NAMES[0]),
    ("ok-streams-forbidden", NAMES[1]),
    ("no-streams", NAMES[0]),
];

/// Few partitions, and no timeout within a run.
pub const PROPERTIES: [(&str, &str); 7] = [
    ("group.streams.initial.rebalance.delay.ms", "0"),
    ("offsets.topic.num.partitions", "1"),
    ("transaction.state.log.num.partitions", "1"),
    ("group.consumer.session.timeout.ms", "900000"),
    ("group.consumer.max.session.timeout.ms", "900000"),
    ("broker.session.timeout.ms", "60000"),
    ("log.flush.interval.ms", "600000"),
];

pub struct Fixture {
    /// The super user.
    admin: Client,
    topic_ids: BTreeMap<String, Uuid>,
    /// A number for names that must be new.
    pub serial: u32,
}

/// Maps each name to an item of a request.
pub fn each<T>(names: &[&'static str], item: impl Fn(Str) -> T) -> Vec<T> {
    names.iter().map(|name| item((*name).into())).collect()
}

impl Fixture {
    pub fn create(admin: Client) -> Fixture {
        let mut fixture = Fixture {
            admin,
            topic_ids: BTreeMap::new(),
            serial: 0,
        };
        fixture.create_topics(&PRESENT);
        for key_type in [0, 1] {
            let request = message!(FindCoordinatorRequest {
                key_type,
                key: "any".into()
            });
            fixture.repeat(3, &request, |response| response.error_code);
        }
        for name in PRESENT {
            let request = records::produce(&fixture, &[name], None);
            fixture.repeat(12, &request, |response| {
                response.responses[0].partition_responses[0].error_code
            });
            fixture.commit_offsets(name);
            fixture.begin_transaction(name);
        }
        for (group, topic) in CONSUMER_GROUPS {
            fixture.join(group, topic);
        }
        fixture.create_topics(&share::IDLE);
        for group in share::GROUPS {
            for topic in share::IDLE {
                let id = crate::share::start_at(&mut fixture.admin, group, topic, 0);
                // Apache Kafka omits a partition from its responses until it has loaded the state.
                let request = crate::share::fetch(group, 0, 0, &[id]);
                until("the share partition is loaded", || {
                    !call(&mut fixture.admin, 2, &request).responses.is_empty()
                });
            }
        }
        for (group, topic) in STREAMS_GROUPS {
            let mut member = streams::join(group, "member", streams::stateless(topic));
            streams::stabilize(&mut fixture.admin, std::slice::from_mut(&mut member));
            member.member_epoch = -1;
            streams::heartbeat(&mut fixture.admin, &mut member);
        }
        fixture.repeat(1, &admin::initial_quotas(), |response| {
            response.entries[0].error_code
        });
        fixture.repeat(0, &admin::scram_upsertion("stored", 1, 4096), |response| {
            response.results[0].error_code
        });
        let creations = principals::acls();
        let count = creations.len();
        fixture.create_acls(creations);
        // Apache Kafka's broker applies the metadata in order, and after its controller has responded.
        let all = admin::acl_filter(ANY, None, ANY, None, ANY, ANY);
        until("the broker has all ACLs", || {
            let resources = call(&mut fixture.admin, 3, &all).resources;
            resources
                .iter()
                .map(|resource| resource.acls.len())
                .sum::<usize>()
                == count
        });
        fixture
    }

    /// The id of a topic, or an unknown one that depends on the name.
    pub fn id(&self, topic: &str) -> Uuid {
        let unknown = Uuid([topic.as_bytes()[0]; 16]);
        self.topic_ids.get(topic).copied().unwrap_or(unknown)
    }

    /// Sends a request until it succeeds.
    fn repeat<R: Request>(
        &mut self,
        version: i16,
        request: &R,
        error: impl Fn(&R::Response) -> ErrorCode,
    ) -> R::Response {
        let mut last = None;
        until(&format!("{:?} succeeds", R::API), || {
            error(last.insert(call(&mut self.admin, version, request))) == ErrorCode::NONE
        });
        last.expect("a response")
    }

    /// Creates those that do not exist.
    pub fn create_topics(&mut self, names: &[&'static str]) {
        for topic in call(&mut self.admin, 7, &admin::create_topics(names, false)).topics {
            match topic.error_code {
                ErrorCode::NONE => drop(
                    self.topic_ids
                        .insert(topic.name.to_string(), topic.topic_id),
                ),
                error => assert_eq!(error, ErrorCode::TOPIC_ALREADY_EXISTS),
            }
        }
    }

    pub fn create_acls(&mut self, creations: Vec<wire::create_acls_request::AclCreation>) {
        let results = call(
            &mut self.admin,
            3,
            &message!(CreateAclsRequest { creations }),
        )
        .results;
        assert!(
            results
                .iter()
                .all(|result| result.error_code == ErrorCode::NONE),
            "{results:?}"
        );
    }

    /// Gives a group an offset in both topics, which creates it.
    pub fn commit_offsets(&mut self, group: &'static str) {
        let request = groups::offset_commit(self, group, &PRESENT);
        self.repeat(9, &request, |response| {
            let mut errors = response
                .topics
                .iter()
                .map(|topic| topic.partitions[0].error_code);
            errors
                .find(|error| *error != ErrorCode::NONE)
                .unwrap_or(ErrorCode::NONE)
        });
    }

    fn begin_transaction(&mut self, id: &'static str) {
        let request = message!(InitProducerIdRequest {
            transactional_id: Some(id.into()),
            transaction_timeout_ms: 900_000
        });
        let producer = self.repeat(4, &request, |response| response.error_code);
        let request = message!(AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: id.into(),
            v3_and_below_producer_id: producer.producer_id,
            v3_and_below_producer_epoch: producer.producer_epoch,
            v3_and_below_topics: records::transaction_topics(&PRESENT),
        });
        self.repeat(3, &request, |response| {
            response.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
        });
    }

    /// Adds a member, and waits until it has its partition.
    fn join(&mut self, group: &'static str, topic: &'static str) {
        let mut request: wire::ConsumerGroupHeartbeatRequest =
            groups::consumer_heartbeat(group, topic, 0);
        until("the member has an assignment", || {
            let response = self.repeat(1, &request, |response| response.error_code);
            request.member_epoch = response.member_epoch;
            response
                .assignment
                .is_some_and(|assignment| !assignment.topic_partitions.is_empty())
        });
    }
}
