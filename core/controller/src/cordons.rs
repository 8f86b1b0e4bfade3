//! Records the log directories that brokers report as cordoned in their heartbeats (KIP-1066). `placement` avoids them.

use std::collections::BTreeSet;

use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_metadata::features;
use trialog_wire::ids::Uuid;
use trialog_wire::{BrokerHeartbeatRequest, BrokerRegistrationChangeRecord, MetadataRecord};

use super::startup::Job;
use super::{Controller, VersionedRecord};
use crate::instrumentation::Mutant;

/// The cordoned directories that one incarnation of a broker has reported.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Cordon {
    broker_id: i32,
    broker_epoch: i64,
    directories: BTreeSet<Uuid>,
}

impl Controller {
    /// Queues the record for a heartbeat whose cordoned directories differ from the registration.
    pub(super) fn note_cordons(&mut self, request: &BrokerHeartbeatRequest) {
        let (Some(reported), Some(broker)) = (
            &request.cordoned_log_dirs,
            self.image.brokers.get(&request.broker_id),
        ) else {
            return;
        };
        let registered = broker.log_dirs.iter().copied();
        let cordon = Cordon {
            broker_id: request.broker_id,
            broker_epoch: request.broker_epoch,
            directories: registered.filter(|id| reported.contains(id)).collect(),
        };
        let is_of_broker =
            |job: &Job| matches!(job, Job::Cordon(queued) if queued.broker_id == cordon.broker_id);
        match self.jobs.iter().position(is_of_broker) {
            Some(index) => self.jobs[index] = Job::Cordon(cordon),
            None if self.cordoning(&cordon).is_none() => {}
            None => self.jobs.push_back(Job::Cordon(cordon)),
        }
    }

    /// Runs a [`Job::Cordon`]. `None` if the registration needs no change.
    pub(super) fn write_cordon(
        &mut self,
        cordon: &Cordon,
        mutants: &mut Mutants,
    ) -> Option<Vec<VersionedRecord>> {
        let record = self.cordoning(cordon)?;
        mutate!(mutants, Mutant::DropCordonReport => return None);
        let records = self.write(vec![record]);
        mutate!(mutants, Mutant::PlaceInCordonedDirectory => {
            if let Some(broker) = self.image.brokers.get_mut(&cordon.broker_id) {
                broker.cordoned_log_dirs = Some(Vec::new());
            }
        });
        Some(records)
    }

    /// The record that changes the registration to `cordon`, if one is needed and the metadata version has it.
    fn cordoning(&self, cordon: &Cordon) -> Option<MetadataRecord> {
        let broker = self.image.brokers.get(&cordon.broker_id)?;
        let before = broker.cordoned_log_dirs.iter().flatten().copied();
        let is_needed = broker.broker_epoch == cordon.broker_epoch
            && self.image.metadata_version() >= features::CORDONED_DIRECTORIES_FROM
            && before.collect::<BTreeSet<Uuid>>() != cordon.directories;
        is_needed.then(|| {
            let change = BrokerRegistrationChangeRecord {
                broker_id: cordon.broker_id,
                broker_epoch: cordon.broker_epoch,
                cordoned_log_dirs: Some(cordon.directories.iter().copied().collect()),
                ..Default::default()
            };
            change.into()
        })
    }
}
