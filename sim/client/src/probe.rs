//! A client that tests whether one broker serves the partitions that it claims to lead.
//!
//! It reads the broker's metadata, writes a record with `acks=all` to each target partition and fetches it back. For a partition of the
//! offsets topic it commits an offset instead. It never changes brokers, so its progress does not depend on a client's timeouts.
//! It can also test the requests for which the broker needs the controller.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use trialog_coordinator::partition_for;
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::ids::TopicPartition;
use trialog_sim_base::names::topic_name;
use trialog_sim_base::net::ToClient;
use trialog_sim_base::records::{self, Outgoing, RecordId};
use trialog_wire::ids::Uuid;
use trialog_wire::wire::batch::Compression;
use trialog_wire::wire::create_topics_request::CreatableTopic;
use trialog_wire::wire::fetch_request::{FetchPartition, FetchTopic};
use trialog_wire::wire::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use trialog_wire::wire::produce_request::{PartitionProduceData, TopicProduceData};
use trialog_wire::wire::{
    ApiKey, CreateTopicsRequest, ErrorCode, FetchRequest, InitProducerIdRequest, MetadataRequest,
    MetadataResponse, OffsetCommitRequest, ProduceRequest,
};

use crate::session::{Profile, Session, SessionEvent};
use crate::{Client, Cx};

/// The pause between two rounds of requests, in nanoseconds.
pub const BACKOFF: u64 = 200 * MILLISECOND;
/// The length of a record's value. It fits the limits of every topic.
const VALUE_BYTES: usize = 12;

/// A partition by topic id and index.
pub type PartitionId = (Uuid, i32);
/// Partitions with their names in the checker's model; `None` in the offsets topic.
pub type Targets = BTreeMap<PartitionId, Option<TopicPartition>>;

#[derive(Clone, Debug)]
enum Sent {
    Metadata,
    Produce(BTreeMap<PartitionId, (TopicPartition, RecordId)>),
    Fetch(PartitionId, i64),
    Commit(PartitionId),
    CreateTopics,
    InitProducerId,
}

/// The probe of one broker.
#[derive(Clone, Debug)]
pub struct Probe {
    broker: i32,
    /// Its number as a producer.
    producer: u32,
    session: Session<Sent>,
    /// The probe is idle without these and `controller_requests`.
    targets: Targets,
    served: BTreeSet<PartitionId>,
    /// The last failed request for each target.
    failures: BTreeMap<PartitionId, (&'static str, ErrorCode)>,
    /// The requests for the controller that have yet to succeed, each with its last error.
    controller_requests: BTreeMap<ApiKey, Option<ErrorCode>>,
    /// That of the topic whose creation it validates.
    replication_factor: i16,
    /// The timeout of a Produce, in nanoseconds.
    timeout: u64,
    next_round_at: u64,
}

impl Probe {
    /// An idle probe.
    #[must_use]
    pub fn new(broker: i32, producer: u32) -> Probe {
        Probe {
            broker,
            producer,
            session: Session::new(Profile {
                age: 0,
                request_timeout: 600 * SECOND,
                backoff: 20 * MILLISECOND,
            }),
            targets: Targets::new(),
            served: BTreeSet::new(),
            failures: BTreeMap::new(),
            controller_requests: BTreeMap::new(),
            replication_factor: 1,
            timeout: 0,
            next_round_at: 0,
        }
    }

    /// Replaces the targets. Closes the connection, so that no earlier request counts for them.
    pub fn assign(&mut self, cx: &mut Cx<'_>, targets: Targets, timeout: u64) {
        self.restart(cx);
        self.served.clear();
        self.failures.clear();
        (self.targets, self.timeout) = (targets, timeout);
    }

    /// Requests a producer id, and validates the creation of a topic, until both have succeeded.
    pub fn test_controller(&mut self) {
        self.controller_requests =
            BTreeMap::from([(ApiKey::CreateTopics, None), (ApiKey::InitProducerId, None)]);
    }

    /// Sets how many replicas the controller can place. With 0, no creation has to succeed.
    pub fn set_replication_factor(&mut self, factor: i16) {
        self.replication_factor = factor;
        if factor == 0 {
            self.controller_requests.remove(&ApiKey::CreateTopics);
        }
    }

    /// Describes a request for the controller that has not succeeded.
    #[must_use]
    pub fn unserved_controller_request(&self) -> Option<String> {
        let (api, error) = self.controller_requests.first_key_value()?;
        let result = error.map_or("no response".to_owned(), |error| error.to_string());
        Some(format!(
            "broker {} has not served {} ({result})",
            self.broker,
            api.name()
        ))
    }

    /// Stops testing a partition.
    pub fn remove(&mut self, partition: PartitionId) {
        self.targets.remove(&partition);
    }

    /// Has the broker served this target?
    #[must_use]
    pub fn was_served(&self, partition: PartitionId) -> bool {
        self.served.contains(&partition)
    }

    /// The last failed request for this target, for a report.
    #[must_use]
    pub fn failure(&self, partition: PartitionId) -> Option<String> {
        let (api, code) = self.failures.get(&partition)?;
        Some(format!(
            "broker {} responded to {api} with {code}",
            self.broker
        ))
    }

    fn on_response(
        &mut self,
        cx: &mut Cx<'_>,
        sent: Sent,
        version: i16,
        frame: Bytes,
    ) -> Option<()> {
        match sent {
            Sent::Metadata => {
                let metadata = Session::<Sent>::decode::<MetadataRequest>(cx, version, frame)?;
                self.write(cx, &metadata);
                self.send_controller_requests(cx);
            }
            Sent::CreateTopics => {
                let response = Session::<Sent>::decode::<CreateTopicsRequest>(cx, version, frame)?;
                self.record_controller_response(
                    ApiKey::CreateTopics,
                    response.topics.first()?.error_code,
                );
            }
            Sent::InitProducerId => {
                let response =
                    Session::<Sent>::decode::<InitProducerIdRequest>(cx, version, frame)?;
                if response.error_code == ErrorCode::NONE {
                    cx.checker.producer_id(response.producer_id);
                }
                self.record_controller_response(ApiKey::InitProducerId, response.error_code);
            }
            Sent::Produce(records) => {
                let response = Session::<Sent>::decode::<ProduceRequest>(cx, version, frame)?;
                for topic in response.responses {
                    for result in topic.partition_responses {
                        let partition = (topic.topic_id, result.index);
                        let (tp, record) = *records.get(&partition)?;
                        if result.error_code == ErrorCode::NONE {
                            cx.checker
                                .acked(&[record], tp, Some(result.base_offset), -1);
                            self.fetch(cx, partition, result.base_offset);
                        } else {
                            cx.checker.producers.gave_up(&[record]);
                            self.record(partition, false, "Produce", result.error_code);
                        }
                    }
                }
            }
            Sent::Fetch(partition, offset) => {
                let response = Session::<Sent>::decode::<FetchRequest>(cx, version, frame)?;
                let result = response.responses.first()?.partitions.first()?;
                let has_records = result
                    .records
                    .as_ref()
                    .is_some_and(|records| !records.is_empty());
                // A broker whose clock is ahead may expire the record at once.
                let has_expired = result.error_code == ErrorCode::OFFSET_OUT_OF_RANGE
                    && cx
                        .checker
                        .topics
                        .has_retention((*self.targets.get(&partition)?)?);
                let is_served = has_records && result.high_watermark > offset || has_expired;
                self.record(partition, is_served, "Fetch", result.error_code);
            }
            Sent::Commit(partition) => {
                let response = Session::<Sent>::decode::<OffsetCommitRequest>(cx, version, frame)?;
                let code = response.topics.first()?.partitions.first()?.error_code;
                self.record(partition, code == ErrorCode::NONE, "OffsetCommit", code);
            }
        }
        Some(())
    }

    fn record(
        &mut self,
        partition: PartitionId,
        is_served: bool,
        api: &'static str,
        code: ErrorCode,
    ) {
        if is_served {
            self.served.insert(partition);
            self.remove(partition);
        } else {
            self.failures.insert(partition, (api, code));
        }
    }

    fn record_controller_response(&mut self, api: ApiKey, code: ErrorCode) {
        if code == ErrorCode::NONE {
            self.controller_requests.remove(&api);
        } else if let Some(error) = self.controller_requests.get_mut(&api) {
            *error = Some(code);
        }
    }

    fn send_controller_requests(&mut self, cx: &mut Cx<'_>) {
        if self
            .controller_requests
            .contains_key(&ApiKey::InitProducerId)
        {
            let request = InitProducerIdRequest {
                transactional_id: None,
                ..Default::default()
            };
            self.session.request(cx, &request, Sent::InitProducerId);
        }
        if self.controller_requests.contains_key(&ApiKey::CreateTopics) {
            let request = CreateTopicsRequest {
                topics: vec![CreatableTopic {
                    name: "availability-probe".into(),
                    num_partitions: 1,
                    replication_factor: self.replication_factor,
                    ..Default::default()
                }],
                validate_only: true,
                ..Default::default()
            };
            self.session.request(cx, &request, Sent::CreateTopics);
        }
    }

    /// Writes to every target that the broker leads according to its own metadata.
    fn write(&mut self, cx: &mut Cx<'_>, metadata: &MetadataResponse) {
        let (mut sent, mut topic_data) = (BTreeMap::new(), Vec::new());
        let broker = self.broker;
        for topic in &metadata.topics {
            let mut partition_data = Vec::new();
            for led in topic
                .partitions
                .iter()
                .filter(|partition| partition.leader_id == broker)
            {
                let partition = (topic.topic_id, led.partition_index);
                match self.targets.get(&partition).copied() {
                    None => {}
                    Some(None) => self.commit(cx, metadata, partition, topic.partitions.len()),
                    Some(Some(tp)) => {
                        let (timestamp, len) = (cx.wall_ms, VALUE_BYTES);
                        let id = cx.checker.sends(self.producer, tp, timestamp, len);
                        cx.checker.producers.attempts(&[id], false);
                        sent.insert(partition, (tp, id));
                        let record = Outgoing { id, timestamp, len };
                        partition_data.push(PartitionProduceData {
                            index: tp.index,
                            records: Some(records::batch_for(
                                cx.checker.topics.rules(tp.topic).compact,
                                &[record],
                                None,
                                Compression::None,
                            )),
                            ..Default::default()
                        });
                    }
                }
            }
            if !partition_data.is_empty() {
                topic_data.push(TopicProduceData {
                    topic_id: topic.topic_id,
                    partition_data,
                    ..Default::default()
                });
            }
        }
        if !sent.is_empty() {
            let request = ProduceRequest {
                acks: -1,
                timeout_ms: i32::try_from(self.timeout / MILLISECOND).unwrap_or(i32::MAX),
                topic_data,
                ..Default::default()
            };
            self.session.request(cx, &request, Sent::Produce(sent));
        }
    }

    fn fetch(&mut self, cx: &mut Cx<'_>, partition: PartitionId, offset: i64) {
        let request = FetchRequest {
            replica_id: -1,
            max_bytes: 1,
            session_epoch: -1,
            topics: vec![FetchTopic {
                topic_id: partition.0,
                partitions: vec![FetchPartition {
                    partition: partition.1,
                    fetch_offset: offset,
                    partition_max_bytes: 1,
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        self.session
            .request(cx, &request, Sent::Fetch(partition, offset));
    }

    /// Commits an offset of the first topic, for a group without members that maps to `partition` of `count` offsets partitions.
    fn commit(
        &mut self,
        cx: &mut Cx<'_>,
        metadata: &MetadataResponse,
        partition: PartitionId,
        count: usize,
    ) {
        let mut groups = (0..u32::MAX).map(|nth| format!("probe-{nth}"));
        let group = groups.find(|group| partition_for(group, count).0 == partition.1);
        let name = topic_name(0);
        let mut topics = metadata.topics.iter();
        let topic = topics.find(|topic| topic.name.as_deref() == Some(name.as_str()));
        let Some((group, topic)) = group.zip(topic) else {
            return;
        };
        let request = OffsetCommitRequest {
            group_id: group.into(),
            topics: vec![OffsetCommitRequestTopic {
                topic_id: topic.topic_id,
                name: name.into(),
                partitions: vec![OffsetCommitRequestPartition::default()],
                ..Default::default()
            }],
            ..Default::default()
        };
        self.session.request(cx, &request, Sent::Commit(partition));
    }
}

impl Client for Probe {
    fn name(&self) -> String {
        format!("the probe of broker {}", self.broker)
    }

    fn on_event(&mut self, cx: &mut Cx<'_>, event: Option<ToClient>) {
        // On its own, the session would reconnect to any broker.
        if event.is_none() && self.session.connect_to(cx, self.broker) {
            return;
        }
        for session_event in self.session.on_event(cx, event) {
            if let SessionEvent::Response {
                tag,
                version,
                frame,
            } = session_event
            {
                self.on_response(cx, tag, version, frame);
            }
        }
        if self.session.is_up() && self.next_wake() <= cx.now {
            self.next_round_at = cx.now + BACKOFF;
            let request = MetadataRequest {
                topics: None,
                allow_auto_topic_creation: false,
                ..Default::default()
            };
            self.session.request(cx, &request, Sent::Metadata);
        }
    }

    fn next_wake(&self) -> u64 {
        match self.session.is_free() {
            _ if self.targets.is_empty() && self.controller_requests.is_empty() => u64::MAX,
            true => self.next_round_at,
            false => self.session.next_wake(),
        }
    }

    fn restart(&mut self, cx: &mut Cx<'_>) {
        self.session.restart(cx);
    }
}
