//! The topics and tasks that a topology needs. It covers topologies that list each repartition topic's only writer before its reader.

use std::collections::{BTreeMap, BTreeSet};

use trialog_group::streams::StatusCode;
use trialog_metadata::{Image, Resource};
use trialog_wire::wire::Str;
use trialog_wire::wire::streams_group_heartbeat_request::{Subtopology, TopicInfo, Topology};

#[derive(Default)]
pub struct Needs {
    /// Why there are no tasks.
    pub problem: Option<StatusCode>,
    /// Each task, and whether it has state.
    pub tasks: BTreeMap<(Str, i32), bool>,
    pub missing_topics: BTreeMap<Str, i32>,
}

pub fn inputs(subtopology: &Subtopology) -> impl Iterator<Item = &Str> {
    let repartitioned = subtopology
        .repartition_source_topics
        .iter()
        .map(|topic| &topic.name);
    repartitioned.chain(&subtopology.source_topics)
}

/// The id of the subtopology that reads `topic`.
pub fn reader<'a>(topology: &'a Topology, topic: &Str) -> Option<&'a Str> {
    let mut subtopologies = topology.subtopologies.iter();
    Some(
        &subtopologies
            .find(|subtopology| inputs(subtopology).any(|input| input == topic))?
            .subtopology_id,
    )
}

pub fn partitions(image: &Image, topic: &Str) -> Option<i32> {
    Some(image.topics.by_name(topic)?.partitions.len() as i32)
}

/// Every subtopology is fed by a source, and none uses a topic of the cluster's own.
pub fn is_valid(topology: &Topology) -> bool {
    let mut written = BTreeSet::new();
    topology.subtopologies.iter().all(|subtopology| {
        let is_fed = subtopology
            .repartition_source_topics
            .iter()
            .all(|topic| written.contains(&topic.name));
        written.extend(&subtopology.repartition_sink_topics);
        is_fed
            && inputs(subtopology).next().is_some()
            && !inputs(subtopology).any(|topic| topic.starts_with("__"))
    })
}

pub fn needs(topology: &Topology, image: &Image) -> Needs {
    let blocked = |problem, missing_topics| Needs {
        problem: Some(problem),
        tasks: BTreeMap::new(),
        missing_topics,
    };
    let (mut needs, mut upstream, mut required) =
        (Needs::default(), BTreeMap::new(), BTreeMap::new());
    for subtopology in &topology.subtopologies {
        let sources = subtopology
            .source_topics
            .iter()
            .map(|topic| partitions(image, topic));
        let Some(mut counts) = sources.collect::<Option<Vec<i32>>>() else {
            return blocked(StatusCode::MissingSourceTopics, BTreeMap::new());
        };
        for (index, topic) in (0..).zip(&subtopology.repartition_source_topics) {
            let mut groups = subtopology.copartition_groups.iter();
            let joined = groups
                .find(|group| group.repartition_source_topics.contains(&index))
                .and_then(|group| group.source_topics.first());
            let count = joined.map_or(upstream[&topic.name], |source| counts[*source as usize]);
            required.insert(topic.name.clone(), count);
            counts.push(count);
        }
        let (count, changelogs) = (
            counts.into_iter().max().unwrap_or(0),
            &subtopology.state_changelog_topics,
        );
        upstream.extend(
            subtopology
                .repartition_sink_topics
                .iter()
                .map(|sink| (sink, count)),
        );
        required.extend(changelogs.iter().map(|topic| (topic.name.clone(), count)));
        needs.tasks.extend((0..count).map(|index| {
            (
                (subtopology.subtopology_id.clone(), index),
                !changelogs.is_empty(),
            )
        }));
    }
    required.retain(|topic, count| partitions(image, topic) != Some(*count));
    if required
        .keys()
        .any(|topic| partitions(image, topic).is_some())
    {
        blocked(StatusCode::IncorrectlyPartitionedTopics, BTreeMap::new())
    } else if required.is_empty() {
        needs
    } else {
        blocked(StatusCode::MissingInternalTopics, required)
    }
}

/// Only coordinators create the internal topics, so each must have the topology's properties.
pub fn check_created_topics(topology: &Topology, image: &Image) -> Result<(), String> {
    let subtopologies = topology.subtopologies.iter();
    let topics = subtopologies.flat_map(|subtopology| {
        [
            &subtopology.repartition_source_topics,
            &subtopology.state_changelog_topics,
        ]
    });
    for TopicInfo {
        name,
        topic_configs,
        ..
    } in topics
        .flatten()
        .filter(|topic| partitions(image, &topic.name).is_some())
    {
        let found = image.config(&Resource::topic(name.clone()));
        let mut configs = topic_configs.iter();
        if let Some(config) = configs.find(|config| {
            found
                .get(config.key.as_str())
                .is_none_or(|value| config.value != value.as_str())
        }) {
            return Err(format!(
                "{name} was created without {}={}",
                config.key, config.value
            ));
        }
    }
    Ok(())
}
