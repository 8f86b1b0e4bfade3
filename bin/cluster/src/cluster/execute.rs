//! Runs a plan: starts its moves a few at a time, waits for them, removes the throttles, and elects the preferred leaders.
//!
//! It keeps no state outside the cluster. If it ends early, the controller completes the running moves under their throttle, and the next
//! run adopts them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::mpsc::{self, Receiver};
use std::time::{Duration, Instant};

use trialog_client::configs::Operation;
use trialog_client::elections::{self, Election};
use trialog_client::reassignments::{self, Assignments};
use trialog_client::{Client, Error, TopicPartition, log_dirs};
use trialog_terminal::exit::{self, Failure};
use trialog_terminal::output::{counted, plain};
use trialog_terminal::signals;

use super::obstacles::{self, Obstacles};
use super::plan::{Move, Plan, named};
use super::progress::Progress;
use super::snapshot::Snapshot;
use super::throttle::Throttle;

/// The poll interval doubles from the first to the second while no move finishes.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(50);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(800);

/// The sizes of new replicas, by partition and broker.
type Replicated = BTreeMap<(TopicPartition, i32), u64>;

/// Runs `plan` with at most `parallel` moves at a time. Replicas that differ from the plan fail
/// it, unless `is_acceptable` holds for them.
pub fn run(
    client: &mut Client,
    snapshot: &Snapshot,
    plan: &Plan,
    throttle: &mut Throttle,
    parallel: usize,
    is_acceptable: &dyn Fn(&[i32]) -> bool,
) -> Result<(), Failure> {
    let (sender, interrupts) = mpsc::channel();
    signals::on_stop(move || sender.send(()).unwrap_or(()))?;
    let moved = move_replicas(client, plan, throttle, parallel, &interrupts);
    let ended = moved.and_then(|obstacles| throttle.end(client).map(|()| obstacles));
    let obstacles = ended.map_err(|error| {
        Failure::failed(format_args!(
            "{}. Moves in progress continue. Run the command again to complete the plan and remove its throttles.",
            plain(&error.message)
        ))
    })?;
    let mut assignments = verify(client, plan, &obstacles, is_acceptable)?;
    assignments.retain(|name, _| !obstacles.contains_key(name));
    elect_leaders(client, snapshot, &assignments)?;
    match obstacles.is_empty() {
        true => Ok(()),
        false => Err(Failure::failed(format_args!(
            "{}. Any other moves are complete. See `trialog status`, start the brokers that are down, and run the command again. If the target of a move is lost for good, `trialog cluster drain` of that broker cancels the move.",
            plain(&obstacles::describe(&obstacles))
        ))),
    }
}

/// Reads each ISR again first, because it may have changed while the plan waited for its confirmation.
fn cancel(client: &mut Client, plan: &Plan) -> Result<(), Error> {
    if plan.cancelled.is_empty() {
        return Ok(());
    }
    let in_progress = client.retry(reassignments::list)?;
    for (name, metadata) in client.retry(reassignments::assignments)? {
        if let Some(moving) = in_progress.get(&name)
            && !moving.can_revert(&metadata.isr_nodes)
            && plan.cancelled.contains(&name)
        {
            return Err(Error::retriable(format!(
                "the move of {name} cannot be cancelled, because none of its original replicas is in sync"
            )));
        }
    }
    let cancellations = plan.cancelled.iter().map(|name| (name.clone(), None));
    reassignments::alter(client, &cancellations.collect(), true)?;
    Ok(())
}

/// Returns when all moves have ended, or when all remaining ones have had obstacles for the client's timeout. Returns those obstacles.
fn move_replicas(
    client: &mut Client,
    plan: &Plan,
    throttle: &mut Throttle,
    parallel: usize,
    interrupts: &Receiver<()>,
) -> Result<Obstacles, Error> {
    cancel(client, plan)?;
    let all = Vec::from_iter(&plan.moves);
    throttle.begin(client, &all)?;
    let (mut running, queue): (Vec<&Move>, Vec<&Move>) =
        all.into_iter().partition(|step| step.is_adopted);
    throttle.update_lists(client, &running, Operation::Append)?;

    let (mut queue, mut progress) = (VecDeque::from(queue), Progress::new(plan));
    let (mut done_moves, mut done_bytes, mut interval) = (0, 0_u64, POLL_INTERVAL_MIN);
    let (mut replicated, mut blocked_since) = (Replicated::new(), None);
    loop {
        let in_progress = client.retry(reassignments::list)?;
        let is_moving = |step: &Move| in_progress.contains_key(&step.partition);
        let finished = Vec::from_iter(running.extract_if(.., |step| !is_moving(step)));
        throttle.update_lists(client, &finished, Operation::Subtract)?;
        for step in finished {
            done_moves += 1;
            done_bytes = done_bytes.saturating_add(step.bytes());
            interval = POLL_INTERVAL_MIN;
        }
        if running.is_empty() && queue.is_empty() {
            return Ok(Obstacles::new());
        }

        let remaining = Vec::from_iter(running.iter().chain(&queue).copied());
        let obstacles = client.retry(|client| obstacles::find(client, &remaining, &in_progress))?;
        let is_blocked = |step: &Move| obstacles.contains_key(&step.partition);
        progress.report_obstacles(&obstacles, client.timeout());
        if !remaining.iter().all(|step| is_blocked(step)) {
            blocked_since = None;
        } else if blocked_since.get_or_insert_with(Instant::now).elapsed() >= client.timeout() {
            return Ok(obstacles);
        }

        // If a reassignment replaces another, the controller no longer waits for the replicas that the first one added.
        let active = running.iter().filter(|step| !is_blocked(step)).count();
        let mut batch = Vec::new();
        while active + batch.len() < parallel
            && let Some(index) = queue
                .iter()
                .position(|step| !is_moving(step) && !is_blocked(step))
        {
            batch.extend(queue.remove(index));
        }
        throttle.update_lists(client, &batch, Operation::Append)?;
        start(client, &batch)?;
        running.extend(batch);

        measure(client, &running, &mut replicated);
        let bytes = done_bytes.saturating_add(replicated_bytes(&running, &replicated));
        progress.update(done_moves, bytes, &running);
        if interrupts.recv_timeout(interval).is_ok() {
            return Err(Error::fatal("interrupted"));
        }
        interval = POLL_INTERVAL_MAX.min(interval * 2);
    }
}

fn start(client: &mut Client, moves: &[&Move]) -> Result<(), Error> {
    for may_resize in [false, true] {
        let resizes = |step: &Move| step.replicas.from.len() != step.replicas.to.len();
        let selected = moves.iter().filter(|step| resizes(step) == may_resize);
        let targets = selected.map(|step| (step.partition.clone(), Some(step.replicas.to.clone())));
        reassignments::alter(client, &targets.collect(), may_resize)?;
    }
    Ok(())
}

/// Updates `replicated` for the new replicas of `moves`. A broker that does not respond keeps its last known sizes.
fn measure(client: &mut Client, moves: &[&Move], replicated: &mut Replicated) {
    for (id, address) in client.brokers().unwrap_or_default() {
        let incoming = moves
            .iter()
            .filter(|step| step.replicas.added().any(|added| added == id));
        let partitions = Vec::from_iter(incoming.map(|step| step.partition.clone()));
        if partitions.is_empty() {
            continue;
        }
        let dirs = log_dirs::describe(client, &address, Some(&partitions));
        let sizes = log_dirs::sizes(&dirs.unwrap_or_default());
        replicated.extend(sizes.into_iter().map(|(name, size)| ((name, id), size)));
    }
}

/// The part of the planned bytes of `moves` that their new replicas have.
fn replicated_bytes(moves: &[&Move], replicated: &Replicated) -> u64 {
    let mut total = 0_u64;
    for step in moves {
        for id in step.replicas.added() {
            let size = replicated.get(&(step.partition.clone(), id)).copied();
            total = total.saturating_add(size.unwrap_or(0).min(step.replica_bytes));
        }
    }
    total
}

/// A reassignment also ends when it is cancelled, so this compares the result with the plan.
fn verify(
    client: &mut Client,
    plan: &Plan,
    obstacles: &Obstacles,
    is_acceptable: &dyn Fn(&[i32]) -> bool,
) -> Result<Assignments, Failure> {
    // A later move of a partition overwrites its adopted one.
    let targets: BTreeMap<&TopicPartition, &Vec<i32>> = plan
        .moves
        .iter()
        .filter(|step| !obstacles.contains_key(&step.partition))
        .map(|step| (&step.partition, &step.replicas.to))
        .collect();
    let deviations = |assignments: &Assignments| {
        let deviates = |name: &&TopicPartition| {
            let actual = assignments.get(*name);
            actual.is_some_and(|actual| {
                actual.replica_nodes != *targets[*name] && !is_acceptable(&actual.replica_nodes)
            })
        };
        Vec::from_iter(targets.keys().copied().filter(deviates))
    };
    reassignments::await_assignments(client, &|assignments| deviations(assignments).is_empty());
    let assignments = client.retry(reassignments::assignments)?;
    match &deviations(&assignments)[..] {
        [] => Ok(assignments),
        partitions => Err(Failure::failed(format_args!(
            "another client cancelled or replaced the moves of {}. Run the command again for a new plan.",
            plain(&named(partitions))
        ))),
    }
}

/// Elects the preferred leaders of the snapshot's partitions, where they are in sync.
fn elect_leaders(
    client: &mut Client,
    snapshot: &Snapshot,
    assignments: &Assignments,
) -> Result<(), Error> {
    let misled = assignments.iter().filter(|(name, partition)| {
        snapshot.partition(name).is_some()
            && partition.replica_nodes.first() != Some(&partition.leader_id)
    });
    let requested = Vec::from_iter(misled.map(|(name, _)| name.clone()));
    let elected = elections::elect(client, Election::Preferred, &requested)?;
    if elected.len() < requested.len() {
        let partitions = counted(requested.len() - elected.len(), "partition");
        exit::say(format_args!(
            "the preferred leader of {partitions} is not in sync, and was not elected."
        ));
    }
    if !elected.is_empty() {
        reassignments::await_assignments(client, &|assignments| {
            let mut partitions = elected.iter().filter_map(|name| assignments.get(name));
            partitions
                .all(|partition| partition.replica_nodes.first() == Some(&partition.leader_id))
        });
    }
    Ok(())
}
