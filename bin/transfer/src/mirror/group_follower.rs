//! Keeps the target's group offsets close to the source's, on a thread of its own.

use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use trialog_client::offsets::{EARLIEST, Isolation, LATEST, Position};
use trialog_client::{Client, Offsets, Result};
use trialog_transfer_core::groups::{Groups, MARKER_DELAY_MAX_MS};
use trialog_transfer_core::io::Mutants;
use trialog_transfer_core::mirror::{Coverage, Gate, LogStarts, Stage};
use trialog_transfer_core::topic::Listing;

use super::{RunOptions, at_source, offsets, source_topic};
use crate::groups::{self, Denied, Pending};
use crate::report::{Reporter, uptime_ms};
use crate::target::imports;
use crate::{now_ms, topics};

const POLL_DELAY: Duration = Duration::from_millis(250);
/// Offsets that are held for less, as during the first copy of a small topic, get no warning.
const HOLD_GRACE: Duration = Duration::from_secs(60);
/// Offsets wait for up to two reviews. After so many intervals, new groups get the log start.
const WAIT_INTERVALS: u32 = 4;

/// The result of the last review.
#[derive(Clone, Default)]
pub struct SharedCoverage(Arc<Mutex<Coverage>>);

impl SharedCoverage {
    pub fn set(&self, coverage: Coverage) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = coverage;
    }

    fn get(&self) -> Coverage {
        self.0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }
}

/// The reviews read the log starts, and the copies of group offsets release them.
#[derive(Clone, Default)]
pub struct SharedStarts(Arc<Mutex<LogStarts>>);

impl SharedStarts {
    pub fn lock(&self) -> MutexGuard<'_, LogStarts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub struct GroupFollower {
    pub source: Client,
    pub target: Client,
    pub options: RunOptions,
    pub reporter: Reporter,
    pub coverage: SharedCoverage,
    pub starts: SharedStarts,
}

impl GroupFollower {
    /// Returns the time at which the last copied offsets were read, or 0.
    pub fn start(mut self) -> Arc<AtomicI64> {
        let copied_ms = Arc::new(AtomicI64::new(0));
        let shared = Arc::clone(&copied_ms);
        std::thread::spawn(move || {
            let mut copied_at = Instant::now();
            loop {
                std::thread::sleep(self.options.interval);
                let time_ms = now_ms();
                let starts = self.starts.lock().reviewed();
                match self.copy(&starts, time_ms, copied_at) {
                    Ok(None) => {
                        self.starts.lock().on_copied(starts, uptime_ms());
                        copied_at = Instant::now();
                        shared.store(time_ms, Ordering::Relaxed);
                    }
                    Ok(Some(topic)) => self.warn_of_hold(&topic, copied_at),
                    Err(error) => self.reporter.warn(&format!(
                        "group offsets are not copied: {}. Retrying",
                        error.message
                    )),
                }
            }
        });
        copied_ms
    }

    /// Returns the topic that holds the offsets back, if any does.
    fn copy(
        &mut self,
        starts: &Offsets,
        time_ms: i64,
        copied_at: Instant,
    ) -> Result<Option<String>> {
        let Some((groups, listing)) = self.read(starts)? else {
            return Ok(None);
        };
        let held = self.await_outputs(&listing, time_ms, copied_at);
        let stage = match held {
            Ok(None) => Stage::Mirroring,
            Ok(Some(_)) | Err(_) => Stage::Holding,
        };
        self.write(&listing, groups, stage)?;
        held
    }

    fn warn_of_hold(&self, topic: &str, copied_at: Instant) {
        if copied_at.elapsed() >= HOLD_GRACE {
            self.reporter.warn(&format!(
                "group offsets do not advance while topic {topic} is stopped, offline, behind or has an open transaction, because it may lack their outputs. --exclude leaves out a topic"
            ));
        }
    }

    /// The groups of the source, if it has any, and its topics. `starts` were read earlier.
    fn read(&mut self, starts: &Offsets) -> Result<Option<(Groups, Listing)>> {
        let is_selected = |name: &str| self.options.topics.has(name);
        let known = offsets::known_groups(&mut self.target)?;
        let groups = groups::read_all(
            &mut self.source,
            &self.options.groups,
            &known,
            &is_selected,
            Pending::Ignore,
            Denied::Skip,
        );
        let groups = groups.map_err(at_source)?;
        self.starts.lock().on_groups_read(starts, &groups);
        if groups.is_empty() {
            return Ok(None);
        }
        // The topics are read later, so that no offset belongs to a recreated one.
        let listing = topics::read_each(&mut self.source, &is_selected).map_err(at_source)?;
        Ok(Some((groups, listing)))
    }

    fn write(&mut self, listing: &Listing, groups: Groups, stage: Stage) -> Result<()> {
        let mut partitions = Vec::new();
        for (name, import) in imports::read(&mut self.target)? {
            if let Ok(topic) = source_topic(listing, &name, &import) {
                partitions.extend(topic.partitions(&name));
            }
        }
        // Without any offset, a group could start at the end after a forced promotion.
        let limit = if stage == Stage::Holding {
            EARLIEST
        } else {
            LATEST
        };
        let limits = topics::available(&mut self.target, &partitions, limit);
        offsets::copy(&mut self.source, &mut self.target, groups, &limits, stage).map(drop)
    }

    /// Waits until the source has ended its present transactions, and the copy covers that time.
    fn await_outputs(
        &mut self,
        listing: &Listing,
        time_ms: i64,
        copied_at: Instant,
    ) -> Result<Option<String>> {
        let coverage = self.coverage.get();
        let names = listing.topics.keys().chain(listing.problems.keys());
        let names = Vec::from_iter(names.filter(|name| coverage.is_mirrored(name)).cloned());
        let mut partitions = listing.partitions();
        partitions.retain(|partition| coverage.is_mirrored(&partition.topic));
        let mut unstable = topics::available(&mut self.source, &partitions, LATEST);
        if let Some(offline) = partitions
            .iter()
            .find(|partition| !unstable.contains_key(*partition))
        {
            return Ok(Some(offline.topic.to_string()));
        }
        let (mut stable_ms, mut mutants, mut written_at) = (time_ms, Mutants::NONE, Instant::now());
        let deadline_ms = uptime_ms() + MARKER_DELAY_MAX_MS;
        loop {
            let awaited = Vec::from_iter(unstable.keys().cloned());
            let topic = if !awaited.is_empty() && uptime_ms() < deadline_ms {
                let stable = topics::list(
                    &mut self.source,
                    &awaited,
                    Position::End,
                    Isolation::ReadCommitted,
                )
                .map_err(at_source)?;
                unstable.retain(|partition, end| stable[partition] < *end);
                stable_ms = now_ms();
                unstable
                    .keys()
                    .next()
                    .map(|partition| partition.topic.to_string())
            } else {
                match self.coverage.get().gate(&names, stable_ms, &mut mutants) {
                    Gate::Open => return Ok(None),
                    Gate::Held(topic) => return Ok(Some(topic)),
                    Gate::Wait(topic) => Some(topic),
                }
            };
            // The wait goes on, because a copy that is behind would never reach newer offsets.
            let is_long =
                written_at.elapsed() >= self.options.interval.saturating_mul(WAIT_INTERVALS);
            if let Some(topic) = topic.filter(|_| is_long) {
                self.warn_of_hold(&topic, copied_at);
                if let Err(error) = self.add_new_groups() {
                    self.reporter.warn(&format!(
                        "new groups get no offsets: {}. Retrying",
                        error.message
                    ));
                }
                written_at = Instant::now();
            }
            std::thread::sleep(POLL_DELAY);
        }
    }

    fn add_new_groups(&mut self) -> Result<()> {
        let starts = self.starts.lock().reviewed();
        match self.read(&starts)? {
            Some((groups, listing)) => self.write(&listing, groups, Stage::Holding),
            None => Ok(()),
        }
    }
}
