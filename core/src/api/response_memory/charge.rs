//! The memory that one response keeps until it is sent.

use trialog_base::config::memory::Budget;
use trialog_log::Buffer;

use super::SMALL_BYTES_MAX;

/// The records of a fetch response.
#[derive(Clone, Debug)]
pub struct Payload {
    budget: Budget,
    /// See [`Charge::shortened_to`].
    shortened_to: Option<u64>,
    bytes: u64,
    /// The part of `bytes` that lies in `buffers`.
    shared_bytes: u64,
    buffers: Vec<Buffer>,
}

impl Payload {
    pub fn new(budget: Budget, shortened_to: Option<u64>) -> Payload {
        Payload {
            budget,
            shortened_to,
            bytes: 0,
            shared_bytes: 0,
            buffers: Vec::new(),
        }
    }

    /// Adds the records of one partition.
    pub fn add(&mut self, bytes: u64, buffer: Option<Buffer>) {
        self.bytes += bytes;
        if let Some(buffer) = buffer.filter(|_| bytes > 0) {
            self.shared_bytes += bytes.min(buffer.bytes);
            self.buffers.push(buffer);
        }
    }
}

/// The entire size counts until the last byte is sent, because that byte keeps its buffer alive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Charge {
    pub budget: Budget,
    /// The bytes that no other response can share.
    pub(super) private_bytes: u64,
    /// The part of `private_bytes` for which the request could not wait.
    pub(super) unplanned_bytes: u64,
    pub(super) buffers: Vec<Buffer>,
    /// The size at which the fetch stopped reading, if its client had requested more.
    pub(super) shortened_to: Option<u64>,
}

impl Charge {
    /// For a request that can wait for memory, because it changes nothing.
    pub fn of_query(frame_bytes: u64) -> Charge {
        Charge {
            unplanned_bytes: 0,
            ..Charge::of_change(frame_bytes)
        }
    }

    /// For a request that has taken effect.
    pub fn of_change(frame_bytes: u64) -> Charge {
        Charge::of_fetch(frame_bytes, Payload::new(Budget::Responses, None))
    }

    pub fn of_fetch(frame_bytes: u64, payload: Payload) -> Charge {
        let other_bytes = frame_bytes.saturating_sub(payload.bytes);
        let is_unplanned =
            other_bytes > SMALL_BYTES_MAX && payload.budget != Budget::ReplicaFetches;
        Charge {
            budget: payload.budget,
            private_bytes: frame_bytes.saturating_sub(payload.shared_bytes),
            unplanned_bytes: if is_unplanned { other_bytes } else { 0 },
            buffers: payload.buffers,
            shortened_to: payload.shortened_to,
        }
    }

    /// Its memory if it shared nothing.
    pub fn bytes(&self) -> u64 {
        self.private_bytes + self.buffers.iter().map(|buffer| buffer.bytes).sum::<u64>()
    }
}
