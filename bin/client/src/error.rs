//! Client errors, and the retry policy for them.

use std::fmt::Display;
use std::time::{Duration, Instant};

use trialog_terminal::exit::Failure;
use trialog_terminal::output::plain;
use trialog_wire::wire::{ApiKey, ErrorCode, Str};

use super::denial;

const BACKOFF_MIN: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_millis(500);

/// The result of a client operation.
pub type Result<T> = std::result::Result<T, Error>;

/// A failed client operation.
#[derive(Debug)]
pub struct Error {
    /// The broker's error code, or NONE for a local or network error.
    pub code: ErrorCode,
    /// Whether another attempt may succeed.
    pub is_retriable: bool,
    /// May contain unescaped text from a broker.
    pub message: String,
    /// The action that the client attempted, if a broker returned the error. It completes "cannot …".
    pub action: Option<String>,
}

impl Error {
    /// A local error that another attempt would repeat.
    pub fn fatal(message: impl Display) -> Error {
        Error {
            code: ErrorCode::NONE,
            is_retriable: false,
            message: message.to_string(),
            action: None,
        }
    }

    /// A local or network error after which another attempt may succeed.
    pub fn retriable(message: impl Display) -> Error {
        Error {
            is_retriable: true,
            ..Error::fatal(message)
        }
    }

    /// Puts `subject` in front of the message.
    pub fn of(self, subject: impl Display) -> Error {
        Error {
            message: format!("{subject} {}", self.message),
            ..self
        }
    }

    /// A response lacks the entry for `subject`.
    pub fn omitted(subject: impl Display) -> Error {
        Error::fatal(format_args!("the broker's response omits {subject}"))
    }

    /// Fails with a fatal one of `errors` if there is one, else with the first.
    pub fn most_severe(errors: Vec<Error>) -> Result<()> {
        errors
            .into_iter()
            .min_by_key(|error| error.is_retriable)
            .map_or(Ok(()), Err)
    }

    /// Converts an error code and the broker's message. `action` completes "cannot …".
    pub fn check(code: ErrorCode, detail: Option<&Str>, action: impl Display) -> Result<()> {
        if code == ErrorCode::NONE {
            return Ok(());
        }
        let detail = detail
            .map(|text| text.trim_end_matches('.'))
            .filter(|text| !text.is_empty() && code != ErrorCode::SECURITY_DISABLED);
        let message = match detail.or(explanation(code)) {
            Some(detail) => format!("cannot {action}: {detail} ({code})"),
            None => format!("cannot {action}: {code}"),
        };
        // The client would resend the same bytes after CORRUPT_MESSAGE.
        let is_retriable = code.is_retriable() && code != ErrorCode::CORRUPT_MESSAGE;
        Err(Error {
            code,
            is_retriable,
            message,
            action: Some(action.to_string()),
        })
    }

    /// If the ACLs denied a request of `api`, names the user and the missing permission.
    pub fn explain_denial(mut self, api: ApiKey, user: impl FnOnce() -> String) -> Error {
        if let Some(resource) = denial::resource(self.code)
            && let Some(action) = self.action.take()
        {
            self.message = format!(
                "cannot {action}: the ACLs do not allow {} {} ({})",
                user(),
                denial::permission(api, resource),
                self.code
            );
        }
        self
    }
}

/// Explains the common errors that brokers return without a message.
fn explanation(code: ErrorCode) -> Option<&'static str> {
    Some(match code {
        ErrorCode::COORDINATOR_NOT_AVAILABLE => {
            "there is no coordinator; a new cluster needs offsets.topic.replication.factor brokers for groups, and transaction.state.log.replication.factor for transactions"
        }
        ErrorCode::POLICY_VIOLATION => {
            "a policy or limit of the cluster forbids it, such as trialog.max.groups; see the broker's log"
        }
        ErrorCode::GROUP_ID_NOT_FOUND => "the group does not exist",
        ErrorCode::INCONSISTENT_GROUP_PROTOCOL => {
            "its members support neither the range nor the roundrobin assignor"
        }
        ErrorCode::INVALID_TOPIC_EXCEPTION => {
            "the topic is internal, or its name is not 1 to 249 of the characters a-z A-Z 0-9 . _ -"
        }
        ErrorCode::MESSAGE_TOO_LARGE => "a record is larger than the topic's max.message.bytes",
        ErrorCode::NON_EMPTY_GROUP => "the group has members; stop its consumers first",
        ErrorCode::NOT_ENOUGH_REPLICAS | ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND => {
            "fewer than min.insync.replicas replicas are in sync"
        }
        ErrorCode::SECURITY_DISABLED => {
            "the cluster has no authorizer; set authorizer.class.name on all its nodes"
        }
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => "it does not exist",
        _ => return None,
    })
}

/// Exponential backoff for a series of failures, with a limit on its total duration.
pub struct Backoff {
    started: Instant,
    timeout: Duration,
    delay: Duration,
}

impl Backoff {
    /// Starts the `timeout` now.
    pub fn new(timeout: Duration) -> Backoff {
        Backoff {
            started: Instant::now(),
            timeout,
            delay: BACKOFF_MIN,
        }
    }

    /// Sleeps before the next attempt. Returns a fatal error if `error` is fatal or the timeout has expired.
    pub fn wait(&mut self, mut error: Error) -> Result<()> {
        if error.is_retriable && self.started.elapsed() >= self.timeout {
            let timeout = humantime::format_duration(self.timeout);
            error.message +=
                &format!(". Timed out after {timeout}: check `trialog status`, or raise --timeout");
            error.is_retriable = false;
        }
        if !error.is_retriable {
            return Err(error);
        }
        std::thread::sleep(self.delay);
        self.delay = BACKOFF_MAX.min(self.delay * 2);
        Ok(())
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        Failure::failed(format_args!("{}.", plain(&error.message)))
    }
}
