//! UnregisterBroker: removes the registration of a broker that will not return. KIP-631.
//!
//! Drops the broker's unstarted replicas (`replication/unstarted`), unlike Kafka. Its other replicas
//! stay assigned to it until they are reassigned.

use std::collections::BTreeSet;

use trialog_base::collect::set_of;
use trialog_wire::{
    ErrorCode, UnregisterBrokerRecord, UnregisterBrokerRequest, UnregisterBrokerResponse,
};

use super::changes::Leaving;
use super::{ApiError, Controller, Outcome, REQUEST_RECORDS_MAX};

impl Controller {
    /// Removes a broker from every ISR and ELR, and deletes its registration.
    pub fn unregister_broker(
        &mut self,
        request: &UnregisterBrokerRequest,
    ) -> Outcome<UnregisterBrokerResponse> {
        let id = request.broker_id;
        let Some(broker_epoch) = self
            .image
            .brokers
            .get(&id)
            .map(|broker| broker.broker_epoch)
        else {
            let why = format!("Broker ID {id} is not currently registered");
            return rejected(&ApiError::new(ErrorCode::BROKER_ID_NOT_REGISTERED, why));
        };
        let leaving = Leaving {
            brokers: set_of([id]),
            unclean: true,
            ..Leaving::default()
        };
        let (mut records, mut from) = (Vec::new(), None);
        let mut shrunk = BTreeSet::new();
        loop {
            let (changes, last) = self.partition_changes(from, |topic, partition| {
                if let Some(change) = self.without_unstarted(topic, partition, id) {
                    shrunk.insert(topic);
                    return Some(change);
                }
                let change = || self.without(topic, partition, &leaving);
                leaving.concerns(partition).then(change).flatten()
            });
            records.extend(changes);
            if last.is_none() || records.len() >= REQUEST_RECORDS_MAX {
                break;
            }
            from = last;
        }
        if records.len() >= REQUEST_RECORDS_MAX {
            let why = "Unable to perform excessively large batch operation.";
            return rejected(&ApiError::new(ErrorCode::POLICY_VIOLATION, why));
        }
        records.extend(shrunk.into_iter().filter_map(|id| self.allow_regrowth(id)));
        let record = UnregisterBrokerRecord {
            broker_id: id,
            broker_epoch,
            ..Default::default()
        };
        records.push(record.into());
        self.sessions.remove(&id);
        Outcome {
            records: self.write(records),
            response: UnregisterBrokerResponse::default(),
        }
    }
}

fn rejected(error: &ApiError) -> Outcome<UnregisterBrokerResponse> {
    Outcome {
        records: Vec::new(),
        response: UnregisterBrokerResponse {
            error_code: error.code,
            error_message: error.text(),
            ..Default::default()
        },
    }
}
