//! Rules for the leader, ISR and ELR of one partition in the controller's records (KIP-497, KIP-841, KIP-966).

use trialog_metadata::Partition;
use trialog_sim_base::text::plain;
use trialog_sim_model::describe;
use trialog_wire::ids::NodeId;

use super::assignments::is_reassigning;
use super::metadata::{Metadata, is_same_set, is_subset, minus};
use super::{Checked, ensure};

/// One PartitionChangeRecord and its possible causes.
pub(super) struct Change<'a> {
    pub metadata: &'a Metadata,
    pub before: &'a Partition,
    pub after: &'a Partition,
    pub min_isr: usize,
    /// The ISRs that the leader has proposed for the partition epoch of `before`.
    pub proposals: &'a [Vec<i32>],
    pub allows_preferred: bool,
    pub allows_unclean: bool,
}

impl Change<'_> {
    pub fn check(&self) -> Checked {
        check_shape(self.after)?;
        self.check_leader()?;
        let Change { before, after, .. } = *self;
        let joined = minus(&after.isr, &before.isr);
        for id in joined
            .into_iter()
            .filter(|_| !self.is_unclean_cancellation())
        {
            ensure!(
                self.metadata.is_usable(id, after),
                Isr,
                "broker {id} joined the ISR while fenced, shutting down or offline"
            );
            ensure!(
                self.is_proposed() || after.isr == [after.leader.0],
                Isr,
                "broker {id} joined the ISR without a request from the leader"
            );
        }
        let expected = self.expected_elr();
        ensure!(
            is_subset(&after.elr, &expected),
            Isr,
            "only {} may be in the ELR with a min ISR of {}",
            plain(&expected),
            self.min_isr
        );
        if self.metadata.has_elr && before.leader != NodeId::NONE && after.leader == NodeId::NONE {
            ensure!(
                after.last_known_elr == [before.leader.0] || self.has_moved(before.leader.0),
                Isr,
                "the last known leader was not recorded"
            );
        }
        Ok(())
    }

    /// Healthy replicas that lost the leadership or left the ISR without a request. A record that fences them must follow.
    pub fn evicted(&self) -> Vec<i32> {
        if self.is_proposed() && self.after.leader != NodeId::NONE {
            return Vec::new();
        }
        let mut evicted = minus(&self.before.isr, &self.after.isr);
        evicted.extend((self.after.leader == NodeId::NONE).then_some(self.before.leader.0));
        evicted.retain(|id| self.metadata.is_usable(*id, self.before) && !self.has_moved(*id));
        evicted
    }

    /// Replicas that are missing from the ELR. A registration after an unclean shutdown must follow.
    pub fn disqualified(&self) -> Vec<i32> {
        let mut missing = match self.is_unclean() && !self.allows_unclean {
            true => self.before.elr.clone(),
            false => minus(&self.expected_elr(), &self.after.elr),
        };
        missing.retain(|id| !self.has_moved(*id));
        missing
    }

    fn check_leader(&self) -> Checked {
        let Change {
            before,
            after,
            metadata,
            ..
        } = *self;
        let leader = after.leader.0;
        if after.leader == before.leader {
            let loses_replica = !is_subset(&before.replicas, &after.replicas);
            let is_requested = self.proposals.iter().any(Vec::is_empty);
            let has_risen = after.leader_epoch > before.leader_epoch;
            ensure!(
                has_risen == loses_replica || (has_risen && is_requested),
                LeaderEpoch,
                "under the same leader, the leader epoch must rise exactly when a replica is removed, or on its request"
            );
            return Ok(());
        }
        if after.leader == NodeId::NONE {
            return Ok(());
        }
        ensure!(
            metadata.is_usable(leader, after),
            Election,
            "broker {leader} was elected while fenced, shutting down or offline"
        );
        if self.is_unclean() {
            // The same record may empty the ELR (Kafka's `PartitionChangeBuilder.canElectLastKnownLeader`); `disqualified` requires a cause for that.
            let is_last_resort = before.last_known_elr == [leader] && before.isr.is_empty();
            ensure!(
                self.allows_unclean || is_last_resort,
                Election,
                "broker {leader} was elected from outside the ISR and ELR"
            );
        }
        if after.isr.contains(&before.leader.0) && metadata.is_usable(before.leader.0, after) {
            ensure!(
                self.allows_preferred && after.replicas[0] == leader,
                Election,
                "a healthy leader was replaced without a preferred election"
            );
        }
        let first = after
            .replicas
            .iter()
            .find(|id| after.isr.contains(id) && metadata.is_usable(**id, after));
        ensure!(
            first == Some(&leader),
            Election,
            "broker {leader} was elected ahead of an earlier replica in the ISR"
        );
        Ok(())
    }

    fn is_proposed(&self) -> bool {
        let removed = minus(&self.before.replicas, &self.after.replicas);
        self.proposals
            .iter()
            .any(|isr| is_same_set(&minus(isr, &removed), &self.after.isr))
    }

    /// Whether it elects the last known leader despite an ELR, or a leader from outside the ISR
    /// without completing a reassignment.
    pub fn is_exempt_election(&self) -> bool {
        let Change { before, after, .. } = self;
        let is_from_outside = after.leader != NodeId::NONE && !before.isr.contains(&after.leader.0);
        let skips_elr = self.is_unclean() && !self.allows_unclean && !before.elr.is_empty();
        skips_elr || (is_from_outside && is_reassigning(after))
    }

    fn is_unclean(&self) -> bool {
        let leader = self.after.leader.0;
        leader >= 0
            && !self.before.isr.contains(&leader)
            && !self.before.elr.contains(&leader)
            && !self.is_proposed()
    }

    /// Whether a cancellation removes all complete replicas, and the first remaining one becomes the
    /// ISR. Kafka's `PartitionReassignmentRevert` does that even if its broker is fenced.
    fn is_unclean_cancellation(&self) -> bool {
        let Change { before, after, .. } = self;
        let complete = [before.isr.as_slice(), &before.elr].concat();
        self.allows_unclean
            && !before.adding_replicas.is_empty()
            && is_subset(&complete, &before.adding_replicas)
            && after.replicas == minus(&before.replicas, &before.adding_replicas)
            && after.isr == after.replicas[..1]
    }

    /// Whether the replica was removed or has another log directory.
    fn has_moved(&self, id: i32) -> bool {
        self.before.directory(NodeId(id)) != self.after.directory(NodeId(id))
    }

    /// Below min ISR the high watermark stands still, so every replica that leaves the ISR keeps all committed records.
    fn expected_elr(&self) -> Vec<i32> {
        if !self.metadata.has_elr || self.after.isr.len() >= self.min_isr || self.is_unclean() {
            return Vec::new();
        }
        minus(
            &[self.before.isr.as_slice(), &self.before.elr].concat(),
            &self.after.isr,
        )
    }
}

/// Checks the invariants that hold after every record.
pub(super) fn check_shape(state: &Partition) -> Checked {
    let are_distinct_replicas = |ids: &[i32]| {
        is_subset(ids, &state.replicas)
            && ids
                .iter()
                .enumerate()
                .all(|(index, id)| !ids[..index].contains(id))
    };
    let moving = [state.adding_replicas.as_slice(), &state.removing_replicas].concat();
    ensure!(
        !state.replicas.is_empty()
            && are_distinct_replicas(&state.replicas)
            && are_distinct_replicas(&moving),
        Assignment,
        "the assignment is empty, repeats a broker, or moves a broker that is no replica"
    );
    ensure!(
        are_distinct_replicas(&[state.isr.as_slice(), &state.elr].concat()),
        Isr,
        "the ISR and ELR are not disjoint sets of replicas"
    );
    ensure!(
        state.leader == NodeId::NONE || state.isr.contains(&state.leader.0),
        Election,
        "the leader is not in the ISR"
    );
    Ok(())
}

/// Checks the invariants that hold whenever the controller has nothing left to write. The `draining` brokers may still be in the ISR.
pub(super) fn check_idle(metadata: &Metadata, state: &Partition, draining: &[i32]) -> Checked {
    if state.leader != NodeId::NONE {
        for id in &state.isr {
            ensure!(
                metadata.is_usable(*id, state) || draining.contains(id),
                Isr,
                "broker {id} stays in the ISR while fenced, shutting down or offline ({})",
                describe::assignment(state)
            );
        }
        return Ok(());
    }
    let candidates = [&state.isr, &state.elr, &state.last_known_elr]
        .into_iter()
        .find(|set| !set.is_empty());
    for id in candidates
        .into_iter()
        .flatten()
        .filter(|id| state.replicas.contains(id))
    {
        ensure!(
            !metadata.is_usable(*id, state),
            Election,
            "there is no leader although broker {id} is electable ({})",
            describe::assignment(state)
        );
    }
    Ok(())
}
