//! Draws the admin's next task.

use std::collections::BTreeMap;

use trialog_metadata::OFFSETS_TOPIC;
use trialog_sim_base::ids::{TopicNo, TopicPartition};
use trialog_sim_base::limits;
use trialog_sim_model::topics::TopicState;

use super::{Aim, EXTRA_TOPICS, NewTopic, THROTTLED_REPLICAS, Task, TaskKind, Topics};
use crate::Cx;

/// No topic of a run has this number.
const UNUSED_TOPIC: TopicNo = 999;

impl Topics {
    pub(super) fn choose(&mut self, cx: &mut Cx<'_>) -> Task {
        if let Some(task) = self.aim.take().and_then(|aim| self.aimed_task(cx, aim)) {
            return task;
        }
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
                        **count < 5 && cx.checker.topics.state(**topic) == Some(TopicState::Exists)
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
                let candidates = self.deletable(cx);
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
                delete_records(cx, self.trims[nth])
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

    /// One of the enabled tasks that affect `aim`, if there is any.
    fn aimed_task(&self, cx: &mut Cx<'_>, aim: Aim) -> Option<Task> {
        let mut deletable = self.deletable(cx);
        let (mut movable, mut tasks) = (BTreeMap::new(), Vec::new());
        match aim {
            Aim::Partition(tp) => {
                deletable.retain(|topic| *topic == tp.topic);
                movable.extend(self.partitions.get_key_value(&tp.topic));
                tasks.extend(self.trims.contains(&tp).then(|| delete_records(cx, tp)));
            }
            Aim::Coordinator => deletable.truncate(1),
            Aim::Any => return None,
        }
        tasks.extend(deletable.into_iter().map(Task::Delete));
        if cx.nodes > 1 {
            tasks.extend(move_one(cx, &movable).map(|task| match (task, aim) {
                (Task::Move("", topic, _, replicas), Aim::Partition(tp)) => {
                    Task::Move("", topic, tp.index, replicas)
                }
                (task, _) => task,
            }));
        }
        tasks.retain(|task| task.kind().is_some_and(|kind| self.settings.does(kind)));
        let nth = cx.below(tasks.len().max(1) as u64, 28) as usize;
        tasks.into_iter().nth(nth)
    }

    /// The existing topics that it may delete.
    fn deletable(&self, cx: &Cx<'_>) -> Vec<TopicNo> {
        let topics = &cx.checker.topics;
        let planned = self.settings.deleted_topics.iter();
        planned
            .filter_map(|first| topics.newest_of_name(*first))
            .chain(EXTRA_TOPICS + 1..=EXTRA_TOPICS + self.created)
            .filter(|topic| topics.state(*topic) == Some(TopicState::Exists))
            .collect()
    }

    fn configure(&self, cx: &mut Cx<'_>) -> Task {
        let lasting = self.partitions.keys();
        let lasting: Vec<TopicNo> = lasting
            .filter(|topic| cx.checker.topics.state(**topic) == Some(TopicState::Exists))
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
}

/// Mostly deletes only a little, so that records remain to be checked.
fn delete_records(cx: &mut Cx<'_>, tp: TopicPartition) -> Task {
    let from = cx.checker.partitions.kept_from(tp);
    let to = cx.checker.partitions.committed_end(tp);
    let span = u64::try_from((to - from) / 3).unwrap_or(0);
    let offset = from + i64::try_from(cx.below(span + 1, 7)).unwrap_or(0);
    let deletes_all = cx.below(8, 7) == 0;
    Task::DeleteRecords(tp, if deletes_all { to } else { offset.min(to) })
}

/// Draws a reassignment to other nodes, or to the same nodes in another order. It may move the offsets topic, and so the coordinators.
fn move_one(cx: &mut Cx<'_>, partitions: &BTreeMap<TopicNo, i32>) -> Option<Task> {
    let exist = partitions.iter();
    let exist = exist.filter(|(topic, _)| {
        cx.checker.topics.state(**topic) == Some(TopicState::Exists)
            && cx.checker.topics.is_replicated(TopicPartition {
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
