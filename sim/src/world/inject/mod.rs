//! Injects the faults of a plan. Each fault draws its details from its own stream, which its id keys.

mod cloned;
mod corruption;
mod directories;
mod disasters;
mod disk;
mod lost_metadata;
mod network;
mod process;
mod targeted;
mod voters;

use std::collections::BTreeMap;
use std::ops::Range;

use super::node::newest;
use super::{Event, World};
use crate::check::TopicPartition;
use crate::choice::Draws;
use crate::client::{MILLISECOND, topic_name};
use crate::disk::{OpSubject, PowerLoss, is_change};
use crate::faults::Fault;
use crate::machine::machine_of;
use crate::net::{MachineId, Outcome};
use crate::plan::{NodeTarget, PlannedFault, When};
pub(super) use cloned::check_no_clone;
pub(super) use network::way;
pub(super) use targeted::Signal;

/// The faults in progress.
#[derive(Debug)]
pub(super) struct Injector {
    seed: u64,
    /// How often each kind of fault, or consequence of one, took effect.
    pub counts: BTreeMap<&'static str, u64>,
    /// How much unsynced data a power loss takes. Only scenarios change it.
    pub power_loss: PowerLoss,
    /// Does a process that ends start again by itself?
    pub restarts: bool,
    /// The completions that a stalled disk holds back, each with the time that it takes once the disk resumes.
    pub blocked: Vec<(MachineId, u64, Event)>,
    armed: Vec<targeted::Armed>,
    disasters: disasters::Disasters,
    /// Set once a scenario has destroyed the disk of the only controller.
    pub lost_metadata: Option<lost_metadata::LostMetadata>,
    /// The kinds of disk change seen so far, each with the kind of file.
    file_changes: BTreeMap<u64, (&'static str, String)>,
}

/// A fault whose target is resolved.
#[derive(Clone, Debug)]
struct Active {
    planned: PlannedFault,
    /// The target; 0 if the kind has none.
    machine: MachineId,
    /// In nanoseconds; 0 if the kind has none.
    duration: u64,
    draws: Draws,
}

impl Injector {
    pub fn new(seed: u64) -> Injector {
        Injector {
            seed,
            counts: BTreeMap::new(),
            power_loss: PowerLoss::Drawn,
            restarts: true,
            blocked: Vec::new(),
            armed: Vec::new(),
            disasters: disasters::Disasters::default(),
            lost_metadata: None,
            file_changes: BTreeMap::new(),
        }
    }

    pub fn draws(&self, fault: &PlannedFault) -> Draws {
        Draws::new(self.seed, "injection", fault.id)
    }

    pub fn count(&mut self, name: &'static str) {
        *self.counts.entry(name).or_default() += 1;
    }

    pub fn note_disk_operation(&mut self, key: u64, subject: &OpSubject) {
        if is_change(subject.kind) {
            self.file_changes
                .entry(key)
                .or_insert_with(|| (subject.kind, subject.role.clone()));
        }
    }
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

impl World {
    /// Injects a fault now. It has no effect if no node has the role that it targets.
    pub(super) fn inject(&mut self, planned: &PlannedFault) {
        for machine in planned.node.map_or(0..1, |target| self.resolve(target)) {
            let fault = Active {
                planned: *planned,
                machine,
                duration: planned.duration.unwrap_or_default().0,
                draws: self.injector.draws(planned),
            };
            match planned.trigger {
                Some(trigger) => targeted::trigger::arm(self, fault, trigger),
                None => apply(self, fault),
            }
        }
    }

    fn inject_after(&mut self, delay: u64, fault: PlannedFault) {
        self.schedule(self.now + delay, Event::Inject(Box::new(fault)));
    }

    /// The machines that `target` stands for now.
    pub(super) fn resolve(&self, target: NodeTarget) -> Range<MachineId> {
        let partition = |tp: TopicPartition| {
            newest(&self.machines)?
                .topics
                .by_name(&topic_name(tp.topic))?
                .partitions
                .get(&tp.index)
        };
        let machine = match target {
            NodeTarget::All => return 0..self.machines.len(),
            NodeTarget::Id(id) => Some(id - 1),
            NodeTarget::Controller => self.active_controller().map(|(machine, _)| machine),
            NodeTarget::Leader(tp) => partition(tp).and_then(|state| machine_of(state.leader.0)),
            NodeTarget::Follower(tp) => partition(tp).and_then(|state| {
                machine_of(*state.replicas.iter().find(|id| **id != state.leader.0)?)
            }),
            NodeTarget::Busiest => (0..self.brokers).max_by_key(|broker| {
                let replicas = self.machines[*broker]
                    .node()
                    .into_iter()
                    .flat_map(|node| node.partitions().iter());
                replicas
                    .filter(|replica| replica.leads() && replica.assignment().isr.len() > 1)
                    .count()
            }),
        };
        machine.map_or(0..0, |machine| machine..machine + 1)
    }

    /// Disarms the targeted faults and repairs everything.
    pub(super) fn end_timed_faults(&mut self) {
        self.injector
            .armed
            .retain(targeted::Armed::outlasts_first_phase);
        self.repair(Draws::new(self.injector.seed, "dropped connections", 0).one_in(4));
    }

    /// Repairs all machines and links. `keeps_dropped`: silently dropped connections stay that way, and only a timeout can end them.
    pub(super) fn repair(&mut self, keeps_dropped: bool) {
        for index in 0..self.machines.len() {
            let machine = &mut self.machines[index];
            // A pause that has begun lasts: its events are already scheduled for its end.
            for until in [
                &mut machine.slow_until,
                &mut machine.starved_until,
                &mut machine.unreachable_until,
            ] {
                *until = self.now.min(*until);
            }
            self.resume_disk(index);
            self.repair_disk(index, self.machines[index].incarnation, 500 * MILLISECOND);
        }
        let mut out = Outcome::default();
        self.net.unclog(self.now, &mut out);
        for conn in self.net.take_lost() {
            match keeps_dropped {
                true => self.net.lose(conn, network::FOREVER),
                false => self.net.reset(self.now, conn, &mut self.choices, &mut out),
            }
        }
        self.deliver(out);
    }
}

fn apply(world: &mut World, fault: Active) {
    use Fault::*;
    let inject: fn(&mut World, Active) = match fault.planned.kind {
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
        Isolation => |world, fault| world.isolate(fault.machine, fault.duration),
        SlowDisk => disk::slow_down,
        DiskError => disk::fail_operation,
        DiskFull => disk::fill,
        Rot | LatentError | MisdirectedWrite => corruption::of_segment,
        RotBeside | LatentErrorBeside => corruption::of_derived_file,
        RotOfNode | LatentErrorOfNode => corruption::of_node_file,
        RotOfNumber => corruption::of_number,
        ClonedBroker => {
            |world, mut fault| world.register_clone(fault.machine, fault.draws.one_in(2))
        }
        DisksWiped | DisksRestored | DisksRolledBack => {
            |world, fault| world.plan_disaster(fault.machine, fault.planned.kind)
        }
        DirectoryMove => directories::move_replicas,
        CorruptReplica => corruption::of_fetched_segment,
        DeathInRename => targeted::rename::arm,
        DisksReplaced => targeted::new_disks::arm,
        DuplicateLog => targeted::duplicate_log::arm,
        QuorumStateDeleted => targeted::start_script::arm,
        UnreadableLeftover => targeted::leftover::arm,
        WorstMajority => targeted::worst_majority::arm,
        LateExpansion => targeted::late_expansion::arm,
        LateVerification => targeted::late_verification::arm,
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
    inject(world, fault);
}
