//! Keeps a current plan: copies the partitions in chunks, and holds the result of the planning job.
//!
//! Partitions change meanwhile, so `review` checks each move again before it starts.

use std::time::Duration;

use trialog_base::io::{Cx, Token};
use trialog_base::time::Instant;
use trialog_base::work::placement::TopicPartition;
use trialog_base::work::placement::healing::{self, Cluster, Conditions, Mover, Plan};
use trialog_extension::balance::{Move, Obstacle, Reason, State, Waiting};
use trialog_metadata::Partition;
use trialog_wire::ids::Uuid;

use super::clocks::{Census, Clocks};
use crate::Controller;
use crate::reassignments::is_reassigned;

/// The partitions that one step copies.
const SCAN_CHUNK: usize = 2_000;
/// The pause after a plan grows with its cost: it is 5 s for 100,000 partitions.
const PAUSE_MIN: Duration = Duration::from_millis(200);
const PAUSE_PER_PARTITION: Duration = Duration::from_micros(50);
/// A plan that still has moves is renewed only after this time, unless its conditions change.
const PLAN_LIFETIME: Duration = Duration::from_secs(60);

#[derive(Clone, Debug)]
pub(super) struct Planning {
    stage: Stage,
    /// The latest plan, without the moves that have started or are obsolete.
    plan: Plan,
    /// `None` if the plan is invalid. Its obstacles are then still reported until the next one.
    planned_for: Option<Conditions>,
    planned_at: Instant,
    pause: Duration,
    /// The metadata has changed since the latest scan began.
    is_outdated: bool,
    /// The latest plan had no move for a new broker, not even a waiting one.
    is_balanced: bool,
}

#[derive(Clone, Debug)]
enum Stage {
    Idle,
    Scanning(Vec<healing::Partition>, Census),
    Working(Token, Conditions),
}

impl Planning {
    pub fn new(state: &State) -> Planning {
        Planning {
            stage: Stage::Idle,
            plan: Plan {
                moves: Vec::new(),
                waiting: state.waiting.clone(),
            },
            planned_for: None,
            planned_at: Instant(0),
            pause: Duration::ZERO,
            is_outdated: true,
            is_balanced: false,
        }
    }

    pub fn is_scanning(&self) -> bool {
        matches!(self.stage, Stage::Scanning(..))
    }

    /// Whether the plan is current, and has no move that could start.
    pub fn is_idle(&self) -> bool {
        matches!(self.stage, Stage::Idle)
            && self.planned_for.is_some()
            && self.plan.moves.is_empty()
            && !self.is_outdated
    }

    pub fn note_change(&mut self) {
        self.is_outdated = true;
    }

    /// The moves that may start under `conditions`.
    pub fn moves_for(&mut self, conditions: &Conditions) -> &mut Vec<Move> {
        if self.planned_for.as_ref() != Some(conditions) {
            self.planned_for = None;
            self.plan.waiting = self.waiting();
            self.plan.moves.clear();
        }
        &mut self.plan.moves
    }

    /// All moves that have not started.
    pub fn waiting(&self) -> Vec<Waiting> {
        let mut groups = self.plan.waiting.clone();
        for same in self.plan.moves.chunk_by(|a, b| a.reason == b.reason) {
            let queued = Waiting {
                reason: same[0].reason,
                obstacle: Obstacle::Queued,
                partitions: same.len(),
                example: (same[0].topic_id, same[0].index),
            };
            queued.add_to(&mut groups);
        }
        groups
    }

    pub fn scan_if_due(&mut self, now: Instant) {
        let age = now.since(self.planned_at);
        let is_spent = self.plan.moves.is_empty() || age >= PLAN_LIFETIME;
        let is_needed = self.planned_for.is_none() || (self.is_outdated && is_spent);
        if is_needed && age >= self.pause && matches!(self.stage, Stage::Idle) {
            self.stage = Stage::Scanning(Vec::new(), Census::default());
            self.is_outdated = false;
            // The new plan would miss a move that starts after the scan.
            self.planned_for = None;
        }
    }

    /// Copies a chunk of partitions. After the last it returns the input of the planning job, and
    /// [`Planning::await_job`] must follow.
    pub fn scan(
        &mut self,
        cx: &mut Cx,
        controller: &Controller,
        state: &State,
        clocks: &mut Clocks,
    ) -> Option<Cluster> {
        let Stage::Scanning(partitions, census) = &mut self.stage else {
            return None;
        };
        let topics = &controller.image.topics;
        let last = partitions
            .last()
            .map(|last| (last.topic_id, last.name.index));
        let mut remaining = topics.partitions_after(last);
        for (topic_id, index, partition) in remaining.by_ref().take(cx.chunks.items(SCAN_CHUNK)) {
            let (topic, min_in_sync) =
                match partitions.last().filter(|last| last.topic_id == topic_id) {
                    Some(last) => (&last.name.topic, last.min_in_sync),
                    None => {
                        let topic = topics.by_id(topic_id).expect("a partition has a topic");
                        (&topic.name, controller.rules(topic_id).min_isr)
                    }
                };
            let mover = mover(state, topic_id, index, partition);
            census.holders.extend(&partition.replicas);
            census.has_operator_move |= mover == Some(Mover::Operator);
            let mut replicas = partition.replicas.clone();
            replicas.retain(|id| !partition.removing_replicas.contains(id));
            let failed_of = |id: &i32| Some((*id, controller.failed_directory(*id, partition)?));
            let mut failed = Vec::from_iter(partition.replicas.iter().filter_map(failed_of));
            census
                .failed_directories
                .extend(failed.iter().map(|(_, directory)| directory));
            failed.retain(|(id, _)| replicas.contains(id));
            partitions.push(healing::Partition {
                name: TopicPartition::new(topic, index),
                topic_id,
                replicas,
                failed,
                in_sync: if partition.leader.0 < 0 {
                    0
                } else {
                    partition.isr.len()
                },
                min_in_sync,
                mover,
            });
        }
        if remaining.next().is_some() {
            return None;
        }
        clocks.note_census(std::mem::take(census));
        Some(Cluster {
            conditions: clocks.conditions(cx, controller),
            is_rebalancing: state.is_rebalancing,
            partitions: std::mem::take(partitions),
        })
    }

    pub fn await_job(&mut self, token: Token, cluster: &Cluster) {
        let partitions = u32::try_from(cluster.partitions.len()).unwrap_or(u32::MAX);
        self.pause = PAUSE_MIN.max(PAUSE_PER_PARTITION * partitions);
        self.stage = Stage::Working(token, cluster.conditions.clone());
    }

    pub fn on_planned(&mut self, now: Instant, token: Token, plan: Plan) {
        if let Stage::Working(awaited, conditions) = &self.stage
            && *awaited == token
        {
            let is_for_new = |reason| reason == Reason::NewBroker;
            self.is_balanced = !plan.moves.iter().any(|step| is_for_new(step.reason))
                && !plan.waiting.iter().any(|group| is_for_new(group.reason));
            self.planned_for = Some(conditions.clone());
            self.planned_at = now;
            self.plan = plan;
            self.stage = Stage::Idle;
        }
    }

    pub fn is_balanced(&self) -> bool {
        self.is_balanced
    }
}

/// The owner of a partition's reassignment in progress.
pub(super) fn mover(
    state: &State,
    topic_id: Uuid,
    index: i32,
    partition: &Partition,
) -> Option<Mover> {
    is_reassigned(partition).then(|| {
        let mut steps = state.running.iter().map(|running| &running.step);
        let own = steps.find(|step| {
            (step.topic_id, step.index) == (topic_id, index) && partition.is_in_move(step)
        });
        own.map_or(Mover::Operator, |step| Mover::Controller(step.reason))
    })
}
