//! Faults of processes: crashes, power losses, restarts, pauses and clock jumps.

use trialog_core::io::Input;

use super::Active;
use crate::check::Invariant;
use crate::choice::{Choices, Subsystem};
use crate::client::{Client, SECOND};
use crate::disk::Loss;
use crate::faults::Fault;
use crate::hardware::SKEW_MS_MAX;
use crate::net::{MachineId, Outcome};
use crate::trace::Injection;
use crate::world::{Event, World};

/// The deadline of a clean shutdown.
const STOP_WITHIN: u64 = 30 * SECOND;

pub(super) fn kill(world: &mut World, mut fault: Active) {
    let (kind, victim) = (fault.planned.kind, &world.machines[fault.machine]);
    if victim.runs() || kind == Fault::PowerCut && victim.is_powered() {
        world.terminate(fault.machine, kind, fault.duration, fault.draws.word());
    }
}

/// All machines lose power at once, or all but one.
pub(super) fn power_cuts(world: &mut World, mut fault: Active) {
    let machines = world.machines.len();
    let spared = fault.draws.index(2 * machines);
    for machine in (0..machines).filter(|machine| *machine != spared) {
        world.inject(&fault.step(Fault::PowerCut, machine));
    }
    world.injector.count(fault.name());
}

pub(super) fn restart(world: &mut World, fault: Active) {
    let machine = &mut world.machines[fault.machine];
    if machine.paused_until > world.now {
        let delay = machine.paused_until - world.now;
        world.inject_after(delay, fault.immediate());
    } else if machine.runs() && !machine.stopping {
        machine.restart_delay = fault.duration;
        world.request_shutdown(fault.machine);
    }
}

pub(super) fn pause(world: &mut World, fault: Active) {
    let machine = &mut world.machines[fault.machine];
    if machine.runs() {
        machine.paused_until = machine.paused_until.max(world.now + fault.duration);
        world.emit_fault(fault.machine, || Injection::Pause {
            duration_ns: fault.duration,
        });
        world.injector.count(fault.name());
    }
}

pub(super) fn slow_work(world: &mut World, fault: Active) {
    world.emit_fault(fault.machine, || Injection::SlowWork {
        duration_ns: fault.duration,
    });
    world.machines[fault.machine].starved_until = world.now + fault.duration;
}

pub(super) fn set_clock(world: &mut World, mut fault: Active) {
    let offset_ms = fault.draws.around_zero(SKEW_MS_MAX);
    world.emit_fault(fault.machine, || Injection::ClockJump { offset_ms });
    world.machines[fault.machine].clock.set(offset_ms);
    world.checker.clock_is_set();
    world.injector.count(fault.name());
}

pub(super) fn restart_client(world: &mut World, fault: Active) {
    let Some(client) = fault.planned.client else {
        return;
    };
    world.emit_client_fault(client, || Injection::ClientCrash { permanent: false });
    if world.clients.slot(client).conns.iter().any(Option::is_some) {
        world.injector.count(fault.name());
    }
    world.restart_client(client, true);
}

/// The member's group is stable, so only its session timeout can free its partitions.
pub(super) fn kill_member(world: &mut World, fault: Active) {
    let Some(client) = fault.planned.client else {
        return;
    };
    world.injector.count(fault.name());
    world.emit_client_fault(client, || Injection::ClientCrash { permanent: true });
    let ((), acts) = world.with_client(client, |client, cx| {
        if let Client::Member(member) = client {
            member.die(cx);
        }
    });
    world.act(client, acts, true);
}

pub(super) fn lose_controller(world: &mut World, mut fault: Active) {
    if let Some(controller) = world.spare_controller() {
        world.phases.lost_controller = Some(controller);
        world.injector.count(fault.name());
        world.terminate(
            controller,
            Fault::PowerCut,
            3600 * SECOND,
            fault.draws.word(),
        );
    }
}

impl World {
    pub(in crate::world) fn request_shutdown(&mut self, machine: MachineId) {
        self.emit_fault(machine, || Injection::ShutdownRequest);
        let host = &mut self.machines[machine];
        host.stopping = true;
        let (incarnation, from) = (host.incarnation, host.paused_until.max(self.now));
        self.schedule(
            from + STOP_WITHIN,
            Event::StopDeadline {
                machine,
                incarnation,
            },
        );
        self.step(machine, Input::Shutdown);
    }

    pub(in crate::world) fn check_stopped(&mut self, machine: MachineId, incarnation: u64) {
        let host = &self.machines[machine];
        if incarnation != host.incarnation || !host.stopping {
            return;
        }
        match host.paused_until > self.now {
            true => self.schedule(
                host.paused_until + STOP_WITHIN,
                Event::StopDeadline {
                    machine,
                    incarnation,
                },
            ),
            false => self.checker.violate(
                Invariant::Progress,
                format!(
                    "node {} has not stopped 30 seconds after the shutdown request",
                    machine + 1
                ),
            ),
        }
    }

    /// The process ends now, and starts again after `delay`.
    pub(in crate::world) fn end_process(&mut self, machine: MachineId, kind: Fault, delay: u64) {
        let loss_key = self.machines[machine].choices.word(Subsystem::CrashLoss, 0);
        self.terminate(machine, kind, delay, loss_key);
    }

    /// `loss_key` decides which unsynced data survives.
    fn terminate(&mut self, machine: MachineId, kind: Fault, delay: u64, loss_key: u64) {
        self.injector.count(kind.name());
        let power_cut = kind == Fault::PowerCut;
        let (disk, mut choices) = (
            &mut self.machines[machine].disk,
            Choices::of_machine(loss_key, machine),
        );
        if power_cut {
            let Loss {
                lost,
                torn,
                reordered,
                entries,
            } = disk.power_cut(&mut choices, self.injector.power_loss);
            self.checker.power_failed(machine);
            self.emit_fault(machine, || Injection::PowerLoss {
                lost,
                torn,
                reordered,
                entries,
            });
            let counts = [
                ("lost-write", lost),
                ("torn-write", torn),
                ("reordered-write", reordered),
                ("lost-entry", entries),
            ];
            for (name, count) in counts.into_iter().filter(|(_, count)| *count > 0) {
                *self.injector.counts.entry(name).or_default() += count;
            }
        } else {
            disk.crash(&mut choices);
            self.checker.process_crashed(machine);
            self.emit_fault(machine, || {
                if kind == Fault::CleanRestart {
                    Injection::Shutdown
                } else {
                    Injection::Kill
                }
            });
        }
        self.trace_exit(machine);
        self.machines[machine].end_process(power_cut);
        if power_cut {
            self.monitors
                .power_failed(machine, &self.machines, &mut self.checker);
        }
        let mut out = Outcome::default();
        self.net
            .process_ended(self.now, machine, power_cut, &mut self.choices, &mut out);
        self.deliver(out);
        let incarnation = self.machines[machine].incarnation;
        if self.injector.restarts {
            self.schedule(
                self.now + delay,
                Event::Start {
                    machine,
                    incarnation,
                },
            );
        }
    }

    /// The active controller, if the cluster can do without it for good: it is no broker, and two other voters are up to date.
    fn spare_controller(&self) -> Option<MachineId> {
        let voters = self
            .machines
            .iter()
            .filter(|machine| self.voters().committed().contains(machine.replica()));
        let all_vote = voters
            .clone()
            .all(|machine| machine.serves() && !machine.has_new_disks());
        let leads = |at: &MachineId| {
            self.machines[*at]
                .node()
                .is_some_and(|node| node.quorum().is_leading())
        };
        let active = (self.brokers..self.machines.len()).find(leads);
        active.filter(|_| all_vote && voters.count() >= 3)
    }
}
