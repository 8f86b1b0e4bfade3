//! What is committed is handed on, in the order of the log, each batch once.
//!
//! A leader has its own batches at hand; whatever another leader wrote, or an earlier life, is read from the log, a piece a step. Owns no
//! rule of what is committed.

use super::divergence::Witness;
use super::{
    Batch, Content, Control, MetadataLog, PIECE_BYTES, Quorum, QuorumEvent, Role, records,
};
use crate::event::{ClusterEvent, Event};
use crate::ids::Offset;
use crate::io::{Cx, Room};
use crate::log::{Read, ReadError, ReadOutcome, Records};

impl Quorum {
    /// The batches that this node has appended as the leader and not yet passed on as committed.
    pub fn uncommitted(&self) -> impl Iterator<Item = &Batch> {
        self.in_flight.iter()
    }

    /// Hands on what was committed since; of what must be read, the next piece.
    pub(super) fn hand_on<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L) {
        let Some(log) = self.log.filter(|_| self.handing.is_none()) else {
            return;
        };
        let end = self.high_watermark;
        while let Some(batch) = self.next_of_leader(end) {
            self.hand(cx, batch, true);
        }
        let handed = self.handed;
        let below = self
            .in_flight
            .front()
            .map_or(end, |first| end.min(first.base));
        if handed >= below {
            return;
        }
        let read = Read {
            from: handed,
            max_bytes: PIECE_BYTES,
            below,
            at_least_one: true,
            skips_empty: false,
            room: Room::Quorum,
        };
        match store.read(cx, log, read) {
            Ok(ReadOutcome::Ready(records)) => self.on_committed_piece(cx, Ok(records)),
            Ok(ReadOutcome::Later(id)) => self.handing = Some(id),
            Err(error) => self.on_committed_piece(cx, Err(error)),
        }
    }

    fn next_of_leader(&mut self, end: Offset) -> Option<Batch> {
        let handed = self.handed;
        let is_next = |batch: &mut Batch| batch.base == handed && batch.last < end;
        self.in_flight.pop_front_if(is_next)
    }

    /// Takes a piece of the log that is committed; the next comes with the next step.
    pub(super) fn on_committed_piece(&mut self, cx: &mut Cx, piece: Result<Records, ReadError>) {
        if piece == Err(ReadError::Stopping) {
            return;
        }
        let batches = piece
            .map_err(|error| format!("the metadata log cannot be read: {error:?}"))
            .and_then(|records| records::decode(&records.parts.to_bytes()));
        let batches = match batches {
            Ok(batches) if !batches.is_empty() => batches,
            Ok(_) => {
                let at = self.handed;
                return self.fail(format!("the metadata log has no record at offset {at}"));
            }
            Err(message) => return self.fail(message),
        };
        for batch in batches {
            // Of the last one a part may be read twice: what was handed on is not again.
            if batch.base == self.handed && batch.last < self.high_watermark {
                self.hand(cx, batch, false);
            }
        }
        if self.handed < self.high_watermark {
            self.resume_at = Some(cx.now.mono);
        }
    }

    /// `own`: this node wrote it as the leader that it is.
    fn hand(&mut self, cx: &mut Cx, batch: Batch, own: bool) {
        self.handed = batch.last.next();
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
            Content::Records(records) if own => {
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
                if own && opens && matches!(self.role, Role::Leader(_)) {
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
