//! The only reader and writer of leading zeros, which record the owner of a number.
//!
//! A command may be interrupted and a controller replaced, so the value itself must show whether
//! they may remove it. Brokers, also Kafka's, ignore the zeros. Never normalize such a number.

use std::fmt::Display;

/// The owner of a replication throttle (KIP-73), or of a topic's `min.insync.replicas`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owner {
    /// An operator or another tool: `3:1` throttles partition 3 on broker 1.
    Operator,
    /// A `trialog cluster` command: `03:1`.
    Command,
    /// The controller: `003:1`.
    Controller,
}

impl Owner {
    /// The minimum ISR that the controller stores for a topic with too few replicas for the default.
    pub const LOWERED_MIN_ISR: &str = "01";

    /// The owner of a topic's `min.insync.replicas`.
    #[must_use]
    pub fn of_min_isr(value: &str) -> Owner {
        if value == Owner::LOWERED_MIN_ISR {
            Owner::Controller
        } else {
            Owner::Operator
        }
    }

    /// The owner of a rate, or of an entry in a list of throttled replicas.
    #[must_use]
    pub fn of_throttle(text: &str) -> Owner {
        let number = text.trim().strip_prefix(Owner::Controller.zeros());
        if number.is_some_and(|number| number.starts_with(|first: char| first.is_ascii_digit())) {
            Owner::Controller
        } else if Owner::marked_number(text).is_some() {
            Owner::Command
        } else {
            Owner::Operator
        }
    }

    /// A rate, or the partition of an entry. `None` if an operator owns it.
    #[must_use]
    pub fn marked_number(text: &str) -> Option<u64> {
        let number = text.split(':').next()?;
        number.strip_prefix(Owner::Command.zeros())?.parse().ok()
    }

    /// The value of a throttle's rate.
    #[must_use]
    pub fn rate(self, bytes_per_second: impl Display) -> String {
        format!("{}{bytes_per_second}", self.zeros())
    }

    /// An entry in a list of throttled replicas.
    #[must_use]
    pub fn entry(self, partition: i32, broker: i32) -> String {
        format!("{}{partition}:{broker}", self.zeros())
    }

    fn zeros(self) -> &'static str {
        match self {
            Owner::Operator => "",
            Owner::Command => "0",
            Owner::Controller => "00",
        }
    }
}
