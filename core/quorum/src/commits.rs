//! Emits committed batches as events, in log order, each exactly once.
//!
//! A leader keeps the batches that it appended in memory. Those of another leader or a previous incarnation are read from the log, one chunk
//! per step. This module does not decide the high watermark.

use trialog_base::event::{ClusterEvent, Event};
use trialog_base::invariant;
use trialog_base::io::Cx;
use trialog_log::{ReadError, ReadOutcome, Records};

use super::{Batch, Control, MetadataLog, Quorum, QuorumEvent, Role, records};

impl Quorum {
    /// The batches that this node has appended as the leader and not yet passed on as committed.
    pub fn uncommitted(&self) -> impl Iterator<Item = &Batch> {
        self.applier.in_flight().iter()
    }

    /// Applies the newly committed batches that are in memory, and reads the next chunk of the others.
    pub(super) fn apply_committed<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L) {
        let Some(log) = self.log.id().filter(|_| !self.applier.is_reading()) else {
            return;
        };
        let end = self.log.high_watermark();
        while let Some(batch) = self.applier.next_local_batch(end) {
            self.apply_batch(cx, batch, true);
        }
        let Some(read) = self.applier.next_read(end, cx.chunks) else {
            return;
        };
        match store.read(cx, log, read) {
            Ok(ReadOutcome::Ready(records)) => self.on_committed_chunk(cx, Ok(records)),
            Ok(ReadOutcome::Later(id)) => self.applier.await_read(id),
            Err(error) => self.on_committed_chunk(cx, Err(error)),
        }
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
                let at = self.applier.applied();
                return self.fail(format!("the metadata log has no record at offset {at}"));
            }
            Err(message) => return self.fail(message),
        };
        for batch in batches {
            // A read may overlap the previous one, so skip batches that are already applied.
            if batch.base == self.applier.applied() && batch.last < self.log.high_watermark() {
                self.apply_batch(cx, batch, false);
            }
        }
        if self.applier.applied() < self.log.high_watermark() {
            self.resume_at = Some(cx.now.mono);
        }
    }

    /// `is_local`: this node appended the batch in the epoch that it now leads.
    fn apply_batch(&mut self, cx: &mut Cx, batch: Batch, is_local: bool) {
        invariant!(
            cx.mutants,
            batch.base == self.applier.applied() && batch.last < self.log.high_watermark(),
            "applying the offsets {} to {}, but the next is {} and the high watermark is {}",
            batch.base,
            batch.last,
            self.applier.applied(),
            self.log.high_watermark()
        );
        invariant!(
            cx.mutants,
            !is_local || batch.epoch == self.state.epoch(),
            "acknowledging offset {} of epoch {} in epoch {}",
            batch.last,
            batch.epoch,
            self.state.epoch()
        );
        self.snapshots.on_applied(&batch);
        self.divergence.on_applied(&batch);
        let (last, epoch) = (batch.last, batch.epoch);
        let Some(controls) = self.applier.apply(batch, is_local) else {
            return;
        };
        let opens = matches!(controls.first(), Some(Control::LeaderChange(_)));
        if is_local && opens && matches!(self.role, Role::Leader(_)) {
            self.applier.emit(QuorumEvent::Leads { epoch });
            self.leader_loss.report_failover(cx);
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
