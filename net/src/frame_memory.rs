//! The memory of frames, from their first bytes until the core takes them.
//!
//! Any connection may buffer [`FREE`] bytes. The rest of a larger frame stays in the socket until
//! it has a reservation. Clients, followers, controller listeners and this node's own connections
//! have separate pools, so none of them waits for another. `ledger` decides which frame of a pool
//! is next, and `account` what a connection requests, given how fast it sends.

mod account;
mod ledger;
#[cfg(madsim)]
pub mod observed;
#[cfg(madsim)]
pub mod planted;
mod pool;
#[cfg(all(test, not(madsim)))]
mod tests;

use std::time::Duration;

use trialog_base::config::Config;
use trialog_base::config::memory::{Budget, BudgetUsage};

pub(crate) use self::account::{Account, Change};
use self::pool::Pool;
pub use self::pool::Reservation;
use crate::clock::Clock;

/// The bytes of a frame that need no reservation; most requests fit.
pub const FREE: usize = 16 * 1024;

/// The sizes of the budgets, and the deadline of a frame.
#[derive(Clone, Copy, Debug)]
pub struct FrameLimits {
    /// [`Budget::Frames`].
    pub client_bytes: u64,
    /// [`Budget::PeerFrames`].
    pub peer_bytes: u64,
    /// How long a frame may keep its memory while others wait.
    pub timeout: Duration,
}

impl FrameLimits {
    /// The limits of a node's memory plan.
    #[must_use]
    pub fn of(config: &Config) -> FrameLimits {
        FrameLimits {
            client_bytes: config.budget(Budget::Frames),
            peer_bytes: config.budget(Budget::PeerFrames),
            timeout: config.slow_client_timeout(),
        }
    }
}

/// What the frames of a connection are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Traffic {
    /// Requests on a listener for clients only.
    Clients,
    /// Requests on the inter-broker listener, which clients may use too.
    ClientsAndFollowers,
    /// Requests on a controller listener.
    Controller,
    /// Responses to this node's replica fetchers.
    Replication,
    /// Its other responses, such as the quorum's. They never wait, because the node itself limits
    /// their number.
    Responses,
}

impl Traffic {
    /// Whether the peer has opened the connection.
    pub(crate) fn is_inbound(self) -> bool {
        !matches!(self, Traffic::Replication | Traffic::Responses)
    }
}

/// The pools of a node.
#[derive(Debug)]
pub(crate) struct FrameMemory {
    limits: FrameLimits,
    clients: Pool,
    /// Only the client id identifies a follower's Fetch, so nothing else depends on this pool.
    followers: Pool,
    controller: Pool,
    outbound: Pool,
}

impl FrameMemory {
    pub(crate) fn new(limits: FrameLimits) -> FrameMemory {
        let [client_bytes, peer_bytes] = [limits.client_bytes, limits.peer_bytes]
            .map(|bytes| usize::try_from(bytes).unwrap_or(usize::MAX));
        FrameMemory {
            limits,
            clients: Pool::with_express_part(client_bytes),
            followers: Pool::with_express_part(peer_bytes / 8),
            controller: Pool::with_express_part(peer_bytes / 8),
            outbound: Pool::in_order(peer_bytes / 4 * 3),
        }
    }

    /// While the core accepts no large Produce request, none gets more memory.
    pub(crate) fn set_accepts_produce(&self, accepts: bool) {
        self.clients.lock().set_accepts_produce(accepts);
    }

    /// Whether a client's request waits for memory.
    pub(crate) fn has_waiting_clients(&self) -> bool {
        self.clients.lock().waiters().next().is_some()
    }

    /// The state of both budgets, and the Produce requests that wait for the core's.
    pub(crate) fn usage(&self, clock: &Clock) -> Vec<BudgetUsage> {
        const CLIENTS: usize = 0;
        const PEERS: usize = 1;
        const REQUESTS: usize = 2;
        let unused = |budget, limit_bytes| BudgetUsage {
            budget,
            limit_bytes,
            used_bytes: 0,
            waiting: 0,
            waiting_since: None,
        };
        let mut rows = vec![
            unused(Budget::Frames, self.limits.client_bytes),
            unused(Budget::PeerFrames, self.limits.peer_bytes),
            unused(Budget::Requests, 0),
        ];
        for (index, pool) in [
            (CLIENTS, &self.clients),
            (PEERS, &self.followers),
            (PEERS, &self.controller),
            (PEERS, &self.outbound),
        ] {
            let ledger = pool.lock();
            rows[index].used_bytes += ledger.used_bytes() as u64;
            for waiters in ledger.waiters() {
                let row = &mut rows[if waiters.await_core { REQUESTS } else { index }];
                let since = clock.instant(waiters.since);
                row.waiting += waiters.count;
                row.waiting_since = Some(row.waiting_since.map_or(since, |other| other.min(since)));
            }
        }
        rows
    }
}
