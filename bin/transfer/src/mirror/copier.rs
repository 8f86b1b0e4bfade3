//! Joins the reader to the writers. Each broker of either cluster proceeds at its own pace.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use trialog_client::{Client, Error, Result, TopicPartition};
use trialog_transfer_core::io::Fetched;
use trialog_transfer_core::io::Response;
use trialog_transfer_core::mirror::{Comparison, Followed, Pending, compare_logs};
use trialog_transfer_core::topic::partition;

use crate::lanes::Lanes;
use crate::reader::{self, POLL_INTERVAL, Reader};
use crate::report::Reporter;
use crate::router::Router;
use crate::target::writer::{self, Writer};
use crate::{client_error, now_ms, topics};

/// The delay between two attempts to open partitions.
const OPEN_INTERVAL: Duration = Duration::from_millis(250);
/// Nothing more is fetched for a broker of the target while so much waits for it.
const WAITING_BYTES_MAX: usize = 4 << 20;

/// The topics that are being copied. No thread sends a request while it has the lock.
#[derive(Clone, Default)]
pub struct Topics(Arc<Mutex<BTreeMap<String, Followed>>>);

pub struct Copier {
    pub topics: Topics,
    pub bytes: u64,
    pub skipped_offsets: i64,
    reporter: Reporter,
    reader: Reader,
    router: Router,
    writers: Lanes<Writer, Done>,
    /// The partitions in a writer's job, each with the start of its import, which identifies that.
    busy: BTreeMap<TopicPartition, i64>,
    /// The sizes of the runs that wait.
    waiting: BTreeMap<TopicPartition, usize>,
    open_at: Instant,
}

/// The work for one broker of the target.
#[derive(Default)]
struct Job {
    closed: Vec<TopicPartition>,
    runs: BTreeMap<TopicPartition, Pending>,
}

struct Done {
    job: Job,
    opened: BTreeMap<TopicPartition, (i64, Bytes)>,
    committed: Vec<TopicPartition>,
    result: Result<()>,
}

impl Topics {
    pub fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Followed>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Compares the logs in which nothing else shows that a topic without an id is the same.
    pub fn compare(&self, source: &mut Client, target: &mut Client) -> Result<()> {
        let uncompared = Vec::from_iter(self.lock().iter().flat_map(|(name, topic)| {
            topic
                .uncompared()
                .into_iter()
                .map(|index| partition(name, index))
        }));
        for partition in uncompared {
            let partitions = std::slice::from_ref(&partition);
            let start = topics::starts(source, partitions)?[&partition]
                .max(topics::starts(target, partitions)?[&partition]);
            let read = |client: &mut Client, offset| match reader::fetch_one(
                client,
                &partition,
                trialog_wire::ids::Uuid::ZERO,
                offset,
            )? {
                Response::Records { block, .. } => Ok::<_, Error>(block),
                Response::Diverged { .. } | Response::OutOfRange { .. } => Ok(Bytes::new()),
            };
            let original = read(source, start)?;
            let first = trialog_wire::wire::batch::BatchHeader::decode(&original);
            let comparison = match first {
                Ok(header) => {
                    compare_logs(&original, &read(target, header.base_offset.0.max(start))?)
                }
                Err(_) => Comparison::Unknown,
            };
            if let Some(topic) = self.lock().get_mut(partition.topic.as_str()) {
                topic.on_compared(partition.index, comparison);
            }
        }
        Ok(())
    }
}

impl Copier {
    pub fn new(source: &Client, target: &Client, reporter: &Reporter) -> Copier {
        Copier {
            topics: Topics::default(),
            bytes: 0,
            skipped_offsets: 0,
            reporter: reporter.clone(),
            reader: Reader::new(source),
            router: Router::new(target),
            writers: Lanes::new(),
            busy: BTreeMap::new(),
            waiting: BTreeMap::new(),
            open_at: Instant::now(),
        }
    }

    /// Copies what it can. The error concerns some partitions, which a later round tries again.
    pub fn round(&mut self) -> Result<()> {
        let (shared, mut errors) = (self.topics.clone(), Vec::new());
        std::thread::park_timeout(POLL_INTERVAL);
        let topics = &mut *shared.lock();
        for done in self.writers.finished() {
            errors.extend(self.on_done(topics, done).err());
        }
        for fetched in self.reader.receive() {
            errors.extend(self.on_fetched(topics, &fetched).err());
        }
        self.router.refresh();
        errors.extend(self.start_jobs(topics).err());
        let full = self.full_brokers(topics);
        let mut fetches = Vec::from_iter(
            topics
                .iter()
                .flat_map(|(name, topic)| topic.fetches(name, now_ms())),
        );
        fetches.retain(|fetch| {
            matches!(self.router.route(&fetch.partition, None), Ok(Some((broker, _))) if !full.contains(broker))
        });
        for failed in self.reader.send(fetches) {
            errors.extend(self.on_fetched(topics, &failed).err());
        }
        self.router.refresh();
        Error::most_severe(errors)
    }

    fn on_fetched(
        &mut self,
        topics: &mut BTreeMap<String, Followed>,
        fetched: &Fetched,
    ) -> Result<()> {
        let partition = &fetched.fetch.partition;
        let Some(topic) = topics.get_mut(partition.topic.as_str()) else {
            return Ok(());
        };
        let bytes = topic
            .on_fetched(&mut self.reporter, fetched)
            .map_err(client_error)?;
        self.bytes += bytes as u64;
        self.skipped_offsets = self
            .skipped_offsets
            .saturating_add(std::mem::take(&mut topic.skipped_offsets));
        if bytes > 0 {
            self.waiting.insert(partition.clone(), bytes);
        }
        Ok(())
    }

    fn on_done(&mut self, topics: &mut BTreeMap<String, Followed>, mut done: Done) -> Result<()> {
        for partition in done.job.closed.iter().chain(done.job.runs.keys()) {
            let started_ms = self.busy.remove(partition);
            let topic = topics.get_mut(partition.topic.as_str());
            let Some(topic) = topic.filter(|topic| Some(topic.import.started_ms) == started_ms)
            else {
                continue;
            };
            let is_committed = done.committed.binary_search(partition).is_ok();
            if let Some((end, tail)) = done.opened.remove(partition) {
                topic.on_opened(partition.index, end, &tail);
            } else if let Some(pending) = done.job.runs.get(partition).filter(|_| is_committed) {
                topic.on_imported(partition.index, pending.run.to);
            } else {
                topic.on_import_failed(partition.index);
                self.router.doubt(partition);
            }
        }
        done.result
    }

    fn start_jobs(&mut self, topics: &mut BTreeMap<String, Followed>) -> Result<()> {
        let (mut jobs, mut result) = (BTreeMap::<String, Job>::new(), Ok(()));
        let is_opening = Instant::now() >= self.open_at;
        for (name, topic) in topics {
            let closed = (0..topic.source.partitions)
                .filter(|index| is_opening && topic.end(*index).is_none());
            for index in Vec::from_iter(closed.chain(topic.importable())) {
                let partition = partition(name, index);
                let broker = match self.router.route(&partition, None) {
                    Ok(Some((broker, _)))
                        if !self.writers.is_busy(broker) && !self.busy.contains_key(&partition) =>
                    {
                        broker
                    }
                    Ok(_) => continue,
                    Err(error) => {
                        result = Err(error);
                        continue;
                    }
                };
                let job = jobs.entry(broker.to_owned()).or_default();
                self.busy.insert(partition.clone(), topic.import.started_ms);
                match topic.take_run(index) {
                    Some(pending) => drop(job.runs.insert(partition, pending)),
                    None => job.closed.push(partition),
                }
            }
        }
        for (broker, job) in jobs {
            if !job.closed.is_empty() {
                self.open_at = Instant::now() + OPEN_INTERVAL;
            }
            let new = || Writer::new(&self.router.client);
            self.writers
                .start(&broker, new, move |writer| job.run(writer));
        }
        result
    }

    /// The brokers of the target that enough waits for.
    fn full_brokers(&mut self, topics: &BTreeMap<String, Followed>) -> BTreeSet<String> {
        self.waiting.retain(|partition, _| {
            topics
                .get(partition.topic.as_str())
                .is_some_and(|topic| topic.is_waiting(partition.index))
        });
        let mut sizes = BTreeMap::<String, usize>::new();
        for (partition, bytes) in &self.waiting {
            if let Ok(Some((broker, _))) = self.router.route(partition, None) {
                *sizes.entry(broker.to_owned()).or_default() += bytes;
            }
        }
        sizes.retain(|_, bytes| *bytes >= WAITING_BYTES_MAX);
        sizes.into_keys().collect()
    }
}

impl Job {
    fn run(self, writer: &mut Writer) -> Done {
        let (mut blocks, mut errors) = (BTreeMap::new(), Vec::new());
        for (partition, Pending { run, is_after_hole }) in &self.runs {
            let needs_aborts = *is_after_hole && run.from > 0;
            let aborts = needs_aborts.then(|| writer::aborts(&mut writer.client, partition));
            match aborts
                .transpose()
                .and_then(|aborts| writer::blocks(partition, run, &aborts.unwrap_or_default()))
            {
                Ok(own) => drop(blocks.insert(partition.clone(), own)),
                Err(error) => errors.push(error),
            }
        }
        let (committed, opened) = (writer.write(&blocks), writer.open(&self.closed));
        errors.extend(writer.take_error().err());
        if !errors.is_empty() {
            writer.client.reset_routes();
        }
        Done {
            job: self,
            opened,
            committed,
            result: Error::most_severe(errors),
        }
    }
}
