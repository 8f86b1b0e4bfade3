//! What brokers ask the active controller: BrokerRegistration, BrokerHeartbeat, AllocateProducerIds. KIP-631, KIP-730.
//!
//! Owns the wait for a registration, whose records the controller writes in pieces. The rules are the controller's.

use super::{Api, Asked, Rooms, Waiting};
use crate::ids::{NodeId, RequestId};
use crate::io::Cx;
use crate::mutant::Mutant;
use crate::wire::{
    AllocateProducerIdsRequest, AllocateProducerIdsResponse, BrokerHeartbeatRequest,
    BrokerHeartbeatResponse, BrokerRegistrationRequest, BrokerRegistrationResponse, ErrorCode,
};

impl Api {
    pub(super) fn register_broker(
        &mut self,
        rooms: &mut Rooms,
        cx: &mut Cx,
        asked: Asked,
        request: &BrokerRegistrationRequest,
    ) {
        let cluster_id = rooms.store.cluster_id().unwrap_or_default();
        let now = cx.now.mono;
        let registered = match rooms.controller.is_active() {
            true => rooms
                .controller
                .register_broker(request, cluster_id, now, cx.mutants),
            false => Err(ErrorCode::NOT_CONTROLLER),
        };
        if let Err(error_code) = registered {
            let response = BrokerRegistrationResponse {
                error_code,
                ..Default::default()
            };
            return self.reply(cx, asked, &response);
        }
        let wait = Waiting::Registration((asked, NodeId(request.broker_id)));
        self.requests.insert(asked.id, wait);
        self.registrations.push(asked.id);
        self.on_controller_settled(rooms, cx);
    }

    /// The controller has written everything that registrations ask for: their answers leave when that is committed.
    pub fn on_controller_settled(&mut self, rooms: &mut Rooms, cx: &mut Cx) {
        if self.registrations.is_empty() || !rooms.controller.is_settled() {
            return;
        }
        let registrations: Vec<RequestId> = std::mem::take(&mut self.registrations);
        for id in registrations {
            let Some(Waiting::Registration((asked, broker))) = self.requests.remove(&id) else {
                continue;
            };
            let response = BrokerRegistrationResponse {
                broker_epoch: rooms.controller.broker_epoch(broker),
                ..Default::default()
            };
            let answer = self.encode(cx, asked, asked.version, &response);
            let last = rooms.append_metadata(cx, &[]);
            self.finish_when_committed(rooms, cx, id, last, answer);
        }
    }

    pub(super) fn broker_heartbeat(
        &mut self,
        rooms: &mut Rooms,
        cx: &mut Cx,
        asked: Asked,
        request: &BrokerHeartbeatRequest,
    ) {
        let is_lagging = request.current_metadata_offset < request.broker_epoch;
        let is_routine = rooms.image.is_unfenced(request.broker_id)
            && rooms.controller.broker_epoch(NodeId(request.broker_id)) == request.broker_epoch
            && !request.want_shut_down;
        let response = match rooms.controller.is_active() {
            true if is_routine && cx.mutants.has(Mutant::IgnoreHeartbeats) => {
                BrokerHeartbeatResponse {
                    is_fenced: false,
                    ..Default::default()
                }
            }
            true if is_lagging && cx.mutants.has(Mutant::UnfenceLaggingBroker) => {
                let caught_up = BrokerHeartbeatRequest {
                    current_metadata_offset: request.broker_epoch,
                    ..request.clone()
                };
                rooms.controller.heartbeat(&caught_up, cx.now.mono)
            }
            true if is_routine && cx.mutants.has(Mutant::ExtendBrokerSession) => rooms
                .controller
                .heartbeat(request, cx.now.mono + super::millis(60_000)),
            true => rooms.controller.heartbeat(request, cx.now.mono),
            false => BrokerHeartbeatResponse {
                error_code: ErrorCode::NOT_CONTROLLER,
                ..Default::default()
            },
        };
        if !response.should_shut_down {
            return self.reply(cx, asked, &response);
        }
        // It stops because others lead: that must not be taken back.
        let answer = self.encode(cx, asked, asked.version, &response);
        let last = rooms.append_metadata(cx, &[]);
        self.finish_when_committed(rooms, cx, asked.id, last, answer);
    }

    pub(super) fn allocate_producer_ids(
        &mut self,
        rooms: &mut Rooms,
        cx: &mut Cx,
        asked: Asked,
        request: &AllocateProducerIdsRequest,
    ) {
        let broker = NodeId(request.broker_id);
        let (id, epoch) = (request.broker_id, request.broker_epoch);
        let error_code = match rooms.controller.is_active() {
            false => ErrorCode::NOT_CONTROLLER,
            true if rooms.controller.broker_epoch(broker) != epoch => ErrorCode::STALE_BROKER_EPOCH,
            true => ErrorCode::NONE,
        };
        if error_code != ErrorCode::NONE {
            let response = AllocateProducerIdsResponse {
                error_code,
                ..Default::default()
            };
            return self.reply(cx, asked, &response);
        }
        let outcome = rooms.controller.allocate_producer_ids(id, epoch);
        let response = AllocateProducerIdsResponse {
            producer_id_start: outcome.response.first,
            producer_id_len: outcome.response.len,
            ..Default::default()
        };
        let answer = self.encode(cx, asked, asked.version, &response);
        let last = rooms.append_metadata(cx, &outcome.records);
        self.finish_when_committed(rooms, cx, asked.id, last, answer);
    }
}
