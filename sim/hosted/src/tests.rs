//! Tiered storage in a hosted cluster. Its time is simulated, so rates and waits are exact.

use std::task::Poll;

use trialog_remote::StoreGauges;
use trialog_sim_base::clock::{EPOCH_MS, MILLISECOND, SECOND};
use trialog_sim_base::faults::Fault;
use trialog_sim_base::message;
use trialog_sim_env::plan::Properties;
use trialog_wire::ids::{NodeId, Uuid};
use trialog_wire::wire::batch::{BatchOptions, RecordToWrite, encode_batch};
use trialog_wire::wire::{ErrorCode, Request};

use crate::store::Store;
use crate::{Hosted, Layout, Setup, Topic};

/// Each has a little over 10 kB, and a segment of its own. The last one stays local.
const RECORDS: i64 = 21;

struct Tiered {
    hosted: Hosted,
    topic_id: Uuid,
}

fn properties(text: &str) -> Properties {
    text.split_whitespace()
        .filter_map(|pair| pair.split_once('='))
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect()
}

impl Tiered {
    fn start(extra: &str) -> Tiered {
        let all = format!(
            "remote.log.storage.system.enable=true trialog.remote.url=s3://simulated remote.log.manager.task.interval.ms=100 log.retention.check.interval.ms=100 trialog.remote.request.timeout.ms=1000 {extra}"
        );
        let layout =
            &Layout::new(1, &Default::default(), properties(&all), false).expect("a layout");
        let topics = &[Topic {
            name: "t".to_owned(),
            configs: properties(
                "remote.storage.enable=true local.retention.bytes=1 internal.segment.bytes=15000",
            ),
            ..Topic::default()
        }];
        let hosted = Hosted::start(Setup {
            seed: 1,
            layout,
            topics,
            addresses: &[],
            wall_ms: EPOCH_MS,
            is_observed: false,
        })
        .expect("a cluster");
        let topic_id = hosted
            .view()
            .image()
            .and_then(|image| image.topics.id("t"))
            .expect("the topic");
        let mut tiered = Tiered { hosted, topic_id };
        (0..RECORDS).for_each(|_| tiered.produce());
        tiered
    }

    fn call<R: Request>(&mut self, request: &R) -> R::Response {
        let call = self.hosted.call(NodeId(1), request, 5 * SECOND);
        loop {
            self.hosted.run_until(self.hosted.now() + MILLISECOND);
            if let Poll::Ready(response) = self.hosted.poll_call::<R>(&call) {
                return response.expect("a response");
            }
        }
    }

    fn produce(&mut self) {
        let record = RecordToWrite {
            timestamp: EPOCH_MS,
            value: Some(vec![7; 10_000].into()),
            ..RecordToWrite::default()
        };
        let records = Some(encode_batch(BatchOptions::default(), &[record]));
        let partition_data = vec![message!(produce_request::PartitionProduceData { records })];
        let topic_data = vec![message!(produce_request::TopicProduceData {
            topic_id: self.topic_id,
            partition_data
        })];
        let response = self.call(&message!(ProduceRequest {
            acks: -1,
            timeout_ms: 1000,
            topic_data
        }));
        assert_eq!(
            response.responses[0].partition_responses[0].error_code,
            ErrorCode::NONE
        );
    }

    /// Whether a fetch without a wait of its own returns records.
    fn fetch(&mut self, fetch_offset: i64) -> Result<bool, ErrorCode> {
        let partitions = vec![message!(fetch_request::FetchPartition {
            fetch_offset,
            partition_max_bytes: 1
        })];
        let topics = vec![message!(fetch_request::FetchTopic {
            topic_id: self.topic_id,
            partitions
        })];
        let data = self
            .call(&message!(FetchRequest { topics }))
            .responses
            .remove(0)
            .partitions
            .remove(0);
        match data.error_code {
            ErrorCode::NONE => Ok(data.records.is_some_and(|records| !records.is_empty())),
            error => Err(error),
        }
    }

    /// The seconds until `condition` holds.
    fn until(&mut self, mut condition: impl FnMut(&mut Tiered) -> bool) -> u64 {
        let start = self.hosted.now();
        while !condition(self) {
            assert!(self.hosted.now() < start + 60 * SECOND, "timed out");
            self.hosted.run_until(self.hosted.now() + 10 * MILLISECOND);
        }
        (self.hosted.now() - start) / SECOND
    }

    fn await_uploads(&mut self) -> u64 {
        self.until(|tiered| {
            tiered
                .hosted
                .view()
                .leader_log(tiered.topic_id, 0)
                .is_some_and(|log| log.segments().len() == 1)
        })
    }

    fn read_all(&mut self) -> u64 {
        let mut next = 0;
        self.until(|tiered| {
            next += i64::from(tiered.fetch(next).expect("no error"));
            next == RECORDS
        })
    }

    fn gauges(&self) -> StoreGauges {
        self.hosted.env.machines[0]
            .node()
            .and_then(|node| node.remote())
            .expect("tiered storage")
            .gauges()
    }
}

#[test]
fn uploads_and_reads_keep_to_their_rate_limits() {
    for (limit, uploads, reads) in [("copy", 20..24, 0..2), ("fetch", 0..2, 19..22)] {
        let mut tiered = Tiered::start(&format!(
            "remote.log.manager.{limit}.max.bytes.per.second=10000"
        ));
        let seconds = (tiered.await_uploads(), tiered.read_all());
        assert!(
            uploads.contains(&seconds.0) && reads.contains(&seconds.1),
            "{limit}: {seconds:?}"
        );
    }
}

#[test]
fn an_outage_fails_only_remote_reads_and_with_a_retriable_error() {
    let mut tiered = Tiered::start("");
    tiered.await_uploads();
    assert_eq!(tiered.fetch(15), Ok(true));
    tiered.hosted.env.with(|store: &mut Store, env| {
        store
            .requests
            .disturb(Fault::StoreOutage, env.now + 10 * SECOND)
    });
    tiered.until(|tiered| tiered.fetch(0) == Err(ErrorCode::REPLICA_NOT_AVAILABLE));
    assert!(tiered.gauges().is_failing);
    let partitions = vec![message!(list_offsets_request::ListOffsetsPartition {
        timestamp: 0
    })];
    let topics = vec![message!(list_offsets_request::ListOffsetsTopic {
        name: "t".into(),
        partitions
    })];
    let lookup = tiered.call(&message!(ListOffsetsRequest {
        replica_id: -1,
        timeout_ms: 200,
        topics
    }));
    assert_eq!(
        lookup.topics[0].partitions[0].error_code,
        ErrorCode::REQUEST_TIMED_OUT
    );
    tiered.produce();
    assert_eq!(tiered.fetch(RECORDS), Ok(true));
    tiered.until(|tiered| tiered.fetch(0) == Ok(true) && !tiered.gauges().is_failing);
}

#[test]
fn a_metadata_topic_that_cannot_be_created_is_reported() {
    let mut tiered = Tiered::start("rlmm.config.remote.log.metadata.topic.replication.factor=2");
    tiered.until(|tiered| tiered.gauges().is_failing);
    assert_eq!(tiered.gauges().requests, 0);
}

#[test]
fn a_store_that_drops_acknowledged_objects_is_reported() {
    let mut tiered = Tiered::start("");
    tiered.await_uploads();
    let kept = (tiered.hosted.env).with(|store: &mut Store, _| store.objects.objects.clone());
    tiered.produce();
    for _ in 0..10_000 {
        tiered.hosted.env.with(|store: &mut Store, _| {
            let objects = &mut store.objects.objects;
            objects.retain(|key, _| !key.ends_with(".log") || kept.contains_key(key));
        });
        tiered
            .hosted
            .run_until(tiered.hosted.now() + MILLISECOND / 10);
    }
    assert!(tiered.gauges().is_failing);
    assert_eq!(tiered.fetch(RECORDS - 1), Ok(true));
    tiered.await_uploads();
    tiered.until(|tiered| !tiered.gauges().is_failing);
}
