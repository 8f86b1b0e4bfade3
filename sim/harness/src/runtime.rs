//! The surroundings of a component in a small world: its clock, its mutant and its trace.

use std::collections::BTreeMap;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};

use trialog_base::chunk::ChunkLimits;
use trialog_base::event::Event;
use trialog_base::io::{Cx, Effect, Effects};
use trialog_base::mark::MarkId as Mark;
use trialog_base::mutant::Mutants;
use trialog_base::rng::Rng;
use trialog_base::time::{Instant, Now, WallMs};
use trialog_sim_base::choice::Draws;
use trialog_sim_base::clock::MILLISECOND;
use trialog_sim_base::hash::RollingHash;
use trialog_sim_base::{Findings, Invariant};
use trialog_sim_trace::{Note, Subjects};

use crate::{Checked, Detail, Plan, Report, violation};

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
    findings: Findings,
    chunks: ChunkLimits,
    hash: RollingHash,
    marks: BTreeMap<Mark, u64>,
    detail: Option<Detail>,
    notes: Vec<Note>,
    subjects: Subjects,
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
            findings: Findings::of(plan.strictness, None),
            chunks: crate::chunk_limits(plan.seed),
            hash: RollingHash::new(),
            marks: BTreeMap::new(),
            detail,
            notes: Vec::new(),
            subjects: Subjects::Quorum,
        }
    }

    /// Names the groups or transactional ids of a coordinator, so that an explanation can follow one.
    #[must_use]
    pub fn with_ids(mut self, ids: &[&str]) -> Runtime {
        self.subjects = Subjects::Ids(ids.iter().map(|id| (*id).to_owned()).collect());
        self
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
        self.call_on(1, call)
    }

    /// [`Runtime::call`] in a world with several nodes.
    ///
    /// # Errors
    /// The component has panicked.
    pub fn call_on<T>(
        &mut self,
        node: i32,
        call: impl FnOnce(&mut Cx<'_>) -> T,
    ) -> Checked<(T, Vec<Effect>)> {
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
            self.notes.push(Note::decision(self.time(), node, decision));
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

    /// Records a violation after which the world can continue.
    ///
    /// # Errors
    /// The run is strict, or the violation is more than a suspicion.
    pub fn suspect(&mut self, broken: (Invariant, String)) -> Checked {
        self.findings.record(violation(broken.clone(), self.now.0));
        self.findings
            .violation
            .as_ref()
            .map_or(Ok(()), |_| Err(broken))
    }

    /// Adds an output that is no effect to the hash of the run.
    pub fn hash_output(&mut self, bytes: &[u8]) {
        self.hash.bytes(bytes);
    }

    /// Adds an action to the trace, or its result, which is indented by two spaces.
    pub fn note(&mut self, line: fmt::Arguments<'_>) {
        self.note_result(None, line);
    }

    /// Adds a line that has the same subject as the note with the index `request`.
    pub(crate) fn note_result(&mut self, request: Option<usize>, line: fmt::Arguments<'_>) {
        if self.detail.is_some() {
            self.notes
                .push(Note::text(self.time(), line.to_string(), request));
        }
    }

    /// The index of the latest note; `None` without a trace.
    pub(crate) fn last_note(&self) -> Option<usize> {
        self.notes.len().checked_sub(1)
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
        let mut findings = self.findings;
        if let Err(broken) = outcome {
            findings.record(violation(broken, self.now.0));
        }
        let report = Report {
            hash: self.hash.value(),
            last_action: self.action,
            operations,
            counts: counts.iter().copied().collect(),
            marks: self.marks,
            mattered: self.mutants.mattered(),
            violation: findings.violation,
            suspicion: findings.suspicion,
        };
        let is_brief = self.detail == Some(Detail::Decisions);
        let violation = report.violation.as_ref().filter(|_| is_brief);
        let lines = self.subjects.explain(&self.notes, violation);
        (report, lines)
    }

    fn time(&self) -> String {
        format!("{:>7} ms  #{:<3} ", self.now.0 / MILLISECOND, self.action)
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
