//! `trialog mirror`, `trialog backup` and `trialog restore`: their flags, output and metrics.
//!
//! The package `trialog-transfer` does the work, and defines the JSON of the results.

pub mod backup;
pub(crate) mod cluster;
mod console;
mod flags;
mod location;
mod metrics;
pub mod mirror;
mod point;
pub mod restore;
mod session;
mod text;
mod time;

/// The failure of a command for an error of a transfer's decisions.
fn failure(error: trialog_transfer::io::Error) -> trialog_terminal::exit::Failure {
    trialog_transfer::client_error(error).into()
}
