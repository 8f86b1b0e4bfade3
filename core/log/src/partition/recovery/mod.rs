//! Loads a log from disk, in bounded steps. Kafka's `LogLoader`.
//!
//! After a clean shutdown, only the batches after the last index entry are read. After a crash, every segment from the recovery point on is
//! scanned. A truncation is a recovery that stops at the truncation offset, so that indexes, epochs and producers end up as if the removed
//! records had never existed.
//!
//! An error in this module is the message with which the log goes offline.

mod barrier;
mod lengths;
mod listing;
mod loader;
mod process;
mod replay;
mod scanner;
mod snapshot;
mod swap;

pub use process::{Recovery, RecoveryInput};
pub use scanner::describe_gap;
