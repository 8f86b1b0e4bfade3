//! The buffer into which a connection reads.

use bytes::{BufMut, BytesMut};
use trialog_base::work::Received;
use trialog_wire::wire::frame::{FrameDecoder, FrameError, LENGTH_BYTES};

use crate::frame_memory::FREE;

/// The longest frame that is allocated in full before it arrives.
const EXPECTED_BYTES_MAX: usize = 2 << 20;
/// A longer frame gets a buffer of its own, because the log may keep it in memory. The log copies shorter batches.
const SHARED_FRAME_MAX: usize = 2048;

/// Sizes the decoder's buffer, so that a stream of large frames takes one read per frame and no copy, and small frames share a read.
pub(super) struct FrameBuffer {
    pub decoder: FrameDecoder,
    /// The length of the last complete frame.
    previous_len: usize,
    /// The last read filled the buffer.
    pub backlogged: bool,
}

impl FrameBuffer {
    pub fn new() -> FrameBuffer {
        FrameBuffer {
            decoder: FrameDecoder::new(0),
            previous_len: 0,
            backlogged: false,
        }
    }

    /// A length field alone justifies no allocation, but a similar frame before it does.
    pub fn expects(&self, len: usize) -> bool {
        len <= FREE.max(2 * self.previous_len).min(EXPECTED_BYTES_MAX)
    }

    /// The part of the current frame that has arrived.
    pub fn received(&mut self) -> &[u8] {
        self.decoder
            .space(0)
            .get(LENGTH_BYTES..)
            .unwrap_or_default()
    }

    /// Frees the spare capacity. A long frame is not copied: its buffer grows as it arrives.
    pub fn shrink(&mut self) {
        let buffer = self.decoder.space(0);
        if buffer.len() <= EXPECTED_BYTES_MAX {
            *buffer = BytesMut::from(&buffer[..]);
        }
    }

    /// Where the next read goes. It is empty if the frame needs a reservation first.
    pub fn space(&mut self, reserved_bytes: usize) -> bytes::buf::Limit<&mut BytesMut> {
        let len = self.decoder.frame_len().unwrap_or(0);
        // Include the next frame's length, to size that frame's buffer.
        let with_next_length = len + 2 * LENGTH_BYTES;
        let allowed = if len > FREE && reserved_bytes >= len {
            with_next_length
        } else {
            LENGTH_BYTES + reserved_bytes.max(FREE)
        };
        let limit = allowed.saturating_sub(self.decoder.buffered());
        let capacity = if len > SHARED_FRAME_MAX && self.expects(len) {
            with_next_length.min(allowed)
        } else if self.backlogged && len.max(self.previous_len) <= SHARED_FRAME_MAX {
            FREE
        } else {
            return self.decoder.space(limit).limit(limit);
        };
        let buffer = self.decoder.space(0);
        if buffer.capacity() < capacity {
            // `reserve` could double the allocation.
            let received = std::mem::replace(buffer, BytesMut::with_capacity(capacity));
            buffer.extend_from_slice(&received);
        }
        buffer.limit(limit)
    }

    pub fn take_frames(&mut self, are_requests: bool) -> (Vec<Received>, Option<FrameError>) {
        let mut frames = Vec::new();
        loop {
            match self.decoder.next_frame() {
                Ok(Some(frame)) => {
                    self.previous_len = frame.len();
                    if frame.len() > FREE {
                        // The start of the next frame must not keep this one's buffer alive.
                        let rest = self.decoder.space(0);
                        *rest = BytesMut::from(&rest[..]);
                    }
                    frames.push(match are_requests {
                        true => Received::prepare(frame),
                        false => Received::Frame(frame),
                    });
                }
                end => return (frames, end.err()),
            }
        }
    }
}
