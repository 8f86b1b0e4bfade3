//! The metadata image: the state that results from the committed records, as one value.
//!
//! Owns the replay. The same records in the same order give the same image, from whichever snapshot the replay starts; the simulator checks
//! this invariant. Never depends on time, disk or configuration.

use std::collections::BTreeMap;
use std::fmt;

use trialog_base::acl::Acls;
use trialog_base::config::Dynamic;
use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_extension::{ClusterEntry, balance, entry};
use trialog_wire::ids::Uuid;
use trialog_wire::ids::{LeaderEpoch, NodeId, Offset};
use trialog_wire::{
    BrokerRegistrationChangeRecord, ClientQuotaRecord, ConfigRecord, DelegationTokenRecord,
    F64Bits, FeatureLevelRecord, MetadataRecord, RegisterBrokerRecord, RegisterControllerRecord,
    Str, UserScramCredentialRecord,
};

use super::features;
use super::quotas::{self, QuotaEntity};
use super::transaction::Transaction;
use super::{Delta, Partition, Topic, Topics};
use crate::instrumentation::Mutant;

/// A resource that has properties: Kafka's resource type and a name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Resource {
    /// Kafka's id of the resource type.
    pub kind: i8,
    /// The resource's name. For brokers it is the broker id, or empty for the defaults of all brokers.
    pub name: Str,
}

impl Resource {
    /// The resource type of topics.
    pub const TOPIC: i8 = 2;
    /// The resource type of brokers.
    pub const BROKER: i8 = 4;
    /// The resource type of brokers' loggers.
    pub const BROKER_LOGGER: i8 = 8;
    /// The resource type of client-metrics subscriptions.
    pub const CLIENT_METRICS: i8 = 16;
    /// The resource type of groups.
    pub const GROUP: i8 = 32;

    /// A topic.
    #[must_use]
    pub fn topic(name: Str) -> Resource {
        Resource {
            kind: Resource::TOPIC,
            name,
        }
    }

    /// A broker.
    #[must_use]
    pub fn broker(id: i32) -> Resource {
        Resource {
            kind: Resource::BROKER,
            name: Str::from(id.to_string()),
        }
    }

    /// All brokers of the cluster.
    #[must_use]
    pub fn all_brokers() -> Resource {
        Resource {
            kind: Resource::BROKER,
            name: Str::EMPTY,
        }
    }

    /// Its type, for log lines. Only these four types have stored properties.
    #[must_use]
    pub fn kind_name(&self) -> &'static str {
        match self.kind {
            Resource::TOPIC => "topic",
            Resource::BROKER => "broker",
            Resource::GROUP => "group",
            _ => "client-metrics",
        }
    }
}

/// A record contradicts the records before it, so no correct controller wrote this log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplayError {
    /// Describes the contradiction.
    pub message: String,
}

impl fmt::Display for ReplayError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}
impl std::error::Error for ReplayError {}

fn replay_error(message: impl Into<String>) -> ReplayError {
    ReplayError {
        message: message.into(),
    }
}

/// The metadata at one offset of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Image {
    /// The last offset that was replayed; -1 before the first.
    pub offset: Offset,
    /// Its leader epoch.
    pub epoch: LeaderEpoch,
    /// Topics and partitions.
    pub topics: Topics,
    /// Finalized features by name, those at level 0 left out.
    pub features: BTreeMap<Str, i16>,
    /// Brokers by id: each one's registration, with later changes applied.
    pub brokers: BTreeMap<i32, RegisterBrokerRecord>,
    /// Controllers by id.
    pub controllers: BTreeMap<i32, RegisterControllerRecord>,
    /// The properties of each resource that has any.
    pub configs: BTreeMap<Resource, BTreeMap<String, String>>,
    /// The first producer id that no block holds yet.
    pub next_producer_id: i64,
    /// The ACLs.
    pub acls: Acls,
    /// SCRAM credentials by user and mechanism.
    pub scram: BTreeMap<(Str, i8), UserScramCredentialRecord>,
    /// Client quotas by entity and key.
    pub quotas: BTreeMap<(QuotaEntity, Str), F64Bits>,
    /// Delegation tokens by id.
    pub tokens: BTreeMap<Str, DelegationTokenRecord>,
    /// The open metadata transaction (KIP-868). Its records are not visible until it ends.
    transaction: Option<Transaction>,
}

impl Default for Image {
    fn default() -> Image {
        Image {
            offset: Offset(-1),
            epoch: LeaderEpoch::NONE,
            topics: Topics::default(),
            features: BTreeMap::new(),
            brokers: BTreeMap::new(),
            controllers: BTreeMap::new(),
            configs: BTreeMap::new(),
            next_producer_id: 0,
            acls: Acls::default(),
            scram: BTreeMap::new(),
            quotas: BTreeMap::new(),
            tokens: BTreeMap::new(),
            transaction: None,
        }
    }
}

impl Image {
    /// The finalized `metadata.version`; 0 before the first record.
    #[must_use]
    pub fn metadata_version(&self) -> i16 {
        self.features
            .get(features::METADATA_VERSION)
            .copied()
            .unwrap_or(0)
    }

    /// Is a metadata transaction open?
    #[must_use]
    pub fn in_transaction(&self) -> bool {
        self.transaction.is_some()
    }

    /// The properties of `resource`, empty if it has none.
    #[must_use]
    pub fn config(&self, resource: &Resource) -> &BTreeMap<String, String> {
        static NONE: BTreeMap<String, String> = BTreeMap::new();
        self.configs.get(resource).unwrap_or(&NONE)
    }

    /// Whether `topic` accepts imports instead of ordinary writes.
    #[must_use]
    pub fn is_importing(&self, topic: &str) -> bool {
        entry::is_importing(self.config(&Resource::all_brokers()), topic)
    }

    /// The state of self-healing.
    #[must_use]
    pub fn balance_state(&self) -> balance::State {
        let name = balance::State::PROPERTY;
        let text = self.config(&Resource::all_brokers()).get(name);
        balance::State::parse(text.map_or("", String::as_str))
    }

    /// The dynamic properties that apply to broker `id`.
    #[must_use]
    pub fn dynamic(&self, id: i32) -> Dynamic<'_> {
        Dynamic {
            all: self.config(&Resource::all_brokers()),
            per_broker: self.config(&Resource::broker(id)),
        }
    }

    /// The epoch under which a broker is registered; -1 if it is not.
    #[must_use]
    pub fn broker_epoch(&self, broker: NodeId) -> i64 {
        self.brokers
            .get(&broker.0)
            .map_or(-1, |broker| broker.broker_epoch)
    }

    /// The host and port that a broker has registered for `listener`.
    #[must_use]
    pub fn broker_address(&self, broker: NodeId, listener: &str) -> Option<(&str, u16)> {
        let mut end_points = self.brokers.get(&broker.0)?.end_points.iter();
        let address = end_points.find(|address| address.name == listener)?;
        Some((&address.host, address.port))
    }

    /// Is broker `id` registered and not fenced?
    #[must_use]
    pub fn is_unfenced(&self, id: i32) -> bool {
        self.brokers.get(&id).is_some_and(|broker| !broker.fenced)
    }

    /// Could broker `id` lead: registered, not fenced, not shutting down?
    #[must_use]
    pub fn is_active(&self, id: i32) -> bool {
        self.is_unfenced(id)
            && !self
                .brokers
                .get(&id)
                .is_some_and(|broker| broker.in_controlled_shutdown)
    }

    /// Replays a committed batch whose last record is at `last` and was written in `epoch`.
    ///
    /// # Errors
    /// A record contradicts what came before it; the image must not be used any more.
    pub fn replay(
        &mut self,
        last: Offset,
        epoch: LeaderEpoch,
        records: impl IntoIterator<Item = MetadataRecord>,
        delta: &mut Delta,
        mutants: &mut Mutants,
    ) -> Result<(), ReplayError> {
        for record in records {
            mutate!(mutants, Mutant::DropMetadataRecordAtReplay
                if matches!(&record, MetadataRecord::Partition(p) if p.partition_id % 2 == 1)
                => continue);
            mutate!(mutants, Mutant::KeepResetProperty
                if matches!(&record, MetadataRecord::Config(config) if config.value.is_none())
                => continue);
            self.apply(record, delta)?;
        }
        self.offset = last;
        self.epoch = epoch;
        Ok(())
    }

    /// Applies one record, or keeps it until its transaction ends.
    ///
    /// # Errors
    /// The record contradicts what came before it.
    pub fn apply(&mut self, record: MetadataRecord, delta: &mut Delta) -> Result<(), ReplayError> {
        match (record, &mut self.transaction) {
            (MetadataRecord::BeginTransaction(_), Some(_)) => {
                Err(replay_error("a metadata transaction begins inside another"))
            }
            (MetadataRecord::BeginTransaction(_), open @ None) => {
                *open = Some(Transaction::default());
                Ok(())
            }
            (MetadataRecord::EndTransaction(_), open) => {
                let ended = open
                    .take()
                    .ok_or_else(|| replay_error("a metadata transaction ends that never began"))?;
                self.end_transaction(ended, delta)
            }
            (MetadataRecord::AbortTransaction(_), open) => open
                .take()
                .map(|_| ())
                .ok_or_else(|| replay_error("a metadata transaction is aborted that never began")),
            (record, Some(open)) => {
                open.take(record, &self.topics);
                Ok(())
            }
            (record, None) => self.apply_now(record, delta),
        }
    }

    fn apply_now(&mut self, record: MetadataRecord, delta: &mut Delta) -> Result<(), ReplayError> {
        match record {
            MetadataRecord::Topic(record) => {
                return self.create_topic(Topic::of(record), delta);
            }
            MetadataRecord::RemoveTopic(record) => {
                return self.remove_topic(record.topic_id, delta);
            }
            MetadataRecord::Partition(record) => {
                let (id, index) = (record.topic_id, record.partition_id);
                let topic = self.topics.topic_mut(id).ok_or_else(|| unknown_topic(id))?;
                let before = topic.partitions.insert(index, Partition::of(&record));
                if before.is_none() {
                    delta.partitions_created.insert((id, index));
                }
                delta.partitions.insert((id, index));
            }
            MetadataRecord::PartitionChange(record) => {
                let (id, index) = (record.topic_id, record.partition_id);
                let topic = self.topics.topic_mut(id).ok_or_else(|| unknown_topic(id))?;
                let partition = topic.partitions.get_mut(&index);
                let partition = partition.ok_or_else(|| replay_error(format!("a record changes partition {index} of topic {id}, which has no such partition")))?;
                let moves = record.directories.is_some() || record.replicas.is_some();
                let before = moves.then(|| partition.directories.clone());
                let old_replicas = record
                    .replicas
                    .is_some()
                    .then(|| partition.replicas.clone());
                delta.note_leader((id, index), partition, NodeId(record.leader));
                partition.apply(&record);
                if let Some(old_replicas) = old_replicas {
                    delta.note_removals((id, index), &old_replicas, partition);
                }
                if let Some(before) = before.filter(|_| !delta.creates(id, index)) {
                    delta.moved.push((before, partition.directories.clone()));
                }
                delta.partitions.insert((id, index));
            }
            MetadataRecord::ClearElr(record) => self.clear_elr(&record.topic_name, delta),
            MetadataRecord::Config(record) => self.set_config(record, delta),
            MetadataRecord::FeatureLevel(record) => self.set_feature(record, delta),
            MetadataRecord::ProducerIds(record) => self.next_producer_id = record.next_producer_id,
            MetadataRecord::RegisterBroker(record) => {
                delta.cluster = true;
                self.brokers.insert(record.broker_id, record);
            }
            MetadataRecord::UnregisterBroker(record) => {
                delta.cluster = true;
                self.broker(record.broker_id, record.broker_epoch)?;
                self.brokers.remove(&record.broker_id);
            }
            MetadataRecord::FenceBroker(record) => {
                delta.cluster = true;
                self.broker(record.id, record.epoch)?.fenced = true;
            }
            MetadataRecord::UnfenceBroker(record) => {
                delta.cluster = true;
                self.broker(record.id, record.epoch)?.fenced = false;
            }
            MetadataRecord::BrokerRegistrationChange(record) => {
                return self.change_broker(record, delta);
            }
            MetadataRecord::RegisterController(record) => {
                delta.cluster = true;
                self.controllers.insert(record.controller_id, record);
            }
            MetadataRecord::UnregisterController(record) => {
                delta.cluster = true;
                let known = self.controllers.remove(&record.controller_id);
                known.ok_or_else(|| {
                    let id = record.controller_id;
                    replay_error(format!(
                        "a record unregisters controller {id}, which is not registered"
                    ))
                })?;
            }
            MetadataRecord::AccessControlEntry(record) => {
                delta.acls = true;
                self.acls.insert(record);
            }
            MetadataRecord::RemoveAccessControlEntry(record) => {
                delta.acls = true;
                self.acls.remove(record.id);
            }
            MetadataRecord::UserScramCredential(record) => {
                self.scram
                    .insert((record.name.clone(), record.mechanism), record);
            }
            MetadataRecord::RemoveUserScramCredential(record) => {
                delta.credentials_removed = true;
                self.scram.remove(&(record.name, record.mechanism));
            }
            MetadataRecord::DelegationToken(record) => {
                self.tokens.insert(record.token_id.clone(), record);
            }
            MetadataRecord::RemoveDelegationToken(record) => {
                self.tokens.remove(&record.token_id);
            }
            MetadataRecord::ClientQuota(record) => self.set_quota(record, delta),
            MetadataRecord::NoOp(_) | MetadataRecord::ZkMigrationState(_) => {}
            MetadataRecord::BeginTransaction(_)
            | MetadataRecord::EndTransaction(_)
            | MetadataRecord::AbortTransaction(_) => {
                return Err(replay_error("a metadata transaction inside another"));
            }
        }
        Ok(())
    }

    /// Applies the records of a transaction that has ended.
    fn end_transaction(
        &mut self,
        ended: Transaction,
        delta: &mut Delta,
    ) -> Result<(), ReplayError> {
        for topic in ended.created.into_values() {
            delta.note_run(topic.id, &topic.partitions);
            self.create_topic(topic, delta)?;
        }
        for (id, partitions) in ended.added_partitions {
            delta.note_run(id, &partitions);
            let topic = self.topics.topic_mut(id).ok_or_else(|| unknown_topic(id))?;
            topic.partitions.extend(partitions);
        }
        ended
            .deferred
            .into_iter()
            .try_for_each(|record| self.apply_now(record, delta))
    }

    fn create_topic(&mut self, topic: Topic, delta: &mut Delta) -> Result<(), ReplayError> {
        if self.topics.id(&topic.name).is_some() {
            return Err(replay_error(format!(
                "a record creates topic {}, which already exists",
                topic.name
            )));
        }
        delta.topics_created.insert(topic.id);
        self.topics.insert(topic);
        Ok(())
    }

    fn remove_topic(&mut self, id: Uuid, delta: &mut Delta) -> Result<(), ReplayError> {
        let topic = self.topics.remove(id).ok_or_else(|| unknown_topic(id))?;
        let resource = Resource::topic(topic.name.clone());
        if self.configs.remove(&resource).is_some() {
            delta.configs.insert(resource);
        }
        delta.remove_topic(topic);
        Ok(())
    }

    /// Clears the ELR of one topic, or of all if the name is empty. A change of `min.insync.replicas` invalidates it (KIP-966).
    fn clear_elr(&mut self, topic_name: &str, delta: &mut Delta) {
        let mut clear = |topic: &mut Topic| {
            for (index, partition) in &mut topic.partitions {
                if partition.elr.is_empty() && partition.last_known_elr.is_empty() {
                    continue;
                }
                partition.elr.clear();
                partition.last_known_elr.clear();
                partition.partition_epoch = partition.partition_epoch.saturating_add(1);
                delta.partitions.insert((topic.id, *index));
            }
        };
        if topic_name.is_empty() {
            self.topics.topics_mut().for_each(clear);
        } else if let Some(id) = self.topics.id(topic_name)
            && let Some(topic) = self.topics.topic_mut(id)
        {
            clear(topic);
        }
    }

    fn set_config(&mut self, record: ConfigRecord, delta: &mut Delta) {
        let resource = Resource {
            kind: record.resource_type,
            name: record.resource_name,
        };
        let properties = self.configs.entry(resource.clone()).or_default();
        match record.value {
            Some(value) => properties.insert(record.name.to_string(), value.to_string()),
            None => properties.remove(record.name.as_str()),
        };
        if properties.is_empty() {
            self.configs.remove(&resource);
        }
        match ClusterEntry::parse(&record.name).filter(|_| resource == Resource::all_brokers()) {
            Some(ClusterEntry::Balance) => delta.balance_state = true,
            Some(ClusterEntry::Import(_)) => delta.imports = true,
            Some(ClusterEntry::Hidden(_)) => {}
            Some(ClusterEntry::MirrorBlocked(_) | ClusterEntry::Suspended(_)) | None => {
                delta.configs.insert(resource);
            }
        }
    }

    fn set_feature(&mut self, record: FeatureLevelRecord, delta: &mut Delta) {
        delta.features = true;
        // The quorum keeps this feature itself, in a control record.
        if record.name == features::KRAFT_VERSION {
            return;
        }
        if record.feature_level == 0 {
            self.features.remove(&record.name);
        } else {
            self.features.insert(record.name, record.feature_level);
        }
    }

    fn change_broker(
        &mut self,
        record: BrokerRegistrationChangeRecord,
        delta: &mut Delta,
    ) -> Result<(), ReplayError> {
        delta.cluster = true;
        let broker = self.broker(record.broker_id, record.broker_epoch)?;
        match record.fenced {
            1 => broker.fenced = true,
            -1 => broker.fenced = false,
            _ => {}
        }
        if record.in_controlled_shutdown == 1 {
            broker.in_controlled_shutdown = true;
        }
        if !record.log_dirs.is_empty() {
            broker.log_dirs = record.log_dirs;
        }
        if record.cordoned_log_dirs.is_some() {
            broker.cordoned_log_dirs = record.cordoned_log_dirs;
        }
        Ok(())
    }

    fn set_quota(&mut self, record: ClientQuotaRecord, delta: &mut Delta) {
        let parts = record.entity.iter();
        let entity = quotas::entity(parts.map(|part| (&part.entity_type, &part.entity_name)));
        let at = (entity, record.key);
        delta.quotas.insert(at.clone());
        if record.remove {
            self.quotas.remove(&at);
        } else {
            self.quotas.insert(at, record.value);
        }
    }

    fn broker(&mut self, id: i32, epoch: i64) -> Result<&mut RegisterBrokerRecord, ReplayError> {
        let broker = self
            .brokers
            .get_mut(&id)
            .filter(|broker| broker.broker_epoch == epoch);
        broker.ok_or_else(|| {
            replay_error(format!(
                "a record names broker {id} at epoch {epoch}, which is not registered"
            ))
        })
    }
}

fn unknown_topic(id: Uuid) -> ReplayError {
    replay_error(format!("a record names topic {id}, which does not exist"))
}
