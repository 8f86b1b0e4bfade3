//! Links the frame memory and the core: each learns of the other's state only when it changes.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use trialog_base::config::memory::BudgetUsage;
use trialog_base::io::Input;

use super::Machine;
use crate::clock::Clock;
use crate::frame_memory::FrameMemory;

/// The least time between two reports. No timer is needed: a scrape or a request for the report
/// wakes the loop, which reports first.
const REPORT_INTERVAL: Duration = Duration::from_millis(250);

pub(super) struct MemoryLink {
    frames: Arc<FrameMemory>,
    accepts_produce: bool,
    reported: Vec<BudgetUsage>,
    next_report: Instant,
}

impl MemoryLink {
    pub(super) fn new(frames: Arc<FrameMemory>) -> MemoryLink {
        MemoryLink {
            frames,
            accepts_produce: true,
            reported: Vec::new(),
            next_report: Instant::now(),
        }
    }

    /// Stops or resumes the reading of large Produce requests.
    pub(super) fn follow(&mut self, machine: &impl Machine) {
        let accepts = machine.accepts_large_produce();
        if std::mem::replace(&mut self.accepts_produce, accepts) != accepts {
            self.frames.set_accepts_produce(accepts);
        }
    }

    /// The input that updates the core's view, if one is due.
    pub(super) fn report(&mut self, now: Instant, clock: &Clock) -> Option<Input> {
        if now < self.next_report {
            return None;
        }
        self.next_report = now + REPORT_INTERVAL;
        let budgets = self.frames.usage(clock);
        if budgets == self.reported {
            return None;
        }
        self.reported.clone_from(&budgets);
        Some(Input::DriverMemory { budgets })
    }
}
