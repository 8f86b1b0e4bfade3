//! An independent check of the metadata: a model of the topics, built only from admin requests and responses.
//!
//! A replay of the metadata log with the node's own code would repeat any bug in that code. This model is small: a topic has a permanent id, a
//! partition count, and the properties that were set. A request with an unknown outcome excuses only the change that it requested, and only
//! until it can no longer take effect.

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::config::replication::has_lowered_min_isr;
use trialog_base::config::topic_key;
use trialog_metadata::{Image, Resource};
use trialog_sim_base::clock::SECOND;
use trialog_sim_base::text::plain;
use trialog_wire::ids::Uuid;
use trialog_wire::wire::{
    AlterConfigsRequest, ApiKey, CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest,
    ErrorCode, IncrementalAlterConfigsRequest, Parts, Reader, Str,
};

use crate::NodeView;
use crate::ledger::{Ledger, Obligation};
use crate::moves::{is_throttle, operator_entries};
use crate::traffic::{body, response_body};

/// A broker keeps forwarding a client's request to the controller for this many nanoseconds.
pub const FORWARDED: u64 = 60 * SECOND;

/// A broker does not forward a request again once its client is gone. The last attempt ends within this many nanoseconds.
const LAST_ATTEMPT: u64 = 10 * SECOND;

/// `config_operation` of IncrementalAlterConfigs.
const SET: i8 = 0;
const DELETE: i8 = 1;

/// A change of one topic that an admin requests.
#[derive(Clone, Debug)]
pub enum Change {
    /// Creates a topic with this many partitions and these properties.
    Create(String, i32, BTreeMap<String, String>),
    /// Deletes a topic.
    Delete(String),
    /// Raises a topic's partition count.
    Grow(String, i32),
    /// Properties and their new values; `None`: the default.
    Configure(String, Vec<(String, Option<String>)>),
    /// A request whose effect on the topic is not modelled.
    Unclear(String),
}

impl Change {
    /// The name of the topic.
    pub fn topic(&self) -> &str {
        match self {
            Change::Create(name, ..)
            | Change::Delete(name)
            | Change::Grow(name, _)
            | Change::Configure(name, _)
            | Change::Unclear(name) => name,
        }
    }
}

/// The topic changes in a request, in order; `None` for any other kind of request.
pub fn changes(
    api: ApiKey,
    reader: &mut Reader,
    version: i16,
    known: &Topics,
) -> Option<Vec<Change>> {
    let changes = match api {
        ApiKey::CreateTopics => {
            let body =
                body::<CreateTopicsRequest>(reader, version).filter(|body| !body.validate_only)?;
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
            let named = body.topics.into_iter().filter_map(|topic| {
                topic
                    .name
                    .or_else(|| Some(known.existing.get(&topic.topic_id)?.name.clone().into()))
            });
            let names = named.chain(body.topic_names);
            names.map(|name| Change::Delete(name.to_string())).collect()
        }
        ApiKey::CreatePartitions => {
            let body = body::<CreatePartitionsRequest>(reader, version)
                .filter(|body| !body.validate_only)?;
            let topics = body.topics.into_iter();
            topics
                .map(|topic| Change::Grow(topic.name.to_string(), topic.count))
                .collect()
        }
        ApiKey::IncrementalAlterConfigs => {
            let body = body::<IncrementalAlterConfigsRequest>(reader, version)
                .filter(|body| !body.validate_only)?;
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
        ApiKey::AlterConfigs => {
            let body =
                body::<AlterConfigsRequest>(reader, version).filter(|body| !body.validate_only)?;
            let topics = body
                .resources
                .iter()
                .filter(|resource| resource.resource_type == Resource::TOPIC);
            topics
                .map(|topic| Change::Unclear(topic.resource_name.to_string()))
                .collect()
        }
        _ => return None,
    };
    Some(changes)
}

/// The error code of each topic in a response.
pub fn results(api: ApiKey, parts: &Parts, version: i16) -> Option<BTreeMap<String, ErrorCode>> {
    let results: Vec<(Str, ErrorCode)> = match api {
        ApiKey::CreateTopics => {
            let topics = response_body::<CreateTopicsRequest>(parts, version)?
                .topics
                .into_iter();
            topics.map(|topic| (topic.name, topic.error_code)).collect()
        }
        ApiKey::DeleteTopics => {
            let topics = response_body::<DeleteTopicsRequest>(parts, version)?
                .responses
                .into_iter();
            topics
                .filter_map(|topic| Some((topic.name?, topic.error_code)))
                .collect()
        }
        ApiKey::CreatePartitions => {
            let topics = response_body::<CreatePartitionsRequest>(parts, version)?
                .results
                .into_iter();
            topics.map(|topic| (topic.name, topic.error_code)).collect()
        }
        ApiKey::IncrementalAlterConfigs => {
            let topics = response_body::<IncrementalAlterConfigsRequest>(parts, version)?
                .responses
                .into_iter();
            topics
                .map(|topic| (topic.resource_name, topic.error_code))
                .collect()
        }
        ApiKey::AlterConfigs => {
            let topics = response_body::<AlterConfigsRequest>(parts, version)?
                .responses
                .into_iter();
            topics
                .map(|topic| (topic.resource_name, topic.error_code))
                .collect()
        }
        _ => return None,
    };
    Some(
        results
            .into_iter()
            .map(|(name, error)| (name.to_string(), error))
            .collect(),
    )
}

type Properties = BTreeMap<String, String>;

#[derive(Clone, Debug)]
struct Topic {
    name: String,
    partitions: i32,
    properties: Properties,
    /// The `properties` that no unresolved change could alter.
    certain: Properties,
    /// How often the properties may have changed.
    altered: u64,
}

/// A change that may or may not have happened.
#[derive(Clone, Debug)]
struct Unresolved {
    change: Change,
    /// When its client stopped waiting, if it can still take effect; `None` if the controller has decided.
    abandoned_at: Option<u64>,
}

/// The topics according to the responses that admins got.
#[derive(Clone, Debug, Default)]
pub struct Topics {
    existing: BTreeMap<Uuid, Topic>,
    deleted: BTreeMap<Uuid, String>,
    unresolved: Vec<Unresolved>,
    abandoned_count: u64,
}

impl Topic {
    fn new(name: &str, partitions: i32, properties: &Properties) -> Topic {
        Topic {
            name: name.to_owned(),
            partitions,
            properties: properties.clone(),
            certain: Properties::new(),
            altered: 0,
        }
    }
}

impl Change {
    /// True if it may give the property `key` a value that `matches`.
    fn may_set(&self, key: &str, matches: impl Fn(Option<&String>) -> bool) -> bool {
        match self {
            Change::Configure(_, configs) => configs
                .iter()
                .any(|(name, value)| name == key && matches(value.as_ref())),
            Change::Unclear(_) => true,
            Change::Create(..) | Change::Delete(_) | Change::Grow(..) => false,
        }
    }
}

fn changes_of<'a>(unresolved: &'a [Unresolved], name: &'a str) -> impl Iterator<Item = &'a Change> {
    unresolved
        .iter()
        .map(|entry| &entry.change)
        .filter(move |change| change.topic() == name)
}

/// Compares two values of a property, apart from the throttles that self-healing adds.
fn is_same(key: &str, one: Option<&String>, other: Option<&String>) -> bool {
    let (one, other) = (one.map(String::as_str), other.map(String::as_str));
    one == other || (is_throttle(key) && operator_entries(one) == operator_entries(other))
}

/// The partition count of a topic in `image`, and the properties that are not the controller's.
/// The model of the controller checks its lowered minimum ISR.
fn state_in(image: &Image, id: Uuid) -> Option<(i32, Properties)> {
    let topic = image.topics.by_id(id)?;
    let mut properties = image.config(&Resource::topic(topic.name.clone())).clone();
    if has_lowered_min_isr(&properties) {
        properties.remove(topic_key::MIN_INSYNC_REPLICAS.name);
    }
    Some((i32::try_from(topic.partitions.len()).ok()?, properties))
}

impl Topics {
    /// Those properties of a topic whose values are certain.
    pub fn properties(&self, id: Uuid) -> Option<&Properties> {
        self.existing.get(&id).map(|topic| &topic.certain)
    }

    /// How often the properties of a topic may have changed.
    pub fn altered(&self, id: Uuid) -> u64 {
        self.existing.get(&id).map_or(0, |topic| topic.altered)
    }

    pub(crate) fn may_be_created(&self, name: &str) -> bool {
        self.abandoned(name)
            .any(|change| matches!(change, Change::Create(..)))
    }

    pub(crate) fn may_be_deleted(&self, name: &str) -> bool {
        self.abandoned(name)
            .any(|change| matches!(change, Change::Delete(_)))
    }

    pub(crate) fn may_grow_to(&self, name: &str) -> BTreeSet<i32> {
        let counts = self.abandoned(name).filter_map(|change| match change {
            Change::Grow(_, count) => Some(*count),
            _ => None,
        });
        counts.collect()
    }

    fn abandoned(&self, name: &str) -> impl Iterator<Item = &Change> {
        let abandoned = self
            .unresolved
            .iter()
            .filter(|entry| entry.abandoned_at.is_some());
        abandoned
            .map(|entry| &entry.change)
            .filter(move |change| change.topic() == name)
    }

    /// No response will show whether, or in which order, `change` takes effect.
    pub fn abandon(&mut self, change: &Change, now: u64) {
        self.abandoned_count += 1;
        self.add_unresolved(change, Some(now));
    }

    pub(super) fn abandoned_count(&self) -> u64 {
        self.abandoned_count
    }

    fn add_unresolved(&mut self, change: &Change, abandoned_at: Option<u64>) {
        self.unresolved.push(Unresolved {
            change: change.clone(),
            abandoned_at,
        });
        self.update_certain();
    }

    fn update_certain(&mut self) {
        for topic in self.existing.values_mut() {
            let mut certain = topic.properties.clone();
            certain.retain(|key, value| {
                !changes_of(&self.unresolved, &topic.name)
                    .any(|change| change.may_set(key, |new| new != Some(value)))
            });
            topic.altered += u64::from(certain != topic.certain);
            topic.certain = certain;
        }
    }

    /// A response reports `error` for `change`, or omits it.
    pub fn complete(&mut self, change: &Change, error: Option<ErrorCode>, image: &Image, now: u64) {
        match (change, error.unwrap_or(ErrorCode::UNKNOWN_SERVER_ERROR)) {
            (_, ErrorCode::NONE) => self.apply(change, image),
            // A broker forwards a request again after a lost connection (Kafka's `NodeToControllerRequestThread.handleResponse`), so the first
            // attempt may have made the change.
            (Change::Create(..), ErrorCode::TOPIC_ALREADY_EXISTS)
            | (
                Change::Delete(_),
                ErrorCode::UNKNOWN_TOPIC_OR_PARTITION | ErrorCode::UNKNOWN_TOPIC_ID,
            )
            | (Change::Grow(..), ErrorCode::INVALID_PARTITIONS) => {
                self.add_unresolved(change, None)
            }
            (
                _,
                ErrorCode::REQUEST_TIMED_OUT
                | ErrorCode::NOT_CONTROLLER
                | ErrorCode::UNKNOWN_SERVER_ERROR,
            ) => self.abandon(change, now),
            _ => {}
        }
    }

    fn apply(&mut self, change: &Change, image: &Image) {
        let name = change.topic();
        let may_be_replaced =
            changes_of(&self.unresolved, name).any(|change| matches!(change, Change::Delete(_)));
        let known = self
            .existing
            .iter_mut()
            .find(|(_, topic)| topic.name == name);
        match (change, known) {
            (Change::Create(_, partitions @ 1.., properties), _) if !may_be_replaced => {
                // The image lags behind if the controller has just crashed.
                if let Some(id) = image
                    .topics
                    .id(name)
                    .filter(|id| !self.deleted.contains_key(id))
                {
                    self.existing
                        .insert(id, Topic::new(name, *partitions, properties));
                }
            }
            (Change::Delete(_), Some((&id, _))) => {
                self.existing.remove(&id);
                self.deleted.insert(id, name.to_owned());
            }
            (Change::Grow(_, partitions), Some((_, topic))) => topic.partitions = *partitions,
            (Change::Configure(_, configs), Some((_, topic))) => {
                for (key, value) in configs {
                    match value {
                        Some(value) => topic.properties.insert(key.clone(), value.clone()),
                        None => topic.properties.remove(key),
                    };
                }
            }
            (Change::Create(..) | Change::Unclear(_), _) => self.add_unresolved(change, None),
            (_, None) => {}
        }
        self.update_certain();
    }

    /// Describes a topic of `image` that no outcome of the admins' requests explains. Skips the topics that are `changing`.
    pub fn difference(&self, image: &Image, changing: &BTreeSet<&str>) -> Option<String> {
        if let Some((id, name)) = self
            .deleted
            .iter()
            .find(|(id, _)| image.topics.by_id(**id).is_some())
        {
            return Some(format!(
                "{name} ({id}) was deleted, but it is in the metadata image"
            ));
        }
        let mut settled = self
            .existing
            .iter()
            .filter(|(_, topic)| !changing.contains(topic.name.as_str()));
        settled.find_map(|(id, topic)| self.difference_of(image, *id, topic))
    }

    fn difference_of(&self, image: &Image, id: Uuid, topic: &Topic) -> Option<String> {
        let name = &topic.name;
        let unresolved = || changes_of(&self.unresolved, name);
        let Some((count, properties)) = state_in(image, id) else {
            let is_explained = unresolved().any(|change| matches!(change, Change::Delete(_)));
            return (!is_explained).then(|| {
                format!("{name} ({id}) was created, but it is missing from the metadata image")
            });
        };
        let expected = topic.partitions;
        let has_grown = count > expected
            && unresolved().any(|change| matches!(change, Change::Grow(_, to) if *to == count));
        if count != expected && !has_grown {
            return Some(format!(
                "{name} has {count} partitions in the metadata image instead of {expected}"
            ));
        }
        properties
            .keys()
            .chain(topic.properties.keys())
            .find_map(|key| {
                let (found, expected) = (properties.get(key), topic.properties.get(key));
                let is_explained = is_same(key, found, expected)
                    || unresolved()
                        .any(|change| change.may_set(key, |new| is_same(key, found, new)));
                (!is_explained).then(|| {
                    format!(
                        "{key} of {name} is {} in the metadata image instead of {}",
                        plain(&found),
                        plain(&expected)
                    )
                })
            })
    }

    /// Takes the outcome of unresolved changes from the newest image, which has no [`Topics::difference`]. Drops those that can no longer take effect.
    pub fn settle(
        &mut self,
        node_view: &NodeView<'_>,
        changing: &BTreeSet<&str>,
        ledger: &Ledger,
        now: u64,
    ) {
        let image = node_view.image;
        let names = self.unresolved.iter().map(|entry| entry.change.topic());
        for name in names.filter(|name| !changing.contains(name)) {
            let current = image.topics.id(name);
            let gone = self
                .existing
                .extract_if(.., |id, topic| topic.name == name && Some(*id) != current);
            self.deleted
                .extend(gone.map(|(id, topic)| (id, topic.name)));
            if let Some(id) = current
                && let Some((partitions, properties)) = state_in(image, id)
            {
                let topic = self
                    .existing
                    .entry(id)
                    .or_insert_with(|| Topic::new(name, partitions, &properties));
                topic.partitions = partitions;
                topic.properties = properties;
            }
        }
        // Without faults the last attempt arrives, and its records are then committed or truncated.
        let may_take_effect = |abandoned: u64| {
            let commit =
                Obligation::metadata_commit(node_view.machines.len(), abandoned + LAST_ATTEMPT);
            now < abandoned + FORWARDED && ledger.overdue(commit, now).is_none()
        };
        self.unresolved.retain(|entry| {
            changing.contains(entry.change.topic())
                || entry.abandoned_at.is_some_and(may_take_effect)
        });
        self.update_certain();
    }
}
