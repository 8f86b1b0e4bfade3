//! `early-voter-change` and `overlapping-voter-changes`: a leader receives a request at a time when it must reject it, and cannot commit
//! for a moment. Accepting it could create two disjoint majorities (Ongaro's correction of 2015; Redpanda b1e1e0298b).

use trialog_sim_base::clock::SECOND;
use trialog_sim_base::faults::Fault;
use trialog_sim_base::net::MachineId;
use trialog_sim_env::Signal;
use trialog_sim_env::inject::network::{clog, isolate};
use trialog_sim_env::inject::{inject, inject_after};
use trialog_sim_machine::machine_of;
use trialog_sim_machine::voter_set::Replica;
use trialog_sim_model::voters::Change;
use trialog_sim_trace::Injection;
use trialog_wire::ids::LeaderEpoch;

use super::{Active, Done, Targeted};
use crate::world::actors::inject::voters::{begin, spare_replicas, voting_replicas};
use crate::world::actors::operator::{Operator, Task};
use crate::world::host::Env;

/// Waits for the leader of a later epoch than this one.
#[derive(Clone, Debug)]
struct Early(LeaderEpoch);

/// Waits for a leader that has an uncommitted change.
#[derive(Clone, Debug)]
struct Overlapping;

pub fn arm_early(env: &mut Env, mut fault: Active) {
    let Some((leader, node)) = env.active_controller() else {
        return;
    };
    let epoch = node.quorum().epoch();
    if env.host.checker.voters().committed().len() < 3 {
        inject(env, &fault.step(Fault::ProcessCrash, leader));
    } else {
        // The old leader appends a change that its successor truncates.
        isolate(env, leader, fault.duration);
        if let Some(voter) = fault.draws.choose(voting_replicas(env)) {
            env.with(|operator: &mut Operator, env| {
                operator.begin_task(env, Task::once(Change::Remove(voter), leader))
            });
        }
    }
    super::arm(env, fault, Early(epoch));
}

pub fn arm_overlapping(env: &mut Env, mut fault: Active) {
    let first = draw_change(env, &mut fault, None).map(|(change, _)| change);
    begin(env, &fault, first.as_slice());
    super::arm(env, fault, Overlapping);
}

impl Targeted for Early {
    fn observe(
        &mut self,
        env: &mut Env,
        fault: &mut Active,
        machine: MachineId,
        signal: &mut Signal<'_>,
    ) -> Option<Done> {
        let quorum = env.machines[machine].node()?.quorum();
        (matches!(signal, Signal::Stepped) && quorum.is_leading() && quorum.epoch() > self.0)
            .then_some(())?;
        request_while_stalled(env, fault, machine, None);
        Some(Done)
    }
}

impl Targeted for Overlapping {
    fn observe(
        &mut self,
        env: &mut Env,
        fault: &mut Active,
        machine: MachineId,
        signal: &mut Signal<'_>,
    ) -> Option<Done> {
        let quorum = env.machines[machine].node()?.quorum();
        (matches!(signal, Signal::Stepped) && quorum.is_leading()).then_some(())?;
        let first = env
            .host
            .checker
            .voters()
            .pending()
            .find(|record| record.epoch == quorum.epoch())?
            .change?;
        request_while_stalled(env, fault, machine, Some(first));
        // The first change may be truncated, or be committed by the next leader.
        if fault.draws.one_in(2) {
            let (delay, kind) = (
                fault.draws.millis(0, 500),
                fault.draws.pick(&[Fault::Isolation, Fault::PowerCut]),
            );
            inject_after(env, delay, fault.step(kind, machine));
        }
        Some(Done)
    }
}

/// Sends the leader a change other than `first`. For a second it receives nothing, except from a node that the change adds.
fn request_while_stalled(
    env: &mut Env,
    fault: &mut Active,
    leader: MachineId,
    first: Option<Change>,
) {
    let Some((change, subject)) = draw_change(env, fault, first) else {
        return;
    };
    env.emit_fault(leader, || Injection::Begin {
        fault: fault.name(),
    });
    let added = machine_of(subject.id).filter(|_| change == Change::Add(subject));
    for other in (0..env.machines.len()).filter(|other| *other != leader && Some(*other) != added) {
        clog(env, &[(other, leader)], SECOND);
    }
    env.with(|operator: &mut Operator, env| operator.begin_task(env, Task::once(change, leader)));
    env.count(fault.name());
}

fn draw_change(env: &Env, fault: &mut Active, except: Option<Change>) -> Option<(Change, Replica)> {
    let additions = spare_replicas(env)
        .into_iter()
        .map(|spare| (Change::Add(spare), spare));
    let mut voters = voting_replicas(env);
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
