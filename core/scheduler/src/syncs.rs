//! The syncs that requests wait for, and to which transfers yield.

use std::time::Duration;

use trialog_base::io::DiskPriority;
use trialog_base::time::Instant;

/// Producers count as active for this long after a commit.
const ACTIVE_PERIOD: Duration = Duration::from_millis(50);

/// A kind of sync that requests wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UrgentSync {
    /// Of the metadata log.
    Metadata,
    /// Of a commit.
    Commit,
}

/// A wait for the next end of a sync.
#[derive(Clone, Copy, Debug)]
pub struct SyncWait {
    kind: UrgentSync,
    /// How many had ended when the wait began.
    ended: u64,
    deadline: Instant,
}

/// The counts are by [`UrgentSync`].
#[derive(Debug, Default)]
pub(crate) struct Syncs {
    started: [u64; 2],
    ended: [u64; 2],
    last_commit: Option<Instant>,
}

impl UrgentSync {
    /// Both kinds, the more urgent first.
    pub const ALL: [UrgentSync; 2] = [UrgentSync::Metadata, UrgentSync::Commit];

    /// `None` for a sync of a lower priority.
    #[must_use]
    pub fn of(priority: DiskPriority) -> Option<UrgentSync> {
        match priority {
            DiskPriority::Metadata => Some(UrgentSync::Metadata),
            DiskPriority::Commit => Some(UrgentSync::Commit),
            _ => None,
        }
    }
}

impl Syncs {
    pub fn on_started(&mut self, kind: UrgentSync, count: u64) {
        self.started[kind as usize] += count;
    }

    pub fn on_ended(&mut self, now: Instant, kind: UrgentSync) {
        assert!(self.is_running(kind), "a sync ends that has not started");
        self.ended[kind as usize] += 1;
        if kind == UrgentSync::Commit {
            self.last_commit = Some(now);
        }
    }

    pub fn has_producers(&self, now: Instant) -> bool {
        self.is_running(UrgentSync::Commit)
            || (self.last_commit).is_some_and(|end| now - end < ACTIVE_PERIOD)
    }

    /// The kind of running sync to which `priority` yields.
    pub fn running(&self, priority: DiskPriority) -> Option<UrgentSync> {
        let yields = |kind| kind == UrgentSync::Metadata || priority >= DiskPriority::Bulk;
        let mut kinds = UrgentSync::ALL.into_iter();
        kinds.find(|kind| yields(*kind) && self.is_running(*kind))
    }

    pub fn wait_for(&self, kind: UrgentSync, deadline: Instant) -> SyncWait {
        SyncWait {
            kind,
            ended: self.ended[kind as usize],
            deadline,
        }
    }

    /// The deadline of `wait`, unless that is over.
    pub fn pending(&self, now: Instant, wait: SyncWait) -> Option<Instant> {
        (self.ended[wait.kind as usize] == wait.ended && now < wait.deadline)
            .then_some(wait.deadline)
    }

    fn is_running(&self, kind: UrgentSync) -> bool {
        self.started[kind as usize] != self.ended[kind as usize]
    }
}
