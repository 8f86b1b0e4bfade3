//! The writer of a backup: copies records, and writes a point whenever it has reached a survey.

use std::convert::Infallible;
use std::sync::mpsc::{self, Receiver};
use std::time::{Duration, Instant};

use trialog_client::{Client, Error, Result};

use super::catalog::Summary;
use super::format::{Index, Point};
use super::goals::Goals;
use super::histories::{Histories, Role};
use super::packer::{Lifetime, Packer};
use super::store::Store;
use super::survey::Survey;
use crate::reader::Reader;
use crate::report::{Outage, Reporter};
use crate::{Progress, Selection, now_ms, topics};

/// An incomplete point is written at this many extents, which bounds the memory and an index.
const EXTENTS_MAX: usize = 200_000;
/// How long a point waits for the markers that make its group offsets safe.
const MARKER_WAIT: Duration = Duration::from_secs(3);

/// The settings of a backup.
#[derive(Clone, Debug)]
pub struct RunOptions {
    /// The topics to back up, also those that are created later.
    pub topics: Selection,
    /// The groups whose offsets in those topics are saved.
    pub groups: Selection,
    /// Whether points have ACLs, quotas and user names.
    pub with_access: bool,
    /// The time between two points.
    pub interval: Duration,
    /// The least time between two full copies of a compacted partition.
    pub recopy_interval: Duration,
}

/// Continues the backup until it has everything that the source has now. Returns that point.
pub fn run_once(source: Client, store: Store, options: &RunOptions) -> Result<Summary> {
    let timeout = source.timeout();
    let mut backup = Backup::start(source, store, options, Some(timeout))?;
    loop {
        if let Some(summary) = backup.round()?.filter(|_| backup.has_own_groups()) {
            return Ok(summary);
        }
    }
}

/// Continues the backup until the process ends. After its start, it retries all errors of requests.
pub fn run(source: Client, store: Store, options: &RunOptions) -> Result<Infallible> {
    let mut backup = Backup::start(source, store, options, None)?;
    loop {
        backup.round()?;
    }
}

struct Backup<'a> {
    options: &'a RunOptions,
    store: Store,
    reporter: Reporter,
    outage: Outage,
    surveys: Receiver<Result<Survey>>,
    /// One for each [`Role`].
    readers: [Reader; 2],
    histories: Histories,
    goals: Goals,
    packer: Packer,
    /// The time of the group offsets in the point that this process has continued.
    inherited_groups_ms: Option<i64>,
    /// What the last point has, and when it was written.
    progress: Progress,
    written_at: Instant,
    /// Since when the next complete point waits only for markers.
    ready_at: Option<Instant>,
}

impl<'a> Backup<'a> {
    fn start(
        mut source: Client,
        store: Store,
        options: &'a RunOptions,
        timeout: Option<Duration>,
    ) -> Result<Backup<'a>> {
        let mut point = continued_point(&store)?;
        let survey = Survey::read(&mut source, options)?;
        if point.number == 1 {
            point.cluster_id.clone_from(&survey.listing.cluster_id);
        }
        let store = if timeout.is_some() {
            store
        } else {
            store.without_timeout()
        };
        let mut backup = Backup {
            options,
            reporter: store.reporter(),
            outage: Outage::new(timeout),
            readers: [Reader::new(&source), Reader::new(&source)],
            surveys: start_surveys(source, options.clone()),
            inherited_groups_ms: point.groups_ms,
            progress: Progress {
                point: point.last_complete,
                covers_ms: point.covers_ms,
                groups_ms: point.groups_ms,
                ..Progress::default()
            },
            histories: Histories::new(point, store.reporter()),
            goals: Goals::default(),
            packer: Packer::new(store.clone()),
            store,
            written_at: Instant::now(),
            ready_at: None,
        };
        backup.report();
        backup.follow(survey)?;
        Ok(backup)
    }

    /// Returns the complete point that it has written, if any.
    fn round(&mut self) -> Result<Option<Summary>> {
        match self.surveys.try_recv() {
            Ok(Ok(survey)) => self.follow(survey)?,
            Ok(Err(error)) => self.outage.note(Err(error), &self.reporter)?,
            Err(_) => {}
        }
        self.copy(Role::Current)?;
        if self
            .histories
            .point
            .partitions()
            .any(|(_, _, saved)| saved.successor.is_some())
        {
            self.copy(Role::Successor)?;
        }
        let covers_ms = self
            .goals
            .review(&mut self.histories.point)
            .filter(|ms| self.is_point_due(*ms));
        let extents = self.packer.extents();
        let is_behind = extents >= EXTENTS_MAX
            || (extents > 0 && self.written_at.elapsed() >= self.options.interval * 2);
        let summary = (covers_ms.is_some() || is_behind)
            .then(|| self.write_point(covers_ms))
            .transpose()?;
        if summary.is_some() || self.reporter.is_progress_due() {
            self.report();
        }
        Ok(summary.filter(|summary| summary.is_complete))
    }

    fn follow(&mut self, survey: Survey) -> Result<()> {
        let (expected, found) = (&self.histories.point.cluster_id, &survey.listing.cluster_id);
        if found != expected {
            return Err(Error::fatal(format_args!(
                "this backup belongs to cluster {expected}, but the brokers belong to {found}. Give each cluster its own location"
            )));
        }
        if survey.listing.topics.is_empty() {
            // After a typo or a wiped cluster, an empty point would let all records expire.
            let error =
                Error::fatal("there is no topic to back up. Check --topics and the user's ACLs");
            return self.outage.note(Err(incomplete(error)), &self.reporter);
        }
        self.histories.follow(survey.listing.topics);
        self.histories.start_successors(
            i64::try_from(self.options.recopy_interval.as_millis()).unwrap_or(i64::MAX),
        );
        self.rewind_groups();
        let result = survey.rest.map(|(access, goal)| {
            // A user who may read the ACLs sees all groups.
            if goal.groups.is_empty() && !self.options.with_access {
                self.reporter
                    .warn("no group has offsets in the topics. An ACL may hide groups");
            }
            self.histories.point.access = access;
            self.goals.push(goal);
        });
        self.outage.note(result.map_err(incomplete), &self.reporter)
    }

    fn copy(&mut self, role: Role) -> Result<()> {
        let mut polled = self.readers[role as usize].poll(self.histories.readings(role));
        self.progress.bytes += polled.bytes;
        for (partition, run) in polled.runs {
            let history = self.histories.on_run(&partition, role, &run);
            let point = &self.histories.point;
            let lifetime = Lifetime::of(&point.topics[partition.topic.as_str()].topic);
            self.packer.add(point.number, history, lifetime, &run)?;
        }
        for (partition, stop) in polled.stops {
            self.histories.on_stop(&partition, role, stop);
        }
        self.rewind_groups();
        let stopped = self.histories.stopped.iter();
        polled.errors.extend(stopped.map(|(partition, stop)| {
            incomplete(Error::fatal(format_args!(
                "in {partition}, {stop}. --exclude leaves out a topic"
            )))
        }));
        self.outage
            .note(Error::most_severe(polled.errors), &self.reporter)
    }

    fn rewind_groups(&mut self) {
        for topic in std::mem::take(&mut self.histories.replaced) {
            self.goals.rewind(&mut self.histories.point, &topic);
        }
    }

    fn has_own_groups(&self) -> bool {
        self.histories.point.groups_ms != self.inherited_groups_ms
    }

    fn is_point_due(&mut self, covers_ms: i64) -> bool {
        let point = &self.histories.point;
        let has_first_groups =
            self.has_own_groups() && self.progress.groups_ms == self.inherited_groups_ms;
        let is_new = point.covers_ms != Some(covers_ms) || has_first_groups;
        if !is_new || point.groups_ms.is_none() || !self.histories.have_every_key() {
            return false;
        }
        let waited = self.ready_at.get_or_insert_with(Instant::now).elapsed();
        point.groups_ms == Some(covers_ms) || waited >= MARKER_WAIT.min(self.options.interval)
    }

    fn write_point(&mut self, covers_ms: Option<i64>) -> Result<Summary> {
        if let Some(covers_ms) = covers_ms {
            self.histories.complete_point(covers_ms);
            self.ready_at = None;
        }
        let point = &mut self.histories.point;
        // A search by time needs them in order, also if the clock is set back.
        point.written_ms = point.written_ms.max(now_ms());
        point.index.packs = self.packer.finish(point.number)?;
        self.store.commit(point)?;
        let summary = Summary::of(point);
        if point.is_complete() {
            self.progress.point = Some(point.number);
            self.progress.covers_ms = point.covers_ms;
            self.progress.groups_ms = point.groups_ms;
        }
        point.index.packs = Vec::new();
        point.number += 1;
        self.written_at = Instant::now();
        Ok(summary)
    }

    fn report(&mut self) {
        let point = &self.histories.point;
        if let Some((partition, offset)) = self.goals.obstacle(point) {
            self.reporter.warn(&format!("newer group offsets wait for the open transaction at offset {offset} of {partition}, for up to 15 minutes"));
        }
        let mut progress = self.progress.clone();
        for (name, index, saved) in point.partitions() {
            let end = self.goals.end(&topics::partition(name, index)).unwrap_or(0);
            progress.add_lag(name, saved.history.cursor.position()..end);
        }
        progress.stopped = self
            .histories
            .stopped
            .keys()
            .map(|partition| partition.topic.to_string())
            .collect();
        progress.skipped_offsets = self.histories.skipped_offsets;
        self.reporter.progress(progress);
    }
}

/// The state of the newest point, with the next number.
fn continued_point(store: &Store) -> Result<Point> {
    let newest = store.newest().map_err(|error| {
        Error::fatal(format_args!(
            "cannot continue the backup: {}",
            error.message
        ))
    })?;
    let mut point = match newest {
        Some(point) => store.put_index(&point).map(|()| point)?,
        None => Point {
            backup_id: format!("{:016x}", rand::random::<u64>()),
            ..Point::default()
        },
    };
    point.number += 1;
    point.index = Index {
        backup_id: point.backup_id.clone(),
        packs: Vec::new(),
    };
    Ok(point)
}

/// Surveys run beside the copying, because they take long with many groups or a dead broker.
fn start_surveys(mut source: Client, options: RunOptions) -> Receiver<Result<Survey>> {
    let (sender, surveys) = mpsc::sync_channel(0);
    std::thread::spawn(move || {
        let mut started = Instant::now();
        loop {
            std::thread::sleep(options.interval.saturating_sub(started.elapsed()));
            started = Instant::now();
            if sender.send(Survey::read(&mut source, &options)).is_err() {
                return;
            }
        }
    });
    surveys
}

fn incomplete(error: Error) -> Error {
    error.of("no complete point can be written:")
}
