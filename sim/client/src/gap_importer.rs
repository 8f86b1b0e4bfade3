//! A mirror of old topics that have no record left. It imports empty batches up to the source's end,
//! may move the log start there, and promotes the topics. Their producers then continue at that offset.
//!
//! Other clients create the topics, after this one has marked them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use trialog_extension::import;
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::ids::TopicPartition;
use trialog_sim_base::message;
use trialog_sim_base::net::ToClient;
use trialog_sim_base::old_offsets::empty_batches;
use trialog_sim_check::Checker;
use trialog_wire::wire::metadata_response::MetadataResponseTopic;
use trialog_wire::wire::{
    ApiKey, DeleteRecordsRequest, ErrorCode, IncrementalAlterConfigsRequest, ProduceRequest, Str,
};

use crate::importer::{DELETE, SET, mark_request};
use crate::lookup::{self, Partition, Reply, Routing};
use crate::{Client, Cx, Line, Profile};

/// It is short, because the other clients wait for this one.
const BACKOFF: u64 = 30 * MILLISECOND;
const TIMEOUT_MS: i32 = 4000;

type Link = lookup::Link<GapRouting>;

/// A topic whose records begin at a high offset.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OldTopic {
    /// That of a topic of the plan, a pipeline or a queue.
    pub name: String,
    /// The offset of the first record in each partition.
    pub first_offset: i64,
    /// The log starts there. Otherwise it starts at 0, as a compacted one does.
    pub deletes_gap: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Marking,
    FindingTopics,
    Importing,
    Promoting,
    Done,
}

/// A partition that needs an import or a deletion.
#[derive(Clone, Debug)]
struct Pending {
    topic: OldTopic,
    /// Its committed end; `None` while the outcome of an import is unknown.
    end: Option<i64>,
}

impl Pending {
    fn is_imported(&self) -> bool {
        self.end >= Some(self.topic.first_offset)
    }
}

/// See the module's documentation.
#[derive(Clone, Debug)]
pub struct GapImporter {
    topics: Vec<OldTopic>,
    link: Link,
    stage: Stage,
    pending: BTreeMap<Partition, Pending>,
    /// The end that each partition of the last import has if it succeeds; `None` for an empty one.
    sent: BTreeMap<Partition, Option<i64>>,
}

impl GapImporter {
    /// An importer that starts at once.
    #[must_use]
    pub fn new(topics: Vec<OldTopic>) -> GapImporter {
        let profile = Profile {
            age: 0,
            request_timeout: 5 * SECOND,
            backoff: BACKOFF,
        };
        GapImporter {
            topics,
            link: Link::with_routing(Line::First, profile, GapRouting),
            stage: Stage::Marking,
            pending: BTreeMap::new(),
            sent: BTreeMap::new(),
        }
    }

    /// Whether the topics may be created.
    #[must_use]
    pub fn has_marked_topics(&self) -> bool {
        self.stage != Stage::Marking
    }

    fn names(&self) -> Vec<Str> {
        Vec::from_iter(self.topics.iter().map(|topic| topic.name.clone().into()))
    }

    fn send(&mut self, cx: &mut Cx<'_>) {
        let names = self.names();
        let is_known = |name: &Str| !self.link.partitions(name).is_empty();
        match self.stage {
            Stage::Marking => self.link.send(cx, &mark_request(&names, SET)),
            Stage::FindingTopics | Stage::Importing if !names.iter().all(is_known) => {
                self.link.find_leaders(cx, names);
            }
            Stage::FindingTopics => {
                self.list_partitions(cx.checker);
                self.stage = Stage::Importing;
                self.send(cx);
            }
            Stage::Importing => self.send_to_next_leader(cx),
            Stage::Promoting => self.link.send(cx, &mark_request(&names, DELETE)),
            Stage::Done => self.link.pause(cx.now, u64::MAX),
        }
    }

    fn list_partitions(&mut self, checker: &mut Checker) {
        for topic in &self.topics {
            for partition @ (_, index) in self.link.partitions(&topic.name) {
                checker.gap_imported(format!("{}-{index}", topic.name), topic.first_offset);
                if topic.deletes_gap
                    && let Some(number) = checker.topics.named(&topic.name)
                {
                    let tp = TopicPartition {
                        topic: number,
                        index,
                    };
                    checker.partitions.may_delete(tp, topic.first_offset);
                }
                let (topic, end) = (topic.clone(), Some(0));
                self.pending.insert(partition, Pending { topic, end });
            }
        }
    }

    /// Completes all partitions of one leader before it moves on.
    fn send_to_next_leader(&mut self, cx: &mut Cx<'_>) {
        let mut leaders = self.pending.keys().map(|key| self.link.leader(*key));
        let here = self.link.broker();
        let leader = leaders.clone().find(|leader| *leader == here);
        let Some(leader) = leader.or_else(|| leaders.next()).flatten() else {
            return self.link.retry(cx);
        };
        if self.link.connect_to(cx, leader) {
            return;
        }
        let led = self.pending.iter_mut();
        let led = led.filter(|(key, _)| self.link.leader(**key) == Some(leader));
        let (deletions, imports): (Vec<_>, Vec<_>) = led.partition(|(_, it)| it.is_imported());
        if imports.is_empty() {
            self.link.send(cx, &deletion_request(deletions));
        } else {
            let ends =
                (imports.iter()).map(|(key, it)| (**key, it.end.and(Some(it.topic.first_offset))));
            self.sent = ends.collect();
            self.link.send(cx, &import_request(imports));
        }
    }

    /// `None` unless all parts of the request have succeeded.
    fn on_reply(&mut self, cx: &mut Cx<'_>, reply: &Reply) -> Option<()> {
        let errors = match reply.api {
            ApiKey::Produce => self.on_imported(cx, reply)?,
            ApiKey::DeleteRecords => self.on_deleted(cx, reply)?,
            _ => {
                let response = reply.decode::<IncrementalAlterConfigsRequest>(cx)?;
                vec![response.responses.first()?.error_code]
            }
        };
        (self.pending).retain(|_, it| !it.is_imported() || it.topic.deletes_gap);
        let has_succeeded = errors.iter().all(|error| *error == ErrorCode::NONE);
        self.stage = match self.stage {
            Stage::Marking if has_succeeded => Stage::FindingTopics,
            Stage::Importing if self.pending.is_empty() => Stage::Promoting,
            Stage::Promoting if has_succeeded => Stage::Done,
            unchanged => unchanged,
        };
        has_succeeded.then_some(())
    }

    fn on_imported(&mut self, cx: &mut Cx<'_>, reply: &Reply) -> Option<Vec<ErrorCode>> {
        let mut errors = Vec::new();
        for topic in reply.decode::<ProduceRequest>(cx)?.responses {
            for result in topic.partition_responses {
                let key = (topic.topic_id, result.index);
                let end = self.sent.get(&key)?.unwrap_or(result.base_offset);
                self.pending.get_mut(&key)?.end =
                    (result.error_code == ErrorCode::NONE).then_some(end);
                errors.push(result.error_code);
            }
        }
        Some(errors)
    }

    fn on_deleted(&mut self, cx: &mut Cx<'_>, reply: &Reply) -> Option<Vec<ErrorCode>> {
        let mut errors = Vec::new();
        for topic in reply.decode::<DeleteRecordsRequest>(cx)?.topics {
            for result in topic.partitions {
                let key = (self.link.id_of(&topic.name)?, result.partition_index);
                if result.error_code == ErrorCode::NONE {
                    self.pending.remove(&key);
                } else {
                    self.pending.get_mut(&key)?.end = None;
                }
                errors.push(result.error_code);
            }
        }
        Some(errors)
    }
}

/// Leaves the ends of these partitions unknown. Where they already are, the import is empty, and
/// returns them.
fn import_request(partitions: Vec<(&Partition, &mut Pending)>) -> ProduceRequest {
    let mut topics = BTreeMap::<_, Vec<_>>::new();
    for (&(topic, index), pending) in partitions {
        let end = pending.topic.first_offset;
        let records = Some(empty_batches(pending.end.take().unwrap_or(end)..end));
        let data = message!(produce_request::PartitionProduceData { index, records });
        topics.entry(topic).or_default().push(data);
    }
    let topics = topics.into_iter().map(|(topic_id, partition_data)| {
        message!(produce_request::TopicProduceData {
            topic_id,
            partition_data
        })
    });
    message!(ProduceRequest {
        acks: import::ACKS,
        timeout_ms: TIMEOUT_MS,
        topic_data: topics.collect()
    })
}

fn deletion_request(partitions: Vec<(&Partition, &mut Pending)>) -> DeleteRecordsRequest {
    let mut topics = BTreeMap::<_, Vec<_>>::new();
    for (&(_, partition_index), Pending { topic, .. }) in partitions {
        let partition = message!(delete_records_request::DeleteRecordsPartition {
            partition_index,
            offset: topic.first_offset
        });
        (topics.entry(topic.name.clone()).or_default()).push(partition);
    }
    let topics = topics.into_iter().map(|(name, partitions)| {
        message!(delete_records_request::DeleteRecordsTopic {
            name: name.into(),
            partitions
        })
    });
    message!(DeleteRecordsRequest {
        topics: topics.collect(),
        timeout_ms: TIMEOUT_MS
    })
}

impl Client for GapImporter {
    fn name(&self) -> String {
        "the importer of old topics".to_owned()
    }

    fn on_event(&mut self, cx: &mut Cx<'_>, event: Option<ToClient>) {
        for reply in self.link.on_event(cx, event) {
            if self.on_reply(cx, &reply).is_none() {
                self.link.retry(cx);
            }
        }
        if self.link.is_idle(cx.now) {
            self.send(cx);
        }
    }

    fn next_wake(&self) -> u64 {
        if self.stage == Stage::Done {
            u64::MAX
        } else {
            self.link.next_wake()
        }
    }

    fn restart(&mut self, cx: &mut Cx<'_>) {
        self.link.reconnect(cx);
    }

    fn is_done(&self, _: &Checker) -> bool {
        self.stage == Stage::Done
    }

    fn describe_wait(&self) -> String {
        let waits_for = match self.stage {
            Stage::Marking => "the start of the import",
            Stage::FindingTopics => "the creation of its topics",
            Stage::Importing => "an import or a deletion",
            Stage::Promoting | Stage::Done => "the promotion",
        };
        format!("it waits for {waits_for}")
    }
}

/// Trusts the leaders until a request fails.
#[derive(Clone, Debug)]
struct GapRouting;

impl Routing for GapRouting {
    fn on_disconnected(_: &mut Link, _: &mut Cx<'_>, _: bool) {}

    fn on_metadata(
        link: &mut Link,
        _: &mut Cx<'_>,
        topics: Vec<MetadataResponseTopic>,
    ) -> Option<()> {
        let is_complete = topics.iter().all(|topic| !topic.partitions.is_empty());
        is_complete.then(|| topics.into_iter().for_each(|topic| link.learn(topic)))
    }

    fn back_off(link: &mut Link, cx: &Cx<'_>) {
        link.forget_leaders();
        link.pause(cx.now, BACKOFF);
    }
}
