//! The writer of a backup: decides what to fetch and to survey, and when a point is due.
//!
//! The copy runs ahead of the surveys. When the topics have reached the offsets of one, they take
//! those as their shared cut, and a point is written. A topic that fails or is slow does not hold
//! the others back for long: it keeps its last cut, or takes an older survey's, and the point names it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use trialog_base::mutate;

use super::catalog::{self, Summary};
use super::cuts::{Cut, Standing};
use super::format::{Document, Index};
use super::histories::{Histories, Role};
use super::merge;
use super::packer::{Packer, Sizes};
use super::point::{Link, Point, Reading, SavedTopic, Shared};
use super::readings::{self, Readings};
use super::scrub::{Findings, Scrub};
use super::survey::{Survey, SurveyRequest};
use super::timeline::Stopwatch;
use crate::Mutant;
use crate::io::{Error, Fetch, Fetched, Host, Mutants, Progress, Result, Store};

/// So many surveys wait to become the shared cut, and as many older ones wait for slow topics.
const CUTS_MAX: usize = 4;
/// How long a point of a service waits for the markers that make its group offsets safe.
const MARKER_WAIT_MS: i64 = 3000;
/// How long it waits for a topic that fails, is new, or has lagged before.
const LAG_WAIT_MS: i64 = 5000;
/// How long it waits for any other topic.
const SLOW_WAIT_MS: i64 = 120_000;
/// The first delay before a survey that only repeats the cut. It doubles up to [`LAG_WAIT_MS`].
const REPEAT_DELAY_MS: i64 = 100;
/// A service looks for damaged objects at least this often.
const SCRUB_PERIOD_MAX_MS: i64 = 3_600_000;
/// If the clock goes back by less, a point takes the time of its predecessor.
const CLOCK_STEPS_MAX: usize = 64;

/// The settings of a backup.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// The time between two points.
    pub interval_ms: i64,
    /// The minimum time between two full copies of a compacted partition.
    pub recopy_interval_ms: i64,
    /// The time in which the scrubs read all objects.
    pub scrub_interval_ms: i64,
    /// For a single point: how long it waits for a topic that fails, and for markers.
    pub once_timeout_ms: Option<i64>,
    /// The sizes of the objects.
    pub sizes: Sizes,
}

/// Continues a backup. Its caller runs the surveys, fetches and scrubs that it requests.
pub struct Writer {
    settings: Settings,
    histories: Histories,
    readings: Readings,
    packer: Packer,
    /// Oldest first.
    cuts: Vec<Cut>,
    surveys: Surveys,
    /// Since when each topic has had an error.
    failing_since: BTreeMap<String, i64>,
    /// Since when a survey waits to become the shared cut, and since when only for markers.
    pending_since: Option<i64>,
    ready_since: Option<i64>,
    /// When the next scrub is due. `None` while one runs.
    scrub_at: Option<i64>,
    /// The point that the next one builds on.
    last_point: Option<u64>,
    written_at: i64,
    stopwatch: Stopwatch,
    /// What the last points have.
    progress: Progress,
}

/// What the last surveys have found, and when the next is due. Times are uptimes.
#[derive(Default)]
struct Surveys {
    is_running: bool,
    full_at: i64,
    arrived_at: i64,
    /// The next point needs another cut, after this delay.
    needs_repeat: bool,
    repeat_delay_ms: i64,
    /// The partitions that were replaced since the running or last survey began.
    replaced: Vec<(String, Option<i32>)>,
    problems: BTreeMap<String, Error>,
    /// Why the groups or the ACLs could not be read.
    omission: Option<String>,
    /// The patterns of selected topics that the user may not describe.
    hidden: Vec<String>,
    /// The same for groups.
    hidden_groups: Vec<String>,
}

impl Writer {
    /// Continues the last intact point in the store, if there is one. `random` is unique to the
    /// process.
    pub fn start(store: &mut dyn Store, settings: Settings, random: u64) -> Result<Writer> {
        let (point, last_point) = continued_point(store, random).map_err(|error| {
            Error::fatal(format_args!(
                "cannot continue the backup: {}",
                error.message
            ))
        })?;
        let (now_ms, uptime_ms) = (store.now_ms(), store.uptime_ms());
        Ok(Writer {
            settings,
            readings: Readings::new(&point),
            packer: Packer::new(settings.sizes, random, point.number),
            cuts: Vec::new(),
            surveys: Surveys::default(),
            failing_since: BTreeMap::new(),
            pending_since: None,
            ready_since: None,
            scrub_at: Some(uptime_ms),
            last_point,
            written_at: uptime_ms,
            stopwatch: Stopwatch::start(store, (point.number > 1).then_some(&point)),
            progress: Progress {
                point: point.last_complete,
                covers_ms: point.covers_ms.filter(|ms| *ms <= now_ms),
                groups_ms: point.groups_ms.filter(|ms| *ms <= now_ms),
                ..Progress::default()
            },
            histories: Histories::new(point, now_ms),
        })
    }

    /// The survey that is due. None follows until [`Writer::on_survey`] has its result.
    pub fn next_survey(&mut self, host: &dyn Host) -> Option<SurveyRequest> {
        let (now, surveys) = (host.uptime_ms(), &mut self.surveys);
        let is_repeated =
            surveys.needs_repeat && now >= surveys.arrived_at + surveys.repeat_delay_ms;
        // Rewound groups need their offsets in the new log.
        let is_full = now >= surveys.full_at || !surveys.replaced.is_empty();
        if surveys.is_running || !(is_full || is_repeated) {
            return None;
        }
        if is_full {
            surveys.full_at = now.saturating_add(self.settings.interval_ms);
        }
        surveys.repeat_delay_ms = (2 * surveys.repeat_delay_ms).clamp(REPEAT_DELAY_MS, LAG_WAIT_MS);
        surveys.is_running = true;
        surveys.needs_repeat = false;
        surveys.replaced.clear();
        let point = &mut self.histories.point;
        point.surveys += 1;
        Some(SurveyRequest {
            number: point.surveys,
            topics: point.topics.keys().cloned().collect(),
            groups: is_full.then(|| self.readings.ids(point)),
        })
    }

    /// Takes the result of a survey. A service continues after an error that is retriable.
    pub fn on_survey(&mut self, host: &mut dyn Host, survey: Result<Survey>) -> Result<()> {
        self.surveys.is_running = false;
        self.surveys.arrived_at = host.uptime_ms();
        let mut survey = survey.map_err(|error| Error::retriable(error.message))?;
        self.check_source(&survey)?;
        // The survey may have read the offsets before a partition was replaced.
        if let Some(Ok(groups)) = &mut survey.groups {
            for (topic, index) in &self.surveys.replaced {
                readings::rewind(groups, topic, *index);
            }
        }
        self.histories.follow(host, &survey);
        self.histories
            .start_successors(host.now_ms(), self.settings.recopy_interval_ms);
        let replaced = self.rewind_groups();
        self.surveys.problems = std::mem::take(&mut survey.listing.problems);
        if survey.groups.is_none() {
            self.surveys.replaced.extend(replaced);
        }
        if survey.groups.is_some() || self.pending_since.is_some() {
            self.take_groups(host, &mut survey);
            self.push_cut(host, survey);
        }
        Ok(())
    }

    /// The next request for each partition that has a history in this role.
    #[must_use]
    pub fn fetches(&self, role: Role, now_ms: i64) -> Vec<Fetch> {
        // Until the first survey, the source may be another cluster.
        if self.histories.survey == 0 {
            return Vec::new();
        }
        self.histories.fetches(role, now_ms)
    }

    /// Takes the result of a fetch. Fails if the store does.
    pub fn on_fetched(
        &mut self,
        store: &mut dyn Store,
        role: Role,
        fetched: &Fetched,
    ) -> Result<()> {
        let copied = self.histories.on_fetched(store, role, fetched);
        let replaced = self.rewind_groups();
        self.surveys.replaced.extend(replaced);
        let Some(copied) = copied else {
            return Ok(());
        };
        let partition = &fetched.fetch.partition;
        let saved = self.histories.point.partition_mut(partition);
        if let Some(history) = saved.and_then(|saved| saved.history(role))
            && history.ledger.needs_compression()
        {
            let marks = self.cuts.iter().filter_map(|cut| {
                cut.marks
                    .get(partition.topic.as_str())?
                    .get(partition.index as usize)
            });
            history
                .ledger
                .compress(marks.map(|marks| marks.before..marks.after).collect());
        }
        self.progress.bytes += copied.run.batches.len() as u64;
        self.packer
            .add(store, copied.history, copied.class, &copied.run)
    }

    /// The scrub that is due. None follows until [`Writer::on_scrub`] has its result.
    pub fn next_scrub(&mut self, host: &dyn Host) -> Option<Scrub> {
        let point = &self.histories.point;
        // Only a known source may repair the backup.
        let last_point = self.last_point.filter(|_| self.histories.survey > 0)?;
        self.scrub_at.take_if(|at| host.uptime_ms() >= *at)?;
        Some(Scrub {
            point: last_point,
            previous: point.scrubbed.clone(),
            interval_ms: self.settings.scrub_interval_ms,
            bytes_min: self.settings.sizes.scrub_bytes,
        })
    }

    /// Takes the result of a scrub, and copies again what that could not repair.
    pub fn on_scrub(&mut self, host: &mut dyn Host, findings: Result<Findings>) {
        let period_ms = self.settings.scrub_interval_ms.min(SCRUB_PERIOD_MAX_MS);
        self.scrub_at = Some(host.uptime_ms() + period_ms);
        let findings = match findings {
            Ok(findings) => findings,
            Err(error) => {
                return host.warn(&format!(
                    "cannot check the backup's objects: {}",
                    error.message
                ));
            }
        };
        let point = &mut self.histories.point;
        point.scrubbed = findings.scrubbed;
        if let Some(chain) = &mut point.chain {
            chain.retain(|link| !findings.unused_links.contains(&link.0));
        }
        for (name, saved) in &mut point.topics {
            for (index, saved) in saved.partitions.iter_mut().enumerate() {
                saved
                    .successor
                    .take_if(|next| findings.damaged.contains(&next.id));
                if findings.damaged.contains(&saved.history.id) {
                    saved.history.is_damaged = true;
                    host.warn(&format!(
                        "{name}-{index} is copied again, because its backup is damaged"
                    ));
                }
            }
        }
        self.histories
            .start_successors(host.now_ms(), self.settings.recopy_interval_ms);
    }

    /// Writes a point if one is due. Returns it if it has a new cut.
    ///
    /// With [`Settings::once_timeout_ms`], it fails if no topic can be copied.
    pub fn review(&mut self, store: &mut dyn Store) -> Result<Option<Summary>> {
        let errors = self.errors();
        let given_up = self.given_up(store, &errors);
        if self.settings.once_timeout_ms.is_some()
            && given_up.len() == self.histories.point.topics.len()
            && let Some(error) = errors.values().next()
        {
            return Err(Error::fatal(format_args!(
                "no point can be written: {}",
                error.message
            )));
        }
        if let Some(index) = self.due_cut(store, &given_up) {
            self.take_cut(store, index, &errors);
            return self.write_point(store).map(Some);
        }
        let (extents, waited_ms) = (self.packer.extents(), store.uptime_ms() - self.written_at);
        if extents >= self.settings.sizes.extents
            || (extents > 0 && waited_ms / 2 >= self.settings.interval_ms)
        {
            self.write_point(store)?;
        }
        Ok(None)
    }

    /// The state of the backup.
    #[must_use]
    pub fn progress(&self) -> Progress {
        let mut progress = self.progress.clone();
        for (name, _, saved) in self.histories.point.partitions() {
            let history = &saved.history;
            progress.add_lag(name, history.cursor.position()..history.ledger.floor);
        }
        let stopped = self
            .errors()
            .into_iter()
            .filter(|(_, error)| !error.is_retriable);
        progress.stopped = stopped.map(|(name, _)| name).collect();
        progress.stopped.extend(self.surveys.hidden.iter().cloned());
        progress.skipped_offsets = self.histories.skipped_offsets;
        progress
    }

    fn check_source(&mut self, survey: &Survey) -> Result<()> {
        let (point, listing) = (&mut self.histories.point, &survey.listing);
        if point.number == 1 && point.topics.is_empty() {
            point.cluster_id.clone_from(&listing.cluster_id);
        }
        if point.cluster_id != listing.cluster_id {
            return Err(Error::fatal(format_args!(
                "this backup belongs to cluster {}, but the brokers belong to {}. Give each cluster its own location",
                point.cluster_id, listing.cluster_id
            )));
        }
        if let Some(found) = &survey.founding_id
            && !point.accept_founding_id(found, listing)
        {
            return Err(Error::fatal(format_args!(
                "cluster {} has been formatted again, and this backup belongs to the earlier cluster with that id. \
                 Restore from this location, and back the new cluster up to another",
                point.cluster_id
            )));
        }
        if listing.topics.is_empty() && listing.problems.is_empty() {
            // After a typo or a wiped cluster, an empty point would let all records expire.
            return Err(Error::retriable(
                "no point can be written: there is no topic to back up. Check --topics and the user's ACLs",
            ));
        }
        Ok(())
    }

    fn take_groups(&mut self, host: &mut dyn Host, survey: &mut Survey) {
        let (Some(groups), Some(access)) = (survey.groups.take(), survey.access.take()) else {
            return;
        };
        self.surveys.hidden = std::mem::take(&mut survey.hidden);
        self.surveys.hidden_groups = std::mem::take(&mut survey.hidden_groups);
        let access = access.map(|access| self.histories.point.access = access);
        let groups = groups.map(|mut groups| {
            self.readings
                .add_hidden(&self.histories.point, &self.surveys.problems, &mut groups);
            readings::limit_to_ends(&mut groups, &survey.marks, host.mutants());
            let offsets = survey.marks.iter().map(|(name, marks)| {
                (
                    name.clone(),
                    marks
                        .iter()
                        .map(|marks| marks.start..marks.before)
                        .collect(),
                )
            });
            self.readings.push(Reading {
                survey: survey.number,
                time_ms: survey.time_ms,
                groups,
                offsets: offsets.collect(),
            });
        });
        self.surveys.omission = groups.and(access).err().map(|error| error.message);
        if let Some(omission) = &self.surveys.omission {
            host.warn(&format!("no complete point can be written: {omission}"));
        }
    }

    /// The oldest cuts stay, because a backup that is behind would never reach the newest.
    fn push_cut(&mut self, host: &mut dyn Host, survey: Survey) {
        let first = self.first_pending();
        if self.cuts.len() - first >= CUTS_MAX {
            let (errors, mut topics) = (
                self.errors(),
                self.histories.point.topics.iter().collect::<Vec<_>>(),
            );
            topics.retain(|(name, _)| !errors.contains_key(*name));
            let invalid = self.cuts[first..].iter().position(|cut| {
                topics.iter().any(|(name, saved)| {
                    cut.standing(name, saved, host.mutants()) == Standing::Invalid
                })
            });
            self.cuts
                .remove(invalid.map_or(self.cuts.len() - 1, |index| first + index));
        }
        self.pending_since.get_or_insert(host.uptime_ms());
        self.cuts.push(Cut {
            survey: survey.number,
            time_ms: survey.time_ms,
            marks: survey.marks,
        });
    }

    /// The index of the first cut that is newer than the shared one.
    fn first_pending(&self) -> usize {
        let shared = self.histories.point.cut_survey();
        self.cuts.partition_point(|cut| cut.survey <= shared)
    }

    fn rewind_groups(&mut self) -> Vec<(String, Option<i32>)> {
        let replaced = std::mem::take(&mut self.histories.replaced);
        for (topic, index) in &replaced {
            self.readings
                .rewind(&mut self.histories.point, topic, *index);
        }
        replaced
    }

    /// The worst error of each topic that has one.
    fn errors(&self) -> BTreeMap<String, Error> {
        let mut errors = self.surveys.problems.clone();
        for (partition, error) in &self.histories.errors {
            let known = errors.get(partition.topic.as_str());
            if known.is_none_or(|known| known.is_retriable && !error.is_retriable) {
                errors.insert(partition.topic.to_string(), error.clone());
            }
        }
        errors
    }

    /// The topics whose errors have lasted so long that no point waits for them.
    fn given_up(
        &mut self,
        host: &mut dyn Host,
        errors: &BTreeMap<String, Error>,
    ) -> BTreeSet<String> {
        let (now, wait_ms) = (
            host.uptime_ms(),
            self.settings.once_timeout_ms.unwrap_or(LAG_WAIT_MS),
        );
        self.failing_since
            .retain(|name, _| errors.contains_key(name));
        let mut given_up = BTreeSet::new();
        for (name, error) in errors {
            let since = *self.failing_since.entry(name.clone()).or_insert(now);
            if !error.is_retriable || now - since >= wait_ms.min(LAG_WAIT_MS) {
                host.warn(&format!("topic {name} lags: {}. Retrying", error.message));
            }
            if !error.is_retriable || now - since >= wait_ms {
                given_up.insert(name.clone());
            }
        }
        given_up
    }

    /// The index of the cut for a point that is due now. It may request another survey instead.
    fn due_cut(&mut self, host: &mut dyn Host, given_up: &BTreeSet<String>) -> Option<usize> {
        let (now, pending_since) = (host.uptime_ms(), self.pending_since?);
        let once_timeout_ms = self.settings.once_timeout_ms;
        let topics = &self.histories.point.topics;
        let awaited = || topics.iter().filter(|(name, _)| !given_up.contains(*name));
        let is_repairing = |saved: &SavedTopic| {
            saved
                .partitions
                .iter()
                .any(|saved| saved.history.is_damaged && saved.successor.is_some())
        };
        if once_timeout_ms.is_some() && awaited().any(|(_, saved)| is_repairing(saved)) {
            return None;
        }
        // The newest of the cuts that the most topics have reached, and the topics that have not.
        let mut best: Option<(usize, Vec<&SavedTopic>)> = None;
        let mut needs_repeat = false;
        for (index, cut) in self.cuts.iter().enumerate().skip(self.first_pending()) {
            let mut missing = Vec::new();
            needs_repeat = false;
            for (name, saved) in awaited() {
                let standing = cut.standing(name, saved, host.mutants());
                needs_repeat |= standing == Standing::Invalid;
                missing.extend((standing != Standing::Reached).then_some(saved));
            }
            if best
                .as_ref()
                .is_none_or(|(_, fewest)| missing.len() <= fewest.len())
            {
                best = Some((index, missing));
            }
        }
        let (index, missing) = best?;
        let cut = &self.cuts[index];
        let is_due = if missing.len() == topics.len() - given_up.len() {
            false
        } else if missing.is_empty() {
            let has_obstacle =
                awaited().any(|(name, saved)| self.readings.obstacle(name, saved, cut).is_some());
            let wait_ms = once_timeout_ms.unwrap_or(MARKER_WAIT_MS.min(self.settings.interval_ms));
            needs_repeat |= index + 1 == self.cuts.len();
            !has_obstacle || now - *self.ready_since.get_or_insert(now) >= wait_ms
        } else {
            let shared = self.histories.point.cut_survey();
            let has_kept_up =
                |saved: &&SavedTopic| saved.cut.as_ref().is_some_and(|cut| cut.survey == shared);
            let wait_ms = if missing.iter().any(has_kept_up) {
                SLOW_WAIT_MS
            } else {
                LAG_WAIT_MS
            };
            once_timeout_ms.is_none() && now - pending_since >= wait_ms
        };
        self.surveys.needs_repeat = needs_repeat && !is_due;
        is_due.then_some(index)
    }

    /// Makes this cut the shared one. Each other topic takes the newest older cut that it has reached.
    fn take_cut(&mut self, host: &mut dyn Host, index: usize, errors: &BTreeMap<String, Error>) {
        let earlier = Vec::from_iter(
            self.histories
                .point
                .topics
                .values()
                .map(|saved| saved.groups_survey),
        );
        let (mut splits, mut moved) = (Vec::new(), BTreeSet::new());
        for (older, cut) in self.cuts[..=index].iter().enumerate().rev() {
            let topics = self.histories.point.topics.iter();
            let reached = topics.filter(|(name, saved)| {
                is_newer(cut, saved)
                    && cut.standing(name, saved, host.mutants()) == Standing::Reached
            });
            let names = reached.map(|(name, _)| name.clone()).collect();
            splits.extend(cut.apply(
                host,
                &mut self.histories,
                &self.readings,
                &names,
                older == index,
            ));
            moved.extend(names);
        }
        let (point, cut) = (&mut self.histories.point, &self.cuts[index]);
        // A topic that keeps its cut also keeps what that cut splits.
        let is_kept = |name: &str| point.topics.contains_key(name) && !moved.contains(name);
        for split in point.last_cut.iter().flat_map(|shared| &shared.splits) {
            if split.topics().any(is_kept) && !splits.contains(split) {
                mutate!(host.mutants(), Mutant::ForgetSplitOfLaggingTopic => continue);
                splits.push(split.clone());
            }
        }
        let mut is_complete = self.surveys.omission.is_none() && self.surveys.hidden.is_empty();
        let mut settled = cut.survey;
        for ((name, saved), earlier) in point.topics.iter_mut().zip(earlier) {
            saved.lag = None;
            if is_newer(cut, saved) {
                is_complete = false;
                let error = errors.get(name).map(|error| error.message.clone());
                saved.lag = error.or_else(|| Some("its copy is behind".to_owned()));
                continue;
            }
            settled = settled.min(saved.groups_survey);
            if let Some(obstacle) = self.readings.obstacle(name, saved, cut) {
                let cause = format!(
                    "newer group offsets wait for the open transaction at offset {} of {name}-{}, for up to 15 minutes",
                    obstacle.offset, obstacle.index
                );
                if saved.groups_survey == earlier {
                    host.warn(&cause);
                }
                saved.lag = Some(cause);
            }
            if saved
                .partitions
                .iter()
                .any(|saved| saved.history.is_damaged)
            {
                is_complete = false;
                saved.lag = Some("its backup is damaged, and is being copied again".to_owned());
            }
        }
        point.last_cut = Some(Shared {
            point: point.number,
            survey: cut.survey,
            time_ms: cut.time_ms,
            splits,
            omission: self.surveys.omission.clone(),
            hidden: self.surveys.hidden.clone(),
            hidden_groups: self.surveys.hidden_groups.clone(),
        });
        self.readings.save(point, settled);
        self.progress.groups_ms = point.groups_ms;
        if is_complete {
            point.last_complete = Some(point.number);
            point.covers_ms = Some(cut.time_ms);
            self.progress.point = point.last_complete;
            self.progress.covers_ms = point.covers_ms;
        }
        self.drop_used_cuts(errors, host.mutants());
        self.pending_since = (self.first_pending() < self.cuts.len()).then(|| host.uptime_ms());
        self.ready_since = None;
        self.surveys.repeat_delay_ms = 0;
    }

    /// Of the cuts up to the shared one, it keeps the oldest that a slow topic can still reach.
    fn drop_used_cuts(&mut self, errors: &BTreeMap<String, Error>, mutants: &mut Mutants) {
        let point = &self.histories.point;
        let mut kept = 0;
        self.cuts.retain(|cut| {
            let is_awaited = point.topics.iter().any(|(name, saved)| {
                is_newer(cut, saved)
                    && !errors.contains_key(name)
                    && cut.standing(name, saved, mutants) == Standing::Behind
            });
            kept += usize::from(is_awaited);
            cut.survey > point.cut_survey() || (is_awaited && kept <= CUTS_MAX)
        });
    }

    fn write_point(&mut self, store: &mut dyn Store) -> Result<Summary> {
        let point = &mut self.histories.point;
        let packs = self.packer.flush(store)?;
        store.finish_puts()?;
        merge::extend_chain(store, &mut self.packer, point, packs)?;
        set_time(point, store)?;
        point.timeline = Some(self.stopwatch.read(store.uptime_ms()));
        commit(store, point)?;
        let summary = Summary::of(point);
        point.index.packs = Vec::new();
        self.last_point = Some(point.number);
        point.number += 1;
        self.packer.on_point();
        self.written_at = store.uptime_ms();
        Ok(summary)
    }
}

fn is_newer(cut: &Cut, saved: &SavedTopic) -> bool {
    saved.cut.as_ref().is_none_or(|own| own.survey < cut.survey)
}

/// A search by time needs the points in order, or must know where they are not.
fn set_time(point: &mut Point, store: &mut dyn Store) -> Result<()> {
    let (now_ms, previous_ms) = (store.now_ms(), point.written_ms);
    let is_step = previous_ms.saturating_sub(now_ms) >= catalog::CLOCK_STEP_MIN_MS;
    mutate!(store.mutants(), Mutant::KeepFutureTime => let is_step = false);
    if is_step {
        let mut numbers = Point::numbers(store)?;
        numbers.retain(|number| !point.abandoned.contains(number));
        let step = catalog::clock_step(store, &numbers, point, now_ms)?;
        let steps = &mut point.clock_steps;
        steps.drain(..steps.len().saturating_sub(CLOCK_STEPS_MAX - 1));
        steps.push(step);
        point.written_ms = now_ms;
    } else {
        point.written_ms = now_ms.max(previous_ms);
    }
    Ok(())
}

/// Writes a point, unless another process has written it, and then its index.
fn commit(store: &mut dyn Store, point: &Point) -> Result<()> {
    let (key, object) = (Point::key(point.number), Bytes::from(point.encode()?));
    // After a long pause of this process, another one's point of this number may have expired.
    let previous = Point::key(point.number - 1);
    if point.number > 1 && !store.exists(&previous)? {
        return Err(Error::fatal(format_args!(
            "{previous} has disappeared from the backup, so this process stops"
        )));
    }
    if store.put_new(&key, object.clone())? != object {
        return Err(Error::fatal(format_args!(
            "another process has written {key}, so this one stops. Run only one backup for each location"
        )));
    }
    store.put(&Index::key(point.number), point.index.encode()?.into())
}

/// The state of the last intact point with the next free number, and that point's own number.
///
/// The corrupt points after it keep their numbers and their objects until they expire.
fn continued_point(store: &mut dyn Store, random: u64) -> Result<(Point, Option<u64>)> {
    let numbers = catalog::numbers(store)?;
    mutate!(store.mutants(), Mutant::StopAtCorruptPoint => catalog::newest(store, &numbers)?);
    let (Some(mut point), Some(newest)) = (catalog::last_intact(store, &numbers)?, numbers.last())
    else {
        let backup_id = format!("{random:016x}");
        let first = Point {
            number: 1,
            index: Index {
                backup_id: backup_id.clone(),
                packs: Vec::new(),
            },
            backup_id,
            chain: Some(Vec::new()),
            ..Point::default()
        };
        return Ok((first, None));
    };
    if Index::read(store, point.number)?.is_err() {
        store.put(&Index::key(point.number), point.index.encode()?.into())?;
    }
    if point.chain.is_none() {
        let chain = catalog::chain(store, &point)?;
        point.chain = Some(chain.into_iter().map(|number| Link(number, 0)).collect());
        // In version 1, only a complete point has cuts.
        if let Some(number) = point.last_complete.filter(|_| !point.is_complete())
            && let Ok(mut complete) = Point::read(store, number)?
        {
            for (name, saved) in &mut point.topics {
                saved.cut = complete.topics.remove(name).and_then(|saved| saved.cut);
            }
        }
    }
    let continued = point.number;
    point.abandoned.retain(|number| numbers.contains(number));
    let corrupt = numbers.iter().filter(|number| **number > continued);
    point.abandoned.extend(corrupt);
    point.number = newest + 1;
    point.index.packs = Vec::new();
    Ok((point, Some(continued)))
}
