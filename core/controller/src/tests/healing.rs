//! Self-healing: the moves that the controller starts, holds back and cancels.

mod fixture;

use trialog_base::event::MoveStage::{Completed, SourceReturned, Started, Superseded, TargetDead};
use trialog_base::rng::{keyed, scale};
use trialog_extension::balance::{Obstacle, State};
use trialog_wire::UnregisterBrokerRequest;

use self::fixture::{DELAY, Fixture};
use super::configs::alteration;
use super::*;

const NO_THROTTLES: [&str; 0] = [];

/// Replaces dead brokers, and has the topic `t` of one partition on brokers 1 to 3.
fn with_one_partition(racks: &str) -> Fixture {
    let mut cluster = Fixture::new("dead-brokers", racks);
    cluster.world.assign("t", &[1, 2, 3]);
    cluster
}

fn create(cluster: &mut Fixture, name: &str, partitions: i32, replication_factor: i16) {
    let requested = CreatableTopic {
        replication_factor,
        ..topic(name, partitions)
    };
    assert_eq!(cluster.world.create(vec![requested])[0].1, ErrorCode::NONE);
}

#[test]
fn a_broker_is_dead_only_after_an_uninterrupted_delay() {
    let mut cluster = with_one_partition("aaaa");
    for _ in 0..3 {
        cluster.world.fence(&[3]);
        cluster.run_for(DELAY / 2);
        assert_eq!(cluster.obstacles(), [Obstacle::NotDeadYet]);
        cluster.unfence(3);
    }
    cluster.kill(&[3]);
    cluster.converge();
    assert_eq!(cluster.assignment(), [[1, 2, 4]]);
    assert_eq!(cluster.stages, [Started, Completed]);
}

#[test]
fn two_of_six_brokers_are_an_outage_and_the_last_to_return_gets_the_full_delay() {
    let mut cluster = with_one_partition("aaaaaa");
    cluster.kill(&[2, 3]);
    assert_eq!(cluster.obstacles(), [Obstacle::Outage]);
    cluster.unfence(2);
    cluster.run_for(DELAY / 2);
    assert_eq!(cluster.obstacles(), [Obstacle::NotDeadYet]);
    cluster.run_for(DELAY);
    assert_eq!(cluster.stages, [Started]);
}

#[test]
fn two_of_seven_brokers_are_replaced_one_after_the_other() {
    let mut cluster = with_one_partition("aaaaaaa");
    cluster.kill(&[2, 3]);
    cluster.converge();
    assert_eq!(cluster.stages, [Started, Completed, Started, Completed]);
    assert_eq!(cluster.world.partition().isr.len(), 3);
}

#[test]
fn a_replacement_waits_for_a_target_that_keeps_the_racks() {
    let mut cluster = with_one_partition("abc");
    cluster.kill(&[3]);
    assert_eq!(cluster.obstacles(), [Obstacle::NoTarget]);
    cluster.join(4, 'a');
    cluster.converge();
    assert_eq!(cluster.obstacles(), [Obstacle::Racks]);
    assert_eq!(cluster.assignment(), [[1, 2, 3]]);
    cluster.join(5, 'c');
    cluster.converge();
    assert_eq!(cluster.assignment(), [[1, 2, 5]]);
}

#[test]
fn a_partition_without_a_leader_stays() {
    let mut cluster = with_one_partition("aaaa");
    assert_eq!(cluster.world.alter_isr(&[1]), ErrorCode::NONE);
    cluster.kill(&[1]);
    assert_eq!(cluster.obstacles(), [Obstacle::NoLeader]);
    assert_eq!(cluster.world.state(), (-1, vec![1]));
}

#[test]
fn no_unclean_election_picks_the_incomplete_target() {
    let mut cluster = with_one_partition("aaaa");
    cluster.set(
        &Resource::topic("t".into()),
        "unclean.leader.election.enable",
        "true",
    );
    cluster.kill(&[3]);
    assert_eq!(cluster.stages, [Started]);
    cluster.world.fence(&[1, 2]);
    assert_eq!(cluster.world.state().0, -1);
    cluster.unfence(2);
    assert_eq!(cluster.world.state().0, 2);
}

#[test]
fn a_replacement_does_not_wait_for_slow_moves_to_a_new_broker() {
    let mut cluster = Fixture::new("dead-brokers,new-brokers", "aaa");
    create(&mut cluster, "t", 12, 3);
    cluster.join(4, 'a');
    cluster.run_for(DELAY);
    assert_eq!(cluster.running().len(), 4);
    cluster.kill(&[3]);
    assert_eq!(cluster.running().len(), 8);
}

#[test]
fn an_unregistered_broker_is_replaced() {
    let mut cluster = with_one_partition("aaaa");
    let request = UnregisterBrokerRequest {
        broker_id: 3,
        ..Default::default()
    };
    let outcome = cluster.world.controller.unregister_broker(&request);
    cluster.world.append(outcome.records);
    cluster.converge();
    assert_eq!(cluster.assignment(), [[1, 2, 4]]);
    assert_eq!(cluster.throttles(), NO_THROTTLES);
}

#[test]
fn a_pause_expires() {
    let mut cluster = with_one_partition("aaaa");
    let end = (3 * DELAY).as_millis().to_string();
    cluster.set(
        &Resource::all_brokers(),
        "trialog.balance.pause.until",
        &end,
    );
    cluster.kill(&[3]);
    assert_eq!(cluster.obstacles(), [Obstacle::Paused]);
    cluster.run_for(2 * DELAY);
    assert_eq!(cluster.stages, [Started]);
}

#[test]
fn a_cancellation_restores_the_order_of_the_replicas() {
    let mut cluster = with_one_partition("aaaa");
    cluster.kill(&[1]);
    assert_eq!(cluster.world.partition().replicas.last(), Some(&1));
    cluster.unfence(1);
    cluster.run_for(DELAY);
    assert_eq!(cluster.stages, [Started], "the source is not in sync yet");
    assert_eq!(cluster.world.alter_isr(&[1, 2, 3]), ErrorCode::NONE);
    cluster.run_for(DELAY);
    assert_eq!(cluster.stages, [Started, SourceReturned]);
    assert_eq!(cluster.assignment(), [[1, 2, 3]]);
    assert_eq!(cluster.throttles(), NO_THROTTLES);
}

#[test]
fn another_target_follows_a_dead_one() {
    let mut cluster = with_one_partition("aaaaaaa");
    cluster.kill(&[3]);
    let target = cluster.running()[0].added().expect("a target");
    cluster.kill(&[target]);
    cluster.converge();
    assert_eq!(cluster.stages, [Started, TargetDead, Started, Completed]);
}

#[test]
fn a_new_controller_continues_the_moves_and_removes_their_throttles() {
    let mut cluster = Fixture::new("new-brokers", "aaa");
    create(&mut cluster, "t", 12, 3);
    cluster.join(4, 'a');
    cluster.run_for(DELAY);
    let running = cluster.running();
    assert_eq!(running.len(), 4, "trialog.balance.moves.per.broker");
    cluster.fail_over();
    cluster.run_for(DELAY);
    assert_eq!(cluster.running(), running);
    cluster.converge();
    assert_eq!([1, 2, 3, 4].map(|id| cluster.count_replicas(id)), [9; 4]);
    assert_eq!(cluster.throttles(), NO_THROTTLES);
}

#[test]
fn the_move_of_an_operator_ends_first() {
    let mut cluster = with_one_partition("aaaa");
    assert_eq!(cluster.world.reassign(&[1, 3, 4]), ErrorCode::NONE);
    cluster.kill(&[3]);
    assert_eq!(cluster.obstacles(), [Obstacle::Operator]);
    assert_eq!(cluster.assignment(), [[1, 3, 4, 2]]);
    assert_eq!(cluster.throttles(), NO_THROTTLES);
    cluster.converge();
    assert_eq!(cluster.assignment(), [[1, 4, 2]]);
}

#[test]
fn an_operator_supersedes_a_move() {
    let mut cluster = with_one_partition("aaaa");
    cluster.kill(&[3]);
    cluster.join(5, 'a');
    assert_eq!(cluster.world.reassign(&[1, 2, 5]), ErrorCode::NONE);
    cluster.run_for(2 * DELAY);
    assert_eq!(cluster.stages, [Started, Superseded]);
    assert_eq!(cluster.assignment(), [[1, 2, 5, 3]]);
    assert_eq!(cluster.throttles(), NO_THROTTLES);
}

#[test]
fn the_throttles_of_an_operator_stay() {
    let mut cluster = with_one_partition("aaaa");
    cluster.set(&Resource::all_brokers(), "trialog.balance.rate", "50");
    cluster.set(
        &Resource::broker(1),
        "follower.replication.throttled.rate",
        "70",
    );
    let resource = Resource::topic("t".into());
    cluster.set(&resource, "leader.replication.throttled.replicas", "*");
    cluster.set(&resource, "follower.replication.throttled.replicas", "0:4");
    let before = cluster.throttles();
    cluster.kill(&[3]);
    let during = cluster.throttles();
    for expected in [
        "1 follower 70",
        "4 follower 0050",
        "t leader *",
        "t follower 0:4,000:4",
    ] {
        assert!(
            during.contains(&expected.to_owned()),
            "{expected}: {during:?}"
        );
    }
    cluster.converge();
    assert_eq!(cluster.throttles(), before);
}

#[test]
fn no_request_changes_the_state() {
    let mut cluster = with_one_partition("aaaa");
    cluster.kill(&[3]);
    let before = cluster.world.committed.balance_state();
    for operation in [Operation::Set, Operation::Delete] {
        let change = alteration(
            Resource::BROKER,
            "",
            &[("trialog.balance.state", operation, "dead=1")],
        );
        let result = cluster.world.alter(&change).map_err(|(code, _)| code);
        assert_eq!(result, Err(ErrorCode::INVALID_CONFIG));
    }
    let reset = Alteration {
        replaces: true,
        ..alteration(
            Resource::BROKER,
            "",
            &[("trialog.balance", Operation::Set, "")],
        )
    };
    cluster.world.alter(&reset).expect("a valid request");
    assert_eq!(cluster.world.committed.balance_state(), before);

    // The reset has turned self-healing off. Its last move still ends, and leaves nothing behind.
    cluster.converge();
    assert_eq!(cluster.stages, [Started, Completed]);
    assert_eq!(cluster.world.committed.balance_state(), State::default());
    assert_eq!(cluster.throttles(), NO_THROTTLES);
}

#[test]
fn random_clusters_converge_and_then_stay_still() {
    for seed in 0..24 {
        let mut draws = 0;
        let mut below = |bound: i32| {
            draws += 1;
            scale(keyed(seed, 0, [draws]), bound as u64) as i32
        };
        let racks = 1 + below(3);
        let rack_of = |id: i32| char::from(b'a' + (id % racks) as u8);
        let mut brokers = 4 + below(3);
        let letters = String::from_iter((1..=brokers).map(rack_of));
        let mut cluster = Fixture::new("dead-brokers,new-brokers", &letters);
        for name in ["a", "b", "c"] {
            create(&mut cluster, name, 2 + below(6), 2 + below(2) as i16);
        }
        let before = cluster.assignment();

        for _ in 0..6 {
            let id = 1 + below(brokers);
            match below(5) {
                0 => {
                    brokers += 1;
                    cluster.join(brokers, rack_of(brokers));
                }
                1 => cluster.fail_over(),
                2 => cluster.catch_up(),
                _ if cluster.world.committed.is_unfenced(id) => cluster.world.fence(&[id]),
                _ => cluster.unfence(id),
            }
            cluster.run_for(DELAY / 10 * below(20) as u32);
        }
        for id in 1..=brokers {
            if !cluster.world.committed.is_unfenced(id) {
                cluster.unfence(id);
            }
        }
        cluster.catch_up();
        let dead = 1 + below(brokers);
        cluster.kill(&[dead]);
        cluster.converge();

        assert_healed(&cluster, &before, dead, seed);
        if racks == 1 {
            let empty = (1..=brokers).filter(|id| cluster.count_replicas(*id) == 0);
            assert_eq!(Vec::from_iter(empty), [dead], "seed {seed}");
        }
        // A new controller plans from the start.
        cluster.stages.clear();
        cluster.fail_over();
        cluster.converge();
        assert!(
            cluster.stages.is_empty(),
            "seed {seed}: {:?}",
            cluster.stages
        );
    }
}

/// A replica may stay on the dead broker only if every replacement would span fewer racks.
fn assert_healed(cluster: &Fixture, before: &[Vec<i32>], dead: i32, seed: u64) {
    assert!(cluster.running().is_empty(), "seed {seed}");
    assert_eq!(cluster.throttles(), NO_THROTTLES, "seed {seed}");
    for (old, new) in before.iter().zip(cluster.assignment()) {
        let context = format!("seed {seed}: {old:?} became {new:?}, and {dead} is dead");
        let racks = cluster.count_racks(&new);
        assert_eq!(new.len(), old.len(), "{context}");
        assert!(racks >= cluster.count_racks(old), "{context}");
        let Some(position) = new.iter().position(|id| *id == dead) else {
            continue;
        };
        let brokers = cluster.world.committed.brokers.keys();
        for target in brokers.filter(|id| !new.contains(id)) {
            let mut replaced = new.clone();
            replaced[position] = *target;
            assert!(cluster.count_racks(&replaced) < racks, "{context}");
        }
    }
}
