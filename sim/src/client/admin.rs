//! The admin client: creates the plan's topics, then creates, grows, lists and deletes topics, and deletes records.
//!
//! Owns a queue of tasks, and sends one request at a time. It reports results to the checker. After a lost response the checker treats the
//! outcome as unknown, and the admin retries.

mod settings;

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use trialog_core::metadata::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use trialog_core::wire::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use trialog_core::wire::create_partitions_request::CreatePartitionsTopic;
use trialog_core::wire::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use trialog_core::wire::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use trialog_core::wire::delete_topics_request::DeleteTopicState;
use trialog_core::wire::elect_leaders_request::TopicPartitions;
use trialog_core::wire::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use trialog_core::wire::{
    AlterPartitionReassignmentsRequest, ApiKey, CreatePartitionsRequest, CreateTopicsRequest,
    DeleteRecordsRequest, DeleteTopicsRequest, ElectLeadersRequest, ErrorCode,
    IncrementalAlterConfigsRequest, MetadataRequest, Str,
};

use super::leaders::Leaders;
use super::session::{Session, SessionEvent};
use super::{Cx, MILLISECOND, SECOND, topic_name, topic_number};
use crate::check::{
    FORWARDED, Invariant, TopicNo, TopicPartition, TopicRules, TopicState, next_of_name,
};
use crate::limits;
use crate::net::ToClient;
pub use settings::{NewTopic, Settings, TaskKind};

/// One admin operation.
#[derive(Clone, Debug)]
enum Task {
    Create(NewTopic),
    Grow(TopicNo, i32),
    Delete(TopicNo),
    DeleteRecords(TopicPartition, i64),
    /// Sets a topic property that no invariant depends on, or (`None`) removes it.
    Configure(TopicNo, &'static str, Option<&'static str>),
    /// Gives the offsets topic segments so small that coordinators rewrite their state during the run.
    ShrinkOffsets,
    /// Reassigns a partition.
    Move(&'static str, TopicNo, i32, Vec<i32>),
    /// Gives an offline partition a leader by an unclean election.
    Elect(Str, i32),
    /// A topic creation that must be rejected and have no effect.
    Wrong(NewTopic),
    List,
}

/// Draws a reassignment to other nodes, or to the same nodes in another order. It may move the offsets topic, and so the coordinators.
fn move_one(cx: &mut Cx<'_>, partitions: &BTreeMap<TopicNo, i32>) -> Option<Task> {
    let exist = partitions.iter();
    let exist = exist.filter(|(topic, _)| {
        cx.checker.topic(**topic) == Some(TopicState::Exists)
            && cx.checker.is_replicated(TopicPartition {
                topic: **topic,
                index: 0,
            })
    });
    let mut exist: Vec<(&str, TopicNo, i32)> =
        exist.map(|(topic, count)| ("", *topic, *count)).collect();
    exist.push((OFFSETS_TOPIC, 0, 1));
    let (name, topic, count) = exist[cx.below(exist.len() as u64, 17) as usize];
    let index = i32::try_from(cx.below(u64::from(count.unsigned_abs().max(1)), 18)).ok()?;
    let mut nodes: Vec<i32> = (1..=i32::try_from(cx.nodes).ok()?).collect();
    let mut replicas = Vec::new();
    // A single replica is rare, because nothing can replace its data.
    let size = match cx.below(6, 19) {
        0 => 1,
        1..=3 => 2,
        _ => nodes.len(),
    };
    while replicas.len() < size && !nodes.is_empty() {
        replicas.push(nodes.remove(cx.below(nodes.len() as u64, 20) as usize));
    }
    Some(Task::Move(name, topic, index, replicas))
}

/// The resource type of a topic in the config APIs.
const TOPIC_RESOURCE: i8 = 2;
/// An election type of ElectLeaders.
const UNCLEAN_ELECTION: i8 = 1;

fn alteration(
    topic: String,
    name: &'static str,
    value: Option<&'static str>,
) -> IncrementalAlterConfigsRequest {
    let config = AlterableConfig {
        name: name.into(),
        config_operation: i8::from(value.is_none()),
        value: value.map(Into::into),
        ..Default::default()
    };
    IncrementalAlterConfigsRequest {
        resources: vec![AlterConfigsResource {
            resource_type: TOPIC_RESOURCE,
            resource_name: topic.into(),
            configs: vec![config],
            ..Default::default()
        }],
        ..Default::default()
    }
}

/// An invalid creation: no partitions, an invalid or unknown property, or the name of a topic that is never deleted.
fn invalid_creation(cx: &mut Cx<'_>, existing: TopicNo) -> Task {
    let (topic, partitions, config) = match cx.below(4, 13) {
        0 => (UNUSED_TOPIC, 0, None),
        1 => (UNUSED_TOPIC, 1, Some(("retention.ms", "-2"))),
        2 => (UNUSED_TOPIC, 1, Some(("no.such.property", "1"))),
        _ => (existing, 1, None),
    };
    let config = config.map(|(name, value)| (name.to_owned(), value.to_owned()));
    Task::Wrong(NewTopic {
        id: topic,
        partitions,
        replication_factor: 1,
        configs: config.into_iter().collect(),
    })
}

/// The topic properties that list throttled replicas.
const THROTTLED_REPLICAS: [&str; 2] = [
    "leader.replication.throttled.replicas",
    "follower.replication.throttled.replicas",
];

/// No topic of a run has this number.
const UNUSED_TOPIC: TopicNo = 999;

/// The topics that the admin adds during a run have numbers above this.
pub const EXTRA_TOPICS: TopicNo = 100;

impl Task {
    fn kind(&self) -> Option<TaskKind> {
        Some(match self {
            Task::Create(_) | Task::Elect(..) | Task::List => return None,
            Task::Grow(..) => TaskKind::AddPartitions,
            Task::Delete(_) => TaskKind::DeleteTopics,
            Task::DeleteRecords(..) => TaskKind::DeleteRecords,
            Task::Configure(..) => TaskKind::AlterConfigs,
            Task::ShrinkOffsets => TaskKind::RollOffsets,
            Task::Move(..) => TaskKind::Reassign,
            Task::Wrong(_) => TaskKind::InvalidRequests,
        })
    }
}

#[derive(Clone, Debug)]
struct SentTask {
    task: Task,
    expected: Vec<(TopicNo, bool, i32)>,
}

/// An admin.
#[derive(Clone, Debug)]
pub struct Admin {
    settings: Settings,
    /// The topics of the plan, which it creates first.
    topics: Vec<NewTopic>,
    /// The partitions whose records it may delete.
    trims: Vec<TopicPartition>,
    /// Whether it still has to give the coordinators' topics small segments.
    shrinks_offsets: bool,
    /// Another client sets throttle rates, so it lists throttled replicas and moves partitions more often.
    throttles: bool,
    session: Session<SentTask>,
    tasks: VecDeque<Task>,
    /// How often the first task was sent. An earlier attempt may already have taken effect.
    attempts: u32,
    /// Until this time, an abandoned DeleteTopics may still delete a new topic of the same name.
    late_delete_until: u64,
    partitions: BTreeMap<TopicNo, i32>,
    leaders: Leaders,
    created: u32,
    busy: bool,
    next: u64,
    stopped: bool,
    has_final_listing: bool,
}

impl Admin {
    /// An admin that starts at once.
    #[must_use]
    pub fn new(settings: Settings, mut topics: Vec<NewTopic>, throttles: bool) -> Admin {
        // Every third topic stays unthrottled.
        for topic in topics
            .iter_mut()
            .filter(|topic| throttles && topic.id % 3 != 2)
        {
            let lists = THROTTLED_REPLICAS.map(|name| (name.to_owned(), "*".to_owned()));
            topic.configs.extend(lists);
        }
        let is_trimmed = |topic: &&NewTopic| {
            settings.does(TaskKind::DeleteRecords) && settings.trimmed_topics.contains(&topic.id)
        };
        Admin {
            tasks: topics.iter().cloned().map(Task::Create).collect(),
            trims: topics
                .iter()
                .filter(is_trimmed)
                .flat_map(NewTopic::all_partitions)
                .collect(),
            shrinks_offsets: settings.does(TaskKind::RollOffsets),
            throttles,
            session: Session::new(settings.connection),
            settings,
            topics,
            attempts: 0,
            late_delete_until: 0,
            partitions: BTreeMap::new(),
            leaders: Leaders::default(),
            created: 0,
            busy: false,
            next: 0,
            stopped: false,
            has_final_listing: false,
        }
    }

    /// Recovers a partition whose last electable replica is lost, as an operator would.
    pub(crate) fn elect_uncleanly(&mut self, now: u64, topic: Str, index: i32) {
        self.tasks.push_back(Task::Elect(topic, index));
        self.next = self.next.min(now);
    }

    pub(super) fn name(&self) -> String {
        "the admin".to_owned()
    }

    pub(super) fn describe_wait(&self) -> String {
        format!(
            "connected: {}, still to do: {:?}",
            self.session.is_up(),
            self.tasks
        )
    }

    pub(super) fn wind_down(&mut self, now: u64) {
        self.stopped = true;
        self.next = now;
        // Groups must discover new partitions even when nothing else triggers a rebalance.
        let lasting = self.topics.iter().map(|new| new.id);
        let is_growing = |topic: TopicNo| {
            let mut tasks = self.tasks.iter();
            tasks.any(|task| matches!(task, Task::Grow(of, _) if *of == topic))
        };
        let lasting = lasting
            .filter(|topic| !self.settings.deleted_topics.contains(topic) && !is_growing(*topic));
        let grown = lasting.filter_map(|topic| Some((topic, self.partitions.get(&topic)? + 1)));
        let grown: Vec<Task> = grown
            .map(|(topic, count)| Task::Grow(topic, count))
            .collect();
        if self.settings.does(TaskKind::AddPartitions) {
            self.tasks.extend(grown);
        }
        self.tasks.push_back(Task::List);
    }

    pub(super) fn is_done(&self) -> bool {
        self.stopped && self.tasks.is_empty() && self.has_final_listing
    }

    /// The response to the request in flight is lost. In a cluster, the broker may keep forwarding the request to the controller.
    fn on_lost(&mut self, cx: &Cx<'_>) {
        let deletes = matches!(self.tasks.front(), Some(Task::Delete(_)));
        if cx.nodes > 1 && self.busy && deletes {
            self.late_delete_until = cx.now + FORWARDED;
        }
        self.busy = false;
    }

    /// A deleted topic to create again under the same name, possibly with other properties.
    fn recreation(&self, cx: &mut Cx<'_>) -> Option<NewTopic> {
        if self.late_delete_until > cx.now {
            return None;
        }
        let deletable = self.settings.deleted_topics.iter().find_map(|deletable| {
            let newest = cx.checker.newest_of_name(*deletable)?;
            cx.checker
                .stays_deleted(newest)
                .then_some((*deletable, newest))
        });
        let (first, newest) = deletable?;
        let old = self.topics.iter().find(|new| new.id == first)?;
        let configs = match cx.below(2, 8) {
            0 => old.configs.clone(),
            _ => BTreeMap::new(),
        };
        Some(NewTopic {
            id: next_of_name(newest),
            partitions: old.partitions,
            replication_factor: old.replication_factor,
            configs,
        })
    }

    pub(super) fn restart(&mut self, cx: &mut Cx<'_>) {
        self.session.restart(cx);
        self.on_lost(cx);
        // The last request may still be in transit, and would affect any topic that has the name when it arrives.
        self.next = self.next.max(cx.now + SECOND);
    }

    pub(super) fn next_wake(&self) -> u64 {
        let wake = self.session.next_wake();
        match self.session.is_up() && !self.busy && !(self.stopped && self.tasks.is_empty()) {
            true => wake.min(self.next),
            false => wake,
        }
    }

    pub(super) fn on_event(&mut self, cx: &mut Cx<'_>, event: Option<ToClient>) {
        for session_event in self.session.on_event(cx, event) {
            match session_event {
                SessionEvent::Up => {}
                SessionEvent::Response {
                    tag,
                    version,
                    frame,
                } => {
                    self.busy = false;
                    self.on_response(cx, &tag, version, frame);
                }
                SessionEvent::Lost(_) => self.on_lost(cx),
            }
        }
        if self.session.is_up() && !self.busy && self.next <= cx.now {
            self.send_next(cx);
        }
    }

    fn send_next(&mut self, cx: &mut Cx<'_>) {
        // An old metadata.version cannot record a corrupt replica as offline, so a deletion waits for it, perhaps beyond this client's
        // timeout. Kafka's `Partition.lowWatermarkIfLeader` waits for every replica on a live broker.
        if self.attempts > 0
            && matches!(self.tasks.front(), Some(Task::DeleteRecords(tp, _)) if cx.checker.is_corrupt(*tp))
        {
            self.tasks.pop_front();
            self.attempts = 0;
        }
        if self.tasks.is_empty() && !self.stopped {
            let task = self.choose(cx);
            let is_enabled = task.kind().is_none_or(|kind| self.settings.does(kind));
            self.tasks
                .push_back(if is_enabled { task } else { Task::List });
        }
        let Some(mut task) = self.tasks.front().cloned() else {
            return;
        };
        if let Task::DeleteRecords(tp, _) = task
            && !self.leaders.is_at(cx, &self.session, tp)
        {
            match self.leaders.of(tp) {
                Some(leader) => {
                    self.session.connect_to(cx, leader);
                    return;
                }
                None => {
                    // A corrupt partition may never have a leader again.
                    if cx.checker.is_corrupt(tp) {
                        self.tasks.pop_front();
                    }
                    task = Task::List;
                    self.tasks.push_front(Task::List);
                }
            }
        }
        let spread = cx.below(self.settings.interval, 1);
        self.next = match matches!(task, Task::Create(_)) {
            true => cx.now + MILLISECOND,
            false => cx.now + cx.paced(self.settings.interval / 2 + spread),
        };
        self.attempts += 1;
        self.send(cx, task);
    }

    fn choose(&mut self, cx: &mut Cx<'_>) -> Task {
        if std::mem::take(&mut self.shrinks_offsets) {
            return Task::ShrinkOffsets;
        }
        if cx.nodes > 1
            && cx.below(if self.throttles { 2 } else { 4 }, 16) == 0
            && let Some(task) = move_one(cx, &self.partitions)
        {
            return task;
        }
        match cx.below(10, 2) {
            0 | 1 if self.created < 6 => {
                if self.settings.does(TaskKind::CreateTopics) {
                    self.created += 1;
                    return Task::Create(NewTopic {
                        id: EXTRA_TOPICS + self.created,
                        partitions: 1 + i32::try_from(cx.below(3, 3)).unwrap_or(0),
                        replication_factor: self
                            .topics
                            .first()
                            .map_or(1, |first| first.replication_factor),
                        configs: BTreeMap::new(),
                    });
                }
                self.configure(cx)
            }
            2 => {
                let topics: Vec<(TopicNo, i32)> = self
                    .partitions
                    .iter()
                    .filter(|(topic, count)| {
                        **count < 5 && cx.checker.topic(**topic) == Some(TopicState::Exists)
                    })
                    .map(|(topic, count)| (*topic, *count))
                    .collect();
                if topics.is_empty() {
                    return Task::List;
                }
                let (topic, count) = topics[cx.below(topics.len() as u64, 4) as usize];
                Task::Grow(topic, count + 1)
            }
            3 | 4 => {
                let doomed = self.settings.deleted_topics.iter();
                let mut candidates: Vec<TopicNo> = doomed
                    .filter_map(|doomed| cx.checker.newest_of_name(*doomed))
                    .collect();
                candidates.extend(EXTRA_TOPICS + 1..=EXTRA_TOPICS + self.created);
                candidates.retain(|topic| cx.checker.topic(*topic) == Some(TopicState::Exists));
                match candidates.is_empty() {
                    true => Task::List,
                    false => {
                        Task::Delete(candidates[cx.below(candidates.len() as u64, 5) as usize])
                    }
                }
            }
            7 => self.recreation(cx).map_or(Task::List, Task::Create),
            5 | 6 if !self.trims.is_empty() => {
                let nth = cx.below(self.trims.len() as u64, 6) as usize;
                let tp = self.trims[nth];
                let (from, to) = (cx.checker.kept_from(tp), cx.checker.committed_end(tp));
                // Mostly delete only a little, so that records remain to be checked.
                let span = u64::try_from((to - from) / 3).unwrap_or(0);
                let offset = from + i64::try_from(cx.below(span + 1, 7)).unwrap_or(0);
                let deletes_all = cx.below(8, 7) == 0;
                Task::DeleteRecords(tp, if deletes_all { to } else { offset.min(to) })
            }
            8 => self.configure(cx),
            9 => {
                let kept = self
                    .topics
                    .iter()
                    .find(|topic| !self.settings.deleted_topics.contains(&topic.id));
                kept.map_or(Task::List, |topic| invalid_creation(cx, topic.id))
            }
            _ => Task::List,
        }
    }

    fn configure(&self, cx: &mut Cx<'_>) -> Task {
        let lasting = self.partitions.keys();
        let lasting: Vec<TopicNo> = lasting
            .filter(|topic| cx.checker.topic(**topic) == Some(TopicState::Exists))
            .copied()
            .collect();
        if lasting.is_empty() {
            return Task::List;
        }
        let topic = lasting[cx.below(lasting.len() as u64, 10) as usize];
        if self.throttles && cx.below(2, 25) == 0 {
            let name = THROTTLED_REPLICAS[cx.below(2, 26) as usize];
            let list = [None, Some("*"), Some("0:1,0:2,1:2,1:3")][cx.below(3, 27) as usize];
            return Task::Configure(topic, name, list);
        }
        if cx.nodes > 1 && cx.below(2, 21) == 0 {
            let min_isr = ["1", "2", "3"][cx.below(3, 22) as usize];
            return Task::Configure(topic, "min.insync.replicas", Some(min_isr));
        }
        // Compaction stops and resumes. Records keep their keys, and retention applies throughout.
        let policy = self
            .topics
            .iter()
            .find(|new| new.id == topic)
            .and_then(|new| new.configs.get("cleanup.policy"));
        if policy.is_some_and(|policy| policy == "compact,delete") && cx.below(2, 23) == 0 {
            let policy = ["delete", "compact,delete"][cx.below(2, 24) as usize];
            return Task::Configure(topic, "cleanup.policy", Some(policy));
        }
        // A property whose effect the checker sees in every partition.
        if cx.below(2, 14) == 0 {
            let bytes = (cx.below(4, 15) > 0).then_some("5000");
            return Task::Configure(topic, "internal.segment.bytes", bytes);
        }
        // The list is short, so that a removed property has often been set before.
        let limits = limits::of_topic();
        let limit = &limits[cx.below(limits.len() as u64, 11) as usize];
        let nth = cx.below(limit.values.len() as u64 * 2, 12) as usize;
        Task::Configure(topic, limit.name, limit.values.get(nth).copied())
    }

    fn send(&mut self, cx: &mut Cx<'_>, task: Task) {
        let sent = SentTask {
            task: task.clone(),
            expected: cx.checker.expected_topics(),
        };
        self.busy = match task {
            Task::Configure(topic, name, value) => {
                let body = alteration(topic_name(topic), name, value);
                self.session.request(cx, &body, sent)
            }
            Task::ShrinkOffsets => {
                let small = |topic: &str| {
                    alteration(topic.to_owned(), "internal.segment.bytes", Some("5000"))
                };
                let mut body = small(OFFSETS_TOPIC);
                // Only the first result counts, because most runs have no transaction log.
                body.resources.extend(small(TRANSACTIONS_TOPIC).resources);
                self.session.request(cx, &body, sent)
            }
            Task::Move(name, topic, index, replicas) => {
                let name = match name.is_empty() {
                    true => topic_name(topic).into(),
                    false => name.into(),
                };
                let partition = ReassignablePartition {
                    partition_index: index,
                    replicas: Some(replicas),
                    ..Default::default()
                };
                let body = AlterPartitionReassignmentsRequest {
                    timeout_ms: 10_000,
                    topics: vec![ReassignableTopic {
                        name,
                        partitions: vec![partition],
                        ..Default::default()
                    }],
                    ..Default::default()
                };
                self.session.request(cx, &body, sent)
            }
            Task::Elect(topic, index) => {
                let body = ElectLeadersRequest {
                    election_type: UNCLEAN_ELECTION,
                    topic_partitions: Some(vec![TopicPartitions {
                        topic,
                        partitions: vec![index],
                        ..Default::default()
                    }]),
                    timeout_ms: 10_000,
                    ..Default::default()
                };
                // Version 0 has no election type.
                let version = ApiKey::ElectLeaders.latest_stable_version();
                self.session.request_in(cx, version, &body, sent)
            }
            Task::Create(new) | Task::Wrong(new) => {
                cx.checker.name_topic(new.id, &topic_name(new.id));
                if matches!(sent.task, Task::Create(_)) {
                    let rules = TopicRules {
                        replicated: new.replication_factor > 1,
                        ..cx.checker.rules_with(&new.configs)
                    };
                    cx.checker
                        .creating(new.id, &topic_name(new.id), new.partitions, rules);
                }
                let body = CreateTopicsRequest {
                    topics: vec![CreatableTopic {
                        name: topic_name(new.id).into(),
                        num_partitions: new.partitions,
                        replication_factor: new.replication_factor,
                        configs: new
                            .configs
                            .iter()
                            .map(|(name, value)| CreatableTopicConfig {
                                name: name.clone().into(),
                                value: Some(value.clone().into()),
                                ..Default::default()
                            })
                            .collect(),
                        ..Default::default()
                    }],
                    timeout_ms: 10_000,
                    ..Default::default()
                };
                self.session.request(cx, &body, sent)
            }
            Task::Grow(topic, count) => {
                cx.checker.growing(topic, count);
                let body = CreatePartitionsRequest {
                    topics: vec![CreatePartitionsTopic {
                        name: topic_name(topic).into(),
                        count,
                        assignments: None,
                        ..Default::default()
                    }],
                    timeout_ms: 10_000,
                    ..Default::default()
                };
                self.session.request(cx, &body, sent)
            }
            Task::Delete(topic) => {
                cx.checker.deleting(topic);
                let by_state = self
                    .session
                    .version(ApiKey::DeleteTopics)
                    .is_some_and(|version| version >= 6);
                let mut body = DeleteTopicsRequest {
                    timeout_ms: 10_000,
                    ..Default::default()
                };
                match by_state {
                    true => body.topics.push(DeleteTopicState {
                        name: Some(topic_name(topic).into()),
                        ..Default::default()
                    }),
                    false => body.topic_names.push(topic_name(topic).into()),
                }
                self.session.request(cx, &body, sent)
            }
            Task::DeleteRecords(tp, offset) => {
                cx.checker.may_delete(tp, offset);
                let body = DeleteRecordsRequest {
                    topics: vec![DeleteRecordsTopic {
                        name: topic_name(tp.topic).into(),
                        partitions: vec![DeleteRecordsPartition {
                            partition_index: tp.index,
                            offset,
                            ..Default::default()
                        }],
                        ..Default::default()
                    }],
                    timeout_ms: 10_000,
                    ..Default::default()
                };
                self.session.request(cx, &body, sent)
            }
            Task::List => {
                let body = MetadataRequest {
                    topics: None,
                    allow_auto_topic_creation: self
                        .session
                        .version(ApiKey::Metadata)
                        .is_some_and(|version| version < 4),
                    ..Default::default()
                };
                self.session.request(cx, &body, sent)
            }
        };
    }

    fn on_response(&mut self, cx: &mut Cx<'_>, sent: &SentTask, version: i16, frame: Bytes) {
        match &sent.task {
            Task::Create(new) => {
                let response =
                    Session::<SentTask>::decode::<CreateTopicsRequest>(cx, version, frame);
                let error = response.and_then(|response| Some(response.topics.first()?.error_code));
                match error {
                    Some(ErrorCode::TOPIC_ALREADY_EXISTS) if self.may_be_done(cx) => {
                        self.created(cx, new)
                    }
                    Some(ErrorCode::NONE) => self.created(cx, new),
                    Some(error) => self.on_error(cx, &sent.task, error),
                    None => self.on_missing_result(cx, &sent.task),
                }
            }
            Task::Elect(..) => {
                let response =
                    Session::<SentTask>::decode::<ElectLeadersRequest>(cx, version, frame);
                let error = response.map(|response| {
                    let topic = response.replica_election_results.first();
                    let partition = topic.and_then(|topic| topic.partition_result.first());
                    partition.map_or(response.error_code, |result| result.error_code)
                });
                match error {
                    Some(ErrorCode::NONE | ErrorCode::ELECTION_NOT_NEEDED) => self.done(cx),
                    Some(error) => self.on_error(cx, &sent.task, error),
                    None => self.on_missing_result(cx, &sent.task),
                }
            }
            Task::Wrong(_) => {
                let response =
                    Session::<SentTask>::decode::<CreateTopicsRequest>(cx, version, frame);
                let error = response.and_then(|response| Some(response.topics.first()?.error_code));
                match error {
                    Some(ErrorCode::NONE) => cx.checker.violate(
                        Invariant::Protocol,
                        format!("{:?} was not rejected", sent.task),
                    ),
                    Some(_) => self.done(cx),
                    None => self.on_missing_result(cx, &sent.task),
                }
            }
            Task::Configure(..) | Task::ShrinkOffsets => {
                type Request = IncrementalAlterConfigsRequest;
                let response = Session::<SentTask>::decode::<Request>(cx, version, frame);
                let error =
                    response.and_then(|response| Some(response.responses.first()?.error_code));
                match error {
                    Some(ErrorCode::NONE) => self.done(cx),
                    // No group has looked for its coordinator yet.
                    Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
                        if matches!(sent.task, Task::ShrinkOffsets) =>
                    {
                        self.shrinks_offsets = true;
                        self.done(cx);
                    }
                    Some(error) => self.on_error(cx, &sent.task, error),
                    None => self.on_missing_result(cx, &sent.task),
                }
            }
            Task::Move(_, topic, index, _) => {
                type Request = AlterPartitionReassignmentsRequest;
                let response = Session::<SentTask>::decode::<Request>(cx, version, frame);
                let error = response.and_then(|response| {
                    let partition = response.responses.first()?.partitions.first();
                    Some(partition.map_or(response.error_code, |result| result.error_code))
                });
                match error {
                    Some(ErrorCode::NONE) => self.moved(
                        cx,
                        TopicPartition {
                            topic: *topic,
                            index: *index,
                        },
                    ),
                    // Nodes that are down get no replicas, and the offsets topic may not exist yet.
                    Some(
                        ErrorCode::INVALID_REPLICA_ASSIGNMENT
                        | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
                    ) => self.done(cx),
                    Some(error) => self.on_error(cx, &sent.task, error),
                    None => self.on_missing_result(cx, &sent.task),
                }
            }
            Task::Grow(topic, count) => {
                let response =
                    Session::<SentTask>::decode::<CreatePartitionsRequest>(cx, version, frame);
                let error =
                    response.and_then(|response| Some(response.results.first()?.error_code));
                match error {
                    Some(ErrorCode::INVALID_PARTITIONS) if self.may_be_done(cx) => {
                        self.grown(cx, *topic, *count);
                    }
                    Some(ErrorCode::NONE) => self.grown(cx, *topic, *count),
                    Some(error) => self.on_error(cx, &sent.task, error),
                    None => self.on_missing_result(cx, &sent.task),
                }
            }
            Task::Delete(topic) => {
                let response =
                    Session::<SentTask>::decode::<DeleteTopicsRequest>(cx, version, frame);
                let error =
                    response.and_then(|response| Some(response.responses.first()?.error_code));
                match error {
                    Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) if self.may_be_done(cx) => {
                        self.deleted(cx, *topic);
                    }
                    Some(ErrorCode::NONE) => self.deleted(cx, *topic),
                    Some(error) => self.on_error(cx, &sent.task, error),
                    None => self.on_missing_result(cx, &sent.task),
                }
            }
            Task::DeleteRecords(tp, offset) => {
                let response =
                    Session::<SentTask>::decode::<DeleteRecordsRequest>(cx, version, frame);
                let result = response.and_then(|response| {
                    Some(response.topics.first()?.partitions.first()?.clone())
                });
                match result {
                    Some(result) if result.error_code == ErrorCode::NONE => {
                        if result.low_watermark < *offset {
                            cx.checker.violate(
                                Invariant::Protocol,
                                format!("records of {tp} below {offset} were deleted, and the log begins at {}", result.low_watermark),
                            );
                        }
                        // The deletion in a replicated partition was recorded when the response left its leader.
                        if !cx.checker.is_replicated(*tp) {
                            cx.checker.records_deleted(*tp, result.low_watermark);
                        }
                        self.done(cx);
                    }
                    Some(_) if cx.checker.is_corrupt(*tp) || cx.checker.is_rolled_back(*tp) => {
                        self.done(cx)
                    }
                    // A deposed leader does not know what its successor has committed, as in Kafka.
                    Some(result)
                        if result.error_code == ErrorCode::OFFSET_OUT_OF_RANGE
                            && !cx.checker.leads(*tp, self.session.node()) =>
                    {
                        self.on_error(cx, &sent.task, ErrorCode::NOT_LEADER_OR_FOLLOWER);
                    }
                    Some(result) => self.on_error(cx, &sent.task, result.error_code),
                    None => self.on_missing_result(cx, &sent.task),
                }
            }
            Task::List => {
                if let Some(response) =
                    Session::<SentTask>::decode::<MetadataRequest>(cx, version, frame)
                {
                    for topic in &response.topics {
                        let name = topic.name.as_deref().and_then(topic_number);
                        if let Some(topic_no) =
                            name.and_then(|name| cx.checker.newest_of_name(name))
                        {
                            self.leaders.learn(topic_no, topic);
                        }
                    }
                    let listed = response
                        .topics
                        .iter()
                        .filter(|topic| topic.error_code == ErrorCode::NONE)
                        .filter_map(|topic| {
                            let name = topic_number(topic.name.as_deref()?)?;
                            let number = cx.checker.newest_of_name(name).unwrap_or(name);
                            Some((number, i32::try_from(topic.partitions.len()).ok()?))
                        })
                        .collect();
                    cx.checker.listed("the admin", &listed, &sent.expected);
                    self.tasks.pop_front();
                    self.attempts = 0;
                    self.has_final_listing |= self.stopped;
                }
            }
        }
    }

    /// Whether an earlier attempt may have completed the first task. A broker also repeats a forwarded request whose response was lost.
    fn may_be_done(&self, cx: &Cx<'_>) -> bool {
        self.attempts > 1 || cx.nodes > 1
    }

    fn created(&mut self, cx: &mut Cx<'_>, new: &NewTopic) {
        self.grown(cx, new.id, new.partitions);
    }

    fn grown(&mut self, cx: &mut Cx<'_>, topic: TopicNo, partitions: i32) {
        cx.checker.created(topic, partitions);
        self.partitions.insert(topic, partitions);
        self.done(cx);
    }

    /// Repeats the last DeleteRecords right after a reassignment, while the new replicas are live but outside the ISR.
    fn moved(&mut self, cx: &mut Cx<'_>, tp: TopicPartition) {
        self.done(cx);
        if self.trims.contains(&tp) {
            let offset = cx.checker.kept_from(tp).min(cx.checker.committed_end(tp));
            self.tasks.push_front(Task::DeleteRecords(tp, offset));
            self.next = cx.now;
        }
    }

    fn deleted(&mut self, cx: &mut Cx<'_>, topic: TopicNo) {
        cx.checker.deleted(topic);
        self.partitions.remove(&topic);
        self.done(cx);
        // Sometimes recreate a deleted topic immediately.
        if !self.stopped
            && cx.below(2, 9) == 0
            && let Some(again) = self.recreation(cx)
        {
            self.tasks.push_back(Task::Create(again));
            self.next = cx.now;
        }
    }

    fn done(&mut self, cx: &mut Cx<'_>) {
        cx.checker.acknowledged();
        self.tasks.pop_front();
        self.attempts = 0;
    }

    fn on_missing_result(&mut self, cx: &mut Cx<'_>, task: &Task) {
        cx.checker.violate(
            Invariant::Protocol,
            format!("the response to {task:?} has no result for it"),
        );
    }

    fn on_error(&mut self, cx: &mut Cx<'_>, task: &Task, error: ErrorCode) {
        // The leader may have changed.
        if let Task::DeleteRecords(tp, _) = task {
            self.leaders.forget(*tp);
        }
        // The leader of a new partition may not have received its metadata yet.
        let lags = cx.nodes > 1 && matches!(task, Task::DeleteRecords(..));
        let is_known = error != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION || lags;
        // While the first brokers start, all may be fenced. Later one may be cordoned.
        let starts = cx.nodes > 1 && error == ErrorCode::INVALID_REPLICATION_FACTOR;
        if starts || (error.is_retriable() && is_known) {
            self.next = cx.now + 100 * MILLISECOND;
            return;
        }
        cx.checker
            .violate(Invariant::Replay, format!("{task:?} returned {error}"));
    }
}
