//! Keeps a node from starting without an access control that a live broker enforces.
//!
//! The metadata does not show at once which brokers are alive. One that has just died is still
//! unfenced, and one that starts together with this node is still fenced. So if any other broker has
//! registered with such a setting, this node waits for a session timeout, and serves no client
//! meanwhile. It exits if such a broker is unfenced then.

use std::time::Duration;

use trialog_base::config::Config;
use trialog_base::config::omissions::Omission;
use trialog_base::time::Instant;
use trialog_wire::ids::LeaderEpoch;

use super::peer_files::PeerFiles;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AccessCheck {
    /// The file omits no access control of another broker, or the node is already running.
    #[default]
    Clear,
    /// The file omits an access control of another broker, but the metadata may be outdated.
    AwaitingMetadata,
    /// By `until`, the controller of `epoch` has fenced the brokers that are dead.
    AwaitingSessions { until: Instant, epoch: LeaderEpoch },
    /// The wait is over, and no broker with that setting is unfenced.
    Outlasted,
}

impl AccessCheck {
    /// Advances the check of a starting node. `controller_epoch` is `None` while its metadata is not
    /// current.
    ///
    /// # Errors
    /// The node must exit, for this reason.
    pub fn advance(
        &mut self,
        now: Instant,
        file: &Config,
        files: &PeerFiles,
        controller_epoch: Option<LeaderEpoch>,
    ) -> Result<(), String> {
        if files.suspicion().is_none() {
            *self = AccessCheck::Clear;
            return Ok(());
        }
        *self = match (*self, controller_epoch) {
            (AccessCheck::Outlasted, _) => AccessCheck::Outlasted,
            (AccessCheck::Clear, None) => AccessCheck::AwaitingMetadata,
            (state, None) => state,
            (AccessCheck::AwaitingSessions { until, epoch }, Some(current)) if epoch == current => {
                if now < until {
                    *self
                } else {
                    AccessCheck::Outlasted
                }
            }
            // A new controller gives every broker a new session.
            (_, Some(epoch)) => {
                let ms =
                    (file.broker_session_timeout_ms() + file.broker_heartbeat_interval_ms()).max(0);
                let until = now + Duration::from_millis(ms.unsigned_abs());
                AccessCheck::AwaitingSessions { until, epoch }
            }
        };
        match files.unenforced() {
            Some(omission) if *self == AccessCheck::Outlasted => Err(rejection(omission)),
            _ => Ok(()),
        }
    }

    /// Whether the node must neither be unfenced nor become ready yet.
    pub fn is_waiting(self) -> bool {
        matches!(
            self,
            AccessCheck::AwaitingMetadata | AccessCheck::AwaitingSessions { .. }
        )
    }

    /// When the wait ends, unless that is past. A later change of the quorum then ends it.
    pub fn next_deadline(self, now: Instant) -> Option<Instant> {
        match self {
            AccessCheck::AwaitingSessions { until, .. } => (until > now).then_some(until),
            AccessCheck::Clear | AccessCheck::AwaitingMetadata | AccessCheck::Outlasted => None,
        }
    }
}

fn rejection(
    Omission {
        name, value, node, ..
    }: &Omission,
) -> String {
    let off = if name.ends_with("ssl.client.auth") {
        "none"
    } else {
        ""
    };
    format!(
        "this node's properties omit {name}, so it would admit clients that broker {node} rejects. Set {name}={value}, and copy that broker's other security settings. To start without this protection, set `{name}={off}`"
    )
}

#[cfg(test)]
mod tests {
    use trialog_base::config::authorizer::STANDARD;

    use super::super::peer_files::tests::image_with;
    use super::*;

    /// Advances at `seconds`, beside a broker with an authorizer.
    fn advance(check: &mut AccessCheck, seconds: u64, fenced: bool, epoch: i32) -> bool {
        let file = Config::single(1, &["/data"], &[]).expect("valid");
        let image = image_with(2, ("authorizer.class.name", STANDARD), fenced);
        let (mut files, now) = (
            PeerFiles::default(),
            Instant(0) + Duration::from_secs(seconds),
        );
        files.review(now, &file, &image);
        check
            .advance(now, &file, &files, Some(LeaderEpoch(epoch)))
            .is_ok()
    }

    #[test]
    fn a_broker_that_has_just_died_stops_no_node() {
        let mut check = AccessCheck::default();
        assert!(advance(&mut check, 0, false, 1) && check.is_waiting());
        assert!(advance(&mut check, 8, false, 2) && check.is_waiting());
        assert!(advance(&mut check, 16, false, 2) && check.is_waiting());
        assert!(advance(&mut check, 19, true, 2) && !check.is_waiting());
    }

    #[test]
    fn a_broker_that_starts_at_the_same_time_does() {
        let mut check = AccessCheck::default();
        assert!(advance(&mut check, 0, true, 1) && check.is_waiting());
        assert!(!advance(&mut check, 11, false, 1));
    }
}
