//! The request for each action of the fuzzer.

use bytes::Bytes;
use trialog_sim_base::message;
use trialog_sim_check::{Stream, TxnRecord};
use trialog_wire::wire::{Request, Str};

use super::{Action, Call, Committer, Fuzzer, ID_WEIGHTS, Protocol, one_in, pick};
use crate::Cx;
use crate::pipeline::records;

impl Fuzzer {
    fn send_in<R: Request>(&mut self, cx: &mut Cx<'_>, versions: &[i16], request: &R) {
        let version = pick(cx, versions);
        self.link.send_in(cx, version, request);
    }

    pub(super) fn send(&mut self, cx: &mut Cx<'_>, call: Call) {
        let transactional_id = Str::from(self.transactional_id(call.id));
        let (producer_id, producer_epoch) = call.producer;
        let topics = |stream: Stream| {
            vec![message!(
                add_partitions_to_txn_request::AddPartitionsToTxnTopic {
                    name: stream.topic().into(),
                    partitions: vec![stream.index]
                }
            )]
        };
        match call.action {
            Action::Init { names_producer } => {
                let longest = self.settings.transaction_timeout_ms;
                let timeouts = if one_in(cx, 8) {
                    [0, -1, i32::MAX]
                } else {
                    [700, longest, longest]
                };
                let (producer_id, producer_epoch) = if names_producer {
                    call.producer
                } else {
                    (-1, -1)
                };
                let request = message!(InitProducerIdRequest {
                    transactional_id: Some(transactional_id),
                    transaction_timeout_ms: pick(cx, &timeouts),
                    producer_id,
                    producer_epoch
                });
                self.send_in(
                    cx,
                    if names_producer {
                        &[3, 4, 5]
                    } else {
                        &[0, 2, 5]
                    },
                    &request,
                );
            }
            Action::Add(stream) => {
                let request = message!(AddPartitionsToTxnRequest {
                    v3_and_below_transactional_id: transactional_id,
                    v3_and_below_producer_id: producer_id,
                    v3_and_below_producer_epoch: producer_epoch,
                    v3_and_below_topics: topics(stream)
                });
                self.send_in(cx, &[0, 1, 2, 3], &request);
            }
            Action::Verify(stream) => {
                let transactions = vec![message!(
                    add_partitions_to_txn_request::AddPartitionsToTxnTransaction {
                        transactional_id,
                        producer_id,
                        producer_epoch,
                        verify_only: true,
                        topics: topics(stream)
                    }
                )];
                self.send_in(
                    cx,
                    &[4, 5],
                    &message!(AddPartitionsToTxnRequest { transactions }),
                );
            }
            Action::Produce {
                stream,
                count,
                is_transactional,
            } => self.produce(cx, call, stream, count, is_transactional),
            Action::AddOffsets(protocol) => {
                let group_id = self.group(protocol).into();
                let request = message!(AddOffsetsToTxnRequest {
                    transactional_id,
                    producer_id,
                    producer_epoch,
                    group_id
                });
                self.send_in(cx, &[0, 2, 4], &request);
            }
            Action::CommitOffset(protocol, committer) => {
                self.commit_offset(cx, call, protocol, committer)
            }
            Action::End { commit } => {
                let request = message!(EndTxnRequest {
                    transactional_id,
                    producer_id,
                    producer_epoch,
                    committed: commit
                });
                self.send_in(
                    cx,
                    if self.ids[call.id].bumps_epoch {
                        &[5]
                    } else {
                        &[0, 1, 3, 4]
                    },
                    &request,
                );
            }
            Action::Describe => {
                // The last id never exists.
                let ids = (0..=ID_WEIGHTS.len()).map(|id| self.transactional_id(id).into());
                let request = message!(DescribeTransactionsRequest {
                    transactional_ids: ids.collect()
                });
                self.send_in(cx, &[0], &request);
            }
            Action::List => {
                let states = pick::<&[&'static str]>(
                    cx,
                    &[
                        &[],
                        &["Ongoing"],
                        &["Empty", "CompleteCommit", "PrepareAbort", "Dead"],
                    ],
                );
                let request = message!(ListTransactionsRequest {
                    state_filters: states.iter().map(|state| Str::from_static(state)).collect(),
                    producer_id_filters: Vec::from_iter(one_in(cx, 3).then_some(producer_id))
                });
                self.send_in(cx, &[0, 1, 2], &request);
            }
            Action::Fetch(stream) => {
                let request = records::fetch(
                    stream,
                    self.draw_offset(cx, stream),
                    pick(cx, &[1, 700, 1 << 20]),
                    0,
                );
                self.send_in(cx, &[records::FETCH_VERSION], &request);
            }
            Action::ListOffsets(stream) => {
                let partitions = vec![message!(list_offsets_request::ListOffsetsPartition {
                    partition_index: stream.index,
                    timestamp: -1
                })];
                let topics = vec![message!(list_offsets_request::ListOffsetsTopic {
                    name: stream.topic().into(),
                    partitions
                })];
                self.send_in(
                    cx,
                    &[2, 6],
                    &message!(ListOffsetsRequest {
                        replica_id: -1,
                        isolation_level: 1,
                        topics
                    }),
                );
            }
            Action::DeleteRecords(stream) => {
                let offset = self.draw_offset(cx, stream);
                self.offsets.entry(stream).or_default().0 = offset;
                let partitions = vec![message!(delete_records_request::DeleteRecordsPartition {
                    partition_index: stream.index,
                    offset
                })];
                let topics = vec![message!(delete_records_request::DeleteRecordsTopic {
                    name: stream.topic().into(),
                    partitions
                })];
                self.send_in(
                    cx,
                    &[2],
                    &message!(DeleteRecordsRequest {
                        topics,
                        timeout_ms: 1000
                    }),
                );
            }
            Action::StaleMarker((producer_id, producer_epoch), coordinator_epoch) => {
                let input = self.topics.stream(false, 0);
                let topic = message!(write_txn_markers_request::WritableTxnMarkerTopic {
                    name: input.topic().into(),
                    partition_indexes: vec![input.index]
                });
                let markers = vec![message!(write_txn_markers_request::WritableTxnMarker {
                    producer_id,
                    producer_epoch,
                    transaction_result: one_in(cx, 2),
                    coordinator_epoch,
                    topics: vec![topic]
                })];
                self.send_in(cx, &[1, 2], &message!(WriteTxnMarkersRequest { markers }));
            }
            Action::Join(protocol) => self.join(cx, protocol),
            Action::Sync => {
                let (member_id, generation_id) = self.member(Protocol::Classic);
                let group_id = self.group(Protocol::Classic).into();
                self.send_in(
                    cx,
                    &[2],
                    &message!(SyncGroupRequest {
                        group_id,
                        generation_id,
                        member_id
                    }),
                );
            }
            Action::FetchOffsets(protocol) => {
                let topics = [false, true].map(|is_output| {
                    let name = self.topics.stream(is_output, 0).topic().into();
                    message!(offset_fetch_request::OffsetFetchRequestTopic {
                        name,
                        partition_indexes: vec![0]
                    })
                });
                let request = message!(OffsetFetchRequest {
                    group_id: self.group(protocol).into(),
                    topics: Some(topics.into()),
                    require_stable: one_in(cx, 2)
                });
                self.send_in(cx, &[7], &request);
            }
        }
    }

    /// An offset of the partition, often a recent one.
    fn draw_offset(&self, cx: &mut Cx<'_>, stream: Stream) -> i64 {
        let (start, end) = self.offsets.get(&stream).copied().unwrap_or_default();
        let reach = pick(cx, &[100, i64::MAX]).min(end - start).max(0);
        end.max(start) - cx.below(reach.unsigned_abs() + 1, 7) as i64
    }

    fn member(&self, protocol: Protocol) -> (Str, i32) {
        let (id, generation) = self.members.get(&protocol).cloned().unwrap_or_default();
        (id.into(), generation)
    }

    fn produce(
        &mut self,
        cx: &mut Cx<'_>,
        call: Call,
        stream: Stream,
        count: u32,
        is_transactional: bool,
    ) {
        let identity = &self.ids[call.id];
        let sequence = identity.sequences.get(&stream).copied().unwrap_or(0);
        let versions: &[i16] = if identity.bumps_epoch {
            &[12, 13]
        } else {
            &[3, 10, 11]
        };
        let transaction = self.requests_left;
        let written = Vec::from_iter((0..count).map(|nth| TxnRecord { transaction, nth }));
        let batch = records::batch(
            &written,
            call.producer,
            sequence,
            is_transactional,
            cx.wall_ms,
        );
        let partition_data = vec![message!(produce_request::PartitionProduceData {
            index: stream.index,
            records: Some(batch)
        })];
        let topic_data = vec![message!(produce_request::TopicProduceData {
            name: stream.topic().into(),
            topic_id: self.link.topic_id(stream),
            partition_data
        })];
        let request = message!(ProduceRequest {
            transactional_id: is_transactional.then(|| self.transactional_id(call.id).into()),
            acks: -1,
            timeout_ms: 5000,
            topic_data
        });
        self.send_in(cx, versions, &request);
    }

    fn commit_offset(
        &mut self,
        cx: &mut Cx<'_>,
        call: Call,
        protocol: Protocol,
        committer: Committer,
    ) {
        let (member, generation) = self.member(protocol);
        let (member_id, generation) = match committer {
            Committer::Anonymous => (Str::EMPTY, -1),
            Committer::Current => (member, generation),
            Committer::PreviousGeneration => (member, generation - 1),
            Committer::FutureGeneration => (member, generation + 100_000),
            Committer::Unknown => ("unknown".into(), generation),
        };
        let stream = self.topics.stream(one_in(cx, 3), 0);
        let partition = message!(txn_offset_commit_request::TxnOffsetCommitRequestPartition {
            partition_index: stream.index,
            committed_offset: self.requests_left.into()
        });
        let topic = message!(txn_offset_commit_request::TxnOffsetCommitRequestTopic {
            name: stream.topic().into(),
            topic_id: self.link.topic_id(stream),
            partitions: vec![partition]
        });
        let request = message!(TxnOffsetCommitRequest {
            transactional_id: self.transactional_id(call.id).into(),
            group_id: self.group(protocol).into(),
            producer_id: call.producer.0,
            producer_epoch: call.producer.1,
            generation_id_or_member_epoch: generation,
            member_id,
            topics: vec![topic]
        });
        self.send_in(
            cx,
            if self.ids[call.id].bumps_epoch {
                &[5, 6]
            } else {
                &[3, 4]
            },
            &request,
        );
    }

    /// Each join changes the subscription, and with it the generation.
    fn join(&mut self, cx: &mut Cx<'_>, protocol: Protocol) {
        let group_id = self.group(protocol).into();
        match protocol {
            Protocol::Classic => {
                let metadata = Bytes::from(self.requests_left.to_string());
                let request = message!(JoinGroupRequest {
                    group_id,
                    session_timeout_ms: 20_000,
                    rebalance_timeout_ms: 700,
                    member_id: self.member(protocol).0,
                    protocol_type: "fuzzer".into(),
                    protocols: vec![message!(join_group_request::JoinGroupRequestProtocol {
                        name: "any".into(),
                        metadata
                    })]
                });
                self.send_in(cx, &[3], &request);
            }
            Protocol::Consumer => {
                let sides = pick::<&[bool]>(cx, &[&[false], &[true], &[false, true]]);
                let topics = sides
                    .iter()
                    .map(|is_output| self.topics.stream(*is_output, 0).topic().into());
                let request = message!(ConsumerGroupHeartbeatRequest {
                    group_id,
                    member_id: "fuzzer".into(),
                    rebalance_timeout_ms: 5000,
                    subscribed_topic_names: Some(topics.collect()),
                    topic_partitions: Some(Vec::new())
                });
                self.send_in(cx, &[1], &request);
            }
        }
    }
}
