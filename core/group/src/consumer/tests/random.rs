//! Consumers join, leave and die at random, responses are lost, and the coordinator restarts after partial writes.

use super::*;

const TOPICS: [&str; 3] = ["t", "u", "v"];
const SEEDS: u64 = 5;
const STEPS: usize = 250;

/// SplitMix64.
pub(super) struct Draws(pub(super) u64);

impl Draws {
    pub(super) fn below(&mut self, end: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut bits = self.0;
        bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        usize::try_from((bits ^ (bits >> 31)) % (end as u64)).expect("small")
    }
}

#[test]
fn whatever_happens_every_partition_has_one_owner_in_the_end() {
    for seed in 0..SEEDS {
        let mut fleet = Fleet::new(&[], &[("t", 5), ("u", 3), ("v", 1)]);
        let mut draws = Draws(seed);
        for step in 0..STEPS {
            act(&mut fleet, &mut draws, step);
        }
        end(&mut fleet, seed);
    }
}

fn act(fleet: &mut Fleet, draws: &mut Draws, step: usize) {
    let alive = fleet
        .consumers
        .iter()
        .filter(|(_, consumer)| !consumer.is_dead);
    let alive: Vec<Str> = alive.map(|(id, _)| id.clone()).collect();
    let some = (!alive.is_empty()).then(|| alive[draws.below(alive.len())].clone());
    match (draws.below(20), some) {
        (0 | 1, _) if alive.len() < 8 => {
            let topics = &TOPICS[draws.below(2)..];
            fleet.join(&format!("m{step}"), topics);
        }
        (2, _) if alive.len() < 8 => {
            let instance = ["x", "y"][draws.below(2)];
            let response = fleet.start(&format!("s{step}"), Some(instance), &TOPICS);
            if response.error_code != ErrorCode::NONE {
                fleet.consumers.remove(format!("s{step}").as_str());
            }
        }
        (3, Some(id)) => {
            let is_static = fleet.consumers[&id].instance.is_some();
            fleet.leave(
                &id,
                if is_static && draws.below(2) == 0 {
                    -2
                } else {
                    -1
                },
            );
        }
        (4, Some(id)) if draws.below(3) == 0 => fleet.kill(&id),
        (5, _) => fleet.bench.restart(),
        (6 | 7, Some(id)) => fleet.beat_and_lose_response(&id),
        (8, Some(id)) => {
            // The coordinator dies after writing only a prefix of this heartbeat's records.
            let before = fleet.bench.log.len();
            fleet.beat_and_lose_response(&id);
            let written = fleet.bench.log.len() - before;
            fleet.bench.log.truncate(before + draws.below(written + 1));
            fleet.bench.restart();
        }
        (9, _) => {
            let name = TOPICS[draws.below(3)];
            let topic = fleet.bench.image.topics.by_name(name).expect("there");
            let partitions = i32::try_from(topic.partitions.len()).expect("few");
            fleet.change_topics(&[(name, partitions + 1)]);
        }
        (10, _) => fleet.round(),
        (_, Some(id)) => {
            fleet.pass(Duration::from_millis(300));
            fleet.beat(&id);
        }
        (_, None) => {}
    }
}

/// The surviving consumers send heartbeats until the group is stable. Every partition must then have an owner.
fn end(fleet: &mut Fleet, seed: u64) {
    fleet.join("last", &TOPICS);
    for _ in 0..12 {
        fleet.round();
    }
    fleet.settle();
    fleet.consumers.retain(|_, consumer| !consumer.is_dead);
    let owned = fleet
        .consumers
        .values()
        .flat_map(|consumer| &consumer.owned);
    let topics = fleet.bench.image.topics.iter();
    let partitions: usize = topics.map(|topic| topic.partitions.len()).sum();
    assert_eq!(
        owned.count(),
        partitions,
        "seed {seed}: {:?}",
        fleet.all_owned()
    );
}
