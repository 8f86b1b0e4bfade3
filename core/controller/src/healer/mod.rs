//! Self-healing: the active controller replaces dead brokers, and gives new ones their share.
//!
//! It reviews the cluster periodically. `clocks` decides which brokers are dead, `planning` has a
//! job plan the moves, and `review` ends and starts them. One metadata batch holds the moves, their
//! `throttles` and the published state, so the next controller knows which of them are its own.
//! Only the clocks start again there.
//!
//! Known limits:
//!
//! - A dead broker counts towards the obstacle `outage` until all its replicas are replaced. A
//!   partition's only replica cannot be replaced, so its broker keeps counting.
//! - Below `metadata.version` 3.7-IV2, a move to a full broker is not cancelled, but waits for
//!   space.
//! - A move is unthrottled if its entry would take an operator's
//!   `follower.replication.throttled.replicas` beyond 32 KiB.
//! - A controller of Apache Kafka completes the running moves, but leaves their throttles.

mod clocks;
mod planning;
mod review;
mod throttles;

use std::time::Duration;

use trialog_base::io::{Component, Cx, Effect, Token, Wake};
use trialog_base::pending::Pending;
use trialog_base::time::Instant;
use trialog_base::work::placement::healing::Mover;
use trialog_base::work::{Job, JobResult};
use trialog_extension::balance::State;
use trialog_metadata::{Delta, Image};

use crate::{Controller, VersionedRecord};
use clocks::Clocks;
use planning::{Planning, mover};
use review::Review;

/// The time between two reviews while moves run or are being planned, and otherwise.
const BUSY_INTERVAL: Duration = Duration::from_millis(100);
const IDLE_INTERVAL: Duration = Duration::from_secs(1);

/// The self-healing of one node.
#[derive(Clone, Debug)]
pub struct Healer {
    jobs: Pending<()>,
    /// `None` unless this is the active controller, and self-healing is on or has moves left.
    active: Option<Box<Active>>,
}

#[derive(Clone, Debug)]
struct Active {
    clocks: Clocks,
    planning: Planning,
    review_at: Instant,
}

impl Default for Healer {
    fn default() -> Healer {
        Healer {
            jobs: Pending::new(Component::Controller),
            active: None,
        }
    }
}

impl Healer {
    /// When [`Healer::resume`] has work.
    #[must_use]
    pub fn next_wakeup(&self, controller: &Controller) -> Option<(Instant, Wake)> {
        if !controller.is_active() || controller.is_busy() {
            return None;
        }
        match &self.active {
            Some(active) if !active.planning.is_scanning() => {
                Some((active.review_at, Wake::Broker))
            }
            None if controller.config.trialog_balance().is_empty()
                && controller.image.balance_state() == State::default() =>
            {
                None
            }
            Some(_) | None => Some((Instant(0), Wake::Continue)),
        }
    }

    /// Does the chunk of work that is due, if any. Returns the records to append as one batch.
    pub fn resume(
        &mut self,
        cx: &mut Cx,
        controller: &mut Controller,
    ) -> Option<Vec<VersionedRecord>> {
        let now = cx.now.mono;
        self.next_wakeup(controller).filter(|(at, _)| *at <= now)?;
        let state = controller.image.balance_state();
        let active = self.active.get_or_insert_with(|| {
            Box::new(Active {
                clocks: Clocks::new(now, controller, &state),
                planning: Planning::new(&state),
                review_at: now,
            })
        });
        let Active {
            clocks,
            planning,
            review_at,
        } = &mut **active;
        if planning.is_scanning() {
            if let Some(cluster) = planning.scan(cx, controller, &state, clocks) {
                let token = self.jobs.wait(());
                planning.await_job(token, &cluster);
                let job = Job::PlanMoves(Box::new(cluster));
                cx.out.push(Effect::Work { token, job });
            }
            return Some(Vec::new());
        }

        let mut review = Review::new(controller, state);
        review.end_moves(cx, clocks);
        let conditions = clocks.conditions(cx, review.controller());
        review.start_moves(cx, planning.moves_for(&conditions));
        planning.scan_if_due(now);
        let (state, records) = review.publish(cx, &conditions, clocks, planning);
        let is_idle = state.running.is_empty() && planning.is_idle();
        *review_at = now
            + if is_idle {
                IDLE_INTERVAL
            } else {
                BUSY_INTERVAL
            };
        if state == State::default() {
            self.deactivate();
        }
        Some(records)
    }

    /// Takes the result of the planning job.
    pub fn on_worked(&mut self, cx: &mut Cx, token: Token, result: JobResult) {
        if self.jobs.complete(token, cx.mutants).is_some()
            && let (Some(active), JobResult::Planned(plan)) = (&mut self.active, result)
        {
            active.planning.on_planned(cx.now.mono, token, plan);
        }
    }

    /// Notes a change of the committed `image`.
    pub fn on_committed(&mut self, now: Instant, image: &Image, delta: &Delta) {
        let Some(active) = self.active.as_mut().filter(|_| !delta.is_empty()) else {
            return;
        };
        active.planning.note_change();
        // A small partition can move between two scans.
        let state = image.balance_state();
        let is_of_operator = |&(topic_id, index): &_| {
            let partition = image.topics.partition(topic_id, index);
            partition.and_then(|each| mover(&state, topic_id, index, each)) == Some(Mover::Operator)
        };
        if delta.partitions.iter().any(is_of_operator) {
            active.clocks.note_operator(now);
        }
    }

    /// Call after the controller may have unfenced a broker, which could be fenced again before the
    /// next review.
    pub fn note_unfenced(&mut self, controller: &Controller) {
        if let Some(active) = &mut self.active {
            active.clocks.note_unfenced(&controller.image);
        }
    }

    /// Forgets the clocks and the plan. Call when the controller resigns.
    pub fn deactivate(&mut self) {
        self.active = None;
    }
}
