//! Metadata: the brokers, and the leader and replicas of each partition, from the committed image.

use std::collections::BTreeSet;

use trialog_base::acl::Operation::{Create, Describe};
use trialog_base::acl::{Access, ResourceType};
use trialog_base::config::Config;
use trialog_base::io::Cx;
use trialog_controller::{check_topic_name, is_internal_topic};
use trialog_metadata::{Image, Partition, Topic};
use trialog_partition::Partitions;
use trialog_wire::ids::{NodeId, PartitionIndex, Uuid};
use trialog_wire::metadata_request::MetadataRequestTopic;
use trialog_wire::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use trialog_wire::register_broker_record::BrokerEndpoint;
use trialog_wire::{ErrorCode, MetadataRequest, MetadataResponse, RegisterBrokerRecord, Str};

use crate::api::authorization::Gate;
use crate::api::context::RequestContext;

/// The first version with LISTENER_NOT_FOUND.
const LISTENER_NOT_FOUND_FROM: i16 = 6;
/// The first version with authorized operations.
const OPERATIONS_FROM: i16 = 8;
/// The last version with cluster operations, which then moved to DescribeCluster.
const CLUSTER_OPERATIONS_TO: i16 = 10;
/// The first version that accepts topic ids.
const TOPIC_IDS_FROM: i16 = 12;

/// The cluster as a client on one listener sees it.
#[derive(Clone, Copy, Debug)]
pub struct View<'a> {
    /// The committed metadata.
    pub image: &'a Image,
    /// This node's configuration.
    pub config: &'a Config,
    /// The id of the cluster.
    pub cluster_id: &'a str,
    /// The name of the client's listener.
    pub listener: &'a str,
    /// This node.
    pub node: NodeId,
    /// The local partitions. They appear a little after their records are in the image.
    pub partitions: &'a Partitions,
    /// The client's rights.
    pub access: Access<'a>,
}

/// True if the request is for all topics.
#[must_use]
pub fn wants_all_topics(request: &MetadataRequest, version: i16) -> bool {
    let topics = request.topics.as_ref();
    topics.is_none_or(|topics| topics.is_empty() && version == 0)
}

/// The error that fails the entire request, if any.
#[must_use]
pub fn request_error(request: &MetadataRequest, version: i16) -> Option<ErrorCode> {
    let requested = request.topics.as_deref().unwrap_or_default();
    let by_id = |topic: &MetadataRequestTopic| topic.topic_id != Uuid::ZERO;
    let nameless = requested.iter().any(|topic| topic.name.is_none());
    if version < TOPIC_IDS_FROM && (nameless || requested.iter().any(by_id)) {
        return Some(ErrorCode::INVALID_REQUEST);
    }
    // Neither name nor id: Kafka fails on it.
    (nameless && !requested.iter().any(by_id)).then_some(ErrorCode::UNKNOWN_SERVER_ERROR)
}

/// Returns the response, and the topics to create automatically.
#[must_use]
pub fn handle(request: &MetadataRequest, version: i16, view: View) -> (MetadataResponse, Vec<Str>) {
    if let Some(error) = request_error(request, version) {
        return (error_response(request, error), Vec::new());
    }
    let requested = request.topics.as_deref().unwrap_or_default();
    let mut topics = Vec::new();
    let (mut create, mut denied) = (Vec::new(), Vec::new());
    let operations = wants_operations(request, version);
    let ids: Vec<Uuid> = once(
        requested
            .iter()
            .map(|topic| topic.topic_id)
            .filter(|id| *id != Uuid::ZERO),
    );
    if wants_all_topics(request, version) {
        topics.extend(
            view.image
                .topics
                .iter()
                .filter(|topic| view.may_describe(&topic.name))
                .map(|topic| view.topic(topic, version, operations)),
        );
    } else if !ids.is_empty() {
        // As in Kafka, names are ignored if any topic has an id.
        let (known, unknown): (Vec<Uuid>, Vec<Uuid>) = ids
            .iter()
            .partition(|id| view.image.topics.by_id(**id).is_some());
        topics.extend(unknown.into_iter().map(|topic_id| MetadataResponseTopic {
            error_code: ErrorCode::UNKNOWN_TOPIC_ID,
            name: None,
            topic_id,
            ..Default::default()
        }));
        let known = known
            .into_iter()
            .filter_map(|id| view.image.topics.by_id(id));
        for topic in known {
            match view.may_describe(&topic.name) {
                true => topics.push(view.topic(topic, version, operations)),
                false => denied.push(MetadataResponseTopic {
                    topic_id: topic.id,
                    ..denied_topic(None)
                }),
            }
        }
    } else {
        let mut names: Vec<&Str> = once(requested.iter().filter_map(|topic| topic.name.as_ref()));
        // The check precedes the lookup, so that the error does not reveal whether the topic exists.
        let hidden: Vec<&Str> = names
            .extract_if(.., |name| !view.may_describe(name))
            .collect();
        let (known, unknown): (Vec<&Str>, Vec<&Str>) = names
            .iter()
            .partition(|name| view.image.topics.id(name).is_some());
        let known = known
            .into_iter()
            .filter_map(|name| view.image.topics.by_name(name));
        topics.extend(known.map(|topic| view.topic(topic, version, operations)));
        let may_create =
            request.allow_auto_topic_creation && view.config.auto_create_topics_enable();
        for name in unknown {
            if may_create && !view.may_create(name) {
                denied.push(MetadataResponseTopic {
                    is_internal: is_internal_topic(name),
                    ..denied_topic(Some(name))
                });
                continue;
            }
            let valid = check_topic_name(name).is_ok();
            if valid && may_create {
                create.push(name.detached());
            }
            let error_code = if valid {
                ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
            } else {
                ErrorCode::INVALID_TOPIC_EXCEPTION
            };
            topics.push(MetadataResponseTopic {
                error_code,
                name: Some(name.clone()),
                is_internal: is_internal_topic(name),
                topic_authorized_operations: view.operations(name, operations),
                ..Default::default()
            });
        }
        denied.extend(hidden.into_iter().map(|name| denied_topic(Some(name))));
    }
    topics.append(&mut denied);
    (build_response(request, version, view, topics), create)
}

fn denied_topic(name: Option<&Str>) -> MetadataResponseTopic {
    MetadataResponseTopic {
        error_code: ErrorCode::TOPIC_AUTHORIZATION_FAILED,
        name: name.cloned(),
        ..Default::default()
    }
}

/// Logs the first denial among the topics of a response. True if there is one.
pub fn report_denial(
    cx: &mut Cx,
    ctx: &RequestContext,
    view: View,
    topics: &[MetadataResponseTopic],
) -> bool {
    let denied = topics
        .iter()
        .find(|topic| topic.error_code == ErrorCode::TOPIC_AUTHORIZATION_FAILED);
    let name = denied.and_then(|topic| {
        topic
            .name
            .as_ref()
            .or_else(|| Some(&view.image.topics.by_id(topic.topic_id)?.name))
    });
    if let Some(name) = name {
        let operation = if view.may_describe(name) {
            Create
        } else {
            Describe
        };
        Gate::report_topic(cx, ctx, operation, name);
    }
    name.is_some()
}

fn wants_operations(request: &MetadataRequest, version: i16) -> bool {
    version >= OPERATIONS_FROM && request.include_topic_authorized_operations
}

/// The topics after `cursor` in name order, until either limit is reached, and moves `cursor` past them. `None` after the last topic.
#[must_use]
pub fn topics_after(
    request: &MetadataRequest,
    version: i16,
    view: View,
    cursor: &mut Str,
    (topics_max, partitions_max): (usize, usize),
) -> Option<Vec<MetadataResponseTopic>> {
    let operations = wants_operations(request, version);
    let (mut topics, mut partitions, mut last) = (Vec::new(), 0, None);
    // A hidden topic costs little, but a step must stay short if all are hidden.
    for topic in view.image.topics.after(cursor).take(10 * topics_max) {
        if topics.len() == topics_max || partitions >= partitions_max {
            break;
        }
        last = Some(topic.name.clone());
        if view.may_describe(&topic.name) {
            partitions += topic.partitions.len();
            topics.push(view.topic(topic, version, operations));
        }
    }
    *cursor = last?;
    Some(topics)
}

/// Adds the brokers and the cluster's fields to `topics`.
#[must_use]
pub fn build_response(
    request: &MetadataRequest,
    version: i16,
    view: View,
    topics: Vec<MetadataResponseTopic>,
) -> MetadataResponse {
    let cluster = (OPERATIONS_FROM..=CLUSTER_OPERATIONS_TO).contains(&version)
        && request.include_cluster_authorized_operations;
    MetadataResponse {
        brokers: view.brokers(),
        cluster_id: Some(Str::from(view.cluster_id.to_owned())),
        controller_id: view.any_broker(),
        topics,
        cluster_authorized_operations: if cluster {
            view.access.cluster_operations()
        } else {
            i32::MIN
        },
        ..Default::default()
    }
}

/// Removes duplicates and keeps the order.
fn once<T: Ord + Copy>(items: impl Iterator<Item = T>) -> Vec<T> {
    let mut seen = BTreeSet::new();
    items.filter(|item| seen.insert(*item)).collect()
}

/// The same error for the request and for each topic.
fn error_response(request: &MetadataRequest, error_code: ErrorCode) -> MetadataResponse {
    let requested = request.topics.as_deref().unwrap_or_default();
    let topics = requested.iter().map(|topic| MetadataResponseTopic {
        error_code,
        // Some versions do not allow a null name.
        name: Some(topic.name.clone().unwrap_or_default()),
        topic_id: topic.topic_id,
        ..Default::default()
    });
    MetadataResponse {
        topics: topics.collect(),
        error_code,
        ..Default::default()
    }
}

impl View<'_> {
    pub(super) fn may_describe(&self, topic: &Str) -> bool {
        self.access.allows(Describe, ResourceType::Topic, topic)
    }

    fn may_create(&self, topic: &Str) -> bool {
        self.access.allows_on_cluster(Create)
            || self.access.allows(Create, ResourceType::Topic, topic)
    }

    /// The authorized operations of a topic.
    pub(super) fn operations(&self, topic: &Str, are_requested: bool) -> i32 {
        match are_requested {
            true => self.access.operations(ResourceType::Topic, topic),
            false => i32::MIN,
        }
    }

    /// Where clients of this listener reach `broker`.
    pub(super) fn endpoint<'b>(
        &self,
        broker: &'b RegisterBrokerRecord,
    ) -> Option<&'b BrokerEndpoint> {
        broker
            .end_points
            .iter()
            .find(|endpoint| endpoint.name == self.listener)
    }

    /// The broker to report as the controller: this one if it is unfenced, and -1 if none is. Any broker forwards requests. Kafka picks a
    /// random one, which may have just died.
    pub(super) fn any_broker(&self) -> i32 {
        let alive = |broker: &&RegisterBrokerRecord| !broker.fenced;
        let me = self.image.brokers.get(&self.node.0).filter(alive);
        let any = me.or_else(|| self.image.brokers.values().find(alive));
        any.map_or(-1, |broker| broker.broker_id)
    }

    /// The unfenced brokers that clients of this listener can reach, or else the fenced ones.
    ///
    /// When all brokers stop together, the last ones still respond while all are fenced. librdkafka
    /// drops the brokers that a response omits, and may never connect again if none is left. Java
    /// drops them too, so this broker alone would not do: it may be the one that never returns.
    pub(super) fn listed_brokers(
        &self,
        includes_fenced: bool,
    ) -> impl Iterator<Item = (&RegisterBrokerRecord, &BrokerEndpoint)> {
        let has_reachable = (self.image.brokers.keys()).any(|id| self.is_reachable(*id));
        let all = self.image.brokers.values();
        let listed = all.filter(move |broker| !broker.fenced || includes_fenced || !has_reachable);
        listed.filter_map(|broker| Some((broker, self.endpoint(broker)?)))
    }

    fn brokers(&self) -> Vec<MetadataResponseBroker> {
        self.listed_brokers(false)
            .map(|(broker, endpoint)| MetadataResponseBroker {
                node_id: broker.broker_id,
                host: endpoint.host.clone(),
                port: i32::from(endpoint.port),
                rack: broker.rack.clone(),
                ..Default::default()
            })
            .collect()
    }

    fn topic(&self, topic: &Topic, version: i16, operations: bool) -> MetadataResponseTopic {
        let partitions = topic.partitions.iter();
        MetadataResponseTopic {
            name: Some(topic.name.clone()),
            topic_id: topic.id,
            is_internal: is_internal_topic(&topic.name),
            partitions: partitions
                .map(|(index, partition)| self.partition(topic.id, *index, partition, version))
                .collect(),
            topic_authorized_operations: self.operations(&topic.name, operations),
            ..Default::default()
        }
    }

    pub(super) fn partition(
        &self,
        topic: Uuid,
        index: i32,
        partition: &Partition,
        version: i16,
    ) -> MetadataResponsePartition {
        // Version 0 omits unreachable replicas, and reports that with an error code.
        let reachable = |ids: &[i32]| -> Vec<i32> {
            let kept = ids
                .iter()
                .copied()
                .filter(|id| version > 0 || self.is_reachable(*id));
            kept.collect()
        };
        let (replicas, isr) = (reachable(&partition.replicas), reachable(&partition.isr));
        let leader = self.image.brokers.get(&partition.leader.0);
        // This node hides its leadership until it has the partition. It would otherwise reject a producer's first batch and accept the second.
        let leader = leader.filter(|_| {
            let known = || self.partitions.find(topic, PartitionIndex(index));
            partition.leader != self.node || known().is_some()
        });
        let has_endpoint = leader.is_some_and(|leader| self.endpoint(leader).is_some());
        let error_code = match leader {
            None => ErrorCode::LEADER_NOT_AVAILABLE,
            Some(_) if !has_endpoint && version >= LISTENER_NOT_FOUND_FROM => {
                ErrorCode::LISTENER_NOT_FOUND
            }
            Some(_) if !has_endpoint => ErrorCode::LEADER_NOT_AVAILABLE,
            Some(_)
                if replicas.len() < partition.replicas.len() || isr.len() < partition.isr.len() =>
            {
                ErrorCode::REPLICA_NOT_AVAILABLE
            }
            Some(_) => ErrorCode::NONE,
        };
        let offline = partition
            .replicas
            .iter()
            .copied()
            .filter(|id| self.is_offline(*id, partition));
        MetadataResponsePartition {
            error_code,
            partition_index: index,
            leader_id: if has_endpoint {
                partition.leader.0
            } else {
                NodeId::NONE.0
            },
            leader_epoch: partition.leader_epoch.0,
            offline_replicas: offline.collect(),
            replica_nodes: replicas,
            isr_nodes: isr,
            ..Default::default()
        }
    }

    fn is_reachable(&self, id: i32) -> bool {
        let broker = self.image.brokers.get(&id);
        broker.is_some_and(|broker| !broker.fenced && self.endpoint(broker).is_some())
    }

    fn is_offline(&self, id: i32, partition: &Partition) -> bool {
        if !self.is_reachable(id) {
            return true;
        }
        let online = self
            .image
            .brokers
            .get(&id)
            .map(|broker| broker.log_dirs.as_slice())
            .unwrap_or_default();
        let directory = partition.directory(NodeId(id));
        directory
            .filter(Uuid::names_directory)
            .is_some_and(|directory| !online.is_empty() && !online.contains(&directory))
    }
}

#[cfg(test)]
mod tests {
    use trialog_base::mutant::Mutants;
    use trialog_base::rng::Rng;
    use trialog_controller::{Controller, Registration};
    use trialog_quota::MutationBudget;
    use trialog_wire::create_topics_request::CreatableTopic;
    use trialog_wire::ids::Offset;
    use trialog_wire::{CreateTopicsRequest, DescribeClusterRequest, FeatureLevelRecord};

    use super::*;

    /// A cluster of one broker with the topics `t` (two partitions) and `__consumer_offsets`.
    fn controller(config: &Config) -> Controller {
        use trialog_base::config::{Listener, SecurityProtocol};
        let mut controller = Controller::new(config);
        let listener = Listener {
            name: "PLAINTEXT".to_owned(),
            host: "broker".to_owned(),
            port: 9,
            protocol: SecurityProtocol::Plaintext,
        };
        let me = Registration {
            node_id: NodeId(1),
            incarnation: Uuid([1; 16]),
            broker_listeners: vec![listener],
            controller_listeners: Vec::new(),
            rack: Some("r".to_owned()),
            log_dirs: vec![Uuid([2; 16])],
            features: Registration::supported(),
        };
        let level = FeatureLevelRecord {
            name: "metadata.version".into(),
            feature_level: 30,
            ..Default::default()
        };
        while controller
            .startup(
                &me,
                &[level.clone().into()],
                Offset(0),
                true,
                &mut Mutants::default(),
            )
            .expect("nothing is missing")
            .is_some()
        {}
        let topic = |name: &'static str, num_partitions| CreatableTopic {
            name: name.into(),
            num_partitions,
            replication_factor: 1,
            ..Default::default()
        };
        let request = CreateTopicsRequest {
            topics: vec![topic("t", 2), topic("__consumer_offsets", 1)],
            ..Default::default()
        };
        let created = controller.create_topics(
            &request,
            7,
            &Rng::new([3; 32]),
            &mut MutationBudget::unlimited(),
        );
        assert!(
            created
                .response
                .topics
                .iter()
                .all(|topic| topic.error_code == ErrorCode::NONE)
        );
        controller
    }

    fn call(
        request: &MetadataRequest,
        version: i16,
        overrides: &[(&str, &str)],
        listener: &str,
    ) -> (MetadataResponse, Vec<Str>) {
        let config = Config::single(1, &["/a"], overrides).expect("valid");
        let controller = controller(&config);
        handle(
            request,
            version,
            View {
                image: controller.image(),
                config: &config,
                cluster_id: "c",
                access: Access::UNRESTRICTED,
                listener,
                node: NodeId(9),
                partitions: &Partitions::default(),
            },
        )
    }

    fn named(names: &[&'static str], allow_auto_topic_creation: bool) -> MetadataRequest {
        let topics = names.iter().map(|name| MetadataRequestTopic {
            name: Some((*name).into()),
            ..Default::default()
        });
        MetadataRequest {
            topics: Some(topics.collect()),
            allow_auto_topic_creation,
            ..Default::default()
        }
    }

    fn lines(response: &MetadataResponse) -> Vec<String> {
        let line = |topic: &MetadataResponseTopic| {
            format!(
                "{} {:?} {} {}",
                topic.name.as_deref().unwrap_or("-"),
                topic.error_code,
                topic.is_internal,
                topic.partitions.len()
            )
        };
        response.topics.iter().map(line).collect()
    }

    #[test]
    fn topics_are_named_listed_and_created() {
        let (response, create) = call(
            &named(&["new", "t", "b d", "t", "__consumer_offsets"], true),
            12,
            &[],
            "PLAINTEXT",
        );
        assert_eq!(
            lines(&response),
            [
                "t NONE false 2",
                "__consumer_offsets NONE true 1",
                "new UNKNOWN_TOPIC_OR_PARTITION false 0",
                "b d INVALID_TOPIC_EXCEPTION false 0"
            ]
        );
        assert_eq!(create, ["new"]);
        assert!(
            call(&named(&["new"], false), 12, &[], "PLAINTEXT")
                .1
                .is_empty()
        );
        assert!(
            call(
                &named(&["new"], true),
                12,
                &[("auto.create.topics.enable", "false")],
                "PLAINTEXT"
            )
            .1
            .is_empty()
        );
        let all = MetadataRequest {
            topics: None,
            ..named(&[], true)
        };
        assert_eq!(
            lines(&call(&all, 12, &[], "PLAINTEXT").0),
            ["__consumer_offsets NONE true 1", "t NONE false 2"]
        );
        assert_eq!(
            call(&named(&[], true), 0, &[], "PLAINTEXT").0.topics.len(),
            2,
            "none is all in version 0"
        );
        assert_eq!(
            call(&named(&[], true), 1, &[], "PLAINTEXT").0.topics.len(),
            0
        );
        let broker = &response.brokers[0];
        assert_eq!(
            (
                broker.node_id,
                broker.host.as_str(),
                broker.port,
                broker.rack.as_deref()
            ),
            (1, "broker", 9, Some("r"))
        );
        assert_eq!(
            (response.controller_id, response.cluster_id.as_deref()),
            (1, Some("c"))
        );
    }

    #[test]
    fn topics_are_found_by_id_where_there_are_ids() {
        let by_id = |topic_id, name: Option<&'static str>| MetadataRequest {
            topics: Some(vec![MetadataRequestTopic {
                topic_id,
                name: name.map(Str::from),
                ..Default::default()
            }]),
            ..Default::default()
        };
        let unknown = call(&by_id(Uuid([9; 16]), None), 12, &[], "PLAINTEXT").0;
        assert_eq!(lines(&unknown), ["- UNKNOWN_TOPIC_ID false 0"]);
        let early = call(&by_id(Uuid([9; 16]), Some("t")), 11, &[], "PLAINTEXT").0;
        assert_eq!(
            (early.error_code, lines(&early)),
            (
                ErrorCode::INVALID_REQUEST,
                vec!["t INVALID_REQUEST false 0".to_owned()]
            )
        );
        let nameless = call(&by_id(Uuid::ZERO, None), 10, &[], "PLAINTEXT").0;
        assert_eq!(nameless.error_code, ErrorCode::INVALID_REQUEST);
    }

    #[test]
    fn the_error_for_a_missing_listener_depends_on_the_version() {
        for (version, code) in [
            (0, ErrorCode::LEADER_NOT_AVAILABLE),
            (5, ErrorCode::LEADER_NOT_AVAILABLE),
            (6, ErrorCode::LISTENER_NOT_FOUND),
        ] {
            let (response, _) = call(&named(&["t"], false), version, &[], "OTHER");
            let partition = &response.topics[0].partitions[0];
            assert_eq!(
                (
                    partition.error_code,
                    partition.leader_id,
                    partition.offline_replicas.as_slice()
                ),
                (code, -1, &[1][..])
            );
            assert_eq!(partition.replica_nodes.len(), usize::from(version > 0));
            assert!(response.brokers.is_empty());
        }
    }

    #[test]
    fn operations_are_included_on_request() {
        let requested = MetadataRequest {
            include_topic_authorized_operations: true,
            include_cluster_authorized_operations: true,
            ..named(&["t", "none"], false)
        };
        for (version, topic, cluster) in [
            (7, i32::MIN, i32::MIN),
            (8, 3576, 8096),
            (10, 3576, 8096),
            (11, 3576, i32::MIN),
        ] {
            let response = call(&requested, version, &[], "PLAINTEXT").0;
            assert!(
                response
                    .topics
                    .iter()
                    .all(|entry| entry.topic_authorized_operations == topic)
            );
            assert_eq!(response.cluster_authorized_operations, cluster);
        }
    }

    #[test]
    fn the_cluster_is_described() {
        let config = Config::single(1, &["/a"], &[]).expect("valid");
        let controller = controller(&config);
        let view = View {
            image: controller.image(),
            config: &config,
            cluster_id: "c",
            access: Access::UNRESTRICTED,
            listener: "PLAINTEXT",
            node: NodeId(9),
            partitions: &Partitions::default(),
        };
        let call = |endpoint_type, version| {
            super::super::describe_cluster::handle(
                &DescribeClusterRequest {
                    endpoint_type,
                    include_cluster_authorized_operations: true,
                    ..Default::default()
                },
                version,
                view,
            )
        };
        let plain = call(1, 2);
        assert_eq!(
            (
                plain.controller_id,
                plain.brokers.len(),
                plain.cluster_authorized_operations
            ),
            (1, 1, 8096)
        );
        assert_eq!(call(2, 1).error_code, ErrorCode::MISMATCHED_ENDPOINT_TYPE);
        assert_eq!(call(9, 1).error_code, ErrorCode::UNSUPPORTED_ENDPOINT_TYPE);
        assert_eq!(call(9, 0).error_code, ErrorCode::INVALID_REQUEST);
    }
}
