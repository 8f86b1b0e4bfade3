//! `trialog-compacted`: the end of the last cleaning pass that these segments have had. It has the
//! format of [`trialog-gaps`](super::gaps).
//!
//! `cleaner-offset-checkpoint` has the same offset, but is outside the partition's directory, so it
//! may describe other segments:
//!
//! 1. A key has a value at offset 8 and a tombstone at 21. An operator copies the directory.
//! 2. A pass removes the value, and checkpoints offset 29.
//! 3. The operator puts the copy back. Later passes map only the keys from offset 29 on, so they keep
//!    the value. They still remove the tombstone, and the deleted key returns.
//!
//! So a pass starts at the lower of the two offsets, and at the log start without this file.

pub use super::gaps::{decode, encode};

pub const FILE: &str = "trialog-compacted";
