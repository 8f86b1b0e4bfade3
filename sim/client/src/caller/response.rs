//! Formats the responses to a scenario's calls as text.

use bytes::Bytes;
use trialog_share::ShareKey;
use trialog_sim_base::records;
use trialog_sim_base::text::plain;
use trialog_wire::wire::batch;
use trialog_wire::wire::describe_topic_partitions_response::DescribeTopicPartitionsResponsePartition;
use trialog_wire::wire::{
    AlterClientQuotasRequest, AlterPartitionReassignmentsRequest, CreatePartitionsRequest,
    CreateTopicsRequest, DeleteRecordsRequest, DeleteTopicsRequest, DescribeQuorumRequest,
    DescribeTopicPartitionsRequest, ElectLeadersRequest, ErrorCode, FetchRequest,
    FindCoordinatorRequest, IncrementalAlterConfigsRequest, InitProducerIdRequest,
    ListOffsetsRequest, MetadataRequest, OffsetCommitRequest, OffsetFetchRequest,
    OffsetForLeaderEpochRequest, ProduceRequest, ShareFetchRequest, ShareGroupHeartbeatRequest,
    UpdateFeaturesRequest,
};

use super::{Call, Caller};
use crate::Cx;
use crate::session::Session;

impl Caller {
    pub(super) fn response_text(
        &mut self,
        cx: &mut Cx<'_>,
        call: &Call,
        version: i16,
        frame: Bytes,
    ) -> String {
        self.decode_to_text(cx, call, version, frame)
            .unwrap_or_else(|| "a response that cannot be decoded".to_owned())
    }

    fn decode_to_text(
        &mut self,
        cx: &mut Cx<'_>,
        call: &Call,
        version: i16,
        frame: Bytes,
    ) -> Option<String> {
        type S = Session<Call>;
        let or = |error: ErrorCode, good: String| match error {
            ErrorCode::NONE => good,
            error => error.to_string(),
        };
        Some(match call {
            Call::Create { topic, .. } => {
                let response = S::decode::<CreateTopicsRequest>(cx, version, frame)?;
                let result = response.topics.first()?;
                if result.error_code == ErrorCode::NONE {
                    self.topics.insert(topic.clone(), result.topic_id);
                }
                or(result.error_code, "created".to_owned())
            }
            Call::Delete(_) => {
                let response = S::decode::<DeleteTopicsRequest>(cx, version, frame)?;
                or(response.responses.first()?.error_code, "deleted".to_owned())
            }
            Call::Grow(..) => {
                let response = S::decode::<CreatePartitionsRequest>(cx, version, frame)?;
                or(response.results.first()?.error_code, "grown".to_owned())
            }
            Call::List => {
                let response = S::decode::<MetadataRequest>(cx, version, frame)?;
                let lines: Vec<String> = response
                    .topics
                    .iter()
                    .map(|topic| {
                        let name = topic.name.as_deref().unwrap_or("?");
                        let count = topic.partitions.len();
                        let good = format!("{name}: {count} partitions");
                        or(topic.error_code, good)
                    })
                    .collect();
                match lines.is_empty() {
                    true => "no topics".to_owned(),
                    false => lines.join("\n"),
                }
            }
            Call::Produce { .. } => {
                let response = S::decode::<ProduceRequest>(cx, version, frame)?;
                let result = response.responses.first()?.partition_responses.first()?;
                or(result.error_code, format!("offset {}", result.base_offset))
            }
            Call::Read { from, .. } => {
                let response = S::decode::<FetchRequest>(cx, version, frame)?;
                if response.error_code != ErrorCode::NONE {
                    return Some(response.error_code.to_string());
                }
                let result = response.responses.first()?.partitions.first()?;
                if result.preferred_read_replica >= 0 {
                    return Some(format!("redirected to {}", result.preferred_read_replica));
                }
                let block = result.records.as_ref().map(|records| records.to_bytes());
                let mut lines = values(&block.unwrap_or_default(), *from);
                lines.push(format!("high watermark {}", result.high_watermark));
                or(result.error_code, lines.join("\n"))
            }
            Call::OpenSession(_) => {
                let response = S::decode::<FetchRequest>(cx, version, frame)?;
                let result = match response.session_id {
                    0 => "no session",
                    _ => "opened",
                };
                or(response.error_code, result.to_owned())
            }
            Call::Offset { .. } => {
                let response = S::decode::<ListOffsetsRequest>(cx, version, frame)?;
                let result = response.topics.first()?.partitions.first()?;
                or(
                    result.error_code,
                    match result.offset {
                        -1 => "none".to_owned(),
                        offset => format!("offset {offset} timestamp {}", result.timestamp),
                    },
                )
            }
            Call::Trim { .. } => {
                let response = S::decode::<DeleteRecordsRequest>(cx, version, frame)?;
                let result = response.topics.first()?.partitions.first()?;
                or(
                    result.error_code,
                    format!("begins at {}", result.low_watermark),
                )
            }
            Call::Epoch { .. } => {
                let response = S::decode::<OffsetForLeaderEpochRequest>(cx, version, frame)?;
                let result = response.topics.first()?.partitions.first()?;
                let good = format!(
                    "epoch {} ends at {}",
                    result.leader_epoch, result.end_offset
                );
                or(result.error_code, good)
            }
            Call::Init(_) => {
                let response = S::decode::<InitProducerIdRequest>(cx, version, frame)?;
                let good = format!(
                    "producer id {} epoch {}",
                    response.producer_id, response.producer_epoch
                );
                or(response.error_code, good)
            }
            Call::Describe(_) => {
                let response = S::decode::<DescribeTopicPartitionsRequest>(cx, version, frame)?;
                let result = response.topics.first()?;
                let name = result.name.as_deref().unwrap_or("?");
                let lines = result
                    .partitions
                    .iter()
                    .map(|partition| describe_partition(name, partition));
                or(result.error_code, lines.collect::<Vec<_>>().join("\n"))
            }
            Call::Relocate(..) => {
                let response = S::decode::<trialog_wire::wire::AlterReplicaLogDirsRequest>(
                    cx, version, frame,
                )?;
                or(
                    response.results.first()?.partitions.first()?.error_code,
                    "accepted".to_owned(),
                )
            }
            Call::Configure(..) | Call::ConfigureBroker(..) => {
                let response = S::decode::<IncrementalAlterConfigsRequest>(cx, version, frame)?;
                let result = response.responses.first()?;
                or(result.error_code, "configured".to_owned())
            }
            Call::LimitConsumers(_) => {
                let response = S::decode::<AlterClientQuotasRequest>(cx, version, frame)?;
                or(response.entries.first()?.error_code, "limited".to_owned())
            }
            Call::Elect { .. } => {
                let response = S::decode::<ElectLeadersRequest>(cx, version, frame)?;
                let results = response.replica_election_results.first();
                let result = results.and_then(|results| results.partition_result.first());
                let error = result.map_or(response.error_code, |result| result.error_code);
                or(error, "elected".to_owned())
            }
            Call::Move { .. } => {
                let response = S::decode::<AlterPartitionReassignmentsRequest>(cx, version, frame)?;
                let results = response.responses.first();
                let result = results.and_then(|results| results.partitions.first());
                let error = result.map_or(response.error_code, |result| result.error_code);
                or(error, "moving".to_owned())
            }
            Call::Feature(name, level) => {
                let response = S::decode::<UpdateFeaturesRequest>(cx, version, frame)?;
                or(response.error_code, format!("{name} is {level}"))
            }
            Call::Controller => {
                let response = S::decode::<DescribeQuorumRequest>(cx, version, frame)?;
                let result = response.topics.first()?.partitions.first()?;
                or(
                    result.error_code,
                    format!("controller {}", result.leader_id),
                )
            }
            Call::Coordinator(_) | Call::TransactionCoordinator(_) => {
                let response = S::decode::<FindCoordinatorRequest>(cx, version, frame)?;
                let result = response.coordinators.first()?;
                or(result.error_code, format!("coordinator {}", result.node_id))
            }
            Call::Commit { .. } => {
                let response = S::decode::<OffsetCommitRequest>(cx, version, frame)?;
                let result = response.topics.first()?.partitions.first()?;
                or(result.error_code, "committed".to_owned())
            }
            Call::ShareJoin { .. } => {
                let response = S::decode::<ShareGroupHeartbeatRequest>(cx, version, frame)?;
                let topics = response.assignment.unwrap_or_default().topic_partitions;
                let partitions = topics.into_iter().flat_map(|topic| topic.partitions);
                let good = format!("assigned {}", plain(&Vec::from_iter(partitions)));
                or(response.error_code, good)
            }
            Call::ShareFetch { group, tp } => {
                let response = S::decode::<ShareFetchRequest>(cx, version, frame)?;
                let mut results = response.responses.iter().flat_map(|it| &it.partitions);
                let error = results
                    .next()
                    .map_or(response.error_code, |it| it.error_code);
                if error == ErrorCode::UNKNOWN_SERVER_ERROR {
                    let key = ShareKey::new(&group.clone().into(), (self.topic_id(&tp.0), tp.1));
                    cx.checker.share_state_missing(&key, cx.now);
                }
                or(error, "fetched".to_owned())
            }
            Call::Committed { .. } => {
                let response = S::decode::<OffsetFetchRequest>(cx, version, frame)?;
                let group = response.groups.first()?;
                if group.error_code != ErrorCode::NONE {
                    return Some(group.error_code.to_string());
                }
                let result = group.topics.first()?.partitions.first()?;
                let good = match result.committed_offset {
                    -1 => "none".to_owned(),
                    offset => format!("offset {offset}"),
                };
                or(result.error_code, good)
            }
        })
    }
}

/// One line with a partition's leader, replicas, ISR and ELR.
fn describe_partition(topic: &str, partition: &DescribeTopicPartitionsResponsePartition) -> String {
    let nodes = |nodes: &[i32]| match nodes {
        [] => "none".to_owned(),
        nodes => {
            let nodes: Vec<String> = nodes.iter().map(i32::to_string).collect();
            nodes.join(",")
        }
    };
    let leader = match partition.leader_id {
        -1 => "none".to_owned(),
        leader => leader.to_string(),
    };
    let mut line = format!(
        "{topic}-{}: leader {leader}, epoch {}, replicas {}, ISR {}",
        partition.partition_index,
        partition.leader_epoch,
        nodes(&partition.replica_nodes),
        nodes(&partition.isr_nodes),
    );
    for (name, known) in [
        ("ELR", &partition.eligible_leader_replicas),
        ("last known ELR", &partition.last_known_elr),
    ] {
        if let Some(known) = known.as_deref().filter(|known| !known.is_empty()) {
            line.push_str(&format!(", {name} {}", nodes(known)));
        }
    }
    line
}

/// One line for each record at or after offset `from`.
pub fn values(block: &Bytes, from: i64) -> Vec<String> {
    let mut lines = Vec::new();
    for view in batch::batches(block) {
        match view {
            Ok(view) if view.header.crc == batch::checksum(&view.bytes) => {
                match records::values(&view) {
                    Some(values) => lines.extend(
                        values
                            .into_iter()
                            .filter(|(offset, _)| *offset >= from)
                            .map(|(offset, value)| {
                                format!("{offset} {}", String::from_utf8_lossy(&value))
                            }),
                    ),
                    None => lines.push("records that cannot be read".to_owned()),
                }
            }
            Ok(view) => lines.push(format!("a damaged batch at {}", view.header.base_offset)),
            Err(batch::BatchError::Short { .. }) => {}
            Err(error) => lines.push(records::invalid_batch(error)),
        }
    }
    lines
}
