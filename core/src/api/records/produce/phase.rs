//! The phases of a Produce request, and the transitions between them.
//!
//! ```text
//! Validating -> Queued -> AwaitingAcks
//!                ^  |
//!                |  v
//!   AwaitingLog, Verifying or Appending
//! ```
//!
//! A request appends only from `Queued`. Its first partitions may be acknowledged before its last
//! one is appended, so each slot also has a state of its own.

use trialog_base::time::Instant;
use trialog_txn::TopicPartition;
use trialog_wire::ids::LogId;

/// What a request waits for. In all phases but the last, it is in its connection's queue and holds
/// up the later requests. The slots before `next` are appended or rejected.
#[derive(Clone, Debug)]
pub(super) enum ProducePhase {
    /// This many validation jobs are running, at least one.
    Validating { left: usize },
    /// It appends as soon as it is the first of its queue.
    Queued { next: usize },
    /// One of its logs is being created. Nothing is appended yet.
    AwaitingLog(LogId),
    /// The transaction coordinator verifies these slots, of which `next` is the first.
    Verifying {
        next: usize,
        slots: Vec<(usize, TopicPartition)>,
        deadline: Instant,
    },
    /// It has appended as much as one step may, and resumes in a later one.
    Appending { next: usize },
    /// Every slot is appended or rejected.
    AwaitingAcks { deadline: Instant },
}

impl ProducePhase {
    /// The phase of a new request that has started this many validation jobs.
    pub fn new(jobs: usize) -> ProducePhase {
        match jobs {
            0 => ProducePhase::Queued { next: 0 },
            left => ProducePhase::Validating { left },
        }
    }

    pub fn is_queued(&self) -> bool {
        matches!(self, ProducePhase::Queued { .. })
    }

    /// Whether any slot has had its turn to be appended.
    pub fn has_begun_appending(&self) -> bool {
        match *self {
            ProducePhase::Validating { .. } | ProducePhase::AwaitingLog(_) => false,
            ProducePhase::Queued { next }
            | ProducePhase::Verifying { next, .. }
            | ProducePhase::Appending { next } => next > 0,
            ProducePhase::AwaitingAcks { .. } => true,
        }
    }

    /// One validation job has ended.
    pub fn on_validated(&mut self) {
        let ProducePhase::Validating { left } = *self else {
            unreachable!("a validation has ended in {self:?}");
        };
        *self = ProducePhase::new(left - 1);
    }

    pub fn await_log(&mut self, log: LogId) {
        assert!(
            matches!(self, ProducePhase::Queued { next: 0 }),
            "{self:?} cannot wait for a log"
        );
        *self = ProducePhase::AwaitingLog(log);
    }

    /// Ends the wait for a log or for a later step.
    pub fn resume(&mut self) {
        let next = match *self {
            ProducePhase::AwaitingLog(_) => 0,
            ProducePhase::Appending { next } => next,
            _ => unreachable!("{self:?} cannot resume"),
        };
        *self = ProducePhase::Queued { next };
    }

    /// Ends the wait for a verification, and returns its slots.
    pub fn end_verification(&mut self) -> Vec<(usize, TopicPartition)> {
        let ProducePhase::Verifying { next, slots, .. } = self else {
            unreachable!("{self:?} has no verification");
        };
        let slots = std::mem::take(slots);
        *self = ProducePhase::Queued { next: *next };
        slots
    }

    /// Prolongs an overdue wait. The next phase has the request's own deadline again.
    pub fn extend(&mut self, until: Instant) {
        match self {
            ProducePhase::Verifying { deadline, .. } | ProducePhase::AwaitingAcks { deadline } => {
                *deadline = until;
            }
            _ => unreachable!("{self:?} cannot be extended"),
        }
    }
}
