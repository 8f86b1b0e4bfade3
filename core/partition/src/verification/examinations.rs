//! Feeds the comparisons of a broker with fetches and time, and acts on their outcomes.

use std::collections::BTreeSet;
use std::time::Duration;

use trialog_base::config::topic_key;
use trialog_base::decision;
use trialog_base::decision::Subject;
use trialog_base::event::{ClusterEvent, Event, Level};
use trialog_base::io::{Cx, Wake};
use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_base::trigger::Trigger;
use trialog_extension::balance::Reason;
use trialog_metadata::{Image, Resource};
use trialog_wire::ids::{LogId, NodeId, Offset, Uuid};

use super::comparison::{Examination, Outcome};
use super::{LogEnd, Standing};
use crate::fetch::FetchPosition;
use crate::instrumentation::{Mark, Mutant};
use crate::{LocalLogs, Partition};

/// The most partitions that one call of [`LocalLogs::verify_leaders`] examines.
const CHUNK: usize = 500;

/// When each comparison or handover must be examined.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Examinations {
    due: BTreeSet<LogId>,
    /// An entry may outlast its comparison.
    deadlines: BTreeSet<(Instant, LogId)>,
}

impl Examinations {
    pub fn request(&mut self, log: LogId) {
        self.due.insert(log);
    }

    pub fn schedule(&mut self, at: Instant, log: LogId) {
        self.deadlines.insert((at, log));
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
    /// Records the position in a rejected fetch of `follower`, if `log` compares with that replica.
    pub fn on_rejected_fetch(
        &mut self,
        cx: &mut Cx,
        log: LogId,
        (follower, broker_epoch): (NodeId, i64),
        position: FetchPosition,
    ) {
        let Some(partition) = self.partitions.of_mut(log) else {
            return;
        };
        // The follower may have registered with an empty disk, and so have left the ELR, in
        // metadata that this replica has not applied yet. It repeats its fetch.
        let state = (self.image.topics).partition(partition.topic_id, partition.index.0);
        let is_metadata_behind = broker_epoch > self.image.broker_epoch(follower)
            || state.is_none_or(|state| {
                state.partition_epoch != partition.assignment().partition_epoch
            });
        let epoch = partition.assignment().leader_epoch;
        let committed = partition.high_watermark();
        let Some(comparison) = partition.comparison_mut() else {
            return;
        };
        // This epoch has no record yet. No checksum covers a batch's epoch, so such a report comes
        // from a damaged log, and must not make this replica truncate.
        let is_plausible = position.last_fetched_epoch < Some(epoch);
        if position.current_leader_epoch != Some(epoch)
            || !comparison.peers.contains(&follower)
            || !is_plausible
            || is_metadata_behind
        {
            return;
        }
        // A witness has all committed records, so this replica was emptied or is damaged.
        let lacks_committed = position.offset < committed;
        mutate!(cx.mutants, Mutant::TrustEmptiedWitness if comparison.witnesses.contains(&follower)
            => let lacks_committed = false);
        if lacks_committed {
            comparison.witnesses.remove(&follower);
        }
        mutate!(cx.mutants, Mutant::TrustAnyWitness if !comparison.witnesses.contains(&follower)
            => comparison.witnesses.insert(follower));
        // Only a witness could take over from a replica that goes offline.
        let has_records = (Offset(0)..position.offset).contains(&position.log_start);
        let compares_start = has_records && !comparison.witnesses.is_empty();
        mutate!(cx.mutants, Mutant::SpreadRemovedHead => let compares_start = false);
        if compares_start {
            self.store.compare_start(cx, log, position.log_start);
        }
        let end = LogEnd {
            epoch: position.last_fetched_epoch,
            offset: position.offset,
        };
        comparison.reports.insert(follower, (end, cx.now.mono));
        let is_witness = comparison.witnesses.contains(&follower);
        decision!(
            cx.out,
            Subject::partition(&partition.topic, partition.index),
            if is_witness {
                "compares its log with that of a witness"
            } else {
                "compares its log with that of a replica that is no witness"
            },
            "it must verify its log before it leads",
            follower,
            follower_end = end.offset,
            last_fetched_epoch = end.epoch,
            high_watermark = committed,
            elr = partition.assignment().elr
        );
        self.partitions.examinations.request(log);
        cx.wake(Trigger::Follow);
    }

    /// Whether the leader of `log` hands over to `follower`, instead of having it truncate.
    ///
    /// With two replicas, a leader can be alone for days. It keeps the records that it has taken with
    /// `acks=1`, because the witness's tail is most likely uncommitted. But a write does not undo a
    /// handover that has begun: the successor would truncate its tail, and could still be elected.
    pub fn yields_to(
        &mut self,
        cx: &mut Cx,
        log: LogId,
        follower: NodeId,
        broker_epoch: i64,
        position: FetchPosition,
    ) -> bool {
        let Some(partition) = self.partitions.of_mut(log) else {
            return false;
        };
        let end = match partition.standing() {
            Some(Standing::Provisional { passed_over, .. })
                if passed_over == Some((follower, broker_epoch)) =>
            {
                return false;
            }
            Some(Standing::Provisional { end, .. } | Standing::HandingOver { end, .. }) => end,
            Some(Standing::Verified) | None => return false,
        };
        let other = LogEnd {
            epoch: position.last_fetched_epoch,
            offset: position.offset,
        };
        let is_successor = partition.successor() == Some(follower);
        mutate!(cx.mutants, Mutant::TruncateSuccessorAfterWrite if is_successor
            => let is_successor = false);
        let yields = partition.assignment().elr.contains(&follower)
            && other.exceeds(end)
            && other.epoch < Some(partition.assignment().leader_epoch)
            && (is_successor
                || followers_min(cx, self.image, partition) > 0
                || partition.written() == end.offset);
        mutate!(cx.mutants, Mutant::IgnoreLateWitness => let yields = false);
        decision!(
            cx.out,
            Subject::partition(&partition.topic, partition.index),
            if yields {
                "hands over its leadership"
            } else {
                "has a diverging follower truncate"
            },
            "an unverified leader yields only to a witness with a longer log",
            follower,
            follower_end = other.offset,
            follower_last_epoch = other.epoch,
            unverified_end = end.offset,
            last_epoch = end.epoch,
            end = partition.written(),
            elr = partition.assignment().elr
        );
        if yields {
            self.hand_over(cx, log, end, follower);
            self.partitions.review(log);
            cx.wake(Trigger::Follow);
        }
        yields
    }

    /// Examines a chunk of the comparisons and handovers that are due. `absent_since` returns the
    /// time since which the quorum has waited for a node. True if a replica has begun to lead or to
    /// serve reads, has another source, or has given up a handover.
    pub fn verify_leaders(
        &mut self,
        cx: &mut Cx,
        has_controller: bool,
        absent_since: &dyn Fn(NodeId) -> Option<Instant>,
    ) -> bool {
        let role = |partition: &Partition| {
            (
                partition.leads(),
                partition.is_read_only(),
                partition.follows(),
                partition.successor(),
            )
        };
        let mut has_changed = false;
        for _ in 0..cx.chunks.items(CHUNK) {
            let Some(log) = self.partitions.examinations.next(cx.now.mono) else {
                break;
            };
            let before = self.partitions.of(log).map(role);
            self.examine(cx, log, absent_since);
            self.check_handover(cx, log, has_controller);
            if self.partitions.of(log).map(role) != before {
                self.partitions.review(log);
                has_changed = true;
            }
        }
        has_changed
    }

    fn examine(
        &mut self,
        cx: &mut Cx,
        log: LogId,
        absent_since: &dyn Fn(NodeId) -> Option<Instant>,
    ) -> Option<()> {
        let partition = self.partitions.of_mut(log)?;
        let view = self
            .store
            .view(log)
            .filter(|view| !view.health.is_offline())?;
        // A full disk can still roll back the records that are not synced.
        let is_settled =
            partition.is_open() && !partition.is_truncating() && view.acknowledged == view.end;
        let (image, topic, index) = (self.image, partition.topic.clone(), partition.index);
        let overrides = image.config(&Resource::topic(topic.clone()));
        let permits_loss = self
            .config
            .topic_value(topic_key::UNCLEAN_LEADER_ELECTION_ENABLE, overrides);
        let followers_min = if permits_loss {
            0
        } else {
            followers_min(cx, image, partition)
        };
        let needs_witness = !permits_loss && needs_witness(cx, image, partition);
        mutate!(cx.mutants, Mutant::LeadAloneAfterTimeout => let followers_min = 0);
        mutate!(cx.mutants, Mutant::LeadAloneAfterTimeout => let needs_witness = false);
        mutate!(cx.mutants, Mutant::LeadWithoutWitness => let needs_witness = false);
        let min_isr = partition.effective_min_isr();
        mutate!(cx.mutants, Mutant::LeadAloneAtMinimumOfThree if min_isr > 2
            => let followers_min = 0);
        mutate!(cx.mutants, Mutant::LeadAloneAtMinimumOfThree if min_isr > 2
            => let needs_witness = false);
        let state = image.topics.partition(partition.topic_id, index.0)?;
        let comparison = partition.comparison_mut()?;
        let is_lost = |id: &NodeId| state.directory(*id) == Some(Uuid::LOST);
        comparison.witnesses.retain(|id| !is_lost(id));
        let peers = comparison.peers.iter().copied();
        let incomplete: BTreeSet<NodeId> = peers
            .filter(|id| is_lost(id) || state.adding_replicas.contains(&id.0))
            .chain(comparison.empty_peers(view.end))
            .filter(|id| !comparison.witnesses.contains(id))
            .collect();
        mutate!(cx.mutants, Mutant::CountIncompleteReplica => let incomplete = BTreeSet::new());
        let timeout_ms = self.config.trialog_leader_verification_timeout_ms();
        let input = Examination {
            now: cx.now.mono,
            timeout: Duration::from_millis(timeout_ms.unsigned_abs()),
            end: view.end,
            local: is_settled
                .then(|| LogEnd::of(self.store, log, view.health.gap.unwrap_or(view.end))),
            is_full: self.store.is_full(view.dir),
            needs_witness,
            followers_min,
            incomplete: &incomplete,
            absent_since: &|id| absent_since(id).filter(|_| !image.is_unfenced(id.0)),
        };
        let mut outcome = comparison.examine(&input);
        mutate!(cx.mutants, Mutant::TrustLastKnownLeader if comparison.witnesses.is_empty()
            => let permits_loss = true);
        if comparison.witnesses.is_empty() && permits_loss {
            outcome = Outcome::Confirmed;
        }
        mutate!(cx.mutants, Mutant::LeadWhileBlocked if matches!(outcome, Outcome::Blocked(_))
            => outcome = Outcome::TimedOut);
        mutate!(cx.mutants, Mutant::LeadUnverified => outcome = Outcome::Confirmed);
        mutate!(cx.mutants, Mutant::LeadUnverifiedAtMinimumOfOne if min_isr == 1
            => outcome = Outcome::Confirmed);
        mutate!(cx.mutants, Mutant::IgnoreLongerLog if comparison.source().is_some()
            => outcome = Outcome::Confirmed);
        let next = match outcome {
            Outcome::Confirmed | Outcome::TimedOut => {
                if !self.partitions.await_new_epoch(cx, log) {
                    self.lead(cx, log, outcome, &input);
                }
                return Some(());
            }
            Outcome::Waiting(next) => next?,
            Outcome::Blocked(source) => {
                let message = format!(
                    "{topic}-{index} is unavailable: this replica must first fetch the records of broker {source}, but it cannot reach that broker, its disk is full or slow, or the object store is unavailable. Correct that, or stop this broker so that another replica is elected"
                );
                note(cx, Level::Warn, message);
                input.now + input.timeout
            }
            Outcome::ReadOnly => {
                cx.out.mark(Mark::LeaderReadOnly);
                let missing = Vec::from_iter(comparison.missing().map(|id| id.to_string()));
                let awaited = if missing.is_empty() {
                    "another replica".to_owned()
                } else {
                    format!("broker {}", missing.join(" or "))
                };
                let message = format!(
                    "{topic}-{index} is read-only until {awaited} returns, because this replica has not compared its log since its restart. Consumer groups may wait too. If that broker is lost for good, run `trialog cluster elect --unclean`"
                );
                note(cx, Level::Warn, message);
                return None;
            }
        };
        self.partitions.examinations.schedule(next, log);
        Some(())
    }

    fn lead(
        &mut self,
        cx: &mut Cx,
        log: LogId,
        outcome: Outcome,
        input: &Examination,
    ) -> Option<()> {
        let partition = self.partitions.of_mut(log)?;
        let (topic, index, end) = (partition.topic.clone(), partition.index, input.end);
        let min_isr = partition.effective_min_isr();
        let comparison = partition.comparison_mut()?;
        decision!(
            cx.out,
            Subject::partition(&topic, index),
            "starts to lead after a restart",
            if outcome == Outcome::TimedOut {
                "the comparison of logs has timed out"
            } else {
                "the other replicas confirm its log"
            },
            end,
            witnesses = comparison.witnesses,
            reported_by = Vec::from_iter(comparison.reports.keys()),
            reported_ends = Vec::from_iter(comparison.reports.values().map(|(end, _)| end.offset)),
            incomplete = input.incomplete,
            needs_witness = input.needs_witness,
            followers_min = input.followers_min,
            min_isr,
            was_read_only = comparison.is_read_only(),
            disk_full = input.is_full
        );
        if let Some(first) = comparison.first_end().filter(|first| *first < end) {
            cx.out.mark(Mark::TailAdopted);
            let last = end.0 - 1;
            let message = format!(
                "{topic}-{index}: fetched the offsets {first} to {last} before leading, because the log of another replica was longer"
            );
            note(cx, Level::Info, message);
        }
        if outcome == Outcome::TimedOut {
            let awaited = comparison.awaited().iter().copied();
            let awaited = awaited.filter(|id| !comparison.is_reached(*id, input.local));
            cx.out.mark(Mark::LedUnverified);
            cx.out.event(Event::Cluster(ClusterEvent::LeaderUnverified {
                topic,
                partition: index,
                end,
                awaited: awaited.collect(),
            }));
        }
        let expects_witness = outcome == Outcome::TimedOut
            && !input.timeout.is_zero()
            && !partition.assignment().elr.is_empty();
        let standing = match input.local.filter(|_| expects_witness) {
            Some(end) => Standing::provisional(end),
            None => Standing::Verified,
        };
        // A witness may have reported commits that this replica has not fetched.
        partition.forget_commits_beyond(end);
        partition.begin_leading(standing, end, input.now);
        if partition.is_open() {
            let epoch = partition.assignment().leader_epoch;
            self.store
                .note_high_watermark(log, partition.high_watermark());
            self.store.begin_epoch(cx, log, epoch);
        }
        Some(())
    }
}

/// Whether every committed record is on a second replica, which is worth waiting for. The other
/// replica of a pair is not, once self-healing replaces it.
fn needs_witness(cx: &mut Cx, image: &Image, partition: &Partition) -> bool {
    let is_pair = partition.assignment().replicas.len() == 2;
    partition.effective_min_isr() > 1 && (is_pair || followers_min(cx, image, partition) > 0)
}

/// The followers that a commit needs, but never all: a dead broker that was not electable must not
/// stop the producers that use `acks=1`.
///
/// The target of a move is one of the followers, because the leader could commit with it alone. So
/// the leader of a pair waits for the other replica during a move. It does not wait for a replica
/// that self-healing replaces as dead: that has been offline for the whole delay, and no operator watches.
fn followers_min(cx: &mut Cx, image: &Image, partition: &Partition) -> usize {
    let dead = usize::from(replaces_dead_broker(image, partition));
    mutate!(cx.mutants, Mutant::AwaitReplacedBroker if dead > 0 => let dead = 0);
    let followers = (partition.assignment().replicas.len()).saturating_sub(1 + dead);
    partition
        .effective_min_isr()
        .min(followers)
        .saturating_sub(1)
}

fn replaces_dead_broker(image: &Image, partition: &Partition) -> bool {
    let state = (image.topics).partition(partition.topic_id, partition.index.0);
    let Some(state) = state.filter(|state| !state.adding_replicas.is_empty()) else {
        return false;
    };
    image.balance_state().running.iter().any(|running| {
        let step = &running.step;
        step.reason == Reason::DeadBroker
            && (step.topic_id, step.index) == (partition.topic_id, partition.index.0)
            && state.is_in_move(step)
            && step.removed() != Some(state.leader.0)
    })
}

fn note(cx: &mut Cx, level: Level, message: String) {
    cx.out.event(Event::Note { level, message });
}

#[cfg(test)]
mod tests;
