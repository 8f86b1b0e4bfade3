//! Partitions with several replicas: the ISR and the leader as brokers leave and return.

use trialog_base::time::Instant;
use trialog_metadata::Partition;
use trialog_wire::alter_partition_request::{BrokerState, PartitionData, TopicData};
use trialog_wire::{AlterPartitionRequest, BrokerHeartbeatRequest, UnregisterBrokerRequest};

use super::*;
use crate::instrumentation::Mutant;

impl World {
    /// Three brokers, 1 to 3, and a topic `t` of one partition with a replica on each: 1 leads.
    pub(super) fn of_three(overrides: &[(&str, &str)]) -> World {
        let mut world = World::started(overrides);
        for id in [2, 3] {
            world.join(id, id as u8);
        }
        world.assign("t", &[1, 2, 3]);
        assert_eq!(world.state(), (1, vec![1, 2, 3]));
        world
    }

    pub(super) fn assign(&mut self, name: &str, replicas: &[i32]) {
        let assignment = CreatableReplicaAssignment {
            broker_ids: replicas.to_vec(),
            ..Default::default()
        };
        let requested = CreatableTopic {
            assignments: vec![assignment],
            ..topic(name, -1)
        };
        assert_eq!(self.create(vec![requested])[0].1, ErrorCode::NONE);
    }

    /// Broker `id` registers as `incarnation`, and is unfenced.
    pub(super) fn join(&mut self, id: i32, incarnation: u8) {
        self.return_with(id, incarnation, true);
    }

    /// The same, after a crash that may have lost records unless `is_clean`.
    pub(super) fn return_with(&mut self, id: i32, incarnation: u8, is_clean: bool) {
        self.register(id, incarnation, is_clean);
        self.controller.unfence(NodeId(id));
        self.settle();
    }

    pub(super) fn register(&mut self, id: i32, incarnation: u8, is_clean: bool) {
        let mut registration = me(incarnation);
        if id != 1 {
            registration.node_id = NodeId(id);
            registration.log_dirs = vec![Uuid([id as u8 + 110; 16])];
        }
        self.controller.register(registration, is_clean);
        self.settle();
    }

    pub(super) fn fence(&mut self, ids: &[i32]) {
        self.controller.fence(ids.iter().copied().collect());
        self.settle();
    }

    /// Runs all queued jobs.
    pub(super) fn settle(&mut self) {
        let mutants = &mut Mutants::default();
        while let Some(records) = self
            .controller
            .resume(self.committed.offset.next(), mutants)
            .expect("nothing is missing")
        {
            self.append(records);
        }
        self.check();
    }

    pub(super) fn partition(&self) -> Partition {
        let topic = self.committed.topics.by_name("t").expect("created");
        topic.partitions[&0].clone()
    }

    /// The leader and the ISR.
    pub(super) fn state(&self) -> (i32, Vec<i32>) {
        let partition = self.partition();
        (partition.leader.0, partition.isr)
    }

    /// The proposal of a leader that has all committed metadata.
    pub(super) fn alteration(&self, isr: &[i32]) -> PartitionData {
        let partition = self.partition();
        let member = |id: &i32| BrokerState {
            broker_id: *id,
            broker_epoch: self.controller.broker_epoch(NodeId(*id)),
            ..Default::default()
        };
        PartitionData {
            leader_epoch: partition.leader_epoch.0,
            partition_epoch: partition.partition_epoch,
            new_isr_with_epochs: isr.iter().map(member).collect(),
            ..Default::default()
        }
    }

    pub(super) fn alter_as(
        &mut self,
        sender: i32,
        epoch: i64,
        proposal: PartitionData,
    ) -> ErrorCode {
        self.alter_with(sender, epoch, proposal, &mut Mutants::default())
    }

    pub(super) fn alter_with(
        &mut self,
        sender: i32,
        epoch: i64,
        proposal: PartitionData,
        mutants: &mut Mutants,
    ) -> ErrorCode {
        let request = AlterPartitionRequest {
            broker_id: sender,
            broker_epoch: epoch,
            topics: vec![TopicData {
                topic_id: self.committed.topics.id("t").expect("created"),
                partitions: vec![proposal],
                ..Default::default()
            }],
            ..Default::default()
        };
        let outcome = self.controller.alter_partition(&request, mutants);
        self.append(outcome.records);
        self.check();
        if outcome.response.error_code != ErrorCode::NONE {
            return outcome.response.error_code;
        }
        let result = &outcome.response.topics[0].partitions[0];
        if result.error_code == ErrorCode::NONE {
            let now = self.partition();
            assert_eq!((result.leader_id, &result.isr), (now.leader.0, &now.isr));
            assert_eq!(
                (result.leader_epoch, result.partition_epoch),
                (now.leader_epoch.0, now.partition_epoch)
            );
        }
        result.error_code
    }

    /// The leader proposes a new ISR.
    pub(super) fn alter_isr(&mut self, isr: &[i32]) -> ErrorCode {
        let leader = self.partition().leader;
        let epoch = self.controller.broker_epoch(leader);
        self.alter_as(leader.0, epoch, self.alteration(isr))
    }
}

#[test]
fn a_topic_gets_the_requested_replication_factor() {
    let mut world = World::of_three(&[("default.replication.factor", "2")]);
    world.create(vec![
        topic("default", 6),
        CreatableTopic {
            replication_factor: 3,
            ..topic("three", 1)
        },
    ]);
    let counts = |name: &str| -> Vec<usize> {
        let topic = world.committed.topics.by_name(name).expect("created");
        let partitions = topic.partitions.values();
        partitions
            .map(|partition| {
                assert_eq!(partition.replicas, partition.isr);
                assert_eq!(partition.directories.len(), partition.replicas.len());
                assert_eq!(partition.leader.0, partition.replicas[0]);
                partition.replicas.len()
            })
            .collect()
    };
    assert_eq!((counts("default"), counts("three")), (vec![2; 6], vec![3]));
    let four = CreatableTopic {
        replication_factor: 4,
        ..topic("four", 1)
    };
    assert_eq!(
        world.create(vec![four])[0].1,
        ErrorCode::INVALID_REPLICATION_FACTOR
    );
}

#[test]
fn another_member_of_the_isr_leads_when_the_leader_is_fenced() {
    let mut world = World::of_three(&[]);
    assert_eq!(world.alter_isr(&[1, 3]), ErrorCode::NONE);
    let before = world.partition();
    world.fence(&[1]);
    assert_eq!(world.state(), (3, vec![3]), "2 is not in sync");
    assert_eq!(
        world.partition().leader_epoch.0,
        before.leader_epoch.0 + 1,
        "fetchers of the former leader must notice"
    );
    // The last member stays: only it has everything.
    world.fence(&[3]);
    assert_eq!(world.state(), (-1, vec![3]));
    world.join(1, 11);
    assert_eq!(world.state(), (-1, vec![3]));
    world.join(3, 13);
    assert_eq!(world.state(), (3, vec![3]));
}

/// A follower that leaves the ISR is no reason for a new epoch of the leader. (KAFKA-15021.)
#[test]
fn the_leader_stays_when_a_follower_is_fenced() {
    let mut world = World::of_three(&[]);
    let before = world.partition();
    world.fence(&[2]);
    let after = world.partition();
    assert_eq!(world.state(), (1, vec![1, 3]));
    assert_eq!(after.leader_epoch, before.leader_epoch);
    assert_eq!(after.partition_epoch, before.partition_epoch + 1);
    world.join(2, 12);
    assert_eq!(world.state(), (1, vec![1, 3]), "it has to catch up first");
    assert_eq!(world.alter_isr(&[1, 2, 3]), ErrorCode::NONE);
    assert_eq!(world.state(), (1, vec![1, 2, 3]));
}

#[test]
fn any_member_of_an_isr_that_failed_together_can_lead() {
    let mut world = World::of_three(&[]);
    world.fence(&[1, 2, 3]);
    assert_eq!(world.state(), (-1, vec![1, 2, 3]));
    world.join(2, 12);
    assert_eq!(world.state(), (2, vec![2]));
}

#[test]
fn a_restarted_broker_leaves_the_isr() {
    let mut world = World::of_three(&[]);
    world.register(1, 11, true);
    assert_eq!(world.state(), (2, vec![2, 3]));
}

#[test]
fn brokers_whose_sessions_end_together_are_fenced_together() {
    let mut world = World::of_three(&[]);
    world.controller.expire_sessions(Instant(1));
    world.settle();
    assert_eq!(world.state(), (1, vec![1, 2, 3]), "each has a full session");
    let end = world.controller.next_expiry().expect("two sessions");
    world.controller.expire_sessions(end);
    world.settle();
    assert_eq!(world.state(), (1, vec![1]));
    assert!(world.committed.brokers[&2].fenced && world.committed.brokers[&3].fenced);
}

#[test]
fn a_leader_alters_the_isr_of_the_state_that_it_knows() {
    let mut world = World::of_three(&[]);
    let epoch = |world: &World, id| world.controller.broker_epoch(NodeId(id));
    let old = world.alteration(&[1, 2]);
    let from_1 = epoch(&world, 1);
    assert_eq!(
        world.alter_as(1, from_1 + 1, old.clone()),
        ErrorCode::STALE_BROKER_EPOCH
    );
    assert_eq!(
        world.alter_as(9, 0, old.clone()),
        ErrorCode::STALE_BROKER_EPOCH
    );
    let from_2 = epoch(&world, 2);
    assert_eq!(
        world.alter_as(2, from_2, old.clone()),
        ErrorCode::INVALID_REQUEST
    );
    assert_eq!(world.alter_isr(&[1, 3]), ErrorCode::NONE);
    assert_eq!(
        world.alter_as(1, from_1, old.clone()),
        ErrorCode::INVALID_UPDATE_VERSION
    );
    for (leader_epoch, partition_epoch) in [(1, 0), (0, 1)] {
        let now = world.alteration(&[1]);
        let ahead = PartitionData {
            leader_epoch: now.leader_epoch + leader_epoch,
            partition_epoch: now.partition_epoch + partition_epoch,
            ..now
        };
        assert_eq!(world.alter_as(1, from_1, ahead), ErrorCode::NOT_CONTROLLER);
    }
    for wrong in [&[][..], &[2, 3], &[1, 1], &[1, 4]] {
        assert_eq!(
            world.alter_isr(wrong),
            ErrorCode::INVALID_REQUEST,
            "{wrong:?}"
        );
    }
    let recovering = PartitionData {
        leader_recovery_state: 1,
        ..world.alteration(&[1])
    };
    assert_eq!(
        world.alter_as(1, from_1, recovering),
        ErrorCode::INVALID_REQUEST
    );
    let before = world.partition();
    assert_eq!(world.alter_isr(&[1, 3]), ErrorCode::NONE);
    assert_eq!(
        world.partition(),
        before,
        "nothing changes, nothing is written"
    );
    let new_epoch = PartitionData {
        leader_recovery_state: 1,
        ..world.alteration(&[])
    };
    let mut expected = before;
    expected.leader_epoch.0 += 1;
    expected.partition_epoch += 1;
    let repeated = new_epoch.clone();
    assert_eq!(world.alter_as(1, from_1, new_epoch), ErrorCode::NONE);
    assert_eq!(world.partition(), expected, "only the epochs rise");
    assert_eq!(
        world.alter_as(1, from_1, repeated),
        ErrorCode::FENCED_LEADER_EPOCH
    );
    world.fence(&[1]);
    assert_eq!(
        world.alter_as(1, from_1, old),
        ErrorCode::FENCED_LEADER_EPOCH
    );

    let missing = PartitionData {
        partition_index: 7,
        ..world.alteration(&[1])
    };
    let from_3 = epoch(&world, 3);
    assert_eq!(
        world.alter_as(3, from_3, missing),
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
    );
}

#[test]
fn a_fenced_or_restarted_broker_does_not_join_the_isr() {
    let mut world = World::of_three(&[]);
    let from_1 = world.controller.broker_epoch(NodeId(1));
    let known = world.alteration(&[1, 2, 3]).new_isr_with_epochs;
    world.fence(&[2]);
    assert_eq!(world.alter_isr(&[1, 2, 3]), ErrorCode::INELIGIBLE_REPLICA);
    world.join(2, 12);
    let with_stale_epoch = PartitionData {
        new_isr_with_epochs: known,
        ..world.alteration(&[])
    };
    assert_eq!(
        world.alter_as(1, from_1, with_stale_epoch.clone()),
        ErrorCode::INELIGIBLE_REPLICA
    );
    // Version 2 has no broker epochs.
    let without_epochs = PartitionData {
        new_isr: vec![1, 2, 3],
        new_isr_with_epochs: Vec::new(),
        ..with_stale_epoch.clone()
    };
    assert_eq!(world.alter_as(1, from_1, without_epochs), ErrorCode::NONE);

    world.fence(&[2]);
    world.join(2, 22);
    let with_stale_epoch = PartitionData {
        new_isr_with_epochs: with_stale_epoch.new_isr_with_epochs,
        ..world.alteration(&[])
    };
    let mutants = &mut Mutants::only(Mutant::AdmitFormerLife);
    let code = world.alter_with(1, from_1, with_stale_epoch, mutants);
    assert_eq!((code, mutants.mattered()), (ErrorCode::NONE, 1));
}

#[test]
fn a_replica_whose_directory_is_gone_does_not_join_the_isr() {
    let mut world = World::of_three(&[]);
    let (gone, left) = (world.partition().directories[1], Uuid([200; 16]));
    for (incarnation, log_dirs) in [(8, vec![gone, left]), (9, vec![left])] {
        let broker = Registration {
            node_id: NodeId(2),
            log_dirs,
            ..me(incarnation)
        };
        world.controller.register(broker, true);
        world.controller.unfence(NodeId(2));
        world.settle();
    }
    assert_eq!(world.alter_isr(&[1, 2, 3]), ErrorCode::INELIGIBLE_REPLICA);
}

#[test]
fn a_controller_that_creates_many_partitions_alters_nothing_meanwhile() {
    let mut world = World::of_three(&[]);
    world.batches_of(4);
    world.begin_to_create(vec![topic("many", 9)]);
    let first = world.controller.resume_creating().expect("a chunk");
    world.append(first);
    assert_eq!(world.alter_isr(&[1, 2]), ErrorCode::REQUEST_TIMED_OUT);
    world.controller.fence(BTreeSet::from([2]));
    world.settle();
    assert_eq!(
        world.state(),
        (1, vec![1, 2, 3]),
        "the fencing waits for the creation"
    );
    world.finish_creation();
    world.settle();
    assert_eq!(world.state(), (1, vec![1, 3]));
    assert!(world.committed.brokers[&2].fenced);
}

#[test]
fn a_new_controller_elects_where_the_former_one_could_not() {
    let mut world = World::of_three(&[]);
    world.fence(&[1, 2, 3]);
    world.controller.unfence(NodeId(2));
    let next = world.committed.offset.next();
    let unfenced = world.controller.resume(next, &mut Mutants::default());
    world.append(unfenced.expect("fine").expect("a record"));
    assert_eq!(world.state().0, -1, "it died between the two");
    let image = world.committed.clone();
    world.controller.deactivate(&image, &mut Mutants::default());
    world.controller.activate(&me(1), &[]);
    world.settle();
    assert_eq!(world.state(), (2, vec![2]));
}

/// A heartbeat of a broker that has all committed metadata.
fn heartbeat(world: &World, id: i32) -> BrokerHeartbeatRequest {
    BrokerHeartbeatRequest {
        broker_id: id,
        broker_epoch: world.controller.broker_epoch(NodeId(id)),
        current_metadata_offset: world.committed.offset.0,
        ..Default::default()
    }
}

#[test]
fn a_broker_stops_once_all_brokers_know_the_new_leaders() {
    let mut world = World::of_three(&[]);
    let now = Instant(1);
    let send = |world: &mut World, request: &BrokerHeartbeatRequest| {
        let response = world.controller.heartbeat(request, now);
        world.settle();
        assert_eq!(response.error_code, ErrorCode::NONE);
        response.should_shut_down
    };
    let (of_2, of_3) = (heartbeat(&world, 2), heartbeat(&world, 3));
    assert!(!send(&mut world, &of_2) && !send(&mut world, &of_3));
    let stop = BrokerHeartbeatRequest {
        want_shut_down: true,
        ..heartbeat(&world, 1)
    };
    assert!(!send(&mut world, &stop));
    assert_eq!(world.state(), (2, vec![2, 3]));
    assert!(
        !world.committed.brokers[&1].fenced,
        "it still serves clients"
    );
    assert_eq!(world.alter_isr(&[1, 2, 3]), ErrorCode::INELIGIBLE_REPLICA);
    assert!(
        !send(&mut world, &stop),
        "2 does not know yet that it leads"
    );
    let (of_2, of_3) = (heartbeat(&world, 2), heartbeat(&world, 3));
    send(&mut world, &of_2);
    assert!(!send(&mut world, &stop));
    send(&mut world, &of_3);
    assert!(send(&mut world, &stop));
    assert!(world.committed.brokers[&1].fenced);
    assert!(
        send(&mut world, &stop),
        "it may still stop, and stays fenced"
    );
    assert!(world.committed.brokers[&1].fenced);
}

#[test]
fn a_new_controller_lets_a_broker_hand_over_before_it_stops() {
    let mut world = World::of_three(&[]);
    let stop = BrokerHeartbeatRequest {
        want_shut_down: true,
        ..heartbeat(&world, 1)
    };
    world.controller.heartbeat(&stop, Instant(1));
    let next = world.committed.offset.next();
    let chunk = world.controller.resume(next, &mut Mutants::default());
    world.append(chunk.expect("fine").expect("it shuts down"));
    assert_eq!(
        world.state().0,
        1,
        "the controller died before others were elected"
    );
    let image = world.committed.clone();
    world.controller.deactivate(&image, &mut Mutants::default());
    world.controller.activate(&me(1), &[]);
    world.settle();
    let response = world.controller.heartbeat(&stop, Instant(2));
    assert!(!response.should_shut_down);
    world.settle();
    assert_eq!(world.state(), (2, vec![2, 3]));
}

#[test]
fn a_shutdown_does_not_overtake_a_placed_topic() {
    let mut world = World::of_three(&[]);
    world.batches_of(2);
    world.begin_to_create(vec![super::topic("u", 6)]);
    let stop = BrokerHeartbeatRequest {
        want_shut_down: true,
        ..heartbeat(&world, 1)
    };
    world.controller.heartbeat(&stop, Instant(1));
    let next = world.committed.offset.next();
    assert_eq!(
        world.controller.resume(next, &mut Mutants::default()),
        Ok(None)
    );
    world.finish_creation();
    world.settle();
    assert!(world.committed.brokers[&1].in_controlled_shutdown);
}

#[test]
fn a_broker_that_does_not_wait_is_fenced_at_once() {
    let mut world = World::of_three(&[]);
    let request = BrokerHeartbeatRequest {
        want_fence: true,
        want_shut_down: true,
        ..heartbeat(&world, 1)
    };
    assert!(
        world
            .controller
            .heartbeat(&request, Instant(1))
            .should_shut_down
    );
    world.settle();
    assert_eq!(world.state(), (2, vec![2, 3]));
    assert!(world.committed.brokers[&1].fenced);
}

#[test]
fn leaders_go_back_to_the_first_replicas() {
    for (enabled, leader) in [("true", 1), ("false", 2)] {
        let interval = ("leader.imbalance.check.interval.seconds", "60");
        let mut world = World::of_three(&[interval, ("auto.leader.rebalance.enable", enabled)]);
        world.fence(&[1]);
        world.join(1, 11);
        assert_eq!(world.alter_isr(&[1, 2, 3]), ErrorCode::NONE);
        for (second, expected) in [(1, 2), (60, 2), (61, leader)] {
            let request = heartbeat(&world, 2);
            let now = Instant(second * 1_000_000_000);
            world.controller.heartbeat(&request, now);
            world.settle();
            assert_eq!(world.state(), (expected, vec![1, 2, 3]), "after {second} s");
        }
    }
}

#[test]
fn an_unregistered_broker_is_in_no_isr() {
    let mut world = World::of_three(&[]);
    let forget = |world: &mut World| {
        let request = UnregisterBrokerRequest {
            broker_id: 1,
            ..Default::default()
        };
        let outcome = world.controller.unregister_broker(&request);
        world.append(outcome.records);
        world.check();
        outcome.response.error_code
    };
    assert_eq!(forget(&mut world), ErrorCode::NONE);
    assert_eq!(world.state(), (2, vec![2, 3]));
    assert_eq!(
        world.partition().replicas,
        [1, 2, 3],
        "until it is reassigned"
    );
    assert_eq!(forget(&mut world), ErrorCode::BROKER_ID_NOT_REGISTERED);
}

#[test]
fn an_invalid_registration_is_rejected() {
    use trialog_wire::BrokerRegistrationRequest;
    type Flaw = fn(&mut BrokerRegistrationRequest);
    let invalid = Err(ErrorCode::INVALID_REGISTRATION);
    let cases: [(Flaw, Result<(), ErrorCode>); 7] = [
        (
            |request| request.is_migrating_zk_broker = true,
            Err(ErrorCode::BROKER_ID_NOT_REGISTERED),
        ),
        (|request| request.features.clear(), invalid),
        (
            |request| {
                request
                    .features
                    .iter_mut()
                    .for_each(|feature| feature.max_supported_version = 0)
            },
            Err(ErrorCode::UNSUPPORTED_VERSION),
        ),
        (|request| request.log_dirs.push(Uuid::LOST), invalid),
        (
            |request| request.log_dirs.push(request.log_dirs[0]),
            invalid,
        ),
        (|request| request.log_dirs.extend(me(1).log_dirs), invalid),
        (|_| {}, Ok(())),
    ];
    let mut world = World::started(&[]);
    for (index, (flaw, expected)) in cases.into_iter().enumerate() {
        let broker = Registration {
            node_id: NodeId(2),
            log_dirs: vec![Uuid([112; 16])],
            ..me(2)
        };
        let mut request = broker.request("cluster");
        flaw(&mut request);
        let (controller, mutants) = (&mut world.controller, &mut Mutants::default());
        let result = controller.register_broker(&request, "cluster", Instant(1), mutants);
        assert_eq!(result, expected, "case {index}");
        world.settle();
        assert_eq!(world.committed.brokers.contains_key(&2), result.is_ok());
    }
}
