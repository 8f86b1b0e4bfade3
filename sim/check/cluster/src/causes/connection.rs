//! The traffic of one inbound connection: its login, and the requests without a response.

use std::collections::VecDeque;

use bytes::Bytes;
use trialog_sasl::Outcome;
use trialog_sim_machine::{CONTROLLER_LISTENER, Machine};
use trialog_sim_model::traffic::{Call, Reply};
use trialog_wire::ids::ListenerId;
use trialog_wire::wire::{ApiKey, SaslAuthenticateRequest, response_correlation_id};

use super::fetches::Fetch;

/// No response ends a Produce with `acks=0`. A node pauses a connection far below this limit.
const PENDING_MAX: usize = 1_024;

#[derive(Clone, Debug, Default)]
pub(super) struct Connection {
    pub is_to_controller: bool,
    has_sasl: bool,
    /// The listener has SASL, and the latest login has not succeeded.
    pub needs_login: bool,
    /// When the last token of a login arrived, and the lifetime in milliseconds that it got.
    pub session: Option<(u64, i64)>,
    /// When bytes last moved in either direction.
    pub active_at: u64,
    pub has_invalid_header: bool,
    pub is_half_closed: bool,
    /// Oldest first.
    pub pending: VecDeque<Pending>,
}

/// A request without a response.
#[derive(Clone, Debug)]
pub(super) struct Pending {
    pub call: Call,
    /// The first step whose state can explain its response.
    pub since: u64,
    /// The node's wall clock at its arrival.
    pub wall_ms: i64,
    /// The node has sent it to the controller.
    pub is_forwarded: bool,
    /// Set for a Fetch on the broker listener.
    pub fetch: Option<Fetch>,
}

impl Connection {
    pub fn new(machine: &Machine, listener: ListenerId, now: u64) -> Connection {
        let listener = machine.config().listeners().get(usize::from(listener.0));
        let has_sasl = listener.is_some_and(|listener| listener.protocol.has_sasl());
        Connection {
            is_to_controller: listener.is_some_and(|listener| listener.name == CONTROLLER_LISTENER),
            has_sasl,
            needs_login: has_sasl,
            active_at: now,
            ..Connection::default()
        }
    }

    pub fn on_request(&mut self, pending: Pending) {
        self.needs_login |= self.has_sasl && pending.call.api == ApiKey::SaslHandshake;
        if self.pending.len() == PENDING_MAX {
            self.pending.pop_front();
        }
        self.pending.push_back(pending);
    }

    /// The driver has checked a token.
    pub fn on_login_result(&mut self, outcome: &Outcome) {
        self.needs_login = !matches!(outcome, Outcome::Done { .. });
    }

    /// Removes the request of a response, and those before it.
    pub fn on_response(&mut self, frame: Bytes) -> Option<(Pending, Reply)> {
        let id = response_correlation_id(&frame).ok()?;
        let index = self
            .pending
            .iter()
            .position(|pending| pending.call.correlation_id == id)?;
        let pending = self.pending.drain(..=index).next_back()?;
        let call = pending.call.clone();
        let reply = Reply { call, frame };
        if let Some(response) = reply.decode::<SaslAuthenticateRequest>() {
            self.session = Some((reply.call.at, response.session_lifetime_ms));
        }
        Some((pending, reply))
    }
}
