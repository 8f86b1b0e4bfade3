//! Checks that a replica deletes a local segment only after its own process has found complete
//! copies in the cluster's store. Only the store's responses show what it has found.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use trialog_base::object::ObjectDone;
use trialog_core::node::Node;
use trialog_log::LogView;
use trialog_wire::ids::{LogId, Offset};
use trialog_wire::wire::batch::BatchHeader;

use super::{
    COPY_STARTED, Process, Segment, TieredModel, covered_end, has_epoch, key_of, objects_of,
};

#[derive(Clone, Debug, Default)]
pub(super) struct Verifications {
    /// For each object: the processes to which the shared store has shown its full size.
    found: BTreeMap<String, BTreeSet<Process>>,
    /// For each process: the number of steps that have changed a tiered replica.
    steps: BTreeMap<Process, u64>,
    logs: BTreeMap<(Process, LogId), LocalLog>,
}

/// A replica after the last step in which it was open and tiered.
#[derive(Clone, Debug)]
struct LocalLog {
    step: u64,
    dir: usize,
    offsets: Range<Offset>,
    may_upload: bool,
}

impl Verifications {
    pub fn begin_step(&mut self, process: Process) {
        *self.steps.entry(process).or_default() += 1;
    }

    pub fn has_found(&self, process: Process, segment: &Segment) -> bool {
        objects_of(&segment.name).iter().all(|key| {
            self.found
                .get(key)
                .is_some_and(|processes| processes.contains(&process))
        })
    }

    /// Whether any process has found the copy.
    fn was_found(&self, segment: &Segment) -> bool {
        let objects = objects_of(&segment.name);
        objects.iter().all(|key| self.found.contains_key(key))
    }

    /// The offsets that retention or a restore has just deleted. A truncation, a repair or a move
    /// between directories also changes the start, but closes the log for a step or replaces it.
    fn deleted(&mut self, process: Process, log: LogId, view: &LogView<'_>) -> Option<Range<i64>> {
        let step = self.steps[&process];
        let now = LocalLog {
            step,
            dir: view.dir,
            offsets: view.start..view.end,
            may_upload: view
                .config
                .tiering
                .is_some_and(|tiering| !tiering.is_copy_disabled),
        };
        let before = self.logs.insert((process, log), now)?;
        if before.offsets.end < view.start && before.dir == view.dir && before.may_upload {
            return Some(before.offsets.start.0..before.offsets.end.0);
        }
        let is_same_log =
            before.step + 1 == step && before.dir == view.dir && view.start <= before.offsets.end;
        (is_same_log && before.offsets.start < view.start)
            .then_some(before.offsets.start.0..view.start.0)
    }
}

impl TieredModel {
    /// The shared store sends `process` the result of a request for `key`.
    pub fn note_response(&mut self, process: Process, key: &str, done: &ObjectDone) {
        let size = match done {
            ObjectDone::Size(size) => *size as usize,
            ObjectDone::Read(bytes) => bytes.len(),
            ObjectDone::Done | ObjectDone::Id(_) => return,
        };
        if self
            .written
            .get(key)
            .is_some_and(|object| object.len() == size)
        {
            self.verifications
                .found
                .entry(key.to_owned())
                .or_default()
                .insert(process);
        }
    }

    /// A retained offset that the replica has just deleted without having found its copy.
    pub(super) fn unverified_deletion(
        &mut self,
        process: Process,
        node: &Node,
        log: LogId,
        view: &LogView<'_>,
    ) -> Option<i64> {
        let deleted = self.verifications.deleted(process, log, view)?;
        let start = deleted.start.max(self.partitions[&key_of(view)].log_start);
        let found = self.copies_of(key_of(view)).filter(|segment| {
            start < segment.offsets.end
                && self.verifications.has_found(process, segment)
                && segment.state != COPY_STARTED
        });
        // A leader may delete a duplicate just as it finishes, after it has found another copy. So
        // the copies that stay must have been found too, if only by the leader. Kafka looks for none
        // (`UnifiedLog.isSegmentEligibleForDeletion`).
        let staying = self
            .finished(key_of(view))
            .filter(|segment| start < segment.offsets.end && self.verifications.was_found(segment));
        let has_epoch = |header: &BatchHeader| has_epoch(node, log, header);
        let end = covered_end(found, start, has_epoch).min(covered_end(staying, start, has_epoch));
        (end < deleted.end).then_some(end)
    }
}
