//! StreamsGroupDescribe.

use std::collections::BTreeMap;

use trialog_base::mutant::Mutants;
use trialog_metadata::Image;
use trialog_wire::streams_group_describe_response::{
    self as described, Assignment, DescribedGroup, Endpoint, KeyValue, TaskIds, TaskOffset,
};
use trialog_wire::streams_group_topology_value::TopicInfo;
use trialog_wire::{ErrorCode, Str};

use super::task::{TaskId, to_lists};
use super::{Layout, Member, StreamsGroup, Target, Task, Topology, settings};
use crate::epochs::reject;
use crate::{CoordinatorContext, Groups};

impl Groups {
    /// `self` is the committed state. Only `latest` has the offsets that members report.
    pub(crate) fn describe_streams_group(
        &self,
        latest: &Groups,
        ctx: &CoordinatorContext,
        name: Str,
    ) -> DescribedGroup {
        let group = if name.is_empty() {
            Err(reject(
                ErrorCode::INVALID_GROUP_ID,
                "The group id is empty.",
            ))
        } else {
            self.existing_streams_group(&name)
        };
        match group {
            Ok(group) => group.described(
                latest.streams_group(&name).unwrap_or(group),
                &name,
                ctx.image,
            ),
            Err(rejection) => DescribedGroup {
                error_code: rejection.error_code,
                error_message: Some(Str::sentence(rejection.message)),
                group_id: name,
                ..Default::default()
            },
        }
    }
}

impl StreamsGroup {
    pub(crate) fn described(
        &self,
        latest: &StreamsGroup,
        name: &Str,
        image: &Image,
    ) -> DescribedGroup {
        let members = self.members.iter().map(|(id, member)| {
            member.described(
                latest.members.get(id).unwrap_or(member),
                id,
                self.targets.get(id),
            )
        });
        DescribedGroup {
            group_id: name.clone(),
            group_state: self.state().into(),
            group_epoch: self.metadata.epoch,
            assignment_epoch: self.assignment.assignment_epoch,
            topology: self
                .topology
                .as_ref()
                .map(|topology| topology.described(image)),
            members: members.collect(),
            assignor_name: Some(settings::ASSIGNOR.into()),
            ..Default::default()
        }
    }
}

impl Topology {
    /// With the derived partition counts if the topics are ready, and otherwise as the application has sent it.
    fn described(&self, image: &Image) -> described::Topology {
        let layout = Layout::new(self, image, &mut Mutants::default());
        let internal = |topics: &[TopicInfo]| {
            let mut topics = Vec::from_iter(topics.iter().map(|topic| {
                let derived = layout
                    .partitions
                    .get(&topic.name)
                    .filter(|_| layout.problem.is_none());
                described::TopicInfo {
                    name: topic.name.clone(),
                    partitions: *derived.unwrap_or(&topic.partitions),
                    replication_factor: topic.replication_factor,
                    topic_configs: topic
                        .topic_configs
                        .iter()
                        .map(|config| pair(&config.key, &config.value))
                        .collect(),
                    ..Default::default()
                }
            }));
            topics.sort_by(|a, b| a.name.cmp(&b.name));
            topics
        };
        let sorted = |names: &[Str]| {
            let mut names = names.to_vec();
            names.sort_unstable();
            names
        };
        let subtopologies =
            self.by_id()
                .into_iter()
                .map(|(id, subtopology)| described::Subtopology {
                    subtopology_id: id.clone(),
                    source_topics: sorted(&subtopology.source_topics),
                    repartition_sink_topics: sorted(&subtopology.repartition_sink_topics),
                    state_changelog_topics: internal(&subtopology.state_changelog_topics),
                    repartition_source_topics: internal(&subtopology.repartition_source_topics),
                    ..Default::default()
                });
        described::Topology {
            epoch: self.epoch(),
            subtopologies: Some(subtopologies.collect()),
            ..Default::default()
        }
    }
}

impl Member {
    fn described(&self, latest: &Member, id: &Str, target: Option<&Target>) -> described::Member {
        let metadata = self.metadata.clone();
        described::Member {
            member_id: id.clone(),
            member_epoch: self.current.epoch,
            instance_id: metadata.instance_id,
            rack_id: metadata.rack_id,
            client_id: metadata.client_id,
            client_host: metadata.client_host,
            topology_epoch: metadata.topology_epoch,
            process_id: metadata.process_id,
            user_endpoint: metadata.user_endpoint.map(|endpoint| Endpoint {
                host: endpoint.host,
                port: endpoint.port,
                ..Default::default()
            }),
            client_tags: metadata
                .client_tags
                .iter()
                .map(|tag| pair(&tag.key, &tag.value))
                .collect(),
            task_offsets: offsets(&latest.offsets),
            task_end_offsets: offsets(&latest.end_offsets),
            assignment: assignment(self.current.assigned.keys()),
            target_assignment: assignment(target.into_iter().flatten()),
            ..Default::default()
        }
    }
}

fn assignment<'a>(tasks: impl Iterator<Item = &'a Task> + Clone) -> Assignment {
    let [active_tasks, standby_tasks, warmup_tasks] =
        to_lists(tasks, |subtopology_id, partitions| TaskIds {
            subtopology_id,
            partitions,
            ..Default::default()
        });
    Assignment {
        active_tasks,
        standby_tasks,
        warmup_tasks,
        ..Default::default()
    }
}

fn offsets(offsets: &BTreeMap<TaskId, i64>) -> Vec<TaskOffset> {
    let offsets = offsets
        .iter()
        .map(|((subtopology, partition), offset)| TaskOffset {
            subtopology_id: subtopology.clone(),
            partition: *partition,
            offset: *offset,
            ..Default::default()
        });
    offsets.collect()
}

fn pair(key: &Str, value: &Str) -> KeyValue {
    KeyValue {
        key: key.clone(),
        value: value.clone(),
        ..Default::default()
    }
}
