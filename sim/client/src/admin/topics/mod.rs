//! Creates the plan's topics, then creates, grows, lists and deletes topics, and deletes records.
//!
//! Owns a queue of tasks, and reports their results to the checker. After a lost response the
//! checker treats the outcome as unknown, and the task is sent again.

mod draw;
mod requests;
mod responses;
mod settings;

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::ids::{TopicNo, TopicPartition, next_of_name};
use trialog_sim_base::text::plain;
use trialog_sim_model::admin::FORWARDED;
use trialog_wire::wire::Str;

use super::{Admin, Sender, Workload};
use crate::Cx;
use crate::lookup::Leaders;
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
    /// Elects the preferred leaders of all partitions. It is done after any response.
    ElectPreferred,
    /// A topic creation that must be rejected and have no effect.
    Wrong(NewTopic),
    List,
}

/// The topic properties that list throttled replicas.
const THROTTLED_REPLICAS: [&str; 2] = [
    "leader.replication.throttled.replicas",
    "follower.replication.throttled.replicas",
];

/// The topics that the admin adds during a run have numbers above this.
pub const EXTRA_TOPICS: TopicNo = 100;

impl Task {
    fn kind(&self) -> Option<TaskKind> {
        Some(match self {
            Task::Create(_) | Task::Elect(..) | Task::ElectPreferred | Task::List => return None,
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

impl std::fmt::Display for Task {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let name = |topic: &TopicNo| trialog_sim_base::names::topic_name(*topic);
        match self {
            Task::Create(topic) | Task::Wrong(topic) => {
                let configs = topic.configs.iter();
                let configs =
                    Vec::from_iter(configs.map(|(name, value)| format!("{name}={value}")));
                write!(
                    f,
                    "the creation of {} with {} partitions, {} replicas and the properties {}",
                    name(&topic.id),
                    topic.partitions,
                    topic.replication_factor,
                    plain(&configs)
                )
            }
            Task::Grow(topic, count) => {
                write!(f, "the growth of {} to {count} partitions", name(topic))
            }
            Task::Delete(topic) => write!(f, "the deletion of {}", name(topic)),
            Task::DeleteRecords(tp, end) => write!(f, "the deletion of {tp} below offset {end}"),
            Task::Configure(topic, property, value) => {
                write!(
                    f,
                    "the change of {property} of {} to {}",
                    name(topic),
                    plain(value)
                )
            }
            Task::ShrinkOffsets => f.write_str("the change of the internal topics' segment size"),
            Task::Move("", topic, index, replicas) => {
                write!(f, "the move of {}-{index} to {replicas:?}", name(topic))
            }
            Task::Move(topic, _, index, replicas) => {
                write!(f, "the move of {topic}-{index} to {replicas:?}")
            }
            Task::Elect(topic, index) => write!(f, "the unclean election for {topic}-{index}"),
            Task::ElectPreferred => f.write_str("the election of the preferred leaders"),
            Task::List => f.write_str("the listing of topics"),
        }
    }
}

/// What the admin's next task should disturb.
#[derive(Clone, Copy, Debug)]
pub enum Aim {
    /// A partition of the plan.
    Partition(TopicPartition),
    /// A coordinator, which must notice the deletion of a topic or a move of its own partition.
    Coordinator,
    /// Anything.
    Any,
}

/// A task in flight, with the topics that the checker expected when it was sent.
#[derive(Clone, Debug)]
pub struct SentTask {
    task: Task,
    expected: Vec<(TopicNo, bool, i32)>,
    /// The number of corrupted checkpoints of log start offsets when the request was sent.
    start_corruptions: u32,
}

/// The workload that manages topics.
#[derive(Clone, Debug)]
pub struct Topics {
    settings: Settings,
    /// The topics of the plan, which it creates first.
    topics: Vec<NewTopic>,
    /// The partitions whose records it may delete.
    trims: Vec<TopicPartition>,
    /// Whether it still has to give the coordinators' topics small segments.
    shrinks_offsets: bool,
    /// Another client sets throttle rates, so it lists throttled replicas and moves partitions more often.
    throttles: bool,
    tasks: VecDeque<Task>,
    aim: Option<Aim>,
    /// The first task is a listing, which it repeats until that has all brokers.
    awaits_brokers: bool,
    /// How often the first task was sent. An earlier attempt may already have taken effect.
    attempts: u32,
    /// Until this time, an abandoned DeleteTopics may still delete a new topic of the same name.
    late_delete_until: u64,
    partitions: BTreeMap<TopicNo, i32>,
    leaders: Leaders,
    created: u32,
    has_final_listing: bool,
}

impl Topics {
    /// Begins with the creation of `topics`. `throttles`: another admin sets throttle rates.
    #[must_use]
    pub fn new(settings: Settings, mut topics: Vec<NewTopic>, throttles: bool) -> Topics {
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
        Topics {
            tasks: (settings.awaits_brokers.then_some(Task::List).into_iter())
                .chain(topics.iter().cloned().map(Task::Create))
                .collect(),
            awaits_brokers: settings.awaits_brokers,
            trims: topics
                .iter()
                .filter(is_trimmed)
                .flat_map(NewTopic::all_partitions)
                .collect(),
            shrinks_offsets: settings.does(TaskKind::RollOffsets),
            aim: None,
            throttles,
            settings,
            topics,
            attempts: 0,
            late_delete_until: 0,
            partitions: BTreeMap::new(),
            leaders: Leaders::default(),
            created: 0,
            has_final_listing: false,
        }
    }

    /// A deleted topic to create again under the same name, possibly with other properties.
    fn recreation(&self, cx: &mut Cx<'_>) -> Option<NewTopic> {
        if self.late_delete_until > cx.now {
            return None;
        }
        let deletable = self.settings.deleted_topics.iter().find_map(|deletable| {
            let newest = cx.checker.topics.newest_of_name(*deletable)?;
            cx.checker
                .topics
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
}

impl Admin<Topics> {
    /// Recovers a partition whose last electable replica is lost, as an operator would.
    pub fn elect_uncleanly(&mut self, now: u64, topic: Str, index: i32) {
        self.workload.tasks.push_back(Task::Elect(topic, index));
        self.sender.next_at = self.sender.next_at.min(now);
    }

    /// Returns all leaderships to their preferred replicas, as an operator does after a restart.
    pub fn elect_preferred(&mut self, now: u64) {
        self.workload.tasks.push_back(Task::ElectPreferred);
        self.sender.next_at = self.sender.next_at.min(now);
    }

    /// Draws the next task for `aim`, and ends the pause before it. The admin keeps the pause of a
    /// task that is not done, whose abandoned request may still be in transit.
    pub fn hurry(&mut self, now: u64, aim: Aim) {
        self.workload.aim = Some(aim);
        if self.workload.tasks.is_empty() {
            self.sender.next_at = self.sender.next_at.min(now);
        }
    }
}

impl Workload for Topics {
    const NAME: &'static str = "the admin";
    type Tag = SentTask;

    fn send_next(&mut self, cx: &mut Cx<'_>, sender: &mut Sender<SentTask>) {
        // An old metadata.version cannot record a corrupt replica as offline, so a deletion waits for it, perhaps beyond this client's
        // timeout. Kafka's `Partition.lowWatermarkIfLeader` waits for every replica on a live broker.
        if self.attempts > 0
            && matches!(self.tasks.front(), Some(Task::DeleteRecords(tp, _)) if cx.checker.replicas().is_corrupt(*tp))
        {
            self.tasks.pop_front();
            self.attempts = 0;
        }
        if self.tasks.is_empty() && !sender.is_winding_down {
            let task = self.choose(cx);
            let is_enabled = task.kind().is_none_or(|kind| self.settings.does(kind));
            self.tasks
                .push_back(if is_enabled { task } else { Task::List });
        }
        let Some(mut task) = self.tasks.front().cloned() else {
            return;
        };
        if let Task::DeleteRecords(tp, _) = task
            && !self.leaders.is_at(cx, &sender.session, tp)
        {
            match self.leaders.of(tp) {
                Some(leader) => {
                    sender.session.connect_to(cx, leader);
                    return;
                }
                None => {
                    // A corrupt partition may never have a leader again.
                    if cx.checker.may_be_unavailable(tp) {
                        self.tasks.pop_front();
                    }
                    task = Task::List;
                    self.tasks.push_front(Task::List);
                }
            }
        }
        let spread = cx.below(self.settings.interval, 1);
        sender.next_at = match matches!(task, Task::Create(_)) {
            true => cx.now + MILLISECOND,
            false => cx.now + cx.paced(self.settings.interval / 2 + spread),
        };
        self.attempts += 1;
        self.send(cx, sender, task);
    }

    fn on_response(
        &mut self,
        cx: &mut Cx<'_>,
        sender: &mut Sender<SentTask>,
        sent: SentTask,
        version: i16,
        frame: Bytes,
    ) {
        self.check_response(cx, sender, &sent, version, frame);
    }

    /// In a cluster, the broker may keep forwarding the request to the controller.
    fn on_lost(&mut self, cx: &Cx<'_>) {
        let deletes = matches!(self.tasks.front(), Some(Task::Delete(_)));
        if cx.nodes > 1 && deletes {
            self.late_delete_until = cx.now + FORWARDED;
        }
    }

    fn on_restart(&mut self, cx: &Cx<'_>, sender: &mut Sender<SentTask>) {
        // The last request may still be in transit, and would affect any topic that has the name when it arrives.
        sender.next_at = sender.next_at.max(cx.now + SECOND);
    }

    fn wind_down(&mut self) {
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

    fn has_requests(&self) -> bool {
        !self.tasks.is_empty()
    }

    fn outstanding(&self) -> Option<String> {
        (self.has_requests() || !self.has_final_listing)
            .then(|| plain(&Vec::from_iter(self.tasks.iter().map(Task::to_string))))
    }
}
