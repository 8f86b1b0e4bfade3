//! Appends the local controller's decisions to the metadata log. Remote and local brokers are both served through it.

use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_controller::{Controller, Outcome, QuorumFeatures, VersionedRecord};
use trialog_log::LogStore;
use trialog_metadata::features::KRAFT_VERSION;
use trialog_quorum::{AppendedChange, Quorum};
use trialog_wire::ids::{NodeId, Offset};
use trialog_wire::{
    AllocateProducerIdsRequest, AllocateProducerIdsResponse, BrokerRegistrationRequest,
    BrokerRegistrationResponse, ErrorCode, NoOpRecord, UpdateFeaturesRequest,
    UpdateFeaturesResponse,
};

use crate::instrumentation::Mutant;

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
            return (self.controller.is_active() && committed < next).then(|| next.previous());
        }
        let last = self.quorum.append(cx, self.store, records);
        self.controller.appended(last, self.quorum.epoch());
        Some(last)
    }

    /// As [`MetadataWriter::append`] for a decision without records. Another controller may have taken over unnoticed, and committing a
    /// no-op record rules that out.
    pub fn confirm_leadership(&mut self, cx: &mut Cx) -> Option<Offset> {
        if self.quorum.is_alone() {
            return self.append(cx, &[]);
        }
        mutate!(cx.mutants, Mutant::AnswerUnconfirmed => return self.append(cx, &[]));
        self.append(cx, &[(NoOpRecord::default().into(), 0)])
    }

    /// Appends a no-op record if the log ends with a voter set. Images advance only with metadata records, and responses wait for images.
    pub fn follow_voter_change(&mut self, cx: &mut Cx) {
        let end = self.quorum.voters_offset().map(Offset::next);
        if end == Some(self.quorum.next_offset())
            && self.quorum.is_leading()
            && self.controller.is_active()
            && !self.controller.is_busy()
        {
            self.append(cx, &[(NoOpRecord::default().into(), 0)]);
        }
    }

    /// Decides UpdateFeatures. The quorum itself appends a new `kraft.version`, which is returned too.
    pub fn update_features(
        &mut self,
        cx: &mut Cx,
        request: &UpdateFeaturesRequest,
        version: i16,
    ) -> (Outcome<UpdateFeaturesResponse>, Option<AppendedChange>) {
        let upgraded = self.quorum.upgraded_voters();
        let quorum = QuorumFeatures {
            kraft_version: self.quorum.kraft_version(),
            voters: self.quorum.voters().ids(),
            upgrade_obstacle: upgraded.as_ref().err().cloned(),
        };
        let outcome = self.controller.update_features(request, version, &quorum);
        let mut updates = request.feature_updates.iter();
        let update = updates.rfind(|update| update.feature == KRAFT_VERSION);
        if update.is_some_and(|update| update.max_version_level > quorum.kraft_version)
            && outcome.response.error_code == ErrorCode::NONE
            && !request.validate_only
            && let Ok(voters) = upgraded
        {
            let appended = self.quorum.upgrade(cx, self.store, &voters);
            return (outcome, Some(appended));
        }
        (outcome, None)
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
            // As in Kafka. A wrapped id would be another producer's.
            true if !self.controller.has_producer_ids() => ErrorCode::UNKNOWN_SERVER_ERROR,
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
