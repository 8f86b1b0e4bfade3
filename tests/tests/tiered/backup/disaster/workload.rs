//! Three librdkafka applications, and the history of what the cluster has acknowledged to them.
//!
//! A time in the history is taken after the response, so it is never too early.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, mpsc};
use std::thread;
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::error::{KafkaError, KafkaResult};
use rdkafka::message::Message;
use rdkafka::producer::{BaseProducer, BaseRecord, DeliveryResult, Producer, ProducerContext};
use rdkafka::{ClientContext, Offset, TopicPartitionList};
use trialog_tests::broker::full_or_smoke;
use trialog_tests::ledger::{Commits, Ledger};
use trialog_tests::wait::until;

use crate::tiered::backup::harness::now_ms;
use crate::tiered::backup::harness::reader::{self, COMMITTED, text};

/// An idempotent producer writes it, and both groups read it.
pub const INPUT: &str = "input";
/// A committed value is the offset of a record in the same partition of the input.
pub const OUTPUT: &str = "output";
/// Compacted, with one partition.
pub const STATE: &str = "state";
pub const PARTITIONS: i32 = 3;
pub const PLAIN_GROUP: &str = "plain";
pub const TRANSACTIONAL_GROUP: &str = "transactional";
/// The value of the outputs that are aborted on purpose.
pub const ABORTED: &str = "aborted";

/// After this time an application starts again, or notices that the test has ended.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// The pause that limits the rate of each application.
const PACE: Duration = Duration::from_millis(100);
const TRANSACTION_RECORDS_MAX: usize = 1000;

#[derive(Default)]
pub struct History {
    /// By topic.
    pub ledgers: BTreeMap<String, Ledger<Written>>,
    pub plain_commits: Commits,
    pub transactional_commits: Commits,
    /// By partition, the highest offset that the plain group has tried to commit.
    pub processed: BTreeMap<i32, i64>,
    aborts: usize,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Written {
    pub key: Option<String>,
    pub value: Option<String>,
    pub time_ms: i64,
}

/// Dropping it ends the applications.
pub struct Workload(Context);

impl Workload {
    pub fn start(bootstrap: &str) -> Workload {
        let context = Context {
            bootstrap: bootstrap.to_owned(),
            history: Arc::default(),
            is_over: Arc::default(),
        };
        let applications: [fn(&Context) -> KafkaResult<()>; 3] = [produce, transform, consume];
        for application in applications {
            let context = context.clone();
            // The threads are not joined: a commit to a dead cluster may block forever.
            thread::spawn(move || {
                while context.is_running()
                    && let Err(error) = application(&context)
                {
                    eprintln!("an application has failed: {error}");
                    thread::sleep(PACE);
                }
            });
        }
        Workload(context)
    }

    /// Waits until transactions were committed and aborted, and the plain group has committed.
    pub fn await_progress(&self) {
        let counts = || {
            let history = self.0.history();
            [
                history.transactional_commits.count(),
                history.aborts,
                history.plain_commits.count(),
            ]
        };
        let before = counts();
        until("all applications have made progress", || {
            counts()
                .into_iter()
                .zip(before)
                .all(|(count, before)| count >= before + 2)
        });
    }

    pub fn finish(self) -> History {
        std::mem::take(&mut *self.0.history())
    }
}

impl Drop for Workload {
    fn drop(&mut self) {
        self.0.is_over.store(true, Relaxed);
    }
}

#[derive(Clone)]
struct Context {
    bootstrap: String,
    history: Arc<Mutex<History>>,
    is_over: Arc<AtomicBool>,
}

impl Context {
    fn is_running(&self) -> bool {
        !self.is_over.load(Relaxed)
    }

    fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().expect("no thread has panicked")
    }

    fn producer(&self, property: &str, value: &str) -> KafkaResult<BaseProducer<Context>> {
        reader::config(&self.bootstrap)
            .set(property, value)
            .create_with_context(self.clone())
    }
}

impl ClientContext for Context {}

impl ProducerContext for Context {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        if let Ok(message) = result {
            let written = Written {
                key: message.key().map(text),
                value: message.payload().map(text),
                time_ms: now_ms(),
            };
            let mut history = self.history();
            let ledger = history
                .ledgers
                .entry(message.topic().to_owned())
                .or_default();
            ledger.acknowledge((message.partition(), message.offset()), written);
        }
    }
}

/// Writes the input and the state, in which every fifth key is never overwritten.
fn produce(context: &Context) -> KafkaResult<()> {
    let producer = context.producer("enable.idempotence", "true")?;
    let mut number: i32 = 0;
    while context.is_running() {
        for _ in 0..full_or_smoke(150, 30) {
            let value = number.to_string();
            let padded = format!("{value:.<500}");
            send(
                &producer,
                BaseRecord::to(INPUT)
                    .partition(number % PARTITIONS)
                    .payload(padded.as_str()),
            )?;
            let key = if number % 5 == 1 { number } else { number % 20 }.to_string();
            let mut update = BaseRecord::to(STATE).partition(0).key(key.as_str());
            update.payload = (number % 7 != 3).then_some(value.as_str());
            send(&producer, update)?;
            number += 1;
        }
        producer.poll(PACE);
        producer.flush(REQUEST_TIMEOUT)?;
    }
    Ok(())
}

/// Consumes, transforms and produces. Every other transaction is first tried and aborted.
fn transform(context: &Context) -> KafkaResult<()> {
    let producer = Arc::new(context.producer("transactional.id", "transformer")?);
    producer.init_transactions(REQUEST_TIMEOUT)?;
    let consumer = reader::consumer(&context.bootstrap, TRANSACTIONAL_GROUP, COMMITTED);
    let mut assignment = TopicPartitionList::new();
    assignment.add_partition_range(INPUT, 0, PARTITIONS - 1);
    consumer.assign(&assignment)?;
    let mut aborts_first = true;
    while context.is_running() {
        let inputs = poll_inputs(&consumer, TRANSACTION_RECORDS_MAX);
        if inputs.is_empty() {
            continue;
        }
        let offsets = next_offsets(&inputs);
        let write = |output: fn(i64) -> String| -> KafkaResult<()> {
            producer.begin_transaction()?;
            for &(partition, offset) in &inputs {
                let value = output(offset);
                send(
                    &producer,
                    BaseRecord::to(OUTPUT)
                        .partition(partition)
                        .payload(value.as_str()),
                )?;
            }
            producer.flush(REQUEST_TIMEOUT)?;
            send_offsets(&producer, &consumer, offset_list(&offsets)?)
        };
        if aborts_first {
            write(|_| ABORTED.to_owned())?;
            producer.abort_transaction(REQUEST_TIMEOUT)?;
            context.history().aborts += 1;
        }
        aborts_first = !aborts_first;
        write(|offset| offset.to_string())?;
        producer.commit_transaction(REQUEST_TIMEOUT)?;
        context
            .history()
            .transactional_commits
            .acknowledge(now_ms(), offsets);
    }
    Ok(())
}

/// It falls behind, so that offsets which were restored at the log end would skip records.
fn consume(context: &Context) -> KafkaResult<()> {
    let consumer = reader::consumer(&context.bootstrap, PLAIN_GROUP, COMMITTED);
    consumer.subscribe(&[INPUT])?;
    while context.is_running() {
        let offsets = next_offsets(&poll_inputs(&consumer, 10));
        for (&partition, &offset) in &offsets {
            let mut history = context.history();
            let processed = history.processed.entry(partition).or_default();
            *processed = offset.max(*processed);
        }
        if !offsets.is_empty()
            && consumer
                .commit(&offset_list(&offsets)?, CommitMode::Sync)
                .is_ok()
        {
            context
                .history()
                .plain_commits
                .acknowledge(now_ms(), offsets);
        }
    }
    Ok(())
}

/// If the group's coordinator dies, this call can ignore its timeout and wait for that broker
/// forever (librdkafka #5511 and #5456). The application then starts again with a new producer.
fn send_offsets(
    producer: &Arc<BaseProducer<Context>>,
    consumer: &BaseConsumer,
    offsets: TopicPartitionList,
) -> KafkaResult<()> {
    let (producer, group) = (
        Arc::clone(producer),
        consumer.group_metadata().expect("a group"),
    );
    let (sender, result) = mpsc::channel();
    thread::spawn(move || {
        drop(sender.send(producer.send_offsets_to_transaction(&offsets, &group, REQUEST_TIMEOUT)));
    });
    result
        .recv_timeout(REQUEST_TIMEOUT)
        .unwrap_or(Err(KafkaError::Canceled))
}

fn send(producer: &BaseProducer<Context>, record: BaseRecord<'_, str, str>) -> KafkaResult<()> {
    producer.send(record).map_err(|(error, _)| error)
}

/// The partitions and offsets of the records that have arrived. The consumer retries its errors.
fn poll_inputs(consumer: &BaseConsumer, limit: usize) -> Vec<(i32, i64)> {
    thread::sleep(PACE);
    let messages = std::iter::from_fn(|| consumer.poll(Duration::from_millis(1))).flatten();
    messages
        .take(limit)
        .map(|message| (message.partition(), message.offset()))
        .collect()
}

fn next_offsets(inputs: &[(i32, i64)]) -> BTreeMap<i32, i64> {
    let mut offsets = BTreeMap::new();
    for &(partition, offset) in inputs {
        offsets.insert(partition, offset + 1);
    }
    offsets
}

fn offset_list(offsets: &BTreeMap<i32, i64>) -> KafkaResult<TopicPartitionList> {
    let mut list = TopicPartitionList::new();
    for (&partition, &offset) in offsets {
        list.add_partition_offset(INPUT, partition, Offset::Offset(offset))?;
    }
    Ok(list)
}
