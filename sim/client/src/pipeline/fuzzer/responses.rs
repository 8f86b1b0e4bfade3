//! What the fuzzer learns from each response.

use bytes::Bytes;
use trialog_sim_base::Invariant;
use trialog_sim_check::Stream;
use trialog_wire::wire::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, ConsumerGroupHeartbeatRequest,
    DeleteRecordsRequest, EndTxnRequest, ErrorCode, FetchRequest, InitProducerIdRequest,
    JoinGroupRequest, ListOffsetsRequest, OffsetFetchRequest, ProduceRequest,
    TxnOffsetCommitRequest, batch,
};

use super::{Action, Call, Committer, Fuzzer, Identity, Producer, Protocol, draw_commit, one_in};
use crate::Cx;
use crate::pipeline::records;
use crate::pipeline::routing::decode;

impl Identity {
    fn set_producer(&mut self, producer: Option<Producer>) {
        if self.producer != producer {
            self.previous = std::mem::replace(&mut self.producer, producer).or(self.previous);
            self.sequences.clear();
        }
        self.added.clear();
        self.added_groups.clear();
    }
}

impl Fuzzer {
    /// Returns the error code that decides whether it looks up its brokers again. May set the next call.
    pub(super) fn on_response(
        &mut self,
        cx: &mut Cx<'_>,
        call: Call,
        version: i16,
        frame: Bytes,
    ) -> Option<ErrorCode> {
        let error = self.apply(cx, call, version, frame)?;
        let is_fenced = matches!(
            error,
            ErrorCode::PRODUCER_FENCED
                | ErrorCode::INVALID_PRODUCER_EPOCH
                | ErrorCode::INVALID_PRODUCER_ID_MAPPING
                | ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER
        );
        let identity = &mut self.ids[call.id];
        if is_fenced && identity.producer == Some(call.producer) {
            identity.set_producer(None);
        }
        Some(error)
    }

    fn apply(
        &mut self,
        cx: &mut Cx<'_>,
        call: Call,
        version: i16,
        frame: Bytes,
    ) -> Option<ErrorCode> {
        let identity = &mut self.ids[call.id];
        let then = |action| Some(Call { action, ..call });
        Some(match call.action {
            Action::Init { .. } => {
                let response = decode::<InitProducerIdRequest>(cx, version, frame)?;
                if response.error_code == ErrorCode::NONE {
                    identity.set_producer(Some((response.producer_id, response.producer_epoch)));
                    identity.bumps_epoch = self.settings.transaction_version >= 2 && one_in(cx, 2);
                    self.call = one_in(cx, 6).then_some(call);
                }
                response.error_code
            }
            Action::End { .. } => {
                let response = decode::<EndTxnRequest>(cx, version, frame)?;
                if response.error_code == ErrorCode::NONE {
                    let next = (response.producer_id, response.producer_epoch);
                    identity.set_producer(Some(if identity.bumps_epoch {
                        next
                    } else {
                        call.producer
                    }));
                    // A client may change its protocol between two transactions, as after an upgrade of the cluster.
                    identity.bumps_epoch ^= self.settings.transaction_version >= 2 && one_in(cx, 8);
                    self.call = then(Action::End {
                        commit: one_in(cx, 2),
                    })
                    .filter(|_| one_in(cx, 3));
                }
                response.error_code
            }
            Action::Add(stream) => {
                let response = decode::<AddPartitionsToTxnRequest>(cx, version, frame)?;
                let error = response
                    .results_by_topic_v3_and_below
                    .first()?
                    .results_by_partition
                    .first()?
                    .partition_error_code;
                identity
                    .added
                    .extend((error == ErrorCode::NONE).then_some(stream));
                error
            }
            Action::AddOffsets(protocol) => {
                let error = decode::<AddOffsetsToTxnRequest>(cx, version, frame)?.error_code;
                if error == ErrorCode::NONE {
                    identity.added_groups.insert(protocol);
                    self.call = then(draw_commit(cx, protocol));
                }
                error
            }
            Action::Produce { stream, count, .. } => {
                let response = decode::<ProduceRequest>(cx, version, frame)?;
                let result = response.responses.first()?.partition_responses.first()?;
                if result.error_code == ErrorCode::NONE {
                    *identity.sequences.entry(stream).or_default() += count as i32;
                    let (_, end) = self.offsets.entry(stream).or_default();
                    *end = result.base_offset.max(*end);
                }
                result.error_code
            }
            Action::CommitOffset(protocol, committer) => {
                let response = decode::<TxnOffsetCommitRequest>(cx, version, frame)?;
                let error = response.topics.first()?.partitions.first()?.error_code;
                // The group model sees only the request that reaches the coordinator.
                if error == ErrorCode::NONE
                    && matches!(committer, Committer::FutureGeneration | Committer::Unknown)
                {
                    let group = self.group(protocol);
                    let message = format!(
                        "group {group} accepted a TxnOffsetCommit with a member or generation that it never had"
                    );
                    cx.violate(Invariant::GroupModel, message);
                }
                error
            }
            Action::Join(Protocol::Classic) => {
                let response = decode::<JoinGroupRequest>(cx, version, frame)?;
                if response.error_code == ErrorCode::NONE {
                    self.members.insert(
                        Protocol::Classic,
                        (response.member_id.to_string(), response.generation_id),
                    );
                    self.call = then(if one_in(cx, 3) {
                        draw_commit(cx, Protocol::Classic)
                    } else {
                        Action::Sync
                    });
                } else if response.error_code == ErrorCode::UNKNOWN_MEMBER_ID {
                    self.members.remove(&Protocol::Classic);
                }
                response.error_code
            }
            Action::Join(Protocol::Consumer) => {
                let response = decode::<ConsumerGroupHeartbeatRequest>(cx, version, frame)?;
                if response.error_code == ErrorCode::NONE {
                    self.members.insert(
                        Protocol::Consumer,
                        (response.member_id?.to_string(), response.member_epoch),
                    );
                    self.call = then(draw_commit(cx, Protocol::Consumer));
                }
                response.error_code
            }
            Action::Fetch(stream) => self.on_fetched(cx, stream, frame)?,
            Action::ListOffsets(stream) => {
                let response = decode::<ListOffsetsRequest>(cx, version, frame)?;
                let result = response.topics.first()?.partitions.first()?;
                cx.checker.stable_offset_received(stream, result.offset);
                result.error_code
            }
            Action::DeleteRecords(_) => {
                decode::<DeleteRecordsRequest>(cx, version, frame)?
                    .topics
                    .first()?
                    .partitions
                    .first()?
                    .error_code
            }
            Action::FetchOffsets(_) => decode::<OffsetFetchRequest>(cx, version, frame)?.error_code,
            Action::Verify(_)
            | Action::Describe
            | Action::List
            | Action::StaleMarker(..)
            | Action::Sync => ErrorCode::NONE,
        })
    }

    fn on_fetched(&mut self, cx: &mut Cx<'_>, stream: Stream, frame: Bytes) -> Option<ErrorCode> {
        let mut response = decode::<FetchRequest>(cx, records::FETCH_VERSION, frame)?;
        let partition = response.responses.pop()?.partitions.pop()?;
        if partition.error_code == ErrorCode::NONE {
            let bytes = records::report(cx, stream, &partition);
            self.offsets.entry(stream).or_default().1 = partition.high_watermark;
            let batches = batch::batches(&bytes).map_while(Result::ok);
            let markers = batches.filter(|view| !stream.is_output && view.header.is_control());
            if let Some(view) = markers.last()
                && let Some((_, value)) = trialog_sim_base::records::values(&view)?.pop()
            {
                let producer = (view.header.producer_id.0, view.header.producer_epoch);
                self.marker = Some((producer, i32::from_be_bytes(*value.last_chunk()?)));
            }
        }
        Some(partition.error_code)
    }
}
