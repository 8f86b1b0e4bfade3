//! Detects changes of the groups in one node's coordinator.

use std::collections::BTreeMap;

use trialog_base::collect::map_of;
use trialog_coordinator::{Cause, TraceEvent};
use trialog_group::Response;
use trialog_metadata::OFFSETS_TOPIC;
use trialog_sim_base::members::{assigned_partitions, task_names};
use trialog_wire::ids::PartitionIndex;
use trialog_wire::wire::Str;
use trialog_wire::wire::consumer_group_describe_response::Assignment;
use trialog_wire::wire::offset_fetch_response::OffsetFetchResponseGroup;

use crate::metadata::Metadata;
use trialog_sim_trace::{Change, Event, Group, Kind, Member};

#[derive(Clone, Debug, Default)]
pub struct Groups {
    known: BTreeMap<PartitionIndex, BTreeMap<Str, Known>>,
    /// The group of the last request. The decision on a request describes only that group.
    requested: Option<Str>,
}

#[derive(Clone, Debug, Default)]
struct Known {
    group: Option<Group>,
    offsets: BTreeMap<String, i64>,
}

impl Groups {
    pub fn observe(
        &mut self,
        (at, node): (u64, i32),
        event: &TraceEvent<trialog_group::Groups>,
        names: &Metadata,
        out: &mut Vec<Event>,
    ) {
        let mut push = |partition: PartitionIndex, group: Option<&Str>, kind| {
            out.push(Event {
                group: group.map(ToString::to_string),
                partition: (!matches!(kind, Kind::Offsets { .. }))
                    .then(|| format!("{OFFSETS_TOPIC}-{partition}")),
                ..Event::new(at, Some(node), kind)
            });
        };
        let (partition, status) = match event {
            TraceEvent::Elected { partition, .. } | TraceEvent::AppendFailed { partition, .. } => {
                (partition, "loading")
            }
            TraceEvent::Loaded { partition, .. } => (partition, "serving"),
            TraceEvent::Resigned { partition } => (partition, "resigned"),
            TraceEvent::Request { request, .. } => {
                self.requested = request.group_id().cloned();
                return;
            }
            TraceEvent::Decided {
                partition,
                cause,
                state,
                ..
            } => {
                return self.decided(*partition, *cause, state, names, &mut |group, kind| {
                    push(*partition, Some(group), kind)
                });
            }
            TraceEvent::Metadata(_)
            | TraceEvent::TopicsDeleted(_)
            | TraceEvent::LogStart(..)
            | TraceEvent::StateFull(_)
            | TraceEvent::Appended { .. }
            | TraceEvent::Marker { .. }
            | TraceEvent::Response(..) => return,
        };
        self.known.remove(partition);
        push(*partition, None, Kind::Coordinator { status });
    }

    fn decided(
        &mut self,
        partition: PartitionIndex,
        cause: Cause,
        state: &[Response],
        names: &Metadata,
        push: &mut dyn FnMut(&Str, Kind),
    ) {
        let only = self.requested.as_ref().filter(|_| cause == Cause::Request);
        let cause = match cause {
            Cause::Request => "request",
            Cause::Timer => "timer",
            Cause::Topics => "topic change",
            Cause::Loaded => "load",
            Cause::Action => "action",
            Cause::Eviction => "eviction",
        };
        let groups = self.known.entry(partition).or_default();
        let described: BTreeMap<&Str, Group> = map_of(
            state
                .iter()
                .filter_map(|response| describe(response, cause, names)),
        );
        let is_gone = |name: &Str, _: &mut Known| {
            only.is_none_or(|only| only == name) && !described.contains_key(name)
        };
        for (name, known) in groups.extract_if(.., is_gone) {
            let now = Group {
                state: "Dead".to_owned(),
                epoch: None,
                cause,
                members: BTreeMap::new(),
            };
            push(
                &name,
                Kind::Group(Box::new(Change {
                    now,
                    before: known.group,
                })),
            );
        }
        for (name, now) in described {
            let before = groups
                .entry(name.clone())
                .or_default()
                .group
                .replace(now.clone());
            let before = before.map(|before| Group { cause, ..before });
            if before.as_ref() != Some(&now) {
                push(name, Kind::Group(Box::new(Change { now, before })));
            }
        }
        for response in state {
            if let Response::OffsetFetch(group) = response
                && let Some(known) = groups.get_mut(&group.group_id)
                && let Some(kind) = known.update_offsets(group, names)
            {
                push(&group.group_id, kind);
            }
        }
    }
}

impl Known {
    fn update_offsets(
        &mut self,
        group: &OffsetFetchResponseGroup,
        names: &Metadata,
    ) -> Option<Kind> {
        let mut before = std::mem::take(&mut self.offsets);
        let mut offsets = BTreeMap::new();
        for topic in &group.topics {
            for partition in &topic.partitions {
                let name = names.partition(&topic.name, topic.topic_id, partition.partition_index);
                if before.remove(&name) != Some(partition.committed_offset) {
                    offsets.insert(name.clone(), Some(partition.committed_offset));
                }
                self.offsets.insert(name, partition.committed_offset);
            }
        }
        offsets.extend(before.into_keys().map(|name| (name, None)));
        (!offsets.is_empty()).then_some(Kind::Offsets { offsets })
    }
}

fn describe<'a>(
    response: &'a Response,
    cause: &'static str,
    names: &Metadata,
) -> Option<(&'a Str, Group)> {
    let partitions = |assignment: &Assignment| {
        names.partitions(
            assignment
                .topic_partitions
                .iter()
                .map(|topic| (topic.topic_id, &topic.partitions)),
        )
    };
    let mut members = BTreeMap::new();
    let (name, state, epoch) = match response {
        Response::DescribeGroup(group) => {
            for member in &group.members {
                let assigned = assigned_partitions(&member.member_assignment).unwrap_or_default();
                let state = Member {
                    client: member.client_id.to_string(),
                    epoch: None,
                    assigned,
                    target: None,
                };
                members.insert(member.member_id.to_string(), state);
            }
            (&group.group_id, &group.group_state, None)
        }
        Response::StreamsGroupDescribe(group) => {
            members.extend(group.members.iter().map(|member| {
                let state = Member {
                    client: member.client_id.to_string(),
                    epoch: Some(member.member_epoch),
                    assigned: task_names(&member.assignment),
                    target: Some(task_names(&member.target_assignment)),
                };
                (member.member_id.to_string(), state)
            }));
            (&group.group_id, &group.group_state, Some(group.group_epoch))
        }
        Response::ConsumerGroupDescribe(group) => {
            for member in &group.members {
                let state = Member {
                    client: member.client_id.to_string(),
                    epoch: Some(member.member_epoch),
                    assigned: partitions(&member.assignment),
                    target: Some(partitions(&member.target_assignment)),
                };
                members.insert(member.member_id.to_string(), state);
            }
            (&group.group_id, &group.group_state, Some(group.group_epoch))
        }
        _ => return None,
    };
    Some((
        name,
        Group {
            state: state.to_string(),
            epoch,
            cause,
            members,
        },
    ))
}
