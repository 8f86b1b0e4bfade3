//! A Produce request as a delayed operation. Its phase decides what it watches, and what happens at
//! its deadline.

use std::time::Duration;

use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_partition::{Acks, LocalLogs};
use trialog_wire::ErrorCode;

use super::append::Outcome;
use super::phase::ProducePhase;
use super::request::PendingProduce;
use super::response;
use crate::api::delayed::{DelayedOperation, DelayedOperations, Key, Progress};
use crate::api::env::Env;
use crate::instrumentation::{Mark, Mutant};

/// How often an overdue request checks whether it waits for a full disk.
const FULL_DISK_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Such a batch cannot be rolled back, because a replay of the journal may restore it.
const BLOCKED: &str = "the disk is full: the batch may still be written once there is space";

/// Fails the batches that wait for space in a full log directory.
pub fn on_writes_blocked(cx: &mut Cx, env: &mut Env, delayed: &mut DelayedOperations) {
    delayed.notify_each::<PendingProduce>(cx, env, || Progress::WritesBlocked);
}

impl PendingProduce {
    /// Enters the table with the keys and the deadline of its phase.
    pub fn wait(
        self: Box<Self>,
        cx: &mut Cx,
        logs: &mut LocalLogs,
        delayed: &mut DelayedOperations,
    ) {
        let (id, deadline) = (self.ctx.id, self.deadline());
        delayed.insert(cx, logs.partitions, id, self, deadline);
    }

    /// Returns true if that completes the request.
    fn fail_blocked(&mut self, logs: &LocalLogs) -> bool {
        let awaited = self.watches().map(|(log, _)| log);
        let views = awaited.filter_map(|log| Some((log, logs.store.view(log)?)));
        let full = Vec::from_iter(views.filter(|(_, view)| logs.store.is_full(view.dir)));
        for (log, view) in full {
            let error = || Outcome::because(ErrorCode::KAFKA_STORAGE_ERROR, BLOCKED);
            self.resolve(log, |end, _| (end > view.acknowledged).then(error));
        }
        self.is_complete()
    }

    /// Fails the batches that are not acknowledged.
    ///
    /// Kafka commits an append at once if the leader is the only ISR member, so no timeout is too
    /// short for that. Here such a batch has until the `sync_deadline`.
    fn time_out(&mut self, cx: &mut Cx, logs: &LocalLogs) {
        let may_sync = self.acks == Acks::All && cx.now.mono < self.sync_deadline;
        mutate!(cx.mutants, Mutant::TimeOutSyncOfSoleReplica => let may_sync = false);
        for (log, _) in Vec::from_iter(self.watches()) {
            let partition = logs.partitions.of(log);
            self.resolve(log, |end, appended| {
                let waits = may_sync && partition.is_some_and(|led| led.commits_at_sync(end));
                (!waits).then(|| Outcome {
                    error: ErrorCode::REQUEST_TIMED_OUT,
                    ..appended.clone()
                })
            });
        }
    }
}

impl DelayedOperation for PendingProduce {
    fn for_each_key(&self, visit: &mut dyn FnMut(Key)) {
        if let ProducePhase::AwaitingLog(log) = self.phase {
            visit(Key::LogOpened(log));
        }
        for (log, watch) in self.watches() {
            visit(Key::Partition(log, watch));
        }
    }

    fn try_complete(&mut self, cx: &mut Cx, env: &mut Env, progress: Progress) -> bool {
        match progress {
            Progress::Reached(Key::Partition(log, _)) => {
                let acks = self.acks;
                self.resolve(log, |end, appended| {
                    let error = env.logs.append_result(cx, log, acks, end)?;
                    Some(Outcome {
                        error,
                        ..appended.clone()
                    })
                })
            }
            Progress::AppendsLost(log, from, why) => self.resolve(log, |end, _| {
                (end > from).then(|| Outcome::because(ErrorCode::KAFKA_STORAGE_ERROR, why))
            }),
            Progress::WritesBlocked if matches!(self.phase, ProducePhase::AwaitingLog(_)) => {
                self.opening(&env.logs).is_none()
            }
            Progress::WritesBlocked => {
                mutate!(cx.mutants, Mutant::WaitForSpaceToProduce => return false);
                self.fail_blocked(&env.logs)
            }
            Progress::Reached(Key::LogOpened(_)) => true,
            // The result of an abandoned verification may arrive in any later phase.
            Progress::Verified(rejections)
                if matches!(self.phase, ProducePhase::Verifying { .. }) =>
            {
                self.on_verified(cx, &mut env.logs, rejections);
                true
            }
            _ => false,
        }
    }

    fn complete(mut self: Box<Self>, cx: &mut Cx, env: &mut Env, delayed: &mut DelayedOperations) {
        match self.phase {
            ProducePhase::AwaitingAcks { .. } => {
                return response::send(cx, env.conns, &env.logs, *self);
            }
            ProducePhase::AwaitingLog(_) => self.phase.resume(),
            // Its verification has ended.
            ProducePhase::Queued { .. } => {}
            ProducePhase::Validating { .. }
            | ProducePhase::Verifying { .. }
            | ProducePhase::Appending { .. } => unreachable!("{:?} cannot complete", self.phase),
        }
        // It is still the first in its connection's queue, and may now be appended.
        let conn = self.ctx.conn;
        self.wait(cx, &mut env.logs, delayed);
        env.handlers
            .produce
            .append_in_order(cx, env.conns, &mut env.logs, delayed, conn);
    }

    /// Unacknowledged partitions get REQUEST_TIMED_OUT. Before the append, the wait for a new log
    /// ends, and so does that for a verification if the disk is full.
    fn expire(mut self: Box<Self>, cx: &mut Cx, env: &mut Env, delayed: &mut DelayedOperations) {
        match self.phase {
            ProducePhase::AwaitingLog(_) => {}
            ProducePhase::Verifying { .. } if self.verifies_on_full_disk(&env.logs) => {
                self.abandon_verification(cx, &mut env.logs);
            }
            ProducePhase::AwaitingAcks { .. } if self.may_time_out(&env.logs) => {
                self.time_out(cx, &env.logs);
                if !self.is_complete() {
                    cx.out.mark(Mark::SyncOutlastedTimeout);
                    self.phase.extend(self.sync_deadline);
                    return self.wait(cx, &mut env.logs, delayed);
                }
            }
            ProducePhase::Verifying { .. } | ProducePhase::AwaitingAcks { .. } => {
                self.phase.extend(cx.now.mono + FULL_DISK_CHECK_INTERVAL);
                return self.wait(cx, &mut env.logs, delayed);
            }
            ProducePhase::Validating { .. }
            | ProducePhase::Queued { .. }
            | ProducePhase::Appending { .. } => unreachable!("{:?} has no deadline", self.phase),
        }
        self.complete(cx, env, delayed);
    }
}
