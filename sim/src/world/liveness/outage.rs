//! Faults that last until the rest of the cluster has taken over.

use super::Liveness;
use crate::check::About;
use crate::choice::Subsystem;
use crate::client::{MILLISECOND, SECOND};
use crate::faults::Fault;
use crate::net::MachineId;
use crate::world::links::way;
use crate::world::node::newest;
use crate::world::{Event, World};

/// Longer than any phase, in nanoseconds.
const INDEFINITELY: u64 = 36_000 * SECOND;
/// The latency that is added to each link of a slow node, in nanoseconds.
pub(super) const SLOW_LINK: u64 = 20 * MILLISECOND;

/// What happens to the victims of a phase.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outage {
    /// The process is killed, so its connections are reset.
    Killed,
    /// The machine is off, so its connections hang.
    PoweredOff,
    /// Clients reach the node, but other nodes do not.
    Isolated,
    /// The disk and the links to other nodes are slow.
    Slow,
    /// The disk is full, and the node can use its reserve.
    DiskFull,
    /// The disk is full, and another process takes all space that the node frees.
    ReserveGone,
    /// The operator stops the node cleanly.
    Stopped,
    /// The machine loses power and boots at once. A recovery follows directly.
    Rebooted,
}

impl Outage {
    /// Every cluster seed draws one of these.
    pub(super) const FAILURES: [Outage; 6] = [
        Outage::Killed,
        Outage::PoweredOff,
        Outage::Isolated,
        Outage::Slow,
        Outage::DiskFull,
        Outage::ReserveGone,
    ];

    /// Its name among the faults of a report.
    pub(super) fn name(self) -> &'static str {
        match self {
            Outage::Killed => "lasting-crash",
            Outage::PoweredOff => "lasting-power-cut",
            Outage::Isolated => "lasting-isolation",
            Outage::Slow => "lasting-slowness",
            Outage::DiskFull => "lasting-disk-full",
            Outage::ReserveGone => "lasting-reserve-gone",
            Outage::Stopped => "lasting-stop",
            Outage::Rebooted => "quick-reboot",
        }
    }

    /// Do the other nodes lose contact with a victim?
    pub(super) fn removes_node(self) -> bool {
        !matches!(
            self,
            Outage::Slow | Outage::DiskFull | Outage::ReserveGone | Outage::Rebooted
        )
    }
}

impl World {
    /// Injects an outage. Returns the one that took effect, and its victims.
    pub(super) fn begin_outage(&mut self, drawn: Outage) -> (Outage, Vec<MachineId>) {
        // Without directory ids in the metadata (KIP-858) a broker cannot report a full disk.
        let mut brokers = newest(&self.machines)
            .into_iter()
            .flat_map(|image| image.brokers.values());
        let lacks_ids = brokers.any(|broker| broker.log_dirs.is_empty());
        let outage = match drawn {
            Outage::DiskFull | Outage::ReserveGone if lacks_ids => Outage::Killed,
            _ => drawn,
        };
        let victims = self.draw_victims(outage);
        self.restarts = !outage.removes_node();
        for &victim in &victims {
            self.fault_of(victim, About::Node, || format!("{} begins", outage.name()));
            self.count(outage.name());
            match outage {
                Outage::Killed => self.end_process(victim, Fault::ProcessCrash, 0),
                Outage::PoweredOff | Outage::Rebooted => {
                    self.end_process(victim, Fault::PowerCut, 0)
                }
                Outage::Isolated => self.isolate(victim, INDEFINITELY),
                Outage::Slow => self.slow_down(victim),
                Outage::DiskFull => self.machines[victim].disk.set_full(true),
                Outage::ReserveGone => self.machines[victim].disk.set_contended(),
                Outage::Stopped => {
                    self.expect_handover(victim);
                    self.ask_to_stop(victim);
                }
            }
        }
        (outage, victims)
    }

    /// Repairs the victims and the network. Only nodes that are down start again.
    pub(super) fn end_outage(&mut self, state: &Liveness) {
        self.restarts = true;
        self.repair(false);
        for &machine in &state.victims {
            self.fault_of(machine, About::Node, || "the lasting fault ends".to_owned());
            let life = self.machines[machine].life;
            self.schedule(self.now, Event::Start { machine, life });
        }
    }

    /// One or two machines whose loss leaves a broker and a majority of the voters. Prefers the active controller and the busiest leader.
    fn draw_victims(&mut self, outage: Outage) -> Vec<MachineId> {
        let count = match outage {
            Outage::Stopped => 1,
            _ => 1 + self.choices.below(2, Subsystem::Swarm, 702),
        };
        let active = self.active_controller().map(|(machine, _)| machine);
        // After the random faults, one broker often leads nearly all replicated partitions.
        let busiest = (0..self.brokers).max_by_key(|broker| {
            let node = self.machines[*broker].node();
            let replicas = node.into_iter().flat_map(|node| node.partitions().iter());
            replicas
                .filter(|replica| replica.leads() && replica.assignment().isr.len() > 1)
                .count()
        });
        let preferred = self.choices.pick(
            &[active, active, busiest, busiest, None],
            Subsystem::Swarm,
            703,
        );
        let mut victims = Vec::new();
        for _ in 0..count {
            let all = 0..self.machines.len();
            let voters = all
                .clone()
                .filter(|machine| self.machines[*machine].roles().controller);
            let is_spare = |candidate: &MachineId| {
                let stays =
                    |machine: &MachineId| machine != candidate && !victims.contains(machine);
                !victims.contains(candidate)
                    && (0..self.brokers).any(|broker| stays(&broker))
                    && 2 * voters.clone().filter(stays).count() > voters.clone().count()
            };
            let spare: Vec<MachineId> = all.filter(is_spare).collect();
            match preferred.filter(|machine| spare.contains(machine)) {
                Some(machine) => victims.push(machine),
                None if spare.is_empty() => break,
                None => victims.push(self.choices.pick(&spare, Subsystem::Swarm, 704)),
            }
        }
        victims
    }

    fn slow_down(&mut self, victim: MachineId) {
        let until = self.now + INDEFINITELY;
        self.machines[victim].slow_until = until;
        for other in (0..self.machines.len()).filter(|other| *other != victim) {
            self.net.slow(way(victim, other), until, SLOW_LINK);
            self.net.slow(way(other, victim), until, SLOW_LINK);
            self.cuts_off([victim, other], until);
        }
    }
}
