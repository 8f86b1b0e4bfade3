//! Chooses the records of a fetch, and locks them.

use std::ops::Range;

use trialog_base::event::Delivery;
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_metadata::ShareSettings;
use trialog_wire::Str;
use trialog_wire::share_fetch_response::AcquiredRecords;

use super::{Run, Status, Window, report};
use crate::Mutant;

/// The most offsets by which completing a batch may exceed a limit. It keeps the snapshot of the most fragmented window below 1 MB.
const OVERSHOOT_MAX: i64 = 20_000;

/// The offsets of a batch in the log, or of a gap between batches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Batch {
    pub offsets: Range<i64>,
    /// Its position in the buffer.
    pub bytes: Range<usize>,
    /// False for a gap, a marker, and an aborted batch under `read_committed`.
    pub is_deliverable: bool,
}

/// What a fetch still takes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Demand {
    /// The number of records.
    pub records: i64,
    /// Whether `records` is strict (KIP-1206). Otherwise the last batch is completed.
    pub is_strict: bool,
    /// The preferred number of records in a range of the response.
    pub batch_size: i64,
    /// The size of the batches.
    pub bytes: usize,
    /// Whether the first batch may exceed `bytes`.
    pub at_least_one: bool,
}

impl Window {
    /// The first offset that a member could acquire, if the log has it; `None` if the window is full.
    pub fn next_available(&self, settings: &ShareSettings) -> Option<i64> {
        self.available_from(settings, self.start)
    }

    /// The number of offsets below `end` that members could acquire.
    pub fn available_below(&self, settings: &ShareSettings, end: i64) -> i64 {
        let inside = self
            .available_in(self.start..end)
            .map(|run| run.end.min(end) - run.first);
        inside.sum::<i64>() + (end - self.end()).min(self.free(settings)).max(0)
    }

    fn available_from(&self, settings: &ShareSettings, from: i64) -> Option<i64> {
        match self.available_in(from..i64::MAX).next() {
            Some(run) => Some(run.first.max(from)),
            None => (self.free(settings) > 0).then(|| self.end()),
        }
    }

    fn available_in(&self, offsets: Range<i64>) -> impl Iterator<Item = &Run> {
        let is_empty = offsets.is_empty();
        self.overlapping(offsets)
            .filter(move |run| run.status == Status::Available && !is_empty)
    }

    /// The number of offsets by which the window may grow.
    fn free(&self, settings: &ShareSettings) -> i64 {
        settings.locks_max - (self.end() - self.start)
    }

    /// Skips the offsets without a deliverable record, within the window and directly after it. `batches` follow each other.
    pub fn skip_undeliverable(&mut self, batches: &[Batch]) {
        for batch in batches_from(batches, self.start) {
            if batch.offsets.start > self.end() {
                break;
            }
            if !batch.is_deliverable
                && (batch.offsets.end > self.end()
                    || self.available_in(batch.offsets.clone()).next().is_some())
            {
                self.skip(batch.offsets.clone());
            }
        }
    }

    /// Locks available records of `batches`, the first of which has the next available offset.
    pub fn acquire(
        &mut self,
        cx: &mut Cx,
        settings: &ShareSettings,
        member: &Str,
        demand: Demand,
        batches: &[Batch],
    ) -> Vec<AcquiredRecords> {
        self.skip_undeliverable(batches);
        let (mut next, below) = (
            self.start,
            batches.last().map_or(0, |batch| batch.offsets.end),
        );
        let quota = match self.free(settings) {
            // Redeliveries do not extend a full window.
            ..=0 => demand.records,
            free => demand.records.min(free),
        };
        mutate!(cx.mutants, Mutant::ExceedRecordLocks => let quota = demand.records);
        let lock = Status::Acquired {
            member: member.clone(),
            until: cx.now.mono + settings.lock_duration,
        };
        let (mut acquired, mut total) = (Vec::new(), 0);
        while total < quota
            && let Some(first) = self
                .available_from(settings, next)
                .filter(|first| *first < below)
        {
            let batches = batches_from(batches, first);
            if !batches[0].is_deliverable {
                self.skip(batches[0].offsets.clone());
                continue;
            }
            let cohort = self.cohort_at(
                first,
                Demand {
                    records: quota - total,
                    ..demand
                },
                batches,
            );
            let offsets = first..cohort.end.min(below);
            let reduced =
                self.reduced_delivery(settings, offsets.clone(), cohort.end - cohort.start);
            mutate!(cx.mutants, Mutant::RedeliverEntireBatch => let reduced = None);
            if reduced.is_some() && total > 0 {
                break;
            }
            let limit = if demand.is_strict {
                quota - total
            } else {
                i64::MAX
            };
            next = offsets.end;
            total += self.lock(
                cx,
                &lock,
                offsets,
                limit.min(reduced.unwrap_or(limit)),
                &mut acquired,
            );
            if reduced.is_some() {
                break;
            }
        }
        report(cx, Delivery::Acquired, total);
        acquired
    }

    /// The cohort of the available offset `first`. If it was never delivered, a new one starts there and ends with a batch.
    fn cohort_at(&mut self, first: i64, demand: Demand, batches: &[Batch]) -> Range<i64> {
        let run = self.runs.get(self.index_of(first));
        if let Some(cohort) = run.and_then(|run| run.cohort.clone()) {
            return cohort;
        }
        let records = if demand.is_strict {
            demand.records
        } else {
            demand.records.min(demand.batch_size.max(1))
        };
        let taken = batches
            .iter()
            .take_while(|batch| batch.is_deliverable && batch.offsets.start - first < records);
        let end = taken.last().map_or(first + 1, |batch| batch.offsets.end);
        let cohort = first
            ..end
                .min(run.map_or(i64::MAX, |run| run.end))
                .min(first.saturating_add(records + OVERSHOOT_MAX));
        for index in self.split(cohort.clone()) {
            self.runs[index].cohort = Some(cohort.clone());
        }
        cohort
    }

    /// How many records of a cohort that keeps failing may be delivered; `None` if there is no reason to hold any back.
    ///
    /// One record that crashes its consumers must not use up the attempts of its neighbours. From half the limit on, each attempt gets
    /// half as many records, and a last attempt gets one.
    fn reduced_delivery(
        &self,
        settings: &ShareSettings,
        offsets: Range<i64>,
        cohort_len: i64,
    ) -> Option<i64> {
        let threshold = ((settings.delivery_limit + 1) / 2).max(2);
        let (mut limit, mut before) = (None, 0);
        for run in self.available_in(offsets) {
            if run.count >= threshold {
                let halved = cohort_len >> (run.count - threshold + 1).min(62);
                let limit = *limit.get_or_insert(halved.max(before + 1));
                if run.count >= settings.delivery_limit - 1 {
                    return Some(limit.min(before.max(1)));
                }
            }
            before += run.len();
        }
        limit
    }

    /// Locks up to `limit` available records in `offsets`, adds them to `acquired`, and returns their number.
    fn lock(
        &mut self,
        cx: &mut Cx,
        lock: &Status,
        offsets: Range<i64>,
        limit: i64,
        acquired: &mut Vec<AcquiredRecords>,
    ) -> i64 {
        let mut total = 0;
        for index in self.split(offsets) {
            let run = &self.runs[index];
            let is_available = run.status == Status::Available;
            mutate!(cx.mutants, Mutant::AcquireLockedRecords if run.expiry().is_some()
                => let is_available = true);
            if !is_available {
                continue;
            }
            self.split_at(run.first + run.len().min(limit - total));
            let run = &mut self.runs[index];
            (run.status, run.count) = (lock.clone(), run.count.saturating_add(1));
            acquired.push(AcquiredRecords {
                first_offset: run.first,
                last_offset: run.end - 1,
                delivery_count: run.count,
                ..Default::default()
            });
            total += run.len();
            if total == limit {
                break;
            }
        }
        total
    }
}

/// The batches that end after `offset`.
pub(crate) fn batches_from(batches: &[Batch], offset: i64) -> &[Batch] {
    &batches[batches.partition_point(|batch| batch.offsets.end <= offset)..]
}
