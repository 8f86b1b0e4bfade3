//! Checks that an unclean start ends a broker's eligibility to lead (KIP-966).

use std::collections::BTreeSet;

use trialog_core::ids::Uuid;
use trialog_core::metadata::Image;
use trialog_core::wire::{ApiKey, BrokerRegistrationRequest};

use super::invariant::Invariant;
use super::model::Model;
use super::observation::{Check, PeerRequest};
use super::traffic::body;
use crate::machine::Machine;

/// The checker of broker registrations.
#[derive(Clone, Debug, Default)]
pub(super) struct Registrations {
    /// Incarnations that requested a registration without a previous broker epoch.
    unclean: BTreeSet<Uuid>,
    /// Incarnations that have appeared in the metadata.
    registered: BTreeSet<Uuid>,
}

impl Check for Registrations {
    fn on_peer_request(&mut self, request: &PeerRequest<'_>, _: &mut Model) {
        if request.header.api == ApiKey::BrokerRegistration
            && let Some(request) =
                body::<BrokerRegistrationRequest>(&mut request.body.clone(), request.header.version)
        {
            match request.previous_broker_epoch {
                -1 => self.unclean.insert(request.incarnation_id),
                _ => self.unclean.remove(&request.incarnation_id),
            };
        }
    }

    fn on_metadata(&mut self, image: &Image, _: &[Machine], model: &mut Model) {
        for (id, broker) in &image.brokers {
            let is_new = self.registered.insert(broker.incarnation_id) && broker.fenced;
            let mut partitions = image.topics.partitions_after(None);
            if is_new
                && self.unclean.contains(&broker.incarnation_id)
                && partitions.any(|(.., partition)| partition.elr.contains(id))
            {
                let message =
                    format!("broker {id} registered after an unclean start and is still in an ELR");
                model.violate(Invariant::Fencing, message);
            }
        }
    }
}
