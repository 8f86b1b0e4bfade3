//! The clients of a plan, and how they become state machines.

use serde::{Deserialize, Serialize};
use trialog_base::config::Config;
use trialog_sim_base::ids::{GroupNo, TopicNo, TopicPartition};
use trialog_sim_base::net::ClientId;
use trialog_sim_base::text::Nanos;
use trialog_sim_check::{Checker, GroupRules};
use trialog_sim_client::admin::properties::{self, Properties};
use trialog_sim_client::admin::quotas::{self, FETCH, PRODUCE, Quotas, REQUEST};
use trialog_sim_client::admin::replication::{self, Replication};
use trialog_sim_client::admin::{self, Admin, NewTopic, Topics};
use trialog_sim_client::committer::{self, Committer};
use trialog_sim_client::consumer::{self, Consumer};
use trialog_sim_client::group::assignor::Strategy;
use trialog_sim_client::group::fuzzer::{self, GroupFuzzer};
use trialog_sim_client::group::{self, GroupConsumer, Protocol};
use trialog_sim_client::importer::{self, Importer};
use trialog_sim_client::job::{self, Jobs};
use trialog_sim_client::misbehaving::MisbehavingClient;
use trialog_sim_client::pipeline::fleet::Fleet;
use trialog_sim_client::pipeline::fuzzer::Fuzzer;
use trialog_sim_client::pipeline::reader::Reader;
use trialog_sim_client::pipeline::writer::Writer;
use trialog_sim_client::pipeline::{Pipeline, Role};
use trialog_sim_client::producer::{self, Producer};
use trialog_sim_client::queue::{Queue, QueueClient};
use trialog_sim_client::streams::{Application, Instance};
use trialog_sim_client::{Client, Profile};
use trialog_wire::wire::Str;

/// The clients of a plan have ids below this. The world's own clients follow.
pub const CLIENT_IDS: ClientId = 100;
/// The client id of the admin.
pub(crate) const ADMIN: ClientId = 0;

/// The workload. Client ids are unique across all lists.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Clients {
    /// Producers.
    pub producers: Vec<producer::Settings>,
    /// Consumers without a group.
    pub consumers: Vec<consumer::Settings>,
    /// Consumer groups.
    pub groups: Vec<Group>,
    /// Transactional clients, with topics of their own.
    pub pipelines: Vec<Pipeline>,
    /// Share groups.
    pub queues: Vec<Queue>,
    /// Misbehaving members of one more group.
    pub fuzzers: Vec<fuzzer::Settings>,
    /// Kafka Streams applications.
    pub streams: Vec<Application>,
    /// Clients that send malformed frames.
    pub malformed: Vec<Malformed>,
    /// Modest clients that the others must not disturb.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub bystanders: Vec<job::Settings>,
    /// Clients that use new ids all the time.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub churners: Vec<job::Settings>,
    /// Applications that measure the outages and losses of coordinators.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub committers: Vec<committer::Settings>,
    /// Mirrors or restores, each of a topic of its own.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub importers: Vec<importer::Settings>,
    /// Clients that set quotas for the others.
    pub quota_admins: Vec<quotas::Settings>,
    /// Clients that set replication throttles and cordon log directories.
    pub replication_admins: Vec<replication::Settings>,
    /// Clients that change the dynamic properties of topics, groups and brokers.
    pub property_admins: Vec<properties::Settings>,
    /// The mean time between API probes; 0 for none.
    pub probe_interval: Nanos,
    /// The clients slow down while the run has more events than this in a simulated second; 0 for no limit.
    pub events_per_second: u32,
    /// The client that creates the topics. Its id is 0.
    pub admin: admin::Settings,
}

/// A consumer group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Group {
    /// Its name is `group-<id>`.
    pub id: GroupNo,
    /// The subscription.
    pub topics: Vec<TopicNo>,
    /// A member moves on to the next of these whenever it restarts.
    pub protocols: Vec<GroupProtocol>,
    /// Its members.
    pub members: Vec<Member>,
}

/// The consumer protocol (KIP-848), or the assignors of the classic one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum GroupProtocol {
    Consumer,
    Range,
    RoundRobin,
    RoundRobinOrRange,
    CooperativeSticky,
}

/// A group member. See [`group::Settings`] for the fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Member {
    pub id: ClientId,
    #[serde(rename = "static")]
    pub is_static: bool,
    pub rebalance_timeout_ms: i32,
    pub heartbeat_interval: Nanos,
    pub poll_interval: Nanos,
    pub commit_interval: Nanos,
    pub commits_on_revoke: bool,
    pub metadata_max_age: Nanos,
    pub restart_interval: Nanos,
    pub connection: Profile,
}

/// A client that sends malformed frames.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Malformed {
    pub id: ClientId,
    pub interval: Nanos,
}

impl Clients {
    /// The ids of all clients.
    #[must_use]
    pub fn ids(&self) -> Vec<ClientId> {
        [vec![ADMIN], self.ids_by_kind().concat()].concat()
    }

    /// The ids of each kind of client but the admin, the most expendable kind first.
    #[must_use]
    pub fn ids_by_kind(&self) -> Vec<Vec<ClientId>> {
        vec![
            self.malformed.iter().map(|client| client.id).collect(),
            self.fuzzers.iter().map(|fuzzer| fuzzer.id).collect(),
            self.quota_admins.iter().map(|admin| admin.id).collect(),
            self.property_admins.iter().map(|admin| admin.id).collect(),
            self.replication_admins
                .iter()
                .map(|admin| admin.id)
                .collect(),
            (self
                .streams
                .iter()
                .flat_map(|application| &application.members))
            .map(|member| member.id)
            .collect(),
            self.consumers.iter().map(|consumer| consumer.id).collect(),
            self.member_ids(),
            self.queue_ids().collect(),
            (self.pipelines.iter().flat_map(|pipeline| &pipeline.members))
                .map(|member| member.id)
                .collect(),
            self.importers.iter().map(|client| client.id).collect(),
            self.churners.iter().map(|client| client.id).collect(),
            self.committers.iter().map(|client| client.id).collect(),
            self.producers.iter().map(|producer| producer.id).collect(),
            self.bystanders.iter().map(|client| client.id).collect(),
        ]
    }

    /// Pipelines, queues and importers do not: their state must survive.
    pub(crate) fn tolerate_loss(&self) -> bool {
        self.pipelines.is_empty() && self.queues.is_empty() && self.importers.is_empty()
    }

    pub(super) fn member_ids(&self) -> Vec<ClientId> {
        self.groups
            .iter()
            .flat_map(|group| &group.members)
            .map(|member| member.id)
            .collect()
    }

    pub(super) fn remove(&mut self, ids: &[ClientId]) {
        self.producers
            .retain(|producer| !ids.contains(&producer.id));
        self.consumers
            .retain(|consumer| !ids.contains(&consumer.id));
        self.fuzzers.retain(|fuzzer| !ids.contains(&fuzzer.id));
        self.queues.retain_mut(|queue| {
            queue.members.retain(|member| !ids.contains(&member.id));
            queue.is_complete()
        });
        self.pipelines.retain_mut(|pipeline| {
            any_left(&mut pipeline.members, |member| !ids.contains(&member.id))
        });
        self.quota_admins.retain(|admin| !ids.contains(&admin.id));
        self.property_admins
            .retain(|admin| !ids.contains(&admin.id));
        self.replication_admins
            .retain(|admin| !ids.contains(&admin.id));
        self.streams.retain_mut(|application| {
            any_left(&mut application.members, |member| !ids.contains(&member.id))
        });
        self.malformed.retain(|client| !ids.contains(&client.id));
        self.bystanders.retain(|client| !ids.contains(&client.id));
        self.churners.retain(|client| !ids.contains(&client.id));
        self.committers.retain(|client| !ids.contains(&client.id));
        self.importers.retain(|client| !ids.contains(&client.id));
        self.groups
            .retain_mut(|group| any_left(&mut group.members, |member| !ids.contains(&member.id)));
    }

    pub(super) fn retain_partitions(&mut self, keep: impl Fn(&TopicPartition) -> bool) {
        let keep_topic = |&topic: &TopicNo| keep(&TopicPartition { topic, index: 0 });
        self.producers.retain_mut(|producer| {
            producer.trimmed_topics.retain(keep_topic);
            any_left(&mut producer.partitions, &keep)
        });
        self.consumers
            .retain_mut(|consumer| any_left(&mut consumer.partitions, &keep));
        self.groups
            .retain_mut(|group| any_left(&mut group.topics, keep_topic));
        self.fuzzers
            .retain_mut(|fuzzer| any_left(&mut fuzzer.topics, keep_topic));
        self.streams
            .retain_mut(|application| any_left(&mut application.topics, keep_topic));
        self.bystanders.retain(|client| keep_topic(&client.topic));
        self.churners.retain(|client| keep_topic(&client.topic));
        self.committers.retain(|client| keep(&client.partition));
        self.admin.trimmed_topics.retain(keep_topic);
        self.admin.deleted_topics.retain(keep_topic);
    }

    /// Creates the clients, and registers them with the checker.
    pub(crate) fn build(
        &self,
        topics: &[NewTopic],
        config: &Config,
        checker: &mut Checker,
    ) -> Vec<(ClientId, Box<dyn Client>)> {
        trialog_sim_client::names::declare_names(topics.iter().map(|topic| topic.id), checker);
        let throttles = !self.replication_admins.is_empty();
        let admin = Admin::new(
            self.admin.connection,
            Topics::new(self.admin.clone(), topics.to_vec(), throttles),
        );
        let mut clients: Vec<(ClientId, Box<dyn Client>)> = vec![(ADMIN, Box::new(admin))];
        // A producer's number in the checker is its client id, until it restarts.
        for id in 0..CLIENT_IDS {
            let Some(producer) = self.producers.iter().find(|producer| producer.id == id) else {
                checker
                    .producers
                    .add(false, false, trialog_wire::wire::batch::Compression::None);
                continue;
            };
            checker.producers.add(
                producer.idempotent,
                producer.idempotent || producer.max_in_flight == 1,
                producer.codec,
            );
            clients.push((id, Box::new(Producer::new(producer.clone()))));
        }
        for consumer in &self.consumers {
            clients.push((consumer.id, Box::new(Consumer::new(consumer.clone()))));
        }
        for group in &self.groups {
            checker.group_rules(
                group.id,
                &trialog_sim_base::names::group_name(group.id),
                group.rules(config),
            );
            clients.extend(
                group
                    .members
                    .iter()
                    .map(|member| (member.id, group.build(member, config))),
            );
        }
        let can_expire = super::draw::producers_expire(config.set());
        for queue in &self.queues {
            for member in &queue.members {
                let client = QueueClient::new(queue, member, checker);
                clients.push((member.id, Box::new(client)));
            }
        }
        for pipeline in &self.pipelines {
            for member in pipeline.members.iter().cloned() {
                clients.push((
                    member.id,
                    match member.role {
                        Role::Reader => Box::new(Reader::new(pipeline, member)),
                        Role::Fleet => Box::new(Fleet::new(pipeline, member, can_expire, checker)),
                        Role::Fuzzer => {
                            let replicas = config.transaction_state_log_replication_factor() as i16;
                            let fuzzer =
                                Fuzzer::new(pipeline, member, replicas, can_expire, checker);
                            Box::new(fuzzer)
                        }
                        Role::Source | Role::Copier => {
                            let writer = Writer::new(pipeline, member, can_expire, checker);
                            Box::new(writer)
                        }
                    },
                ));
            }
        }
        for fuzzer in &self.fuzzers {
            clients.push((fuzzer.id, Box::new(GroupFuzzer::new(fuzzer.clone()))));
        }
        for application in &self.streams {
            for member in &application.members {
                let instance = Instance::new(application, member);
                clients.push((member.id, Box::new(instance)));
            }
        }
        for client in &self.malformed {
            clients.push((
                client.id,
                Box::new(MisbehavingClient::new(client.interval.0)),
            ));
        }
        for (list, role) in [
            (&self.bystanders, job::Role::Bystander),
            (&self.churners, job::Role::Churner),
        ] {
            for settings in list {
                clients.push((settings.id, Box::new(Jobs::new(settings.clone(), role))));
            }
        }
        for settings in &self.committers {
            clients.push((settings.id, Box::new(Committer::new(settings.clone()))));
        }
        for settings in &self.importers {
            clients.push((settings.id, Box::new(Importer::new(settings.clone()))));
        }
        for settings in &self.quota_admins {
            checker.expect_quotas();
            let admin = Admin::new(
                settings.connection,
                Quotas::new(settings, self.quota_targets()),
            );
            clients.push((settings.id, Box::new(admin)));
        }
        for settings in &self.replication_admins {
            let admin = Admin::new(settings.connection, Replication::new(settings));
            clients.push((settings.id, Box::new(admin)));
        }
        for settings in &self.property_admins {
            let replicas = topics.first().map_or(1, |topic| topic.replication_factor);
            let workload = Properties::new(settings, config, replicas, self.group_ids());
            clients.push((
                settings.id,
                Box::new(Admin::new(settings.connection, workload)),
            ));
        }
        for topic in topics.iter().filter(|topic| !self.observe(topic.id)) {
            checker.rollbacks.set_unobserved(topic.id);
        }
        clients
    }

    fn group_ids(&self) -> Vec<Str> {
        let groups = self
            .groups
            .iter()
            .map(|group| trialog_sim_base::names::group_name(group.id).into());
        groups
            .chain(self.queues.iter().map(Queue::group))
            .chain(self.streams.iter().map(Application::group))
            .collect()
    }

    /// The quotas that each client may get.
    fn quota_targets(&self) -> Vec<(ClientId, quotas::Kind)> {
        let producers = self
            .producers
            .iter()
            .map(|producer| (producer.id, [PRODUCE, REQUEST]));
        let consumers = self
            .consumers
            .iter()
            .map(|consumer| (consumer.id, [FETCH, REQUEST]));
        let members = self
            .member_ids()
            .into_iter()
            .map(|id| (id, [FETCH, REQUEST]));
        let pipelines = self.pipelines.iter().flat_map(|pipeline| &pipeline.members);
        let pipelines = pipelines.map(|member| (member.id, [PRODUCE, FETCH]));
        let all = producers
            .chain(consumers)
            .chain(members)
            .chain(pipelines)
            .chain(self.queue_ids().map(|id| (id, [FETCH, REQUEST])));
        all.flat_map(|(id, kinds)| kinds.map(|kind| (id, kind)))
            .collect()
    }

    fn queue_ids(&self) -> impl Iterator<Item = ClientId> {
        self.queues
            .iter()
            .flat_map(|queue| &queue.members)
            .map(|member| member.id)
    }

    /// Would a client notice if `topic` lost committed records?
    fn observe(&self, topic: TopicNo) -> bool {
        let idempotent = self.producers.iter().filter(|producer| producer.idempotent);
        let written = idempotent.flat_map(|producer| &producer.partitions);
        let read = self
            .consumers
            .iter()
            .flat_map(|consumer| &consumer.partitions);
        written.chain(read).any(|tp| tp.topic == topic)
            || self
                .groups
                .iter()
                .any(|group| group.topics.contains(&topic))
    }
}

impl Group {
    fn rules(&self, config: &Config) -> GroupRules {
        GroupRules {
            expires: offsets_expire(config),
            uses_consumer_protocol: self.protocols.contains(&GroupProtocol::Consumer),
            is_mixed: self.protocols.len() > 1,
        }
    }

    fn build(&self, member: &Member, config: &Config) -> Box<dyn Client> {
        let protocols = self.protocols.iter().map(|protocol| match protocol {
            GroupProtocol::Consumer => Protocol::Consumer,
            GroupProtocol::Range => Protocol::Classic(vec![Strategy::Range]),
            GroupProtocol::RoundRobin => Protocol::Classic(vec![Strategy::RoundRobin]),
            GroupProtocol::RoundRobinOrRange => {
                Protocol::Classic(vec![Strategy::RoundRobin, Strategy::Range])
            }
            GroupProtocol::CooperativeSticky => Protocol::Classic(vec![Strategy::Cooperative]),
        });
        let session_ms = match self.protocols.contains(&GroupProtocol::Consumer) {
            true => config.group_consumer_session_timeout_ms(),
            false => classic_session_ms(config),
        };
        let settings = group::Settings {
            group: self.id,
            topics: self.topics.clone(),
            protocols: protocols.collect(),
            instance: member.is_static.then(|| format!("instance-{}", member.id)),
            session_timeout_ms: i32::try_from(session_ms).unwrap_or(i32::MAX),
            rebalance_timeout_ms: member.rebalance_timeout_ms,
            heartbeat_interval: member.heartbeat_interval.0,
            poll_interval: member.poll_interval.0,
            commit_interval: member.commit_interval.0,
            commits_last: member.commits_on_revoke,
            metadata_age: member.metadata_max_age.0,
            stay: member.restart_interval.0,
        };
        Box::new(GroupConsumer::new(
            settings,
            member.connection,
            member.id as u32,
        ))
    }
}

/// Can committed offsets expire within a run? Wall clocks are up to 20 minutes apart.
pub(super) fn offsets_expire(config: &Config) -> bool {
    config.offsets_retention_minutes() <= 30
}

/// Can members change their protocol? They use one session timeout for both.
pub(super) fn allows_migration(config: &Config) -> bool {
    config
        .group_consumer_migration_policy()
        .eq_ignore_ascii_case("bidirectional")
        && classic_session_ms(config) == config.group_consumer_session_timeout_ms()
}

/// Classic members use the session timeout of the consumer protocol, as far as the brokers allow it.
fn classic_session_ms(config: &Config) -> i64 {
    config
        .group_consumer_session_timeout_ms()
        .max(config.group_min_session_timeout_ms())
        .min(config.group_max_session_timeout_ms())
}

fn any_left<T>(items: &mut Vec<T>, keep: impl Fn(&T) -> bool) -> bool {
    items.retain(keep);
    !items.is_empty()
}
