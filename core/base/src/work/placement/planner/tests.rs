//! Compares the planner with an exhaustive search on small random clusters, and checks a few larger cases.

use super::*;

struct Case {
    brokers: BTreeMap<i32, Broker>,
    partitions: Vec<Partition>,
    goal: Goal,
}

/// Pairs of replicas in one rack, the sum of squared loads, and moves.
type Score = (usize, usize, usize);

fn broker(rack: Option<usize>, state: State) -> Broker {
    Broker {
        rack: rack.map(|rack| rack.to_string()),
        state,
        free_bytes: None,
    }
}

fn partition(topic: &'static str, index: usize, replicas: Vec<i32>) -> Partition {
    Partition {
        name: TopicPartition::new(&topic.into(), index as i32),
        leader: Some(replicas[0]),
        replicas,
        bytes: 0,
    }
}

impl Case {
    fn random(seed: u64) -> Case {
        let mut draws = 0;
        let mut below = |bound: usize| {
            draws += 1;
            crate::rng::keyed(seed, 0, [draws]) as usize % bound
        };
        let (count, racks) = (2 + below(4), below(4));
        let mut brokers = BTreeMap::new();
        for id in 0..count as i32 {
            let states = [State::Cordoned, State::Fenced];
            let state = states.get(below(14)).copied().unwrap_or(State::Active);
            brokers.insert(id, broker((racks > 0).then(|| below(racks)), state));
        }
        let mut partitions = Vec::new();
        // Often only some brokers have replicas, as after the cluster has grown.
        let used = count.min(2 + below(5));
        for index in 0..1 + below(5) {
            let mut free = Vec::from_iter(0..used as i32);
            let replicas = (0..1 + below(used.min(3))).map(|_| free.remove(below(free.len())));
            let topic = if index < 2 { "a" } else { "b" };
            partitions.push(partition(topic, index, replicas.collect()));
        }
        let goal = match below(3) {
            0 => Goal::Drain {
                brokers: (0..1 + below(2)).map(|_| below(count) as i32).collect(),
                may_lower: below(2) == 0,
            },
            kind => Goal::Rebalance {
                replication_factor: (kind == 1).then(|| 1 + below(4)),
            },
        };
        Case {
            brokers,
            partitions,
            goal,
        }
    }

    fn assign(&self) -> Result<Vec<Vec<i32>>, TooFewBrokers> {
        assign(&self.brokers, &self.partitions, &self.goal)
    }

    fn is_target(&self, id: i32) -> bool {
        self.brokers[&id].state == State::Active && !self.goal.drains(id)
    }

    fn is_pinned(&self, old: &[i32]) -> bool {
        let pins = |id: &i32| self.brokers[id].state == State::Cordoned && !self.goal.drains(*id);
        old.iter().any(pins)
    }

    /// Every replica set that the documented rules allow for a partition.
    fn allowed(&self, old: &[i32]) -> Vec<Vec<i32>> {
        let unchanged = vec![Vec::from_iter(BTreeSet::from_iter(old.iter().copied()))];
        if self.is_pinned(old) {
            return unchanged;
        }
        let ids = 0..self.brokers.len() as i32;
        let subset = |bits: u32| Vec::from_iter(ids.clone().filter(|id| (bits >> id) & 1 == 1));
        let mut sets = Vec::from_iter((1..1 << ids.len()).map(subset));
        sets.retain(|set| set.iter().all(|id| old.contains(id) || self.is_target(*id)));
        match &self.goal {
            Goal::Reassign { .. } => unreachable!("no case has this goal"),
            Goal::Drain { brokers, may_lower } => {
                sets.retain(|set| set.iter().all(|id| !brokers.contains(id)));
                sets.retain(|set| {
                    old.iter()
                        .all(|id| set.contains(id) || brokers.contains(id))
                });
                let largest = sets.iter().map(Vec::len).max().unwrap_or(0);
                let lowest = if *may_lower { largest } else { old.len() };
                sets.retain(|set| set.len() == old.len().min(lowest));
            }
            Goal::Rebalance { replication_factor } => {
                let count = replication_factor.unwrap_or(old.len());
                let mut by_health = old.to_vec();
                by_health.sort_by_key(|id| self.brokers[id].state);
                let (kept, dropped) = by_health.split_at(count.min(old.len()));
                sets.retain(|set| {
                    let is_free = |id: &i32| self.is_target(*id);
                    set.len() == count
                        && kept.iter().all(|id| is_free(id) || set.contains(id))
                        && dropped.iter().all(|id| is_free(id) || !set.contains(id))
                });
            }
        }
        let is_fenced = |id: &i32| self.brokers[id].state == State::Fenced;
        let never_ends = |set: &Vec<i32>| set.len() < old.len() && set.iter().any(is_fenced);
        if sets.iter().any(never_ends) {
            unchanged
        } else {
            sets
        }
    }

    /// Every preferred leader that the rules allow among the `new` replicas.
    fn allowed_leaders(&self, old: &[i32], new: &[i32]) -> Vec<Vec<i32>> {
        let (is_pinned, old) = (self.is_pinned(old), old[0]);
        let is_drain = matches!(self.goal, Goal::Drain { .. });
        if new.contains(&old) && (is_drain || is_pinned || !self.is_target(old)) {
            return vec![vec![old]];
        }
        let targets = Vec::from_iter(new.iter().filter(|id| self.is_target(**id)));
        match targets.is_empty() {
            true => vec![vec![new[0]]],
            false => targets.into_iter().map(|id| vec![*id]).collect(),
        }
    }

    fn score(&self, old: &[&[i32]], new: &[&[i32]]) -> Score {
        let (mut shared_racks, mut loads, mut moves) = (0, [0; 5], 0);
        for (old, new) in old.iter().zip(new) {
            for (position, id) in new.iter().enumerate() {
                let same_rack = |other: &&i32| self.brokers[*other].rack == self.brokers[id].rack;
                shared_racks += new[..position].iter().filter(same_rack).count();
                loads[*id as usize] += 1;
                moves += usize::from(!old.contains(id));
            }
        }
        let squares = loads.iter().map(|load| load * load);
        (shared_racks, squares.sum(), moves)
    }

    /// Asserts that each of `new` is among its `choices`, and that no combination of them scores better.
    fn assert_optimal(&self, seed: u64, old: &[&[i32]], new: &[&[i32]], choices: &[Vec<Vec<i32>>]) {
        for (new, choices) in new.iter().zip(choices) {
            let mut sorted = new.to_vec();
            sorted.sort();
            assert!(choices.contains(&sorted), "seed {seed}: {new:?}");
        }
        let combinations: usize = choices.iter().map(Vec::len).product();
        let scores = (0..combinations).map(|mut number| {
            let combination = choices.iter().map(|sets| {
                let set = &sets[number % sets.len()];
                number /= sets.len();
                set.as_slice()
            });
            self.score(old, &Vec::from_iter(combination))
        });
        let score = self.score(old, new);
        assert_eq!(Some(score), scores.min(), "seed {seed}: {old:?} {new:?}");
    }
}

#[test]
fn plans_equal_the_optimum_of_an_exhaustive_search() {
    let (mut rejected, mut changed) = (0, 0);
    for seed in 0..600 {
        let mut case = Case::random(seed);
        let old = Vec::from_iter(case.partitions.iter().map(|old| old.replicas.as_slice()));
        let choices = Vec::from_iter(old.iter().map(|old| case.allowed(old)));
        let Ok(plan) = case.assign() else {
            assert!(choices.iter().any(Vec::is_empty), "seed {seed}");
            rejected += 1;
            continue;
        };
        let new = Vec::from_iter(plan.iter().map(Vec::as_slice));
        changed += usize::from(new != old);
        case.assert_optimal(seed, &old, &new, &choices);

        let pairs = old.iter().zip(&new);
        let choices = Vec::from_iter(pairs.map(|(old, new)| case.allowed_leaders(old, new)));
        let [old, new] = [old, new].map(|sets| Vec::from_iter(sets.iter().map(|set| &set[..1])));
        case.assert_optimal(seed, &old, &new, &choices);

        for (partition, replicas) in case.partitions.iter_mut().zip(&plan) {
            partition.replicas = replicas.clone();
        }
        assert_eq!(case.assign().unwrap(), plan, "seed {seed}: a second run");
    }
    assert!(rejected > 30 && changed > 150, "{rejected}, {changed}");
}

#[test]
fn a_grown_cluster_gets_an_even_share_of_each_topic() {
    let topics = [("__consumer_offsets", 50), ("large", 3000), ("small", 10)];
    let partitions = topics.iter().flat_map(|&(topic, count)| {
        let replicas = |index: usize| (0..3).map(|nth| (index as i32 + nth) % 3).collect();
        (0..count).map(move |index| partition(topic, index, replicas(index)))
    });
    let case = Case {
        brokers: (0..5).map(|id| (id, broker(None, State::Active))).collect(),
        partitions: partitions.collect(),
        goal: Goal::Rebalance {
            replication_factor: None,
        },
    };
    let plan = case.assign().unwrap();
    for id in 0..5 {
        let replicas = |sets: &[Vec<i32>]| sets.iter().filter(|set| set.contains(&id)).count();
        assert_eq!(replicas(&plan), 3060 * 3 / 5);
        assert_eq!(plan.iter().filter(|set| set[0] == id).count(), 3060 / 5);
        let (offsets, small) = (replicas(&plan[..50]), replicas(&plan[3050..]));
        assert!(offsets.abs_diff(30) <= 3, "{offsets} on broker {id}");
        assert!(small.abs_diff(6) <= 2, "{small} on broker {id}");
    }
}

#[test]
fn partitions_without_a_leader_or_on_an_unregistered_broker_stay() {
    let states = [
        State::Active,
        State::Active,
        State::Active,
        State::Unregistered,
    ];
    let mut case = Case {
        brokers: (0..).zip(states.map(|state| broker(None, state))).collect(),
        partitions: vec![partition("t", 0, vec![0]), partition("t", 1, vec![0, 3])],
        goal: Goal::Rebalance {
            replication_factor: Some(3),
        },
    };
    case.partitions[0].leader = None;
    assert_eq!(case.assign().unwrap(), [vec![0], vec![0, 3]]);
    case.goal = Goal::Drain {
        brokers: [3].into(),
        may_lower: false,
    };
    assert_eq!(case.assign().unwrap(), [vec![0], vec![0, 1]]);
}

#[test]
fn a_partition_does_not_shrink_to_replicas_that_include_a_fenced_one() {
    let states = [State::Active, State::Active, State::Fenced];
    let drain = |brokers: &[i32]| Goal::Drain {
        brokers: brokers.iter().copied().collect(),
        may_lower: true,
    };
    let mut case = Case {
        brokers: (0..).zip(states.map(|state| broker(None, state))).collect(),
        partitions: vec![partition("t", 0, vec![0, 1, 2])],
        goal: drain(&[0]),
    };
    assert_eq!(case.assign().unwrap(), [[0, 1, 2]]);
    case.goal = drain(&[0, 2]);
    assert_eq!(case.assign().unwrap(), [[1]]);
}
