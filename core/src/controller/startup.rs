//! From the replayed log to brokers that lead: bootstrap records, registrations, fencing and unfencing, elections.
//!
//! Goes on in pieces of at most [`STARTUP_RECORDS_MAX`] records, so that a step stays short with many partitions. Decides by the
//! replayed state alone, so whoever takes over in the middle starts over and ends the same.

use std::collections::{BTreeSet, VecDeque};

use super::changes::Leaving;
use super::elect_leaders::has_preferred_leader;
use super::election::Election;
use super::{Controller, VersionedRecord};
use crate::config::Listener;
use crate::ids::{NodeId, Offset, Uuid};
use crate::metadata::features;
use crate::metadata::{Delta, Image, Partition};
use crate::mutant::{Mutant, Mutants};
use crate::wire::{
    AbortTransactionRecord, BeginTransactionRecord, BrokerRegistrationChangeRecord,
    EndTransactionRecord, FeatureLevelRecord, MetadataRecord, PartitionChangeRecord,
    RegisterBrokerRecord, Str, register_broker_record,
};

/// The most records that one piece writes.
pub const STARTUP_RECORDS_MAX: usize = 1_000;

/// Who registers: this node in this life.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registration {
    /// `node.id`.
    pub node_id: NodeId,
    /// Another in each life.
    pub incarnation: Uuid,
    /// What clients are told, with the ports really bound.
    pub broker_listeners: Vec<Listener>,
    /// The controller's listeners.
    pub controller_listeners: Vec<Listener>,
    /// `broker.rack`.
    pub rack: Option<String>,
    /// The ids of the log directories that work.
    pub log_dirs: Vec<Uuid>,
    /// Each feature that it knows, with its least and greatest level.
    pub features: Vec<(Str, i16, i16)>,
}

/// What the active controller still has to write, in pieces of at most [`STARTUP_RECORDS_MAX`] records. No request changes the metadata
/// meanwhile.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Job {
    /// The records that an empty cluster starts with, or the end of what an earlier life left open.
    Activate(Vec<MetadataRecord>),
    /// This controller registers.
    RegisterController(Box<Registration>),
    /// Brokers leave the ISRs, and what they lead; partitions up to this one were looked at. As with Kafka, this comes before the new registration of a
    /// broker, and before the record that fences it.
    StepDown(Leaving, Option<(Uuid, i32)>),
    /// A broker registers, fenced.
    RegisterBroker(Box<Registration>),
    /// A broker may lead from now on.
    Unfence(NodeId),
    /// Brokers may not lead any more.
    Fence(BTreeSet<i32>),
    /// A broker's cordoned directories change.
    Cordon(super::cordons::Cordon),
    /// A broker shuts down: it is elected no more.
    ShutDown(i32),
    /// The first replicas lead again that can; partitions up to this one were looked at.
    Balance(Option<(Uuid, i32)>),
    /// Partitions without a leader get one; those up to this one were looked at.
    Elect(Option<(Uuid, i32)>),
}

impl Controller {
    /// From now on this controller decides, and `me` is who it is. `bootstrap` is what `bootstrap.checkpoint` holds; a directory without one starts at the
    /// latest level, as with Kafka.
    pub fn activate(&mut self, me: &Registration, bootstrap: &[MetadataRecord]) {
        self.me = Some(me.clone());
        self.jobs = VecDeque::from([
            Job::Activate(bootstrap.to_vec()),
            Job::RegisterController(Box::new(me.clone())),
            // The controller before may have unfenced a broker, and died before it elected anybody.
            Job::Elect(None),
        ]);
    }

    /// Another controller decides. What this one wrote and is not committed may be gone: its state is the committed `image` again.
    pub fn deactivate(&mut self, image: &Image, mutants: &mut Mutants) {
        if mutants.has(Mutant::KeepUncommittedDecisions) {
            self.me = None;
            self.jobs.clear();
            return;
        }
        let mut fresh = Controller::new(&self.file);
        (fresh.batch_records, fresh.topic_ids) = (self.batch_records, self.topic_ids);
        fresh.image = image.clone();
        fresh.index(Delta::of_all(image));
        *self = fresh;
    }

    /// Does this controller decide?
    #[must_use]
    pub fn is_active(&self) -> bool {
        self.me.is_some()
    }

    /// A broker begins a new life; `is_clean`: with everything that it had synced in the one before.
    pub fn register(&mut self, broker: Registration, is_clean: bool) {
        let known = self.image.brokers.get(&broker.node_id.0);
        let known = known.map(|known| &known.log_dirs);
        let is_new = |id| known.is_none_or(|known| !known.is_empty() && !known.contains(id));
        let former = Leaving {
            brokers: BTreeSet::from([broker.node_id.0]),
            unclean: !is_clean,
            replaced_by: (broker.log_dirs.iter().any(is_new)).then(|| broker.log_dirs.clone()),
        };
        self.jobs.push_back(Job::StepDown(former, None));
        self.jobs.push_back(Job::RegisterBroker(Box::new(broker)));
    }

    /// A broker has opened all its logs: it may lead.
    pub fn unfence(&mut self, broker: NodeId) {
        // A broker asks until it has happened.
        if self.jobs.contains(&Job::Unfence(broker)) {
            return;
        }
        self.jobs.push_back(Job::Unfence(broker));
        self.jobs.push_back(Job::Elect(None));
    }

    /// Brokers are gone: others lead in their place where they can.
    pub fn fence(&mut self, brokers: BTreeSet<i32>) {
        let leaving = Leaving {
            brokers: brokers.clone(),
            ..Leaving::default()
        };
        self.jobs.push_back(Job::StepDown(leaving, None));
        self.jobs.push_back(Job::Fence(brokers));
    }

    /// Somebody may be able to lead where nobody could.
    pub(super) fn elect(&mut self) {
        if self.jobs.back() != Some(&Job::Elect(None)) {
            self.jobs.push_back(Job::Elect(None));
        }
    }

    /// Has everything been written that a change of controllers and brokers asks for?
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.jobs.is_empty()
    }

    /// What a lone node writes when it starts, piece by piece; `logs_open`: the broker is done with its logs.
    #[cfg(test)]
    pub(crate) fn startup(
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
        let piece = self.go_on(next, mutants)?;
        if piece.is_none() && logs_open && !self.image.is_unfenced(me.node_id.0) {
            self.unfence(me.node_id);
            return self.go_on(next, mutants);
        }
        Ok(piece)
    }

    /// The records of the next piece, which belong at offset `next` and after; none if a piece has nothing to change, `None` when nothing is left.
    ///
    /// # Errors
    /// The cluster has finalized something that this release lacks: a sentence that names it.
    pub fn go_on(
        &mut self,
        next: Offset,
        mutants: &mut Mutants,
    ) -> Result<Option<Vec<VersionedRecord>>, String> {
        // Inside a metadata transaction nobody would see a change before the next one is decided on.
        if self.is_creating() && self.image.in_transaction() {
            return Ok(None);
        }
        while let Some(job) = self.jobs.pop_front() {
            let (records, more) = match job {
                Job::Activate(bootstrap) => (self.activation(&bootstrap, mutants)?, None),
                Job::RegisterController(own) => (self.controller_registration(&own), None),
                Job::StepDown(leaving, from) => {
                    let rule = Mutant::TrustUncleanStart;
                    let trusted = Leaving {
                        unclean: false,
                        ..leaving.clone()
                    };
                    let (records, last) = self.partition_changes(from, |topic, partition| {
                        let change = |leaving| self.without(topic, partition, leaving);
                        let concerned = leaving.concerns(partition);
                        let change = concerned
                            .then(|| mutants.instead(rule, change(&leaving), || change(&trusted)));
                        let mut change = change.flatten()?;
                        change.directories.take_if(|_| {
                            partition.replicas.len() == 1
                                && mutants.has(Mutant::KeepWipedReplicaOffline)
                        });
                        Some(change)
                    });
                    (records, last.map(|last| Job::StepDown(leaving, Some(last))))
                }
                Job::RegisterBroker(mut broker) => {
                    broker
                        .rack
                        .take_if(|_| mutants.has(Mutant::ForgetBrokerRack));
                    (vec![self.broker_registration(&broker, next)], None)
                }
                Job::Unfence(broker) => {
                    self.jobs
                        .pop_front_if(|_| mutants.has(Mutant::SkipElectionAfterUnfence));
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
                        is_due
                            .then(preferred)
                            .flatten()
                            .filter(|_| !mutants.has(Mutant::SkipAutoRebalance))
                    });
                    (records, last.map(|last| Job::Balance(Some(last))))
                }
                Job::Elect(from) => {
                    let nobody = Leaving::default();
                    let rule = Mutant::ElectOutsideIsr;
                    let (records, last) = self.partition_changes(from, |topic, partition| {
                        let elected = || {
                            let unclean = || self.elected(topic, partition, Election::Unclean);
                            mutants.instead(rule, self.without(topic, partition, &nobody), unclean)
                        };
                        let leaderless = partition.leader == NodeId::NONE;
                        leaderless.then(elected).flatten()
                    });
                    (records, last.map(|last| Job::Elect(Some(last))))
                }
            };
            let is_piece = more.is_some();
            if let Some(more) = more {
                self.jobs.push_front(more);
            }
            if is_piece || !records.is_empty() {
                return Ok(Some(self.write(records)));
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
            // What an earlier life began and did not end was never acknowledged, and a part of it is no state that anyone asked for.
            records.push(if mutants.has(Mutant::EndOpenTransaction) {
                EndTransactionRecord::default().into()
            } else {
                MetadataRecord::from(abort)
            });
        }
        if self.image.metadata_version() > 0 {
            refuse_missing(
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
        refuse_missing(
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
        if image.features.contains_key(elr) {
            records.extend(self.one_minimum());
        }
        if in_transaction {
            records.push(EndTransactionRecord::default().into());
        }
        Ok(records)
    }

    /// None under a metadata version that does not know it.
    pub(super) fn controller_registration(&self, me: &Registration) -> Vec<MetadataRecord> {
        if self.image.metadata_version() < features::CONTROLLER_REGISTRATION_FROM {
            return Vec::new();
        }
        vec![super::controllers::record(&me.controller_request())]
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

    /// The changes that `decide` wants of the partitions after `from`, at most a piece of them, and where to go on if there may
    /// be more.
    pub(super) fn partition_changes(
        &self,
        from: Option<(Uuid, i32)>,
        mut decide: impl FnMut(Uuid, &Partition) -> Option<PartitionChangeRecord>,
    ) -> (Vec<MetadataRecord>, Option<(Uuid, i32)>) {
        let mut records = Vec::new();
        for (looked_at, (topic_id, index, partition)) in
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
            if looked_at + 1 == STARTUP_RECORDS_MAX {
                return (records, Some((topic_id, index)));
            }
        }
        (records, None)
    }
}

/// The level of a cluster that nobody chose one for.
fn latest_level() -> FeatureLevelRecord {
    FeatureLevelRecord {
        name: features::METADATA_VERSION.into(),
        feature_level: features::METADATA_VERSION_MAX,
        ..Default::default()
    }
}

/// A cluster that relies on what this release lacks must not be served by it. `then` says how to come to levels that are served, which
/// follow it as flags.
fn refuse_missing(image: &Image, then: &str) -> Result<(), String> {
    let missing = features::missing(image.features.iter());
    if missing.is_empty() {
        return Ok(());
    }
    let flags: Vec<String> = features::served_instead(image.features.iter())
        .map(|(name, level)| format!("--feature {name}={level}"))
        .collect();
    Err(format!(
        "the cluster has finalized features that this release does not implement: {}. {then} {}",
        missing.join(", "),
        flags.join(" ")
    ))
}
