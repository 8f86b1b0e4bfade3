//! The events of SASL logins on this node's listeners. Clients choose some of the text, so escape it before printing.

use trialog_sasl::Mechanism;
use trialog_wire::ids::{ConnId, ListenerId};

/// The end of a login or a re-authentication.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LoginEvent {
    /// The client is authenticated.
    Succeeded {
        /// The connection.
        conn: ConnId,
        /// Its listener.
        listener: ListenerId,
        /// The mechanism.
        mechanism: Mechanism,
        /// The user's name.
        principal: String,
    },
    /// The client is rejected.
    Failed {
        /// The connection.
        conn: ConnId,
        /// Its listener.
        listener: ListenerId,
        /// `None` if the client requested one that is not enabled.
        mechanism: Option<Mechanism>,
        /// For the operator. It holds no secret.
        reason: String,
    },
}
