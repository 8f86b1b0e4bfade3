//! Batches the ISR changes that this broker's leaders propose into AlterPartition requests, and retries them (KIP-497).
//!
//! One request is in flight at a time. An accepted change takes effect through the metadata, not through the response.
//! The same request gets a new leader epoch for a replica that has been read-only.

use std::collections::BTreeMap;
use std::time::Duration;

use trialog_base::collect::set_of;
use trialog_base::decision;
use trialog_base::decision::Subject;
use trialog_base::event::{Event, Level};
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_extension::message::new_epoch_request;
use trialog_wire::alter_partition_request::{BrokerState, PartitionData, TopicData};
use trialog_wire::ids::{LogId, NodeId, Offset, PartitionIndex, Uuid};
use trialog_wire::{AlterPartitionRequest, AlterPartitionResponse, ErrorCode};

use super::eligibility::Eligibility;
use super::local_logs::{LocalLogs, replica_lag_max};
use super::{Partition, Partitions};
use crate::instrumentation::{Mark, Mutant};

/// The most partitions that are checked or proposed at a time.
const CHUNK: usize = 1_000;
const RETRY_BACKOFF: Duration = Duration::from_millis(50);
/// How often the under-replicated partitions are checked.
const EXPAND_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The schedule of ISR checks, and the request that the controller has not decided yet.
#[derive(Clone, Debug, Default)]
pub struct IsrChanges {
    expand_check_at: Instant,
    shrink_check_at: Instant,
    /// Where the current pass over all partitions resumes.
    shrink_cursor: Option<LogId>,
    in_flight: Option<AlterPartitionRequest>,
    /// A failed request and when to retry it. It may have taken effect, so nothing else is proposed before it is decided.
    retry: Option<(Instant, AlterPartitionRequest)>,
}

impl IsrChanges {
    /// Whether an AlterPartition request awaits its response.
    pub fn is_in_flight(&self) -> bool {
        self.in_flight.is_some()
    }

    /// Marks the partitions whose ISR is due for a check.
    pub fn schedule_checks(&mut self, cx: &Cx, logs: &mut LocalLogs) {
        let now = cx.now.mono;
        if self.expand_check_at <= now && logs.partitions.has_under_replicated() {
            self.expand_check_at = now + EXPAND_CHECK_INTERVAL;
            logs.partitions.schedule_expand_checks();
        }
        if self.shrink_check_at <= now && logs.partitions.has_followers() {
            let from = self.shrink_cursor.unwrap_or(LogId(0));
            self.shrink_cursor = logs
                .partitions
                .schedule_shrink_checks(from, cx.chunks.items(CHUNK));
            if self.shrink_cursor.is_none() {
                self.shrink_check_at = now + replica_lag_max(logs.config) / 2;
            }
        }
    }

    /// The request to send now, if any. [`IsrChanges::on_response`] must follow.
    pub fn next_request(
        &mut self,
        cx: &mut Cx,
        logs: &mut LocalLogs,
    ) -> Option<AlterPartitionRequest> {
        if self.is_in_flight() {
            return None;
        }
        let mut request = match self.retry {
            Some(_) => self.retry.take_if(|(at, _)| *at <= cx.now.mono)?.1,
            None => propose(cx, logs)?,
        };
        request.broker_id = logs.config.node_id();
        request.broker_epoch = logs.image.broker_epoch(NodeId(request.broker_id));
        Some(self.in_flight.insert(request).clone())
    }

    /// Takes the controller's response; `None` if the request failed. Returns the logs whose high watermark moved.
    pub fn on_response(
        &mut self,
        cx: &mut Cx,
        partitions: &mut Partitions,
        response: Option<AlterPartitionResponse>,
    ) -> Vec<LogId> {
        let mut request = self.in_flight.take().expect("a response has a request");
        let response = response.filter(|response| response.error_code == ErrorCode::NONE);
        let results = response
            .iter()
            .flat_map(|response| &response.topics)
            .flat_map(|topic| {
                topic.partitions.iter().map(|result| {
                    (
                        topic.topic_id,
                        PartitionIndex(result.partition_index),
                        result.error_code,
                    )
                })
            });
        // A controller whose metadata is older than this leader's returns NOT_CONTROLLER for the partition.
        let undecided = results
            .clone()
            .filter(|(.., code)| *code == ErrorCode::NOT_CONTROLLER);
        let undecided = set_of(undecided.map(|(id, index, _)| (id, index)));
        for topic in &mut request.topics {
            let id = topic.topic_id;
            topic.partitions.retain(|proposal| {
                let index = PartitionIndex(proposal.partition_index);
                let partition = partitions.find(id, index);
                (response.is_none() || undecided.contains(&(id, index)))
                    && partition.is_some_and(|partition| {
                        (partition.leads() || partition.awaits_new_epoch())
                            && partition.assignment().partition_epoch == proposal.partition_epoch
                    })
            });
        }
        request.topics.retain(|topic| !topic.partitions.is_empty());
        let needs_retry = !request.topics.is_empty();
        mutate!(cx.mutants, Mutant::DropFailedAlterPartition => let needs_retry = false);
        if needs_retry {
            self.retry = Some((cx.now.mono + RETRY_BACKOFF, request));
        }
        let mut moved = Vec::new();
        for (id, index, code) in results {
            let Some(partition) = partitions.find_mut(id, index) else {
                continue;
            };
            if code == ErrorCode::INVALID_REQUEST && partition.awaits_new_epoch() {
                let log = partition.log;
                partitions.on_epoch_rejected(cx, log);
                continue;
            }
            // Any other error may mean that an earlier attempt succeeded, so the proposal stays until the metadata changes.
            let is_rejected = code == ErrorCode::INELIGIBLE_REPLICA;
            mutate!(cx.mutants, Mutant::SettleAtAnyRefusal
                if code != ErrorCode::NONE && code != ErrorCode::INVALID_UPDATE_VERSION
                => let is_rejected = true);
            if is_rejected {
                let message = format!(
                    "the controller rejected the ISR change for {}-{index}: {code:?}",
                    partition.topic
                );
                cx.out.event(Event::Note {
                    level: Level::Info,
                    message,
                });
                let (log, previous) = (partition.log, partition.high_watermark());
                decision!(
                    cx.out,
                    Subject::partition(&partition.topic, partition.index),
                    "withdraws its ISR proposal",
                    "the controller has rejected it",
                    error = code
                );
                partition.on_proposal_rejected();
                if partition.high_watermark() > previous {
                    moved.push(log);
                }
            }
        }
        moved
    }

    /// The next check, or the next request if there is a controller to send it to.
    pub fn next_deadline(&self, partitions: &Partitions, has_controller: bool) -> Option<Instant> {
        let expand = partitions
            .has_under_replicated()
            .then_some(self.expand_check_at);
        let shrink = partitions.has_followers().then_some(self.shrink_check_at);
        let proposal = match &self.retry {
            _ if !has_controller || self.is_in_flight() => None,
            Some((at, _)) => Some(*at),
            None => partitions.has_isr_checks().then_some(Instant(0)),
        };
        [expand, shrink, proposal].into_iter().flatten().min()
    }
}

/// Collects the proposals of a chunk of the marked partitions.
fn propose(cx: &mut Cx, logs: &mut LocalLogs) -> Option<AlterPartitionRequest> {
    if !logs.partitions.has_isr_checks() {
        return None;
    }
    let (now, lag) = (cx.now.mono, replica_lag_max(logs.config));
    let mut topics: BTreeMap<Uuid, Vec<PartitionData>> = BTreeMap::new();
    for _ in 0..cx.chunks.items(CHUNK) {
        let Some(log) = logs.partitions.next_isr_check() else {
            break;
        };
        let Some(partition) = logs.partitions.of_mut(log) else {
            continue;
        };
        if partition.take_epoch_request() {
            let data = new_epoch_request(proposal(partition, &[]));
            topics.entry(partition.topic_id).or_default().push(data);
            continue;
        }
        let brokers = Eligibility::of(logs.image, partition);
        let may_join = |id, epoch| brokers.may_join(id, epoch);
        let start = logs
            .store
            .view(log)
            .map_or(Offset(0), |view| view.log_start);
        let Some(isr) = partition.propose(now, lag, start, cx.mutants, may_join) else {
            partition.report_kept_isr(cx, lag, may_join);
            continue;
        };
        cx.out
            .mark(match isr.len() < partition.assignment().isr.len() {
                true => Mark::InSyncShrunk,
                false => Mark::InSyncGrown,
            });
        partition.report_proposal(cx, &isr, lag);
        let data = proposal(partition, &isr);
        topics.entry(partition.topic_id).or_default().push(data);
    }
    if topics.is_empty() {
        return None;
    }
    let topics = topics.into_iter().map(|(topic_id, partitions)| TopicData {
        topic_id,
        partitions,
        ..Default::default()
    });
    Some(AlterPartitionRequest {
        topics: topics.collect(),
        ..Default::default()
    })
}

fn proposal(partition: &Partition, isr: &[(NodeId, i64)]) -> PartitionData {
    let assignment = partition.assignment();
    let members = isr.iter().map(|(id, epoch)| BrokerState {
        broker_id: id.0,
        broker_epoch: *epoch,
        ..Default::default()
    });
    PartitionData {
        partition_index: partition.index.0,
        leader_epoch: assignment.leader_epoch.0,
        new_isr_with_epochs: members.collect(),
        partition_epoch: assignment.partition_epoch,
        ..Default::default()
    }
}
