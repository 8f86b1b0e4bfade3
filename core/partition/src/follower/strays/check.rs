//! Runs the proofs for one segment of a stray. It has one request, job or disk operation in flight.

use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::peer::{PeerRequest, PeerResponse};
use trialog_log::{StrayEvent, StrayId};
use trialog_wire::fetch_response::PartitionData;
use trialog_wire::ids::{NodeId, Offset};
use trialog_wire::{DescribeLogDirsRequest, ErrorCode, FetchRequest, ListOffsetsRequest};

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
    /// `Some` if that step has got OFFSET_OUT_OF_RANGE, and the leader must explain it.
    inquiry: Option<Inquiry>,
    empty_fetches: u32,
    /// The first offset that a witness lacks.
    lacking: Option<Offset>,
    /// The leader has not returned the size of its log, which might have explained that.
    lacks_size: bool,
}

/// A request to the leader about offsets that a witness lacks.
#[derive(Clone, Copy, Debug)]
enum Inquiry {
    LogStart,
    /// The size of the log that has this start.
    LogSize(Offset),
}

/// What a [`SegmentCheck`] needs next.
pub enum Next {
    /// The store's next event.
    Wait,
    Send(NodeId, Box<PeerRequest>),
    End(Ending),
}

/// The result of a [`SegmentCheck`].
pub enum Ending {
    Deleted,
    /// The segment must stay. Later ones may still be deleted.
    Kept(Obstacle),
    /// The stray has no further segment.
    Exhausted,
    /// The check has no result, and must be repeated.
    Failed(String),
}

impl SegmentCheck {
    pub fn new(stray: StrayId, witnesses: Witnesses, rules: Rules) -> SegmentCheck {
        SegmentCheck {
            stray,
            witnesses,
            rules,
            proof: None,
            inquiry: None,
            empty_fetches: 0,
            lacking: None,
            lacks_size: false,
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
            StrayEvent::SegmentDeleted => Next::End(Ending::Deleted),
            StrayEvent::SegmentKept if self.lacks_size => {
                let leader = self.witnesses.brokers[0];
                let cause = format!(
                    "broker {leader} does not return the size of its log, which needs Describe on the cluster"
                );
                Next::End(Ending::Kept(Obstacle::Failed(cause)))
            }
            StrayEvent::SegmentKept => Next::End(Ending::Kept(Obstacle::Lacking(self.lacking))),
            StrayEvent::SegmentUnreadable(error) => {
                Next::End(Ending::Kept(Obstacle::Failed(error)))
            }
            StrayEvent::Exhausted => Next::End(Ending::Exhausted),
            StrayEvent::Failed(error) => Next::End(Ending::Failed(error)),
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
        if let Some(inquiry) = self.inquiry.take() {
            let (start, size_bytes) = match (inquiry, response) {
                (_, None) => return self.fail(step, "returns OFFSET_OUT_OF_RANGE"),
                (Inquiry::LogSize(start), Some(response)) => {
                    let size_bytes = log_size(response);
                    self.lacks_size = size_bytes.is_none();
                    (start, size_bytes)
                }
                (Inquiry::LogStart, Some(response)) => {
                    let Some(start) = log_start(response) else {
                        return self.fail(step, "returns OFFSET_OUT_OF_RANGE");
                    };
                    if self.rules.retention_bytes.is_some() {
                        self.proof = Some((proof, step));
                        return self.inquire(Inquiry::LogSize(start));
                    }
                    (start, None)
                }
            };
            if !proof.on_log_start(start, size_bytes, cx.mutants) {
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
                return self.inquire(Inquiry::LogStart);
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
        Next::Send(self.broker_of(step), Box::new(request.into()))
    }

    fn inquire(&mut self, inquiry: Inquiry) -> Next {
        self.inquiry = Some(inquiry);
        let request = match inquiry {
            Inquiry::LogStart => self.witnesses.list_start().into(),
            Inquiry::LogSize(_) => self.witnesses.describe_log().into(),
        };
        Next::Send(self.witnesses.brokers[0], Box::new(request))
    }

    fn broker_of(&self, step: Step) -> NodeId {
        match step {
            Step::Fetch(index, _) | Step::CheckEpoch(index, ..) => self.witnesses.brokers[index],
            Step::Held | Step::HeldBelow(_) => unreachable!("{step:?} sends no request"),
        }
    }

    fn fail(&self, step: Step, what: &str) -> Next {
        let message = format!("broker {} {what}", self.broker_of(step));
        Next::End(Ending::Failed(message))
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

/// `None` if this broker may not describe the cluster.
fn log_size(response: &PeerResponse) -> Option<u64> {
    let directories = response.read::<DescribeLogDirsRequest>()?.results;
    let topics = directories.iter().flat_map(|directory| &directory.topics);
    let mut logs = topics.flat_map(|topic| &topic.partitions);
    u64::try_from(logs.find(|log| !log.is_future_key)?.partition_size).ok()
}
