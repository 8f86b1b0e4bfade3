//! Routes classic protocol requests to a consumer group, and turns the results into classic protocol responses.

use trialog_wire::{
    ErrorCode, HeartbeatRequest, HeartbeatResponse, JoinGroupRequest, Str, SyncGroupRequest,
};

use super::join::{reject_join, respond_join};
use super::member::PendingJoin;
use super::sync::reject_sync;
use super::{CoordinatorContext, Groups, RequestContext, Response};

impl Groups {
    pub(super) fn classic_join_to_consumer_group(
        &mut self,
        ctx: &mut CoordinatorContext,
        request_ctx: RequestContext,
        request: JoinGroupRequest,
    ) {
        let pending = PendingJoin::of(&request_ctx);
        match self.join_consumer_group(ctx, &request_ctx, &request) {
            Ok(response) => respond_join(ctx, pending, response),
            // Unlike in a classic group, the error response does not echo the member id.
            Err(error) => reject_join(ctx, pending, Str::EMPTY, error),
        }
    }

    pub(super) fn classic_sync_to_consumer_group(
        &mut self,
        ctx: &mut CoordinatorContext,
        request_ctx: RequestContext,
        request: SyncGroupRequest,
    ) {
        match self.sync_consumer_group(ctx, &request) {
            Ok(response) => ctx.reply(request_ctx.waiter, Response::SyncGroup(response)),
            Err(error) => reject_sync(ctx, request_ctx.waiter, error),
        }
    }

    pub(super) fn classic_heartbeat_to_consumer_group(
        &mut self,
        ctx: &mut CoordinatorContext,
        request_ctx: RequestContext,
        request: HeartbeatRequest,
    ) {
        let result = self.heartbeat_consumer_group(ctx, &request);
        let response = HeartbeatResponse {
            error_code: result.err().unwrap_or(ErrorCode::NONE),
            ..Default::default()
        };
        ctx.reply(request_ctx.waiter, Response::Heartbeat(response));
    }
}
