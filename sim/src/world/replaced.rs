//! A machine that comes back with new disks.
//!
//! Owns the rule that nothing is lost with the old ones: the other machines run, and have every record that was committed.

use trialog_core::node::Node;

use super::World;
use super::node::newest;
use crate::check::About;
use crate::faults::Fault;
use crate::net::MachineId;

impl World {
    /// Puts the new disks into a machine that has no power, if the plan wants that and the others can spare the old ones. True if the machine is to
    /// stay down a second longer for that.
    pub(super) fn replace_disks(&mut self, machine: MachineId) -> bool {
        let patience = std::mem::take(&mut self.machines[machine].new_disks);
        if patience == 0 || !self.is_cluster || self.machines[machine].is_powered() {
            return false;
        }
        if !self.can_spare(machine) {
            self.machines[machine].new_disks = patience - 1;
            return patience > 1;
        }
        self.fault_of(machine, About::Node, || {
            "the disks are replaced and formatted".to_owned()
        });
        self.machines[machine].replace_disks();
        self.count(Fault::DisksReplaced.name());
        false
    }

    /// Does every other machine run, with all metadata that is committed, and does every ISR consist of others? One that is
    /// still taken for alive could be elected with its new disks, when another one dies.
    fn can_spare(&mut self, machine: MachineId) -> bool {
        let disks = self.machines.iter().map(|machine| &machine.disk);
        let disks: Vec<_> = disks.collect();
        self.quorum.audit(&disks, &mut self.checker);
        let others = || {
            let machines = self.machines.iter().enumerate();
            machines.filter(move |(other, _)| *other != machine)
        };
        let is_only_voter = others().all(|(_, other)| !other.roles().controller);
        let all_serve = !is_only_voter
            && others().all(|(_, other)| other.serves() && !other.hurt && !other.stopping);
        let disks: Vec<_> = others().map(|(_, other)| &other.disk).collect();
        let Some(image) = newest(&self.machines).filter(|_| all_serve) else {
            return false;
        };
        let nodes = others().filter_map(|(_, other)| other.node());
        let all_know = nodes.map(Node::image).all(|own| own.offset == image.offset);
        let node = i32::try_from(machine).unwrap_or(0) + 1;
        let mut partitions = image
            .topics
            .iter()
            .flat_map(|topic| topic.partitions.values());
        let all_copied = partitions.all(|own| !own.isr.is_empty() && !own.isr.contains(&node));
        all_know && all_copied && self.quorum.is_held_by_all(&disks)
    }
}
