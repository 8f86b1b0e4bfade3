//! The world's support for scripted scenarios: one caller that waits for its responses, one that does not, and faults on command.
//!
//! In a cluster, the scenario names the machine that a command applies to.

mod cluster;
mod voters;

use std::collections::BTreeMap;

use trialog_core::io::DiskError;
use trialog_core::log::Sizes;
use trialog_core::mutant::Mutant;

use super::{Event, World};

use crate::choice::Choices;
use crate::client::caller::{Call, Caller};
use crate::client::{Client, MILLISECOND, SECOND};
use crate::disk::PowerLoss;
use crate::disk::stall::Stall;
use crate::faults::Fault;
use crate::hardware::{Hardware, Pace};
use crate::machine::{self, Failing, Identity, Machine, Target};
use crate::net::{ClientId, Link, MachineId, Net};
use crate::plan::DynamicQuorum;

/// The caller that waits for each response.
const CALLER: ClientId = 0;
/// The caller that sends without waiting.
const OTHER: ClientId = 1;

impl World {
    /// A fault-free world with two callers, for scenarios. The logs of a failed directory go offline one by one.
    pub(crate) fn for_script(mutant: Option<Mutant>, log_dirs: usize) -> World {
        World::fault_free(mutant, log_dirs, 1, None, &BTreeMap::new(), 0)
    }

    /// The same with so many nodes, which are one cluster and have these properties.
    pub(super) fn fault_free(
        mutant: Option<Mutant>,
        log_dirs: usize,
        nodes: usize,
        dynamic_quorum: Option<DynamicQuorum>,
        properties: &BTreeMap<String, String>,
        seed: u64,
    ) -> World {
        World::fault_free_with(
            mutant,
            log_dirs,
            (nodes, nodes),
            dynamic_quorum,
            properties,
            seed,
        )
    }

    /// The same, with only the first `controllers` of the nodes in that role.
    fn fault_free_with(
        mutant: Option<Mutant>,
        log_dirs: usize,
        (nodes, controllers): (usize, usize),
        dynamic_quorum: Option<DynamicQuorum>,
        properties: &BTreeMap<String, String>,
        seed: u64,
    ) -> World {
        let sizes = Sizes {
            fenced_logs: 1,
            ..Sizes::default()
        };
        let hardware = Hardware {
            pace: Pace {
                disk: 20_000,
                sync: 500_000,
                work: 10_000,
                chunk: 0,
            },
            skew_ms: 0,
            drift_ppm: 0,
        };
        let names = machine::names(nodes);
        let machine = |index| {
            let identity = Identity {
                index,
                names: &names,
                controllers: 0..controllers,
                dynamic_quorum,
                is_broker: true,
            };
            Machine::new(
                &identity,
                properties,
                sizes,
                log_dirs,
                hardware,
                mutant,
                Choices::new(seed << 8 | index as u64),
            )
        };
        let machines = (0..nodes).map(machine).collect();
        let link = Link {
            latency: 50_000,
            per_kib: 1000,
            split_per_million: 0,
            buffer: 64 << 10,
        };
        let net = Net::new(names, vec![link; super::clients::SLOTS]);
        let mut world = World::assemble(0, machines, net);
        for id in [CALLER, OTHER] {
            world.add_client(id, Client::Caller(Caller::new()));
        }
        world
    }

    fn broken(&self) -> Option<String> {
        let violation = self.checker.violation()?;
        Some(format!(
            "VIOLATED {}: {}",
            violation.invariant.name(),
            violation.message
        ))
    }

    /// Runs until `done` returns a result, for at most a minute.
    fn until(&mut self, done: impl FnMut(&mut World) -> Option<String>) -> String {
        let output = self.until_at_most(60 * SECOND, done);
        output.unwrap_or_else(|| "nothing for a minute".to_owned())
    }

    /// The same for so many nanoseconds; `None` if they were not enough.
    fn until_at_most(
        &mut self,
        longest: u64,
        mut done: impl FnMut(&mut World) -> Option<String>,
    ) -> Option<String> {
        let deadline = self.now + longest;
        loop {
            if let Some(output) = done(self).or_else(|| self.broken()) {
                return Some(output);
            }
            if self.now > deadline || !self.advance() {
                return None;
            }
            self.excuse_lost_metadata();
        }
    }

    fn caller(&mut self, which: ClientId) -> &mut Caller {
        caller(&mut self.clients[which])
    }

    #[cfg(test)]
    pub(super) fn call(&mut self, call: Call) -> String {
        self.script_call(None, call)
    }

    /// Makes a call at a node, or at the one that a client would choose.
    pub(crate) fn script_call(&mut self, on: Option<MachineId>, call: Call) -> String {
        let changes = call.partition().is_none();
        if let Err(why) = self.make(CALLER, on, call) {
            return why;
        }
        let output = self.until(|world| world.caller(CALLER).take_output());
        if changes {
            self.await_metadata();
        }
        output
    }

    /// The other caller makes a call, and does not wait for its response.
    pub(crate) fn script_send(&mut self, on: Option<MachineId>, call: Call) -> String {
        let known = self.caller(CALLER).clone();
        self.caller(OTHER).learn(&known);
        match self.make(OTHER, on, call) {
            Ok(()) => self
                .until(|world| (!world.caller(OTHER).has_unsent_call()).then(|| "sent".to_owned())),
            Err(why) => why,
        }
    }

    fn make(&mut self, who: ClientId, on: Option<MachineId>, call: Call) -> Result<(), String> {
        if self.machines.len() > 1 {
            let machine = match on {
                Some(machine) => machine,
                None => self.target_of(&call)?,
            };
            self.send_to(who, machine)?;
        }
        self.caller(who).call(call);
        self.wake_client(who, 0);
        Ok(())
    }

    /// The response to the other caller's last call.
    pub(crate) fn script_response(&mut self) -> String {
        self.script_voter_response()
            .unwrap_or_else(|| self.until(|world| world.caller(OTHER).take_output()))
    }

    /// The other caller closes its connection.
    pub(crate) fn script_hang_up(&mut self) -> String {
        self.restart_client(OTHER, false);
        "gone".to_owned()
    }

    /// A crash or a power cut of these machines.
    pub(crate) fn script_fault(
        &mut self,
        machines: &[MachineId],
        fault: Fault,
        power_loss: PowerLoss,
    ) {
        self.injector.power_loss = power_loss;
        self.injector.restarts = false;
        for machine in machines {
            self.end_process(*machine, fault, 0);
        }
    }

    /// Shuts the nodes down, one after the other.
    pub(crate) fn script_stop(&mut self, machines: &[MachineId]) -> String {
        self.injector.restarts = false;
        for machine in machines.iter().copied() {
            if self.machines.len() > 1 && !self.machines[machine].runs() {
                return format!("node {} is down", machine + 1);
            }
            self.request_shutdown(machine);
            let before = self.machines[machine].incarnation;
            let stopped = self.until(|world| {
                let ended = world.machines[machine].incarnation > before;
                ended.then(String::new)
            });
            if !stopped.is_empty() {
                return stopped;
            }
        }
        "stopped".to_owned()
    }

    /// The nodes start, all at once, and serve.
    pub(crate) fn script_start(&mut self, machines: &[MachineId]) -> String {
        self.script_boot(machines);
        self.until(|world| {
            let mut all = machines.iter();
            let serve = all.all(|machine| world.machines[*machine].serves());
            serve.then(|| "started".to_owned())
        })
    }

    /// The processes start, and may take long until they serve.
    pub(crate) fn script_boot(&mut self, machines: &[MachineId]) -> String {
        self.injector.restarts = true;
        for machine in machines.iter().copied() {
            let incarnation = self.machines[machine].incarnation;
            self.schedule(
                self.now,
                Event::Start {
                    machine,
                    incarnation,
                },
            );
        }
        self.until(|world| {
            let mut all = machines.iter();
            let run = all.all(|machine| world.machines[*machine].runs());
            run.then(String::new)
        });
        for client in [CALLER, OTHER] {
            if self.machines.len() == 1 || self.has_lost(client, machines) {
                self.restart_client(client, true);
            }
        }
        "it runs".to_owned()
    }

    pub(crate) fn script_sleep(&mut self, ms: u64) -> String {
        let end = self.now + ms * MILLISECOND;
        self.schedule(end, Event::CheckProgress);
        let slept = |world: &mut World| (world.now >= end).then(|| "slept".to_owned());
        let output = self.until_at_most(ms * MILLISECOND + SECOND, slept);
        output.unwrap_or_else(|| "nothing will ever happen again".to_owned())
    }

    /// The next of these operations fails.
    pub(crate) fn script_fail(&mut self, machine: MachineId, target: Target) -> String {
        let output = format!("the next {target} will fail");
        self.machines[machine].failing = Some(Failing {
            target,
            passes: 0,
            error: DiskError::Failed,
        });
        output
    }

    /// The next creation of this file fails with a full disk.
    pub(crate) fn script_no_space(&mut self, machine: MachineId, what: String) -> String {
        let output = format!("{what} will fail with a full disk");
        self.machines[machine].failing = Some(Failing {
            target: Target { what, root: None },
            passes: 0,
            error: DiskError::Full,
        });
        output
    }

    /// The next of these operations takes a second.
    pub(crate) fn script_hold(&mut self, machine: MachineId, target: Target) -> String {
        let output = format!("{target} will take a second");
        self.machines[machine].held = Some(target);
        output
    }

    pub(crate) fn script_slow_work(&mut self, machine: MachineId) -> String {
        self.machines[machine].starved_until = self.now + SECOND;
        "jobs are slow for a second".to_owned()
    }

    pub(crate) fn script_memory(&mut self, machine: MachineId, hot_bytes: u64) -> String {
        self.machines[machine].set_hot_bytes(hot_bytes);
        "from the next start on".to_owned()
    }

    /// Until a metadata transaction has begun for good, and has not ended.
    pub(crate) fn script_transaction(&mut self, machine: MachineId) -> String {
        self.until(|world| {
            let open = world.machines[machine].node()?.image().in_transaction();
            open.then(|| "a transaction is open".to_owned())
        })
    }

    pub(crate) fn script_batches(&mut self, machine: MachineId, records: usize) -> String {
        self.machines[machine].set_metadata_records(records);
        "from the next start on".to_owned()
    }

    /// Flips a bit of the byte at `at` in the first sealed segment of a log.
    pub(crate) fn script_corrupt(&mut self, machine: MachineId, dir: &str, at: usize) -> String {
        let disk = &mut self.machines[machine].disk;
        let mut logs = disk.list(0, &[dir]).unwrap_or_default();
        logs.retain(|name| name.ends_with(".log"));
        if logs.len() < 2 {
            return "no segment is sealed".to_owned();
        }
        disk.corrupt(0, &[dir], &logs[0], at);
        format!("{} has rotted", logs[0])
    }

    pub(crate) fn script_contended(&mut self, machine: MachineId) -> String {
        self.machines[machine].disk.set_contended();
        "nothing grows, whatever is freed".to_owned()
    }

    pub(crate) fn script_stall(&mut self, machine: MachineId, stall: Option<Stall>) -> String {
        self.resume_disk(machine);
        self.machines[machine].stall = stall;
        match stall {
            Some(Stall {
                blocks_syncs: true, ..
            }) => "syncs block",
            Some(_) => "writes block",
            None => "resumed",
        }
        .to_owned()
    }

    pub(crate) fn script_full(&mut self, machine: MachineId, full: bool) -> String {
        self.machines[machine].disk.set_full(full);
        match full {
            true => "nothing grows".to_owned(),
            false => "there is room".to_owned(),
        }
    }
}

/// The clients of a scenario are its callers.
fn caller(client: &mut Client) -> &mut Caller {
    match client {
        Client::Caller(caller) => caller,
        Client::Producer(_)
        | Client::Consumer(_)
        | Client::Member(_)
        | Client::GroupFuzzer(_)
        | Client::Admin(_)
        | Client::Probe(_)
        | Client::TxnWriter(_)
        | Client::TxnReader(_)
        | Client::QuotaAdmin(_)
        | Client::ReplicationAdmin(_)
        | Client::Misbehaving(_) => {
            unreachable!("the clients of a script are its callers")
        }
    }
}
