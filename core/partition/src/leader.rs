//! One partition on this node: its leadership, high watermark and waiting requests.
//!
//! Owns the rule that advances the high watermark, and the order in which waiting requests are released. A leader's high watermark is the
//! lowest synced offset of the maximal ISR (KIP-497). A follower's is the leader's, limited to its own synced offset. Never touches a log: the
//! caller reports the written and synced offsets.

use std::collections::BTreeSet;
use std::time::Duration;

use trialog_base::decision;
use trialog_base::decision::Subject;
use trialog_base::io::Cx;
use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_metadata::Image;
use trialog_wire::ids::{LeaderEpoch, LogId, NodeId, Offset, PartitionIndex, Uuid};
use trialog_wire::{ErrorCode, Str};

use super::eligibility::Eligibility;
use super::in_sync::{FollowerState, InSync, IsrCheck};
use super::verification::{Comparison, Verification};
use super::watchers::{Waiter, Wakeups, Watch, Watchers};
use crate::instrumentation::Mutant;

/// When a produce request gets its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acks {
    /// 0: never.
    None,
    /// 1: when the leader's append survives a process crash.
    Leader,
    /// -1: when the high watermark has passed it.
    All,
}

impl Acks {
    /// Parses the `acks` field; `None` unless it is -1, 0 or 1.
    #[must_use]
    pub fn from_wire(acks: i16) -> Option<Acks> {
        match acks {
            -1 => Some(Acks::All),
            0 => Some(Acks::None),
            1 => Some(Acks::Leader),
            _ => None,
        }
    }
}

/// A partition's leader, ISR and replicas in the metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assignment {
    /// The leader, or [`NodeId::NONE`].
    pub leader: NodeId,
    /// The leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// The in-sync replicas.
    pub isr: Vec<NodeId>,
    /// The eligible leader replicas (KIP-966).
    pub elr: Vec<NodeId>,
    /// All assigned replicas.
    pub replicas: Vec<NodeId>,
    /// Increases with every change of the partition's metadata.
    pub partition_epoch: i32,
}

/// One partition. Invariant: `log start <= high watermark <= durable <= written <= log end`. The log holds the first and the last.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Partition {
    /// Topic name.
    pub topic: Str,
    /// Topic id.
    pub topic_id: Uuid,
    /// Partition index.
    pub index: PartitionIndex,
    /// Its log.
    pub log: LogId,
    node: NodeId,
    assignment: Assignment,
    pub(super) verification: Verification,
    /// `min.insync.replicas` of the topic.
    min_insync_replicas: u32,
    /// The log is open and can be read and written.
    open: bool,
    /// The log has failed.
    offline: bool,
    /// The log is being truncated to match the leader's, and cannot be used meanwhile.
    truncating: bool,
    high_watermark: Offset,
    /// On a follower, the high watermark that the leader has reported.
    leader_high_watermark: Offset,
    in_sync: InSync,
    /// The first offset of the current leader epoch.
    epoch_start: Offset,
    /// The followers have been woken for the records below this offset.
    replicable: Offset,
    written: Offset,
    acknowledged: Offset,
    /// The log start offset that survives power loss.
    durable_start: Offset,
    /// The highest low watermark computed for DeleteRecords, or the durable log start offset when this leader epoch began. A follower with
    /// records below it cannot join the ISR.
    low_watermark: Offset,
    /// The requests, coordinators and fetch sessions that wait for this partition.
    pub watchers: Watchers,
}

impl Partition {
    /// A partition whose log is not open yet.
    #[must_use]
    pub fn new(
        node: NodeId,
        topic: Str,
        topic_id: Uuid,
        index: PartitionIndex,
        log: LogId,
        assignment: Assignment,
    ) -> Partition {
        Partition {
            topic,
            topic_id,
            index,
            log,
            node,
            verification: Verification::new(node, &assignment),
            assignment,
            min_insync_replicas: 1,
            open: false,
            offline: false,
            truncating: false,
            high_watermark: Offset(0),
            leader_high_watermark: Offset(0),
            in_sync: InSync::default(),
            epoch_start: Offset(0),
            replicable: Offset(0),
            written: Offset(0),
            acknowledged: Offset(0),
            durable_start: Offset(0),
            low_watermark: Offset(0),
            watchers: Watchers::default(),
        }
    }

    /// Applies new metadata while the log ends at `end`. True if this node begins to lead a new epoch.
    ///
    /// `min_isr` is `min.insync.replicas` from the same metadata. Applied to the previous assignment, a lower value would let a deposed leader
    /// commit.
    pub fn assign(
        &mut self,
        assignment: Assignment,
        min_isr: u32,
        end: Offset,
        now: Instant,
    ) -> bool {
        self.min_insync_replicas = min_isr;
        let led = self.leads() && self.assignment.leader_epoch == assignment.leader_epoch;
        if assignment.partition_epoch != self.assignment.partition_epoch {
            self.in_sync
                .reassign(&assignment.replicas, &self.assignment.isr, &assignment.isr);
        }
        let previous = std::mem::replace(&mut self.assignment, assignment);
        let min_isr = self.effective_min_isr();
        self.verification
            .assign(self.node, &previous, &self.assignment, min_isr);
        let begins = self.leads() && !led;
        if begins {
            self.begin_leading(end, now);
        }
        self.advance();
        begins
    }

    /// Forgets the commits that a previous leader has reported beyond `end`, the end of the log.
    ///
    /// After an unclean election, other records get those offsets. For example, a follower ends at
    /// 13 and has learned a high watermark of 18. It is elected and appends 13 to 18, which no other
    /// replica has. As soon as it stopped leading, it would take those records for committed.
    pub(super) fn forget_commits_beyond(&mut self, end: Offset) {
        self.leader_high_watermark = self.leader_high_watermark.min(end);
    }

    pub(super) fn knows_commits_beyond(&self, end: Offset) -> bool {
        self.leader_high_watermark > end
    }

    /// Begins to lead the current epoch, with a log that ends at `end`.
    pub(super) fn begin_leading(&mut self, end: Offset, now: Instant) {
        self.epoch_start = end;
        self.low_watermark = self.durable_start;
        self.in_sync.begin_epoch(now);
        self.advance();
    }

    /// The log is open. It starts at `start`, its last known high watermark is `high_watermark`, and it is synced up to `durable`.
    pub fn opened(
        &mut self,
        start: Offset,
        high_watermark: Offset,
        acknowledged: Offset,
        end: Offset,
        now: Instant,
    ) {
        self.open = true;
        self.in_sync.begin_epoch(now);
        self.replicable = acknowledged;
        self.written = acknowledged;
        self.acknowledged = acknowledged;
        self.epoch_start = end;
        // Restore the log's stored high watermark: retention uses it until there is a leader.
        self.high_watermark = high_watermark.min(acknowledged).max(start);
        self.advance();
    }

    /// The log has failed.
    pub fn went_offline(&mut self) {
        self.offline = true;
    }

    /// Can the log be read and written?
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.open && !self.offline
    }

    /// Does this node lead the partition, but has not opened its log yet?
    #[must_use]
    pub fn is_opening(&self) -> bool {
        self.leads() && !self.open && !self.offline
    }

    /// Does this node lead it? An elected replica may have to verify its log first.
    #[must_use]
    pub fn leads(&self) -> bool {
        self.assignment.leader == self.node && !self.is_verifying()
    }

    /// Is this replica elected, but still comparing its log with that of another replica?
    #[must_use]
    pub fn is_verifying(&self) -> bool {
        self.verification.comparison().is_some()
    }

    /// Has such a replica found no other in time, so that it serves consumers meanwhile?
    #[must_use]
    pub fn is_read_only(&self) -> bool {
        self.verification
            .comparison()
            .is_some_and(Comparison::is_read_only)
    }

    /// The replica that should lead instead, because it has records that this leader may have lost.
    #[must_use]
    pub fn successor(&self) -> Option<NodeId> {
        let Verification::Provisional { successor, .. } = self.verification else {
            return None;
        };
        successor
    }

    pub(super) fn comparison_mut(&mut self) -> Option<&mut Comparison> {
        self.verification.comparison_mut()
    }

    /// The current leader, ISR and replicas.
    #[must_use]
    pub fn assignment(&self) -> &Assignment {
        &self.assignment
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

    /// The first offset of the current leader epoch.
    #[must_use]
    pub fn epoch_start(&self) -> Offset {
        self.epoch_start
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

    /// Returns the low watermark for a DeleteRecords response: no live replica has a record below it. From now on a follower that has one cannot
    /// join the ISR.
    pub fn report_low_watermark(&mut self, image: &Image, mutants: &mut Mutants) -> Offset {
        let brokers = Eligibility::of(image, self);
        let min_start = |replicas: &[NodeId]| {
            let live = replicas
                .iter()
                .copied()
                .filter(|id| *id != self.node && brokers.is_live(*id));
            let others = self
                .in_sync
                .min_start(self.node, &self.assignment.isr, live);
            others.map_or(Offset(0), |others| others.min(self.durable_start))
        };
        let low_watermark = min_start(&self.assignment.replicas);
        assert!(
            low_watermark <= self.durable_start,
            "{}-{}: the low watermark {low_watermark} is above the durable log start offset {}",
            self.topic,
            self.index,
            self.durable_start
        );
        mutate!(mutants, Mutant::DeleteOnIsrOnly => let low_watermark = min_start(&[]));
        self.low_watermark = self.low_watermark.max(low_watermark);
        low_watermark
    }

    /// Checks that this node can serve as the leader for a client whose current leader epoch is `epoch`. KIP-320.
    ///
    /// # Errors
    /// KAFKA_STORAGE_ERROR, FENCED_LEADER_EPOCH, UNKNOWN_LEADER_EPOCH, NOT_LEADER_OR_FOLLOWER.
    pub fn usable(&self, epoch: Option<LeaderEpoch>) -> Result<(), ErrorCode> {
        self.check_use(epoch, self.leads())
    }

    /// Checks that such a client can read this replica, which may be a follower. KIP-392.
    ///
    /// # Errors
    /// As for [`Partition::usable`].
    pub fn readable(&self, epoch: Option<LeaderEpoch>) -> Result<(), ErrorCode> {
        // Without a leader, the high watermark may be that of an old checkpoint.
        let has_leader = self.assignment.leader != NodeId::NONE && !self.is_verifying();
        self.check_use(epoch, has_leader || self.is_read_only())
    }

    fn check_use(&self, epoch: Option<LeaderEpoch>, can_serve: bool) -> Result<(), ErrorCode> {
        if self.offline {
            return Err(ErrorCode::KAFKA_STORAGE_ERROR);
        }
        match epoch {
            Some(epoch) if epoch < self.assignment.leader_epoch => {
                Err(ErrorCode::FENCED_LEADER_EPOCH)
            }
            Some(epoch) if epoch > self.assignment.leader_epoch => {
                Err(ErrorCode::UNKNOWN_LEADER_EPOCH)
            }
            Some(_) | None if !(can_serve && self.open) || self.truncating => {
                Err(ErrorCode::NOT_LEADER_OR_FOLLOWER)
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Sets the topic's `min.insync.replicas`. True if the high watermark moved.
    pub fn configure(&mut self, min_isr: u32) -> bool {
        self.min_insync_replicas = min_isr;
        self.advance()
    }

    /// Are there enough replicas in sync for acks=all?
    #[must_use]
    pub fn has_enough_replicas(&self) -> bool {
        self.assignment.isr.len() >= self.effective_min_isr()
    }

    /// `min.insync.replicas`, but at most the number of replicas (KAFKA-15583).
    #[must_use]
    pub fn effective_min_isr(&self) -> usize {
        (self.min_insync_replicas as usize).min(self.assignment.replicas.len())
    }

    /// Whether this node leads the partition, and other replicas fetch from it.
    #[must_use]
    pub fn has_followers(&self) -> bool {
        self.assignment.replicas.len() > 1 && self.leads()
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

    /// Advances the high watermark; true if it moved. A leader whose ISR meets `min.insync.replicas` advances it to the lowest synced offset of
    /// the maximal ISR and the joining followers. A follower advances it to the leader's, but not past its own synced offset.
    fn advance(&mut self) -> bool {
        // A replica can be elected while it truncates, when its synced records are about to be removed.
        if self.truncating {
            return false;
        }
        let to = if self.leads() {
            self.committable(&self.in_sync)
        } else {
            self.leader_high_watermark.min(self.acknowledged)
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

    /// The offset to which this leader may advance its high watermark, given the progress of its `followers`.
    fn committable(&self, followers: &InSync) -> Offset {
        let isr = &self.assignment.isr;
        if !isr.contains(&self.node) || !self.has_enough_replicas() {
            return self.high_watermark;
        }
        let others = followers.min_end(self.node, isr);
        others.map_or(self.high_watermark, |others| others.min(self.acknowledged))
    }

    /// The broker to fetch from, if the local log is open: the leader, or a witness with a longer log.
    #[must_use]
    pub fn follows(&self) -> Option<NodeId> {
        let witness = self.verification.comparison().and_then(Comparison::source);
        let leader = witness.unwrap_or(self.assignment.leader);
        (leader != self.node && leader != NodeId::NONE && self.is_open()).then_some(leader)
    }

    /// Records the high watermark from the leader's fetch response. True if the local one moved.
    pub fn on_leader_high_watermark(&mut self, high_watermark: Offset) -> bool {
        self.leader_high_watermark = self.leader_high_watermark.max(high_watermark);
        // Without the ELR feature a restarted replica can stay in the ISR, so no leader admits it.
        if self.verification == Verification::Unverified
            && high_watermark <= self.acknowledged
            && self.assignment.isr.contains(&self.node)
        {
            self.verification = Verification::Verified;
        }
        !self.leads() && self.advance()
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
        self.epoch_start = end;
        self.leader_high_watermark = self.leader_high_watermark.min(end);
        self.high_watermark = self.high_watermark.min(end).max(start);
        self.advance();
    }

    /// Records a fetch of the follower `from`. [`Partition::review_followers`] then moves the high watermark.
    pub fn on_fetched(
        &mut self,
        from: NodeId,
        state: FollowerState,
        now: Instant,
        mutants: &mut Mutants,
    ) {
        mutate!(mutants, Mutant::CommitWithoutFollowers
            => let state = FollowerState { end: self.written, ..state });
        self.verification.on_matching_fetch(from);
        self.in_sync.on_fetch(from, state, self.written, now);
    }

    /// Decides which followers outside the ISR the high watermark waits for. `lag` returns `replica.lag.time.max.ms`. True if the high watermark moved.
    pub fn review_followers(
        &mut self,
        image: &Image,
        now: Instant,
        lag: impl FnOnce() -> Duration,
        mutants: &mut Mutants,
    ) -> bool {
        let Assignment { isr, replicas, .. } = &self.assignment;
        let is_under_replicated = isr.len() < replicas.len();
        mutate!(mutants, Mutant::OutrunJoiningFollower => let is_under_replicated = false);
        mutate!(mutants, Mutant::CommitWithoutJoining => let is_under_replicated = false);
        if is_under_replicated {
            let brokers = Eligibility::of(image, self);
            let may_join = |id, epoch| !isr.contains(&id) && brokers.may_join(id, epoch);
            self.in_sync.update_joining(now, lag(), may_join);
        }
        self.advance()
    }

    /// True if the high watermark waits for `follower`, or if the follower has all committed records because it fetches from `offset`.
    #[must_use]
    pub fn is_in_sync(&self, follower: NodeId, offset: Offset) -> bool {
        self.assignment.isr.contains(&follower)
            || self.is_joining(follower)
            || offset >= self.high_watermark
    }

    /// True if `follower` will not be in sync once its fetch is recorded, because it or another
    /// follower stops joining, and the high watermark passes it. A fetch is read before it is
    /// recorded. `lag` is `replica.lag.time.max.ms`.
    #[must_use]
    pub(super) fn falls_behind(
        &self,
        may_join: impl Fn(NodeId, i64) -> bool,
        follower: NodeId,
        state: FollowerState,
        now: Instant,
        lag: Duration,
        mutants: &mut Mutants,
    ) -> bool {
        let followers = &self.in_sync;
        let isr = &self.assignment.isr;
        if isr.contains(&follower) || !followers.has_joining() {
            return false;
        }
        let mut after = followers.clone();
        after.on_fetch(follower, state, self.written, now);
        after.update_joining(now, lag, |id, epoch| {
            !isr.contains(&id) && may_join(id, epoch)
        });
        if after.joining_since(follower).is_some() {
            return false;
        }
        let is_behind = state.end < self.high_watermark.max(self.committable(&after));
        mutate!(mutants, Mutant::ExemptLaggingFollower
            if followers.stays_joining(follower, state.broker_epoch, state.end)
            => let is_behind = false);
        is_behind
    }

    /// True if the high watermark waits for `follower`, although it is outside the ISR.
    #[must_use]
    pub fn is_joining(&self, follower: NodeId) -> bool {
        self.joining_since(follower).is_some()
    }

    /// When a joining follower was last caught up. The high watermark waits for it for `replica.lag.time.max.ms` from then.
    #[must_use]
    pub fn joining_since(&self, follower: NodeId) -> Option<Instant> {
        self.in_sync.joining_since(follower)
    }

    /// Records the high watermark in a response to `follower`.
    pub fn on_reported(&mut self, follower: NodeId, high_watermark: Offset) {
        self.in_sync.on_response(follower, high_watermark);
    }

    /// A response tells `follower` to skip the records that this log no longer has.
    pub fn on_skip(&mut self, follower: NodeId) {
        self.in_sync.on_skip(follower);
    }

    /// True if a fetch with this `state` would set the recorded progress of `follower` back.
    #[must_use]
    pub fn regresses(&self, follower: NodeId, state: FollowerState) -> bool {
        self.in_sync.regresses(follower, state)
    }

    /// The offset of the last recorded fetch of `follower`.
    #[must_use]
    pub fn fetch_offset(&self, follower: NodeId) -> Option<Offset> {
        self.in_sync.fetch_offset(follower)
    }

    /// The progress of this leader's followers.
    pub(super) fn followers(&self) -> &InSync {
        &self.in_sync
    }

    /// True if the high watermark or a deletion may be waiting for a follower outside the ISR.
    #[must_use]
    pub fn awaits_followers(&self) -> bool {
        self.leads() && (self.in_sync.has_joining() || self.watchers.has_deletions())
    }

    /// Reports that a leader with followers has moved its high watermark from `previous`.
    pub fn report_commit(&self, cx: &mut Cx, previous: Offset) {
        if !self.has_followers() || previous >= self.high_watermark {
            return;
        }
        let Assignment { isr, replicas, .. } = &self.assignment;
        let end_of = |id: &NodeId| {
            if *id == self.node {
                Some(self.acknowledged)
            } else {
                self.fetch_offset(*id)
            }
        };
        decision!(
            cx.out,
            Subject::records(&self.topic, self.index, previous..self.high_watermark),
            "commits records",
            "the ISR has them",
            isr,
            min_isr = self.effective_min_isr(),
            replicas,
            counted_ends = Vec::from_iter(replicas.iter().map(end_of)),
            leader_epoch = self.assignment.leader_epoch
        );
    }

    /// Reports each follower that the proposed `isr` adds or removes.
    pub(crate) fn report_proposal(&self, cx: &mut Cx, isr: &[(NodeId, i64)], lag_max: Duration) {
        for follower in &self.assignment.replicas {
            let is_proposed = isr.iter().any(|(id, _)| id == follower);
            let (action, reason) = match (self.assignment.isr.contains(follower), is_proposed) {
                (true, false) => ("proposes a smaller ISR", "a follower lags or is fenced"),
                (false, true) => ("proposes a larger ISR", "a follower has caught up"),
                _ => continue,
            };
            let (follower_end, lag_ms) = self.in_sync.lag_of(*follower, cx.now.mono);
            decision!(
                cx.out,
                Subject::partition(&self.topic, self.index),
                action,
                reason,
                follower,
                follower_end,
                high_watermark = self.high_watermark,
                epoch_start = self.epoch_start,
                lag_ms,
                lag_max_ms = lag_max
            );
        }
    }

    /// The ISR to propose to the controller, each member with its broker epoch. `None` if the current ISR is right, or a proposal is already
    /// pending.
    pub fn propose(
        &mut self,
        now: Instant,
        lag: Duration,
        log_start: Offset,
        mutants: &mut Mutants,
        may_join: impl Fn(NodeId, i64) -> bool,
    ) -> Option<Vec<(NodeId, i64)>> {
        // A larger ISR would take the successor out of the ELR.
        if self.usable(None).is_err() || self.successor().is_some_and(|id| may_join(id, -1)) {
            return None;
        }
        let min_end = self.high_watermark.max(self.epoch_start);
        mutate!(mutants, Mutant::JoinTooEarly => let min_end = Offset(0));
        mutate!(mutants, Mutant::ShrinkIsrEarly => let lag = lag / 4);
        mutate!(mutants, Mutant::KeepLaggingFollower => let lag = Duration::MAX);
        let check = IsrCheck {
            leader: self.node,
            replicas: &self.assignment.replicas,
            isr: &self.assignment.isr,
            min_end,
            // The leader cannot detect whether a follower's records below the log start offset have diverged, so the follower drops them
            // first.
            min_start: self.low_watermark.max(log_start),
            end: self.written,
            now,
            lag,
        };
        let proposal = self.in_sync.propose(check, may_join);
        mutate!(mutants, Mutant::CommitWithoutJoining if proposal.is_some()
            => self.in_sync.clear_proposal());
        proposal
    }

    /// The proposed ISR that the controller has not decided on yet.
    #[must_use]
    pub fn proposed(&self) -> Option<&[(NodeId, i64)]> {
        self.in_sync.proposed().filter(|_| self.leads())
    }

    /// The controller has rejected the proposed ISR.
    pub fn on_proposal_rejected(&mut self) {
        self.in_sync.clear_proposal();
        self.advance();
    }

    /// Removes the waiters whose appends are below the high watermark, and passes each to `visit`.
    pub fn remove_committed(&mut self, visit: impl FnMut(Watch, Waiter)) {
        self.watchers
            .remove_reached(Watch::Committed, self.high_watermark, visit);
    }

    /// Releases all waiters and readers, because the partition is deleted, is offline or has another leader.
    pub fn release_all(&mut self) -> Wakeups {
        let mut wakeups = self.readers();
        wakeups.waiters.splice(..0, self.watchers.take_writers());
        wakeups
    }

    /// The fetches and fetch sessions that must read the partition again after its leader epoch has changed.
    #[must_use]
    pub fn readers(&self) -> Wakeups {
        Wakeups {
            waiters: self.watchers.readers(),
            partition: Some((self.topic.clone(), self.topic_id, self.index)),
        }
    }

    /// The watch that fires when everything below `end` is acknowledged according to `acks`; `None` if it already is.
    #[must_use]
    pub fn watch_for_acks(&self, acks: Acks, end: Offset, mutants: &mut Mutants) -> Option<Watch> {
        if self.is_acknowledged(acks, end, mutants) {
            return None;
        }
        // Waiting for less than the high watermark would acknowledge records that a power loss can remove.
        let awaits_commit = acks == Acks::All;
        mutate!(mutants, trialog_log::Mutant::AckBeforeSync => let awaits_commit = false);
        if awaits_commit {
            Some(Watch::Committed(end))
        } else {
            Some(Watch::Written(end))
        }
    }

    /// Registers `waiter` until everything below `end` is acknowledged according to `acks`. False if it already is.
    pub fn await_acks(
        &mut self,
        acks: Acks,
        end: Offset,
        waiter: Waiter,
        mutants: &mut Mutants,
    ) -> bool {
        let watch = self.watch_for_acks(acks, end, mutants);
        watch
            .inspect(|watch| self.watchers.insert(*watch, waiter))
            .is_some()
    }

    /// Is everything below `end` acknowledged according to `acks`?
    #[must_use]
    pub fn is_acknowledged(&self, acks: Acks, end: Offset, mutants: &mut Mutants) -> bool {
        let (committed, written) = (end <= self.high_watermark, end <= self.written);
        mutate!(mutants, trialog_log::Mutant::AckBeforeSync if acks == Acks::All
            => let committed = written);
        match acks {
            Acks::All => committed,
            Acks::None | Acks::Leader => written,
        }
    }

    /// The appends at `from` and above are lost. Removes and returns their waiters.
    pub fn take_lost(&mut self, from: Offset) -> BTreeSet<Waiter> {
        self.watchers.take_lost(from)
    }

    /// True if the log has not acknowledged all records below `end`, and no other member of the ISR is needed to commit that far.
    #[must_use]
    pub fn commits_at_sync(&self, end: Offset) -> bool {
        self.acknowledged < end
            && self.usable(None).is_ok()
            && self.assignment.isr == [self.node]
            && self.has_enough_replicas()
    }

    /// Removes and returns the requests whose records the log has acknowledged.
    pub fn take_acknowledged(&mut self) -> Vec<(Watch, Waiter)> {
        self.watchers
            .take_reached(Watch::Acknowledged, self.acknowledged)
    }

    /// The durable log start offset is now `start`.
    pub fn on_start_moved(&mut self, start: Offset) {
        if !self.open || !self.leads() {
            self.low_watermark = start;
        }
        self.durable_start = self.durable_start.max(start);
    }

    /// A truncation has left the log with this durable start, which may be below the previous one.
    pub(super) fn limit_start(&mut self, start: Offset, mutants: &mut Mutants) {
        if start < self.durable_start {
            mutate!(mutants, Mutant::KeepStartOfTruncatedLog => return);
            self.durable_start = start;
            self.low_watermark = self.low_watermark.min(start);
        }
    }

    /// Removes and returns the DeleteRecords requests whose offset the low watermark has reached.
    pub fn take_deleted(&mut self, image: &Image, mutants: &mut Mutants) -> Vec<(Watch, Waiter)> {
        if !self.watchers.has_deletions() {
            return Vec::new();
        }
        let low_watermark = self.report_low_watermark(image, mutants);
        self.watchers.take_reached(Watch::Deleted, low_watermark)
    }

    /// Asserts the invariants that hold after every step. `start` and `end` are the log's bounds.
    pub fn check(&self, start: Offset, end: Offset) {
        if !self.open || self.offline || self.truncating {
            return;
        }
        assert!(
            start <= self.high_watermark && self.high_watermark <= self.acknowledged,
            "high watermark out of range: start {start}, {self:?}"
        );
        assert!(
            self.acknowledged <= self.written && self.written <= end,
            "acknowledged or written out of range: end {end}, {self:?}"
        );
    }
}

#[cfg(test)]
mod tests;
