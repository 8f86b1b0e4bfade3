//! How far a partition's log is written and synced, and its high watermark.
//!
//! A leader's high watermark comes from the progress of its followers (`leader`). A follower's is
//! the leader's, limited to its own synced offset.

use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_wire::ids::Offset;

use super::role::{Completeness, Role};
use super::{Assignment, LogState, Partition};
use crate::instrumentation::Mutant;
use crate::watchers::{Waiter, Watch};

impl Partition {
    /// The log is open. It starts at `start`, its last known high watermark is `high_watermark`, and it is synced up to `durable`.
    pub fn opened(
        &mut self,
        start: Offset,
        high_watermark: Offset,
        acknowledged: Offset,
        end: Offset,
        now: Instant,
    ) {
        if self.log_state == LogState::Opening {
            self.log_state = LogState::Open;
        }
        if let Role::Leader(leadership) = &mut self.role {
            leadership.on_log_opened(now);
        }
        self.replicable = acknowledged;
        self.written = acknowledged;
        self.acknowledged = acknowledged;
        self.inherited_end = end;
        // Restore the log's stored high watermark: retention uses it until there is a leader.
        self.high_watermark = high_watermark.min(acknowledged).max(start);
        self.advance();
    }

    /// Consumers read below this offset, and an `acks=all` append is acknowledged once it is below it.
    #[must_use]
    pub fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// An offset below which every assigned replica has all records: the high watermark while the ISR is complete, and otherwise 0.
    #[must_use]
    pub fn fully_replicated(&self) -> Offset {
        let Assignment { isr, replicas, .. } = &self.assignment;
        match replicas.iter().all(|id| isr.contains(id)) {
            true => self.high_watermark,
            false => Offset(0),
        }
    }

    /// The first offset of a leader's epoch. Until the high watermark has reached it, the end of the
    /// committed records is unknown (KIP-207). That also holds for a read-only replica.
    #[must_use]
    pub fn epoch_start(&self) -> Offset {
        self.inherited_end
    }

    /// The log survives a process crash up to this offset.
    #[must_use]
    pub fn written(&self) -> Offset {
        self.written
    }

    /// Records below may be committed: they are durable or, with relaxed flushing, written.
    #[must_use]
    pub fn acknowledged(&self) -> Offset {
        self.acknowledged
    }

    /// Followers may read up to `end`. Returns whether that is further than before.
    pub fn on_replicable(&mut self, end: Offset) -> bool {
        let is_further = end > self.replicable;
        self.replicable = self.replicable.max(end);
        is_further
    }

    /// The log is written up to `end`. Returns the waiters that this releases.
    pub fn on_written(&mut self, end: Offset) -> Vec<(Watch, Waiter)> {
        self.written = self.written.max(end);
        self.watchers.take_reached(Watch::Written, self.written)
    }

    /// The log has acknowledged the records below `end`. True if the high watermark moved.
    pub fn on_acknowledged(&mut self, end: Offset) -> bool {
        self.acknowledged = self.acknowledged.max(end);
        self.written = self.written.max(self.acknowledged);
        self.advance()
    }

    /// Records the high watermark from the leader's fetch response. True if the local one moved.
    pub fn on_leader_high_watermark(&mut self, high_watermark: Offset) -> bool {
        self.leader_high_watermark = self.leader_high_watermark.max(high_watermark);
        // Without the ELR feature a restarted replica can stay in the ISR, so no leader admits it.
        if let Role::Follower(completeness) = &mut self.role
            && high_watermark <= self.acknowledged
            && self.assignment.isr.contains(&self.node)
        {
            *completeness = Completeness::Verified;
        }
        !self.leads() && self.advance()
    }

    /// Forgets the commits that a previous leader has reported beyond `end`, the end of the log.
    ///
    /// After an unclean election, other records get those offsets. For example, a follower ends at
    /// 13 and has learned a high watermark of 18. It is elected and appends 13 to 18, which no other
    /// replica has. As soon as it stopped leading, it would take those records for committed.
    pub(crate) fn forget_commits_beyond(&mut self, end: Offset) {
        self.leader_high_watermark = self.leader_high_watermark.min(end);
    }

    pub(crate) fn knows_commits_beyond(&self, end: Offset) -> bool {
        self.leader_high_watermark > end
    }

    /// A truncation of the log has begun.
    pub fn on_truncation(&mut self) {
        self.truncating = true;
    }

    /// Is the log being truncated?
    #[must_use]
    pub fn is_truncating(&self) -> bool {
        self.truncating
    }

    /// The truncation has finished: the log starts at `start` and ends at `end`.
    pub fn truncated(&mut self, start: Offset, end: Offset) {
        self.truncating = false;
        self.replicable = end;
        self.written = end;
        self.acknowledged = end;
        self.inherited_end = end;
        self.leader_high_watermark = self.leader_high_watermark.min(end);
        self.high_watermark = self.high_watermark.min(end).max(start);
        self.advance();
    }

    /// The durable log start offset is now `start`.
    pub fn on_start_moved(&mut self, start: Offset) {
        if self.log_state == LogState::Opening
            && let Role::Leader(leadership) = &mut self.role
        {
            leadership.low_watermark = start;
        }
        self.durable_start = self.durable_start.max(start);
    }

    /// A truncation has left the log with this durable start, which may be below the previous one.
    pub(crate) fn limit_start(&mut self, start: Offset, mutants: &mut Mutants) {
        if start < self.durable_start {
            mutate!(mutants, Mutant::KeepStartOfTruncatedLog => return);
            self.durable_start = start;
            if let Role::Leader(leadership) = &mut self.role {
                leadership.low_watermark = leadership.low_watermark.min(start);
            }
        }
    }

    /// Advances the high watermark; true if it moved. A leader whose ISR meets `min.insync.replicas` advances it to the lowest synced offset of
    /// the maximal ISR and the joining followers. A follower advances it to the leader's, but not past its own synced offset.
    pub(super) fn advance(&mut self) -> bool {
        // A replica can be elected while it truncates, when its synced records are about to be removed.
        if self.truncating {
            return false;
        }
        let to = match self.followers() {
            Some(followers) => self.committable(followers),
            None => self.leader_high_watermark.min(self.acknowledged),
        };
        let moves = to > self.high_watermark;
        assert!(
            !moves || to <= self.acknowledged,
            "{}-{}: the high watermark moves to {to}, above the acknowledged offset {}",
            self.topic,
            self.index,
            self.acknowledged
        );
        self.high_watermark = self.high_watermark.max(to);
        moves
    }

    /// Asserts the invariants that hold after every step. `start` and `end` are the log's bounds.
    pub fn check(&self, start: Offset, end: Offset) {
        if !self.is_open() || self.truncating {
            return;
        }
        assert!(
            start <= self.high_watermark && self.high_watermark <= self.acknowledged,
            "{}-{}: the high watermark {} is not between the log start {start} and the acknowledged offset {}",
            self.topic,
            self.index,
            self.high_watermark,
            self.acknowledged
        );
        assert!(
            self.acknowledged <= self.written && self.written <= end,
            "{}-{}: the written offset {} is not between the acknowledged offset {} and the log end {end}",
            self.topic,
            self.index,
            self.written,
            self.acknowledged
        );
    }
}
