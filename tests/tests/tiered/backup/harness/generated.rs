//! Writes many points in seconds: the backup's own writer runs on a clock and a source of its own.
//!
//! The benchmark includes this file too.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::ops::Range;
use std::path::Path;

use bytes::Bytes;
use trialog_tests::broker::CLUSTER_ID;
use trialog_tests::client::{PLAIN, batch_at};
use trialog_transfer_core::backup::{Access, Bound, Role, Settings, Sizes, Source, Writer};
use trialog_transfer_core::groups::Groups;
use trialog_transfer_core::io::{
    Fetched, Found, Host, Leader, Mutants, Progress, Response, Result, Store, TopicPartition,
    Unusable,
};
use trialog_transfer_core::topic::{Listing, Topic};
use trialog_wire::ids::Uuid;
use trialog_wire::wire::Parts;

pub const TOPIC: &str = "generated";
pub const INTERVAL_MS: i64 = 30_000;

struct Generator<'a> {
    directory: &'a Path,
    founding_id: Option<String>,
    topic: Topic,
    now_ms: i64,
    /// The end of each partition.
    end: i64,
    mutants: Mutants,
}

/// Each point adds a record of `record_bytes` to each partition. The first is from `start_ms`.
/// With its `founding_id`, a real cluster can continue the backup.
pub fn write(
    directory: &Path,
    founding_id: Option<String>,
    points: i64,
    partitions: i32,
    record_bytes: usize,
    start_ms: i64,
) {
    let topic = Topic {
        id: Uuid([7; 16]).to_string(),
        partitions,
        replicas: 1,
        ..Topic::default()
    };
    let world = &mut Generator {
        directory,
        founding_id,
        topic,
        now_ms: start_ms,
        end: 0,
        mutants: Mutants::NONE,
    };
    let settings = Settings {
        interval_ms: INTERVAL_MS,
        recopy_interval_ms: i64::MAX,
        scrub_interval_ms: i64::MAX,
        once_timeout_ms: None,
        sizes: Sizes::default(),
    };
    let mut writer = Writer::start(world, settings, 1).expect("an empty directory");
    for offset in 0..points {
        let mut batch = batch_at(world.now_ms, &[vec![b'x'; record_bytes]], PLAIN).to_vec();
        batch[..8].copy_from_slice(&offset.to_be_bytes());
        world.end = offset + 1;
        let survey = writer.next_survey(world).expect("it is due").run(world);
        writer.on_survey(world, survey).expect("a survey");
        let response = Response::Records {
            block: batch.into(),
            high_watermark: world.end,
        };
        for fetch in writer.fetches(Role::Current, world.now_ms) {
            let fetched = Fetched {
                fetch,
                leader: Leader::default(),
                received_ms: world.now_ms,
                result: Ok(response.clone()),
            };
            writer
                .on_fetched(world, Role::Current, &fetched)
                .expect("a run");
        }
        assert!(
            writer
                .review(world)
                .expect("a review")
                .is_some_and(|point| point.is_complete)
        );
        world.now_ms += INTERVAL_MS;
    }
}

impl Host for Generator<'_> {
    fn now_ms(&self) -> i64 {
        self.now_ms
    }

    fn uptime_ms(&self) -> i64 {
        self.now_ms
    }

    fn note(&mut self, _: &str) {}

    fn warn(&mut self, message: &str) {
        panic!("{message}");
    }

    fn progress(&mut self, _: Progress) {}

    fn mutants(&mut self) -> &mut Mutants {
        &mut self.mutants
    }
}

impl Source for Generator<'_> {
    fn listing(&mut self, _: &BTreeSet<String>) -> Result<Listing> {
        Ok(Listing {
            counts_from_arrival: false,
            cluster_id: CLUSTER_ID.to_owned(),
            topics: [(TOPIC.to_owned(), self.topic.clone())].into(),
            epochs: [(TOPIC.to_owned(), vec![0; self.topic.partitions as usize])].into(),
            problems: BTreeMap::new(),
        })
    }

    fn hidden(&mut self, _: &Listing) -> Result<Vec<String>> {
        Ok(Vec::new())
    }

    fn shapes(&mut self) -> Result<BTreeMap<String, (String, i32)>> {
        Ok([(
            TOPIC.to_owned(),
            (self.topic.id.clone(), self.topic.partitions),
        )]
        .into())
    }

    fn groups(&mut self, _: &BTreeSet<String>) -> Result<Groups> {
        Ok(Groups::new())
    }

    fn access(&mut self) -> Result<Access> {
        Ok(Access::default())
    }

    fn founding_id(&mut self) -> Result<Option<String>> {
        Ok(self.founding_id.clone())
    }

    fn offsets(&mut self, partitions: &[TopicPartition], bound: Bound) -> Vec<Result<i64>> {
        vec![Ok(if bound == Bound::End { self.end } else { 0 }); partitions.len()]
    }
}

impl Store for Generator<'_> {
    fn list(&mut self, _: &str) -> Result<Vec<String>> {
        Ok(Vec::new())
    }

    fn exists(&mut self, key: &str) -> Result<bool> {
        Ok(self.directory.join(key).exists())
    }

    fn prefetch(&mut self, _: &str, _: Range<u64>) {}

    fn read(&mut self, key: &str, range: Range<u64>) -> Result<Found<Bytes>> {
        let object = fs::read(self.directory.join(key))
            .map(Bytes::from)
            .map_err(|_| Unusable::Missing);
        Ok(object
            .map(|object| object.slice(range.start as usize..object.len().min(range.end as usize))))
    }

    fn put(&mut self, key: &str, data: Parts) -> Result<()> {
        let path = self.directory.join(key);
        fs::create_dir_all(path.parent().expect("a folder")).expect("a writable directory");
        fs::write(path, data.to_bytes()).expect("a writable directory");
        Ok(())
    }

    fn try_put(&mut self, key: &str, data: Parts) -> Result<()> {
        self.put(key, data)
    }

    fn put_new(&mut self, key: &str, data: Bytes) -> Result<Bytes> {
        self.put(key, data.clone().into()).map(|()| data)
    }

    fn start_put(&mut self, key: String, data: Parts) -> Result<()> {
        self.put(&key, data)
    }

    fn finish_puts(&mut self) -> Result<()> {
        Ok(())
    }

    fn delete(&mut self, _: Vec<String>) -> Result<()> {
        unreachable!("a writer deletes nothing")
    }
}
