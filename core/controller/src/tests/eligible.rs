//! Eligible leader replicas (KIP-966): the replicas that may lead when the ISR is empty.

use trialog_wire::UpdateFeaturesRequest;
use trialog_wire::update_features_request::FeatureUpdateKey;

use super::*;
use crate::instrumentation::Mutant;

const ELR: &str = "eligible.leader.replicas.version";
const MINIMUM: &str = "min.insync.replicas";

impl World {
    /// Three brokers that keep eligible leader replicas, and a topic `t` with a replica on each.
    fn with_elr(minimum: &str) -> World {
        let mut world = World::of_three(&[(MINIMUM, minimum)]);
        world.set_elr(1);
        world
    }

    fn set_elr(&mut self, level: i16) {
        let update = FeatureUpdateKey {
            feature: ELR.into(),
            max_version_level: level,
            upgrade_type: if level > 0 { 1 } else { 2 },
            ..Default::default()
        };
        let request = UpdateFeaturesRequest {
            feature_updates: vec![update],
            ..Default::default()
        };
        let outcome = self
            .controller
            .update_features(&request, 2, &Default::default());
        assert_eq!(outcome.response.error_code, ErrorCode::NONE);
        self.append(outcome.records);
        self.check();
    }

    /// The leader, the ISR and the ELR.
    fn all(&self) -> (i32, Vec<i32>, Vec<i32>) {
        let partition = self.partition();
        (partition.leader.0, partition.isr, partition.elr)
    }

    fn set_minimum(&mut self, resource: Resource, value: Option<&str>) -> Result<(), ApiError> {
        self.set_minimum_with(resource, value, &mut Mutants::default())
    }

    fn set_minimum_with(
        &mut self,
        resource: Resource,
        value: Option<&str>,
        mutants: &mut Mutants,
    ) -> Result<(), ApiError> {
        let change = Change {
            name: MINIMUM.into(),
            operation: Operation::Set as i8,
            value: value.map(|value| Str::from(value.to_owned())),
        };
        let alteration = Alteration {
            resource,
            changes: vec![change],
            replaces: false,
        };
        let outcome = self
            .controller
            .alter_configs(&[&alteration], true, false, mutants);
        self.append(outcome.records);
        self.check();
        outcome.response[0].clone()
    }
}

#[test]
fn a_replica_stays_eligible_while_the_isr_is_below_the_minimum() {
    let mut world = World::with_elr("2");
    world.fence(&[3]);
    assert_eq!(
        world.all(),
        (1, vec![1, 2], vec![]),
        "1 and 2 commit without it"
    );
    world.fence(&[2]);
    assert_eq!(world.all(), (1, vec![1], vec![2]));
    world.fence(&[1]);
    assert_eq!(world.all(), (-1, vec![], vec![1, 2]));
    assert_eq!(world.partition().last_known_elr, [1]);
    world.join(3, 13);
    assert_eq!(
        world.all(),
        (-1, vec![], vec![1, 2]),
        "3 lacks what came later"
    );
    world.join(2, 12);
    assert_eq!(world.all(), (2, vec![2], vec![1]));
    assert!(world.partition().last_known_elr.is_empty());
    assert_eq!(
        world.partition().leader_recovery_state,
        0,
        "it lacks nothing"
    );
    assert_eq!(world.alter_isr(&[2, 3]), ErrorCode::NONE);
    assert_eq!(world.all(), (2, vec![2, 3], vec![]));
}

/// Fenced one after the other, only the last one would be eligible: one dead machine would keep the partition offline beside two that have
/// everything.
#[test]
fn all_are_eligible_that_are_fenced_together() {
    let mut world = World::with_elr("1");
    world.fence(&[1, 2, 3]);
    assert_eq!(world.all(), (-1, vec![], vec![1, 2, 3]));
    world.join(2, 12);
    assert_eq!(
        world.all(),
        (2, vec![2], vec![]),
        "from now on 2 commits alone, and no other replica is eligible"
    );
}

#[test]
fn a_replica_that_may_have_lost_records_is_not_eligible() {
    let mut world = World::with_elr("2");
    world.fence(&[3]);
    world.fence(&[2]);
    assert_eq!(world.all(), (1, vec![1], vec![2]));
    world.return_with(2, 12, false);
    assert_eq!(world.all(), (1, vec![1], vec![]));
    // The leader itself returns from a crash, so no replica is eligible. As the last leader it has the most records.
    world.return_with(3, 13, false);
    world.register(1, 11, false);
    assert_eq!(world.all(), (-1, vec![], vec![]));
    assert_eq!(world.partition().last_known_elr, [1]);
    world.controller.unfence(NodeId(1));
    world.settle();
    assert_eq!(world.all(), (1, vec![1], vec![]));
    assert_eq!(
        world.partition().leader_recovery_state,
        1,
        "records may be lost"
    );
    let recovered = world.alteration(&[1, 2]);
    let epoch = world.controller.broker_epoch(NodeId(1));
    assert_eq!(world.alter_as(1, epoch, recovered), ErrorCode::NONE);
    assert_eq!(world.partition().leader_recovery_state, 0);
}

#[test]
fn a_broker_that_lost_nothing_in_a_crash_stays_eligible() {
    let mut world = World::with_elr("2");
    world.fence(&[2, 3]);
    world.register(1, 11, true);
    assert_eq!(world.all(), (-1, vec![], vec![1, 2, 3]));
    world.controller.unfence(NodeId(1));
    world.settle();
    assert_eq!(world.all(), (1, vec![1], vec![2, 3]));
    assert_eq!(world.partition().leader_recovery_state, 0);
}

/// The previous broker epoch in the registration decides.
#[test]
fn a_registration_shows_whether_records_may_be_lost() {
    for is_clean in [true, false] {
        let mut world = World::with_elr("2");
        world.fence(&[1, 2, 3]);
        let epoch = world.controller.broker_epoch(NodeId(2));
        let registration = Registration {
            node_id: NodeId(2),
            log_dirs: vec![Uuid([112; 16])],
            ..me(12)
        };
        let request = trialog_wire::BrokerRegistrationRequest {
            previous_broker_epoch: if is_clean { epoch } else { -1 },
            ..registration.request("cluster")
        };
        let now = trialog_base::time::Instant(1);
        let taken = world.controller.register_broker(
            &request,
            "cluster",
            now,
            &mut trialog_base::mutant::Mutants::default(),
        );
        assert_eq!(taken, Ok(()));
        world.settle();
        let eligible = if is_clean { vec![1, 2, 3] } else { vec![1, 3] };
        assert_eq!(world.all(), (-1, vec![], eligible));
    }
}

/// A claim may skip the incarnations that were never unfenced, and no other.
#[test]
fn an_older_epoch_is_a_proof_unless_a_later_incarnation_has_served() {
    for has_served in [false, true] {
        let mut world = World::with_elr("2");
        world.fence(&[1, 2, 3]);
        let claimed = world.controller.broker_epoch(NodeId(2));
        world.register(2, 12, true);
        if has_served {
            world.controller.unfence(NodeId(2));
            world.settle();
            world.fence(&[2]);
        }
        world.register(2, 13, true);
        let controller = &world.controller;
        let known = &controller.image().brokers[&2];
        let is_proof = |epoch| controller.previous_epochs.is_proof(known, epoch);
        assert_eq!(is_proof(claimed), !has_served);
        assert!(is_proof(known.broker_epoch));
        assert!(!is_proof(claimed - 1) && !is_proof(known.broker_epoch + 1) && !is_proof(-1));
    }
}

/// A new disk replaces another, and its replicas are replicated again. A partition with no other replica restarts empty.
#[test]
fn replicas_move_to_a_replacement_disk() {
    let mut world = World::with_elr("2");
    world.assign("s", &[3]);
    let new = Uuid([200; 16]);
    let registration = Registration {
        node_id: NodeId(3),
        log_dirs: vec![new],
        ..me(13)
    };
    world.controller.register(registration, false);
    world.settle();
    let directories = |name: &str| {
        let topic = world.committed.topics.by_name(name).expect("created");
        topic.partitions[&0].directory(NodeId(3))
    };
    assert_eq!(
        (directories("t"), directories("s")),
        (Some(new), Some(Uuid::UNASSIGNED))
    );
    assert_eq!(world.all(), (1, vec![1, 2], vec![]));
    world.controller.unfence(NodeId(3));
    world.settle();
    let sole = world.committed.topics.by_name("s").expect("created");
    assert_eq!(sole.partitions[&0].leader, NodeId(3));
}

#[test]
fn the_last_leader_fills_a_new_disk_if_others_are_eligible() {
    let mut world = World::with_elr("1");
    world.fence(&[1, 2, 3]);
    assert_eq!(world.partition().last_known_elr, [1]);
    let mut wiped = me(9);
    wiped.log_dirs = vec![Uuid([200; 16])];
    world.controller.register(wiped, false);
    world.settle();
    let partition = world.partition();
    assert_eq!(partition.directories[0], Uuid([200; 16]));
    assert_eq!(
        (partition.elr, partition.last_known_elr),
        (vec![2, 3], vec![])
    );
}

#[test]
fn without_the_feature_an_unclean_broker_leaves_the_isr_to_the_others() {
    let mut world = World::of_three(&[]);
    world.fence(&[1, 2, 3]);
    world.return_with(2, 9, false);
    assert_eq!(world.state(), (-1, vec![1, 3]));
}

#[test]
fn a_new_reassignment_keeps_the_only_eligible_replica() {
    let mut world = World::with_elr("1");
    world.reassign(&[1]);
    world.reassign(&[1, 2, 3]);
    assert_eq!(world.alter_isr(&[1, 2]), ErrorCode::NONE);
    world.fence(&[1]);
    world.fence(&[2]);
    assert_eq!(world.reassign(&[1]), ErrorCode::NONE);
    assert_eq!(world.all(), (-1, vec![], vec![2]));
}

#[test]
fn a_crashed_replica_that_stays_eligible_is_a_bug() {
    let mut world = World::with_elr("2");
    world.fence(&[2, 3]);
    let registration = Registration {
        node_id: NodeId(2),
        ..me(12)
    };
    world.controller.register(registration, false);
    let mutants = &mut Mutants::only(Mutant::TrustUncleanStart);
    let next = world.committed.offset.next();
    while let Some(records) = world.controller.resume(next, mutants).expect("fine") {
        world.append(records);
    }
    assert_eq!((world.all().2, mutants.mattered()), (vec![2, 3], 1));
}

/// ISR {1}, ELR {2}, minimum 2. With a minimum of 1 the leader commits alone: 2 must not lead after it.
#[test]
fn a_new_minimum_clears_the_elr() {
    let mut world = World::with_elr("2");
    world.fence(&[2, 3]);
    assert_eq!(world.all(), (1, vec![1], vec![2, 3]));
    assert_eq!(
        world.set_minimum(Resource::topic("t".into()), Some("1")),
        Ok(())
    );
    assert_eq!(world.all(), (1, vec![1], vec![]));
    let last = world.log.last().expect("a batch");
    let ids: Vec<i16> = last.iter().map(MetadataRecord::id).collect();
    assert_eq!(ids, [4, 28], "in the same batch");
    world.fence(&[3]);
    let mutants = &mut Mutants::only(Mutant::KeepElrAtNewMinimum);
    let topic = Resource::topic("t".into());
    assert_eq!(world.set_minimum_with(topic, Some("2"), mutants), Ok(()));
    assert_eq!(mutants.mattered(), 1);
}

/// Without a leader nothing is committed, so the eligible replicas still have all committed records.
#[test]
fn a_new_minimum_keeps_the_elr_of_a_leaderless_partition() {
    let mut world = World::with_elr("2");
    world.fence(&[1, 2, 3]);
    assert_eq!(
        world.set_minimum(Resource::all_brokers(), Some("1")),
        Ok(())
    );
    assert_eq!(world.all(), (-1, vec![], vec![1, 2, 3]));
    world.join(3, 13);
    assert_eq!(world.all(), (3, vec![3], vec![]));
}

#[test]
fn all_brokers_use_one_minimum() {
    let mut world = World::of_three(&[(MINIMUM, "2")]);
    assert_eq!(world.set_minimum(Resource::broker(2), Some("3")), Ok(()));
    world.set_elr(1);
    let of = |world: &World, resource| world.committed.config(&resource).get(MINIMUM).cloned();
    assert_eq!(of(&world, Resource::all_brokers()).as_deref(), Some("2"));
    assert_eq!(of(&world, Resource::broker(2)), None);
    for (resource, value) in [
        (Resource::broker(2), Some("1")),
        (Resource::all_brokers(), None),
    ] {
        let rejected = world.set_minimum(resource, value).expect_err("one minimum");
        assert_eq!(rejected.code, ErrorCode::INVALID_CONFIG);
    }
    world.set_elr(0);
    assert_eq!(world.set_minimum(Resource::all_brokers(), None), Ok(()));
}

#[test]
fn a_new_cluster_may_begin_with_eligible_leader_replicas() {
    let config = Config::single(1, &["/a"], &[(MINIMUM, "2")]).expect("valid");
    let mut controller = Controller::new(&config);
    let levels = bootstrap(&[("metadata.version", 30), (ELR, 1)]);
    let first = controller.startup(&me(1), &levels, Offset(0), true, &mut Mutants::default());
    let first = first.expect("fine").expect("records");
    let ids: Vec<i16> = first.iter().map(|(record, _)| record.id()).collect();
    assert_eq!(ids, [23, 12, 12, 4, 4, 4, 4, 24]);
    assert_eq!(
        controller.image.config(&Resource::all_brokers())[MINIMUM],
        "2"
    );
}

/// After the feature is disabled, an existing ELR is still elected from, but no new one is kept.
#[test]
fn an_elr_from_before_a_downgrade_is_still_elected() {
    let mut world = World::with_elr("2");
    world.fence(&[1, 2, 3]);
    world.set_elr(0);
    world.join(2, 12);
    assert_eq!(world.all(), (2, vec![2], vec![]));
    world.fence(&[2]);
    assert_eq!(world.all(), (-1, vec![2], vec![]));
}

/// An event for the partition `t` on three brokers.
#[derive(Clone, Debug)]
enum Event {
    /// Fences the brokers in this bit mask.
    Fence(u8),
    /// A broker restarts, cleanly or not.
    Return(i32, bool),
    /// The leader commits a record.
    Commit,
    /// The leader takes a follower that has caught up into the ISR, or one out of it.
    Alter(i32),
    Minimum(usize),
    /// Reassigns the partition: an index into `ORDERS`, and the number of replicas.
    Reassign(usize, usize),
}

const ORDERS: [[i32; 3]; 6] = [
    [1, 2, 3],
    [1, 3, 2],
    [2, 1, 3],
    [2, 3, 1],
    [3, 1, 2],
    [3, 2, 1],
];

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        3 => (1..8_u8).prop_map(Event::Fence),
        4 => (1..4, any::<bool>()).prop_map(|(id, is_clean)| Event::Return(id, is_clean)),
        4 => Just(Event::Commit),
        4 => (1..4).prop_map(Event::Alter),
        1 => (1..4_usize).prop_map(Event::Minimum),
        1 => (0..6_usize, 1..4_usize).prop_map(|(order, count)| Event::Reassign(order, count)),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 256, failure_persistence: None, ..ProptestConfig::default() })]
    /// A leader has every committed record, or is marked as recovering.
    #[test]
    fn a_leader_has_everything_that_was_committed(events in proptest::collection::vec(event(), 1..40)) {
        let mut world = World::with_elr("2");
        let mut minimum = 2;
        let mut committed = 0;
        // How many records each broker has.
        let mut logs = BTreeMap::from([(1, 0), (2, 0), (3, 0)]);
        for (nth, event) in events.into_iter().enumerate() {
            let before = world.partition();
            let leads = before.leader != NodeId::NONE;
            match event {
                Event::Fence(bits) => {
                    let gone = (1..4).filter(|id| bits & (1 << (id - 1)) != 0);
                    world.fence(&gone.collect::<Vec<_>>());
                }
                Event::Return(id, is_clean) => {
                    if !is_clean {
                        logs.insert(id, 0);
                    }
                    world.return_with(id, nth as u8 + 20, is_clean);
                }
                Event::Commit if leads && before.isr.len() >= minimum.min(before.replicas.len()) => {
                    committed = logs[&before.leader.0] + 1;
                    logs.extend(before.isr.iter().map(|id| (*id, committed)));
                }
                Event::Alter(id) if leads && id != before.leader.0 => {
                    let mut isr = before.isr.clone();
                    match isr.iter().position(|member| *member == id) {
                        Some(at) => drop(isr.remove(at)),
                        None => isr.push(id),
                    }
                    let code = world.alter_isr(&isr);
                    let is_taken = [ErrorCode::NONE, ErrorCode::NEW_LEADER_ELECTED].contains(&code);
                    if is_taken && isr.contains(&id) {
                        logs.insert(id, logs[&before.leader.0]);
                    }
                }
                Event::Minimum(value) => {
                    minimum = value;
                    let set = world.set_minimum(Resource::topic("t".into()), Some(&value.to_string()));
                    prop_assert_eq!(set, Ok(()));
                }
                Event::Reassign(order, count) => {
                    prop_assert_eq!(world.reassign(&ORDERS[order][..count]), ErrorCode::NONE);
                }
                Event::Commit | Event::Alter(_) => {}
            }
            let after = world.partition();
            for (_, log) in logs.iter_mut().filter(|(id, _)| !after.replicas.contains(id)) {
                *log = 0;
            }
            let leader = after.leader.0;
            if leader != -1 {
                let is_new = after.leader_epoch != before.leader_epoch;
                if is_new && after.leader_recovery_state == 1 {
                    committed = committed.min(logs[&leader]);
                }
                prop_assert!(logs[&leader] >= committed, "{after:?}");
                prop_assert!(after.isr.contains(&leader) && after.last_known_elr.is_empty());
                let alive = |id: &i32| world.committed.is_active(*id);
                prop_assert!(after.isr.iter().all(alive), "{after:?}");
            }
            prop_assert!(after.isr.iter().all(|id| !after.elr.contains(id)));
            let minimum = minimum.min(after.replicas.len());
            prop_assert!(after.isr.len() < minimum || after.elr.is_empty());
        }
    }
}

#[test]
fn a_cancellation_without_an_original_replica_in_sync_elects_an_eligible_one() {
    let mut world = World::with_elr("2");
    world.join(4, 4);
    world.join(5, 5);
    world.allow_unclean("true");
    world.reassign(&[4, 5]);
    assert_eq!(world.alter_isr(&[1, 2, 4]), ErrorCode::NONE);
    world.fence(&[1]);
    assert_eq!(world.alter_isr(&[4]), ErrorCode::NONE);
    assert_eq!(world.all(), (4, vec![4], vec![2]));
    assert_eq!(world.reassign_with(None, true), ErrorCode::NONE);
    assert_eq!(world.all(), (2, vec![2], vec![]));
    assert_eq!(world.partition().leader_recovery_state, 0);
}
