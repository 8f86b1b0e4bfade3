//! The surroundings of a component in a small world: its clock, its mutant and its trace.

use std::collections::BTreeMap;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};

use trialog_core::chunk::ChunkLimits;
use trialog_core::event::Event;
use trialog_core::io::{Cx, Effect, Effects};
use trialog_core::mark::Mark;
use trialog_core::mutant::Mutants;
use trialog_core::rng::Rng;
use trialog_core::time::{Instant, Now, WallMs};
use trialog_sim_base::choice::Draws;
use trialog_sim_base::clock::MILLISECOND;
use trialog_sim_base::hash::RollingHash;
use trialog_sim_base::{Invariant, Subject, Violation};
use trialog_sim_trace::decision_line;

use crate::{Checked, Detail, Plan, Report};

const WALL_START_MS: i64 = 1_700_000_000_000;

/// Calls components, and collects the report of their run.
#[derive(Debug)]
pub struct Runtime {
    /// The random stream of the current action.
    pub draws: Draws,
    now: Instant,
    action: u16,
    rng: Rng,
    mutants: Mutants,
    chunks: ChunkLimits,
    hash: RollingHash,
    marks: BTreeMap<Mark, u64>,
    detail: Option<Detail>,
    lines: Vec<String>,
}

impl Runtime {
    /// Without `detail`, it keeps no trace.
    #[must_use]
    pub fn new(plan: &Plan, detail: Option<Detail>) -> Runtime {
        let mut draws = Draws::new(plan.seed, "setup", 0);
        Runtime {
            rng: Rng::new([(); 32].map(|()| draws.word() as u8)),
            draws,
            now: Instant(0),
            action: 0,
            mutants: plan.mutant.map_or(Mutants::NONE, Mutants::only),
            chunks: crate::chunk_limits(plan.seed),
            hash: RollingHash::new(),
            marks: BTreeMap::new(),
            detail,
            lines: Vec::new(),
        }
    }

    /// Continues with one of [`Plan::streams`].
    pub fn begin_action(&mut self, (number, draws): (u16, Draws)) {
        self.action = number;
        self.draws = draws;
    }

    /// The simulated time.
    #[must_use]
    pub fn now(&self) -> Instant {
        self.now
    }

    /// Moves the clock forward, unless it has passed `to`.
    pub fn advance(&mut self, to: Instant) {
        self.now = self.now.max(to);
    }

    /// Calls a component, and returns its result and its effects.
    ///
    /// # Errors
    /// The component has panicked.
    pub fn call<T>(&mut self, call: impl FnOnce(&mut Cx<'_>) -> T) -> Checked<(T, Vec<Effect>)> {
        let now = Now {
            mono: self.now,
            wall: WallMs(WALL_START_MS + (self.now.0 / MILLISECOND) as i64),
        };
        let mut out = Effects::default();
        if self.detail.is_some() {
            out.decisions.enable();
        }
        let mut cx = Cx::new(now, &mut out, &self.rng, &mut self.mutants);
        cx.chunks = self.chunks;
        let result = catch_panic("the node", || call(&mut cx));
        for decision in out.decisions.take() {
            self.note(format_args!("    {}", decision_line(decision)));
        }
        let result = result?;
        for event in out.events {
            if let Event::Mark(mark) = event {
                *self.marks.entry(mark).or_default() += 1;
            } else if let Event::Note { message, .. } = event {
                self.note_io(format_args!("logged: {message}"));
            }
        }
        self.hash.word(self.now.0);
        for effect in &out.effects {
            self.hash.effect(effect);
        }
        Ok((result, out.effects))
    }

    /// Adds an output that is no effect to the hash of the run.
    pub fn hash_output(&mut self, bytes: &[u8]) {
        self.hash.bytes(bytes);
    }

    /// Adds an action or a decision to the trace.
    pub fn note(&mut self, line: fmt::Arguments<'_>) {
        if self.detail.is_some() {
            let (ms, action) = (self.now.0 / MILLISECOND, self.action);
            self.lines.push(format!("{ms:>7} ms  #{action:<3} {line}"));
        }
    }

    /// Adds a message or a disk operation to the trace.
    pub fn note_io(&mut self, line: fmt::Arguments<'_>) {
        if self.detail == Some(Detail::Io) {
            self.note(format_args!("    {line}"));
        }
    }

    /// The report and the trace of a run that has ended with `outcome`.
    #[must_use]
    pub fn finish(
        self,
        outcome: Checked,
        operations: u64,
        counts: &[(&'static str, u64)],
    ) -> (Report, Vec<String>) {
        let report = Report {
            hash: self.hash.value(),
            last_action: self.action,
            operations,
            counts: counts.iter().copied().collect(),
            marks: self.marks,
            mattered: self.mutants.mattered(),
            violation: outcome.err().map(|(invariant, message)| Violation {
                invariant,
                at: self.now.0,
                message,
                subject: Subject::Node,
            }),
        };
        (report, self.lines)
    }
}

/// Runs code of `component`.
///
/// # Errors
/// It has panicked.
pub fn catch_panic<T>(component: &str, call: impl FnOnce() -> T) -> Checked<T> {
    catch_unwind(AssertUnwindSafe(call)).map_err(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or(panic.downcast_ref::<&str>().copied());
        let message = format!("{component} panics: {}", text.unwrap_or("no message"));
        (Invariant::NodeInvariant, message)
    })
}
