//! Defers ListOffsets and DeleteRecords until earlier appends are synced.
//!
//! In Apache Kafka a leader that is alone in the ISR moves its high watermark before it acknowledges an `acks=1` write, so the client's next request
//! sees the write. Here the high watermark moves after the sync. A request waits only for appends that came before it, so steady writes cannot starve it.

use std::collections::BTreeSet;
use std::time::Duration;

use trialog_base::io::Cx;
use trialog_base::situation::Situation;
use trialog_base::time::Instant;
use trialog_partition::{LocalLogs, Partitions};
use trialog_wire::ids::{LogId, RequestId};

use crate::api::context::RequestContext;
use crate::api::delayed::{Delayed, millis};
use crate::instrumentation::Mutant;

/// A request waits at least this long for the disk. Clients send a timeout of 0, because Kafka needs no time for a single replica.
const DISK_TIMEOUT_MIN: Duration = Duration::from_secs(5);

/// A request whose result depends on high watermarks.
#[derive(Clone, Debug)]
pub(super) struct Deferred<R> {
    pub ctx: RequestContext,
    pub request: R,
    pub deadline: Instant,
    /// The logs that it waits for. Those that remain when it runs have timed out.
    pub unsynced: BTreeSet<LogId>,
}

impl<R> Deferred<R> {
    pub fn new(now: Instant, ctx: RequestContext, timeout_ms: i32, request: R) -> Deferred<R> {
        Deferred {
            ctx,
            request,
            deadline: now + millis(timeout_ms).max(DISK_TIMEOUT_MIN),
            unsynced: BTreeSet::new(),
        }
    }
}

/// The deferred requests of one API. Each method returns a request if it is ready to run.
#[derive(Clone, Debug, Default)]
pub(super) struct SyncWaits<R>(Delayed<Deferred<R>>);

impl<R> SyncWaits<R> {
    /// Holds `wait` until those `targets` are synced whose high watermark depends only on this node's disk. `mutant` skips the wait.
    pub fn defer(
        &mut self,
        cx: &mut Cx,
        logs: &mut LocalLogs,
        mut wait: Deferred<R>,
        targets: Vec<LogId>,
        mutant: Mutant,
    ) -> Option<Deferred<R>> {
        let (id, deadline) = (wait.ctx.id, wait.deadline);
        for log in targets {
            if let Some(partition) = logs.partitions.of_mut(log)
                && let Some(view) = logs.store.view(log)
                && partition.commits_at_sync(view.end)
                && !cx.mutants.has(mutant)
            {
                partition.await_sync(view.end, id);
                logs.store.await_sync(cx, log);
                wait.unsynced.insert(log);
            }
        }
        if wait.unsynced.is_empty() {
            return Some(wait);
        }
        self.0.insert(id, wait, Some(deadline));
        None
    }

    /// Request `id` stops waiting for `log`, which is synced or no longer led here.
    pub fn on_synced(&mut self, id: RequestId, log: LogId) -> Option<Deferred<R>> {
        self.0.remove_if(id, |wait| {
            wait.unsynced.remove(&log) && wait.unsynced.is_empty()
        })
    }

    pub fn pop_expired(
        &mut self,
        now: Instant,
        partitions: &mut Partitions,
    ) -> Option<Deferred<R>> {
        let wait = self.0.pop_expired(now)?;
        for log in &wait.unsynced {
            if let Some(partition) = partitions.of_mut(*log) {
                partition.forget_sync(wait.ctx.id);
            }
        }
        Some(wait)
    }

    pub fn next_deadline(&self) -> Option<Instant> {
        self.0.next_deadline()
    }

    pub fn describe(&self, out: &mut Situation) {
        self.0
            .describe(out, |wait, out| out.count(wait.unsynced.len()));
    }
}
