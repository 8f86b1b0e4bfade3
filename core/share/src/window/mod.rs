//! The records in flight of one share partition: their states, locks and delivery counts.
//!
//! A change takes effect in memory at once and is never undone, so a lock cannot expire under an accept that is being written. It gets
//! the number of the write that will store it, and whatever depends on its durability waits for that write.

mod acknowledge;
mod acquire;
#[cfg(test)]
mod tests;

use std::ops::Range;

use trialog_base::event::{Delivery, Event, ShareEvent};
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_base::work::dead_letters::Letter;
use trialog_metadata::ShareSettings;
use trialog_wire::Str;

use crate::Mutant;
use crate::state::State;
use crate::state::ranges::{StateRange, code, merge};
pub use acknowledge::Acknowledgement;
pub use acquire::Demand;
pub(crate) use acquire::{Batch, batches_from};

/// Counts the writes since the state was loaded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct WriteNumber(u64);

impl WriteNumber {
    /// The state as it was loaded.
    pub const LOADED: WriteNumber = WriteNumber(0);
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Status {
    Available,
    Acquired {
        member: Str,
        until: Instant,
    },
    Accepted,
    /// The record waits for its dead letter.
    Archiving {
        is_rejected: bool,
    },
    Archived,
}

/// Consecutive offsets in the same state.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Run {
    first: i64,
    end: i64,
    status: Status,
    /// The number of deliveries, including one in progress.
    count: i16,
    /// The offsets that were first delivered together with these, and are redelivered together. Kafka's in-flight batch.
    cohort: Option<Range<i64>>,
    /// The write that has, or will have, its last change.
    write: WriteNumber,
}

impl Run {
    fn undelivered(offsets: Range<i64>) -> Run {
        Run {
            first: offsets.start,
            end: offsets.end,
            status: Status::Available,
            count: 0,
            cohort: None,
            write: WriteNumber::LOADED,
        }
    }

    fn len(&self) -> i64 {
        self.end - self.first
    }

    fn is_complete(&self) -> bool {
        matches!(self.status, Status::Accepted | Status::Archived)
    }

    fn is_held_by(&self, id: &Str) -> bool {
        matches!(&self.status, Status::Acquired { member, .. } if member == id)
    }

    fn expiry(&self) -> Option<Instant> {
        match self.status {
            Status::Acquired { until, .. } => Some(until),
            _ => None,
        }
    }

    fn stored(&self) -> StateRange {
        let (state, count) = match self.status {
            Status::Available => (code::AVAILABLE, self.count),
            // The record was acquired again before its release was written.
            Status::Acquired { .. } => (code::AVAILABLE, self.count - 1),
            Status::Accepted => (code::ACKNOWLEDGED, self.count),
            Status::Archiving { .. } => (code::ARCHIVING, self.count),
            Status::Archived => (code::ARCHIVED, self.count),
        };
        StateRange {
            first: self.first,
            end: self.end,
            state,
            count,
        }
    }
}

/// Consecutive records that have used up their attempts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Exhausted {
    pub offsets: Range<i64>,
    pub delivery_count: i16,
}

/// The offsets from the start offset to the last one that was delivered.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Window {
    start: i64,
    /// The runs follow each other from `start` on, and the first is not complete.
    runs: Vec<Run>,
    /// The write of the last change. `committed <= started <= needed <= started + 1`.
    needed: WriteNumber,
    started: WriteNumber,
    committed: WriteNumber,
    /// The archived records that [`Window::take_exhausted`] has not returned yet.
    exhausted: Vec<Exhausted>,
}

impl Window {
    /// An empty window whose start offset is not stored yet.
    pub fn starting_at(cx: &mut Cx, start: i64) -> Window {
        let needed = WriteNumber(1);
        mutate!(cx.mutants, Mutant::KeepShareStartInMemory => let needed = WriteNumber(0));
        Window {
            start,
            needed,
            ..Window::default()
        }
    }

    /// The window of a stored state with a start offset.
    pub fn restored(cx: &mut Cx, settings: &ShareSettings, state: State) -> Window {
        let mut window = Window {
            start: state.start,
            ..Window::default()
        };
        // The ranges come from another broker, so their order is not taken on trust.
        let mut ranges = Vec::new();
        merge(&mut ranges, state.ranges, state.start);
        for range in ranges {
            // Locks are not stored, so the records in a gap were in flight.
            if window.end() < range.first {
                let status = Status::Available;
                mutate!(cx.mutants, Mutant::ArchiveShareStateGaps => let status = Status::Archived);
                window.runs.push(Run {
                    status,
                    ..Run::undelivered(window.end()..range.first)
                });
            }
            let status = match range.state {
                code::ACKNOWLEDGED => Status::Accepted,
                // The cause is not stored.
                code::ARCHIVING => Status::Archiving {
                    is_rejected: range.count < settings.delivery_limit,
                },
                code::ARCHIVED => Status::Archived,
                _ => Status::Available,
            };
            mutate!(cx.mutants, Mutant::ForgetDeadLettersAtLoad if range.state == code::ARCHIVING
                => let status = Status::Archived);
            let count = range.count.max(0);
            mutate!(cx.mutants, Mutant::ForgetDeliveryCountAtLoad => let count = 0);
            let offsets = range.first..range.end;
            window.runs.push(Run {
                status,
                count,
                cohort: Some(offsets.clone()),
                ..Run::undelivered(offsets)
            });
        }
        window.compact();
        window
    }

    pub fn start(&self) -> i64 {
        self.start
    }

    pub fn end(&self) -> i64 {
        self.runs.last().map_or(self.start, |run| run.end)
    }

    /// When the first lock expires.
    pub fn next_expiry(&self) -> Option<Instant> {
        self.runs.iter().filter_map(Run::expiry).min()
    }

    /// The write after which every change so far is durable.
    pub fn needed_write(&self) -> WriteNumber {
        self.needed
    }

    pub fn is_committed(&self, write: WriteNumber) -> bool {
        write <= self.committed
    }

    /// Starts a write of all changes that are not committed, including those of a failed write. The caller sets the epochs.
    pub fn start_write(&mut self) -> Option<State> {
        if self.is_committed(self.needed) {
            return None;
        }
        self.started = self.needed;
        let completed: i64 = self
            .runs
            .iter()
            .filter(|run| run.is_complete())
            .map(Run::len)
            .sum();
        Some(State {
            start: self.start,
            completed: i32::try_from(completed).unwrap_or(i32::MAX),
            ranges: self
                .runs
                .iter()
                .filter(|run| run.write > self.committed)
                .map(Run::stored)
                .collect(),
            ..State::default()
        })
    }

    /// The write that was started last is committed.
    pub fn on_written(&mut self) {
        self.committed = self.started;
    }

    /// The records whose dead letters are due. A new leader would not know of one whose state is not committed, and deliver it again.
    pub fn dead_letters(&self) -> impl Iterator<Item = Letter> {
        let due = self.runs.iter().filter_map(|run| match run.status {
            Status::Archiving { is_rejected } if self.is_committed(run.write) => {
                Some((run, is_rejected))
            }
            _ => None,
        });
        due.flat_map(|(run, is_rejected)| {
            (run.first..run.end).map(move |offset| Letter {
                offset,
                delivery_count: run.count,
                is_rejected,
            })
        })
    }

    /// The records for the default dead-letter topic since the last call. They are complete.
    pub fn take_exhausted(&mut self) -> Vec<Exhausted> {
        std::mem::take(&mut self.exhausted)
    }

    /// Completes records that [`Window::dead_letters`] has returned.
    pub fn archive(&mut self, letters: &[Letter]) {
        for letter in letters {
            for index in self.split(letter.offset..letter.offset + 1) {
                self.change(index, Status::Archived);
            }
        }
        self.compact();
    }

    /// Completes the available offsets in a range that has no record to deliver. It must not begin after the window's end.
    pub fn skip(&mut self, offsets: Range<i64>) {
        for index in self.split(offsets) {
            if self.runs[index].status == Status::Available {
                self.change(index, Status::Archived);
            }
        }
        self.compact();
    }

    /// Makes `offsets` begin and end at run boundaries, and returns the indexes of their runs. The window grows to include them.
    fn split(&mut self, offsets: Range<i64>) -> Range<usize> {
        if self.end() < offsets.end {
            self.runs.push(Run::undelivered(self.end()..offsets.end));
        }
        self.split_at(offsets.start)..self.split_at(offsets.end)
    }

    fn split_at(&mut self, offset: i64) -> usize {
        let index = self.index_of(offset);
        match self.runs.get_mut(index) {
            Some(run) if run.first < offset => {
                let tail = Run {
                    first: offset,
                    ..run.clone()
                };
                run.end = offset;
                self.runs.insert(index + 1, tail);
                index + 1
            }
            _ => index,
        }
    }

    /// The index of the first run that ends after `offset`.
    fn index_of(&self, offset: i64) -> usize {
        self.runs.partition_point(|run| run.end <= offset)
    }

    fn overlapping(&self, offsets: Range<i64>) -> impl Iterator<Item = &Run> {
        self.runs[self.index_of(offsets.start)..]
            .iter()
            .take_while(move |run| run.first < offsets.end)
    }

    /// Makes a change that must be stored.
    fn change(&mut self, index: usize, status: Status) {
        self.needed = WriteNumber(self.started.0 + 1);
        self.runs[index].status = status;
        self.runs[index].write = self.needed;
    }

    /// Advances the start offset, and joins equal neighbours.
    fn compact(&mut self) {
        let complete = self.runs.iter().take_while(|run| run.is_complete()).count();
        if let Some(last) = self.runs.drain(..complete).next_back() {
            self.start = last.end;
        }
        self.runs.dedup_by(|next, run| {
            let joins = run.status == next.status
                && run.count == next.count
                && (run.is_complete() || run.cohort == next.cohort);
            if joins {
                (run.end, run.write) = (next.end, run.write.max(next.write));
            }
            joins
        });
    }

    /// Asserts the invariants of the fields.
    pub fn check(&self) {
        let mut next = self.start;
        for run in &self.runs {
            assert!(
                run.first == next && run.len() > 0 && run.write <= self.needed,
                "the run of the offsets from {} to {} is empty, does not start at {next}, or waits for a write that is not needed",
                run.first,
                run.end
            );
            next = run.end;
        }
        assert!(
            !self.runs.first().is_some_and(Run::is_complete),
            "the start offset is {}, although that record is complete",
            self.start
        );
    }
}

pub(crate) fn report(cx: &mut Cx, step: Delivery, records: i64) {
    if records > 0 {
        cx.out.event(Event::Share(ShareEvent::Records(
            step,
            records.unsigned_abs(),
        )));
    }
}
