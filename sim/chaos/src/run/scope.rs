//! States what a finished run has tested, and whether its faults suffice for a verdict.

use trialog_sim_base::clock::SECOND;

use super::Run;
use crate::faults::{Coverage, Effect, Kind};
use crate::feed::Feeder;
use crate::report::{counted, seconds};
use crate::verdict::{Figures, Finding, Scope};

/// A fault still meets a record this long after its last request, as before an automatic commit.
const PROCESSING_TIME: u64 = 5 * SECOND;
/// After the end of the feed, an application without progress for this long has finished.
const FINISHED_AFTER: u64 = 30 * SECOND;

impl Run {
    /// Whether further faults would meet no record.
    pub(super) fn is_out_of_work(&self) -> bool {
        self.has_feed_ended() && self.history.last_progress_at() + FINISHED_AFTER <= self.now()
    }

    /// Takes the faults after the application's last record out of the coverage, and counts them.
    pub(super) fn discard_idle_faults(&mut self) -> usize {
        self.hits
            .discard_after(self.history.last_progress_at() + PROCESSING_TIME)
    }

    /// Takes the faults whose effect the wire has not shown out of the coverage.
    pub(super) fn discard_unseen_faults(&mut self) {
        for (kind, at) in self
            .effects
            .with(Effect::Absent)
            .chain(self.effects.with(Effect::Unknown))
        {
            self.hits.discard(kind, at);
        }
    }

    /// A fault that has missed the application is neither counted nor named in a finding.
    pub(super) fn remove_missed_faults(&mut self) {
        for (kind, at) in self.effects.with(Effect::Absent) {
            self.injector
                .injected
                .retain(|fault| fault.kind != kind.name() || fault.at_ns != at);
        }
    }

    pub(super) fn lack_of_effect(&self) -> Option<String> {
        let kind = self.effects.ineffective_kind()?.name();
        Some(format!(
            "{kind} did not reach the application, which kept using its connection; for a container or a service, see --start-command and the commands beside it"
        ))
    }

    /// Why the faults have tested too little, if they have.
    pub(super) fn lack_of_faults(&self) -> Option<String> {
        if self.settings.faults.tail.is_some() {
            return self.lack_of_planned_hits();
        }
        let missing = self.hits.missing().count() as u64;
        // A test tests only what its own faults meet.
        let spared_writes = self.test.is_none() && self.hits.spared_writes(self.faults());
        let first_fault_at = self.faults().first().map(|fault| fault.at_ns);
        let mut reason = if spared_writes && self.hits.last_store_at() < first_fault_at {
            "no fault met a write or a commit: all came before the first fault; keep the application at work for longer, or let --feed write its input".to_owned()
        } else if let Some(limit) = self.settings.faults.cover_within
            && missing > 0
        {
            format!(
                "--until-covered still lacked {} when the run ended (its limit is {}); keep the application at work for longer, or see --duration and --without",
                counted(missing, "fault"),
                seconds(limit)
            )
        } else if spared_writes {
            "no fault met a write or a commit; keep the application at work for longer, and see --until-covered".to_owned()
        } else if self.hits.spared_instances() {
            "no instance was disrupted while it was at work; raise --duration, or see --until-covered".to_owned()
        } else {
            format!(
                "no {} met the application at work; raise --duration, or see --until-covered",
                self.missing_disruption()?.name()
            )
        };
        if self.has_feed_ended() {
            reason.push_str(". The feed ran out of records");
        }
        Some(reason)
    }

    pub(super) fn coverage(
        &self,
        scope: &Scope,
        figures: &Figures,
        findings: &[Finding],
        idle_faults: usize,
    ) -> Coverage {
        let mut coverage = self.hits.coverage();
        self.list_calls(&mut coverage);
        self.list_properties(scope, figures, findings, &mut coverage);
        let not_covered = &mut coverage.not_covered;
        if idle_faults > 0 {
            not_covered.push(format!(
                "{} after the application's last record",
                counted(idle_faults as u64, "fault")
            ));
        }
        let unseen = self
            .effects
            .with(Effect::Absent)
            .chain(self.effects.with(Effect::Unknown));
        if let count @ 1.. = unseen.count() as u64 {
            not_covered.push(format!(
                "{} of an instance whose effect the wire did not show",
                counted(count, "fault")
            ));
        }
        if self.feeder.as_ref().and_then(Feeder::has_more) == Some(true) {
            not_covered.push("the end of the feed, which outlasted the faults".to_owned());
        }
        coverage
    }

    /// A requested fault of the instances that has not come. One whose connection a broker closed
    /// has come, although it covers nothing.
    pub(super) fn missing_disruption(&self) -> Option<Kind> {
        self.hits.missing_disruptions().find(|kind| {
            let mut unseen = self.effects.with(Effect::Unknown);
            unseen.all(|(other, _)| other != *kind)
        })
    }

    fn has_feed_ended(&self) -> bool {
        self.feeder.as_ref().and_then(Feeder::has_more) == Some(false)
    }
}
