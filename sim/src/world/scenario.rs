//! Runs the commands of a scenario: one caller that waits for its responses, one that does not, and faults on command.
//!
//! In a cluster, the scenario names the machine that a command applies to.

mod cluster;
mod disks;
mod voters;

use std::collections::{BTreeMap, VecDeque};

use trialog_base::io::DiskError;
use trialog_core::mutant::Mutant;
use trialog_log::Sizes;
use trialog_sim_base::choice::Choices;
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::disk::PowerLoss;
use trialog_sim_base::disk::stall::Stall;
use trialog_sim_base::faults::Fault;
use trialog_sim_base::hardware::{Hardware, Pace};
use trialog_sim_base::net::{ClientId, Link, MachineId, Net, Outcome};
use trialog_sim_client::Client;
use trialog_sim_client::caller::{Call, Caller};
use trialog_sim_env::{Event, newest};
use trialog_sim_machine::{Failing, Held, Identity, Machine, Target};
use trialog_sim_model::Log;
use trialog_wire::ids::ConnId;

use super::host::Simulation;
use crate::plan::DynamicQuorum;
use crate::world::actors::ending::Ending;
use crate::world::actors::inject::LostMetadata;
use crate::world::host::{Env, SLOTS, clients};

/// The caller that waits for each response.
const CALLER: ClientId = 0;
/// The caller that sends without waiting.
const OTHER: ClientId = 1;

/// A world without a plan, which only the commands of a scenario advance.
#[derive(Debug)]
pub(crate) struct Runner {
    pub(super) env: Env,
    /// The voter changes whose results the scenario has not printed yet.
    unread: VecDeque<ConnId>,
}

impl Runner {
    /// A fault-free world with two callers, for scenarios. The logs of a failed directory go offline one by one.
    pub(crate) fn for_script(mutant: Option<Mutant>, log_dirs: usize) -> Runner {
        Runner::fault_free(mutant, log_dirs, 1, None, &BTreeMap::new(), 0)
    }

    /// The same with so many nodes, which are one cluster and have these properties.
    pub(super) fn fault_free(
        mutant: Option<Mutant>,
        log_dirs: usize,
        nodes: usize,
        dynamic_quorum: Option<DynamicQuorum>,
        properties: &BTreeMap<String, String>,
        seed: u64,
    ) -> Runner {
        Runner::fault_free_with(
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
    ) -> Runner {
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
        let names = trialog_sim_machine::names(nodes);
        let machine = |index| {
            let identity = Identity {
                index,
                names: &names,
                controllers: 0..controllers,
                dynamic_quorum,
                is_broker: true,
            };
            let node_id = (index + 1).to_string();
            let properties = (properties.iter())
                .map(|(name, value)| (name.clone(), value.replace("{node}", &node_id)));
            Machine::new(
                &identity,
                &properties.collect(),
                sizes,
                log_dirs,
                hardware,
                mutant,
                Choices::new(seed << 8 | index as u64),
            )
        };
        let machines: Vec<_> = (0..nodes).map(machine).collect();
        let link = Link {
            latency: 50_000,
            per_kib: 1000,
            split_per_million: 0,
            buffer: 64 << 10,
        };
        let net = Net::new(names, vec![link; SLOTS]);
        let host = Simulation::new(&machines);
        let actors = super::actors::all(&machines);
        let mut runner = Runner {
            env: Env::new(0, machines, net, host, actors),
            unread: VecDeque::new(),
        };
        for id in [CALLER, OTHER] {
            clients::add(&mut runner.env, id, Box::new(Caller::new()));
        }
        runner
    }

    fn broken(&self) -> Option<String> {
        let violation = self.env.host.checker.violation()?;
        Some(format!(
            "VIOLATED {}: {}",
            violation.invariant.name(),
            violation.message
        ))
    }

    /// Runs until `done` returns a result, for at most a minute.
    fn until(&mut self, done: impl FnMut(&mut Runner) -> Option<String>) -> String {
        let output = self.until_at_most(60 * SECOND, done);
        output.unwrap_or_else(|| "nothing for a minute".to_owned())
    }

    /// The same for so many nanoseconds; `None` if they were not enough.
    fn until_at_most(
        &mut self,
        longest: u64,
        mut done: impl FnMut(&mut Runner) -> Option<String>,
    ) -> Option<String> {
        let deadline = self.env.now + longest;
        loop {
            if let Some(output) = done(self).or_else(|| self.broken()) {
                return Some(output);
            }
            if self.env.now > deadline || !self.env.advance() {
                return None;
            }
            self.env
                .with(|lost: &mut LostMetadata, env| lost.excuse_lost_metadata(env));
        }
    }

    fn caller(&mut self, which: ClientId) -> &mut Caller {
        caller(&mut self.env.host.clients[which])
    }

    /// Makes a call at a node, or at the one that a client would choose.
    pub(crate) fn call(&mut self, on: Option<MachineId>, call: Call) -> String {
        let changes = call.partition().is_none();
        if let Err(why) = self.make(CALLER, on, call) {
            return why;
        }
        let output = self.until(|runner| runner.caller(CALLER).take_output());
        if changes {
            self.await_metadata();
        }
        output
    }

    /// The other caller makes a call, and does not wait for its response.
    pub(crate) fn send(&mut self, on: Option<MachineId>, call: Call) -> String {
        let known = self.caller(CALLER).clone();
        self.caller(OTHER).learn(&known);
        match self.make(OTHER, on, call) {
            Ok(()) => self.until(|runner| {
                (!runner.caller(OTHER).has_unsent_call()).then(|| "sent".to_owned())
            }),
            Err(why) => why,
        }
    }

    fn make(&mut self, who: ClientId, on: Option<MachineId>, call: Call) -> Result<(), String> {
        if self.env.machines.len() > 1 {
            let machine = match on {
                Some(machine) => machine,
                None => self.target_of(&call)?,
            };
            self.send_to(who, machine)?;
        }
        self.report_to_checkers(&call);
        self.caller(who).call(call);
        clients::wake(&mut self.env, who, 0);
        Ok(())
    }

    /// Reports the calls with which an operator gives up records.
    fn report_to_checkers(&mut self, call: &Call) {
        let checker = &mut self.env.host.checker;
        if let Call::Elect {
            tp: (topic, index),
            unclean: true,
        } = call
            && let Some(topic) = newest(&self.env.machines).and_then(|image| image.topics.id(topic))
        {
            let index = *index;
            checker.unclean_election_requested(Log { topic, index });
        } else if let Call::Configure(topic, configs) = call
            && configs.iter().any(|(name, value)| {
                name == "remote.storage.enable" && value.as_deref() == Some("false")
            })
        {
            checker.tiering_toggled(topic, configs.clone());
        }
    }

    /// The response to the other caller's last call.
    pub(crate) fn response(&mut self) -> String {
        self.voter_response()
            .unwrap_or_else(|| self.until(|runner| runner.caller(OTHER).take_output()))
    }

    /// The other caller closes the sending side of its connection.
    pub(crate) fn half_close(&mut self) -> String {
        self.end_other_connection(Net::client_half_closes);
        "half-closed".to_owned()
    }

    /// The other caller resets its connection.
    pub(crate) fn hang_up(&mut self) -> String {
        self.end_other_connection(Net::client_resets);
        clients::restart(&mut self.env, OTHER, true);
        "gone".to_owned()
    }

    fn end_other_connection(&mut self, end: fn(&mut Net, u64, ConnId, &mut Choices, &mut Outcome)) {
        let (env, mut out) = (&mut self.env, Outcome::default());
        if let Some(conn) = env.host.clients.slot(OTHER).conns[0] {
            end(&mut env.net, env.now, conn, &mut env.choices, &mut out);
        }
        env.deliver(out);
    }

    /// A crash or a power cut of these machines.
    pub(crate) fn fault(&mut self, machines: &[MachineId], fault: Fault, power_loss: PowerLoss) {
        self.env.power_loss = power_loss;
        self.env.restarts = false;
        for machine in machines {
            self.env.end_process(*machine, fault, 0);
        }
    }

    /// Shuts the nodes down, one after the other.
    pub(crate) fn stop(&mut self, machines: &[MachineId]) -> String {
        self.env.restarts = false;
        for machine in machines.iter().copied() {
            if self.env.machines.len() > 1 && !self.env.machines[machine].runs() {
                return format!("node {} is down", machine + 1);
            }
            self.env.request_shutdown(machine);
            let before = self.env.machines[machine].incarnation;
            let stopped = self.until(|runner| {
                let ended = runner.env.machines[machine].incarnation > before;
                ended.then(String::new)
            });
            if !stopped.is_empty() {
                return stopped;
            }
        }
        "stopped".to_owned()
    }

    /// The nodes start, all at once, and serve.
    pub(crate) fn start(&mut self, machines: &[MachineId]) -> String {
        self.boot(machines);
        self.until(|runner| {
            let mut all = machines.iter();
            let serve = all.all(|machine| runner.env.machines[*machine].serves());
            serve.then(|| "started".to_owned())
        })
    }

    /// The processes start, and may take long until they serve.
    pub(crate) fn boot(&mut self, machines: &[MachineId]) -> String {
        self.env.restarts = true;
        for machine in machines.iter().copied() {
            let incarnation = self.env.machines[machine].incarnation;
            self.env.schedule(
                self.env.now,
                Event::Start {
                    machine,
                    incarnation,
                },
            );
        }
        self.until(|runner| {
            let mut all = machines.iter();
            let run = all.all(|machine| runner.env.machines[*machine].runs());
            run.then(String::new)
        });
        for client in [CALLER, OTHER] {
            if self.env.machines.len() == 1 || self.has_lost(client, machines) {
                clients::restart(&mut self.env, client, true);
            }
        }
        "it runs".to_owned()
    }

    pub(crate) fn sleep(&mut self, ms: u64) -> String {
        let end = self.env.now + ms * MILLISECOND;
        self.env.set_timer::<Ending>(end);
        let slept = |runner: &mut Runner| (runner.env.now >= end).then(|| "slept".to_owned());
        let output = self.until_at_most(ms * MILLISECOND + SECOND, slept);
        output.unwrap_or_else(|| "nothing will ever happen again".to_owned())
    }

    /// The next of these operations fails.
    pub(crate) fn fail(&mut self, machine: MachineId, target: Target) -> String {
        let output = format!("the next {target} will fail");
        self.env.machines[machine].failing = Some(Failing {
            target,
            passes: 0,
            error: DiskError::Failed,
        });
        output
    }

    /// The next creation of this file fails with a full disk.
    pub(crate) fn no_space(&mut self, machine: MachineId, what: String) -> String {
        let output = format!("{what} will fail with a full disk");
        self.env.machines[machine].failing = Some(Failing {
            target: Target { what, root: None },
            passes: 0,
            error: DiskError::Full,
        });
        output
    }

    /// The next of these operations takes a second.
    pub(crate) fn hold(&mut self, machine: MachineId, target: Target) -> String {
        let output = format!("{target} will take a second");
        self.env.machines[machine].held = Some(Held::briefly(target));
        output
    }

    pub(crate) fn slow_work(&mut self, machine: MachineId) -> String {
        self.env.machines[machine].starved_until = self.env.now + SECOND;
        "jobs are slow for a second".to_owned()
    }

    pub(crate) fn memory(&mut self, machine: MachineId, hot_bytes: u64) -> String {
        self.env.machines[machine].set_hot_bytes(hot_bytes);
        "from the next start on".to_owned()
    }

    pub(crate) fn read_cache(&mut self, machine: MachineId, cold_bytes: u64) -> String {
        self.env.machines[machine].set_cold_bytes(cold_bytes);
        "from the next start on".to_owned()
    }

    /// Treats every batch as a large one, from the next start on.
    pub(crate) fn bypass_journal(&mut self, machine: MachineId) -> String {
        self.env.machines[machine].bypass_journal();
        "from the next start on".to_owned()
    }

    /// Until a metadata transaction has begun for good, and has not ended.
    pub(crate) fn transaction(&mut self, machine: MachineId) -> String {
        self.until(|runner| {
            let open = runner.env.machines[machine]
                .node()?
                .image()
                .in_transaction();
            open.then(|| "a transaction is open".to_owned())
        })
    }

    pub(crate) fn batches(&mut self, machine: MachineId, records: usize) -> String {
        self.env.machines[machine].set_metadata_records(records);
        "from the next start on".to_owned()
    }

    /// Flips a bit of the byte at `at` in the first sealed segment of a log. With `is_cached`, the page cache hides that.
    pub(crate) fn corrupt(
        &mut self,
        machine: MachineId,
        dir: &str,
        at: usize,
        is_cached: bool,
    ) -> String {
        let disk = &mut self.env.machines[machine].disk;
        let mut logs = disk.list(0, &[dir]).unwrap_or_default();
        logs.retain(|name| name.ends_with(".log"));
        if logs.len() < 2 {
            return "no segment is sealed".to_owned();
        }
        match is_cached {
            true => disk.corrupt_behind_cache(0, &[dir], &logs[0], at),
            false => disk.corrupt(0, &[dir], &logs[0], at),
        }
        format!("{} has rotted", logs[0])
    }

    pub(crate) fn contended(&mut self, machine: MachineId) -> String {
        self.env.machines[machine].disk.set_contended();
        self.env.machines[machine].contended_until = u64::MAX / 2;
        "nothing grows, whatever is freed".to_owned()
    }

    pub(crate) fn stall(&mut self, machine: MachineId, stall: Option<Stall>) -> String {
        self.env.resume_disk(machine);
        self.env.machines[machine].stall = stall;
        match stall {
            Some(Stall {
                blocks_syncs: true, ..
            }) => "syncs block",
            Some(_) => "writes block",
            None => "resumed",
        }
        .to_owned()
    }

    pub(crate) fn full(&mut self, machine: MachineId, full: bool) -> String {
        let machine = &mut self.env.machines[machine];
        machine.disk.set_full(full);
        machine.contended_until = machine.contended_until.min(self.env.now);
        match full {
            true => "nothing grows".to_owned(),
            false => "there is room".to_owned(),
        }
    }
}

/// The clients of a scenario are its callers.
fn caller(client: &mut dyn Client) -> &mut Caller {
    client
        .downcast_mut()
        .expect("the clients of a script are its callers")
}
