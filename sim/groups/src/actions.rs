//! The properties that a seed draws, and the actions of members, admins and faults.

use trialog_coordinator::LogStart;
use trialog_group::{Groups, Request, RequestContext};
use trialog_metadata::Resource;
use trialog_sim_base::choice::Draws;
use trialog_sim_base::message;
use trialog_sim_harness::coordinator::{Brief, Coordinator};
use trialog_sim_harness::{Checked, Runtime};
use trialog_wire::ids::{Offset, ProducerId, Uuid};

use crate::application::Application;
use crate::checker::GroupChecker;
use crate::member::{Member, Protocol, TOPICS};

/// It gets the number of a client.
type Action = fn(&mut World, usize) -> Checked;

/// See [`trialog_sim_harness::enabled_actions`].
pub const TABLE: &[(Action, usize, u64)] = &[
    (World::poll, 30, 1),
    (World::sleep, 4, 1),
    (World::restart, 2, 1),
    (World::commit, 4, 1),
    (World::read, 2, 1),
    (World::leave, 2, 2),
    (World::subscribe, 2, 2),
    (World::repeat_old_request, 3, 2),
    (World::transact, 4, 2),
    (World::delete, 4, 2),
    (World::change_topic, 1, 2),
    (World::fail_over, 2, 2),
    (|world, _| world.coordinator.compact(), 1, 2),
    (
        |world, _| world.coordinator.fail_over_during_compaction(),
        1,
        2,
    ),
];

const PROPERTIES: [(&str, &[&str]); 8] = [
    ("group.initial.rebalance.delay.ms", &["0", "0", "1000"]),
    ("group.max.size", &["2", "100", "100"]),
    ("group.consumer.max.size", &["2", "100", "100"]),
    ("group.consumer.assignment.interval.ms", &["0", "0", "1000"]),
    (
        "group.consumer.migration.policy",
        &[
            "bidirectional",
            "bidirectional",
            "bidirectional",
            "upgrade",
            "downgrade",
            "disabled",
        ],
    ),
    ("offsets.retention.minutes", &["1", "100"]),
    ("offsets.retention.check.interval.ms", &["7001", "30001"]),
    ("trialog.max.groups", &["1", "100", "100", "100"]),
];

const DAY_MS: u64 = 24 * 3_600_000;

/// These replace the properties of offsets in the seeds whose members pause for days.
const FOR_LONG_PAUSES: [(&str, &[&str]); 3] = [
    ("offsets.retention.check.interval.ms", &["86400001"]),
    ("log.retention.hours", &["24", "240", "-1"]),
    ("trialog.max.groups", &["1", "1", "100"]),
];

/// A topic of such a seed may get one of these.
const TOPIC_PROPERTIES: [(&str, &str); 5] = [
    ("retention.ms", "1000"),
    ("retention.ms", "1000000000"),
    ("retention.ms", "-1"),
    ("cleanup.policy", "compact"),
    ("cleanup.policy", "compact, delete"),
];

#[derive(Debug)]
pub struct World {
    pub coordinator: Coordinator<Groups, GroupChecker>,
    members: Vec<Member>,
    protocols: &'static [Protocol],
    application: Option<Application>,
    has_long_pauses: bool,
    /// The requests so far, each with its client and version.
    sent: Vec<(usize, i16, Request)>,
}

impl World {
    pub fn new(
        mut runtime: Runtime,
        application: Option<Application>,
        has_long_pauses: bool,
    ) -> World {
        const BOTH: &[Protocol] = &[Protocol::Classic, Protocol::Consumer];
        let draws = &mut runtime.draws;
        let mut properties = Vec::from(PROPERTIES.map(|(name, values)| (name, draws.pick(values))));
        if has_long_pauses {
            properties.retain(|(name, _)| name.starts_with("group."));
            properties.extend(FOR_LONG_PAUSES.map(|(name, values)| (name, draws.pick(values))));
        }
        let protocols = draws.pick(&[BOTH, BOTH, &BOTH[..1], &BOTH[1..]]);
        let members = (0..draws.between(2, 5))
            .map(|_| Member::draw(draws, protocols, application))
            .collect();
        World {
            coordinator: Coordinator::new(runtime, &properties),
            members,
            protocols,
            application,
            has_long_pauses,
            sent: Vec::new(),
        }
    }

    pub fn start(&mut self) -> Checked {
        self.coordinator.fail_over(0)?;
        self.coordinator.set_feature("group.version", 1)?;
        TOPICS
            .into_iter()
            .try_for_each(|name| self.grow_topic(name))
    }

    /// Takes one of `actions`, lets a moment pass, and delivers most responses.
    pub fn act(&mut self, actions: &[Action]) -> Checked {
        let draws = &mut self.coordinator.runtime.draws;
        let (action, client) = (draws.pick(actions), draws.index(self.members.len()));
        action(self, client)?;
        self.coordinator.pass_time(100)?;
        for (client, response) in self.coordinator.take_responses() {
            self.members[client].receive(response);
        }
        Ok(())
    }

    fn draws(&mut self) -> &mut Draws {
        &mut self.coordinator.runtime.draws
    }

    fn send(&mut self, client: usize, (version, request): (i16, Request)) -> Checked {
        self.sent.push((client, version, request.clone()));
        self.deliver(client, version, request)
    }

    fn deliver(&mut self, client: usize, version: i16, request: Request) -> Checked {
        let runtime = &mut self.coordinator.runtime;
        runtime.note(format_args!(
            "c{client} sends v{version} of {}",
            Brief(&request)
        ));
        self.coordinator
            .send(client, request, |waiter| RequestContext {
                waiter,
                version,
                client_id: format!("c{client}").into(),
                client_host: "/127.0.0.1".into(),
                user: "ANONYMOUS".into(),
                earlier_commits_ms: None,
            })
    }

    fn poll(&mut self, client: usize) -> Checked {
        let draws = &mut Draws::new(self.draws().word(), "poll", 0);
        let request = self.members[client].poll(draws, self.coordinator.image());
        self.send(client, request)
    }

    fn sleep(&mut self, _: usize) -> Checked {
        if self.has_long_pauses && self.draws().one_in(3) {
            self.coordinator.pass_time(16 * DAY_MS)?;
            self.report_log_starts()?;
            return self.coordinator.pass_time(3 * DAY_MS);
        }
        let max_ms = self
            .draws()
            .pick(&[2_000, 2_000, 5_000, 5_000, 15_000, 100_000]);
        self.coordinator.pass_time(max_ms)
    }

    /// Most leaders report the requested log starts, often at or just above a committed offset.
    /// Some are replaced right afterwards.
    fn report_log_starts(&mut self) -> Checked {
        for (topic_id, partition_id) in self.coordinator.take_requested_log_starts() {
            let topics = &self.coordinator.image().topics;
            let partition = topics.partition(topic_id, partition_id);
            let Some((topic, partition)) = topics.by_id(topic_id).zip(partition) else {
                continue;
            };
            let (name, leader_epoch) = (topic.name.clone(), partition.leader_epoch);
            if self.draws().one_in(5) {
                continue;
            }
            let committed = self.last_commit(&name, partition_id).unwrap_or(0);
            let offset = Offset(self.draws().pick(&[0, committed, committed + 1, 1_000]));
            (self.coordinator.runtime)
                .note(format_args!("{name}-{partition_id} starts at {offset}"));
            let start = LogStart {
                leader_epoch,
                offset,
            };
            (self.coordinator).report_log_start((topic_id, partition_id), start);
            if self.draws().one_in(4) {
                (self.coordinator.runtime)
                    .note(format_args!("{name}-{partition_id} has a new leader epoch"));
                let record = message!(PartitionChangeRecord {
                    topic_id,
                    partition_id,
                    leader: 1
                });
                (self.coordinator).change_metadata(None, vec![record.into()])?;
            }
        }
        Ok(())
    }

    /// The last offset that a client has tried to commit in a partition.
    fn last_commit(&self, name: &str, index: i32) -> Option<i64> {
        self.sent.iter().rev().find_map(|(.., request)| {
            let (Request::OffsetCommit(commit) | Request::TxnOffsetCommit { commit, .. }) = request
            else {
                return None;
            };
            let topic = commit.topics.iter().find(|topic| *topic.name == *name)?;
            let mut partitions = topic.partitions.iter();
            let partition = partitions.find(|partition| partition.partition_index == index)?;
            Some(partition.committed_offset)
        })
    }

    fn restart(&mut self, client: usize) -> Checked {
        self.members[client] = Member::draw(
            &mut self.coordinator.runtime.draws,
            self.protocols,
            self.application,
        );
        self.poll(client)
    }

    fn leave(&mut self, client: usize) -> Checked {
        let request = self.members[client].leave(&mut self.coordinator.runtime.draws);
        self.send(client, request)
    }

    fn subscribe(&mut self, client: usize) -> Checked {
        self.members[client].subscribe(&mut self.coordinator.runtime.draws);
        self.poll(client)
    }

    /// A request arrives late, on a connection that its client has abandoned.
    fn repeat_old_request(&mut self, _: usize) -> Checked {
        let recent = self.sent.iter().rev().take(20);
        match self.coordinator.runtime.draws.choose(recent).cloned() {
            Some((client, version, request)) => self.deliver(client, version, request),
            None => Ok(()),
        }
    }

    fn commit(&mut self, client: usize) -> Checked {
        let commit = self.members[client].commit(&mut self.coordinator.runtime.draws);
        let version = self.draws().pick(&[8, 9, 9]);
        self.send(client, (version, Request::OffsetCommit(commit)))
    }

    fn transact(&mut self, client: usize) -> Checked {
        let runtime = &mut self.coordinator.runtime;
        let producer = ProducerId(runtime.draws.pick(&[1, 2]));
        if runtime.draws.one_in(2) {
            let commit = self.members[client].commit(&mut runtime.draws);
            let producer = (producer, 0);
            return self.send(client, (5, Request::TxnOffsetCommit { commit, producer }));
        }
        let (commit, verb) = runtime.draws.pick(&[(true, "commits"), (false, "aborts")]);
        runtime.note(format_args!("producer {producer} {verb}"));
        self.coordinator.end_transaction(producer, commit)
    }

    fn read(&mut self, client: usize) -> Checked {
        let group_id = self.members[client].group();
        let request = match self.draws().below(5) {
            0 => (6, Request::DescribeGroup(group_id)),
            1 => (1, Request::ConsumerGroupDescribe(group_id)),
            2 => (
                5,
                Request::ListGroups {
                    states: Vec::new(),
                    types: Vec::new(),
                },
            ),
            _ => {
                let group = message!(offset_fetch_request::OffsetFetchRequestGroup {
                    group_id,
                    topics: None
                });
                let require_stable = self.draws().one_in(2);
                (
                    9,
                    Request::OffsetFetch {
                        group,
                        require_stable,
                    },
                )
            }
        };
        self.send(client, request)
    }

    /// Deletes a group, or one of its offsets.
    fn delete(&mut self, client: usize) -> Checked {
        let (group_id, draws) = (self.members[client].group(), self.draws());
        if draws.one_in(2) {
            return self.send(client, (2, Request::DeleteGroup(group_id)));
        }
        let partition_index = draws.pick(&[0, 0, 0, 1, 2]);
        let topics = vec![message!(offset_delete_request::OffsetDeleteRequestTopic {
            name: draws.pick(&TOPICS).into(),
            partitions: vec![message!(
                offset_delete_request::OffsetDeleteRequestPartition { partition_index }
            )],
        })];
        self.send(
            client,
            (
                0,
                Request::OffsetDelete(message!(OffsetDeleteRequest { group_id, topics })),
            ),
        )
    }

    fn change_topic(&mut self, _: usize) -> Checked {
        let name = self.draws().pick(&TOPICS);
        let existing = self.coordinator.image().topics.id(name);
        let Some(topic_id) = existing.filter(|_| self.draws().one_in(2)) else {
            return self.grow_topic(name);
        };
        self.coordinator
            .runtime
            .note(format_args!("{name} is deleted"));
        let records = vec![message!(RemoveTopicRecord { topic_id }).into()];
        self.coordinator.change_metadata(Some(name.into()), records)
    }

    /// Creates a topic, or adds partitions to it.
    fn grow_topic(&mut self, name: &'static str) -> Checked {
        let new_id = Uuid((u128::from(self.draws().word()) << 56).to_be_bytes());
        let topic = self.coordinator.image().topics.by_name(name);
        let (topic_id, first) = topic.map_or((new_id, 0), |topic| {
            (topic.id, topic.partitions.len() as i32)
        });
        let end = first + self.draws().between(1, 4) as i32;
        let mut records = Vec::new();
        if first == 0 {
            records.push(
                message!(TopicRecord {
                    name: name.into(),
                    topic_id
                })
                .into(),
            );
        }
        if self.has_long_pauses && self.draws().one_in(2) {
            let (property, value) = self.draws().pick(&TOPIC_PROPERTIES);
            let runtime = &mut self.coordinator.runtime;
            runtime.note(format_args!("{name} has {property}={value}"));
            let record = message!(ConfigRecord {
                resource_type: Resource::TOPIC,
                resource_name: name.into(),
                name: property.into(),
                value: Some(value.into())
            });
            records.push(record.into());
        }
        for partition_id in first..end {
            records.push(
                message!(PartitionRecord {
                    partition_id,
                    topic_id,
                    replicas: vec![1],
                    isr: vec![1],
                    leader: 1
                })
                .into(),
            );
        }
        self.coordinator.runtime.note(format_args!(
            "{name} has the id {topic_id} and {end} partitions"
        ));
        self.coordinator.change_metadata(Some(name.into()), records)
    }

    fn fail_over(&mut self, _: usize) -> Checked {
        let lost = self.draws().pick(&[0, 0, 1, 3]);
        self.coordinator.fail_over(lost)
    }
}
