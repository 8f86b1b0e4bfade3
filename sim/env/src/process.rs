//! Ends the process of a node, and repairs its disk.

use trialog_base::io::Input;
use trialog_sim_base::choice::{Choices, Subsystem};
use trialog_sim_base::clock::SECOND;
use trialog_sim_base::disk::Loss;
use trialog_sim_base::faults::Fault;
use trialog_sim_base::net::{MachineId, Outcome};
use trialog_sim_base::{Invariant, Subject};
use trialog_sim_trace::Injection;

use crate::{Env, Event, Host, Speed};

/// The deadline of a clean shutdown.
const STOP_WITHIN: u64 = 30 * SECOND;

impl<H: Host> Env<H> {
    /// Begins a clean shutdown, which must end within its deadline.
    pub fn request_shutdown(&mut self, machine: MachineId) {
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
        self.step_node(machine, Input::Shutdown);
    }

    pub(crate) fn check_stopped(&mut self, machine: MachineId, incarnation: u64) {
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
            false => self.host.violate_of(
                Subject::Node(machine),
                Invariant::Progress,
                format!(
                    "node {} has not stopped 30 seconds after the shutdown request",
                    machine + 1
                ),
            ),
        }
    }

    /// The process ends now, and starts again after `delay`.
    pub fn end_process(&mut self, machine: MachineId, kind: Fault, delay: u64) {
        let loss_key = self.machines[machine].choices.word(Subsystem::CrashLoss, 0);
        self.terminate(machine, kind, delay, loss_key);
    }

    /// `loss_key` decides which unsynced data survives.
    pub fn terminate(&mut self, machine: MachineId, kind: Fault, delay: u64, loss_key: u64) {
        self.count(kind.name());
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
            } = disk.power_cut(&mut choices, self.power_loss);
            self.host.on_power_loss(machine);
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
                *self.fault_counts.entry(name).or_default() += count;
            }
        } else {
            disk.crash(&mut choices);
            self.host.on_process_end(machine);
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
            H::after_power_loss(self, machine);
        }
        let mut out = Outcome::default();
        self.net
            .process_ended(self.now, machine, power_cut, &mut self.choices, &mut out);
        self.deliver(out);
        let incarnation = self.machines[machine].incarnation;
        if self.restarts {
            self.schedule(
                self.now + delay,
                Event::Start {
                    machine,
                    incarnation,
                },
            );
        }
    }

    /// Ends the stall of a disk, if it has one.
    pub fn resume_disk(&mut self, machine: MachineId) {
        self.machines[machine].stall = None;
        let blocked = self.blocked.extract_if(.., |(on, ..)| *on == machine);
        for (_, delay, completion) in Vec::from_iter(blocked) {
            self.host.on_operation(machine, delay, Speed::Slow);
            self.schedule(self.now + delay, completion);
        }
    }

    /// Repairs a disk. If the incarnation `incarnation` has seen it fail and is not shutting down, it is killed and restarts after `delay`.
    pub fn repair_disk(&mut self, machine: MachineId, incarnation: u64, delay: u64) {
        let host = &mut self.machines[machine];
        host.disk.set_full(false);
        host.disk.repair();
        host.failing = None;
        if incarnation == host.incarnation && host.runs() && !host.stopping && host.has_disk_failure
        {
            self.end_process(machine, Fault::ProcessCrash, delay);
        }
    }
}
