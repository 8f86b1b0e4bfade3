//! The topology of an application: its subtopologies and their topics. Nothing here depends on the cluster's metadata.

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::collect::set_of;
use trialog_wire::streams_group_topology_value::{
    CopartitionGroup, Subtopology, TopicConfig, TopicInfo,
};
use trialog_wire::{Str, StreamsGroupTopologyValue, streams_group_heartbeat_request as request};

/// The partition count of an internal topic that leaves it to the coordinator.
pub(super) const DERIVED: i32 = 0;
/// The records of each member's assignment repeat a subtopology's id. Kafka Streams numbers them.
const ID_BYTES_MAX: usize = 64;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Topology {
    /// The record, unchanged: Kafka compares a joining member's topology with it field by field.
    value: StreamsGroupTopologyValue,
    /// The indexes of the subtopologies, in the order of [`Topology::subtopologies`].
    order: Vec<usize>,
    /// For each source or repartition topic, the position in `order` of the subtopology that reads it.
    readers: BTreeMap<Str, usize>,
}

impl Topology {
    pub(super) fn new(value: StreamsGroupTopologyValue) -> Topology {
        let all = &value.subtopologies;
        let mut order = Vec::from_iter(0..all.len());
        order.sort_by_cached_key(|index| java_bucket(&all[*index].subtopology_id, all.len()));
        let readers = order.iter().enumerate().flat_map(|(position, index)| {
            inputs(&all[*index]).map(move |topic| (topic.clone(), position))
        });
        let readers = readers.collect();
        Topology {
            value,
            order,
            readers,
        }
    }

    pub(super) fn of_request(topology: &request::Topology) -> Topology {
        let subtopologies = topology
            .subtopologies
            .iter()
            .map(stored_subtopology)
            .collect();
        Topology::new(StreamsGroupTopologyValue {
            epoch: topology.epoch,
            subtopologies,
            ..Default::default()
        })
    }

    pub(super) fn value(&self) -> &StreamsGroupTopologyValue {
        &self.value
    }

    pub(super) fn epoch(&self) -> i32 {
        self.value.epoch
    }

    /// In the order of Kafka's hash map. The derived partition counts depend on it, and a group must accept the topics that a Kafka
    /// coordinator has created for it.
    pub(super) fn subtopologies(&self) -> impl Iterator<Item = &Subtopology> {
        (0..self.order.len()).map(|position| self.at(position))
    }

    pub(super) fn by_id(&self) -> BTreeMap<&Str, &Subtopology> {
        self.subtopologies()
            .map(|subtopology| (&subtopology.subtopology_id, subtopology))
            .collect()
    }

    /// The subtopology that reads `topic`.
    pub(super) fn reader(&self, topic: &str) -> Option<&Subtopology> {
        Some(self.at(*self.readers.get(topic)?))
    }

    pub(super) fn source_topics(&self) -> impl Iterator<Item = &Str> {
        self.subtopologies()
            .flat_map(|subtopology| &subtopology.source_topics)
    }

    pub(super) fn repartition_topics(&self) -> impl Iterator<Item = &TopicInfo> {
        self.subtopologies()
            .flat_map(|subtopology| &subtopology.repartition_source_topics)
    }

    /// The repartition and changelog topics.
    pub(super) fn internal_topics(&self) -> impl Iterator<Item = &TopicInfo> {
        let changelogs = self
            .subtopologies()
            .flat_map(|subtopology| &subtopology.state_changelog_topics);
        self.repartition_topics().chain(changelogs)
    }

    /// The repartition topics whose partition count the application has chosen.
    pub(super) fn fixed_counts(&self) -> BTreeMap<Str, i32> {
        let fixed = self
            .repartition_topics()
            .filter(|topic| topic.partitions != DERIVED);
        fixed
            .map(|topic| (topic.name.clone(), topic.partitions))
            .collect()
    }

    /// The partition count of each repartition topic before copartitioning: the largest known count among the inputs of its writer. A topic
    /// that no source feeds is left out.
    pub(super) fn repartition_counts(
        &self,
        source_count: impl Fn(&Str) -> Option<i32>,
    ) -> BTreeMap<Str, i32> {
        let mut counts = self.fixed_counts();
        // Kafka repeats a pass over all subtopologies. A later pass here visits only those with a newly known input.
        let mut visits = set_of((0..self.order.len()).map(|position| (0, position)));
        let mut is_done = vec![false; self.order.len()];
        while let Some((pass, position)) = visits.pop_first() {
            if is_done[position] {
                continue;
            }
            let subtopology = self.at(position);
            let upstream = subtopology
                .repartition_source_topics
                .iter()
                .filter_map(|topic| counts.get(&topic.name).copied());
            let sources = subtopology.source_topics.iter().filter_map(&source_count);
            let Some(count) = upstream.chain(sources).max() else {
                continue;
            };
            is_done[position] = true;
            for sink in &subtopology.repartition_sink_topics {
                counts.entry(sink.clone()).or_insert(count);
                visits.extend(
                    self.readers
                        .get(sink)
                        .map(|reader| (pass + usize::from(*reader < position), *reader)),
                );
            }
        }
        counts
    }

    /// The error says why no set of topics can satisfy the topology.
    pub(super) fn validate(&self) -> Result<(), String> {
        if self.epoch() < 0 {
            return Err("The topology epoch must not be negative.".to_owned());
        }
        let (mut ids, mut read) = (BTreeSet::new(), BTreeSet::new());
        for subtopology in self.subtopologies() {
            let id = &subtopology.subtopology_id;
            if id.len() > ID_BYTES_MAX || !ids.insert(id) {
                return Err(format!(
                    "Subtopology ids must be unique, and have at most {ID_BYTES_MAX} bytes."
                ));
            }
            // Kafka Streams has the same rule. It bounds the tasks by the cluster's partitions.
            if let Some(topic) = inputs(subtopology).find(|topic| !read.insert(*topic)) {
                return Err(format!("The topology reads {topic} twice."));
            }
            if let Some(flaw) = flaw(subtopology) {
                return Err(format!("Subtopology {id} has {flaw}."));
            }
        }
        let counts = self.repartition_counts(|_| Some(1));
        match self
            .repartition_topics()
            .find(|topic| !counts.contains_key(&topic.name))
        {
            Some(topic) => Err(format!(
                "No source topic feeds the repartition topic {}.",
                topic.name
            )),
            None => Ok(()),
        }
    }

    fn at(&self, position: usize) -> &Subtopology {
        &self.value.subtopologies[self.order[position]]
    }
}

/// The source and repartition topics that a subtopology reads.
pub(super) fn inputs(subtopology: &Subtopology) -> impl Iterator<Item = &Str> {
    let repartitioned = subtopology.repartition_source_topics.iter();
    subtopology
        .source_topics
        .iter()
        .chain(repartitioned.map(|topic| &topic.name))
}

/// The items that a copartition group refers to, without invalid indexes.
pub(super) fn selected<'a, T>(items: &'a [T], indexes: &[i16]) -> Vec<&'a T> {
    indexes
        .iter()
        .filter_map(|index| items.get(usize::try_from(*index).ok()?))
        .collect()
}

fn flaw(subtopology: &Subtopology) -> Option<&'static str> {
    let (sources, repartitioned) = (
        &subtopology.source_topics,
        &subtopology.repartition_source_topics,
    );
    let is_valid = |group: &CopartitionGroup| {
        selected(sources, &group.source_topics).len() == group.source_topics.len()
            && selected(repartitioned, &group.repartition_source_topics).len()
                == group.repartition_source_topics.len()
    };
    if sources.is_empty() && repartitioned.is_empty() {
        Some("no source topic")
    } else if subtopology
        .state_changelog_topics
        .iter()
        .any(|topic| topic.partitions != DERIVED)
    {
        Some("a changelog topic with its own partition count")
    } else if repartitioned.iter().any(|topic| topic.partitions < 0) {
        Some("a negative partition count")
    } else if !subtopology.copartition_groups.iter().all(is_valid) {
        Some("a copartition group with an invalid index")
    } else {
        None
    }
}

/// The bucket of `key` in a Java `HashMap` that has grown to `len` entries.
fn java_bucket(key: &str, len: usize) -> usize {
    let hash = key.encode_utf16().fold(0_u32, |hash, unit| {
        hash.wrapping_mul(31).wrapping_add(unit.into())
    });
    let buckets = (len * 4).div_ceil(3).next_power_of_two().max(16);
    (hash ^ (hash >> 16)) as usize % buckets
}

fn stored_subtopology(sent: &request::Subtopology) -> Subtopology {
    let groups = sent
        .copartition_groups
        .iter()
        .map(|group| CopartitionGroup {
            source_topics: group.source_topics.clone(),
            source_topic_regex: group.source_topic_regex.clone(),
            repartition_source_topics: group.repartition_source_topics.clone(),
            ..Default::default()
        });
    Subtopology {
        subtopology_id: sent.subtopology_id.clone(),
        source_topics: sent.source_topics.clone(),
        source_topic_regex: sent.source_topic_regex.clone(),
        state_changelog_topics: sent
            .state_changelog_topics
            .iter()
            .map(stored_topic)
            .collect(),
        repartition_sink_topics: sent.repartition_sink_topics.clone(),
        repartition_source_topics: sent
            .repartition_source_topics
            .iter()
            .map(stored_topic)
            .collect(),
        copartition_groups: groups.collect(),
        ..Default::default()
    }
}

fn stored_topic(sent: &request::TopicInfo) -> TopicInfo {
    let configs = sent.topic_configs.iter().map(|config| TopicConfig {
        key: config.key.clone(),
        value: config.value.clone(),
        ..Default::default()
    });
    TopicInfo {
        name: sent.name.clone(),
        partitions: sent.partitions,
        replication_factor: sent.replication_factor,
        topic_configs: configs.collect(),
        ..Default::default()
    }
}
