//! Corrupts the newest point, after which the backup must continue from the one before.

use trialog_sim_harness::Checked;
use trialog_transfer_core::backup::{self, Choice, Summary};
use trialog_transfer_core::io::Host;

use crate::actions::{Action, failed};
use crate::world::World;

/// So many rounds of the backup may pass until it writes the next point.
const ROUNDS_MAX: usize = 30;

impl World {
    /// Flips a bit of the newest point, and restarts the backup.
    pub fn corrupt_newest_point(&mut self) -> Checked {
        let Some((previous, newest)) = self.last_two_points()? else {
            return Ok(());
        };
        let key = format!("points/{newest:012}");
        self.kill();
        self.note(&format!("{key} is corrupt"));
        let intact = self.flip_bit(&key);
        let abandoned_before = self.objects.abandoned_points.clone();
        self.objects.abandoned_points.extend(previous + 1..=newest);
        self.objects.corrupt_points.insert(newest);

        let has_continued = |world: &World| world.objects.point_times.contains_key(&(newest + 1));
        for _ in 0..ROUNDS_MAX {
            if !has_continued(self) {
                self.copy(None)?;
            }
        }
        // The other actions need an intact newest point.
        if !has_continued(self) {
            self.kill();
            self.objects.abandoned_points = abandoned_before;
        } else if !self.may_restore_abandoned_point() || !self.objects.stored.contains_key(&key) {
            // An expiry may have deleted it meanwhile.
            return Ok(());
        }
        self.note(&format!("{key} is intact again"));
        self.objects.stored.insert(key, intact);
        self.objects.corrupt_points.remove(&newest);
        Ok(())
    }

    /// The points with a cut that the next one builds on, also those that have expired.
    pub fn continued_points(&self) -> impl DoubleEndedIterator<Item = &Summary> {
        let abandoned = &self.objects.abandoned_points;
        let points = self.written.values();
        points.filter(|summary| !abandoned.contains(&summary.point))
    }

    /// The last `limit` points without the corrupt ones. All others must be readable.
    pub fn intact_points(&mut self, limit: usize) -> Checked<Vec<Summary>> {
        let (numbers, summaries) = backup::list(self, Choice::Newest, limit).map_err(failed)?;
        let listed = &numbers[numbers.len() - summaries.len()..];
        let points = listed.iter().zip(summaries);
        points
            .filter(|(number, _)| !self.objects.corrupt_points.contains(number))
            .map(|(_, summary)| summary.map_err(failed))
            .collect()
    }

    /// The newest point, and before it the one that a backup can continue instead.
    fn last_two_points(&mut self) -> Checked<Option<(u64, u64)>> {
        let (mut numbers, _) = backup::list(self, Choice::Newest, 0).map_err(failed)?;
        numbers.retain(|number| !self.objects.corrupt_points.contains(number));
        let [.., previous, newest] = numbers[..] else {
            return Ok(None);
        };
        // Only a point with a cut knows the topics that may be hidden by now.
        let has_cut = self
            .continued_points()
            .any(|summary| summary.point <= previous);
        let is_continued = !self.objects.abandoned_points.contains(&previous);
        Ok((has_cut && is_continued).then_some((previous, newest)))
    }

    /// Whether an operator puts the intact object back. No later point accounts for its clock or
    /// repairs its data, so those faults are left out.
    fn may_restore_abandoned_point(&mut self) -> bool {
        let is_enabled = |action| self.enabled.contains(&action);
        !is_enabled(Action::Clock) && !is_enabled(Action::Damage) && self.draws.one_in(2)
    }
}
