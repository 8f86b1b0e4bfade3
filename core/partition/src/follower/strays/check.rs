//! Runs the proofs for one segment of a stray. It has one request, job or disk operation in flight.

use trialog_base::config::memory::Budget;
use trialog_base::decision;
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::peer::{PeerRequest, PeerResponse};
use trialog_base::rng::Purpose;
use trialog_base::time::Instant;
use trialog_base::work::Scanned;
use trialog_base::work::clean::MissingRecords;
use trialog_log::{Excerpt, StrayEvent, StrayId};
use trialog_wire::fetch_response::PartitionData;
use trialog_wire::ids::{LeaderEpoch, NodeId, Offset, ProducerId};
use trialog_wire::{DescribeLogDirsRequest, ErrorCode, FetchRequest, ListOffsetsRequest};

use super::Obstacle;
use super::key_search::{Action, Fetched, KeySearch};
use super::proof::{Compaction, Proof, Rules, Step};
use super::witnesses::Witnesses;
use crate::LocalLogs;
use crate::instrumentation::Mutant;

/// A witness may return nothing this often in a row: it lags a little, or loads a remote segment.
const EMPTY_FETCHES_MAX: u32 = 25;
/// The high watermark of a new leader lags, so it counts as the end only after so many.
const END_FETCHES: u32 = 5;
/// The keys of missing records get this part of the cleaner's memory, in addition to that.
const KEY_MEMORY_DIVISOR: u64 = 4;

#[derive(Clone, Debug)]
pub struct SegmentCheck {
    pub stray: StrayId,
    pub witnesses: Witnesses,
    pub started_at: Instant,
    rules: Rules,
    /// The comparison of the current excerpt. Without one, events and responses are for `search`.
    comparison: Option<Comparison>,
    search: KeySearch,
    /// The last request that went to a witness.
    query: Query,
    empty_fetches: u32,
    /// The first offset that a witness lacks.
    lacking: Option<Offset>,
    /// The leader has not returned the size of its log, which might have explained that.
    lacks_size: bool,
    /// The batches that were compared with those of the witnesses.
    compared_batches: usize,
}

#[derive(Clone, Debug)]
struct Comparison {
    excerpt: Excerpt,
    proof: Proof,
    /// `Some` if the query has got OFFSET_OUT_OF_RANGE, and the leader must explain it.
    inquiry: Option<Inquiry>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Query {
    witness: usize,
    offset: Offset,
    /// `Some` if it only checks that this epoch reaches the offset.
    epoch: Option<LeaderEpoch>,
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
    pub fn new(
        cx: &Cx,
        logs: &LocalLogs,
        stray: StrayId,
        witnesses: Witnesses,
        rules: Rules,
    ) -> SegmentCheck {
        let bytes_max = logs.config.budget(Budget::Compaction) / KEY_MEMORY_DIVISOR;
        let hash_key = cx.rng.bits(Purpose::KeyHash, 1, cx.now.mono.0);
        let missing = MissingRecords::new(bytes_max, hash_key);
        SegmentCheck {
            stray,
            started_at: cx.now.mono,
            search: KeySearch::new(missing, witnesses.brokers.len()),
            witnesses,
            rules,
            comparison: None,
            query: Query::default(),
            empty_fetches: 0,
            lacking: None,
            lacks_size: false,
            compared_batches: 0,
        }
    }

    pub fn on_event(&mut self, cx: &mut Cx, logs: &mut LocalLogs, event: StrayEvent) -> Next {
        match event {
            StrayEvent::Excerpt(excerpt) => self.on_excerpt(cx, logs, excerpt),
            StrayEvent::Scanned(fetched) => self.on_scanned(cx, logs, &fetched),
            StrayEvent::Matched(Ok(matched)) => {
                let action = self.search.on_matched(matched);
                self.act(cx, logs, action)
            }
            StrayEvent::Matched(Err(batch)) => {
                let (offset, reason) = (batch.offset, batch.reason);
                let cause = format!("the batch at offset {offset} has no readable keys: {reason}");
                Next::End(Ending::Kept(Obstacle::Failed(cause)))
            }
            StrayEvent::SegmentEnd { has_later } => {
                let action = self.search.on_segment_end(has_later);
                self.act(cx, logs, action)
            }
            StrayEvent::SegmentDeleted => Next::End(Ending::Deleted),
            StrayEvent::SegmentKept => Next::End(Ending::Kept(self.obstacle())),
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
        let comparison = self.comparison.as_mut();
        if let Some(inquiry) = comparison.and_then(|comparison| comparison.inquiry.take()) {
            return self.on_inquiry_response(cx, logs, inquiry, response);
        }
        let Some(response) = response.and_then(PeerResponse::read::<FetchRequest>) else {
            return self.fail("does not respond");
        };
        let topic = response.responses.into_iter().next();
        match topic.and_then(|topic| topic.partitions.into_iter().next()) {
            Some(data) => self.on_partition_data(cx, logs, data),
            // Apache Kafka and release 0.7.0 apply a client quota. They also delay the next request.
            None if response.throttle_time_ms > 0 => {
                self.repeat_query("applies a client quota to this broker")
            }
            None => self.fail(&format!("returns {}", response.error_code)),
        }
    }

    fn on_excerpt(&mut self, cx: &mut Cx, logs: &mut LocalLogs, excerpt: Excerpt) -> Next {
        mutate!(cx.mutants, Mutant::DeleteStrayUnread
            => return self.act(cx, logs, Action::ReadNextExcerpt));
        if self.search.is_looking_ahead() {
            let action = self.search.on_later_excerpt(&excerpt);
            return self.act(cx, logs, action);
        }
        self.comparison = Some(Comparison {
            proof: Proof::new(&excerpt, self.witnesses.brokers.len(), self.rules),
            excerpt,
            inquiry: None,
        });
        self.compare(cx, logs)
    }

    fn on_scanned(&mut self, cx: &mut Cx, logs: &mut LocalLogs, fetched: &Scanned) -> Next {
        if let Some(comparison) = &mut self.comparison {
            if comparison.proof.on_fetched(fetched, cx.mutants) {
                return self.compare(cx, logs);
            }
        } else if let Some(action) = self.search.on_scanned(fetched) {
            return self.act(cx, logs, action);
        }
        self.skip(cx, "returns a corrupt batch")
    }

    fn on_partition_data(
        &mut self,
        cx: &mut Cx,
        logs: &mut LocalLogs,
        data: PartitionData,
    ) -> Next {
        let (query, records) = (self.query, data.records.unwrap_or_default());
        if data.error_code == ErrorCode::OFFSET_OUT_OF_RANGE && self.comparison.is_some() {
            return self.inquire(Inquiry::LogStart);
        }
        if data.error_code == ErrorCode::KAFKA_STORAGE_ERROR {
            return self.skip(cx, "returns KAFKA_STORAGE_ERROR");
        }
        if data.error_code != ErrorCode::NONE {
            return self.fail(&format!("returns {}", data.error_code));
        }
        self.search.note_log_start(Offset(data.log_start_offset));
        if query.epoch.is_some() {
            let agrees = data.diverging_epoch.epoch < 0;
            let Some(comparison) = &mut self.comparison else {
                let action = self.search.on_epoch_checked(agrees);
                return self.act(cx, logs, action);
            };
            comparison.proof.on_epoch_checked(agrees);
            return self.compare(cx, logs);
        }
        if !records.is_empty() {
            let records = records.to_bytes();
            if self.comparison.is_none() {
                let aborted = data.aborted_transactions.iter().flatten();
                self.search.on_fetched(Fetched {
                    records: records.clone(),
                    aborted: aborted
                        .map(|each| (Offset(each.first_offset), ProducerId(each.producer_id)))
                        .collect(),
                    last_stable_offset: Offset(data.last_stable_offset),
                });
            }
            self.empty_fetches = 0;
            logs.store.scan_for_examination(cx, records);
            return Next::Wait;
        }
        let is_at_end = query.witness == 0
            && data.high_watermark <= query.offset.0
            && self.empty_fetches >= END_FETCHES;
        match &mut self.comparison {
            Some(comparison) if is_at_end => {
                comparison.proof.on_end_reached();
                self.compare(cx, logs)
            }
            None if data.last_stable_offset <= query.offset.0 => {
                let action = self.search.on_end_reached();
                self.act(cx, logs, action)
            }
            _ => self.repeat_query("returns no records"),
        }
    }

    fn on_inquiry_response(
        &mut self,
        cx: &mut Cx,
        logs: &mut LocalLogs,
        inquiry: Inquiry,
        response: Option<&PeerResponse>,
    ) -> Next {
        let (start, size_bytes) = match (inquiry, response) {
            (Inquiry::LogSize(start), Some(response)) => {
                let size_bytes = log_size(response);
                self.lacks_size = size_bytes.is_none();
                (start, size_bytes)
            }
            (Inquiry::LogStart, Some(response)) if let Some(start) = log_start(response) => {
                if self.rules.retention_bytes.is_some() {
                    return self.inquire(Inquiry::LogSize(start));
                }
                (start, None)
            }
            _ => return self.fail("returns OFFSET_OUT_OF_RANGE"),
        };
        let is_leader = self.query.witness == 0;
        let proof = &mut self.comparison().proof;
        let is_explained = proof.on_log_start(start, size_bytes, cx.mutants);
        decision!(
            cx.out,
            self.witnesses.subject(Some(self.query.offset..start)),
            if is_explained {
                "takes records of a stray for expired"
            } else {
                "finds records of a stray missing"
            },
            "the leader's log start explains only what retention would delete",
            leader_start = start,
            expired_before_ms = self.rules.expired_before_ms,
            leader_bytes = size_bytes,
            retention_bytes = self.rules.retention_bytes
        );
        if !is_explained {
            if !is_leader {
                return self.fail("lacks offsets that its leader has");
            }
            self.comparison().proof.on_end_reached();
        }
        self.compare(cx, logs)
    }

    /// Takes the next step of the comparison, and hands its result to the search for keys.
    fn compare(&mut self, cx: &mut Cx, logs: &mut LocalLogs) -> Next {
        let held_below = match self.comparison().proof.next_step() {
            Step::Fetch(witness, offset) => return self.send(witness, offset, None),
            Step::CheckEpoch(witness, end, epoch) => return self.send(witness, end, Some(epoch)),
            Step::Held => None,
            Step::HeldBelow(offset) => Some(offset),
        };
        mutate!(cx.mutants, Mutant::DeleteTailOfStray => let held_below = None);
        let Comparison { excerpt, proof, .. } = self.comparison.take().expect("it has just ended");
        let lacking = proof.into_lacking();
        mutate!(cx.mutants, Mutant::TrustCompactionOfWitnesses => let lacking = Default::default());
        let is_expired = self.rules.has_expired_tombstones(&excerpt);
        self.compared_batches += excerpt.batches.len();
        decision!(
            cx.out,
            self.witnesses.subject(Some(excerpt.offsets.clone())),
            "has compared records of a stray",
            "the in-sync replicas must have them",
            witnesses = self.witnesses.brokers,
            missing_from = held_below,
            compacted = self.rules.compaction != Compaction::Off,
            tombstones_expired = is_expired
        );
        let action = (self.search).on_excerpt_compared(&excerpt, &lacking, is_expired, held_below);
        self.act(cx, logs, action)
    }

    fn act(&mut self, cx: &mut Cx, logs: &mut LocalLogs, action: Action) -> Next {
        match action {
            Action::Fetch(witness, offset) => return self.send(witness, offset, None),
            Action::CheckEpoch(witness, end, epoch) => return self.send(witness, end, Some(epoch)),
            Action::Keep(offset) => return Next::End(Ending::Kept(Obstacle::LackingKey(offset))),
            Action::GiveUp(offset) => {
                return Next::End(Ending::Kept(Obstacle::TooManyKeys(offset)));
            }
            Action::Run(job) => logs.store.match_for_examination(cx, job),
            Action::ReadNextExcerpt => logs.store.release_excerpt(cx),
            Action::ReadNextSegment => logs.store.read_later_segment(cx),
            Action::Delete => {
                decision!(
                    cx.out,
                    self.witnesses.subject(None),
                    "deletes a segment of a stray",
                    "the in-sync replicas have its records",
                    witnesses = self.witnesses.brokers,
                    compared_batches = self.compared_batches,
                    leader_epoch = self.witnesses.leader_epoch
                );
                logs.store.delete_examined_segment(cx);
            }
            Action::KeepFrom(offset) => {
                self.lacking = Some(offset);
                (logs.store).keep_excerpt_from(cx, offset, self.witnesses.leader_epoch);
            }
        }
        Next::Wait
    }

    /// Why the store has kept the segment from `lacking` on.
    fn obstacle(&self) -> Obstacle {
        match (self.lacking, self.rules.compaction) {
            _ if self.lacks_size => Obstacle::Failed(format!(
                "broker {} does not return the size of its log, which needs Describe on the cluster",
                self.witnesses.brokers[0]
            )),
            (Some(offset), Compaction::OneWitness) => Obstacle::OneWitnessOfCompaction(offset),
            (offset, _) => Obstacle::Lacking(offset),
        }
    }

    fn send(&mut self, witness: usize, offset: Offset, epoch: Option<LeaderEpoch>) -> Next {
        self.query = Query {
            witness,
            offset,
            epoch,
        };
        // A comparison needs every batch, and the search only what can replace a record.
        let is_committed_only = self.comparison.is_none() && epoch.is_none();
        let mut request = self.witnesses.fetch(offset, epoch);
        request.isolation_level = is_committed_only.into();
        Next::Send(self.witnesses.brokers[witness], Box::new(request.into()))
    }

    /// Repeats a query whose response had no records, or fails because the witness does `what`.
    fn repeat_query(&mut self, what: &str) -> Next {
        if self.empty_fetches >= EMPTY_FETCHES_MAX {
            return self.fail(what);
        }
        self.empty_fetches += 1;
        self.send(self.query.witness, self.query.offset, self.query.epoch)
    }

    fn inquire(&mut self, inquiry: Inquiry) -> Next {
        self.comparison().inquiry = Some(inquiry);
        let request = match inquiry {
            Inquiry::LogStart => self.witnesses.list_start().into(),
            Inquiry::LogSize(_) => self.witnesses.describe_log().into(),
        };
        Next::Send(self.witnesses.brokers[0], Box::new(request))
    }

    fn comparison(&mut self) -> &mut Comparison {
        self.comparison.as_mut().expect("an excerpt is compared")
    }

    /// Keeps the segment, because a witness cannot read its records. It may still read later ones.
    fn skip(&self, cx: &mut Cx, what: &str) -> Next {
        mutate!(cx.mutants, Mutant::StopCheckAtCorruptWitness => return self.fail(what));
        Next::End(Ending::Kept(Obstacle::Failed(self.blame(what))))
    }

    fn fail(&self, what: &str) -> Next {
        Next::End(Ending::Failed(self.blame(what)))
    }

    fn blame(&self, what: &str) -> String {
        format!(
            "broker {} {what}",
            self.witnesses.brokers[self.query.witness]
        )
    }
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
