//! Requests that the active controller decides: forwarding them to it, and holding their responses until the metadata commits.

pub mod auto_creation;
pub mod commits;
pub mod directory_reports;
pub mod envelope;
pub mod forward;
pub mod heartbeat;
mod new_logs;
pub mod read_only_election;
mod rejection;
pub mod replica_limit;

use trialog_base::event::Requester;
use trialog_wire::Str;
use trialog_wire::ids::RequestId;

/// Why a handler sent a request to the controller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// To forward this client request.
    Forward(RequestId),
    /// To get a block of producer ids.
    ProducerIds,
    /// To register this standby controller.
    Registration,
    /// To create these topics automatically.
    Topics {
        names: Vec<Str>,
        route: CreationRoute,
    },
}

/// How an automatic creation reaches the controller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CreationRoute {
    /// The controller is in this node. It does not learn for which client the topics are.
    Local(Requester),
    /// With the identity of the client.
    Enveloped,
    /// With the identity of this broker.
    Direct,
}
