//! How the state machines of this package start operations and receive their results.
//!
//! Each run polls every machine, and then drops the results that none has taken. So a machine is cancelled by dropping it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use trialog_base::config::memory::Budget;
use trialog_base::event::{Event, Level};
use trialog_base::invariant;
use trialog_base::io::{Component, Cx, Effect, Name, Token};
use trialog_base::object::{ObjectOp, ObjectRequest, ObjectResult};
use trialog_base::pending::Pending;
use trialog_base::time::Instant;
use trialog_base::work::{Job, JobResult};
use trialog_log::{FoundTimestamp, LogView, ReadError, ReadId, ReadOutcome};
use trialog_log::{Read, Records};
use trialog_partition::LocalLogs;
use trialog_producer::InternalProducer;
use trialog_wire::ids::{LeaderEpoch, LogId, Offset, Uuid};
use trialog_wire::{RemoteLogRecord, Str};

use crate::binding::{Access, Marker};
use crate::catalog::PartitionKey;
use crate::health::{Health, SentRequest};
use crate::records::Author;
use crate::writer::{self, WriteId, Writer};

/// Retries would otherwise flood the log.
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

/// Identifies an operation in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Ticket {
    Driver(Token),
    Store(ReadId),
    Write(WriteId),
}

#[derive(Clone, Debug)]
pub enum Completion {
    Object(ObjectResult),
    Worked(JobResult),
    /// `None` if the read failed.
    Records(Option<Records>),
    Found(Result<Option<FoundTimestamp>, ReadError>),
    /// `None` if the file is missing or unreadable.
    File(Option<Bytes>),
    /// Whether the records are known to be committed.
    Written(bool),
}

#[derive(Clone, Debug)]
pub struct Io {
    /// `None` for a job.
    pub pending: Pending<Option<SentRequest>>,
    /// The requests in flight to the log store.
    pub reads: BTreeSet<ReadId>,
    pub results: BTreeMap<Ticket, Completion>,
    pub health: Health,
    pub writer: Writer,
    /// The segments that readers have failed to load in this run.
    pub unreadable: Vec<(LogId, Uuid)>,
    /// The earliest time that a machine waits for.
    pub wake_at: Option<Instant>,
    pub upload_pace: Pace,
    pub download_pace: Pace,
    next_warning: Instant,
}

impl Io {
    pub fn new() -> Io {
        Io {
            pending: Pending::new(Component::Remote),
            reads: BTreeSet::new(),
            results: BTreeMap::new(),
            health: Health::default(),
            writer: Writer::default(),
            unreadable: Vec::new(),
            wake_at: None,
            upload_pace: Pace::default(),
            download_pace: Pace::default(),
            next_warning: Instant(0),
        }
    }

    pub fn warn(&mut self, cx: &mut Cx, problem: std::fmt::Arguments) {
        if self.next_warning <= cx.now.mono {
            self.next_warning = cx.now.mono + WARNING_INTERVAL;
            let message = format!(
                "Tiered storage: {problem}. The broker retries, and keeps the segments that are not uploaded"
            );
            cx.out.event(Event::Note {
                level: Level::Warn,
                message,
            });
        }
    }
}

/// The time and size of the last transfer. The rate applies afterwards, so a new limit takes effect at once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pace(Instant, u64);

impl Pace {
    fn next(self, bytes_per_second: i64) -> Instant {
        self.0
            + Duration::from_nanos(
                self.1.saturating_mul(1_000_000_000) / bytes_per_second.unsigned_abs().max(1),
            )
    }
}

/// Borrowed for one run.
pub struct Context<'a, 'c, 'l> {
    pub cx: &'a mut Cx<'c>,
    pub logs: &'a mut LocalLogs<'l>,
    pub producer: &'a mut InternalProducer,
    pub io: &'a mut Io,
    /// The node is in contact with the metadata quorum.
    pub is_connected: bool,
    pub access: Option<Access>,
}

impl Context<'_, '_, '_> {
    pub fn now(&self) -> Instant {
        self.cx.now.mono
    }

    pub fn after_ms(&self, ms: i64) -> Instant {
        self.now() + Duration::from_millis(ms.unsigned_abs())
    }

    pub fn after_backoff(&self) -> Instant {
        self.after_ms(self.logs.config.remote_log_manager_task_retry_backoff_ms())
    }

    pub fn timeout(&self) -> Duration {
        Duration::from_millis(
            self.logs
                .config
                .trialog_remote_request_timeout_ms()
                .unsigned_abs(),
        )
    }

    pub fn part_bytes(&self) -> usize {
        self.logs.config.trialog_remote_part_bytes() as usize
    }

    pub fn cache_bytes(&self) -> u64 {
        self.logs.config.budget(Budget::RemoteCache)
    }

    /// Requests another run at `at`.
    pub fn wake_at(&mut self, at: Instant) {
        self.io.wake_at = Some(self.io.wake_at.map_or(at, |other| other.min(at)));
    }

    /// Whether it is `at` or later. If not, another run follows then.
    pub fn has_reached(&mut self, at: Instant) -> bool {
        if at > self.now() {
            self.wake_at(at);
        }
        at <= self.now()
    }

    pub fn may_upload(&mut self) -> bool {
        self.has_reached(
            self.io.upload_pace.next(
                self.logs
                    .config
                    .remote_log_manager_copy_max_bytes_per_second(),
            ),
        )
    }

    pub fn may_download(&mut self) -> bool {
        self.has_reached(
            self.io.download_pace.next(
                self.logs
                    .config
                    .remote_log_manager_fetch_max_bytes_per_second(),
            ),
        )
    }

    pub fn take(&mut self, ticket: Ticket) -> Option<Completion> {
        self.io.results.remove(&ticket)
    }

    pub fn take_object(&mut self, ticket: Ticket) -> Option<ObjectResult> {
        match self.take(ticket)? {
            Completion::Object(result) => Some(result),
            _ => unreachable!("the ticket belongs to a request to the object store"),
        }
    }

    pub fn may_write(&self) -> bool {
        self.access.is_some()
    }

    pub fn may_delete(&self) -> bool {
        self.access.as_ref().is_some_and(|access| access.may_delete)
    }

    /// The marker of the cluster's store, if this broker may write to it.
    pub fn marker(&self) -> Option<Marker> {
        self.access.as_ref().map(|access| access.marker.clone())
    }

    /// Makes readers prefer another copy, and the leader audit this one.
    pub fn note_unreadable(&mut self, log: LogId, segment: Uuid) {
        self.io.unreadable.push((log, segment));
    }

    pub fn report_damage(&mut self, problem: std::fmt::Arguments) {
        self.io
            .health
            .note_damage(self.cx.now.mono, problem.to_string());
        self.io.warn(self.cx, problem);
    }

    /// Reads, writes or deletes an object of a segment.
    pub fn request(&mut self, key: String, op: ObjectOp) -> Ticket {
        let (operation, bytes) = op.summary();
        let is_permitted = match op {
            ObjectOp::Get(_) | ObjectOp::Head | ObjectOp::AbortUpload { .. } => true,
            ObjectOp::Delete => self.may_delete(),
            _ => self.may_write(),
        };
        invariant!(
            self.cx.mutants,
            is_permitted,
            "{operation} of {key} in a store that may not be this cluster's"
        );
        if matches!(op, ObjectOp::Put(_) | ObjectOp::PutPart { .. }) {
            self.io.upload_pace = Pace(self.now(), bytes);
        }
        let sent = self.describe(key, &op);
        self.send(sent, op)
    }

    /// Looks for an object that may be missing, or writes one of the binding.
    pub fn check(&mut self, key: String, op: ObjectOp) -> Ticket {
        let sent = SentRequest {
            is_check: true,
            ..self.describe(key, &op)
        };
        self.send(sent, op)
    }

    fn describe(&self, key: String, op: &ObjectOp) -> SentRequest {
        let (operation, bytes) = op.summary();
        SentRequest {
            key,
            operation,
            bytes,
            slow_at: self.now() + self.timeout() / 3,
            is_check: false,
        }
    }

    fn send(&mut self, sent: SentRequest, op: ObjectOp) -> Ticket {
        let key = sent.key.clone();
        let token = self.io.pending.wait(Some(sent));
        let request = Box::new(ObjectRequest {
            key,
            op,
            timeout: self.timeout(),
        });
        self.cx.out.push(Effect::Object { token, request });
        Ticket::Driver(token)
    }

    /// Reads records. Unlike indexes, they count towards the rate limit.
    pub fn download(&mut self, key: String, range: Range<u64>) -> Ticket {
        self.io.download_pace = Pace(self.now(), range.end - range.start);
        self.request(key, ObjectOp::Get(range))
    }

    pub fn work(&mut self, job: Job) -> Ticket {
        let token = self.io.pending.wait(None);
        self.cx.out.push(Effect::Work { token, job });
        Ticket::Driver(token)
    }

    pub fn await_store(&mut self, read: ReadId) -> Ticket {
        self.io.reads.insert(read);
        Ticket::Store(read)
    }

    /// A ticket for a result that is known already. The caller must take it in this run.
    pub fn completed(&mut self, result: Completion) -> Ticket {
        let token = self.io.pending.wait(None);
        self.io.pending.cancel(token);
        self.io.results.insert(Ticket::Driver(token), result);
        Ticket::Driver(token)
    }

    pub fn read_file(&mut self, log: LogId, name: Name) -> Ticket {
        let read = self.logs.store.read_file(self.cx, log, name);
        self.await_store(read)
    }

    /// Reads the first local batches of `range`. The log checks their CRCs, and goes offline if one is wrong.
    pub fn read(&mut self, log: LogId, range: Range<Offset>, max_bytes: u32) -> Ticket {
        let read = Read {
            from: range.start,
            below: range.end,
            max_bytes,
            at_least_one: true,
            skips_empty: false,
            component: Component::Remote,
            block_bytes_max: u32::MAX,
            is_direct: false,
        };
        if self.logs.store.is_remote(log, read.from) {
            return self.completed(Completion::Records(None));
        }
        match self.logs.store.read(self.cx, log, read) {
            Ok(ReadOutcome::Later(read)) => self.await_store(read),
            Ok(ReadOutcome::Ready(records)) => self.completed(Completion::Records(Some(records))),
            Err(_) => self.completed(Completion::Records(None)),
        }
    }

    /// The state of a replica that is open and not being truncated.
    pub fn view(&self, log: LogId) -> Option<LogView<'_>> {
        self.logs
            .partitions
            .of(log)
            .filter(|partition| partition.is_open() && !partition.is_truncating())?;
        self.logs
            .store
            .view(log)
            .filter(|view| view.health.is_online())
    }

    /// The epoch in which this broker leads `log`.
    pub fn leader_epoch(&self, log: LogId) -> Option<LeaderEpoch> {
        let partition = self.logs.partitions.of(log)?;
        partition
            .usable(None)
            .ok()
            .map(|()| partition.assignment().leader_epoch)
    }

    pub fn last_stable_offset(&self, log: LogId) -> Offset {
        self.logs.partitions.of(log).map_or(Offset(0), |partition| {
            self.logs
                .store
                .last_stable_offset(log, partition.high_watermark())
        })
    }

    pub fn author(&self, topic: &Str, key: PartitionKey) -> Author {
        Author {
            topic: topic.clone(),
            key,
            broker_id: self.logs.config.node_id(),
            now_ms: self.cx.now.wall.0,
        }
    }

    /// Writes at least one record to the metadata topic. They count only when they are read back.
    pub fn write(&mut self, shard: usize, records: &[RemoteLogRecord]) -> Ticket {
        Ticket::Write(writer::write(self, shard, records))
    }
}
