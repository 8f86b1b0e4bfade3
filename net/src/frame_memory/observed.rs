//! Tracks the memory of incomplete frames, for a simulation to check.

use std::cell::Cell;

thread_local! {
    static HELD: Cell<usize> = const { Cell::new(0) };
    static HELD_MOST: Cell<usize> = const { Cell::new(0) };
}

/// The bytes of one connection's incomplete frame, once they exceed `FREE`.
#[derive(Debug, Default)]
pub struct Unfinished(usize);

impl Unfinished {
    /// So many bytes of it have arrived.
    pub fn is(&mut self, bytes: usize) {
        let bytes = if bytes > super::FREE { bytes } else { 0 };
        let held = HELD.get() - self.0 + bytes;
        self.0 = bytes;
        HELD.set(held);
        HELD_MOST.set(held.max(HELD_MOST.get()));
    }
}

impl Drop for Unfinished {
    fn drop(&mut self) {
        HELD.set(HELD.get() - self.0);
    }
}

/// The most that all of this thread's simulation held together since the last call.
pub fn take_held_most() -> usize {
    HELD_MOST.replace(HELD.get())
}
