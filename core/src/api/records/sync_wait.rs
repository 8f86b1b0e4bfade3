//! Defers ListOffsets and DeleteRecords until earlier appends are synced.
//!
//! In Apache Kafka a leader that is alone in the ISR moves its high watermark before it acknowledges an `acks=1` write, so the client's next request
//! sees the write. Here the high watermark moves after the sync. A request waits only for appends that came before it, so steady writes cannot starve it.
//! It does not wait for free disk space, which may take an operator.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::time::Duration;

use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_partition::{LocalLogs, Waiter, Watch};
use trialog_wire::ids::{LogId, Offset};
use trialog_wire::{ApiKey, DeleteRecordsRequest, ErrorCode, ListOffsetsRequest};

use crate::api::context::RequestContext;
use crate::api::delayed::{DelayedOperation, DelayedOperations, Key, Progress, millis};
use crate::api::env::Env;
use crate::instrumentation::Mutant;

/// A request waits at least this long for the disk. Clients send a timeout of 0, because Kafka needs no time for a single replica.
pub(super) const DISK_TIMEOUT_MIN: Duration = Duration::from_secs(5);

/// Ends the waits for logs in a full log directory.
pub fn on_writes_blocked(cx: &mut Cx, env: &mut Env, delayed: &mut DelayedOperations) {
    delayed.notify_each::<Deferred<ListOffsetsRequest>>(cx, env, || Progress::WritesBlocked);
    delayed.notify_each::<Deferred<DeleteRecordsRequest>>(cx, env, || Progress::WritesBlocked);
}

/// A request whose result depends on high watermarks.
pub(super) trait AfterSync: Clone + Debug + Send + 'static {
    /// Serves the request, whose wait has ended.
    fn run(cx: &mut Cx, env: &mut Env, delayed: &mut DelayedOperations, ready: Deferred<Self>);
}

#[derive(Clone, Debug)]
pub(super) struct Deferred<R> {
    pub ctx: RequestContext,
    pub request: R,
    pub deadline: Instant,
    /// The logs that it waits for, each with its end offset.
    unsynced: BTreeMap<LogId, Offset>,
    /// The logs for which it has waited in vain, each with the error to return.
    pub errors: BTreeMap<LogId, ErrorCode>,
}

impl<R: AfterSync> Deferred<R> {
    pub fn new(now: Instant, ctx: RequestContext, timeout_ms: i32, request: R) -> Deferred<R> {
        Deferred {
            ctx,
            request,
            deadline: now + millis(timeout_ms).max(DISK_TIMEOUT_MIN),
            unsynced: BTreeMap::new(),
            errors: BTreeMap::new(),
        }
    }

    /// Runs the request once those `targets` are synced whose high watermark depends only on this
    /// node's disk.
    pub fn start(
        mut self,
        cx: &mut Cx,
        env: &mut Env,
        delayed: &mut DelayedOperations,
        targets: Vec<LogId>,
    ) {
        for log in targets {
            if let Some(partition) = env.logs.partitions.of(log)
                && let Some(view) = env.logs.store.view(log)
                && partition.commits_at_sync(view.end)
                && error_without_sync(cx, &env.logs, log).is_some()
            {
                mutate!(cx.mutants, Mutant::ListOffsetsBeforeSync
                    if self.ctx.api == ApiKey::ListOffsets
                    => continue);
                mutate!(cx.mutants, Mutant::DeleteRecordsBeforeSync
                    if self.ctx.api == ApiKey::DeleteRecords
                    => continue);
                self.unsynced.insert(log, view.end);
            }
        }
        let (id, deadline) = (self.ctx.id, Some(self.deadline));
        match self.unsynced.is_empty() {
            true => R::run(cx, env, delayed, self),
            false => delayed.insert(cx, env.logs.partitions, id, Box::new(self), deadline),
        }
    }
}

impl<R: AfterSync> DelayedOperation for Deferred<R> {
    fn for_each_key(&self, visit: &mut dyn FnMut(Key)) {
        for (log, end) in &self.unsynced {
            visit(Key::Partition(*log, Watch::Acknowledged(*end)));
        }
    }

    fn try_complete(&mut self, cx: &mut Cx, env: &mut Env, progress: Progress) -> bool {
        match progress {
            // The appends before the lost ones still have to be synced.
            Progress::AppendsLost(log, from, _)
                if let Some(partition) = env.logs.partitions.of_mut(log)
                    && partition.acknowledged() < from =>
            {
                partition
                    .watchers
                    .insert(Watch::Acknowledged(from), Waiter::Request(self.ctx.id));
                self.unsynced.insert(log, from);
            }
            Progress::AppendsLost(log, ..) | Progress::Reached(Key::Partition(log, _)) => {
                self.unsynced.remove(&log);
            }
            // Each retry of the writes reports this again.
            Progress::WritesBlocked => {
                let mut awaited = self.unsynced.keys();
                return awaited.all(|log| is_on_full_disk(cx, &env.logs, *log));
            }
            _ => {}
        }
        self.unsynced.is_empty()
    }

    fn complete(mut self: Box<Self>, cx: &mut Cx, env: &mut Env, delayed: &mut DelayedOperations) {
        for log in self.unsynced.keys() {
            let error = error_without_sync(cx, &env.logs, *log);
            self.errors.extend(error.map(|error| (*log, error)));
        }
        R::run(cx, env, delayed, *self);
    }
}

/// The error for a log whose appends are not synced. On a full disk there is none if they are not
/// written either: no producer has had them acknowledged, so the high watermark is not stale.
fn error_without_sync(cx: &mut Cx, logs: &LocalLogs, log: LogId) -> Option<ErrorCode> {
    if is_on_full_disk(cx, logs, log)
        && let Some(partition) = logs.partitions.of(log)
        && let Some(view) = logs.store.view(log)
    {
        (partition.acknowledged() < view.written).then_some(ErrorCode::KAFKA_STORAGE_ERROR)
    } else {
        Some(ErrorCode::REQUEST_TIMED_OUT)
    }
}

fn is_on_full_disk(cx: &mut Cx, logs: &LocalLogs, log: LogId) -> bool {
    let view = logs.store.view(log);
    let is_full = view.is_some_and(|view| logs.store.is_full(view.dir));
    mutate!(cx.mutants, Mutant::WaitForSpaceToListOffsets => let is_full = false);
    is_full
}
