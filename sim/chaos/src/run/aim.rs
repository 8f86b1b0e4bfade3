//! Aims kills at work in progress. A kill of an idle application tests nothing.
//!
//! A rule shows the best moment for the first kill: an input has no result yet, and its groups have
//! committed it. A correct application has no such moment, so the search for one is short.

use trialog_sim_base::clock::SECOND;

use super::{Phase, Run};
use crate::faults::{Aim, Disruption, Kind};
use crate::history::{Action, History};

/// An application is busy for this long after it has sent, received or committed a record.
const BUSY_TIME: u64 = SECOND;
/// The search begins when earlier faults have ended, but at most this long after the first write or commit.
const DELAY_MAX: u64 = 5 * SECOND;
const SEARCH_TIME: u64 = 4 * SECOND;
/// The cluster's faults wait this long from the start of the search.
const CALM_TIME: u64 = 7 * SECOND;
/// The search leaves this much of the run to other faults.
const RESERVED_TIME: u64 = 10 * SECOND;
/// Each tick of the search compares all records.
const RECORDS_MAX: i64 = 10_000;

/// Whether the request is only a poll for new work.
pub fn is_idle(now: u64, action: Action, history: &History) -> bool {
    action == Action::Read && history.last_progress_at() + BUSY_TIME < now
}

impl Run {
    /// `None` unless the first kill is being aimed.
    pub(super) fn aim(&self) -> Option<Aim> {
        let Phase::Faults { limit, .. } = self.phase else {
            return None;
        };
        let now = self.now();
        let kill = Kind::Instance(Disruption::Kill);
        let first_store_at = self.hits.first_store_at()?;
        let ends = self.faults().iter().map(|fault| fault.end());
        let start = ends
            .fold(first_store_at, u64::max)
            .min(first_store_at + DELAY_MAX);
        if !self.settings.faults.kinds.contains(&kill)
            || self.faults().iter().any(|fault| fault.kind == kill.name())
            || start + CALM_TIME <= now
            || limit <= now + RESERVED_TIME
        {
            return None;
        }
        Some(if self.has_exposed_input()? {
            Aim::Found
        } else if now < start + SEARCH_TIME {
            Aim::Searching
        } else {
            Aim::NotFound
        })
    }

    /// Whether a kill would lose an input now. `None` if the run cannot tell.
    pub(super) fn has_exposed_input(&self) -> Option<bool> {
        let records = self.history.logs.iter().map(|(_, log)| log.end);
        if records.sum::<i64>() > RECORDS_MAX {
            return None;
        }
        self.evidence(u64::MAX, self.now()).has_exposed_input()
    }
}
