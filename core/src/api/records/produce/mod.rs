//! Produce, versions 3 to 13. A request is validated off the step, appended, and held until its `acks` are met.
//!
//! The requests of a connection are appended in order, whichever validation ends first. An `acks=0` request gets no response, and a
//! failure closes its connection. It stays pending until it is written, so that its client cannot outrun the disk.

mod append;
mod import;
mod operation;
mod phase;
mod producer_limits;
mod request;
mod response;
mod transactional;

use std::collections::{BTreeMap, VecDeque};

use trialog_base::io::{Component, Cx, Token};
use trialog_base::pending::Pending;
use trialog_base::trigger::Trigger;
use trialog_base::work::JobResult;
use trialog_base::{invariant, mutate};
use trialog_log::Sizes;
use trialog_partition::{Acks, LocalLogs};
use trialog_txn::verification::Verification;
use trialog_wire::ProduceRequest;
use trialog_wire::ids::{ConnId, RequestId};

use append::State;
use import::Import;
pub use operation::on_writes_blocked;
use phase::ProducePhase;
use producer_limits::ProducerLimits;
use request::{PendingProduce, Validation};

use crate::api::connection::{Connections, Response};
use crate::api::context::RequestContext;
use crate::api::delayed::{DelayedOperations, Key};
use crate::instrumentation::Mutant;

pub use request::{TOPIC_IDS_SINCE, has_transactions};

/// The Produce requests that are not fully appended. Each is a delayed operation from its start, because its first partitions may be
/// acknowledged or lost before its last one is appended.
#[derive(Clone, Debug)]
pub struct Produces {
    /// The most partitions of one request that a step appends to.
    pub appends_per_step: usize,
    limits: ProducerLimits,
    validations: Pending<Validation>,
    /// For each connection, its requests that are not fully appended, oldest first.
    queues: BTreeMap<ConnId, VecDeque<RequestId>>,
    /// The round-robin order of the requests in [`ProducePhase::Appending`].
    resumable: VecDeque<RequestId>,
    /// Verifications for the node to start. Each holds up its connection, so that batches keep their order.
    verifications: VecDeque<(trialog_coordinator::Waiter, Verification)>,
}

impl Default for Produces {
    fn default() -> Produces {
        Produces {
            appends_per_step: Sizes::default().appends,
            limits: ProducerLimits::default(),
            validations: Pending::new(Component::Api),
            queues: BTreeMap::new(),
            resumable: VecDeque::new(),
            verifications: VecDeque::new(),
        }
    }
}

impl Produces {
    pub fn handle(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        logs: &mut LocalLogs,
        delayed: &mut DelayedOperations,
        ctx: RequestContext,
        request: ProduceRequest,
    ) {
        let (id, conn) = (ctx.id, ctx.conn);
        let mut produce = PendingProduce::start(cx, logs, &mut self.validations, ctx, request);
        if self.can_append_at_once(logs, &produce) {
            produce.append_chunk(
                cx,
                logs,
                &mut self.limits,
                &mut conns.id_reserve,
                usize::MAX,
            );
            assert!(
                matches!(produce.phase, ProducePhase::AwaitingAcks { .. }),
                "only a transaction needs a verification"
            );
            if produce.is_complete() {
                return response::send(cx, conns, logs, produce);
            }
            let deadline = produce.deadline();
            return delayed.insert_watching(cx, id, Box::new(produce), deadline);
        }
        Box::new(produce).wait(cx, logs, delayed);
        self.queues.entry(conn).or_default().push_back(id);
        self.append_in_order(cx, conns, logs, delayed, conn);
    }

    /// True if the request would wait for nothing in its connection's queue.
    fn can_append_at_once(&self, logs: &LocalLogs, produce: &PendingProduce) -> bool {
        produce.phase.is_queued()
            && produce.transaction.is_none()
            && produce.slots.len() <= self.appends_per_step
            && !self.queues.contains_key(&produce.ctx.conn)
            && produce.opening(logs).is_none()
    }

    /// Takes the result of one partition's validation job.
    pub fn on_validated(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        logs: &mut LocalLogs,
        delayed: &mut DelayedOperations,
        token: Token,
        result: JobResult,
    ) {
        let Some(validation) = self.validations.complete(token, cx.mutants) else {
            cx.out.mark(trialog_log::Mark::StaleCompletion);
            return;
        };
        let Some(produce) = delayed.get_mut::<PendingProduce>(validation.request) else {
            return;
        };
        let conn = produce.ctx.conn;
        let slot = &mut produce.slots[validation.slot];
        assert!(
            matches!(slot.state, State::Checking(_)),
            "a slot has one validation"
        );
        slot.state = match (result, validation.imported) {
            (JobResult::Validated(result), None) => State::Checked(result),
            (JobResult::Scanned(scanned), Some(block)) => State::Scanned(Import { block, scanned }),
            _ => unreachable!("a job returns a result of its own kind"),
        };
        produce.phase.on_validated();
        if produce.phase.is_queued() {
            self.append_in_order(cx, conns, logs, delayed, conn);
        }
    }

    /// Appends the validated requests of a connection, up to the first one that has to wait.
    pub fn append_in_order(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        logs: &mut LocalLogs,
        delayed: &mut DelayedOperations,
        conn: ConnId,
    ) {
        while let Some(queue) = self.queues.get_mut(&conn) {
            let Some(&id) = queue.front() else {
                self.queues.remove(&conn);
                return;
            };
            let produce = delayed
                .get_mut::<PendingProduce>(id)
                .expect("queued requests are pending");
            match produce.phase {
                ProducePhase::Queued { .. } => {}
                ProducePhase::Validating { .. }
                | ProducePhase::Verifying { .. }
                | ProducePhase::Appending { .. } => return,
                // The reason for its wait may be gone, for example with its client.
                ProducePhase::AwaitingLog(log) => {
                    produce.phase.resume();
                    delayed.unwatch(logs.partitions, Key::LogOpened(log), id);
                    continue;
                }
                ProducePhase::AwaitingAcks { .. } => unreachable!("{id:?} is appended, but queued"),
            }
            // The log of a new topic usually opens in a moment. A producer that disconnected without its response will retry anyway.
            if !produce.phase.has_begun_appending()
                && cx.now.mono < produce.logs_deadline
                && let Some(log) = produce.opening(logs)
                && (produce.acks == Acks::None || !conns.is_gone(&produce.ctx))
            {
                produce.phase.await_log(log);
                let deadline = produce.deadline();
                delayed.watch(logs.partitions, Key::LogOpened(log), id);
                return delayed.set_deadline(cx, id, deadline);
            }
            let verification = produce.append_chunk(
                cx,
                logs,
                &mut self.limits,
                &mut conns.id_reserve,
                self.appends_per_step,
            );
            let deadline = produce.deadline();
            if let Some(verification) = verification {
                self.verifications.push_back(verification);
                delayed.set_deadline(cx, id, deadline);
                mutate!(cx.mutants, Mutant::ForgetVerifierWakeup => return);
                return cx.wake(Trigger::Transaction);
            }
            if let ProducePhase::Appending { .. } = produce.phase {
                delayed.set_deadline(cx, id, deadline);
                cx.wake(Trigger::LargeRequests);
                return self.resumable.push_back(id);
            }
            queue.pop_front();
            if !produce.is_complete() {
                delayed.set_deadline(cx, id, deadline);
            } else if let Some(produce) = delayed.take(cx, logs.partitions, id) {
                response::send(cx, conns, logs, *produce);
            }
        }
    }

    pub fn next_verification(&mut self) -> Option<(trialog_coordinator::Waiter, Verification)> {
        self.verifications.pop_front()
    }

    /// Appends the next chunk of a request with very many partitions. False if there is none.
    pub fn resume(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        logs: &mut LocalLogs,
        delayed: &mut DelayedOperations,
    ) -> bool {
        let Some(id) = self.resumable.pop_front() else {
            return false;
        };
        let produce = delayed.get_mut::<PendingProduce>(id);
        invariant!(
            cx.mutants,
            produce.is_some(),
            "{id:?} was dropped while it was appending"
        );
        if let Some(produce) = produce {
            produce.phase.resume();
            let conn = produce.ctx.conn;
            self.append_in_order(cx, conns, logs, delayed, conn);
        }
        true
    }

    /// As in Kafka, a disconnected client is served up to the first response that cannot be sent. Drops the later requests that are not
    /// appended yet. `started` lists the connection's requests in order.
    pub fn on_disconnect(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        logs: &mut LocalLogs,
        delayed: &mut DelayedOperations,
        conn: ConnId,
        started: &[RequestId],
    ) {
        let expects_response = |id: &&RequestId| {
            delayed
                .get::<PendingProduce>(**id)
                .is_none_or(|produce| produce.acks != Acks::None)
        };
        let Some(last_served) = started.iter().find(expects_response) else {
            return;
        };
        mutate!(cx.mutants, Mutant::AppendBehindLostAnswer => return);
        conns.drop_queued(conn);
        let Some(queue) = self.queues.get_mut(&conn) else {
            return;
        };
        // A partly appended request is finished.
        let first = queue
            .front()
            .and_then(|id| delayed.get::<PendingProduce>(*id));
        let is_partly_appended = first.is_some_and(|produce| produce.phase.has_begun_appending());
        let kept = queue
            .partition_point(|id| id <= last_served)
            .max(usize::from(is_partly_appended));
        mutate!(cx.mutants, Mutant::DropRequestInWork => let kept = 0);
        for id in queue.drain(kept..) {
            let produce = delayed.take::<PendingProduce>(cx, logs.partitions, id);
            let produce = produce.expect("queued requests are pending");
            for slot in produce.slots {
                if let State::Checking(token) = slot.state {
                    self.validations.cancel(token);
                }
            }
            conns.complete(cx, &produce.ctx, Response::None);
        }
    }
}
