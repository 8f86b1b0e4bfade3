//! The service: copies records, reviews the topics between rounds, and copies group offsets beside.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

use trialog_client::{Client, Result};

use super::copier::Copier;
use super::offsets::{self, Stage};
use super::review::Reviewer;
use super::{at_source, source_topic};
use crate::groups::{self, Pending};
use crate::report::{Outage, Reporter};
use crate::target::imports;
use crate::topics::Listing;
use crate::{Observer, Pattern, Placement, Progress, Selection, now_ms};

/// The settings of a mirror.
#[derive(Clone, Debug)]
pub struct RunOptions {
    /// The topics to copy, also those that are created later.
    pub topics: Selection,
    /// The groups whose offsets in those topics are copied.
    pub groups: Selection,
    /// The topics that continue if the source removes records before they are copied.
    pub accept_gaps: Vec<Pattern>,
    /// The replicas and properties of the new topics.
    pub placement: Placement,
    /// The pause between two readings of the source's topics and groups.
    pub interval: Duration,
}

/// Mirrors until the process ends. Only its start can fail: later errors are reported and retried.
pub fn run(
    source: Client,
    mut target: Client,
    options: &RunOptions,
    observer: &Arc<dyn Observer>,
) -> Result<Infallible> {
    options.placement.check()?;
    imports::require_support(&mut target)?;
    let mut reporter = Reporter::new(observer);
    let mut copier = Copier::new(&source, &target);
    let mut reviewer = Reviewer::new(source.duplicate(), target.duplicate(), options, &reporter);
    reviewer.review(&mut copier)?;
    let groups_ms = follow_groups(source, target, options.clone(), reporter.clone());
    let mut outage = Outage::new(None);
    loop {
        let reviewed_at = Instant::now();
        while reviewed_at.elapsed() < options.interval {
            outage.note(copier.round(&reporter), &reporter)?;
            if reporter.is_progress_due() {
                reporter.progress(Progress {
                    groups_ms: Some(groups_ms.load(Ordering::Relaxed)).filter(|ms| *ms > 0),
                    ..reviewer.progress(&copier)
                });
            }
        }
        if let Err(error) = reviewer.review(&mut copier) {
            reporter.warn(&format!("{}. Retrying", error.message));
        }
    }
}

/// Starts a thread, because thousands of groups take seconds. Returns the time of its last success.
fn follow_groups(
    mut source: Client,
    mut target: Client,
    options: RunOptions,
    reporter: Reporter,
) -> Arc<AtomicI64> {
    let copied_ms = Arc::new(AtomicI64::new(0));
    let shared = Arc::clone(&copied_ms);
    std::thread::spawn(move || {
        loop {
            std::thread::sleep(options.interval);
            let time_ms = now_ms();
            match copy_groups(&mut source, &mut target, &options) {
                Ok(()) => shared.store(time_ms, Ordering::Relaxed),
                Err(error) => reporter.warn(&format!(
                    "group offsets are not copied: {}. Retrying",
                    error.message
                )),
            }
        }
    });
    copied_ms
}

fn copy_groups(source: &mut Client, target: &mut Client, options: &RunOptions) -> Result<()> {
    let is_selected = |name: &str| options.topics.has(name);
    let groups = groups::read_all(source, &options.groups, &is_selected, Pending::Ignore)
        .map_err(at_source)?;
    // These are read later, so that no offset belongs to a recreated or promoted topic.
    let listing = Listing::read(source, &is_selected).map_err(at_source)?;
    let mut partitions = Vec::new();
    for (name, import) in imports::read(target)? {
        if let (Ok(topic), None) = (source_topic(&listing, &name, &import), import.stop) {
            partitions.extend(topic.partitions(&name));
        }
    }
    let ends = crate::topics::available(target, &partitions, trialog_client::offsets::LATEST);
    offsets::copy(target, groups, &ends, Stage::Mirroring).map(drop)
}
