//! Expires points, also with a wrong clock, and checks what remains.

use std::collections::BTreeSet;

use trialog_sim_harness::{Checked, require};
use trialog_transfer_core::backup::{self, Choice, Expiry, Removal, Summary, TRUSTED_PAUSE_MS};
use trialog_transfer_core::io::{Host, Result};

use crate::actions::{Action, failed, survived};
use crate::source::NAMES;
use crate::world::{DAY_MS, HOUR_MS, World};

impl World {
    /// How far the machine that expires is ahead of the backup's.
    pub fn skew_of_expiry(&mut self) -> i64 {
        if self.suffers(Action::Clock, 2) {
            8 * DAY_MS
        } else {
            0
        }
    }

    pub fn expire_with_skew(&mut self, keep_ms: i64, skew_ms: i64) -> Result<Expiry> {
        self.skew_ms += skew_ms;
        let expiry = backup::expire(self, keep_ms, Removal::Delete);
        self.skew_ms -= skew_ms;
        expiry
    }

    /// Runs a backup on five nights. The points from before must then be older than a day.
    pub fn check_expiry_resumes(&mut self) -> Checked {
        let last = self.objects.point_times.keys().last().copied();
        for _ in 0..5 {
            self.kill();
            self.time_ms += DAY_MS;
            self.run_once()?;
        }
        let oldest = self
            .expire_with_skew(DAY_MS, 0)
            .map_err(failed)?
            .oldest_point;
        require!(
            Some(oldest) > last,
            Progress,
            "point {oldest} does not expire after five more days"
        );
        Ok(())
    }

    /// Checks that an expiry has deleted only those of the `points` that `keep_ms` does not need.
    fn check_ages(&mut self, points: &[Summary], keep_ms: i64) -> Checked {
        let (remaining, _) = backup::list(self, Choice::Newest, 0).map_err(failed)?;
        let times = &self.objects.point_times;
        let pauses = times.values().zip(times.values().skip(1));
        let pause_ms = pauses.map(|(from, to)| to - from).max().unwrap_or(0);
        let error_ms = TRUSTED_PAUSE_MS + self.jumps * (pause_ms + TRUSTED_PAUSE_MS);
        for pair in points.windows(2) {
            let (point, age_ms) = (pair[0].point, self.time_ms - times[&pair[1].point]);
            require!(
                remaining.contains(&point) || age_ms + error_ms >= keep_ms,
                Lost,
                "an expiry must keep {keep_ms} ms, but has deleted point {point}, which was the newest {age_ms} ms ago"
            );
        }
        Ok(())
    }

    pub fn expire(&mut self) -> Checked {
        let points = self.cut_points()?;
        let Some(time_ms) = self.draws.choose(&points).map(|summary| summary.written_ms) else {
            return Ok(());
        };
        let mut time_ms = self
            .draws
            .pick(&[time_ms, self.now_ms()])
            .min(self.now_ms());
        if self.suffers(Action::Clock, 2) {
            time_ms = self.now_ms() - self.draws.pick(&[HOUR_MS, 7 * DAY_MS]);
        }
        let (keep_ms, skew_ms) = (self.now_ms() - time_ms, self.skew_of_expiry());
        let chosen = |world: &mut World| {
            backup::verify(world, Choice::At(time_ms))
                .ok()
                .map(|verdict| verdict.point.point)
        };
        let (before, intact) = (chosen(self), self.intact_topics()?);
        let expiry = survived(self.expire_with_skew(keep_ms, skew_ms))?;
        self.note(&format!("{expiry:?}"));
        self.check_ages(&points, keep_ms)?;
        require!(
            skew_ms != 0 || chosen(self) == before,
            Lost,
            "an expiry has changed the point for the oldest time that it must keep, which was {}",
            before.map_or("none".to_owned(), |point| format!("point {point}"))
        );
        let lost = Vec::from_iter(intact.difference(&self.intact_topics()?).cloned());
        require!(
            lost.is_empty(),
            Lost,
            "an expiry has deleted the last intact point of {}",
            lost.join(", ")
        );
        Ok(())
    }

    /// The topics that some point can restore.
    fn intact_topics(&mut self) -> Checked<BTreeSet<String>> {
        let mut intact = BTreeSet::new();
        for summary in self.cut_points()?.into_iter().rev() {
            let damage = backup::verify(self, Choice::Number(summary.point))
                .map_err(failed)?
                .damage;
            intact.extend(
                summary
                    .topics
                    .into_keys()
                    .filter(|name| damage.iter().all(|damage| damage.topic != *name)),
            );
            if intact.len() == NAMES.len() {
                break;
            }
        }
        Ok(intact)
    }
}
