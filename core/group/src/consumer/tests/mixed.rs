//! Consumers of both protocols join, leave and die, and the coordinator restarts. The group changes its type at arbitrary moments.

use super::random::Draws;
use super::*;

const SEEDS: u64 = 20;
const STEPS: usize = 150;

#[test]
fn every_partition_ends_with_one_owner_with_mixed_protocols() {
    let mut moves = 0;
    for seed in 0..SEEDS {
        let mut fleet = Fleet::new(&[], &[("t", 6)]);
        let mut draws = Draws(seed);
        for step in 0..STEPS {
            let before = fleet.kind();
            // Member names contain the seed and step, to locate a failure.
            act(&mut fleet, &mut draws, &format!("{seed}-{step}"));
            moves += usize::from(before != fleet.kind());
        }
        fleet.consumers.retain(|_, consumer| !consumer.is_dead);
        fleet.classics.retain(|_, consumer| !consumer.is_dead);
        fleet.join("last", &["t"]);
        fleet.settle_all();
    }
    assert!(moves > 100, "only {moves} moves between the protocols");
}

fn act(fleet: &mut Fleet, draws: &mut Draws, step: &str) {
    let consumers = fleet
        .consumers
        .iter()
        .filter(|(_, consumer)| !consumer.is_dead);
    let consumers: Vec<Str> = consumers.map(|(id, _)| id.clone()).collect();
    let classics = fleet
        .classics
        .iter()
        .filter(|(_, consumer)| !consumer.is_dead);
    let classics: Vec<Str> = classics.map(|(name, _)| name.clone()).collect();
    let some = |draws: &mut Draws, of: &[Str]| Some(of.get(draws.below(of.len().max(1)))?.clone());
    let (consumer, classic) = (some(draws, &consumers), some(draws, &classics));
    match (draws.below(16), consumer, classic) {
        (0, ..) if consumers.len() < 3 => {
            fleet.join(&format!("m{step}"), &["t"]);
        }
        (1, ..) if classics.len() < 3 => {
            // Only eager consumers: a cooperative one could keep partitions that a group in mid-rebalance has no record of. Kafka has the same
            // gap.
            fleet.start_classic(&format!("c{step}"), None, true, &["t"]);
        }
        (2 | 3, Some(id), _) => {
            fleet.leave(&id, -1);
        }
        (4, _, Some(name)) if fleet.classics[&name].pending.is_none() => fleet.leave_classic(&name),
        (5, Some(id), _) if draws.below(4) == 0 => fleet.kill(&id),
        (5, _, Some(name)) if draws.below(4) == 0 => {
            fleet.classics.get_mut(&name).expect("there").is_dead = true;
        }
        (6, ..) if draws.below(3) == 0 => fleet.restart(),
        (7 | 8, ..) => fleet.round(),
        (9..=12, Some(id), _) => {
            fleet.pass(Duration::from_millis(300));
            fleet.beat(&id);
        }
        (_, _, Some(name)) => {
            fleet.pass(Duration::from_millis(300));
            fleet.act(&name);
        }
        _ => {}
    }
}
