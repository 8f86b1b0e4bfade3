//! Decides which previous broker epochs in a registration prove that no records are lost (KIP-966).
//!
//! A broker claims the epoch of its last committed registration. A later one may be on its way:
//!
//! 1. The incarnation with epoch 7 serves, and stops.
//! 2. The next one requests its registration, which gets epoch 10, and stops before the commit.
//! 3. The third finds epoch 7 in its metadata, and claims that.
//!
//! Kafka accepts only epoch 10, so this intact broker would leave the ELR. But an incarnation that
//! was never unfenced has acknowledged nothing, so the claim may skip it.

use std::collections::BTreeMap;

use trialog_metadata::Image;
use trialog_wire::{MetadataRecord, RegisterBrokerRecord};

/// The `fenced` of a BrokerRegistrationChangeRecord that unfences.
const UNFENCE: i8 = -1;

/// For each broker, the epoch of the last incarnation that may have been unfenced.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct PreviousEpochs(BTreeMap<i32, i64>);

impl PreviousEpochs {
    /// An image has no history, so each of its registrations may have been unfenced.
    pub(super) fn of(image: &Image) -> PreviousEpochs {
        let brokers = image.brokers.iter();
        PreviousEpochs(brokers.map(|(id, it)| (*id, it.broker_epoch)).collect())
    }

    /// Follows each record that the controller writes or replays.
    pub(super) fn observe(&mut self, record: &MetadataRecord) {
        match record {
            MetadataRecord::RegisterBroker(new) if new.fenced => {
                self.0.entry(new.broker_id).or_insert(new.broker_epoch);
            }
            MetadataRecord::RegisterBroker(new) => {
                self.0.insert(new.broker_id, new.broker_epoch);
            }
            MetadataRecord::UnfenceBroker(change) => _ = self.0.insert(change.id, change.epoch),
            MetadataRecord::BrokerRegistrationChange(change) if change.fenced == UNFENCE => {
                self.0.insert(change.broker_id, change.broker_epoch);
            }
            MetadataRecord::UnregisterBroker(gone) => _ = self.0.remove(&gone.broker_id),
            _ => {}
        }
    }

    /// Whether a broker with all data of the epoch `claimed` has all that `known` has acknowledged.
    pub(super) fn is_proof(&self, known: &RegisterBrokerRecord, claimed: i64) -> bool {
        let served = self.0.get(&known.broker_id).unwrap_or(&known.broker_epoch);
        (*served..=known.broker_epoch).contains(&claimed)
    }
}
