//! What the tests of goals, histories and the format share: a backup without a cluster or a store.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use trialog_client::TopicPartition;
use trialog_core::ids::ProducerId;
use trialog_core::wire::batch::{
    ATTRIBUTE_CONTROL, ATTRIBUTE_TRANSACTIONAL, BatchOptions, RecordToWrite, encode_batch,
};

use super::format::{HistoryId, Point, SavedPartition};
use super::histories::{Histories, Role};
use crate::groups::{Commit, Group, Groups, Kind};
use crate::report::Reporter;
use crate::topics::{self, Topic};
use crate::{Observer, Progress};

pub const TOPIC: &str = "orders";
pub const TOMBSTONE_WINDOW_MS: i64 = 86_400_000;
/// Of every response.
pub const HIGH_WATERMARK: i64 = 100;

/// A backup of [`TOPIC`]. Only its first partition has records.
pub struct Fixture {
    pub histories: Histories,
    warnings: Arc<Warnings>,
}

impl Fixture {
    pub fn new(policy: &str) -> Fixture {
        let mut backup = Fixture::continuing(Point {
            number: 1,
            ..Point::default()
        });
        backup.follow(topic(policy));
        backup
    }

    pub fn continuing(point: Point) -> Fixture {
        let warnings = Arc::new(Warnings::default());
        let observer: Arc<dyn Observer> = warnings.clone();
        Fixture {
            histories: Histories::new(point, Reporter::new(&observer)),
            warnings,
        }
    }

    pub fn follow(&mut self, topic: Topic) {
        let topics = BTreeMap::from([(TOPIC.to_owned(), topic)]);
        self.histories.follow(topics);
    }

    /// Handles a response as the writer does. Returns the history of its run, if it has one.
    pub fn copy(&mut self, role: Role, response: &Bytes) -> Option<HistoryId> {
        let reading = self.histories.readings(role).remove(&partition()).unwrap();
        let result = reading
            .cursor
            .advance(response, HIGH_WATERMARK, reading.removals);
        match result {
            Ok(run) => run.map(|run| self.histories.on_run(&partition(), role, &run)),
            Err(stop) => {
                self.histories.on_stop(&partition(), role, stop);
                None
            }
        }
    }

    pub fn point(&mut self) -> &mut Point {
        &mut self.histories.point
    }

    pub fn saved(&mut self) -> &mut SavedPartition {
        &mut self.point().topics.get_mut(TOPIC).unwrap().partitions[0]
    }

    pub fn warnings(&self) -> String {
        self.warnings.0.lock().unwrap().join("\n")
    }
}

pub fn topic(policy: &str) -> Topic {
    Topic {
        id: "first".to_owned(),
        partitions: 2,
        replicas: 1,
        overrides: [("cleanup.policy".to_owned(), policy.to_owned())].into(),
        inherited: [(
            "delete.retention.ms".to_owned(),
            TOMBSTONE_WINDOW_MS.to_string(),
        )]
        .into(),
    }
}

pub fn partition() -> TopicPartition {
    topics::partition(TOPIC, 0)
}

/// One group, with `offset` in [`TOPIC`] and then in another topic.
pub fn groups(offset: i64) -> Groups {
    let commits = [TOPIC, "payments"].map(|topic| Commit {
        topic: topic.to_owned(),
        offset,
        ..Commit::default()
    });
    let group = Group {
        kind: Kind::Consumer,
        properties: BTreeMap::new(),
        commits: commits.into(),
    };
    Groups::from([("billing".to_owned(), group)])
}

pub fn records(offsets: Range<i64>) -> Bytes {
    batch(0, offsets)
}

pub fn transactional(offsets: Range<i64>) -> Bytes {
    batch(ATTRIBUTE_TRANSACTIONAL, offsets)
}

pub fn marker(offset: i64) -> Bytes {
    batch(
        ATTRIBUTE_TRANSACTIONAL | ATTRIBUTE_CONTROL,
        offset..offset + 1,
    )
}

fn batch(attributes: i16, offsets: Range<i64>) -> Bytes {
    // In a control batch, this record is a commit marker.
    let record = RecordToWrite {
        key: Some(Bytes::from_static(&[0, 0, 0, 1])),
        value: Some(Bytes::from_static(&[0; 6])),
        ..RecordToWrite::default()
    };
    let options = BatchOptions {
        attributes,
        producer_id: ProducerId(7),
        ..BatchOptions::default()
    };
    let records = vec![record; (offsets.end - offsets.start) as usize];
    let mut batch = encode_batch(options, &records).to_vec();
    batch[..8].copy_from_slice(&offsets.start.to_be_bytes());
    batch.into()
}

#[derive(Default)]
struct Warnings(Mutex<Vec<String>>);

impl Observer for Warnings {
    fn note(&self, _: &str) {}

    fn warn(&self, message: &str) {
        self.0.lock().unwrap().push(message.to_owned());
    }

    fn progress(&self, _: Progress) {}
}
