//! The component that the node owns. It collects results, and runs the state machines of this package.

use std::collections::{BTreeSet, VecDeque};

use trialog_base::config::Config;
use trialog_base::config::tiering::METADATA_TOPIC;
use trialog_base::io::{Component, Cx, Token, Wake};
use trialog_base::object::ObjectResult;
use trialog_base::peer::Peers;
use trialog_base::time::Instant;
use trialog_base::trigger::Trigger;
use trialog_base::work::JobResult;
use trialog_extension::report::store::StoreReport;
use trialog_log::{LogEvent, ReadError, RemoteRequest, RestorePoint};
use trialog_metadata::Delta;
use trialog_partition::LocalLogs;
use trialog_producer::InternalProducer;
use trialog_wire::ids::{LogId, Offset, Uuid};

use crate::abandoned::AbandonedCopies;
use crate::audits::Audits;
use crate::binding::Binding;
use crate::catalog::PartitionKey;
use crate::consumer::Consumer;
use crate::context::{Completion, Context, Io, Ticket};
use crate::deletions::Deletions;
use crate::health::StoreGauges;
use crate::indexes::IndexCache;
use crate::lookup::TimeLookup;
use crate::probes::{self, Probes};
use crate::reads::Reads;
use crate::report;
use crate::restores::Restores;
use crate::uploads::Uploads;

/// The partitions that one run of the periodic check visits.
const CHUNK: usize = 64;

/// Further lookups fail with a retriable error.
const LOOKUPS_MAX: usize = 20_000;

/// What the node has to do after a run.
#[derive(Debug, Default)]
pub struct Actions {
    /// Wake the fetches of these logs.
    pub loaded: BTreeSet<LogId>,
    /// Restart these followers.
    pub restores: Vec<(LogId, RestorePoint)>,
    /// Create the metadata topic.
    pub needs_topic: bool,
}

/// The position of the periodic check.
#[derive(Clone, Copy, Debug)]
enum Check {
    DueAt(Instant),
    Local(LogId),
    Unknown(PartitionKey),
}

/// The tiered storage of one broker.
#[derive(Clone, Debug)]
pub struct RemoteStorage {
    io: Io,
    work: Work,
    report: StoreReport,
    /// Something has changed since the last run.
    is_dirty: bool,
}

#[derive(Clone, Debug)]
struct Work {
    consumer: Consumer,
    check: Check,
    binding: Binding,
    uploads: Uploads,
    probes: Probes,
    audits: Audits,
    abandoned: AbandonedCopies,
    deletions: Deletions,
    indexes: IndexCache,
    reads: Reads,
    lookups: Vec<TimeLookup>,
    restores: Restores,
}

impl RemoteStorage {
    /// `None` unless the node is a broker with tiered storage.
    #[must_use]
    pub fn new(config: &Config) -> Option<Box<RemoteStorage>> {
        (config.remote_log_storage_system_enable() && config.roles().broker).then(|| {
            let work = Work {
                consumer: Consumer::new(config),
                check: Check::DueAt(Instant(0)),
                binding: Binding::default(),
                uploads: Uploads::default(),
                probes: Probes::default(),
                audits: Audits::default(),
                abandoned: AbandonedCopies::default(),
                deletions: Deletions::default(),
                indexes: IndexCache::default(),
                reads: Reads::default(),
                lookups: Vec::new(),
                restores: Restores::default(),
            };
            Box::new(RemoteStorage {
                io: Io::new(),
                work,
                report: StoreReport::default(),
                is_dirty: true,
            })
        })
    }

    /// The connections to the leaders of the metadata topic.
    pub fn peers(&mut self) -> &mut Peers<crate::consumer::InFlight> {
        &mut self.work.consumer.peers
    }

    /// The number of uploads in progress. Each holds about one part in memory.
    #[must_use]
    pub fn upload_count(&self) -> usize {
        self.work.uploads.running_count()
    }

    /// The values for metrics.
    #[must_use]
    pub fn gauges(&self) -> StoreGauges {
        let segments = self
            .work
            .consumer
            .catalog
            .logs
            .values()
            .map(|log| log.segments().len())
            .sum();
        StoreGauges {
            segments,
            ..self.io.health.gauges
        }
    }

    /// The state for the operator.
    #[must_use]
    pub fn report(&self) -> &StoreReport {
        &self.report
    }

    /// The next offset to replay in each partition of the metadata topic.
    pub fn replayed(&self) -> impl Iterator<Item = Offset> {
        self.work.consumer.offsets()
    }

    /// The replay of a partition of the metadata topic has all that was committed at this time.
    pub fn replayed_at(&self, shard: usize) -> Option<Instant> {
        self.work.consumer.replayed_at(shard)
    }

    /// The id of each remote segment, with Kafka's number for its state.
    pub fn segment_states(&self) -> impl Iterator<Item = (Uuid, i8)> {
        self.work
            .consumer
            .catalog
            .logs
            .values()
            .flat_map(|log| log.segments())
            .map(|segment| (segment.id, segment.state as i8))
    }

    /// The cluster's metadata has changed.
    pub fn on_metadata(&mut self, cx: &mut Cx, delta: &Delta) {
        for topic in &delta.topics_removed {
            self.work.deletions.on_topic_removed(topic.id);
        }
        self.wake(cx);
    }

    /// The high watermark of a local partition of `topic` has moved.
    pub fn on_commit(&mut self, cx: &mut Cx, topic: Uuid) {
        if topic == self.work.consumer.topic {
            self.wake(cx);
        }
    }

    /// A request to the object store has ended.
    pub fn on_object(&mut self, cx: &mut Cx, token: Token, result: ObjectResult) {
        if let Some(Some(request)) = self.io.pending.complete(token, cx.mutants) {
            self.io.health.note(cx.now.mono, &request, &result);
            let is_expected = request.is_check && request.is_miss(&result);
            if let Err(error) = result
                && !is_expected
            {
                self.io.warn(
                    cx,
                    format_args!("{} of {} failed: {error}", request.operation, request.key),
                );
            } else if cx.now.mono > request.slow_at {
                self.io.warn(
                    cx,
                    format_args!(
                        "{} of {} took over a third of its timeout",
                        request.operation, request.key
                    ),
                );
            }
            self.complete(cx, Ticket::Driver(token), Completion::Object(result));
        }
    }

    /// A job has ended.
    pub fn on_worked(&mut self, cx: &mut Cx, token: Token, result: JobResult) {
        if self.io.pending.complete(token, cx.mutants).is_some() {
            self.complete(cx, Ticket::Driver(token), Completion::Worked(result));
        }
    }

    /// Returns true if the event is the result of one of this component's requests.
    pub fn on_log_event(&mut self, cx: &mut Cx, event: &LogEvent) -> bool {
        let reads = &mut self.io.reads;
        let (id, result) = match event {
            LogEvent::ReadDone(id, result) if reads.remove(id) => {
                (id, Completion::Records(result.clone().ok()))
            }
            LogEvent::LookupDone(id, result) if reads.remove(id) => {
                (id, Completion::Found(result.clone()))
            }
            LogEvent::FileRead(id, result) if reads.remove(id) => {
                (id, Completion::File(result.clone().ok().flatten()))
            }
            LogEvent::FileReplaced(id, _) if reads.remove(id) => (id, Completion::File(None)),
            _ => return false,
        };
        self.complete(cx, Ticket::Store(*id), result);
        true
    }

    fn complete(&mut self, cx: &mut Cx, ticket: Ticket, result: Completion) {
        self.io.results.insert(ticket, result);
        self.wake(cx);
    }

    fn wake(&mut self, cx: &mut Cx) {
        self.is_dirty = true;
        cx.wake(Trigger::Remote);
    }

    /// When [`RemoteStorage::run`] is due.
    #[must_use]
    pub fn next_wakeup(&self) -> Option<(Instant, Wake)> {
        self.io
            .wake_at
            .map(|at| (at, Wake::Remote))
            .into_iter()
            .chain(self.work.consumer.peers.next_wakeup())
            .min()
    }

    /// Advances everything that can. `is_connected`: the node is in contact with the metadata quorum.
    pub fn run(
        &mut self,
        cx: &mut Cx,
        logs: &mut LocalLogs,
        producer: &mut InternalProducer,
        is_connected: bool,
    ) -> Actions {
        while let Some((id, outcome)) = producer.next_outcome(Component::Remote) {
            // A change of the leader is routine.
            self.io.health.set(
                "metadata-write",
                cx.now.mono,
                outcome.is_err_and(|error| !error.is_retriable()),
            );
            if let Err(error) = outcome {
                self.io.warn(
                    cx,
                    format_args!(
                        "a write to {} failed with {}",
                        METADATA_TOPIC,
                        error.name().unwrap_or("an unknown error")
                    ),
                );
            }
            for write in self.io.writer.on_outcome(id, &outcome) {
                let result = Completion::Written(outcome.is_ok());
                self.io.results.insert(Ticket::Write(write), result);
            }
            self.is_dirty = true;
        }
        let requests = logs.store.remote().take_requests();
        let is_due = self.io.wake_at.is_some_and(|at| at <= cx.now.mono);
        if !std::mem::take(&mut self.is_dirty)
            && !is_due
            && requests.is_empty()
            && !self.peers().has_replies()
        {
            return Actions::default();
        }
        self.io.wake_at = None;
        let ctx = &mut Context {
            cx,
            logs,
            producer,
            io: &mut self.io,
            is_connected,
            access: None,
        };
        let actions = self.work.run(ctx, requests);
        crate::writer::flush(ctx);
        let retry_window = 2 * ctx.timeout() + ctx.after_backoff().since(ctx.now());
        ctx.io.health.expire(ctx.cx.now.mono, retry_window);
        let stamps = &self.work.consumer.catalog.stamps;
        let binding = self.work.binding.report(ctx, stamps);
        let problems = self.work.binding.problems(ctx);
        report::update(&mut self.report, ctx, binding, problems, &self.work.audits);
        let store = self.work.consumer.catalog.stamps.store();
        self.report.store = store.filter(|_| ctx.may_write());
        ctx.io.health.gauges.is_failing = !self.report.problems.is_empty();
        ctx.logs.store.remote().is_store_failing = ctx.io.health.gauges.is_failing;
        ctx.io.health.gauges.lagging_metadata_partitions = self.work.consumer.lagging(ctx);
        self.io.results.clear();
        actions
    }
}

impl Work {
    fn run(&mut self, ctx: &mut Context, requests: VecDeque<(LogId, RemoteRequest)>) -> Actions {
        for (log, request) in requests {
            match request {
                RemoteRequest::Read(offset) => self.reads.request(ctx, log, offset),
                RemoteRequest::Lookup(id, _) if self.lookups.len() >= LOOKUPS_MAX => {
                    ctx.logs.store.finish_lookup(id, Err(ReadError::Remote))
                }
                RemoteRequest::Lookup(id, query) => {
                    self.lookups.push(TimeLookup::start(ctx, id, log, query))
                }
                RemoteRequest::FindCopy => self.probes.consider(log),
                RemoteRequest::Restore(offset, epoch) => {
                    self.restores.request(ctx, log, (offset, epoch))
                }
            }
        }
        for (topic, index) in self.consumer.poll(ctx) {
            if let Some(log) = ctx.logs.store.find(topic, index) {
                self.review_copies(ctx, log);
            }
        }
        ctx.access = self.binding.poll(ctx, &self.consumer);
        let needs_topic = self.resume_check(ctx) && self.consumer.topic == Uuid::ZERO;
        if needs_topic || self.consumer.topic != Uuid::ZERO {
            ctx.io
                .health
                .set("metadata-topic", ctx.cx.now.mono, needs_topic);
        }
        self.probes.poll(ctx, &self.consumer, &mut self.uploads);
        let (catalog, indexes) = (&self.consumer.catalog, &mut self.indexes);
        if self.uploads.poll(ctx, &self.consumer) > 0 {
            self.binding.on_upload(&catalog.stamps);
        }
        self.abandoned.poll(ctx, catalog);
        self.deletions.poll(ctx, catalog);
        indexes.poll(ctx);
        let restores = self.restores.poll(ctx, catalog, indexes, &mut self.uploads);
        let loaded = self.reads.finish_loads(ctx, catalog, indexes);
        self.lookups.retain_mut(|lookup| {
            let outcome = lookup.poll(ctx, catalog, indexes, &mut self.reads);
            outcome
                .map(|outcome| ctx.logs.store.finish_lookup(lookup.id, outcome))
                .is_none()
        });
        self.reads.start_loads(ctx, catalog, indexes);
        for (log, segment) in std::mem::take(&mut ctx.io.unreadable) {
            self.on_unreadable(ctx, log, segment);
        }
        self.audits.poll(ctx, &self.consumer.catalog);
        Actions {
            loaded,
            restores,
            needs_topic,
        }
    }

    fn on_unreadable(&mut self, ctx: &Context, log: LogId, segment: Uuid) -> Option<()> {
        let key = ctx.view(log).map(|view| (view.topic_id, view.partition))?;
        let remote = self.consumer.catalog.logs.get_mut(&key)?;
        let offsets = remote.note_failed_read(segment, ctx.now())?;
        self.audits.suspect(ctx, log, offsets);
        Some(())
    }

    /// Reports to the log how far it is copied, and lets the leader upload the next segment. `None`
    /// unless the catalog is current.
    fn review_copies(&mut self, ctx: &mut Context, log: LogId) -> Option<()> {
        let view = ctx
            .logs
            .store
            .view(log)
            .filter(|_| ctx.view(log).is_some())?;
        self.consumer
            .current_shard(ctx, (view.topic_id, view.partition))?;
        if view.config.tiering.is_some() {
            let (remote, epochs) = (self.consumer.catalog.of(&view), ctx.logs.store.epochs(log)?);
            let end = remote
                .map(|remote| remote.copied_end(epochs, view.start..view.end, ctx.cx.mutants));
            // After damage to its checkpoint, the log may start below records that have no copy.
            let has_copy =
                |offset| remote.is_some_and(|remote| remote.find(epochs, offset).is_some());
            let is_copied = |end: &Offset| *end > view.start || has_copy(end.previous());
            let end = end
                .filter(|end| *end > view.log_start && is_copied(end))
                .unwrap_or_default();
            ctx.logs.store.note_copied(log, end);
            self.uploads.consider(log);
            self.probes.consider(log);
            probes::fill_gap(ctx, &self.consumer.catalog, &mut self.uploads, log);
        }
        Some(())
    }

    /// Does a chunk of the periodic check, if it is due. Returns whether the chunk had a tiered log.
    fn resume_check(&mut self, ctx: &mut Context) -> bool {
        let mut has_tiered = false;
        for _ in 0..ctx.cx.chunks.items(CHUNK) {
            self.check = match self.check {
                Check::DueAt(at) if !ctx.has_reached(at) => return has_tiered,
                Check::DueAt(_) => {
                    ctx.logs.store.remote().expire(ctx.cx.now.mono);
                    Check::Local(LogId(0))
                }
                Check::Local(log) if log >= ctx.logs.store.next_log() => {
                    Check::Unknown(PartitionKey::default())
                }
                Check::Local(log) => {
                    has_tiered |= ctx
                        .view(log)
                        .is_some_and(|view| view.config.tiering.is_some());
                    if self.review_copies(ctx, log).is_some() && ctx.leader_epoch(log).is_some() {
                        crate::retention::apply(ctx, &self.consumer.catalog, log);
                        crate::retention::report_hole(ctx, &self.consumer.catalog, log);
                        self.deletions.review_led(ctx, &self.consumer.catalog, log);
                        self.abandoned.review(ctx, &self.consumer.catalog, log);
                    }
                    self.audits.review(ctx, log);
                    Check::Local(ctx.logs.store.log_after(log))
                }
                Check::Unknown(last) => match self
                    .consumer
                    .catalog
                    .logs
                    .range(last..)
                    .find(|(key, _)| **key > last)
                {
                    Some((&key, remote)) => {
                        if ctx.logs.image.topics.by_id(key.0).is_none()
                            && self.consumer.current_shard(ctx, key).is_some()
                        {
                            self.deletions
                                .review_unknown(ctx, self.consumer.topic, key, remote);
                        }
                        Check::Unknown(key)
                    }
                    None => Check::DueAt(
                        ctx.after_ms(ctx.logs.config.remote_log_manager_task_interval_ms()),
                    ),
                },
            };
        }
        ctx.wake_at(ctx.now());
        has_tiered
    }
}
