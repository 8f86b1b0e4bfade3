//! The faults of the plan, carried out.

use trialog_core::ids::{ConnId, PartitionIndex};
use trialog_core::io::{DiskError, Input};
use trialog_core::node::Node;

use super::node::newest;
use super::{Event, Stage, World};
use crate::check::{About, TopicState, Tp};
use crate::choice::Subsystem;
use crate::client::{MILLISECOND, SECOND, number_in};
use crate::disk::KINDS;
use crate::faults::{Fault, lasts};
use crate::machine::{Failing, Machine, Target};
use crate::net::{ClientId, MachineId, Outcome, Party, Way};

/// A graceful stop must come within so many nanoseconds.
const STOP_WITHIN: u64 = 30 * SECOND;
/// So many seconds a machine may stay down for new disks: its session ends sooner.
const NEW_DISKS_WITHIN: u32 = 15;

impl World {
    pub(super) fn inject(&mut self, machine: MachineId, fault: Fault) {
        if self.stage != Stage::Safety {
            return;
        }
        if fault == Fault::PowerCut && self.slows_first(machine) {
            return;
        }
        if matches!(fault, Fault::PowerCut | Fault::ProcessCrash) {
            if !self.lies_in_wait(machine, fault) {
                self.die(machine, fault);
            }
            return;
        }
        let lasting = lasts(&mut self.choices, fault);
        let struck = &mut self.machines[machine];
        match fault {
            Fault::ProcessCrash | Fault::PowerCut => {}
            Fault::CleanRestart => {
                if struck.runs() && !struck.stopping {
                    self.ask_to_stop(machine);
                }
            }
            Fault::Pause => {
                if self.machines[machine].runs() {
                    self.fault_of(machine, About::Node, || {
                        format!("pause for {} ms", lasting / MILLISECOND)
                    });
                    self.machines[machine].paused_until = self.now + lasting;
                    self.count(fault.name());
                }
            }
            Fault::Clog => {
                let client = self.some_client(fault);
                let shape = self.choices.below(2, Subsystem::FaultShape, 100);
                let towards = if shape == 0 { "nodes" } else { "it" };
                self.fault(About::Client(client), || {
                    format!(
                        "traffic of client {client} towards {towards} stalls for {} ms",
                        lasting / MILLISECOND
                    )
                });
                for machine in 0..self.machines.len() {
                    let out = Way {
                        from: Party::Client(client),
                        to: Party::Node(machine),
                    };
                    let way = if shape == 0 { out } else { out.turned() };
                    self.net.clog(way, self.now + lasting);
                }
                self.count(fault.name());
            }
            Fault::Reset => {
                let open: Vec<ConnId> = self.net.open(false).collect();
                let nth = self
                    .choices
                    .below(open.len() as u64, Subsystem::FaultShape, 101);
                if let Some(conn) = open.get(usize::try_from(nth).unwrap_or(0)).copied() {
                    let client = self.client_of(conn);
                    let whom = client.map_or(About::Conn(conn), About::Client);
                    let name = client.map(|client| self.clients[client].name());
                    self.fault(whom, || {
                        format!("reset of {conn:?} {}", name.unwrap_or_default())
                    });
                    let mut out = Outcome::default();
                    self.net.reset(self.now, conn, &mut self.choices, &mut out);
                    self.came_of(out);
                    self.count(fault.name());
                }
            }
            Fault::ClientVanishes => {
                let client = self.some_client(fault);
                let name = self.clients[client].name();
                self.fault(About::Client(client), || format!("{name} vanishes"));
                if self.conns[client].iter().any(Option::is_some) {
                    self.count(fault.name());
                }
                let ((), acts) = self.with_client(client, |client, cx| client.restart(cx));
                self.act(client, acts, true);
                self.wake_client(client, 0);
            }
            Fault::ClockJump => {
                let off = self.choices.below(1_200_000, Subsystem::FaultShape, 102);
                let off = i64::try_from(off).unwrap_or(0) - 600_000;
                self.fault_of(machine, About::Node, || {
                    format!("the wall clock is set to be {off} ms off")
                });
                self.machines[machine].clock.set(off);
                self.checker.clock_is_set();
                self.count(fault.name());
            }
            Fault::SlowDisk => {
                self.fault_of(machine, About::Node, || {
                    format!("slow disk for {} ms", lasting / MILLISECOND)
                });
                self.machines[machine].slow_until = self.now + lasting;
            }
            Fault::Rot | Fault::LatentError | Fault::MisdirectedWrite => self.decay(machine, fault),
            Fault::LatentErrorBeside | Fault::RotBeside => self.decay_beside(machine, fault),
            Fault::LatentErrorOfNode | Fault::RotOfNode => self.spoil_node(machine, fault, lasting),
            Fault::DeathInTruncation => self.awaits_truncation = true,
            Fault::RotOfNumber => self.rot_number(machine),
            Fault::LaterBatch => self.swaps_batch = true,
            Fault::SlowWork => {
                self.fault_of(machine, About::Node, || {
                    format!("slow worker jobs for {} ms", lasting / MILLISECOND)
                });
                self.machines[machine].starved_until = self.now + lasting;
            }
            Fault::DiskError => {
                self.break_disk(machine, lasting);
                self.operator_in(machine, lasting);
            }
            Fault::DiskFull => {
                self.fill_disk(machine, lasting);
                self.operator_in(machine, lasting);
            }
            Fault::LinkClog => self.clog_link(machine, lasting),
            Fault::SlowConnect => self.slow_connect(machine, lasting),
            Fault::SlowLink => self.slow_link(machine, lasting),
            Fault::DistantRestart => self.restart_far_away(machine, lasting),
            Fault::LinkReset => self.reset_link(),
            Fault::Isolation => self.isolate(machine, lasting),
            Fault::PowerCuts => self.cut_powers(machine),
            Fault::WorstMajority => self.undermines = true,
            Fault::LateExpansion => self.delays_expansion = true,
            Fault::TwoElections => self.begin_two_elections(),
            Fault::DisksWiped | Fault::DisksRestored | Fault::DisksRolledBack => {
                self.plan_disaster(machine, fault);
            }
            Fault::ClonedBroker => self.register_clone(machine),
            Fault::DuplicateLog => self.duplicate_log(machine),
            Fault::UnreadableLeftover => self.leftovers.interrupts_deletion = true,
            Fault::DisksReplaced => {
                struck.new_disks = NEW_DISKS_WITHIN;
                self.die(machine, Fault::PowerCut);
            }
        }
    }

    /// The process is killed, or the power of its machine fails, whatever runs there.
    pub(super) fn die(&mut self, machine: MachineId, death: Fault) {
        let alive = match death {
            Fault::PowerCut => self.machines[machine].is_powered(),
            _ => self.machines[machine].runs(),
        };
        if self.stage == Stage::Safety && alive {
            let lasting = lasts(&mut self.choices, death);
            self.end_process(machine, death, lasting);
        }
    }

    /// An operation will fail: of two log directories mostly one of the second, without which the node goes on. The disk may be full
    /// meanwhile, or what follows the failure slow; the node may be asked to stop about then, or be starting.
    fn break_disk(&mut self, machine: MachineId, lasting: u64) {
        let kind = self.choices.pick(&KINDS, Subsystem::FaultShape, 103);
        let second = self.choices.below(8, Subsystem::FaultShape, 111) > 0;
        let target = Target {
            what: kind.to_owned(),
            root: (second && self.machines[machine].disk.roots() > 1).then_some(1),
        };
        self.fault_of(machine, About::Node, || format!("the next {target} fails"));
        let stops = self.choices.below(3, Subsystem::FaultShape, 112) == 0;
        let starts = self.choices.below(4, Subsystem::FaultShape, 114) == 0;
        if starts && self.machines[machine].runs() {
            self.end_process(machine, Fault::ProcessCrash, 100 * MILLISECOND);
        }
        let passes = match self.machines[machine].runs() {
            true => 0,
            false => self.choices.below(40, Subsystem::FaultShape, 115),
        };
        self.machines[machine].failing = Some(Failing {
            target,
            passes,
            error: DiskError::Failed,
            then: stops.then_some(Fault::CleanRestart),
        });
        if self.choices.below(4, Subsystem::FaultShape, 113) == 0 {
            self.fill_disk(machine, lasting);
        }
        if self.choices.below(2, Subsystem::FaultShape, 116) == 0 {
            self.machines[machine].starved_until = self.now + lasting;
        }
    }

    fn fill_disk(&mut self, machine: MachineId, lasting: u64) {
        self.fault_of(machine, About::Node, || {
            format!("the disk is full for {} ms", lasting / MILLISECOND)
        });
        let disk = &mut self.machines[machine].disk;
        match self.choices.below(4, Subsystem::FaultShape, 110) {
            0 => disk.set_contended(),
            // What comes first has room, and what was asked for with it has not.
            1 => {
                let left = self.choices.below(4000, Subsystem::FaultShape, 117);
                disk.set_room(Some(left));
            }
            _ => disk.set_full(true),
        }
        // What is promised as soon as there is room again must outlast this, too.
        if self.choices.below(3, Subsystem::FaultShape, 118) == 0 {
            let after = self.choices.below(SECOND, Subsystem::FaultShape, 119);
            let at = self.now + lasting + after;
            self.schedule(at, Event::Death(machine, Fault::PowerCut));
        }
    }

    /// Some power cuts come while the disk is slow, and much is not synced yet: then it becomes slow now, and they come soon.
    fn slows_first(&mut self, machine: MachineId) -> bool {
        let slow = self.machines[machine].slow_until > self.now;
        if slow || self.choices.below(3, Subsystem::FaultShape, 104) > 0 {
            return false;
        }
        let soon = self
            .choices
            .between(50 * MILLISECOND, 2 * SECOND, Subsystem::FaultShape, 105);
        self.machines[machine].slow_until = self.now + soon + MILLISECOND;
        self.fault_of(machine, About::Node, || {
            "slow disk until the power is cut".to_owned()
        });
        self.schedule(self.now + soon, Event::Death(machine, Fault::PowerCut));
        true
    }

    /// Root and directory of the log of every partition, while the node serves, and when it has just stopped.
    pub(super) fn partitions(
        &self,
        machine: MachineId,
    ) -> impl Iterator<Item = (usize, String, Tp)> {
        let disk = &self.machines[machine].disk;
        (0..disk.roots()).flat_map(move |root| {
            let dirs = disk.list(root, &[]).unwrap_or_default();
            dirs.into_iter().filter_map(move |dir| {
                let tp = self.partition_in(machine, root, &dir)?;
                Some((root, dir, tp))
            })
        })
    }

    /// The partition whose log a directory is. Where a log directory failed, a deleted topic may have left one of the same name.
    fn partition_in(&self, machine: MachineId, root: usize, dir: &str) -> Option<Tp> {
        let (name, index) = dir.rsplit_once('-')?;
        let topic = self.checker.newest_of_name(number_in(name)?)?;
        let exists = self.checker.topic(topic) == Some(TopicState::Exists);
        let is_whole = |node: &&Node| node.is_ready() || self.machines[machine].halted;
        let store = self.machines[machine].node().filter(is_whole)?.store();
        // The directory of a deleted topic may be there until its node hears of that.
        let id = newest(&self.machines)?.topics.id(name)?;
        let disk = &self.machines[machine].disk;
        let metadata = disk.content(root, &[dir], "partition.metadata")?;
        let index = index.parse().ok()?;
        // A replica that moved away and back while a log directory had failed leaves an old copy there, which the broker sets aside.
        let used = store
            .find(id, PartitionIndex(index))
            .and_then(|log| store.view(log));
        let is_used = used.is_none_or(|view| view.dir == root);
        (exists && is_used && metadata.ends_with(id.to_string().as_bytes()))
            .then_some(Tp { topic, index })
    }

    pub(super) fn operator_in(&mut self, machine: MachineId, delay: u64) {
        let life = self.machines[machine].life;
        self.schedule(self.now + delay, Event::Operator { machine, life });
    }

    /// The machine that a fault of the plan will strike.
    pub(super) fn some_machine(&mut self, fault: Fault) -> MachineId {
        let many = self.machines.len() as u64;
        let nth = self
            .choices
            .below(many, Subsystem::FaultShape, 300 + fault as u64);
        usize::try_from(nth).unwrap_or(0)
    }

    pub(super) fn some_client(&mut self, fault: Fault) -> ClientId {
        let many = self.clients.len() as u64;
        let nth = self
            .choices
            .below(many, Subsystem::FaultShape, 200 + fault as u64);
        usize::try_from(nth).unwrap_or(0)
    }

    pub(super) fn ask_to_stop(&mut self, machine: MachineId) {
        self.fault_of(machine, About::Node, || "shutdown is requested".to_owned());
        self.machines[machine].stopping = true;
        let life = self.machines[machine].life;
        let paused = self.machines[machine].paused_until.saturating_sub(self.now);
        self.schedule(
            self.now + STOP_WITHIN + paused,
            Event::StopDeadline { machine, life },
        );
        self.step(machine, Input::Shutdown);
    }

    /// The process ends now and starts again after `delay`.
    pub(super) fn end_process(&mut self, machine: MachineId, fault: Fault, delay: u64) {
        let name = fault.name();
        self.count(name);
        let power_cut = fault == Fault::PowerCut;
        let Machine { disk, choices, .. } = &mut self.machines[machine];
        if power_cut {
            let loss = disk.power_cut(choices, self.cut);
            self.checker.power_failed(machine);
            self.fault_of(machine, About::Node, || loss.to_string());
            for (what, count) in [
                ("lost-write", loss.lost),
                ("torn-write", loss.torn),
                ("reordered-write", loss.reordered),
                ("lost-entry", loss.entries),
            ] {
                if count > 0 {
                    *self.faults.entry(what).or_default() += count;
                }
            }
        } else {
            self.fault_of(machine, About::Node, || match fault {
                Fault::CleanRestart => format!("{name}: the process has shut down"),
                _ => format!("{name}: the process is killed"),
            });
            self.machines[machine].disk.crash(&mut self.choices);
            self.checker.process_crashed(machine);
            self.note_of(machine, || format!("FAULT {name}"));
        }
        self.trace_of_end(machine);
        self.machines[machine].end_process(power_cut);
        if power_cut {
            self.replicas
                .power_failed(machine, &self.machines, &mut self.checker);
        }
        let mut out = Outcome::default();
        self.net
            .process_ended(self.now, machine, power_cut, &mut self.choices, &mut out);
        self.came_of(out);
        let life = self.machines[machine].life;
        if self.restarts {
            self.schedule(self.now + delay, Event::Start { machine, life });
        }
    }
}
