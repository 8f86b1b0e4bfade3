//! A Fetch request as a delayed operation. It waits for records in the long poll, then for memory,
//! and then for its disk reads.

use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::trigger::Trigger;
use trialog_log::ReadError;
use trialog_partition::Watch;
use trialog_wire::ErrorCode;

use super::reading::Stage;
use super::request::PendingFetch;
use super::slot::Limits;
use crate::api::connection::Response;
use crate::api::delayed::{DelayedOperation, DelayedOperations, Key, Progress};
use crate::api::env::Env;
use crate::instrumentation::{Mark, Mutant};

impl DelayedOperation for PendingFetch {
    fn for_each_key(&self, visit: &mut dyn FnMut(Key)) {
        self.reads.keys().for_each(|read| visit(Key::Read(*read)));
        // A session watches its partitions itself, also between its fetches.
        if let Some(long_poll) = &self.long_poll {
            let watch = Watch::of_reader(self.reader.is_follower());
            long_poll
                .by_log
                .keys()
                .for_each(|log| visit(Key::Partition(*log, watch)));
        }
    }

    fn try_complete(&mut self, cx: &mut Cx, env: &mut Env, progress: Progress) -> bool {
        match progress {
            Progress::Reached(Key::Partition(log, _)) => {
                env.handlers.fetch.recount(cx, &mut env.logs, self, log);
                false
            }
            Progress::Read(read, outcome) if let Some(index) = self.reads.remove(&read) => {
                let slot = &mut self.slots[index];
                slot.reading = None;
                match outcome {
                    // It has joined a read ahead, whose block is not limited by this reservation.
                    Ok(records) if !self.memory.covers(records.parts.len()) => {
                        self.memory.on_large_batch(records.parts.len() as u32);
                    }
                    Ok(records)
                        if records.parts.is_empty()
                            && slot.limits.first_bytes_max == Limits::ANY_SIZE =>
                    {
                        self.on_fruitless_read(index);
                    }
                    Ok(records) => {
                        slot.set_records(cx, &env.logs, self.reader, records);
                        if slot.result.error != ErrorCode::NONE {
                            self.on_fruitless_read(index);
                        }
                    }
                    // The segment has left the disk meanwhile. The second read requests its copy.
                    Err(ReadError::Remote) => self.memory.stage = Stage::Misjudged,
                    Err(ReadError::LargeBatch(bytes)) => {
                        mutate!(cx.mutants, Mutant::OmitLargeBatchOnDisk
                            => return self.reads.is_empty());
                        self.memory.on_large_batch(bytes);
                    }
                    Err(error) => {
                        slot.fail(ErrorCode(error.code()));
                        self.on_fruitless_read(index);
                    }
                }
                self.reads.is_empty()
            }
            Progress::Memory => true,
            _ => false,
        }
    }

    fn complete(mut self: Box<Self>, cx: &mut Cx, env: &mut Env, delayed: &mut DelayedOperations) {
        let (fetches, logs) = (&mut env.handlers.fetch, &mut env.logs);
        match self.memory.stage {
            Stage::Read | Stage::TimedOut if self.long_poll.is_none() => {
                return fetches.respond_after_reads(cx, env.conns, logs, delayed, *self);
            }
            Stage::Misjudged => {
                cx.out.mark(Mark::LargeBatchReread);
                fetches.drop_records(cx, &mut self);
                env.conns.memory.release(cx, self.ctx.conn);
            }
            Stage::Read | Stage::Queued | Stage::TimedOut => {}
        }
        self.memory.stage = Stage::Read;
        fetches.end_wait(cx, env.conns, logs, delayed, *self);
    }

    fn expire(mut self: Box<Self>, cx: &mut Cx, env: &mut Env, delayed: &mut DelayedOperations) {
        cx.out.mark(Mark::FetchTimedOut);
        if self.memory.stage == Stage::Queued {
            cx.out.mark(Mark::MemoryWaitTimedOut);
            self.memory.stage = Stage::TimedOut;
        }
        (env.handlers.fetch).end_wait(cx, env.conns, &mut env.logs, delayed, *self);
    }

    fn is_cancellable(&self) -> bool {
        true
    }

    fn cancel(mut self: Box<Self>, cx: &mut Cx, env: &mut Env) {
        let fetches = &mut env.handlers.fetch;
        fetches.stop_polling(&mut self);
        fetches.throttling.forget_request(&self);
        for slot in &mut self.slots {
            fetches.throttling.refund(slot);
        }
        fetches.sessions.restore_due(self.session, self.keys());
        cx.wake(Trigger::Fetches);
        env.conns.complete(cx, &self.ctx, Response::None);
    }
}
