//! Chooses the steps after which a node is checked for lost wake-ups.
//!
//! A missing trigger usually lies on a rare path, and a step's kind of input and set of tasks show how rare it is. So every step of a rare
//! combination is checked, and a sample of the others.

use std::collections::BTreeMap;

use trialog_base::io::Input;
use trialog_base::time::Now;
use trialog_core::node::{Comparison, Node};

/// A combination is rare until it has occurred this often. From then on, one step in this many is checked.
const RARE: u32 = 16;
/// One in this many checks of rare steps compares the entire state.
const STATE_INTERVAL: u32 = 256;

#[derive(Clone, Debug, Default)]
pub struct WakeupCheck {
    /// How often each combination has occurred.
    steps: BTreeMap<(InputKind, u64), u32>,
    rare_steps: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct InputKind(u8);

impl InputKind {
    pub fn of(input: &Input) -> InputKind {
        InputKind(match input {
            Input::Frame { .. } | Input::Produce { .. } => 0,
            Input::Disk { result: Ok(_), .. } => 1,
            Input::Disk { result: Err(_), .. } => 2,
            Input::Worked { .. } => 3,
            Input::Sent { .. } => 4,
            Input::Wakeup => 5,
            Input::HalfClosed { .. } | Input::Closed { .. } | Input::ConnectFailed { .. } => 6,
            Input::Opened { .. } | Input::Connected { .. } => 7,
            Input::Certified { .. } | Input::Sasl { .. } => 8,
            Input::Start
            | Input::Shutdown
            | Input::DiskUsage { .. }
            | Input::DriverMemory { .. }
            | Input::OffsetQueries { .. }
            | Input::Object { .. } => 9,
            Input::BeginBatch | Input::EndBatch => 10,
        })
    }
}

impl WakeupCheck {
    /// Call after each step of `node`.
    ///
    /// # Errors
    /// A task has work, although nothing has woken it.
    pub fn after_step(
        &mut self,
        node: &mut Node,
        now: Now,
        input: InputKind,
    ) -> Result<(), String> {
        if !node.is_idle() {
            return Ok(());
        }
        let count = self
            .steps
            .entry((input, node.tasks_of_last_step()))
            .or_default();
        *count += 1;
        let is_rare = *count < RARE;
        self.rare_steps += u32::from(is_rare);
        match is_rare && self.rare_steps.is_multiple_of(STATE_INTERVAL) {
            true => node.check_wakeups(now, Comparison::State),
            false if is_rare || count.is_multiple_of(RARE) => {
                node.check_wakeups(now, Comparison::Outputs)
            }
            false => Ok(()),
        }
    }
}
