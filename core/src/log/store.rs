//! The store: every log of a node, and the dispatch of completions to whoever waits for them.
//!
//! Owns the ids of files and directories, the plans under way, the timers and the notices. The rules are in the files beside it:
//! start and opening, append, directory (clock, rounds, checkpoints), read, lookup, retention, shutdown.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;

use crate::event::{Event, Level};
use crate::ids::{DirId, FileId, LeaderEpoch, LogId, Offset, PartitionIndex, Uuid};
use crate::io::{Boot, Cx, DiskDone, DiskError, DiskOp, Effect, Name, Room, Token, Wake};
use crate::mark::Mark;
use crate::mutant::Mutant;
use crate::pending::Pending;
use crate::time::Instant;
use crate::work::{Facts, Job};

use super::blocks::Cold;
use super::config::{LogConfig, Sizes, StoreConfig};
use super::directory::Directory;
use super::files::{FileRead, FileThen};
use super::incarnations::Incarnations;
use super::notice::{LogView, Notice, ReadId};
use super::partition_log::{Log, State};
use super::plan::{Plan, Step, Then};
use super::read::ColdStep;
use super::removal::Removal;
use super::shutdown::Shutdown;

/// What waits for a completion.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Wait {
    /// Nobody: the operation had to be issued, its outcome changes nothing.
    Ignore,
    /// The write of the batch that ends here.
    Append(LogId, Offset),
    /// A step of a plan, by its place in the stage.
    Plan(u64, usize),
    /// The frontier record of a directory's round.
    Record(usize),
    /// The sync of a directory's round.
    Round(usize),
    /// A step of reading a whole file.
    File(u64),
    /// A page of a directory that is started.
    Listing(usize),
    /// A step of opening a log.
    Opening(LogId),
    /// A step of a cold read or lookup.
    Cold(LogId, ReadId, ColdStep),
    /// A step of removing a directory.
    Removal(u64),
    /// The reserve of a directory is being given up.
    Reserve(usize),
}

/// What a timer is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Timer {
    Flush(LogId),
    Retention,
    Checkpoint,
    Removal(u64),
    Unlink(LogId, Offset),
    Room(usize),
}

/// All logs of a node.
#[derive(Clone, Debug)]
pub struct LogStore {
    pub(super) config: StoreConfig,
    pub(super) boot_id: [u8; 16],
    pub(super) dirs: Vec<Directory>,
    pub(super) logs: Vec<Option<Box<Log>>>,
    pub(super) by_topic: BTreeMap<(Uuid, PartitionIndex), LogId>,
    /// How often the logs had been truncated that were deleted though their topics live on: they may come back.
    pub(super) moved: BTreeMap<(Uuid, PartitionIndex), u32>,
    pub(super) pending: Pending<Wait>,
    pub(super) plans: BTreeMap<u64, Plan>,
    pub(super) files: BTreeMap<u64, FileRead>,
    pub(super) removals: BTreeMap<u64, Removal>,
    pub(super) cold: Cold,
    pub(super) notices: VecDeque<Notice>,
    pub(super) timers: BTreeSet<(Instant, Timer)>,
    /// Long work that goes on at the next wakeup.
    pub(super) continues: BTreeSet<Continue>,
    pub(super) retention_cursor: Option<LogId>,
    /// The read that retention waited for when it was last due.
    pub(super) retention_awaits: Option<ReadId>,
    /// Logs whose oldest batch in memory is durable, so that it may be forgotten, by its [`nth`](super::partition_log::HotBatch::nth).
    pub(super) hot_order: BTreeSet<(u64, LogId)>,
    /// Batches that were appended.
    pub(super) hot_count: u64,
    pub(super) hot_bytes: u64,
    /// How many logs that were found at start are being opened.
    pub(super) opening: usize,
    /// How many logs are being truncated.
    pub(super) cutting: usize,
    /// Logs whose truncation waits until another one is over.
    pub(super) cuts_waiting: BTreeSet<LogId>,
    pub(super) started: bool,
    pub(super) all_open: bool,
    pub(super) cluster_id: Option<String>,
    pub(super) shutdown: Option<Shutdown>,
    next_id: u64,
    next_dir: u64,
}

/// Long work that is done in pieces.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Continue {
    /// The logs of a failed directory go out of service, from this one on.
    Fence(usize, LogId),
    /// A checkpoint file of a directory that starts is taken in.
    Decode(usize),
    /// What the frontier files of a directory prove is found out.
    Prove(usize),
    /// A checkpoint file of a directory is being put together.
    Checkpoints(usize),
    /// The file of index intervals of a directory is written.
    IndexIntervals(usize),
    /// Retention goes over the logs.
    Retention,
    /// Logs are opened.
    Open,
    /// Logs are truncated.
    Cut,
    /// Logs are closed.
    Close,
}

impl LogStore {
    /// Other sizes, before it starts.
    pub fn resize(&mut self, sizes: Sizes) {
        self.config.hot_bytes = sizes.hot_bytes;
        self.config.cold_bytes = sizes.cold_bytes;
        self.config.cold_files = sizes.cold_files;
        self.config.frontier_bytes = sizes.frontier_bytes;
        self.config.fenced_logs = sizes.fenced_logs;
    }

    /// A store that has not started.
    #[must_use]
    pub fn new(config: StoreConfig, boot: &Boot) -> LogStore {
        let next_dir = boot.log_dirs.iter().map(|d| d.dir.0 + 1).max().unwrap_or(0);
        LogStore {
            cluster_id: config.cluster_id.clone(),
            cold: Cold::default(),
            config,
            boot_id: boot.boot_id,
            dirs: boot
                .log_dirs
                .iter()
                .map(|dir| {
                    let mut directory = Directory::new(dir.dir, dir.path.clone());
                    directory.incarnations = Incarnations::new(dir);
                    directory
                })
                .collect(),
            logs: Vec::new(),
            by_topic: BTreeMap::new(),
            moved: BTreeMap::new(),
            pending: Pending::new(Room::Log),
            plans: BTreeMap::new(),
            files: BTreeMap::new(),
            removals: BTreeMap::new(),
            notices: VecDeque::new(),
            timers: BTreeSet::new(),
            continues: BTreeSet::new(),
            retention_cursor: None,
            retention_awaits: None,
            hot_order: BTreeSet::new(),
            hot_count: 0,
            hot_bytes: 0,
            opening: 0,
            cutting: 0,
            cuts_waiting: BTreeSet::new(),
            started: false,
            all_open: false,
            shutdown: None,
            next_id: 0,
            next_dir,
        }
    }

    /// The next thing that happened, in order; `None` when all is told.
    pub fn next_notice(&mut self) -> Option<Notice> {
        self.notices.pop_front()
    }

    /// The log of a partition, whatever it is doing.
    #[must_use]
    pub fn find(&self, topic_id: Uuid, partition: PartitionIndex) -> Option<LogId> {
        self.by_topic.get(&(topic_id, partition)).copied()
    }

    /// Every log that is not deleted, in order of id.
    pub fn logs(&self) -> impl Iterator<Item = LogId> + '_ {
        let logs = self.logs.iter().flatten();
        logs.filter(|log| !matches!(log.state, State::Deleting))
            .map(|log| log.id)
    }

    /// Above every log that there was so far.
    #[must_use]
    pub fn next_log(&self) -> LogId {
        LogId(u32::try_from(self.logs.len()).unwrap_or(u32::MAX))
    }

    /// What can be seen of a log; `None` once it is deleted.
    #[must_use]
    #[inline]
    pub fn view(&self, id: LogId) -> Option<LogView<'_>> {
        let log = self.log(id)?;
        (!matches!(log.state, State::Deleting)).then(|| log.view())
    }

    /// Replaces a log's properties.
    pub fn configure(&mut self, id: LogId, config: LogConfig) {
        if let Some(log) = self.log_mut(id) {
            log.config = config;
            log.configured = true;
        }
        self.note_index_interval(id);
    }

    /// From now on an idempotent producer is forgotten when it has been idle for so long.
    pub fn expire_producers_after(&mut self, ms: i64) {
        self.config.producer_id_expiration_ms = ms;
    }

    /// The partition's high watermark: retention keeps what is above, and a clean stop writes it down.
    pub fn note_high_watermark(&mut self, id: LogId, offset: Offset) {
        if let Some(log) = self.log_mut(id) {
            log.high_watermark = log.high_watermark.max(offset.min(log.end));
            log.producers.note_high_watermark(log.high_watermark);
        }
    }

    /// The end of a leader epoch, or of the greatest one below it; (-1, -1) if unknown. KIP-101.
    #[must_use]
    pub fn epoch_end_offset(&self, id: LogId, epoch: LeaderEpoch) -> (LeaderEpoch, Offset) {
        self.log(id).map_or((LeaderEpoch::NONE, Offset(-1)), |log| {
            log.epochs.end_offset(epoch, log.end)
        })
    }

    /// The leader epoch of the record at `offset`; -1 if unknown.
    #[must_use]
    pub fn epoch_at(&self, id: LogId, offset: Offset) -> LeaderEpoch {
        self.log(id)
            .map_or(LeaderEpoch::NONE, |log| log.epochs.at(offset))
    }

    /// The id of a log directory, from its `meta.properties`, once it has been read.
    #[must_use]
    pub fn directory_id(&self, dir: usize) -> Option<Uuid> {
        self.dirs.get(dir)?.id
    }

    /// The place among the log directories of the one with this id. Of one that could not be opened the id is not known.
    #[must_use]
    pub fn directory_of(&self, id: Uuid) -> Option<usize> {
        self.dirs.iter().position(|own| own.id == Some(id))
    }

    /// Is this log directory in service?
    #[must_use]
    pub fn directory_online(&self, dir: usize) -> bool {
        self.dirs.get(dir).is_some_and(|d| d.failed.is_none())
    }

    /// Did a log directory fail before it was known which one it is? What it holds is then not known either.
    #[must_use]
    pub fn unknown_directory(&self) -> bool {
        let mut dirs = self.dirs.iter();
        dirs.any(|dir| dir.failed.is_some() && dir.id.is_none())
    }

    /// The cluster that the directories belong to, once it is known.
    #[must_use]
    pub fn cluster_id(&self) -> Option<&str> {
        self.cluster_id.as_deref()
    }

    /// When and why the store wants [`LogStore::on_wakeup`].
    #[must_use]
    pub fn next_wakeup(&self) -> Option<(Instant, Wake)> {
        if !self.continues.is_empty() {
            return Some((Instant(0), Wake::Continue));
        }
        let (at, timer) = self.timers.first()?;
        let wake = match timer {
            Timer::Flush(_) => Wake::SyncRound,
            Timer::Retention | Timer::Removal(_) | Timer::Unlink(..) | Timer::Room(_) => {
                Wake::LogMaintenance
            }
            Timer::Checkpoint => Wake::Checkpoint,
        };
        Some((*at, wake))
    }

    /// The time of [`LogStore::next_wakeup`] has come, or another wakeup passed by.
    pub fn on_wakeup(&mut self, cx: &mut Cx<'_>) {
        if let Some(next) = self.continues.pop_first() {
            match next {
                Continue::Fence(dir, from) => self.fence_more(cx, dir, from),
                Continue::Decode(dir) => self.decode_more(cx, dir),
                Continue::Prove(dir) => self.prove_more(cx, dir),
                Continue::Checkpoints(dir) => self.build_checkpoints(cx, dir),
                Continue::IndexIntervals(dir) => self.write_index_intervals(cx, dir),
                Continue::Retention => self.continue_retention(cx),
                Continue::Open => self.open_more(cx),
                Continue::Cut => self.cut_more(cx),
                Continue::Close => self.close_more(cx),
            }
        }
        while let Some(&(at, timer)) = self.timers.first() {
            if at > cx.now.mono {
                break;
            }
            self.timers.pop_first();
            match timer {
                Timer::Flush(log) => self.flush_due(cx, log),
                Timer::Retention => self.retention_due(cx),
                Timer::Checkpoint => self.checkpoints_due(cx),
                Timer::Removal(id) => self.begin_removal(cx, id),
                Timer::Unlink(log, base) => self.unlink_due(cx, log, base),
                Timer::Room(dir) => self.look_for_room(cx, dir),
            }
        }
    }

    /// A disk operation of this room completed.
    pub fn on_disk(&mut self, cx: &mut Cx<'_>, token: Token, result: Result<DiskDone, DiskError>) {
        let Some(wait) = self.pending.complete(token, cx.mutants) else {
            cx.out.mark(Mark::StaleCompletion);
            return;
        };
        let log = self.log_of(&wait);
        if let Some(log) = log.and_then(|log| self.log_mut(log)) {
            log.busy -= 1;
        }
        match wait {
            Wait::Ignore => {}
            Wait::Append(log, last) => self.on_append_written(cx, log, last, result),
            Wait::Plan(plan, at) => self.on_plan_step(cx, plan, at, result),
            Wait::Record(dir) => self.on_round_recorded(cx, dir, result),
            Wait::Round(dir) => self.on_round_synced(cx, dir, result),
            Wait::File(id) => self.on_file_step(cx, id, result),
            Wait::Listing(dir) => self.on_root_listed(cx, dir, result),
            Wait::Opening(log) => self.on_opening_disk(cx, log, result),
            Wait::Cold(_, id, step) => self.on_cold_disk(cx, id, step, result),
            Wait::Removal(id) => self.on_removal_step(cx, id, result),
            Wait::Reserve(dir) => self.on_reserve_gone(cx, dir),
        }
        if let Some(log) = log {
            self.finish_deletion(cx, log);
            self.go_on_truncation(cx, log);
            self.go_on_shutdown(cx);
        }
    }

    /// The log whose files an operation uses.
    fn log_of(&self, wait: &Wait) -> Option<LogId> {
        match wait {
            Wait::Append(log, _) | Wait::Opening(log) | Wait::Cold(log, ..) => Some(*log),
            Wait::Plan(plan, _) => self.plans.get(plan)?.then.log(),
            Wait::File(file) => self.files.get(file)?.log(),
            Wait::Ignore
            | Wait::Record(_)
            | Wait::Round(_)
            | Wait::Listing(_)
            | Wait::Reserve(_)
            | Wait::Removal(_) => None,
        }
    }

    /// A job of this room is done.
    pub fn on_worked(&mut self, cx: &mut Cx<'_>, token: Token, facts: Facts) {
        let Some(wait) = self.pending.complete(token, cx.mutants) else {
            cx.out.mark(Mark::StaleCompletion);
            return;
        };
        match wait {
            Wait::Opening(log) => self.on_opening_worked(cx, log, facts),
            Wait::Cold(log, id, _) => {
                self.on_cold_worked(cx, id, facts);
                self.go_on_truncation(cx, log);
            }
            Wait::Ignore
            | Wait::Append(..)
            | Wait::Plan(..)
            | Wait::Record(_)
            | Wait::Round(_)
            | Wait::File(_)
            | Wait::Listing(_)
            | Wait::Reserve(_)
            | Wait::Removal(_) => {}
        }
    }

    /// Reads a small file of a log's directory: [`Notice::FileRead`].
    pub fn read_file(&mut self, cx: &mut Cx<'_>, id: LogId, name: Name) -> ReadId {
        let read = self.fresh_file_read();
        match self.log(id) {
            _ if self.shutdown.is_some() => {}
            Some(log) if self.dirs[log.dir].failed.is_none() => {
                let (dir, handle) = (log.dir, log.handle);
                self.begin_file(cx, dir, handle, name, FileThen::Asked(read, Some(id)));
            }
            _ => self
                .notices
                .push_back(Notice::FileRead(read, Err("the log is offline".to_owned()))),
        }
        read
    }

    /// Reads a small file of a log directory itself: [`Notice::FileRead`].
    pub fn read_root_file(&mut self, cx: &mut Cx<'_>, dir: usize, name: Name) -> ReadId {
        let read = self.fresh_file_read();
        match self.dirs.get(dir).filter(|d| d.failed.is_none()) {
            _ if self.shutdown.is_some() => {}
            Some(directory) => {
                let root = directory.root;
                self.begin_file(cx, dir, root, name, FileThen::Asked(read, None));
            }
            None => {
                let message = "the log directory is offline".to_owned();
                self.notices.push_back(Notice::FileRead(read, Err(message)));
            }
        }
        read
    }

    /// Names of the metadata snapshots, and of what is left of unfinished ones, that were in a log's directory when it was opened.
    pub fn checkpoint_names(&self, id: LogId) -> Vec<Name> {
        self.log(id)
            .map(|log| log.checkpoints.clone())
            .unwrap_or_default()
    }

    /// Removes a small file of a log's directory: [`Notice::FileReplaced`], as if by nothing. A file that stays is found at the next start.
    pub fn remove_file(&mut self, cx: &mut Cx<'_>, id: LogId, name: Name) {
        let read = self.fresh_file_read();
        let stopping = self.shutdown.is_some();
        let Some(log) = self.log_mut(id).filter(|_| !stopping) else {
            return;
        };
        log.checkpoints.retain(|known| *known != name);
        let (dir, handle) = (log.dir, log.handle);
        if self.dirs[dir].failed.is_none() {
            let unlink = vec![super::plan::may(DiskOp::Unlink { dir: handle, name })];
            self.begin_plan(cx, dir, [unlink], Then::Replaced(read, id));
        }
    }

    /// Replaces a small file of a log's directory, as durably as can be: [`Notice::FileReplaced`].
    pub fn replace_file(
        &mut self,
        cx: &mut Cx<'_>,
        id: LogId,
        name: Name,
        content: Bytes,
    ) -> ReadId {
        let read = self.fresh_file_read();
        match self.log(id) {
            _ if self.shutdown.is_some() => {}
            // Nobody could read it back.
            _ if content.len() as u64 > self.config.file_max => {
                let message = format!("cannot read {} bytes of {name}: too large", content.len());
                self.notices
                    .push_back(Notice::FileReplaced(read, Err(message)));
            }
            Some(log) if self.dirs[log.dir].failed.is_none() => {
                let (dir, handle) = (log.dir, log.handle);
                let rule = Mutant::RenameMetadataFileBeforeSync;
                let stages = self.replacement_by(cx, dir, handle, &name, content, rule);
                self.begin_plan(cx, dir, stages, Then::Replaced(read, id));
            }
            _ => self.notices.push_back(Notice::FileReplaced(
                read,
                Err("the log is offline".to_owned()),
            )),
        }
        read
    }

    pub(super) fn log(&self, id: LogId) -> Option<&Log> {
        self.logs.get(id.0 as usize)?.as_deref()
    }

    pub(super) fn log_mut(&mut self, id: LogId) -> Option<&mut Log> {
        self.logs.get_mut(id.0 as usize)?.as_deref_mut()
    }

    /// Only the quorum reads and replaces small files.
    fn fresh_file_read(&mut self) -> ReadId {
        ReadId {
            nth: self.fresh_id(),
            room: Room::Quorum,
        }
    }

    pub(super) fn fresh_id(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id
    }

    pub(super) fn fresh_file(&mut self) -> FileId {
        FileId(self.fresh_id())
    }

    pub(super) fn fresh_dir(&mut self) -> DirId {
        self.next_dir += 1;
        DirId(self.next_dir)
    }

    pub(super) fn add_log(&mut self, build: impl FnOnce(LogId) -> Log) -> LogId {
        let id = LogId(u32::try_from(self.logs.len()).expect("fewer than 2^32 logs in a life"));
        self.logs.push(Some(Box::new(build(id))));
        id
    }

    pub(super) fn issue(&mut self, cx: &mut Cx<'_>, wait: Wait, op: DiskOp) {
        if let Some(log) = self.log_of(&wait).and_then(|log| self.log_mut(log)) {
            log.busy += 1;
        }
        let token = self.pending.wait(wait);
        cx.out.disk(token, op);
    }

    pub(super) fn work(&mut self, cx: &mut Cx<'_>, wait: Wait, job: Job) -> Token {
        let token = self.pending.wait(wait);
        cx.out.push(Effect::Work { token, job });
        token
    }

    pub(super) fn set_timer(&mut self, cx: &Cx<'_>, after_ms: u64, timer: Timer) {
        let at = cx.now.mono + Duration::from_millis(after_ms);
        self.timers.insert((at, timer));
    }

    pub(super) fn note(&self, cx: &mut Cx<'_>, level: Level, message: String) {
        cx.out.event(Event::Note { level, message });
    }

    /// The stage that makes the entries of `dir` durable.
    pub(super) fn sync_dir(&self, cx: &mut Cx<'_>, dir: DirId) -> Vec<Step> {
        if cx.mutants.has(Mutant::ForgetDirectorySync) {
            return Vec::new();
        }
        vec![super::plan::must(DiskOp::SyncDir { dir })]
    }

    /// As [`sync_dir`](LogStore::sync_dir), where `rule` says that it must be.
    pub(super) fn sync_dir_by(&self, cx: &mut Cx<'_>, dir: DirId, rule: Mutant) -> Vec<Step> {
        match cx.mutants.has(rule) {
            false => self.sync_dir(cx, dir),
            true => Vec::new(),
        }
    }

    /// The step that makes the content and the length of one file of log directory `dir` durable.
    pub(super) fn sync_file(&self, dir: usize, file: FileId) -> Step {
        let root = self.dirs[dir].root;
        let files = vec![file];
        super::plan::must(DiskOp::Sync { root, files })
    }
}
