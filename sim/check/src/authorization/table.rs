//! The rights that each API requires, as Kafka's `KafkaApis` and `ControllerApis` check them. It is independent of the node's API table.

use trialog_base::acl::CLUSTER_NAME;
use trialog_base::acl::Operation::{
    self, Alter, AlterConfigs, ClusterAction, Create, Delete, Describe, DescribeConfigs,
    IdempotentWrite, Read, Write,
};
use trialog_base::acl::ResourceType::{self, Cluster, Group, Topic, TransactionalId};
use trialog_wire::ids::Uuid;
use trialog_wire::wire::{ApiKey, ErrorCode};

use super::Case;
use super::response::Verdict::{self, Allowed, Denied, Fails, Unchecked};
use super::response::{Expected, name_of};
use crate::message::Value;

type Function = for<'a> fn(&'a Case<'a>) -> Expected<'a>;

/// The authorization of one API.
pub struct Row {
    /// Only the active controller decides it. Other nodes forward it in an Envelope.
    pub is_forwarded: bool,
    rule: Rule,
}

enum Rule {
    /// It needs this operation on the cluster, or no right at all.
    Constant(Option<Operation>),
    ByRequest(Function),
}

impl Row {
    /// Whether all requests need the same right.
    pub fn is_constant(&self) -> bool {
        matches!(self.rule, Rule::Constant(_))
    }

    pub(super) fn expected<'a>(&self, case: &'a Case<'a>) -> Expected<'a> {
        match self.rule {
            Rule::Constant(operation) => {
                case.all(operation.map_or(Allowed, |operation| case.cluster(operation)))
            }
            Rule::ByRequest(rule) => rule(case),
        }
    }
}

/// The row of an API; `None` if the nodes do not serve it.
#[rustfmt::skip]
pub fn row(api: ApiKey) -> Option<Row> {
    use ApiKey as A;
    let row = |is_forwarded, rule| Some(Row { is_forwarded, rule });
    let local = |rule: Function| row(false, Rule::ByRequest(rule));
    let forwarded = |rule: Function| row(true, Rule::ByRequest(rule));
    let local_on_cluster = |operation| row(false, Rule::Constant(Some(operation)));
    let forwarded_on_cluster = |operation| row(true, Rule::Constant(Some(operation)));
    match api {
        // Listings need no right, and are filtered.
        A::ApiVersions | A::SaslHandshake | A::SaslAuthenticate | A::ListGroups | A::ListTransactions => row(false, Rule::Constant(None)),
        // No request succeeds, whatever the rights.
        A::CreateDelegationToken | A::RenewDelegationToken | A::ExpireDelegationToken | A::DescribeDelegationToken => row(false, Rule::Constant(None)),

        A::Produce => local(produce),
        A::Fetch => local(fetch),
        A::ListOffsets => local(|c| c.all(Allowed).each("topics", "topics", |topic| c.topic(Describe, topic))),
        A::DeleteRecords => local(|c| c.all(Allowed).each("topics", "topics", |topic| c.topic(Delete, topic))),
        A::OffsetForLeaderEpoch => local(|c| c.all(Allowed).each("topics", "topics", |topic| c.cluster_or(ClusterAction, c.topic(Describe, topic)))),
        A::DescribeProducers => local(|c| c.all(Allowed).each("topics", "topics", |topic| c.topic(Read, topic).unless_invalid(has_invalid_name(topic)))),
        A::Metadata => local(metadata),
        A::DescribeTopicPartitions => local(describe_topic_partitions),

        A::InitProducerId => local(init_producer_id),
        A::AddPartitionsToTxn => local(add_partitions_to_txn),
        A::AddOffsetsToTxn => local(|c| c.all(c.transaction().and(c.group(Read)))),
        A::TxnOffsetCommit => local(|c| c.all(c.transaction().and(c.group(Read))).each("topics", "topics", |topic| c.topic(Read, topic))),
        A::EndTxn => local(|c| c.all(c.transaction())),
        A::WriteTxnMarkers => local(|c| c.all(c.cluster_or(Alter, c.cluster(ClusterAction)))),
        A::DescribeTransactions => local(|c| c.all(Allowed).each("transactional_ids", "transaction_states", |id| c.needs(Describe, TransactionalId, id))),

        A::FindCoordinator => local(find_coordinator),
        A::JoinGroup | A::SyncGroup | A::Heartbeat | A::LeaveGroup => local(|c| c.all(c.group(Read))),
        A::ConsumerGroupHeartbeat => local(consumer_group_heartbeat),
        A::OffsetCommit => local(|c| c.all(c.group(Read)).each("topics", "topics", |topic| c.topic(Read, topic))),
        A::StreamsGroupHeartbeat => local(|c| c.all(c.group(Read).and(topology_topics(c, c.request)))),
        A::StreamsGroupDescribe => local(streams_group_describe),
        A::StreamsGroupTopologyDescriptionUpdate => local(|c| c.all(c.group(Read))),
        A::OffsetDelete => local(|c| c.all(c.group(Delete)).each("topics", "topics", |topic| c.topic(Read, topic))),
        A::OffsetFetch => local(offset_fetch),
        A::DescribeGroups => local(|c| c.all(Allowed).each("groups", "groups", |id| c.needs(Describe, Group, id))),
        A::ConsumerGroupDescribe => local(consumer_group_describe),
        A::DeleteGroups => local(|c| c.all(Allowed).each("groups_names", "results", |id| c.needs(Delete, Group, id))),

        A::ShareGroupHeartbeat => local(consumer_group_heartbeat),
        A::ShareGroupDescribe => local(consumer_group_describe),
        A::ShareFetch | A::ShareAcknowledge => local(share_fetch),
        A::DescribeShareGroupOffsets => local(describe_share_offsets),
        A::AlterShareGroupOffsets => local(|c| c.all(c.group(Read)).each("topics", "responses", |topic| c.topic(Read, topic))),
        A::DeleteShareGroupOffsets => local(|c| c.all(c.group(Delete)).each("topics", "responses", |topic| c.topic(Read, topic))),
        A::InitializeShareGroupState | A::ReadShareGroupState | A::WriteShareGroupState | A::DeleteShareGroupState
        | A::ReadShareGroupStateSummary => local_on_cluster(ClusterAction),

        A::DescribeConfigs => local(describe_configs),
        A::AlterConfigs | A::IncrementalAlterConfigs => forwarded(alter_configs),
        A::CreateTopics => forwarded(create_topics),
        A::CreatePartitions => forwarded(|c| c.all(Allowed).each("topics", "results", |topic| c.topic(Alter, topic).unless_invalid(c.repeats(topic)))),
        A::DeleteTopics => forwarded(delete_topics),

        A::DescribeCluster => local(|c| c.all(if c.is_on_controller { c.cluster(Alter) } else { Allowed })),
        A::DescribeAcls | A::DescribeLogDirs | A::DescribeUserScramCredentials => local_on_cluster(Describe),
        A::DescribeQuorum | A::ListPartitionReassignments => forwarded_on_cluster(Describe),
        A::DescribeClientQuotas | A::ListConfigResources => local_on_cluster(DescribeConfigs),
        A::AlterClientQuotas => forwarded_on_cluster(AlterConfigs),
        A::AlterReplicaLogDirs => local_on_cluster(Alter),
        A::AddRaftVoter | A::AlterPartitionReassignments | A::AlterUserScramCredentials | A::CreateAcls | A::DeleteAcls | A::ElectLeaders
        | A::RemoveRaftVoter | A::UnregisterBroker | A::UnregisterController | A::UpdateFeatures => forwarded_on_cluster(Alter),
        A::AllocateProducerIds | A::AlterPartition | A::AssignReplicasToDirs | A::BeginQuorumEpoch | A::BrokerHeartbeat | A::BrokerRegistration
        | A::ControllerRegistration | A::EndQuorumEpoch | A::Envelope | A::FetchSnapshot | A::UpdateRaftVoter
        | A::Vote => local_on_cluster(ClusterAction),
        _ => None,
    }
}

impl<'a> Case<'a> {
    /// The name of the topic in an entry, which has that name or an id.
    pub(super) fn topic_name(&self, entry: &'a Value) -> Option<&'a str> {
        match entry.get("topic_id").id() {
            Uuid::ZERO => name_of(entry),
            id => Some(&self.image.topics.by_id(id)?.name),
        }
    }

    fn all(&self, verdict: Verdict) -> Expected<'a> {
        Expected::new(self.request, verdict)
    }

    fn require(&self, operation: Operation, kind: ResourceType, name: Option<&str>) -> Verdict {
        match (name, kind) {
            (None, _) => Fails,
            (Some(name), _) if self.rights.has(operation, kind, name) => Allowed,
            (_, Topic) => Denied(ErrorCode::TOPIC_AUTHORIZATION_FAILED),
            (_, Group) => Denied(ErrorCode::GROUP_AUTHORIZATION_FAILED),
            (_, TransactionalId) => Denied(ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED),
            _ => Denied(ErrorCode::CLUSTER_AUTHORIZATION_FAILED),
        }
    }

    fn needs(&self, operation: Operation, kind: ResourceType, entry: &Value) -> Verdict {
        self.require(operation, kind, name_of(entry))
    }

    fn topic(&self, operation: Operation, entry: &'a Value) -> Verdict {
        self.require(operation, Topic, self.topic_name(entry))
    }

    /// For the request's group.
    fn group(&self, operation: Operation) -> Verdict {
        self.needs(operation, Group, self.request.get("group_id"))
    }

    /// Write on the request's transactional id.
    fn transaction(&self) -> Verdict {
        self.needs(Write, TransactionalId, self.request.get("transactional_id"))
    }

    fn cluster(&self, operation: Operation) -> Verdict {
        self.require(operation, Cluster, Some(CLUSTER_NAME))
    }

    fn cluster_or(&self, operation: Operation, otherwise: Verdict) -> Verdict {
        if self.rights.has_on_cluster(operation) {
            Allowed
        } else {
            otherwise
        }
    }

    fn exists(&self, topic: &Value) -> bool {
        self.topic_name(topic)
            .is_some_and(|name| self.image.topics.by_name(name).is_some())
    }

    /// Whether the request has this topic more than once.
    fn repeats(&self, topic: &Value) -> bool {
        let lists = ["topics", "topic_names"].map(|list| self.request.get(list).items());
        let is_same = |other: &&Value| self.topic_name(other) == self.topic_name(topic);
        lists.into_iter().flatten().filter(is_same).count() > 1
    }

    /// For the owner of a set of properties.
    fn config_resource(&self, operation: Operation, resource: &Value) -> Verdict {
        match resource.get("resource_type").int() {
            Some(2) => self.needs(operation, Topic, resource),
            Some(32) => self.needs(operation, Group, resource),
            Some(4 | BROKER_LOGGER | 16) => self.cluster(operation),
            _ => Fails,
        }
    }
}

const BROKER_LOGGER: i64 = 8;

fn has_invalid_name(topic: &Value) -> bool {
    let name = name_of(topic).unwrap_or("");
    let is_legal = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    ["", ".", ".."].contains(&name) || name.len() > 249 || !name.chars().all(is_legal)
}

fn produce<'a>(c: &'a Case<'a>) -> Expected<'a> {
    // The low byte of a batch's attributes.
    let is_transactional = |records: &Value| matches!(records, Value::Bytes(batch) if batch.get(22).is_some_and(|bits| bits & 0x10 != 0));
    let transaction = if c.request.any(&is_transactional) {
        c.transaction()
    } else {
        Allowed
    };
    c.all(transaction)
        .each("topic_data", "responses", |topic| c.topic(Write, topic))
}

fn fetch<'a>(c: &'a Case<'a>) -> Expected<'a> {
    if c.is_on_controller {
        return c.all(c.cluster(ClusterAction));
    }
    let mut ids = [c.request, c.request.get("replica_state")].into_iter();
    let is_follower = ids.any(|owner| owner.get("replica_id").int() >= Some(0));
    let is_invalid = !matches!(c.request.get("isolation_level").int(), Some(0 | 1));
    c.all(Allowed).nested("topics", "responses", |topic| {
        let verdict = match c.topic(Read, topic) {
            Allowed | Denied(_) if is_follower => {
                c.cluster_or(ClusterAction, Denied(ErrorCode::TOPIC_AUTHORIZATION_FAILED))
            }
            verdict => verdict,
        };
        // The response to a throttled client is empty.
        Expected {
            is_optional: true,
            ..Expected::new(topic, verdict.unless_invalid(is_invalid))
        }
    })
}

fn metadata<'a>(c: &'a Case<'a>) -> Expected<'a> {
    let topics = c.request.get("topics").items();
    let has_id = |topic: &Value| topic.get("topic_id").id() != Uuid::ZERO;
    let (has_ids, lacks_name) = (
        topics.iter().any(has_id),
        topics.iter().any(|topic| name_of(topic).is_none()),
    );
    if (has_ids && c.version < 12) || (lacks_name && !has_ids) {
        return c.all(Fails);
    }
    let creates = c.creates_topics && c.request.get("allow_auto_topic_creation").int() != Some(0);
    let mut expected = c.all(Allowed).each("topics", "topics", |topic| {
        match creates && !c.exists(topic) {
            true => c
                .topic(Describe, topic)
                .and(c.cluster_or(Create, c.topic(Create, topic))),
            false => c.topic(Describe, topic),
        }
    });
    // Names are ignored if any topic has an id.
    expected
        .parts
        .retain(|part| has_id(part.subject) == has_ids);
    expected
}

fn describe_topic_partitions<'a>(c: &'a Case<'a>) -> Expected<'a> {
    // A cursor skips topics, and may be invalid.
    let has_cursor = *c.request.get("cursor") != Value::Null;
    c.all(Allowed).each("topics", "topics", |topic| {
        c.topic(Describe, topic).unless_invalid(has_cursor)
    })
}

fn init_producer_id<'a>(c: &'a Case<'a>) -> Expected<'a> {
    let id = c.request.get("transactional_id");
    c.all(match id {
        Value::Null if c.rights.has_on_any(Write, Topic) => Allowed,
        Value::Null => c.cluster(IdempotentWrite),
        _ if c.request.get("enable_2pc").int() == Some(1) => {
            c.transaction()
                .and(c.needs(Operation::TwoPhaseCommit, TransactionalId, id))
        }
        _ => c.transaction(),
    })
}

fn add_partitions_to_txn<'a>(c: &'a Case<'a>) -> Expected<'a> {
    if c.version >= 4 {
        return c.all(c.cluster(ClusterAction));
    }
    let transaction = c.needs(
        Write,
        TransactionalId,
        c.request.get("v3_and_below_transactional_id"),
    );
    c.all(transaction).each(
        "v3_and_below_topics",
        "results_by_topic_v3_and_below",
        |topic| match name_of(topic) {
            Some("__consumer_offsets" | "__transaction_state" | "__share_group_state") => Fails,
            _ => c.topic(Write, topic),
        },
    )
}

fn find_coordinator<'a>(c: &'a Case<'a>) -> Expected<'a> {
    let verdict = |key| match c.request.get("key_type").int() {
        None | Some(0) => c.needs(Describe, Group, key),
        Some(1) => c.needs(Describe, TransactionalId, key),
        Some(2) if c.version >= 6 => c.cluster(ClusterAction),
        Some(_) => Fails,
    };
    match c.version {
        ..4 => c.all(verdict(c.request.get("key"))),
        _ => c
            .all(Allowed)
            .each("coordinator_keys", "coordinators", verdict),
    }
}

fn consumer_group_heartbeat<'a>(c: &'a Case<'a>) -> Expected<'a> {
    let topics = c.request.get("subscribed_topic_names").items().iter();
    c.all(topics.fold(c.group(Read), |verdict, topic| {
        verdict.and(c.topic(Describe, topic))
    }))
}

/// Describe on each topic in the topology of `owner`. Kafka validates the names first.
fn topology_topics<'a>(c: &'a Case<'a>, owner: &'a Value) -> Verdict {
    let lists = [
        "source_topics",
        "repartition_sink_topics",
        "repartition_source_topics",
        "state_changelog_topics",
    ];
    let subtopologies = owner.get("topology").get("subtopologies").items().iter();
    let topics = subtopologies
        .flat_map(|subtopology| lists.map(|list| subtopology.get(list).items()))
        .flatten();
    let is_invalid = |topic: &Value| {
        has_invalid_name(topic)
            || matches!(
                name_of(topic),
                Some("__consumer_offsets" | "__transaction_state" | "__share_group_state")
            )
    };
    match topics.clone().any(is_invalid) {
        true => Fails,
        false => topics.fold(Allowed, |verdict, topic| {
            verdict.and(c.topic(Describe, topic))
        }),
    }
}

fn streams_group_describe<'a>(c: &'a Case<'a>) -> Expected<'a> {
    c.all(Allowed).each("group_ids", "groups", |id| {
        let mut groups = c
            .unfiltered
            .into_iter()
            .flat_map(|unfiltered| unfiltered.get("groups").items());
        let group = groups.find(|group| group.get("group_id") == id);
        c.needs(Describe, Group, id)
            .and(group.map_or(Unchecked, |group| topology_topics(c, group)))
    })
}

fn offset_fetch<'a>(c: &'a Case<'a>) -> Expected<'a> {
    let of_group = |group: &'a Value| {
        let expected = Expected::new(group, c.needs(Describe, Group, group.get("group_id")));
        // In version 1, an error of the group replaces those of its topics.
        expected.each("topics", "topics", |topic| {
            c.topic(Describe, topic).unless_invalid(c.version == 1)
        })
    };
    match c.version {
        ..8 => of_group(c.request),
        _ => c.all(Allowed).nested("groups", "groups", of_group),
    }
}

/// A group is hidden if it assigns a topic that the client may not describe.
fn consumer_group_describe<'a>(c: &'a Case<'a>) -> Expected<'a> {
    let assigned_topics = |id: &Value| {
        let Some(unfiltered) = c.unfiltered else {
            return Unchecked;
        };
        let groups = unfiltered
            .get("groups")
            .items()
            .iter()
            .filter(|group| group.get("group_id") == id);
        let topics = groups.flat_map(|group| {
            ["assignment", "target_assignment"]
                .map(|field| group.select(&["members", field, "topic_partitions", "topic_name"]))
        });
        topics.flatten().fold(Allowed, |verdict, topic| {
            verdict.and(c.topic(Describe, topic))
        })
    };
    c.all(Allowed).each("group_ids", "groups", |id| {
        c.needs(Describe, Group, id).and(assigned_topics(id))
    })
}

fn share_fetch<'a>(c: &'a Case<'a>) -> Expected<'a> {
    // A throttled fetch and a renewal fetch nothing, and acknowledgements are validated first.
    c.all(c.group(Read))
        .nested("topics", "responses", |topic| Expected {
            is_optional: true,
            ..Expected::new(
                topic,
                c.topic(Read, topic).unless_invalid(
                    !topic
                        .select(&["partitions", "acknowledgement_batches", "first_offset"])
                        .is_empty(),
                ),
            )
        })
}

fn describe_share_offsets<'a>(c: &'a Case<'a>) -> Expected<'a> {
    c.all(Allowed).nested("groups", "groups", |group| {
        Expected::new(group, c.needs(Describe, Group, group.get("group_id"))).each(
            "topics",
            "topics",
            |topic| c.topic(Describe, topic),
        )
    })
}

fn describe_configs<'a>(c: &'a Case<'a>) -> Expected<'a> {
    let verdict = |resource| c.config_resource(DescribeConfigs, resource);
    // One unknown type fails all resources.
    let is_invalid = c
        .request
        .get("resources")
        .items()
        .iter()
        .any(|resource| verdict(resource) == Fails);
    c.all(Allowed).each("resources", "results", |resource| {
        verdict(resource).unless_invalid(is_invalid)
    })
}

fn alter_configs<'a>(c: &'a Case<'a>) -> Expected<'a> {
    c.all(Allowed).each("resources", "responses", |resource| {
        let verdict = match resource.get("resource_type").int() {
            Some(BROKER_LOGGER) if c.is_on_controller => c
                .cluster(ClusterAction)
                .unless_invalid(c.api == ApiKey::AlterConfigs),
            _ => c.config_resource(AlterConfigs, resource),
        };
        verdict.unless_invalid(is_malformed_alteration(c, resource))
    })
}

/// Kafka's `ConfigAdminManager.preprocess` rejects these at the broker, and only the controller
/// authorizes.
fn is_malformed_alteration(c: &Case<'_>, resource: &Value) -> bool {
    const DELETE: i64 = 1;
    let repeats = |list: &Value, item: &Value, fields: &[&str]| {
        let is_same = |other: &&Value| fields.iter().all(|name| other.get(name) == item.get(name));
        list.items().iter().filter(is_same).count() > 1
    };
    let configs = resource.get("configs");
    let is_null = |config: &Value| {
        *config.get("value") == Value::Null && config.get("config_operation").int() != Some(DELETE)
    };
    repeats(
        c.request.get("resources"),
        resource,
        &["resource_type", "resource_name"],
    ) || configs
        .items()
        .iter()
        .any(|config| is_null(config) || repeats(configs, config, &["name"]))
}

fn create_topics<'a>(c: &'a Case<'a>) -> Expected<'a> {
    c.all(Allowed).each("topics", "topics", |topic| {
        let is_invalid = c.repeats(topic) || name_of(topic) == Some("__cluster_metadata");
        c.cluster_or(Create, c.topic(Create, topic))
            .unless_invalid(is_invalid)
    })
}

fn delete_topics<'a>(c: &'a Case<'a>) -> Expected<'a> {
    let part = |topic: &'a Value| {
        let has_id = topic.get("topic_id").id() != Uuid::ZERO;
        let verdict = match has_id {
            true => c.topic(Delete, topic),
            false if c.exists(topic) => c.topic(Describe, topic).and(c.topic(Delete, topic)),
            false => c.topic(Describe, topic),
        };
        let is_invalid =
            !c.deletes_topics || c.repeats(topic) || (has_id && name_of(topic).is_some());
        Expected {
            visible_name: c
                .topic_name(topic)
                .filter(|_| c.topic(Describe, topic) == Allowed),
            ..Expected::new(
                topic,
                c.cluster_or(Delete, verdict).unless_invalid(is_invalid),
            )
        }
    };
    c.all(Allowed)
        .nested("topics", "responses", part)
        .nested("topic_names", "responses", part)
}
