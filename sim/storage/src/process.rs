//! The driver of the storage world: a log store, its disk and its clock. Completes operations in a seeded order, and checks no data.

use std::collections::BTreeMap;
use std::time::Duration;

use trialog_base::event::Event;
use trialog_base::io::{Boot, Cx, DiskError, DiskOp, Effect, Effects, LogDirBoot, Name, Token};
use trialog_base::mark::MarkId as Mark;
use trialog_base::mutant::Mutants;
use trialog_base::rng::Rng;
use trialog_base::time::{Instant, Now, WallMs};
use trialog_base::work::{self, Job};
use trialog_log::LogStore;
use trialog_sim_base::Invariant;
use trialog_sim_base::choice::{Choices, Draws};
use trialog_sim_base::disk::{self, Disk, OpId, PowerLoss};
use trialog_sim_base::hash::RollingHash;
use trialog_sim_harness::catch_panic;
use trialog_wire::ids::Uuid;

use crate::Checked;
use crate::access_errors::AccessError;
use crate::setup::Setup;
use crate::trace::Trace;

const WALL_START_MS: i64 = 1_700_000_000_000;
const STEP: Duration = Duration::from_micros(20);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Crash {
    Kill,
    Power(PowerLoss),
}

/// What a step has completed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Sync,
    /// A disk operation that a power loss can undo.
    Change,
    /// A read, a job or a timer.
    Other,
}

#[derive(Clone, Debug)]
enum Operation {
    Disk(OpId, &'static str),
    Job(Box<Job>),
}

#[derive(Clone, Debug)]
struct InFlight {
    token: Token,
    operation: Operation,
    /// The number of actions for which it is still held back.
    held_for: u64,
}

#[derive(Clone, Debug)]
pub struct Process {
    pub store: LogStore,
    pub disk: Disk,
    pub now: Now,
    pub mutants: Mutants,
    pub draws: Draws,
    pub trace: Trace,
    pub hash: RollingHash,
    pub marks: BTreeMap<Mark, u64>,
    pub starts: u64,
    /// The next change in this log directory whose kind contains this text fails.
    pub next_failure: Option<(usize, &'static str)>,
    pub access_error: Option<AccessError>,
    /// An operation of this incarnation has failed with an I/O error.
    pub has_failed: bool,
    /// An operation of this incarnation has found the disk full, or no free file descriptor.
    pub was_full: bool,
    /// New operations may be held back.
    pub may_hold: bool,
    /// `trialog.journal.dir` is set at the next start.
    pub uses_journal_volume: bool,
    setup: Setup,
    rng: Rng,
    boot_id: u8,
    in_flight: Vec<InFlight>,
}

impl Process {
    /// A process with formatted log directories, which has not started.
    pub fn new(setup: Setup, mutants: Mutants) -> Process {
        let mut disk = Disk::new(setup.dirs as u64);
        disk.set_time(WallMs(WALL_START_MS));
        let name = Name::new("meta.properties").expect("a valid name");
        for dir in 0..setup.dirs {
            let id = Uuid([dir as u8 + 1; 16]);
            let text = format!("cluster.id=c\ndirectory.id={id}\nnode.id=1\nversion=1\n");
            disk.install(dir, None, &name, text.as_bytes());
        }
        Process {
            store: LogStore::new(setup.store.clone(), &boot(&mut disk, 1)),
            disk,
            now: Now {
                mono: Instant(0),
                wall: WallMs(WALL_START_MS),
            },
            mutants,
            draws: Draws::new(setup.seed, "storage trace", 0),
            trace: Trace::default(),
            hash: RollingHash::new(),
            marks: BTreeMap::new(),
            starts: 0,
            next_failure: None,
            access_error: None,
            has_failed: false,
            was_full: false,
            may_hold: true,
            uses_journal_volume: setup.has_journal_volume,
            setup,
            rng: Rng::new([0; 32]),
            boot_id: 1,
            in_flight: Vec::new(),
        }
    }

    pub fn start(&mut self) -> Checked {
        self.trace.note(|| "start".to_owned());
        let mut boot = boot(&mut self.disk, self.boot_id);
        if self.uses_journal_volume {
            boot.journal_dir = Some(
                self.disk
                    .open_journal_volume(&format!("/d{}", self.setup.dirs)),
            );
        }
        self.store = LogStore::new(self.setup.store.clone(), &boot);
        let key = self.draws.word().to_le_bytes();
        let mut seed = [0; 32];
        for (index, byte) in seed.iter_mut().enumerate() {
            *byte = key[index % 8] ^ index as u8;
        }
        self.rng = Rng::new(seed);
        (self.next_failure, self.has_failed, self.was_full) = (None, false, false);
        self.starts += 1;
        self.call(LogStore::start)
    }

    /// Takes effect at the next start.
    pub fn configure_scrubber(&mut self, period_ms: u64, block_bytes: u64) {
        self.setup.store.scrub_period_ms = period_ms;
        self.setup.store.scrub_block_bytes = block_bytes;
    }

    pub fn crash(&mut self, crash: Crash) {
        let choices = &mut Choices::new(self.draws.word());
        self.in_flight.clear();
        self.access_error = None;
        match crash {
            Crash::Kill => {
                self.disk.crash(choices);
                self.trace.on_crash(|| "the process ends".to_owned());
            }
            Crash::Power(severity) => {
                let loss = self.disk.power_cut(choices, severity);
                self.boot_id += 1;
                self.trace.on_crash(|| loss.to_string());
            }
        }
    }

    /// Calls the store, and takes its effects.
    pub fn call<T>(&mut self, call: impl FnOnce(&mut LogStore, &mut Cx<'_>) -> T) -> Checked<T> {
        let mut out = Effects::default();
        if self.trace.is_enabled() {
            out.decisions.enable();
        }
        let mut cx = Cx::new(self.now, &mut out, &self.rng, &mut self.mutants);
        cx.chunks = self.setup.chunks;
        let result = catch_panic("the store", || {
            let result = call(&mut self.store, &mut cx);
            self.store.submit(&mut cx);
            result
        });
        for decision in out.decisions.take() {
            self.trace.on_decision(decision);
        }
        let result = result?;
        self.take_effects(out)?;
        Ok(result)
    }

    fn take_effects(&mut self, out: Effects) -> Checked {
        for event in out.events {
            if let Event::Mark(mark) = event {
                *self.marks.entry(mark).or_default() += 1;
            } else if let Event::Note { message, .. } = event {
                self.trace.note(|| format!("  logged: {message}"));
            }
        }
        for effect in out.effects {
            let (token, operation, kind) = match effect {
                Effect::Disk { token, mut op, .. } => {
                    if let DiskOp::List { limit, .. } = &mut op {
                        *limit = self.setup.page_entries.min(*limit);
                    }
                    let target = self.trace.target(&op);
                    let id =
                        (self.disk.submit(op)).map_err(|breach| (Invariant::Boundary, breach))?;
                    let subject = self.disk.subject(id);
                    self.hash.text(subject.kind);
                    self.hash.word(subject.bytes);
                    self.trace.on_issued(id, subject.kind, target);
                    (token, Operation::Disk(id, subject.kind), subject.kind)
                }
                Effect::Work { token, job } => (token, Operation::Job(Box::new(job)), "job"),
                Effect::Connect { .. }
                | Effect::Send { .. }
                | Effect::Pause { .. }
                | Effect::Resume { .. }
                | Effect::Spill { .. }
                | Effect::Close { .. }
                | Effect::FrameLimit { .. }
                | Effect::Object { .. }
                | Effect::Sasl { .. }
                | Effect::Halt { .. } => {
                    let message =
                        "the store requests something other than a disk operation or a job";
                    return Err((Invariant::Boundary, message.to_owned()));
                }
            };
            let one_in = if kind == self.setup.slow_kind {
                6
            } else {
                self.setup.hold_one_in
            };
            let held_for = if self.may_hold && self.draws.one_in(one_in) {
                self.draws.between(1, 8)
            } else {
                0
            };
            self.in_flight.push(InFlight {
                token,
                operation,
                held_for,
            });
        }
        Ok(())
    }

    /// Brings the operations that are held back one action closer to their completion. Returns whether any operation is in flight.
    pub fn shorten_holds(&mut self) -> bool {
        for entry in &mut self.in_flight {
            entry.held_for = entry.held_for.saturating_sub(1);
        }
        !self.in_flight.is_empty()
    }

    /// Holds back the disk operations in flight.
    pub fn hold_all(&mut self, actions: u64) {
        for entry in &mut self.in_flight {
            entry.held_for = actions;
        }
    }

    /// Holds back one operation in flight, often the newest, and releases the others.
    pub fn hold_one(&mut self, actions: u64) {
        self.hold_all(0);
        let count = self.draws.pick(&[1, self.in_flight.len()]);
        if let Some(entry) = self
            .draws
            .choose(self.in_flight.iter_mut().rev().take(count))
        {
            entry.held_for = actions;
        }
    }

    pub fn advance_clock(&mut self, by: Duration) {
        self.now.mono = self.now.mono + by;
        self.now.wall = WallMs(WALL_START_MS + (self.now.mono.0 / 1_000_000) as i64);
        self.disk.set_time(self.now.wall);
    }

    /// Completes an operation that is not held back, or fires a timer that is due. `None` if there is neither.
    pub fn step(&mut self) -> Checked<Option<Step>> {
        self.advance_clock(STEP);
        let is_due = (self.store.next_wakeup()).is_some_and(|(at, _)| at <= self.now.mono);
        let mut ready =
            (0..self.in_flight.len()).filter(|index| self.in_flight[*index].held_for == 0);
        let choice = self
            .draws
            .index(ready.clone().count() + usize::from(is_due));
        let Some(index) = ready.nth(choice) else {
            if is_due {
                self.call(LogStore::on_wakeup)?;
            }
            return Ok(is_due.then_some(Step::Other));
        };
        let InFlight {
            token, operation, ..
        } = self.in_flight.remove(index);
        match operation {
            Operation::Disk(id, kind) => self.complete(token, id, kind).map(Some),
            Operation::Job(job) => {
                self.call(|store, cx| store.on_worked(cx, token, work::run(*job)))?;
                Ok(Some(Step::Other))
            }
        }
    }

    fn complete(&mut self, token: Token, id: OpId, kind: &str) -> Checked<Step> {
        let is_change = disk::is_change(kind);
        let failure = (self.next_failure)
            .take_if(|(dir, text)| is_change && kind.contains(*text) && self.disk.is_in(id, *dir));
        let access = self.access_error.take_if(|access| access.count(kind));
        let failure = failure
            .map(|_| DiskError::Failed)
            .or(access.map(|access| access.error));
        let result = match failure {
            Some(error) => self.disk.fail(id, error, self.draws.below(200)),
            None => self.disk.complete(id),
        };
        self.has_failed |= failure.is_some();
        self.was_full |= matches!(result, Err(DiskError::Full | DiskError::TooManyOpen));
        self.trace.on_completed(id, result.as_ref().err());
        let step = match kind.contains("sync") {
            true => Step::Sync,
            false if is_change && result != Err(DiskError::NotFound) => Step::Change,
            false => Step::Other,
        };
        self.call(|store, cx| store.on_disk(cx, token, result))?;
        Ok(step)
    }
}

fn boot(disk: &mut Disk, boot_id: u8) -> Boot {
    let log_dirs = disk.open_roots().into_iter().map(|dir| LogDirBoot {
        dir,
        path: format!("/d{}", dir.0),
        fingerprint: 0,
        created_ns: 0,
        copied: false,
    });
    Boot {
        boot_id: [boot_id; 16],
        log_dirs: log_dirs.collect(),
        listeners: Vec::new(),
        journal_dir: None,
    }
}
