//! Events that name a client for its load. The node emits each rarely for one client.

use std::time::Duration;

use super::Requester;
use crate::config::quotas::QuotaKind;

/// A client stands out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientEvent {
    /// The sender of the latest request.
    pub client: Requester,
    /// The event is about several client ids of this user and address together.
    pub has_many_ids: bool,
    /// What it has done.
    pub load: ClientLoad,
}

/// Why a client stands out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientLoad {
    /// It has sent or fetched much in a short time.
    Busy {
        /// Completed requests.
        requests: u64,
        /// The size of those requests.
        bytes_in: u64,
        /// The size of their responses.
        bytes_out: u64,
        /// The time in which they completed.
        duration: Duration,
    },
    /// A quota delays it.
    Throttled {
        /// The quota that is exceeded.
        quota: QuotaKind,
        /// How long the client has to wait.
        delay: Duration,
    },
}
