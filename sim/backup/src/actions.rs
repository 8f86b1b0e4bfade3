//! The actions of a seed, and the process that writes the backup.

use trialog_sim_base::Invariant;
use trialog_sim_base::choice::Draws;
use trialog_sim_harness::{Checked, enabled_actions, require};
use trialog_transfer_core::backup::{
    self, Choice, Findings, Role, Settings, Sizes, Summary, Survey, Writer,
};
use trialog_transfer_core::groups::MARKER_DELAY_MAX_MS;
use trialog_transfer_core::io::{Error, Fetched, Host, Response, Result};

use crate::source::{NAMES, State, input};
use crate::store::KILLED;
use crate::world::{DAY_MS, HOUR_MS, World};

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
    Hang,
    LateMarker,
    CorruptPoint,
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
            (Action::Outage, 2, 2),
            (Action::Damage, 2, 3),
            (Action::Kill, 1, 2),
            (Action::Pause, 3, 2),
            (Action::Clock, 1, 5),
            (Action::Hang, 1, 10),
            (Action::LateMarker, 1, 4),
            (Action::CorruptPoint, 2, 4),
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

/// The time of a topic's cut, if the point has one.
pub fn covers_ms(summary: &Summary, topic: &str) -> Option<i64> {
    summary
        .lagging
        .get(topic)
        .map_or(summary.cut_ms, |lag| lag.covers_ms)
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
            Action::Mirror if self.draws.one_in(2) => self.mirror_hidden_output()?,
            Action::Mirror => self.run_mirror()?,
            Action::Expire => self.expire()?,
            Action::Clean => self.clean(),
            Action::DeleteRecords => self.delete_records(),
            Action::Truncate => self.replace_records()?,
            Action::Recreate => {
                if !self.source.has_ids {
                    self.kill();
                }
                self.recreate();
            }
            Action::Outage => {
                // No backup can notice a topic that was always hidden.
                let hidden = if self.written.is_empty() {
                    State::Forbidden
                } else {
                    State::Hidden
                };
                let name = self.draws.pick(&NAMES);
                let state =
                    self.draws
                        .pick(&[State::Offline, State::Forbidden, hidden, State::Online]);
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
                let ahead_ms = self.draws.pick(&[5 * HOUR_MS, 365 * DAY_MS]);
                self.skew_ms = if self.skew_ms == 0 { ahead_ms } else { 0 };
                self.jumps += 1;
            }
            Action::Hang => self.hang(),
            Action::LateMarker => {
                self.commit_with_late_marker();
                let points = self.points;
                for _ in 0..20 {
                    if self.points < points + 2 {
                        self.copy(None)?;
                    }
                }
                self.source.late = None;
            }
            Action::CorruptPoint => self.corrupt_newest_point()?,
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
        let mut summary = self.run_once()?;
        let has_hung = self.enabled.contains(&Action::Hang);
        if has_hung || (self.is_slow && self.draws.one_in(2)) {
            self.kill();
            self.delete_all_records();
            summary = self.run_once()?;
        }
        // A log start moves with safe group offsets, and those wait for the transaction below it.
        for _ in 0..2 {
            if has_hung && !summary.lagging.is_empty() {
                self.kill();
                self.time_ms += MARKER_DELAY_MAX_MS;
                summary = self.run_once()?;
            }
        }
        require!(
            summary.lagging.is_empty(),
            Progress,
            "without faults, topics still lag: {}",
            describe_lag(&summary)
        );
        let verdict = backup::verify(self, Choice::Newest).map_err(failed)?;
        require!(
            verdict.damage.is_empty(),
            Damaged,
            "the backup has not repaired itself: {}",
            verdict.damage[0]
        );
        if self.enabled.contains(&Action::Clock) {
            // The time of a clock that was hours ahead has then passed.
            self.time_ms += 6 * HOUR_MS;
            for summary in self.cut_points()? {
                self.check_lookup(&summary)?;
            }
        }
        self.expire()?;
        self.restore_any()?;
        if self.enabled.contains(&Action::Clock) {
            self.check_expiry_resumes()?;
        }
        Ok(())
    }

    /// Whether a point has the present topic of the group's input.
    pub fn has_cut_of_input(&mut self) -> bool {
        let created_ms = self.source.log(&input()).created_ms;
        let mut times = self
            .continued_points()
            .filter_map(|summary| covers_ms(summary, NAMES[0]));
        times.any(|ms| self.true_ms(ms) >= created_ms)
    }

    /// Truncates a partition. Half of the time, the backup has just copied the lost records, and
    /// others take their offsets at once.
    fn replace_records(&mut self) -> Checked {
        let partition = self.any_partition();
        if self.draws.one_in(2) {
            self.truncate(partition);
            return Ok(());
        }
        self.write_plain(&partition);
        (0..3).try_for_each(|_| self.copy(None).map(drop))?;
        self.truncate(partition.clone());
        self.write_plain(&partition);
        (0..3).try_for_each(|_| self.copy(None).map(drop))
    }

    /// Hides a topic from the mirror just after the pipeline has committed an output there.
    fn mirror_hidden_output(&mut self) -> Checked {
        let name = self.draws.pick(&NAMES[1..]);
        let set_state = |world: &mut World, state| {
            let (_, old) = world.source.topics.get_mut(name).expect("it has a name");
            std::mem::replace(old, state)
        };
        self.commit_with_late_marker();
        self.source.late = None;
        self.settle();
        let state = set_state(self, State::Hidden);
        self.note(&format!("topic {name} is hidden from the mirror"));
        (0..4).try_for_each(|_| self.run_mirror())?;
        set_state(self, state);
        Ok(())
    }

    pub fn run_once(&mut self) -> Checked<Summary> {
        for _ in 0..1000 {
            if let Some(summary) = self.copy(Some(10_000))? {
                require!(
                    summary.is_complete,
                    Progress,
                    "without faults, point {} is not complete: {}",
                    summary.point,
                    describe_lag(&summary)
                );
                return Ok(summary);
            }
        }
        Err((
            Invariant::Progress,
            "without faults, the backup writes no point".to_owned(),
        ))
    }

    pub fn kill(&mut self) {
        self.backup = None;
        self.objects.uploads.clear();
    }

    /// Runs one round of the backup, and checks the point that it writes.
    pub fn copy(&mut self, once_timeout_ms: Option<i64>) -> Checked<Option<Summary>> {
        self.time_ms += self.draws.pick(&[1, 50, 300]) + if self.is_slow { 1000 } else { 0 };
        self.skews.insert(self.now_ms(), self.skew_ms);
        let mut has_found_damage = false;
        let result = self.round(once_timeout_ms, &mut has_found_damage);
        require!(
            self.objects.was_damaged || !has_found_damage,
            Damaged,
            "no object was damaged, but a scrub has partitions copied again"
        );
        let Some(summary) = survived(result)? else {
            self.kill();
            // The process may have written its point.
            if let Some(summary) = self.intact_points(1)?.pop() {
                self.on_point(summary);
            }
            return Ok(None);
        };
        if let Some(summary) = &summary {
            self.points += 1;
            self.on_point(summary.clone());
            let lagging = Vec::from_iter(summary.lagging.keys());
            self.note(&format!(
                "point {} has {:?}. Lagging: {lagging:?}",
                summary.point, summary.topics
            ));
            self.restore(summary.point)?;
        }
        Ok(summary)
    }

    fn on_point(&mut self, summary: Summary) {
        let Some(cut_ms) = summary
            .cut_ms
            .filter(|_| !self.written.contains_key(&summary.point))
        else {
            return;
        };
        // A backup keeps input for a topic that lags by less than a day, on the backup's clock.
        let previous = self.continued_points().next_back().unwrap_or(&summary);
        let is_overdue = |name: &String| {
            covers_ms(previous, name).is_some_and(|ms| (cut_ms - ms).abs() >= DAY_MS)
        };
        if summary.lagging.keys().any(is_overdue) {
            self.source.lose_input();
        }
        self.written.insert(summary.point, summary);
    }

    fn round(
        &mut self,
        once_timeout_ms: Option<i64>,
        has_found_damage: &mut bool,
    ) -> Result<Option<Summary>> {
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
            if self.suffers(Action::Outage, 2) {
                let first = self.objects.reads + self.draws.below(12);
                self.objects.outage = first..first + self.draws.between(1, 6);
            }
            let findings = scrub.run(self);
            self.objects.outage = 0..0;
            *has_found_damage = findings.as_ref().is_ok_and(Findings::has_damage);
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
                    let result = self.fetch(fetch);
                    if let Ok(Response::OutOfRange { start, .. }) = result.result
                        && result.fetch.partition == input()
                        && result.fetch.offset < start
                    {
                        self.source.lose_input();
                    }
                    fetched.push((role, result));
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
    pub fn cut_points(&mut self) -> Checked<Vec<Summary>> {
        let mut summaries = self.intact_points(usize::MAX)?;
        summaries.retain(|summary| summary.cut_ms.is_some());
        Ok(summaries)
    }

    fn restore_any(&mut self) -> Checked {
        let points = self.cut_points()?;
        let Some(summary) = self.draws.choose(points) else {
            return Ok(());
        };
        self.check_lookup(&summary)?;
        self.restore(summary.point)
    }

    /// Checks that the time of a point finds it, unless a clock is or was wrong for that.
    fn check_lookup(&mut self, summary: &Summary) -> Checked {
        let (point, time_ms) = (summary.point, self.true_ms(summary.written_ms));
        if self.skew_ms != 0 || summary.cut_ms.is_some_and(|ms| self.true_ms(ms) != ms) {
            return Ok(());
        }
        let (numbers, mut found) = backup::list(self, Choice::At(time_ms), 1).map_err(failed)?;
        let found = found
            .pop()
            .transpose()
            .map_err(failed)?
            .map(|found| found.point);
        // Without a point from before it, a clock that was ahead looks like a later one that is behind.
        let (_, mut oldest) = backup::list(self, Choice::Number(numbers[0]), 1).map_err(failed)?;
        let oldest_ms = oldest.remove(0).map_err(failed)?.written_ms;
        let is_ambiguous = self.true_ms(oldest_ms) != oldest_ms && oldest_ms <= self.time_ms;
        let is_excused = found < Some(point) && self.may_have_been_behind(time_ms)?;
        require!(
            found == Some(point) || (found.is_none() && is_ambiguous) || is_excused,
            TimestampLookup,
            "the time of point {point} finds {}",
            found.map_or("no point".to_owned(), |other| format!("point {other}"))
        );
        Ok(())
    }

    /// Whether the clock went back past `time_ms` into a gap that may be an ordinary pause. Only a
    /// short gap before it shows that the clock had jumped ahead.
    fn may_have_been_behind(&mut self, time_ms: i64) -> Checked<bool> {
        let (_, points) = backup::list(self, Choice::Newest, usize::MAX).map_err(failed)?;
        let times = Vec::from_iter(points.iter().flatten().map(|point| point.written_ms));
        Ok((1..times.len()).any(|index| {
            let (from_ms, to_ms) = (times[index - 1], times[index]);
            let earlier = Vec::from_iter(times[..index].iter().filter(|ms| **ms <= to_ms));
            (to_ms..from_ms).contains(&time_ms)
                && from_ms <= self.time_ms
                && !matches!(earlier[..], [.., first, last] if first.abs_diff(*last) < 60_000)
        }))
    }
}

/// Each lagging topic of a point, with the reason.
fn describe_lag(summary: &Summary) -> String {
    let topics = summary.lagging.iter();
    Vec::from_iter(topics.map(|(name, lag)| format!("{name} ({})", lag.cause))).join(", ")
}
