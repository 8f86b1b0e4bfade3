//! The answers to the calls of a story as text.

use bytes::Bytes;
use trialog_core::wire::batch;
use trialog_core::wire::describe_topic_partitions_response::DescribeTopicPartitionsResponsePartition;
use trialog_core::wire::{
    AlterPartitionReassignmentsRequest, CreatePartitionsRequest, CreateTopicsRequest,
    DeleteRecordsRequest, DeleteTopicsRequest, DescribeQuorumRequest,
    DescribeTopicPartitionsRequest, ElectLeadersRequest, ErrorCode, FetchRequest,
    FindCoordinatorRequest, IncrementalAlterConfigsRequest, InitProducerIdRequest,
    ListOffsetsRequest, MetadataRequest, OffsetCommitRequest, OffsetFetchRequest,
    OffsetForLeaderEpochRequest, ProduceRequest, UpdateFeaturesRequest,
};

use super::{Call, Caller};
use crate::client::session::Session;
use crate::client::{Cx, records};

impl Caller {
    pub(super) fn told(
        &mut self,
        cx: &mut Cx<'_>,
        call: &Call,
        version: i16,
        frame: Bytes,
    ) -> String {
        self.read_answer(cx, call, version, frame)
            .unwrap_or_else(|| "an answer that cannot be read".to_owned())
    }

    fn read_answer(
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
                let answer = S::decode::<CreateTopicsRequest>(cx, version, frame)?;
                let told = answer.topics.first()?;
                if told.error_code == ErrorCode::NONE {
                    self.topics.insert(topic.clone(), told.topic_id);
                }
                or(told.error_code, "created".to_owned())
            }
            Call::Delete(_) => {
                let answer = S::decode::<DeleteTopicsRequest>(cx, version, frame)?;
                or(answer.responses.first()?.error_code, "deleted".to_owned())
            }
            Call::Grow(..) => {
                let answer = S::decode::<CreatePartitionsRequest>(cx, version, frame)?;
                or(answer.results.first()?.error_code, "grown".to_owned())
            }
            Call::List => {
                let answer = S::decode::<MetadataRequest>(cx, version, frame)?;
                let lines: Vec<String> = answer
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
                let answer = S::decode::<ProduceRequest>(cx, version, frame)?;
                let told = answer.responses.first()?.partition_responses.first()?;
                or(told.error_code, format!("offset {}", told.base_offset))
            }
            Call::Read { from, .. } => {
                let answer = S::decode::<FetchRequest>(cx, version, frame)?;
                if answer.error_code != ErrorCode::NONE {
                    return Some(answer.error_code.to_string());
                }
                let told = answer.responses.first()?.partitions.first()?;
                let block = told.records.as_ref().map(|records| records.to_bytes());
                let mut lines = values(&block.unwrap_or_default(), *from);
                lines.push(format!("high watermark {}", told.high_watermark));
                or(told.error_code, lines.join("\n"))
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
                let answer = S::decode::<ListOffsetsRequest>(cx, version, frame)?;
                let told = answer.topics.first()?.partitions.first()?;
                or(
                    told.error_code,
                    match told.offset {
                        -1 => "none".to_owned(),
                        offset => format!("offset {offset} timestamp {}", told.timestamp),
                    },
                )
            }
            Call::Trim { .. } => {
                let answer = S::decode::<DeleteRecordsRequest>(cx, version, frame)?;
                let told = answer.topics.first()?.partitions.first()?;
                or(told.error_code, format!("begins at {}", told.low_watermark))
            }
            Call::Epoch { .. } => {
                let answer = S::decode::<OffsetForLeaderEpochRequest>(cx, version, frame)?;
                let told = answer.topics.first()?.partitions.first()?;
                let good = format!("epoch {} ends at {}", told.leader_epoch, told.end_offset);
                or(told.error_code, good)
            }
            Call::Init(_) => {
                let answer = S::decode::<InitProducerIdRequest>(cx, version, frame)?;
                let good = format!(
                    "producer id {} epoch {}",
                    answer.producer_id, answer.producer_epoch
                );
                or(answer.error_code, good)
            }
            Call::Describe(_) => {
                let answer = S::decode::<DescribeTopicPartitionsRequest>(cx, version, frame)?;
                let told = answer.topics.first()?;
                let name = told.name.as_deref().unwrap_or("?");
                let lines = told.partitions.iter().map(|told| described(name, told));
                or(told.error_code, lines.collect::<Vec<_>>().join("\n"))
            }
            Call::Relocate(..) => {
                let response = S::decode::<trialog_core::wire::AlterReplicaLogDirsRequest>(
                    cx, version, frame,
                )?;
                or(
                    response.results.first()?.partitions.first()?.error_code,
                    "accepted".to_owned(),
                )
            }
            Call::Configure(..) | Call::ConfigureBroker(..) => {
                let answer = S::decode::<IncrementalAlterConfigsRequest>(cx, version, frame)?;
                let told = answer.responses.first()?;
                or(told.error_code, "configured".to_owned())
            }
            Call::Elect { .. } => {
                let answer = S::decode::<ElectLeadersRequest>(cx, version, frame)?;
                let results = answer.replica_election_results.first();
                let told = results.and_then(|results| results.partition_result.first());
                let error = told.map_or(answer.error_code, |told| told.error_code);
                or(error, "elected".to_owned())
            }
            Call::Move { .. } => {
                let answer = S::decode::<AlterPartitionReassignmentsRequest>(cx, version, frame)?;
                let results = answer.responses.first();
                let told = results.and_then(|results| results.partitions.first());
                let error = told.map_or(answer.error_code, |told| told.error_code);
                or(error, "moving".to_owned())
            }
            Call::Feature(name, level) => {
                let answer = S::decode::<UpdateFeaturesRequest>(cx, version, frame)?;
                or(answer.error_code, format!("{name} is {level}"))
            }
            Call::Controller => {
                let answer = S::decode::<DescribeQuorumRequest>(cx, version, frame)?;
                let told = answer.topics.first()?.partitions.first()?;
                or(told.error_code, format!("controller {}", told.leader_id))
            }
            Call::Coordinator(_) | Call::TransactionCoordinator(_) => {
                let answer = S::decode::<FindCoordinatorRequest>(cx, version, frame)?;
                let told = answer.coordinators.first()?;
                or(told.error_code, format!("coordinator {}", told.node_id))
            }
            Call::Commit { .. } => {
                let answer = S::decode::<OffsetCommitRequest>(cx, version, frame)?;
                let told = answer.topics.first()?.partitions.first()?;
                or(told.error_code, "committed".to_owned())
            }
            Call::Committed { .. } => {
                let answer = S::decode::<OffsetFetchRequest>(cx, version, frame)?;
                let group = answer.groups.first()?;
                if group.error_code != ErrorCode::NONE {
                    return Some(group.error_code.to_string());
                }
                let told = group.topics.first()?.partitions.first()?;
                let good = match told.committed_offset {
                    -1 => "none".to_owned(),
                    offset => format!("offset {offset}"),
                };
                or(told.error_code, good)
            }
        })
    }
}

/// Who leads a partition, and who could.
fn described(topic: &str, told: &DescribeTopicPartitionsResponsePartition) -> String {
    let nodes = |nodes: &[i32]| match nodes {
        [] => "none".to_owned(),
        nodes => {
            let nodes: Vec<String> = nodes.iter().map(i32::to_string).collect();
            nodes.join(",")
        }
    };
    let leader = match told.leader_id {
        -1 => "none".to_owned(),
        leader => leader.to_string(),
    };
    let mut line = format!(
        "{topic}-{}: leader {leader}, epoch {}, replicas {}, ISR {}",
        told.partition_index,
        told.leader_epoch,
        nodes(&told.replica_nodes),
        nodes(&told.isr_nodes),
    );
    for (name, known) in [
        ("ELR", &told.eligible_leader_replicas),
        ("last known ELR", &told.last_known_elr),
    ] {
        if let Some(known) = known.as_deref().filter(|known| !known.is_empty()) {
            line.push_str(&format!(", {name} {}", nodes(known)));
        }
    }
    line
}

/// One line a record from `from` on.
pub(crate) fn values(block: &Bytes, from: i64) -> Vec<String> {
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
            Err(error) => lines.push(format!("no batch: {error:?}")),
        }
    }
    lines
}
