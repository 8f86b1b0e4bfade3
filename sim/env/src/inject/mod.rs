//! Resolves the targets of faults, and injects the basic faults of processes, links and disks.
//! Each fault draws its details from its own stream, which its id keys.

pub mod disk;
pub mod middlebox;
pub mod network;
pub mod process;

use std::collections::VecDeque;

use trialog_sim_base::choice::Draws;
use trialog_sim_base::clock::MILLISECOND;
use trialog_sim_base::faults::Fault;
use trialog_sim_base::ids::TopicPartition;
use trialog_sim_base::names::topic_name;
use trialog_sim_base::net::{MachineId, Outcome};
use trialog_sim_machine::machine_of;

use crate::plan::{NodeTarget, PlannedFault, When};
use crate::{Actor, Env, Host, Stage, newest};
use network::isolate;

/// A host whose environment has an [`Injector`]. It may add faults to the basic ones.
pub trait FaultHost: Host {
    /// Whether the scheduled faults must wait, because the run is still building its starting state.
    fn postpones_faults(_env: &Env<Self>) -> bool {
        false
    }

    /// Whether a scheduled fault must be skipped.
    fn rules_out(_env: &Env<Self>, _fault: &PlannedFault) -> bool {
        false
    }

    /// Injects a fault on its resolved target.
    fn apply(env: &mut Env<Self>, fault: Active) {
        apply_basic(env, fault);
    }
}

/// A postponed fault is tried again after so many nanoseconds.
const POSTPONEMENT: u64 = 100 * MILLISECOND;

/// Injects each fault at its time, until the first phase ends.
#[derive(Clone, Debug, Default)]
pub struct Injector {
    /// The faults and their later steps, in the order of their timers.
    scheduled: VecDeque<(u64, PlannedFault)>,
}

impl Injector {
    fn schedule(&mut self, env: &mut Env<impl FaultHost>, at: u64, fault: PlannedFault) {
        let index = self.scheduled.partition_point(|(other, _)| *other <= at);
        self.scheduled.insert(index, (at, fault));
        env.set_timer::<Self>(at);
    }
}

impl<H: FaultHost> Actor<H> for Injector {
    fn on_timer(&mut self, env: &mut Env<H>) {
        let (_, fault) = self.scheduled.pop_front().expect("each timer has a fault");
        if env.stage != Stage::Safety {
            return;
        }
        if H::postpones_faults(env) {
            let later = env.now + POSTPONEMENT;
            self.schedule(env, later, fault);
        } else if !H::rules_out(env, &fault) {
            env.lend(self, |env| inject(env, &fault));
        }
    }
}

/// A fault whose target is resolved.
#[derive(Clone, Debug)]
pub struct Active {
    /// The fault as the plan has it.
    pub planned: PlannedFault,
    /// The target; 0 if the kind has none.
    pub machine: MachineId,
    /// In nanoseconds; 0 if the kind has none.
    pub duration: u64,
    /// The stream of its random details.
    pub draws: Draws,
}

impl Active {
    /// The name of its kind.
    pub fn name(&self) -> &'static str {
        self.planned.kind.name()
    }

    /// A simpler fault that is one step of this one.
    pub fn step(&mut self, kind: Fault, machine: MachineId) -> PlannedFault {
        assert!(
            self.planned.kind.spec().involves.contains(&kind),
            "the catalogue omits a step of {}",
            self.name()
        );
        PlannedFault {
            node: Some(NodeTarget::Id(machine + 1)),
            duration: kind.draw_duration(&mut self.draws),
            ..PlannedFault::new(self.draws.word(), kind, When::At(0))
        }
    }

    /// This fault on its resolved node, without a trigger.
    pub fn immediate(&self) -> PlannedFault {
        PlannedFault {
            node: Some(NodeTarget::Id(self.machine + 1)),
            trigger: None,
            ..self.planned
        }
    }
}

/// Injects a fault now. It has no effect if no node has the role that it targets.
pub fn inject<H: FaultHost>(env: &mut Env<H>, planned: &PlannedFault) {
    for machine in planned.node.map_or(vec![0], |target| resolve(env, target)) {
        let fault = Active {
            planned: *planned,
            machine,
            duration: planned.duration.unwrap_or_default().0,
            draws: draws_of(env, planned),
        };
        H::apply(env, fault);
    }
}

/// The machines that `target` stands for now.
pub fn resolve(env: &Env<impl FaultHost>, target: NodeTarget) -> Vec<MachineId> {
    let partition = |tp: TopicPartition| {
        newest(&env.machines)?
            .topics
            .by_name(&topic_name(tp.topic))?
            .partitions
            .get(&tp.index)
    };
    let machine = match target {
        NodeTarget::All => return (0..env.machines.len()).collect(),
        NodeTarget::Rack(rack) => {
            let racks = &env.racks;
            return (0..racks.len()).filter(|at| racks[*at] == rack).collect();
        }
        NodeTarget::Id(id) => Some(id - 1),
        NodeTarget::Controller => env.active_controller().map(|(machine, _)| machine),
        NodeTarget::Leader(tp) => partition(tp).and_then(|state| machine_of(state.leader.0)),
        NodeTarget::Follower(tp) => partition(tp).and_then(|state| {
            machine_of(*state.replicas.iter().find(|id| **id != state.leader.0)?)
        }),
        NodeTarget::Busiest => (0..env.brokers).max_by_key(|broker| {
            let replicas = env.machines[*broker]
                .node()
                .into_iter()
                .flat_map(|node| node.partitions().iter());
            replicas
                .filter(|replica| replica.leads() && replica.assignment().isr.len() > 1)
                .count()
        }),
    };
    Vec::from_iter(machine)
}

/// Repairs all machines and links. `keeps_dropped`: silently dropped connections stay that way, and only a timeout can end them.
pub fn repair(env: &mut Env<impl FaultHost>, keeps_dropped: bool) {
    for index in 0..env.machines.len() {
        let machine = &mut env.machines[index];
        // A pause that has begun lasts: its events are already scheduled for its end.
        for until in [
            &mut machine.slow_until,
            &mut machine.starved_until,
            &mut machine.contended_until,
            &mut machine.unreachable_until,
        ] {
            *until = env.now.min(*until);
        }
        env.resume_disk(index);
        env.repair_disk(index, env.machines[index].incarnation, 500 * MILLISECOND);
    }
    let mut out = Outcome::default();
    env.net.unclog(env.now, &mut out);
    for conn in env.net.take_lost() {
        match keeps_dropped {
            true => env.net.lose(conn, network::FOREVER),
            false => env.net.reset(env.now, conn, &mut env.choices, &mut out),
        }
    }
    env.deliver(out);
}

/// Injects a fault after `delay` nanoseconds, unless the first phase has ended by then.
pub fn inject_after(env: &mut Env<impl FaultHost>, delay: u64, fault: PlannedFault) {
    env.with(|injector: &mut Injector, env| injector.schedule(env, env.now + delay, fault));
}

/// The stream from which a fault draws its details.
pub fn draws_of(env: &Env<impl FaultHost>, fault: &PlannedFault) -> Draws {
    Draws::new(env.seed, "injection", fault.id)
}

/// Injects a fault that needs neither simulated clients nor checkers.
///
/// # Panics
/// If the fault is of another kind.
pub fn apply_basic<H: FaultHost>(env: &mut Env<H>, fault: Active) {
    use Fault::*;
    let inject: fn(&mut Env<H>, Active) = match fault.planned.kind {
        ProcessCrash | PowerCut => process::kill,
        PowerCuts => process::power_cuts,
        CleanRestart => process::restart,
        Pause => process::pause,
        SlowWork => process::slow_work,
        Clog => network::stall_client,
        Reset | LinkReset => network::reset,
        LinkClog => network::block_link,
        SlowLink => network::slow_link,
        SlowConnect => network::slow_connect,
        FirewallRejects => middlebox::firewall,
        ProxyRestarts => middlebox::restart_proxy,
        CrashBehindProxy => middlebox::crash_behind_proxy,
        ConnectionLimit => middlebox::accept_and_reset,
        CrashLoop => process::crash_loop,
        CleanRestarts => process::restart_all,
        CrashCascade => process::crash_cascade,
        DistantRestart => network::restart_far_away,
        Isolation => |env, fault| isolate(env, fault.machine, fault.duration),
        SlowDisk => disk::slow_down,
        DiskError => disk::fail_operation,
        DiskFull => disk::fill,
        other => panic!("{other} needs simulated clients"),
    };
    inject(env, fault);
}
