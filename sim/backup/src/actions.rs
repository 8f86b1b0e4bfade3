//! The actions of a seed, and the process that writes the backup.

use std::collections::BTreeSet;

use trialog_sim_base::Invariant;
use trialog_sim_base::choice::Draws;
use trialog_sim_harness::{Checked, enabled_actions, require};
use trialog_transfer_core::backup::{
    self, Choice, Removal, Role, Settings, Sizes, Summary, Survey, Writer,
};
use trialog_transfer_core::io::{Error, Fetched, Host, Result};

use crate::source::{NAMES, State};
use crate::store::KILLED;
use crate::world::{World, YEAR_MS};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Write,
    Copy,
    Restore,
    Mirror,
    Expire,
    Clean,
    DeleteRecords,
    Truncate,
    Recreate,
    Outage,
    Damage,
    Kill,
    Pause,
    Clock,
}

/// The running `backup run`.
pub struct Backup {
    writer: Writer,
    /// The results that are on their way.
    survey: Option<Result<Survey>>,
    fetched: Vec<(Role, Fetched)>,
}

pub fn enabled(seed: u64) -> Vec<Action> {
    enabled_actions(
        seed,
        &[
            (Action::Write, 6, 1),
            (Action::Copy, 12, 1),
            (Action::Restore, 2, 1),
            (Action::Mirror, 3, 4),
            (Action::Expire, 2, 2),
            (Action::Clean, 5, 2),
            (Action::DeleteRecords, 2, 2),
            (Action::Truncate, 1, 4),
            (Action::Recreate, 1, 2),
            (Action::Outage, 2, 3),
            (Action::Damage, 2, 3),
            (Action::Kill, 1, 2),
            (Action::Pause, 3, 2),
            (Action::Clock, 1, 6),
        ],
    )
}

/// The value, or `None` after a kill. Any other error is a violation.
pub fn survived<T>(result: Result<T>) -> Checked<Option<T>> {
    match result {
        Err(error) if error.message.contains(KILLED) => Ok(None),
        result => result.map(Some).map_err(failed),
    }
}

pub fn failed(error: Error) -> (Invariant, String) {
    (
        Invariant::Progress,
        format!("a command fails: {}", error.message),
    )
}

impl World {
    pub fn act(&mut self) -> Checked {
        let action = self.draws.pick(&self.enabled);
        self.note(&format!("action {}: {action:?}", self.action));
        self.time_ms += 1;
        match action {
            Action::Write => (0..self.draws.between(1, 30)).for_each(|_| self.write()),
            Action::Copy => {
                (0..self.draws.between(1, 5)).try_for_each(|_| self.copy(None).map(drop))?
            }
            Action::Restore => self.restore_any()?,
            Action::Mirror => self.run_mirror()?,
            Action::Expire => self.expire()?,
            Action::Clean => self.clean(),
            Action::DeleteRecords => self.delete_records(),
            Action::Truncate => self.truncate(),
            Action::Recreate => {
                if !self.source.has_ids {
                    self.kill();
                }
                self.recreate();
            }
            Action::Outage => {
                let (name, state) = (
                    self.draws.pick(&NAMES),
                    self.draws
                        .pick(&[State::Offline, State::Forbidden, State::Online]),
                );
                self.source.topics.iter_mut().for_each(|(other, (_, old))| {
                    *old = if other == name { state } else { State::Online }
                });
                self.note(&format!("topic {name} is {state:?}"));
            }
            Action::Damage => {
                self.damage();
                if self.suffers(Action::Expire, 2) {
                    self.expire()?;
                }
            }
            Action::Kill => self.kill(),
            Action::Pause => {
                let pause_ms = self.draws.pick(&[1100, 6000, 130_000, 90_000_000]);
                // The total of all other pauses stays below the 15 minutes that markers may take.
                if pause_ms > 6000 {
                    self.settle();
                }
                // The cleaner needs two passes for a tombstone.
                let is_cleaning = self.suffers(Action::Clean, 2);
                if is_cleaning {
                    (0..100).for_each(|_| self.write());
                    self.settle();
                    self.clean();
                }
                self.time_ms += pause_ms;
                if is_cleaning {
                    self.clean();
                }
            }
            Action::Clock => {
                self.kill();
                self.settle();
                self.skew_ms = YEAR_MS - self.skew_ms;
            }
        }
        Ok(())
    }

    /// Ends the faults, and runs `backup run --once`.
    pub fn finish(&mut self) -> Checked {
        self.note("the faults end");
        self.draws = Draws::new(self.seed, "end", 0);
        self.kill();
        self.settle();
        (self.is_calm, self.skew_ms) = (true, 0);
        for _ in 0..1000 {
            if let Some(summary) = self.copy(Some(30_000))? {
                require!(
                    summary.is_complete,
                    Progress,
                    "without faults, point {} is not complete: {:?}",
                    summary.point,
                    summary.lagging
                );
                let verdict = backup::verify(self, Choice::Newest).map_err(failed)?;
                require!(
                    verdict.damage.is_empty(),
                    Damaged,
                    "the backup has not repaired itself: {}",
                    verdict.damage[0]
                );
                self.expire()?;
                return self.restore_any();
            }
        }
        Err((
            Invariant::Progress,
            "without faults, the backup writes no point".to_owned(),
        ))
    }

    fn kill(&mut self) {
        self.backup = None;
        self.objects.uploads.clear();
    }

    /// Runs one round of the backup, and checks the point that it writes.
    fn copy(&mut self, once_timeout_ms: Option<i64>) -> Checked<Option<Summary>> {
        self.time_ms += self.draws.pick(&[1, 50, 300]);
        let result = self.round(once_timeout_ms);
        let Some(summary) = survived(result)? else {
            self.kill();
            return Ok(None);
        };
        if let Some(summary) = &summary {
            self.points += 1;
            self.dated_point = (self.skew_ms == 0).then_some(summary.point);
            let lagging = Vec::from_iter(summary.lagging.keys());
            self.note(&format!(
                "point {} has {:?}. Lagging: {lagging:?}",
                summary.point, summary.topics
            ));
            self.restore(summary.point)?;
        }
        Ok(summary)
    }

    fn round(&mut self, once_timeout_ms: Option<i64>) -> Result<Option<Summary>> {
        let mut backup = match self.backup.take() {
            Some(backup) => backup,
            None => self.start_backup(once_timeout_ms)?,
        };
        let Backup {
            writer,
            survey,
            fetched,
        } = &mut backup;
        if let Some(request) = writer.next_survey(self) {
            *survey = Some(request.run(self));
        }
        if let Some(survey) = survey.take_if(|_| !self.draws.one_in(4)) {
            writer.on_survey(self, survey)?;
        }
        if let Some(scrub) = writer.next_scrub(self) {
            let findings = scrub.run(self);
            if let Err(error) = &findings
                && error.message == KILLED
            {
                return Err(error.clone());
            }
            writer.on_scrub(self, findings);
        }
        for role in [Role::Current, Role::Successor] {
            for fetch in writer.fetches(role, self.now_ms()) {
                let is_sent = fetched
                    .iter()
                    .any(|(other, sent)| *other == role && sent.fetch.partition == fetch.partition);
                if !is_sent && !self.draws.one_in(5) {
                    fetched.push((role, self.fetch(fetch)));
                }
            }
        }
        for (role, mut result) in Vec::from_iter(fetched.extract_if(.., |_| !self.draws.one_in(6)))
        {
            result.received_ms = self.now_ms();
            writer.on_fetched(self, role, &result)?;
        }
        let summary = writer.review(self)?;
        self.backup = Some(backup);
        Ok(summary)
    }

    fn start_backup(&mut self, once_timeout_ms: Option<i64>) -> Result<Backup> {
        let draws = &mut Draws::new(self.seed, "settings", 0);
        let settings = Settings {
            interval_ms: draws.pick(&[200, 1000]),
            recopy_interval_ms: draws.pick(&[1000, 86_400_000]),
            scrub_interval_ms: draws.pick(&[3000, 604_800_000]),
            once_timeout_ms,
            sizes: Sizes {
                pack_bytes: draws.pick(&[500, 100_000]),
                small_pack_bytes: draws.pick(&[300, 100_000]),
                merged_indexes: draws.pick(&[2, 3, 16]),
                extents: draws.pick(&[20, 1000]),
                scrub_bytes: if self.is_calm { u64::MAX } else { 200_000 },
            },
        };
        let random = self.draws.word();
        Ok(Backup {
            writer: Writer::start(self, settings, random)?,
            survey: None,
            fetched: Vec::new(),
        })
    }

    /// The points that have a cut, oldest first.
    fn cut_points(&mut self) -> Checked<Vec<Summary>> {
        let (_, summaries) = backup::list(self, Choice::Newest, usize::MAX).map_err(failed)?;
        let mut summaries = summaries
            .into_iter()
            .collect::<Result<Vec<_>>>()
            .map_err(failed)?;
        summaries.retain(|summary| summary.cut_ms.is_some());
        Ok(summaries)
    }

    fn restore_any(&mut self) -> Checked {
        let present = Choice::At(self.time_ms);
        if let Some(expected) = self.dated_point.filter(|_| self.skew_ms == 0) {
            let found = backup::verify(self, present).map(|verdict| verdict.point.point);
            require!(
                found == Ok(expected),
                TimestampLookup,
                "the point for the present time is {found:?} instead of {expected}"
            );
        }
        let points = self.cut_points()?;
        self.draws
            .choose(points)
            .map_or(Ok(()), |summary| self.restore(summary.point))
    }

    fn expire(&mut self) -> Checked {
        let points = self.cut_points()?;
        let Some(time_ms) = self.draws.choose(&points).map(|summary| summary.written_ms) else {
            return Ok(());
        };
        let time_ms = self
            .draws
            .pick(&[time_ms, self.now_ms()])
            .min(self.now_ms());
        let chosen = |world: &mut World| {
            backup::verify(world, Choice::At(time_ms))
                .ok()
                .map(|verdict| verdict.point.point)
        };
        let (before, intact) = (chosen(self), self.intact_topics()?);
        let expiry = survived(backup::expire(self, time_ms, Removal::Delete))?;
        self.note(&format!("{expiry:?}"));
        require!(
            chosen(self) == before,
            Lost,
            "an expiry has deleted point {before:?}, which is the one for its time"
        );
        let lost = Vec::from_iter(intact.difference(&self.intact_topics()?).cloned());
        require!(
            lost.is_empty(),
            Lost,
            "an expiry has deleted the last intact point of {lost:?}"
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
