//! The completion path. Every request ends in [`Connections::complete`], which emits its event and sends its response in order.

use trialog_base::event::{CompletedRequest, Event, Level};
use trialog_base::io::{CloseWhy, Cx, Effect};
use trialog_base::mutate;
use trialog_base::trigger::Trigger;
use trialog_wire::ids::{ConnId, RequestId};
use trialog_wire::{
    ApiKey, DecodeError, EncodeError, EnvelopeResponse, ErrorCode, ErrorCounts, Message, Parts,
    counted_response_frame, response_frame,
};

use super::Connections;
use super::queries::is_query;
use super::throttling::is_from_node;
use crate::api::context::RequestContext;
use crate::api::response_memory::{Charge, Payload};
use crate::instrumentation::{Mark, Mutant};

/// How a request ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Response {
    /// A frame with its length prefix, and the error codes in it.
    Frame(Parts, ErrorCounts),
    /// Nothing is sent, as for `acks=0`.
    None,
    /// The connection is closed.
    Close(CloseWhy),
}

impl Response {
    /// Encodes a response in the version of its request, with the errors for the request's denied parts.
    pub fn encode<M: Message + 'static>(
        cx: &mut Cx,
        ctx: &RequestContext,
        message: &M,
    ) -> Response {
        let completed = ctx.denied.as_ref().map(|denied| denied.complete(message));
        let message = completed.as_ref().unwrap_or(message);
        match counted_response_frame(ctx.api, ctx.version, ctx.correlation_id, message) {
            Ok((frame, errors)) => Response::Frame(frame, errors),
            Err(error) => Response::unencodable(cx, ctx, &error),
        }
    }

    /// A response that cannot be encoded is a bug in this node. Logs it and closes the connection.
    pub fn unencodable(cx: &mut Cx, ctx: &RequestContext, error: &EncodeError) -> Response {
        let message = format!(
            "the response to {:?} version {} cannot be encoded: {error}",
            ctx.api, ctx.version
        );
        debug_assert!(false, "{message}");
        cx.out.event(Event::Note {
            level: Level::Error,
            message: message.clone(),
        });
        Response::Close(CloseWhy::Malformed(message))
    }

    /// Closes the connection of a request that cannot be decoded.
    pub fn malformed(cx: &mut Cx, error: &DecodeError) -> Response {
        cx.out.mark(Mark::FrameRejected);
        Response::Close(CloseWhy::Malformed(error.to_string()))
    }

    /// Wraps the response if its request came in an Envelope. Other clients share the broker's connection, so an invalid request fails
    /// only its Envelope; the broker then closes the client's connection.
    fn wrap(self, cx: &mut Cx, ctx: &RequestContext) -> Response {
        let Some(outer) = ctx.envelope else {
            return self;
        };
        let mut envelope = EnvelopeResponse::default();
        let mut errors = ErrorCounts::default();
        match self {
            Response::None | Response::Close(CloseWhy::NewController) => return self,
            Response::Frame(frame, counts) => {
                (envelope.response_data, errors) = (Some(frame.to_bytes().slice(4..)), counts)
            }
            Response::Close(_) => {
                envelope.error_code = ErrorCode::INVALID_REQUEST;
                errors.add(envelope.error_code, 1);
            }
        }
        match response_frame(
            ApiKey::Envelope,
            outer.version,
            outer.correlation_id,
            &envelope,
        ) {
            Ok(frame) => Response::Frame(frame, errors),
            Err(error) => Response::unencodable(cx, ctx, &error),
        }
    }
}

impl Connections {
    /// Completes a request with `message`.
    pub fn respond<M: Message + 'static>(
        &mut self,
        cx: &mut Cx,
        ctx: &RequestContext,
        message: &M,
    ) {
        let response = Response::encode(cx, ctx, message);
        self.complete(cx, ctx, response);
    }

    /// Completes a query that brokers send to each other, and that must therefore not wait for the
    /// memory of clients. `message` must be small, whatever the request.
    pub fn respond_at_once<M: Message + 'static>(
        &mut self,
        cx: &mut Cx,
        ctx: &RequestContext,
        message: &M,
    ) {
        mutate!(cx.mutants, Mutant::PostponeClockReport => return self.respond(cx, ctx, message));
        let response = Response::encode(cx, ctx, message);
        self.complete_charged(cx, ctx, response, None);
    }

    /// Completes a request. Must be called exactly once for each, even if its client has disconnected.
    pub fn complete(&mut self, cx: &mut Cx, ctx: &RequestContext, response: Response) {
        let Response::Frame(frame, _) = &response else {
            return self.complete_charged(cx, ctx, response, None);
        };
        let frame_bytes = frame.len() as u64;
        if ctx.on_controller_listener || ctx.from_replica {
            // The quorum and the heartbeats never depend on a budget that clients use.
            self.complete_charged(cx, ctx, response, None);
        } else if is_query(ctx.api) {
            let charge = Charge::of_query(frame_bytes);
            let must_wait = self.memory.counts(&charge)
                && self.memory.grant(ctx.conn, charge.budget).is_none()
                && !self.is_gone(ctx);
            mutate!(cx.mutants, Mutant::RespondToQueryWithoutMemory => let must_wait = false);
            if must_wait {
                self.postpone(cx, ctx, &charge);
            } else {
                self.complete_charged(cx, ctx, response, Some(charge));
            }
        } else {
            self.complete_charged(cx, ctx, response, Some(Charge::of_change(frame_bytes)));
        }
    }

    /// Completes a fetch, whose handler has kept `payload` within its grant.
    pub fn respond_with_records<M: Message + 'static>(
        &mut self,
        cx: &mut Cx,
        ctx: &RequestContext,
        message: &M,
        payload: Payload,
    ) {
        let response = Response::encode(cx, ctx, message);
        let charge = match &response {
            Response::Frame(frame, _) => Some(Charge::of_fetch(frame.len() as u64, payload)),
            Response::None | Response::Close(_) => None,
        };
        self.complete_charged(cx, ctx, response, charge);
    }

    fn complete_charged(
        &mut self,
        cx: &mut Cx,
        ctx: &RequestContext,
        mut response: Response,
        charge: Option<Charge>,
    ) {
        let charge = charge.filter(|charge| self.memory.counts(charge));
        if charge
            .as_ref()
            .is_some_and(|charge| self.memory.must_drop(charge))
        {
            response = Response::Close(CloseWhy::ResponseBudget);
        }
        self.charge_response(cx, ctx, &mut response);
        self.note_sender(cx, ctx, &response);
        let response = response.wrap(cx, ctx);
        let (bytes, errors) = match &response {
            Response::Frame(frame, errors) => (frame.len(), *errors),
            Response::None | Response::Close(_) => (0, ErrorCounts::default()),
        };
        cx.out.event(Event::RequestCompleted(CompletedRequest {
            api: ctx.api,
            version: ctx.version,
            conn: ctx.conn,
            listener: ctx.listener,
            from_replica: ctx.from_replica,
            request_bytes: ctx.size_bytes,
            response_bytes: u32::try_from(bytes).unwrap_or(u32::MAX),
            latency: cx.now.mono.since(ctx.received_at),
            errors,
        }));
        self.finish(cx, ctx.conn, ctx.id, response, charge);
    }

    /// Remembers that the connection is a node's, if the `response` to its request shows that.
    /// Otherwise counts the request for its client.
    fn note_sender(&mut self, cx: &mut Cx, ctx: &RequestContext, response: &Response) {
        let Some(connection) = self.connections.get_mut(&ctx.conn) else {
            return;
        };
        let bytes_out = match response {
            Response::Frame(_, errors) if is_from_node(ctx, errors) => {
                connection.is_from_node = true;
                return;
            }
            Response::Frame(frame, _) => frame.len() as u64,
            Response::None | Response::Close(_) => 0,
        };
        // The broker that forwards a request counts it.
        if !ctx.on_controller_listener && !ctx.from_replica {
            let (sender, bytes_in) = (connection.sender(), ctx.size_bytes.into());
            self.activity
                .count_request(cx.now.mono, sender, bytes_in, bytes_out, cx.out);
        }
    }

    /// Stores a response, and sends those that no earlier request holds back. Only a frame without a valid header, which has no
    /// context, comes here directly.
    pub(super) fn finish(
        &mut self,
        cx: &mut Cx,
        conn: ConnId,
        id: RequestId,
        response: Response,
        charge: Option<Charge>,
    ) {
        self.release_reservation(cx, conn);
        let running = self
            .running(conn, id)
            .filter(|running| running.response.is_none());
        let running = running.expect("a request completes once");
        running.response = Some(response);
        mutate!(cx.mutants, Mutant::ForgetUnsentResponse => let charge = None);
        running.charge = charge.map(Box::new);
        while let Some(connection) = self.connections.get_mut(&conn)
            && let Some(first) = connection
                .running
                .pop_front_if(|first| first.response.is_some())
        {
            self.requests.release(first.bytes);
            if first.produce {
                self.produces.release(first.bytes);
            }
            match first.response {
                Some(Response::Frame(parts, _)) if connection.is_open() => {
                    let bytes = parts.len() as u64;
                    connection.unsent += bytes;
                    self.unsent += bytes;
                    if let Some(charge) = first.charge {
                        let ready_at = cx.now.mono;
                        mutate!(cx.mutants, Mutant::TimeReaderFromRequest
                            => let ready_at = connection.active);
                        let holder = (ready_at, conn, first.id);
                        self.memory.charge(holder, *charge, connection.unsent);
                    }
                    cx.out.push(Effect::Send { conn, parts });
                }
                // As in Kafka, a disconnected client is served up to the first response that cannot be sent.
                Some(Response::Frame(..)) => self.drop_queued(conn),
                Some(Response::Close(why)) => self.close(conn, why, cx.out),
                Some(Response::None) | None => {}
            }
        }
        self.ready.insert(conn);
        cx.wake(Trigger::Requests);
        self.close_if_served(conn, cx.out);
        self.update_pause(conn, cx.out);
        self.resume_starved(cx.out);
    }

    fn release_reservation(&mut self, cx: &mut Cx, conn: ConnId) {
        mutate!(cx.mutants, Mutant::KeepMemoryOfCompletedRequest => return);
        self.memory.release(cx, conn);
    }
}
