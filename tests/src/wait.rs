//! Waits for a condition by polling it. A timeout only ends a test that hangs: it measures nothing.

use std::fmt::Debug;
use std::time::{Duration, Instant};

/// The slowest machine does anything within it.
pub const TIMEOUT: Duration = Duration::from_secs(120);

/// How long and how often a condition is polled.
#[derive(Clone, Copy, Debug)]
pub struct Wait {
    timeout: Duration,
    pause: Duration,
}

impl Wait {
    /// For an expensive condition, such as one that starts a process.
    pub const SLOW: Wait = Wait::within(TIMEOUT).every_ms(200);

    /// Polls every 20 ms.
    pub const fn within(timeout: Duration) -> Wait {
        let pause = Duration::from_millis(20);
        Wait { timeout, pause }
    }

    /// Sets the pause between two attempts.
    pub const fn every_ms(self, pause_ms: u64) -> Wait {
        let pause = Duration::from_millis(pause_ms);
        Wait { pause, ..self }
    }

    /// Returns the first success, or the last error once the timeout has passed.
    pub fn retry<T, E>(self, mut attempt: impl FnMut() -> Result<T, E>) -> Result<T, E> {
        let deadline = Instant::now() + self.timeout;
        loop {
            let result = attempt();
            if result.is_ok() || Instant::now() >= deadline {
                return result;
            }
            std::thread::sleep(self.pause);
        }
    }

    /// Returns the first value, or `None` once the timeout has passed.
    pub fn poll<T>(self, mut attempt: impl FnMut() -> Option<T>) -> Option<T> {
        self.retry(|| attempt().ok_or(())).ok()
    }

    /// Waits until the condition holds. Panics after the timeout.
    #[track_caller]
    pub fn until(self, what: &str, mut holds: impl FnMut() -> bool) {
        self.until_some(what, || holds().then_some(()));
    }

    /// Returns the first value. Panics after the timeout.
    #[track_caller]
    pub fn until_some<T>(self, what: &str, attempt: impl FnMut() -> Option<T>) -> T {
        let Some(value) = self.poll(attempt) else {
            panic!("timed out after {:?} waiting until {what}", self.timeout);
        };
        value
    }

    /// Returns the first success. Panics with the last error after the timeout.
    #[track_caller]
    pub fn until_ok<T, E: Debug>(self, what: &str, attempt: impl FnMut() -> Result<T, E>) -> T {
        let timeout = self.timeout;
        match self.retry(attempt) {
            Ok(value) => value,
            Err(error) => panic!("timed out after {timeout:?} waiting until {what}: {error:?}"),
        }
    }
}

/// [`Wait::until`] within [`TIMEOUT`].
#[track_caller]
pub fn until(what: &str, holds: impl FnMut() -> bool) {
    Wait::within(TIMEOUT).until(what, holds);
}

/// [`Wait::until_some`] within [`TIMEOUT`].
#[track_caller]
pub fn until_some<T>(what: &str, attempt: impl FnMut() -> Option<T>) -> T {
    Wait::within(TIMEOUT).until_some(what, attempt)
}

/// [`Wait::until_ok`] within [`TIMEOUT`].
#[track_caller]
pub fn until_ok<T, E: Debug>(what: &str, attempt: impl FnMut() -> Result<T, E>) -> T {
    Wait::within(TIMEOUT).until_ok(what, attempt)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_value_ends_the_wait() {
        let mut attempts = [None, Some(1), Some(2)].into_iter();
        assert_eq!(until_some("a value", || attempts.next().flatten()), 1);
    }

    #[test]
    #[should_panic(expected = "waiting until it works: \"broken\"")]
    fn a_timeout_names_the_condition_and_the_last_error() {
        Wait::within(Duration::ZERO).until_ok("it works", || Err::<(), _>("broken"));
    }
}
