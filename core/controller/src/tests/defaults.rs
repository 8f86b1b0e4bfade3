//! The defaults of replication: the derived factor, the stored minimums, and growth.

use trialog_extension::entry::{ClusterEntry, StateKey};
use trialog_metadata::features::ELIGIBLE_LEADER_REPLICAS_VERSION;
use trialog_metadata::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use trialog_wire::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use trialog_wire::{AlterPartitionReassignmentsRequest, UnregisterBrokerRequest};

use super::*;
use crate::changes::MIN_INSYNC_REPLICAS;
use crate::reassignments::is_reassigned;

const MIN_ISR_ORIGIN: &str = "trialog.replication.state.min.isr";

/// A new cluster with the ELR. Node 1 is its active controller and a broker.
struct Cluster {
    world: World,
    voters: Vec<NodeId>,
    now: Instant,
}

impl Cluster {
    fn new(voters: i32, file: &[(&str, &str)]) -> Cluster {
        let config = Config::single(1, &["/a", "/b"], file).expect("valid");
        let mut controller = Controller::new(&config);
        let levels = [
            ("metadata.version", 30),
            (ELIGIBLE_LEADER_REPLICAS_VERSION, 1),
        ];
        controller.activate(&me(1), &bootstrap(&levels));
        let mut cluster = Cluster {
            world: World {
                controller,
                committed: Image::default(),
                log: Vec::new(),
                rng: Rng::new([9; 32]),
                batch: 1_000,
                level: 30,
            },
            voters: (1..=voters).map(NodeId).collect(),
            now: Instant(0),
        };
        cluster.add_brokers(&[1]);
        cluster
    }

    fn settle(&mut self) {
        loop {
            let next = self.world.committed.offset.next();
            let controller = &mut self.world.controller;
            let job = controller.resume(next, &mut Mutants::default());
            let review = || controller.review_replication(self.now, self.voters.clone());
            match job.expect("supported features").or_else(review) {
                Some(records) => self.world.append(records),
                None => return self.world.check(),
            }
        }
    }

    fn write(&mut self, records: Vec<MetadataRecord>) {
        let records = self.world.controller.write(records);
        self.world.append(records);
        self.settle();
    }

    fn add_brokers(&mut self, ids: &[u8]) {
        for &id in ids {
            let broker = Registration {
                node_id: NodeId(id.into()),
                log_dirs: vec![Uuid([110 + id; 16])],
                ..me(id)
            };
            self.world.controller.register(broker, false);
            self.world.controller.unfence(NodeId(id.into()));
        }
        self.settle();
    }

    fn register_controller(&mut self, id: i32, file: &[(&str, &str)]) {
        let file = Config::single(id, &["/a"], file).expect("valid");
        let node_id = NodeId(id);
        let request = Registration { node_id, ..me(1) }.controller_request(&file);
        self.write(vec![crate::controllers::record(&request)]);
    }

    fn create(&mut self, name: &str, partitions: i32, replication_factor: i16) {
        let results = self.world.create(vec![CreatableTopic {
            replication_factor,
            ..topic(name, partitions)
        }]);
        assert_eq!(results[0].1, ErrorCode::NONE, "{results:?}");
        self.settle();
    }

    /// Lets all reassignments complete, also those that start meanwhile.
    fn catch_up(&mut self) {
        loop {
            let controller = &self.world.controller;
            let (changes, _) = controller.partition_changes(None, |topic, partition| {
                let isr = is_reassigned(partition).then(|| partition.replicas.clone())?;
                controller.with_isr(topic, partition, isr, 0)
            });
            if changes.is_empty() {
                return;
            }
            self.write(changes);
        }
    }

    fn reassign(&mut self, name: &'static str, replicas: Option<&[i32]>) {
        let request = AlterPartitionReassignmentsRequest {
            topics: vec![ReassignableTopic {
                name: name.into(),
                partitions: vec![ReassignablePartition {
                    replicas: replicas.map(<[i32]>::to_vec),
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        let controller = &mut self.world.controller;
        let outcome = controller.alter_partition_reassignments(&request, &mut Mutants::default());
        self.world.append(outcome.records);
        self.settle();
    }

    fn set(&mut self, resource: Resource, name: &'static str, value: &'static str) -> bool {
        let alteration = Alteration {
            resource,
            changes: vec![Change {
                name: name.into(),
                operation: Operation::Set as i8,
                value: Some(value.into()),
            }],
            replaces: false,
        };
        let controller = &mut self.world.controller;
        let outcome =
            controller.alter_configs(&[&alteration], true, false, &mut Mutants::default());
        self.world.append(outcome.records);
        self.settle();
        outcome.response[0].is_ok()
    }

    fn fence(&mut self, ids: &[i32]) {
        self.world.controller.fence(ids.iter().copied().collect());
        self.settle();
    }

    fn unregister(&mut self, broker_id: i32) {
        let request = UnregisterBrokerRequest {
            broker_id,
            ..Default::default()
        };
        let outcome = self.world.controller.unregister_broker(&request);
        self.world.append(outcome.records);
        self.settle();
    }

    fn pass_minutes(&mut self, minutes: u64) {
        self.now = self.now + std::time::Duration::from_mins(minutes);
        self.settle();
    }

    /// Whether the controller stores nothing about any topic.
    fn has_no_state(&self) -> bool {
        let state = self.world.committed.config(&Resource::all_brokers());
        let state = state.keys().filter_map(|name| ClusterEntry::parse(name));
        state.eq([StateKey::FoundingId, StateKey::MinIsrOrigin].map(ClusterEntry::Hidden))
    }

    /// How many replicas a broker has, and how many of them are unstarted.
    fn unstarted(&self, broker: i32) -> (usize, usize) {
        let counts = crate::replicas_of_inactive_brokers(&self.world.committed)[&broker];
        (counts.assigned, counts.unstarted)
    }

    /// The number of replicas of each partition.
    fn replicas(&self, name: &str) -> Vec<usize> {
        let topic = self.world.committed.topics.by_name(name).expect("a topic");
        let partitions = topic.partitions.values();
        partitions.map(|each| each.replicas.len()).collect()
    }

    fn min_isr(&self, name: &str) -> usize {
        let id = self.world.committed.topics.id(name).expect("a topic");
        self.world.controller.rules(id).min_isr
    }
}

#[test]
fn the_derived_factor_counts_brokers_that_are_down_or_stopping() {
    let mut cluster = Cluster::new(1, &[]);
    cluster.create("one", 1, -1);
    cluster.pass_minutes(10);
    cluster.add_brokers(&[2]);
    cluster.create("two", 1, -1);
    cluster.pass_minutes(10);
    cluster.add_brokers(&[3]);
    cluster.world.controller.fence([2].into());
    cluster.world.controller.jobs.push_back(Job::ShutDown(3));
    cluster.settle();
    cluster.create("three", 1, -1);
    cluster.add_brokers(&[2, 3, 4]);
    cluster.create("four", 1, -1);
    let topics = ["one", "two", "three", "four"];
    assert_eq!(topics.map(|name| cluster.replicas(name)[0]), [1, 2, 3, 3]);
    assert_eq!(topics.map(|name| cluster.min_isr(name)), [1, 1, 2, 2]);
}

#[test]
fn a_topic_grows_only_with_brokers_that_start_in_time() {
    let mut cluster = Cluster::new(3, &[]);
    cluster.create("t", 1, -1);
    cluster.create("explicit", 1, 1);
    cluster.add_brokers(&[2]);
    cluster.catch_up();
    assert_eq!(
        [cluster.replicas("t"), cluster.replicas("explicit")],
        [[2], [1]]
    );

    cluster.pass_minutes(10);
    cluster.add_brokers(&[3]);
    assert_eq!(cluster.replicas("t"), [2]);
    assert!(cluster.has_no_state());
}

#[test]
fn each_topic_of_a_single_node_waits_ten_minutes_for_the_next_broker() {
    let mut cluster = Cluster::new(1, &[]);
    cluster.pass_minutes(60);
    cluster.create("old", 1, -1);
    cluster.pass_minutes(5);
    cluster.create("new", 1, -1);
    cluster.pass_minutes(9);
    cluster.add_brokers(&[2]);
    cluster.catch_up();
    cluster.pass_minutes(9);
    cluster.world.restart(2);
    cluster.add_brokers(&[1, 2, 3]);
    cluster.catch_up();
    assert_eq!(
        ["old", "new"].map(|name| cluster.replicas(name)),
        [[1], [3]]
    );
    assert_eq!(["old", "new"].map(|name| cluster.min_isr(name)), [1, 2]);
    assert!(cluster.has_no_state());
}

#[test]
fn the_records_about_replication_do_not_count_towards_the_limit_of_a_request() {
    let mut cluster = Cluster::new(1, &[]);
    let topics = (0..4_000).map(|nth| CreatableTopic {
        replication_factor: -1,
        ..topic(&format!("t{nth}"), 1)
    });
    let results = cluster.world.create(topics.collect());
    assert!(results.iter().all(|result| result.1 == ErrorCode::NONE));
}

#[test]
fn unregistering_drops_only_the_replicas_that_were_never_in_sync() {
    let mut cluster = Cluster::new(1, &[]);
    cluster.add_brokers(&[2, 3]);
    cluster.create("old", 1, -1);
    cluster.fence(&[2, 3]);
    cluster.create("new", 2, -1);
    // The partitions themselves no longer show that they began without brokers 2 and 3.
    cluster.fence(&[1]);
    cluster.add_brokers(&[1]);
    assert_eq!([2, 3].map(|id| cluster.unstarted(id)), [(3, 2); 2]);

    cluster.unregister(2);
    assert_eq!(
        (cluster.replicas("new"), cluster.min_isr("new")),
        (vec![2, 2], 1)
    );
    cluster.unregister(3);
    assert_eq!(cluster.replicas("new"), [1, 1]);
    assert_eq!(
        (cluster.replicas("old"), cluster.min_isr("old")),
        (vec![3], 2)
    );
    cluster.pass_minutes(10);
    assert!(cluster.has_no_state());
}

#[test]
fn a_broker_that_has_run_since_keeps_its_replicas() {
    let mut cluster = Cluster::new(1, &[]);
    cluster.add_brokers(&[2, 3]);
    cluster.fence(&[3]);
    cluster.create("t", 1, -1);
    cluster.add_brokers(&[3]);
    let controller = &cluster.world.controller;
    let (joined, _) = controller.partition_changes(None, |topic, partition| {
        controller.with_isr(topic, partition, partition.replicas.clone(), 0)
    });
    cluster.write(joined);
    cluster.fence(&[3]);
    assert_eq!(cluster.unstarted(3), (1, 0));
    cluster.unregister(3);
    assert_eq!(cluster.replicas("t"), [3]);
    assert!(cluster.has_no_state());
}

#[test]
fn a_dropped_replica_is_replaced_up_to_the_topics_own_factor() {
    let mut cluster = Cluster::new(1, &[]);
    cluster.add_brokers(&[2]);
    cluster.fence(&[2]);
    cluster.create("pair", 1, 2);
    cluster.add_brokers(&[3, 4]);
    cluster.unregister(2);
    cluster.catch_up();
    let topic = cluster.world.committed.topics.by_name("pair");
    assert_eq!(topic.expect("a topic").partitions[&0].replicas, [1, 3]);
    assert!(cluster.has_no_state());
}

#[test]
fn a_mere_controller_grows_internal_topics_only_if_some_voter_is_a_broker() {
    let mut cluster = Cluster::new(1, &[]);
    cluster.create(OFFSETS_TOPIC, 1, 1);
    let file = [
        ("process.roles", "controller"),
        ("listeners", "CONTROLLER://:9093"),
    ];
    let file = Config::single(9, &["/a"], &file).expect("valid");
    let controller = &mut cluster.world.controller;
    controller.config = file.overlaid(controller.image.dynamic(9));
    controller.file = file;
    cluster.voters = vec![NodeId(9)];
    cluster.add_brokers(&[2, 3]);
    assert_eq!(cluster.replicas(OFFSETS_TOPIC), [1]);
    cluster.voters.push(NodeId(1));
    cluster.settle();
    assert_eq!(cluster.replicas(OFFSETS_TOPIC), [3]);
}

#[test]
fn an_internal_topic_grows_although_brokers_registered_during_its_creation() {
    let mut cluster = Cluster::new(1, &[]);
    cluster.add_brokers(&[2, 3]);
    cluster.create(OFFSETS_TOPIC, 1, 1);
    cluster.catch_up();
    assert_eq!(cluster.replicas(OFFSETS_TOPIC), [3]);
}

#[test]
fn an_internal_topic_gets_its_own_minimum_back_after_its_growth() {
    let mut cluster = Cluster::new(1, &[]);
    cluster.create(TRANSACTIONS_TOPIC, 1, 1);
    let resource = Resource::topic(TRANSACTIONS_TOPIC.into());
    assert!(cluster.set(resource, MIN_INSYNC_REPLICAS, "3"));
    cluster.add_brokers(&[2, 3]);
    assert_eq!(cluster.replicas(TRANSACTIONS_TOPIC), [3]);
    assert_eq!(cluster.min_isr(TRANSACTIONS_TOPIC), 1);
    cluster.catch_up();
    assert_eq!(cluster.min_isr(TRANSACTIONS_TOPIC), 3);
    assert!(cluster.has_no_state());
}

#[test]
fn an_internal_topic_grows_in_steps_and_then_needs_two_in_sync() {
    let mut cluster = Cluster::new(1, &[]);
    cluster.create(OFFSETS_TOPIC, 11, 1);
    cluster.add_brokers(&[2]);
    assert_eq!(cluster.replicas(OFFSETS_TOPIC), [1; 11]);
    cluster.add_brokers(&[3]);
    assert_eq!(cluster.replicas(OFFSETS_TOPIC)[9..], [3, 1]);
    assert_eq!(cluster.min_isr(OFFSETS_TOPIC), 1);
    cluster.catch_up();
    assert_eq!(cluster.replicas(OFFSETS_TOPIC), [3; 11]);
    assert_eq!(cluster.min_isr(OFFSETS_TOPIC), 2);
}

#[test]
fn growth_waits_for_an_operators_move_and_never_undoes_it() {
    for (target, replicas) in [(None, 1), (Some(&[1, 2][..]), 2)] {
        let mut cluster = Cluster::new(1, &[]);
        cluster.create(OFFSETS_TOPIC, 1, 1);
        cluster.add_brokers(&[2]);
        cluster.reassign(OFFSETS_TOPIC, Some(&[2]));
        cluster.add_brokers(&[3]);
        assert_eq!(cluster.replicas(OFFSETS_TOPIC), [2]);
        let controller = &cluster.world.controller;
        let (moved, _) = controller.partition_changes(None, |topic, partition| {
            controller.with_isr(topic, partition, vec![1, 2], 0)
        });
        cluster.write(moved);
        assert_eq!(cluster.replicas(OFFSETS_TOPIC), [3]);

        cluster.reassign(OFFSETS_TOPIC, target);
        cluster.catch_up();
        cluster.add_brokers(&[4]);
        assert_eq!(cluster.replicas(OFFSETS_TOPIC), [replicas]);
    }
}

#[test]
fn a_lower_factor_in_any_voters_file_prevents_growth() {
    let mut cluster = Cluster::new(1, &[]);
    cluster.create(OFFSETS_TOPIC, 1, 1);
    cluster.voters.push(NodeId(2));
    cluster.register_controller(2, &[("offsets.topic.replication.factor", "1")]);
    cluster.add_brokers(&[2, 3]);
    assert_eq!(cluster.replicas(OFFSETS_TOPIC), [1]);
    cluster.register_controller(2, &[("offsets.topic.replication.factor", "3")]);
    assert_eq!(cluster.replicas(OFFSETS_TOPIC), [3]);
}

#[test]
fn a_chosen_minimum_applies_to_two_replicas_too() {
    let mut cluster = Cluster::new(1, &[]);
    cluster.add_brokers(&[2]);
    cluster.create("inherits", 1, 2);
    cluster.create("own", 1, 2);
    assert!(cluster.set(Resource::topic("own".into()), MIN_INSYNC_REPLICAS, "1"));
    assert!(!cluster.set(Resource::all_brokers(), MIN_ISR_ORIGIN, "file:2"));
    assert!(cluster.set(Resource::all_brokers(), MIN_INSYNC_REPLICAS, "2"));
    assert_eq!(
        ["inherits", "own"].map(|name| cluster.min_isr(name)),
        [2, 1]
    );
}

#[test]
fn the_files_raise_the_minimum_unless_an_operator_has_set_it() {
    let file = [(MIN_INSYNC_REPLICAS, "3")];
    for (is_operators, expected) in [(false, 3), (true, 1)] {
        let mut cluster = Cluster::new(3, &[(MIN_INSYNC_REPLICAS, "1")]);
        cluster.create("t", 1, 1);
        if is_operators {
            cluster.set(Resource::all_brokers(), MIN_INSYNC_REPLICAS, "1");
        }
        cluster.world.controller.file = Config::single(1, &["/a", "/b"], &file).expect("valid");
        cluster.world.restart(2);
        cluster.register_controller(2, &file);
        cluster.register_controller(3, &[]);
        assert_eq!(cluster.min_isr("t"), 1);
        cluster.register_controller(3, &file);
        assert_eq!(cluster.min_isr("t"), expected);
    }
}

#[test]
fn a_minimum_of_unknown_origin_follows_the_files_only_if_it_matched_them() {
    for (file_at_upgrade, expected) in [(None, 2), (Some("2"), 1)] {
        let mut cluster = Cluster::new(1, &[(MIN_INSYNC_REPLICAS, "1")]);
        cluster.create("t", 1, 1);
        let unknown = trialog_wire::ConfigRecord {
            resource_type: Resource::BROKER,
            name: MIN_ISR_ORIGIN.into(),
            value: None,
            ..Default::default()
        };
        let records = cluster.world.controller.write(vec![unknown.into()]);
        cluster.world.append(records);
        for (incarnation, value) in [(2, file_at_upgrade), (3, Some("2"))] {
            assert_eq!(cluster.min_isr("t"), 1);
            let file = Vec::from_iter(value.map(|value| (MIN_INSYNC_REPLICAS, value)));
            cluster.world.controller.file = Config::single(1, &["/a", "/b"], &file).expect("valid");
            cluster.world.restart(incarnation);
            cluster.settle();
        }
        assert_eq!(cluster.min_isr("t"), expected);
    }
}
