//! The copy of one topic. Each partition has at most one run that waits for its import.

use std::collections::BTreeMap;

use bytes::Bytes;
use trialog_wire::batch;

use crate::cursor::Step;
use crate::fingerprint::Fingerprint;
use crate::import::Import;
use crate::io::{Fetch, Fetched, Host, Result, TopicPartition};
use crate::topic::Topic;
use crate::{Cursor, Run, Stop};

/// A topic that is being copied.
pub struct Followed {
    /// As the source has last described it.
    pub source: Topic,
    /// The state that the target should store.
    pub import: Import,
    /// The offsets in accepted gaps. The caller takes them.
    pub skipped_offsets: i64,
    /// The partitions whose end in the target is known, by index.
    open: BTreeMap<i32, Open>,
    /// The committed end of each partition before its last failed import.
    last_ends: BTreeMap<i32, i64>,
    /// The offset after the last gap that this process has accepted in each partition.
    gap_ends: BTreeMap<i32, i64>,
    /// A time, and the ends that the source had just after it, until the copy has reached them.
    goal: Option<(i64, Vec<i64>)>,
}

/// A run that is fetched, and not imported yet.
pub struct Pending {
    /// The batches.
    pub run: Run,
    /// It skips deleted offsets, which may have had the markers of open transactions.
    pub is_after_hole: bool,
}

/// What two logs show about each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Comparison {
    /// They have a batch in common.
    Same,
    /// They have different batches at this offset.
    Different(i64),
    /// Compaction has left nothing to compare.
    Unknown,
}

struct Open {
    cursor: Cursor,
    /// The end of the target's log.
    committed: i64,
    waiting: Option<Pending>,
    is_after_hole: bool,
    /// It is not fetched until [`Followed::on_compared`].
    needs_comparison: bool,
}

impl Followed {
    /// No partition is open yet.
    #[must_use]
    pub fn new(source: Topic, import: Import) -> Followed {
        Followed {
            source,
            import,
            skipped_offsets: 0,
            open: BTreeMap::new(),
            last_ends: BTreeMap::new(),
            gap_ends: BTreeMap::new(),
            goal: None,
        }
    }

    /// The committed end of a partition in the target, while the partition is open.
    #[must_use]
    pub fn end(&self, index: i32) -> Option<i64> {
        Some(self.open.get(&index)?.committed)
    }

    /// The same, or the end before an error.
    #[must_use]
    pub fn last_known_end(&self, index: i32) -> Option<i64> {
        self.end(index).or(self.last_ends.get(&index).copied())
    }

    /// The copy has skipped deleted offsets up to this one.
    pub(super) fn gap_end(&self, index: i32) -> i64 {
        self.gap_ends.get(&index).copied().unwrap_or(0)
    }

    /// Whether the target has committed the source's offsets below `offset`.
    #[must_use]
    pub fn has_reached(&self, index: i32, offset: i64) -> bool {
        let open = self.open.get(&index);
        open.is_some_and(|open| open.committed >= offset && open.cursor.has_reached(offset))
    }

    /// The target's log ends at `end`. See [`Cursor::after_import`] for `tail`.
    pub fn on_opened(&mut self, index: i32, end: i64, tail: &Bytes) {
        let mut cursor = Cursor::after_import(end, tail);
        if !tail.is_empty() {
            cursor.resume_exposure(self.import.started_ms, self.import.covers_ms);
        }
        let open = Open {
            cursor,
            committed: end,
            waiting: None,
            is_after_hole: false,
            needs_comparison: false,
        };
        self.open.insert(index, open);
    }

    /// The next request for each partition that can take a run.
    #[must_use]
    pub fn fetches(&self, name: &str, now_ms: i64) -> Vec<Fetch> {
        let topic_id = self.source.uuid();
        let fetches = self.source.partitions(name).filter_map(|partition| {
            let open = self.open.get(&partition.index)?;
            let is_ready =
                self.import.stop.is_none() && open.waiting.is_none() && !open.needs_comparison;
            is_ready.then(|| open.cursor.fetch(partition, topic_id, now_ms))
        });
        fetches.collect()
    }

    /// Takes a response. Returns the size of its new batches, or an error that the next fetch retries.
    pub fn on_fetched(&mut self, host: &mut dyn Host, fetched: &Fetched) -> Result<usize> {
        let partition = &fetched.fetch.partition;
        let open = self.open.get_mut(&partition.index);
        let is_current = fetched.fetch.topic_id == self.source.uuid();
        let Some(open) = open.filter(|open| is_current && open.waiting.is_none()) else {
            return Ok(0);
        };
        let window_ms = if self.import.accepts_gaps {
            i64::MAX
        } else {
            self.source.tombstone_window_ms()
        };
        match open.cursor.on_fetched(fetched, window_ms, host.mutants()) {
            Ok(Step::Ignored | Step::Continued(None)) => {}
            Ok(Step::Failed(error)) => return Err(error),
            Ok(Step::Continued(Some(run))) => {
                let (bytes, is_after_hole) = (run.batches.len(), open.is_after_hole);
                open.is_after_hole = false;
                open.waiting = Some(Pending { run, is_after_hole });
                return Ok(bytes);
            }
            Err(stop) => self.on_stop(host, partition, stop),
        }
        Ok(0)
    }

    /// The partitions with a run to import. The previous import of each is committed.
    #[must_use]
    pub fn importable(&self) -> Vec<i32> {
        let is_importable = |open: &Open| {
            let waiting = open.waiting.as_ref();
            waiting.is_some_and(|pending| pending.run.from == open.committed)
        };
        let open = self.open.iter().filter(|(_, open)| is_importable(open));
        open.map(|(index, _)| *index).collect()
    }

    /// Whether a partition has a run that waits.
    #[must_use]
    pub fn is_waiting(&self, index: i32) -> bool {
        self.open
            .get(&index)
            .is_some_and(|open| open.waiting.is_some())
    }

    /// Takes the run of an [importable](Followed::importable) partition.
    pub fn take_run(&mut self, index: i32) -> Option<Pending> {
        self.open.get_mut(&index)?.waiting.take()
    }

    /// The target has committed the run that ends at `end`.
    pub fn on_imported(&mut self, index: i32, end: i64) {
        if let Some(open) = self.open.get_mut(&index) {
            open.committed = end;
        }
    }

    /// The outcome of an import is unknown, so the partition must be opened again.
    pub fn on_import_failed(&mut self, index: i32) {
        if let Some(open) = self.open.remove(&index) {
            self.last_ends.insert(index, open.committed);
        }
    }

    /// The partitions that wait for [`compare_logs`], because the source has no topic ids.
    #[must_use]
    pub fn uncompared(&self) -> Vec<i32> {
        let open = self.open.iter().filter(|(_, open)| open.needs_comparison);
        open.map(|(index, _)| *index).collect()
    }

    /// Takes the comparison of an [uncompared](Followed::uncompared) partition.
    pub fn on_compared(&mut self, index: i32, comparison: Comparison) {
        let Some(open) = self.open.get_mut(&index) else {
            return;
        };
        open.needs_comparison = false;
        match comparison {
            Comparison::Different(offset) => {
                self.import.stop = Some((index, Stop::Truncated { offset }));
                return;
            }
            Comparison::Unknown => self.import.unverified = Some(index),
            Comparison::Same => {}
        }
        open.cursor.trust_source();
    }

    /// Takes the high watermarks that the source had after `time_ms`, if all are known.
    pub fn on_ends(&mut self, time_ms: i64, ends: Option<Vec<i64>>) {
        let present = ends.map(|ends| (time_ms, ends));
        for (time_ms, ends) in [self.goal.take(), present].into_iter().flatten() {
            let mut partitions = (0..).zip(&ends);
            if self.import.stop.is_none()
                && partitions.all(|(index, end)| self.has_reached(index, *end))
            {
                self.import.covers_ms = Some(time_ms);
                self.goal = None;
            } else {
                self.goal.get_or_insert((time_ms, ends));
            }
        }
    }

    fn on_stop(&mut self, host: &mut dyn Host, partition: &TopicPartition, stop: Stop) {
        let (index, import) = (partition.index, &mut self.import);
        let open = self.open.get_mut(&index).expect("it has the response");
        match stop {
            // A first copy begins in the oldest segments, which retention is about to delete.
            Stop::Overtaken { from, to } if import.accepts_gaps || import.covers_ms.is_none() => {
                if import.covers_ms.is_some() || open.cursor.has_last_batch() {
                    let skipped = to.saturating_sub(from);
                    self.skipped_offsets = self.skipped_offsets.saturating_add(skipped);
                    host.warn(&format!("{partition} continues, although {stop}"));
                }
                open.cursor.skip_to(to);
                open.is_after_hole = true;
                self.gap_ends.insert(index, to);
            }
            Stop::Unverified { .. } => open.needs_comparison = true,
            Stop::Truncated { .. } => import.stop = Some((index, stop)),
            _ => import.stop = import.stop.or(Some((index, stop))),
        }
    }
}

/// Compares batches of a source with those that its copy has at about the same offsets.
#[must_use]
pub fn compare_logs(source: &Bytes, copy: &Bytes) -> Comparison {
    let copied = batch::batches(copy).map_while(std::result::Result::ok);
    let copied = Vec::from_iter(copied.filter_map(|batch| Fingerprint::of_imported(&batch)));
    let mut comparison = Comparison::Unknown;
    for batch in batch::batches(source).map_while(std::result::Result::ok) {
        let Some(found) = Fingerprint::of_source(&batch) else {
            continue;
        };
        let next = copied.get(copied.partition_point(|other| other.to <= found.from));
        match next.filter(|other| other.from < found.to) {
            Some(other) if !other.is_of(&batch) => return Comparison::Different(found.from),
            Some(other) if other.proves(found) => comparison = Comparison::Same,
            Some(_) | None => {}
        }
    }
    comparison
}
