//! The state of the `-stray` directories, which `strays` drives.

mod examination;
mod inventory;
mod listing;
mod types;

pub(super) use examination::Examination;
pub use inventory::Strays;
pub(super) use listing::{Listed, Listing};
pub use types::{Excerpt, Stray, StrayEvent, StrayId, StraySize};
