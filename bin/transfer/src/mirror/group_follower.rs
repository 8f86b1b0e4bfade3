//! Keeps the target's group offsets close to the source's, on a thread of its own.
//!
//! A forced promotion can come at any time. So, as in a backup, an offset is copied only when the
//! target has the records and markers that its application wrote before it committed that offset.
//! The target's own offsets cannot show that, because the aborts of that promotion advance them too.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use trialog_client::offsets::{Isolation, LATEST, Position};
use trialog_client::{Client, Result, TopicPartition};

use super::copier::Copier;
use super::offsets::{self, Stage};
use super::{RunOptions, at_source, source_topic};
use crate::groups::{self, MARKER_DELAY_MAX_MS, Pending};
use crate::now_ms;
use crate::report::Reporter;
use crate::target::imports;
use crate::topics::{self, Listing};

const POLL_DELAY: Duration = Duration::from_millis(250);

/// The time that each running topic covers. The first copy of a large topic takes hours, so it is
/// absent, and does not hold back the offsets of others.
#[derive(Clone, Default)]
pub struct Coverage(Arc<Mutex<BTreeMap<String, i64>>>);

impl Coverage {
    pub fn update(&self, copier: &Copier) {
        let running = copier
            .topics
            .iter()
            .filter(|(_, topic)| topic.import.stop.is_none());
        let times =
            running.filter_map(|(name, topic)| Some((name.clone(), topic.import.covers_ms?)));
        *self.times() = times.collect();
    }

    /// The time that all these partitions cover. `None` if one has been stopped or promoted.
    fn of(&self, partitions: &[TopicPartition]) -> Option<i64> {
        let times = self.times();
        partitions.iter().try_fold(i64::MAX, |min, partition| {
            Some(min.min(*times.get(partition.topic.as_str())?))
        })
    }

    fn times(&self) -> MutexGuard<'_, BTreeMap<String, i64>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// How a pass over the groups ends.
#[derive(PartialEq)]
enum Pass {
    Complete,
    /// A topic has ended, and may lack outputs. The next pass reads the offsets again.
    Abandoned,
}

pub struct GroupFollower {
    pub source: Client,
    pub target: Client,
    pub options: RunOptions,
    pub reporter: Reporter,
    pub coverage: Coverage,
}

impl GroupFollower {
    /// Returns the time at which the last copied offsets were read, or 0.
    pub fn start(mut self) -> Arc<AtomicI64> {
        let copied_ms = Arc::new(AtomicI64::new(0));
        let shared = Arc::clone(&copied_ms);
        std::thread::spawn(move || {
            loop {
                std::thread::sleep(self.options.interval);
                let time_ms = now_ms();
                match self.copy(time_ms) {
                    Ok(Pass::Abandoned) => {}
                    Ok(Pass::Complete) => shared.store(time_ms, Ordering::Relaxed),
                    Err(error) => self.reporter.warn(&format!(
                        "group offsets are not copied: {}. Retrying",
                        error.message
                    )),
                }
            }
        });
        copied_ms
    }

    fn copy(&mut self, time_ms: i64) -> Result<Pass> {
        let is_selected = |name: &str| self.options.topics.has(name);
        let groups = groups::read_all(
            &mut self.source,
            &self.options.groups,
            &is_selected,
            Pending::Ignore,
        )
        .map_err(at_source)?;
        if groups.is_empty() {
            return Ok(Pass::Complete);
        }
        // The topics are read later, so that no offset belongs to a recreated one.
        let listing = Listing::read(&mut self.source, &is_selected).map_err(at_source)?;
        if self.await_outputs(&listing, time_ms).map_err(at_source)? == Pass::Abandoned {
            return Ok(Pass::Abandoned);
        }
        let mut partitions = Vec::new();
        for (name, import) in imports::read(&mut self.target)? {
            if let (Ok(topic), None) = (source_topic(&listing, &name, &import), import.stop) {
                partitions.extend(topic.partitions(&name));
            }
        }
        let ends = topics::available(&mut self.target, &partitions, LATEST);
        offsets::copy(
            &mut self.source,
            &mut self.target,
            groups,
            &ends,
            Stage::Mirroring,
        )?;
        Ok(Pass::Complete)
    }

    /// Waits until the source has ended its present transactions, and the copy covers that time.
    fn await_outputs(&mut self, listing: &Listing, time_ms: i64) -> Result<Pass> {
        let mut partitions = listing.partitions();
        partitions.retain(|partition| self.coverage.times().contains_key(partition.topic.as_str()));
        let mut unstable = topics::ends(&mut self.source, &partitions)?;
        let mut stable_ms = time_ms;
        while let Some(covers_ms) = self.coverage.of(&partitions) {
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
            } else if covers_ms > stable_ms {
                return Ok(Pass::Complete);
            }
            std::thread::sleep(POLL_DELAY);
        }
        Ok(Pass::Abandoned)
    }
}
