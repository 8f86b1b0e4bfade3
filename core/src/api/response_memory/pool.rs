//! One budget for responses: the memory in use, the connections that hold it, and those that wait.

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::reservations::Reservations;
use trialog_base::time::Instant;
use trialog_log::Buffer;
use trialog_wire::ids::{ConnId, RequestId};

use super::{Charge, SMALL_BYTES_MAX};

/// A connection's position in the queue: the time at which it began to wait.
pub type Ticket = (Instant, ConnId);
/// An unsent response: when it was ready, its connection and its request.
pub type Holder = (Instant, ConnId, RequestId);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pool {
    /// The running requests, the private bytes of the responses, and each of `buffers` once.
    pub memory: Reservations,
    /// The sum of [`Charge::unplanned_bytes`].
    unplanned_bytes: u64,
    /// The number of references to each shared buffer.
    buffers: BTreeMap<Buffer, usize>,
    /// The unsent responses whose connections are not closing yet.
    pub holders: BTreeSet<Holder>,
    /// Those of them that the driver has no request to spill.
    pub unspilled: BTreeSet<Holder>,
    /// The waiting requests, each with the bytes to reserve at its turn.
    pub queue: BTreeMap<Ticket, (RequestId, u64)>,
}

impl Pool {
    pub fn new(limit_bytes: u64) -> Pool {
        Pool {
            memory: Reservations::new(limit_bytes),
            ..Pool::default()
        }
    }

    pub fn unplanned_bytes(&self) -> u64 {
        self.unplanned_bytes
    }

    /// One free byte is enough for a response of any size, so no batch is too large to proceed.
    pub fn has_space(&self) -> bool {
        self.memory.free_bytes() > 0
    }

    /// A response up to this size needs no memory from the pool.
    pub fn small_bytes(&self) -> u64 {
        SMALL_BYTES_MAX.min(self.memory.limit_bytes() / 64)
    }

    /// The size of a first response. Below it, waiting is more efficient than shorter responses.
    pub fn unit_bytes(&self) -> u64 {
        (self.memory.limit_bytes() / 16).clamp(1, 1 << 20)
    }

    /// The most that one fetch should take. With `n` busy readers, each converges on
    /// `1 / (n + 3)` of the pool.
    pub fn fair_bytes(&self) -> u64 {
        (self.memory.free_bytes() / 4).max(self.unit_bytes())
    }

    pub fn holds(&self, buffer: Buffer) -> bool {
        self.buffers.contains_key(&buffer)
    }

    pub fn add(&mut self, holder: Holder, charge: &Charge) {
        self.holders.insert(holder);
        self.unspilled.insert(holder);
        self.memory.reserve(charge.private_bytes);
        self.unplanned_bytes += charge.unplanned_bytes;
        for buffer in &charge.buffers {
            let references = self.buffers.entry(*buffer).or_default();
            *references += 1;
            if *references == 1 {
                self.memory.reserve(buffer.bytes);
            }
        }
    }

    pub fn remove(&mut self, holder: Holder, charge: &Charge) {
        self.holders.remove(&holder);
        self.unspilled.remove(&holder);
        self.memory.release(charge.private_bytes);
        self.unplanned_bytes -= charge.unplanned_bytes;
        for buffer in &charge.buffers {
            let references = self.buffers.get_mut(buffer).expect("the buffer is charged");
            *references -= 1;
            if *references == 0 {
                self.buffers.remove(buffer);
                self.memory.release(buffer.bytes);
            }
        }
    }
}
