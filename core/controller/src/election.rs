//! The rules for a partition's leader, its eligible leader replicas, and the completion of a reassignment. KIP-455, KIP-966.
//!
//! Works on one partition; the caller says which brokers can lead. Writes nothing.

use std::collections::BTreeSet;

use trialog_base::collect::set_of;
use trialog_metadata::Partition;
use trialog_wire::ids::{NodeId, Uuid};

/// The `leader_recovery_state` of a leader from an unclean election, until it reports that it has recovered.
pub(super) const RECOVERING: i8 = 1;

/// The type of an election.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Election {
    /// Elects a replica that has all committed records: the current leader, or else the first that can lead.
    Online,
    /// The same, but the first replica takes precedence over the current leader.
    Preferred,
    /// If no such replica can lead, elects one that may lack committed records, which are then lost.
    Unclean,
}

/// The settings of the topic and the cluster that govern an election.
pub(super) struct Rules {
    pub(super) topic: Uuid,
    pub(super) election: Election,
    /// `min.insync.replicas`. An election caps it at the number of replicas.
    pub(super) min_isr: usize,
    /// Whether the ELR is enabled: replicas outside the ISR that have all committed records may lead (KIP-966).
    pub(super) elr: bool,
}

/// The steps that compute a partition's next state.
pub(super) trait Steps {
    /// Replaces the ISR. If the ELR is enabled, the members that leave move to it.
    fn replace_isr(&mut self, rules: &Rules, isr: Vec<i32>);

    /// Completes a reassignment if all added replicas are in sync, and the remaining ISR is no weaker than before.
    fn end_reassignment(&mut self);

    /// Sets the leader to a replica for which `able` holds, or to none.
    fn elect(&mut self, rules: &Rules, able: impl Fn(i32) -> bool);
}

impl Steps for Partition {
    fn replace_isr(&mut self, rules: &Rules, isr: Vec<i32>) {
        let former = self.isr.iter().filter(|_| rules.elr);
        let known = self.elr.iter().chain(former).copied();
        let eligible: BTreeSet<i32> = set_of(known.filter(|id| !isr.contains(id)));
        self.elr = eligible.into_iter().collect();
        self.isr = isr;
    }

    fn end_reassignment(&mut self) {
        let (adding, removing) = (&self.adding_replicas, &self.removing_replicas);
        let stays = |id: &&i32| !removing.contains(id);
        let isr: Vec<i32> = self.isr.iter().filter(stays).copied().collect();
        let replicas: Vec<i32> = self.replicas.iter().filter(stays).copied().collect();
        let is_in_sync = |id: &i32| isr.contains(id);
        // When the replication factor falls, all remaining replicas must be in sync, or the ISR could end up weaker than before.
        let shrinks = adding.len() < removing.len();
        if adding.is_empty() && removing.is_empty()
            || isr.is_empty()
            || !adding.iter().all(is_in_sync)
            || shrinks && !replicas.iter().all(is_in_sync)
        {
            return;
        }
        let stay = self.replicas.iter().zip(&self.directories);
        let stay = stay.filter(|(id, _)| replicas.contains(id));
        self.directories = stay.map(|(_, directory)| *directory).collect();
        self.elr.retain(|id| replicas.contains(id));
        (self.replicas, self.isr) = (replicas, isr);
        self.adding_replicas.clear();
        self.removing_replicas.clear();
    }

    fn elect(&mut self, rules: &Rules, able: impl Fn(i32) -> bool) {
        let former = self.leader;
        let complete = if self.isr.is_empty() {
            &self.elr
        } else {
            &self.isr
        };
        let can_lead = |id: &i32| complete.contains(id) && able(*id);
        let preferred = self.replicas.first().copied();
        let preferred = preferred.filter(|_| rules.election == Election::Preferred);
        let mut candidates = preferred
            .into_iter()
            .chain([former.0])
            .chain(self.replicas.iter().copied());
        let clean_leader = candidates.find(can_lead);
        // No replica is known to be complete, and the last leader has the most records.
        let last_known = match self.last_known_elr.as_slice() {
            [last] if rules.elr && complete.is_empty() && self.replicas.contains(last) => {
                Some(*last)
            }
            _ => None,
        };
        let any = self.replicas.iter().copied();
        let any = any.filter(|_| rules.election == Election::Unclean);
        let mut last_resorts = last_known.into_iter().chain(any);
        let leader = clean_leader.or_else(|| last_resorts.find(|id| able(*id)));
        let is_clean = leader.is_none_or(|id| self.isr.contains(&id) || self.elr.contains(&id));
        assert!(
            is_clean || rules.election == Election::Unclean || leader == last_known,
            "a clean election picks {leader:?}, outside the ISR {:?} and the ELR {:?}",
            self.isr,
            self.elr
        );
        if clean_leader.is_none() && leader.is_some() {
            self.leader_recovery_state = RECOVERING;
            self.elr.clear();
        }
        if let Some(leader) = leader.filter(|leader| !self.isr.contains(leader)) {
            self.elr.retain(|id| *id != leader);
            self.isr = vec![leader];
        }
        self.leader = leader.map_or(NodeId::NONE, NodeId);
        assert!(
            is_clean || (self.leader_recovery_state == RECOVERING && self.elr.is_empty()),
            "the unclean election of {leader:?} leaves the recovery state {} and the ELR {:?}",
            self.leader_recovery_state,
            self.elr
        );
        assert!(
            leader.is_none_or(|id| self.isr.contains(&id)),
            "the leader {leader:?} is outside the ISR {:?}",
            self.isr
        );
        // The ISR can now commit without the ELR, whose members may then lack committed records.
        let min_isr = rules.min_isr.min(self.replicas.len());
        if self.isr.len() >= min_isr || !rules.elr && leader.is_some() {
            self.elr.clear();
        }
        if leader.is_some() {
            self.last_known_elr.clear();
        } else if rules.elr && former != NodeId::NONE {
            self.last_known_elr = vec![former.0];
        }
    }
}
