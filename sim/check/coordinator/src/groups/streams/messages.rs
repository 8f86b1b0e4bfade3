//! The parts of the streams group messages that the model checks.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use trialog_group::streams::HeartbeatResult;
use trialog_sim_base::members::task_name;
use trialog_sim_base::text::plain;
use trialog_wire::wire::streams_group_describe_response::{Assignment, DescribedGroup};
use trialog_wire::wire::{Str, StreamsGroupHeartbeatRequest};

use super::STREAMS;
use crate::groups::outcome::{Description, MemberDescription};

/// An active or a standby task.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Task {
    /// The subtopology and the partition.
    pub id: (Str, i32),
    pub is_active: bool,
}

pub type Tasks = BTreeSet<Task>;
/// A host and a port.
pub type Endpoint = (Str, u16);
/// The topics and partitions at each endpoint, and whether they are active there.
pub type Endpoints = BTreeMap<Endpoint, BTreeSet<(Str, i32, bool)>>;

/// The [`Tasks`] in the active and the standby list of a message. Each message has its own type of entry.
macro_rules! tasks {
    ($active:expr, $standby:expr) => {{
        let mut tasks = Tasks::new();
        for (list, is_active) in [($active, true), ($standby, false)] {
            for entry in list {
                tasks.extend(
                    entry
                        .partitions
                        .iter()
                        .map(|index| Task::new(&entry.subtopology_id, *index, is_active)),
                );
            }
        }
        tasks
    }};
}

impl Task {
    pub fn new(subtopology: &Str, partition: i32, is_active: bool) -> Task {
        Task {
            id: (subtopology.clone(), partition),
            is_active,
        }
    }

    /// Whether `tasks` has it, or has promoted it.
    pub fn continues_in(&self, tasks: &Tasks) -> bool {
        tasks.contains(self) || tasks.contains(&Task::new(&self.id.0, self.id.1, true))
    }
}

fn task_list(tasks: &Tasks) -> String {
    plain(&Vec::from_iter(tasks.iter().map(Task::to_string)))
}

fn endpoint_list(endpoints: &Endpoints) -> String {
    let endpoints = endpoints.iter().map(|((host, port), partitions)| {
        let partitions = partitions.iter().map(|(topic, index, is_active)| {
            format!(
                "{topic}-{index}{}",
                if *is_active { "" } else { " (standby)" }
            )
        });
        format!("{host}:{port} with {}", plain(&Vec::from_iter(partitions)))
    });
    plain(&Vec::from_iter(endpoints))
}

impl fmt::Display for Task {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&task_name(&self.id.0, self.id.1, self.is_active))
    }
}

/// A successful StreamsGroupHeartbeat.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Reply {
    pub epoch: i32,
    pub interval_ms: i64,
    pub statuses: BTreeSet<i8>,
    pub tasks: Option<Tasks>,
    pub endpoint_epoch: i32,
    pub endpoints: Option<Endpoints>,
    /// The topics to create, with their partition counts.
    pub missing_topics: BTreeMap<Str, i32>,
}

impl Reply {
    pub fn of(
        HeartbeatResult {
            response,
            missing_topics,
        }: &HeartbeatResult,
    ) -> Reply {
        let endpoints = response
            .partitions_by_user_endpoint
            .as_ref()
            .map(|entries| {
                let mut endpoints = Endpoints::new();
                for entry in entries {
                    let partitions = endpoints
                        .entry((entry.user_endpoint.host.clone(), entry.user_endpoint.port))
                        .or_default();
                    // Older clients keep only the last entry of an endpoint.
                    partitions.clear();
                    let active = entry.active_partitions.iter().map(|topic| (topic, true));
                    for (topic, is_active) in
                        active.chain(entry.standby_partitions.iter().map(|topic| (topic, false)))
                    {
                        partitions.extend(
                            topic
                                .partitions
                                .iter()
                                .map(|index| (topic.topic.clone(), *index, is_active)),
                        );
                    }
                }
                endpoints
            });
        let lists = response
            .active_tasks
            .as_ref()
            .zip(response.standby_tasks.as_ref());
        Reply {
            epoch: response.member_epoch,
            interval_ms: response.heartbeat_interval_ms.into(),
            statuses: response
                .status
                .iter()
                .flatten()
                .map(|status| status.status_code)
                .collect(),
            tasks: lists.map(|(active, standby)| tasks!(active, standby)),
            endpoint_epoch: response.endpoint_information_epoch,
            endpoints,
            missing_topics: missing_topics
                .iter()
                .map(|topic| (topic.name.clone(), topic.num_partitions))
                .collect(),
        }
    }

    /// The names and values for a violation message.
    pub fn fields(&self) -> [(&'static str, String); 5] {
        let unchanged = || "unchanged".to_owned();
        let missing_topics = self.missing_topics.iter();
        let missing_topics =
            missing_topics.map(|(name, count)| format!("{name} with {count} partitions"));
        [
            ("member epoch", self.epoch.to_string()),
            ("set of status codes", plain(&self.statuses)),
            (
                "assignment",
                self.tasks.as_ref().map_or_else(unchanged, task_list),
            ),
            (
                "map of endpoints",
                self.endpoints
                    .as_ref()
                    .map_or_else(unchanged, endpoint_list),
            ),
            (
                "list of topics to create",
                plain(&Vec::from_iter(missing_topics)),
            ),
        ]
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct DescribedMember {
    pub instance: Option<Str>,
    pub process: Str,
    pub epoch: i32,
    pub assigned: Tasks,
    pub target: Tasks,
}

impl fmt::Display for DescribedMember {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "a member in epoch {} with {} and target {}",
            self.epoch,
            task_list(&self.assigned),
            task_list(&self.target)
        )
    }
}

pub(in crate::groups) fn described(group: &DescribedGroup) -> Description {
    let members = group.members.iter().map(|member| {
        let described = DescribedMember {
            instance: member.instance_id.clone(),
            process: member.process_id.clone(),
            epoch: member.member_epoch,
            assigned: described_tasks(&member.assignment),
            target: described_tasks(&member.target_assignment),
        };
        (
            member.member_id.clone(),
            MemberDescription::Streams(described),
        )
    });
    Description {
        state: group.group_state.clone(),
        protocol_type: STREAMS.into(),
        protocol: group.assignor_name.clone().unwrap_or_default(),
        epochs: Some((group.group_epoch, group.assignment_epoch)),
        members: members.collect(),
    }
}

pub fn described_tasks(assignment: &Assignment) -> Tasks {
    tasks!(&assignment.active_tasks, &assignment.standby_tasks)
}

pub fn reported_tasks(request: &StreamsGroupHeartbeatRequest) -> Option<Tasks> {
    Some(tasks!(
        request.active_tasks.as_ref()?,
        request.standby_tasks.as_ref()?
    ))
}
