//! Produce, versions 3 to 13. A request is validated off the step, appended, and held until its `acks` are met.
//!
//! The requests of a connection are appended in order, whichever validation ends first. An `acks=0` request gets no response, and a
//! failure closes its connection. It stays pending until it is written, so that its client cannot outrun the disk.

mod append;
mod producer_limits;
mod request;
mod response;
mod transactional;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use trialog_base::io::{Component, Cx, Token};
use trialog_base::pending::Pending;
use trialog_base::situation::Situation;
use trialog_base::time::Instant;
use trialog_base::work::JobResult;
use trialog_log::Sizes;
use trialog_partition::{Acks, LocalLogs, Waiter};
use trialog_txn::verification::{Rejections, Verification};
use trialog_wire::ids::{ConnId, LogId, Offset, RequestId};
use trialog_wire::{ErrorCode, ProduceRequest};

use crate::api::connection::{Connections, Response};
use crate::api::context::RequestContext;
use crate::api::delayed::Delayed;
use crate::instrumentation::Mutant;
use append::{Outcome, State};
use producer_limits::ProducerLimits;
use request::{PendingProduce, Validation};
pub use request::{TOPIC_IDS_SINCE, has_transactions};

/// The pending Produce requests.
#[derive(Clone, Debug)]
pub struct Produces {
    /// The most partitions of one request that a step appends to.
    pub appends_per_step: usize,
    limits: ProducerLimits,
    requests: Delayed<PendingProduce>,
    validations: Pending<Validation>,
    /// For each connection, its requests that are not fully appended, oldest first.
    queues: BTreeMap<ConnId, VecDeque<RequestId>>,
    /// Connections whose first request is partly appended, in round-robin order.
    resumable: VecDeque<ConnId>,
    /// Connections whose first request waits for a log to be created.
    opening: BTreeSet<(LogId, ConnId)>,
    /// Verifications for the node to start. Each holds up its connection, so that batches keep their order.
    verifications: VecDeque<(trialog_coordinator::Waiter, Verification)>,
}

impl Default for Produces {
    fn default() -> Produces {
        Produces {
            appends_per_step: Sizes::default().appends,
            limits: ProducerLimits::default(),
            requests: Delayed::default(),
            validations: Pending::new(Component::Api),
            queues: BTreeMap::new(),
            resumable: VecDeque::new(),
            opening: BTreeSet::new(),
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
        ctx: RequestContext,
        request: ProduceRequest,
    ) {
        let (id, conn) = (ctx.id, ctx.conn);
        let produce = PendingProduce::start(cx, logs, &mut self.validations, ctx, request);
        self.requests.insert(id, produce, None);
        self.queues.entry(conn).or_default().push_back(id);
        self.append_in_order(cx, conns, logs, conn);
    }

    /// Takes the result of one partition's validation job.
    pub fn on_validated(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        logs: &mut LocalLogs,
        token: Token,
        result: JobResult,
    ) {
        let JobResult::Validated(result) = result else {
            return;
        };
        let Some(validation) = self.validations.complete(token, cx.mutants) else {
            cx.out.mark(trialog_log::Mark::StaleCompletion);
            return;
        };
        let Some(produce) = self.requests.get_mut(validation.request) else {
            return;
        };
        let conn = produce.ctx.conn;
        if let Some(slot) = produce.slots.get_mut(validation.slot)
            && matches!(slot.state, State::Checking(_))
        {
            slot.state = State::Checked(Box::new(result));
            produce.unchecked -= 1;
        }
        if produce.unchecked == 0 {
            self.append_in_order(cx, conns, logs, conn);
        }
    }

    /// Appends the validated requests of a connection, up to the first one that has to wait.
    pub fn append_in_order(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        logs: &mut LocalLogs,
        conn: ConnId,
    ) {
        if self.resumable.contains(&conn) {
            return;
        }
        while let Some(queue) = self.queues.get_mut(&conn) {
            let Some(&id) = queue.front() else {
                self.queues.remove(&conn);
                return;
            };
            let produce = self
                .requests
                .get_mut(id)
                .expect("queued requests are pending");
            if produce.unchecked > 0 || produce.is_verifying() {
                return;
            }
            if let Some(log) = produce.awaited_log.take() {
                self.opening.remove(&(log, conn));
            }
            // The log of a new topic usually opens in a moment. A producer that disconnected without its response will retry anyway.
            if produce.appended == 0
                && cx.now.mono < produce.logs_deadline
                && let Some(log) = produce.opening(logs)
                && (produce.acks == Acks::None || !conns.is_gone(&produce.ctx))
            {
                produce.awaited_log = Some(log);
                self.opening.insert((log, conn));
                let deadline = produce.logs_deadline;
                return self.requests.set_deadline(id, Some(deadline));
            }
            if let Some(verification) =
                produce.append_chunk(cx, logs, &mut self.limits, self.appends_per_step)
            {
                self.verifications.push_back(verification);
                return self.requests.set_deadline(id, None);
            }
            if !produce.is_appended() {
                self.requests.set_deadline(id, None);
                return self.resumable.push_back(conn);
            }
            queue.pop_front();
            // As in Kafka, only `acks=all` times out. The batch is appended, so a retry would duplicate it.
            let deadline = (produce.acks == Acks::All).then_some(produce.deadline);
            match self.requests.remove_if(id, |produce| produce.is_complete()) {
                Some(produce) => response::send(cx, conns, logs, produce),
                None => self.requests.set_deadline(id, deadline),
            }
        }
    }

    pub fn has_verifications(&self) -> bool {
        !self.verifications.is_empty()
    }

    pub fn next_verification(&mut self) -> Option<(trialog_coordinator::Waiter, Verification)> {
        self.verifications.pop_front()
    }

    /// Takes the result of a verification. Ignores one that is for another handler.
    pub fn on_verified(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        logs: &mut LocalLogs,
        id: RequestId,
        rejections: &Rejections,
    ) {
        if let Some(produce) = self.requests.get_mut(id) {
            produce.on_verified(logs, rejections);
            let conn = produce.ctx.conn;
            self.append_in_order(cx, conns, logs, conn);
        }
    }

    /// Appends the next chunk of a request with very many partitions. False if there is none.
    pub fn resume(&mut self, cx: &mut Cx, conns: &mut Connections, logs: &mut LocalLogs) -> bool {
        let Some(conn) = self.resumable.pop_front() else {
            return false;
        };
        self.append_in_order(cx, conns, logs, conn);
        true
    }

    /// As in Kafka, a disconnected client is served up to the first response that cannot be sent. Drops the later requests that are not
    /// appended yet. `started` lists the connection's requests in order.
    pub fn on_disconnect(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        conn: ConnId,
        started: &[RequestId],
    ) {
        let expects_response = |id: &&RequestId| {
            self.requests
                .get(**id)
                .is_none_or(|produce| produce.acks != Acks::None)
        };
        let Some(last_served) = started.iter().find(expects_response) else {
            return;
        };
        if cx.mutants.has(Mutant::AppendBehindLostAnswer) {
            return;
        }
        conns.drop_queued(conn);
        let Some(queue) = self.queues.get_mut(&conn) else {
            return;
        };
        // A partly appended request is finished.
        let first = queue.front().and_then(|id| self.requests.get(*id));
        let is_partly_appended = first.is_some_and(|produce| produce.appended > 0);
        let kept = queue
            .partition_point(|id| id <= last_served)
            .max(usize::from(is_partly_appended));
        let kept = cx.mutants.instead(Mutant::DropRequestInWork, kept, || 0);
        for produce in queue
            .drain(kept..)
            .filter_map(|id| self.requests.remove(id))
        {
            if let Some(log) = produce.awaited_log {
                self.opening.remove(&(log, conn));
            }
            for slot in produce.slots {
                if let State::Checking(token) = slot.state {
                    self.validations.cancel(token);
                }
            }
            conns.complete(cx, &produce.ctx, Response::None);
        }
    }

    /// Resumes the appends that waited for `log`, which has opened, failed or been deleted.
    pub fn on_log_opened(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        logs: &mut LocalLogs,
        log: LogId,
    ) {
        let waiting = self
            .opening
            .range((log, ConnId(0))..=(log, ConnId(u64::MAX)));
        for (_, conn) in waiting.copied().collect::<Vec<_>>() {
            self.opening.remove(&(log, conn));
            self.append_in_order(cx, conns, logs, conn);
        }
    }

    /// Checks whether the append of request `id` to `log` is now acknowledged or has failed.
    pub fn on_progress(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        logs: &LocalLogs,
        id: RequestId,
        log: LogId,
    ) {
        let complete = self.requests.remove_if(id, |produce| {
            let acks = produce.acks;
            produce.resolve(log, |end, appended| {
                let error = logs.append_result(cx, log, acks, end)?;
                Some(Outcome {
                    error,
                    ..appended.clone()
                })
            })
        });
        if let Some(produce) = complete {
            response::send(cx, conns, logs, produce);
        }
    }

    /// Fails the append of request `id` to `log` if it was among those lost from offset `from` on.
    pub fn on_appends_lost(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        logs: &LocalLogs,
        id: RequestId,
        (log, from): (LogId, Offset),
        why: &str,
    ) {
        let lost = |end, _: &Outcome| {
            (end > from).then(|| Outcome::because(ErrorCode::KAFKA_STORAGE_ERROR, why))
        };
        if let Some(produce) = self
            .requests
            .remove_if(id, |produce| produce.resolve(log, lost))
        {
            response::send(cx, conns, logs, produce);
        }
    }

    /// Ends the waits that have timed out. Unacknowledged partitions get REQUEST_TIMED_OUT.
    pub fn expire(&mut self, cx: &mut Cx, conns: &mut Connections, logs: &mut LocalLogs) {
        while let Some(mut produce) = self.requests.pop_expired(cx.now.mono) {
            let (id, conn) = (produce.ctx.id, produce.ctx.conn);
            if produce.awaited_log.is_some() {
                // Only its wait for a new log is over.
                self.requests.insert(id, produce, None);
                self.append_in_order(cx, conns, logs, conn);
                continue;
            }
            for slot in &mut produce.slots {
                if let State::Appended { end, result } = &slot.state {
                    let partition = slot.log.and_then(|log| logs.partitions.of_mut(log));
                    if let Some(partition) = partition {
                        partition.forget_acks(*end, Waiter::Request(id));
                    }
                    let mut result = result.clone();
                    result.error = ErrorCode::REQUEST_TIMED_OUT;
                    slot.state = State::Done(result);
                }
            }
            response::send(cx, conns, logs, produce);
        }
    }

    pub fn next_deadline(&self) -> Option<Instant> {
        self.requests.next_deadline()
    }

    pub fn describe(&self, out: &mut Situation) {
        self.requests.describe(out, PendingProduce::describe);
    }
}
