//! Writes a dead letter to the default topic for each record that has used up its attempts in a
//! group that names no topic. Kafka drops such a record without a trace.
//!
//! No operator has chosen this topic, so it must never hold a group back or reveal a record. The
//! record is therefore complete at once, as in Kafka, and its letter has only the headers. The
//! letters wait in memory, independently of their share partitions. Those that cannot be written
//! are reported and dropped.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use trialog_base::config::{Config, broker_key};
use trialog_base::event::{Delivery, Event, ShareEvent};
use trialog_base::io::{Component, Cx, Effect};
use trialog_base::time::Instant;
use trialog_base::work::dead_letters::{DeadLetters, Letter};
use trialog_base::work::{Job, RecordsFault};
use trialog_partition::LocalLogs;
use trialog_producer::{InternalProducer, Outcome};
use trialog_wire::ids::Offset;
use trialog_wire::{Parts, Str};

use super::dead_letters::{BATCH_BYTES, LETTERS_PER_BATCH};
use super::destination::{Destination, Obstacle};
use super::{LoadId, Resources};
use crate::window::{Exhausted, report};

/// The name of the topic, after `errors.deadletterqueue.topic.name.prefix`.
const NAME: &str = "default";
/// The most letters that wait.
const LETTERS_MAX: usize = 100_000;
/// The most share partitions that have letters waiting.
const SOURCES_MAX: usize = 5_000;
const RETRY_BACKOFF: Duration = Duration::from_millis(500);
/// How long a transient failure is retried. This outlasts the creation of the topic, and a failover
/// of its leader.
const RETRY_PERIOD: Duration = Duration::from_secs(30);

/// The name of the default topic.
#[must_use]
pub fn default_topic(config: &Config) -> Str {
    format!(
        "{}{NAME}",
        config.errors_deadletterqueue_topic_name_prefix()
    )
    .into()
}

/// A share partition, by the names that its letters carry.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Source {
    pub group: Str,
    pub topic: Str,
    pub partition: i32,
}

/// The letters of one broker. It writes one batch at a time.
#[derive(Clone, Debug, Default)]
pub(super) struct DefaultLetters {
    /// The delivery count of each record, by its offset. No inner map is empty.
    waiting: BTreeMap<Source, BTreeMap<i64, i16>>,
    /// The number of letters in `waiting`.
    count: usize,
    stage: Stage,
    /// The first failure since letters were last written or dropped.
    failing_since: Option<Instant>,
}

#[derive(Clone, Debug, Default)]
enum Stage {
    #[default]
    Idle,
    Building(Batch),
    Built(Batch, Bytes),
    Sending(Batch),
    Backoff(Instant),
}

/// Letters that stay in `waiting` until they are committed.
#[derive(Clone, Debug)]
struct Batch {
    source: Source,
    destination: Destination,
    offsets: Vec<i64>,
}

impl DefaultLetters {
    /// The id that marks the jobs and sends of these letters. No share partition has this id.
    pub const ID: LoadId = LoadId(0);

    /// Queues a letter for each of `records`, as far as there is space.
    pub fn add(&mut self, cx: &mut Cx, source: Source, records: Exhausted) {
        let Range { start, end } = records.offsets;
        let has_space = self.waiting.len() < SOURCES_MAX || self.waiting.contains_key(&source);
        let space = if has_space {
            LETTERS_MAX - self.count
        } else {
            0
        };
        let taken_end = end.min(start.saturating_add(space as i64));
        if taken_end < end {
            let reason = "too many letters are waiting";
            report_skipped(cx, &source, taken_end, end - taken_end, reason);
        }
        if start < taken_end {
            let waiting = self.waiting.entry(source).or_default();
            let before = waiting.len();
            waiting.extend((start..taken_end).map(|offset| (offset, records.delivery_count)));
            self.count += waiting.len() - before;
        }
    }

    /// Starts the next step of the current batch, or the next batch.
    pub fn advance(
        &mut self,
        cx: &mut Cx,
        logs: &mut LocalLogs,
        resources: &mut Resources,
        producer: &mut InternalProducer,
    ) {
        match std::mem::take(&mut self.stage) {
            Stage::Idle => self.build(cx, logs, resources),
            Stage::Built(batch, bytes) => {
                let partition = batch.destination.partition;
                let send = producer.send(cx, logs, Component::Share, partition, bytes);
                resources.sends.insert(send, DefaultLetters::ID);
                self.stage = Stage::Sending(batch);
            }
            waiting => self.stage = waiting,
        }
    }

    pub fn on_built(&mut self, cx: &mut Cx, built: Result<(Bytes, Offset), RecordsFault>) {
        let Stage::Building(mut batch) = std::mem::take(&mut self.stage) else {
            unreachable!("a job result has a batch");
        };
        match built {
            Ok((bytes, end)) => {
                batch.offsets.retain(|offset| *offset < end.0);
                self.stage = Stage::Built(batch, bytes);
            }
            Err(fault) => self.on_failure(cx, &Obstacle::lasting(fault.message), None),
        }
    }

    pub fn on_sent(&mut self, cx: &mut Cx, outcome: Outcome) {
        let Stage::Sending(batch) = std::mem::take(&mut self.stage) else {
            unreachable!("an outcome has a batch");
        };
        if let Err(error) = outcome {
            let obstacle = Obstacle {
                reason: format!("the write to the default dead-letter topic failed with {error}"),
                is_transient: error.is_retriable(),
            };
            return self.on_failure(cx, &obstacle, Some(&batch.source));
        }
        report(cx, Delivery::DeadLettered, batch.offsets.len() as i64);
        self.failing_since = None;
        self.count -= batch.offsets.len();
        let waiting = self.waiting.get_mut(&batch.source).expect("they wait");
        for offset in &batch.offsets {
            waiting.remove(offset);
        }
        if waiting.is_empty() {
            self.waiting.remove(&batch.source);
        }
    }

    pub fn retry_at(&self) -> Option<Instant> {
        match self.stage {
            Stage::Backoff(until) => Some(until),
            _ => None,
        }
    }

    pub fn on_wakeup(&mut self, now: Instant) {
        if self.retry_at().is_some_and(|at| at <= now) {
            self.stage = Stage::Idle;
        }
    }

    fn build(&mut self, cx: &mut Cx, logs: &LocalLogs, resources: &mut Resources) {
        let Some((source, waiting)) = self.waiting.first_key_value() else {
            return;
        };
        let config = logs.config;
        let name = default_topic(config);
        // Only an operator's explicit value forbids the creation.
        let auto_create = broker_key::ERRORS_DEADLETTERQUEUE_AUTO_CREATE_TOPICS_ENABLE;
        let may_create = !config.set().contains_key(auto_create.name)
            || config.errors_deadletterqueue_auto_create_topics_enable();
        let found = Destination::find(logs, resources, &name, source.partition, may_create);
        let destination = match found {
            Ok(destination) => destination,
            Err(obstacle) => return self.on_failure(cx, &obstacle, None),
        };
        let letters = waiting.iter().take(cx.chunks.items(LETTERS_PER_BATCH));
        let letters = Vec::from_iter(letters.map(|(&offset, &delivery_count)| Letter {
            offset,
            delivery_count,
            is_rejected: false,
        }));
        self.stage = Stage::Building(Batch {
            source: source.clone(),
            destination,
            offsets: letters.iter().map(|letter| letter.offset).collect(),
        });
        let job = DeadLetters {
            group: source.group.clone(),
            topic: source.topic.clone(),
            partition: source.partition,
            letters,
            originals: Parts::new(),
            timestamp: cx.now.wall.0,
            max_bytes: BATCH_BYTES.min(destination.max_bytes),
            copy_bytes_max: destination.max_bytes,
        };
        cx.out.push(Effect::Work {
            token: resources.jobs.wait(DefaultLetters::ID),
            job: Job::DeadLetters(Box::new(job)),
        });
    }

    /// Retries for a while if that can help. Otherwise drops all letters, because they share the
    /// topic, or `only` the letters of one source: the letters of other sources may go to a
    /// partition that works.
    fn on_failure(&mut self, cx: &mut Cx, obstacle: &Obstacle, only: Option<&Source>) {
        let now = cx.now.mono;
        let since = *self.failing_since.get_or_insert(now);
        if obstacle.is_transient && now.since(since) < RETRY_PERIOD {
            self.stage = Stage::Backoff(now + RETRY_BACKOFF);
            return;
        }
        self.failing_since = None;
        self.stage = Stage::Idle;
        let is_affected = |source: &Source, _: &mut _| only.is_none_or(|only| only == source);
        for (source, letters) in self.waiting.extract_if(.., is_affected) {
            self.count -= letters.len();
            if let Some(first) = letters.keys().next() {
                report_skipped(cx, &source, *first, letters.len() as i64, &obstacle.reason);
            }
        }
    }
}

fn report_skipped(cx: &mut Cx, source: &Source, first: i64, count: i64, reason: &str) {
    report(cx, Delivery::DeadLetterSkipped, count);
    cx.out.event(Event::Share(ShareEvent::DeadLettersSkipped {
        group: source.group.clone(),
        log: format!("{}-{}", source.topic, source.partition),
        first,
        count: count.unsigned_abs(),
        reason: reason.to_owned(),
    }));
}

#[cfg(test)]
mod tests {
    use trialog_base::io::Effects;
    use trialog_base::mutant::Mutants;
    use trialog_base::rng::Rng;
    use trialog_base::time::Now;

    use super::*;

    fn skipped(cx: &Cx) -> Vec<(i64, u64)> {
        let events = cx.out.events.iter().filter_map(|event| match event {
            Event::Share(ShareEvent::DeadLettersSkipped { first, count, .. }) => {
                Some((*first, *count))
            }
            _ => None,
        });
        events.collect()
    }

    #[test]
    fn letters_are_dropped_beyond_the_limit_and_after_the_retries() {
        let (mut out, rng, mut mutants) = (Effects::default(), Rng::new([0; 32]), Mutants::NONE);
        let cx = &mut Cx::new(Now::default(), &mut out, &rng, &mut mutants);
        let source = Source {
            group: "g".into(),
            topic: "t".into(),
            partition: 0,
        };
        let records = Exhausted {
            offsets: 0..100_002,
            delivery_count: 5,
        };
        let mut queue = DefaultLetters::default();
        queue.add(cx, source, records);
        let outage = Obstacle {
            reason: "no leader".to_owned(),
            is_transient: true,
        };
        queue.on_failure(cx, &outage, None);
        assert_eq!(queue.retry_at(), Some(cx.now.mono + RETRY_BACKOFF));
        assert_eq!(skipped(cx), [(100_000, 2)]);

        cx.now.mono = cx.now.mono + RETRY_PERIOD;
        queue.on_failure(cx, &outage, None);
        assert_eq!((queue.retry_at(), queue.count), (None, 0));
        assert_eq!(skipped(cx), [(100_000, 2), (0, 100_000)]);
    }
}
