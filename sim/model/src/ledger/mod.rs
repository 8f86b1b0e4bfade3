//! The ledger decides whether an [`Obligation`] is overdue. Checkers add no slack of their own.
//!
//! A checker opens an obligation with the timeout that applies, and drops it when it is met. The
//! environment records each delay that it injects. Such a delay counts in one of three ways:
//!
//! 1. A fault of the debtor's own process or disk stops the clock.
//! 2. A fault of anything else that it needs restarts the clock, because work may be lost.
//! 3. Ordinary latency stops the clock, but only for one chain of operations. A node that retries
//!    forever always has an operation in flight, and must still become overdue.
//!
//! For example, a request with a timeout of 5 s arrives at 10 s. Its node is paused for 3 s, and
//! has disk operations in flight for 0.1 s more. With a grace of 2 s, it is overdue after 20.1 s.
//!
//! No timeout bounds work whose amount depends on the load. That is a [`Backlog`], which must fall.
//!
//! | Owed by | Example | Grace | Stops the clock | Restarts the clock |
//! |---|---|---|---|---|
//! | A wake-up | Free memory for a request, a record for a fetch that then times out | 100 ms | Faults and latency of the node | |
//! | A timer | A heartbeat, fencing, an ISR shrink | 2 s | | A pause of the node |
//! | A node | A response, a transaction timeout | 2 s | Faults and latency of the node | Faults of what the work needs: peers, or free space |
//! | The cluster | A metadata change, a download | 4 s | Latency of all nodes | Faults of any node or link, and of the object store if needed |
//! | The working nodes | Phases 2 to 5, retention | 1 s | Latency of all nodes, also of a slow one | In phases 4 and 5, a client that gives up a connection after its broker's power loss |
//!
//! Free space is lacking only if another process also takes the reserve. That delays the writes of
//! a single node's coordinators and controller (up to their timeouts), and transaction timeouts.
//! Kafka takes the directory offline instead.
//!
//! Latency is the time in which a disk operation, job or chunk of work is in flight. It excuses at
//! most 100 typical latencies for each chain of operations (four chains for a wake-up), so a node
//! that retries forever becomes overdue.
//!
//! No timeout bounds a backlog. Instead, each new minimum of the remaining work restarts the clock:
//!
//! - If followers fetch but keep trailing in phase 2 or 3, the producers and group fuzzers pause
//!   until the phase ends, and the lag must fall.
//! - In phases 4 and 5, the same holds for the lag of followers, and for the uploads and deletions
//!   of tiered storage.
//! - Those phases also go on while a consumer reaches higher offsets.
//!
//! A deadline is also not checked in these situations, which no report counts:
//!
//! | Situation | Not checked | Evidence |
//! |---|---|---|
//! | A segment reaches above the high watermark, as on a follower that a throttle holds | Its deletion by retention | `UnifiedLog.deletableSegments` |
//! | `controlled.shutdown.enable` is false | Write gaps in a clean shutdown; the failover may take a broker session | `BrokerServer.shutdown` |
//! | The leader epoch changes | That the high watermark is as high at once; the wake-up of a fetch that spans the change | `Partition.makeLeader` |
//! | A fetch needs a remote block that is not cached | That it returns records. It may wait for `remote.fetch.max.wait.ms`. | `DelayedRemoteFetch.onComplete` |

mod backlog;
mod delays;
mod obligation;

use std::fmt;

use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::net::MachineId;
use trialog_sim_machine::Machine;

pub use backlog::Backlog;
pub use delays::Delay;
use delays::Delays;
pub use obligation::{Debtor, Obligation};

/// A woken fetch may first read several partitions, one after the other.
const WAKEUP_CHAINS: u64 = 4;

/// The delays that the environment has injected so far. All times are in nanoseconds.
#[derive(Clone, Debug, Default)]
pub struct Ledger {
    machines: Vec<Delays>,
    store_fault_until: u64,
}

/// The account of an overdue obligation. It ends the message of the violation.
#[derive(Clone, Copy, Debug)]
pub struct Overdue {
    obligation: Obligation,
    now: u64,
    start: Start,
    excused: Excused,
}

/// When a clock last started, and after what.
type Start = (u64, &'static str);

/// The time for which a clock stood still, by cause.
#[derive(Clone, Copy, Debug, Default)]
struct Excused {
    faults: u64,
    latency: u64,
}

impl Ledger {
    /// Records the faults of `machines`, whose state does not change between `now` and `next`.
    pub fn advance(&mut self, machines: &[Machine], now: u64, next: u64) {
        for (at, machine) in machines.iter().enumerate() {
            self.delays(at).sample(machine, machines.len(), now..next);
        }
    }

    /// Records a delay that begins `now`.
    pub fn record(&mut self, machine: MachineId, delay: Delay, now: u64, duration: u64) {
        self.delays(machine).add(delay, now..now + duration);
    }

    /// A fault may keep the nodes from using the object store until then.
    pub fn store_disturbed(&mut self, until: u64) {
        self.store_fault_until = self.store_fault_until.max(until);
    }

    /// When the last fault of any process, disk or link ended. A full disk does not count.
    #[must_use]
    pub fn fault_free_since(&self) -> u64 {
        let ends = self.machines.iter().map(Delays::fault_free_since);
        ends.max().unwrap_or(0)
    }

    /// Until when not even the reserve of a machine's disk has had space.
    #[must_use]
    pub fn full_until(&self, machine: MachineId) -> u64 {
        self.machines.get(machine).map_or(0, Delays::full_until)
    }

    /// `None` if the debtor still has time at `now`.
    #[must_use]
    pub fn overdue(&self, obligation: Obligation, now: u64) -> Option<Overdue> {
        let limit = obligation.timeout.saturating_add(obligation.debtor.grace());
        if now.saturating_sub(obligation.since) <= limit {
            return None;
        }
        let start = self.start(&obligation);
        let elapsed = now.checked_sub(start.0)?;
        let excused = self.excused(&obligation, start.0, now);
        let counted = elapsed.saturating_sub(excused.faults + excused.latency);
        (counted > limit).then_some(Overdue {
            obligation,
            now,
            start,
            excused,
        })
    }

    fn delays(&mut self, machine: MachineId) -> &mut Delays {
        if self.machines.len() <= machine {
            self.machines.resize_with(machine + 1, Delays::default);
        }
        &mut self.machines[machine]
    }

    fn start(&self, obligation: &Obligation) -> Start {
        let end_on = |at: MachineId, end: fn(&Delays) -> u64| self.machines.get(at).map_or(0, end);
        let mut start = (obligation.since, "").max(obligation.restart);
        if let Debtor::Timer(at) = obligation.debtor {
            start = start.max((end_on(at, Delays::paused_until), "a pause"));
        }
        if obligation.needs_peers {
            start = start.max((self.fault_free_since(), "a fault of a node or link"));
        }
        if let Some(at) = obligation.needs_space_on {
            start = start.max((end_on(at, Delays::full_until), "a full disk"));
        }
        if obligation.needs_store {
            start = start.max((self.store_fault_until, "a fault of the object store"));
        }
        start
    }

    fn excused(&self, obligation: &Obligation, from: u64, to: u64) -> Excused {
        let mut excused = Excused::default();
        for (at, delays) in self.machines.iter().enumerate() {
            let (faults, chains) = match obligation.debtor {
                Debtor::Wakeup(node) if node == at => (delays.faults(from..to), WAKEUP_CHAINS),
                Debtor::Node(node) if node == at => (delays.faults(from..to), 1),
                Debtor::Timer(_) | Debtor::Wakeup(_) | Debtor::Node(_) => continue,
                Debtor::Cluster => (0, 1),
                Debtor::Survivors { chains } => (delays.slowness(from..to, chains), chains),
            };
            excused.faults += faults;
            excused.latency += delays.latency(from..to, chains);
        }
        excused
    }
}

impl fmt::Display for Overdue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let time = |at: u64| format!("{}.{:03} s", at / SECOND, at % SECOND / MILLISECOND);
        let (obligation, (start, cause)) = (self.obligation, self.start);
        write!(f, "owed since {}", time(obligation.since))?;
        if start > obligation.since {
            write!(f, ", excused until {} by {cause}", time(start))?;
        }
        write!(
            f,
            "; {} ms have passed, of which faults excuse {} ms and latency {} ms; the limit is {} ms \
             plus {} ms of grace",
            (self.now - start) / MILLISECOND,
            self.excused.faults / MILLISECOND,
            self.excused.latency / MILLISECOND,
            obligation.timeout / MILLISECOND,
            obligation.debtor.grace() / MILLISECOND,
        )
    }
}
