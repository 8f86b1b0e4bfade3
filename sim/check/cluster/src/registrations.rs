//! Checks that an unclean start ends a broker's eligibility to lead (KIP-966), and that an intact
//! broker keeps it. One that gives it up without a cause is no witness for a damaged broker's log.
//! A replica whose unsynced records a power loss has taken is not intact.

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::io::{Effect, Input};
use trialog_coordinator::TraceEvent;
use trialog_group::Groups;
use trialog_metadata::{Image, features};
use trialog_sim_base::net::{ConnRole, MachineId, conn_role};
use trialog_sim_base::{Invariant, Subject};
use trialog_sim_machine::{Machine, machine_of, node_id};
use trialog_sim_model::Model;
use trialog_sim_model::exemptions::Exemption;
use trialog_sim_model::observation::{Check, PeerRequest, Step};
use trialog_sim_model::replicas::ReplicaChange;
use trialog_sim_model::traffic::{Call, LENGTH, body};
use trialog_wire::ids::Uuid;
use trialog_wire::wire::{ApiKey, BrokerRegistrationRequest};

use crate::returned_replicas::ReturnedReplicas;
use crate::unsynced_tails::UnsyncedTails;

/// The checker of broker registrations.
#[derive(Clone, Debug, Default)]
pub struct Registrations {
    /// Incarnations that requested a registration without a previous broker epoch.
    unclean: BTreeSet<Uuid>,
    /// Incarnations that requested one with it. If a directory fails before the commit, the broker
    /// repeats the request without it, but the first record may be the one that commits.
    claimed: BTreeMap<Uuid, i64>,
    /// The broker epochs that a delayed request has given to an incarnation that had ended, with a
    /// previous epoch that had been replaced. Kafka's `ClusterControlManager.registerBroker` accepts
    /// that too while the broker has no session, and takes it for an unclean shutdown.
    outdated: BTreeSet<i64>,
    /// Incarnations that have appeared in the metadata.
    registered: BTreeSet<Uuid>,
    /// The running incarnation of each broker, once it has sent a request for its registration.
    requesting: BTreeMap<i32, Uuid>,
    /// The incarnations that ended before they appeared in the metadata.
    abandoned: BTreeSet<Uuid>,
    /// The incarnation and the epoch of each broker in the previous image.
    brokers: BTreeMap<i32, (Uuid, i64)>,
    returned: ReturnedReplicas,
    unsynced: UnsyncedTails,
}

impl Check for Registrations {
    fn on_input(&mut self, step: &Step<'_>, _: &Input, model: &mut Model) {
        self.returned.before_step(step, model.replicas());
    }

    /// A request may arrive after its sender has ended, so only its sending shows which incarnation
    /// runs.
    fn on_step(
        &mut self,
        _: &Step<'_>,
        effects: &[Effect],
        _: &mut Vec<TraceEvent<Groups>>,
        model: &mut Model,
    ) {
        for effect in effects {
            if let Effect::Send { conn, parts } = effect
                && conn_role(*conn) == ConnRole::Outbound
                && let Some(call) = Call::parse(*conn, parts.to_bytes().slice(LENGTH..), model.now)
                && call.api == ApiKey::BrokerRegistration
                && let Some(request) = call.decode::<BrokerRegistrationRequest>()
            {
                (self.requesting).insert(request.broker_id, request.incarnation_id);
            }
        }
    }

    fn on_peer_request(&mut self, request: &PeerRequest<'_>, _: &mut Model) {
        if request.header.api == ApiKey::BrokerRegistration
            && let Some(request) =
                body::<BrokerRegistrationRequest>(&mut request.body.clone(), request.header.version)
        {
            if request.previous_broker_epoch == -1 {
                self.unclean.insert(request.incarnation_id);
            } else {
                self.unclean.remove(&request.incarnation_id);
                (self.claimed).insert(request.incarnation_id, request.previous_broker_epoch);
            }
        }
    }

    fn on_replica_change(&mut self, change: &ReplicaChange<'_>, _: &mut Model) {
        self.unsynced.on_replica_change(change);
    }

    fn on_power_loss(&mut self, machine: MachineId, machines: &[Machine], _: &mut Model) {
        self.unsynced
            .on_power_loss(machine, &machines[machine].disk);
    }

    fn on_process_end(&mut self, machine: MachineId, _: &mut Model) {
        let ended = self.requesting.remove(&node_id(machine));
        let is_abandoned = |id: &Uuid| !self.registered.contains(id);
        self.abandoned.extend(ended.filter(is_abandoned));
    }

    fn on_metadata(&mut self, image: &Image, machines: &[Machine], model: &mut Model) {
        let brokers = image.brokers.iter();
        let brokers =
            brokers.map(|(id, broker)| (*id, (broker.incarnation_id, broker.broker_epoch)));
        let known = std::mem::replace(&mut self.brokers, brokers.collect());
        let has_elr = (image.features).contains_key(features::ELIGIBLE_LEADER_REPLICAS_VERSION);
        for (id, broker) in &image.brokers {
            if let Some(&(_, epoch)) = known.get(id)
                && epoch < broker.broker_epoch
                && (self.claimed.get(&broker.incarnation_id)).is_some_and(|claim| *claim < epoch)
                && self.requesting.get(id) != Some(&broker.incarnation_id)
            {
                self.outdated.insert(broker.broker_epoch);
            }
            if !self.registered.insert(broker.incarnation_id) {
                continue;
            }
            let Some(at) = machine_of(*id) else { continue };
            let machine = machines.get(at);
            let may_seem_lost = machine
                .is_some_and(|machine| self.returned.may_seem_lost(at, machine, model.replicas()));
            self.returned.on_registered(at);
            self.check_unsynced_tails(at, image, model);
            if !broker.fenced || !self.unclean.contains(&broker.incarnation_id) {
                continue;
            }
            let is_intact = machine.is_some_and(|machine| !machine.disk.was_faulty());
            if is_intact
                && has_elr
                && let Some((previous, previous_epoch)) = known.get(id)
            {
                if may_seem_lost {
                    model.exempt(Exemption::ReturnedReplica);
                } else if self.outdated.contains(previous_epoch)
                    || (self.abandoned.contains(previous) && self.unclean.contains(previous))
                {
                    // The previous incarnation was eligible nowhere, and never learned its epoch.
                    // Kafka's `BrokerServer.shutdown` then stores -1 for the next one too.
                    model.exempt(Exemption::AbandonedRegistration);
                } else {
                    let message = format!(
                        "broker {id} has all its synced data, but registered as one that may have lost records; no deleted log that is assigned to it again has been electable since, or was still in its manifest"
                    );
                    model.violate_of(Subject::broker(*id), Invariant::Isr, message);
                }
            }
            let mut partitions = image.topics.partitions_after(None);
            if !self.claimed.contains_key(&broker.incarnation_id)
                && partitions.any(|(.., partition)| partition.elr.contains(id))
            {
                let message =
                    format!("broker {id} registered after an unclean start and is still in an ELR");
                model.violate_of(Subject::broker(*id), Invariant::Fencing, message);
            }
        }
    }
}

impl Registrations {
    /// The broker of `machine` has registered again.
    fn check_unsynced_tails(&mut self, machine: MachineId, image: &Image, model: &mut Model) {
        let id = node_id(machine);
        for (replica, tail) in self.unsynced.take(machine) {
            let assigned = model.replicas().assigned_to(machine, replica.log);
            if let Some(kept) = tail.kept
                && assigned.is_some_and(|assigned| assigned.id == replica)
                && let Some(state) = image.topics.partition(replica.log.topic, replica.log.index)
                && state.replicas.len() > 1
                && state.elr.contains(&id)
                && !image.is_unfenced(id)
            {
                let message = format!(
                    "{}: broker {id} is still in the ELR after its registration, although it had acknowledged the offsets below {}, and a power loss has left only those below {kept}",
                    tail.dir, tail.acknowledged
                );
                let subject = model.topics.subject_of_dir(&tail.dir, None);
                model.violate_of(subject, Invariant::Isr, message);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use trialog_wire::ids::ConnId;
    use trialog_wire::wire::request_frame;

    use super::*;

    #[test]
    fn a_registration_is_abandoned_even_if_its_request_has_not_arrived() {
        let (mut checker, mut model) = (Registrations::default(), Model::default());
        let request = BrokerRegistrationRequest {
            broker_id: node_id(0),
            incarnation_id: Uuid([7; 16]),
            ..Default::default()
        };
        let mut conns = (0..u64::BITS - 1).map(|shift| ConnId(3 << shift));
        let outbound = conns.find(|conn| conn_role(*conn) == ConnRole::Outbound);
        let send = Effect::Send {
            conn: outbound.expect("two adjacent bits mark such a connection"),
            parts: request_frame(4, 0, None, &request).expect("a valid request"),
        };
        let step = Step {
            now: 0,
            machine: 0,
            machines: &[],
        };
        checker.on_step(&step, &[send], &mut Vec::new(), &mut model);
        checker.on_process_end(0, &mut model);
        assert!(checker.abandoned.contains(&request.incarnation_id));
    }
}
