//! How a transfer reports its progress and its problems.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use serde::Serialize;
use trialog_client::{Error, Result};

const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);
const REPEAT_INTERVAL: Duration = Duration::from_secs(300);
/// Errors that end sooner, as those of a leader change do, get no warning.
const OUTAGE_GRACE: Duration = Duration::from_secs(5);
/// An outage ends after this time without an error. Not every round tries a failed partition.
const RECOVERY: Duration = Duration::from_secs(2);

/// Receives reports, from any thread. A message has no final period, and may contain a broker's text.
pub trait Observer: Send + Sync {
    /// An ordinary event, such as a new topic.
    fn note(&self, message: &str);
    /// A problem that does not end the command.
    fn warn(&self, message: &str);
    /// The present state, about twice a second.
    fn progress(&self, progress: Progress);
}

/// The state of a transfer. Times are in ms since the epoch.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Progress {
    /// The size of the batches that this process has read.
    pub bytes: u64,
    /// For each topic, the offsets that remain to be copied or verified.
    pub lag: BTreeMap<String, i64>,
    /// The topics that need an operator.
    pub stopped: BTreeSet<String>,
    /// The offsets that the source deleted before this process could copy them.
    pub skipped_offsets: i64,
    /// The mirror, or the newest complete point, has all records from before this time.
    pub covers_ms: Option<i64>,
    /// When the group offsets of the mirror, or of that point, were read.
    pub groups_ms: Option<i64>,
    /// The number of that point.
    pub point: Option<u64>,
}

impl Progress {
    /// Adds offsets that remain to a topic's lag. Another cluster or a backup supplies them.
    pub(crate) fn add_lag(&mut self, topic: &str, offsets: Range<i64>) {
        let lag = self.lag.entry(topic.to_owned()).or_default();
        *lag = lag.saturating_add(offsets.end.saturating_sub(offsets.start).max(0));
    }
}

/// The sum of the lags of partitions, if all are known.
pub(crate) fn total_lag(mut lags: impl Iterator<Item = Option<i64>>) -> Option<i64> {
    lags.try_fold(0_i64, |total, lag| Some(total.saturating_add(lag?)))
}

/// Limits the rate of an observer's reports.
#[derive(Clone)]
pub(crate) struct Reporter {
    observer: Arc<dyn Observer>,
    warned: Arc<Mutex<BTreeMap<String, Instant>>>,
    progress_at: Option<Instant>,
}

impl Reporter {
    pub fn new(observer: &Arc<dyn Observer>) -> Reporter {
        Reporter {
            observer: Arc::clone(observer),
            warned: Arc::default(),
            progress_at: None,
        }
    }

    pub fn note(&self, message: &str) {
        self.observer.note(message);
    }

    pub fn warn(&self, message: &str) {
        let mut warned = self.warned.lock().unwrap_or_else(PoisonError::into_inner);
        if warned
            .get(message)
            .is_none_or(|at| at.elapsed() >= REPEAT_INTERVAL)
        {
            warned.retain(|_, at| at.elapsed() < REPEAT_INTERVAL);
            warned.insert(message.to_owned(), Instant::now());
            self.observer.warn(message);
        }
    }

    pub fn is_progress_due(&self) -> bool {
        self.progress_at
            .is_none_or(|at| at.elapsed() >= PROGRESS_INTERVAL)
    }

    pub fn progress(&mut self, progress: Progress) {
        self.progress_at = Some(Instant::now());
        self.observer.progress(progress);
    }
}

/// A series of errors.
pub(crate) struct Outage {
    /// `None` for a service, which retries every error for as long as it runs.
    timeout: Option<Duration>,
    /// The times of the first and the last error.
    errors: Option<Range<Instant>>,
}

impl Outage {
    pub fn new(timeout: Option<Duration>) -> Outage {
        Outage {
            timeout,
            errors: None,
        }
    }

    /// Takes the result of a round. Returns the error if the command must give up.
    pub fn note(&mut self, result: Result<()>, reporter: &Reporter) -> Result<()> {
        let Err(error) = result else {
            self.errors
                .take_if(|errors| errors.end.elapsed() >= RECOVERY);
            return Ok(());
        };
        let since = self
            .errors
            .take()
            .map_or_else(Instant::now, |errors| errors.start);
        self.errors = Some(since..Instant::now());
        let duration = since.elapsed();
        if self
            .timeout
            .is_some_and(|timeout| !error.is_retriable || duration >= timeout)
        {
            return Err(Error {
                is_retriable: false,
                ..error
            });
        }
        if !error.is_retriable || duration >= OUTAGE_GRACE {
            reporter.warn(&format!("{}. Retrying", error.message));
        }
        Ok(())
    }
}
