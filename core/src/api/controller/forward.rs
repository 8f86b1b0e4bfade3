//! Forwards client requests to a remote controller, and relays its responses (KIP-590).
//!
//! As in Kafka, a request is retried if the controller fails or changes. If the first attempt took effect, the client gets the error for
//! a duplicate.

use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use trialog_base::io::{CloseWhy, Cx};
use trialog_base::time::Instant;
use trialog_wire::ids::RequestId;
use trialog_wire::{EnvelopeResponse, ErrorCode, ErrorCounts, Parts};

use super::{Purpose, envelope};
use crate::api::connection::{Connections, Response};
use crate::api::context::Incoming;
use crate::api::delayed::Delayed;
use crate::controller_client::ControllerClient;

/// Retries end this long after the request arrived. Its client has given up by then.
const TOTAL_TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout of one attempt. No decision takes this long, so the connection must be dead.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_BACKOFF: Duration = Duration::from_millis(50);
const DENIAL_BACKOFF: Duration = Duration::from_millis(500);
/// With this many forwarded requests pending, further ones close their connections.
const PENDING_MAX: usize = 10_000;

/// The forwarded requests. One with a deadline waits for its retry, and the others for a response.
#[derive(Clone, Debug, Default)]
pub struct Forwards(Delayed<Incoming>);

impl Forwards {
    pub fn forward(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        client: &mut ControllerClient<Purpose>,
        request: Incoming,
    ) {
        let ctx = &request.ctx;
        if conns.is_gone(ctx) || self.0.len() >= PENDING_MAX {
            return conns.complete(cx, ctx, Response::Close(CloseWhy::NewController));
        }
        let id = ctx.id;
        client.send(
            Purpose::Forward(id),
            envelope::wrap(&ctx.client, request.frame.clone()),
            ATTEMPT_TIMEOUT,
        );
        self.0.insert(id, request, None);
    }

    /// Takes the controller's response; `None` if the attempt failed.
    pub fn on_response(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        id: RequestId,
        envelope: Option<EnvelopeResponse>,
    ) {
        let response = match envelope.map(|envelope| (envelope.error_code, envelope.response_data))
        {
            None | Some((ErrorCode::NOT_CONTROLLER, _)) => {
                return self.0.set_deadline(id, Some(cx.now.mono + RETRY_BACKOFF));
            }
            // The controller denies this broker, not the client. It may not have loaded its ACLs yet.
            Some((ErrorCode::CLUSTER_AUTHORIZATION_FAILED, _)) => {
                return self.0.set_deadline(id, Some(cx.now.mono + DENIAL_BACKOFF));
            }
            // The controller has counted the errors in the body.
            Some((ErrorCode::NONE, body)) => {
                Response::Frame(framed(body.unwrap_or_default()), ErrorCounts::default())
            }
            Some((error, _)) => Response::Close(CloseWhy::Malformed(format!(
                "the controller rejected its Envelope with {error}"
            ))),
        };
        if let Some(request) = self.0.remove(id) {
            conns.complete(cx, &request.ctx, response);
        }
    }

    /// The next request whose retry is due. It goes through admission again, because this node may be the controller by now.
    pub fn next_retry(&mut self, cx: &mut Cx, conns: &mut Connections) -> Option<Incoming> {
        while let Some(request) = self.0.pop_expired(cx.now.mono) {
            let ctx = &request.ctx;
            let has_time = cx.now.mono + ATTEMPT_TIMEOUT <= ctx.received_at + TOTAL_TIMEOUT;
            if has_time && !conns.is_gone(ctx) {
                return Some(request);
            }
            conns.complete(cx, ctx, Response::Close(CloseWhy::NewController));
        }
        None
    }

    pub fn next_deadline(&self) -> Option<Instant> {
        self.0.next_deadline()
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
