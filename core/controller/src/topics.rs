//! CreateTopics and DeleteTopics: validates the requests, and produces their records.
//!
//! Decides nothing about logs on disk.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use trialog_base::collect::map_of;
use trialog_base::config::log::{self, describe_topic};
use trialog_base::config::tiering;
use trialog_base::rng::{Purpose, Rng};
use trialog_extension::Owner;
use trialog_metadata::{Partition, Resource, features};
use trialog_quota::MutationBudget;
use trialog_wire::create_topics_request::CreatableTopic;
use trialog_wire::create_topics_response::{CreatableTopicConfigs, CreatableTopicResult};
use trialog_wire::delete_topics_response::DeletableTopicResult;
use trialog_wire::ids::{LeaderEpoch, NodeId, Uuid};
use trialog_wire::{
    ConfigRecord, CreateTopicsRequest, CreateTopicsResponse, DeleteTopicsRequest,
    DeleteTopicsResponse, ErrorCode, MetadataRecord, RemoveTopicRecord, Str, TopicRecord,
};

use super::changes::MIN_INSYNC_REPLICAS;
use super::creation::NewPartitions;
use super::names::{self, CLUSTER_METADATA};
use super::placement::Placed;
use super::{
    ApiError, Controller, Outcome, REQUEST_RECORDS_MAX, VersionedRecord, configs, imports, quotas,
};

/// The most partitions that one request may create.
const PARTITIONS_MAX: i64 = 10_000;
/// From this version the response carries the new topic's properties.
const CONFIGS_FROM: i16 = 5;

/// The items that appear once, and those that appear more than once.
type OnceAndMore<'a, T> = (BTreeSet<&'a T>, BTreeSet<&'a T>);

/// A validated new topic.
struct NewTopic {
    partitions: NewPartitions,
    factor: usize,
    configs: BTreeMap<String, String>,
}

impl Controller {
    /// Creates each valid topic of `request`, and returns an error for each other one.
    pub fn create_topics(
        &mut self,
        request: &CreateTopicsRequest,
        version: i16,
        rng: &Rng,
        budget: &mut MutationBudget,
    ) -> Outcome<CreateTopicsResponse> {
        let (once, twice) = names_once_and_more(request.topics.iter().map(|topic| &topic.name));
        let requested: Vec<&CreatableTopic> = request
            .topics
            .iter()
            .filter(|topic| once.contains(&topic.name) && topic.name != CLUSTER_METADATA)
            .collect();
        if timed_out(request.timeout_ms) && !requested.is_empty() {
            return rejected(request, &ApiError::bare(ErrorCode::REQUEST_TIMED_OUT));
        }
        let default_partitions = self.config.num_partitions();
        let total: i64 = requested
            .iter()
            .map(|topic| requested_partitions(topic, default_partitions))
            .sum();
        if total > PARTITIONS_MAX {
            let why = "Excessively large number of partitions per request.";
            return excessive(request, why);
        }
        let mut results = Vec::with_capacity(request.topics.len());
        let mut created: Vec<NewPartitions> = Vec::new();
        let mut placed = BTreeMap::new();
        let mut plain = None;
        let mut headroom = self.headroom();
        // Kafka would not write the records about replication, so they do not count.
        let mut requested_records = 0;
        // Two new names of one request do not collide with each other, as with Kafka: all are checked before one is created.
        let checked: Vec<_> = requested
            .into_iter()
            .map(|topic| (topic, self.check_new_name(&topic.name)))
            .collect();
        for (topic, name) in checked {
            let new = name.and_then(|()| self.new_topic(topic, rng, &mut placed));
            let new = new.and_then(|new| headroom.take(&topic.name, &new.partitions).map(|()| new));
            match new
                .and_then(|new| quotas::spend(budget, new.partitions.placed.len()).map(|()| new))
            {
                Ok(new) => {
                    results.push(self.created(topic, &new, version, &mut plain));
                    requested_records += 1 + topic.configs.len() + new.partitions.placed.len();
                    created.push(new.partitions);
                }
                Err(error) => results.push(not_created(&topic.name, &error)),
            }
        }
        if requested_records > REQUEST_RECORDS_MAX {
            let why = "Unable to perform excessively large batch operation.";
            return excessive(request, why);
        }
        let records = if request.validate_only {
            Vec::new()
        } else {
            self.write_new_partitions(created)
        };
        let duplicate = ApiError::new(ErrorCode::INVALID_REQUEST, "Duplicate topic name.");
        results.extend(twice.iter().map(|name| not_created(name, &duplicate)));
        if once.iter().any(|name| *name == CLUSTER_METADATA) {
            let prohibited = ApiError::new(
                ErrorCode::INVALID_REQUEST,
                format!("Creation of internal topic {CLUSTER_METADATA} is prohibited."),
            );
            results.push(not_created(
                &Str::from_static(CLUSTER_METADATA),
                &prohibited,
            ));
        }
        let response = CreateTopicsResponse {
            topics: results,
            ..Default::default()
        };
        Outcome { records, response }
    }

    /// Deletes topics by name (up to version 5) or by name or id.
    pub fn delete_topics(
        &mut self,
        request: &DeleteTopicsRequest,
        version: i16,
        budget: &mut MutationBudget,
    ) -> Outcome<DeleteTopicsResponse> {
        if !self.may_delete_topics() {
            // Clients before version 3 do not know TOPIC_DELETION_DISABLED.
            let code = if version < 3 {
                ErrorCode::INVALID_REQUEST
            } else {
                ErrorCode::TOPIC_DELETION_DISABLED
            };
            return none_deleted(request, code);
        }
        let ((names, _), (ids, _)) = names_and_ids(request);
        let nothing_to_find = names.is_empty() && ids.is_empty();
        if timed_out(request.timeout_ms) && !nothing_to_find {
            return none_deleted(request, ErrorCode::REQUEST_TIMED_OUT);
        }
        let (known, mut results) = self.topics_to_delete(request);
        let mut records: Vec<VersionedRecord> = Vec::new();
        let mut deleted = 0;
        for (id, name) in known {
            let topic = self.image.topics.by_id(id);
            let import_end = imports::end_record(&self.image, &name);
            let allowed = match deleted {
                REQUEST_RECORDS_MAX.. => Err(ApiError::bare(ErrorCode::UNKNOWN_SERVER_ERROR)),
                _ => self.protect_remote_metadata(&name).and_then(|()| {
                    quotas::spend(budget, topic.map_or(0, |topic| topic.partitions.len()))
                }),
            };
            if let Err(error) = allowed {
                results.push(DeletableTopicResult {
                    name: Some(name),
                    topic_id: id,
                    error_code: error.code,
                    error_message: error.text(),
                    ..Default::default()
                });
                continue;
            }
            let record = RemoveTopicRecord {
                topic_id: id,
                ..Default::default()
            };
            let mut removal = vec![record.into()];
            removal.extend(import_end);
            removal.extend(self.forget_replication(id));
            records.extend(self.write(removal));
            deleted += 1;
            results.push(DeletableTopicResult {
                name: Some(name),
                topic_id: id,
                ..Default::default()
            });
        }
        let response = DeleteTopicsResponse {
            responses: results,
            ..Default::default()
        };
        Outcome { records, response }
    }

    /// Rejects the deletion or extension of the topic that lists remote segments. Its records are partitioned by a hash.
    pub(super) fn protect_remote_metadata(&self, topic: &str) -> Result<(), ApiError> {
        if topic == tiering::METADATA_TOPIC && self.has_tiered_topic() {
            return Err(ApiError::new(
                ErrorCode::POLICY_VIOLATION,
                "This topic lists the remote records of the tiered topics, which this change would lose.",
            ));
        }
        Ok(())
    }

    fn has_tiered_topic(&self) -> bool {
        self.image.topics.iter().any(|topic| {
            tiering::is_enabled(
                &self.config,
                self.image.config(&Resource::topic(topic.name.clone())),
            )
        })
    }

    /// Validates and places a new topic. `extra` counts the replicas that the request has already placed in each directory.
    fn new_topic(
        &mut self,
        topic: &CreatableTopic,
        rng: &Rng,
        extra: &mut BTreeMap<Uuid, u64>,
    ) -> Result<NewTopic, ApiError> {
        let mut configs = self.new_configs(topic)?;
        let placed = self.assign_replicas(topic, rng, extra)?;
        let factor = placed.first().map_or(0, |placed| placed.replicas.len());
        if self.needs_lowered_min_isr(factor) {
            let min_isr = configs.entry(MIN_INSYNC_REPLICAS.to_owned());
            min_isr.or_insert_with(|| Owner::LOWERED_MIN_ISR.to_owned());
        }
        let id = self.next_topic_id(rng);
        // Nothing that outlives the request may hold its frame.
        let name = topic.name.detached();
        let record = TopicRecord {
            name: name.clone(),
            topic_id: id,
            ..Default::default()
        };
        let mut head = VecDeque::from([record.into()]);
        head.extend(configs.iter().map(|(property, value)| {
            let record = ConfigRecord {
                resource_type: Resource::TOPIC,
                resource_name: name.clone(),
                name: Str::from(property.clone()),
                value: Some(Str::from(value.clone())),
                ..Default::default()
            };
            record.into()
        }));
        let growth = self.growth_of_new_topic(topic, factor);
        head.extend(growth.map(|growth| crate::replication::growth_record(id, growth)));
        let partitions = NewPartitions {
            id,
            head,
            next: 0,
            placed: placed.into(),
        };
        Ok(NewTopic {
            partitions,
            factor,
            configs,
        })
    }

    fn check_new_name(&self, name: &str) -> Result<(), ApiError> {
        if self.image.topics.id(name).is_some() {
            return Err(ApiError::new(
                ErrorCode::TOPIC_ALREADY_EXISTS,
                format!("Topic '{name}' already exists."),
            ));
        }
        names::check_topic_name(name)
            .map_err(|why| ApiError::new(ErrorCode::INVALID_TOPIC_EXCEPTION, why))?;
        let colliding = names::may_collide(name)
            .then(|| self.collisions.get(&names::unified(name))?.first())
            .flatten();
        match colliding {
            Some(other) => Err(ApiError::new(
                ErrorCode::INVALID_TOPIC_EXCEPTION,
                format!("Topic '{name}' collides with existing topic: {other}"),
            )),
            None => Ok(()),
        }
    }

    fn new_configs(&self, topic: &CreatableTopic) -> Result<BTreeMap<String, String>, ApiError> {
        let reject = |message: String| Err(ApiError::new(ErrorCode::INVALID_CONFIG, message));
        let nulls: Vec<&str> = topic
            .configs
            .iter()
            .filter(|config| config.value.is_none())
            .map(|config| config.name.as_str())
            .collect();
        if !nulls.is_empty() {
            return reject(format!(
                "Null value not supported for topic configs: {}",
                nulls.join(",")
            ));
        }
        if topic.configs.is_empty() {
            // The topic inherits the broker's configuration, which is not validated here.
            return Ok(BTreeMap::new());
        }
        let set = topic.configs.iter().filter_map(|config| {
            Some((config.name.to_string(), config.value.as_ref()?.to_string()))
        });
        let configs: BTreeMap<String, String> = map_of(set);
        if configs
            .values()
            .any(|value| value.len() > configs::VALUE_BYTES_MAX)
        {
            return Err(configs::too_long());
        }
        match log::check_topic(&self.config, &configs) {
            Ok(()) => Ok(configs),
            Err(error) => reject(error.message),
        }
    }

    fn assign_replicas(
        &self,
        topic: &CreatableTopic,
        rng: &Rng,
        extra: &mut BTreeMap<Uuid, u64>,
    ) -> Result<Vec<Placed>, ApiError> {
        if !topic.assignments.is_empty() {
            return self.assign_manually(topic, extra);
        }
        if topic.replication_factor < -1 || topic.replication_factor == 0 {
            return Err(ApiError::new(
                ErrorCode::INVALID_REPLICATION_FACTOR,
                "Replication factor must be larger than 0, or -1 to use the default value.",
            ));
        }
        if topic.num_partitions < -1 || topic.num_partitions == 0 {
            return Err(ApiError::new(
                ErrorCode::INVALID_PARTITIONS,
                "Number of partitions was set to an invalid non-positive value.",
            ));
        }
        let partitions = requested_partitions(topic, self.config.num_partitions());
        let partitions = i32::try_from(partitions).unwrap_or(i32::MAX);
        let factor = self.factor(topic);
        let unable = |why: &str| {
            let factor = factor.count();
            ApiError::new(
                ErrorCode::INVALID_REPLICATION_FACTOR,
                format!("Unable to replicate the partition {factor} time(s): {why}"),
            )
        };
        let placed = self
            .place_partitions(partitions, factor, rng, extra)
            .map_err(|error| unable(error.message.as_deref().unwrap_or_default()))?;
        if placed
            .iter()
            .any(|placed| self.first_isr(&placed.replicas).is_empty())
        {
            return Err(unable(
                "All brokers are currently fenced or in controlled shutdown.",
            ));
        }
        Ok(placed)
    }

    fn assign_manually(
        &self,
        topic: &CreatableTopic,
        extra: &mut BTreeMap<Uuid, u64>,
    ) -> Result<Vec<Placed>, ApiError> {
        let invalid = |what: &str| {
            Err(ApiError::new(
                ErrorCode::INVALID_REQUEST,
                format!(
                    "A manual partition assignment was specified, but {what} was not set to -1."
                ),
            ))
        };
        let reject = |message: String| {
            Err(ApiError::new(
                ErrorCode::INVALID_REPLICA_ASSIGNMENT,
                message,
            ))
        };
        if topic.replication_factor != -1 {
            return invalid("replication factor");
        }
        if topic.num_partitions != -1 {
            return invalid("numPartitions");
        }
        let mut factor = None;
        let mut placed = BTreeMap::new();
        for assignment in &topic.assignments {
            let index = assignment.partition_index;
            if placed.contains_key(&index) {
                return reject(format!(
                    "Found multiple manual partition assignments for partition {index}"
                ));
            }
            self.check_replicas(&assignment.broker_ids, factor)?;
            factor = Some(assignment.broker_ids.len());
            if self.first_isr(&assignment.broker_ids).is_empty() {
                return reject(format!(
                    "All brokers specified in the manual partition assignment for partition {index} are fenced or in controlled shutdown."
                ));
            }
            placed.insert(
                index,
                self.in_directories(assignment.broker_ids.clone(), extra),
            );
        }
        if !placed.keys().copied().eq(0..placed.len() as i32) {
            return reject(
                "partitions should be a consecutive 0-based integer sequence".to_owned(),
            );
        }
        Ok(placed.into_values().collect())
    }

    /// The record of a partition in its first epoch. The first replica that is active leads.
    pub(super) fn new_partition(&self, id: Uuid, index: i32, placed: Placed) -> MetadataRecord {
        let isr = self.first_isr(&placed.replicas);
        let partition = Partition {
            leader: isr.first().map_or(NodeId::NONE, |id| NodeId(*id)),
            replicas: placed.replicas,
            directories: placed.directories,
            isr,
            removing_replicas: Vec::new(),
            adding_replicas: Vec::new(),
            elr: Vec::new(),
            last_known_elr: Vec::new(),
            leader_recovery_state: 0,
            leader_epoch: LeaderEpoch(0),
            partition_epoch: 0,
        };
        let directories = self.image.metadata_version() >= features::DIRECTORIES_FROM;
        partition.record(id, index, directories).into()
    }

    /// A new topic id that is neither reserved nor in use.
    fn next_topic_id(&mut self, rng: &Rng) -> Uuid {
        loop {
            let nth = self.topic_ids;
            self.topic_ids += 1;
            // A restarted node uses the same random key, so the offset keeps its draws distinct.
            let subject = self.image.offset.0.unsigned_abs();
            let id = Uuid::random_from(rng.bits(Purpose::TopicId, subject, nth));
            let reserved = id == Uuid::ZERO || id == Uuid::METADATA_TOPIC;
            if !reserved && self.image.topics.by_id(id).is_none() {
                return id;
            }
        }
    }

    /// The result for a new topic. `plain` caches the described properties of topics without overrides.
    fn created(
        &self,
        topic: &CreatableTopic,
        new: &NewTopic,
        version: i16,
        plain: &mut Option<Vec<CreatableTopicConfigs>>,
    ) -> CreatableTopicResult {
        let described = || -> Vec<CreatableTopicConfigs> {
            let dynamic = self.image.dynamic(self.file.node_id());
            let entries = describe_topic(&self.file, dynamic, &new.configs);
            let configs = entries.into_iter().map(|entry| CreatableTopicConfigs {
                name: Str::from_static(entry.name),
                value: entry.value.map(Str::from),
                read_only: false,
                config_source: entry.source as i8,
                is_sensitive: false,
                ..Default::default()
            });
            configs.collect()
        };
        CreatableTopicResult {
            name: topic.name.clone(),
            topic_id: new.partitions.id,
            error_message: None,
            num_partitions: i32::try_from(new.partitions.placed.len()).unwrap_or(i32::MAX),
            replication_factor: i16::try_from(new.factor).unwrap_or(i16::MAX),
            configs: Some(if version < CONFIGS_FROM {
                Vec::new()
            } else if new.configs.is_empty() {
                plain.get_or_insert_with(described).clone()
            } else {
                described()
            }),
            ..Default::default()
        }
    }

    /// The existing topics that `request` names exactly once, and the error results of the others.
    fn topics_to_delete(
        &self,
        request: &DeleteTopicsRequest,
    ) -> (BTreeMap<Uuid, Str>, Vec<DeletableTopicResult>) {
        let mut results = Vec::new();
        let mut reject = |name: Option<&Str>, id: Uuid, code: ErrorCode, message: &str| {
            let error_message = Some(Str::from(message.to_owned()));
            results.push(DeletableTopicResult {
                name: name.cloned(),
                topic_id: id,
                error_code: code,
                error_message,
                ..Default::default()
            });
        };
        for topic in &request.topics {
            match &topic.name {
                None if topic.topic_id == Uuid::ZERO => {
                    reject(
                        None,
                        Uuid::ZERO,
                        ErrorCode::INVALID_REQUEST,
                        "Neither topic name nor id were specified.",
                    );
                }
                Some(name) if topic.topic_id != Uuid::ZERO => {
                    reject(
                        Some(name),
                        topic.topic_id,
                        ErrorCode::INVALID_REQUEST,
                        "You may not specify both topic name and topic id.",
                    );
                }
                _ => {}
            }
        }
        let ((names, names_twice), (ids, ids_twice)) = names_and_ids(request);
        for name in names_twice {
            reject(
                Some(name),
                Uuid::ZERO,
                ErrorCode::INVALID_REQUEST,
                "Duplicate topic name.",
            );
        }
        for id in &ids_twice {
            reject(
                None,
                **id,
                ErrorCode::INVALID_REQUEST,
                "Duplicate topic id.",
            );
        }
        let mut known = BTreeMap::new();
        for id in ids {
            match self.image.topics.by_id(*id) {
                Some(topic) => {
                    known.insert(*id, topic.name.clone());
                }
                None => reject(
                    None,
                    *id,
                    ErrorCode::UNKNOWN_TOPIC_ID,
                    "This server does not host this topic ID.",
                ),
            }
        }
        for name in names {
            let Some(topic) = self.image.topics.by_name(name) else {
                reject(
                    Some(name),
                    Uuid::ZERO,
                    ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
                    "This server does not host this topic-partition.",
                );
                continue;
            };
            let by_both = known.remove(&topic.id).is_some() || ids_twice.contains(&topic.id);
            if by_both {
                reject(
                    Some(name),
                    topic.id,
                    ErrorCode::INVALID_REQUEST,
                    "The provided topic name maps to an ID that was already supplied.",
                );
            } else {
                known.insert(topic.id, topic.name.clone());
            }
        }
        (known, results)
    }
}

/// Whether a request with this timeout has expired before the controller starts on it. As in Kafka, whose event queue starts nothing after its
/// deadline, such a request has no effect.
pub(super) fn timed_out(timeout_ms: i32) -> bool {
    timeout_ms <= 0
}

/// The names and ids in `request`, without the entries that have both or neither.
fn names_and_ids(request: &DeleteTopicsRequest) -> (OnceAndMore<'_, Str>, OnceAndMore<'_, Uuid>) {
    let named = request
        .topics
        .iter()
        .filter(|topic| topic.topic_id == Uuid::ZERO)
        .filter_map(|topic| topic.name.as_ref());
    let by_id = request
        .topics
        .iter()
        .filter(|topic| topic.name.is_none() && topic.topic_id != Uuid::ZERO);
    (
        names_once_and_more(request.topic_names.iter().chain(named)),
        names_once_and_more(by_id.map(|topic| &topic.topic_id)),
    )
}

/// Splits `items` into those that come once and those that come more often, each in order.
pub(super) fn names_once_and_more<'a, T: Ord>(
    items: impl Iterator<Item = &'a T>,
) -> OnceAndMore<'a, T> {
    let (mut once, mut more) = (BTreeSet::new(), BTreeSet::new());
    for item in items {
        if more.contains(item) {
            continue;
        }
        if !once.insert(item) {
            once.remove(item);
            more.insert(item);
        }
    }
    (once, more)
}

fn requested_partitions(topic: &CreatableTopic, default: i64) -> i64 {
    match (topic.assignments.len(), topic.num_partitions) {
        (0, -1) => default,
        (0, count) => i64::from(count.max(0)),
        (assigned, _) => assigned as i64,
    }
}

fn not_created(name: &Str, error: &ApiError) -> CreatableTopicResult {
    CreatableTopicResult {
        name: name.clone(),
        error_code: error.code,
        error_message: error.text(),
        ..Default::default()
    }
}

fn excessive(request: &CreateTopicsRequest, why: &str) -> Outcome<CreateTopicsResponse> {
    rejected(request, &ApiError::new(ErrorCode::POLICY_VIOLATION, why))
}

/// Rejects every topic of `request` with the same error.
fn rejected(request: &CreateTopicsRequest, error: &ApiError) -> Outcome<CreateTopicsResponse> {
    let topics = request
        .topics
        .iter()
        .map(|topic| not_created(&topic.name, error))
        .collect();
    Outcome {
        records: Vec::new(),
        response: CreateTopicsResponse {
            topics,
            ..Default::default()
        },
    }
}

/// Rejects every topic of `request` with the same error.
fn none_deleted(request: &DeleteTopicsRequest, code: ErrorCode) -> Outcome<DeleteTopicsResponse> {
    let rejected = |name: Option<Str>, topic_id| DeletableTopicResult {
        name,
        topic_id,
        error_code: code,
        ..Default::default()
    };
    let by_name = request
        .topic_names
        .iter()
        .map(|name| rejected(Some(name.clone()), Uuid::ZERO));
    let topics = request
        .topics
        .iter()
        .map(|topic| rejected(topic.name.clone(), topic.topic_id));
    let responses = by_name.chain(topics).collect();
    Outcome {
        records: Vec::new(),
        response: DeleteTopicsResponse {
            responses,
            ..Default::default()
        },
    }
}
