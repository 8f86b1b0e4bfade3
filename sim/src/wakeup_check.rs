//! Chooses the steps after which a node is checked for lost wake-ups.
//!
//! The check copies the node, so it cannot follow every step. A missing trigger usually lies on a rare path, and a step's kind of input
//! and set of tasks show how rare it is. Each such combination is checked when it first occurs, and then ever less often.

use std::collections::BTreeMap;

use trialog_core::io::Input;
use trialog_core::node::{Comparison, Node};
use trialog_core::time::Now;

/// A combination is checked each time that its count has grown by this factor.
const BACKOFF: u32 = 8;
/// One in this many checks compares the entire state.
const STATE_INTERVAL: u32 = 64;

#[derive(Clone, Debug, Default)]
pub struct WakeupCheck {
    /// For each combination, its count and the count at its last check.
    steps: BTreeMap<(InputKind, u32), (u32, u32)>,
    checks: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct InputKind(u8);

impl InputKind {
    pub fn of(input: &Input) -> InputKind {
        InputKind(match input {
            Input::Frame { .. } => 0,
            Input::Disk { result: Ok(_), .. } => 1,
            Input::Disk { result: Err(_), .. } => 2,
            Input::Worked { .. } => 3,
            Input::Sent { .. } => 4,
            Input::Wakeup => 5,
            Input::Closed { .. } | Input::ConnectFailed { .. } => 6,
            Input::Opened { .. } | Input::Connected { .. } => 7,
            Input::Certified { .. } | Input::Sasl { .. } => 8,
            Input::Start | Input::Shutdown | Input::DiskUsage { .. } => 9,
        })
    }
}

impl WakeupCheck {
    /// Call after each step of `node`.
    ///
    /// # Errors
    /// A task has work, although nothing has woken it.
    pub fn after_step(&mut self, node: &Node, now: Now, input: InputKind) -> Result<(), String> {
        if !node.is_idle() {
            return Ok(());
        }
        let (count, checked) = self
            .steps
            .entry((input, node.tasks_of_last_step()))
            .or_default();
        *count += 1;
        let mode = std::env::var("WK").unwrap_or_default(); // TEMP
        if mode == "off" {
            return Ok(());
        } // TEMP
        if mode == "all" {
            return node.check_wakeups(now, Comparison::Outputs);
        } // TEMP
        if *count < checked.saturating_mul(BACKOFF) {
            return Ok(());
        }
        *checked = *count;
        self.checks += 1;
        if mode == "state" {
            return node.check_wakeups(now, Comparison::State);
        } // TEMP
        if mode == "outputs" {
            return node.check_wakeups(now, Comparison::Outputs);
        } // TEMP
        let comparison = match self.checks.is_multiple_of(STATE_INTERVAL) {
            true => Comparison::State,
            false => Comparison::Outputs,
        };
        node.check_wakeups(now, comparison)
    }
}
