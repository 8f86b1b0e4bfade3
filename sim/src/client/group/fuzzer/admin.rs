//! The fuzzer's requests about offsets, and those of an operator.

use bytes::Bytes;
use trialog_core::ids::Uuid;
use trialog_core::metadata::Resource;
use trialog_core::wire::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use trialog_core::wire::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use trialog_core::wire::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use trialog_core::wire::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use trialog_core::wire::{
    ApiKey, ConsumerGroupDescribeRequest, DeleteGroupsRequest, DescribeGroupsRequest, ErrorCode,
    IncrementalAlterConfigsRequest, ListGroupsRequest, OffsetCommitRequest, OffsetDeleteRequest,
    OffsetFetchRequest, Str,
};

use super::{GROUP, GroupFuzzer, Identity, decode, one_in, pick, pick_instance, pick_version};
use crate::check::Invariant;
use crate::client::{Cx, group_name, topic_name};

/// The value of `offset.metadata.max.bytes` that the fuzzer probes.
pub const METADATA_MAX_BYTES: usize = 20;

/// The groups that DescribeGroups and ConsumerGroupDescribe name: those of the fuzzers, then those of ordinary consumers.
fn described_groups() -> Vec<Str> {
    [GROUP, GROUP + 1, 0, 1]
        .map(|group| group_name(group).into())
        .into()
}

/// Metadata that repeats its offset and leader epoch, so that any fuzzer can check a fetched offset.
fn label(offset: i64, leader_epoch: i32) -> String {
    format!("{offset}/{leader_epoch}")
}

impl GroupFuzzer {
    /// A topic and one or two partitions, which may not exist.
    fn pick_partitions(&self, cx: &mut Cx<'_>) -> (Str, Uuid, Vec<i32>) {
        let topic = if one_in(cx, 2) {
            pick(cx, &self.settings.topics)
        } else {
            pick(cx, &[0, 1, 2, 3, 3, 4])
        };
        let id = self.topics.get(&topic).map_or(Uuid([7; 16]), |(id, _)| *id);
        let partitions: &[i32] = pick(cx, &[&[0][..], &[0], &[1], &[0, 1], &[2, 0]]);
        (topic_name(topic).into(), id, partitions.to_vec())
    }

    pub(super) fn commit(&mut self, cx: &mut Cx<'_>) {
        let version = pick_version(cx, ApiKey::OffsetCommit, 0);
        let (group_id, identity) = match one_in(cx, 8) {
            true => (
                group_name(GROUP + 1).into(),
                Identity {
                    epoch: -1,
                    ..Identity::default()
                },
            ),
            false => (self.group_id(cx), self.identity(cx)),
        };
        let (name, topic_id, partitions) = self.pick_partitions(cx);
        let partitions = partitions.into_iter().map(|partition_index| {
            let committed_offset = cx.below(1000, 12).cast_signed();
            let committed_leader_epoch = if version >= 6 {
                pick(cx, &[-1, 0, 3, 7])
            } else {
                -1
            };
            let width = pick(
                cx,
                &[0, 0, 0, 0, METADATA_MAX_BYTES, METADATA_MAX_BYTES + 1],
            );
            let metadata = format!("{:width$}", label(committed_offset, committed_leader_epoch));
            OffsetCommitRequestPartition {
                partition_index,
                committed_offset,
                committed_leader_epoch,
                committed_metadata: Some(metadata.into()),
                ..Default::default()
            }
        });
        let request = OffsetCommitRequest {
            group_id,
            generation_id_or_member_epoch: identity.epoch,
            member_id: identity.member,
            group_instance_id: identity.instance.filter(|_| version >= 7),
            topics: vec![OffsetCommitRequestTopic {
                name,
                topic_id,
                partitions: partitions.collect(),
                ..Default::default()
            }],
            retention_time_ms: pick(cx, &[-1, 1000, 8000]),
            ..Default::default()
        };
        self.send(cx, version, &request);
    }

    pub(super) fn fetch(&mut self, cx: &mut Cx<'_>) {
        let version = pick_version(cx, ApiKey::OffsetFetch, 0);
        let (group_id, identity) = (self.group_id(cx), self.identity(cx));
        let (name, topic_id, partition_indexes) = self.pick_partitions(cx);
        let names_topics = version < 2 || one_in(cx, 2);
        let mut request = OffsetFetchRequest {
            require_stable: version >= 7 && one_in(cx, 3),
            ..Default::default()
        };
        if version < 8 {
            request.group_id = group_id;
            request.topics = names_topics.then(|| {
                vec![OffsetFetchRequestTopic {
                    name,
                    partition_indexes,
                    ..Default::default()
                }]
            });
        } else {
            request.groups.push(OffsetFetchRequestGroup {
                group_id,
                member_id: Some(identity.member).filter(|id| !id.is_empty()),
                member_epoch: identity.epoch,
                topics: names_topics.then(|| {
                    vec![OffsetFetchRequestTopics {
                        name,
                        topic_id,
                        partition_indexes,
                        ..Default::default()
                    }]
                }),
                ..Default::default()
            });
            request.groups.push(OffsetFetchRequestGroup {
                group_id: group_name(0).into(),
                topics: None,
                ..Default::default()
            });
        }
        self.send(cx, version, &request);
    }

    pub(super) fn administer(&mut self, cx: &mut Cx<'_>) {
        let group_id: Str = if one_in(cx, 4) {
            group_name(GROUP + 1).into()
        } else {
            self.group_id(cx)
        };
        match cx.below(12, 13) {
            0 | 1 => {
                let version = pick_version(cx, ApiKey::DescribeGroups, 0);
                self.send(
                    cx,
                    version,
                    &DescribeGroupsRequest {
                        groups: described_groups(),
                        ..Default::default()
                    },
                );
            }
            2 | 3 => {
                let version = pick_version(cx, ApiKey::ConsumerGroupDescribe, 0);
                self.send(
                    cx,
                    version,
                    &ConsumerGroupDescribeRequest {
                        group_ids: described_groups(),
                        ..Default::default()
                    },
                );
            }
            4 | 5 => {
                let version = pick_version(cx, ApiKey::DeleteGroups, 0);
                self.send(
                    cx,
                    version,
                    &DeleteGroupsRequest {
                        groups_names: vec![group_id],
                        ..Default::default()
                    },
                );
            }
            6 | 7 => {
                let (name, _, partitions) = self.pick_partitions(cx);
                let partitions =
                    partitions
                        .into_iter()
                        .map(|partition_index| OffsetDeleteRequestPartition {
                            partition_index,
                            ..Default::default()
                        });
                let topics = vec![OffsetDeleteRequestTopic {
                    name,
                    partitions: partitions.collect(),
                    ..Default::default()
                }];
                self.send(
                    cx,
                    0,
                    &OffsetDeleteRequest {
                        group_id,
                        topics,
                        ..Default::default()
                    },
                );
            }
            8 if one_in(cx, 2) => {
                let by_instance = Identity {
                    instance: Some(pick_instance(cx)),
                    ..Identity::default()
                };
                let members = vec![by_instance, pick(cx, &self.seen)];
                self.remove_members(cx, members);
            }
            9 if one_in(cx, 4) => self.configure(cx),
            _ => {
                let version = pick_version(cx, ApiKey::ListGroups, 0);
                let mut filter = |since: i16, values: &[&'static str]| {
                    values
                        .iter()
                        .filter(|_| version >= since && one_in(cx, 4))
                        .map(|value| (*value).into())
                        .collect()
                };
                let request = ListGroupsRequest {
                    states_filter: filter(
                        4,
                        &["stable", "Empty", "PreparingRebalance", "Reconciling"],
                    ),
                    types_filter: filter(5, &["Classic", "consumer"]),
                    ..Default::default()
                };
                self.send(cx, version, &request);
            }
        }
    }

    fn configure(&mut self, cx: &mut Cx<'_>) {
        let settings = [
            ("consumer.session.timeout.ms", "3000"),
            ("consumer.heartbeat.interval.ms", "300"),
            ("consumer.assignment.interval.ms", "200"),
        ];
        let (name, value) = pick(cx, &settings);
        let resource = AlterConfigsResource {
            resource_type: Resource::GROUP,
            resource_name: group_name(GROUP).into(),
            configs: vec![AlterableConfig {
                name: name.into(),
                value: Some(value.into()),
                ..Default::default()
            }],
            ..Default::default()
        };
        self.send(
            cx,
            1,
            &IncrementalAlterConfigsRequest {
                resources: vec![resource],
                ..Default::default()
            },
        );
    }

    pub(super) fn on_admin_response(
        &mut self,
        cx: &mut Cx<'_>,
        api: ApiKey,
        version: i16,
        frame: Bytes,
    ) -> Option<ErrorCode> {
        match api {
            ApiKey::DescribeGroups => {
                let groups = decode::<DescribeGroupsRequest>(cx, version, frame)?.groups;
                check_names(cx, api, groups.iter().map(|group| &group.group_id));
                let group = groups.into_iter().next()?;
                let epoch = self
                    .membership
                    .as_ref()
                    .map_or(1, |member| member.identity.epoch);
                for member in group.members {
                    self.remember(Identity {
                        member: member.member_id,
                        instance: member.group_instance_id,
                        epoch,
                    });
                }
                Some(group.error_code)
            }
            ApiKey::ConsumerGroupDescribe => {
                let groups = decode::<ConsumerGroupDescribeRequest>(cx, version, frame)?.groups;
                check_names(cx, api, groups.iter().map(|group| &group.group_id));
                let group = groups.into_iter().next()?;
                for member in group.members {
                    self.remember(Identity {
                        member: member.member_id,
                        instance: member.instance_id,
                        epoch: member.member_epoch,
                    });
                }
                Some(group.error_code)
            }
            // Versions before 8 are translated after the model has seen the response.
            ApiKey::OffsetFetch => {
                let response = decode::<OffsetFetchRequest>(cx, version, frame)?;
                for partition in response.topics.iter().flat_map(|topic| &topic.partitions) {
                    let (offset, metadata) = (
                        partition.committed_offset,
                        partition.metadata.as_deref().unwrap_or_default(),
                    );
                    let matches = match version {
                        _ if offset < 0 => metadata.is_empty(),
                        ..5 => metadata.starts_with(&format!("{offset}/")),
                        _ => metadata.trim_end() == label(offset, partition.committed_leader_epoch),
                    };
                    if !matches {
                        cx.checker.violate(Invariant::CommittedOffset, format!("OffsetFetch v{version} returned what no client committed: {partition:?}"));
                    }
                }
                Some(response.error_code)
            }
            _ => None,
        }
    }
}

fn check_names<'a>(cx: &mut Cx<'_>, api: ApiKey, names: impl Iterator<Item = &'a Str>) {
    if !names.cloned().eq(described_groups()) {
        cx.checker.violate(
            Invariant::Protocol,
            format!(
                "the {} response does not list the requested groups",
                api.name()
            ),
        );
    }
}
