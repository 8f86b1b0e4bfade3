//! The service: copies records. Two other threads review the topics, and copy group offsets.

use std::convert::Infallible;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use trialog_client::{Client, Result};

use super::copier::Copier;
use super::group_follower::GroupFollower;
use super::review::Reviewer;
use crate::report::{Outage, Reporter};
use crate::target::imports;
use crate::{Observer, Pattern, Placement, Progress, Selection, client_error};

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
    options.placement.check().map_err(client_error)?;
    imports::require_support(&mut target)?;
    let mut reporter = Reporter::new(observer);
    let mut copier = Copier::new(&source, &target, &reporter);
    let mut reviewer = Reviewer::new(&source, &target, options, &copier.topics, &reporter);
    reviewer.review()?;
    let groups_ms = GroupFollower {
        coverage: reviewer.coverage.clone(),
        starts: reviewer.starts.clone(),
        source,
        target,
        options: options.clone(),
        reporter: reporter.clone(),
    }
    .start();
    let findings = Arc::new(Mutex::new(reviewer.findings.clone()));
    let (shared, warner, interval) = (Arc::clone(&findings), reporter.clone(), options.interval);
    std::thread::spawn(move || {
        loop {
            std::thread::sleep(interval);
            if let Err(error) = reviewer.review() {
                warner.warn(&format!("{}. Retrying", error.message));
            }
            shared
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .clone_from(&reviewer.findings);
        }
    });
    let mut outage = Outage::new(None);
    loop {
        outage.note(copier.round(), &reporter)?;
        if reporter.is_progress_due() {
            let progress = findings
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .progress(&copier.topics.lock());
            reporter.progress(Progress {
                bytes: copier.bytes,
                skipped_offsets: copier.skipped_offsets,
                groups_ms: Some(groups_ms.load(Ordering::Relaxed)).filter(|ms| *ms > 0),
                ..progress
            });
        }
    }
}
