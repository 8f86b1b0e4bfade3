//! The thread that hands written pages to the device ahead of their sync.
//!
//! The segments get the journal's batches continuously, but are synced only after about 128 MiB. If
//! all those pages went to the device at once, the commits behind them in its queue would wait for
//! a third of a second at 400 MB/s. This thread spreads them over the whole period.
//!
//! It makes nothing durable, and leaves every error to the file's next sync. It can block on a busy
//! device, which is why the write threads do not do this themselves.

use std::sync::{Arc, Weak};

use super::descriptors::Handle;
use crate::platform;
use crate::pool::{Queue, Worker};

/// A file's writeback starts after so many new bytes. With smaller writes, a cloud volume would reach
/// its limit of operations before that of bytes.
pub(super) const BYTES_MIN: u64 = 64 << 10;

pub(super) struct EarlyWriteback;

impl Worker<Weak<Handle>> for EarlyWriteback {
    fn batch_size(&self, queued: usize) -> usize {
        queued
    }

    fn run(&mut self, files: Vec<Weak<Handle>>, queue: &Arc<Queue<Weak<Handle>>>) {
        for file in files.iter().take_while(|_| !queue.is_closed()) {
            if let Some(descriptor) = file.upgrade().and_then(|file| file.cached()) {
                platform::current().start_writeback(&descriptor);
            }
        }
    }
}
