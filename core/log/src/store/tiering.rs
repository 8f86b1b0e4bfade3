//! The part of the store's public interface that only tiered storage needs.

use std::ops::Range;

use trialog_base::io::{Component, Cx};
use trialog_wire::ids::{LogId, Offset};

use super::remote_cache::{RemoteCache, RemoteRequest};
use super::state::LogStore;
use crate::format::epochs::Epochs;
use crate::format::transaction_index::AbortedTransactions;
use crate::partition::{ClosedSegment, Log, RestorePoint};
use crate::types::{FoundTimestamp, LogEvent, LookupOutcome, ReadError, ReadId, TimestampQuery};

impl LogStore {
    /// Whether only the object store has the record at `offset`. [`LogStore::read`] then returns nothing until its block is cached.
    #[must_use]
    pub fn is_remote(&self, id: LogId, offset: Offset) -> bool {
        self.logs.get(id).is_some_and(|log| log.is_remote(offset))
    }

    /// Whether a read from `offset` has to wait for the object store.
    #[must_use]
    pub fn awaits_remote(&self, id: LogId, offset: Offset) -> bool {
        self.is_remote(id, offset) && {
            let offset = self.first_remote_offset(id, offset);
            self.is_remote(id, offset) && self.remote.block(id, offset).is_none()
        }
    }

    /// Whether a read from `offset` waits for a block whose last load has failed.
    #[must_use]
    pub fn is_remote_unavailable(&self, id: LogId, offset: Offset) -> bool {
        !self.remote.unavailable.is_empty()
            && self.awaits_remote(id, offset)
            && self
                .remote
                .unavailable
                .contains(&(id, self.first_remote_offset(id, offset)))
    }

    /// The offset whose block a read from the remote offset `from` needs.
    pub(super) fn first_remote_offset(&self, id: LogId, from: Offset) -> Offset {
        let end = self.view(id).map_or(from, |view| view.end);
        self.remote.skip_gaps(id, from, end)
    }

    /// The cached remote records, and the requests for more.
    pub fn remote(&mut self) -> &mut RemoteCache {
        &mut self.remote
    }

    /// A log's leader epochs, from its log start offset on.
    #[must_use]
    pub fn epochs(&self, id: LogId) -> Option<&Epochs> {
        self.logs.get(id).map(Log::epochs)
    }

    /// The aborted transactions whose markers are in a log's local segments.
    #[must_use]
    pub fn local_aborted(&self, id: LogId) -> Option<&AbortedTransactions> {
        self.logs.get(id).map(Log::aborted_transactions)
    }

    /// The segment that holds `offset`, if it no longer changes.
    #[must_use]
    pub fn closed_segment(&self, id: LogId, offset: Offset) -> Option<ClosedSegment> {
        self.logs.get(id)?.closed_segment(offset)
    }

    /// Rolls the active segment if it holds `offset`. A busy log ignores the call.
    pub fn close_segment(&mut self, cx: &mut Cx<'_>, id: LogId, offset: Offset) {
        self.with_log(cx, id, |log, cx, io| log.close_segment(cx, io, offset));
    }

    /// The records below `end` have a committed copy. A truncation voids this.
    pub fn note_copied(&mut self, id: LogId, end: Offset) {
        if let Some(log) = self.logs.get_mut(id) {
            log.note_copied(&mut self.io, end);
        }
    }

    /// The offsets of the oldest segment, if local retention waits for [`LogStore::note_found`].
    #[must_use]
    pub fn awaiting_copy(&self, id: LogId) -> Option<Range<Offset>> {
        self.logs.get(id)?.awaiting_copy()
    }

    /// The object store has intact copies of the oldest segment, which ends at `end`.
    pub fn note_found(&mut self, cx: &mut Cx<'_>, id: LogId, end: Offset) {
        self.with_log(cx, id, |log, cx, io| log.note_found(cx, io, end));
    }

    /// Like [`LogStore::truncate_fully`] to a `point` beyond the log end, but keeps the log start offset, and installs the point's state.
    pub fn restore(&mut self, cx: &mut Cx<'_>, id: LogId, point: RestorePoint) {
        let offset = point.offset;
        self.with_log(cx, id, |log, _, _| log.prepare_restore(point));
        self.truncate_fully(cx, id, offset);
    }

    /// Like [`LogStore::lookup_timestamp`], but includes the remote records of a tiered log.
    ///
    /// # Errors
    /// The log is offline.
    pub fn lookup_in_both_tiers(
        &mut self,
        cx: &mut Cx<'_>,
        log: LogId,
        query: TimestampQuery,
    ) -> Result<LookupOutcome, ReadError> {
        if self.io.is_stopping()
            || self
                .logs
                .get(log)
                .is_none_or(|log| log.config().tiering.is_none())
        {
            return self.lookup_timestamp(cx, log, query);
        }
        let id = ReadId {
            nth: self.io.ops.new_id(),
            component: Component::Api,
            log: None,
        };
        self.remote
            .request(cx, log, RemoteRequest::Lookup(id, query));
        Ok(LookupOutcome::Later(id))
    }

    /// Reports the result of a [`RemoteRequest::Lookup`].
    pub fn finish_lookup(&mut self, id: ReadId, result: Result<Option<FoundTimestamp>, ReadError>) {
        self.io.notify(LogEvent::LookupDone(id, result));
    }
}
