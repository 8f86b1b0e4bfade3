//! What the tests of backups share.

mod backup;
mod node;
pub mod reader;
pub mod sample;
mod service;

pub use backup::{Backup, result};
pub use node::{AUTHORIZER, Node};
pub use service::{Metrics, Service};

/// The clock that the commands use too, in ms since the epoch.
pub fn now_ms() -> i64 {
    let elapsed = std::time::UNIX_EPOCH.elapsed().expect("after 1970");
    elapsed.as_millis() as i64
}
