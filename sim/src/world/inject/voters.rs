//! Faults that change the voters of a dynamic quorum. The operator sends their requests.

use super::Active;
use crate::check::voters::{Change, Replica};
use crate::faults::Fault;
use crate::machine::machine_of;
use crate::net::MachineId;
use crate::trace::Injection;
use crate::world::World;
use crate::world::operator::Task;

/// A fault begins no change while this many are incomplete.
const CHANGES_MAX: usize = 3;

pub(super) fn add(world: &mut World, mut fault: Active) {
    // Without a spare controller, the leader must reject the request as a duplicate.
    let target = &world.machines[fault.machine];
    let duplicate = Some(target.replica()).filter(|_| target.roles().controller);
    let voter = choose(world.spare_replicas(), &mut fault).or(duplicate);
    begin(world, &fault, voter.map(Change::Add).as_slice());
}

pub(super) fn remove(world: &mut World, mut fault: Active) {
    let voter = choose(world.voting_replicas(), &mut fault);
    begin(world, &fault, voter.map(Change::Remove).as_slice());
}

pub(super) fn upgrade(world: &mut World, fault: Active) {
    let has_begun = world
        .operator
        .changes()
        .any(|change| change == Change::Upgrade);
    if !has_begun && !world.voters().committed().is_dynamic() {
        world.begin_task(Task::retrying(&[Change::Upgrade], fault.draws));
    }
}

pub(super) fn move_endpoint(world: &mut World, mut fault: Active) {
    let voter = choose(world.voting_replicas(), &mut fault);
    let Some(machine) = voter.and_then(|voter| machine_of(voter.id)) else {
        return;
    };
    let host = world.machines[machine].rename_controller_host();
    world.emit_fault(machine, || Injection::NewEndpoint { host });
    world.injector.count(fault.name());
    world.inject(&fault.step(Fault::CleanRestart, machine));
}

/// The node misses an addition and the removal of the leader, so the next leader may be a voter that it does not know.
pub(super) fn hide_new_leader(world: &mut World, mut fault: Active) {
    let is_present = |replica: &Replica| machine_of(replica.id) != Some(fault.machine);
    let leader = world
        .active_controller()
        .map(|(at, _)| world.machines[at].replica());
    let added = fault
        .draws
        .choose(world.spare_replicas().into_iter().filter(is_present));
    if let Some((added, leader)) = added.zip(leader.filter(is_present)) {
        world.isolate(fault.machine, fault.duration);
        world.injector.count(fault.name());
        begin(world, &fault, &[Change::Add(added), Change::Remove(leader)]);
    }
}

/// Gives a machine new disks. If it was a voter of a dynamic quorum, the operator replaces that voter a few seconds later.
pub(super) fn replace_disks(world: &mut World, fault: &mut Active, machine: MachineId) {
    let (old, is_dynamic) = (
        world.machines[machine].replica(),
        world.voters().committed().is_dynamic(),
    );
    world.machines[machine].replace_disks(is_dynamic);
    if is_dynamic && world.voters().committed().contains(old) {
        let changes = [
            Change::Remove(old),
            Change::Add(world.machines[machine].replica()),
        ];
        let at = world.now + fault.draws.millis(500, 8000);
        world.begin_task(Task::retrying(&changes, fault.draws.clone()).not_before(at));
        world.injector.count("replaced-voter");
    }
}

pub(super) fn begin(world: &mut World, fault: &Active, changes: &[Change]) {
    if !changes.is_empty() && world.operator.changes().count() < CHANGES_MAX {
        world.begin_task(Task::retrying(changes, fault.draws.clone()));
    }
}

/// The fault's own node if it is a candidate, or else any.
fn choose(candidates: Vec<Replica>, fault: &mut Active) -> Option<Replica> {
    let mut all = candidates.iter().copied();
    let targeted = all.find(|replica| machine_of(replica.id) == Some(fault.machine));
    targeted.or(fault.draws.choose(candidates))
}

impl World {
    /// The controllers that are voters of the committed set.
    pub(super) fn voting_replicas(&self) -> Vec<Replica> {
        let replicas = self.machines.iter().map(|machine| machine.replica());
        replicas
            .filter(|replica| self.voters().committed().contains(*replica))
            .collect()
    }

    /// The other controllers, unless the operator is adding them already.
    pub(super) fn spare_replicas(&self) -> Vec<Replica> {
        let controllers = self
            .machines
            .iter()
            .filter(|machine| machine.roles().controller);
        let is_spare = |replica: &Replica| {
            !self.voters().committed().contains(*replica)
                && self
                    .operator
                    .changes()
                    .all(|change| change != Change::Add(*replica))
        };
        controllers
            .map(|machine| machine.replica())
            .filter(is_spare)
            .collect()
    }
}
