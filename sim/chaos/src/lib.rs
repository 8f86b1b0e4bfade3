//! The logic of `trialog chaos`: a real application runs against a [hosted](trialog_sim_hosted) cluster, and gets a verdict.
//!
//! A [`Run`] relays the application's bytes, aims faults at its requests, and keeps a history of the wire and the logs. Like the simulator,
//! it owns no socket, process, file or clock.
#![forbid(unsafe_code)]

pub mod calls;
mod endpoints;
mod evictions;
pub mod faults;
mod feed;
mod history;
pub mod library;
pub mod plan;
mod proxy;
mod recovery;
mod report;
pub mod rule;
mod run;
pub mod shrink;
mod starvation;
#[cfg(test)]
mod tests;
mod transcript;
pub mod verdict;

pub use history::Process;
pub use recovery::RecoveryLimits;
pub use report::Report;
pub use run::{Output, Run, Settings};
pub use starvation::{CpuSample, ThreadTimes};
pub use transcript::Transcript;
