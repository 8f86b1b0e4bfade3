//! The environment of a simulated cluster: time and the event queue, the machines, and the network.
//!
//! It steps the nodes and carries out their effects. Clients and checkers belong to its [`Host`].
//! It knows the actors only as [`Actor`]s, and never decides when a fault occurs.
#![forbid(unsafe_code)]

mod actor;
mod batches;
mod host;
pub mod inject;
mod network;
mod node;
pub mod plan;
mod process;
mod queue;
mod sasl;
pub mod store;
mod trace;
mod view;

use std::collections::BTreeMap;

use trialog_base::io::{Effects, Input};
use trialog_base::work;
use trialog_core::mark::Mark;
use trialog_sim_base::choice::Choices;
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::disk::PowerLoss;
use trialog_sim_base::hash::RollingHash;
use trialog_sim_base::net::{MachineId, Net};
use trialog_sim_base::text::plain;
use trialog_sim_base::{Invariant, Subject};
use trialog_sim_machine::Machine;
use trialog_sim_tracer::Tracer;

use actor::Actors;
pub use actor::{Actor, Hook, Signal};
pub use host::{Host, Speed};
pub use queue::{Event, Queue, SPIN_LIMIT};
pub use view::{CHAIN, LINK_LATENCY, newest};

/// The phase that a run is in.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(
    missing_docs,
    reason = "each field is a time at which the phase begins or ends"
)]
pub enum Stage {
    /// Timed faults are injected.
    #[default]
    Safety,
    /// The cluster must recover and fail over under load.
    Liveness,
    /// Clients continue until the run has enough operations to count.
    FaultFree { until: u64 },
    /// Clients finish their pending requests.
    Drain { since: u64 },
    /// A new consumer reads everything.
    LastRead { since: u64 },
    /// The final checks are done.
    Over,
}

/// The environment in which the actors run.
#[derive(Clone, Debug)]
pub struct Env<H: Host> {
    /// Keys every random choice.
    pub seed: u64,
    /// Simulated time, in nanoseconds.
    pub now: u64,
    /// The current phase.
    pub stage: Stage,
    /// The scheduled events.
    pub queue: Queue,
    /// The random choices of the network and the clients.
    pub choices: Choices,
    /// One machine for each node.
    pub machines: Vec<Machine>,
    /// The first so many machines are brokers.
    pub brokers: usize,
    /// There are several machines.
    pub is_cluster: bool,
    /// Controller listeners need a login.
    pub has_sasl: bool,
    /// How much unsynced data a power loss takes. Only scenarios change it.
    pub power_loss: PowerLoss,
    /// Does a process that ends start again by itself?
    pub restarts: bool,
    /// The links and connections.
    pub net: Net,
    /// The rack of each machine; empty without racks.
    pub racks: Vec<usize>,
    /// The clients and the observers of the cluster.
    pub host: H,
    /// How often the nodes have reached each rare branch.
    pub marks: BTreeMap<Mark, u64>,
    /// How often each kind of fault, or consequence of one, took effect.
    pub fault_counts: BTreeMap<&'static str, u64>,
    actors: Actors<H>,
    roll: RollingHash,
    /// The completions that a stalled disk holds back, each with the time that it takes once the disk resumes.
    blocked: Vec<(MachineId, u64, Event)>,
    /// A buffer that all steps reuse.
    effects: Effects,
    tracer: Option<Box<Tracer>>,
}

impl<H: Host> Env<H> {
    /// Machines that are about to start. The actors have no timers yet.
    pub fn new(
        seed: u64,
        machines: Vec<Machine>,
        net: Net,
        host: H,
        actors: Vec<Box<dyn Actor<H>>>,
    ) -> Self {
        let mut env = Env {
            seed,
            now: 0,
            stage: Stage::default(),
            queue: Queue::default(),
            choices: Choices::new(seed),
            brokers: machines
                .iter()
                .filter(|machine| machine.roles().broker)
                .count(),
            is_cluster: machines.len() > 1,
            has_sasl: false,
            power_loss: PowerLoss::Drawn,
            restarts: true,
            machines,
            net,
            racks: Vec::new(),
            host,
            marks: BTreeMap::new(),
            fault_counts: BTreeMap::new(),
            actors: Actors::new(actors),
            roll: RollingHash::new(),
            blocked: Vec::new(),
            effects: Effects::default(),
            tracer: None,
        };
        for machine in 0..env.machines.len() {
            env.schedule(
                0,
                Event::Start {
                    machine,
                    incarnation: 0,
                },
            );
        }
        env
    }

    /// The hash of every event, input and effect so far.
    pub fn hash(&self) -> u64 {
        self.roll.value()
    }

    /// Adds the bytes that a client sends to the hash.
    pub fn add_to_hash(&mut self, bytes: &[u8]) {
        self.roll.bytes(bytes);
    }

    /// A fault of this kind, or a consequence of one, has taken effect.
    pub fn count(&mut self, name: &'static str) {
        *self.fault_counts.entry(name).or_default() += 1;
    }

    /// Schedules an event, for now at the earliest.
    pub fn schedule(&mut self, at: u64, event: Event) {
        self.queue.push(at.max(self.now), event);
    }

    /// Handles the next event; false if there is none.
    pub fn advance(&mut self) -> bool {
        let Some((at, event)) = self.queue.pop() else {
            return false;
        };
        self.handle(at, event);
        true
    }

    /// Advances the time to `at`, and dispatches the event unless its process is paused.
    pub fn handle(&mut self, at: u64, event: Event) {
        if self.queue.is_spinning() {
            let due = (1..).zip(&self.machines).filter_map(|(id, machine)| {
                let (wakes_at, _) = machine.next_wakeup()?;
                (wakes_at <= at).then_some(id)
            });
            let due: Vec<usize> = due.collect();
            let message = format!(
                "livelock: simulated time does not advance, and the nodes {} have a timer that is due",
                plain(&due)
            );
            return self
                .host
                .violate_of(Subject::World, Invariant::Progress, message);
        }
        H::on_time(self, at);
        self.now = at;
        self.roll.word(at);
        match event
            .process()
            .map(|machine| self.machines[machine].paused_until)
        {
            Some(paused_until) if paused_until > at => self.schedule(paused_until, event),
            _ => self.dispatch(event),
        }
    }

    /// Handles an event now.
    pub fn dispatch(&mut self, event: Event) {
        match event {
            Event::Start {
                machine,
                incarnation,
            } => {
                if incarnation == self.machines[machine].incarnation
                    && !self.machines[machine].runs()
                {
                    let mut is_held = false;
                    self.signal(
                        machine,
                        Signal::Starting {
                            is_held: &mut is_held,
                        },
                    );
                    match is_held {
                        true => self.schedule(
                            self.now + SECOND,
                            Event::Start {
                                machine,
                                incarnation,
                            },
                        ),
                        false => self.start(machine),
                    }
                }
            }
            Event::Disk {
                machine,
                incarnation,
                op,
                token,
                error,
            } => {
                if incarnation == self.machines[machine].incarnation {
                    self.disk_done(machine, op, token, error);
                }
            }
            Event::Completed {
                machine,
                incarnation,
                input,
            } => {
                if incarnation == self.machines[machine].incarnation {
                    self.step_node(machine, *input);
                }
            }
            Event::Worked {
                machine,
                incarnation,
                token,
                job,
            } => {
                if incarnation == self.machines[machine].incarnation {
                    let result = work::run(*job);
                    self.step_node(machine, Input::Worked { token, result });
                }
            }
            Event::Wakeup {
                machine,
                incarnation,
                at,
            } => {
                let woken = &mut self.machines[machine];
                if incarnation == woken.incarnation && woken.wakeup == Some(at) {
                    woken.wakeup = None;
                    match woken.next_wakeup() {
                        Some(_) if woken.batch_end.take().is_some() => {
                            self.step_node(machine, Input::EndBatch)
                        }
                        Some((wants, _)) if wants <= self.now => {
                            woken.chunk = None;
                            self.step_node(machine, Input::Wakeup);
                        }
                        Some(_) | None => self.schedule_wakeup(machine),
                    }
                }
            }
            Event::Net(_, event) => self.net_event(event),
            Event::Client { client, at } => H::on_client_timer(self, client, at),
            Event::Repair {
                machine,
                incarnation,
            } => self.repair_disk(machine, incarnation, 100 * MILLISECOND),
            Event::StopDeadline {
                machine,
                incarnation,
            } => self.check_stopped(machine, incarnation),
            Event::Timer(actor) => self.run_timer(actor),
        }
    }

    /// Starts a machine's process now.
    pub fn start(&mut self, machine: MachineId) {
        self.machines[machine].start(self.now);
        self.net.process_started(machine);
        self.step_node(machine, Input::Start);
    }
}
