//! Runs the controller's topic changes within their client's `controller_mutation_rate`, and logs their rejections at
//! `trialog.max.replicas`.

use trialog_base::io::Cx;
use trialog_controller::Outcome;
use trialog_wire::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreateTopicsRequest, CreateTopicsResponse,
    DeleteTopicsRequest, DeleteTopicsResponse,
};

use super::Node;
use crate::api::context::RequestContext;
use crate::api::controller::replica_limit::report_limit;

impl Node {
    pub(super) fn create_topics(
        &mut self,
        cx: &mut Cx,
        ctx: &RequestContext,
        request: &CreateTopicsRequest,
    ) -> Outcome<CreateTopicsResponse> {
        let (mut outcome, millis) = self.conns.limit_mutations(cx.now.mono, ctx, |budget| {
            self.controller
                .create_topics(request, ctx.version, cx.rng, budget)
        });
        for topic in outcome
            .response
            .topics
            .iter()
            .filter(|_| !request.validate_only)
        {
            let error = (topic.error_code, topic.error_message.as_deref());
            report_limit(cx, &topic.name, error, || ctx.client.requester());
        }
        outcome.response.throttle_time_ms = millis;
        outcome
    }

    pub(super) fn create_partitions(
        &mut self,
        cx: &mut Cx,
        ctx: &RequestContext,
        request: &CreatePartitionsRequest,
    ) -> Outcome<CreatePartitionsResponse> {
        let (mut outcome, millis) = self.conns.limit_mutations(cx.now.mono, ctx, |budget| {
            self.controller.create_partitions(request, cx.rng, budget)
        });
        for topic in outcome
            .response
            .results
            .iter()
            .filter(|_| !request.validate_only)
        {
            let error = (topic.error_code, topic.error_message.as_deref());
            report_limit(cx, &topic.name, error, || ctx.client.requester());
        }
        outcome.response.throttle_time_ms = millis;
        outcome
    }

    pub(super) fn delete_topics(
        &mut self,
        cx: &Cx,
        ctx: &RequestContext,
        request: &DeleteTopicsRequest,
    ) -> Outcome<DeleteTopicsResponse> {
        let (mut outcome, millis) = self.conns.limit_mutations(cx.now.mono, ctx, |budget| {
            self.controller.delete_topics(request, ctx.version, budget)
        });
        outcome.response.throttle_time_ms = millis;
        outcome
    }
}
