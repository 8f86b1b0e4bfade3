//! `trialog mirror`, `trialog backup` and `trialog restore`: their flags, output and metrics.
//!
//! The package `trialog-transfer` does the work, and defines the JSON of the results.

pub mod backup;
pub mod cluster;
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

impl From<trialog_transfer::io::Error> for crate::exit::Failure {
    fn from(error: trialog_transfer::io::Error) -> crate::exit::Failure {
        trialog_transfer::client_error(error).into()
    }
}

#[cfg(test)]
mod tests;
