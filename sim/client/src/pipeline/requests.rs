//! The requests of a transactional producer, each in a random version of its protocol.

use bytes::Bytes;
use trialog_sim_base::message;
use trialog_sim_check::{Stream, TxnNo, TxnRecord};
use trialog_wire::wire::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, ErrorCode, OffsetCommitRequest, Request,
    Str, TxnOffsetCommitRequest, request_frame,
};

use super::routing::{Link, Target, decode};
use super::{Pipeline, records};
use crate::Cx;

/// One request of a writer.
#[derive(Clone, Debug)]
pub(super) enum Step {
    /// InitProducerId; with the current id and epoch, if the writer has any.
    Init,
    /// A plain OffsetCommit for the first output partition, which the group does not consume.
    PlainCommit,
    FetchOffsets,
    FetchInput(Stream),
    AddPartition(Stream),
    Produce(Stream, Vec<TxnRecord>),
    AddOffsets,
    CommitOffset(Stream, i64, TxnNo),
    Describe,
    End {
        commit: bool,
    },
}

/// The state that all requests of a writer need.
pub(super) struct Sender<'a> {
    pub link: &'a mut Link,
    pub pipeline: &'a Pipeline,
    pub transactional_id: &'a str,
    pub producer: (i64, i16),
    pub bumps_epoch: bool,
    pub timeout_ms: i32,
    /// The age of its records' timestamps.
    pub backdate_ms: i64,
    /// If set, the request is stored here and not sent.
    pub held_back: Option<&'a mut Bytes>,
}

impl Step {
    pub fn target(&self, pipeline: &Pipeline, transactional_id: &str) -> Target {
        match self {
            Step::FetchInput(stream) | Step::Produce(stream, _) => Target::Leader(*stream),
            Step::PlainCommit | Step::FetchOffsets | Step::CommitOffset(..) => {
                Target::GroupCoordinator(pipeline.group())
            }
            Step::Init
            | Step::AddPartition(_)
            | Step::AddOffsets
            | Step::Describe
            | Step::End { .. } => Target::TransactionCoordinator(transactional_id.to_owned()),
        }
    }

    /// Does it change a transaction?
    pub fn is_transactional(&self) -> bool {
        !matches!(
            self,
            Step::Init
                | Step::PlainCommit
                | Step::FetchOffsets
                | Step::FetchInput(_)
                | Step::Describe
        )
    }
}

impl std::fmt::Display for Step {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Step::Init => f.write_str("InitProducerId"),
            Step::PlainCommit => f.write_str("OffsetCommit"),
            Step::FetchOffsets => f.write_str("OffsetFetch"),
            Step::FetchInput(stream) => write!(f, "a Fetch of {stream}"),
            Step::AddPartition(stream) => write!(f, "AddPartitionsToTxn for {stream}"),
            Step::Produce(stream, records) => {
                write!(f, "a Produce of {} records to {stream}", records.len())
            }
            Step::AddOffsets => f.write_str("AddOffsetsToTxn"),
            Step::CommitOffset(stream, offset, _) => {
                write!(f, "a TxnOffsetCommit of offset {offset} of {stream}")
            }
            Step::Describe => f.write_str("DescribeTransactions"),
            Step::End { commit: true } => f.write_str("an EndTxn that commits"),
            Step::End { commit: false } => f.write_str("an EndTxn that aborts"),
        }
    }
}

impl Sender<'_> {
    /// Sends `request` in one of the versions of the old or of the new protocol.
    fn send<R: Request>(&mut self, cx: &mut Cx<'_>, old: &[i16], new: &[i16], request: &R) {
        let versions = if self.bumps_epoch { new } else { old };
        let version = versions[cx.below(versions.len() as u64, 9) as usize];
        match &mut self.held_back {
            None => self.link.send_in(cx, version, request),
            Some(frame) => {
                let client_id = Some(format!("client-{}", cx.me).into());
                let parts = request_frame(version, 0, client_id, request);
                **frame = parts.expect("a valid request").to_bytes();
            }
        }
    }

    /// `number` is the first sequence of a Produce, or the offset of a fetch.
    pub fn request(&mut self, cx: &mut Cx<'_>, step: &Step, number: i64) {
        let transactional_id = Str::from(self.transactional_id.to_owned());
        let group_id = Str::from(self.pipeline.group());
        let (producer_id, producer_epoch) = self.producer;
        match step {
            Step::Init => {
                let request = message!(InitProducerIdRequest {
                    transactional_id: Some(transactional_id),
                    transaction_timeout_ms: self.timeout_ms,
                    producer_id,
                    producer_epoch
                });
                let old: &[i16] = if producer_id < 0 { &[0, 2, 4] } else { &[3, 4] };
                self.send(cx, old, &[5], &request);
            }
            Step::PlainCommit => {
                let partition = message!(offset_commit_request::OffsetCommitRequestPartition {
                    committed_offset: cx.wall_ms
                });
                let topics = vec![message!(offset_commit_request::OffsetCommitRequestTopic {
                    name: self.pipeline.stream(true, 0).topic().into(),
                    partitions: vec![partition]
                })];
                let request = message!(OffsetCommitRequest { group_id, topics });
                self.send(cx, &[7], &[9], &request);
            }
            Step::FetchOffsets => {
                let topics = Some(vec![message!(
                    offset_fetch_request::OffsetFetchRequestTopic {
                        name: self.pipeline.stream(false, 0).topic().into(),
                        partition_indexes: (0..self.pipeline.partitions).collect()
                    }
                )]);
                let request = message!(OffsetFetchRequest {
                    group_id,
                    topics,
                    require_stable: true
                });
                self.send(cx, &[7], &[7], &request);
            }
            Step::FetchInput(stream) => {
                let request = records::fetch(*stream, number, 1500, 200);
                self.link.send_in(cx, records::FETCH_VERSION, &request);
            }
            Step::AddPartition(stream) => {
                let topic = message!(add_partitions_to_txn_request::AddPartitionsToTxnTopic {
                    name: stream.topic().into(),
                    partitions: vec![stream.index]
                });
                let request = message!(AddPartitionsToTxnRequest {
                    v3_and_below_transactional_id: transactional_id,
                    v3_and_below_producer_id: producer_id,
                    v3_and_below_producer_epoch: producer_epoch,
                    v3_and_below_topics: vec![topic]
                });
                self.send(cx, &[0, 1, 2, 3], &[], &request);
            }
            Step::Produce(stream, written) => {
                let timestamp = cx.wall_ms - self.backdate_ms;
                let batch = records::batch(written, self.producer, number as i32, true, timestamp);
                let partition_data = vec![message!(produce_request::PartitionProduceData {
                    index: stream.index,
                    records: Some(batch)
                })];
                let topic_data = vec![message!(produce_request::TopicProduceData {
                    name: stream.topic().into(),
                    topic_id: self.link.topic_id(*stream),
                    partition_data
                })];
                let request = message!(ProduceRequest {
                    transactional_id: Some(transactional_id),
                    acks: -1,
                    timeout_ms: 5000,
                    topic_data
                });
                self.send(cx, &[3, 10, 11], &[12, 13], &request);
            }
            Step::AddOffsets => {
                let request = message!(AddOffsetsToTxnRequest {
                    transactional_id,
                    producer_id,
                    producer_epoch,
                    group_id
                });
                self.send(cx, &[0, 2, 4], &[], &request);
            }
            Step::CommitOffset(stream, offset, transaction) => {
                let partition =
                    message!(txn_offset_commit_request::TxnOffsetCommitRequestPartition {
                        partition_index: stream.index,
                        committed_offset: *offset,
                        committed_metadata: Some(transaction.to_string().into())
                    });
                let topic = message!(txn_offset_commit_request::TxnOffsetCommitRequestTopic {
                    name: stream.topic().into(),
                    topic_id: self.link.topic_id(*stream),
                    partitions: vec![partition]
                });
                let request = message!(TxnOffsetCommitRequest {
                    transactional_id,
                    group_id,
                    producer_id,
                    producer_epoch,
                    topics: vec![topic]
                });
                self.send(cx, &[0, 3, 4], &[5, 6], &request);
            }
            Step::Describe => {
                let transactional_ids = vec![transactional_id];
                let request = message!(DescribeTransactionsRequest { transactional_ids });
                self.send(cx, &[0], &[0], &request);
            }
            Step::End { commit } => {
                let request = message!(EndTxnRequest {
                    transactional_id,
                    producer_id,
                    producer_epoch,
                    committed: *commit
                });
                self.send(cx, &[0, 1, 3, 4], &[5], &request);
            }
        }
    }
}

/// The error code in the response to a step that has no other result.
pub(super) fn error_of(
    cx: &mut Cx<'_>,
    step: &Step,
    version: i16,
    frame: Bytes,
) -> Option<ErrorCode> {
    Some(match step {
        Step::PlainCommit => {
            let response = decode::<OffsetCommitRequest>(cx, version, frame)?;
            response.topics.first()?.partitions.first()?.error_code
        }
        Step::AddPartition(_) => {
            let response = decode::<AddPartitionsToTxnRequest>(cx, version, frame)?;
            let topic = response.results_by_topic_v3_and_below.first()?;
            topic.results_by_partition.first()?.partition_error_code
        }
        Step::AddOffsets => decode::<AddOffsetsToTxnRequest>(cx, version, frame)?.error_code,
        Step::CommitOffset(..) => {
            let response = decode::<TxnOffsetCommitRequest>(cx, version, frame)?;
            response.topics.first()?.partitions.first()?.error_code
        }
        _ => return None,
    })
}
