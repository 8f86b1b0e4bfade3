//! The client's side of a SASL login to another node. The driver creates and checks the tokens.
//!
//! The client renews each session before it expires.

use std::time::Duration;

use bytes::Bytes;
use trialog_sasl::{Lookup, Mechanism, Outcome, Secret, Step};
use trialog_wire::{ErrorCode, SaslAuthenticateRequest, SaslHandshakeRequest};

use super::{PeerRequest, PeerResponse};

/// Version 1 of both requests has all that a login needs, and every node supports it.
pub(super) const VERSION: i16 = 1;

/// A login in progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Login {
    /// `None` until the handshake is complete.
    state: Option<Secret>,
    /// From the latest response; zero if the session does not expire.
    lifetime: Duration,
}

/// The next action of a login.
pub(super) enum Action {
    Send(PeerRequest),
    /// Let the driver run this step.
    Check(Step),
    /// The session is open. It should be renewed after this time.
    Done(Option<Duration>),
    Fail(String),
}

impl Login {
    pub fn start(mechanism: Mechanism) -> (Login, Action) {
        let login = Login {
            state: None,
            lifetime: Duration::ZERO,
        };
        let request = SaslHandshakeRequest {
            mechanism: mechanism.name().into(),
            ..Default::default()
        };
        (login, Action::Send(request.into()))
    }

    /// `None` if the response is malformed.
    pub fn on_response(&mut self, frame: Bytes) -> Option<Action> {
        let version = VERSION;
        let response = PeerResponse { version, frame };
        let Some(state) = &mut self.state else {
            let response = response.read::<SaslHandshakeRequest>()?;
            self.state = Some(Secret::default());
            return Some(match response.error_code {
                ErrorCode::NONE => Action::Check(Step::default()),
                ErrorCode::UNSUPPORTED_SASL_MECHANISM => Action::Fail(format!(
                    "its listener enables only {:?}",
                    response.mechanisms
                )),
                _ => Action::Fail("its listener has no SASL".to_owned()),
            });
        };
        let response = response.read::<SaslAuthenticateRequest>()?;
        if response.error_code != ErrorCode::NONE {
            let message = response.error_message.unwrap_or_default();
            return Some(Action::Fail(format!("it responded {:?}", message.as_str())));
        }
        self.lifetime = Duration::from_millis(response.session_lifetime_ms.try_into().unwrap_or(0));
        Some(Action::Check(Step {
            token: Secret(response.auth_bytes),
            state: std::mem::take(state),
            lookup: Lookup::Pending,
        }))
    }

    pub fn on_outcome(&mut self, outcome: Outcome) -> Action {
        match outcome {
            Outcome::Continue { token, state } => {
                self.state = Some(state);
                let request = SaslAuthenticateRequest {
                    auth_bytes: token.0,
                    ..Default::default()
                };
                Action::Send(request.into())
            }
            // The margin covers requests in flight and clocks that run at different rates.
            Outcome::Done { .. } => {
                Action::Done((!self.lifetime.is_zero()).then(|| self.lifetime / 4 * 3))
            }
            Outcome::Failed { reason, .. } => Action::Fail(reason),
            Outcome::NeedCredential { .. } => unreachable!("only a server looks up credentials"),
        }
    }
}
