//! The terms of an obligation: its debtor, its timeout, and what the debtor needs to meet it.

use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::net::MachineId;

use super::Start;

/// The quorum replaces its leader within this time.
const ELECTION: u64 = 11 * SECOND;

/// The part of a cluster that owes something. It selects the delays that are excused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Debtor {
    /// A node that decides from its memory. Only a pause delays it.
    Timer(MachineId),
    /// A node that must resume a waiting request. All of its latency is excused, because the
    /// request may read any amount. The request's own deadline bounds that.
    Wakeup(MachineId),
    /// A node with its disk and its jobs.
    Node(MachineId),
    /// All nodes, once they are free of faults.
    Cluster,
    /// The nodes that a lasting fault has spared. That fault is no excuse, but a slow node may take
    /// part in their work.
    Survivors {
        /// How many chains of operations through all nodes that work takes.
        chains: u64,
    },
}

/// Something that is owed. Times are in nanoseconds.
#[derive(Clone, Copy, Debug)]
#[must_use]
pub struct Obligation {
    pub(super) debtor: Debtor,
    pub(super) since: u64,
    pub(super) timeout: u64,
    pub(super) restart: Start,
    pub(super) needs_peers: bool,
    pub(super) needs_space_on: Option<MachineId>,
    pub(super) needs_store: bool,
}

impl Debtor {
    /// Opens an obligation that is due at once.
    pub fn owes_since(self, since: u64) -> Obligation {
        Obligation {
            debtor: self,
            since,
            timeout: 0,
            restart: (0, ""),
            needs_peers: self == Debtor::Cluster,
            needs_space_on: None,
            needs_store: false,
        }
    }

    /// The time for the waits that no property configures: batches of inputs, periodic reviews, and
    /// the backoffs before a retry or a new connection.
    pub(super) fn grace(self) -> u64 {
        match self {
            Debtor::Wakeup(_) => 100 * MILLISECOND,
            Debtor::Survivors { .. } => SECOND,
            Debtor::Timer(_) | Debtor::Node(_) => 2 * SECOND,
            Debtor::Cluster => 4 * SECOND,
        }
    }
}

impl Obligation {
    /// Work that depends on a commit of the metadata log, in a run with so many `nodes`.
    pub fn metadata_commit(nodes: usize, since: u64) -> Obligation {
        if nodes > 1 {
            Debtor::Cluster.owes_since(since).within(ELECTION)
        } else {
            Debtor::Node(0).owes_since(since)
        }
    }

    /// Adds a timeout that may expire first.
    pub fn within(mut self, timeout: u64) -> Obligation {
        self.timeout = self.timeout.saturating_add(timeout);
        self
    }

    /// Restarts the clock at `time`. The message names the `cause`.
    pub fn excused_until(mut self, time: u64, cause: &'static str) -> Obligation {
        self.restart = self.restart.max((time, cause));
        self
    }

    /// A fault of any node or link restarts the clock.
    pub fn needing_peers(mut self) -> Obligation {
        self.needs_peers = true;
        self
    }

    /// A disk of `machine` on which not even the reserve has space restarts the clock. Kafka does
    /// no such work either: `LogManager.handleLogDirFailure` takes the directory offline.
    pub fn needing_space_on(mut self, machine: MachineId) -> Obligation {
        self.needs_space_on = Some(machine);
        self
    }

    /// A fault of the object store restarts the clock.
    pub fn needing_store(mut self) -> Obligation {
        self.needs_store = true;
        self
    }
}
