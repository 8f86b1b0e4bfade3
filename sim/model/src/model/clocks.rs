//! What the brokers' clocks permit them to expire.

/// The readings and jumps of all brokers' clocks.
#[derive(Clone, Debug, Default)]
pub struct Clocks {
    jumps: Vec<u64>,
    wall_ms_max: i64,
    /// No node checks retention before this time.
    first_retention_check: u64,
}

impl Clocks {
    /// Records a reading of a broker's wall clock, in milliseconds.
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

    /// The times at which a wall clock jumped. After a jump, anything with an expiry may expire at once.
    pub fn jumps(&self) -> &[u64] {
        &self.jumps
    }

    /// The greatest wall-clock time that any broker has had. Retention may have used it.
    pub fn wall_ms_max(&self) -> i64 {
        self.wall_ms_max
    }

    pub(super) fn is_retention_due(&self, now: u64) -> bool {
        self.first_retention_check <= now
    }
}
