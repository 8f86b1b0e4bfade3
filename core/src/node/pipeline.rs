//! The path of every request: look up its row in the API table, decode it, admit it, authorize it, run its handler, complete it.

use std::any::Any;

use trialog_base::io::{CloseWhy, Cx, Wake};
use trialog_base::mutate;
use trialog_wire::{
    AllocateProducerIdsRequest, ApiKey, EnvelopeRequest, ErrorCode, Message, Request,
};

use super::Node;
use super::api_table::{self, Route};
use super::scheduler::Timer;
use crate::api::authorization::{Gate, Permission};
use crate::api::cluster::api_versions;
use crate::api::configs::alter::Screened;
use crate::api::connection::{Access, Response, Serving};
use crate::api::context::{Incoming, RequestContext};
use crate::api::controller::commits::{Decision, Uncommitted};
use crate::api::controller::{Purpose, envelope, forward};
use crate::api::coordinator_request::{self, CoordinatorApi, Split};
use crate::api::groups;
use crate::instrumentation::{Mark, Mutant};

/// The most requests that start in one round of a step.
const REQUESTS_PER_ROUND: usize = 64;

impl Node {
    /// Starts a bounded number of requests. True if there may be more.
    pub(super) fn start_requests(&mut self, cx: &mut Cx) -> bool {
        let has_more_turns = self.resume_memory_waits(cx);
        let mut started = 0;
        while self.conns.serving != Serving::Nothing && started < REQUESTS_PER_ROUND {
            let blocked = self
                .blocked_writes
                .pop_front_if(|_| !self.controller.is_busy());
            let Some(incoming) = blocked.or_else(|| self.conns.next_request(cx)) else {
                break;
            };
            self.dispatch(cx, incoming);
            started += 1;
            // The rest of the round encodes these responses, and charges them to their budget.
            if self.coordinators.has_response_backlog() {
                return true;
            }
        }
        has_more_turns || started == REQUESTS_PER_ROUND
    }

    /// A request that the listener does not serve closes its connection. ApiVersions instead gets the supported versions, in version 0,
    /// so that a newer client can retry (KIP-511).
    pub(super) fn dispatch(&mut self, cx: &mut Cx, incoming: Incoming) {
        let ctx = &incoming.ctx;

        if !self.has_loaded_acls
            && let Some(authorizer) = self.config.authorizer()
            && !authorizer.starts_early(ctx.listener_name(&self.config))
        {
            self.conns
                .complete(cx, ctx, Response::Close(CloseWhy::NotReady));
            return;
        }
        let is_stalled = self.broker.is_withdrawn()
            && !ctx.on_controller_listener
            && !crate::broker::is_served_while_withdrawn(ctx.api, ctx.version, &incoming.body);
        mutate!(cx.mutants, Mutant::ServeOnStalledDisk => let is_stalled = false);
        if is_stalled {
            self.conns
                .complete(cx, ctx, Response::Close(CloseWhy::DiskStalled));
        } else if ctx.api == ApiKey::ApiVersions
            && matches!(self.conns.access(ctx.conn), Some(Access::Tokens { .. }))
        {
            self.api.logins.reject_api_versions(cx, incoming.ctx);
        } else if let Some(row) = api_table::row(ctx.api)
            && api_table::is_served(ctx.on_controller_listener, ctx.api, ctx.version)
        {
            (row.serve)(self, cx, incoming);
        } else if ctx.api == ApiKey::ApiVersions {
            let ctx = RequestContext {
                version: 0,
                ..incoming.ctx
            };
            self.respond(cx, ctx, api_versions::unsupported_version());
        } else {
            cx.out.mark(Mark::FrameRejected);
            let why = CloseWhy::Unsupported {
                key: ctx.api.code(),
                version: ctx.version,
            };
            self.conns.complete(cx, ctx, Response::Close(why));
        }
    }

    /// Decodes the body. If it is malformed, completes the request and returns `None`.
    pub(super) fn decode<R: Request + 'static>(
        &mut self,
        cx: &mut Cx,
        incoming: &mut Incoming,
    ) -> Option<R> {
        let decoded: &mut dyn Any = &mut incoming.decoded;
        if let Some(request @ Some(_)) = decoded.downcast_mut::<Option<R>>() {
            return request.take();
        }
        let ctx = &incoming.ctx;
        assert_eq!(R::API, ctx.api, "the row has the handler of another API");
        match R::decode(&mut incoming.body.clone(), ctx.version) {
            Ok(request) => return Some(request),
            Err(_) if ctx.envelope.is_some() => {
                envelope::reject(cx, &mut self.conns, ctx, ErrorCode::INVALID_REQUEST)
            }
            Err(error) => {
                let response = Response::malformed(cx, &error);
                self.conns.complete(cx, ctx, response);
            }
        }
        None
    }

    /// The admission point, which every decoded request passes. Returns the context if the handler may run now; otherwise the request is
    /// rejected, forwarded or queued. A queued or retried request passes again. `screened` is the result of the row's check.
    pub(super) fn admit(
        &mut self,
        cx: &mut Cx,
        route: Route,
        incoming: Incoming,
        screened: Option<Screened>,
    ) -> Option<RequestContext> {
        let (ctx, is_controller) = (&incoming.ctx, self.controller.is_active());
        let stays_here = route == Route::ForwardToLeader
            && (ctx.on_controller_listener || self.quorum.is_leading());
        if ctx.envelope.is_some() && !is_controller {
            envelope::reject(cx, &mut self.conns, ctx, ErrorCode::NOT_CONTROLLER);
        } else if let Some(Screened::Done(response)) = screened {
            self.conns.complete(cx, ctx, response);
        } else if route.forwards() && !is_controller && !stays_here {
            let (env, delayed) = (&mut handler_env!(self), &mut self.delayed);
            let remainder = match screened {
                Some(Screened::Partly(remainder)) => Some(remainder),
                Some(Screened::Done(_)) | None => None,
            };
            forward::send(cx, env, delayed, &mut self.forwarding, incoming, remainder);
        } else if route.writes() && self.controller.is_busy() {
            self.blocked_writes.push_back(incoming);
        } else {
            return Some(incoming.ctx);
        }
        None
    }

    /// Checks the row's permission, and removes the forbidden parts of `request`. Returns the context if the handler may run; otherwise
    /// completes the request. A forwarded request is authorized only by the controller, as in Kafka.
    pub(super) fn authorize<R: Request<Response: 'static>>(
        &mut self,
        cx: &mut Cx,
        route: Route,
        mut ctx: RequestContext,
        permission: &impl Permission<R>,
        request: &mut R,
    ) -> Option<RequestContext> {
        let mut access = access!(self, ctx);
        mutate!(cx.mutants, Mutant::AuthorizeBeforeLoad
            if !self.has_loaded_acls && !access.is_unrestricted()
            => access = ctx.client.access(&self.config, Some(&self.image.acls)));
        if access.is_unrestricted() {
            return Some(ctx);
        }
        mutate!(cx.mutants, Mutant::ForwardWithBrokerRights if ctx.envelope.is_some()
            => return Some(ctx));
        mutate!(cx.mutants, Mutant::TrustAnyEnvelope if ctx.api == ApiKey::Envelope
            => return Some(ctx));
        mutate!(cx.mutants, Mutant::SkipCheckOfOldOffsetFetch
            if (ctx.api, ctx.version) == (ApiKey::OffsetFetch, 1)
            => return Some(ctx));
        mutate!(cx.mutants, Mutant::AlterQuotasWithoutRight if ctx.api == ApiKey::AlterClientQuotas
            => return Some(ctx));
        // The controller decides on its own image, which has the uncommitted topics too.
        let image = if route.writes() {
            self.controller.image()
        } else {
            &self.image
        };
        let mut gate = Gate::with_access(access, &ctx, &self.config, &image.topics)
            .with_cache(&mut self.acl_cache);
        let checked = permission.check(&mut gate, request);
        gate.report(cx);
        let error_bytes = gate.error_bytes();
        match (gate.into_denied(), checked) {
            (Ok(None), Ok(())) => return Some(ctx),
            (Ok(denied), Ok(())) => {
                self.conns.reserve(&ctx, error_bytes);
                return Some(RequestContext { denied, ..ctx });
            }
            (Ok(denied), Err(response)) => {
                ctx.denied = denied;
                self.conns.respond(cx, &ctx, &response);
            }
            (Err(too_many), _) => self.conns.complete(cx, &ctx, too_many.response()),
        }
        None
    }

    /// Finishes a row whose handler returns the response.
    pub(super) fn respond<M: Message + 'static>(
        &mut self,
        cx: &mut Cx,
        ctx: RequestContext,
        response: M,
    ) {
        self.conns.respond(cx, &ctx, &response);
    }

    /// Finishes a row whose handler returns a decision of the controller.
    pub(super) fn commit<M: Message + 'static>(
        &mut self,
        cx: &mut Cx,
        ctx: RequestContext,
        decision: Decision<M>,
    ) {
        let response = self
            .api
            .commits
            .submit(cx, &mut writer!(self), ctx, decision);
        self.hold(cx, response);
    }

    /// Sends the controller's responses once their records are committed.
    pub(super) fn hold(&mut self, cx: &mut Cx, responses: impl IntoIterator<Item = Uncommitted>) {
        for response in responses {
            response.hold(cx, &mut handler_env!(self), &mut self.delayed);
        }
    }

    /// Finishes a row whose handler returns requests for a coordinator.
    pub(super) fn coordinate<A: CoordinatorApi>(
        &mut self,
        cx: &mut Cx,
        ctx: RequestContext,
        split: Split<A>,
    ) {
        coordinator_request::submit(cx, &mut handler_env!(self), &mut self.delayed, ctx, split);
    }

    pub(super) fn take_group_responses(&mut self, cx: &mut Cx) {
        self.take_group_actions(cx);
        while let Some((waiter, response)) = self.coordinators.groups.next_response() {
            let (env, delayed) = (&mut handler_env!(self), &mut self.delayed);
            coordinator_request::on_response::<groups::split::Shape>(
                cx, env, delayed, waiter, response,
            );
        }
    }

    /// Sends the request inside an Envelope through the pipeline, as if its client had sent it here.
    pub(super) fn open_envelope(
        &mut self,
        cx: &mut Cx,
        ctx: &RequestContext,
        request: EnvelopeRequest,
    ) {
        let is_forwardable = |inner: &Incoming| {
            api_table::row(inner.ctx.api).is_some_and(|row| row.route.accepts_envelope())
        };
        let error = match envelope::open(ctx, request, self.config.authorizer().is_some()) {
            _ if !self.controller.is_active() => ErrorCode::NOT_CONTROLLER,
            Ok(inner) if is_forwardable(&inner) => return self.dispatch(cx, inner),
            Ok(_) => ErrorCode::INVALID_REQUEST,
            Err(error) => error,
        };
        envelope::reject(cx, &mut self.conns, ctx, error);
    }

    /// Exchanges requests and replies between the handlers and the controller.
    pub(super) fn exchange_with_controller(&mut self, cx: &mut Cx) {
        self.forwarding.locate(cx, &self.quorum, &self.controller);
        self.register_standby(cx);
        let (api, conns, client) = (&mut self.api, &mut self.conns, &mut self.forwarding);
        api.auto_creation.flush(cx, &self.config, conns, client);
        api.producer_ids.allocate(cx, client, &self.image);
        client.poll(cx, &mut writer!(self), self.image.offset);
        let (env, delayed) = (&mut handler_env!(self), &mut self.delayed);
        while let Some((purpose, reply)) = client.next_reply() {
            match purpose {
                Purpose::Forward(id) => {
                    forward::on_response(cx, env, delayed, id, reply.decode::<EnvelopeRequest>())
                }
                Purpose::ProducerIds => env.handlers.producer_ids.on_allocated(
                    cx,
                    env.conns,
                    reply.decode::<AllocateProducerIdsRequest>(),
                ),
                Purpose::Registration => self.standby.on_reply(cx, &reply),
                Purpose::Topics { names, route } => {
                    let creation = &mut env.handlers.auto_creation;
                    creation.on_response(cx, env.logs.image, &names, route, &reply);
                }
            }
        }
    }

    pub(super) fn forwarding_timer(&self) -> Timer {
        let deadlines = [
            self.api.producer_ids.next_deadline(),
            self.standby.next_deadline(self.now),
        ];
        let deadlines = deadlines
            .into_iter()
            .flatten()
            .map(|at| (at, Wake::ControllerTimeout));
        deadlines.chain(self.forwarding.peers.next_wakeup()).min()
    }
}
