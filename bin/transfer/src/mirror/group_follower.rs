//! Keeps the target's group offsets close to the source's, on a thread of its own.

use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use trialog_client::offsets::{EARLIEST, Isolation, LATEST, Position};
use trialog_client::{Client, Result};
use trialog_transfer_core::groups::{Groups, MARKER_DELAY_MAX_MS};
use trialog_transfer_core::io::Mutants;
use trialog_transfer_core::mirror::{Coverage, Gate, Stage};
use trialog_transfer_core::topic::Listing;

use super::{RunOptions, at_source, offsets, source_topic};
use crate::groups::{self, Pending};
use crate::report::Reporter;
use crate::target::imports;
use crate::{now_ms, topics};

const POLL_DELAY: Duration = Duration::from_millis(250);
/// Offsets that are held for less, as during the first copy of a small topic, get no warning.
const HOLD_GRACE: Duration = Duration::from_secs(60);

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

pub struct GroupFollower {
    pub source: Client,
    pub target: Client,
    pub options: RunOptions,
    pub reporter: Reporter,
    pub coverage: SharedCoverage,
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
                match self.copy(time_ms) {
                    Ok(None) => {
                        copied_at = Instant::now();
                        shared.store(time_ms, Ordering::Relaxed);
                    }
                    Ok(Some(topic)) if copied_at.elapsed() >= HOLD_GRACE => self.reporter.warn(&format!(
                        "group offsets do not advance while topic {topic} is stopped or in its first copy, because it may lack their outputs. --exclude leaves out a topic"
                    )),
                    Ok(Some(_)) => {}
                    Err(error) => self.reporter.warn(&format!("group offsets are not copied: {}. Retrying", error.message)),
                }
            }
        });
        copied_ms
    }

    /// Returns the topic that holds the offsets back, if any does.
    fn copy(&mut self, time_ms: i64) -> Result<Option<String>> {
        let is_selected = |name: &str| self.options.topics.has(name);
        let known = offsets::known_groups(&mut self.target)?;
        let groups = groups::read_all(
            &mut self.source,
            &self.options.groups,
            &known,
            &is_selected,
            Pending::Ignore,
        );
        let groups = groups.map_err(at_source)?;
        if groups.is_empty() {
            return Ok(None);
        }
        // The topics are read later, so that no offset belongs to a recreated one.
        let listing = topics::read_each(&mut self.source, &is_selected).map_err(at_source)?;
        let held = self.await_outputs(&listing, time_ms).map_err(at_source)?;
        self.write(
            &listing,
            groups,
            if held.is_some() {
                Stage::Holding
            } else {
                Stage::Mirroring
            },
        )?;
        Ok(held)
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
    fn await_outputs(&mut self, listing: &Listing, time_ms: i64) -> Result<Option<String>> {
        let coverage = self.coverage.get();
        let names = listing.topics.keys().chain(listing.problems.keys());
        let names = Vec::from_iter(names.filter(|name| coverage.is_mirrored(name)).cloned());
        let mut partitions = listing.partitions();
        partitions.retain(|partition| coverage.is_mirrored(&partition.topic));
        let mut unstable = topics::ends(&mut self.source, &partitions)?;
        let (mut stable_ms, mut mutants) = (time_ms, Mutants::NONE);
        loop {
            if !unstable.is_empty() && now_ms() - time_ms < MARKER_DELAY_MAX_MS {
                let awaited = Vec::from_iter(unstable.keys().cloned());
                let stable = topics::list(
                    &mut self.source,
                    &awaited,
                    Position::End,
                    Isolation::ReadCommitted,
                )?;
                unstable.retain(|partition, end| stable[partition] < *end);
                stable_ms = now_ms();
            } else {
                match self.coverage.get().gate(&names, stable_ms, &mut mutants) {
                    Gate::Open => return Ok(None),
                    Gate::Held(topic) => return Ok(Some(topic)),
                    Gate::Wait => {}
                }
            }
            std::thread::sleep(POLL_DELAY);
        }
    }
}
