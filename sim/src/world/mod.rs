//! The world of one run: a heap of events ordered by time and sequence, and everything that they happen to.
//!
//! Owns simulated time and the order of events; its parts carry out the effects of the node, let clients act, strike with
//! faults, and bring the run to its end. The hash rolls over every event, every input and every effect. Decides nothing that is not a keyed choice.

mod ambush;
mod api_probes;
mod clients;
mod cloned;
mod coordinators;
mod decay;
mod disasters;
mod distant;
mod ending;
mod failover;
mod handover;
mod inject;
mod leadership;
mod leftovers;
mod links;
mod liveness;
mod node;
mod replaced;
mod scenario;
mod slow_connect;
mod trace;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::ops::Range;

use trialog_core::ids::{ConnId, Offset, PartitionIndex, Uuid};
use trialog_core::io::{DiskError, Effects, Input, Token};
use trialog_core::mark::Mark;
use trialog_core::mutant::Mutant;
use trialog_core::work::{self, Job};

use crate::Options;
use crate::capture::Incarnation;
use crate::check::cluster::ClusterChecker;
use crate::check::coordinator::Coordinators;
use crate::check::fencing::Fencing;
use crate::check::quorum::Quorum;
use crate::check::replicas::Replicas;
use crate::check::{Checker, Invariant, Tp, image, offsets_log, stored};
use crate::choice::{Choices, Subsystem};
use crate::client::{Client, MILLISECOND, SECOND, topic_name};
use crate::disk::{Cut, OpId};
use crate::faults::{Fault, Swarm};
use crate::hash::Roll;
use crate::machine::{self, Features, Machine, Seat};
use crate::net::{ClientId, MachineId, Net, NetEvent, Party};
use crate::report::{Report, Verdict};
use crate::trace::Tale;
use crate::workload::{Workload, topology};

/// Events at one instant beyond which the node is said to spin.
const SPIN_LIMIT: u32 = 200_000;

/// One thing that will happen.
#[derive(Clone, Debug)]
enum Event {
    /// The process starts.
    Start { machine: MachineId, life: u64 },
    /// A disk operation completes, or fails after so many bytes.
    Disk {
        machine: MachineId,
        life: u64,
        op: OpId,
        token: Token,
        error: Option<(DiskError, u64)>,
    },
    /// A job of work is done.
    Worked {
        machine: MachineId,
        life: u64,
        token: Token,
        job: Box<Job>,
    },
    /// The node's own time has come.
    Wakeup {
        machine: MachineId,
        life: u64,
        at: u64,
    },
    /// The network; who takes part.
    Net(Party, NetEvent),
    /// A client's own time has come.
    Client { client: ClientId, at: u64 },
    /// A fault strikes a machine.
    Fault(MachineId, Fault),
    /// A death strikes a machine now, whatever it waited for.
    Death(MachineId, Fault),
    /// A disk that was full or failed is well again, and an operator restarts the node.
    Operator { machine: MachineId, life: u64 },
    /// A graceful stop must have ended.
    StopDeadline { machine: MachineId, life: u64 },
    /// Everything is judged.
    Audit,
    /// The next API probe is due.
    ApiProbe,
    /// The faults are over.
    Heal,
    /// Have all clients come to rest?
    Look,
}

#[derive(Debug)]
struct Scheduled {
    at: u64,
    sequence: u64,
    event: Event,
}

impl PartialEq for Scheduled {
    fn eq(&self, other: &Scheduled) -> bool {
        self.sequence == other.sequence
    }
}
impl Eq for Scheduled {}
impl PartialOrd for Scheduled {
    fn partial_cmp(&self, other: &Scheduled) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}
impl Ord for Scheduled {
    fn cmp(&self, other: &Scheduled) -> std::cmp::Ordering {
        // One wide number compares without a branch.
        let key = |own: &Scheduled| u128::from(own.at) << 64 | u128::from(own.sequence);
        key(self).cmp(&key(other))
    }
}

/// Where a run stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// Faults strike.
    Safety,
    /// The cluster must recover and fail over under load.
    Liveness,
    /// They are over, and clients have done too little for the run to count: they go on for a while.
    Calm { until: u64 },
    /// They are over: clients finish what they began.
    Drain { deadline: u64 },
    /// A fresh consumer reads everything.
    LastRead { deadline: u64 },
    /// Judged.
    Over,
}

/// One run in progress.
#[derive(Debug)]
pub(crate) struct World {
    now: u64,
    sequence: u64,
    heap: BinaryHeap<Reverse<Scheduled>>,
    events: u64,
    at_this_instant: u32,
    roll: Roll,
    choices: Choices,
    net: Net,
    clients: Vec<Client>,
    wakes: Vec<u64>,
    /// The connections of each client.
    conns: Vec<[Option<ConnId>; 2]>,
    /// The machine that each client connected to last.
    doors: Vec<MachineId>,
    machines: Vec<Machine>,
    checker: Checker,
    quorum: Quorum,
    replicas: Replicas,
    compares_replicas: bool,
    fencing: Fencing,
    disasters: disasters::Disasters,
    leftovers: leftovers::Leftovers,
    cluster: ClusterChecker,
    api_probes: api_probes::ApiProbes,
    coordinators: Coordinators,
    /// So many machines, from the first on, are brokers.
    brokers: usize,
    /// Do the nodes vote in one quorum?
    is_cluster: bool,
    /// How far the newest image of the metadata went that any node served from.
    newest: Offset,
    leadership: leadership::Told,
    stage: Stage,
    liveness: Option<liveness::Liveness>,
    handovers: handover::Handovers,
    /// The fault that restarts all nodes once the clients have finished.
    last_restart: Option<Fault>,
    effects: Effects,
    faults: BTreeMap<&'static str, u64>,
    marks: BTreeMap<Mark, u64>,
    log: Option<Vec<String>>,
    /// The story of a violation that is known from a former run.
    trace: Option<Box<Tale>>,
    /// What power cuts take; drawn, but in scripts.
    cut: Cut,
    /// A process that ended starts again by itself; not always in scripts.
    restarts: bool,
    /// A death that waits for its moment.
    ambush: Option<ambush::Ambush>,
    /// The next node that truncates a segment will die.
    awaits_truncation: bool,
    /// The next change of the metadata will be heard of by too few.
    undermines: bool,
    /// The next request to expand an ISR will reach the controller late.
    delays_expansion: bool,
    /// A machine that will be cut off as soon as it leads this partition.
    heir: Option<(MachineId, Uuid, PartitionIndex)>,
    /// The next batch that a leader sends to a follower will be of a later epoch.
    swaps_batch: bool,
    /// A member of a group will die when all clients have come to rest.
    loses_member: bool,
    /// A controller that stays down when the faults are over.
    gone: Option<MachineId>,
    /// Kinds of change that the disk was asked for, each with the kind of file.
    operations: BTreeMap<u64, (&'static str, String)>,
}

impl World {
    /// The world of `seed` before anything has happened.
    pub(crate) fn new(seed: u64, options: &Options) -> World {
        let (brokers, voters) = Swarm::roles(&mut Choices::new(seed), options.nodes);
        World::of_voters(seed, options, brokers, |_| voters.clone())
    }

    /// As [`World::new`], where the first machines are the `brokers`, and each node votes with those that `voters` names for its machine.
    fn of_voters(
        seed: u64,
        options: &Options,
        brokers: usize,
        voters: impl Fn(MachineId) -> Range<MachineId>,
    ) -> World {
        let mut choices = Choices::new(seed);
        let mut own: Vec<Choices> = (0..options.nodes)
            .map(|machine| Choices::of_machine(seed, machine))
            .collect();
        let mut checker = Checker::new();
        let duration = options.duration_ms * MILLISECOND;
        let swarm = Swarm::draw(&mut choices, &mut own, duration);
        let workload = Workload::draw(&mut choices, &mut checker, &swarm, brokers);
        let links = (0..workload.clients.len() as u64)
            .map(|client| Swarm::link(&mut choices, client))
            .collect();
        // A node goes on without the second log directory, but not without the first one.
        let fails = |(_, fault): &(u64, Fault)| *fault == Fault::DiskError;
        let log_dirs = match swarm.plan.iter().any(fails) {
            true => choices.pick(&[1, 2, 2, 2], Subsystem::Workload, 130),
            false => choices.pick(&[1, 1, 1, 2], Subsystem::Workload, 130),
        };
        let names = machine::names(options.nodes);
        let properties =
            topology::node_properties(&mut choices, &workload.properties, options.nodes);
        let machines = own.into_iter().zip(&swarm.hardware).enumerate();
        let machines = machines.map(|(place, (own, hardware))| {
            let seat = Seat {
                place,
                names: &names,
                voters: voters(place),
                is_broker: place < brokers,
            };
            Machine::new(
                &seat,
                &properties[place],
                workload.sizes,
                log_dirs,
                *hardware,
                options.mutant,
                own,
            )
        });
        let machines = machines.collect();
        let mut net = Net::new(names, links);
        for other in 1..options.nodes {
            for one in 0..other {
                let link = Swarm::link_between(&mut choices, [one, other]);
                net.join([one, other], link);
            }
        }
        let clients = workload.clients;
        let mut world = World::assemble(choices, checker, machines, net, clients, options.keep_log);
        world.is_cluster = options.nodes > 1 && voters(0) == voters(1);
        world.brokers = brokers;
        world.compares_replicas = true;
        world.loses_member =
            !swarm.plan.is_empty() && world.choices.below(6, Subsystem::Swarm, 95) == 0;
        world.quorum.set_observers(voters(0).start);
        if world.is_cluster {
            // Clusters that come from Apache Kafka 3.9 have no eligible leader replicas, those from 3.6 no directory ids either.
            let features: Features = match world.choices.below(8, Subsystem::Workload, 133) {
                0 if log_dirs == 1 => &[("metadata.version", 14), ("group.version", 1)],
                0 | 1 => &[("metadata.version", 21), ("group.version", 1)],
                _ => &[],
            };
            for machine in &mut world.machines {
                machine.format(features);
            }
        }
        if options.probes {
            world.machines.iter_mut().for_each(Machine::probe);
        }
        for machine in 0..world.machines.len() {
            for (name, value) in world.machines[machine].properties().clone() {
                world.note_of(machine, || format!("{name}={value}"));
            }
        }
        for (at, fault) in swarm.plan {
            let machine = world.some_machine(fault);
            world.schedule(at, Event::Fault(machine, fault));
        }
        world.schedule(duration, Event::Heal);
        world.schedule(5 * SECOND, Event::Audit);
        world.plan_api_probes();
        world
    }

    fn assemble(
        choices: Choices,
        checker: Checker,
        machines: Vec<Machine>,
        net: Net,
        clients: Vec<Client>,
        keep_log: bool,
    ) -> World {
        let mut world = World {
            now: 0,
            sequence: 0,
            heap: BinaryHeap::new(),
            events: 0,
            at_this_instant: 0,
            roll: Roll::new(),
            choices,
            net,
            wakes: vec![u64::MAX; clients.len()],
            conns: vec![[None; 2]; clients.len()],
            doors: vec![0; clients.len()],
            clients,
            brokers: machines.len(),
            machines,
            replicas: Replicas::default(),
            compares_replicas: false,
            fencing: Fencing::default(),
            disasters: disasters::Disasters::default(),
            leftovers: leftovers::Leftovers::default(),
            cluster: ClusterChecker::default(),
            api_probes: api_probes::ApiProbes::default(),
            coordinators: Coordinators::default(),
            checker,
            quorum: Quorum::default(),
            is_cluster: false,
            newest: Offset(-1),
            leadership: leadership::Told::new(),
            stage: Stage::Safety,
            liveness: None,
            handovers: handover::Handovers::default(),
            last_restart: None,
            effects: Effects::default(),
            faults: BTreeMap::new(),
            marks: BTreeMap::new(),
            log: keep_log.then(Vec::new),
            trace: None,
            cut: Cut::Drawn,
            restarts: true,
            ambush: None,
            awaits_truncation: false,
            undermines: false,
            delays_expansion: false,
            heir: None,
            swaps_batch: false,
            loses_member: false,
            gone: None,
            operations: BTreeMap::new(),
        };
        for machine in 0..world.machines.len() {
            world.schedule(0, Event::Start { machine, life: 0 });
        }
        for client in 0..world.clients.len() {
            world.wake_client(client, MILLISECOND);
        }
        world
    }

    /// Runs to the end and reports.
    pub(crate) fn run(mut self, seed: u64) -> Report {
        self.go();
        self.report(seed)
    }

    /// Runs to the end and returns the inputs of all nodes.
    pub(crate) fn capture(mut self) -> Vec<Incarnation> {
        for machine in &mut self.machines {
            machine.captured = Some(Vec::new());
        }
        self.go();
        let machines = self.machines.into_iter();
        machines
            .filter_map(|machine| machine.captured)
            .flatten()
            .collect()
    }

    fn go(&mut self) {
        while self.stage != Stage::Over && self.checker.violation().is_none() {
            if !self.happen() {
                self.checker.violate(
                    Invariant::Progress,
                    "deadlock: no event is scheduled".to_owned(),
                );
            }
        }
        self.run_disaster();
    }

    fn report(mut self, seed: u64) -> Report {
        let violation = self.checker.violation().cloned();
        if let Some(violation) = &violation {
            let (name, message) = (violation.invariant.name(), violation.message.clone());
            self.note(|| format!("VIOLATED {name}: {message}"));
        }
        let mutants = || self.machines.iter().map(Machine::mutants);
        let is_reached = |mutant: &Mutant| mutants().any(|own| own.has_reached(*mutant));
        let mut report = Report {
            seed,
            hash: self.roll.value(),
            events: self.events,
            operations: self.checker.operations(),
            simulated_ms: self.now / MILLISECOND,
            faults: self.faults,
            marks: self.marks,
            coverage: self.cluster.coverage().clone(),
            mattered: mutants().map(|own| own.mattered()).sum(),
            reached: Mutant::ALL.into_iter().filter(is_reached).collect(),
            live: self.stage == Stage::Over,
            verdict: Verdict::Violated,
            violation,
            log: self.log.unwrap_or_default(),
        };
        if report.violation.is_none() {
            report.verdict = match report.lacking().is_empty() {
                true => Verdict::Passed,
                false => Verdict::Inconclusive,
            };
        }
        report
    }

    fn schedule(&mut self, at: u64, event: Event) {
        self.sequence += 1;
        self.heap.push(Reverse(Scheduled {
            at: at.max(self.now),
            sequence: self.sequence,
            event,
        }));
    }

    fn note(&mut self, line: impl FnOnce() -> String) {
        if let Some(log) = &mut self.log {
            let (seconds, nanos) = (self.now / SECOND, self.now % SECOND);
            log.push(format!("{seconds:>4}.{nanos:09} {}", line()));
        }
    }

    /// A line about one machine; where there is no other one, it needs no name.
    fn note_of(&mut self, machine: MachineId, line: impl FnOnce() -> String) {
        match self.machines.len() {
            1 => self.note(line),
            _ => self.note(|| format!("[{}] {}", machine + 1, line())),
        }
    }

    fn count(&mut self, fault: &'static str) {
        *self.faults.entry(fault).or_default() += 1;
    }

    /// The next event; false if there is none.
    fn happen(&mut self) -> bool {
        let Some(Reverse(next)) = self.heap.pop() else {
            return false;
        };
        self.at_this_instant = match next.at == self.now {
            true => self.at_this_instant + 1,
            false => 0,
        };
        if self.at_this_instant > SPIN_LIMIT {
            let wants: Vec<_> = self.machines.iter().map(Machine::wants).collect();
            self.checker.violate(
                Invariant::Progress,
                format!(
                    "livelock: simulated time does not advance; the nodes' timers are {wants:?}"
                ),
            );
            return true;
        }
        self.now = next.at;
        self.checker.at(self.now);
        self.events += 1;
        self.roll.word(next.at);
        let paused_until =
            needs(&next.event).map_or(0, |machine| self.machines[machine].paused_until);
        if paused_until > self.now {
            self.schedule(paused_until, next.event);
            return true;
        }
        self.dispatch(next.event);
        true
    }

    fn dispatch(&mut self, event: Event) {
        match event {
            Event::Start { machine, life } => {
                if life == self.machines[machine].life && !self.machines[machine].runs() {
                    match self.replace_disks(machine) {
                        true => self.schedule(self.now + SECOND, Event::Start { machine, life }),
                        false => self.start(machine),
                    }
                }
            }
            Event::Disk {
                machine,
                life,
                op,
                token,
                error,
            } => {
                if life == self.machines[machine].life {
                    self.disk_done(machine, op, token, error);
                }
            }
            Event::Worked {
                machine,
                life,
                token,
                job,
            } => {
                if life == self.machines[machine].life {
                    let facts = work::run(*job);
                    self.step(machine, Input::Worked { token, facts });
                }
            }
            Event::Wakeup { machine, life, at } => {
                let woken = &mut self.machines[machine];
                if life == woken.life && woken.wakeup == Some(at) {
                    woken.wakeup = None;
                    match woken.wants() {
                        Some((wants, _)) if wants <= self.now => {
                            woken.piece = None;
                            self.step(machine, Input::Wakeup);
                        }
                        Some(_) | None => self.schedule_wakeup(machine),
                    }
                }
            }
            Event::Net(_, event) => self.net_event(event),
            Event::Client { client, at } => {
                if self.wakes[client] == at {
                    self.wakes[client] = u64::MAX;
                    if self.clients[client].next_wake() <= self.now {
                        self.client(client, None);
                    } else {
                        self.wake_client(client, 0);
                    }
                }
            }
            Event::Fault(machine, fault) => self.inject(machine, fault),
            Event::Death(machine, fault) => self.die(machine, fault),
            Event::Operator { machine, life } => {
                let mended = &mut self.machines[machine];
                mended.disk.set_full(false);
                mended.disk.mend();
                mended.failing = None;
                // Who has asked it to stop waits for that.
                let runs = mended.runs() && !mended.stopping;
                if life == mended.life && runs && mended.hurt {
                    self.end_process(machine, Fault::ProcessCrash, 100 * MILLISECOND);
                }
            }
            Event::StopDeadline { machine, life } => {
                let asked = &self.machines[machine];
                if life == asked.life && asked.stopping {
                    self.checker.violate(
                        Invariant::Progress,
                        "the node has not stopped 30 seconds after the shutdown request".to_owned(),
                    );
                }
            }
            Event::ApiProbe => self.run_api_probe(),
            Event::Audit => {
                self.audit();
                self.schedule(self.now + 5 * SECOND, Event::Audit);
            }
            Event::Heal => self.heal(),
            Event::Look => self.look(),
        }
    }

    /// Judges everything that is known, what is on the disks, and the images and groups of the nodes against their logs.
    fn audit(&mut self) {
        self.checker.audit();
        for machine in 0..self.machines.len() {
            self.audit_machine(machine);
        }
        if self.is_cluster {
            let disks = self.machines.iter().map(|machine| &machine.disk);
            let disks: Vec<_> = disks.collect();
            self.quorum.audit(&disks, &mut self.checker);
            self.replicas.audit(&self.machines, &mut self.checker);
            self.fencing.audit(&self.machines, &mut self.checker);
            self.cluster.audit(&self.machines, &mut self.checker);
        }
    }

    fn audit_machine(&mut self, machine: MachineId) {
        self.audit_disk(machine);
        self.audit_derived(machine, false);
        let Some(node) = self.machines[machine].node().filter(|node| node.is_ready()) else {
            return;
        };
        let disk = &self.machines[machine].disk;
        // In the end every disk has everything.
        let lags = self.is_cluster && !matches!(self.stage, Stage::LastRead { .. });
        let differs = image::equals_replay(disk, node.image(), lags)
            .and_then(|()| offsets_log::equals_replay(disk, node));
        if let Err((about, difference)) = differs {
            self.checker
                .violate_of(about, Invariant::Replay, difference);
        }
        // The node of a follower may not have heard yet of what another one has answered.
        if self.machines.len() == 1 || node.image().offset >= self.newest {
            self.checker
                .audit_topics(&node::sight(&self.machines, machine, node));
        }
        self.audit_due(machine);
    }

    fn audit_disk(&mut self, machine: MachineId) {
        let (disk, checker) = (&self.machines[machine].disk, &self.checker);
        let damage = self.partitions(machine).find_map(|(root, dir, tp)| {
            if checker.is_rotten_on(machine, tp) {
                return None;
            }
            let deletable = match checker.retains(tp) {
                true => i64::MAX,
                false => checker.kept_from(tp),
            };
            let promised = match checker.is_copied(tp) && !self.is_in_sync(machine, tp) {
                true => 0,
                false => checker.promised_end(tp),
            };
            let damage = stored::is_whole(disk, root, &dir, deletable, promised).err();
            Some((tp, damage?))
        });
        if let Some((tp, damage)) = damage {
            self.checker.violate_of(tp, Invariant::Damaged, damage);
        }
    }

    /// Must the machine have everything that was promised of a partition with several replicas? Only if the newest metadata that any node served from
    /// says so.
    fn is_in_sync(&self, machine: MachineId, tp: Tp) -> bool {
        let image = node::newest(&self.machines).filter(|image| image.offset >= self.newest);
        let topic = image.and_then(|image| image.topics.by_name(&topic_name(tp.topic)));
        let partition = topic.and_then(|topic| topic.partitions.get(&tp.index));
        let id = i32::try_from(machine + 1).unwrap_or(0);
        partition.is_some_and(|partition| partition.isr.contains(&id))
    }

    fn start(&mut self, machine: MachineId) {
        self.install_duplicate(machine);
        self.note_of(machine, || "start".to_owned());
        self.machines[machine].start(self.now);
        self.net.process_started(machine);
        self.step(machine, Input::Start);
    }
}

/// The machine whose process must take part in an event.
fn needs(event: &Event) -> Option<MachineId> {
    match event {
        Event::Disk { machine, .. }
        | Event::Worked { machine, .. }
        | Event::Wakeup { machine, .. }
        | Event::Net(Party::Node(machine), _)
        | Event::Fault(machine, Fault::CleanRestart) => Some(*machine),
        Event::Net(Party::Client(_), _)
        | Event::Fault(..)
        | Event::Start { .. }
        | Event::Client { .. }
        | Event::Death(..)
        | Event::Operator { .. }
        | Event::StopDeadline { .. }
        | Event::Audit
        | Event::ApiProbe
        | Event::Heal
        | Event::Look => None,
    }
}

#[cfg(test)]
mod tests;
