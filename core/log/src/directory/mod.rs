//! The durability and recovery of one of `log.dirs`.

mod checkpointing;
mod checkpoints;
mod commit;
mod discard;
mod format_lock;
mod incarnations;
mod index_intervals;
mod journal;
mod journal_creation;
mod journal_files;
mod journal_search;
mod journal_shortage;
mod journal_upkeep;
mod journal_watch;
mod log_directory;
mod manifest;
mod markers;
mod new_logs;
mod opening;
mod removals;
mod reserve;
mod rounds;
mod start;
mod startup;
mod stop;
mod sweep;
mod writeback;

pub use checkpoints::{Checkpoints, Versions};
pub use format_lock::FormatLock;
pub use incarnations::Missing;
pub use log_directory::Directory;
pub use removals::Removals;
