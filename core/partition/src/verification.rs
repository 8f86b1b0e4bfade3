//! Keeps a replica whose files were damaged unnoticed from leading with a short log.
//!
//! No local check can prove that a log still has its tail. So a replica is *unverified* from its
//! broker's start until a leader admits it to the ISR. If the controller elects it before that, it
//! does not lead yet: it appends nothing, serves nothing, truncates no follower and admits none to
//! the ISR. It first compares its log with that of a *witness*, another replica that the controller
//! could have elected. Each fetch of a witness carries its last epoch and its end offset. If that
//! log is longer, the elected replica fetches the difference from the witness, as a follower would.
//!
//! 1. A and B are in the ISR and have committed 100 records. C lags at 40. All three crash.
//! 2. A's disk keeps only 60 records. A and B are eligible leader replicas, and A is elected.
//! 3. C fetches from 40. C is no witness, so A rejects the fetch. Otherwise C would join the ISR,
//!    which clears the ELR, and B would truncate to 60.
//! 4. B fetches from 100. A fetches 60 to 99 from B, syncs them, and begins its epoch at 100.
//!
//! One witness is enough: if only one broker is damaged, one of the two logs has every committed
//! record. A longer log proves no damage, because an uncommitted tail is normal after a crash.
//! Adopting such a tail is harmless, since the controller could have elected the witness. The
//! replica does not hand over its leadership instead, because it would have to leave the ELR for
//! that, although it is usually intact.
//!
//! Without a witness the replica leads after `trialog.leader.verification.timeout.ms`.
//! `follower/truncation_guard` then protects the records of a witness that comes later. The same
//! timeout ends a transfer that fails, because the witness may be the damaged one. It does not end
//! a transfer that waits for this broker's disk or for the object store.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use trialog_base::collect::set_of;
use trialog_base::decision;
use trialog_base::decision::Subject;
use trialog_base::event::{ClusterEvent, Event, Level};
use trialog_base::io::{Cx, Wake};
use trialog_base::time::Instant;
use trialog_base::trigger::Trigger;
use trialog_log::LogStore;
use trialog_wire::ids::{LeaderEpoch, LogId, NodeId, Offset};

use super::LocalLogs;
use super::fetch::FetchPosition;
use super::leader::Assignment;
use crate::instrumentation::{Mark, Mutant};

/// The most partitions that one call of [`LocalLogs::verify_leaders`] examines.
const CHUNK: usize = 500;

/// The end of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LogEnd {
    /// The epoch of the last record; `None` if the log is empty.
    pub epoch: Option<LeaderEpoch>,
    pub offset: Offset,
}

impl LogEnd {
    pub fn of(store: &LogStore, log: LogId, end: Offset) -> LogEnd {
        let epoch = store.epoch_at(log, Offset(end.0 - 1));
        LogEnd {
            epoch: (epoch != LeaderEpoch::NONE).then_some(epoch),
            offset: end,
        }
    }

    /// Whether this log may have committed records that `other` lacks. The epoch decides first, as
    /// in Raft. An empty log has none, but only committed records are ever deleted.
    fn exceeds(self, other: LogEnd) -> bool {
        match self.epoch.zip(other.epoch) {
            Some((epoch, other_epoch)) => (epoch, self.offset) > (other_epoch, other.offset),
            None => self.offset > other.offset,
        }
    }
}

/// What a replica knows about the completeness of its log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verification {
    /// The log comes from an earlier incarnation, or is new and has not caught up.
    Unverified,
    /// The replica is elected, and does not lead yet.
    Comparing(Box<Comparison>),
    /// The replica has all committed records for as long as it is electable.
    Verified,
}

impl Verification {
    /// The state of a replica whose first assignment in this incarnation is `first`. A restarted
    /// broker is fenced then, so only a new partition has it in a working ISR.
    pub fn new(node: NodeId, first: &Assignment) -> Verification {
        if first.leader != NodeId::NONE && first.isr.contains(&node) {
            Verification::Verified
        } else {
            Verification::Unverified
        }
    }

    /// Applies the change from `old` to `new`. `min_isr` is the effective `min.insync.replicas`.
    pub fn assign(&mut self, node: NodeId, old: &Assignment, new: &Assignment, min_isr: usize) {
        // An election from the ELR makes the winner the only ISR member.
        let is_admitted = !old.isr.contains(&node)
            && new.isr.contains(&node)
            && new.leader != NodeId::NONE
            && (new.leader != node || new.isr.len() > 1);
        let mut comparison = match std::mem::replace(self, Verification::Verified) {
            Verification::Verified => return,
            Verification::Unverified | Verification::Comparing(_) if is_admitted => return,
            Verification::Unverified | Verification::Comparing(_) if new.leader != node => {
                *self = Verification::Unverified;
                return;
            }
            Verification::Unverified => Box::new(Comparison {
                witnesses: witnesses(node, old, new, min_isr),
                ..Comparison::default()
            }),
            Verification::Comparing(comparison) => comparison,
        };
        // A broker leaves the ELR when it reports that it may have lost records.
        let has_left =
            |id: &NodeId| new.isr.len() < min_isr && old.elr.contains(id) && !new.elr.contains(id);
        comparison.retain(|id| *id != node && new.replicas.contains(id) && !has_left(id));
        if !comparison.witnesses.is_empty() {
            *self = Verification::Comparing(comparison);
        }
    }

    pub fn comparison(&self) -> Option<&Comparison> {
        match self {
            Verification::Comparing(comparison) => Some(comparison),
            Verification::Unverified | Verification::Verified => None,
        }
    }

    pub fn comparison_mut(&mut self) -> Option<&mut Comparison> {
        match self {
            Verification::Comparing(comparison) => Some(comparison),
            Verification::Unverified | Verification::Verified => None,
        }
    }
}

/// The replicas that were electable when `node` was elected. An unclean election has none.
fn witnesses(node: NodeId, old: &Assignment, new: &Assignment, min_isr: usize) -> BTreeSet<NodeId> {
    let mut witnesses = set_of(new.elr.iter().copied());
    // With a minimum of 1, the election itself clears the ELR.
    if old.elr.contains(&node) && new.isr.len() >= min_isr {
        witnesses.extend(&old.elr);
    }
    // Without the ELR feature, the last ISR outlasts its brokers.
    if old.isr.contains(&node) && old.leader == NodeId::NONE {
        witnesses.extend(&old.isr);
    }
    witnesses
}

/// An elected replica's comparison with its witnesses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Comparison {
    /// Never empty.
    witnesses: BTreeSet<NodeId>,
    /// The log end in the last fetch of each witness, and the time of that fetch.
    reports: BTreeMap<NodeId, (LogEnd, Instant)>,
    /// The witness from which the replica fetches.
    source: Option<NodeId>,
    /// `None` until the first examination.
    wait: Option<Wait>,
    /// Since the time limit last started, the log has had to wait for the object store.
    is_restoring: bool,
}

/// The time limit of a comparison. It starts again whenever the local log changes, so that a long
/// transfer is not interrupted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Wait {
    until: Instant,
    /// The local log end at the first examination.
    first_end: Offset,
    last_end: Offset,
}

/// The result of one examination.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    /// The local log reaches that of this witness.
    Confirmed(NodeId),
    TimedOut,
    /// The time is over, but only this broker keeps the replica from fetching a witness's log.
    Blocked(NodeId),
    /// The replica fetches from another witness than before.
    NewSource,
    Waiting,
}

impl Comparison {
    pub fn source(&self) -> Option<NodeId> {
        self.source
    }

    /// The source has moved the missing records to the object store, and the log requests them.
    pub fn on_restore(&mut self) {
        self.is_restoring = true;
    }

    fn retain(&mut self, is_witness: impl Fn(&NodeId) -> bool) {
        self.witnesses.retain(&is_witness);
        self.reports.retain(|id, _| is_witness(id));
        self.source = self.source.filter(&is_witness);
    }

    /// Starts or restarts the time limit for a log that ends at `end`, and returns it.
    fn wait(&mut self, now: Instant, timeout: Duration, end: Offset) -> Wait {
        let wait = self.wait.get_or_insert(Wait {
            until: now + timeout,
            first_end: end,
            last_end: end,
        });
        if std::mem::replace(&mut wait.last_end, end) != end {
            wait.until = now + timeout;
            self.is_restoring = false;
        }
        *wait
    }

    /// `local` is `None` while the log is not open, or has changes that are not synced.
    fn examine(
        &mut self,
        now: Instant,
        timeout: Duration,
        local: Option<LogEnd>,
        is_full: bool,
    ) -> Outcome {
        let is_reached = |end: LogEnd| local.is_some_and(|local| !end.exceeds(local));
        if let Some((witness, _)) = self.reports.iter().find(|(_, (end, _))| is_reached(*end)) {
            return Outcome::Confirmed(*witness);
        }
        // A witness repeats its rejected fetch, so a silent one is down or unreachable.
        let is_live = |id: &NodeId| {
            let report = self.reports.get(id);
            report.is_some_and(|(_, at)| now.since(*at) <= timeout / 4)
        };
        let next = self.witnesses.iter().copied().find(is_live);
        if let Some(wait) = self.wait.as_mut().filter(|wait| wait.until <= now) {
            let is_blocked = std::mem::take(&mut self.is_restoring) || is_full || local.is_none();
            let Some(witness) = next.filter(|_| is_blocked) else {
                return Outcome::TimedOut;
            };
            wait.until = now + timeout;
            return Outcome::Blocked(witness);
        }
        if local.is_none() || self.source.as_ref().is_some_and(is_live) || next.is_none() {
            return Outcome::Waiting;
        }
        self.source = next;
        Outcome::NewSource
    }
}

/// When each comparison must be examined.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Examinations {
    due: BTreeSet<LogId>,
    /// An entry may outlast its comparison.
    deadlines: BTreeSet<(Instant, LogId)>,
}

impl Examinations {
    pub fn request(&mut self, log: LogId) {
        self.due.insert(log);
    }

    pub fn next_wakeup(&self) -> Option<(Instant, Wake)> {
        if !self.due.is_empty() {
            return Some((Instant(0), Wake::Continue));
        }
        let (until, _) = self.deadlines.first()?;
        Some((*until, Wake::Replicas))
    }

    fn next(&mut self, now: Instant) -> Option<LogId> {
        self.due.pop_first().or_else(|| {
            self.deadlines.first().filter(|(until, _)| *until <= now)?;
            self.deadlines.pop_first().map(|(_, log)| log)
        })
    }
}

impl LocalLogs<'_> {
    /// Records the position in a rejected fetch of `follower`, if `log` waits for that replica.
    pub fn on_rejected_fetch(
        &mut self,
        cx: &mut Cx,
        log: LogId,
        follower: NodeId,
        position: FetchPosition,
    ) {
        let Some(partition) = self.partitions.of_mut(log) else {
            return;
        };
        let epoch = partition.assignment().leader_epoch;
        let Some(comparison) = partition.comparison_mut() else {
            return;
        };
        if !comparison.witnesses.contains(&follower) && cx.mutants.has(Mutant::TrustAnyWitness) {
            comparison.witnesses.insert(follower);
        }
        // This epoch has no record yet. No checksum covers a batch's epoch, so such a report comes
        // from a damaged log, and must not make this replica truncate.
        let is_plausible = position.last_fetched_epoch < Some(epoch);
        if position.current_leader_epoch == Some(epoch)
            && comparison.witnesses.contains(&follower)
            && is_plausible
        {
            let end = LogEnd {
                epoch: position.last_fetched_epoch,
                offset: position.offset,
            };
            comparison.reports.insert(follower, (end, cx.now.mono));
            self.partitions.examinations.request(log);
            cx.wake(Trigger::Follow);
        }
    }

    /// Examines a chunk of the comparisons that are due. True if a replica has begun to lead, or
    /// fetches from another witness.
    pub fn verify_leaders(&mut self, cx: &mut Cx) -> bool {
        let mut has_changed = false;
        for _ in 0..CHUNK {
            let Some(log) = self.partitions.examinations.next(cx.now.mono) else {
                break;
            };
            if self
                .examine(cx, log)
                .is_some_and(|outcome| outcome != Outcome::Waiting)
            {
                self.partitions.review(log);
                has_changed = true;
            }
        }
        has_changed
    }

    fn examine(&mut self, cx: &mut Cx, log: LogId) -> Option<Outcome> {
        let millis = self.config.trialog_leader_verification_timeout_ms();
        let (now, timeout) = (cx.now.mono, Duration::from_millis(millis.unsigned_abs()));
        let partition = self.partitions.of_mut(log)?;
        let view = self.store.view(log)?;
        let end = view.end;
        // A full disk can still roll back the records that are not synced.
        let is_settled =
            partition.is_open() && !partition.is_truncating() && view.acknowledged == end;
        let local = is_settled.then(|| LogEnd::of(self.store, log, view.gap.unwrap_or(end)));
        let (topic, index) = (partition.topic.clone(), partition.index);
        let comparison = partition.comparison_mut()?;
        let wait = comparison.wait(now, timeout, end);
        let mut outcome = comparison.examine(now, timeout, local, self.store.is_full(view.dir));
        if matches!(outcome, Outcome::Blocked(_)) && cx.mutants.has(Mutant::LeadWhileBlocked) {
            outcome = Outcome::TimedOut;
        }
        if let Some(witness) = comparison.witnesses.first()
            && (cx.mutants.has(Mutant::LeadUnverified)
                || outcome == Outcome::NewSource && cx.mutants.has(Mutant::IgnoreLongerLog))
        {
            outcome = Outcome::Confirmed(*witness);
        }
        if matches!(outcome, Outcome::Confirmed(_) | Outcome::TimedOut) {
            decision!(
                cx.out,
                Subject::partition(&topic, index),
                "starts to lead after a restart",
                if outcome == Outcome::TimedOut {
                    "the comparison of logs has timed out"
                } else {
                    "a witness confirms its log"
                },
                end,
                witnesses = comparison.witnesses,
                reported_by = Vec::from_iter(comparison.reports.keys()),
                reported_ends =
                    Vec::from_iter(comparison.reports.values().map(|(end, _)| end.offset)),
                disk_full = self.store.is_full(view.dir)
            );
        }
        match outcome {
            Outcome::Waiting | Outcome::NewSource => {
                let deadlines = &mut self.partitions.examinations.deadlines;
                deadlines.insert((wait.until, log));
                return Some(outcome);
            }
            Outcome::Blocked(witness) => {
                let message = format!(
                    "{topic}-{index} is unavailable: this replica must first fetch the records of broker {witness}, but its disk is full or slow, or the object store is unavailable. Correct that, or stop this broker so that another replica is elected"
                );
                let level = Level::Warn;
                cx.out.event(Event::Note { level, message });
                let deadlines = &mut self.partitions.examinations.deadlines;
                deadlines.insert((now + timeout, log));
                return Some(Outcome::Waiting);
            }
            Outcome::Confirmed(witness) if end > wait.first_end => {
                cx.out.mark(Mark::TailAdopted);
                let (first, last) = (wait.first_end, end.0 - 1);
                let message = format!(
                    "{topic}-{index}: fetched the offsets {first} to {last} before leading, because the log of broker {witness} was longer"
                );
                let level = Level::Info;
                cx.out.event(Event::Note { level, message });
            }
            Outcome::Confirmed(_) => {}
            Outcome::TimedOut => {
                cx.out.mark(Mark::LedUnverified);
                cx.out.event(Event::Cluster(ClusterEvent::LeaderUnverified {
                    topic,
                    partition: index,
                    end,
                    awaited: comparison.witnesses.iter().copied().collect(),
                }));
            }
        }
        partition.begin_leading(end, now);
        if partition.is_open() {
            let epoch = partition.assignment().leader_epoch;
            self.store
                .note_high_watermark(log, partition.high_watermark());
            self.store.begin_epoch(cx, log, epoch);
        }
        Some(outcome)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId(1);
    const TIMEOUT: Duration = Duration::from_secs(10);

    fn state(leader: i32, isr: &[i32], elr: &[i32]) -> Assignment {
        let nodes = |ids: &[i32]| ids.iter().copied().map(NodeId).collect();
        Assignment {
            leader: NodeId(leader),
            leader_epoch: LeaderEpoch(0),
            isr: nodes(isr),
            elr: nodes(elr),
            replicas: nodes(&[1, 2, 3]),
            partition_epoch: 0,
        }
    }

    /// The witnesses that node 1 waits for after these assignments.
    fn awaited(min_isr: usize, states: &[Assignment]) -> Vec<i32> {
        let mut verification = Verification::new(NODE, &states[0]);
        for pair in states.windows(2) {
            verification.assign(NODE, &pair[0], &pair[1], min_isr);
        }
        let witnesses = verification.comparison().into_iter();
        let witnesses = witnesses.flat_map(|comparison| &comparison.witnesses);
        witnesses.map(|id| id.0).collect()
    }

    fn end(epoch: i32, offset: i64) -> LogEnd {
        LogEnd {
            epoch: (epoch >= 0).then_some(LeaderEpoch(epoch)),
            offset: Offset(offset),
        }
    }

    fn at(seconds: u64) -> Instant {
        Instant(0) + Duration::from_secs(seconds)
    }

    #[test]
    fn a_restarted_replica_waits_for_those_that_were_electable() {
        let down = || state(-1, &[], &[1, 2]);
        assert_eq!(awaited(2, &[down(), state(1, &[1], &[2])]), [2]);
        assert_eq!(awaited(1, &[down(), state(1, &[1], &[])]), [2]);
        let without_elr = [state(-1, &[1, 3], &[]), state(1, &[1], &[])];
        assert_eq!(awaited(2, &without_elr), [3]);
        let before_catching_up = [state(2, &[2], &[1]), state(1, &[1], &[2])];
        assert_eq!(awaited(2, &before_catching_up), [2]);
    }

    #[test]
    fn no_other_election_waits() {
        let (down, joined) = (state(-1, &[], &[1, 2]), state(2, &[1, 2], &[]));
        let failover = [down.clone(), joined.clone(), state(1, &[1], &[2])];
        assert!(awaited(2, &failover).is_empty());
        assert!(awaited(2, &[joined, state(1, &[1], &[2])]).is_empty());
        let unclean = [state(-1, &[], &[2, 3]), state(1, &[1], &[])];
        assert!(awaited(1, &unclean).is_empty());
        let damaged_witness = [down, state(1, &[1], &[2]), state(1, &[1], &[])];
        assert!(awaited(2, &damaged_witness).is_empty());
    }

    #[test]
    fn the_epoch_decides_before_the_offset_unless_a_log_is_empty() {
        assert!(end(4, 90).exceeds(end(3, 100)) && !end(3, 100).exceeds(end(4, 90)));
        assert!(end(3, 101).exceeds(end(3, 100)) && !end(3, 100).exceeds(end(3, 100)));
        assert!(end(-1, 100).exceeds(end(3, 60)) && !end(3, 100).exceeds(end(-1, 100)));
    }

    #[test]
    fn a_restore_outlasts_the_timeout_while_the_witness_is_alive() {
        let witness = NodeId(2);
        let mut comparison = Comparison {
            witnesses: [witness].into(),
            ..Comparison::default()
        };
        comparison.wait(at(0), TIMEOUT, Offset(60));
        comparison.reports.insert(witness, (end(3, 100), at(9)));
        let mut examine = |seconds| {
            comparison.on_restore();
            comparison.examine(at(seconds), TIMEOUT, Some(end(3, 60)), false)
        };
        assert_eq!(examine(10), Outcome::Blocked(witness));
        assert_eq!(examine(19), Outcome::Waiting);
        assert_eq!(examine(20), Outcome::TimedOut);
    }

    #[test]
    fn a_transfer_outlasts_the_timeout_and_the_failure_of_its_source() {
        let mut comparison = Comparison {
            witnesses: [NodeId(2), NodeId(3)].into(),
            ..Comparison::default()
        };
        let mut examine = |seconds, reporter: Option<i32>, offset| {
            let report = reporter.map(|id| (NodeId(id), (end(3, 100), at(seconds))));
            comparison.reports.extend(report);
            comparison.wait(at(seconds), TIMEOUT, Offset(offset));
            let outcome = comparison.examine(at(seconds), TIMEOUT, Some(end(3, offset)), false);
            (outcome, comparison.source.map(|id| id.0))
        };
        assert_eq!(examine(0, None, 60), (Outcome::Waiting, None));
        assert_eq!(examine(8, Some(2), 60), (Outcome::NewSource, Some(2)));
        assert_eq!(examine(9, Some(3), 70), (Outcome::Waiting, Some(2)));
        assert_eq!(examine(18, Some(3), 70), (Outcome::NewSource, Some(3)));
        assert_eq!(examine(19, None, 70).0, Outcome::TimedOut);
        assert_eq!(examine(19, None, 100).0, Outcome::Confirmed(NodeId(2)));
    }
}
