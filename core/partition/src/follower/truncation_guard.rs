//! Keeps a follower from discarding records that may be committed, unless an unclean election or a
//! topic setting permits the loss. Apache Kafka's follower truncates anyway.
//!
//! An intact, cleanly elected leader has every committed record. A damaged one may lack some if it
//! led without a witness (`verification`), and this follower may then hold the last copy:
//!
//! - A witness that comes late sets its conflicting tail aside before it truncates. Its stored high
//!   watermark trails the last acknowledgement, so it cannot know that the tail was uncommitted.
//! - So does any follower of the last known leader, and one that has missed elections because it
//!   caught up from a metadata snapshot.
//! - So does an elected replica whose witness has a later epoch, because that disk may have been
//!   rolled back to uncommitted records.
//! - Any other follower does not truncate below its high watermark. Neither does a witness that is
//!   still in the ELR: nothing was committed since, so it can lead without a loss.

use std::collections::BTreeMap;
use std::time::Duration;

use trialog_base::config::{Config, topic_key};
use trialog_base::event::{ClusterEvent, Event, Level};
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_log::LogStore;
use trialog_metadata::{self as metadata, Delta, Image, Resource};
use trialog_wire::ids::{LeaderEpoch, LogId, NodeId, Offset, Uuid};

use super::tail_copy::Tail;
use super::{Partition, TAIL_FILE_PREFIX};
use crate::instrumentation::Mutant;

/// How long a witness with a conflicting tail waits for another witness to join the ISR. After a
/// power loss without damage one does, and the tail needs no copy.
const WITNESS_WAIT: Duration = Duration::from_secs(3);

/// What a follower does with a tail that its leader lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Decision {
    Truncate,
    /// It copies the tail, and then truncates.
    SetAside,
    /// It keeps the tail, and fetches again later.
    Keep,
}

/// The elections that this broker has seen in the metadata log since it was last in each ISR.
#[derive(Clone, Debug, Default)]
pub struct TruncationGuard {
    /// By topic and partition. A partition whose ISR works has no entry.
    elections: BTreeMap<Uuid, BTreeMap<i32, Elections>>,
    /// The leader epoch in which missing committed records of each log were last reported.
    reported: BTreeMap<LogId, LeaderEpoch>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Elections {
    /// The last leader epoch in which the leader was recovering from an unclean election.
    unclean: Option<LeaderEpoch>,
    /// While this broker is electable: the replicas that could be elected without having caught up.
    restarted: Vec<i32>,
    /// Set once such a replica is elected: its other witnesses. When one of them joins the ISR, the
    /// leader has its committed records, or that witness has set them aside.
    witnesses: Option<Vec<i32>>,
    /// When this broker stops waiting for that.
    wait_until: Option<Instant>,
    /// While the partition has no leader: the one that is elected if no replica stays electable.
    last_leader: Option<i32>,
    /// A leader may have led unverified since this broker was last in sync, though it was no witness.
    has_doubt: bool,
}

impl Elections {
    fn note(&mut self, node: NodeId, state: &metadata::Partition) {
        let has_leader = state.leader != NodeId::NONE;
        let is_in_isr = state.isr.contains(&node.0);
        if is_in_isr {
            // An in-sync replica has already truncated for every earlier election.
            self.unclean = None;
            self.has_doubt = false;
        } else if state.leader_recovery_state != 0 {
            self.unclean = Some(state.leader_epoch);
            self.has_doubt |= self.last_leader == Some(state.leader.0);
        }
        self.last_leader = state
            .last_known_elr
            .first()
            .copied()
            .filter(|_| !has_leader);
        let is_vouched = |witnesses: &mut Vec<i32>| {
            has_leader && (is_in_isr || witnesses.iter().any(|id| state.isr.contains(id)))
        };
        self.witnesses.take_if(is_vouched);
        if self.restarted.contains(&state.leader.0) && !is_in_isr {
            let earlier = self.witnesses.take();
            self.restarted.retain(|id| {
                ![node.0, state.leader.0].contains(id)
                    && earlier.as_ref().is_none_or(|earlier| earlier.contains(id))
            });
            self.witnesses = Some(std::mem::take(&mut self.restarted));
        }
        self.wait_until = self.wait_until.filter(|_| self.witnesses.is_some());
        self.restarted.clear();
        if is_in_isr || state.elr.contains(&node.0) {
            // Without the ELR feature, the last ISR outlasts its brokers.
            let last_isr = state.isr.iter().filter(|_| !has_leader);
            self.restarted.extend(state.elr.iter().chain(last_isr));
        }
    }
}

impl TruncationGuard {
    /// Records the elections in a batch of metadata records. The image has only their result.
    pub fn note(&mut self, node: NodeId, image: &Image, delta: &Delta) {
        for &(topic, index) in &delta.partitions {
            let Some(state) = image.topics.partition(topic, index) else {
                continue;
            };
            let known = self.elections.get_mut(&topic);
            let known = known.and_then(|partitions| partitions.remove(&index));
            let mut elections = known.unwrap_or_default();
            elections.note(node, state);
            if elections != Elections::default() {
                let partitions = self.elections.entry(topic).or_default();
                partitions.insert(index, elections);
            }
        }
        for topic in &delta.topics_removed {
            self.elections.remove(&topic.id);
        }
    }

    /// A snapshot with these changes replaces the image. Call it before [`TruncationGuard::note`].
    pub fn on_snapshot(&mut self, node: NodeId, image: &Image, delta: &Delta) {
        for &(topic, index) in &delta.partitions {
            let state = image.topics.partition(topic, index);
            if state.is_some_and(|state| {
                state.replicas.contains(&node.0) && !state.isr.contains(&node.0)
            }) {
                let partitions = self.elections.entry(topic).or_default();
                partitions.entry(index).or_default().has_doubt = true;
            }
        }
    }

    /// The replica of `log` has left this broker.
    pub(super) fn forget(&mut self, log: LogId) {
        self.reported.remove(&log);
    }

    /// Decides about the records of `partition` from offset `to` on. Reports committed ones once
    /// per leader epoch.
    pub(super) fn decide(
        &mut self,
        cx: &mut Cx,
        store: &LogStore,
        settings: (&Config, &Image),
        partition: &Partition,
        to: Offset,
    ) -> Decision {
        let node = NodeId(settings.0.node_id());
        let is_committed = self.loses_committed(store, settings, partition, to);
        mutate!(cx.mutants, Mutant::TruncateCommitted => let is_committed = false);
        if partition.is_verifying() {
            // A witness that lacks committed records is damaged, and the comparison times out.
            return if is_committed {
                Decision::Keep
            } else {
                Decision::SetAside
            };
        }
        let elections = self.elections.get_mut(&partition.topic_id);
        let elections = elections.and_then(|partitions| partitions.get_mut(&partition.index.0));
        let has_doubt = elections.as_ref().is_some_and(|known| known.has_doubt);
        let is_late = elections
            .as_ref()
            .is_some_and(|known| known.witnesses.is_some());
        mutate!(cx.mutants, Mutant::DiscardTailOfLateWitness => let is_late = false);
        let late = elections.filter(|_| is_late);
        if is_committed {
            let decision = if late.is_none() || partition.assignment().elr.contains(&node) {
                Decision::Keep
            } else {
                Decision::SetAside
            };
            self.report_committed(cx, partition, to, decision);
            return decision;
        }
        let Some(elections) = late else {
            return if has_doubt {
                Decision::SetAside
            } else {
                Decision::Truncate
            };
        };
        let now = cx.now.mono;
        let has_others = elections.witnesses.iter().flatten().next().is_some();
        if has_others && now < *elections.wait_until.get_or_insert(now + WITNESS_WAIT) {
            Decision::Keep
        } else {
            Decision::SetAside
        }
    }

    /// Whether a truncation to `to` removes committed records, and nothing permits that.
    fn loses_committed(
        &self,
        store: &LogStore,
        (config, image): (&Config, &Image),
        partition: &Partition,
        to: Offset,
    ) -> bool {
        let (log, committed) = (partition.log, partition.high_watermark());
        let Some(view) = store
            .view(log)
            .filter(|view| to < committed && view.log_start < view.end)
        else {
            return false;
        };
        let last = committed.previous();
        let elections = self.elections.get(&partition.topic_id);
        let unclean = elections.and_then(|partitions| partitions.get(&partition.index.0)?.unclean);
        let overrides = image.config(&Resource::topic(partition.topic.clone()));
        let is_permitted = unclean
            .is_some_and(|epoch| epoch > store.epoch_at(log, last.max(view.log_start)))
            || view.config.has_relaxed_flush()
            || config.topic_value(topic_key::UNCLEAN_LEADER_ELECTION_ENABLE, overrides);
        !is_permitted
    }

    fn report_committed(
        &mut self,
        cx: &mut Cx,
        partition: &Partition,
        first: Offset,
        decision: Decision,
    ) {
        let assignment = partition.assignment();
        let (leader, epoch) = (assignment.leader, assignment.leader_epoch);
        if self.reported.insert(partition.log, epoch) == Some(epoch) {
            return;
        }
        let last = partition.high_watermark().previous();
        cx.out
            .event(Event::Cluster(ClusterEvent::CommittedRecordsMissing {
                topic: partition.topic.clone(),
                partition: partition.index,
                leader,
                first,
                last,
            }));
        if decision == Decision::Keep {
            let message = format!(
                "{}-{}: leader {leader} lacks the committed offsets {first} to {last}: its disk was rolled back, or it won an unclean election while this broker was down. This replica keeps those records and stops replicating. To discard them, set unclean.leader.election.enable=true on the topic until this replica is in sync. To serve them again and lose everything written since, stop broker {leader}, and run an unclean leader election if no other replica takes over",
                partition.topic, partition.index
            );
            let level = Level::Error;
            cx.out.event(Event::Note { level, message });
        }
    }
}

/// Notifies the operator of the files that hold `tail`.
pub(super) fn report_set_aside(cx: &mut Cx, partition: &Partition, tail: Tail) {
    let (level, status) = if tail.from < partition.high_watermark() {
        (Level::Error, "Some of them were committed")
    } else {
        (
            Level::Info,
            "They were not committed, unless that broker's disk is damaged",
        )
    };
    let source = partition.follows().unwrap_or(NodeId::NONE);
    let (other, cause) = match partition.is_verifying() {
        true => (
            format!("broker {source}"),
            "but has records of a later leader epoch",
        ),
        false => (
            format!("leader {source}"),
            "and may have been elected without comparing its log",
        ),
    };
    let message = format!(
        "{}-{}: {other} lacks the offsets {} to {} of this replica, {cause}. {status}. They are truncated, and kept in the files {TAIL_FILE_PREFIX}*-{} of the partition's directory. Read those with `trialog dump`, and then remove them",
        partition.topic,
        partition.index,
        tail.from,
        tail.end.0 - 1,
        tail.epoch
    );
    cx.out.event(Event::Note { level, message });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{in_step, replica};

    /// The other witnesses that node 1 knows after these states of leader, ISR and ELR.
    fn witnesses(states: &[(i32, &[i32], &[i32])]) -> Option<Vec<i32>> {
        let mut elections = Elections::default();
        for (leader, isr, elr) in states {
            let state = metadata::Partition {
                replicas: vec![1, 2, 3],
                directories: Vec::new(),
                isr: isr.to_vec(),
                leader: NodeId(*leader),
                leader_recovery_state: 0,
                leader_epoch: LeaderEpoch(1),
                partition_epoch: 2,
                removing_replicas: Vec::new(),
                adding_replicas: Vec::new(),
                elr: elr.to_vec(),
                last_known_elr: Vec::new(),
            };
            elections.note(NodeId(1), &state);
        }
        elections.witnesses
    }

    #[test]
    fn a_tail_matters_until_a_witness_has_joined_the_restarted_leader() {
        let (down, elected) = ((-1, &[][..], &[1, 2, 3][..]), (2, &[2][..], &[1, 3][..]));
        assert_eq!(witnesses(&[down, elected]), Some(vec![3]));
        assert_eq!(witnesses(&[down, elected, (2, &[2, 3], &[])]), None);
        assert_eq!(witnesses(&[down, elected, (2, &[1, 2], &[])]), None);
        let lagging_joins = [
            (-1, &[][..], &[1, 2][..]),
            (2, &[2], &[1]),
            (2, &[2, 3], &[]),
        ];
        assert_eq!(witnesses(&lagging_joins), Some(vec![]));
    }

    #[test]
    fn a_tail_that_is_set_aside_is_an_error_only_below_the_high_watermark() {
        let follower = replica(3, NodeId(2), NodeId(3));
        for (from, expected, status) in [
            (5, Level::Error, "Some of them were committed"),
            (6, Level::Info, "They were not committed"),
            (7, Level::Info, "They were not committed"),
        ] {
            let tail = Tail {
                log: follower.log,
                epoch: follower.assignment().leader_epoch,
                from: Offset(from),
                end: Offset(10),
            };
            let ((), out) = in_step(|cx| report_set_aside(cx, &follower, tail));
            let [Event::Note { level, message }] = out.events.as_slice() else {
                panic!("{:?}", out.events);
            };
            assert_eq!(*level, expected, "{message}");
            assert!(message.contains(status), "{message}");
        }
    }

    #[test]
    fn the_tail_of_a_deposed_leader_does_not_matter_after_an_ordinary_failover() {
        assert_eq!(witnesses(&[(1, &[1, 2], &[]), (2, &[2], &[1])]), None);
    }
}
