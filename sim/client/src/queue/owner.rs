//! Sets a queue up and writes its records. Once the faults have ended, it reads them with a plain Fetch, waits until the group's start
//! offsets have passed them, reads the dead letters, and gives all that to the checker.
//!
//! It reads a compacted partition again after the group, which cannot receive the records that the
//! cleaner has removed since the first read.

use std::collections::{BTreeMap, VecDeque};

use trialog_sim_base::{Invariant, message};
use trialog_sim_check::LogContents;
use trialog_wire::wire::batch::{BatchOptions, RecordToWrite, encode_batch};
use trialog_wire::wire::{
    CreateTopicsRequest, DescribeShareGroupOffsetsRequest, ErrorCode, FetchRequest,
    IncrementalAlterConfigsRequest, ProduceRequest, Str,
};

use super::routing::{Link, Target, ok};
use super::{Common, Queue};
use crate::Cx;
use crate::lookup::{Partition, Reply};

const GROUP_RESOURCE: i8 = 32;
/// The last version of Produce and of Fetch that names topics.
const NAMED_VERSION: i16 = 12;
/// The dead-letter topic is created about this many writes after the first rejection of a record.
const WRITES_WITHOUT_DEAD_LETTERS: u64 = 6;
/// This many writes in a row go to the same partition.
const WRITES_PER_LEADER: usize = 4;
/// A new leader may not show the last letters at once, so a missing one is looked for this often.
const LETTER_READS: u32 = 20;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Configuring,
    CreatingTopic,
    Writing,
    CreatingDeadLetterTopic,
    AddingPartition,
    Reading,
    AwaitingGroup,
    Rereading,
    ReadingLetters,
    Done,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Owner {
    stage: Stage,
    has_dead_letter_topic: bool,
    has_added_partition: bool,
    writes: usize,
    /// Counts the writes too, and chooses their partition.
    position: usize,
    /// The partitions of the audit.
    partitions: Vec<(Str, Partition)>,
    unread: VecDeque<(Str, Partition)>,
    logs: BTreeMap<(Str, i32), LogContents>,
    /// The second read of the first partition in `unread`.
    reread: LogContents,
    letters: LogContents,
    letter_reads: u32,
    /// Describes a partition in which the group was behind at the last check.
    behind: String,
}

impl Owner {
    pub fn outstanding(&self, queue: &Queue) -> Option<String> {
        let stage = match self.stage {
            Stage::Configuring => "configuring the group",
            Stage::CreatingTopic => "creating the topic",
            Stage::Writing => "writing",
            Stage::CreatingDeadLetterTopic => "creating the dead letter topic",
            Stage::AddingPartition => "adding a partition",
            Stage::Reading => "reading the topic",
            Stage::AwaitingGroup => "waiting for the group",
            Stage::Rereading => "reading a compacted partition again",
            Stage::ReadingLetters => "reading the dead letters",
            Stage::Done => return None,
        };
        Some(format!(
            "the owner of {} is {stage}{}",
            queue.group(),
            self.behind
        ))
    }

    pub fn send(&mut self, cx: &mut Cx<'_>, common: &Common, link: &mut Link) {
        let queue = &common.queue;
        match self.stage {
            Stage::Configuring => link.send(cx, &configuration(queue)),
            Stage::CreatingTopic => {
                link.send(cx, &creation(queue, queue.topic(), queue.partitions))
            }
            Stage::CreatingDeadLetterTopic => {
                link.send(cx, &creation(queue, queue.dead_letter_topic(), 1))
            }
            Stage::AddingPartition => {
                let topics = vec![message!(create_partitions_request::CreatePartitionsTopic {
                    name: queue.topic(),
                    count: queue.partitions + 1,
                    assignments: None
                })];
                link.send(
                    cx,
                    &message!(CreatePartitionsRequest {
                        topics,
                        timeout_ms: 5_000
                    }),
                );
            }
            Stage::Done => link.pause(cx.now, u64::MAX),
            _ if !link.reach(cx, Target::Any) => {}
            Stage::Writing => self.write(cx, common, link),
            Stage::Reading => {
                let (topic, partition) = self.unread[0].clone();
                let from = self
                    .logs
                    .entry((topic.clone(), partition.1))
                    .or_default()
                    .end();
                read(cx, link, topic, partition, from);
            }
            Stage::AwaitingGroup => {
                if link.reach(cx, Target::GroupCoordinator(queue.group())) {
                    link.send(cx, &describe_offsets(queue.group()));
                }
            }
            Stage::Rereading => {
                let (topic, partition) = self.unread[0].clone();
                read(cx, link, topic, partition, self.reread.end());
            }
            Stage::ReadingLetters => match link.partitions(&queue.dead_letter_topic()).pop() {
                Some(partition) => read(
                    cx,
                    link,
                    queue.dead_letter_topic(),
                    partition,
                    self.letters.end(),
                ),
                None => link.retry(cx),
            },
        }
    }

    fn write(&mut self, cx: &mut Cx<'_>, common: &Common, link: &mut Link) {
        let queue = &common.queue;
        let partitions = link.partitions(&queue.topic());
        let partition = partitions[self.position / WRITES_PER_LEADER % partitions.len()];
        let is_needed = |cx: &mut Cx<'_>| {
            cx.below(WRITES_WITHOUT_DEAD_LETTERS, 1) == 0
                && cx.checker.share_group_has_failures(&queue.group())
        };
        if queue.dead_letters
            && !self.has_dead_letter_topic
            && (common.is_winding_down || is_needed(cx))
        {
            self.stage = Stage::CreatingDeadLetterTopic;
        } else if common.is_winding_down {
            for topic in queue.subscription() {
                self.partitions.extend(
                    link.partitions(&topic)
                        .into_iter()
                        .map(|partition| (topic.clone(), partition)),
                );
            }
            self.unread = self.partitions.clone().into();
            self.stage = Stage::Reading;
        } else if !queue.from_earliest
            && !self.has_added_partition
            && cx.checker.share_group_knows(&queue.group(), &queue.topic())
        {
            let partition = (queue.topic(), queue.partitions);
            cx.checker.share_partition_added(&queue.group(), partition);
            self.has_added_partition = true;
            self.stage = Stage::AddingPartition;
        } else if link.reach(cx, Target::Leader(partition)) {
            self.writes += 1;
            self.position += 1;
            let (count, timestamp) = (1 + cx.below(20, 2), cx.wall_ms);
            let records = (0..count).map(|nth| RecordToWrite {
                timestamp,
                value: Some(format!("{}.{nth}", self.writes).into()),
                ..RecordToWrite::default()
            });
            let records = Some(encode_batch(
                BatchOptions::default(),
                &Vec::from_iter(records),
            ));
            let partition_data = vec![message!(produce_request::PartitionProduceData {
                index: partition.1,
                records
            })];
            let topic_data = vec![message!(produce_request::TopicProduceData {
                name: queue.topic(),
                partition_data
            })];
            link.send_in(
                cx,
                NAMED_VERSION,
                &message!(ProduceRequest {
                    acks: -1,
                    timeout_ms: 5_000,
                    topic_data
                }),
            );
        }
    }

    pub fn on_reply(
        &mut self,
        cx: &mut Cx<'_>,
        common: &Common,
        link: &mut Link,
        reply: &Reply,
    ) -> Option<()> {
        let queue = &common.queue;
        match self.stage {
            Stage::Configuring => {
                ok(reply
                    .decode::<IncrementalAlterConfigsRequest>(cx)?
                    .responses
                    .pop()?
                    .error_code)?;
                self.stage = Stage::CreatingTopic;
            }
            Stage::CreatingTopic | Stage::CreatingDeadLetterTopic => {
                let error = reply
                    .decode::<CreateTopicsRequest>(cx)?
                    .topics
                    .pop()?
                    .error_code;
                [ErrorCode::NONE, ErrorCode::TOPIC_ALREADY_EXISTS]
                    .contains(&error)
                    .then_some(())?;
                self.has_dead_letter_topic = self.stage == Stage::CreatingDeadLetterTopic;
                self.stage = Stage::Writing;
            }
            // One attempt is enough, since the audit covers whichever partitions exist. The next
            // writes go to the new one, to get ahead of the group's first fetch.
            Stage::AddingPartition => {
                self.position = WRITES_PER_LEADER * queue.partitions as usize;
                self.stage = Stage::Writing;
                link.refresh_metadata();
            }
            Stage::Writing => {
                ok(reply
                    .decode::<ProduceRequest>(cx)?
                    .responses
                    .pop()?
                    .partition_responses
                    .pop()?
                    .error_code)?;
                link.pause(cx.now, common.pause(cx));
            }
            Stage::Reading => {
                let (topic, (_, index)) = self.unread.front()?.clone();
                if append(cx, queue, self.logs.get_mut(&(topic, index))?, reply)? {
                    self.unread.pop_front();
                }
                if self.unread.is_empty() {
                    self.stage = Stage::AwaitingGroup;
                }
            }
            Stage::AwaitingGroup => {
                self.check_start_offsets(cx, reply)?;
                let may_shrink = |(topic, (_, index)): &(Str, Partition)| {
                    let name = (topic.clone(), *index);
                    cx.checker
                        .share_log_may_shrink(&queue.group(), &name, &self.logs[&name])
                };
                let shrinking = self.partitions.iter().filter(|&entry| may_shrink(entry));
                self.unread = shrinking.cloned().collect();
                self.reread_or_audit(cx, queue);
            }
            Stage::Rereading => {
                let (topic, (_, index)) = self.unread.front()?.clone();
                if append(cx, queue, &mut self.reread, reply)? {
                    let reread = std::mem::take(&mut self.reread);
                    self.logs.get_mut(&(topic, index))?.drop_compacted(&reread);
                    self.unread.pop_front();
                    self.reread_or_audit(cx, queue);
                }
            }
            Stage::ReadingLetters => {
                if append(cx, queue, &mut self.letters, reply)? {
                    self.letter_reads += 1;
                    if let Err(message) =
                        cx.checker
                            .compare_dead_letters(&queue.group(), &self.logs, &self.letters)
                    {
                        (self.letter_reads >= LETTER_READS)
                            .then(|| cx.violate(Invariant::DeadLetter, message))?;
                    }
                    self.stage = Stage::Done;
                }
            }
            Stage::Done => {}
        }
        Some(())
    }

    fn reread_or_audit(&mut self, cx: &mut Cx<'_>, queue: &Queue) {
        if !self.unread.is_empty() {
            self.stage = Stage::Rereading;
            return;
        }
        cx.checker.share_group_finished(&queue.group(), &self.logs);
        self.stage = if queue.dead_letters {
            Stage::ReadingLetters
        } else {
            Stage::Done
        };
    }

    /// `Some` if the group has completed everything that was read.
    fn check_start_offsets(&mut self, cx: &mut Cx<'_>, reply: &Reply) -> Option<()> {
        let topics = reply
            .decode::<DescribeShareGroupOffsetsRequest>(cx)?
            .groups
            .pop()?
            .topics;
        for ((name, index), log) in &self.logs {
            let mut partitions = topics
                .iter()
                .filter(|topic| topic.topic_name == *name)
                .flat_map(|topic| &topic.partitions);
            let start = partitions
                .find(|partition| partition.partition_index == *index)
                .map_or(-1, |partition| partition.start_offset);
            if start < log.end() {
                self.behind = format!(
                    ": it stays at offset {start} of {name}-{index}, which ends at {}",
                    log.end()
                );
                return None;
            }
        }
        self.behind.clear();
        Some(())
    }
}

pub(super) fn describe_offsets(group_id: Str) -> DescribeShareGroupOffsetsRequest {
    let group = message!(
        describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup {
            group_id,
            topics: None
        }
    );
    message!(DescribeShareGroupOffsetsRequest {
        groups: vec![group]
    })
}

fn configuration(queue: &Queue) -> IncrementalAlterConfigsRequest {
    let properties = [
        (
            queue.from_earliest,
            "share.auto.offset.reset",
            "earliest".into(),
        ),
        (
            queue.read_committed,
            "share.isolation.level",
            "read_committed".into(),
        ),
        (
            queue.dead_letters,
            "errors.deadletterqueue.topic.name",
            queue.dead_letter_topic(),
        ),
        (
            queue.copies_records,
            "errors.deadletterqueue.copy.record.enable",
            "true".into(),
        ),
    ];
    let configs = properties.into_iter().filter(|(is_set, ..)| *is_set);
    set_properties(queue.group(), configs.map(|(_, name, value)| (name, value)))
}

pub(super) fn set_properties(
    group: Str,
    properties: impl IntoIterator<Item = (&'static str, Str)>,
) -> IncrementalAlterConfigsRequest {
    let configs = properties.into_iter().map(|(name, value)| {
        message!(incremental_alter_configs_request::AlterableConfig {
            name: name.into(),
            value: Some(value)
        })
    });
    let group = message!(incremental_alter_configs_request::AlterConfigsResource {
        resource_type: GROUP_RESOURCE,
        resource_name: group,
        configs: configs.collect()
    });
    message!(IncrementalAlterConfigsRequest {
        resources: vec![group]
    })
}

/// A topic that keeps and accepts every record, whatever the brokers' defaults are.
pub(super) fn creation(queue: &Queue, name: Str, num_partitions: i32) -> CreateTopicsRequest {
    let properties = [
        ("errors.deadletterqueue.group.enable", "true"),
        ("cleanup.policy", "delete"),
        ("retention.bytes", "-1"),
        ("retention.ms", "-1"),
        ("max.message.bytes", "3000"),
        (
            "internal.segment.bytes",
            if queue.tiered { "3000" } else { "8000" },
        ),
        ("message.timestamp.after.max.ms", "9223372036854775807"),
        ("message.timestamp.before.max.ms", "9223372036854775807"),
        (
            "min.insync.replicas",
            if queue.replication_factor > 2 {
                "2"
            } else {
                "1"
            },
        ),
    ];
    let tiering = [
        ("remote.storage.enable", "true"),
        ("local.retention.ms", "1000"),
    ]
    .into_iter()
    .filter(|_| queue.tiered);
    let configs = properties.into_iter().chain(tiering).map(|(name, value)| {
        message!(create_topics_request::CreatableTopicConfig {
            name: name.into(),
            value: Some(value.into())
        })
    });
    let topic = message!(create_topics_request::CreatableTopic {
        name,
        num_partitions,
        replication_factor: queue.replication_factor,
        configs: configs.collect()
    });
    message!(CreateTopicsRequest {
        topics: vec![topic],
        timeout_ms: 30_000
    })
}

fn read(cx: &mut Cx<'_>, link: &mut Link, topic: Str, partition: Partition, fetch_offset: i64) {
    if link.reach(cx, Target::Leader(partition)) {
        let partitions = vec![message!(fetch_request::FetchPartition {
            partition: partition.1,
            fetch_offset,
            partition_max_bytes: 1 << 20
        })];
        let topics = vec![message!(fetch_request::FetchTopic { topic, partitions })];
        link.send_in(
            cx,
            NAMED_VERSION,
            &message!(FetchRequest {
                isolation_level: 1,
                topics
            }),
        );
    }
}

/// Adds the records of a response to `log`. True at the last stable offset.
fn append(cx: &mut Cx<'_>, queue: &Queue, log: &mut LogContents, reply: &Reply) -> Option<bool> {
    let partition = reply
        .decode::<FetchRequest>(cx)?
        .responses
        .pop()?
        .partitions
        .pop()?;
    ok(partition.error_code)?;
    let before = log.end();
    log.append(&partition);
    // Compaction may leave a gap at the end. In a tiered log, an empty response shows only that the store is slow.
    Some((log.end() == before && !queue.tiered) || log.end() >= partition.last_stable_offset)
}
