//! How long each log directory has gone without completing a change.

use trialog_base::time::Instant;

use crate::disk::Change;

/// A directory has stalled after this many checks without a completed write: a third of the session timeout or slightly more.
const WRITE_CHECKS: u32 = 4;
/// The same for syncs: two session timeouts. A working disk can need many seconds for one large sync.
const SYNC_CHECKS: u32 = 19;

#[derive(Clone, Debug, Default)]
pub struct Stalls {
    /// In the order of `log.dirs`, and then by [`Device`].
    pub(super) dirs: Vec<[Waits; 2]>,
    pub(super) checked_at: Instant,
    /// The reads with a lower number had begun by then.
    pub(super) first_later_read: u64,
}

/// The volumes of a log directory are watched apart, or the progress of one would hide the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Device {
    Logs,
    /// That of `trialog.journal.dir`.
    Journal,
}

/// The consecutive checks that have found a change in flight, with none completed in between. Checks are counted instead of time, so
/// that a pause of the process does not look like a stall.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Waits {
    writes: u32,
    syncs: u32,
}

impl Waits {
    pub fn of(&mut self, change: Change) -> &mut u32 {
        match change {
            Change::Write => &mut self.writes,
            Change::Sync => &mut self.syncs,
        }
    }

    /// The kind of change that has stalled, and for at least how many intervals between checks.
    pub fn stalled(self) -> Option<(Change, u32)> {
        let writes = (self.writes >= WRITE_CHECKS).then(|| (Change::Write, self.writes - 1));
        writes.or((self.syncs >= SYNC_CHECKS).then(|| (Change::Sync, self.syncs - 1)))
    }
}
