//! The commands that work on the files of a stopped node: `format`, `dump` and `recover`.
//!
//! `trialog start` also reads its properties and prepares its directories with this package.
//! Nothing here depends on the node.
#![forbid(unsafe_code)]

pub mod dump;
pub mod format;
pub mod meta_properties;
mod metadata_log;
pub mod properties;
pub mod recover;
