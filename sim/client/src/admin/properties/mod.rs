//! Sets and removes the dynamic properties of topics, groups and brokers while faults are injected.
//!
//! It writes to a topic of its own, so that each change meets a log with records, and deletes that
//! topic after the faults. The checkers observe the nodes, so it reports no records.
//!
//! | Target | Properties | Values |
//! |---|---|---|
//! | A topic of its own, which it writes and no client reads | All but `remote.storage.enable` | Any valid one |
//! | A group of its own, without members | All | Any valid one |
//! | The other clients' consumer, share and streams groups | The numbers | One above the brokers' value |
//! | One broker, or all | All that take effect at runtime, apart from cordons and the store's binding | Small limits, or a nearby value. The minimum ISR changes only for all brokers. |
//!
//! Each change gives the property another value, and the JSON field `property_changes` counts those
//! that are committed. Some broker properties keep their value, because the checkers depend on it:
//! compression, the cleanup policy, the minimum compaction lag, the flush interval, the timestamp
//! type, unclean elections, transaction verification and the creation of dead-letter topics. With
//! tiered storage, so do the local retention and the copy lag.

mod owner;
mod values;

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use trialog_base::config::Config;
use trialog_metadata::Resource;
use trialog_sim_base::net::ClientId;
use trialog_sim_base::text::Nanos;
use trialog_sim_base::{Invariant, message};
use trialog_wire::wire::batch::{BatchOptions, RecordToWrite, encode_batch};
use trialog_wire::wire::{
    CreateTopicsRequest, DeleteTopicsRequest, ErrorCode, IncrementalAlterConfigsRequest,
    ProduceRequest, Str,
};

use super::{Sender, Workload};
use crate::session::Session;
use crate::{Cx, Profile};
pub use owner::Owner;
use values::Choice;
pub use values::changeable_properties;

const PARTITIONS: i32 = 2;
/// The most properties in one request.
const CHANGES_MAX: u64 = 4;
const TIMEOUT_MS: i32 = 5_000;
/// The last versions that name topics.
const PRODUCE_VERSION: i16 = 12;
const DELETE_VERSION: i16 = 5;

/// The client's part of a plan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Settings {
    /// Its client id. Its topic and its group are called `properties-<id>`.
    pub id: ClientId,
    /// The mean time between requests.
    pub interval: Nanos,
    /// Its connection.
    pub connection: Profile,
}

/// The request in flight.
#[derive(Clone, Copy, Debug)]
pub enum Tag {
    /// CreateTopics.
    Create,
    /// Produce.
    Produce,
    /// IncrementalAlterConfigs.
    Alter,
    /// DeleteTopics.
    Delete,
}

/// The workload that changes properties.
#[derive(Clone, Debug)]
pub struct Properties {
    interval: u64,
    name: Str,
    replication_factor: i16,
    has_topic: bool,
    used_groups: Vec<Str>,
    of_topic: Vec<Choice>,
    of_group: Vec<Choice>,
    of_used_groups: Vec<Choice>,
    of_one_broker: Vec<Choice>,
    of_brokers: Vec<Choice>,
    /// The acknowledged values, from which the next ones differ. `None`: it was removed.
    acknowledged: Values,
    /// Those of the last alteration.
    requested: Values,
}

/// By resource type, resource name and property.
type Values = BTreeMap<(i8, Str, &'static str), Option<String>>;

impl Properties {
    /// `config` is that of the brokers, and `used_groups` are those of the other clients.
    #[must_use]
    pub fn new(
        settings: &Settings,
        config: &Config,
        replication_factor: i16,
        used_groups: Vec<Str>,
    ) -> Properties {
        Properties {
            interval: settings.interval.0,
            name: format!("properties-{}", settings.id).into(),
            replication_factor,
            has_topic: false,
            used_groups,
            of_topic: values::unrestricted(Owner::Topic, config),
            of_group: values::unrestricted(Owner::Group, config),
            of_used_groups: values::of_used_groups(config),
            of_one_broker: values::of_one_broker(config),
            of_brokers: values::of_brokers(config),
            acknowledged: Values::new(),
            requested: Values::new(),
        }
    }

    fn creation(&self) -> CreateTopicsRequest {
        let topic = message!(create_topics_request::CreatableTopic {
            name: self.name.clone(),
            num_partitions: PARTITIONS,
            replication_factor: self.replication_factor
        });
        message!(CreateTopicsRequest {
            topics: vec![topic],
            timeout_ms: TIMEOUT_MS
        })
    }

    /// A batch for each partition. The broker rejects those that it does not lead.
    fn records(&self, cx: &mut Cx<'_>) -> ProduceRequest {
        let partitions = (0..PARTITIONS).map(|index| {
            let records = Vec::from_iter((0..3).map(|_| RecordToWrite {
                timestamp: cx.wall_ms,
                key: Some(cx.below(5, 8).to_string().into()),
                value: (cx.below(4, 9) > 0).then(|| Bytes::from_static(b"value")),
                ..RecordToWrite::default()
            }));
            let records = Some(encode_batch(BatchOptions::default(), &records));
            message!(produce_request::PartitionProduceData { index, records })
        });
        let topic = message!(produce_request::TopicProduceData {
            name: self.name.clone(),
            partition_data: partitions.collect()
        });
        message!(ProduceRequest {
            acks: 1,
            timeout_ms: TIMEOUT_MS,
            topic_data: vec![topic]
        })
    }

    /// Only `broker` itself accepts changes of its own properties.
    fn alteration(
        &mut self,
        cx: &mut Cx<'_>,
        broker: Option<i32>,
    ) -> IncrementalAlterConfigsRequest {
        let (resource_type, resource_name, choices) = match (cx.below(8, 3), broker) {
            (0, Some(id)) => (
                Resource::BROKER,
                Str::from(id.to_string()),
                &self.of_one_broker,
            ),
            (0 | 1, _) => (Resource::BROKER, Str::EMPTY, &self.of_brokers),
            (2 | 3, _) if !self.used_groups.is_empty() => (
                Resource::GROUP,
                pick(cx, &self.used_groups).clone(),
                &self.of_used_groups,
            ),
            (4, _) => (Resource::GROUP, self.name.clone(), &self.of_group),
            _ => (Resource::TOPIC, self.name.clone(), &self.of_topic),
        };
        let mut chosen = Vec::from_iter((0..=cx.below(CHANGES_MAX, 4)).map(|_| pick(cx, choices)));
        chosen.sort_by_key(|choice| choice.name);
        chosen.dedup_by_key(|choice| choice.name);
        self.requested.clear();
        let configs = chosen.into_iter().map(|choice| {
            let name = choice.name;
            let key = (resource_type, resource_name.clone(), name);
            let current = self.acknowledged.get(&key).and_then(Option::as_ref);
            let value = *pick(cx, &choice.changes_from(current));
            self.requested.insert(key, value.cloned());
            if let Some(value) = value.filter(|_| resource_type == Resource::TOPIC) {
                cx.checker.topics.may_set(&self.name, name, value);
            }
            message!(incremental_alter_configs_request::AlterableConfig {
                name: name.into(),
                config_operation: i8::from(value.is_none()),
                value: value.cloned().map(Into::into)
            })
        });
        let resource = message!(incremental_alter_configs_request::AlterConfigsResource {
            resource_type,
            resource_name: resource_name.clone(),
            configs: configs.collect()
        });
        message!(IncrementalAlterConfigsRequest {
            resources: vec![resource]
        })
    }

    fn on_result(&mut self, cx: &mut Cx<'_>, tag: Tag, version: i16, frame: Bytes) -> Option<()> {
        match tag {
            Tag::Create => {
                let mut response =
                    Session::<Tag>::decode::<CreateTopicsRequest>(cx, version, frame)?;
                let error = response.topics.pop()?.error_code;
                self.has_topic = matches!(error, ErrorCode::NONE | ErrorCode::TOPIC_ALREADY_EXISTS);
            }
            Tag::Delete => {
                let mut response =
                    Session::<Tag>::decode::<DeleteTopicsRequest>(cx, version, frame)?;
                let error = response.responses.pop()?.error_code;
                self.has_topic =
                    error.is_retriable() && error != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
            }
            Tag::Alter => {
                type Request = IncrementalAlterConfigsRequest;
                let result = Session::<Tag>::decode::<Request>(cx, version, frame)?
                    .responses
                    .pop()?;
                match result.error_code {
                    ErrorCode::NONE => self.acknowledged.append(&mut self.requested),
                    // Each value is valid by itself, but may contradict another property.
                    ErrorCode::INVALID_CONFIG | ErrorCode::INVALID_REQUEST => {}
                    error if error.is_retriable() => {}
                    error => {
                        let message = format!("a change of properties returned {error}");
                        cx.violate(Invariant::Protocol, message);
                    }
                }
            }
            // The topic's limits may reject any batch.
            Tag::Produce => {}
        }
        Some(())
    }
}

impl Workload for Properties {
    const NAME: &'static str = "the property admin";
    type Tag = Tag;

    fn send_next(&mut self, cx: &mut Cx<'_>, sender: &mut Sender<Tag>) {
        sender.pause_around(cx, self.interval, 1);
        let session = &mut sender.session;
        match (sender.is_winding_down, self.has_topic, cx.below(10, 2)) {
            (true, false, _) => {}
            (true, true, _) => {
                let topic_names = vec![self.name.clone()];
                let request = message!(DeleteTopicsRequest {
                    topic_names,
                    timeout_ms: TIMEOUT_MS
                });
                session.request_in(cx, DELETE_VERSION, &request, Tag::Delete);
            }
            (false, false, _) => {
                session.request(cx, &self.creation(), Tag::Create);
            }
            (false, true, 0) if cx.nodes > 1 => {
                let broker = 1 + cx.below(cx.nodes as u64, 6) as i32;
                session.connect_to(cx, broker);
            }
            (false, true, 0..5) => {
                let request = self.records(cx);
                session.request_in(cx, PRODUCE_VERSION, &request, Tag::Produce);
            }
            (false, true, _) => {
                let request = self.alteration(cx, session.node());
                session.request(cx, &request, Tag::Alter);
            }
        }
    }

    fn on_response(
        &mut self,
        cx: &mut Cx<'_>,
        _: &mut Sender<Tag>,
        tag: Tag,
        version: i16,
        frame: Bytes,
    ) {
        self.on_result(cx, tag, version, frame);
    }

    fn has_requests(&self) -> bool {
        self.has_topic
    }

    fn outstanding(&self) -> Option<String> {
        self.has_topic.then(|| format!("delete {}", self.name))
    }
}

fn pick<'a, T>(cx: &mut Cx<'_>, items: &'a [T]) -> &'a T {
    &items[cx.below(items.len() as u64, 7) as usize]
}
