//! `early-voter-change` and `overlapping-voter-changes`: a leader receives a request at a time when it must reject it, and cannot commit
//! for a moment. Accepting it could create two disjoint majorities (Ongaro's correction of 2015; Redpanda b1e1e0298b).

use trialog_core::ids::LeaderEpoch;

use super::{Active, Done, Signal, Targeted};
use crate::check::voters::{Change, Replica};
use crate::client::SECOND;
use crate::faults::Fault;
use crate::machine::machine_of;
use crate::net::MachineId;
use crate::trace::Injection;
use crate::world::World;
use crate::world::inject::voters::begin;
use crate::world::operator::Task;

/// Waits for the leader of a later epoch than this one.
#[derive(Debug)]
struct Early(LeaderEpoch);

/// Waits for a leader that has an uncommitted change.
#[derive(Debug)]
struct Overlapping;

pub(in crate::world::inject) fn arm_early(world: &mut World, mut fault: Active) {
    let Some((leader, node)) = world.active_controller() else {
        return;
    };
    let epoch = node.quorum().epoch();
    if world.voters().committed().len() < 3 {
        world.inject(&fault.step(Fault::ProcessCrash, leader));
    } else {
        // The old leader appends a change that its successor truncates.
        world.isolate(leader, fault.duration);
        if let Some(voter) = fault.draws.choose(world.voting_replicas()) {
            world.begin_task(Task::once(Change::Remove(voter), leader));
        }
    }
    world.arm(fault, Early(epoch));
}

pub(in crate::world::inject) fn arm_overlapping(world: &mut World, mut fault: Active) {
    let first = draw_change(world, &mut fault, None).map(|(change, _)| change);
    begin(world, &fault, first.as_slice());
    world.arm(fault, Overlapping);
}

impl Targeted for Early {
    fn observe(
        &mut self,
        world: &mut World,
        fault: &mut Active,
        machine: MachineId,
        signal: &mut Signal<'_>,
    ) -> Option<Done> {
        let quorum = world.machines[machine].node()?.quorum();
        (matches!(signal, Signal::Stepped) && quorum.is_leading() && quorum.epoch() > self.0)
            .then_some(())?;
        request_while_stalled(world, fault, machine, None);
        Some(Done)
    }
}

impl Targeted for Overlapping {
    fn observe(
        &mut self,
        world: &mut World,
        fault: &mut Active,
        machine: MachineId,
        signal: &mut Signal<'_>,
    ) -> Option<Done> {
        let quorum = world.machines[machine].node()?.quorum();
        (matches!(signal, Signal::Stepped) && quorum.is_leading()).then_some(())?;
        let first = world
            .voters()
            .pending()
            .find(|record| record.epoch == quorum.epoch())?
            .change?;
        request_while_stalled(world, fault, machine, Some(first));
        // The first change may be truncated, or be committed by the next leader.
        if fault.draws.one_in(2) {
            let (delay, kind) = (
                fault.draws.millis(0, 500),
                fault.draws.pick(&[Fault::Isolation, Fault::PowerCut]),
            );
            world.inject_after(delay, fault.step(kind, machine));
        }
        Some(Done)
    }
}

/// Sends the leader a change other than `first`. For a second it receives nothing, except from a node that the change adds.
fn request_while_stalled(
    world: &mut World,
    fault: &mut Active,
    leader: MachineId,
    first: Option<Change>,
) {
    let Some((change, subject)) = draw_change(world, fault, first) else {
        return;
    };
    world.emit_fault(leader, || Injection::Begin {
        fault: fault.name(),
    });
    let added = machine_of(subject.id).filter(|_| change == Change::Add(subject));
    for other in (0..world.machines.len()).filter(|other| *other != leader && Some(*other) != added)
    {
        world.clog(&[(other, leader)], SECOND);
    }
    world.begin_task(Task::once(change, leader));
    world.injector.count(fault.name());
}

fn draw_change(
    world: &World,
    fault: &mut Active,
    except: Option<Change>,
) -> Option<(Change, Replica)> {
    let additions = world
        .spare_replicas()
        .into_iter()
        .map(|spare| (Change::Add(spare), spare));
    let mut voters = world.voting_replicas();
    if voters.len() == 1 && except.is_none() {
        voters.clear();
    }
    let removals = voters
        .into_iter()
        .map(|voter| (Change::Remove(voter), voter));
    fault.draws.choose(
        additions
            .chain(removals)
            .filter(|(change, _)| Some(*change) != except),
    )
}
