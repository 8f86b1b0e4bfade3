//! Forwards client requests to a remote controller, and relays its responses (KIP-590).
//!
//! As in Kafka, a request is retried if the controller fails or changes. If the first attempt took effect, the client gets the error for
//! a duplicate.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use trialog_base::io::{CloseWhy, Cx};
use trialog_base::mutate;
use trialog_wire::ids::RequestId;
use trialog_wire::{EnvelopeResponse, ErrorCode, ErrorCounts, Parts};

use super::{Purpose, envelope};
use crate::api::configs::alter::Remainder;
use crate::api::connection::Response;
use crate::api::context::Incoming;
use crate::api::delayed::{DelayedOperation, DelayedOperations};
use crate::api::env::Env;
use crate::controller_client::ControllerClient;
use crate::instrumentation::Mutant;

/// Retries end this long after the request arrived. Its client has given up by then.
const TOTAL_TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout of one attempt. No decision takes this long, so the connection must be dead.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_BACKOFF: Duration = Duration::from_millis(50);
const DENIAL_BACKOFF: Duration = Duration::from_millis(500);
/// With this many forwarded requests pending, further ones close their connections.
const PENDING_MAX: usize = 10_000;

/// The number of forwarded requests, and those whose retry is due.
#[derive(Clone, Debug, Default)]
pub struct Forwards {
    pending: usize,
    retries: VecDeque<Incoming>,
}

/// A forwarded request. With a deadline it waits for its retry, and without one for the controller's response.
#[derive(Clone, Debug)]
struct Forwarded {
    request: Incoming,
    /// What the controller has got, if that is not the entire request.
    remainder: Option<Remainder>,
}

impl Forwards {
    /// The next request whose retry is due. It goes through admission again, because this node may be the controller by now.
    pub fn next_retry(&mut self) -> Option<Incoming> {
        self.retries.pop_front()
    }
}

pub fn send(
    cx: &mut Cx,
    env: &mut Env,
    delayed: &mut DelayedOperations,
    client: &mut ControllerClient<Purpose>,
    request: Incoming,
    remainder: Option<Remainder>,
) {
    let ctx = &request.ctx;
    let is_dropped = env.conns.is_gone(ctx) || env.handlers.forwards.pending >= PENDING_MAX;
    mutate!(cx.mutants, Mutant::ForwardOnlyWithAllBrokers
        if env.logs.image.brokers.values().any(|broker| broker.fenced)
        => let is_dropped = true);
    if is_dropped {
        return env
            .conns
            .complete(cx, ctx, Response::Close(CloseWhy::NewController));
    }
    let frame = remainder
        .as_ref()
        .map_or(&request.frame, |remainder| &remainder.frame);
    let (id, envelope) = (ctx.id, envelope::wrap(&ctx.client, frame.clone()));
    mutate!(cx.mutants, Mutant::ForwardWithoutAddress if env.logs.config.authorizer().is_some()
        => let envelope = trialog_wire::EnvelopeRequest {
            client_host_address: Bytes::from_static(&[0; 4]),
            ..envelope.clone()
        }
    );
    client.send(cx, Purpose::Forward(id), envelope, ATTEMPT_TIMEOUT);
    env.handlers.forwards.pending += 1;
    delayed.insert(
        cx,
        env.logs.partitions,
        id,
        Box::new(Forwarded { request, remainder }),
        None,
    );
}

/// Takes the controller's response; `None` if the attempt failed.
pub fn on_response(
    cx: &mut Cx,
    env: &mut Env,
    delayed: &mut DelayedOperations,
    id: RequestId,
    envelope: Option<EnvelopeResponse>,
) {
    let body = match envelope.map(|envelope| (envelope.error_code, envelope.response_data)) {
        None | Some((ErrorCode::NOT_CONTROLLER, _)) => {
            return delayed.set_deadline(cx, id, Some(cx.now.mono + RETRY_BACKOFF));
        }
        // The controller denies this broker, not the client. It may not have loaded its ACLs yet.
        Some((ErrorCode::CLUSTER_AUTHORIZATION_FAILED, _)) => {
            return delayed.set_deadline(cx, id, Some(cx.now.mono + DENIAL_BACKOFF));
        }
        Some((ErrorCode::NONE, body)) => Ok(body.unwrap_or_default()),
        Some((error, _)) => Err(error),
    };
    let Some(forwarded) = delayed.take::<Forwarded>(cx, env.logs.partitions, id) else {
        return;
    };
    env.handlers.forwards.pending -= 1;
    let ctx = &forwarded.request.ctx;
    let response = match (body, forwarded.remainder) {
        // The controller has counted the errors in the body.
        (Ok(body), None) => Response::Frame(framed(body), ErrorCounts::default()),
        (Ok(body), Some(remainder)) => remainder.merge(cx, ctx, body),
        (Err(error), _) => Response::Close(CloseWhy::Malformed(format!(
            "the controller rejected its Envelope with {error}"
        ))),
    };
    env.conns.complete(cx, ctx, response);
}

impl DelayedOperation for Forwarded {
    /// The backoff has passed.
    fn complete(self: Box<Self>, cx: &mut Cx, env: &mut Env, _: &mut DelayedOperations) {
        let (forwards, ctx) = (&mut env.handlers.forwards, &self.request.ctx);
        forwards.pending -= 1;
        let has_time = cx.now.mono + ATTEMPT_TIMEOUT <= ctx.received_at + TOTAL_TIMEOUT;
        match has_time && !env.conns.is_gone(ctx) {
            true => forwards.retries.push_back(self.request),
            false => env
                .conns
                .complete(cx, ctx, Response::Close(CloseWhy::NewController)),
        }
    }
}

/// Prefixes `body` with its length.
fn framed(body: Bytes) -> Parts {
    let mut head = BytesMut::with_capacity(4);
    head.put_u32(u32::try_from(body.len()).unwrap_or(u32::MAX));
    let mut parts = Parts::new();
    parts.push(head.freeze());
    parts.push(body);
    parts
}
