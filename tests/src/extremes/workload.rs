//! Valid requests that give a cluster every kind of state, each with a snapshot from before it.

use std::time::Duration;

use bytes::Bytes;
use trialog_base::config::Config;
use trialog_base::io::Input;
use trialog_core::node::api_table;
use trialog_core::node::gauges::Scan;
use trialog_extension::import;
use trialog_wire::ids::{ListenerId, Uuid};
use trialog_wire::wire::ApiKey;

use super::batches::Batch;
use super::cluster::{BROKER_LISTENER, CLUSTER_ID, CONTROLLER_LISTENER, Cluster};
use super::message::{self, Parser, Values};
use crate::codec::model::Kind;

pub const MOMENT: Duration = Duration::from_millis(20);
const SECOND: Duration = Duration::from_secs(1);

/// Few partitions, and short delays of the background work.
const PROPERTIES: &str = "
    offsets.topic.num.partitions=1 transaction.state.log.num.partitions=1
    share.coordinator.state.topic.num.partitions=1 transaction.state.log.min.isr=1
    share.coordinator.state.topic.min.isr=1 rlmm.config.remote.log.metadata.topic.min.isr=1
    rlmm.config.remote.log.metadata.topic.num.partitions=1 remote.log.storage.system.enable=true
    trialog.remote.url=file:///objects remote.log.manager.task.interval.ms=1000
    group.initial.rebalance.delay.ms=0 group.streams.initial.rebalance.delay.ms=0
    log.initial.task.delay.ms=0 log.retention.check.interval.ms=1000 log.cleaner.backoff.ms=1000
    log.message.timestamp.after.max.ms=9223372036854775807 log.index.interval.bytes=1
    metadata.log.max.record.bytes.between.snapshots=2000 auto.create.topics.enable=false";

const REPLICATION_FACTORS: [&str; 5] = [
    "default.replication.factor",
    "offsets.topic.replication.factor",
    "transaction.state.log.replication.factor",
    "share.coordinator.state.topic.replication.factor",
    "rlmm.config.remote.log.metadata.topic.replication.factor",
];

/// The values of fields that a step does not name.
const DEFAULTS: &str = "
    name=plain topic=plain topic_name=plain group_id=classic group_ids=classic member_id=member
    timeout_ms=1000 session_timeout_ms=30000 rebalance_timeout_ms=30000 acks=-1 replica_id=-1
    transaction_timeout_ms=30000 max_bytes=100000 partition_max_bytes=100000 max_wait_ms=5
    min_bytes=1 max_records=2 batch_size=2 forgotten_topics_data=[] protocol_type=other";

/// A request of the workload.
pub struct Step {
    /// Unique among the steps.
    pub name: String,
    pub api: ApiKey,
    pub values: Values,
    pub node: usize,
    pub listener: ListenerId,
    pub frame: Bytes,
    pub before: Cluster,
}

pub struct Workload {
    pub cluster: Cluster,
    pub steps: Vec<Step>,
    /// The first step that [`Workload::exercise`] repeats.
    first_probe: usize,
    defaults: Values,
}

/// Is called before each event of the workload.
pub type Observer<'a> = &'a mut dyn FnMut(&Cluster);

/// The configuration of one of `nodes` nodes, if it is valid.
pub fn config(index: usize, nodes: usize, more: &[(&str, &str)]) -> Option<Config> {
    let voters = Vec::from_iter((0..nodes).map(|id| format!("{id}@node-{id}:9093"))).join(",");
    let listeners = format!("PLAINTEXT://node-{index}:9092,CONTROLLER://node-{index}:9093");
    let factor = nodes.to_string();
    let words = PROPERTIES.split_whitespace();
    let mut properties = Vec::from_iter(words.filter_map(|word| word.split_once('=')));
    properties.extend(REPLICATION_FACTORS.map(|name| (name, factor.as_str())));
    properties.push(("controller.quorum.voters", &voters));
    properties.push(("listeners", &listeners));
    properties.extend(more);
    Config::single(index as i32, &["/data"], &properties).ok()
}

impl Workload {
    /// Runs the workload on one node.
    pub fn single() -> Workload {
        Workload::run(1, &mut |_| {})
    }

    pub fn run(nodes: usize, observer: Observer<'_>) -> Workload {
        let configs = (0..nodes).map(|index| config(index, nodes, &[]).expect("valid"));
        let workload = Workload {
            cluster: Cluster::new(configs.collect()),
            steps: Vec::new(),
            first_probe: 0,
            defaults: Values::default().with(&format!("{DEFAULTS} cluster_id={CLUSTER_ID}")),
        };
        let mut script = Script { workload, observer };
        (0..nodes).for_each(|index| script.workload.cluster.start(index));
        script.wait_until(Cluster::is_ready);
        script.topics();
        script.transactions();
        script.classic_group();
        script.other_groups();
        script.probes();
        script.administration();
        if nodes > 1 {
            script.restarts();
        }
        script.workload
    }

    pub fn step(&self, name: &str) -> &Step {
        let step = self.steps.iter().find(|step| step.name == name);
        step.unwrap_or_else(|| panic!("no step {name}"))
    }

    /// Sends the request of each step again, whatever the response.
    pub fn repeat<'a>(cluster: &mut Cluster, steps: impl IntoIterator<Item = &'a Step>) {
        for step in steps {
            let end = cluster.send(step.node, step.listener, step.frame.clone());
            cluster.receive(end, MOMENT);
        }
    }

    /// Reads and changes every kind of state, reads the metrics, and lets the state expire.
    pub fn exercise(&self, cluster: &mut Cluster) {
        let probes = self.steps[self.first_probe..].iter();
        let probes = probes.take_while(|step| step.name.starts_with("probe"));
        Workload::repeat(cluster, probes);
        for node in cluster.machines.iter().filter_map(|it| it.node.as_ref()) {
            let mut gauges = Scan::start(node);
            while !gauges.is_done() {
                gauges.advance(node);
            }
        }
        Workload::expire(cluster);
    }

    /// Runs the timers of sessions, and then those of retention.
    pub fn expire(cluster: &mut Cluster) {
        for time in [2 * SECOND, 70 * SECOND, 30 * 86_400 * SECOND] {
            cluster.skip(time);
            cluster.run(MOMENT);
        }
    }

    /// Kills a node, and starts it on what it has written.
    pub fn restart(cluster: &mut Cluster, index: usize) {
        cluster.kill(index);
        cluster.start(index);
        cluster.run_until(SECOND, Cluster::is_ready);
        cluster.run(MOMENT);
    }
}

struct Script<'a> {
    workload: Workload,
    observer: Observer<'a>,
}

/// The fields of a response, without the names of their structs.
struct Response(Vec<(String, String)>);

impl Response {
    fn field(&self, name: &str) -> &str {
        let field = self.0.iter().find(|field| field.0 == name);
        &field.unwrap_or_else(|| panic!("no {name}")).1
    }

    fn has_error(&self) -> bool {
        let mut fields = self.0.iter();
        fields.any(|(name, value)| name.ends_with("error_code") && value != "0")
    }
}

impl Script<'_> {
    fn topics(&mut self) {
        let cluster_wide = "resource_type=4 resource_name=";
        let property = import::property("imported");
        let import = format!("{cluster_wide} name={property} value=source");
        self.call("import", ApiKey::IncrementalAlterConfigs, &import);
        for (topic, property, value) in [
            ("plain", "retention.bytes", "100000"),
            ("compacted", "cleanup.policy", "compact"),
            ("tiered", "remote.storage.enable", "true"),
            ("imported", "cleanup.policy", "compact,delete"),
        ] {
            let create = format!(
                "name={topic} num_partitions=1 replication_factor=-1 assignments=[] \
                 CreatableTopicConfig.name={property} value={value}"
            );
            self.call(topic, ApiKey::CreateTopics, &create);
            self.set(topic, "internal.segment.bytes", "300");
        }
        self.set("tiered", "local.retention.bytes", "1");
        let id = self.topic_id("plain");
        self.workload.defaults = self.workload.defaults.with(&format!("topic_id={id}"));
        for round in 0..4 {
            for topic in ["plain", "compacted", "tiered"] {
                self.produce(&format!("{topic} {round}"), topic, &Batch::new(), "");
            }
        }
        let imported = Batch::new().of_producer(import::PRODUCER_ID_MIN, 0, 0);
        let acks = format!("acks={}", import::ACKS);
        self.produce("imported", "imported", &imported, &acks);
        self.call("", ApiKey::DeleteRecords, "offset=1");
        self.pass(4 * SECOND);
    }

    fn transactions(&mut self) {
        let response = self.call("", ApiKey::InitProducerId, "transactional_id=null");
        let id = response.field("producer_id").parse().expect("a number");
        for (label, sequence) in [("idempotent", 0), ("idempotent again", 2)] {
            self.produce(
                label,
                "plain",
                &Batch::new().of_producer(id, 0, sequence),
                "",
            );
        }
        self.call("group", ApiKey::FindCoordinator, "coordinator_keys=classic");
        self.call(
            "txn",
            ApiKey::FindCoordinator,
            "key_type=1 coordinator_keys=txn",
        );
        let response = self.call("txn", ApiKey::InitProducerId, "transactional_id=txn");
        let id = response.field("producer_id").parse().expect("a number");
        for (label, epoch) in [("aborted", 0), ("committed", 1), ("open", 2)] {
            let producer = format!(
                "transactional_id=txn producer_id={id} producer_epoch={epoch} group_id=offsets \
                 member_id= v3_and_below_transactional_id=txn v3_and_below_producer_id={id} \
                 v3_and_below_producer_epoch={epoch}"
            );
            if label == "committed" {
                self.call_in(3, label, ApiKey::AddPartitionsToTxn, &producer);
                self.call(label, ApiKey::AddOffsetsToTxn, &producer);
                self.call(label, ApiKey::TxnOffsetCommit, &producer);
            }
            let batch = Batch::new().of_producer(id, epoch, 0).transactional();
            self.produce(label, "plain", &batch, &producer);
            if label == "open" {
                self.offer("open", ApiKey::WriteTxnMarkers, &producer);
                self.offer("open", ApiKey::InitProducerId, &producer);
            } else {
                let end = format!("{producer} committed={}", label == "committed");
                self.call(label, ApiKey::EndTxn, &end);
                self.pass(MOMENT);
            }
        }
    }

    fn classic_group(&mut self) {
        let join = "member_id= group_instance_id=static";
        let response = self.call("", ApiKey::JoinGroup, join);
        let member = format!(
            "member_id={} generation_id=1 generation_id_or_member_epoch=1 committed_offset=1",
            response.field("member_id")
        );
        let sync = format!("{member} protocol_name=plain");
        self.call("", ApiKey::SyncGroup, &sync);
        self.call("", ApiKey::Heartbeat, &member);
        self.call("", ApiKey::OffsetCommit, &member);
        self.offer("again", ApiKey::JoinGroup, &member);
        self.offer(
            "second",
            ApiKey::JoinGroup,
            "member_id= group_instance_id=second",
        );
        self.offer("", ApiKey::LeaveGroup, &member);
    }

    fn other_groups(&mut self) {
        let consumer = "group_id=consumer subscribed_topic_names=plain topic_partitions=[]";
        let response = self.call("join", ApiKey::ConsumerGroupHeartbeat, consumer);
        let epoch = response.field("member_epoch");
        let owned = format!("{consumer} member_epoch={epoch} topic_partitions=1");
        self.call("owned", ApiKey::ConsumerGroupHeartbeat, &owned);

        let streams = "group_id=streams topology=1 subtopology_id=0 source_topics=plain \
            CopartitionGroup.source_topics=0 source_topic_regex=[] repartition_sink_topics=[] \
            repartition_source_topics=[] TopicInfo.name=changelog topic_configs=[] process_id=p \
            active_tasks=[] standby_tasks=[] warmup_tasks=[] user_endpoint=1 host=h";
        let response = self.call("join", ApiKey::StreamsGroupHeartbeat, streams);
        let epoch = response.field("member_epoch");
        let owned = format!("{streams} member_epoch={epoch} topology=null active_tasks=1");
        self.call("owned", ApiKey::StreamsGroupHeartbeat, &owned);
        let offsets = format!("{owned} task_offsets=1 task_end_offsets=1");
        self.offer("offsets", ApiKey::StreamsGroupHeartbeat, &offsets);

        let earliest = "resource_type=32 resource_name=share name=share.auto.offset.reset \
            value=earliest";
        self.call("share", ApiKey::IncrementalAlterConfigs, earliest);
        let share = format!("group_id=share member_id={}", Uuid([7; 16]));
        let join = format!("{share} subscribed_topic_names=plain");
        let response = self.call("join", ApiKey::ShareGroupHeartbeat, &join);
        self.pass(2 * SECOND);
        let next = format!("{share} member_epoch={}", response.field("member_epoch"));
        self.call("next", ApiKey::ShareGroupHeartbeat, &next);
        let open = format!("{share} acknowledgement_batches=[] max_wait_ms=500 max_records=6");
        self.call("open", ApiKey::ShareFetch, &open);
        let acknowledge = |epoch, offset, kind| {
            format!(
                "{share} share_session_epoch={epoch} first_offset={offset} last_offset={offset} \
                 acknowledge_types={kind}"
            )
        };
        self.call("", ApiKey::ShareAcknowledge, &acknowledge(1, 2, 1));
        self.call("next", ApiKey::ShareFetch, &acknowledge(2, 3, 2));
        let state = "group_id=share state_epoch=100 leader_epoch=100 last_offset=5";
        self.offer("", ApiKey::WriteShareGroupState, state);
        self.offer("", ApiKey::InitializeShareGroupState, state);
        self.offer("", ApiKey::AlterShareGroupOffsets, "group_id=idle");
    }

    /// The steps that [`Workload::exercise`] repeats. Each is valid at any time.
    fn probes(&mut self) {
        self.workload.first_probe = self.workload.steps.len();
        for topic in ["plain", "compacted", "tiered", "imported"] {
            let label = format!("probe {topic}");
            let id = self.topic_id(topic);
            let fetch = format!("topic={topic} topic_id={id} fetch_offset=1 isolation_level=1");
            self.call(&label, ApiKey::Fetch, &fetch);
            let lookup = format!("name={topic} timestamp={}", super::CLOCK_MS + 1);
            self.call(&label, ApiKey::ListOffsets, &lookup);
            if topic != "imported" {
                self.produce(&label, topic, &Batch::new(), "");
            }
        }
        self.call("probe", ApiKey::DescribeProducers, "");
        self.call("probe", ApiKey::ListTransactions, "duration_filter=1");
        self.call("probe", ApiKey::InitProducerId, "transactional_id=txn");
        self.call("probe", ApiKey::OffsetFetch, "member_id=null");
        let other = format!("member_id={} subscribed_topic_names=plain", Uuid([8; 16]));
        let consumer = format!("{other} group_id=consumer topic_partitions=[]");
        self.call("probe", ApiKey::ConsumerGroupHeartbeat, &consumer);
        let share = format!("{other} group_id=share acknowledgement_batches=[]");
        self.call("probe", ApiKey::ShareGroupHeartbeat, &share);
        self.call("probe", ApiKey::ShareFetch, &share);
        self.call("probe", ApiKey::DescribeShareGroupOffsets, &share);
    }

    fn administration(&mut self) {
        let response = self.call("session", ApiKey::Fetch, "session_epoch=0 fetch_offset=1");
        let session = format!(
            "session_id={} session_epoch=1",
            response.field("session_id")
        );
        self.call(
            "incremental",
            ApiKey::Fetch,
            &format!("{session} fetch_offset=2"),
        );
        let quota = "entity_type=client-id entity_name=test key=producer_byte_rate value=1000000";
        self.call("", ApiKey::AlterClientQuotas, quota);
        let credential = "deletions=[] mechanism=1 iterations=4096 salt=00 salted_password=00";
        self.call("", ApiKey::AlterUserScramCredentials, credential);
        self.offer("", ApiKey::CreatePartitions, "count=2 assignments=null");
        let assigned = "name=assigned num_partitions=-1 replication_factor=-1 configs=[]";
        self.offer("assigned", ApiKey::CreateTopics, assigned);
        self.offer("", ApiKey::AlterPartitionReassignments, "replicas=0");
        self.offer("", ApiKey::AlterReplicaLogDirs, "path=/data");
        self.offer("", ApiKey::DescribeTopicPartitions, "cursor=1");
        let feature = "feature=group.version max_version_level=1";
        self.offer("", ApiKey::UpdateFeatures, feature);
        // Every other API gets a request with the default values.
        for api in [false, true].into_iter().flat_map(api_table::apis) {
            if !self.workload.steps.iter().any(|step| step.api == api) {
                let is_quorum = !api.on_broker() || api == ApiKey::DescribeQuorum;
                let metadata_log = "name=__cluster_metadata topic_name=__cluster_metadata";
                self.offer("", api, if is_quorum { metadata_log } else { "" });
            }
        }
    }

    /// Makes the nodes elect leaders, truncate, and fetch a snapshot.
    fn restarts(&mut self) {
        for index in 0..self.workload.cluster.machines.len() {
            self.workload.cluster.step(index, Input::Shutdown);
            self.wait_until(|cluster| cluster.machines[index].node.is_none());
            self.workload.cluster.start(index);
            self.wait_until(Cluster::is_ready);
            self.pass(SECOND);
        }
    }

    fn set(&mut self, topic: &str, name: &str, value: &str) {
        let words = format!("resource_type=2 resource_name={topic} name={name} value={value}");
        let label = format!("{topic} {name}");
        self.call(&label, ApiKey::IncrementalAlterConfigs, &words);
    }

    fn produce(&mut self, label: &str, topic: &str, batch: &Batch, more: &str) {
        let (id, records) = (self.topic_id(topic), message::hex(&batch.encode()));
        let words = format!("name={topic} topic_id={id} records={records} {more}");
        self.call(label, ApiKey::Produce, &words);
    }

    fn topic_id(&self, name: &str) -> Uuid {
        let node = self.workload.cluster.machines[0].node.as_ref();
        let mut topics = node.expect("it runs").image().topics.iter();
        topics.find(|it| *it.name == *name).expect("a topic").id
    }

    fn call(&mut self, label: &str, api: ApiKey, words: &str) -> Response {
        self.call_in(api.latest_stable_version(), label, api, words)
    }

    /// Adds a step, and sends its request to each node in turn until it succeeds.
    fn call_in(&mut self, version: i16, label: &str, api: ApiKey, words: &str) -> Response {
        let mut last = None;
        for attempt in 0..40 {
            let node = attempt % self.workload.cluster.machines.len();
            let step = self.new_step(version, label, api, words, node);
            let cluster = &mut self.workload.cluster;
            let end = cluster.send(node, step.listener, step.frame.clone());
            self.wait_until(|cluster| cluster.clients.get(&end) != Some(&None));
            let frame = self.workload.cluster.receive(end, Duration::ZERO);
            let frame = frame.unwrap_or_else(|| panic!("{} has no response", step.name));
            let parser = Parser::new(&frame, None).frame(Kind::Response, api, version);
            let numbers = parser.numbers.iter();
            let numbers = numbers.map(|it| (it.name.clone(), it.read(&frame).to_string()));
            let fields = numbers.chain(parser.texts.iter().cloned());
            let unqualified = |name: &str| name.rsplit('.').next().unwrap_or_default().to_owned();
            let response = Response(fields.map(|it| (unqualified(&it.0), it.1)).collect());
            // A share session ends with its connection.
            if !matches!(api, ApiKey::ShareFetch | ApiKey::ShareAcknowledge) {
                self.workload.cluster.close(end);
            }
            if !response.has_error() {
                self.workload.steps.push(step);
                return response;
            }
            last = Some(response.0);
            self.pass(MOMENT);
        }
        panic!("{label} {api:?} fails: {last:?}");
    }

    /// Adds a step without sending its request, which would fail or destroy state.
    fn offer(&mut self, label: &str, api: ApiKey, words: &str) {
        let step = self.new_step(api.latest_stable_version(), label, api, words, 0);
        self.workload.steps.push(step);
    }

    fn new_step(&self, version: i16, label: &str, api: ApiKey, words: &str, node: usize) -> Step {
        let values = self.workload.defaults.with(words);
        Step {
            name: format!("{label} {}", api.name()).trim().to_owned(),
            api,
            node,
            listener: if api.on_broker() {
                BROKER_LISTENER
            } else {
                CONTROLLER_LISTENER
            },
            frame: message::request(api, version, &values),
            values,
            before: self.workload.cluster.clone(),
        }
    }

    fn pass(&mut self, time: Duration) {
        self.workload.cluster.run_until(time, |cluster| {
            (self.observer)(cluster);
            false
        });
    }

    fn wait_until(&mut self, is_done: impl Fn(&Cluster) -> bool) {
        self.workload.cluster.run_until(60 * SECOND, |cluster| {
            (self.observer)(cluster);
            is_done(cluster)
        });
        let last = self.workload.steps.last().map(|step| &step.name);
        assert!(is_done(&self.workload.cluster), "stuck after {last:?}");
    }
}
