//! A series of short jobs, each of which is a new application with new ids.
//!
//! A job writes one record, reads its partition from the start, and uses each of its kinds of id
//! once. It retries as a real client does. The same client has two roles:
//!
//! - A *bystander* is modest, and has a topic of its own. In a run without faults, no other client
//!   may get its job rejected or delayed.
//! - A *churner* runs its jobs as fast as it can, and expects nothing.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use trialog_sim_base::Invariant;
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::ids::TopicPartition;
use trialog_sim_base::names::topic_name;
use trialog_sim_base::net::{ClientId, ToClient};
use trialog_sim_base::records::{self, Outgoing, ProducerSequence};
use trialog_sim_base::text::Nanos;
use trialog_sim_check::Checker;
use trialog_wire::ids::Uuid;
use trialog_wire::wire::batch::Compression;
use trialog_wire::wire::fetch_request::{FetchPartition, FetchTopic};
use trialog_wire::wire::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use trialog_wire::wire::produce_request::{PartitionProduceData, TopicProduceData};
use trialog_wire::wire::{
    ConsumerGroupHeartbeatRequest, ErrorCode, FetchRequest, FindCoordinatorRequest,
    InitProducerIdRequest, MetadataRequest, OffsetCommitRequest, ProduceRequest, Str,
};

use crate::session::{Profile, Session, SessionEvent};
use crate::{Client, Cx};

/// A bystander's job must end within this time. Its first also waits for the cluster's start.
const JOB_TIMEOUT: u64 = 5 * SECOND;
const FIRST_JOB_TIMEOUT: u64 = 30 * SECOND;
const RETRY_BACKOFF: u64 = 100 * MILLISECOND;
const VALUE_BYTES: usize = 200;
/// The `key_type` of FindCoordinator.
const GROUP_KEY: i8 = 0;
const TRANSACTION_KEY: i8 = 1;
/// The member epoch that leaves a group.
const LEAVE_EPOCH: i32 = -1;

/// A bystander or a churner in a plan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Settings {
    /// The client's id.
    pub id: ClientId,
    /// Its jobs use the first partition of this topic.
    pub topic: u32,
    /// The pause between two jobs.
    pub interval: Nanos,
    /// Each job has a new id of these kinds.
    pub new_ids: BTreeSet<IdKind>,
}

/// An id for which brokers keep state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum IdKind {
    /// The job's producer is idempotent.
    Producer,
    /// The job commits an offset.
    Group,
    /// The job joins its group with the consumer protocol, and leaves it.
    Member,
    /// The job initializes a transactional producer.
    Transactional,
}

/// Whether the client's jobs must succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// They must.
    Bystander,
    /// They may be rejected.
    Churner,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    InitProducer,
    Produce,
    Fetch,
    Join,
    Leave,
    Commit,
    InitTransactions,
}

#[derive(Clone, Copy, Debug)]
enum Sent {
    Metadata,
    FindCoordinator,
    Step(Step),
}

/// The running job.
#[derive(Clone, Debug)]
struct Job {
    /// Its group id and its transactional id.
    name: Str,
    started: u64,
    deadline: u64,
    /// Never empty.
    steps: VecDeque<Step>,
    /// The broker for the first of them, once it is looked up.
    broker: Option<i32>,
    producer: Option<ProducerSequence>,
    record: Option<Outgoing>,
    last_error: Option<ErrorCode>,
}

/// A client that runs one job after the other.
#[derive(Clone, Debug)]
pub struct Jobs {
    settings: Settings,
    role: Role,
    session: Session<Sent>,
    job: Option<Job>,
    started_jobs: u64,
    next_request_at: u64,
    is_stopped: bool,
    topic_id: Uuid,
    log_start: i64,
}

impl Jobs {
    /// A client that starts its first job at once.
    #[must_use]
    pub fn new(settings: Settings, role: Role) -> Jobs {
        Jobs {
            settings,
            role,
            session: Session::new(Profile {
                age: 0,
                request_timeout: 30 * SECOND,
                backoff: 50 * MILLISECOND,
            }),
            job: None,
            started_jobs: 0,
            next_request_at: 0,
            is_stopped: false,
            topic_id: Uuid::default(),
            log_start: 0,
        }
    }

    fn partition(&self) -> TopicPartition {
        TopicPartition {
            topic: self.settings.topic,
            index: 0,
        }
    }

    fn new_job(&mut self, now: u64) -> Job {
        let uses = |kind| self.settings.new_ids.contains(&kind);
        let steps = [
            uses(IdKind::Producer).then_some(Step::InitProducer),
            Some(Step::Produce),
            (self.role == Role::Bystander).then_some(Step::Fetch),
            uses(IdKind::Member).then_some(Step::Join),
            uses(IdKind::Member).then_some(Step::Leave),
            uses(IdKind::Group).then_some(Step::Commit),
            uses(IdKind::Transactional).then_some(Step::InitTransactions),
        ];
        self.started_jobs += 1;
        let role = match self.role {
            Role::Bystander => "bystander",
            Role::Churner => "churner",
        };
        Job {
            name: format!("{role}-{}-{}", self.settings.id, self.started_jobs).into(),
            started: now,
            deadline: match (self.role, self.started_jobs) {
                (Role::Churner, _) => u64::MAX,
                (Role::Bystander, 1) => now + FIRST_JOB_TIMEOUT,
                (Role::Bystander, _) => now + JOB_TIMEOUT,
            },
            steps: steps.into_iter().flatten().collect(),
            broker: None,
            producer: None,
            record: None,
            last_error: None,
        }
    }

    /// Sends the request of the job's next step, or first looks up and connects to its broker.
    fn send(&mut self, cx: &mut Cx<'_>, job: &mut Job) {
        let step = job.steps[0];
        match (job.broker, step) {
            (Some(broker), _) => {
                if !self.session.connect_to(cx, broker) {
                    self.send_step(cx, job, step);
                }
            }
            (None, Step::InitProducer | Step::Produce | Step::Fetch) => {
                let request = MetadataRequest {
                    topics: None,
                    allow_auto_topic_creation: false,
                    ..Default::default()
                };
                self.session.request(cx, &request, Sent::Metadata);
            }
            (None, Step::Join | Step::Leave | Step::Commit | Step::InitTransactions) => {
                let is_group = step != Step::InitTransactions;
                let request = FindCoordinatorRequest {
                    key_type: if is_group { GROUP_KEY } else { TRANSACTION_KEY },
                    coordinator_keys: vec![job.name.clone()],
                    ..Default::default()
                };
                self.session.request(cx, &request, Sent::FindCoordinator);
            }
        }
    }

    fn send_step(&mut self, cx: &mut Cx<'_>, job: &mut Job, step: Step) {
        let sent = Sent::Step(step);
        match step {
            Step::InitProducer | Step::InitTransactions => {
                let request = InitProducerIdRequest {
                    transactional_id: (step == Step::InitTransactions).then(|| job.name.clone()),
                    transaction_timeout_ms: 1000,
                    ..Default::default()
                };
                self.session.request(cx, &request, sent)
            }
            Step::Produce => {
                let request = self.produce_request(cx, job);
                self.session.request(cx, &request, sent)
            }
            Step::Fetch => self.session.request(cx, &self.fetch_request(), sent),
            Step::Join | Step::Leave => {
                let request = self.heartbeat_request(job, step);
                self.session.request(cx, &request, sent)
            }
            Step::Commit => self.session.request(cx, &self.commit_request(job), sent),
        };
    }

    fn produce_request(&self, cx: &mut Cx<'_>, job: &mut Job) -> ProduceRequest {
        let (tp, is_idempotent) = (self.partition(), job.producer.is_some());
        let record = *job.record.get_or_insert_with(|| {
            let producer = (cx.checker.producers).add(is_idempotent, true, Compression::None);
            Outgoing {
                id: cx.checker.sends(producer, tp, cx.wall_ms, VALUE_BYTES),
                timestamp: cx.wall_ms,
                len: VALUE_BYTES,
            }
        });
        cx.checker.producers.attempts(&[record.id], false);
        let is_compacted = cx.checker.topics.rules(tp.topic).compact;
        let batch = records::batch_for(is_compacted, &[record], job.producer, Compression::None);
        ProduceRequest {
            acks: -1,
            timeout_ms: 30_000,
            topic_data: vec![TopicProduceData {
                topic_id: self.topic_id,
                partition_data: vec![PartitionProduceData {
                    records: Some(batch),
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        }
    }

    fn fetch_request(&self) -> FetchRequest {
        FetchRequest {
            replica_id: -1,
            max_wait_ms: 500,
            min_bytes: 1,
            max_bytes: 50 << 20,
            session_epoch: -1,
            topics: vec![FetchTopic {
                topic_id: self.topic_id,
                partitions: vec![FetchPartition {
                    fetch_offset: self.log_start,
                    partition_max_bytes: 1 << 20,
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        }
    }

    fn heartbeat_request(&self, job: &Job, step: Step) -> ConsumerGroupHeartbeatRequest {
        ConsumerGroupHeartbeatRequest {
            group_id: job.name.clone(),
            member_id: "member".into(),
            member_epoch: if step == Step::Join { 0 } else { LEAVE_EPOCH },
            rebalance_timeout_ms: 30_000,
            subscribed_topic_names: Some(vec![topic_name(self.settings.topic).into()]),
            topic_partitions: Some(Vec::new()),
            ..Default::default()
        }
    }

    fn commit_request(&self, job: &Job) -> OffsetCommitRequest {
        OffsetCommitRequest {
            group_id: job.name.clone(),
            topics: vec![OffsetCommitRequestTopic {
                topic_id: self.topic_id,
                name: topic_name(self.settings.topic).into(),
                partitions: vec![OffsetCommitRequestPartition::default()],
                ..Default::default()
            }],
            ..Default::default()
        }
    }

    /// Returns the response's error code. `None`: it has no result, so the request is repeated.
    fn on_response(
        &mut self,
        cx: &mut Cx<'_>,
        job: &mut Job,
        sent: Sent,
        version: i16,
        frame: Bytes,
    ) -> Option<ErrorCode> {
        match sent {
            Sent::Metadata => {
                let response = Session::<Sent>::decode::<MetadataRequest>(cx, version, frame)?;
                let name = topic_name(self.settings.topic);
                let mut topics = response.topics.iter();
                let topic = topics.find(|topic| topic.name.as_deref() == Some(name.as_str()))?;
                let mut partitions = topic.partitions.iter();
                let partition = partitions.find(|partition| partition.partition_index == 0)?;
                self.topic_id = topic.topic_id;
                job.broker = Some(partition.leader_id);
                Some(partition.error_code)
            }
            Sent::FindCoordinator => {
                let response =
                    Session::<Sent>::decode::<FindCoordinatorRequest>(cx, version, frame)?;
                let coordinator = response.coordinators.first()?;
                job.broker = Some(coordinator.node_id);
                Some(coordinator.error_code)
            }
            Sent::Step(step @ (Step::InitProducer | Step::InitTransactions)) => {
                let response =
                    Session::<Sent>::decode::<InitProducerIdRequest>(cx, version, frame)?;
                if step == Step::InitProducer && response.error_code == ErrorCode::NONE {
                    cx.checker.producer_id(response.producer_id);
                    job.producer = Some(ProducerSequence {
                        producer_id: response.producer_id,
                        epoch: response.producer_epoch,
                        sequence: 0,
                    });
                }
                Some(response.error_code)
            }
            Sent::Step(Step::Produce) => {
                let response = Session::<Sent>::decode::<ProduceRequest>(cx, version, frame)?;
                let result = response.responses.first()?.partition_responses.first()?;
                let ids = [job.record?.id];
                if result.error_code == ErrorCode::NONE {
                    let base = Some(result.base_offset).filter(|base| *base >= 0);
                    cx.checker.acked(&ids, self.partition(), base, -1);
                } else if !result.error_code.is_retriable() {
                    cx.checker.producers.rejected(&ids);
                }
                Some(result.error_code)
            }
            Sent::Step(Step::Fetch) => {
                let response = Session::<Sent>::decode::<FetchRequest>(cx, version, frame)?;
                let result = response.responses.first()?.partitions.first()?;
                self.log_start = self.log_start.max(result.log_start_offset);
                let is_empty = (result.records.as_ref()).is_none_or(|records| records.is_empty());
                match result.error_code {
                    // Retention has deleted records since the last fetch.
                    ErrorCode::OFFSET_OUT_OF_RANGE => Some(ErrorCode::NONE),
                    ErrorCode::NONE if is_empty && self.log_start < result.high_watermark => None,
                    code => Some(code),
                }
            }
            Sent::Step(Step::Join | Step::Leave) => {
                let response =
                    Session::<Sent>::decode::<ConsumerGroupHeartbeatRequest>(cx, version, frame)?;
                Some(response.error_code)
            }
            Sent::Step(Step::Commit) => {
                let response = Session::<Sent>::decode::<OffsetCommitRequest>(cx, version, frame)?;
                Some(response.topics.first()?.partitions.first()?.error_code)
            }
        }
    }

    /// Continues the job after the `result` of a request.
    fn on_result(&mut self, cx: &mut Cx<'_>, mut job: Job, sent: Sent, result: Option<ErrorCode>) {
        match (result, sent) {
            (Some(ErrorCode::NONE), Sent::Metadata | Sent::FindCoordinator) => {}
            (Some(ErrorCode::NONE), Sent::Step(_)) => {
                job.steps.pop_front();
                job.broker = None;
                job.last_error = None;
            }
            (Some(code), _) if !code.is_retriable() => {
                self.violate(cx, &format!("gets {code} for {}", job.describe_step()));
                job.steps.clear();
            }
            (error, _) => {
                job.broker = None;
                job.last_error = error;
                self.next_request_at = cx.now + RETRY_BACKOFF;
            }
        }
        if job.steps.is_empty() {
            self.next_request_at = cx.now + self.settings.interval.0;
        } else {
            self.job = Some(job);
        }
    }

    fn violate(&self, cx: &mut Cx<'_>, problem: &str) {
        if self.role == Role::Bystander {
            let message = format!("without a fault, {} {problem}", self.name());
            cx.violate(Invariant::Bystander, message);
        }
    }
}

impl Job {
    fn describe_step(&self) -> String {
        match self.steps[0] {
            Step::InitProducer => "a new producer id".to_owned(),
            Step::Produce => "the first write of a new producer".to_owned(),
            Step::Fetch => "the backlog of its topic".to_owned(),
            Step::Join => format!("the first member of the group {}", self.name),
            Step::Leave => format!("its departure from the group {}", self.name),
            Step::Commit => format!("the first commit of the group {}", self.name),
            Step::InitTransactions => format!("the new transactional id {}", self.name),
        }
    }
}

impl Client for Jobs {
    fn name(&self) -> String {
        match self.role {
            Role::Bystander => format!("bystander {}", self.settings.id),
            Role::Churner => format!("churner {}", self.settings.id),
        }
    }

    fn on_event(&mut self, cx: &mut Cx<'_>, event: Option<ToClient>) {
        for event in self.session.on_event(cx, event) {
            if let SessionEvent::Response {
                tag,
                version,
                frame,
            } = event
                && let Some(mut job) = self.job.take()
            {
                let result = self.on_response(cx, &mut job, tag, version, frame);
                self.on_result(cx, job, tag, result);
            }
        }
        if let Some(job) = self.job.as_ref().filter(|job| job.deadline <= cx.now) {
            let ms = (cx.now - job.started) / MILLISECOND;
            self.violate(cx, &format!("{} after {ms} ms", self.describe_wait()));
        }
        if self.session.is_free() && self.next_request_at <= cx.now {
            let mut job = match self.job.take() {
                Some(job) => job,
                None if self.is_stopped => return,
                None => self.new_job(cx.now),
            };
            self.send(cx, &mut job);
            self.job = Some(job);
        }
    }

    fn next_wake(&self) -> u64 {
        let deadline = match &self.job {
            Some(job) => job.deadline,
            None if self.is_stopped => return u64::MAX,
            None => u64::MAX,
        };
        if self.session.is_free() {
            deadline.min(self.next_request_at)
        } else {
            deadline.min(self.session.next_wake())
        }
    }

    fn restart(&mut self, cx: &mut Cx<'_>) {
        self.session.restart(cx);
    }

    fn wind_down(&mut self, _now: u64) {
        self.is_stopped = true;
    }

    fn is_done(&self, _: &Checker) -> bool {
        self.job.is_none()
    }

    fn describe_wait(&self) -> String {
        let Some(job) = &self.job else {
            return String::new();
        };
        let error = (job.last_error).map_or(String::new(), |code| format!(", which got {code},"));
        format!("still waits for {}{error}", job.describe_step())
    }
}
