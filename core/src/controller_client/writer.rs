//! Appends the local controller's decisions to the metadata log. Remote and local brokers are both served through it.

use crate::controller::{Controller, Outcome, VersionedRecord};
use crate::ids::{NodeId, Offset};
use crate::io::Cx;
use crate::log::LogStore;
use crate::mutant::Mutant;
use crate::quorum::Quorum;
use crate::wire::{
    AllocateProducerIdsRequest, AllocateProducerIdsResponse, BrokerRegistrationRequest,
    BrokerRegistrationResponse, ErrorCode, NoOpRecord,
};

/// This node's controller with the metadata log. Borrowed for one call.
pub struct MetadataWriter<'a> {
    pub controller: &'a mut Controller,
    pub quorum: &'a mut Quorum,
    pub store: &'a mut LogStore,
}

impl MetadataWriter<'_> {
    /// Appends the records of a decision. Returns the offset that must commit before the response is sent, if any. A decision without
    /// records may still depend on earlier uncommitted ones.
    pub fn append(&mut self, cx: &mut Cx, records: &[VersionedRecord]) -> Option<Offset> {
        if records.is_empty() {
            let (committed, next) = (self.quorum.high_watermark(), self.quorum.next_offset());
            return (self.controller.is_active() && committed < next).then(|| Offset(next.0 - 1));
        }
        let last = self.quorum.append(cx, self.store, records);
        self.controller.appended(last, self.quorum.epoch());
        Some(last)
    }

    /// As [`MetadataWriter::append`] for a decision without records. Another controller may have taken over unnoticed, and committing a
    /// no-op record rules that out.
    pub fn confirm_leadership(&mut self, cx: &mut Cx) -> Option<Offset> {
        if self.quorum.is_alone() || cx.mutants.has(Mutant::AnswerUnconfirmed) {
            return self.append(cx, &[]);
        }
        self.append(cx, &[(NoOpRecord::default().into(), 0)])
    }

    /// Starts to register a broker. Returns the response if the request is rejected.
    pub fn start_registration(
        &mut self,
        cx: &mut Cx,
        request: &BrokerRegistrationRequest,
    ) -> Option<BrokerRegistrationResponse> {
        let cluster_id = self.store.cluster_id().unwrap_or_default();
        let now = cx.now.mono;
        let registered = match self.controller.is_active() {
            true => self
                .controller
                .register_broker(request, cluster_id, now, cx.mutants),
            false => Err(ErrorCode::NOT_CONTROLLER),
        };
        registered
            .err()
            .map(|error_code| BrokerRegistrationResponse {
                error_code,
                ..Default::default()
            })
    }

    /// The result of a registration. The controller must have written all its records.
    pub fn finish_registration(&self, broker: NodeId) -> Outcome<BrokerRegistrationResponse> {
        let response = BrokerRegistrationResponse {
            broker_epoch: self.controller.broker_epoch(broker),
            ..Default::default()
        };
        Outcome {
            records: Vec::new(),
            response,
        }
    }

    /// Allocates the next block of producer ids to a broker (KIP-730).
    pub fn allocate_producer_ids(
        &mut self,
        request: &AllocateProducerIdsRequest,
    ) -> Outcome<AllocateProducerIdsResponse> {
        let broker = NodeId(request.broker_id);
        let (id, epoch) = (request.broker_id, request.broker_epoch);
        let error_code = match self.controller.is_active() {
            false => ErrorCode::NOT_CONTROLLER,
            // An unregistered broker has the epoch -1.
            true if epoch < 0 || self.controller.broker_epoch(broker) != epoch => {
                ErrorCode::STALE_BROKER_EPOCH
            }
            true => ErrorCode::NONE,
        };
        if error_code != ErrorCode::NONE {
            let response = AllocateProducerIdsResponse {
                error_code,
                ..Default::default()
            };
            return Outcome {
                records: Vec::new(),
                response,
            };
        }
        let outcome = self.controller.allocate_producer_ids(id, epoch);
        let response = AllocateProducerIdsResponse {
            producer_id_start: outcome.response.first,
            producer_id_len: outcome.response.len,
            ..Default::default()
        };
        Outcome {
            records: outcome.records,
            response,
        }
    }
}
