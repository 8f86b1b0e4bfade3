//! The model of the topics: the admin's acknowledged changes, and what Metadata responses must therefore list.
//!
//! Owns `Invariant::Replay` as far as clients can observe it. A topic that reuses the name of a deleted one is a different topic, with a
//! different number.

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::collect::set_of;
use trialog_base::config::{Config, log, table};
use trialog_metadata::{Image, Resource};
use trialog_sim_base::ids::{TopicNo, TopicPartition, name_of};
use trialog_sim_base::{Invariant, Subject};
use trialog_wire::ids::{Offset, Uuid};
use trialog_wire::wire::batch::Compression;

use super::admin;
use crate::{Model, Names};

/// No record of a run gets this old, even on a skewed clock.
const RETENTION_MS_MAX: i64 = 48 * 3_600_000;

/// The topic settings that affect its records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TopicRules {
    /// `compression.type`; `None`: as the producer sent it.
    pub compression: Option<Compression>,
    /// `message.timestamp.type=LogAppendTime`.
    pub log_append_time: bool,
    /// `max.message.bytes`, if it is set.
    pub max_message_bytes: Option<usize>,
    /// `retention.ms`, if it is set.
    pub retention_ms: Option<i64>,
    /// `retention.bytes`, if it is set.
    pub retention_bytes: Option<u64>,
    /// `cleanup.policy` had `compact` when the topic was created.
    pub compact: bool,
    /// `delete.retention.ms`.
    pub delete_retention_ms: i64,
    /// `min.compaction.lag.ms`.
    pub min_compaction_lag_ms: i64,
    /// Its partitions have several replicas, so their leaders may change at any time.
    pub replicated: bool,
    /// `flush.ms` or `flush.messages` is set, and neither demands every sync: a power loss may lose committed
    /// records. Kafka's `UnifiedLog.append` syncs at `flush.messages`, whatever `flush.ms` is.
    pub loose_flush: bool,
    /// `unclean.leader.election.enable`.
    pub unclean: bool,
    /// `remote.storage.enable`.
    pub tiered: bool,
}

impl TopicRules {
    /// The rules that follow from a topic's properties.
    #[must_use]
    pub fn of(configs: &[(String, String)]) -> TopicRules {
        TopicRules::from_lookup(|name| {
            configs
                .iter()
                .find(|(known, _)| known == name)
                .map(|(_, value)| value.as_str())
        })
    }

    fn from_lookup<'a>(value: impl Fn(&str) -> Option<&'a str>) -> TopicRules {
        let number = |name: &str| {
            value(name)?
                .parse::<i64>()
                .ok()
                .filter(|number| *number < i64::MAX)
        };
        let policy = value("cleanup.policy").unwrap_or("delete");
        let deletes = policy.contains("delete");
        TopicRules {
            compact: policy.contains("compact"),
            delete_retention_ms: number("delete.retention.ms").unwrap_or(86_400_000),
            min_compaction_lag_ms: number("min.compaction.lag.ms").unwrap_or(0),
            compression: value("compression.type").and_then(|name| match name {
                "uncompressed" => Some(Compression::None),
                "gzip" => Some(Compression::Gzip),
                "snappy" => Some(Compression::Snappy),
                "lz4" => Some(Compression::Lz4),
                "zstd" => Some(Compression::Zstd),
                _ => None,
            }),
            log_append_time: value("message.timestamp.type") == Some("LogAppendTime"),
            max_message_bytes: value("max.message.bytes").and_then(|bytes| bytes.parse().ok()),
            retention_ms: number("retention.ms")
                .filter(|ms| deletes && (0..RETENTION_MS_MAX).contains(ms)),
            retention_bytes: value("retention.bytes")
                .filter(|_| deletes)
                .and_then(|bytes| bytes.parse().ok()),
            replicated: false,
            tiered: value("remote.storage.enable") == Some("true"),
            loose_flush: value("flush.ms") != Some("0")
                && number("flush.messages").map_or(number("flush.ms").is_some(), |count| count > 1),
            unclean: value("unclean.leader.election.enable")
                .is_some_and(|flag| flag.eq_ignore_ascii_case("true")),
        }
    }

    fn weaken(&mut self, other: TopicRules) {
        self.compact |= other.compact;
        self.loose_flush |= other.loose_flush;
        self.unclean |= other.unclean;
    }

    /// Whether retention may delete records.
    #[must_use]
    pub fn has_retention(self) -> bool {
        self.retention_ms.is_some() || self.retention_bytes.is_some()
    }
}

/// The state of a topic, as far as clients know it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TopicState {
    /// Its creation was requested.
    Creating,
    /// Its creation was acknowledged, or a response listed it.
    Exists,
    /// Its deletion was requested.
    Deleting,
    /// Its deletion was acknowledged.
    Gone,
}

#[derive(Clone, Debug)]
struct TopicModel {
    state: TopicState,
    /// The acknowledged partition count.
    partitions: i32,
    /// The requested partition counts. A request creates all its partitions or none.
    requested: BTreeSet<i32>,
    rules: TopicRules,
    /// An image that reaches this metadata offset includes the last acknowledged change.
    changed_at: Offset,
    /// It was deleted while a broker could still forward an abandoned request to create it.
    may_return: bool,
}

/// How far the metadata has propagated: some node's image reaches `newest`, and every node's reaches `everywhere`.
#[derive(Clone, Copy, Debug)]
struct Propagation {
    newest: Offset,
    everywhere: Offset,
}

/// The topics of the simulated clients.
#[derive(Clone, Debug, Default)]
pub struct Topics {
    by_number: BTreeMap<TopicNo, TopicModel>,
    /// The topic properties that the brokers' configuration sets for all topics.
    defaults: BTreeMap<String, String>,
    /// How far the metadata has propagated in a cluster; `None` in a single-node run.
    spread: Option<Propagation>,
    /// The weaker rules that a topic may have had at some time, by its name.
    weakened: BTreeMap<String, TopicRules>,
    pub(super) names: Names,
    /// All topics, according to the admin requests and responses on the wire.
    pub admin: admin::Topics,
}

impl Topics {
    /// Takes the defaults of topic properties from the brokers' configuration.
    pub fn set_defaults(&mut self, config: &Config) {
        let inherited = table::TOPIC.iter().filter(|row| {
            row.fallbacks
                .iter()
                .any(|fallback| config.set().contains_key(fallback.name))
        });
        self.defaults = inherited
            .map(|row| (row.name.to_owned(), log::inherited(config, row).to_string()))
            .collect();
    }

    /// The value that topics inherit for the property `name`, if the brokers set one.
    pub fn default_of(&self, name: &str) -> Option<&String> {
        self.defaults.get(name)
    }

    /// The rules of a topic that sets `configs`.
    #[must_use]
    pub fn rules_with(&self, configs: &BTreeMap<String, String>) -> TopicRules {
        TopicRules::from_lookup(|name| {
            configs
                .get(name)
                .or(self.defaults.get(name))
                .map(String::as_str)
        })
    }

    /// The rules of any topic in `image`, including internal ones.
    #[must_use]
    pub fn rules_in(&self, image: &Image, topic: Uuid) -> TopicRules {
        image
            .topics
            .by_id(topic)
            .map_or_else(TopicRules::default, |topic| {
                let mut rules = self.rules_with(image.config(&Resource::topic(topic.name.clone())));
                if let Some(former) = self.weakened.get(topic.name.as_str()) {
                    rules.weaken(*former);
                }
                rules
            })
    }

    /// An admin sets a property of a topic that no client reads. Compaction, relaxed flushing and
    /// unclean elections have effects that outlast their properties.
    pub fn may_set(&mut self, topic: &str, property: &str, value: &str) {
        let mut rules = TopicRules::from_lookup(|name| (name == property).then_some(value));
        // Before or after this change, the topic may inherit a `flush.ms` that nothing overrules.
        rules.loose_flush |= property == "flush.messages" && self.defaults.contains_key("flush.ms");
        self.weakened
            .entry(topic.to_owned())
            .or_default()
            .weaken(rules);
    }

    /// The image of some node of a cluster goes up to `newest`, and those of all nodes go up to `everywhere`.
    pub fn metadata_propagated(&mut self, newest: Offset, everywhere: Offset) {
        self.spread = Some(Propagation { newest, everywhere });
    }

    /// A response has reported a change of a topic. Other nodes may apply it later.
    fn note_change(&mut self, topic: TopicNo) {
        let newest = self.spread.map_or(Offset(0), |spread| spread.newest);
        if let Some(model) = self.by_number.get_mut(&topic) {
            model.changed_at = newest;
        }
    }

    /// Whether every node has applied the topic's acknowledged changes, and no abandoned request can still create or delete it.
    fn is_known(&self, topic: TopicNo, model: &TopicModel) -> bool {
        let spread = self.spread.as_ref();
        spread.is_none_or(|spread| {
            let name = self.names.topic(topic);
            model.changed_at <= spread.everywhere
                && !self.admin.may_be_created(name)
                && !self.admin.may_be_deleted(name)
        })
    }

    /// The admin requests the creation of a topic.
    pub fn creating(&mut self, topic: TopicNo, name: &str, partitions: i32, rules: TopicRules) {
        self.declare_name(topic, name);
        let mut requested = set_of([partitions]);
        // CreatePartitions has no topic id, so a forwarded request for a deleted topic may reach the next topic of that name.
        if self.spread.is_some() {
            let late = self.admin.may_grow_to(name);
            requested.extend(late.into_iter().filter(|count| *count > partitions));
        }
        self.by_number.entry(topic).or_insert(TopicModel {
            state: TopicState::Creating,
            partitions: 0,
            requested,
            rules,
            changed_at: Offset(0),
            may_return: false,
        });
    }

    /// A response shows that a topic exists with at least this many partitions.
    pub fn created(&mut self, topic: TopicNo, partitions: i32) {
        if let Some(model) = self.by_number.get_mut(&topic) {
            let before = (model.state, model.partitions);
            if model.state == TopicState::Creating {
                model.state = TopicState::Exists;
            }
            model.partitions = model.partitions.max(partitions);
            if before != (model.state, model.partitions) {
                self.note_change(topic);
            }
        }
    }

    /// The admin requests more partitions.
    pub fn growing(&mut self, topic: TopicNo, partitions: i32) {
        if let Some(model) = self.by_number.get_mut(&topic) {
            model.requested.insert(partitions);
        }
    }

    /// The admin requests the deletion of a topic.
    pub fn deleting(&mut self, topic: TopicNo) {
        if let Some(model) = self.by_number.get_mut(&topic) {
            model.state = TopicState::Deleting;
        }
    }

    /// The deletion was acknowledged.
    pub fn deleted(&mut self, topic: TopicNo) {
        let may_return =
            self.spread.is_some() && self.admin.may_be_created(self.names.topic(topic));
        if let Some(model) = self.by_number.get_mut(&topic) {
            model.may_return = may_return;
            model.state = TopicState::Gone;
        }
        self.note_change(topic);
    }

    /// A deleted topic must stay deleted once the newest `image` lacks it and no abandoned request can create it any more.
    pub fn settle_deleted(&mut self, image: &Image) {
        let doubtful = self.by_number.iter().filter(|(_, model)| model.may_return);
        for topic in doubtful.map(|(topic, _)| *topic).collect::<Vec<_>>() {
            let name = self.names.topic(topic);
            if image.topics.id(name).is_none()
                && !self.admin.may_be_created(name)
                && let Some(model) = self.by_number.get_mut(&topic)
            {
                model.may_return = false;
            }
        }
    }

    /// Whether the topic is deleted, and no abandoned request has created it again or still can. Otherwise the next topic of that name
    /// could be the product of that request, with the previous properties.
    #[must_use]
    pub fn stays_deleted(&self, topic: TopicNo) -> bool {
        let model = self.by_number.get(&topic);
        model.is_some_and(|model| model.state == TopicState::Gone && !model.may_return)
    }

    /// The state of a topic; `None` if its creation was never requested.
    #[must_use]
    pub fn state(&self, topic: TopicNo) -> Option<TopicState> {
        self.by_number.get(&topic).map(|model| model.state)
    }

    /// The rules of a topic; Kafka's defaults if it is not known.
    #[must_use]
    pub fn rules(&self, topic: TopicNo) -> TopicRules {
        self.by_number
            .get(&topic)
            .map_or_else(TopicRules::default, |model| model.rules)
    }

    /// The newest topic of this name whose creation was requested.
    #[must_use]
    pub fn newest_of_name(&self, name: TopicNo) -> Option<TopicNo> {
        let mut same = self
            .by_number
            .keys()
            .filter(|topic| name_of(**topic) == name);
        same.next_back().copied()
    }

    /// The topic that has the name of the deleted `topic` now.
    #[must_use]
    pub fn successor(&self, topic: TopicNo) -> Option<TopicNo> {
        let newest = self.newest_of_name(name_of(topic))?;
        // A node that has not applied the change yet would route requests for the new topic to the old one.
        let is_known = |model| self.is_known(newest, model);
        let succeeds = self.state(topic) == Some(TopicState::Gone)
            && self.by_number.get(&newest).is_some_and(is_known)
            && newest > topic
            && self.state(newest) == Some(TopicState::Exists);
        succeeds.then_some(newest)
    }

    /// Whether a record sent to `from` by name may have reached `to`, which has that name now.
    pub fn may_reach_successor(&self, from: TopicPartition, to: TopicPartition) -> bool {
        from.index == to.index
            && name_of(from.topic) == name_of(to.topic)
            && from.topic < to.topic
            && self.state(from.topic) == Some(TopicState::Gone)
    }

    /// Whether the topic was deleted. A response that names it may then refer to its successor.
    pub fn is_gone(&self, topic: TopicNo) -> bool {
        self.state(topic) == Some(TopicState::Gone)
    }

    /// Whether the topic exists. One that no simulated client has created is assumed to.
    pub fn exists(&self, topic: TopicNo) -> bool {
        self.state(topic)
            .is_none_or(|state| state == TopicState::Exists)
    }

    /// The entries that a full Metadata response must match if it is requested now: the topic, whether it exists, and its minimum partition
    /// count.
    #[must_use]
    pub fn expected(&self) -> Vec<(TopicNo, bool, i32)> {
        self.by_number
            .iter()
            .filter(|(topic, model)| self.is_known(**topic, model))
            .filter_map(|(topic, model)| match model.state {
                TopicState::Exists => Some((*topic, true, model.partitions)),
                TopicState::Gone => (!model.may_return).then_some((*topic, false, 0)),
                TopicState::Creating | TopicState::Deleting => None,
            })
            .collect()
    }

    /// The newest topic with this name whose creation was requested.
    pub fn named(&self, name: &str) -> Option<TopicNo> {
        self.newest_of_name(self.names.topic_number(name)?)
    }

    /// The acknowledged partition count of a topic that exists.
    pub fn partition_count(&self, topic: TopicNo) -> Option<i32> {
        let known = self.by_number.get(&topic)?;
        (known.state == TopicState::Exists).then_some(known.partitions)
    }

    /// Whether the partition has several replicas.
    #[must_use]
    pub fn is_replicated(&self, tp: TopicPartition) -> bool {
        self.rules(tp.topic).replicated
    }

    /// Declares the name of a topic, and of every later topic that reuses the name.
    pub fn declare_name(&mut self, topic: TopicNo, name: &str) {
        self.names.add_topic(topic, name);
    }

    /// The partition whose directory is named `dir`, with `offset`. [`Subject::Log`] if no simulated client has created its topic.
    pub fn subject_of_dir(&self, dir: &str, offset: Option<i64>) -> Subject {
        let tp = dir.rsplit_once('-').and_then(|(name, index)| {
            let topic = self.named(name)?;
            let index = index.parse().ok()?;
            Some(TopicPartition { topic, index })
        });
        match tp {
            Some(tp) => Subject::Partition(tp, offset.map(|offset| [offset; 2])),
            None => Subject::Log(dir.to_owned(), offset),
        }
    }

    /// Whether retention may delete records of this partition.
    #[must_use]
    pub fn has_retention(&self, tp: TopicPartition) -> bool {
        self.rules(tp.topic).has_retention()
    }

    /// Whether the log in this directory was created with `cleanup.policy=compact`. The admin may have changed that since.
    pub fn was_compacted(&self, dir: &str) -> bool {
        let former = dir
            .rsplit_once('-')
            .and_then(|(topic, _)| self.weakened.get(topic));
        former.is_some_and(|rules| rules.compact)
            || matches!(self.subject_of_dir(dir, None), Subject::Partition(tp, _) if self.rules(tp.topic).compact)
    }

    pub(super) fn is_cluster(&self) -> bool {
        self.spread.is_some()
    }
}

impl Model {
    /// Checks a list of all topics with their partition counts. `expected` is [`Topics::expected`] at the time of the request.
    pub fn listed(
        &mut self,
        reader: &str,
        listed: &BTreeMap<TopicNo, i32>,
        expected: &[(TopicNo, bool, i32)],
    ) {
        self.operations += 1;
        for (topic, exists, partitions) in expected {
            let found = listed.get(topic).copied();
            let now = self.topics.state(*topic);
            match found {
                None if *exists && now == Some(TopicState::Exists) => self.violate_of(
                    Subject::Topic(*topic),
                    Invariant::Replay,
                    format!(
                        "{reader} listed all topics without {}, which was created",
                        self.topics.names.topic(*topic)
                    ),
                ),
                Some(count) if *exists && count < *partitions => self.violate_of(
                    Subject::Topic(*topic),
                    Invariant::Replay,
                    format!(
                        "{reader} listed {} with {count} partitions, it had {partitions}",
                        self.topics.names.topic(*topic)
                    ),
                ),
                Some(_) if !exists => self.violate_of(
                    Subject::Topic(*topic),
                    Invariant::Replay,
                    format!(
                        "{reader} listed {}, which was deleted",
                        self.topics.names.topic(*topic)
                    ),
                ),
                Some(_) | None => {}
            }
        }
        // A node that has not applied the latest changes yet may list the previous topic of that name.
        let is_sure = |topic: TopicNo| expected.iter().any(|(known, ..)| *known == topic);
        let alone = !self.is_cluster();
        for (topic, count) in listed.iter().filter(|(topic, _)| alone || is_sure(**topic)) {
            let requested = self
                .topics
                .by_number
                .get(topic)
                .map(|model| &model.requested);
            match requested.map(|requested| requested.contains(count)) {
                None => self.violate_of(
                    Subject::Topic(*topic),
                    Invariant::Replay,
                    format!(
                        "{reader} listed {}, which no client created",
                        self.topics.names.topic(*topic)
                    ),
                ),
                Some(false) => self.violate_of(
                    Subject::Topic(*topic),
                    Invariant::Replay,
                    format!(
                        "{reader} listed {} with {count} partitions, more than any client requested",
                        self.topics.names.topic(*topic)
                    ),
                ),
                Some(true) => self.topics.created(*topic, *count),
            }
        }
    }
}
