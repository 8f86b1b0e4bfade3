//! Looks for every finished segment of the cluster in this broker's store, whether or not that
//! store has the marker. It writes nothing.
//!
//! A request only starts the check, which then runs to its end, so the request's deadline does not
//! limit it. It walks the live catalog with a cursor, and keeps only counts and a few examples.

use std::ops::Bound::{Excluded, Unbounded};
use std::ops::ControlFlow::{self, Break, Continue};
use std::ops::Range;

use trialog_base::time::Instant;
use trialog_extension::report::store::{CheckReport, MissingSegment, StoreProblem};
use trialog_wire::ids::{Offset, Uuid};

use super::check_interval;
use crate::backoff::Backoff;
use crate::catalog::{Catalog, PartitionKey, RemoteLog};
use crate::checks::{Checks, is_conclusive};
use crate::consumer::Consumer;
use crate::context::Context;
use crate::search::{Candidate, is_inaccessible};
use crate::segment::Segment;

/// The segments that are inspected at once. Each has three requests in flight.
const IN_FLIGHT_MAX: usize = 16;

/// The segments and partitions that the cursor passes in one run.
const CHUNK: usize = 256;

#[derive(Clone, Debug, Default)]
pub struct StoreCheck {
    /// The running or last check of this process.
    report: Option<CheckReport>,
    /// Set at the first missing segment. Only the end of a check changes or clears it.
    problem: Option<StoreProblem>,
    /// `None` if no segment is left to start.
    cursor: Option<Cursor>,
    running: Vec<Inspection>,
}

impl StoreCheck {
    /// Replaces a check that is still running.
    pub fn start(&mut self, ctx: &mut Context, catalog: &Catalog) {
        self.report = Some(CheckReport {
            listed: catalog.logs.values().map(|log| log.segments().len()).sum(),
            ..CheckReport::default()
        });
        self.cursor = Some(Cursor::default());
        self.running.clear();
        ctx.wake_at(ctx.now());
    }

    pub fn report(&self) -> Option<CheckReport> {
        self.report.clone()
    }

    pub fn problem(&self) -> Option<StoreProblem> {
        self.problem.clone()
    }

    pub fn poll(&mut self, ctx: &mut Context, consumer: &Consumer) {
        let Some(report) = self.report.as_mut().filter(|report| !report.is_complete) else {
            return;
        };
        self.running
            .retain_mut(|inspection| inspection.poll(ctx, consumer, report).is_continue());
        let mut passed = 0;
        while self.running.len() < IN_FLIGHT_MAX
            && let Some(cursor) = self.cursor
        {
            if passed == ctx.cx.chunks.items(CHUNK) {
                ctx.wake_at(ctx.now());
                break;
            }
            passed += 1;
            self.cursor = cursor.advance(&consumer.catalog);
            if let Some(Cursor {
                key,
                segment: Some((_, id)),
            }) = self.cursor
            {
                self.running
                    .extend(Inspection::start(ctx, &consumer.catalog, key, id));
            }
        }
        report.is_complete = self.cursor.is_none() && self.running.is_empty();
        if report.is_complete || self.problem.is_none() {
            self.problem = report.problem(ctx.logs.config.node_id());
        }
    }
}

/// A position in the catalog. It stays valid when its segment or partition is deleted.
#[derive(Clone, Copy, Debug, Default)]
struct Cursor {
    key: PartitionKey,
    /// The end offset and id of a segment; `None` before the partition's first.
    segment: Option<(Offset, Uuid)>,
}

impl Cursor {
    /// The next segment of the partition, or else the start of the next partition.
    fn advance(self, catalog: &Catalog) -> Option<Cursor> {
        let log = catalog.logs.get(&self.key);
        if let Some(next) = log.and_then(|log| log.segment_after(self.segment)) {
            let segment = Some((next.end, next.id));
            return Some(Cursor { segment, ..self });
        }
        let (&key, _) = catalog.logs.range((Excluded(self.key), Unbounded)).next()?;
        Some(Cursor { key, segment: None })
    }
}

/// Looks for the records of one segment: in its own objects, and then in other copies. The catalog
/// still lists a lost copy after a replica has uploaded the records again.
#[derive(Clone, Debug)]
struct Inspection {
    key: PartitionKey,
    id: Uuid,
    /// The segment's records below this offset are in intact copies.
    found_end: Offset,
    /// The copies that are not intact.
    rejected: Vec<Uuid>,
    has_inaccessible: bool,
    /// `None` while it waits for `retry_at`.
    in_flight: Option<(Candidate, Checks)>,
    retry_at: Instant,
    backoff: Backoff,
}

impl Inspection {
    /// `None` if no reader needs the segment.
    fn start(
        ctx: &mut Context,
        catalog: &Catalog,
        key: PartitionKey,
        id: Uuid,
    ) -> Option<Inspection> {
        let (log, segment, offsets) = retained(ctx, catalog, key, id)?;
        let mut inspection = Inspection {
            key,
            id,
            found_end: offsets.start,
            rejected: Vec::new(),
            has_inaccessible: false,
            in_flight: None,
            retry_at: ctx.now(),
            backoff: Backoff::default(),
        };
        inspection.inspect(ctx, log, segment);
        Some(inspection)
    }

    /// Adds the result to `report` at its end.
    fn poll(
        &mut self,
        ctx: &mut Context,
        consumer: &Consumer,
        report: &mut CheckReport,
    ) -> ControlFlow<()> {
        self.take_results(ctx, consumer);
        if self.in_flight.is_some() || !ctx.has_reached(self.retry_at) {
            return Continue(());
        }
        let Some((log, segment, offsets)) = retained(ctx, &consumer.catalog, self.key, self.id)
        else {
            return Break(());
        };
        let offset = self.found_end.max(offsets.start);
        if offset < offsets.end {
            let mut copies = log.equivalents(segment, offset);
            if let Some(copy) = copies.find(|copy| !self.rejected.contains(&copy.id)) {
                self.inspect(ctx, log, copy);
                return Continue(());
            }
            report.has_inaccessible |= self.has_inaccessible;
            report.add_missing(MissingSegment {
                topic: log.topic.as_str().to_owned(),
                partition: self.key.1.0,
                first_offset: segment.start.0,
                last_offset: segment.end.0 - 1,
            });
        }
        report.checked += 1;
        Break(())
    }

    fn inspect(&mut self, ctx: &mut Context, log: &RemoteLog, copy: &Segment) {
        let candidate = Candidate::new(&log.topic, self.key, copy);
        let checks = candidate.inspect(ctx);
        self.in_flight = Some((candidate, checks));
    }

    fn take_results(&mut self, ctx: &mut Context, consumer: &Consumer) -> Option<()> {
        let (_, checks) = self.in_flight.as_mut()?;
        let results = checks.poll(ctx)?;
        let (candidate, _) = self.in_flight.take()?;
        // Objects are deleted several request timeouts after DELETE_SEGMENT_STARTED. So a current
        // catalog has that record for every object that retention has removed.
        let is_current = ctx.is_connected && consumer.current_shard(ctx, self.key).is_some();
        if candidate.is_intact(ctx, &results) {
            self.found_end = candidate.offsets.end;
        } else if is_current && results.iter().all(is_conclusive) {
            self.rejected.push(candidate.id);
            self.has_inaccessible |= is_inaccessible(&results);
        } else {
            let retry_at = self.backoff.after_failure(ctx);
            self.retry_at = retry_at.min(ctx.now() + check_interval(ctx));
        }
        Some(())
    }
}

/// A finished segment of an existing topic, and its offsets from the log start on, if it has any.
/// Only a broker with a replica of the partition knows the log start.
fn retained<'a>(
    ctx: &Context,
    catalog: &'a Catalog,
    key: PartitionKey,
    id: Uuid,
) -> Option<(&'a RemoteLog, &'a Segment, Range<Offset>)> {
    ctx.logs.image.topics.by_id(key.0)?;
    let log = catalog.logs.get(&key)?;
    let segment = log.segment(id).filter(|segment| segment.is_finished())?;
    let replica = ctx.logs.store.find(key.0, key.1);
    let view = replica.and_then(|replica| ctx.view(replica));
    let start = view.map_or(segment.start, |view| view.log_start.max(segment.start));
    (start < segment.end).then_some((log, segment, start..segment.end))
}

#[cfg(test)]
mod tests {
    use trialog_wire::ids::PartitionIndex;

    use super::*;
    use crate::tests::log_of;

    #[test]
    fn the_cursor_passes_every_segment_once_while_partitions_are_deleted() {
        let key = |index| (Uuid([7; 16]), PartitionIndex(index));
        let duplicates = log_of(&[(0, 10, 0), (0, 10, 0)]);
        let mut catalog = Catalog::default();
        catalog.logs.insert(key(0), duplicates.clone());
        catalog.logs.insert(key(1), log_of(&[]));
        catalog.logs.insert(key(2), duplicates);
        let mut cursor = Cursor::default();
        let mut passed = Vec::new();
        while let Some(next) = cursor.advance(&catalog) {
            cursor = next;
            if let Some((_, id)) = cursor.segment {
                passed.push((cursor.key, id.0[0]));
                catalog.logs.remove(&key(0));
            }
        }
        assert_eq!(passed, [(key(0), 0), (key(2), 0), (key(2), 1)]);
    }
}
