//! Tests of the controller: requests in, records and responses out, and a model that replays the records. Writes no log.

mod configs;
mod defaults;
mod elections;
mod eligible;
mod features;
mod headroom;
mod healing;
mod reassignments;
mod replicas;
mod start;
mod topics;

use proptest::prelude::*;
use trialog_base::config::{Listener, SecurityProtocol};
use trialog_base::rng::Rng;
use trialog_metadata::Resource;
use trialog_quota::MutationBudget;
use trialog_wire::create_partitions_request::{CreatePartitionsAssignment, CreatePartitionsTopic};
use trialog_wire::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use trialog_wire::delete_topics_request::DeleteTopicState;
use trialog_wire::ids::NodeId;
use trialog_wire::{
    CreatePartitionsRequest, CreateTopicsRequest, CreateTopicsResponse, DeleteTopicsRequest,
    FeatureLevelRecord,
};

use super::*;

/// A controller and the log that it would have: what was appended is replayed into an image of its own.
struct World {
    controller: Controller,
    committed: Image,
    log: Vec<Vec<MetadataRecord>>,
    rng: Rng,
    /// The most records of one batch.
    batch: usize,
    /// The `metadata.version` that the cluster began with.
    level: i16,
}

fn bootstrap(features: &[(&'static str, i16)]) -> Vec<MetadataRecord> {
    let level = |(name, feature_level): &(&'static str, i16)| {
        FeatureLevelRecord {
            name: (*name).into(),
            feature_level: *feature_level,
            ..Default::default()
        }
        .into()
    };
    features.iter().map(level).collect()
}

fn me(incarnation: u8) -> Registration {
    let listener = |name: &str, port| Listener {
        name: name.into(),
        host: "127.0.0.1".into(),
        port,
        protocol: SecurityProtocol::Plaintext,
    };
    Registration {
        node_id: NodeId(1),
        incarnation: Uuid([incarnation; 16]),
        broker_listeners: vec![listener("PLAINTEXT", 9092)],
        controller_listeners: vec![listener("CONTROLLER", 9093)],
        rack: None,
        log_dirs: vec![Uuid([101; 16]), Uuid([102; 16])],
        features: Registration::supported(),
    }
}

impl World {
    fn started(overrides: &[(&str, &str)]) -> World {
        World::started_at(30, overrides)
    }

    fn started_at(level: i16, overrides: &[(&str, &str)]) -> World {
        // Kafka's minimum, so that the controller stores none. `defaults` tests those.
        let overrides = [&[("min.insync.replicas", "1")], overrides].concat();
        let config = Config::single(1, &["/a", "/b"], &overrides).expect("valid");
        let mut world = World {
            controller: Controller::new(&config),
            committed: Image::default(),
            log: Vec::new(),
            rng: Rng::new([9; 32]),
            batch: 1_000,
            level,
        };
        world.start(1);
        world
    }

    fn start(&mut self, incarnation: u8) {
        while let Some(records) = self
            .controller
            .startup(
                &me(incarnation),
                &bootstrap(&[("metadata.version", self.level)]),
                self.committed.offset.next(),
                true,
                &mut Mutants::default(),
            )
            .expect("nothing is missing")
        {
            self.append(records);
        }
    }

    /// The node stops and comes back with what the log holds.
    fn restart(&mut self, incarnation: u8) {
        self.controller = Controller::new(&self.controller.file);
        self.controller.resize(self.batch);
        let mut next = 0;
        for batch in &self.log {
            next += batch.len() as i64;
            self.controller
                .replay(
                    Offset(next - 1),
                    LeaderEpoch(1),
                    batch.clone(),
                    &mut Mutants::default(),
                )
                .expect("our own log");
        }
        self.start(incarnation);
    }

    fn append(&mut self, records: Vec<VersionedRecord>) {
        if records.is_empty() {
            return;
        }
        let decoded: Vec<MetadataRecord> = records
            .iter()
            .map(|(record, version)| {
                let value = record
                    .encode_value(*version)
                    .expect("the version has every field");
                MetadataRecord::decode_value(value)
                    .expect("what was encoded")
                    .0
            })
            .collect();
        let last = Offset(self.committed.offset.0 + decoded.len() as i64);
        self.controller.appended(last, LeaderEpoch(1));
        self.committed
            .replay(
                last,
                LeaderEpoch(1),
                decoded.clone(),
                &mut Delta::default(),
                &mut Mutants::default(),
            )
            .expect("our own log");
        self.log.push(decoded);
    }

    /// Writes the remainder of a large creation.
    fn finish_creation(&mut self) {
        while let Some(records) = self.controller.resume_creating() {
            self.append(records);
        }
    }

    fn batches_of(&mut self, records: usize) {
        self.batch = records;
        self.controller.resize(records);
    }

    fn begin_to_create(&mut self, topics: Vec<CreatableTopic>) -> CreateTopicsResponse {
        let request = CreateTopicsRequest {
            topics,
            ..Default::default()
        };
        let outcome =
            self.controller
                .create_topics(&request, 7, &self.rng, &mut MutationBudget::unlimited());
        self.append(outcome.records);
        outcome.response
    }

    fn create(&mut self, topics: Vec<CreatableTopic>) -> Vec<(String, ErrorCode, Option<String>)> {
        let response = self.begin_to_create(topics);
        self.finish_creation();
        let line = |topic: &trialog_wire::create_topics_response::CreatableTopicResult| {
            (
                topic.name.to_string(),
                topic.error_code,
                topic.error_message.as_ref().map(ToString::to_string),
            )
        };
        response.topics.iter().map(line).collect()
    }

    fn delete(&mut self, names: &[&'static str]) -> Vec<(Option<String>, ErrorCode)> {
        let topics = names.iter().map(|name| DeleteTopicState {
            name: Some((*name).into()),
            ..Default::default()
        });
        let request = DeleteTopicsRequest {
            topics: topics.collect(),
            timeout_ms: 1000,
            ..Default::default()
        };
        let outcome = self
            .controller
            .delete_topics(&request, 6, &mut MutationBudget::unlimited());
        self.append(outcome.records);
        let line = |topic: &trialog_wire::delete_topics_response::DeletableTopicResult| {
            (
                topic.name.as_ref().map(ToString::to_string),
                topic.error_code,
            )
        };
        outcome.response.responses.iter().map(line).collect()
    }

    fn check(&self) {
        assert_eq!(
            self.controller.image, self.committed,
            "the controller's state is the replay of its records"
        );
        let mut fresh = Controller::new(&self.controller.file);
        let mut next = 0;
        for batch in &self.log {
            next += batch.len() as i64;
            fresh
                .replay(
                    Offset(next - 1),
                    LeaderEpoch(1),
                    batch.clone(),
                    &mut Mutants::default(),
                )
                .expect("our own log");
        }
        assert_eq!(fresh.image, self.controller.image);
        assert_eq!(fresh.config, self.controller.config);
        assert_eq!(fresh.collisions, self.controller.collisions);
        let mut settled = self.controller.clone();
        while settled.forget_removed() {}
        while fresh.forget_removed() {}
        assert_eq!(fresh.replicas, settled.replicas);
        let mut counted = BTreeMap::new();
        for (_, _, partition) in settled.image.topics.partitions_after(None) {
            for directory in &partition.directories {
                *counted.entry(*directory).or_insert(0) += 1;
            }
        }
        assert_eq!(settled.replicas, counted);
    }
}

fn topic(name: &str, partitions: i32) -> CreatableTopic {
    CreatableTopic {
        name: Str::from(name.to_owned()),
        num_partitions: partitions,
        replication_factor: -1,
        ..Default::default()
    }
}

#[test]
fn blocks_of_producer_ids_never_overlap() {
    let mut world = World::started(&[]);
    let first = world.controller.allocate_producer_ids(1, 4);
    world.append(first.records);
    world.restart(2);
    let second = world.controller.allocate_producer_ids(1, 4);
    world.append(second.records);
    assert_eq!((first.response.first, second.response.first), (0, 1000));
    world.check();
}

#[derive(Clone, Debug)]
enum Step {
    Create {
        name: usize,
        partitions: i32,
        property: usize,
    },
    Delete {
        name: usize,
    },
    Grow {
        name: usize,
        count: i32,
    },
    ProducerIds,
    Alter {
        broker: bool,
        operation: i8,
        value: usize,
    },
    Restart,
    /// The node crashes after this many chunks of a creation are in the log.
    Crash {
        partitions: i32,
        chunks: usize,
    },
}

const NAMES: [&str; 5] = ["a", "b.c", "b_c", "", "long-name"];

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => (0..NAMES.len(), -2..5, 0..4_usize).prop_map(|(name, partitions, property)| Step::Create { name, partitions, property }),
        2 => (0..NAMES.len()).prop_map(|name| Step::Delete { name }),
        2 => (0..NAMES.len(), 0..9).prop_map(|(name, count)| Step::Grow { name, count }),
        1 => Just(Step::ProducerIds),
        2 => (any::<bool>(), 0..5_i8, 0..3_usize).prop_map(|(broker, operation, value)| Step::Alter { broker, operation, value }),
        1 => Just(Step::Restart),
        1 => (1..9, 0..6_usize).prop_map(|(partitions, chunks)| Step::Crash { partitions, chunks }),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]
    #[test]
    fn the_state_is_the_replay_of_the_log(batch in 1..6_usize, steps in proptest::collection::vec(step(), 1..30)) {
        let mut world = World::started(&[]);
        world.batches_of(batch);
        for (nth, step) in steps.into_iter().enumerate() {
            match step {
                Step::Create { name, partitions, property } => {
                    let properties = [("retention.ms", "5"), ("cleanup.policy", "compact"), ("retention.ms", "no"), ("x", "y")];
                    let (key, value) = properties[property];
                    let config = CreatableTopicConfig { name: key.into(), value: Some(value.into()), ..Default::default() };
                    world.create(vec![CreatableTopic { configs: vec![config], ..topic(NAMES[name], partitions) }]);
                }
                Step::Delete { name } => { world.delete(&[NAMES[name]]); }
                Step::Grow { name, count } => {
                    let request = CreatePartitionsRequest { topics: vec![CreatePartitionsTopic { name: NAMES[name].into(), count, ..Default::default() }], timeout_ms: 1000, ..Default::default() };
                    let outcome = world.controller.create_partitions(&request, &world.rng, &mut MutationBudget::unlimited());
                    world.append(outcome.records);
                    world.finish_creation();
                }
                Step::ProducerIds => {
                    let outcome = world.controller.allocate_producer_ids(1, 4);
                    world.append(outcome.records);
                }
                Step::Alter { broker, operation, value } => {
                    let (resource, name) = match broker {
                        true => (Resource::all_brokers(), "log.cleanup.policy"),
                        false => (Resource::topic("a".into()), "cleanup.policy"),
                    };
                    let value = ["compact", "delete,compact", "none"][value];
                    let change = Change { name: name.into(), operation, value: Some(value.into()) };
                    let alteration = Alteration { resource, changes: vec![change], replaces: false };
                    let outcome = world.controller.alter_configs(&[&alteration], true, false, &mut Mutants::default());
                    world.append(outcome.records);
                }
                Step::Restart => world.restart(nth as u8 + 2),
                Step::Crash { partitions, chunks } => {
                    world.begin_to_create(vec![topic("cut", partitions)]);
                    for _ in 0..chunks {
                        if let Some(records) = world.controller.resume_creating() {
                            world.append(records);
                        }
                    }
                    let is_complete = !world.controller.is_creating();
                    world.restart(nth as u8 + 2);
                    let there = world.committed.topics.by_name("cut").map(|topic| topic.partitions.len() as i32);
                    prop_assert_eq!(there, is_complete.then_some(partitions));
                    world.delete(&["cut"]);
                }
            }
            world.check();
            for topic in world.committed.topics.iter() {
                let numbers: Vec<i32> = topic.partitions.keys().copied().collect();
                prop_assert_eq!(numbers, (0..topic.partitions.len() as i32).collect::<Vec<_>>());
                prop_assert!(topic.partitions.values().all(|partition| partition.leader == NodeId(1) && partition.isr == [1]));
                prop_assert!(topic.id != Uuid::ZERO && topic.id != Uuid::METADATA_TOPIC);
            }
        }
    }
}
