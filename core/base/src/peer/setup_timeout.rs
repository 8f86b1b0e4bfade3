//! The time limits for opening a connection to another node. KIP-601.

use std::time::Duration;

use trialog_wire::ids::NodeId;

use crate::config::Config;
use crate::instrumentation::Mutant;
use crate::io::Cx;
use crate::mutate;
use crate::rng::Purpose;

/// The first limit for the ApiVersions exchange on a new connection.
const HANDSHAKE: Duration = Duration::from_secs(2);

/// `socket.connection.setup.timeout.ms` and `socket.connection.setup.timeout.max.ms`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SetupTimeout {
    initial_ms: u64,
    max_ms: u64,
}

impl SetupTimeout {
    /// Reads both properties.
    #[must_use]
    pub fn of(config: &Config) -> SetupTimeout {
        let ms = |value: i64| value.clamp(1, i32::MAX.into()).unsigned_abs();
        SetupTimeout {
            initial_ms: ms(config.socket_connection_setup_timeout_ms()),
            max_ms: ms(config.socket_connection_setup_timeout_max_ms()),
        }
    }

    /// The limit for the DNS lookup and the TCP handshake. It doubles with each consecutive failure, and varies by 20 percent.
    pub(super) fn connect(self, cx: &mut Cx, node: NodeId, failures: u32) -> Duration {
        mutate!(cx.mutants, Mutant::FixedConnectTimeout => return Duration::from_secs(2));
        let ms = (self.initial_ms << failures.min(31)).min(self.max_ms);
        let subject = 1 << 32 | u64::from(node.0.unsigned_abs());
        let percent = 80 + cx.rng.below(41, Purpose::PeerPause, subject, cx.now.mono.0);
        Duration::from_millis((ms * percent).div_ceil(100).min(self.max_ms))
    }

    /// The limit for the ApiVersions exchange. It starts short, so that a dead connection is replaced soon, and doubles with each
    /// consecutive timeout, so that a slow link still connects.
    pub(super) fn handshake(self, timeouts: u32) -> Duration {
        let max = Duration::from_millis(self.max_ms).max(HANDSHAKE);
        (HANDSHAKE * (1 << timeouts.min(16))).min(max)
    }
}
