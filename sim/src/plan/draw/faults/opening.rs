//! Begins a seed with the faults that need several seconds of an otherwise working cluster.
//!
//! They wait for uploads or cleaning passes, which almost any other fault holds up. So they come
//! first, and some seeds have no others meanwhile. A fault whose harm later ones would repair comes last.

use std::ops::Range;

use trialog_sim_base::clock::SECOND;
use trialog_sim_base::faults::{DISASTERS, Fault};
use trialog_sim_base::text::Nanos;
use trialog_sim_client::pipeline::Pipeline;

use super::{Kinds, Schedule, WARM_UP};
use crate::plan::draw::Scale;
use crate::plan::{PlannedFault, When};

/// The time between the starts of the two faults of uploads.
const UPLOADS_APART: u64 = 5 * SECOND;
/// Most imports of old topics have ended by then.
const IMPORTED: u64 = 7 * SECOND;
/// An undisturbed opening lasts this long after the start of its last fault.
const UNDISTURBED: u64 = 7 * SECOND;
/// Most clusters have all brokers by then. Until they do, no topic gets three replicas.
const REGISTERED: u64 = 5 * SECOND / 2;
/// The time that the last fault of a seed gets.
const CLOSING: u64 = 3 * SECOND;

impl Schedule<'_> {
    /// One fault of each such kind among `kinds`.
    pub(super) fn opening_faults(&self, kinds: &Kinds) -> Vec<PlannedFault> {
        let mut uploads = vec![Fault::OverlappingUploads, Fault::ForkedUpload];
        uploads.retain(|kind| kinds.contains(kind));
        // They use the same brokers, so one follows the other. A tiny seed has time for one.
        if self.scale == Scale::Tiny {
            uploads = Vec::from_iter(self.draws("opening upload", 0).choose(uploads));
        }
        // All faults wait for the import of old topics, and would then begin together.
        let has_import = self.scale == Scale::Full && !self.plan.old_logs.topics.is_empty();
        let first = if has_import { IMPORTED } else { WARM_UP };
        let starts = uploads.into_iter().zip([first, first + UPLOADS_APART]);
        let mut faults =
            Vec::from_iter(starts.map(|(kind, at)| self.draw(kind, 0, When::At(at)).0));
        // Its markers expire within seconds, and the absent replica lacks them.
        let mut pipelines = self.plan.clients.pipelines.iter();
        if kinds.contains(&Fault::LongAbsence) && pipelines.any(Pipeline::is_cleaned_often) {
            faults.extend(self.planned_absence());
        }
        faults
    }

    /// A node stops cleanly and then stays away. After a power loss, the others would spend the
    /// opening waiting for its session and their requests to time out.
    fn planned_absence(&self) -> [PlannedFault; 2] {
        let (stop, mut draws) = self.draw(Fault::CleanRestart, 0, When::At(REGISTERED));
        let stop = PlannedFault {
            duration: Some(Nanos(SECOND)),
            ..stop
        };
        let at = When::At(REGISTERED + SECOND / 2);
        let absence = PlannedFault {
            node: stop.node,
            duration: Some(Nanos(draws.millis(7000, 12_000))),
            ..self.draw(Fault::LongAbsence, 0, at).0
        };
        [stop, absence]
    }

    /// Adds the `opening` to the other faults of the first phase.
    pub(super) fn open_with(&mut self, opening: Vec<PlannedFault>) {
        if let Some(last) = opening.iter().filter_map(PlannedFault::time).max() {
            // A wrong first store has no other time than the first instant.
            self.maybe_clear("undisturbed opening", WARM_UP + 1..last + UNDISTURBED);
        }
        for fault in opening {
            self.push(fault);
        }
    }

    /// Ends a long first phase with a coordinator's return. Any later load of its partitions would
    /// resume a transaction that it has forgotten.
    pub(super) fn close(&mut self, kinds: &Kinds) {
        if self.scale == Scale::Full
            && kinds.contains(&Fault::CoordinatorReturns)
            && let Some(at) = self.plan.duration.0.checked_sub(CLOSING)
            && at >= WARM_UP + UNDISTURBED
        {
            self.maybe_clear("undisturbed closing", at - UNDISTURBED..at + CLOSING);
            self.push(self.draw(Fault::CoordinatorReturns, 0, When::At(at)).0);
        }
    }

    /// Some seeds drop their faults in this `period`, and fewer if that is most of their time.
    fn maybe_clear(&mut self, label: &str, period: Range<u64>) {
        let is_long = period.end - period.start > self.plan.duration.0 / 2;
        let percent = if is_long { 33 } else { 75 };
        if self.selected.is_none() && self.draws(label, 0).below(100) < percent {
            // A disaster waits for the final read.
            self.faults.retain(|fault| {
                DISASTERS.contains(&fault.kind)
                    || fault.time().is_none_or(|at| !period.contains(&at))
            });
        }
    }
}
