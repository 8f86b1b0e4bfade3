//! The share partitions that this broker leads.
//!
//! A fetch or a pending dead letter loads one, and it is dropped when it is idle or its leader
//! epoch has ended. Requests only change memory, and wait to be woken. [`Leaders::advance`]
//! starts the reads, writes and dead letters that have become due.

mod buffer;
mod dead_letters;
mod default_letters;
mod destination;
mod fetching;
mod reading;
mod recovery;
mod storing;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use trialog_base::decision;
use trialog_base::decision::Subject;
use trialog_base::io::{Component, Cx, Token};
use trialog_base::pending::Pending;
use trialog_base::time::Instant;
use trialog_base::trigger::Trigger;
use trialog_base::work::JobResult;
use trialog_coordinator::Timers;
use trialog_log::{FoundTimestamp, ReadError, ReadId, Records};
use trialog_metadata::ShareSettings;
use trialog_partition::{LocalLogs, Partition};
use trialog_producer::{InternalProducer, SendId};
use trialog_wire::ids::{LeaderEpoch, LogId, Offset, PartitionIndex, RequestId};
use trialog_wire::{ErrorCode, Str};

use crate::ShareKey;
use crate::client::StateClient;
use crate::state::Outcome;
use crate::window::Window;
pub use default_letters::default_topic;
use default_letters::{DefaultLetters, Source};
pub use fetching::{Availability, Fetch, Receipt};

/// The most share partitions in memory.
const PARTITIONS_MAX: usize = 100_000;
/// The most share partitions that one call of [`Leaders::advance`] or [`Leaders::on_wakeup`] handles.
const PARTITIONS_AT_ONCE: usize = 128;
/// A share partition without requests, locks or work is dropped after this time.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// Identifies one load of a share partition. It is never reused, so a late result cannot count for a later load.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LoadId(u64);

/// The purpose of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Purpose {
    Delivery,
    DeadLetters,
}

#[derive(Clone, Debug)]
struct SharePartition {
    id: LoadId,
    key: ShareKey,
    topic: Str,
    log: LogId,
    leader_epoch: LeaderEpoch,
    settings: ShareSettings,
    /// The offset of the metadata that `settings` come from.
    settings_offset: Offset,
    /// Empty until the state is loaded.
    window: Window,
    storing: storing::Storing,
    reading: reading::Reading,
    dead_letters: dead_letters::Stage,
    /// The requests to wake at the next change.
    waiters: BTreeSet<RequestId>,
    idle_at: Instant,
}

/// What all share partitions use to get their work done.
#[derive(Clone, Debug)]
struct Resources {
    /// The share partitions that may have work to start.
    changed: BTreeSet<LoadId>,
    reads: BTreeMap<ReadId, (LoadId, Purpose)>,
    lookups: BTreeMap<ReadId, LoadId>,
    jobs: Pending<LoadId>,
    sends: BTreeMap<SendId, LoadId>,
    buffers: buffer::Buffers,
    /// The share partitions that wait until fewer reads are in flight.
    deferred: BTreeSet<LoadId>,
    /// Dead-letter topics to create.
    missing_topics: BTreeSet<Str>,
}

/// All loaded share partitions.
#[derive(Clone, Debug)]
pub struct Leaders {
    ids: BTreeMap<ShareKey, LoadId>,
    partitions: BTreeMap<LoadId, Box<SharePartition>>,
    last_id: LoadId,
    resources: Resources,
    recovery: recovery::Recovery,
    default_letters: DefaultLetters,
    timers: Timers<LoadId>,
    woken: BTreeSet<RequestId>,
}

impl Default for Leaders {
    fn default() -> Leaders {
        Leaders {
            ids: BTreeMap::new(),
            partitions: BTreeMap::new(),
            last_id: LoadId(0),
            resources: Resources {
                changed: BTreeSet::new(),
                reads: BTreeMap::new(),
                lookups: BTreeMap::new(),
                jobs: Pending::new(Component::Share),
                sends: BTreeMap::new(),
                buffers: buffer::Buffers::default(),
                deferred: BTreeSet::new(),
                missing_topics: BTreeSet::new(),
            },
            recovery: recovery::Recovery::default(),
            default_letters: DefaultLetters::default(),
            timers: Timers::default(),
            woken: BTreeSet::new(),
        }
    }
}

impl Leaders {
    /// The number of share partitions in memory.
    #[must_use]
    pub fn count(&self) -> usize {
        self.partitions.len()
    }

    /// The memory of the batches that were read ahead.
    #[must_use]
    pub fn buffer_bytes(&self) -> usize {
        self.resources.buffers.bytes()
    }

    /// Starts the due work of a bounded number of share partitions, and wakes their requests.
    pub fn advance(
        &mut self,
        cx: &mut Cx,
        logs: &mut LocalLogs,
        client: &mut StateClient,
        producer: &mut InternalProducer,
    ) {
        while let Some((send, outcome)) = producer.next_outcome(Component::Share) {
            let id = self.resources.sends.remove(&send);
            if id == Some(DefaultLetters::ID) {
                self.default_letters.on_sent(cx, outcome);
                continue;
            }
            self.update(cx, id, |partition, cx, _| {
                partition.on_dead_letters_sent(cx, outcome)
            });
        }
        self.advance_partitions(cx, logs, client, producer);
        (self.default_letters).advance(cx, logs, &mut self.resources, producer);
    }

    fn advance_partitions(
        &mut self,
        cx: &mut Cx,
        logs: &mut LocalLogs,
        client: &mut StateClient,
        producer: &mut InternalProducer,
    ) {
        let loaded = self.partitions.len();
        for _ in 0..cx.chunks.items(PARTITIONS_AT_ONCE) {
            let Some(id) = self.resources.next_to_advance() else {
                return;
            };
            let Some(partition) = self.partitions.get_mut(&id) else {
                continue;
            };
            if !partition.refresh(logs) {
                self.remove(cx, id);
                continue;
            }
            partition.queue_default_letters(cx, &mut self.default_letters);
            if partition.storing.is_active() {
                partition.start_read(cx, logs, &mut self.resources, loaded);
                partition.advance_dead_letters(cx, logs, &mut self.resources, producer);
            }
            partition.advance_state(cx, logs, &mut self.resources, client);
            self.woken.extend(&partition.waiters);
            self.timers.set(id, partition.next_deadline());
        }
        cx.wake(Trigger::Share);
    }

    /// Has a request check its partitions again. Many changes in one step cost one check.
    pub fn wake(&mut self, cx: &mut Cx, request: RequestId) {
        self.woken.insert(request);
        cx.wake(Trigger::Share);
    }

    /// The oldest request that must check its partitions again.
    pub fn next_woken(&mut self) -> Option<RequestId> {
        self.woken.pop_first()
    }

    /// The next dead-letter topic to create.
    pub fn next_missing_topic(&mut self) -> Option<Str> {
        self.resources.missing_topics.pop_first()
    }

    /// Takes the result of a call to the share coordinator.
    pub fn on_state(&mut self, cx: &mut Cx, id: LoadId, outcome: Outcome) {
        let mut is_current = true;
        self.update(cx, Some(id), |partition, cx, _| {
            is_current = partition.on_state(cx, outcome)
        });
        if !is_current {
            self.remove(cx, id);
        }
    }

    /// Takes the result of a disk read.
    pub fn on_read(&mut self, cx: &mut Cx, read: ReadId, outcome: Result<Records, ReadError>) {
        if let Some((id, purpose)) = self.resources.reads.remove(&read) {
            self.update(cx, Some(id), |partition, cx, resources| match outcome {
                Err(ReadError::Remote) => partition.on_moved_to_remote(cx, purpose),
                _ => partition.on_read(
                    cx,
                    resources,
                    purpose,
                    outcome.map_err(|error| ErrorCode(error.code())),
                ),
            });
        }
    }

    /// Whether a share partition has started this lookup by timestamp.
    #[must_use]
    pub fn awaits_lookup(&self, read: ReadId) -> bool {
        self.resources.lookups.contains_key(&read)
    }

    /// Takes the result of a lookup by timestamp.
    pub fn on_lookup(
        &mut self,
        cx: &mut Cx,
        read: ReadId,
        outcome: Result<Option<FoundTimestamp>, ReadError>,
    ) {
        let id = self.resources.lookups.remove(&read);
        self.update(cx, id, |partition, cx, _| partition.on_lookup(cx, outcome));
    }

    /// Takes the result of a job.
    pub fn on_worked(&mut self, cx: &mut Cx, logs: &LocalLogs, token: Token, result: JobResult) {
        let id = self.resources.jobs.complete(token, cx.mutants);
        if id == Some(DefaultLetters::ID)
            && let JobResult::DeadLetters(built) = result
        {
            cx.wake(Trigger::Share);
            return self.default_letters.on_built(cx, built);
        }
        self.update(cx, id, |partition, cx, resources| match result {
            JobResult::Listed(spans) => partition.on_listed(cx, logs, resources, &spans),
            JobResult::DeadLetters(built) => partition.on_dead_letters_built(cx, built),
            other => unreachable!("a share partition starts no job that returns {other:?}"),
        });
    }

    /// Expires locks, ends backoffs, and drops idle share partitions.
    pub fn on_wakeup(&mut self, cx: &mut Cx) {
        self.default_letters.on_wakeup(cx.now.mono);
        for _ in 0..cx.chunks.items(PARTITIONS_AT_ONCE) {
            let Some(id) = self.timers.take_due(cx.now.mono) else {
                return;
            };
            let mut is_idle = false;
            self.update(cx, Some(id), |partition, cx, _| {
                is_idle = partition.on_timer(cx)
            });
            if is_idle {
                self.remove(cx, id);
            }
        }
    }

    /// When [`Leaders::on_wakeup`] or [`Leaders::find_dead_letters`] is due.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Instant> {
        self.timers
            .next()
            .into_iter()
            .chain(self.recovery.due)
            .chain(self.default_letters.retry_at())
            .min()
    }

    /// Asserts the invariants that hold between steps.
    pub fn check(&self) {
        assert_eq!(
            self.ids.len(),
            self.partitions.len(),
            "the index of share partitions is stale"
        );
        for (id, partition) in &self.partitions {
            partition.window.check();
            assert!(
                self.resources.changed.contains(id) || self.timers.when(id).is_some(),
                "{:?} has no timer",
                partition.key
            );
        }
    }

    /// Changes a share partition, unless it has been dropped.
    fn update(
        &mut self,
        cx: &mut Cx,
        id: Option<LoadId>,
        change: impl FnOnce(&mut SharePartition, &mut Cx, &mut Resources),
    ) {
        // Even the result for a dropped share partition may let a deferred read start.
        cx.wake(Trigger::Share);
        if let Some(partition) = id.and_then(|id| self.partitions.get_mut(&id)) {
            self.resources.changed.insert(partition.id);
            change(partition, cx, &mut self.resources);
        }
    }

    /// The share partition of `key`, if it was loaded in the current leader epoch.
    fn current(&mut self, cx: &mut Cx, logs: &LocalLogs, key: &ShareKey) -> Option<LoadId> {
        let id = *self.ids.get(key)?;
        if self.partitions.get_mut(&id)?.refresh(logs) {
            return Some(id);
        }
        self.remove(cx, id);
        None
    }

    fn load(&mut self, cx: &mut Cx, logs: &LocalLogs, key: &ShareKey) -> Result<LoadId, ErrorCode> {
        let replica = led(logs, key)?;
        if self.partitions.len() >= PARTITIONS_MAX {
            return Err(ErrorCode::OFFSET_NOT_AVAILABLE);
        }
        self.last_id.0 += 1;
        let id = self.last_id;
        let partition = SharePartition {
            id,
            key: key.clone(),
            topic: replica.topic.clone(),
            log: replica.log,
            leader_epoch: replica.assignment().leader_epoch,
            settings: ShareSettings::of(logs.config, logs.image, &key.group),
            settings_offset: logs.image.offset,
            window: Window::default(),
            storing: storing::Storing::new(cx.now.mono),
            reading: reading::Reading::default(),
            dead_letters: dead_letters::Stage::Idle,
            waiters: BTreeSet::new(),
            idle_at: cx.now.mono + IDLE_TIMEOUT,
        };
        self.ids.insert(key.clone(), id);
        self.partitions.insert(id, Box::new(partition));
        self.resources.mark_changed(cx, id);
        Ok(id)
    }

    fn remove(&mut self, cx: &mut Cx, id: LoadId) {
        if let Some(mut partition) = self.partitions.remove(&id) {
            partition.queue_default_letters(cx, &mut self.default_letters);
            if partition.may_have_dead_letters() {
                self.recovery.check_again(cx, &partition.key);
            }
            self.ids.remove(&partition.key);
            self.timers.cancel(&id);
            self.resources.buffers.remove(id);
            self.resources.deferred.remove(&id);
            self.woken.extend(partition.waiters);
            cx.wake(Trigger::Share);
        }
    }
}

impl Resources {
    fn mark_changed(&mut self, cx: &mut Cx, id: LoadId) {
        self.changed.insert(id);
        cx.wake(Trigger::Share);
    }

    /// Deferred reads come first, so that new ones cannot starve them.
    fn next_to_advance(&mut self) -> Option<LoadId> {
        let deferred = if self.may_read() {
            self.deferred.pop_first()
        } else {
            None
        };
        deferred.or_else(|| self.changed.pop_first())
    }
}

impl SharePartition {
    /// Applies changed properties. False if this broker no longer leads the partition in the epoch of the load.
    fn refresh(&mut self, logs: &LocalLogs) -> bool {
        if std::mem::replace(&mut self.settings_offset, logs.image.offset) != logs.image.offset {
            self.settings = ShareSettings::of(logs.config, logs.image, &self.key.group);
        }
        led(logs, &self.key).is_ok_and(|replica| {
            replica.log == self.log && replica.assignment().leader_epoch == self.leader_epoch
        })
    }

    fn next_deadline(&self) -> Instant {
        let deadlines = [
            self.window.next_expiry(),
            self.storing.retry_at,
            self.dead_letters.retry_at(),
        ];
        deadlines
            .into_iter()
            .flatten()
            .fold(self.idle_at, Instant::min)
    }

    /// True if the share partition is idle.
    fn on_timer(&mut self, cx: &mut Cx) -> bool {
        let now = cx.now.mono;
        if self.window.next_expiry().is_some_and(|at| at <= now) {
            decision!(
                cx.out,
                Subject::Group(self.key.group.clone()),
                "releases locked records",
                "their lock has expired",
                partition = self.log_name(),
                start = self.window.start()
            );
        }
        self.window.expire(cx, &self.settings);
        self.storing.retry_at.take_if(|at| *at <= now);
        if self.dead_letters.retry_at().is_some_and(|at| at <= now) {
            self.dead_letters = dead_letters::Stage::Idle;
        }
        if now < self.idle_at {
            return false;
        }
        self.idle_at = now + IDLE_TIMEOUT;
        let window = &self.window;
        let has_work = window.next_expiry().is_some()
            || !window.is_committed(window.needed_write())
            || window.dead_letters().next().is_some();
        // Blocked dead letters keep the share partition in memory without any write. A write would
        // reveal that the group is deleted, so the stored state is read instead.
        if has_work {
            self.storing.verify(now);
        }
        self.waiters.is_empty() && !(self.storing.is_active() && has_work)
    }

    fn queue_default_letters(&mut self, cx: &mut Cx, queue: &mut DefaultLetters) {
        for records in self.window.take_exhausted() {
            let source = Source {
                group: self.key.group.clone(),
                topic: self.topic.clone(),
                partition: self.key.partition,
            };
            queue.add(cx, source, records);
        }
    }

    /// Whether the stored state may have a record that waits for its dead letter.
    fn may_have_dead_letters(&self) -> bool {
        let is_settled = self.storing.is_active()
            && self.window.is_committed(self.window.needed_write())
            && self.window.dead_letters().next().is_none();
        self.settings.dead_letter_topic.is_some() && self.storing.failure().is_none() && !is_settled
    }

    /// `topic-partition`, for events.
    fn log_name(&self) -> String {
        format!("{}-{}", self.topic, self.key.partition)
    }
}

/// The local replica of a share partition's records, if it is the leader.
pub(crate) fn led<'a>(logs: &'a LocalLogs, key: &ShareKey) -> Result<&'a Partition, ErrorCode> {
    let log = logs.log_by_id(key.topic, PartitionIndex(key.partition))?;
    let replica = logs
        .partitions
        .of(log)
        .ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
    replica.usable(None).map(|()| replica)
}

/// The high watermark, once a new leader has learned it. KIP-207.
pub(crate) fn latest_offset(replica: &Partition) -> Result<Offset, ErrorCode> {
    let high_watermark = replica.high_watermark();
    (high_watermark >= replica.epoch_start())
        .then_some(high_watermark)
        .ok_or(ErrorCode::OFFSET_NOT_AVAILABLE)
}
