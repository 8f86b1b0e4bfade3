//! The scenario steps that destroy metadata: deleted files of the metadata log, and the loss of the only controller's disk.
//!
//! That controller then begins a second history, which the checkers would rightly report. So only the checks of a node itself remain, and
//! the scenario shows what the brokers do with the last replicas of the first history.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::check::image::METADATA_LOG;
use crate::check::{Invariant, quorum};
use crate::machine::Machine;
use crate::net::MachineId;
use crate::world::World;

/// The brokers, since the controller lost its disk.
#[derive(Debug)]
pub(in crate::world) struct LostMetadata(BTreeMap<MachineId, Survivor>);

#[derive(Debug)]
struct Survivor {
    /// Its metadata log at the time of the loss.
    batches: Vec<Bytes>,
    /// How often it has rejected the controller since the last report.
    exits: u32,
}

impl World {
    /// Deletes a file in `__cluster_metadata-0` of machines that are down.
    pub(crate) fn script_remove_file(&mut self, name: &str, machines: &[MachineId]) -> String {
        for at in machines {
            let machine = &mut self.machines[*at];
            if machine.runs() {
                return format!("node {} is running", at + 1);
            }
            if !machine.disk.remove(0, METADATA_LOG, name) {
                return format!("node {} has no {name}", at + 1);
            }
        }
        "removed".to_owned()
    }

    /// Describes each broker's metadata log since the loss, and how often the broker has exited since the last report.
    pub(crate) fn script_survivors(&mut self) -> String {
        let Some(LostMetadata(survivors)) = &mut self.injector.lost_metadata else {
            return "the only controller has not lost its disk".to_owned();
        };
        let lines = survivors.iter_mut().map(|(at, survivor)| {
            let now = batches(&self.machines[*at]);
            let log = match now.strip_prefix(survivor.batches.as_slice()) {
                Some([]) => "unchanged",
                Some(_) => "extended",
                None => "overwritten",
            };
            let exits = match std::mem::take(&mut survivor.exits) {
                0 => "never",
                1 => "once",
                _ => "repeatedly",
            };
            format!("node {}: metadata log {log}, exited {exits}", at + 1)
        });
        Vec::from_iter(lines).join("\n")
    }

    /// The disks of `victim` are about to be destroyed.
    pub(super) fn note_lost_metadata(&mut self, victim: MachineId) {
        let others = || (0..self.machines.len()).filter(|at| *at != victim);
        if others().any(|at| self.machines[at].roles().controller) {
            return;
        }
        let survivors = others().map(|at| {
            let batches = batches(&self.machines[at]);
            (at, Survivor { batches, exits: 0 })
        });
        self.injector.lost_metadata = Some(LostMetadata(survivors.collect()));
    }

    /// Is this exit a broker's rejection of a controller that has lost its disk? Counts it if so.
    pub(in crate::world) fn expects_exit(&mut self, machine: MachineId, message: &str) -> bool {
        let lost = self.injector.lost_metadata.as_mut();
        let survivor = lost.and_then(|LostMetadata(survivors)| survivors.get_mut(&machine));
        let survivor = survivor.filter(|_| message.contains("lacks records that were committed"));
        survivor.map(|survivor| survivor.exits += 1).is_some()
    }

    /// Drops a violation that the second history explains.
    pub(in crate::world) fn excuse_lost_metadata(&mut self) {
        if self.injector.lost_metadata.is_some() && !self.queue.is_spinning() {
            self.checker
                .retain_violation(&[Invariant::NodeInvariant, Invariant::Boundary]);
        }
    }
}

fn batches(machine: &Machine) -> Vec<Bytes> {
    let views = quorum::log(&machine.disk).into_iter();
    views.map(|view| view.bytes).collect()
}
