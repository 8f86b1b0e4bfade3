//! A second opinion on the metadata: topics by what admins were told, and by nothing else.
//!
//! Whatever replays the metadata log with the node's own code agrees with a mistake in it. This model is small: a topic has an id for ever,
//! so many partitions, and the properties that were set. Where an answer never came, it has no opinion.

use std::collections::{BTreeMap, BTreeSet};

use trialog_core::ids::Uuid;
use trialog_core::metadata::{Image, Resource};
use trialog_core::wire::{
    ApiKey, CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest, ErrorCode,
    IncrementalAlterConfigsRequest, Parts, Reader, Str,
};

use super::{answer, body};

/// `config_operation` of IncrementalAlterConfigs.
const SET: i8 = 0;
const DELETE: i8 = 1;

/// What an admin wants of one topic.
#[derive(Clone, Debug)]
pub(super) enum Change {
    Create(String, i32, BTreeMap<String, String>),
    Delete(String),
    Grow(String, i32),
    /// Properties and their new values; `None`: the default.
    Configure(String, Vec<(String, Option<String>)>),
    /// Something else that may change it.
    Unclear(String),
}

impl Change {
    pub(super) fn topic(&self) -> &str {
        match self {
            Change::Create(name, ..)
            | Change::Delete(name)
            | Change::Grow(name, _)
            | Change::Configure(name, _)
            | Change::Unclear(name) => name,
        }
    }
}

/// The changes that a request asks for, in its order; `None` if it is about something else.
pub(super) fn changes(api: ApiKey, reader: &mut Reader, version: i16) -> Option<Vec<Change>> {
    let changes = match api {
        ApiKey::CreateTopics => {
            let body: CreateTopicsRequest = body(reader, version)?;
            let topics = body.topics.into_iter().map(|new| {
                let configs = new.configs.into_iter();
                let configs =
                    configs.filter_map(|set| Some((set.name.to_string(), set.value?.to_string())));
                Change::Create(new.name.to_string(), new.num_partitions, configs.collect())
            });
            topics.collect()
        }
        ApiKey::DeleteTopics => {
            let body: DeleteTopicsRequest = body(reader, version)?;
            let named = body.topics.into_iter().filter_map(|topic| topic.name);
            let names = named.chain(body.topic_names);
            names.map(|name| Change::Delete(name.to_string())).collect()
        }
        ApiKey::CreatePartitions => {
            let body: CreatePartitionsRequest = body(reader, version)?;
            let topics = body.topics.into_iter();
            topics
                .map(|topic| Change::Grow(topic.name.to_string(), topic.count))
                .collect()
        }
        ApiKey::IncrementalAlterConfigs => {
            let body: IncrementalAlterConfigsRequest = body(reader, version)?;
            let topics = body.resources.into_iter();
            let topics = topics.filter(|resource| resource.resource_type == Resource::TOPIC);
            let topics = topics.map(|resource| {
                let name = resource.resource_name.to_string();
                let is_clear = |operation| operation == SET || operation == DELETE;
                if !resource
                    .configs
                    .iter()
                    .all(|set| is_clear(set.config_operation))
                {
                    return Change::Unclear(name);
                }
                let configs = resource.configs.into_iter().map(|set| {
                    let value = set.value.filter(|_| set.config_operation == SET);
                    (set.name.to_string(), value.map(|value| value.to_string()))
                });
                Change::Configure(name, configs.collect())
            });
            topics.collect()
        }
        _ => return None,
    };
    Some(changes)
}

/// The topics of an answer that were changed as they were to be.
pub(super) fn done(changes: &[Change], parts: &Parts, version: i16) -> Vec<String> {
    let good = |name: Str, error: ErrorCode| (error == ErrorCode::NONE).then(|| name.to_string());
    let done: Option<Vec<String>> = match changes.first() {
        Some(Change::Create(..)) => answer::<CreateTopicsRequest>(parts, version).map(|answer| {
            let topics = answer.topics.into_iter();
            topics
                .filter_map(|told| good(told.name, told.error_code))
                .collect()
        }),
        Some(Change::Delete(_)) => answer::<DeleteTopicsRequest>(parts, version).map(|answer| {
            let topics = answer.responses.into_iter();
            topics
                .filter_map(|told| good(told.name?, told.error_code))
                .collect()
        }),
        Some(Change::Grow(..)) => answer::<CreatePartitionsRequest>(parts, version).map(|answer| {
            let topics = answer.results.into_iter();
            topics
                .filter_map(|told| good(told.name, told.error_code))
                .collect()
        }),
        Some(Change::Configure(..)) => answer::<IncrementalAlterConfigsRequest>(parts, version)
            .map(|answer| {
                let resources = answer.responses.into_iter();
                resources
                    .filter_map(|told| good(told.resource_name, told.error_code))
                    .collect()
            }),
        Some(Change::Unclear(_)) | None => None,
    };
    done.unwrap_or_default()
}

#[derive(Clone, Debug)]
struct Topic {
    name: String,
    partitions: i32,
    properties: BTreeMap<String, String>,
    /// How often they were set.
    altered: u64,
}

/// The topics that this model is sure of.
#[derive(Clone, Debug, Default)]
pub(super) struct Topics {
    living: BTreeMap<Uuid, Topic>,
    deleted: BTreeMap<Uuid, String>,
}

impl Topics {
    /// The properties of a topic, if they are known.
    pub(super) fn properties(&self, id: Uuid) -> Option<&BTreeMap<String, String>> {
        self.living.get(&id).map(|topic| &topic.properties)
    }

    /// How often the properties of a topic were set.
    pub(super) fn altered(&self, id: Uuid) -> u64 {
        self.living.get(&id).map_or(0, |topic| topic.altered)
    }

    /// These changes were answered. What is not in `done` may have happened or not.
    pub(super) fn change(&mut self, changes: &[Change], done: &[String], image: &Image) {
        for change in changes {
            let name = change.topic();
            let mut living = self.living.iter();
            let id = living
                .find(|(_, topic)| topic.name == name)
                .map(|(id, _)| *id);
            let is_done = done.iter().any(|done| done == name);
            let known = id.and_then(|id| self.living.get_mut(&id));
            match (change, known, id) {
                (Change::Create(_, partitions, properties), _, _) if is_done => {
                    if let Some(id) = image.topics.id(name) {
                        let topic = Topic {
                            name: name.to_owned(),
                            partitions: *partitions,
                            properties: properties.clone(),
                            altered: 0,
                        };
                        self.living.insert(id, topic);
                    }
                }
                (Change::Delete(_), Some(_), Some(id)) if is_done => {
                    self.living.remove(&id);
                    self.deleted.insert(id, name.to_owned());
                }
                (Change::Grow(_, partitions), Some(topic), _) if is_done => {
                    topic.partitions = *partitions;
                }
                (Change::Configure(_, configs), Some(topic), _) if is_done => {
                    topic.altered += 1;
                    for (name, value) in configs {
                        match value {
                            Some(value) => topic.properties.insert(name.clone(), value.clone()),
                            None => topic.properties.remove(name),
                        };
                    }
                }
                // Who is told that there is such a topic, or none, has changed nothing.
                (Change::Create(..), _, _) | (_, None, _) => {}
                (_, Some(_), Some(id)) => {
                    self.living.remove(&id);
                }
                (_, Some(_), None) => {}
            }
        }
    }

    /// Where the node's image is not as admins were told; topics that are `changing` are left out.
    pub(super) fn difference(&self, image: &Image, changing: &BTreeSet<&str>) -> Option<String> {
        let back = self
            .deleted
            .iter()
            .find(|(id, _)| image.topics.by_id(**id).is_some());
        if let Some((id, name)) = back {
            return Some(format!(
                "{name} ({id}) was deleted, but is still in the metadata image"
            ));
        }
        let mut settled = self
            .living
            .iter()
            .filter(|(_, topic)| !changing.contains(topic.name.as_str()));
        settled.find_map(|(id, topic)| {
            let name = &topic.name;
            let Some(found) = image.topics.by_id(*id) else {
                return Some(format!(
                    "{name} ({id}) was created, but is missing from the metadata image"
                ));
            };
            let (count, wanted) = (found.partitions.len(), topic.partitions);
            if i32::try_from(count) != Ok(wanted) {
                return Some(format!(
                    "{name} has {count} partitions in the metadata image; expected {wanted}"
                ));
            }
            let has = image.config(&Resource::topic(found.name.clone()));
            (*has != topic.properties).then(|| {
                format!(
                    "{name} has the properties {has:?} in the metadata image; expected {:?}",
                    topic.properties
                )
            })
        })
    }
}
