//! What every command shares: its exit code, its output, prompts and stop signals.
#![forbid(unsafe_code)]

pub mod confirm;
pub mod exit;
pub mod layout;
pub mod output;
pub mod profile;
pub mod signals;
