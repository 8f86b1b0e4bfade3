//! The end of a run: the faults are over, clients finish what they began, a fresh consumer reads everything.

use trialog_core::ids::{NodeId, PartitionIndex};

use super::links::FOR_GOOD;
use super::node::{newest, sight};
use super::{Event, Stage, World};
use crate::check::{About, Checks, Invariant, derived, replicas};
use crate::choice::Subsystem;
use crate::client::{Client, MILLISECOND, SECOND};
use crate::faults::{Fault, Swarm};
use crate::net::{MachineId, Outcome};
use crate::report::OPERATIONS_MIN;
use crate::workload::last_reader;

/// After the faults clients must finish what they began within so many nanoseconds, and then a fresh consumer must have read everything
/// within as many.
const PROGRESS_WITHIN: u64 = 60 * SECOND;

/// Clients that have done too little go on for so many nanoseconds at most.
const CALM: u64 = 60 * SECOND;

impl World {
    /// Are the files that are derived from each log as the log is? `stopped`: by a clean stop, after which all are trusted.
    pub(super) fn audit_derived(&mut self, machine: MachineId, stopped: bool) {
        let disk = &self.machines[machine].disk;
        let expiration = self.machines[machine].property("producer.id.expiration.ms");
        let expired = self.machines[machine].clock.now(self.now).wall.0 - expiration;
        let healthy = self.partitions(machine).filter(|(root, _, tp)| {
            !disk.is_given_up(*root)
                && !self.checker.is_rotten_on(machine, *tp)
                && !self.checker.is_mistimed(*tp)
        });
        let mut differences = healthy.filter_map(|(root, dir, tp)| {
            let difference = derived::agrees(disk, (root, &dir), stopped, expired).err();
            let (offset, difference) = difference?;
            Some((offset.map_or(tp.into(), |offset| tp.at(offset)), difference))
        });
        if let Some((about, difference)) = differences.next() {
            drop(differences);
            self.checker
                .violate_of(about, Invariant::Derived, difference);
        }
    }

    /// Is what is past its retention gone, and what is due answered?
    pub(super) fn audit_due(&mut self, machine: MachineId) {
        let dirs: Vec<(usize, String)> = self
            .partitions(machine)
            .map(|(root, dir, _)| (root, dir))
            .collect();
        let Some(node) = self.machines[machine].node() else {
            return;
        };
        let every = self.machines[machine].property("log.retention.check.interval.ms");
        let checks = Checks {
            every: u64::try_from(every)
                .unwrap_or(u64::MAX)
                .saturating_mul(MILLISECOND),
            wall_ms: self.machines[machine].clock.now(self.now).wall.0,
        };
        let sight = sight(&self.machines, machine, node);
        self.checker.audit_waiting(&sight);
        // A log that is offline keeps what it has, and so does the copy of one: its leader tells nobody what is committed.
        let is_open = |dir: &str| {
            let (name, index) = dir.rsplit_once('-')?;
            let topic = node.image().topics.id(name)?;
            let index = PartitionIndex(index.parse().ok()?);
            let own = node.partitions().find(topic, index)?;
            let leader = usize::try_from(own.assignment().leader.0 - 1).ok()?;
            let leader = self.machines.get(leader)?.node()?;
            let led = leader.partitions().find(topic, index)?;
            // Retention stops at the high watermark, which stands still below min.insync.replicas.
            Some(own.is_open() && led.is_open() && led.has_enough_replicas())
        };
        let mut open = dirs.clone();
        open.retain(|(_, dir)| is_open(dir) == Some(true));
        self.checker.audit_retention(&open, checks, &sight);
        self.checker.audit_segments(&dirs, &sight);
        self.checker.audit_flushes(node, &sight);
    }

    /// The random faults end. Only a node whose disk has failed is restarted: a restart would clear whatever is stuck in memory.
    pub(super) fn heal(&mut self) {
        self.note(|| "HEAL: the random faults are over".to_owned());
        let keeps_lost = self.is_cluster && self.choices.below(4, Subsystem::Swarm, 705) == 0;
        self.repair(keeps_lost);
        match self.is_cluster || self.machines.len() == 1 {
            true => self.begin_liveness(),
            false => self.end_liveness(true),
        }
    }

    /// Repairs all machines and links. `keeps_lost`: silently dropped connections stay that way, and only a timeout can end them.
    pub(super) fn repair(&mut self, keeps_lost: bool) {
        for machine in 0..self.machines.len() {
            self.repair_machine(machine);
        }
        let mut out = Outcome::default();
        self.net.unclog(self.now, &mut out);
        for conn in self.net.take_lost() {
            match keeps_lost {
                true => self.net.lose(conn, FOR_GOOD),
                false => self.net.reset(self.now, conn, &mut self.choices, &mut out),
            }
        }
        self.came_of(out);
    }

    fn repair_machine(&mut self, machine: MachineId) {
        let healed = &mut self.machines[machine];
        // A pause that has begun lasts: its events are already scheduled for its end.
        for until in [
            &mut healed.slow_until,
            &mut healed.starved_until,
            &mut healed.cut_off_until,
        ] {
            *until = self.now.min(*until);
        }
        healed.failing = None;
        healed.disk.set_full(false);
        healed.disk.mend();
        if healed.runs() && !healed.stopping && healed.hurt {
            self.end_process(machine, Fault::ProcessCrash, 500 * MILLISECOND);
        }
    }

    /// Most runs restart all nodes once more: usually after the clients have finished, or now, under load, if the nodes have `recovered`.
    pub(super) fn end_liveness(&mut self, recovered: bool) {
        let faults = [
            None,
            Some(Fault::ProcessCrash),
            Some(Fault::PowerCut),
            Some(Fault::PowerCut),
        ];
        self.last_restart = self.choices.pick(&faults, Subsystem::Swarm, 99);
        self.gone = self.spare_controller();
        if let Some(gone) = self.gone {
            self.end_process(gone, Fault::PowerCut, 3600 * SECOND);
        }
        if recovered && self.choices.below(3, Subsystem::Swarm, 706) == 0 {
            self.restart_all();
        }
        self.stage = Stage::Calm {
            until: self.now + CALM,
        };
        self.look();
    }

    fn restart_all(&mut self) {
        let Some(fault) = self.last_restart.take() else {
            return;
        };
        for machine in 0..self.machines.len() {
            if self.machines[machine].runs() && !self.machines[machine].stopping {
                self.end_process(machine, fault, 500 * MILLISECOND);
            }
        }
    }

    /// The bound on progress. Followers that may fetch only one batch at a time need longer to catch up.
    fn progress_within(&self) -> u64 {
        let limits = [
            "replica.fetch.max.bytes",
            "replica.fetch.response.max.bytes",
        ];
        match self.is_cluster
            && limits
                .iter()
                .any(|name| self.machines[0].property(name) <= 1000)
        {
            true => 4 * PROGRESS_WITHIN,
            false => PROGRESS_WITHIN,
        }
    }

    /// The active controller, if the cluster can do without it for good: it is no broker, and two other voters are up to date.
    fn spare_controller(&self) -> Option<MachineId> {
        let voters = self.machines.iter().filter(|own| own.roles().controller);
        let all_vote = voters
            .clone()
            .all(|own| own.serves() && !own.has_new_disks());
        let leads = |at: &MachineId| {
            self.machines[*at]
                .node()
                .is_some_and(|node| node.quorum().is_leading())
        };
        let active = (self.brokers..self.machines.len()).find(leads);
        active.filter(|_| all_vote && voters.count() >= 3)
    }

    /// A machine that should serve by the end, and does not.
    fn down(&self) -> Option<MachineId> {
        (0..self.machines.len()).find(|at| !self.machines[*at].serves() && Some(*at) != self.gone)
    }

    fn wind_down(&mut self) {
        self.note(|| "clients finish their pending requests".to_owned());
        for client in 0..self.clients.len() {
            self.clients[client].wind_down(self.now);
            self.wake_client(client, MILLISECOND);
        }
        self.drain();
    }

    fn drain(&mut self) {
        self.stage = Stage::Drain {
            deadline: self.now + self.progress_within(),
        };
        self.schedule(self.now + 20 * MILLISECOND, Event::Look);
    }

    pub(super) fn look(&mut self) {
        if self.stage == Stage::Liveness {
            return self.check_liveness();
        }
        if let Stage::LastRead { deadline } = self.stage
            && deadline <= self.now
        {
            for client in &mut self.clients {
                client.settle_for_less(&mut self.checker);
            }
        }
        if let Stage::Calm { until } = self.stage {
            if self.checker.operations() >= OPERATIONS_MIN || until <= self.now {
                return self.wind_down();
            }
            self.schedule(self.now + 20 * MILLISECOND, Event::Look);
            return;
        }
        // A cluster serves clients while one of its nodes does not.
        let resting = self
            .clients
            .iter()
            .all(|client| client.rests(&self.checker))
            && self.down().is_none()
            && self.under_replicated().is_none();
        match self.stage {
            Stage::Safety | Stage::Liveness | Stage::Calm { .. } | Stage::Over => {}
            Stage::Drain { .. } if resting && self.loses_member => self.lose_member(),
            Stage::Drain { .. } if resting && self.last_restart.is_some() => {
                self.restart_all();
                self.drain();
            }
            Stage::Drain { .. } if resting => self.read_everything(),
            Stage::LastRead { .. } if resting => {
                self.checker.finish();
                self.audit();
                self.stage = Stage::Over;
            }
            Stage::Drain { deadline } | Stage::LastRead { deadline } => {
                if deadline <= self.now {
                    // What is lost says more than what is late.
                    self.checker.finish();
                    let mut clients = self.clients.iter();
                    let late = clients.position(|client| !client.rests(&self.checker));
                    let who = late
                        .map(|client| &self.clients[client])
                        .map(|client| format!("{} ({})", client.name(), client.waits_for()));
                    let down = self.down();
                    let who = who.or(down.map(|machine| format!("node {}", machine + 1)));
                    let who = who.or(self
                        .under_replicated()
                        .map(|dir| format!("the replication of {dir}")));
                    let stuck = self.under_replicated().filter(|_| down.is_none());
                    let about = stuck.map_or(About::Node, |dir| self.checker.about_dir(&dir, None));
                    self.checker.violate_of(
                        late.map_or(about, About::Client),
                        Invariant::Progress,
                        format!(
                            "in {} seconds without faults {} has not finished{}",
                            self.progress_within() / SECOND,
                            who.unwrap_or_default(),
                            self.unwell()
                        ),
                    );
                }
                self.schedule(self.now + 20 * MILLISECOND, Event::Look);
            }
        }
    }

    /// A member dies while its group is stable, so only its session timeout can free its partitions. A lone node may restart meanwhile.
    fn lose_member(&mut self) {
        self.loses_member = false;
        let is_member = |at: &usize| matches!(self.clients[*at], Client::Member(_));
        let members: Vec<usize> = (0..self.clients.len()).filter(is_member).collect();
        let client = self.choices.pick(&members, Subsystem::Swarm, 94);
        let name = self.clients[client].name();
        self.fault(About::Client(client), || {
            format!("{name} stops permanently")
        });
        self.count("member-dies");
        let ((), acts) = self.with_client(client, |client, cx| {
            if let Client::Member(member) = client {
                member.die(cx);
            }
        });
        self.act(client, acts, true);
        if self.machines.len() == 1 && self.choices.below(2, Subsystem::Swarm, 93) == 0 {
            self.end_process(0, Fault::ProcessCrash, 100 * MILLISECOND);
        }
        self.drain();
    }

    /// A partition of a cluster with a replica that should be in sync by the end, and is not.
    fn under_replicated(&self) -> Option<String> {
        let image = newest(&self.machines).filter(|_| self.is_cluster)?;
        replicas::under_replicated(image, &self.machines, &self.checker)
    }

    /// Partitions that lack a leader or replicas by the newest metadata, for whoever looks for what a client waits for.
    fn unwell(&self) -> String {
        let image = newest(&self.machines);
        let topics = image.into_iter().flat_map(|image| image.topics.iter());
        let partitions = topics.flat_map(|topic| {
            let partitions = topic.partitions.iter();
            partitions.map(move |(index, partition)| (topic, *index, partition))
        });
        let unwell = partitions
            .filter(|(_, _, own)| own.leader == NodeId::NONE || own.isr.len() < own.replicas.len());
        let told = unwell.map(|(topic, index, own)| {
            let leader = usize::try_from(own.leader.0 - 1).ok();
            let node = leader.and_then(|at| self.machines.get(at)?.node());
            let led = node.and_then(|node| node.partitions().find(topic.id, PartitionIndex(index)));
            let committed = led.map(|led| led.high_watermark().0);
            format!(
                "; {}-{index} has leader {}, high watermark {committed:?}, ISR {:?} of {:?}, ELR {:?}",
                topic.name, own.leader, own.isr, own.replicas, own.elr
            )
        });
        let brokers = image.into_iter().flat_map(|image| image.brokers.values());
        let fenced = brokers.filter(|broker| broker.fenced);
        let fenced = fenced.map(|broker| format!("; broker {} is fenced", broker.broker_id));
        told.chain(fenced).collect()
    }

    pub(super) fn read_everything(&mut self) {
        self.note(|| "a fresh consumer reads everything".to_owned());
        self.stage = Stage::LastRead {
            deadline: self.now + self.progress_within(),
        };
        let partitions = self.checker.final_partitions();
        self.add_client(last_reader(partitions));
        self.schedule(self.now + 20 * MILLISECOND, Event::Look);
    }

    pub(super) fn add_client(&mut self, new: Client) {
        let client = self.clients.len();
        self.clients.push(new);
        self.net
            .add_client(Swarm::link(&mut self.choices, client as u64));
        self.wakes.push(u64::MAX);
        self.conns.push([None; 2]);
        self.doors.push(0);
        self.wake_client(client, 0);
    }
}
