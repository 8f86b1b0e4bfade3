//! A log's lifecycle, and the rules for which of its components may work when.

mod appending;
mod changes;
mod cleaning;
mod integrity;
mod journaling;
mod lifecycle;
mod maintenance;
mod moving;
mod naming;
mod reading;
mod snapshotting;
mod state;
mod tiering;

pub use integrity::Scrubbing;
pub use lifecycle::Closing;
pub use state::{Disposal, Log};
