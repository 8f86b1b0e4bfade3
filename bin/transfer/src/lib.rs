//! Copies topics with their offsets: between clusters, into a bucket, and back.
//!
//! ```text
//! any Kafka --> reader --+------------- mirror -------------+--> target --> Trialog
//!                        +--> backup --> bucket --> restore +
//! ```
//!
//! `trialog-transfer-core` makes the decisions, and this package sends the requests. Everything here
//! is a client, and keeps no local file. The position of a mirror or a restore is the target's log
//! end, and that of a backup is its newest point. So each continues after a kill.
#![forbid(unsafe_code)]

mod arrival;
pub mod backup;
mod fetch;
mod groups;
pub mod hidden;
mod lanes;
pub mod mirror;
mod reader;
mod report;
pub mod restore;
mod router;
mod target;
mod topics;

pub use report::Observer;
pub use trialog_transfer_core::io::{self, Progress};
pub use trialog_transfer_core::{Pattern, Placement, Selection};

/// An error of the decisions, as one of the client.
pub fn client_error(error: io::Error) -> trialog_client::Error {
    trialog_client::Error {
        is_retriable: error.is_retriable,
        ..trialog_client::Error::fatal(error.message)
    }
}

fn core_error(error: trialog_client::Error) -> io::Error {
    io::Error {
        message: error.message,
        is_retriable: error.is_retriable,
    }
}

/// The wall clock, in ms since the epoch.
fn now_ms() -> i64 {
    trialog_client::offsets::epoch_ms(std::time::SystemTime::now())
}

fn millis(duration: std::time::Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}
