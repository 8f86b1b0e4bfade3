//! How a transfer reports its progress and its problems.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use std::time::{Duration, Instant};

use trialog_client::{Error, Result};
use trialog_transfer_core::io::{Mutants, Progress};

const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);
const REPEAT_INTERVAL: Duration = Duration::from_secs(300);
/// Errors that end sooner, as those of a leader change do, get no warning.
pub(crate) const OUTAGE_GRACE: Duration = Duration::from_secs(5);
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
    pub mutants: Mutants,
}

impl Reporter {
    pub fn new(observer: &Arc<dyn Observer>) -> Reporter {
        Reporter {
            observer: Arc::clone(observer),
            warned: Arc::default(),
            progress_at: None,
            mutants: Mutants::NONE,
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

/// The process, as the decisions see it through a type that has a reporter.
pub(crate) trait Reporting {
    fn reporter(&mut self) -> &mut Reporter;
}

/// Implements `Host` for a type that implements [`Reporting`].
macro_rules! impl_host {
    ($name:ty) => {
        impl trialog_transfer_core::io::Host for $name {
            fn now_ms(&self) -> i64 {
                $crate::now_ms()
            }

            fn uptime_ms(&self) -> i64 {
                $crate::report::uptime_ms()
            }

            fn note(&mut self, message: &str) {
                $crate::report::Reporter::note(self.reporter(), message);
            }

            fn warn(&mut self, message: &str) {
                $crate::report::Reporter::warn(self.reporter(), message);
            }

            fn progress(&mut self, progress: $crate::Progress) {
                $crate::report::Reporter::progress(self.reporter(), progress);
            }

            fn mutants(&mut self) -> &mut trialog_transfer_core::io::Mutants {
                &mut self.reporter().mutants
            }
        }
    };
}

pub(crate) use impl_host;

impl Reporting for Reporter {
    fn reporter(&mut self) -> &mut Reporter {
        self
    }
}

impl_host!(Reporter);

pub(crate) fn uptime_ms() -> i64 {
    static STARTED: LazyLock<Instant> = LazyLock::new(Instant::now);
    crate::millis(STARTED.elapsed())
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
