//! Reads and timestamp lookups that need the disk.
//!
//! A block is verified once, and then served from the cache. A read costs at most two index files, an open, and a block or two.

mod cursor;
mod goal;
mod lookup;
mod offset_check;
mod reads;
mod rebuild;

pub use goal::Goal;
pub use lookup::Search;
pub use reads::{Progress, ReadInput, Reads};
