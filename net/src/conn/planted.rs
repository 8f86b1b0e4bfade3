//! Deliberate bugs that the madsim test must find.

use std::sync::atomic::{AtomicBool, Ordering};

use trialog_base::io::Parts;
use trialog_wire::wire::frame::{FrameDecoder, LENGTH_BYTES};

/// Two responses that wait together leave in the wrong order.
pub static REORDER: AtomicBool = AtomicBool::new(false);
/// An incomplete length field is forgotten.
pub static SPLIT_LENGTH: AtomicBool = AtomicBool::new(false);

pub(super) fn reorder(batch: &mut [Parts]) {
    if REORDER.load(Ordering::Relaxed) && batch.len() > 1 {
        batch.swap(0, 1);
    }
}

pub(super) fn split_length(decoder: &mut FrameDecoder, limit: u32) {
    if SPLIT_LENGTH.load(Ordering::Relaxed) && (1..LENGTH_BYTES).contains(&decoder.buffered()) {
        *decoder = FrameDecoder::new(limit);
    }
}
