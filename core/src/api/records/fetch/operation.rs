//! A Fetch request as a delayed operation. Its phase decides what it watches, and its deadline.

use trialog_base::decision;
use trialog_base::decision::Subject;
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::trigger::Trigger;
use trialog_log::{ReadError, Records};
use trialog_partition::{LocalLogs, Watch};
use trialog_wire::ErrorCode;

use super::phase::{FetchPhase, WithoutGrant};
use super::request::PendingFetch;
use super::slot::Limits;
use crate::api::connection::Response;
use crate::api::delayed::{DelayedOperation, DelayedOperations, Key, Progress};
use crate::api::env::Env;
use crate::instrumentation::{Mark, Mutant};

impl PendingFetch {
    /// Enters the table with the keys and the deadline of its phase.
    pub(super) fn wait(self, cx: &mut Cx, logs: &mut LocalLogs, delayed: &mut DelayedOperations) {
        let deadline = match self.phase {
            FetchPhase::LongPoll(_) => Some(self.poll_deadline),
            FetchPhase::AwaitingMemory { deadline } => deadline,
            FetchPhase::Reading(..) | FetchPhase::Rereading(_) => None,
            FetchPhase::Running(_) => unreachable!("{:?} waits for nothing", self.ctx.id),
        };
        delayed.insert(cx, logs.partitions, self.ctx.id, Box::new(self), deadline);
    }

    /// Takes the result of the disk read of slot `index`.
    fn on_read(
        &mut self,
        cx: &mut Cx,
        logs: &LocalLogs,
        index: usize,
        outcome: Result<Records, ReadError>,
    ) {
        let slot = &mut self.slots[index];
        slot.reading = None;
        match outcome {
            // The read has joined a read ahead, whose block is not limited by this reservation.
            Ok(records) if !self.memory.covers(records.parts.len()) => {
                self.on_large_batch(records.parts.len() as u32);
            }
            Ok(records)
                if records.parts.is_empty() && slot.limits.first_bytes_max == Limits::ANY_SIZE =>
            {
                self.on_fruitless_read(index);
            }
            Ok(records) => {
                slot.set_records(cx, logs, self.reader, records);
                if slot.result.error != ErrorCode::NONE {
                    self.on_fruitless_read(index);
                }
            }
            // The segment has left the disk meanwhile. The second read requests its copy.
            Err(ReadError::Remote) => self.phase.reread(),
            Err(ReadError::LargeBatch(bytes)) => {
                decision!(
                    cx.out,
                    Subject::Connection(self.ctx.conn),
                    "stops a disk read",
                    "its next batch exceeds the reserved memory",
                    offset = slot.result.position.offset,
                    batch_bytes = bytes,
                    reserved_bytes = slot.limits.block_bytes
                );
                mutate!(cx.mutants, Mutant::OmitLargeBatchOnDisk => return);
                self.on_large_batch(bytes);
            }
            Err(error) => {
                slot.fail(ErrorCode(error.code()));
                self.on_fruitless_read(index);
            }
        }
    }
}

impl DelayedOperation for PendingFetch {
    fn for_each_key(&self, visit: &mut dyn FnMut(Key)) {
        match &self.phase {
            // A session watches its partitions itself, also between its fetches.
            FetchPhase::LongPoll(long_poll) => {
                let watch = Watch::of_reader(self.reader.is_follower());
                for log in long_poll.by_log.keys() {
                    visit(Key::Partition(*log, watch));
                }
            }
            FetchPhase::Reading(reads, _) | FetchPhase::Rereading(reads) => {
                reads.keys().for_each(|read| visit(Key::Read(*read)));
            }
            FetchPhase::AwaitingMemory { .. } | FetchPhase::Running(_) => {}
        }
    }

    fn try_complete(&mut self, cx: &mut Cx, env: &mut Env, progress: Progress) -> bool {
        match progress {
            Progress::Reached(Key::Partition(log, _)) => {
                env.handlers.fetch.recount(cx, &mut env.logs, self, log);
                false
            }
            Progress::Read(read, outcome) => {
                let index = self.phase.end_read(read);
                self.on_read(cx, &env.logs, index, outcome);
                !self.phase.has_reads()
            }
            Progress::Memory => {
                assert!(
                    matches!(self.phase, FetchPhase::AwaitingMemory { .. }),
                    "{:?} is in the queue for memory",
                    self.phase
                );
                true
            }
            _ => false,
        }
    }

    fn complete(mut self: Box<Self>, cx: &mut Cx, env: &mut Env, delayed: &mut DelayedOperations) {
        let (fetches, logs) = (&mut env.handlers.fetch, &mut env.logs);
        match self.phase {
            FetchPhase::Reading(_, without_grant) => {
                self.phase.resume(without_grant);
                return fetches.respond_after_reads(cx, env.conns, logs, delayed, *self);
            }
            FetchPhase::Rereading(_) => {
                cx.out.mark(Mark::LargeBatchReread);
                fetches.drop_records(cx, &mut self);
                env.conns.memory.release(cx, self.ctx.conn);
            }
            FetchPhase::AwaitingMemory { .. } => {}
            // `Fetches` takes a satisfied long poll out of the table itself.
            FetchPhase::LongPoll(_) | FetchPhase::Running(_) => {
                unreachable!("{:?} cannot complete", self.phase)
            }
        }
        fetches.end_wait(cx, env.conns, logs, delayed, *self, WithoutGrant::Wait);
    }

    fn expire(self: Box<Self>, cx: &mut Cx, env: &mut Env, delayed: &mut DelayedOperations) {
        cx.out.mark(Mark::FetchTimedOut);
        let step = if self.phase.is_polling() {
            ("times out a long poll", "nothing has woken it")
        } else {
            ("times out a fetch", "it has got no memory")
        };
        let due = || env.handlers.fetch.due_partitions(&self);
        self.report(cx, &env.logs, step, due);
        let without_grant = match self.phase {
            FetchPhase::LongPoll(_) => WithoutGrant::Wait,
            FetchPhase::AwaitingMemory { .. } => {
                cx.out.mark(Mark::MemoryWaitTimedOut);
                WithoutGrant::Respond
            }
            FetchPhase::Running(_) | FetchPhase::Reading(..) | FetchPhase::Rereading(_) => {
                unreachable!("{:?} has no deadline", self.phase)
            }
        };
        let (fetches, logs) = (&mut env.handlers.fetch, &mut env.logs);
        fetches.end_wait(cx, env.conns, logs, delayed, *self, without_grant);
    }

    fn is_cancellable(&self) -> bool {
        true
    }

    fn cancel(mut self: Box<Self>, cx: &mut Cx, env: &mut Env) {
        let fetches = &mut env.handlers.fetch;
        fetches.leave_session(&self);
        fetches.throttling.forget_request(&self);
        for slot in &mut self.slots {
            fetches.throttling.refund(slot);
        }
        fetches.sessions.restore_due(self.session, self.keys());
        cx.wake(Trigger::Fetches);
        env.conns.complete(cx, &self.ctx, Response::None);
    }
}
