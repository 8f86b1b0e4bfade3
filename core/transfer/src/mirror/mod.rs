//! The decisions of a mirror: how far each topic is copied, and which group offsets are safe.

mod followed;
mod offsets;
mod starts;

pub use followed::{Comparison, Followed, Pending, compare_logs};
pub use offsets::{Coverage, Gate, Stage, leave_unwritten};
pub use starts::LogStarts;
