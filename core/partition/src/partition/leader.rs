//! What only a leader knows, and its rules for the high watermark, the ISR and the low watermark.
//!
//! The high watermark is the lowest synced offset of the maximal ISR (KIP-497).

use std::time::Duration;

use trialog_base::decision;
use trialog_base::decision::Subject;
use trialog_base::io::Cx;
use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_metadata::Image;
use trialog_wire::ids::{NodeId, Offset};

use super::role::Change;
use super::{Assignment, Partition};
use crate::eligibility::Eligibility;
use crate::in_sync::{FollowerState, InSync, IsrCheck};
use crate::instrumentation::Mutant;
use crate::verification::Standing;
use crate::watchers::{Waiter, Watch};

/// The state of a leader in one leader epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Leadership {
    pub standing: Standing,
    pub followers: InSync,
    /// The highest low watermark computed for DeleteRecords, or the durable log start offset when
    /// the epoch began. A follower with records below it cannot join the ISR.
    pub low_watermark: Offset,
}

impl Leadership {
    pub fn new(standing: Standing, durable_start: Offset, now: Instant) -> Leadership {
        Leadership {
            standing,
            followers: InSync::new(now),
            low_watermark: durable_start,
        }
    }

    /// The followers could not fetch before, so their lag counts from `now`.
    pub fn on_log_opened(&mut self, now: Instant) {
        self.followers = InSync::new(now);
    }

    /// The state after a change that keeps the leader. Only the standing outlasts a leader epoch,
    /// because it describes the log.
    pub fn after(mut self, change: &Change) -> Leadership {
        let Change { old, new, .. } = change;
        self.standing = self.standing.after(new);
        if new.leader_epoch != old.leader_epoch {
            return Leadership::new(self.standing, change.durable_start, change.now);
        }
        if new.partition_epoch != old.partition_epoch {
            self.followers.reassign(&new.replicas, &old.isr, &new.isr);
        }
        self
    }
}

impl Partition {
    /// The progress of the followers, if this node leads.
    pub(crate) fn followers(&self) -> Option<&InSync> {
        Some(&self.role.leadership()?.followers)
    }

    /// Whether the log is verified, if this node leads.
    pub(crate) fn standing(&self) -> Option<Standing> {
        Some(self.role.leadership()?.standing)
    }

    pub(crate) fn set_standing(&mut self, standing: Standing) {
        let leadership = self.role.leadership_mut();
        leadership.expect("only a leader has a standing").standing = standing;
    }

    /// The replica that should lead instead, because it has records that this leader may have lost.
    #[must_use]
    pub fn successor(&self) -> Option<NodeId> {
        self.standing()?.successor()
    }

    /// The offset to which this leader may advance its high watermark, given the progress of its `followers`.
    pub(super) fn committable(&self, followers: &InSync) -> Offset {
        let isr = &self.assignment.isr;
        if !isr.contains(&self.node) || !self.has_enough_replicas() {
            return self.high_watermark;
        }
        let others = followers.min_end(self.node, isr);
        others.map_or(self.high_watermark, |others| others.min(self.acknowledged))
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
        let leadership = self
            .role
            .leadership_mut()
            .expect("only a leader records a fetch");
        leadership.standing.on_matching_fetch(from);
        leadership
            .followers
            .on_fetch(from, state, self.written, now);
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
        let brokers = Eligibility::of(image, self);
        if is_under_replicated && let Some(leadership) = self.role.leadership_mut() {
            let may_join = |id, epoch| !isr.contains(&id) && brokers.may_join(id, epoch);
            leadership.followers.update_joining(now, lag(), may_join);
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
    pub(crate) fn falls_behind(
        &self,
        may_join: impl Fn(NodeId, i64) -> bool,
        follower: NodeId,
        state: FollowerState,
        now: Instant,
        lag: Duration,
        mutants: &mut Mutants,
    ) -> bool {
        let Some(followers) = self.followers() else {
            return false;
        };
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
        self.followers()?.joining_since(follower)
    }

    /// Records the high watermark in a response to `follower`.
    pub fn on_reported(&mut self, follower: NodeId, high_watermark: Offset) {
        if let Some(leadership) = self.role.leadership_mut() {
            leadership.followers.on_response(follower, high_watermark);
        }
    }

    /// A response tells `follower` to skip the records that this log no longer has.
    pub fn on_skip(&mut self, follower: NodeId) {
        if let Some(leadership) = self.role.leadership_mut() {
            leadership.followers.on_skip(follower);
        }
    }

    /// True if a fetch with this `state` would set the recorded progress of `follower` back.
    #[must_use]
    pub fn regresses(&self, follower: NodeId, state: FollowerState) -> bool {
        self.followers()
            .is_some_and(|followers| followers.regresses(follower, state))
    }

    /// The offset of the last recorded fetch of `follower`.
    #[must_use]
    pub fn fetch_offset(&self, follower: NodeId) -> Option<Offset> {
        self.followers()?.fetch_offset(follower)
    }

    /// True if the high watermark or a deletion may be waiting for a follower outside the ISR.
    #[must_use]
    pub fn awaits_followers(&self) -> bool {
        self.followers()
            .is_some_and(|followers| followers.has_joining() || self.watchers.has_deletions())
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
        let leadership = self.role.leadership_mut()?;
        let min_end = self.high_watermark.max(self.inherited_end);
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
            min_start: leadership.low_watermark.max(log_start),
            end: self.written,
            now,
            lag,
        };
        let proposal = leadership.followers.propose(check, may_join);
        mutate!(mutants, Mutant::CommitWithoutJoining if proposal.is_some()
            => leadership.followers.clear_proposal());
        proposal
    }

    /// The proposed ISR that the controller has not decided on yet.
    #[must_use]
    pub fn proposed(&self) -> Option<&[(NodeId, i64)]> {
        self.followers()?.proposed()
    }

    /// The controller has rejected the proposed ISR.
    pub fn on_proposal_rejected(&mut self) {
        if let Some(leadership) = self.role.leadership_mut() {
            leadership.followers.clear_proposal();
        }
        self.advance();
    }

    /// Returns the low watermark for a DeleteRecords response: no live replica has a record below it. From now on a follower that has one cannot
    /// join the ISR.
    pub fn report_low_watermark(&mut self, image: &Image, mutants: &mut Mutants) -> Offset {
        let brokers = Eligibility::of(image, self);
        let leadership = self
            .role
            .leadership_mut()
            .expect("only a leader deletes records");
        let min_start = |replicas: &[NodeId]| {
            let live = replicas
                .iter()
                .copied()
                .filter(|id| *id != self.node && brokers.is_live(*id));
            let others = leadership
                .followers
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
        leadership.low_watermark = leadership.low_watermark.max(low_watermark);
        low_watermark
    }

    /// Removes and returns the DeleteRecords requests whose offset the low watermark has reached.
    pub fn take_deleted(&mut self, image: &Image, mutants: &mut Mutants) -> Vec<(Watch, Waiter)> {
        if !self.watchers.has_deletions() || !self.leads() {
            return Vec::new();
        }
        let low_watermark = self.report_low_watermark(image, mutants);
        self.watchers.take_reached(Watch::Deleted, low_watermark)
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

    /// Reports the followers that a check leaves where they are: outside the ISR, or in it although
    /// they have lagged for half of `lag_max`.
    pub(crate) fn report_kept_isr(
        &self,
        cx: &mut Cx,
        lag_max: Duration,
        may_join: impl Fn(NodeId, i64) -> bool,
    ) {
        let is_reported = cx.out.decisions.is_enabled() && self.usable(None).is_ok();
        let Some(followers) = self.followers().filter(|_| is_reported) else {
            return;
        };
        for &follower in (self.assignment.replicas.iter()).filter(|id| **id != self.node) {
            let (follower_end, lag_ms) = followers.lag_of(follower, cx.now.mono);
            let (action, reason) = if !self.assignment.isr.contains(&follower) {
                let reason = if may_join(follower, -1) {
                    "it has not caught up, or it fetched in another broker epoch"
                } else {
                    "its broker or its replica is not eligible"
                };
                ("keeps a follower out of the ISR", reason)
            } else if follower_end != Some(self.written) && lag_ms > lag_max / 2 {
                ("keeps a follower in the ISR", "its lag is within the limit")
            } else {
                continue;
            };
            decision!(
                cx.out,
                Subject::partition(&self.topic, self.index),
                action,
                match followers.proposed() {
                    Some(_) => "an earlier proposal is undecided",
                    None if self.successor().is_some() => "it hands over its leadership",
                    None => reason,
                },
                follower,
                follower_end,
                end = self.written,
                high_watermark = self.high_watermark,
                lag_ms,
                lag_max_ms = lag_max
            );
        }
    }

    /// Reports each follower that the proposed `isr` adds or removes.
    pub(crate) fn report_proposal(&self, cx: &mut Cx, isr: &[(NodeId, i64)], lag_max: Duration) {
        let followers = self.followers().expect("only a leader proposes an ISR");
        for follower in &self.assignment.replicas {
            let is_proposed = isr.iter().any(|(id, _)| id == follower);
            let (action, reason) = match (self.assignment.isr.contains(follower), is_proposed) {
                (true, false) => ("proposes a smaller ISR", "a follower lags or is fenced"),
                (false, true) => ("proposes a larger ISR", "a follower has caught up"),
                _ => continue,
            };
            let (follower_end, lag_ms) = followers.lag_of(*follower, cx.now.mono);
            decision!(
                cx.out,
                Subject::partition(&self.topic, self.index),
                action,
                reason,
                follower,
                follower_end,
                high_watermark = self.high_watermark,
                epoch_start = self.inherited_end,
                lag_ms,
                lag_max_ms = lag_max
            );
        }
    }
}
