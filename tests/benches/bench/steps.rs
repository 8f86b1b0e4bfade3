//! The longest step of a node with few and with many partitions. Long work runs in chunks, so the two should be alike.
//!
//! Both run the same script: a topic with the most partitions that a request allows, which is deleted again, topics of a thousand partitions
//! each, produce, fetch sessions, metadata, an hour with a metadata snapshot, a deleted topic, a stop and a start, a crash and a start, and a
//! failed log directory.
//!
//! It measures the thread's CPU time, not elapsed time. The script is deterministic, so each step counts with the shortest of several runs,
//! which excludes the effect of other processes on the caches.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use rustix::time::ClockId;
use trialog_base::config::Config;
use trialog_base::io::Input;
use trialog_wire::ids::Uuid;
use trialog_wire::wire::batch::{BatchOptions, RecordToWrite, encode_batch};
use trialog_wire::wire::delete_topics_request::DeleteTopicState;
use trialog_wire::wire::fetch_request::{FetchPartition, FetchTopic};
use trialog_wire::wire::metadata_request::MetadataRequestTopic;
use trialog_wire::wire::produce_request::{PartitionProduceData, TopicProduceData};
use trialog_wire::wire::{DeleteTopicsRequest, FetchRequest, MetadataRequest, ProduceRequest};

use crate::Line;
use crate::disk::Disk;
use crate::driven::Driven;

/// Partitions of a topic, and of a request.
const A_TOPIC: i32 = 1_000;
/// The most partitions that a request may create: its records with that of the topic are 10,000.
const A_WIDE_TOPIC: i32 = 9_999;
const FEW: usize = 1_000;
const MANY: usize = 100_000;
const RUNS: usize = 5;

/// The duration of each step in each part of the script, in ns.
type Parts = BTreeMap<&'static str, Vec<u32>>;

struct Script {
    driven: Driven,
    part: &'static str,
    parts: Parts,
}

impl Script {
    fn new() -> Script {
        let overrides = [
            ("metadata.log.max.snapshot.interval.ms", "3600000"),
            ("connections.max.idle.ms", "-1"),
        ];
        let config = Config::single(1, &["/d", "/e"], &overrides).expect("a good configuration");
        let disk = Disk::formatted(&config);
        Script {
            driven: Driven::start(config, disk, ClockId::ThreadCPUTime),
            part: "start",
            parts: BTreeMap::new(),
        }
    }

    /// Another part begins.
    fn part(&mut self, next: &'static str) {
        let steps = std::mem::take(&mut self.driven.steps);
        self.parts.insert(self.part, steps);
        self.part = next;
    }

    fn delete(&mut self, topic_id: Uuid) {
        let request = DeleteTopicsRequest {
            topics: vec![DeleteTopicState {
                topic_id,
                name: None,
                ..Default::default()
            }],
            timeout_ms: 1000,
            ..Default::default()
        };
        self.driven.call(6, &request);
        self.driven.pass(Duration::from_secs(100));
    }

    /// Produces a record to each of `partitions`.
    fn produce(&mut self, topic: Uuid, partitions: Range<i32>) {
        let record = RecordToWrite {
            timestamp: self.driven.now.wall.0,
            value: Some(Bytes::from_static(b"a value")),
            ..Default::default()
        };
        let records = encode_batch(BatchOptions::default(), &[record]);
        let one = |index| PartitionProduceData {
            index,
            records: Some(records.clone()),
            ..Default::default()
        };
        let request = ProduceRequest {
            acks: -1,
            timeout_ms: 1000,
            topic_data: vec![TopicProduceData {
                topic_id: topic,
                partition_data: partitions.map(one).collect(),
                ..Default::default()
            }],
            ..Default::default()
        };
        let response = self.driven.call(13, &request);
        let partitions_produced = &response.responses[0].partition_responses;
        assert!(
            partitions_produced
                .iter()
                .all(|partition| partition.error_code.0 == 0)
        );
    }

    /// Fetches every partition of `topics` in the session (`id`, `epoch`). Returns the session id and the number of partitions in the response.
    fn fetch(&mut self, id: i32, epoch: i32, topics: &[Uuid]) -> (i32, usize) {
        let partitions = |_: &Uuid| {
            (0..A_TOPIC).map(|partition| FetchPartition {
                partition,
                partition_max_bytes: 1 << 20,
                ..Default::default()
            })
        };
        let topics = topics.iter().map(|topic| FetchTopic {
            topic_id: *topic,
            partitions: partitions(topic).collect(),
            ..Default::default()
        });
        let request = FetchRequest {
            session_id: id,
            session_epoch: epoch,
            max_wait_ms: 100,
            min_bytes: 1,
            max_bytes: 50 << 20,
            topics: topics.collect(),
            ..Default::default()
        };
        let response = self.driven.call(17, &request);
        assert_eq!(response.error_code.0, 0);
        let counts = response
            .responses
            .iter()
            .map(|topic| topic.partitions.len());
        (response.session_id, counts.sum())
    }

    /// All of it, with `partitions` partitions.
    fn run(mut self, partitions: usize) -> Parts {
        self.part("a wide topic comes and goes");
        let wide = self.driven.create("wide".to_owned(), A_WIDE_TOPIC);
        self.delete(wide);
        self.part("create topics");
        // One more, which goes again.
        let topics: Vec<Uuid> = (0..=partitions / 1000)
            .map(|nth| self.driven.create(format!("t{nth}"), A_TOPIC))
            .collect();
        self.part("produce");
        for nth in 0..100 {
            let index = (nth % 1000) as i32;
            self.produce(topics[nth % topics.len()], index..index + 1);
        }
        self.part("open a fetch session");
        let (session, _) = self.fetch(0, 0, &topics[..1]);
        for (topic, epoch) in topics[1..].iter().zip(1..) {
            self.fetch(session, epoch, std::slice::from_ref(topic));
        }
        self.part("fetch in a session");
        for epoch in 0..20 {
            self.fetch(session, topics.len() as i32 + epoch, &[]);
        }
        self.part("metadata of one topic");
        let one = MetadataRequestTopic {
            topic_id: topics[0],
            name: None,
            ..Default::default()
        };
        self.metadata(Some(vec![one]));
        self.part("metadata of all topics");
        self.metadata(None);
        self.part("metadata of topics by id");
        let by_id = |id: &Uuid| MetadataRequestTopic {
            topic_id: *id,
            name: None,
            ..Default::default()
        };
        self.metadata(Some(topics.iter().map(by_id).collect()));
        self.part("an hour, with a snapshot");
        self.driven.pass(Duration::from_secs(3700));
        self.part("delete a topic");
        self.delete(topics[0]);
        self.part("stop");
        self.driven.step(Input::Shutdown);
        self.driven.settle();
        assert!(self.driven.halted, "it stops");
        self.part("start again");
        self.driven.start_again();
        assert!(self.driven.node.partitions().len() >= partitions);
        self.part("produce to every partition");
        for topic in &topics[1..] {
            self.produce(*topic, 0..A_TOPIC);
        }
        self.part("start after a crash");
        self.driven.start_again();
        assert!(self.driven.node.partitions().len() >= partitions);
        self.part("a log directory fails");
        self.driven.disk.second_fails = true;
        self.driven.pass(Duration::from_secs(100));
        let store = self.driven.node.store();
        assert!(store.directory_online(0) && !store.directory_online(1));
        self.part("");
        self.parts
    }

    fn metadata(&mut self, topics: Option<Vec<MetadataRequestTopic>>) {
        let request = MetadataRequest {
            topics,
            ..Default::default()
        };
        let response = self.driven.call(12, &request);
        assert!(!response.topics.is_empty());
    }
}

/// The longest step of each part in ms, each step at its shortest over the runs.
fn longest(partitions: usize) -> BTreeMap<&'static str, f64> {
    let mut best = Script::new().run(partitions);
    for _ in 1..RUNS {
        for (part, steps) in Script::new().run(partitions) {
            let known = best.get_mut(part).expect("the same script");
            assert_eq!(known.len(), steps.len(), "the script is deterministic");
            for (known, step) in known.iter_mut().zip(steps) {
                *known = step.min(*known);
            }
        }
    }
    let longest = |steps: Vec<u32>| steps.into_iter().max().unwrap_or_default();
    best.into_iter()
        .map(|(part, steps)| (part, f64::from(longest(steps)) / 1e6))
        .collect()
}

/// Each part with few partitions and with many.
pub fn measure() -> Vec<Line> {
    let [few, many] = [FEW, MANY].map(|partitions| (partitions, longest(partitions)));
    let line = |part, (partitions, longest): &(usize, BTreeMap<&str, f64>)| {
        let what = format!("longest step, {partitions} partitions: {part}");
        Line::new(what, "ms", longest[part])
    };
    let parts = few.1.keys();
    parts
        .flat_map(|part| [line(*part, &few), line(*part, &many)])
        .collect()
}
