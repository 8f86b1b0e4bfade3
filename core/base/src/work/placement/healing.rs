//! Plans the moves of self-healing: a drain of the dead brokers and log directories, and a
//! rebalance for new brokers.
//!
//! The plan follows from the present state alone, so no failure can be missed. Each partition that
//! should move gets either its next [`Move`] or an [`Obstacle`].

use std::collections::{BTreeMap, BTreeSet};

use trialog_extension::balance::{Move, Obstacle, Reason, Waiting};
use trialog_wire::ids::Uuid;

use super::TopicPartition;
use super::planner::{self, Goal};
use crate::collect::{map_of, set_of};

/// A plan lists at most this many moves, and counts the others as queued.
const MOVES_MAX: usize = 5_000;
/// A broker is new if it lacks more than this part of its share. The placement of new topics
/// leaves smaller differences, which are not worth any copying.
const TOLERANCE_PERCENT: usize = 10;

/// The input of [`plan`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cluster {
    /// The brokers and settings.
    pub conditions: Conditions,
    /// See [`State::is_rebalancing`](trialog_extension::balance::State::is_rebalancing).
    pub is_rebalancing: bool,
    /// Those of one topic are adjacent.
    pub partitions: Vec<Partition>,
}

/// A plan is valid only while these stay the same.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Conditions {
    /// The kinds of moves to plan.
    pub enabled: BTreeSet<Reason>,
    /// All that are registered or have replicas.
    pub brokers: BTreeMap<i32, Broker>,
    /// The log directories with replicas that have been offline for `trialog.balance.delay.ms`.
    pub dead_directories: BTreeSet<Uuid>,
    /// `trialog.balance.pause.until` is in the future.
    pub is_paused: bool,
    /// An operator's reassignment runs, or has ended recently.
    pub is_operator_busy: bool,
}

/// A broker that is registered or has replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broker {
    /// Brokers without a rack share one.
    pub rack: Option<String>,
    /// The rack of an unregistered broker is unknown.
    pub is_registered: bool,
    /// Whether it runs.
    pub health: Health,
    /// It is registered, and neither cordoned, excluded nor full.
    pub is_open: bool,
    /// A partition names it.
    pub has_replicas: bool,
}

/// Whether a broker runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Health {
    /// It can lead.
    Up,
    /// It is fenced, unregistered or shutting down.
    Down,
    /// It has been fenced or unregistered for `trialog.balance.delay.ms`.
    Dead,
}

/// A partition, as it will be after its reassignment in progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Partition {
    /// Its name.
    pub name: TopicPartition,
    /// The id of its topic.
    pub topic_id: Uuid,
    /// Never empty.
    pub replicas: Vec<i32>,
    /// The replicas in failed log directories, each as its broker and that directory.
    pub failed: Vec<(i32, Uuid)>,
    /// The size of its ISR, or 0 without a leader.
    pub in_sync: usize,
    /// `min.insync.replicas`.
    pub min_in_sync: usize,
    /// The owner of its reassignment in progress.
    pub mover: Option<Mover>,
}

/// The owner of a reassignment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mover {
    /// Self-healing has started it.
    Controller(Reason),
    /// A request has started it.
    Operator,
}

/// The result of [`plan`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// The moves that may start, the most urgent first.
    pub moves: Vec<Move>,
    /// The others.
    pub waiting: Vec<Waiting>,
}

/// Plans the enabled kinds of moves.
#[must_use]
pub fn plan(cluster: &Cluster) -> Plan {
    let mut plan = Plan::default();
    if cluster.conditions.enabled.contains(&Reason::DeadBroker) {
        cluster.replace_dead(&mut plan);
    }
    if cluster.conditions.enabled.contains(&Reason::NewBroker) {
        cluster.fill_new(&mut plan);
    }
    plan
}

impl Conditions {
    /// Whether several brokers are down, and make up a third of all or more. That is more likely a
    /// failure of the network or of a zone, and the others could not hold their data. A broker that
    /// has been replaced already, or that an operator has unregistered, does not count.
    #[must_use]
    pub fn is_outage(&self) -> bool {
        let all = || self.brokers.values();
        let up = all().filter(|each| each.health == Health::Up).count();
        let down = all()
            .filter(|each| each.health != Health::Up && each.has_replicas && each.is_registered)
            .count();
        down >= 2 && 3 * down >= up + down
    }

    /// The obstacle of all moves.
    #[must_use]
    pub fn obstacle(&self) -> Option<Obstacle> {
        first_of([
            (self.is_paused, Obstacle::Paused),
            (self.is_outage(), Obstacle::Outage),
        ])
    }

    /// The brokers in this state that have replicas.
    #[must_use]
    pub fn with_replicas(&self, health: Health) -> BTreeSet<i32> {
        let all = self.brokers.iter();
        let selected = all.filter(|(_, broker)| broker.health == health && broker.has_replicas);
        set_of(selected.map(|(id, _)| *id))
    }

    /// An unregistered broker counts as one more rack, if the cluster has one.
    fn count_racks(&self, replicas: &[i32]) -> usize {
        let distinct = |brokers: &mut dyn Iterator<Item = &Broker>| {
            let known = brokers.filter(|broker| broker.is_registered);
            set_of(known.map(|broker| &broker.rack)).len()
        };
        let brokers = || replicas.iter().map(|id| &self.brokers[id]);
        let known = distinct(&mut brokers());
        match brokers().filter(|broker| !broker.is_registered).count() {
            0 => known,
            unknown => distinct(&mut self.brokers.values()).min(known + unknown),
        }
    }

    /// The replicas after the first move from `from` towards `target`.
    fn next_replicas(&self, from: &[i32], target: &[i32]) -> Result<Vec<i32>, Obstacle> {
        let added = Vec::from_iter(target.iter().filter(|id| !from.contains(id)));
        let removed = Vec::from_iter(from.iter().filter(|id| !target.contains(id)));
        let replaced =
            |old, new| Vec::from_iter(from.iter().map(|id| if *id == old { new } else { *id }));
        let candidates = match (added.len(), removed.len()) {
            (0, 0) if from != target => vec![target.to_vec()],
            (0, _) => return Err(Obstacle::NoTarget),
            (1, 1) => vec![target.to_vec()],
            _ => {
                let pairs = added
                    .iter()
                    .flat_map(|new| removed.iter().map(|old| (**old, **new)));
                pairs.map(|(old, new)| replaced(old, new)).collect()
            }
        };
        let racks = self.count_racks(from);
        let mut candidates = candidates.into_iter();
        candidates
            .find(|to| self.count_racks(to) >= racks)
            .ok_or(Obstacle::Racks)
    }
}

impl Cluster {
    fn replace_dead(&self, plan: &mut Plan) {
        let dead = self.conditions.with_replicas(Health::Dead);
        let down = self.conditions.with_replicas(Health::Down);
        let is_affected =
            |each: &Partition| each.is_on(&dead) || each.is_on(&down) || !each.failed.is_empty();
        if !self.partitions.iter().any(is_affected) {
            return;
        }
        let of_all = self.conditions.obstacle();
        let obstacle = |partition: &Partition| {
            let is_due = partition.is_on(&dead) || self.in_dead_directory(partition).is_some();
            of_all.or(first_of([
                (!is_due, Obstacle::NotDeadYet),
                (partition.in_sync == 0, Obstacle::NoLeader),
                (partition.mover == Some(Mover::Operator), Obstacle::Operator),
                (partition.mover.is_some(), Obstacle::Queued),
            ]))
        };
        let mut targets = self.drain(dead.clone(), |each| obstacle(each).is_none());
        // A live broker keeps its other replicas, so each needs a drain of its own.
        let source = |each: &Partition| {
            self.in_dead_directory(each)
                .filter(|_| !each.is_on(&dead) && obstacle(each).is_none())
        };
        for broker in set_of(self.partitions.iter().filter_map(source)) {
            let drained = self.drain([broker].into(), |each| source(each) == Some(broker));
            for (at, target) in drained.into_iter().enumerate() {
                if source(&self.partitions[at]) == Some(broker) {
                    targets[at] = target;
                }
            }
        }

        let all = self.partitions.iter().zip(&targets);
        let mut affected = Vec::from_iter(all.filter(|(each, _)| is_affected(each)));
        affected.sort_by_key(|(partition, _)| partition.in_sync);
        for (partition, target) in affected {
            let next = || self.conditions.next_replicas(&partition.replicas, target);
            plan.add(
                Reason::DeadBroker,
                partition,
                obstacle(partition).map_or_else(next, Err),
            );
        }
    }

    /// The first live broker whose replica is in a dead log directory. One that restarts may
    /// return with the directory.
    fn in_dead_directory(&self, partition: &Partition) -> Option<i32> {
        let conditions = &self.conditions;
        partition.failed.iter().find_map(|(id, directory)| {
            let is_up = conditions.brokers.get(id)?.health == Health::Up;
            (is_up && conditions.dead_directories.contains(directory)).then_some(*id)
        })
    }

    /// A shorter target only shows which replicas have no place. No move drops one.
    fn drain(
        &self,
        brokers: BTreeSet<i32>,
        may_move: impl Fn(&Partition) -> bool,
    ) -> Vec<Vec<i32>> {
        let goal = Goal::Drain {
            brokers,
            may_lower: true,
        };
        self.targets(&goal, |broker| broker.health == Health::Up, may_move)
    }

    /// The targets ignore all passing states, such as a broker that restarts or a replica that lags.
    /// Those only delay moves. Otherwise a rolling restart would change each broker's share.
    fn fill_new(&self, plan: &mut Plan) {
        let dead = self.conditions.with_replicas(Health::Dead);
        let is_target = |broker: &Broker| {
            broker.health == Health::Up || (broker.health == Health::Down && broker.has_replicas)
        };
        // `min.insync.replicas` counts only up to the number of replicas. If it is higher, one more
        // replica stops all commits until it has caught up.
        let may_move = |partition: &Partition| {
            !partition.is_on(&dead) && partition.min_in_sync <= partition.replicas.len()
        };
        let goal = Goal::Rebalance {
            replication_factor: None,
        };
        let targets = self.targets(&goal, is_target, may_move);
        if !self.is_rebalancing && !self.has_new_broker(&targets) {
            return;
        }

        let replacement = Some(Mover::Controller(Reason::DeadBroker));
        let is_replacing =
            !plan.moves.is_empty() || self.partitions.iter().any(|each| each.mover == replacement);
        let is_any_down = !self.conditions.with_replicas(Health::Down).is_empty();
        let of_all = self.conditions.obstacle().or(first_of([
            (is_replacing || is_any_down, Obstacle::BrokerDown),
            (self.conditions.is_operator_busy, Obstacle::Operator),
        ]));
        let all = self.partitions.iter().zip(&targets);
        for (partition, target) in all.filter(|(each, target)| each.replicas != **target) {
            let obstacle = of_all.or(first_of([
                (partition.in_sync == 0, Obstacle::NoLeader),
                (partition.mover.is_some(), Obstacle::Queued),
                (
                    partition.in_sync < partition.replicas.len(),
                    Obstacle::OutOfSync,
                ),
            ]));
            let next = || self.conditions.next_replicas(&partition.replicas, target);
            plan.add(
                Reason::NewBroker,
                partition,
                obstacle.map_or_else(next, Err),
            );
        }
    }

    fn has_new_broker(&self, targets: &[Vec<i32>]) -> bool {
        let mut counts: BTreeMap<i32, (usize, usize)> = BTreeMap::new();
        for id in self.partitions.iter().flat_map(|each| &each.replicas) {
            counts.entry(*id).or_default().0 += 1;
        }
        for id in targets.iter().flatten() {
            counts.entry(*id).or_default().1 += 1;
        }
        let mut counts = counts.into_values();
        counts.any(|(actual, share)| actual * 100 < share * (100 - TOLERANCE_PERCENT))
    }

    /// The planner's replicas for each partition.
    fn targets(
        &self,
        goal: &Goal,
        is_target: impl Fn(&Broker) -> bool,
        may_move: impl Fn(&Partition) -> bool,
    ) -> Vec<Vec<i32>> {
        // The planner leaves the replicas of a fenced broker in place, and all of a leaderless partition.
        let brokers = self.conditions.brokers.iter().map(|(id, broker)| {
            let state = if broker.is_open && is_target(broker) {
                planner::State::Active
            } else {
                planner::State::Fenced
            };
            let rack = broker.rack.clone();
            (
                *id,
                planner::Broker {
                    rack,
                    state,
                    free_bytes: None,
                },
            )
        });
        let partitions = Vec::from_iter(self.partitions.iter().map(|each| planner::Partition {
            name: each.name.clone(),
            replicas: each.replicas.clone(),
            leader: may_move(each).then(|| each.replicas[0]),
            bytes: 0,
        }));
        planner::assign(&map_of(brokers), &partitions, goal)
            .unwrap_or_else(|_| partitions.into_iter().map(|each| each.replicas).collect())
    }
}

impl Partition {
    fn is_on(&self, brokers: &BTreeSet<i32>) -> bool {
        self.replicas.iter().any(|id| brokers.contains(id))
    }
}

impl Plan {
    fn add(&mut self, reason: Reason, partition: &Partition, next: Result<Vec<i32>, Obstacle>) {
        let (topic_id, index) = (partition.topic_id, partition.name.index);
        let obstacle = match next {
            Ok(to) if self.moves.len() < MOVES_MAX => {
                let from = partition.replicas.clone();
                return self.moves.push(Move {
                    reason,
                    topic_id,
                    index,
                    from,
                    to,
                });
            }
            Ok(_) => Obstacle::Queued,
            Err(obstacle) => obstacle,
        };
        let group = Waiting {
            reason,
            obstacle,
            partitions: 1,
            example: (topic_id, index),
        };
        group.add_to(&mut self.waiting);
    }
}

/// The first obstacle whose condition holds.
fn first_of<const N: usize>(obstacles: [(bool, Obstacle); N]) -> Option<Obstacle> {
    obstacles
        .into_iter()
        .find_map(|(holds, obstacle)| holds.then_some(obstacle))
}
