//! BrokerHeartbeat from another node (KIP-631).

use std::time::Duration;

use trialog_base::io::Cx;
use trialog_base::mutate;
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
    if !controller.is_active() {
        return BrokerHeartbeatResponse {
            error_code: ErrorCode::NOT_CONTROLLER,
            ..Default::default()
        };
    }
    mutate!(cx.mutants, Mutant::IgnoreHeartbeats if is_routine(request, controller, image)
        => return BrokerHeartbeatResponse { is_fenced: false, ..Default::default() });
    mutate!(cx.mutants, Mutant::UnfenceLaggingBroker
        if request.current_metadata_offset < request.broker_epoch => {
        let mut caught_up = request.clone();
        caught_up.current_metadata_offset = request.broker_epoch;
        return controller.heartbeat(&caught_up, cx.now.mono);
    });
    mutate!(cx.mutants, Mutant::ExtendBrokerSession if is_routine(request, controller, image)
        => return controller.heartbeat(request, cx.now.mono + Duration::from_secs(60)));
    controller.heartbeat(request, cx.now.mono)
}

/// Whether a heartbeat only renews the session of an unfenced broker.
fn is_routine(request: &BrokerHeartbeatRequest, controller: &Controller, image: &Image) -> bool {
    image.is_unfenced(request.broker_id)
        && controller.broker_epoch(NodeId(request.broker_id)) == request.broker_epoch
        && !request.want_shut_down
}
