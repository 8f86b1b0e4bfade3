//! The first partition with readable records returns at least one batch to a consumer (KIP-74).
//!
//! Clients rely on that. For example, brod fetches offset 7, and gets no error, no batch and the
//! high watermark 20. Kafka sends that only if compaction has removed the rest of the log, so brod
//! continues at offset 8, and record 7 is lost to its application.
//!
//! So a fetch whose first partition has to wait for memory never succeeds without it:
//!
//! - A fetch of one partition without a session waits as long as it takes, also for the object
//!   store. Such clients fail on a response that lacks their partition. The exception is a
//!   connection that has joined a group: sarama sends no heartbeat while its fetch waits there.
//! - Any other fetch gives up at its deadline, so that its client does not time out. It gets the
//!   response of an exceeded quota, which has no partitions, and keeps its position in the queue.
//!
//! A fetch of several partitions does not wait for the object store beyond its deadline, and
//! neither does Kafka's `DelayedRemoteFetch`. Brokers accept an empty partition, as they must from
//! a throttled leader.

use trialog_base::decision;
use trialog_base::decision::Subject;
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_partition::LocalLogs;
use trialog_partition::fetch::session::FetchContext;

use super::request::PendingFetch;
use super::slot::Slot;
use super::{Fetches, response};
use crate::api::connection::Connections;
use crate::api::delayed::DelayedOperations;
use crate::instrumentation::{Mark, Mutant};

/// Clients accept a response without partitions only with a throttle time. The fetch has already waited.
const THROTTLE_MS: i32 = 1;

/// What keeps a consumer's fetch from returning its first batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Obstacle {
    Memory,
    Download,
}

impl PendingFetch {
    /// Whether it has no deadline once it has records to return.
    pub(super) fn must_return_records(&self) -> bool {
        self.reader.is_client()
            && self.session == FetchContext::Sessionless
            && self.slots.len() == 1
            && !self.delays_heartbeats
    }

    /// `None` if the results may be sent as they are.
    pub(super) fn obstacle(&self, cx: &mut Cx, logs: &LocalLogs) -> Option<Obstacle> {
        let has_records = |slot: &Slot| !slot.result.records.is_empty();
        if self.must_return_records() && self.slots[0].awaits_remote(logs) {
            mutate!(cx.mutants, Mutant::SucceedEmptyBeforeDownload => return None);
            // A fetch that is redirected to a follower has started no download.
            let is_complete = has_records(&self.slots[0]) || self.slots[0].is_urgent();
            return (!is_complete).then_some(Obstacle::Download);
        }
        if !self.reader.is_client() || self.memory.has_grant() {
            return None;
        }
        let mut slots = self.slots.iter();
        let first = slots.find(|slot| has_records(slot) || slot.is_shortened)?;
        let lacks_memory = !has_records(first);
        mutate!(cx.mutants, Mutant::SucceedEmptyWithoutMemory => let lacks_memory = false);
        lacks_memory.then_some(Obstacle::Memory)
    }
}

impl Fetches {
    /// Begins another long poll, which the arrival of the block ends.
    pub(super) fn await_download(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        logs: &mut LocalLogs,
        delayed: &mut DelayedOperations,
        mut fetch: PendingFetch,
    ) {
        conns.memory.release(cx, fetch.ctx.conn);
        fetch.extend_for_download(cx.now.mono, logs);
        self.await_data(cx, conns, logs, delayed, fetch);
    }

    /// Responds without any partition. They stay due in their session.
    pub(super) fn withhold(&mut self, cx: &mut Cx, conns: &mut Connections, fetch: &PendingFetch) {
        cx.out.mark(Mark::FetchWithheld);
        decision!(
            cx.out,
            Subject::Connection(fetch.ctx.conn),
            "responds without partitions",
            "the first batch still waits for memory or a download",
            budget = fetch.memory.budget.name(),
            waited_ms = cx.now.mono.since(fetch.ctx.received_at)
        );
        self.sessions.restore_due(fetch.session, fetch.keys());
        let response = response::throttled(fetch.session.session(), THROTTLE_MS);
        conns.respond(cx, &fetch.ctx, &response);
    }
}
