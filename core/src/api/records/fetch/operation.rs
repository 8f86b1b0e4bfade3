//! A Fetch request as a delayed operation. It waits for records in the long poll, and then for its disk reads.

use trialog_base::io::Cx;
use trialog_base::trigger::Trigger;
use trialog_log::ReadError;
use trialog_partition::Watch;
use trialog_wire::ErrorCode;

use super::request::PendingFetch;
use crate::api::connection::Response;
use crate::api::delayed::{DelayedOperation, DelayedOperations, Key, Progress};
use crate::api::env::Env;
use crate::instrumentation::Mark;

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
                    Ok(records) => slot.set_records(cx, &env.logs, self.reader, records),
                    // The segment has left the disk meanwhile. The next fetch reads its copy.
                    Err(ReadError::Remote) => {}
                    Err(error) => slot.fail(ErrorCode(error.code())),
                }
                self.reads.is_empty()
            }
            _ => false,
        }
    }

    fn complete(self: Box<Self>, cx: &mut Cx, env: &mut Env, delayed: &mut DelayedOperations) {
        let (fetches, logs) = (&mut env.handlers.fetch, &mut env.logs);
        match self.long_poll {
            Some(_) => fetches.end_wait(cx, env.conns, logs, delayed, *self),
            None => fetches.respond_after_reads(cx, env.conns, logs, delayed, *self),
        }
    }

    fn expire(self: Box<Self>, cx: &mut Cx, env: &mut Env, delayed: &mut DelayedOperations) {
        cx.out.mark(Mark::FetchTimedOut);
        self.complete(cx, env, delayed);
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
