//! One review, which is one metadata batch: it ends moves, starts others, and publishes the state.
//!
//! No move has a timeout, because a large partition may take a day. Each cancellation has a cause.

use std::collections::BTreeMap;

use trialog_base::config::broker_key;
use trialog_base::event::{BalanceEvent, Event, MoveStage};
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::work::placement::healing::{Conditions, Health};
use trialog_extension::balance::{Move, Reason, Running, State};
use trialog_metadata::{Partition, Resource};
use trialog_wire::PartitionChangeRecord;
use trialog_wire::ids::{NodeId, Uuid};

use super::clocks::Clocks;
use super::planning::Planning;
use super::throttles::{self, config_change};
use crate::instrumentation::Mutant;
use crate::reassignments::is_reassigned;
use crate::{Controller, VersionedRecord};

/// The most replicas that the partitions of all running moves may have. It keeps the state and the
/// lists of throttled replicas within the size of a property.
const MOVING_REPLICAS_MAX: usize = 240;
/// A review starts no further move after this many records.
const RECORDS_MAX: usize = 200;

pub(super) struct Review<'a> {
    controller: &'a mut Controller,
    before: State,
    running: Vec<Running>,
    is_rebalancing: bool,
    records: Vec<VersionedRecord>,
}

impl<'a> Review<'a> {
    pub fn new(controller: &'a mut Controller, before: State) -> Review<'a> {
        Review {
            controller,
            running: before.running.clone(),
            is_rebalancing: before.is_rebalancing,
            before,
            records: Vec::new(),
        }
    }

    pub fn controller(&self) -> &Controller {
        self.controller
    }

    /// Forgets the moves that are over, and cancels those that are useless or cannot end.
    pub fn end_moves(&mut self, cx: &mut Cx, clocks: &mut Clocks) {
        for broker in std::mem::take(&mut self.controller.with_free_space) {
            clocks.note_space(broker);
        }
        let conditions = clocks.conditions(cx, self.controller);
        for running in std::mem::take(&mut self.running) {
            let step = &running.step;
            let Some(partition) = self.partition(step) else {
                continue;
            };
            let is_declined = |id: &i32| partition.directory(NodeId(*id)) == Some(Uuid::LOST);
            let declined_by = step.added().filter(is_declined);
            let stage = if partition.is_in_move(step) {
                let cause = self.cause_to_cancel(step, partition, &conditions);
                mutate!(cx.mutants, Mutant::AwaitDeadTarget if cause == Some(MoveStage::TargetDead)
                    => let cause = None);
                let Some(cause) = cause else {
                    self.running.push(running);
                    continue;
                };
                self.reassign(step, &step.from, "self-healing cancels its move");
                cause
            } else if partition.replicas == step.to && !is_reassigned(partition) {
                MoveStage::Completed
            } else {
                clocks.note_operator(cx.now.mono);
                MoveStage::Superseded
            };
            if let (MoveStage::TargetFull, Some(target)) = (stage, step.added()) {
                clocks.note_full(cx.now.mono, target);
                if declined_by.is_some() {
                    clocks.note_shortage(target);
                }
            }
            self.report(cx, step, stage);
        }
    }

    fn cause_to_cancel(
        &self,
        step: &Move,
        partition: &Partition,
        conditions: &Conditions,
    ) -> Option<MoveStage> {
        let (source, target) = (step.removed()?, step.added()?);
        // An unclean election by an older controller can make the target the only complete replica.
        if [&partition.isr, &partition.elr, &partition.last_known_elr]
            .iter()
            .any(|set| set.contains(&target))
        {
            return None;
        }
        let health = conditions.brokers.get(&target)?.health;
        let is_lost = partition.directory(NodeId(target)) == Some(Uuid::LOST)
            || !self.controller.has_online_replica(target, partition);
        let accepts = |id| self.controller.accepts_replicas(id);
        if is_lost && health == Health::Up {
            Some(MoveStage::TargetFull)
        } else if conditions.obstacle().is_some() {
            None
        } else if step.reason == Reason::DeadBroker
            && partition.isr.contains(&source)
            && accepts(source)
        {
            Some(MoveStage::SourceReturned)
        } else if health == Health::Dead {
            Some(MoveStage::TargetDead)
        } else {
            (!accepts(target)).then_some(MoveStage::TargetClosed)
        }
    }

    /// Starts planned moves while their brokers have free slots. Removes them, and the obsolete
    /// ones, from `planned`.
    pub fn start_moves(&mut self, cx: &mut Cx, planned: &mut Vec<Move>) {
        let mut slots = Slots::new(self.controller.config.trialog_balance_moves_per_broker());
        for Running { step, .. } in &self.running {
            let leader = self
                .partition(step)
                .map_or(NodeId::NONE, |each| each.leader);
            slots.take(step, leader);
        }
        planned.retain(|step| {
            if self.records.len() >= cx.chunks.items(RECORDS_MAX) {
                return true;
            }
            let Some(partition) = self.partition(step) else {
                return false;
            };
            let is_valid = self.is_valid(step, partition);
            mutate!(cx.mutants, Mutant::StartOutdatedMove if partition.replicas != step.from
                => let is_valid = true);
            let leader = partition.leader;
            if !is_valid || !slots.fits(step, leader) {
                return is_valid;
            }
            slots.take(step, leader);
            self.start(cx, step);
            false
        });
    }

    /// Whether the partition is still as the plan has assumed.
    fn is_valid(&self, step: &Move, partition: &Partition) -> bool {
        let replicas = step.from.len();
        let is_healthy = || {
            partition.isr.len() == replicas
                && self.controller.rules(step.topic_id).min_isr <= replicas
        };
        let is_lost = |id: i32| {
            !self.controller.image.is_unfenced(id)
                || self.controller.failed_directory(id, partition).is_some()
        };
        partition.replicas == step.from
            && !is_reassigned(partition)
            && partition.leader != NodeId::NONE
            && match step.reason {
                Reason::DeadBroker => step.removed().is_none_or(is_lost),
                Reason::NewBroker => is_healthy(),
            }
    }

    fn start(&mut self, cx: &mut Cx, step: &Move) {
        assert_eq!(
            step.from.len(),
            step.to.len(),
            "{step:?} changes the replication factor"
        );
        let why = match step.reason {
            Reason::DeadBroker => "self-healing replaces a dead broker or log directory",
            Reason::NewBroker => "self-healing gives a broker its share",
        };
        self.reassign(step, &step.to, why);
        self.is_rebalancing |= step.reason == Reason::NewBroker;
        if step.added().is_none() {
            return self.report(cx, step, MoveStage::Completed);
        }
        self.report(cx, step, MoveStage::Started);
        self.running.push(Running {
            step: step.clone(),
            since_ms: cx.now.wall.0,
        });
    }

    /// Completes the batch with the throttles and the state.
    pub fn publish(
        mut self,
        cx: &mut Cx,
        conditions: &Conditions,
        clocks: &Clocks,
        planning: &Planning,
    ) -> (State, Vec<VersionedRecord>) {
        let mut state = State {
            enabled: conditions.enabled.clone(),
            running: std::mem::take(&mut self.running),
            ..State::default()
        };
        if !state.enabled.is_empty() {
            state.dead = conditions.with_replicas(Health::Dead);
            state.full = clocks.full();
            state.short_of_space = clocks.short_of_space();
            state.is_rebalancing =
                self.is_rebalancing && !(planning.is_balanced() && state.running.is_empty());
            state.waiting = planning.waiting();
            state
                .waiting
                .retain(|group| state.enabled.contains(&group.reason));
        }
        self.report_new_obstacles(cx, &state);
        let is_moving = |state: &State| state.is_rebalancing || !state.running.is_empty();
        if is_moving(&self.before) && !is_moving(&state) {
            // The moves have changed preferred leaders.
            self.controller.balance_at = Some(cx.now.mono);
        }

        let mut changes = throttles::changes(cx, self.controller, &self.before, &state);
        changes.extend(config_change(
            &self.controller.image,
            Resource::all_brokers(),
            broker_key::TRIALOG_BALANCE_STATE.name,
            state.to_string(),
        ));
        self.records.extend(self.controller.write(changes));
        (state, self.records)
    }

    fn partition(&self, step: &Move) -> Option<&Partition> {
        self.controller
            .image
            .topics
            .partition(step.topic_id, step.index)
    }

    /// A reassignment to the original replicas cancels a move, and restores their order.
    fn reassign(&mut self, step: &Move, target: &[i32], why: &'static str) {
        let partition = self.partition(step).expect("the caller has found it");
        let next = self
            .controller
            .with_target(partition, target, &mut BTreeMap::new());
        if let Some(change) = self.controller.reassigned(step.topic_id, partition, next) {
            let change = PartitionChangeRecord {
                topic_id: step.topic_id,
                partition_id: step.index,
                ..change
            };
            self.records
                .extend(self.controller.write_because(why, vec![change.into()]));
        }
    }

    fn report(&self, cx: &mut Cx, step: &Move, stage: MoveStage) {
        if let Some(topic) = self.controller.image.topics.by_id(step.topic_id) {
            let (topic, step) = (topic.name.clone(), step.clone());
            cx.out.event(Event::Balance(Box::new(BalanceEvent::Move {
                topic,
                step,
                stage,
            })));
        }
    }

    fn report_new_obstacles(&self, cx: &mut Cx, state: &State) {
        for &group in &state.waiting {
            let mut known = self.before.waiting.iter();
            if !known.any(|old| (old.reason, old.obstacle) == (group.reason, group.obstacle))
                && let Some(topic) = self.controller.image.topics.by_id(group.example.0)
            {
                let topic = topic.name.clone();
                cx.out.event(Event::Balance(Box::new(BalanceEvent::Waiting {
                    topic,
                    group,
                })));
            }
        }
    }
}

/// Counts the moves that copy data, for their limits. Each reason has its own, so that slow moves
/// to a new broker do not hold up a replacement.
struct Slots {
    per_broker: i64,
    sending: BTreeMap<(Reason, i32), i64>,
    receiving: BTreeMap<(Reason, i32), i64>,
    replicas: usize,
}

impl Slots {
    fn new(per_broker: i64) -> Slots {
        Slots {
            per_broker,
            sending: BTreeMap::new(),
            receiving: BTreeMap::new(),
            replicas: 0,
        }
    }

    fn fits(&self, step: &Move, leader: NodeId) -> bool {
        let is_free = |count: Option<&i64>| count.is_none_or(|count| *count < self.per_broker);
        let replicas_max = match step.reason {
            Reason::DeadBroker => MOVING_REPLICAS_MAX,
            Reason::NewBroker => MOVING_REPLICAS_MAX / 2,
        };
        step.added().is_none_or(|target| {
            self.replicas < replicas_max
                && is_free(self.sending.get(&(step.reason, leader.0)))
                && is_free(self.receiving.get(&(step.reason, target)))
        })
    }

    /// A move without a leader copies nothing, perhaps for ever, so it leaves its target's slot free.
    fn take(&mut self, step: &Move, leader: NodeId) {
        let Some(target) = step.added() else {
            return;
        };
        self.replicas += step.from.len();
        if leader != NodeId::NONE {
            *self.sending.entry((step.reason, leader.0)).or_default() += 1;
            *self.receiving.entry((step.reason, target)).or_default() += 1;
        }
    }
}
