//! The pending requests and unsent responses of one connection, and the rate of its reader.

use std::collections::VecDeque;

use trialog_base::config::memory::Budget;
use trialog_core::node::MemoryUse;
use trialog_sim_base::clock::SECOND;
use trialog_wire::wire::Parts;

use super::Content;
use crate::responses::correlation_of;

#[derive(Clone, Debug, Default)]
pub(super) struct Connection {
    /// The requests without a response.
    pending: usize,
    pub running: RequestMemory,
    pub unsent: VecDeque<Unsent>,
    pub is_closing: bool,
    /// The time of its last traffic.
    pub active_at: u64,
    /// One of its waits has timed out, so a later request may keep that position in the queue.
    pub has_timed_out: bool,
    /// The rate at which the last response was read, if it was charged and took over a second.
    bytes_per_second: Option<u64>,
}

#[derive(Clone, Debug)]
pub(super) struct Unsent {
    pub correlation: i32,
    pub ready_at: u64,
    pub request: RequestMemory,
    /// The budget that the node charges for it.
    pub budget: Option<Budget>,
    pub frame_bytes: u64,
    /// The memory that the node charges for it, if it shared nothing.
    pub charged_bytes: u64,
    pub contents: Vec<(Content, u64)>,
    /// The node has requested to move it to a file.
    pub is_spilled: bool,
    /// The connection's unsent bytes up to its end: at first, and now.
    queued_bytes: u64,
    remaining_bytes: u64,
}

/// The history of one request.
#[derive(Clone, Copy, Debug, Default)]
pub struct RequestMemory {
    /// The budget that it has used or waited for.
    pub budget: Option<Budget>,
    /// The last time at which it waited for memory, or 0.
    pub waited_until: u64,
    /// The rate at which its client read the previous response, if that was clearly slow.
    pub bytes_per_second: Option<u64>,
}

impl Connection {
    pub fn of_request(&self, correlation: i32) -> RequestMemory {
        let response = self
            .unsent
            .iter()
            .rfind(|response| response.correlation == correlation);
        response.map_or(self.running, |response| response.request)
    }

    pub fn on_request(&mut self, now: u64) {
        self.active_at = now;
        if self.pending == 0 && self.unsent.is_empty() {
            self.running.bytes_per_second = self.bytes_per_second;
        }
        self.pending += 1;
    }

    pub fn on_response(&mut self, parts: &Parts, now: u64) {
        self.pending = self.pending.saturating_sub(1);
        let earlier_bytes = self.unsent.back().map_or(0, |last| last.remaining_bytes);
        let queued_bytes = earlier_bytes + parts.len() as u64;
        self.unsent.push_back(Unsent {
            correlation: correlation_of(parts),
            ready_at: now,
            request: std::mem::take(&mut self.running),
            budget: None,
            frame_bytes: parts.len() as u64,
            charged_bytes: 0,
            contents: Vec::new(),
            is_spilled: false,
            queued_bytes,
            remaining_bytes: queued_bytes,
        });
    }

    pub fn on_sent(&mut self, bytes: u64, now: u64) {
        self.active_at = now;
        for response in &mut self.unsent {
            response.remaining_bytes = response.remaining_bytes.saturating_sub(bytes);
        }
        while let Some(sent) = self.unsent.pop_front_if(|first| first.remaining_bytes == 0) {
            let elapsed = now - sent.ready_at;
            let is_timed = sent.budget.is_some() && elapsed > SECOND;
            self.bytes_per_second = is_timed.then(|| sent.queued_bytes * SECOND / elapsed);
        }
    }

    /// Records `used` with its request or response, and returns whether there is one.
    pub fn attribute(&mut self, budget: Budget, used: MemoryUse, now: u64) -> bool {
        match used {
            MemoryUse::Waiting => self.running.waited_until = now,
            MemoryUse::Reserved(_) => {}
            MemoryUse::Unsent {
                remaining_bytes,
                bytes,
            } => {
                let mut unsent = self.unsent.iter_mut();
                let Some(response) = unsent.find(|each| each.remaining_bytes == remaining_bytes)
                else {
                    return false;
                };
                response.budget = Some(budget);
                response.charged_bytes = bytes;
                response.request.budget = Some(budget);
                return true;
            }
        }
        self.running.budget = Some(budget);
        self.pending > 0
    }
}
