//! Fences a broker before its session has expired, because its process seems to be gone.
//!
//! The caller has the evidence, which may be wrong. Epochs and the ISR protect committed records
//! whenever a broker is fenced. This file rules out the two consequences that a live broker could
//! not undo: an unclean election, and the loss of its id to another process.

use trialog_base::collect::set_of;
use trialog_base::decision;
use trialog_base::decision::Subject;
use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_wire::RegisterBrokerRecord;
use trialog_wire::ids::NodeId;

use super::Controller;
use super::changes::Leaving;
use super::election::Election;
use super::startup::Job;
use crate::instrumentation::Mutant;

/// Protects a broker's id as its session would have, until that expires or the broker requests its fence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Reservation {
    broker_epoch: i64,
    until: Instant,
}

impl Controller {
    /// Whether the metadata allows [`Controller::fence_early`] now.
    pub fn may_fence_early(&self, broker: NodeId, mutants: &mut Mutants) -> bool {
        let can_fence = self.is_active() && !self.is_busy() && self.image.is_unfenced(broker.0);
        mutate!(mutants, Mutant::FenceIntoUncleanElection
            if can_fence && self.risks_unclean_election(broker)
            => return true);
        can_fence && !self.risks_unclean_election(broker)
    }

    /// Fences `broker` as the expiry of its session would.
    pub fn fence_early(&mut self, broker: NodeId, now: Instant, mutants: &mut Mutants) {
        let session = self.sessions.get(&broker.0);
        let last_contact = session.map_or(now, |session| session.last_contact);
        decision!(
            self,
            Subject::Broker(broker),
            "fences a broker",
            "it refuses connections",
            silent_ms = now.since(last_contact),
            session_timeout_ms = self.session_timeout()
        );
        let reservation = Reservation {
            broker_epoch: self.broker_epoch(broker),
            until: last_contact + self.session_timeout(),
        };
        self.reservations.insert(broker.0, reservation);
        mutate!(mutants, Mutant::DisqualifyDeadBroker => {
            let leaving = Leaving {
                brokers: set_of([broker.0]),
                unclean: true,
                replaced_by: None,
            };
            self.jobs.push_back(Job::StepDown(leaving, None));
        });
        let mut ended = self.take_restarted();
        ended.insert(broker.0);
        self.fence(ended);
    }

    pub(super) fn is_reserved(&self, known: &RegisterBrokerRecord, now: Instant) -> bool {
        let reservation = self.reservations.get(&known.broker_id);
        reservation.is_some_and(|held| held.broker_epoch == known.broker_epoch && now < held.until)
    }

    /// Whether `broker` is in the ISR of a partition that has a lagging replica, and may elect it.
    fn risks_unclean_election(&self, broker: NodeId) -> bool {
        let mut partitions = self.image.topics.partitions_after(None);
        partitions.any(|(topic, _, partition)| {
            partition.isr.contains(&broker.0)
                && partition.isr.len() < partition.replicas.len()
                && self.rules(topic).election == Election::Unclean
        })
    }
}
