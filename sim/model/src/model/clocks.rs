//! What the brokers' clocks permit them to expire.

use std::collections::BTreeMap;

use trialog_sim_base::net::MachineId;

/// The readings and jumps of all brokers' clocks.
#[derive(Clone, Debug, Default)]
pub struct Clocks {
    jumps: Vec<u64>,
    has_leapt: bool,
    wall_ms_max: i64,
    /// How far each node's timestamps are from its machine's clock.
    corrections_ms: BTreeMap<MachineId, i64>,
    corrected_at: Option<u64>,
    /// No node checks retention before this time.
    first_retention_check: u64,
}

impl Clocks {
    /// Records the latest time by which a broker may expire data, in milliseconds.
    pub fn note_wall(&mut self, ms: i64) {
        self.wall_ms_max = self.wall_ms_max.max(ms);
    }

    /// Sets the time until a node's first retention check, in nanoseconds.
    pub fn set_retention_delay(&mut self, delay: u64) {
        // A node's clock may run fast.
        self.first_retention_check = delay - delay / 100;
    }

    /// A broker's wall clock jumps.
    pub fn note_jump(&mut self, now: u64) {
        self.jumps.push(now);
    }

    /// A broker's monotonic clock leaps, which fires all its timers.
    pub fn note_leap(&mut self) {
        self.has_leapt = true;
        self.first_retention_check = 0;
    }

    /// Whether a node's timeouts may have fired early by the true time.
    #[must_use]
    pub fn has_leapt(&self) -> bool {
        self.has_leapt
    }

    /// Records how far a node's timestamps are from its machine's clock.
    pub fn note_correction(&mut self, machine: MachineId, ms: i64, now: u64) {
        let known = self.corrections_ms.entry(machine).or_default();
        // Its two clocks are rounded separately.
        if known.abs_diff(ms) > 2 {
            *known = ms;
            self.corrected_at = Some(now);
        }
    }

    /// How far a node's timestamps are from its machine's clock.
    pub fn correction_ms(&self, machine: MachineId) -> i64 {
        self.corrections_ms.get(&machine).copied().unwrap_or(0)
    }

    /// Whether a node's timestamps have stepped since `time`, to or from the clock of another node.
    pub fn is_corrected_since(&self, time: u64) -> bool {
        self.corrected_at.is_some_and(|at| at >= time)
    }

    /// The times at which a wall clock jumped. After a jump, anything with an expiry may expire at once.
    pub fn jumps(&self) -> &[u64] {
        &self.jumps
    }

    /// The greatest wall-clock time that any broker has had, except on a wrong clock. Retention may have used it.
    pub fn wall_ms_max(&self) -> i64 {
        self.wall_ms_max
    }

    pub(super) fn is_retention_due(&self, now: u64) -> bool {
        self.first_retention_check <= now
    }
}
