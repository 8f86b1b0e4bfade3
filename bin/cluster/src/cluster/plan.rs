//! The moves from a snapshot to the planner's assignment, with their cost and warnings, as text and as JSON. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use indicatif::DecimalBytes;
use serde_json::{Value, json};
use trialog_base::work::placement::planner::{Goal, State};
use trialog_client::TopicPartition;
use trialog_client::reassignments::Reassignment;
use trialog_terminal::output::{counted, joined, or_dash, plain, table};

use super::snapshot::Snapshot;
use super::throttle::{Side, Throttle};

/// A message names this many topics or partitions, and counts the others.
const NAMED_MAX: usize = 5;

/// A change of one partition's replicas, or only of their order.
pub struct Move {
    pub partition: TopicPartition,
    pub replicas: Reassignment,
    /// The broker that sends the data.
    pub leader: Option<i32>,
    /// 0 without a leader.
    pub replica_bytes: u64,
    /// The move was in progress before this run.
    pub is_adopted: bool,
}

impl Move {
    /// The bytes that all its new replicas fetch.
    pub fn bytes(&self) -> u64 {
        let added = self.replicas.added().count() as u64;
        self.replica_bytes.saturating_mul(added)
    }

    /// Only a leader is sure to have all the data.
    fn is_size_known(&self) -> bool {
        self.leader.is_some() || self.replicas.added().next().is_none()
    }
}

/// The planned changes of a rebalance, a drain or a reassignment.
pub struct Plan {
    /// The adopted moves come first. A partition may have one of each kind.
    pub moves: Vec<Move>,
    /// Reassignments in progress that are cancelled first.
    pub cancelled: Vec<TopicPartition>,
    /// The partitions that cannot move, although the goal requires it.
    pub blocked: Vec<TopicPartition>,
    /// The fenced brokers that keep some of them from getting fewer replicas.
    blockers: BTreeSet<i32>,
    /// The partitions whose leader will be a different broker.
    leader_changes: usize,
    brokers: Vec<BrokerChange>,
    rate: Option<u64>,
    /// Unknown without a throttle.
    estimated_seconds: Option<u64>,
    single_replica_topics: Vec<String>,
    warnings: Vec<String>,
}

struct BrokerChange {
    id: i32,
    rack: Option<String>,
    state: &'static str,
    /// Before and after.
    replicas: [usize; 2],
    preferred_leaders: [usize; 2],
}

impl Plan {
    /// `targets` holds the new replicas of each partition of the snapshot.
    pub fn new(
        snapshot: &Snapshot,
        targets: &[Vec<i32>],
        goal: &Goal,
        throttle: &Throttle,
    ) -> Plan {
        let mut plan = Plan {
            moves: Vec::new(),
            cancelled: snapshot.cancelled.clone(),
            blocked: Vec::new(),
            blockers: BTreeSet::new(),
            leader_changes: 0,
            brokers: broker_changes(snapshot, targets, goal),
            rate: throttle.rate,
            estimated_seconds: None,
            single_replica_topics: Vec::new(),
            warnings: Vec::new(),
        };
        for (partition, target) in snapshot.partitions.iter().zip(targets) {
            let step = |replicas, is_adopted| Move {
                partition: partition.name.clone(),
                replicas,
                leader: partition.leader,
                replica_bytes: partition.bytes,
                is_adopted,
            };
            let adopted = snapshot.adopted.get(&partition.name).cloned();
            plan.moves.extend(adopted.map(|moving| step(moving, true)));
            if partition.replicas != *target {
                let (from, to) = (partition.replicas.clone(), target.clone());
                plan.moves.push(step(Reassignment { from, to }, false));
            }
            if !goal.is_met_by(target) {
                plan.blocked.push(partition.name.clone());
                if partition.can_move(&snapshot.brokers, goal) {
                    let kept = target.iter().copied().filter(|id| !goal.drains(*id));
                    plan.blockers
                        .extend(kept.filter(|id| snapshot.brokers[id].state == State::Fenced));
                }
            }
            let can_lead = snapshot.brokers[&target[0]].state < State::Fenced;
            if can_lead && partition.leader.is_some_and(|leader| leader != target[0]) {
                plan.leader_changes += 1;
            }
            if target.len() == 1 {
                let topic = partition.name.topic.to_string();
                plan.single_replica_topics.push(topic);
            }
        }
        plan.moves.sort_by_key(|step| !step.is_adopted);
        plan.single_replica_topics.dedup();
        plan.estimate(snapshot, throttle);
        plan.warn_of_brokers(snapshot, goal);
        plan.warn_of_partitions(snapshot);
        plan
    }

    /// Whether the plan changes no partition.
    pub fn is_empty(&self) -> bool {
        self.moves.is_empty() && self.cancelled.is_empty() && self.leader_changes == 0
    }

    /// The bytes to replicate, including those that adopted moves already have.
    pub fn bytes(&self) -> u64 {
        self.moves
            .iter()
            .map(Move::bytes)
            .fold(0, u64::saturating_add)
    }

    /// How many moves [`Plan::bytes`] omits.
    pub fn unknown_sizes(&self) -> usize {
        self.moves
            .iter()
            .filter(|step| !step.is_size_known())
            .count()
    }

    fn new_replicas(&self) -> usize {
        let added = self.moves.iter().flat_map(|step| step.replicas.added());
        added.count()
    }

    /// The broker with the most bytes for its rate determines the duration.
    fn estimate(&mut self, snapshot: &Snapshot, throttle: &Throttle) {
        let mut traffic: BTreeMap<(i32, Side), u64> = BTreeMap::new();
        for step in &self.moves {
            for id in step.replicas.added() {
                let sender = step.leader.map(|leader| (leader, Side::Leader));
                for key in sender.into_iter().chain([(id, Side::Follower)]) {
                    let bytes = traffic.entry(key).or_default();
                    *bytes = bytes.saturating_add(step.replica_bytes);
                }
            }
        }
        let mut foreign = BTreeSet::new();
        for (&(id, side), &bytes) in &traffic {
            let rate = throttle.effective_rate(id, side);
            let seconds = rate.map(|rate| bytes.div_ceil(rate.max(1)));
            self.estimated_seconds = self.estimated_seconds.max(seconds);
            foreign.extend(throttle.is_foreign(id, side).then_some(id));
            if side == Side::Follower
                && let Some(free) = snapshot.brokers.get(&id).and_then(|to| to.free_bytes)
                && free < bytes
            {
                self.warnings.push(format!(
                    "Broker {id} receives {}, but has only {} free.",
                    DecimalBytes(bytes),
                    DecimalBytes(free)
                ));
            }
        }
        for id in foreign {
            self.warnings.push(format!(
                "Broker {id} keeps the throttle rate that somebody else set. See `trialog cluster config --broker {id}`."
            ));
        }
    }

    fn warn_of_brokers(&mut self, snapshot: &Snapshot, goal: &Goal) {
        for (id, broker) in &snapshot.brokers {
            if broker.state != State::Active && !goal.drains(*id) {
                let state = state_name(broker.state);
                self.warnings.push(format!(
                    "Broker {id} is {state}, so it gets no new replicas. `trialog cluster drain {id}` moves those that it has."
                ));
            }
        }
        let active = snapshot.brokers.values();
        let active = active.filter(|broker| broker.state == State::Active);
        if BTreeSet::from_iter(active.map(|broker| broker.rack.is_some())).len() > 1 {
            let warning = "Only some brokers have a broker.rack. The others count as one rack.";
            self.warnings.push(warning.to_owned());
        }
    }

    fn warn_of_partitions(&mut self, snapshot: &Snapshot) {
        let racks = |replicas: &[i32]| {
            let racks = replicas.iter().filter_map(|id| snapshot.brokers.get(id));
            BTreeSet::from_iter(racks.filter_map(|broker| broker.rack.as_ref())).len()
        };
        let (mut lowered, mut narrowed) = (BTreeSet::new(), BTreeSet::new());
        for step in &self.moves {
            let Reassignment { from, to } = &step.replicas;
            if to.len() < from.len() {
                lowered.insert(&step.partition.topic);
            } else if racks(to) < racks(from) {
                narrowed.insert(&step.partition.topic);
            }
        }
        if !lowered.is_empty() {
            self.warnings.push(format!(
                "The plan lowers the replication factor of {}. If min.insync.replicas is not below it, acks=all fails while a replica is down.",
                named(&Vec::from_iter(lowered))
            ));
        }
        if !narrowed.is_empty() {
            let topics = named(&Vec::from_iter(narrowed));
            let warning = format!("Partitions of {topics} will span fewer racks.");
            self.warnings.push(warning);
        }
        self.warnings.extend(self.blocked_message());
        let states = self.brokers.iter().map(|broker| broker.state);
        let active = states.filter(|state| *state == state_name(State::Active));
        let possible = active.count().min(3);
        if !self.single_replica_topics.is_empty() && possible > 1 {
            self.warnings.push(format!(
                "{} will have a single replica, which a failed disk loses: {}. `trialog cluster rebalance --replication-factor {possible}` adds replicas.",
                counted(self.single_replica_topics.len(), "topic"),
                named(&self.single_replica_topics)
            ));
        }
    }

    /// Explains the partitions that cannot move, if there are any.
    pub fn blocked_message(&self) -> Option<String> {
        (!self.blocked.is_empty()).then(|| {
            let (count, names) = (counted(self.blocked.len(), "partition"), named(&self.blocked));
            match self.blockers.is_empty() {
                true => format!(
                    "{count} cannot move without a leader, or with a replica on a cordoned or unregistered broker that is not drained too: {names}. See `trialog status`."
                ),
                false => format!(
                    "{count} cannot move: {names}. A partition gets fewer replicas only while the remaining ones are up. Start or drain the fenced brokers: {}.",
                    named(&Vec::from_iter(&self.blockers))
                ),
            }
        })
    }

    /// The plan for people, with at most `rows_max` moves.
    pub fn text(&self, rows_max: usize) -> String {
        let mut text = String::new();
        if !self.moves.is_empty() {
            let rows = self.moves.iter().take(rows_max).map(|step| {
                let note = if step.is_adopted { "in progress" } else { "" };
                [
                    step.partition.to_string(),
                    joined(&step.replicas.from),
                    joined(&step.replicas.to),
                    match step.is_size_known() {
                        true => DecimalBytes(step.bytes()).to_string(),
                        false => "unknown".to_owned(),
                    },
                    note.to_owned(),
                ]
            });
            text += &table(["partition", "from", "to", "data", ""], rows);
            if self.moves.len() > rows_max {
                let more = self.moves.len() - rows_max;
                text += &format!("\n and {more} more, which --dry-run lists");
            }
            text += "\n\n";
        }
        let change = |[before, after]: [usize; 2]| match before == after {
            true => after.to_string(),
            false => format!("{before} -> {after}"),
        };
        let rows = self.brokers.iter().map(|broker| {
            [
                broker.id.to_string(),
                or_dash(broker.rack.as_ref()),
                broker.state.to_owned(),
                change(broker.replicas),
                change(broker.preferred_leaders),
            ]
        });
        text += &table(["broker", "rack", "state", "replicas", "leaders"], rows);
        text += &format!("\n\n{}", self.summary());
        for warning in &self.warnings {
            text += &format!("\nWarning: {}", plain(warning));
        }
        text
    }

    /// The totals of the plan, for people.
    pub fn summary(&self) -> String {
        if self.is_empty() {
            return "Nothing to move.".to_owned();
        }
        let size = match (DecimalBytes(self.bytes()), self.unknown_sizes()) {
            (bytes, 0) => bytes.to_string(),
            (DecimalBytes(0), _) => "size unknown".to_owned(),
            (bytes, _) => format!("at least {bytes}"),
        };
        let mut summary = format!(
            "Plan: {} with {} ({size}), and {}.",
            counted(self.moves.len(), "move"),
            counted(self.new_replicas(), "new replica"),
            counted(self.leader_changes, "leader change")
        );
        if let (Some(rate), Some(seconds @ 1..)) = (self.rate, self.estimated_seconds) {
            summary += &format!(
                " Estimated time: {}, with a throttle of {}/s for each broker.",
                humantime::format_duration(Duration::from_secs(seconds)),
                DecimalBytes(rate)
            );
        }
        if !self.cancelled.is_empty() {
            let partitions = plain(&named(&self.cancelled));
            summary += &format!("\nIt cancels the moves of {partitions} that are in progress.");
        }
        summary
    }

    /// The plan for programs.
    pub fn json(&self, is_dry_run: bool) -> Value {
        let moves = self.moves.iter().map(|step| {
            json!({
                "topic": step.partition.topic.as_str(),
                "partition": step.partition.index,
                "from": step.replicas.from,
                "to": step.replicas.to,
                "bytes": step.bytes(),
                "size_known": step.is_size_known(),
                "adopted": step.is_adopted,
            })
        });
        let brokers = self.brokers.iter().map(|broker| {
            json!({
                "id": broker.id,
                "rack": broker.rack,
                "state": broker.state,
                "replicas_before": broker.replicas[0],
                "replicas_after": broker.replicas[1],
                "leaders_before": broker.preferred_leaders[0],
                "leaders_after": broker.preferred_leaders[1],
            })
        });
        let names = |partitions: &[TopicPartition]| {
            Vec::from_iter(partitions.iter().map(TopicPartition::to_string))
        };
        json!({
            "dry_run": is_dry_run,
            "moves": Vec::from_iter(moves),
            "cancelled": names(&self.cancelled),
            "blocked": names(&self.blocked),
            "brokers": Vec::from_iter(brokers),
            "new_replicas": self.new_replicas(),
            "leader_changes": self.leader_changes,
            "bytes": self.bytes(),
            "throttle_bytes_per_second": self.rate,
            "estimated_seconds": self.estimated_seconds,
            "single_replica_topics": self.single_replica_topics,
            "warnings": self.warnings,
        })
    }
}

/// `a, b, c`, or the first few and the number of the others.
pub fn named(names: &[impl ToString]) -> String {
    let first = Vec::from_iter(names.iter().take(NAMED_MAX).map(ToString::to_string));
    match names.len() - first.len() {
        0 => first.join(", "),
        more => format!("{} and {more} more", first.join(", ")),
    }
}

fn broker_changes(snapshot: &Snapshot, targets: &[Vec<i32>], goal: &Goal) -> Vec<BrokerChange> {
    let before = snapshot.partitions.iter().map(|partition| {
        let moving = snapshot.adopted.get(&partition.name);
        moving.map_or(&partition.replicas, |moving| &moving.from)
    });
    let stages = [Vec::from_iter(before), Vec::from_iter(targets)];
    let count = |matches: &dyn Fn(&[i32]) -> bool| {
        let stages = stages.each_ref();
        stages.map(|sets| sets.iter().filter(|replicas| matches(replicas)).count())
    };
    let changes = snapshot.brokers.iter().map(|(&id, broker)| BrokerChange {
        id,
        rack: broker.rack.clone(),
        state: match goal.drains(id) {
            true => "draining",
            false => state_name(broker.state),
        },
        replicas: count(&|replicas| replicas.contains(&id)),
        preferred_leaders: count(&|replicas| replicas.first() == Some(&id)),
    });
    changes.collect()
}

fn state_name(state: State) -> &'static str {
    match state {
        State::Active => "active",
        State::Cordoned => "cordoned",
        State::Fenced => "fenced",
        State::Unregistered => "unregistered",
    }
}
