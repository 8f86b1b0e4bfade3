//! AssignReplicasToDirs from another node (KIP-858).
//!
//! Nothing in the request orders it among the reports of its broker. A report on a connection that
//! the broker has given up can arrive after a later one. It would assign a moved replica to its old
//! directory, or take a repaired one offline again. Kafka applies it. This controller rejects it,
//! because a broker sends its reports on one connection at a time, and connection ids only grow.

use std::collections::BTreeMap;

use trialog_controller::{Controller, Outcome};
use trialog_wire::ids::ConnId;
use trialog_wire::{AssignReplicasToDirsRequest, AssignReplicasToDirsResponse, ErrorCode, Str};

use crate::api::context::RequestContext;

/// For each broker, the client id and connection of the last report that changed the metadata.
#[derive(Clone, Debug, Default)]
pub struct ReportOrder(BTreeMap<i32, (Str, ConnId)>);

impl ReportOrder {
    pub fn handle(
        &mut self,
        ctx: &RequestContext,
        request: &AssignReplicasToDirsRequest,
        controller: &mut Controller,
    ) -> Outcome<AssignReplicasToDirsResponse> {
        let last = self.0.get(&request.broker_id);
        let is_late =
            last.is_some_and(|(client, conn)| *client == ctx.client.id && ctx.conn < *conn);
        if is_late && controller.is_active() {
            let response = AssignReplicasToDirsResponse {
                error_code: ErrorCode::REQUEST_TIMED_OUT,
                ..Default::default()
            };
            return Outcome {
                records: Vec::new(),
                response,
            };
        }
        let outcome = controller.assign_directories(request);
        if !outcome.records.is_empty() {
            self.0
                .insert(request.broker_id, (ctx.client.id.detached(), ctx.conn));
        }
        outcome
    }
}
