//! The actions in which an intact leader restarts before its witnesses.

use trialog_sim_base::Invariant;
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::damage::{Cell, How, Kind, Snapshot};
use trialog_sim_base::faults::Fault;
use trialog_sim_base::net::MachineId;
use trialog_sim_env::newest;

use crate::actions::FAULT_MAX;
use crate::world::{World, topic_partition};

/// An elected replica's timeout has passed so long after a restart of all nodes.
pub const LATENESS: u64 = 15 * SECOND;

impl World {
    /// All nodes crash, under any minimum ISR. The leader returns first, and the others in any order.
    pub fn restart_before_witnesses(&mut self, _: MachineId) -> Option<()> {
        let (leader, follower) = self.prepare_outage()?;
        let previous = self.min_isr(newest(&self.env.machines)?);
        let min_isr = self.draws.pick(&[1, 2, 3, 3]);
        self.set_min_isr(min_isr)?;
        match self.draws.below(4) {
            0 => self.shrink_isr(leader, follower)?,
            1 => self.reduce_to_pair(leader, follower)?,
            _ => self.commit_batch()?,
        }
        let are_all_late = self.draws.one_in(2);
        let kind = self
            .draws
            .pick(&[Fault::ProcessCrash, Fault::PowerCut, Fault::PowerCut]);
        self.crash_all(kind, |world, node| {
            if node == leader {
                MILLISECOND
            } else if are_all_late {
                LATENESS
            } else {
                world.draws.pick(&[SECOND / 10, FAULT_MAX, LATENESS])
            }
        });
        self.recover()?;
        self.set_min_isr(previous as u64)
    }

    /// All brokers crash and register as unclean, so the last known leader has no witness. It may
    /// reach only the empty target of a move for a while.
    pub fn restart_all_unclean(&mut self, _: MachineId) -> Option<()> {
        (self.setup.cluster.controllers == 1 && !self.setup.heals).then_some(())?;
        let (leader, _) = self.prepare_outage()?;
        self.commit_batch()?;
        self.protected_logs(leader)?;
        let target = self.start_stalled_move(leader);
        self.crash_all(Fault::ProcessCrash, |_, _| MILLISECOND);
        let cell = Cell {
            kind: Kind::Incarnations,
            how: How::Missing,
        };
        for broker in 0..self.env.brokers {
            self.damage_disk(broker, cell, &Snapshot::default(), |_| true);
            let is_isolated = target.is_some() || self.draws.one_in(2);
            if is_isolated && broker != leader && Some(broker) != target {
                self.block(leader, broker, LATENESS);
            }
        }
        self.run_until(LATENESS, |world| world.leader().is_some());
        self.recover()
    }

    /// The followers crash, and then the leader restarts. It must serve what it had committed, and
    /// lead after an unclean election.
    pub fn restart_alone(&mut self, _: MachineId) -> Option<()> {
        (self.setup.cluster.controllers == 1 && !self.setup.heals).then_some(())?;
        self.restore_isr()?;
        self.recover()?;
        self.commit_batch()?;
        let leader = self.leader()?;
        let kind = self.draws.pick(&[Fault::ProcessCrash, Fault::PowerCut]);
        for follower in self.followers() {
            self.inject(kind, follower, 20 * SECOND);
        }
        self.run_until(FAULT_MAX, |world| {
            (world.replica(leader)).is_some_and(|replica| !replica.has_enough_replicas())
        })?;
        self.run_for(SECOND / 2);
        let committed = self.replica(leader)?.high_watermark();
        let kind = self.draws.pick(&[Fault::CleanRestart, Fault::ProcessCrash]);
        self.inject(kind, leader, MILLISECOND);
        let served = self.run_to(15 * SECOND, |world| {
            let replica = world.replica(leader)?;
            replica.is_read_only().then(|| replica.high_watermark())
        })?;
        let tp = topic_partition(self.partition);
        let (rule, problem) = if served < committed {
            let problem =
                format!("serves the offsets below {served}, although it had committed {committed}");
            (Invariant::Progress.into(), problem)
        } else {
            self.elect_uncleanly(leader)?;
            if self
                .run_until(SECOND, |world| world.leads(leader))
                .is_some()
            {
                return self.recover();
            }
            let problem = "still waits after an unclean election".to_owned();
            (Invariant::Progress.suspected(), problem)
        };
        let model = &mut self.env.host.model;
        let message = format!("{}: its restarted leader {problem}", model.label(tp));
        model.violate_of(tp, rule, message);
        self.recover()
    }

    /// Gets all replicas in sync, if no broker is dead. Returns the leader and a follower.
    pub fn prepare_outage(&mut self) -> Option<(MachineId, MachineId)> {
        (self.lasting.dead.is_empty() && !self.is_importing()).then_some(())?;
        self.restore_isr()?;
        self.recover()?;
        self.leader().zip(self.draws.choose(self.followers()))
    }

    /// All nodes stop at once. A broker returns after its `downtime`, and any other node at once.
    pub fn crash_all(&mut self, kind: Fault, downtime: impl Fn(&mut World, MachineId) -> u64) {
        for node in 0..self.env.machines.len() {
            let downtime = if node < self.env.brokers {
                downtime(self, node)
            } else {
                MILLISECOND
            };
            self.inject(kind, node, downtime);
        }
    }

    pub fn reduce_to_pair(&mut self, leader: MachineId, follower: MachineId) -> Option<()> {
        self.reassign(Some(vec![leader, follower]))?;
        self.run_until(SECOND, |world| world.followers() == [follower])?;
        self.recover()
    }

    /// Starts to move the only partition to a spare broker that cannot fetch. Returns that broker.
    pub fn start_stalled_move(&mut self, leader: MachineId) -> Option<MachineId> {
        (self.setup.partitions == 1 && self.leader() == Some(leader)).then_some(())?;
        let mut replicas = [vec![leader], self.followers()].concat();
        let target = (0..self.env.brokers).find(|broker| !replicas.contains(broker))?;
        self.block(leader, target, SECOND / 2);
        *replicas.last_mut()? = target;
        self.reassign(Some(replicas))?;
        self.run_until(SECOND / 4, |world| world.replica(target).is_some());
        Some(target)
    }
}
