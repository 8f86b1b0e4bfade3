//! Faults that last until the rest of the cluster has taken over.

use super::Liveness;
use crate::client::{MILLISECOND, SECOND};
use crate::disk::stall::Stall;
use crate::faults::Fault;
use crate::net::MachineId;
use crate::plan::PlannedFault;
use crate::trace::{Injection, node_id};

use crate::world::{Event, World};

/// Longer than any phase, in nanoseconds.
const INDEFINITELY: u64 = 36_000 * SECOND;
/// The latency that is added to each link of a slow node, in nanoseconds.
pub(super) const SLOW_LINK: u64 = 20 * MILLISECOND;

/// Do the other nodes lose contact with a victim of this lasting fault?
pub(super) fn removes_node(outage: Fault) -> bool {
    matches!(
        outage,
        Fault::LastingCrash | Fault::LastingPowerCut | Fault::LastingIsolation | Fault::LastingStop
    )
}

impl World {
    /// Injects a lasting fault, and returns its victims.
    pub(super) fn begin_outage(&mut self, fault: &PlannedFault) -> Vec<MachineId> {
        let (outage, victims) = (fault.kind, self.select_victims(fault));
        self.injector.restarts = !removes_node(outage);
        for &victim in &victims {
            self.emit_fault(victim, || Injection::Begin {
                fault: outage.name(),
            });
            self.injector.count(outage.name());
            match outage {
                Fault::LastingCrash => self.end_process(victim, Fault::ProcessCrash, 0),
                Fault::LastingPowerCut | Fault::QuickReboot => {
                    self.end_process(victim, Fault::PowerCut, 0)
                }
                Fault::LastingIsolation => self.isolate(victim, INDEFINITELY),
                Fault::LastingSlowness => self.slow_down(victim),
                Fault::LastingDiskFull => self.machines[victim].disk.set_full(true),
                Fault::LastingReserveGone => self.machines[victim].disk.set_contended(),
                Fault::LastingDiskFreeze | Fault::LastingDiskHang => self.stall_disk(victim, fault),
                Fault::LastingStop => {
                    self.expect_handover(victim);
                    self.request_shutdown(victim);
                }
                _ => unreachable!("{outage} is not a lasting fault"),
            }
        }
        victims
    }

    /// Repairs the victims and the network. Only nodes that are down start again.
    pub(super) fn end_outage(&mut self, state: &Liveness) {
        self.injector.restarts = true;
        self.repair(false);
        for &machine in &state.victims {
            self.emit_fault(machine, || Injection::End);
            let incarnation = self.machines[machine].incarnation;
            self.schedule(
                self.now,
                Event::Start {
                    machine,
                    incarnation,
                },
            );
        }
    }

    /// The fault's nodes. One whose loss would leave no broker or no majority of voters is replaced by another.
    fn select_victims(&self, fault: &PlannedFault) -> Vec<MachineId> {
        let mut draws = self.injector.draws(fault);
        let mut victims = Vec::new();
        for target in [fault.node, fault.peer].into_iter().flatten() {
            let all = 0..self.machines.len();
            let is_spare = |candidate: &MachineId| {
                let stays =
                    |machine: &MachineId| machine != candidate && !victims.contains(machine);
                !victims.contains(candidate)
                    && (0..self.brokers).any(|broker| stays(&broker))
                    && self.voters().committed().is_majority(
                        all.clone()
                            .filter(stays)
                            .map(|at| self.machines[at].replica()),
                    )
            };
            let spare: Vec<MachineId> = all.clone().filter(is_spare).collect();
            let named = self.resolve(target).find(|machine| spare.contains(machine));
            victims.extend(named.or(draws.choose(spare)));
        }
        victims
    }

    /// Stalls all log directories, or only the second. A broker can hand over a single directory only with directory ids (KIP-858).
    fn stall_disk(&mut self, victim: MachineId, fault: &PlannedFault) {
        let machine = &mut self.machines[victim];
        let broker = machine
            .node()
            .and_then(|node| node.image().brokers.get(&node_id(victim)));
        let has_several = broker.is_some_and(|broker| broker.log_dirs.len() > 1);
        machine.stall = Some(Stall {
            blocks_syncs: fault.kind == Fault::LastingDiskHang,
            root: (has_several && self.injector.draws(fault).one_in(2)).then_some(1),
        });
    }

    fn slow_down(&mut self, victim: MachineId) {
        let until = self.now + INDEFINITELY;
        self.machines[victim].slow_until = until;
        for other in (0..self.machines.len()).filter(|other| *other != victim) {
            self.add_latency([victim, other], until, SLOW_LINK);
            self.mark_unreachable([victim, other], until);
        }
    }
}
