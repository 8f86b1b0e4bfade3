//! How long a goal may take: the sum of the timeouts that can expire on the way, and of the time for the work. All in nanoseconds.

use trialog_core::config::broker_key;
use trialog_core::ids::PartitionIndex;
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::faults::Fault;
use trialog_sim_base::machine::machine_of;
use trialog_sim_base::net::MachineId;
use trialog_sim_client::probe;
use trialog_sim_env::{CHAIN, newest};

use super::outage::{SLOW_LINK, removes_node};
use super::{Goal, PhaseState};
use crate::world::host::Env;

/// A slow disk multiplies its latencies by this.
const SLOW_DISK: u64 = 20;
/// Election timeouts are random, so a split vote rarely repeats.
const ELECTION_ROUNDS: u64 = 4;
/// The longest backoff before a node reconnects.
const RECONNECT: u64 = SECOND;
/// A node retries a write to a full disk for this long before it withdraws from the cluster.
const FULL_DISK_RETRIES: u64 = 3 * SECOND;
/// A shorter session timeout does not speed up the detection of a stalled disk.
const STALL_SESSION_MIN: u64 = 4_500 * MILLISECOND;
/// No batch of the workload is larger, in bytes.
const BATCH_BYTES: i64 = 25_000;
/// Two of the largest batches, in records.
const IN_FLIGHT_RECORDS: i64 = 24;

pub fn bound(env: &Env, state: &PhaseState) -> u64 {
    let work = work_during(env, state);
    let session = env.timeout(broker_key::BROKER_SESSION_TIMEOUT_MS);
    let heartbeat = env.timeout(broker_key::BROKER_HEARTBEAT_INTERVAL_MS);
    let detection = match (state.outage, state.goal) {
        // A previous incarnation's session, and a connection or request that the last faults left hanging.
        (None, _) if env.is_cluster => {
            session
                + env.timeout(broker_key::SOCKET_CONNECTION_SETUP_TIMEOUT_MAX_MS)
                + env.timeout(broker_key::REPLICA_SOCKET_TIMEOUT_MS)
        }
        (Some(Fault::LastingReserveGone), _) => FULL_DISK_RETRIES + session,
        (Some(Fault::LastingDiskFreeze), _) => session.max(STALL_SESSION_MIN),
        (Some(Fault::LastingDiskHang), _) => 3 * session.max(STALL_SESSION_MIN),
        (Some(Fault::LastingStop), _) if env.machines[0].config().controlled_shutdown_enable() => 0,
        (Some(Fault::LastingDiskFull), _) | (_, Goal::Serve) => 0,
        (_, Goal::Converge) => session,
    };
    // A new controller gives every broker a new session.
    let active = env
        .active_controller()
        .filter(|(machine, _)| !state.is_absent(*machine));
    let election = match active.is_some_and(|(_, node)| Some(node.quorum().epoch()) == state.epoch)
    {
        true => 0,
        false => election_bound(env) + session + work,
    };
    let backoff = env.timeout(broker_key::REPLICA_FETCH_BACKOFF_MS);
    // Once the ISRs have converged, no commit waits for a replica that is gone.
    let commit = match state.outage.is_some_and(removes_node) {
        true => 0,
        false => env.timeout(broker_key::OFFSETS_COMMIT_TIMEOUT_MS),
    };
    let action = match state.goal {
        // The commit of the change, and its replay on the brokers.
        Goal::Converge if state.outage.is_some() => 2 * work,
        // Log recovery, registration, catching up, and the ISR change.
        Goal::Converge => backoff + 4 * work,
        // One round of the probe may time out just before the partition is ready.
        Goal::Serve => backoff + commit + probe::BACKOFF + 2 * (write_bound(env, state) + work),
    };
    detection + election + heartbeat + RECONNECT + action
}

/// How long a write with `acks=all` may wait for its followers.
pub fn write_bound(env: &Env, state: &PhaseState) -> u64 {
    let lag = match state.outage {
        // The leader looks for lagging followers twice in this time.
        Some(Fault::LastingSlowness) => env.timeout(broker_key::REPLICA_LAG_TIME_MAX_MS) * 3 / 2,
        _ => 0,
    };
    lag + env.timeout(broker_key::REPLICA_FETCH_WAIT_MAX_MS) + work_during(env, state)
}

/// Do throttled followers lack more records than the steady load keeps in flight?
pub fn has_throttled_backlog(env: &Env, state: &PhaseState) -> bool {
    let Some(image) = newest(&env.machines).filter(|_| replication_is_throttled(env)) else {
        return false;
    };
    let backlogs = image
        .topics
        .partitions_after(None)
        .filter_map(|(topic, index, partition)| {
            let log_end = |machine: MachineId| {
                let store = env.machines.get(machine)?.node()?.store();
                let log = store.view(store.find(topic, PartitionIndex(index))?)?;
                log.online.then_some(log.end.0)
            };
            let replicas = partition.replicas.iter().filter_map(|id| machine_of(*id));
            let fetching = replicas.filter(|machine| {
                !state.victims.contains(machine) || state.outage == Some(Fault::LastingSlowness)
            });
            let slowest = fetching.filter_map(log_end).min()?;
            Some((log_end(machine_of(partition.leader.0)?)? - slowest).max(0))
        });
    backlogs.sum::<i64>() > IN_FLIGHT_RECORDS
}

/// Is a follower limited to about one batch for each fetch?
fn replication_is_throttled(env: &Env) -> bool {
    let limits = [
        broker_key::REPLICA_FETCH_MAX_BYTES,
        broker_key::REPLICA_FETCH_RESPONSE_MAX_BYTES,
    ];
    env.is_cluster
        && limits
            .iter()
            .any(|key| env.machines[0].property(*key) < BATCH_BYTES)
}

fn work_during(env: &Env, state: &PhaseState) -> u64 {
    let slow = state
        .victims
        .iter()
        .filter(|_| state.outage == Some(Fault::LastingSlowness));
    let paces = slow.map(|victim| env.machines[*victim].pace);
    let extra = paces.map(|pace| SLOW_DISK * (pace.disk + pace.sync) + SLOW_LINK);
    env.work_bound() + CHAIN * extra.sum::<u64>()
}

fn election_bound(env: &Env) -> u64 {
    let round = 2 * env.timeout(broker_key::CONTROLLER_QUORUM_ELECTION_TIMEOUT_MS)
        + env.timeout(broker_key::CONTROLLER_QUORUM_ELECTION_BACKOFF_MAX_MS);
    env.timeout(broker_key::CONTROLLER_QUORUM_FETCH_TIMEOUT_MS) + ELECTION_ROUNDS * round
}
