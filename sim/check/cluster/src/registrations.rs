//! Checks that an unclean start ends a broker's eligibility to lead (KIP-966), and that an intact
//! broker keeps it. One that gives it up without a cause is no witness for a damaged broker's log.

use std::collections::{BTreeMap, BTreeSet};

use trialog_core::ids::{PartitionIndex, Uuid};
use trialog_core::metadata::{Image, features};
use trialog_core::wire::{ApiKey, BrokerRegistrationRequest};
use trialog_sim_base::Invariant;
use trialog_sim_base::machine::{Machine, machine_of};
use trialog_sim_model::Model;
use trialog_sim_model::exemptions::Exemption;
use trialog_sim_model::observation::{Check, PeerRequest};
use trialog_sim_model::traffic::body;

/// The checker of broker registrations.
#[derive(Clone, Debug, Default)]
pub struct Registrations {
    /// Incarnations that requested a registration without a previous broker epoch.
    unclean: BTreeSet<Uuid>,
    /// Incarnations that requested one with it. If a directory fails before the commit, the broker
    /// repeats the request without it, but the first record may be the one that commits.
    claimed: BTreeSet<Uuid>,
    /// Incarnations that have appeared in the metadata.
    registered: BTreeSet<Uuid>,
    /// The brokers in the previous image.
    brokers: BTreeSet<i32>,
    removals: Removals,
}

/// A broker id, a topic id and a partition index.
type Replica = (i32, Uuid, i32);

/// Finds the replicas whose logs a broker has had to delete.
#[derive(Clone, Debug, Default)]
struct Removals {
    /// The replicas in the previous image, and whether each was being added.
    assigned: BTreeMap<Replica, bool>,
    removed: BTreeSet<Replica>,
}

impl Removals {
    fn observe(&mut self, image: &Image) {
        let assigned = image
            .topics
            .partitions_after(None)
            .flat_map(|(topic, index, partition)| {
                partition
                    .replicas
                    .iter()
                    .map(move |id| ((*id, topic, index), partition.adding_replicas.contains(id)))
            });
        for (replica, was_adding) in std::mem::replace(&mut self.assigned, assigned.collect()) {
            if self
                .assigned
                .get(&replica)
                .is_none_or(|is_adding| *is_adding && !was_adding)
            {
                self.removed.insert(replica);
            }
        }
    }

    /// Whether broker `id` has no records of a removed replica that no longer looks new. Kafka
    /// gives up its previous epoch after any crash (`LogManager.readBrokerEpochFromCleanShutdownFiles`).
    fn lacks_returned_replica(&self, id: i32, machine: &Machine, image: &Image) -> bool {
        let mut removed = self.removed.iter().filter(|replica| replica.0 == id);
        removed.any(|&(_, topic, index)| {
            // This registration has removed the broker from the ELR.
            let is_established = image
                .topics
                .partition(topic, index)
                .is_some_and(|partition| {
                    let electable = [&partition.isr, &partition.last_known_elr];
                    partition.replicas.contains(&id)
                        && (!partition.adding_replicas.contains(&id)
                            || electable.iter().any(|ids| ids.contains(&id)))
                });
            let log = machine.node().and_then(|node| {
                node.store()
                    .view(node.store().find(topic, PartitionIndex(index))?)
            });
            is_established && log.is_none_or(|log| log.end.0 == 0)
        })
    }
}

impl Check for Registrations {
    fn on_peer_request(&mut self, request: &PeerRequest<'_>, _: &mut Model) {
        if request.header.api == ApiKey::BrokerRegistration
            && let Some(request) =
                body::<BrokerRegistrationRequest>(&mut request.body.clone(), request.header.version)
        {
            if request.previous_broker_epoch == -1 {
                self.unclean.insert(request.incarnation_id);
            } else {
                self.unclean.remove(&request.incarnation_id);
                self.claimed.insert(request.incarnation_id);
            }
        }
    }

    fn on_metadata(&mut self, image: &Image, machines: &[Machine], model: &mut Model) {
        self.removals.observe(image);
        let known = std::mem::replace(&mut self.brokers, image.brokers.keys().copied().collect());
        let has_elr = (image.features).contains_key(features::ELIGIBLE_LEADER_REPLICAS_VERSION);
        for (id, broker) in &image.brokers {
            let is_new = self.registered.insert(broker.incarnation_id) && broker.fenced;
            if !is_new || !self.unclean.contains(&broker.incarnation_id) {
                continue;
            }
            let machine = machine_of(*id).and_then(|at| machines.get(at));
            let is_intact = machine.is_some_and(|machine| !machine.disk.was_faulty());
            if is_intact && has_elr && known.contains(id) {
                if machine.is_some_and(|machine| {
                    self.removals.lacks_returned_replica(*id, machine, image)
                }) {
                    model.exempt(Exemption::ReturnedReplica);
                } else {
                    let message = format!(
                        "broker {id} has all its synced data, but registered as one that may have lost records"
                    );
                    model.violate(Invariant::Isr, message);
                }
            }
            let mut partitions = image.topics.partitions_after(None);
            if !self.claimed.contains(&broker.incarnation_id)
                && partitions.any(|(.., partition)| partition.elr.contains(id))
            {
                let message =
                    format!("broker {id} registered after an unclean start and is still in an ELR");
                model.violate(Invariant::Fencing, message);
            }
        }
    }
}
