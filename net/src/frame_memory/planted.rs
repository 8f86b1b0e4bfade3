//! A deliberate bug that the madsim test must find.

use std::sync::atomic::{AtomicBool, Ordering};

/// Every frame has its reservation at once.
pub static UNBOUNDED: AtomicBool = AtomicBool::new(false);

pub(super) fn unbounded(limit: usize) -> usize {
    if UNBOUNDED.load(Ordering::Relaxed) {
        usize::MAX
    } else {
        limit
    }
}
