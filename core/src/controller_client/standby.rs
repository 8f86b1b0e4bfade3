//! Registers a standby controller with the active one, so that tools find it and feature upgrades can check it (KIP-919).

use std::time::Duration;

use trialog_base::config::Config;
use trialog_base::event::{Event, Level};
use trialog_base::io::Cx;
use trialog_base::time::Instant;
use trialog_controller::Registration;
use trialog_metadata::Image;
use trialog_metadata::features::CONTROLLER_REGISTRATION_FROM;
use trialog_wire::{ControllerRegistrationRequest, ErrorCode};

use super::{ControllerClient, Reply};

const TIMEOUT: Duration = Duration::from_secs(5);
const BACKOFF: Duration = Duration::from_secs(1);

/// Needs no timer, because a follower's fetches keep the node stepping.
#[derive(Clone, Debug, Default)]
pub struct StandbyRegistration {
    in_flight: bool,
    next_at: Instant,
    /// The last rejection that was logged.
    reported: Option<ErrorCode>,
}

impl StandbyRegistration {
    /// Sends a request with `tag` unless `image`, which must be current, has this incarnation.
    pub fn poll<T>(
        &mut self,
        cx: &mut Cx,
        identity: &Registration,
        file: &Config,
        image: &Image,
        client: &mut ControllerClient<T>,
        tag: T,
    ) {
        let known = image.controllers.get(&identity.node_id.0);
        if !self.in_flight
            && self.next_at <= cx.now.mono
            && known.is_none_or(|known| known.incarnation_id != identity.incarnation)
            && image.metadata_version() >= CONTROLLER_REGISTRATION_FROM
        {
            self.in_flight = true;
            client.send(cx, tag, identity.controller_request(file), TIMEOUT);
        }
    }

    pub fn on_reply(&mut self, cx: &mut Cx, reply: &Reply) {
        (self.in_flight, self.next_at) = (false, cx.now.mono + BACKOFF);
        let response = reply.decode::<ControllerRegistrationRequest>();
        if let Some(code) = response.map(|response| response.error_code)
            && ![ErrorCode::NONE, ErrorCode::NOT_CONTROLLER].contains(&code)
            && self.reported.replace(code) != Some(code)
        {
            cx.out.event(Event::Note {
                level: Level::Warn,
                message: format!(
                    "The active controller rejected this controller's registration with {code}. The node retries."
                ),
            });
        }
    }

    /// The end of the backoff, if that is after `now`.
    pub fn next_deadline(&self, now: Instant) -> Option<Instant> {
        Some(self.next_at).filter(|at| *at > now)
    }
}
