//! Decides from the fetches of the other replicas when an elected replica may lead.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use trialog_base::collect::set_of;
use trialog_base::time::Instant;
use trialog_wire::ids::{NodeId, Offset};

use super::LogEnd;
use super::read_only::EpochRequest;
use crate::partition::Assignment;

/// A replica repeats its rejected fetch at least this often, whatever the timeout is.
const REPORT_INTERVAL_MAX: Duration = Duration::from_secs(2);

/// An elected replica's comparison with the others.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Comparison {
    /// All other replicas.
    pub(super) peers: BTreeSet<NodeId>,
    /// Those that were electable.
    pub(super) witnesses: BTreeSet<NodeId>,
    /// The log end in the last fetch of each peer, and the time of that fetch.
    pub(super) reports: BTreeMap<NodeId, (LogEnd, Instant)>,
    /// The peers whose logs could not be fetched, or do not continue the local one.
    dismissed: BTreeSet<NodeId>,
    transfer: Option<Transfer>,
    /// The time and the local log end of the first examination.
    start: Option<(Instant, Offset)>,
    /// From when until when enough peers were last present to commit without the others.
    committable: Option<(Instant, Instant)>,
    is_read_only: bool,
    /// `Some` once a read-only replica could lead, and needs a new leader epoch for that.
    pub(super) epoch_request: Option<EpochRequest>,
    /// An operator has given up the absent peers.
    is_wait_ended: bool,
}

/// The fetching of a longer log. Its time limit starts again whenever the local log changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Transfer {
    source: NodeId,
    until: Instant,
    last_end: Offset,
    /// Since the time limit last started, the log has had to wait for the object store.
    is_restoring: bool,
    /// Since then, the source has responded to a fetch. So a failure is not the network's.
    has_responded: bool,
}

/// The inputs of one examination.
pub(super) struct Examination<'a> {
    pub now: Instant,
    pub timeout: Duration,
    pub end: Offset,
    /// `None` while the log is not open, or has changes that are not synced.
    pub local: Option<LogEnd>,
    pub is_full: bool,
    /// The timeout does not run while all witnesses are absent.
    pub needs_witness: bool,
    /// The timeout runs only once so many peers are present.
    pub followers_min: usize,
    /// The peers that do not count as present.
    pub incomplete: &'a BTreeSet<NodeId>,
    /// Since when the cluster has already been waiting for a node.
    pub absent_since: &'a dyn Fn(NodeId) -> Option<Instant>,
}

/// The result of one examination.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The local log reaches that of a witness or, without one, those of all peers.
    Confirmed,
    TimedOut,
    /// The time is over, but only this broker or the network keeps the replica from fetching this peer's log.
    Blocked(NodeId),
    /// The time is over, but the replica must keep waiting. It serves consumers from now on.
    ReadOnly,
    /// The next examination is due at this time, or with the next report.
    Waiting(Option<Instant>),
}

impl Comparison {
    /// Starts to compare with the replicas that were electable when `node` was elected. An unclean
    /// election has none. `min_isr` is the effective `min.insync.replicas`.
    pub fn after_election(
        node: NodeId,
        old: &Assignment,
        new: &Assignment,
        min_isr: usize,
    ) -> Comparison {
        let mut witnesses = set_of(new.elr.iter().copied());
        // With a minimum of 1, the election itself clears the ELR.
        if old.elr.contains(&node) && new.isr.len() >= min_isr {
            witnesses.extend(&old.elr);
        }
        // Without the ELR feature, the last ISR outlasts its brokers.
        if old.isr.contains(&node) && old.leader == NodeId::NONE {
            witnesses.extend(&old.isr);
        }
        Comparison::new(witnesses)
    }

    /// Applies a change from `old` to `new`, after which `node` is still elected.
    pub fn reassign(&mut self, node: NodeId, old: &Assignment, new: &Assignment, min_isr: usize) {
        // Consumers validate their positions again in a new leader epoch.
        if new.leader_epoch != old.leader_epoch {
            self.is_read_only = false;
        }
        // The controller rejects a request that names an older partition epoch.
        if new.partition_epoch != old.partition_epoch {
            self.epoch_request = None;
        }
        // A broker leaves the ELR when it reports that it may have lost records.
        let has_left =
            |id: &NodeId| new.isr.len() < min_isr && old.elr.contains(id) && !new.elr.contains(id);
        self.witnesses.retain(|id| !has_left(id));
        self.set_peers(set_of(
            new.replicas.iter().copied().filter(|id| *id != node),
        ));
    }

    /// With a minimum of 1, no other replica need have the records of a sole ISR member. A read-only
    /// replica still needs its new epoch.
    pub fn is_needed(&self, min_isr: usize) -> bool {
        !self.witnesses.is_empty() || min_isr > 1 || self.is_read_only
    }

    fn new(witnesses: BTreeSet<NodeId>) -> Comparison {
        Comparison {
            witnesses,
            ..Comparison::default()
        }
    }

    /// The peer from which the replica fetches.
    pub fn source(&self) -> Option<NodeId> {
        Some(self.transfer?.source)
    }

    pub fn is_read_only(&self) -> bool {
        self.is_read_only
    }

    /// Ends the wait for the absent peers, as if it had timed out.
    pub(super) fn end_wait(&mut self) {
        self.is_wait_ended = true;
    }

    /// The peers that have reported a log without records, although the local one goes further.
    pub(super) fn empty_peers(&self, end: Offset) -> impl Iterator<Item = NodeId> {
        let reports = self.reports.iter();
        let empty = reports.filter(move |(_, (log, _))| log.epoch.is_none() && log.offset < end);
        empty.map(|(id, _)| *id)
    }

    /// The source has moved the missing records to the object store, and the log requests them.
    pub fn on_restore(&mut self) {
        if let Some(transfer) = &mut self.transfer {
            transfer.is_restoring = true;
        }
    }

    /// `peer` has responded to a fetch of this replica.
    pub fn on_response(&mut self, peer: NodeId) {
        if let Some(transfer) = self.transfer.as_mut().filter(|it| it.source == peer) {
            transfer.has_responded = true;
        }
    }

    /// Whether the source's log may displace local records. Any other peer may have an uncommitted
    /// tail of a later epoch than the committed records that it lacks.
    pub fn fetches_from_witness(&self) -> bool {
        self.source().is_some_and(|id| self.witnesses.contains(&id))
    }

    pub fn dismiss_source(&mut self) {
        let source = self.transfer.take().map(|transfer| transfer.source);
        self.dismissed.extend(source);
    }

    fn set_peers(&mut self, peers: BTreeSet<NodeId>) {
        self.witnesses.retain(|id| peers.contains(id));
        self.reports.retain(|id, _| peers.contains(id));
        self.transfer
            .take_if(|transfer| !peers.contains(&transfer.source));
        self.peers = peers;
    }

    /// The local log end at the first examination.
    pub(super) fn first_end(&self) -> Option<Offset> {
        Some(self.start?.1)
    }

    /// The peers whose logs can confirm the local one.
    pub fn awaited(&self) -> &BTreeSet<NodeId> {
        if self.witnesses.is_empty() {
            &self.peers
        } else {
            &self.witnesses
        }
    }

    /// The peers whose return a read-only replica waits for.
    pub(super) fn missing(&self) -> impl Iterator<Item = NodeId> {
        let awaited = self.awaited().iter().copied();
        awaited.filter(|id| self.witnesses.contains(id) || !self.reports.contains_key(id))
    }

    pub(super) fn is_reached(&self, id: NodeId, local: Option<LogEnd>) -> bool {
        let ends = self.reports.get(&id).zip(local);
        ends.is_some_and(|((end, _), local)| !end.exceeds(local))
    }

    /// Whether the peer may have records that the replica can still fetch.
    fn is_pending(&self, id: NodeId, input: &Examination) -> bool {
        !self.is_reached(id, input.local) && !self.dismissed.contains(&id)
    }

    /// A peer repeats its rejected fetch, so a silent one is down or unreachable.
    fn is_live(&self, id: NodeId, input: &Examination) -> bool {
        let silence_max = REPORT_INTERVAL_MAX.max(input.timeout / 4);
        let report = self.reports.get(&id);
        report.is_some_and(|(_, at)| input.now.since(*at) <= silence_max)
    }

    pub(super) fn examine(&mut self, input: &Examination) -> Outcome {
        let (started_at, _) = *self.start.get_or_insert((input.now, input.end));
        if input.timeout.is_zero() {
            return Outcome::TimedOut;
        }
        if self
            .witnesses
            .iter()
            .any(|id| self.is_reached(*id, input.local))
        {
            return Outcome::Confirmed;
        }
        if let Some(outcome) = self.continue_transfer(input) {
            self.committable = self.committable.map(|(since, _)| (since, input.now));
            return outcome;
        }
        let mut pending = Vec::from_iter(self.peers.iter().copied());
        pending.retain(|id| self.is_pending(*id, input));
        if self.witnesses.is_empty() && pending.is_empty() && self.dismissed.is_empty() {
            return Outcome::Confirmed;
        }
        let deadline = self.deadline(&pending, input);
        let is_overdue = deadline.is_some_and(|at| at <= input.now);
        // The tail of a peer that is no witness may conflict with a better log that is still awaited.
        pending
            .retain(|id| self.is_live(*id, input) && (is_overdue || self.witnesses.contains(id)));
        let rank = |id: &NodeId| {
            let (end, _) = self.reports[id];
            (self.witnesses.contains(id), end.epoch, end.offset)
        };
        if let Some(source) = pending.into_iter().max_by_key(rank) {
            let until = input.now + input.timeout;
            self.transfer = Some(Transfer {
                source,
                until,
                last_end: input.end,
                is_restoring: false,
                has_responded: false,
            });
            return Outcome::Waiting(Some(until));
        }
        match deadline {
            Some(_) if is_overdue => Outcome::TimedOut,
            None if !self.is_read_only => self.await_followers(started_at + input.timeout, input),
            Some(_) | None => Outcome::Waiting(deadline),
        }
    }

    /// `None` if no transfer is in progress. One that fails is given up, because its source may be
    /// the damaged replica.
    fn continue_transfer(&mut self, input: &Examination) -> Option<Outcome> {
        let mut transfer = self.transfer.take()?;
        if !self.is_live(transfer.source, input) || !self.is_pending(transfer.source, input) {
            return None;
        }
        let has_progress = std::mem::replace(&mut transfer.last_end, input.end) != input.end;
        let is_stuck = !has_progress && transfer.until <= input.now;
        let is_unreachable = !transfer.has_responded
            && (input.needs_witness && !self.is_wait_ended)
            && self.witnesses.contains(&transfer.source);
        let is_held_up = transfer.is_restoring || input.is_full || input.local.is_none();
        if is_stuck && !is_unreachable && !is_held_up {
            self.dismissed.insert(transfer.source);
            return None;
        }
        if has_progress || is_stuck {
            transfer.until = input.now + input.timeout;
            transfer.is_restoring = false;
            transfer.has_responded = false;
        }
        self.transfer = Some(transfer);
        Some(if is_stuck {
            Outcome::Blocked(transfer.source)
        } else {
            Outcome::Waiting(Some(transfer.until))
        })
    }

    /// When the wait for the silent ones of the `pending` peers ends; `None` while it has no end.
    fn deadline(&mut self, pending: &[NodeId], input: &Examination) -> Option<Instant> {
        if self.is_wait_ended {
            return Some(input.now);
        }
        if self.lacks_witness(input) || !self.has_enough_peers(input) {
            return None;
        }
        // After an interruption, the absent peers get their full time again.
        let silence_max = input.timeout + REPORT_INTERVAL_MAX;
        let current = self
            .committable
            .filter(|(_, until)| input.now.since(*until) <= silence_max);
        let since = current.map_or(input.now, |(since, _)| since);
        self.committable = Some((since, input.now));
        let awaited = pending
            .iter()
            .filter(|id| self.awaited().contains(id) && !self.is_live(**id, input));
        let starts = awaited.map(|id| match self.reports.get(id) {
            Some((_, reported_at)) => since.max(*reported_at),
            None => (input.absent_since)(*id).unwrap_or(since),
        });
        Some(starts.max().map_or(input.now, |at| at + input.timeout))
    }

    /// Whether only an absent witness can show that the local log is complete.
    fn lacks_witness(&self, input: &Examination) -> bool {
        let has_come = |id: &NodeId| self.is_live(*id, input) || self.dismissed.contains(id);
        input.needs_witness && !self.witnesses.is_empty() && !self.witnesses.iter().any(has_come)
    }

    /// Incomplete peers count only if no other is absent, because then there is none to wait for.
    fn has_enough_peers(&self, input: &Examination) -> bool {
        let is_live = |id: &&NodeId| self.is_live(**id, input);
        let complete = || self.peers.difference(input.incomplete);
        let present = if complete().all(|id| is_live(&id)) {
            self.peers.iter().filter(is_live).count()
        } else {
            complete().filter(is_live).count()
        };
        present >= input.followers_min
    }

    fn await_followers(&mut self, until: Instant, input: &Examination) -> Outcome {
        self.is_read_only = until <= input.now;
        if self.is_read_only {
            Outcome::ReadOnly
        } else {
            Outcome::Waiting(Some(until))
        }
    }
}

#[cfg(test)]
mod tests {
    use trialog_wire::ids::LeaderEpoch;

    use super::*;

    /// A comparison of node 1 with the nodes 2 and 3, with a timeout of 10 s.
    struct Case {
        comparison: Comparison,
        followers_min: usize,
        incomplete: BTreeSet<NodeId>,
        absent_since: Option<Instant>,
    }

    fn at(seconds: u64) -> Instant {
        Instant(0) + Duration::from_secs(seconds)
    }

    fn until(seconds: u64) -> Outcome {
        Outcome::Waiting(Some(at(seconds)))
    }

    fn end(offset: i64) -> LogEnd {
        LogEnd {
            epoch: Some(LeaderEpoch(3)),
            offset: Offset(offset),
        }
    }

    impl Case {
        fn new(witnesses: &[i32], followers_min: usize) -> Case {
            let mut comparison = Comparison::new(witnesses.iter().copied().map(NodeId).collect());
            comparison.set_peers([NodeId(2), NodeId(3)].into());
            Case {
                comparison,
                followers_min,
                incomplete: BTreeSet::new(),
                absent_since: None,
            }
        }

        /// `reports` has the log end of each peer that fetches now. Also returns the source.
        fn examine(
            &mut self,
            seconds: u64,
            local: i64,
            reports: &[(i32, i64)],
        ) -> (Outcome, Option<i32>) {
            for (id, offset) in reports {
                self.comparison
                    .reports
                    .insert(NodeId(*id), (end(*offset), at(seconds)));
            }
            let outcome = self.comparison.examine(&Examination {
                now: at(seconds),
                timeout: Duration::from_secs(10),
                end: Offset(local),
                local: Some(end(local)),
                is_full: false,
                needs_witness: self.followers_min > 0,
                followers_min: self.followers_min,
                incomplete: &self.incomplete,
                absent_since: &|_| self.absent_since,
            });
            (outcome, self.comparison.source().map(|id| id.0))
        }
    }

    #[test]
    fn a_lagging_peer_does_not_replace_the_witness() {
        let mut case = Case::new(&[2], 1);
        assert_eq!(case.examine(0, 60, &[(3, 40)]), (until(10), None));
        assert_eq!(case.examine(10, 60, &[(3, 40)]).0, Outcome::ReadOnly);
        assert_eq!(case.examine(500, 60, &[(3, 40)]).0, Outcome::Waiting(None));
        assert!(case.comparison.missing().eq([NodeId(2)]));
        assert_eq!(case.examine(501, 60, &[(2, 100)]), (until(511), Some(2)));
        // The witness fails during the transfer.
        assert_eq!(case.examine(600, 70, &[(3, 40)]).0, Outcome::Waiting(None));
        assert_eq!(case.examine(700, 70, &[(2, 100)]), (until(710), Some(2)));
        assert_eq!(case.examine(701, 100, &[]).0, Outcome::Confirmed);
    }

    #[test]
    fn one_witness_is_enough() {
        let mut case = Case::new(&[2, 3], 1);
        assert_eq!(case.examine(0, 60, &[(3, 60)]).0, Outcome::Confirmed);
    }

    #[test]
    fn a_witness_whose_log_cannot_be_fetched_is_given_up_only_if_it_responds() {
        let mut case = Case::new(&[2], 1);
        assert_eq!(case.examine(0, 60, &[(2, 100)]), (until(10), Some(2)));
        let unreachable = (Outcome::Blocked(NodeId(2)), Some(2));
        assert_eq!(case.examine(10, 60, &[(2, 100)]), unreachable);
        case.comparison.on_response(NodeId(2));
        assert_eq!(case.examine(20, 60, &[(2, 100)]), (Outcome::TimedOut, None));
    }

    #[test]
    fn without_a_witness_the_timeout_runs_only_once_the_replica_could_commit() {
        let mut case = Case::new(&[], 1);
        assert_eq!(case.examine(0, 60, &[]), (until(10), None));
        assert_eq!(case.examine(10, 60, &[]), (Outcome::ReadOnly, None));
        assert_eq!(case.examine(500, 60, &[(3, 80)]), (until(510), None));
        assert_eq!(case.examine(510, 60, &[]), (Outcome::Waiting(None), None));
        assert_eq!(case.examine(600, 60, &[(3, 80)]), (until(610), None));
        assert_eq!(case.examine(610, 60, &[(3, 80)]), (until(620), Some(3)));
        assert_eq!(case.examine(611, 80, &[]), (Outcome::TimedOut, None));
    }

    #[test]
    fn an_incomplete_peer_starts_no_timeout_but_an_operator_ends_the_wait() {
        let mut case = Case::new(&[], 1);
        case.incomplete.insert(NodeId(3));
        assert_eq!(case.examine(0, 60, &[(3, 70)]), (until(10), None));
        assert_eq!(case.examine(10, 60, &[(3, 70)]).0, Outcome::ReadOnly);
        assert_eq!(case.examine(99, 60, &[(3, 70)]).0, Outcome::Waiting(None));
        case.comparison.end_wait();
        assert_eq!(case.examine(99, 60, &[]), (until(109), Some(3)));
        assert_eq!(case.examine(100, 70, &[]), (Outcome::TimedOut, None));
    }

    #[test]
    fn incomplete_peers_suffice_if_no_other_is_absent() {
        let mut case = Case::new(&[], 1);
        case.incomplete.extend([NodeId(2), NodeId(3)]);
        assert_eq!(case.examine(0, 60, &[(3, 10)]), (until(10), None));
        assert_eq!(case.examine(10, 60, &[(3, 10)]).0, Outcome::TimedOut);
    }

    #[test]
    fn only_a_log_without_records_is_empty() {
        let mut case = Case::new(&[], 1);
        case.examine(0, 60, &[(2, 10)]);
        let empty = LogEnd {
            epoch: None,
            offset: Offset(0),
        };
        case.comparison.reports.insert(NodeId(3), (empty, at(0)));
        let empty_peers = |end| Vec::from_iter(case.comparison.empty_peers(Offset(end)));
        assert_eq!(empty_peers(60), [NodeId(3)]);
        assert_eq!(empty_peers(0), [], "the partition has no record");
    }

    #[test]
    fn without_a_witness_every_peer_counts() {
        let mut case = Case::new(&[], 1);
        assert_eq!(case.examine(0, 0, &[(3, 40)]), (until(10), None));
        assert_eq!(case.examine(2, 0, &[(2, 100)]), (until(12), Some(2)));
        assert_eq!(case.examine(3, 100, &[]), (Outcome::Confirmed, None));
    }

    #[test]
    fn an_absent_node_is_waited_for_once() {
        let mut case = Case::new(&[2], 0);
        case.absent_since = Some(at(1));
        assert_eq!(case.examine(10, 60, &[]), (until(11), None));
        assert_eq!(case.examine(11, 60, &[]), (Outcome::TimedOut, None));
    }

    #[test]
    fn a_restore_outlasts_the_timeout_while_the_witness_is_alive() {
        let mut case = Case::new(&[2], 0);
        case.examine(0, 60, &[(2, 100)]);
        case.comparison.on_restore();
        assert_eq!(
            case.examine(10, 60, &[(2, 100)]).0,
            Outcome::Blocked(NodeId(2))
        );
        case.comparison.on_restore();
        assert_eq!(case.examine(19, 60, &[]).0, until(20));
        assert_eq!(case.examine(20, 60, &[]).0, Outcome::TimedOut);
    }

    #[test]
    fn a_transfer_outlasts_the_timeout_and_the_failure_of_its_source() {
        let mut case = Case::new(&[2, 3], 0);
        assert_eq!(case.examine(0, 60, &[]), (until(10), None));
        assert_eq!(case.examine(8, 60, &[(2, 100)]), (until(18), Some(2)));
        assert_eq!(case.examine(9, 70, &[(3, 100)]), (until(19), Some(2)));
        assert_eq!(case.examine(18, 70, &[(3, 100)]), (until(28), Some(3)));
        assert_eq!(case.examine(28, 70, &[(3, 100)]), (Outcome::TimedOut, None));
        assert_eq!(case.examine(28, 100, &[]).0, Outcome::Confirmed);
    }
}
