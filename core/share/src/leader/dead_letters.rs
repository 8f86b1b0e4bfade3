//! Writes the dead letters of a share partition whose group names a topic, one batch at a time. KIP-1191.
//!
//! A record is stored as archiving before its letter is produced, and as archived afterwards. So each gets at least one letter, and may get
//! another after a failure. If the letter cannot be written, the record is kept and the reason reported; Kafka drops it.

use std::time::Duration;

use bytes::Bytes;
use trialog_base::decision;
use trialog_base::decision::Subject;
use trialog_base::event::{Delivery, Event, Level, ShareEvent};
use trialog_base::io::{Component, Cx, Effect};
use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_base::work::dead_letters::{DeadLetters, Letter};
use trialog_base::work::{Job, RecordsFault};
use trialog_log::Records;
use trialog_partition::LocalLogs;
use trialog_producer::{InternalProducer, Outcome};
use trialog_wire::ids::Offset;
use trialog_wire::{ErrorCode, Parts};

use super::destination::Destination;
use super::{Purpose, Resources, SharePartition};
use crate::Mutant;
use crate::window::report;

pub(super) const LETTERS_PER_BATCH: usize = 500;
/// The size of a read of the originals, and the most for a batch of several letters.
pub(super) const BATCH_BYTES: usize = 1 << 20;
/// No further batch is started while a broker has this many in flight.
const SENDS_MAX: usize = 64;
const RETRY_BACKOFF: Duration = Duration::from_secs(1);
/// The pause while the broker is busy with other batches, or a new leader learns its high watermark.
const BUSY_BACKOFF: Duration = Duration::from_millis(100);

/// What a batch holds. A record that cannot be copied moves it one step down, so that it does not block the partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    All,
    First,
    FirstWithoutCopy,
}

/// The progress of the current batch.
#[derive(Clone, Debug, Default)]
pub(super) enum Stage {
    #[default]
    Idle,
    Reading(Destination, Box<DeadLetters>),
    Building {
        destination: Destination,
        letters: Vec<Letter>,
        has_copies: bool,
    },
    Narrowed(Scope),
    Built(Destination, Vec<Letter>, Bytes),
    Sending(Vec<Letter>),
    Backoff(Instant),
}

impl Stage {
    pub fn retry_at(&self) -> Option<Instant> {
        match self {
            Stage::Backoff(until) => Some(*until),
            _ => None,
        }
    }
}

impl SharePartition {
    pub(super) fn advance_dead_letters(
        &mut self,
        cx: &mut Cx,
        logs: &mut LocalLogs,
        resources: &mut Resources,
        producer: &mut InternalProducer,
    ) {
        match std::mem::take(&mut self.dead_letters) {
            Stage::Idle => self.start_dead_letters(cx, logs, resources, Scope::All),
            Stage::Narrowed(scope) => self.start_dead_letters(cx, logs, resources, scope),
            Stage::Built(destination, letters, batch) => {
                let send = producer.send(cx, logs, Component::Share, destination.partition, batch);
                resources.sends.insert(send, self.id);
                self.dead_letters = Stage::Sending(letters);
            }
            waiting => self.dead_letters = waiting,
        }
    }

    fn start_dead_letters(
        &mut self,
        cx: &mut Cx,
        logs: &mut LocalLogs,
        resources: &mut Resources,
        scope: Scope,
    ) {
        let count = if scope == Scope::All {
            cx.chunks.items(LETTERS_PER_BATCH)
        } else {
            1
        };
        let letters = Vec::from_iter(self.window.dead_letters().take(count));
        let Some(first) = letters.first().map(|letter| letter.offset) else {
            return;
        };
        let destination = self.settings.dead_letter_topic.as_ref().map(|topic| {
            let may_create = logs
                .config
                .errors_deadletterqueue_auto_create_topics_enable();
            Destination::find(logs, resources, topic, self.key.partition, may_create)
        });
        mutate!(cx.mutants, Mutant::ArchiveWithoutDeadLetter if matches!(destination, Some(Err(_)))
            => let destination = None);
        let destination = match destination {
            Some(Ok(destination)) => destination,
            Some(Err(obstacle)) => return self.on_blocked(cx, obstacle.reason),
            // The operator has turned the dead-letter queue off.
            None => {
                self.warn(cx, &format!("skips {} pending dead letters from offset {first}: its dead-letter topic is unset, or share.version is below 2", letters.len()));
                decision!(
                    cx.out,
                    Subject::Group(self.key.group.clone()),
                    "archives records without dead letters",
                    "it has no dead-letter topic",
                    partition = format!("{}-{}", self.topic, self.key.partition),
                    from = first,
                    count = letters.len(),
                    dead_letter_topic = self.settings.dead_letter_topic
                );
                return self.window.archive(&letters);
            }
        };
        let log = logs
            .view(self.log)
            .map_or(0..0, |view| view.log_start.0..view.end.0);
        let high_watermark = logs
            .partitions
            .of(self.log)
            .map_or(0, |replica| replica.high_watermark().0);
        let copies = self.settings.copies_dead_letters
            && log.contains(&first)
            && scope != Scope::FirstWithoutCopy;
        if !resources.may_read()
            || resources.sends.len() >= SENDS_MAX
            || (copies && first >= high_watermark)
        {
            self.dead_letters = Stage::Backoff(cx.now.mono + BUSY_BACKOFF);
            return;
        }
        let mut job = Box::new(DeadLetters {
            group: self.key.group.clone(),
            topic: self.topic.clone(),
            partition: self.key.partition,
            letters,
            originals: Parts::new(),
            timestamp: cx.now.wall.0,
            max_bytes: BATCH_BYTES.min(destination.max_bytes),
            copy_bytes_max: destination.max_bytes,
        });
        if copies {
            self.dead_letters = Stage::Reading(destination, job);
            return self.read(
                cx,
                logs,
                resources,
                Purpose::DeadLetters,
                first,
                BATCH_BYTES,
            );
        }
        // Retention has deleted these originals, but later letters may still get their copies.
        job.letters
            .retain(|letter| first >= log.start || letter.offset < log.start);
        self.build(cx, resources, destination, job);
    }

    /// The originals are on their way from the object store.
    pub(super) fn postpone_dead_letters(&mut self, cx: &Cx) {
        self.dead_letters = Stage::Backoff(cx.now.mono + BUSY_BACKOFF);
    }

    pub(super) fn on_originals_read(
        &mut self,
        cx: &mut Cx,
        resources: &mut Resources,
        outcome: Result<Records, ErrorCode>,
    ) {
        let Stage::Reading(destination, mut job) = std::mem::take(&mut self.dead_letters) else {
            return;
        };
        match outcome {
            Ok(records) => {
                // A read that returns nothing shows that compaction has removed the first record.
                let covered = job
                    .letters
                    .partition_point(|letter| letter.offset < records.next.0);
                job.letters.truncate(covered.max(1));
                job.originals = records.parts;
                self.build(cx, resources, destination, job);
            }
            Err(error) => self.on_blocked(cx, format!("reading the records failed with {error}")),
        }
    }

    fn build(
        &mut self,
        cx: &mut Cx,
        resources: &mut Resources,
        destination: Destination,
        job: Box<DeadLetters>,
    ) {
        self.dead_letters = Stage::Building {
            destination,
            letters: job.letters.clone(),
            has_copies: !job.originals.is_empty(),
        };
        cx.out.push(Effect::Work {
            token: resources.jobs.wait(self.id),
            job: Job::DeadLetters(job),
        });
    }

    pub(super) fn on_dead_letters_built(
        &mut self,
        cx: &mut Cx,
        built: Result<(Bytes, Offset), RecordsFault>,
    ) {
        let Stage::Building {
            destination,
            mut letters,
            has_copies,
        } = std::mem::take(&mut self.dead_letters)
        else {
            return;
        };
        match built {
            // Only a batch of one letter can exceed the limit.
            Ok((batch, _)) if has_copies && batch.len() > destination.max_bytes => {
                self.omit_copy(cx, letters[0], "it exceeds the topic's max.message.bytes")
            }
            Err(_) if has_copies && letters.len() > 1 => {
                self.dead_letters = Stage::Narrowed(Scope::First)
            }
            Err(fault) if has_copies => self.omit_copy(cx, letters[0], &fault.message),
            Ok((batch, end)) => {
                letters.retain(|letter| letter.offset < end.0);
                self.dead_letters = Stage::Built(destination, letters, batch);
            }
            Err(fault) => self.on_blocked(cx, fault.message),
        }
    }

    pub(super) fn on_dead_letters_sent(&mut self, cx: &mut Cx, outcome: Outcome) {
        let Stage::Sending(letters) = std::mem::take(&mut self.dead_letters) else {
            return;
        };
        match outcome {
            Ok(_) => {
                report(cx, Delivery::DeadLettered, letters.len() as i64);
                self.window.archive(&letters);
            }
            Err(error) => self.on_blocked(
                cx,
                format!("the write to the dead-letter topic failed with {error}"),
            ),
        }
    }

    fn omit_copy(&mut self, cx: &mut Cx, letter: Letter, reason: &str) {
        self.dead_letters = Stage::Narrowed(Scope::FirstWithoutCopy);
        self.warn(
            cx,
            &format!(
                "writes the dead letter of offset {} without its key and value: {reason}",
                letter.offset
            ),
        );
    }

    fn warn(&self, cx: &mut Cx, action: &str) {
        let group: String = self.key.group.chars().take(100).collect();
        let message = format!("in {}, the share group {group:?} {action}", self.log_name());
        cx.out.event(Event::Note {
            level: Level::Warn,
            message,
        });
    }

    fn on_blocked(&mut self, cx: &mut Cx, reason: String) {
        self.dead_letters = Stage::Backoff(cx.now.mono + RETRY_BACKOFF);
        cx.out.event(Event::Share(ShareEvent::DeadLettersBlocked {
            group: self.key.group.clone(),
            log: self.log_name(),
            reason,
        }));
    }
}
