//! The controller's activation and its job queue: bootstrap records, registrations, fencing, unfencing and elections.
//!
//! Jobs run in chunks of at most [`STARTUP_RECORDS_MAX`] records, so that a step stays short with many partitions. They depend only on the
//! replayed state, so a controller that takes over midway starts again and reaches the same result.

use std::collections::{BTreeSet, VecDeque};

use trialog_base::collect::set_of;
use trialog_base::config::{Listener, broker_key};
use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_metadata::{Delta, Image, Partition, Resource, features, founding};
use trialog_wire::ids::{NodeId, Offset, Uuid};
use trialog_wire::{
    AbortTransactionRecord, BeginTransactionRecord, BrokerRegistrationChangeRecord, ConfigRecord,
    EndTransactionRecord, FeatureLevelRecord, MetadataRecord, PartitionChangeRecord,
    RegisterBrokerRecord, Str, register_broker_record,
};

use super::changes::Leaving;
use super::elect_leaders::has_preferred_leader;
use super::election::Election;
use super::previous_epochs::PreviousEpochs;
use super::{Controller, VersionedRecord};
use crate::instrumentation::Mutant;

/// The most records that one chunk of a job writes.
pub const STARTUP_RECORDS_MAX: usize = 1_000;

/// The registration data of one incarnation of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registration {
    /// `node.id`.
    pub node_id: NodeId,
    /// A new id for each start of the process.
    pub incarnation: Uuid,
    /// The advertised listeners, with the ports that are actually bound.
    pub broker_listeners: Vec<Listener>,
    /// The controller's listeners.
    pub controller_listeners: Vec<Listener>,
    /// `broker.rack`.
    pub rack: Option<String>,
    /// The ids of the online log directories.
    pub log_dirs: Vec<Uuid>,
    /// Each supported feature, with its minimum and maximum level.
    pub features: Vec<(Str, i16, i16)>,
}

/// Work that the active controller still has to write, in chunks of at most [`STARTUP_RECORDS_MAX`] records. No request changes the metadata
/// meanwhile. A job that scans partitions holds the last one that it has scanned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Job {
    /// Writes the bootstrap records of an empty cluster, and aborts a transaction that a previous controller left open.
    Activate(Vec<MetadataRecord>),
    /// Registers this controller.
    RegisterController(Box<Registration>),
    /// Removes brokers from ISRs and leaderships. As in Kafka, this precedes a broker's new registration, and the record that fences it.
    StepDown(Leaving, Option<(Uuid, i32)>),
    /// Registers a broker, as fenced.
    RegisterBroker(Box<Registration>),
    /// Unfences a broker.
    Unfence(NodeId),
    /// Fences brokers.
    Fence(BTreeSet<i32>),
    /// Changes a broker's cordoned directories.
    Cordon(super::cordons::Cordon),
    /// Marks a broker as in controlled shutdown, so that it is no longer elected.
    ShutDown(i32),
    /// Elects the preferred leaders where possible.
    Balance(Option<(Uuid, i32)>),
    /// Elects leaders for the partitions that have none.
    Elect(Option<(Uuid, i32)>),
}

impl Controller {
    /// Makes this controller the active one, with the registration `me`. `bootstrap` has the records of `bootstrap.checkpoint`. Without any, a
    /// new cluster starts at the latest `metadata.version`, as in Kafka.
    pub fn activate(&mut self, me: &Registration, bootstrap: &[MetadataRecord]) {
        self.me = Some(me.clone());
        self.jobs = VecDeque::from([
            Job::Activate(bootstrap.to_vec()),
            Job::RegisterController(Box::new(me.clone())),
            // The previous controller may have unfenced a broker, and failed before the elections.
            Job::Elect(None),
        ]);
    }

    /// Makes this controller a standby. Its uncommitted records may be lost, so its state is reset to the committed `image`.
    pub fn deactivate(&mut self, image: &Image, mutants: &mut Mutants) {
        mutate!(mutants, Mutant::KeepUncommittedDecisions => {
            self.me = None;
            self.jobs.clear();
            return;
        });
        let mut fresh = Controller::new(&self.file);
        (fresh.batch_records, fresh.topic_ids) = (self.batch_records, self.topic_ids);
        fresh.image = image.clone();
        fresh.previous_epochs = PreviousEpochs::of(image);
        fresh.index(Delta::of_all(image));
        fresh.decisions = std::mem::take(&mut self.decisions);
        *self = fresh;
    }

    /// Whether this is the active controller.
    #[must_use]
    pub fn is_active(&self) -> bool {
        self.me.is_some()
    }

    /// Queues the registration of a broker's new incarnation. `is_clean` means that it still has every record that the previous one had synced.
    pub fn register(&mut self, broker: Registration, is_clean: bool) {
        let known = self.image.brokers.get(&broker.node_id.0);
        let known = known.map(|known| &known.log_dirs);
        let is_new = |id| known.is_none_or(|known| !known.is_empty() && !known.contains(id));
        let former = Leaving {
            brokers: set_of([broker.node_id.0]),
            unclean: !is_clean,
            replaced_by: (broker.log_dirs.iter().any(is_new)).then(|| broker.log_dirs.clone()),
        };
        self.jobs.push_back(Job::StepDown(former, None));
        self.jobs.push_back(Job::RegisterBroker(Box::new(broker)));
    }

    /// Queues the unfencing of a broker that has opened all its logs, and the elections that this allows.
    pub fn unfence(&mut self, broker: NodeId) {
        // A broker repeats the request in each heartbeat until it is unfenced.
        if self.jobs.contains(&Job::Unfence(broker)) {
            return;
        }
        self.jobs.push_back(Job::Unfence(broker));
        self.jobs.push_back(Job::Elect(None));
    }

    /// Queues the fencing of brokers. Their leaderships move to other replicas where possible.
    pub fn fence(&mut self, brokers: BTreeSet<i32>) {
        let leaving = Leaving {
            brokers: brokers.clone(),
            ..Leaving::default()
        };
        self.jobs.push_back(Job::StepDown(leaving, None));
        self.jobs.push_back(Job::Fence(brokers));
    }

    /// Queues an election for the partitions without a leader.
    pub(super) fn elect(&mut self) {
        if self.jobs.back() != Some(&Job::Elect(None)) {
            self.jobs.push_back(Job::Elect(None));
        }
    }

    /// Whether all queued jobs have been written.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.jobs.is_empty()
    }

    /// The next chunk of the records that a single node writes at startup. `logs_open` means that the broker has opened its logs.
    // Public for the tests of the packages above.
    #[doc(hidden)]
    pub fn startup(
        &mut self,
        me: &Registration,
        bootstrap: &[MetadataRecord],
        next: Offset,
        logs_open: bool,
        mutants: &mut Mutants,
    ) -> Result<Option<Vec<VersionedRecord>>, String> {
        if !self.is_active() {
            self.activate(me, bootstrap);
            self.register(me.clone(), false);
        }
        let chunk = self.resume(next, mutants)?;
        if chunk.is_none() && logs_open && !self.image.is_unfenced(me.node_id.0) {
            self.unfence(me.node_id);
            return self.resume(next, mutants);
        }
        Ok(chunk)
    }

    /// The records of the next chunk of the queued jobs, to be appended at offset `next`. A chunk may be empty. `None` if no job can run.
    ///
    /// # Errors
    /// A message that names the finalized features that this release lacks.
    pub fn resume(
        &mut self,
        next: Offset,
        mutants: &mut Mutants,
    ) -> Result<Option<Vec<VersionedRecord>>, String> {
        // Inside a metadata transaction a change is not visible in the image, so the next decision would miss it.
        // Before it begins, a change of the brokers would outdate the placement.
        if self.is_creating() {
            return Ok(None);
        }
        while let Some(job) = self.jobs.pop_front() {
            let reason = match &job {
                Job::StepDown(leaving, _) if leaving.unclean => "a broker may have lost records",
                Job::StepDown(..) => "a broker is fenced, restarts or shuts down",
                Job::Balance(_) => "the preferred replica does not lead",
                Job::Elect(_) => "the partition has no leader",
                _ => "a registration has changed",
            };
            let (records, more) = match job {
                Job::Activate(bootstrap) => (self.activation(&bootstrap, mutants)?, None),
                Job::RegisterController(registration) => {
                    (self.controller_registration(&registration), None)
                }
                Job::StepDown(leaving, from) => {
                    let (records, last) = self.partition_changes(from, |topic, partition| {
                        if !leaving.concerns(partition) {
                            return None;
                        }
                        let change = self.without(topic, partition, &leaving);
                        mutate!(mutants, Mutant::TrustUncleanStart if leaving.unclean
                            => let change = self.without(
                                topic, partition, &Leaving { unclean: false, ..leaving.clone() }));
                        mutate!(mutants, Mutant::KeepEpochOfCrashedLeader
                            if leaving.brokers.contains(&partition.leader.0)
                            => let change = None);
                        mutate!(mutants, Mutant::KeepWipedReplicaOffline
                            if partition.replicas.len() == 1
                            => let change = change.clone().map(|change|
                                PartitionChangeRecord { directories: None, ..change }));
                        change
                    });
                    mutate!(mutants, Mutant::StepDownFromFirstChunk => let last = None);
                    (records, last.map(|last| Job::StepDown(leaving, Some(last))))
                }
                Job::RegisterBroker(broker) => {
                    mutate!(mutants, Mutant::ForgetBrokerRack
                        => let broker = Box::new(Registration { rack: None, ..(*broker).clone() }));
                    (vec![self.broker_registration(&broker, next)], None)
                }
                Job::Unfence(broker) => {
                    mutate!(mutants, Mutant::SkipElectionAfterUnfence if !self.jobs.is_empty()
                        => self.jobs.pop_front());
                    (self.unfencing(broker), None)
                }
                Job::Fence(brokers) => (self.fencing(&brokers), None),
                Job::Cordon(cordon) => match self.write_cordon(&cordon, mutants) {
                    Some(records) => return Ok(Some(records)),
                    None => continue,
                },
                Job::ShutDown(broker) => (self.shutting_down(broker), None),
                Job::Balance(from) => {
                    let (records, last) = self.partition_changes(from, |topic, partition| {
                        let preferred = || self.elected(topic, partition, Election::Preferred);
                        let is_due =
                            partition.leader != NodeId::NONE && !has_preferred_leader(partition);
                        let change = is_due.then(preferred).flatten();
                        mutate!(mutants, Mutant::SkipAutoRebalance => let change = None);
                        change
                    });
                    (records, last.map(|last| Job::Balance(Some(last))))
                }
                Job::Elect(from) => {
                    let none_leaving = Leaving::default();
                    let (records, last) = self.partition_changes(from, |topic, partition| {
                        if partition.leader != NodeId::NONE {
                            return None;
                        }
                        let change = self.without(topic, partition, &none_leaving);
                        mutate!(mutants, Mutant::ElectOutsideIsr
                            => let change = self.elected(topic, partition, Election::Unclean));
                        change
                    });
                    (records, last.map(|last| Job::Elect(Some(last))))
                }
            };
            let has_more = more.is_some();
            if let Some(more) = more {
                self.jobs.push_front(more);
            }
            if has_more || !records.is_empty() {
                return Ok(Some(self.write_because(reason, records)));
            }
        }
        Ok(None)
    }

    fn activation(
        &self,
        bootstrap: &[MetadataRecord],
        mutants: &mut Mutants,
    ) -> Result<Vec<MetadataRecord>, String> {
        let mut records = Vec::new();
        if self.image.in_transaction() {
            let abort = AbortTransactionRecord {
                reason: Some("Controller failover".into()),
                ..Default::default()
            };
            // A transaction that a previous controller left open was never acknowledged, and a part of it is not a state that any client
            // requested.
            let record = MetadataRecord::from(abort);
            mutate!(mutants, Mutant::EndOpenTransaction
                => let record = MetadataRecord::from(EndTransactionRecord::default()));
            records.push(record);
        }
        if self.image.metadata_version() > 0 {
            check_implemented(
                &self.image,
                "Start the cluster with a release that supports them, and run: kafka-features.sh downgrade",
            )?;
            return Ok(records);
        }
        let latest = [latest_level().into()];
        let bootstrap = if bootstrap.is_empty() {
            &latest
        } else {
            bootstrap
        };
        let mut image = Image::default();
        for record in bootstrap {
            // The records are wrapped in a transaction below, and transactions do not nest.
            if matches!(record, MetadataRecord::BeginTransaction(_)) {
                return Err("bootstrap.checkpoint has a metadata transaction: format the log directories again".to_owned());
            }
            image
                .apply(record.clone(), &mut Default::default())
                .map_err(|error| format!("bootstrap.checkpoint: {error}"))?;
        }
        if image.metadata_version() == 0 {
            return Err(
                "bootstrap.checkpoint has no metadata.version: format the log directories again"
                    .to_owned(),
            );
        }
        check_implemented(
            &image,
            "Nothing was started from this directory yet: format it again, with kafka-storage.sh format or trialog format, and",
        )?;
        let in_transaction = image.metadata_version() >= features::TRANSACTIONS_FROM;
        if in_transaction {
            records.push(
                BeginTransactionRecord {
                    name: Some("Bootstrap records".into()),
                    ..Default::default()
                }
                .into(),
            );
        }
        records.extend_from_slice(bootstrap);
        let elr = features::ELIGIBLE_LEADER_REPLICAS_VERSION;
        // Without the ELR, each broker may use the minimum of its own file.
        let has_minimum = self
            .file
            .explicit(broker_key::MIN_INSYNC_REPLICAS)
            .is_some();
        if image.features.contains_key(elr) || !has_minimum {
            records.extend(self.initial_min_isr(mutants));
        }
        records.extend(self.initial_retention_rule());
        records.extend(self.me.as_ref().map(|me| founding::record(me.incarnation)));
        if in_transaction {
            records.push(EndTransactionRecord::default().into());
        }
        Ok(records)
    }

    /// A new cluster counts retention from the arrival of records, unless this controller's file
    /// says otherwise. Other clusters do not, because their disks were sized without that.
    fn initial_retention_rule(&self) -> Option<MetadataRecord> {
        let key = broker_key::TRIALOG_RETENTION_FROM_ARRIVAL;
        let record = ConfigRecord {
            resource_type: Resource::BROKER,
            name: key.name.into(),
            value: Some("true".into()),
            ..Default::default()
        };
        let is_off = self.file.set().contains_key(key.name) && !self.file.get(key);
        (!is_off).then(|| record.into())
    }

    /// The record that registers this controller; none if the metadata version does not support it.
    pub(super) fn controller_registration(&self, me: &Registration) -> Vec<MetadataRecord> {
        if self.image.metadata_version() < features::CONTROLLER_REGISTRATION_FROM {
            return Vec::new();
        }
        vec![super::controllers::record(
            &me.controller_request(&self.file),
        )]
    }

    fn broker_registration(&self, me: &Registration, next: Offset) -> MetadataRecord {
        let end_points =
            me.broker_listeners
                .iter()
                .map(|listener| register_broker_record::BrokerEndpoint {
                    name: Str::from(listener.name.clone()),
                    host: Str::from(listener.host.clone()),
                    port: listener.port,
                    security_protocol: listener.protocol.id(),
                    ..Default::default()
                });
        let supported =
            me.features
                .iter()
                .map(|(name, min, max)| register_broker_record::BrokerFeature {
                    name: name.clone(),
                    min_supported_version: *min,
                    max_supported_version: *max,
                    ..Default::default()
                });
        let directories = self.image.metadata_version() >= features::DIRECTORIES_FROM;
        let record = RegisterBrokerRecord {
            broker_id: me.node_id.0,
            incarnation_id: me.incarnation,
            // The epoch of a broker is the offset of its registration.
            broker_epoch: next.0,
            end_points: end_points.collect(),
            features: supported.collect(),
            rack: me.rack.clone().map(Str::from),
            fenced: true,
            log_dirs: if directories {
                me.log_dirs.clone()
            } else {
                Vec::new()
            },
            ..Default::default()
        };
        record.into()
    }

    fn unfencing(&self, node: NodeId) -> Vec<MetadataRecord> {
        let Some(broker) = self
            .image
            .brokers
            .get(&node.0)
            .filter(|broker| broker.fenced)
        else {
            return Vec::new();
        };
        let change = |fenced: i8, cordoned_log_dirs| BrokerRegistrationChangeRecord {
            broker_id: node.0,
            broker_epoch: broker.broker_epoch,
            fenced,
            cordoned_log_dirs,
            ..Default::default()
        };
        let mut records = vec![change(-1, None).into()];
        if self.image.metadata_version() >= features::CORDONED_DIRECTORIES_FROM
            && broker.cordoned_log_dirs.is_none()
        {
            records.push(change(0, Some(Vec::new())).into());
        }
        records
    }

    fn shutting_down(&self, broker: i32) -> Vec<MetadataRecord> {
        let known = self.image.brokers.get(&broker);
        let known = known.filter(|broker| !broker.in_controlled_shutdown);
        let change = known.map(|known| BrokerRegistrationChangeRecord {
            broker_id: broker,
            broker_epoch: known.broker_epoch,
            in_controlled_shutdown: 1,
            ..Default::default()
        });
        change.map(MetadataRecord::from).into_iter().collect()
    }

    fn fencing(&self, brokers: &BTreeSet<i32>) -> Vec<MetadataRecord> {
        let known = brokers.iter().filter_map(|id| self.image.brokers.get(id));
        let unfenced = known.filter(|broker| !broker.fenced);
        let change = |broker: &RegisterBrokerRecord| BrokerRegistrationChangeRecord {
            broker_id: broker.broker_id,
            broker_epoch: broker.broker_epoch,
            fenced: 1,
            ..Default::default()
        };
        unfenced.map(|broker| change(broker).into()).collect()
    }

    /// Applies `decide` to one chunk of the partitions after `from`. Returns the changes, and the last partition scanned if more may follow.
    pub(super) fn partition_changes(
        &self,
        from: Option<(Uuid, i32)>,
        mut decide: impl FnMut(Uuid, &Partition) -> Option<PartitionChangeRecord>,
    ) -> (Vec<MetadataRecord>, Option<(Uuid, i32)>) {
        let mut records = Vec::new();
        for (scanned, (topic_id, index, partition)) in
            self.image.topics.partitions_after(from).enumerate()
        {
            if let Some(change) = decide(topic_id, partition) {
                let change = PartitionChangeRecord {
                    topic_id,
                    partition_id: index,
                    ..change
                };
                records.push(change.into());
            }
            if scanned + 1 == self.chunks.items(STARTUP_RECORDS_MAX) {
                return (records, Some((topic_id, index)));
            }
        }
        (records, None)
    }
}

/// The `metadata.version` of a cluster that was formatted without one.
fn latest_level() -> FeatureLevelRecord {
    FeatureLevelRecord {
        name: features::METADATA_VERSION.into(),
        feature_level: features::METADATA_VERSION_MAX,
        ..Default::default()
    }
}

/// Fails if the cluster has finalized features that this release lacks. The message has the advice `then`, followed by the supported levels as
/// flags.
fn check_implemented(image: &Image, then: &str) -> Result<(), String> {
    let missing = features::missing(image.features.iter());
    if missing.is_empty() {
        return Ok(());
    }
    let flags: Vec<String> = features::nearest_supported(image.features.iter())
        .map(|(name, level)| format!("--feature {name}={level}"))
        .collect();
    Err(format!(
        "the cluster has finalized features that this release does not implement: {}. {then} {}",
        missing.join(", "),
        flags.join(" ")
    ))
}
