//! Injects the faults of a plan. Each fault draws its details from its own stream, which its id keys.

mod cloned;
mod corruption;
pub mod damage;
pub mod directories;
mod disasters;
mod disk;
mod lost_metadata;
pub mod network;
mod process;
mod store;
mod targeted;
mod voters;

use std::collections::VecDeque;

use super::tiering::Tiering;
use crate::check::TopicPartition;
use crate::choice::Draws;
use crate::client::{MILLISECOND, topic_name};
use crate::faults::Fault;
use crate::machine::machine_of;
use crate::net::{MachineId, Outcome};
use crate::plan::{NodeTarget, Plan, PlannedFault, When};
use crate::world::env::{Actor, Env, Stage, newest};
use cloned::register_clone;
pub use damage::FileDamage;
pub use disasters::Disasters;
pub use lost_metadata::LostMetadata;
use network::isolate;
pub use targeted::TargetedFaults;
pub use targeted::trigger::FileChanges;

/// Injects each fault at its time, until the first phase ends.
#[derive(Clone, Debug, Default)]
pub struct Injector {
    /// The faults of the plan and their later steps, in the order of their timers.
    scheduled: VecDeque<(u64, PlannedFault)>,
    lost_controller: Option<MachineId>,
    /// The largest error of a wall clock after a jump.
    skew_ms_max: i64,
    /// The rack of each machine; empty without racks.
    racks: Vec<usize>,
}

impl Injector {
    /// A controller that stays down until the end.
    pub fn lost_controller(&self) -> Option<MachineId> {
        self.lost_controller
    }

    fn schedule(&mut self, env: &mut Env, at: u64, fault: PlannedFault) {
        let index = self.scheduled.partition_point(|(other, _)| *other <= at);
        self.scheduled.insert(index, (at, fault));
        env.set_timer::<Self>(at);
    }
}

impl Actor for Injector {
    fn start(&mut self, env: &mut Env, plan: &Plan) {
        self.skew_ms_max = plan.skew_ms_max();
        self.racks = (0..plan.nodes)
            .filter_map(|at| plan.cluster.rack_of(at))
            .collect();
        for fault in &plan.faults {
            if let Some(at) = fault.time() {
                self.schedule(env, at, *fault);
            }
        }
    }

    fn on_timer(&mut self, env: &mut Env) {
        let (_, fault) = self.scheduled.pop_front().expect("each timer has a fault");
        if env.stage == Stage::Safety && !env.actor::<FileDamage>().rules_out(&fault) {
            env.lend(self, |env| inject(env, &fault));
        }
    }
}

/// A fault whose target is resolved.
#[derive(Clone, Debug)]
pub struct Active {
    planned: PlannedFault,
    /// The target; 0 if the kind has none.
    machine: MachineId,
    /// In nanoseconds; 0 if the kind has none.
    duration: u64,
    draws: Draws,
}

impl Active {
    fn name(&self) -> &'static str {
        self.planned.kind.name()
    }

    /// A simpler fault that is one step of this one.
    fn step(&mut self, kind: Fault, machine: MachineId) -> PlannedFault {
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
    fn immediate(&self) -> PlannedFault {
        PlannedFault {
            node: Some(NodeTarget::Id(self.machine + 1)),
            trigger: None,
            ..self.planned
        }
    }
}

/// Injects a fault now. It has no effect if no node has the role that it targets.
pub fn inject(env: &mut Env, planned: &PlannedFault) {
    for machine in planned.node.map_or(vec![0], |target| resolve(env, target)) {
        let fault = Active {
            planned: *planned,
            machine,
            duration: planned.duration.unwrap_or_default().0,
            draws: draws_of(env, planned),
        };
        match planned.trigger {
            Some(trigger) => targeted::trigger::arm(env, fault, trigger),
            None => apply(env, fault),
        }
    }
}

/// The machines that `target` stands for now.
pub fn resolve(env: &Env, target: NodeTarget) -> Vec<MachineId> {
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
            let racks = &env.actor::<Injector>().racks;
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

/// Disarms the targeted faults and repairs everything.
pub fn end_timed_faults(env: &mut Env) {
    env.with(|targeted: &mut TargetedFaults, _| targeted.disarm());
    repair(
        env,
        Draws::new(env.seed, "dropped connections", 0).one_in(4),
    );
}

/// Repairs all machines and links. `keeps_dropped`: silently dropped connections stay that way, and only a timeout can end them.
pub fn repair(env: &mut Env, keeps_dropped: bool) {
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
pub fn inject_after(env: &mut Env, delay: u64, fault: PlannedFault) {
    env.with(|injector: &mut Injector, env| injector.schedule(env, env.now + delay, fault));
}

/// The stream from which a fault draws its details.
pub fn draws_of(env: &Env, fault: &PlannedFault) -> Draws {
    Draws::new(env.seed, "injection", fault.id)
}

fn apply(env: &mut Env, fault: Active) {
    use Fault::*;
    let inject: fn(&mut Env, Active) = match fault.planned.kind {
        ProcessCrash | PowerCut => process::kill,
        PowerCuts => process::power_cuts,
        CleanRestart => process::restart,
        Pause => process::pause,
        SlowWork => process::slow_work,
        ClockJump => process::set_clock,
        MemberDies => process::kill_member,
        ClientVanishes => process::restart_client,
        ControllerLoss => process::lose_controller,
        Clog => network::stall_client,
        Reset | LinkReset => network::reset,
        LinkClog => network::block_link,
        SlowLink => network::slow_link,
        SlowConnect => network::slow_connect,
        DistantRestart => network::restart_far_away,
        Isolation => |env, fault| isolate(env, fault.machine, fault.duration),
        StoreOutage | StoreErrors => |env, fault| {
            env.with(|tiering: &mut Tiering, env| {
                tiering.disturb(env, fault.planned.kind, fault.duration)
            })
        },
        ObjectsLost | ObjectsCorrupted | ObjectsExpired => store::damage,
        WrongStore => store::misconfigure,
        StoreUnmounted => store::unmount,
        TieringToggled => store::toggle,
        SlowDisk => disk::slow_down,
        DiskError => disk::fail_operation,
        DiskFull => disk::fill,
        Rot | LatentError | MisdirectedWrite => corruption::of_segment,
        RotBeside | LatentErrorBeside => corruption::of_derived_file,
        RotOfNode | LatentErrorOfNode => corruption::of_node_file,
        RotOfNumber => corruption::of_number,
        ClonedBroker => |env, mut fault| register_clone(env, fault.machine, fault.draws.one_in(2)),
        DisksWiped | DisksRestored | DisksRolledBack => |env, fault| {
            env.with(|disasters: &mut Disasters, env| {
                disasters.plan_disaster(env, fault.machine, fault.planned.kind)
            })
        },
        DirectoryMove => directories::move_replicas,
        CorruptReplica => corruption::of_fetched_segment,
        FilesDamaged => damage::begin,
        DeathInRename => targeted::rename::arm,
        DisksReplaced => targeted::new_disks::arm,
        DuplicateLog => targeted::duplicate_log::arm,
        QuorumStateDeleted => targeted::start_script::arm,
        UnreadableLeftover => targeted::leftover::arm,
        WorstMajority => targeted::worst_majority::arm,
        LateExpansion => targeted::late_expansion::arm,
        LateVerification => targeted::late_verification::arm,
        LateRequest => targeted::late_request::arm,
        LostIsrResponse => targeted::lost_isr_response::arm,
        BlankVoter => targeted::blank_voter::arm,
        UnsafeCancellation => targeted::unsafe_cancellation::arm,
        DivergedUploads => targeted::diverged_uploads::arm,
        LateCopyFinish => targeted::late_copy_finish::arm,
        TwoElections => targeted::two_elections::arm,
        LaterBatch => targeted::later_batch::arm,
        DeathInTruncation => targeted::trigger::arm_for_truncation,
        AddVoter => voters::add,
        RemoveVoter => voters::remove,
        UpgradeQuorum => voters::upgrade,
        MoveVoter => voters::move_endpoint,
        UnknownLeader => voters::hide_new_leader,
        EarlyVoterChange => targeted::voter_changes::arm_early,
        OverlappingVoterChanges => targeted::voter_changes::arm_overlapping,
        LastingCrash | LastingPowerCut | LastingIsolation | LastingSlowness | LastingDiskFull
        | LastingReserveGone | LastingDiskFreeze | LastingDiskHang | LastingStop | QuickReboot => {
            unreachable!("the liveness phase injects lasting faults")
        }
    };
    inject(env, fault);
}
