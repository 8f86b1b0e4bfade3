//! Emits committed batches as events, in log order, each exactly once.
//!
//! A leader keeps the batches that it appended in memory. Those of another leader or a previous incarnation are read from the log, one chunk
//! per step. This module does not decide the high watermark.

use trialog_base::event::{ClusterEvent, Event};
use trialog_base::invariant;
use trialog_base::io::{Component, Cx};
use trialog_log::{Read, ReadError, ReadOutcome, Records};
use trialog_wire::ids::Offset;

use super::divergence::Witness;
use super::{
    Batch, CHUNK_BYTES, Content, Control, MetadataLog, Quorum, QuorumEvent, Role, records,
};

impl Quorum {
    /// The batches that this node has appended as the leader and not yet passed on as committed.
    pub fn uncommitted(&self) -> impl Iterator<Item = &Batch> {
        self.in_flight.iter()
    }

    /// Applies the newly committed batches that are in memory, and reads the next chunk of the others.
    pub(super) fn apply_committed<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L) {
        let Some(log) = self.log.filter(|_| self.apply_read.is_none()) else {
            return;
        };
        let end = self.high_watermark;
        while let Some(batch) = self.next_local_batch(end) {
            self.apply_batch(cx, batch, true);
        }
        let applied = self.applied;
        let below = self
            .in_flight
            .front()
            .map_or(end, |first| end.min(first.base));
        if applied >= below {
            return;
        }
        let read = Read {
            from: applied,
            max_bytes: CHUNK_BYTES,
            below,
            at_least_one: true,
            skips_empty: false,
            component: Component::Quorum,
        };
        match store.read(cx, log, read) {
            Ok(ReadOutcome::Ready(records)) => self.on_committed_chunk(cx, Ok(records)),
            Ok(ReadOutcome::Later(id)) => self.apply_read = Some(id),
            Err(error) => self.on_committed_chunk(cx, Err(error)),
        }
    }

    fn next_local_batch(&mut self, end: Offset) -> Option<Batch> {
        let applied = self.applied;
        let is_next = |batch: &mut Batch| batch.base == applied && batch.last < end;
        self.in_flight.pop_front_if(is_next)
    }

    /// Applies a chunk of committed batches. The next step reads the next chunk.
    pub(super) fn on_committed_chunk(&mut self, cx: &mut Cx, chunk: Result<Records, ReadError>) {
        if chunk == Err(ReadError::Stopping) {
            return;
        }
        let batches = chunk
            .map_err(|error| format!("the metadata log cannot be read: {error:?}"))
            .and_then(|records| records::decode(&records.parts.to_bytes()));
        let batches = match batches {
            Ok(batches) if !batches.is_empty() => batches,
            Ok(_) => {
                let at = self.applied;
                return self.fail(format!("the metadata log has no record at offset {at}"));
            }
            Err(message) => return self.fail(message),
        };
        for batch in batches {
            // A read may overlap the previous one, so skip batches that are already applied.
            if batch.base == self.applied && batch.last < self.high_watermark {
                self.apply_batch(cx, batch, false);
            }
        }
        if self.applied < self.high_watermark {
            self.resume_at = Some(cx.now.mono);
        }
    }

    /// `is_local`: this node appended the batch in the epoch that it now leads.
    fn apply_batch(&mut self, cx: &mut Cx, batch: Batch, is_local: bool) {
        invariant!(
            cx.mutants,
            batch.base == self.applied && batch.last < self.high_watermark,
            "applying the offsets {} to {}, but the next is {} and the high watermark is {}",
            batch.base,
            batch.last,
            self.applied,
            self.high_watermark
        );
        invariant!(
            cx.mutants,
            !is_local || batch.epoch == self.state.epoch,
            "acknowledging offset {} of epoch {} in epoch {}",
            batch.last,
            batch.epoch,
            self.state.epoch
        );
        self.applied = batch.last.next();
        self.snapshots.last_timestamp = batch.timestamp;
        let Batch {
            base,
            last,
            epoch,
            timestamp,
            ..
        } = batch;
        self.divergence.witness = Some(Witness {
            base,
            epoch,
            timestamp,
        });
        match batch.content {
            Content::Records(records) if is_local => {
                self.events.push_back(QuorumEvent::Committed {
                    last,
                    epoch,
                    records,
                });
            }
            Content::Records(records) => self.events.push_back(QuorumEvent::Loaded {
                last,
                epoch,
                records,
            }),
            Content::Control(controls) => {
                let opens = matches!(controls.first(), Some(Control::LeaderChange(_)));
                if is_local && opens && matches!(self.role, Role::Leader(_)) {
                    self.events.push_back(QuorumEvent::Leads { epoch });
                }
                // A node that catches up does not report the sets that were superseded.
                if self.voters_offset() == Some(last) {
                    cx.out.event(Event::Cluster(ClusterEvent::VotersChanged {
                        voters: self.voters().ids(),
                        offset: last,
                    }));
                }
            }
        }
    }
}
