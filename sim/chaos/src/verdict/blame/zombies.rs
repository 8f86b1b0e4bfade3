//! Recognizes a *zombie*: an instance that stores a result after a pause has cost it the partition.
//!
//! A new owner also repeats a record whose result was stored before the pause, but not committed.
//! Only the time of the first result distinguishes the two, and they need different remedies.
//! If the run has not seen that time, an application that keeps its own offsets is taken for a
//! zombie: the new owner would have resumed behind a stored result.

use trialog_sim_base::clock::SECOND;

use super::{Blame, Case};
use crate::faults::{Disruption, Injected, Kind};
use crate::history::Delivery;
use crate::report::seconds;
use crate::verdict::cause::Diagnosis;
use crate::verdict::finding::{Occasion, Suspect};
use crate::verdict::{Cause, calls};

/// An instance that resumes keeps fetching for this long, until it learns of its eviction.
const UNAWARE_TIME: u64 = SECOND;

impl<'r, 'a> Blame<'r, 'a> {
    /// Blames the paused instance, if it has stored a result after its pause.
    pub(super) fn zombie(
        &self,
        case: &Case<'r, 'a>,
        suspect: &mut Suspect<'a>,
    ) -> Option<Diagnosis> {
        let (history, hop) = (self.evidence.history, case.hop());
        let unlisted_at = *history.unlisted_at.get(&case.input.record.digest.id?)?;
        let (partition, offset) = (hop.record.partition, hop.record.record.offset);
        let readers = hop.stage.workers.readers(partition, hop.groups);
        let reads = history.reads.partitions.get(&partition)?;
        let deliveries = reads.deliveries_of(offset);
        let deliveries = Vec::from_iter(deliveries.filter(|delivery| {
            let readers = readers.as_ref();
            readers.is_none_or(|readers| readers.contains(&delivery.client))
        }));
        let instance_of = |delivery: &Delivery| {
            let process = history.clients[delivery.client].process;
            process.map(|process| process.instance)
        };
        let has_commits = reads.groups.values().any(|group| group.committed.is_some());
        let sign_of_late_result = |pause: &Injected| {
            if calls::is_delayed_by(history, hop.record, &self.trail(hop), pause) {
                return Some("Its call reached the service only after that pause");
            }
            let mut readings = history.listed_at.range(pause.at_ns..=pause.end());
            match readings.next() {
                Some(_) if pause.at_ns <= unlisted_at => {
                    Some("The record had no result when that pause began")
                }
                None if !has_commits => Some("The application commits no offsets to Kafka"),
                Some(_) | None => None,
            }
        };
        let faults = self.evidence.faults.iter().enumerate();
        let mut pauses =
            faults.filter(|(_, fault)| fault.kind == Kind::Instance(Disruption::Pause).name());
        let (index, pause, stale, successor, sign) = pauses.find_map(|(index, pause)| {
            let until = pause.end() + UNAWARE_TIME;
            let mut earlier = deliveries.iter().filter(|delivery| delivery.at <= until);
            let stale = earlier
                .clone()
                .rfind(|delivery| instance_of(delivery) == pause.instance)?;
            let successor = earlier.find(|delivery| {
                delivery.at > pause.at_ns && instance_of(delivery) != pause.instance
            })?;
            Some((index, pause, stale, successor, sign_of_late_result(pause)?))
        })?;
        suspect.client = Some(stale.client);
        suspect.occasion = Occasion::InterruptedBy(stale.at, index);
        Some(Cause::Zombie.because(format!(
            "It received offset {offset} at {}, and was paused from {} to {}. Meanwhile, {} received it at {}. {sign}.",
            seconds(stale.at),
            seconds(pause.at_ns),
            seconds(pause.end()),
            history.clients[successor.client].name,
            seconds(successor.at)
        )))
    }
}
