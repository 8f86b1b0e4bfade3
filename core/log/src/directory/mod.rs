//! The durability and recovery of one of `log.dirs`.

mod checkpoints;
mod frontier_files;
mod incarnations;
mod index_intervals;
mod log_directory;
mod removals;
mod reserve;
mod rounds;
mod startup;

pub use checkpoints::{Checkpoints, Versions};
pub use incarnations::Missing;
pub use log_directory::Directory;
pub use removals::Removals;
