//! The leader's view of a partition's followers: their progress, and which of them belong in the ISR. KIP-497, KIP-903.
//!
//! Owns the state that followers report in their fetches, and the proposed ISR that is not in the metadata yet. A follower fetches from its
//! synced log end, so its fetch offset counts as synced. Only proposes ISR changes: the controller decides.

use std::collections::BTreeMap;
use std::time::Duration;

use trialog_base::time::Instant;
use trialog_wire::ids::{NodeId, Offset};

/// The state that a follower reports in a fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FollowerState {
    /// The fetch offset. The follower has synced everything below it.
    pub end: Offset,
    /// The follower's durable log start offset.
    pub start: Offset,
    /// The follower's broker epoch; -1 if the request has none.
    pub broker_epoch: i64,
}

/// The leader's record of one follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Progress {
    state: FollowerState,
    fetched_at: Instant,
    /// The leader's log end at the last fetch, or the high watermark of a later response if that is higher.
    leader_end: Offset,
    /// The last time at which the follower had all of the leader's records.
    caught_up_at: Instant,
    /// `caught_up_at` comes from fetches of the follower's present incarnation. A broker that restarts with an empty disk must not
    /// hold back the high watermark because its previous incarnation was caught up.
    has_caught_up: bool,
    /// The follower is outside the ISR, caught up and eligible, so the high watermark waits for it. Otherwise a follower that is slower than the
    /// ISR would never reach the high watermark under steady writes.
    is_joining: bool,
}

impl Progress {
    /// False if the follower has restarted since its last fetch, or its replica was emptied for a repair. It must then catch up again.
    fn is_continued_by(&self, broker_epoch: i64, offset: Offset) -> bool {
        self.state.broker_epoch == broker_epoch && self.state.end <= offset
    }

    fn is_caught_up(&self, now: Instant, lag: Duration) -> bool {
        self.has_caught_up && now.since(self.caught_up_at) <= lag
    }
}

/// The progress of the followers in the current leader epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InSync {
    progress: BTreeMap<NodeId, Progress>,
    epoch_started_at: Instant,
    /// The proposed ISR: each member with its broker epoch.
    proposed: Option<Vec<(NodeId, i64)>>,
}

/// The leader's state, as input to an ISR check.
#[derive(Clone, Copy, Debug)]
pub(super) struct IsrCheck<'a> {
    pub(super) leader: NodeId,
    pub(super) replicas: &'a [NodeId],
    pub(super) isr: &'a [NodeId],
    /// A follower needs at least this log end offset to join.
    pub(super) min_end: Offset,
    /// A follower needs at least this log start offset to join.
    pub(super) min_start: Offset,
    pub(super) end: Offset,
    pub(super) now: Instant,
    /// `replica.lag.time.max.ms`.
    pub(super) lag: Duration,
}

impl InSync {
    /// No follower has fetched in the leader epoch that starts at `now`.
    pub(super) fn new(now: Instant) -> InSync {
        InSync {
            epoch_started_at: now,
            ..InSync::default()
        }
    }

    /// Records a follower's fetch. `end` is the leader's log end.
    pub(super) fn on_fetch(
        &mut self,
        from: NodeId,
        state: FollowerState,
        end: Offset,
        now: Instant,
    ) {
        let before = self.progress.get(&from);
        let caught_up_at = match before {
            _ if state.end >= end => now,
            Some(progress) if state.end >= progress.leader_end => {
                progress.fetched_at.max(progress.caught_up_at)
            }
            Some(progress) => progress.caught_up_at,
            None => self.epoch_started_at,
        };
        let same_log =
            before.filter(|progress| progress.is_continued_by(state.broker_epoch, state.end));
        let has_caught_up = state.end >= end
            || same_log
                .is_some_and(|progress| progress.has_caught_up || state.end >= progress.leader_end);
        let progress = Progress {
            state,
            fetched_at: now,
            leader_end: end,
            caught_up_at,
            has_caught_up,
            is_joining: false,
        };
        self.progress.insert(from, progress);
    }

    /// A response reports `high_watermark` to a follower, which must reach it to begin joining. So a joining follower has had all
    /// committed records that it knew of, and its own throttle exempts it.
    pub(super) fn on_response(&mut self, follower: NodeId, high_watermark: Offset) {
        if let Some(progress) = self.progress.get_mut(&follower)
            && !progress.is_joining
            && progress.state.end < high_watermark
        {
            progress.leader_end = progress.leader_end.max(high_watermark);
            progress.has_caught_up = false;
        }
    }

    /// A follower skips deleted records, so its next fetch does not show that it keeps up.
    ///
    /// Suppose that it fetches at 0 while the log ends at 132, and retention then moves the log start
    /// to 142. Its next fetch is beyond 132, but it has seen no high watermark. So its throttle still
    /// applies, and the high watermark must not wait for it.
    pub(super) fn on_skip(&mut self, follower: NodeId) {
        self.on_response(follower, Offset(i64::MAX));
    }

    /// Decides which followers the high watermark waits for besides the ISR. `may_join` takes a follower and its broker epoch.
    pub(super) fn update_joining(
        &mut self,
        now: Instant,
        lag: Duration,
        may_join: impl Fn(NodeId, i64) -> bool,
    ) {
        for (id, progress) in &mut self.progress {
            progress.is_joining =
                progress.is_caught_up(now, lag) && may_join(*id, progress.state.broker_epoch);
        }
    }

    /// The metadata has changed the replicas or the ISR, which was `former_isr`. A follower that left the ISR must catch up again.
    pub(super) fn reassign(&mut self, replicas: &[NodeId], former_isr: &[NodeId], isr: &[NodeId]) {
        self.proposed = None;
        self.progress.retain(|id, _| replicas.contains(id));
        for (id, progress) in &mut self.progress {
            progress.is_joining &= !isr.contains(id);
            progress.has_caught_up &= isr.contains(id) || !former_isr.contains(id);
        }
    }

    /// True if the high watermark waits for a follower outside the ISR.
    pub(super) fn has_joining(&self) -> bool {
        self.progress.values().any(|progress| progress.is_joining)
    }

    /// When `follower` was last caught up, if it is outside the ISR and the high watermark waits for it.
    pub(super) fn joining_since(&self, follower: NodeId) -> Option<Instant> {
        let progress = self.progress.get(&follower)?;
        progress.is_joining.then_some(progress.caught_up_at)
    }

    /// True if `follower` is joining, and a fetch with this broker epoch and offset continues its recorded progress.
    pub(super) fn stays_joining(
        &self,
        follower: NodeId,
        broker_epoch: i64,
        offset: Offset,
    ) -> bool {
        let progress = self.progress.get(&follower);
        progress.is_some_and(|last| last.is_joining && last.is_continued_by(broker_epoch, offset))
    }

    /// True if any part of `state` is below that of the last fetch of `follower`.
    pub(super) fn regresses(&self, follower: NodeId, state: FollowerState) -> bool {
        self.progress.get(&follower).is_some_and(|last| {
            let FollowerState {
                end,
                start,
                broker_epoch,
            } = last.state;
            state.end < end || state.start < start || state.broker_epoch < broker_epoch
        })
    }

    /// The offset of the last fetch of `follower`.
    pub(super) fn fetch_offset(&self, follower: NodeId) -> Option<Offset> {
        Some(self.progress.get(&follower)?.state.end)
    }

    /// Orders the followers that have `offset` by their log end, then by when they were last caught up. `None` for any other.
    pub(super) fn rank(&self, follower: NodeId, offset: Offset) -> Option<(Offset, Instant)> {
        let progress = self.progress.get(&follower)?;
        let FollowerState { start, end, .. } = progress.state;
        (start..=end)
            .contains(&offset)
            .then_some((end, progress.caught_up_at))
    }

    /// The lowest synced offset of the maximal ISR and the joining followers; `None` if one of them has not fetched in this epoch.
    pub(super) fn min_end(&self, leader: NodeId, isr: &[NodeId]) -> Option<Offset> {
        let joining = self
            .progress
            .iter()
            .filter(|(_, progress)| progress.is_joining);
        let others = self.others(leader, isr).chain(joining.map(|(id, _)| *id));
        let mut ends = others.map(|id| self.progress.get(&id).map(|progress| progress.state.end));
        ends.try_fold(Offset(i64::MAX), |min, end| Some(min.min(end?)))
    }

    /// The lowest durable log start offset of the maximal ISR and the `live` followers; `None` if one of them has not fetched in this epoch.
    pub(super) fn min_start(
        &self,
        leader: NodeId,
        isr: &[NodeId],
        live: impl Iterator<Item = NodeId>,
    ) -> Option<Offset> {
        let others = self.others(leader, isr).chain(live);
        let mut starts =
            others.map(|id| self.progress.get(&id).map(|progress| progress.state.start));
        starts.try_fold(Offset(i64::MAX), |min, start| Some(min.min(start?)))
    }

    /// The maximal ISR (current and proposed members) without the leader.
    fn others(&self, leader: NodeId, isr: &[NodeId]) -> impl Iterator<Item = NodeId> {
        let proposed = self.proposed.iter().flatten().map(|(id, _)| *id);
        let all = isr.iter().copied().chain(proposed);
        all.filter(move |id| *id != leader)
    }

    /// Proposes a new ISR if followers have fallen behind or caught up. `may_join` takes a broker and its broker epoch. There is no further
    /// proposal until the metadata changes or the controller rejects this one.
    pub(super) fn propose(
        &mut self,
        check: IsrCheck<'_>,
        may_join: impl Fn(NodeId, i64) -> bool,
    ) -> Option<Vec<(NodeId, i64)>> {
        // An incremental fetch omits an idle partition, so a follower at the log end counts as caught up.
        for progress in self.progress.values_mut() {
            if progress.state.end >= check.end {
                progress.caught_up_at = check.now;
            }
        }
        if self.proposed.is_some() {
            return None;
        }
        let keeps_up = |id: &NodeId| match self.progress.get(id) {
            Some(progress) => check.now.since(progress.caught_up_at) <= check.lag,
            None => check.now.since(self.epoch_started_at) <= check.lag,
        };
        let joins = |id: &NodeId| {
            let progress = self.progress.get(id);
            progress.is_some_and(|progress| {
                progress.state.end >= check.min_end
                    && progress.state.start >= check.min_start
                    && may_join(*id, progress.state.broker_epoch)
            })
        };
        let replicas = check.replicas.iter().copied();
        let new_isr: Vec<NodeId> = replicas
            .filter(|id| match check.isr.contains(id) {
                // The controller rejects an ISR that contains a fenced broker.
                true => *id == check.leader || keeps_up(id) && may_join(*id, -1),
                false => joins(id) && keeps_up(id),
            })
            .collect();
        let same =
            new_isr.len() == check.isr.len() && new_isr.iter().all(|id| check.isr.contains(id));
        if same {
            return None;
        }
        let epoch = |id: &NodeId| {
            self.progress
                .get(id)
                .map_or(-1, |progress| progress.state.broker_epoch)
        };
        let members = new_isr.iter().map(|id| (*id, epoch(id))).collect();
        self.proposed = Some(members);
        self.proposed.clone()
    }

    /// A follower's log end if it has fetched in this epoch, and the time since it was caught up.
    pub fn lag_of(&self, follower: NodeId, now: Instant) -> (Option<Offset>, Duration) {
        match self.progress.get(&follower) {
            Some(progress) => (Some(progress.state.end), now.since(progress.caught_up_at)),
            None => (None, now.since(self.epoch_started_at)),
        }
    }

    /// The proposed ISR that the controller has not decided on yet.
    pub(super) fn proposed(&self) -> Option<&[(NodeId, i64)]> {
        self.proposed.as_deref()
    }

    /// Drops the proposal, for example because the controller has rejected it.
    pub(super) fn clear_proposal(&mut self) {
        self.proposed = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LAG: Duration = Duration::from_secs(30);

    fn state(end: i64) -> FollowerState {
        FollowerState {
            end: Offset(end),
            start: Offset(0),
            broker_epoch: 7,
        }
    }

    fn at(seconds: u64) -> Instant {
        Instant(0) + Duration::from_secs(seconds)
    }

    fn check<'a>(isr: &'a [NodeId], end: i64, seconds: u64) -> IsrCheck<'a> {
        IsrCheck {
            leader: NodeId(1),
            replicas: &[NodeId(1), NodeId(2), NodeId(3)],
            isr,
            min_end: Offset(10),
            min_start: Offset(0),
            end: Offset(end),
            now: at(seconds),
            lag: LAG,
        }
    }

    #[test]
    fn the_slowest_member_of_the_maximal_isr_limits_the_high_watermark() {
        let mut followers = InSync::default();
        let isr = [NodeId(1), NodeId(2)];
        assert_eq!(followers.min_end(NodeId(1), &isr), None, "no fetch yet");
        followers.on_fetch(NodeId(2), state(12), Offset(12), at(1));
        assert_eq!(followers.min_end(NodeId(1), &isr), Some(Offset(12)));
        followers.on_fetch(NodeId(3), state(10), Offset(12), at(1));
        let proposal = followers.propose(check(&isr, 12, 1), |_, _| true);
        let all = [(1, -1), (2, 7), (3, 7)].map(|(id, epoch)| (NodeId(id), epoch));
        assert_eq!(proposal, Some(all.to_vec()));
        assert_eq!(followers.min_end(NodeId(1), &isr), Some(Offset(10)));
        assert_eq!(
            followers.propose(check(&isr, 12, 99), |_, _| true),
            None,
            "one at a time"
        );
        followers.clear_proposal();
        assert_eq!(followers.min_end(NodeId(1), &isr), Some(Offset(12)));
    }

    #[test]
    fn a_lagging_follower_leaves_the_isr_and_an_idle_caught_up_one_stays() {
        let mut followers = InSync::default();
        let isr = [NodeId(1), NodeId(2)];
        followers.on_fetch(NodeId(2), state(12), Offset(12), at(1));
        assert_eq!(
            followers.propose(check(&isr, 12, 99), |_, _| true),
            None,
            "it lacks nothing"
        );
        followers.on_fetch(NodeId(2), state(12), Offset(20), at(105));
        followers.on_fetch(NodeId(2), state(15), Offset(30), at(109));
        assert_eq!(followers.propose(check(&isr, 30, 129), |_, _| true), None);
        let alone = vec![(NodeId(1), -1)];
        assert_eq!(
            followers.propose(check(&isr, 30, 130), |_, _| true),
            Some(alone)
        );
        followers.clear_proposal();
        let again = followers.propose(check(&[NodeId(1)], 30, 131), |_, _| true);
        assert_eq!(
            again, None,
            "it has all committed records, but is still stuck"
        );
    }

    #[test]
    fn the_high_watermark_waits_for_a_follower_only_while_it_is_caught_up_and_eligible() {
        let mut followers = InSync::default();
        let limit = |followers: &mut InSync, seconds, eligible| {
            followers.update_joining(at(seconds), LAG, |_, _| eligible);
            followers
                .min_end(NodeId(1), &[NodeId(1)])
                .filter(|end| end.0 < i64::MAX)
        };
        followers.on_fetch(NodeId(2), state(0), Offset(12), at(1));
        assert_eq!(limit(&mut followers, 1, true), None, "far behind");
        followers.on_fetch(NodeId(2), state(12), Offset(15), at(2));
        assert_eq!(limit(&mut followers, 2, false), None, "fenced");
        assert_eq!(limit(&mut followers, 31, true), Some(Offset(12)));
        assert_eq!(limit(&mut followers, 32, true), None, "silent");
        followers.on_fetch(NodeId(2), state(15), Offset(15), at(33));
        let wiped = FollowerState {
            broker_epoch: 8,
            ..state(0)
        };
        followers.on_fetch(NodeId(2), wiped, Offset(15), at(34));
        assert_eq!(limit(&mut followers, 34, true), None, "restarted empty");
    }

    #[test]
    fn a_follower_joins_only_after_it_has_reached_a_reported_high_watermark() {
        let mut followers = InSync::default();
        let mut joins = |offset, end, high_watermark| {
            followers.on_fetch(NodeId(2), state(offset), Offset(end), at(1));
            followers.update_joining(at(1), LAG, |_, _| true);
            followers.on_response(NodeId(2), Offset(high_watermark));
            followers.joining_since(NodeId(2)).is_some()
        };
        assert!(!joins(0, 10, 15), "the response is read later");
        assert!(!joins(12, 20, 20), "it knows that it is behind");
        assert!(joins(20, 30, 30));
        assert!(joins(21, 35, 30), "it may be slower than the ISR");
        assert!(!joins(0, 35, 35), "its log was emptied");
    }

    #[test]
    fn a_follower_does_not_catch_up_by_skipping_deleted_records() {
        let mut followers = InSync::default();
        followers.on_fetch(NodeId(2), state(0), Offset(132), at(1));
        followers.on_skip(NodeId(2));
        for (offset, joins) in [(142, false), (155, true)] {
            followers.on_fetch(NodeId(2), state(offset), Offset(offset + 13), at(1));
            followers.update_joining(at(1), LAG, |_, _| true);
            assert_eq!(followers.has_joining(), joins, "at offset {offset}");
        }
    }

    #[test]
    fn a_restarted_or_emptied_follower_stops_joining_before_its_fetch_is_recorded() {
        let mut followers = InSync::default();
        followers.on_fetch(NodeId(2), state(12), Offset(12), at(1));
        assert!(!followers.stays_joining(NodeId(2), 7, Offset(12)));
        followers.update_joining(at(1), LAG, |_, _| true);
        assert!(followers.stays_joining(NodeId(2), 7, Offset(12)));
        assert!(
            !followers.stays_joining(NodeId(2), 8, Offset(12)),
            "restarted"
        );
        assert!(!followers.stays_joining(NodeId(2), 7, Offset(0)), "emptied");
    }

    #[test]
    fn a_broker_that_may_not_join_is_not_proposed() {
        let mut followers = InSync::default();
        followers.on_fetch(NodeId(2), state(12), Offset(12), at(1));
        assert_eq!(
            followers.propose(check(&[NodeId(1)], 12, 1), |_, epoch| epoch != 7),
            None
        );
    }
}
