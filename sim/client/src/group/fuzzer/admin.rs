//! The fuzzer as an operator: it describes, lists, configures and deletes groups, and removes members.

use bytes::Bytes;
use trialog_metadata::Resource;
use trialog_sim_base::Invariant;
use trialog_sim_base::names::group_name;
use trialog_wire::wire::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use trialog_wire::wire::{
    ApiKey, ConsumerGroupDescribeRequest, DeleteGroupsRequest, DescribeGroupsRequest, ErrorCode,
    IncrementalAlterConfigsRequest, ListGroupsRequest, Str,
};

use super::{GROUP, GroupFuzzer, Identity, decode, one_in, pick, pick_instance, pick_version};
use crate::Cx;

/// The operations of IncrementalAlterConfigs.
const SET: i8 = 0;
const DELETE: i8 = 1;

/// The groups that DescribeGroups and ConsumerGroupDescribe name: those of the fuzzers, then those of ordinary consumers.
fn described_groups() -> Vec<Str> {
    [GROUP, GROUP + 1, 0, 1]
        .map(|group| group_name(group).into())
        .into()
}

impl GroupFuzzer {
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
                let mut groups_names = vec![group_id];
                if one_in(cx, 4) {
                    groups_names.push(group_name(pick(cx, &[GROUP, GROUP + 1])).into());
                }
                self.send(
                    cx,
                    version,
                    &DeleteGroupsRequest {
                        groups_names,
                        ..Default::default()
                    },
                );
            }
            6 | 7 | 10 => self.delete_offsets(cx, group_id),
            8 if one_in(cx, 2) => {
                let by_instance = Identity {
                    instance: Some(pick_instance(cx)),
                    ..Identity::default()
                };
                let members = vec![by_instance, pick(cx, &self.seen), pick(cx, &self.seen)];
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
                        &[
                            "stable",
                            " Empty ",
                            "PreparingRebalance",
                            "Reconciling",
                            "Assigning",
                        ],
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
            ("consumer.session.timeout.ms", ["1500", "3000"]),
            ("consumer.heartbeat.interval.ms", ["300", "1000"]),
            ("consumer.assignment.interval.ms", ["0", "2000"]),
        ];
        let (name, values) = pick(cx, &settings);
        let resource = AlterConfigsResource {
            resource_type: Resource::GROUP,
            resource_name: group_name(GROUP).into(),
            configs: vec![AlterableConfig {
                name: name.into(),
                config_operation: pick(cx, &[SET, SET, DELETE]),
                value: Some(pick(cx, &values).into()),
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
            _ => None,
        }
    }
}

fn check_names<'a>(cx: &mut Cx<'_>, api: ApiKey, names: impl Iterator<Item = &'a Str>) {
    if !names.cloned().eq(described_groups()) {
        cx.violate(
            Invariant::Protocol,
            format!(
                "the {} response does not list the requested groups",
                api.name()
            ),
        );
    }
}
