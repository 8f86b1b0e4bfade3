//! Applies a topology to the cluster's topics: the partition counts of its internal topics, and its tasks.
//!
//! A repartition topic takes the largest upstream count, then copartitioning applies, and then changelogs follow the task count. An existing
//! topic is never grown, because its keys would move away from their state.

use std::collections::BTreeMap;

use trialog_base::collect::{map_of, set_of};
use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_metadata::Image;
use trialog_wire::Str;
use trialog_wire::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use trialog_wire::streams_group_heartbeat_response::Status;
use trialog_wire::streams_group_topology_value::TopicInfo;

use super::status::{StatusCode, summary};
use super::task::TaskId;
use super::topology::{DERIVED, Topology, inputs, selected};
use crate::instrumentation::Mutant;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Layout {
    /// Why the group cannot run. `tasks` is empty then.
    pub problem: Option<Status>,
    /// By subtopology id.
    pub tasks: BTreeMap<Str, Tasks>,
    /// The partition count that each internal topic must have.
    pub partitions: BTreeMap<Str, i32>,
    pub missing_topics: Vec<CreatableTopic>,
}

/// The tasks of one subtopology.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Tasks {
    pub count: i32,
    /// They have a changelog, so they can have standbys.
    pub is_stateful: bool,
}

impl Layout {
    pub(super) fn new(topology: &Topology, image: &Image, mutants: &mut Mutants) -> Layout {
        let mut layout = Layout::default();
        layout.problem = layout.derive(topology, image, mutants).err();
        if layout.problem.is_some() {
            mutate!(mutants, Mutant::AssignWithoutInternalTopics
                if !layout.missing_topics.is_empty()
                => return layout);
            layout.tasks.clear();
        }
        layout
    }

    /// The id of a task that exists. It does not keep a request in memory.
    pub(super) fn task(&self, subtopology: &str, partition: i32) -> Option<TaskId> {
        let (id, tasks) = self.tasks.get_key_value(subtopology)?;
        (0..tasks.count)
            .contains(&partition)
            .then(|| (id.clone(), partition))
    }

    fn derive(
        &mut self,
        topology: &Topology,
        image: &Image,
        mutants: &mut Mutants,
    ) -> Result<(), Status> {
        let missing = set_of(
            topology
                .source_topics()
                .filter(|topic| partition_count(image, topic).is_none()),
        );
        if !missing.is_empty() {
            return Err(StatusCode::MissingSourceTopics
                .with(format!("Source topics are missing: {}.", summary(missing))));
        }
        self.partitions = topology.repartition_counts(|topic| partition_count(image, topic));
        self.copartition(topology, image, mutants)?;
        for subtopology in topology.subtopologies() {
            let count = inputs(subtopology)
                .map(|topic| self.count(image, topic))
                .max()
                .unwrap_or(0);
            let changelogs = &subtopology.state_changelog_topics;
            self.partitions
                .extend(changelogs.iter().map(|topic| (topic.name.clone(), count)));
            let is_stateful = !changelogs.is_empty();
            self.tasks.insert(
                subtopology.subtopology_id.clone(),
                Tasks { count, is_stateful },
            );
        }
        self.check_internal_topics(topology, image, mutants)
    }

    /// Gives the repartition topics of each copartition group the count of its source topics, or else a fixed count, or else the largest.
    fn copartition(
        &mut self,
        topology: &Topology,
        image: &Image,
        mutants: &mut Mutants,
    ) -> Result<(), Status> {
        // Kafka also applies a fixed count from outside the group.
        let fixed_counts = set_of(topology.fixed_counts().into_values());
        let only_fixed = fixed_counts.first().filter(|_| fixed_counts.len() == 1);
        for subtopology in topology.subtopologies() {
            for group in &subtopology.copartition_groups {
                let repartitioned = selected(
                    &subtopology.repartition_source_topics,
                    &group.repartition_source_topics,
                );
                let (derived, fixed): (Vec<_>, Vec<_>) = repartitioned
                    .into_iter()
                    .partition(|topic| topic.partitions == DERIVED);
                let mut given = selected(&subtopology.source_topics, &group.source_topics);
                given.extend(fixed.iter().map(|topic| &topic.name));
                let counts = map_of(given.iter().map(|topic| (self.count(image, topic), topic)));
                if counts.len() > 1 {
                    let topics = summary(
                        counts
                            .iter()
                            .map(|(count, topic)| format!("{topic} has {count}")),
                    );
                    let detail =
                        format!("Joined topics need equal partition counts, but {topics}.");
                    return Err(StatusCode::IncorrectlyPartitionedTopics.with(detail));
                }
                let largest = derived
                    .iter()
                    .map(|topic| self.count(image, &topic.name))
                    .max();
                let count = counts
                    .keys()
                    .next()
                    .or(only_fixed)
                    .copied()
                    .or(largest)
                    .unwrap_or(0);
                for topic in derived {
                    mutate!(mutants, Mutant::SkipCopartitioning
                        => let count = self.count(image, &topic.name));
                    self.partitions.insert(topic.name.clone(), count);
                }
            }
        }
        Ok(())
    }

    fn check_internal_topics(
        &mut self,
        topology: &Topology,
        image: &Image,
        mutants: &mut Mutants,
    ) -> Result<(), Status> {
        let mut missing = BTreeMap::new();
        for topic in topology.internal_topics() {
            let name = &topic.name;
            let expected = self.partitions.get(name).copied().unwrap_or(0);
            match partition_count(image, name) {
                None => {
                    missing.insert(name, creatable(topic, expected));
                }
                Some(found) if found != expected => {
                    mutate!(mutants, Mutant::IgnoreGrownSource => continue);
                    let detail = format!(
                        "The internal topic {name} has {found} partitions, but needs {expected}. Reset the application."
                    );
                    return Err(StatusCode::IncorrectlyPartitionedTopics.with(detail));
                }
                Some(_) => {}
            }
        }
        if missing.is_empty() {
            return Ok(());
        }
        let detail = format!("Internal topics are missing: {}.", summary(missing.keys()));
        self.missing_topics = missing.into_values().collect();
        Err(StatusCode::MissingInternalTopics.with(detail))
    }

    /// The partitions that a topic has, or will have.
    fn count(&self, image: &Image, topic: &Str) -> i32 {
        partition_count(image, topic)
            .or(self.partitions.get(topic).copied())
            .unwrap_or(0)
    }
}

pub(super) fn partition_count(image: &Image, topic: &str) -> Option<i32> {
    i32::try_from(image.topics.by_name(topic)?.partitions.len()).ok()
}

fn creatable(topic: &TopicInfo, num_partitions: i32) -> CreatableTopic {
    let configs = topic
        .topic_configs
        .iter()
        .map(|config| CreatableTopicConfig {
            name: config.key.clone(),
            value: Some(config.value.clone()),
            ..Default::default()
        });
    CreatableTopic {
        name: topic.name.clone(),
        num_partitions,
        // The two APIs have different values for the cluster's default.
        replication_factor: match topic.replication_factor {
            0 => -1,
            factor => factor,
        },
        configs: configs.collect(),
        ..Default::default()
    }
}
