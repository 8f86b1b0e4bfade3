//! Keeps the target's group offsets close to the source's, on a thread of its own.
//!
//! A forced promotion can come at any time. So, as in a backup, an offset is copied only when the
//! target has the records and markers that its application wrote before it committed that offset.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use trialog_client::offsets::{Isolation, LATEST, Position};
use trialog_client::{Client, Offsets, Result, TopicPartition};

use super::offsets::{self, Stage};
use super::{RunOptions, at_source, source_topic};
use crate::groups::{self, MARKER_DELAY_MAX_MS, Pending};
use crate::now_ms;
use crate::report::Reporter;
use crate::target::imports::{self, Import};
use crate::topics::{self, Listing};

const POLL_DELAY_MIN: Duration = Duration::from_millis(250);

pub struct GroupFollower {
    pub source: Client,
    pub target: Client,
    pub options: RunOptions,
    pub reporter: Reporter,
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
                    Ok(()) => shared.store(time_ms, Ordering::Relaxed),
                    Err(error) => self.reporter.warn(&format!(
                        "group offsets are not copied: {}. Retrying",
                        error.message
                    )),
                }
            }
        });
        copied_ms
    }

    fn copy(&mut self, time_ms: i64) -> Result<()> {
        let is_selected = |name: &str| self.options.topics.has(name);
        let groups = groups::read_all(
            &mut self.source,
            &self.options.groups,
            &is_selected,
            Pending::Ignore,
        )
        .map_err(at_source)?;
        if groups.is_empty() {
            return Ok(());
        }
        // The topics are read later, so that no offset belongs to a recreated one.
        let mut listing = Listing::read(&mut self.source, &is_selected).map_err(at_source)?;
        let source_ends =
            topics::ends(&mut self.source, &listing.partitions()).map_err(at_source)?;
        let mut delay = POLL_DELAY_MIN;
        while !self.has_outputs(&listing, &source_ends, time_ms)? {
            std::thread::sleep(delay);
            delay = self.options.interval.min(delay * 2);
            // A topic that the source has deleted meanwhile never gets there.
            let present = self
                .source
                .retry(|source| source.metadata(None, false))
                .map_err(at_source)?;
            let present = BTreeMap::from_iter(
                present
                    .topics
                    .iter()
                    .map(|topic| (topic.name.as_deref(), topic.topic_id.to_string())),
            );
            listing
                .topics
                .retain(|name, topic| present.get(&Some(name.as_str())) == Some(&topic.id));
        }
        let partitions = self.mirrored(&listing, |_| true)?;
        let ends = topics::available(&mut self.target, &partitions, LATEST);
        offsets::copy(
            &mut self.source,
            &mut self.target,
            groups,
            &ends,
            Stage::Mirroring,
        )
        .map(drop)
    }

    /// The first copy of a large topic takes hours, and does not hold back the offsets of others.
    fn has_outputs(
        &mut self,
        listing: &Listing,
        source_ends: &Offsets,
        time_ms: i64,
    ) -> Result<bool> {
        let partitions = self.mirrored(listing, |import| import.covers_ms.is_some())?;
        let isolation = if now_ms() - time_ms < MARKER_DELAY_MAX_MS {
            Isolation::ReadCommitted
        } else {
            Isolation::ReadUncommitted
        };
        let ends = topics::list(&mut self.target, &partitions, Position::End, isolation)?;
        Ok(ends
            .iter()
            .all(|(partition, end)| *end >= source_ends[partition]))
    }

    /// The partitions of the chosen topics that are neither stopped nor promoted.
    fn mirrored(
        &mut self,
        listing: &Listing,
        is_chosen: impl Fn(&Import) -> bool,
    ) -> Result<Vec<TopicPartition>> {
        let mut partitions = Vec::new();
        for (name, import) in imports::read(&mut self.target)? {
            if let Ok(topic) = source_topic(listing, &name, &import)
                && import.stop.is_none()
                && is_chosen(&import)
            {
                partitions.extend(topic.partitions(&name));
            }
        }
        Ok(partitions)
    }
}
