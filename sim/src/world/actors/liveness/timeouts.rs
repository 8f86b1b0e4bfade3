//! The timeouts that can expire on the way to each goal. All times are in nanoseconds.

use std::fmt;

use trialog_base::config::{BrokerKey, broker_key};
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::faults::Fault;
use trialog_sim_base::net::MachineId;
use trialog_sim_client::probe;
use trialog_sim_env::{CHAIN, LINK_LATENCY};
use trialog_sim_model::ledger::{Debtor, Obligation};

use super::outage::{SLOW_LINK, removes_node};
use super::{Goal, PhaseState};
use crate::plan::TRANSACTION_TIMEOUT_MS_MAX;
use crate::world::host::Env;

/// A slow disk multiplies its latencies by this.
const SLOW_DISK: u64 = 20;
/// Election timeouts are random, so a split vote rarely repeats.
const ELECTION_ROUNDS: u64 = 4;
/// A node retries a write to a full disk for this long before it withdraws from the cluster.
const FULL_DISK_RETRIES: u64 = 3 * SECOND;

/// The timeouts of one goal, which the message of a violation lists.
pub struct Timeouts<'a> {
    env: &'a Env,
    state: &'a PhaseState,
    named: Vec<(&'static str, u64)>,
    /// The number of chains of operations through all nodes.
    chains: u64,
}

impl<'a> Timeouts<'a> {
    pub fn of(env: &'a Env, state: &'a PhaseState) -> Timeouts<'a> {
        let mut timeouts = Timeouts {
            env,
            state,
            named: Vec::new(),
            chains: 0,
        };
        timeouts.add_detection();
        timeouts.add_election();
        timeouts.add_property(broker_key::BROKER_HEARTBEAT_INTERVAL_MS);
        timeouts.add_action();
        timeouts.add("replication throttles", state.goal_throttled_time);
        timeouts
    }

    /// An open transaction times out, and a request with its marker may time out once.
    pub fn add_transaction(&mut self) {
        let timeout_ms = u64::from(TRANSACTION_TIMEOUT_MS_MAX.unsigned_abs());
        self.add("transaction.timeout.ms", timeout_ms * MILLISECOND);
        self.add_property(broker_key::TRANSACTION_ABORT_TIMED_OUT_TRANSACTION_CLEANUP_INTERVAL_MS);
        self.add_property(broker_key::REQUEST_TIMEOUT_MS);
        self.add_chains("the messages of the abort", 2);
    }

    pub fn obligation(&self) -> Obligation {
        let total = self.named.iter().map(|(_, timeout)| timeout).sum();
        let chains = self.chains;
        Debtor::Survivors { chains }
            .owes_since(self.state.since)
            .within(total)
    }

    fn add_detection(&mut self) {
        let session = broker_key::BROKER_SESSION_TIMEOUT_MS;
        let stall = 3 * self.env.machines[0].config().disk_stall_timeout_ms() * MILLISECOND;
        let hands_over = self.env.machines[0].config().controlled_shutdown_enable();
        match (self.state.outage, self.state.goal) {
            // A previous incarnation's session, and a connection or request that the last faults
            // left hanging.
            (None, _) if self.env.is_cluster => {
                self.add_property(session);
                self.add_property(broker_key::SOCKET_CONNECTION_SETUP_TIMEOUT_MAX_MS);
                self.add_property(broker_key::REPLICA_SOCKET_TIMEOUT_MS);
            }
            (Some(Fault::LastingReserveGone), _) => {
                self.add("retries on a full disk", FULL_DISK_RETRIES);
                self.add_property(session);
            }
            (Some(Fault::LastingDiskFreeze), _) => self.add("a stalled write", stall),
            (Some(Fault::LastingDiskHang), _) => self.add("a stalled sync", 3 * stall),
            (Some(Fault::LastingStop), _) if hands_over => {}
            (Some(Fault::LastingDiskFull), _) | (_, Goal::Serve | Goal::Administer) => {}
            (_, Goal::Converge) => self.add_property(session),
        }
    }

    fn add_election(&mut self) {
        let (env, state) = (self.env, self.state);
        if env.active_controller().is_some_and(|(machine, node)| {
            !state.is_absent(machine) && Some(node.quorum().epoch()) == state.epoch
        }) {
            return;
        }
        let round = 2 * env.timeout(broker_key::CONTROLLER_QUORUM_ELECTION_TIMEOUT_MS)
            + env.timeout(broker_key::CONTROLLER_QUORUM_ELECTION_BACKOFF_MAX_MS);
        self.add_property(broker_key::CONTROLLER_QUORUM_FETCH_TIMEOUT_MS);
        self.add("split votes", ELECTION_ROUNDS * round);
        self.add_chains("the messages of the election", 1);
        // A new controller gives every broker a new session.
        self.add_property(broker_key::BROKER_SESSION_TIMEOUT_MS);
    }

    fn add_action(&mut self) {
        match self.state.goal {
            // The commit of the change, and its replay on the brokers.
            Goal::Converge if self.state.outage.is_some() => self.add_chains("messages", 2),
            // Log recovery, registration, catching up, and the ISR change.
            Goal::Converge => {
                self.add_property(broker_key::REPLICA_FETCH_BACKOFF_MS);
                self.add_chains("messages", 4);
            }
            // One round of the probe may time out just before the partition is ready.
            Goal::Serve => {
                self.add_property(broker_key::REPLICA_FETCH_BACKOFF_MS);
                // Once the ISRs have converged, no commit waits for a replica that is gone.
                if !self.state.outage.is_some_and(removes_node) {
                    self.add_property(broker_key::OFFSETS_COMMIT_TIMEOUT_MS);
                }
                self.add(
                    "two rounds of the probe",
                    2 * probe_timeout(self.env, self.state) + probe::BACKOFF,
                );
                self.add_chains("messages", 2);
            }
            // Two requests, each of which may be repeated.
            Goal::Administer => self.add_chains("messages", 4),
        }
    }

    /// The ledger measures the disks and jobs of these chains, but not their messages: an idle
    /// cluster has some in flight too.
    fn add_chains(&mut self, name: &'static str, chains: u64) {
        let latency = LINK_LATENCY + SLOW_LINK * slow_nodes(self.state).len() as u64;
        self.add(name, chains * CHAIN * latency);
        self.chains += chains;
    }

    fn add_property(&mut self, key: BrokerKey<i64>) {
        self.add(key.name, self.env.timeout(key));
    }

    fn add(&mut self, name: &'static str, timeout: u64) {
        if timeout > 0 {
            self.named.push((name, timeout));
        }
    }
}

impl fmt::Display for Timeouts<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let named = self.named.iter();
        let parts = named.map(|(name, timeout)| format!("{} ms for {name}", timeout / MILLISECOND));
        f.write_str(&Vec::from_iter(parts).join(", "))
    }
}

/// The timeout of a probe's write with `acks=all`.
pub fn probe_timeout(env: &Env, state: &PhaseState) -> u64 {
    let lag = match state.outage {
        // The leader looks for lagging followers twice in this time.
        Some(Fault::LastingSlowness) => env.timeout(broker_key::REPLICA_LAG_TIME_MAX_MS) * 3 / 2,
        _ => 0,
    };
    let paces = slow_nodes(state).iter().map(|at| env.machines[*at].pace);
    let slowness = paces.map(|pace| SLOW_DISK * (pace.disk + pace.sync) + SLOW_LINK);
    lag + env.timeout(broker_key::REPLICA_FETCH_WAIT_MAX_MS)
        + env.work_bound()
        + CHAIN * slowness.sum::<u64>()
}

fn slow_nodes(state: &PhaseState) -> &[MachineId] {
    if state.outage == Some(Fault::LastingSlowness) {
        &state.victims
    } else {
        &[]
    }
}
