//! Logs why requests fail. The core and recordings get only the [`ObjectError`].

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use trialog_base::object::ObjectError;

/// An operation's cause is logged once in this time.
const WINDOW: Duration = Duration::from_secs(60);
/// Bounds the log and the memory if every response has another error code.
const WINDOW_LINES_MAX: usize = 30;

/// A failed request.
#[derive(Debug)]
pub struct Failure {
    pub error: ObjectError,
    /// It never quotes a URL or a server's message, which may hold credentials.
    pub cause: String,
}

impl Failure {
    pub fn other(cause: impl Into<String>) -> Failure {
        Failure {
            error: ObjectError::Failed,
            cause: cause.into(),
        }
    }

    pub fn timed_out(timeout: Duration) -> Failure {
        Failure {
            error: ObjectError::TimedOut,
            cause: format!("it did not complete in {} ms", timeout.as_millis()),
        }
    }
}

#[derive(Default)]
pub struct FailureLog {
    /// When each operation and cause was logged.
    recent: Mutex<BTreeMap<(&'static str, String), Instant>>,
}

impl FailureLog {
    pub fn report(&self, operation: &'static str, key: &str, failure: &Failure) {
        // Only the core knows whether the object should exist.
        let is_routine = failure.error == ObjectError::NotFound
            && matches!(operation, "get" | "head" | "abort-upload");
        let cause = failure.cause.as_str();
        if !is_routine
            && (tracing::enabled!(tracing::Level::DEBUG) || self.allows(operation, cause))
        {
            // Logged by the broker, with the [cause](tiered-storage.md#when-the-store-is-down).
            tracing::warn!(
                event = "object_request_failed",
                operation,
                key,
                "A request to the object store failed: {cause}."
            );
        }
    }

    fn allows(&self, operation: &'static str, cause: &str) -> bool {
        let mut recent = self.recent.lock().unwrap_or_else(PoisonError::into_inner);
        recent.retain(|_, logged_at| logged_at.elapsed() < WINDOW);
        let line = (operation, cause.to_owned());
        let is_allowed = recent.len() < WINDOW_LINES_MAX && !recent.contains_key(&line);
        if is_allowed {
            recent.insert(line, Instant::now());
        }
        is_allowed
    }
}
