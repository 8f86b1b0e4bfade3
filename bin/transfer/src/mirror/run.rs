//! The service: copies records, reviews the topics between rounds, and copies group offsets beside.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use trialog_client::{Client, Result};

use super::copier::Copier;
use super::group_follower::{Coverage, GroupFollower};
use super::review::Reviewer;
use crate::report::{Outage, Reporter};
use crate::target::imports;
use crate::{Observer, Pattern, Placement, Progress, Selection};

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
    let coverage = Coverage::default();
    coverage.update(&copier);
    let groups_ms = GroupFollower {
        coverage: coverage.clone(),
        source,
        target,
        options: options.clone(),
        reporter: reporter.clone(),
    }
    .start();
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
        coverage.update(&copier);
    }
}
