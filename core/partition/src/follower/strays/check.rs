//! Runs the proofs for one segment of a stray. It has one request, job or disk operation in flight.

use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::peer::PeerResponse;
use trialog_log::{StrayEvent, StrayId};
use trialog_wire::fetch_response::PartitionData;
use trialog_wire::ids::{NodeId, Offset};
use trialog_wire::{ErrorCode, FetchRequest, ListOffsetsRequest};

use super::Obstacle;
use super::proof::{Proof, Rules, Step};
use super::witnesses::Witnesses;
use crate::LocalLogs;
use crate::instrumentation::Mutant;

/// A witness may return nothing this often in a row: it lags a little, or loads a remote segment.
const EMPTY_FETCHES_MAX: u32 = 25;
/// The high watermark of a new leader lags, so it counts as the end only after so many.
const END_FETCHES: u32 = 5;

#[derive(Clone, Debug)]
pub struct SegmentCheck {
    pub stray: StrayId,
    pub witnesses: Witnesses,
    rules: Rules,
    /// The proof for the current excerpt, and its step in flight.
    proof: Option<(Proof, Step)>,
    /// That step has got OFFSET_OUT_OF_RANGE, so the leader's log start is requested.
    awaits_start: bool,
    empty_fetches: u32,
    /// The first offset that a witness lacks.
    lacking: Option<Offset>,
}

/// What a [`SegmentCheck`] needs next.
pub enum Next {
    /// The store's next event.
    Wait,
    Fetch(NodeId, Box<FetchRequest>),
    ListStart(NodeId, ListOffsetsRequest),
    /// The check has ended, with or without a deletion.
    End(Result<(), Obstacle>),
}

impl SegmentCheck {
    pub fn new(stray: StrayId, witnesses: Witnesses, rules: Rules) -> SegmentCheck {
        SegmentCheck {
            stray,
            witnesses,
            rules,
            proof: None,
            awaits_start: false,
            empty_fetches: 0,
            lacking: None,
        }
    }

    pub fn on_event(&mut self, cx: &mut Cx, logs: &mut LocalLogs, event: StrayEvent) -> Next {
        match event {
            StrayEvent::Excerpt(excerpt) => {
                mutate!(cx.mutants, Mutant::DeleteStrayUnread => {
                    logs.store.release_excerpt(cx);
                    return Next::Wait;
                });
                let proof = Proof::new(excerpt, self.witnesses.brokers.len(), self.rules);
                self.advance(cx, logs, proof)
            }
            StrayEvent::Scanned(fetched) => {
                let (mut proof, step) = self.proof.take().expect("a proof has requested the scan");
                if !proof.on_fetched(&fetched, cx.mutants) {
                    return self.fail(step, "returns a corrupt batch");
                }
                self.advance(cx, logs, proof)
            }
            StrayEvent::SegmentDeleted => Next::End(Ok(())),
            StrayEvent::SegmentKept => Next::End(Err(Obstacle::Lacking(self.lacking))),
            StrayEvent::Exhausted => Next::End(Err(Obstacle::Lacking(None))),
            StrayEvent::Failed(error) => Next::End(Err(Obstacle::Failed(error))),
        }
    }

    pub fn on_response(
        &mut self,
        cx: &mut Cx,
        logs: &mut LocalLogs,
        response: Option<&PeerResponse>,
    ) -> Next {
        let (mut proof, step) = self.proof.take().expect("a proof has sent the request");
        let is_leader = self.broker_of(step) == self.witnesses.brokers[0];
        if std::mem::take(&mut self.awaits_start) {
            let Some(start) = response.and_then(log_start) else {
                return self.fail(step, "returns OFFSET_OUT_OF_RANGE");
            };
            if !proof.on_log_start(start) {
                if !is_leader {
                    return self.fail(step, "lacks offsets that its leader has");
                }
                proof.on_end_reached();
            }
            return self.advance(cx, logs, proof);
        }
        let Some(data) = response.and_then(partition_data) else {
            return self.fail(step, "does not respond");
        };
        let records = data.records.unwrap_or_default();
        match (data.error_code, step) {
            (ErrorCode::OFFSET_OUT_OF_RANGE, _) => {
                self.proof = Some((proof, step));
                self.awaits_start = true;
                return Next::ListStart(self.witnesses.brokers[0], self.witnesses.list_start());
            }
            (ErrorCode::NONE, Step::CheckEpoch(..)) => {
                proof.on_epoch_checked(data.diverging_epoch.epoch < 0);
            }
            (ErrorCode::NONE, _) if !records.is_empty() => {
                self.proof = Some((proof, step));
                self.empty_fetches = 0;
                logs.store.scan_for_examination(cx, records.to_bytes());
                return Next::Wait;
            }
            (ErrorCode::NONE, Step::Fetch(_, offset))
                if is_leader
                    && data.high_watermark <= offset.0
                    && self.empty_fetches >= END_FETCHES =>
            {
                proof.on_end_reached();
            }
            (ErrorCode::NONE, _) if self.empty_fetches < EMPTY_FETCHES_MAX => {
                self.empty_fetches += 1;
            }
            (ErrorCode::NONE, _) => return self.fail(step, "returns no records"),
            (code, _) => return self.fail(step, &format!("returns {code}")),
        }
        self.advance(cx, logs, proof)
    }

    fn advance(&mut self, cx: &mut Cx, logs: &mut LocalLogs, mut proof: Proof) -> Next {
        let step = proof.next_step();
        let request = match step {
            Step::Fetch(_, offset) => self.witnesses.fetch(offset, None),
            Step::CheckEpoch(_, offset, epoch) => self.witnesses.fetch(offset, Some(epoch)),
            Step::Held => {
                logs.store.release_excerpt(cx);
                return Next::Wait;
            }
            Step::HeldBelow(offset) => {
                mutate!(cx.mutants, Mutant::DeleteTailOfStray => {
                    logs.store.release_excerpt(cx);
                    return Next::Wait;
                });
                self.lacking = Some(offset);
                (logs.store).keep_excerpt_from(cx, offset, self.witnesses.leader_epoch);
                return Next::Wait;
            }
        };
        self.proof = Some((proof, step));
        Next::Fetch(self.broker_of(step), Box::new(request))
    }

    fn broker_of(&self, step: Step) -> NodeId {
        match step {
            Step::Fetch(index, _) | Step::CheckEpoch(index, ..) => self.witnesses.brokers[index],
            Step::Held | Step::HeldBelow(_) => unreachable!("{step:?} sends no request"),
        }
    }

    fn fail(&self, step: Step, what: &str) -> Next {
        let message = format!("broker {} {what}", self.broker_of(step));
        Next::End(Err(Obstacle::Failed(message)))
    }
}

fn partition_data(response: &PeerResponse) -> Option<PartitionData> {
    let topic = response
        .read::<FetchRequest>()?
        .responses
        .into_iter()
        .next()?;
    topic.partitions.into_iter().next()
}

fn log_start(response: &PeerResponse) -> Option<Offset> {
    let topic = response
        .read::<ListOffsetsRequest>()?
        .topics
        .into_iter()
        .next()?;
    let data = topic.partitions.into_iter().next()?;
    (data.error_code == ErrorCode::NONE && data.offset >= 0).then_some(Offset(data.offset))
}
