//! Begins a seed with the faults that need several seconds of an otherwise working cluster.
//!
//! They wait for uploads or cleaning passes, which almost any other fault holds up. So they come
//! first, and some seeds have no others meanwhile.

use trialog_sim_base::clock::SECOND;
use trialog_sim_base::faults::{DISASTERS, Fault};
use trialog_sim_base::text::Nanos;

use super::{Kinds, Schedule, WARM_UP};
use crate::plan::{PlannedFault, When};

/// The end of an undisturbed opening.
const OPENING_END: u64 = 9 * SECOND;

impl Schedule<'_> {
    /// One fault of each such kind among `kinds`.
    pub(super) fn opening_faults(&self, kinds: &Kinds) -> Vec<PlannedFault> {
        let mut faults = Vec::new();
        for kind in [Fault::ForkedUpload, Fault::OverlappingUploads] {
            if kinds.contains(&kind) {
                faults.push(self.draw(kind, 0, When::At(WARM_UP)).0);
            }
        }
        // Its markers expire within seconds, and the absent replica lacks them.
        let mut pipelines = self.plan.clients.pipelines.iter();
        if kinds.contains(&Fault::LongAbsence)
            && pipelines.any(|pipeline| pipeline.compacted && pipeline.segment_ms.is_some())
        {
            let at = WARM_UP + self.draws("early absence", 0).millis(0, 1000);
            let (mut absence, mut draws) = self.draw(Fault::LongAbsence, 0, When::At(at));
            absence.duration = Some(Nanos(draws.millis(7000, 12_000)));
            faults.push(absence);
        }
        faults
    }

    /// Adds the `opening` to the other faults of the first phase.
    pub(super) fn open_with(&mut self, opening: Vec<PlannedFault>) {
        // The opening is most of a tiny seed, which seldom gives up its other faults.
        let percent = self.scale.choose(33, 75);
        if !opening.is_empty()
            && self.selected.is_none()
            && self.draws("undisturbed opening", 0).below(100) < percent
        {
            // A wrong first store has no other time, and a disaster waits for the final read.
            let is_within = |at: u64| (WARM_UP + 1..OPENING_END).contains(&at);
            self.faults.retain(|fault| {
                DISASTERS.contains(&fault.kind) || !fault.time().is_some_and(is_within)
            });
        }
        for fault in opening {
            self.push(fault);
        }
    }
}
