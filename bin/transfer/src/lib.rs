//! Copies topics with their offsets: between clusters, into a bucket, and back.
//!
//! ```text
//! any Kafka --> reader --+------------- mirror -------------+--> target --> Trialog
//!                        +--> backup --> bucket --> restore +
//! ```
//!
//! Everything here is a client, and keeps no local file. The position of a mirror or a restore is
//! the target's log end, and that of a backup is its newest point. So each continues after a kill.
#![forbid(unsafe_code)]

pub mod backup;
mod fetch;
mod groups;
pub mod mirror;
mod reader;
mod report;
pub mod restore;
mod selection;
mod target;
mod topics;

pub use report::{Observer, Progress};
pub use selection::{Pattern, Selection};
pub use target::topics::Placement;

/// The wall clock, in ms since the epoch.
fn now_ms() -> i64 {
    trialog_client::offsets::epoch_ms(std::time::SystemTime::now())
}
