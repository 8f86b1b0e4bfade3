//! Begins a seed with the faults that need several seconds of an otherwise working cluster.
//!
//! They wait for uploads or cleaning passes, which almost any other fault holds up. So they come
//! first, and some seeds have no others meanwhile.

use trialog_sim_base::clock::SECOND;
use trialog_sim_base::faults::{DISASTERS, Fault};
use trialog_sim_base::text::Nanos;
use trialog_sim_client::pipeline::Pipeline;

use super::{Kinds, Schedule, WARM_UP};
use crate::plan::draw::Scale;
use crate::plan::{PlannedFault, When};

/// The start of the second fault of uploads.
const SECOND_START: u64 = 5 * SECOND;
/// An undisturbed opening lasts this long after the start of its last fault.
const UNDISTURBED: u64 = 7 * SECOND;
/// Most clusters have all brokers by then. Until they do, no topic gets three replicas.
const REGISTERED: u64 = 5 * SECOND / 2;

impl Schedule<'_> {
    /// One fault of each such kind among `kinds`.
    pub(super) fn opening_faults(&self, kinds: &Kinds) -> Vec<PlannedFault> {
        let mut uploads = vec![Fault::OverlappingUploads, Fault::ForkedUpload];
        uploads.retain(|kind| kinds.contains(kind));
        // They use the same brokers, so one follows the other. A tiny seed has time for one.
        if self.scale == Scale::Tiny {
            uploads = Vec::from_iter(self.draws("opening upload", 0).choose(uploads));
        }
        let starts = uploads.into_iter().zip([WARM_UP, SECOND_START]);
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
        // The opening is most of a tiny seed, which seldom gives up its other faults.
        let percent = self.scale.choose(33, 75);
        if let Some(last) = opening.iter().filter_map(PlannedFault::time).max()
            && self.selected.is_none()
            && self.draws("undisturbed opening", 0).below(100) < percent
        {
            // A wrong first store has no other time, and a disaster waits for the final read.
            let is_within = |at: u64| (WARM_UP + 1..last + UNDISTURBED).contains(&at);
            self.faults.retain(|fault| {
                DISASTERS.contains(&fault.kind) || !fault.time().is_some_and(is_within)
            });
        }
        for fault in opening {
            self.push(fault);
        }
    }
}
