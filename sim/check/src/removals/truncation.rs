//! A follower truncates only records that its leader lacks. KIP-101, KIP-279.
//!
//! Two logs have the same record where they have the same leader epoch. While a leader stays in its
//! epoch, it gains no record that a follower had first. So a record that it has at the end of a
//! truncation was no reason for it.

use trialog_log::{Epochs, Extent};
use trialog_sim_base::Invariant;
use trialog_sim_machine::machine_of;
use trialog_sim_model::Model;
use trialog_wire::ids::{LeaderEpoch, NodeId, Offset};

use super::{LogState, Replica, Unexplained, describe_offsets};

/// A follower's log and its leader, before a truncation.
#[derive(Clone, Debug)]
pub(super) struct Tail {
    extent: Extent,
    epochs: Epochs,
    leader: NodeId,
    leader_epoch: LeaderEpoch,
}

/// Checks the truncation that this step has ended, if any. Returns the tail to remember.
pub(super) fn follow(
    replica: &Replica<'_>,
    before: Option<LogState>,
    extent: Extent,
    model: &mut Model,
) -> Option<Tail> {
    let has_ended = extent.is_serving && before.as_ref().is_some_and(|log| !log.extent.is_serving);
    let mut tail = before.and_then(|log| log.tail);
    if let Some(tail) = tail.take_if(|_| has_ended) {
        let shared = tail.shared_record(replica, model);
        replica.report(shared.map_or(Ok(()), Err), model);
    }
    if !extent.is_serving || replica.partition.is_truncating() {
        return tail;
    }
    // A follower fetches everything behind a gap again.
    if replica.is_leader() || replica.view.health.gap.is_some() {
        return None;
    }
    let assignment = replica.partition.assignment();
    Some(Tail {
        extent,
        epochs: replica.node.store().epochs(replica.partition.log)?.clone(),
        leader: assignment.leader,
        leader_epoch: assignment.leader_epoch,
    })
}

impl Tail {
    fn shared_record(&self, replica: &Replica<'_>, model: &Model) -> Option<Unexplained> {
        let view = &replica.view;
        let removed = view.end.0..self.extent.end.0;
        // An emptied log may restart at any offset that is deleted or remote.
        if removed.is_empty() || view.start == view.end {
            return None;
        }
        // A compacted log may end below the offset to which it is truncated.
        let offset = if view.config.compact || model.topics.was_compacted(&replica.name()) {
            Offset(removed.end - 1)
        } else {
            view.end
        };
        let node = replica
            .step
            .machines
            .get(machine_of(self.leader.0)?)?
            .node()?;
        let leader = node.partitions().find(view.topic_id, view.partition)?;
        let log = node.store().view(leader.log)?;
        let epoch = self.epochs.at(offset);
        let is_shared = leader.leads()
            && leader.assignment().leader_epoch == self.leader_epoch
            && log.health.is_online()
            && (log.start..log.end).contains(&offset)
            && epoch != LeaderEpoch::NONE
            && node.store().epoch_at(leader.log, offset) == epoch;
        is_shared.then(|| Unexplained {
            invariant: Invariant::LeaderEpoch,
            offset: offset.0,
            what: format!(
                "truncates {} for node {}, which leads in epoch {} with {}, although both had a record of epoch {epoch} at {offset}",
                describe_offsets(&removed), self.leader.0, self.leader_epoch, describe_offsets(&(log.start.0..log.end.0))
            ),
        })
    }
}
