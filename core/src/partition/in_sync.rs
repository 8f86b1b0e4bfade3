//! The other replicas of a partition as its leader sees them: how far each has come, and which of them should be in sync. KIP-497, KIP-903.
//!
//! Owns what followers told with their fetches, and the in-sync set that was asked of the controller and is not in the metadata yet. A follower
//! asks from where its copy ends on disk, so what it fetched counts as synced. Never decides who is in sync: the controller does.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::ids::{NodeId, Offset};
use crate::time::Instant;

/// What a follower told with a fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Told {
    /// Its copy is synced up to here.
    pub end: Offset,
    /// Its copy starts here for good.
    pub start: Offset,
    /// The registration under which it fetches; -1 if it does not say.
    pub broker_epoch: i64,
}

/// A follower as its leader knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Seen {
    told: Told,
    at: Instant,
    /// Where the leader's log ended then, or the high watermark of a later response if that is higher.
    leader_end: Offset,
    /// When it last had everything that the leader had.
    caught_up_at: Instant,
    /// `caught_up_at` comes from fetches of the follower's present incarnation. A broker that restarts with an empty disk must not
    /// hold back the high watermark because its previous incarnation was caught up.
    has_caught_up: bool,
    /// The follower is outside the ISR, caught up and eligible, so the high watermark waits for it. Otherwise a follower that is slower than the
    /// ISR would never reach the high watermark under steady writes.
    is_joining: bool,
}

/// What a leader knows of its followers since its epoch began.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InSync {
    seen: BTreeMap<NodeId, Seen>,
    since: Instant,
    /// Each member with the epoch of its registration.
    proposed: Option<Vec<(NodeId, i64)>>,
}

/// The partition as its leader knows it when it looks for a better in-sync set.
#[derive(Clone, Copy, Debug)]
pub(super) struct Look<'a> {
    pub(super) leader: NodeId,
    pub(super) replicas: &'a [NodeId],
    pub(super) isr: &'a [NodeId],
    /// Who joins must have this much.
    pub(super) least: Offset,
    /// Who joins must have nothing below this.
    pub(super) start: Offset,
    pub(super) end: Offset,
    pub(super) now: Instant,
    /// `replica.lag.time.max.ms`.
    pub(super) lag: Duration,
}

impl InSync {
    /// An epoch of this leader begins: what was known of the followers says nothing of it.
    pub(super) fn begin(&mut self, now: Instant) {
        self.seen.clear();
        self.since = now;
        self.proposed = None;
    }

    /// A follower fetched from a log that ends at `end`.
    pub(super) fn fetched(&mut self, from: NodeId, told: Told, end: Offset, now: Instant) {
        let before = self.seen.get(&from);
        let caught_up_at = match before {
            _ if told.end >= end => now,
            Some(seen) if told.end >= seen.leader_end => seen.at.max(seen.caught_up_at),
            Some(seen) => seen.caught_up_at,
            None => self.since,
        };
        let same_incarnation = before.filter(|seen| seen.told.broker_epoch == told.broker_epoch);
        // A replica that was emptied for a repair must catch up again too.
        let same_log = same_incarnation.filter(|seen| seen.told.end <= told.end);
        let has_caught_up = told.end >= end
            || same_log.is_some_and(|seen| seen.has_caught_up || told.end >= seen.leader_end);
        let seen = Seen {
            told,
            at: now,
            leader_end: end,
            caught_up_at,
            has_caught_up,
            is_joining: false,
        };
        self.seen.insert(from, seen);
    }

    /// A response reports `high_watermark` to a follower, which must reach it to begin joining. So a joining follower has had all
    /// committed records that it knew of, and its own throttle exempts it.
    pub(super) fn reported(&mut self, follower: NodeId, high_watermark: Offset) {
        if let Some(seen) = self.seen.get_mut(&follower)
            && !seen.is_joining
            && seen.told.end < high_watermark
        {
            seen.leader_end = seen.leader_end.max(high_watermark);
            seen.has_caught_up = false;
        }
    }

    /// Decides which followers the high watermark waits for besides the ISR. `may_join` takes a follower and its broker epoch.
    pub(super) fn update_joining(
        &mut self,
        now: Instant,
        lag: Duration,
        may_join: impl Fn(NodeId, i64) -> bool,
    ) {
        for (id, seen) in &mut self.seen {
            seen.is_joining = seen.has_caught_up
                && now.since(seen.caught_up_at) <= lag
                && may_join(*id, seen.told.broker_epoch);
        }
    }

    /// The metadata has changed the replicas or the ISR, which was `former_isr`. A follower that left the ISR must catch up again.
    pub(super) fn reassign(&mut self, replicas: &[NodeId], former_isr: &[NodeId], isr: &[NodeId]) {
        self.proposed = None;
        self.seen.retain(|id, _| replicas.contains(id));
        for (id, seen) in &mut self.seen {
            seen.is_joining &= !isr.contains(id);
            seen.has_caught_up &= isr.contains(id) || !former_isr.contains(id);
        }
    }

    /// True if the high watermark waits for a follower outside the ISR.
    pub(super) fn has_joining(&self) -> bool {
        self.seen.values().any(|seen| seen.is_joining)
    }

    /// When `follower` was last caught up, if it is outside the ISR and the high watermark waits for it.
    pub(super) fn joining_since(&self, follower: NodeId) -> Option<Instant> {
        let seen = self.seen.get(&follower)?;
        seen.is_joining.then_some(seen.caught_up_at)
    }

    /// Orders the followers that have `offset` by their log end, then by when they were last caught up. `None` for any other.
    pub(super) fn rank(&self, follower: NodeId, offset: Offset) -> Option<(Offset, Instant)> {
        let seen = self.seen.get(&follower)?;
        let Told { start, end, .. } = seen.told;
        (start..=end)
            .contains(&offset)
            .then_some((end, seen.caught_up_at))
    }

    /// The least synced offset of the maximal ISR and the joining followers; `None` if one of them has not fetched in this epoch.
    pub(super) fn least_end(&self, leader: NodeId, isr: &[NodeId]) -> Option<Offset> {
        let joining = self.seen.iter().filter(|(_, seen)| seen.is_joining);
        let others = self.others(leader, isr).chain(joining.map(|(id, _)| *id));
        let mut ends = others.map(|id| self.seen.get(&id).map(|seen| seen.told.end));
        ends.try_fold(Offset(i64::MAX), |least, end| Some(least.min(end?)))
    }

    /// The least durable log start offset of the maximal ISR and the `live` followers; `None` if one of them has not fetched in this epoch.
    pub(super) fn least_start(
        &self,
        leader: NodeId,
        isr: &[NodeId],
        live: impl Iterator<Item = NodeId>,
    ) -> Option<Offset> {
        let others = self.others(leader, isr).chain(live);
        let mut starts = others.map(|id| self.seen.get(&id).map(|seen| seen.told.start));
        starts.try_fold(Offset(i64::MAX), |least, start| Some(least.min(start?)))
    }

    /// Who is in sync besides the leader, or may be by now.
    fn others(&self, leader: NodeId, isr: &[NodeId]) -> impl Iterator<Item = NodeId> {
        let proposed = self.proposed.iter().flatten().map(|(id, _)| *id);
        let all = isr.iter().copied().chain(proposed);
        all.filter(move |id| *id != leader)
    }

    /// Asks for another in-sync set where followers fell behind or have caught up. `is_able`: the broker may join with this registration. Nothing
    /// else is asked before the metadata has changed or the controller has refused.
    pub(super) fn propose(
        &mut self,
        look: Look<'_>,
        is_able: impl Fn(NodeId, i64) -> bool,
    ) -> Option<Vec<(NodeId, i64)>> {
        // Who has everything fetches from a quiet partition without a word of it.
        for seen in self.seen.values_mut() {
            if seen.told.end >= look.end {
                seen.caught_up_at = look.now;
            }
        }
        if self.proposed.is_some() {
            return None;
        }
        let keeps_up = |id: &NodeId| match self.seen.get(id) {
            Some(seen) => look.now.since(seen.caught_up_at) <= look.lag,
            None => look.now.since(self.since) <= look.lag,
        };
        let joins = |id: &NodeId| {
            let seen = self.seen.get(id);
            seen.is_some_and(|seen| {
                seen.told.end >= look.least
                    && seen.told.start >= look.start
                    && is_able(*id, seen.told.broker_epoch)
            })
        };
        let replicas = look.replicas.iter().copied();
        let wanted: Vec<NodeId> = replicas
            .filter(|id| match look.isr.contains(id) {
                // The controller takes no in-sync set with a broker that is fenced.
                true => *id == look.leader || keeps_up(id) && is_able(*id, -1),
                false => joins(id) && keeps_up(id),
            })
            .collect();
        let same = wanted.len() == look.isr.len() && wanted.iter().all(|id| look.isr.contains(id));
        if same {
            return None;
        }
        let epoch = |id: &NodeId| self.seen.get(id).map_or(-1, |seen| seen.told.broker_epoch);
        let told = wanted.iter().map(|id| (*id, epoch(id))).collect();
        self.proposed = Some(told);
        self.proposed.clone()
    }

    /// The in-sync set that was asked for and has not been decided on.
    pub(super) fn proposed(&self) -> Option<&[(NodeId, i64)]> {
        self.proposed.as_deref()
    }

    /// The controller has refused the in-sync set, or the metadata has gone on: nothing is asked any more.
    pub(super) fn settle(&mut self) {
        self.proposed = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LAG: Duration = Duration::from_secs(30);

    fn told(end: i64) -> Told {
        Told {
            end: Offset(end),
            start: Offset(0),
            broker_epoch: 7,
        }
    }

    fn at(seconds: u64) -> Instant {
        Instant(0) + Duration::from_secs(seconds)
    }

    fn look<'a>(isr: &'a [NodeId], end: i64, seconds: u64) -> Look<'a> {
        Look {
            leader: NodeId(1),
            replicas: &[NodeId(1), NodeId(2), NodeId(3)],
            isr,
            least: Offset(10),
            start: Offset(0),
            end: Offset(end),
            now: at(seconds),
            lag: LAG,
        }
    }

    #[test]
    fn the_slowest_of_those_in_sync_and_of_those_who_may_join_counts() {
        let mut own = InSync::default();
        let isr = [NodeId(1), NodeId(2)];
        assert_eq!(own.least_end(NodeId(1), &isr), None, "not heard of yet");
        own.fetched(NodeId(2), told(12), Offset(12), at(1));
        assert_eq!(own.least_end(NodeId(1), &isr), Some(Offset(12)));
        own.fetched(NodeId(3), told(10), Offset(12), at(1));
        let wanted = own.propose(look(&isr, 12, 1), |_, _| true);
        let all = [(1, -1), (2, 7), (3, 7)].map(|(id, epoch)| (NodeId(id), epoch));
        assert_eq!(wanted, Some(all.to_vec()));
        assert_eq!(own.least_end(NodeId(1), &isr), Some(Offset(10)));
        assert_eq!(
            own.propose(look(&isr, 12, 99), |_, _| true),
            None,
            "one at a time"
        );
        own.settle();
        assert_eq!(own.least_end(NodeId(1), &isr), Some(Offset(12)));
    }

    #[test]
    fn who_falls_behind_leaves_after_the_lag_and_who_has_everything_stays() {
        let mut own = InSync::default();
        let isr = [NodeId(1), NodeId(2)];
        own.fetched(NodeId(2), told(12), Offset(12), at(1));
        assert_eq!(
            own.propose(look(&isr, 12, 99), |_, _| true),
            None,
            "it lacks nothing"
        );
        own.fetched(NodeId(2), told(12), Offset(20), at(105));
        own.fetched(NodeId(2), told(15), Offset(30), at(109));
        assert_eq!(own.propose(look(&isr, 30, 129), |_, _| true), None);
        let alone = vec![(NodeId(1), -1)];
        assert_eq!(own.propose(look(&isr, 30, 130), |_, _| true), Some(alone));
        own.settle();
        let again = own.propose(look(&[NodeId(1)], 30, 131), |_, _| true);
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
                .least_end(NodeId(1), &[NodeId(1)])
                .filter(|end| end.0 < i64::MAX)
        };
        followers.fetched(NodeId(2), told(0), Offset(12), at(1));
        assert_eq!(limit(&mut followers, 1, true), None, "far behind");
        followers.fetched(NodeId(2), told(12), Offset(15), at(2));
        assert_eq!(limit(&mut followers, 2, false), None, "fenced");
        assert_eq!(limit(&mut followers, 31, true), Some(Offset(12)));
        assert_eq!(limit(&mut followers, 32, true), None, "silent");
        followers.fetched(NodeId(2), told(15), Offset(15), at(33));
        let wiped = Told {
            broker_epoch: 8,
            ..told(0)
        };
        followers.fetched(NodeId(2), wiped, Offset(15), at(34));
        assert_eq!(limit(&mut followers, 34, true), None, "restarted empty");
    }

    #[test]
    fn a_follower_joins_only_after_it_has_reached_a_reported_high_watermark() {
        let mut followers = InSync::default();
        let mut joins = |offset, end, high_watermark| {
            followers.fetched(NodeId(2), told(offset), Offset(end), at(1));
            followers.update_joining(at(1), LAG, |_, _| true);
            followers.reported(NodeId(2), Offset(high_watermark));
            followers.joining_since(NodeId(2)).is_some()
        };
        assert!(!joins(0, 10, 15), "the response is read later");
        assert!(!joins(12, 20, 20), "it knows that it is behind");
        assert!(joins(20, 30, 30));
        assert!(joins(21, 35, 30), "it may be slower than the ISR");
        assert!(!joins(0, 35, 35), "its log was emptied");
    }

    #[test]
    fn a_broker_that_may_not_join_is_not_proposed() {
        let mut own = InSync::default();
        own.fetched(NodeId(2), told(12), Offset(12), at(1));
        assert_eq!(
            own.propose(look(&[NodeId(1)], 12, 1), |_, epoch| epoch != 7),
            None
        );
    }
}
