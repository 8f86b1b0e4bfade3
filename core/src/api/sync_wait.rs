//! Defers ListOffsets and DeleteRecords until earlier appends are synced.
//!
//! In Apache Kafka a leader that is alone in the ISR moves its high watermark before it acknowledges an `acks=1` write, so the client's next request
//! sees the write. Here the high watermark moves after the sync. A request waits only for appends that came before it, so steady writes cannot starve it.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{Api, Asked, Rooms, Waiting};
use crate::ids::{LogId, RequestId};
use crate::io::Cx;
use crate::mutant::Mutant;
use crate::situation::Situation;
use crate::time::Instant;
use crate::wire::{DeleteRecordsRequest, ListOffsetsRequest};

/// A request waits at least this long for the disk. Clients send a timeout of 0, because Kafka needs no time for a single replica.
const DISK_TIMEOUT_MIN: Duration = Duration::from_secs(5);

/// A request whose result depends on high watermarks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Deferred {
    ListOffsets(ListOffsetsRequest),
    DeleteRecords(DeleteRecordsRequest),
}

/// A request that waits for syncs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SyncWait {
    asked: Asked,
    request: Deferred,
    deadline: Instant,
    unsynced: BTreeSet<LogId>,
}

impl Api {
    /// Runs `request` once those `logs` are synced whose high watermark depends on this node's disk alone.
    pub(super) fn run_after_syncs(
        &mut self,
        rooms: &mut Rooms,
        cx: &mut Cx,
        asked: Asked,
        request: Deferred,
        logs: Vec<LogId>,
    ) {
        let (timeout_ms, mutant) = match &request {
            Deferred::ListOffsets(request) => (request.timeout_ms, Mutant::ListOffsetsBeforeSync),
            Deferred::DeleteRecords(request) => {
                (request.timeout_ms, Mutant::DeleteRecordsBeforeSync)
            }
        };
        let mut wait = SyncWait {
            asked,
            request,
            deadline: cx.now.mono + super::millis(timeout_ms).max(DISK_TIMEOUT_MIN),
            unsynced: BTreeSet::new(),
        };
        for log in logs {
            if let Some(partition) = rooms.partitions.of_mut(log)
                && let Some(view) = rooms.store.view(log)
                && partition.commits_at_sync(view.end)
                && !cx.mutants.has(mutant)
            {
                partition.await_sync(view.end, asked.id);
                wait.unsynced.insert(log);
            }
        }
        if wait.unsynced.is_empty() {
            return self.run_deferred(rooms, cx, wait);
        }
        self.timers.insert((wait.deadline, asked.id));
        self.requests.insert(asked.id, Waiting::Sync(wait));
    }

    /// Resumes the requests for which `log` is synced far enough.
    pub(super) fn wake_sync_waits(&mut self, rooms: &mut Rooms, cx: &mut Cx, log: LogId) {
        let Some(partition) = rooms.partitions.of_mut(log) else {
            return;
        };
        for request in partition.take_synced() {
            self.end_sync_wait(rooms, cx, request, log);
        }
    }

    /// `request` stops waiting for `log`, which is synced or no longer led here.
    pub(super) fn end_sync_wait(
        &mut self,
        rooms: &mut Rooms,
        cx: &mut Cx,
        request: RequestId,
        log: LogId,
    ) {
        let Some(Waiting::Sync(wait)) = self.requests.get_mut(&request) else {
            return;
        };
        wait.unsynced.remove(&log);
        if wait.unsynced.is_empty()
            && let Some(Waiting::Sync(wait)) = self.requests.remove(&request)
        {
            self.timers.remove(&(wait.deadline, request));
            self.run_deferred(rooms, cx, wait);
        }
    }

    /// Runs the request. Partitions that are still unsynced get REQUEST_TIMED_OUT.
    pub(super) fn run_deferred(&mut self, rooms: &mut Rooms, cx: &mut Cx, wait: SyncWait) {
        for log in &wait.unsynced {
            if let Some(partition) = rooms.partitions.of_mut(*log) {
                partition.forget_sync(wait.asked.id);
            }
        }
        match wait.request {
            Deferred::ListOffsets(request) => {
                self.list_offsets(rooms, cx, wait.asked, request, &wait.unsynced);
            }
            Deferred::DeleteRecords(request) => {
                self.delete_records(
                    rooms,
                    cx,
                    wait.asked,
                    request,
                    wait.deadline,
                    &wait.unsynced,
                );
            }
        }
    }
}

impl SyncWait {
    /// Adds the wait to a description of the node's state.
    pub(super) fn describe(&self, out: &mut Situation) {
        out.number(10);
        out.moment(self.deadline);
        out.count(self.unsynced.len());
    }
}
