//! The fuzzer as a transactional producer, whose transactions contain only offsets.
//!
//! A transaction stays open while the fuzzers commit, fetch and delete the same offsets. After any error or lost response the producer takes
//! a new epoch, which aborts it.

use bytes::Bytes;
use trialog_wire::wire::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use trialog_wire::wire::{
    AddOffsetsToTxnRequest, ApiKey, EndTxnRequest, ErrorCode, FindCoordinatorRequest,
    InitProducerIdRequest, OffsetCommitRequest, Str, TxnOffsetCommitRequest,
};

use super::{GroupFuzzer, decode, one_in, pick};
use crate::Cx;
use crate::lookup::Coordinator;

const TIMEOUT_MS: i32 = 3000;

#[derive(Clone, Debug, Default)]
pub(super) struct Transaction {
    coordinator: Option<i32>,
    /// The producer id and epoch.
    producer: Option<(i64, i16)>,
    stage: Stage,
    /// The group whose offsets the transaction commits.
    pub group_id: Str,
    /// The request in flight belongs to the transaction coordinator.
    pub is_waiting: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
enum Stage {
    #[default]
    Idle,
    /// The transaction coordinator is needed before the first commit.
    Beginning,
    Begun,
    /// A commit has been sent.
    Open,
    Ending,
}

impl Transaction {
    pub(super) fn is_open(&self) -> bool {
        self.stage == Stage::Open
    }
}

impl GroupFuzzer {
    fn transactional_id(&self) -> Str {
        format!("fuzzer-{}", self.settings.id).into()
    }

    fn bumps_epochs(&self) -> bool {
        self.settings.transaction_version == 2
    }

    /// Decides whether a transaction of `group_id` begins instead of a plain commit.
    pub(super) fn begins_transaction(&mut self, cx: &mut Cx<'_>, group_id: &Str) -> bool {
        let begins = self.settings.transaction_version > 0
            && self.transaction.stage == Stage::Idle
            && one_in(cx, 3);
        if begins {
            self.transaction.stage = Stage::Beginning;
            self.transaction.group_id = group_id.clone();
        }
        begins
    }

    /// Takes the next step with the transaction coordinator. Returns false if none is due.
    pub(super) fn advance_transaction(&mut self, cx: &mut Cx<'_>) -> bool {
        let is_ready = self.bumps_epochs() && self.transaction.producer.is_some();
        match self.transaction.stage {
            Stage::Beginning if is_ready => self.transaction.stage = Stage::Begun,
            Stage::Open if one_in(cx, 5) => self.transaction.stage = Stage::Ending,
            _ => {}
        }
        if !matches!(self.transaction.stage, Stage::Beginning | Stage::Ending) {
            return false;
        }
        let transactional_id = self.transactional_id();
        let coordinator = self.transaction.coordinator;
        if coordinator.is_some_and(|node| cx.nodes > 1 && self.session.connect_to(cx, node)) {
            return true;
        }
        self.transaction.is_waiting = true;
        match (coordinator, self.transaction.producer) {
            (None, _) => {
                let request = Coordinator::Transaction(transactional_id).request(3);
                self.send(cx, 3, &request);
            }
            (_, None) => {
                let request = InitProducerIdRequest {
                    transactional_id: Some(transactional_id),
                    transaction_timeout_ms: TIMEOUT_MS,
                    ..Default::default()
                };
                self.send(cx, if self.bumps_epochs() { 5 } else { 4 }, &request);
            }
            (_, Some((producer_id, producer_epoch))) if self.transaction.stage == Stage::Ending => {
                let request = EndTxnRequest {
                    transactional_id,
                    producer_id,
                    producer_epoch,
                    committed: !one_in(cx, 4),
                    ..Default::default()
                };
                self.send(cx, if self.bumps_epochs() { 5 } else { 4 }, &request);
            }
            (_, Some((producer_id, producer_epoch))) => {
                let request = AddOffsetsToTxnRequest {
                    transactional_id,
                    producer_id,
                    producer_epoch,
                    group_id: self.transaction.group_id.clone(),
                    ..Default::default()
                };
                self.send(cx, 4, &request);
            }
        }
        true
    }

    /// The group of the transaction, if the next request is to be a commit in it.
    pub(super) fn transactional_commit_due(&self, cx: &mut Cx<'_>) -> Option<Str> {
        let stage = self.transaction.stage;
        (stage == Stage::Begun || (stage == Stage::Open && one_in(cx, 5)))
            .then(|| self.transaction.group_id.clone())
    }

    pub(super) fn commit_in_transaction(&mut self, cx: &mut Cx<'_>, commit: OffsetCommitRequest) {
        let versions: &[i16] = match self.bumps_epochs() {
            true => &[5, 6],
            false => &[1, 2, 3, 3, 4, 4],
        };
        let version = pick(cx, versions);
        let topics = commit.topics.into_iter().map(|topic| {
            let partitions = topic.partitions.into_iter();
            let partitions = partitions.map(|partition| TxnOffsetCommitRequestPartition {
                partition_index: partition.partition_index,
                committed_offset: partition.committed_offset,
                committed_leader_epoch: partition.committed_leader_epoch,
                committed_metadata: partition.committed_metadata,
                ..Default::default()
            });
            TxnOffsetCommitRequestTopic {
                name: topic.name,
                topic_id: topic.topic_id,
                partitions: partitions.collect(),
                ..Default::default()
            }
        });
        let (producer_id, producer_epoch) = self.transaction.producer.unwrap_or((-1, -1));
        let mut request = TxnOffsetCommitRequest {
            transactional_id: self.transactional_id(),
            group_id: commit.group_id,
            producer_id,
            producer_epoch,
            topics: topics.collect(),
            ..Default::default()
        };
        // KIP-447 added the member.
        if version >= 3 {
            request.generation_id_or_member_epoch = commit.generation_id_or_member_epoch;
            request.member_id = commit.member_id;
            request.group_instance_id = commit.group_instance_id;
        }
        self.transaction.stage = Stage::Open;
        self.send(cx, version, &request);
    }

    pub(super) fn on_transaction_response(
        &mut self,
        cx: &mut Cx<'_>,
        api: ApiKey,
        version: i16,
        frame: Bytes,
    ) -> Option<()> {
        let bumps_epochs = self.bumps_epochs();
        // Only a success restores the state.
        let mut next = std::mem::take(&mut self.transaction);
        next.is_waiting = false;
        let error = match api {
            ApiKey::FindCoordinator => {
                let response = decode::<FindCoordinatorRequest>(cx, version, frame)?;
                next.coordinator = Some(response.node_id);
                response.error_code
            }
            ApiKey::InitProducerId => {
                let response = decode::<InitProducerIdRequest>(cx, version, frame)?;
                next.producer = Some((response.producer_id, response.producer_epoch));
                response.error_code
            }
            ApiKey::AddOffsetsToTxn => {
                next.stage = Stage::Begun;
                decode::<AddOffsetsToTxnRequest>(cx, version, frame)?.error_code
            }
            _ => {
                let response = decode::<EndTxnRequest>(cx, version, frame)?;
                if bumps_epochs {
                    next.producer = Some((response.producer_id, response.producer_epoch));
                }
                next.stage = Stage::Idle;
                response.error_code
            }
        };
        (error == ErrorCode::NONE).then(|| self.transaction = next)
    }
}
