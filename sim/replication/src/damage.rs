//! The actions in which all nodes lose power, and the files of one broker are damaged. They keep within
//! the guarantee for one damaged broker, so no fault follows until that broker has caught up.

use std::ops::Range;

use trialog_sim_base::Invariant;
use trialog_sim_base::clock::{EPOCH_MS, MILLISECOND, SECOND};
use trialog_sim_base::damage::{Cell, Damage, Extent, How, Kind, Outcome, Snapshot};
use trialog_sim_base::faults::Fault;
use trialog_sim_base::net::MachineId;
use trialog_sim_base::records::{self, Outgoing, RecordId};
use trialog_sim_env::newest;
use trialog_sim_machine::node_id;
use trialog_sim_model::stored;
use trialog_sim_trace::Injection;
use trialog_wire::wire::batch::Compression;

use crate::actions::FAULT_MAX;
use crate::restarts::LATENESS;
use crate::world::{World, topic_partition};

/// A leader gives up a handover that could complete after this time.
const HANDOVER_TIMEOUT: u64 = 30 * SECOND;

impl World {
    /// The leader's disk returns to an older state. The other brokers may return much later, in any
    /// order. The empty target of a move returns at once.
    pub fn damage_broker(&mut self, _: MachineId) -> Option<()> {
        // A voter would lose metadata too, and a dead broker is a second loss.
        (self.setup.cluster.controllers == 1 && self.lasting.dead.is_empty()).then_some(())?;
        let (victim, follower) = self.restore_isr()?;
        self.recover()?;
        let older = self.env.machines[victim].disk.snapshot(0);
        if self.draws.one_in(2) {
            self.shrink_isr(victim, follower)?;
        }
        self.commit_batch()?;
        let logs = self.protected_logs(victim)?;
        let is_late = self.draws.one_in(2);
        let target = is_late.then(|| self.start_stalled_move(victim)).flatten();
        self.crash_all(Fault::PowerCut, |world, node| {
            if node == victim || Some(node) == target {
                return MILLISECOND;
            }
            let is_last = is_late && world.draws.one_in(2);
            let lateness = (u64::from(is_late) + u64::from(is_last)) * LATENESS;
            lateness + world.draws.pick(&[SECOND / 10, 5 * SECOND / 2, FAULT_MAX])
        });
        self.roll_back(victim, &older, &logs)?;
        if is_late {
            self.run_for(LATENESS - SECOND);
            self.produce();
            self.run_for(LATENESS);
        }
        self.await_catch_up()
    }

    /// A follower's disk returns to an older state. It is the first witness of the restarted leader,
    /// which knows of later commits.
    pub fn roll_back_witness(&mut self, _: MachineId) -> Option<()> {
        let (leader, victim) = self.prepare_damage()?;
        let older = self.env.machines[victim].disk.snapshot(0);
        self.commit_batch()?;
        // The leader may store its high watermark meanwhile.
        self.run_for(3 * SECOND / 2);
        let logs = self.protected_logs(victim)?;
        self.crash_all(Fault::PowerCut, |_, node| match node {
            _ if node == leader => MILLISECOND,
            _ if node == victim => FAULT_MAX,
            _ => 2 * FAULT_MAX,
        });
        self.roll_back(victim, &older, &logs)?;
        self.await_catch_up()
    }

    /// The leader's disk returns to an older state, and all its witnesses are late. Either that disk is
    /// full when they return, or an operator has ended the wait, and one of them must take over.
    pub fn delay_witnesses(&mut self, _: MachineId) -> Option<()> {
        (!self.setup.heals).then_some(())?;
        let (victim, witness) = self.prepare_damage()?;
        let is_pair = self.draws.one_in(3);
        if is_pair {
            self.reduce_to_pair(victim, witness)?;
        }
        let older = self.env.machines[victim].disk.snapshot(0);
        self.commit_batch()?;
        let logs = self.protected_logs(victim)?;
        self.crash_all(Fault::PowerCut, |_, node| {
            if node == victim {
                MILLISECOND
            } else {
                LATENESS
            }
        });
        self.roll_back(victim, &older, &logs)?;
        let is_read_only =
            |world: &World| world.replica(victim).is_some_and(|it| it.is_read_only());
        if self.run_until(LATENESS - SECOND, is_read_only).is_some() {
            if !is_pair && self.draws.one_in(3) {
                self.inject(Fault::DiskFull, victim, LATENESS);
                self.run_for(LATENESS);
            } else {
                self.disturb_handover(victim, is_pair);
            }
        }
        self.await_catch_up()
    }

    /// Ends the wait of the read-only `leader`. When it hands over to a late witness, the controller may
    /// fail for long, or the leader of a pair may take a write.
    fn disturb_handover(&mut self, leader: MachineId, is_pair: bool) -> Option<()> {
        // With a replica that is no witness, the leader could commit other records.
        let state = self.state()?;
        (state.elr.len() + 1 == state.replicas.len()).then_some(())?;
        self.elect_uncleanly(leader)?;
        let successor = self.run_to(LATENESS, |world| world.replica(leader)?.successor())?;
        let controller = self.env.active_controller()?.0;
        if is_pair && self.draws.one_in(2) {
            self.block(leader, controller, SECOND);
            self.produce_without_acks(leader)?;
            self.run_for(SECOND);
        } else if self.draws.one_in(3) {
            self.run_until(FAULT_MAX, |world| {
                let node = world.env.machines[leader].node();
                node.is_some_and(|node| node.image().is_unfenced(successor.0))
            })?;
            let downtime = HANDOVER_TIMEOUT + 2 * FAULT_MAX;
            self.inject(Fault::ProcessCrash, controller, downtime);
        }
        Some(())
    }

    fn produce_without_acks(&mut self, broker: MachineId) -> Option<()> {
        let record = Outgoing {
            id: RecordId {
                producer: u32::MAX,
                nth: 0,
            },
            timestamp: EPOCH_MS,
            len: 0,
        };
        let batch = records::batch(&[record], None, Compression::None);
        self.send_records(broker, 0, batch)
    }

    /// A closed segment of the leader is removed by hand, and that broker returns before its witnesses.
    pub fn remove_segment(&mut self, _: MachineId) -> Option<()> {
        self.prepare_damage()?;
        self.commit_batch()?;
        let base = self.commit_segment()?;
        self.recover()?;
        let (victim, tp) = (self.leader()?, topic_partition(self.partition));
        self.protected_logs(victim)?;
        let log = self.env.host.model.label(tp);
        let offsets = self.log(victim).map(|log| log.log_start.0..log.end.0)?;
        // The segments are written back by then, so the journal does not restore the removed one.
        self.run_for(SECOND);
        let lateness = self.draws.pick(&[FAULT_MAX, FAULT_MAX, LATENESS]);
        self.crash_all(Fault::PowerCut, |_, node| {
            if node == victim {
                MILLISECOND
            } else {
                lateness
            }
        });
        let cell = Cell {
            kind: Kind::Segment,
            how: How::Matched,
        };
        let files = self.env.machines[victim].disk.snapshot(0);
        let folder = format!("{log}/");
        let oldest =
            (files.targets(cell, &files).into_iter()).find(|it| it.starts_with(&folder))?;
        let later = format!("{folder}{:020}.log", base.0);
        let path = self.draws.pick(&[oldest, later.as_str()]);
        // Without its length marker, the loss of a segment looks like retention.
        let extent = Extent { depth: 1, byte: 0 };
        (files.contains(path)
            && files.damage(cell, path, extent, &files).outcome == Outcome::Reported)
            .then_some(())?;
        let damage = self.damage_disk(victim, cell, &files, |target| target == path)?;
        self.env.host.model.note_damage(victim, &log, &damage);
        self.await_catch_up()?;
        self.env.host.model.repair_started(victim, &log);
        self.env.host.model.complete_repair(victim, &log);
        self.check_segments(&log, offsets)
    }

    /// Each replica must have all records at `offsets` that no request has deleted.
    fn check_segments(&mut self, log: &str, offsets: Range<i64>) -> Option<()> {
        let kept_from = self.env.host.records.kept_from(self.partition);
        let (start, end) = (kept_from.max(offsets.start), offsets.end);
        for broker in self.followers().into_iter().chain([self.leader()?]) {
            let disk = &self.env.machines[broker].disk;
            if let Err(problem) = stored::is_intact(disk, 0, log, start, end, false) {
                let message = format!(
                    "only one replica had lost a segment, but broker {} is in the ISR without its records: {problem}",
                    node_id(broker)
                );
                let tp = topic_partition(self.partition);
                self.env.host.model.violate_of(tp, Invariant::Lost, message);
            }
        }
        Some(())
    }

    /// A partition's directory is removed from a broker, which must then register as unclean.
    pub fn remove_log(&mut self, _: MachineId) -> Option<()> {
        let (leader, follower) = self.prepare_damage()?;
        self.commit_batch()?;
        let victim = self.draws.pick(&[leader, follower]);
        self.protected_logs(victim)?;
        let (id, tp) = (node_id(victim), topic_partition(self.partition));
        let incarnation = |world: &World| {
            let broker = newest(&world.env.machines)?.brokers.get(&id)?;
            Some((broker.broker_epoch, broker.incarnation_id))
        };
        let before = incarnation(self)?;
        self.crash_all(Fault::PowerCut, |_, node| {
            if node == victim {
                MILLISECOND
            } else {
                FAULT_MAX
            }
        });
        let cell = Cell {
            kind: Kind::PartitionFolder,
            how: How::Missing,
        };
        let log = self.env.host.model.label(tp);
        let is_log = |path: &str| path.strip_suffix('/') == Some(&log);
        let damage = self.damage_disk(victim, cell, &Snapshot::default(), is_log)?;
        self.env.host.model.note_damage(victim, &log, &damage);
        self.run_until(LATENESS, |world| incarnation(world) > Some(before));
        if incarnation(self) > Some(before) && self.state()?.elr.contains(&id) {
            let message = format!(
                "{log}: broker {id} is still in the ELR after its registration, although it has lost that log"
            );
            self.env.host.model.violate_of(tp, Invariant::Isr, message);
        }
        self.await_catch_up()
    }

    /// As [`World::prepare_outage`], if no broker is a voter and no replica is corrupt.
    pub fn prepare_damage(&mut self) -> Option<(MachineId, MachineId)> {
        let replicas = self.env.host.model.replicas();
        let is_intact = (0..self.env.brokers).all(|at| !replicas.has_corrupt_replica(at));
        (self.setup.cluster.controllers == 1 && is_intact).then_some(())?;
        self.prepare_outage()
    }

    /// The names of all logs, if each must survive damage to the files of `victim`.
    pub fn protected_logs(&self, victim: MachineId) -> Option<Vec<String>> {
        let host = &self.env.host;
        let logs = Vec::from_iter(
            (0..self.setup.partitions).map(|index| host.model.label(topic_partition(index))),
        );
        let is_protected = |log: &String| host.protection.is_protected(victim, log, &host.model);
        logs.iter().all(is_protected).then_some(logs)
    }

    fn roll_back(&mut self, victim: MachineId, older: &Snapshot, logs: &[String]) -> Option<()> {
        let cell = Cell {
            kind: Kind::LogDirectory,
            how: How::Older,
        };
        let damage = self.damage_disk(victim, cell, older, |_| true)?;
        for log in logs {
            self.env.host.model.note_damage(victim, log, &damage);
        }
        Some(())
    }

    /// Damages one of the files or folders of a stopped broker that `is_allowed`.
    pub fn damage_disk(
        &mut self,
        victim: MachineId,
        cell: Cell,
        older: &Snapshot,
        is_allowed: impl Fn(&str) -> bool,
    ) -> Option<Damage> {
        let disk = &mut self.env.machines[victim].disk;
        let files = disk.snapshot(0);
        let path = files.draw_target(cell, older, is_allowed, &mut self.draws)?;
        let damage = files.damage(cell, path, Extent::draw(&mut self.draws), older);
        disk.edit(0, &damage.edits);
        self.env.emit_fault(victim, || Injection::Corruption {
            fault: Fault::FilesDamaged.name(),
            path: format!("/data/0/{path} ({cell})"),
            byte: None,
        });
        Some(damage)
    }

    fn await_catch_up(&mut self) -> Option<()> {
        self.recover()?;
        self.repeat("a damaged replica has not caught up", |world| {
            let model = &mut world.env.host.model;
            model.audit_damaged(&world.env.machines).then_some(())
        })
    }
}
