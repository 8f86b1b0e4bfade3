//! The transfers of one direction: those in flight, and the order of those that wait.

use std::collections::VecDeque;
use std::time::Duration;

use trialog_base::mutant::Mutants;
use trialog_base::mutate;

use crate::{Direction, Mutant, Transfer};

/// A position in a [`Queue`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Ticket(u64);

#[derive(Debug, Default)]
pub(crate) struct Queue {
    bytes_in_flight: u64,
    waiting: VecDeque<Ticket>,
    last_ticket: Ticket,
    last_duration: Duration,
}

impl Queue {
    pub fn join(&mut self) -> Ticket {
        self.last_ticket.0 += 1;
        self.waiting.push_back(self.last_ticket);
        self.last_ticket
    }

    /// Whether `transfer` has to wait for an earlier one, or for space in its window.
    pub fn blocks(&self, ticket: Ticket, transfer: &Transfer, mutants: &mut Mutants) -> bool {
        let is_first = self.waiting.front() == Some(&ticket);
        mutate!(mutants, Mutant::OvertakeQueuedTransfer => let is_first = true);
        let fits = self.bytes_in_flight == 0
            || self.bytes_in_flight + transfer.bytes <= transfer.bytes_max;
        mutate!(mutants, Mutant::IgnoreWriteWindow if transfer.direction == Direction::Write
            => let fits = true);
        !(is_first && fits)
    }

    pub fn admit(&mut self, ticket: Ticket, bytes: u64) {
        self.waiting.retain(|other| *other != ticket);
        self.bytes_in_flight += bytes;
    }

    pub fn complete(&mut self, bytes: u64, duration: Duration) {
        self.bytes_in_flight -= bytes;
        self.last_duration = duration;
    }

    /// How long the device took for the transfer that completed last.
    pub fn last_duration(&self) -> Duration {
        self.last_duration
    }
}
