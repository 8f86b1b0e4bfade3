//! Faults that change the voters of a dynamic quorum. The operator sends their requests.

use trialog_quorum::{QuorumState, state_file};
use trialog_sim_base::faults::Fault;
use trialog_sim_base::net::MachineId;
use trialog_sim_env::inject::network::isolate;
use trialog_sim_env::inject::{Active, inject};
use trialog_sim_machine::voter_set::Replica;
use trialog_sim_machine::{Machine, machine_of};
use trialog_sim_model::image::METADATA_LOG;
use trialog_sim_model::voters::Change;
use trialog_sim_trace::Injection;
use trialog_wire::ids::LeaderEpoch;

use super::LatePartitions;
use crate::world::actors::operator::{Operator, Task};
use crate::world::host::Env;

/// A fault begins no change while this many are incomplete.
const CHANGES_MAX: usize = 3;

pub(super) fn add(env: &mut Env, mut fault: Active) {
    // Without a spare controller, the leader must reject the request as a duplicate.
    let target = &env.machines[fault.machine];
    let duplicate = target.roles().controller.then(|| target.replica());
    let voter = choose(spare_replicas(env), &mut fault).or(duplicate);
    begin(env, &fault, voter.map(Change::Add).as_slice());
}

pub(super) fn remove(env: &mut Env, mut fault: Active) {
    let voter = choose(voting_replicas(env), &mut fault);
    begin(env, &fault, voter.map(Change::Remove).as_slice());
}

pub(super) fn upgrade(env: &mut Env, fault: Active) {
    let has_begun = env
        .actor::<Operator>()
        .changes()
        .any(|change| change == Change::Upgrade);
    if !has_begun && !env.host.checker.voters().committed().is_dynamic() {
        env.with(|operator: &mut Operator, env| {
            operator.begin_task(env, Task::retrying(&[Change::Upgrade], fault.draws))
        });
    }
}

pub(super) fn move_endpoint(env: &mut Env, mut fault: Active) {
    let voter = choose(voting_replicas(env), &mut fault);
    let Some(machine) = voter.and_then(|voter| machine_of(voter.id)) else {
        return;
    };
    let host = env.machines[machine].rename_controller_host();
    env.emit_fault(machine, || Injection::NewEndpoint { host });
    env.count(fault.name());
    inject(env, &fault.step(Fault::CleanRestart, machine));
}

/// The node misses an addition and the removal of the leader, so the next leader may be a voter that it does not know.
pub(super) fn hide_new_leader(env: &mut Env, mut fault: Active) {
    let is_present = |replica: &Replica| machine_of(replica.id) != Some(fault.machine);
    let leader = env
        .active_controller()
        .map(|(at, _)| env.machines[at].replica());
    let added = fault
        .draws
        .choose(spare_replicas(env).into_iter().filter(is_present));
    if let Some((added, leader)) = added.zip(leader.filter(is_present)) {
        isolate(env, fault.machine, fault.duration);
        env.count(fault.name());
        begin(env, &fault, &[Change::Add(added), Change::Remove(leader)]);
    }
}

/// Whether the quorum's guarantees hold if this machine loses its metadata log and its votes.
///
/// The other voters may lag, be down or have no leader. But they must be a majority that can vote. And none may still run in an epoch
/// before the machine's: its leader would let the new disk catch up and vote, although that leader lacks what the old disk has committed.
pub(super) fn can_lose_metadata(env: &Env, machine: MachineId) -> bool {
    let (voters, victim) = (
        env.host.checker.voters().committed(),
        &env.machines[machine],
    );
    if !voters.contains(victim.replica()) {
        return true;
    }
    let epoch = saved_epoch(victim);
    has_majority_without(env, machine)
        && other_voters(env, machine)
            .filter_map(Machine::node)
            .all(|node| Some(node.quorum().epoch()) >= epoch)
}

/// Whether a majority of the voters can vote without this machine's disks.
pub(super) fn has_majority_without(env: &Env, machine: MachineId) -> bool {
    let others = other_voters(env, machine).map(Machine::replica);
    env.host.checker.voters().committed().is_majority(others)
}

/// The voters that have their disks, except `machine`.
fn other_voters(env: &Env, machine: MachineId) -> impl Iterator<Item = &Machine> + Clone {
    let victim = env.machines[machine].replica();
    env.machines.iter().filter(move |other| {
        other.replica() != victim
            && env
                .host
                .checker
                .voters()
                .committed()
                .contains(other.replica())
            && !is_blank(other)
    })
}

/// Whether a controller has neither voted nor caught up since its format, so that it cannot vote.
/// In a static quorum, every voter has voted in the first election.
pub(super) fn is_blank(machine: &Machine) -> bool {
    (machine.has_new_disks() || machine.has_dynamic_quorum()) && saved_epoch(machine).is_none()
}

/// The epoch in `quorum-state`, or in a copy that can replace it. The copy of a voter that is still
/// catching up cannot.
fn saved_epoch(machine: &Machine) -> Option<LeaderEpoch> {
    let text = |name| str::from_utf8(machine.disk.content(0, &[METADATA_LOG], name)?).ok();
    let state = text(state_file::FILE_NAME).and_then(|text| QuorumState::parse(text).ok());
    let copy = || state_file::complete_state(text(state_file::COPY_NAME)?);
    state.or_else(copy).map(|state| state.epoch)
}

/// Gives a machine new disks. If it was a voter of a dynamic quorum, the operator replaces that voter a few seconds later.
pub(super) fn replace_disks(env: &mut Env, fault: &mut Active, machine: MachineId) {
    let (old, is_dynamic) = (
        env.machines[machine].replica(),
        env.host.checker.voters().committed().is_dynamic(),
    );
    env.host.checker.metadata_log_lost(machine, &env.machines);
    env.with(|late: &mut LatePartitions, env| late.note_lost_disks(env, machine));
    env.machines[machine].replace_disks(is_dynamic);
    if is_dynamic && env.host.checker.voters().committed().contains(old) {
        let changes = [
            Change::Remove(old),
            Change::Add(env.machines[machine].replica()),
        ];
        let at = env.now + fault.draws.millis(500, 8000);
        env.with(|operator: &mut Operator, env| {
            operator.begin_task(
                env,
                Task::retrying(&changes, fault.draws.clone()).not_before(at),
            )
        });
        env.count("replaced-voter");
    }
}

pub(super) fn begin(env: &mut Env, fault: &Active, changes: &[Change]) {
    if !changes.is_empty() && env.actor::<Operator>().changes().count() < CHANGES_MAX {
        env.with(|operator: &mut Operator, env| {
            operator.begin_task(env, Task::retrying(changes, fault.draws.clone()))
        });
    }
}

/// The fault's own node if it is a candidate, or else any.
fn choose(candidates: Vec<Replica>, fault: &mut Active) -> Option<Replica> {
    let mut all = candidates.iter().copied();
    let targeted = all.find(|replica| machine_of(replica.id) == Some(fault.machine));
    targeted.or(fault.draws.choose(candidates))
}

/// The controllers that are voters of the committed set.
pub fn voting_replicas(env: &Env) -> Vec<Replica> {
    let replicas = env.machines.iter().map(|machine| machine.replica());
    replicas
        .filter(|replica| env.host.checker.voters().committed().contains(*replica))
        .collect()
}

/// The other controllers, unless the operator is adding them already.
pub fn spare_replicas(env: &Env) -> Vec<Replica> {
    let controllers = env
        .machines
        .iter()
        .filter(|machine| machine.roles().controller);
    let is_spare = |replica: &Replica| {
        !env.host.checker.voters().committed().contains(*replica)
            && env
                .actor::<Operator>()
                .changes()
                .all(|change| change != Change::Add(*replica))
    };
    controllers
        .map(|machine| machine.replica())
        .filter(is_spare)
        .collect()
}
