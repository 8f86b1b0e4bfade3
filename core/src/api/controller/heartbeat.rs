//! BrokerHeartbeat from another node (KIP-631).

use std::time::Duration;

use trialog_base::io::Cx;
use trialog_controller::Controller;
use trialog_metadata::Image;
use trialog_wire::ids::NodeId;
use trialog_wire::{BrokerHeartbeatRequest, BrokerHeartbeatResponse, ErrorCode};

use crate::instrumentation::Mutant;

pub fn handle(
    cx: &mut Cx,
    request: &BrokerHeartbeatRequest,
    controller: &mut Controller,
    image: &Image,
) -> BrokerHeartbeatResponse {
    let is_lagging = request.current_metadata_offset < request.broker_epoch;
    let is_routine = image.is_unfenced(request.broker_id)
        && controller.broker_epoch(NodeId(request.broker_id)) == request.broker_epoch
        && !request.want_shut_down;
    match controller.is_active() {
        true if is_routine && cx.mutants.has(Mutant::IgnoreHeartbeats) => BrokerHeartbeatResponse {
            is_fenced: false,
            ..Default::default()
        },
        true if is_lagging && cx.mutants.has(Mutant::UnfenceLaggingBroker) => {
            let caught_up = BrokerHeartbeatRequest {
                current_metadata_offset: request.broker_epoch,
                ..request.clone()
            };
            controller.heartbeat(&caught_up, cx.now.mono)
        }
        true if is_routine && cx.mutants.has(Mutant::ExtendBrokerSession) => {
            controller.heartbeat(request, cx.now.mono + Duration::from_secs(60))
        }
        true => controller.heartbeat(request, cx.now.mono),
        false => BrokerHeartbeatResponse {
            error_code: ErrorCode::NOT_CONTROLLER,
            ..Default::default()
        },
    }
}
