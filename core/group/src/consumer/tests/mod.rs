//! Simulated consumers and a coordinator, with a check that no partition has two owners.

mod classic;
mod fencing;
mod migration;
mod mixed;
mod random;
mod requests;
mod scale;
mod scenarios;
mod static_members;
mod subscriptions;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use trialog_base::time::Instant;
use trialog_machine::Waiter;
use trialog_metadata::{Delta, Resource};
use trialog_wire::consumer_group_heartbeat_request::TopicPartitions;
use trialog_wire::ids::Uuid;
use trialog_wire::{
    ConfigRecord, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, ErrorCode,
    MetadataRecord, PartitionRecord, RemoveTopicRecord, Str,
};

use super::{ConsumerGroup, TopicPartition};
use crate::epochs::grouped;
use crate::testing::Bench;
use crate::{Request, Response};

const GROUP: Str = Str::from_static("g");
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);
const SESSION_TIMEOUT: Duration = Duration::from_secs(45);
const REBALANCE_TIMEOUT: Duration = Duration::from_secs(60);

/// A simulated consumer, which behaves like Kafka's.
#[derive(Clone, Debug, Default)]
struct Consumer {
    instance: Option<Str>,
    topics: Vec<Str>,
    regex: Option<Str>,
    epoch: i32,
    /// The partitions that it consumes, including those pending revocation.
    owned: BTreeSet<TopicPartition>,
    /// The last assignment that it received.
    assigned: BTreeSet<TopicPartition>,
    /// It has reported the current value of `owned`.
    has_reported: bool,
    /// It is busy processing records, and revokes nothing.
    is_busy: bool,
    /// It got no response to its last heartbeat, so it sends all fields again.
    missed_response: bool,
    last_heartbeat: Instant,
    is_dead: bool,
}

/// A group of consumers.
struct Fleet {
    bench: Bench,
    consumers: BTreeMap<Str, Consumer>,
    /// Members that use the classic protocol.
    classics: BTreeMap<Str, classic::Classic>,
    /// Responses that no client has consumed yet.
    responses: BTreeMap<Waiter, Response>,
    names: BTreeMap<Uuid, &'static str>,
}

impl Fleet {
    fn new(properties: &[(&str, &str)], topics: &[(&'static str, i32)]) -> Fleet {
        let mut fleet = Fleet {
            bench: Bench::new(properties, &[]),
            consumers: BTreeMap::new(),
            classics: BTreeMap::new(),
            responses: BTreeMap::new(),
            names: BTreeMap::new(),
        };
        fleet.bench.image.features.insert("group.version".into(), 1);
        for (name, partitions) in topics {
            let id = fleet.bench.create_topic(name, *partitions);
            fleet.names.insert(id, name);
        }
        fleet
    }

    /// A consumer comes up and joins.
    fn join(&mut self, id: &str, topics: &[&'static str]) -> ConsumerGroupHeartbeatResponse {
        self.start(id, None, topics)
    }

    fn start(
        &mut self,
        id: &str,
        instance: Option<&'static str>,
        topics: &[&'static str],
    ) -> ConsumerGroupHeartbeatResponse {
        let consumer = Consumer {
            instance: instance.map(Str::from_static),
            topics: topics.iter().map(|name| Str::from_static(name)).collect(),
            ..Consumer::default()
        };
        self.consumers.insert(id.to_owned().into(), consumer);
        self.beat(id)
    }

    /// A consumer that is subscribed by a regular expression.
    fn join_matching(&mut self, id: &str, regex: &'static str) -> ConsumerGroupHeartbeatResponse {
        let consumer = Consumer {
            regex: Some(regex.into()),
            ..Consumer::default()
        };
        self.consumers.insert(id.to_owned().into(), consumer);
        self.beat(id)
    }

    /// A consumer sends a heartbeat and acts on the response.
    fn beat(&mut self, id: &str) -> ConsumerGroupHeartbeatResponse {
        let response = self.send(id);
        let consumer = self.consumers.get_mut(id).expect("a consumer");
        consumer.on_response(&response);
        // Checking all owners after each response is too slow for large groups.
        if self.consumers.len() < 100 {
            self.check_owners();
        }
        response
    }

    /// A consumer sends a heartbeat, and loses the response.
    fn beat_and_lose_response(&mut self, id: &str) {
        self.send(id);
        self.consumers
            .get_mut(id)
            .expect("a consumer")
            .missed_response = true;
        self.check_owners();
    }

    fn send(&mut self, id: &str) -> ConsumerGroupHeartbeatResponse {
        let now = self.bench.now.mono;
        let consumer = self.consumers.get_mut(id).expect("a consumer");
        let request = consumer.heartbeat(id);
        let response = self.heartbeat(request);
        let consumer = self.consumers.get_mut(id).expect("a consumer");
        if response.error_code == ErrorCode::NONE {
            consumer.last_heartbeat = now;
        }
        response
    }

    fn heartbeat(
        &mut self,
        request: ConsumerGroupHeartbeatRequest,
    ) -> ConsumerGroupHeartbeatResponse {
        let waiter = self.submit(1, Request::ConsumerGroupHeartbeat(request));
        match self.responses.remove(&waiter) {
            Some(Response::ConsumerGroupHeartbeat(response)) => response,
            other => panic!("{other:?}"),
        }
    }

    fn submit(&mut self, version: i16, request: Request) -> Waiter {
        let (waiter, responses) = self.bench.send("client", version, request);
        self.responses.extend(responses);
        waiter
    }

    /// Checks that no partition has two owners. A dead consumer counts as an owner until its session timeout.
    fn check_owners(&self) {
        let mut owners = BTreeMap::new();
        let consumers = self.consumers.iter();
        let consumers = consumers.map(|(id, consumer)| {
            (
                id,
                &consumer.owned,
                consumer.is_dead,
                consumer.last_heartbeat,
            )
        });
        let classics = self.classics.iter();
        let classics = classics.map(|(id, consumer)| {
            (
                id,
                &consumer.owned,
                consumer.is_dead,
                consumer.last_heartbeat,
            )
        });
        for (id, owned, is_dead, last_heartbeat) in consumers.chain(classics) {
            if is_dead && self.bench.now.mono.since(last_heartbeat) >= SESSION_TIMEOUT {
                continue;
            }
            for partition in owned {
                let before = owners.insert(*partition, id);
                assert_eq!(before, None, "{partition:?} is owned by {id}, too");
            }
        }
    }

    /// Runs rounds of heartbeats until the group is stable.
    fn settle(&mut self) {
        for _ in 0..20 {
            self.round();
            if self.state() == "Stable" {
                return;
            }
        }
        panic!("the group does not settle: {:#?}", self.consumers);
    }

    fn round(&mut self) {
        self.pass(HEARTBEAT_INTERVAL);
        let alive = self
            .consumers
            .iter()
            .filter(|(_, consumer)| !consumer.is_dead);
        for id in alive.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            self.beat(&id);
        }
        let alive = self
            .classics
            .iter()
            .filter(|(_, consumer)| !consumer.is_dead);
        for name in alive.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
            self.act(&name);
        }
    }

    fn pass(&mut self, time: Duration) {
        let responses = self.bench.pass(time);
        self.responses.extend(responses);
    }

    /// A new coordinator loads the log. Pending requests get no response.
    fn restart(&mut self) {
        self.bench.restart();
        self.responses.clear();
        for classic in self.classics.values_mut() {
            classic.must_join |= classic.pending.take().is_some();
        }
    }

    fn state(&self) -> &'static str {
        self.group().state()
    }

    fn epoch(&self) -> i32 {
        self.group().epoch
    }

    /// The partitions that a consumer owns: `t:0,1 u:0`.
    fn owned(&self, id: &str) -> String {
        self.format_partitions(&self.consumers[id].owned)
    }

    fn format_partitions(&self, owned: &BTreeSet<TopicPartition>) -> String {
        let mut topics: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for (topic, partition) in owned {
            let numbers = topics.entry(self.names[topic]).or_default();
            numbers.push(partition.to_string());
        }
        let topics = topics.into_iter();
        let topics = topics.map(|(name, numbers)| format!("{name}:{}", numbers.join(",")));
        topics.collect::<Vec<_>>().join(" ")
    }

    /// The partitions of each consumer, in member id order.
    fn all_owned(&self) -> Vec<String> {
        self.consumers.keys().map(|id| self.owned(id)).collect()
    }

    /// Creates topics or grows them to the given partition count. A count of 0 deletes the topic.
    fn change_topics(&mut self, changes: &[(&'static str, i32)]) {
        let (mut changed, mut removed) = (Vec::new(), Vec::new());
        for (name, partitions) in changes {
            let known = self.bench.image.topics.by_name(name);
            match known.map(|topic| (topic.id, topic.partitions.len())) {
                Some((topic_id, _)) if *partitions == 0 => {
                    self.apply(RemoveTopicRecord {
                        topic_id,
                        ..Default::default()
                    });
                    removed.push(Str::from_static(name));
                }
                Some((topic_id, before)) => {
                    for partition_id in i32::try_from(before).expect("few")..*partitions {
                        self.apply(PartitionRecord {
                            partition_id,
                            topic_id,
                            ..Default::default()
                        });
                    }
                    changed.push(Str::from_static(name));
                }
                None => {
                    let id = self.bench.create_topic(name, *partitions);
                    self.names.insert(id, name);
                    changed.push(Str::from_static(name));
                }
            }
        }
        self.bench
            .step(|groups, ctx| groups.on_topics(ctx, &changed, &removed));
    }

    fn apply(&mut self, record: impl Into<MetadataRecord>) {
        let mut delta = Delta::default();
        self.bench
            .image
            .apply(record.into(), &mut delta)
            .expect("in order");
    }

    fn set_group_property(&mut self, name: &str, value: &str) {
        self.apply(ConfigRecord {
            resource_type: Resource::GROUP,
            resource_name: GROUP,
            name: name.to_owned().into(),
            value: Some(value.to_owned().into()),
            ..Default::default()
        });
    }

    fn group(&self) -> &ConsumerGroup {
        self.bench.groups.consumer_group("g").expect("a group")
    }

    /// How many partitions each living consumer owns.
    fn partition_counts(&self) -> Vec<usize> {
        let alive = self.consumers.values().filter(|consumer| !consumer.is_dead);
        alive.map(|consumer| consumer.owned.len()).collect()
    }

    /// A consumer leaves, with epoch -1 or -2.
    fn leave(&mut self, id: &str, epoch: i32) -> ConsumerGroupHeartbeatResponse {
        let consumer = self.consumers.remove(id).expect("a consumer");
        let request = ConsumerGroupHeartbeatRequest {
            group_id: GROUP,
            member_id: id.to_owned().into(),
            member_epoch: epoch,
            instance_id: consumer.instance,
            ..Default::default()
        };
        self.heartbeat(request)
    }

    /// A consumer dies without leaving the group.
    fn kill(&mut self, id: &str) {
        self.consumers.get_mut(id).expect("a consumer").is_dead = true;
    }
}

impl Consumer {
    fn heartbeat(&mut self, id: &str) -> ConsumerGroupHeartbeatRequest {
        if !self.is_busy && !self.owned.is_subset(&self.assigned) {
            self.owned = &self.owned & &self.assigned;
            self.has_reported = false;
        }
        let is_full = self.epoch == 0 || std::mem::take(&mut self.missed_response);
        let reports_owned = !std::mem::replace(&mut self.has_reported, true) || is_full;
        let request = ConsumerGroupHeartbeatRequest {
            group_id: GROUP,
            member_id: id.to_owned().into(),
            member_epoch: self.epoch,
            topic_partitions: reports_owned.then(|| to_wire(&self.owned)),
            ..Default::default()
        };
        if !is_full {
            return request;
        }
        let names_topics = self.regex.is_none() || !self.topics.is_empty();
        ConsumerGroupHeartbeatRequest {
            instance_id: self.instance.clone(),
            rebalance_timeout_ms: i32::try_from(REBALANCE_TIMEOUT.as_millis()).expect("short"),
            subscribed_topic_names: names_topics.then(|| self.topics.clone()),
            subscribed_topic_regex: self.regex.clone(),
            ..request
        }
    }

    fn on_response(&mut self, response: &ConsumerGroupHeartbeatResponse) {
        match response.error_code {
            ErrorCode::NONE => {}
            // It drops all partitions, and rejoins with its next heartbeat.
            ErrorCode::FENCED_MEMBER_EPOCH | ErrorCode::UNKNOWN_MEMBER_ID => {
                self.epoch = 0;
                self.owned.clear();
                self.assigned.clear();
                return;
            }
            _ => return,
        }
        self.epoch = response.member_epoch;
        if let Some(assignment) = &response.assignment {
            let topics = assignment.topic_partitions.iter();
            self.assigned = topics
                .flat_map(|topic| {
                    topic
                        .partitions
                        .iter()
                        .map(|number| (topic.topic_id, *number))
                })
                .collect();
            if !self.assigned.is_subset(&self.owned) {
                self.owned.extend(&self.assigned);
                self.has_reported = false;
            }
        }
    }
}

fn to_wire(owned: &BTreeSet<TopicPartition>) -> Vec<TopicPartitions> {
    let topics = grouped(owned.iter().copied()).into_iter();
    let topics = topics.map(|(topic_id, partitions)| TopicPartitions {
        topic_id,
        partitions,
        ..Default::default()
    });
    topics.collect()
}
