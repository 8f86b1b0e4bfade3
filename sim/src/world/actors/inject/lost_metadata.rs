//! The loss of the only controller's disk, which only scenarios cause.
//!
//! That controller then begins a second history, which the checkers would rightly report. So only the checks of a node itself remain, and
//! the scenario shows what the brokers do with the last replicas of the first history.

use std::collections::BTreeMap;

use bytes::Bytes;
use trialog_sim_base::Invariant;
use trialog_sim_base::net::MachineId;
use trialog_sim_check_cluster::quorum;
use trialog_sim_env::{Actor, Hook, Signal};
use trialog_sim_machine::Machine;

use crate::world::host::{Env, Simulation};

/// Observes the brokers after that loss.
#[derive(Clone, Debug, Default)]
pub struct LostMetadata {
    /// Set once the controller has lost its disk.
    survivors: Option<BTreeMap<MachineId, Survivor>>,
}

#[derive(Clone, Debug)]
struct Survivor {
    /// Its metadata log at the time of the loss.
    batches: Vec<Bytes>,
    /// How often it has rejected the controller since the last report.
    exits: u32,
}

impl Actor<Simulation> for LostMetadata {
    fn hooks(&self) -> &'static [Hook] {
        &[Hook::Process]
    }

    /// Counts the exits with which a broker rejects a controller that has lost its disk.
    fn observe(&mut self, _: &mut Env, machine: MachineId, signal: &mut Signal<'_>) {
        if let Signal::Exiting {
            message,
            is_expected,
        } = signal
            && message.contains("lacks records that were committed")
            && let Some(survivor) = self
                .survivors
                .as_mut()
                .and_then(|all| all.get_mut(&machine))
        {
            survivor.exits += 1;
            **is_expected = true;
        }
    }
}

impl LostMetadata {
    /// Describes each broker's metadata log since the loss, and how often the broker has exited since the last report.
    pub fn describe_survivors(&mut self, env: &mut Env) -> String {
        let Some(survivors) = &mut self.survivors else {
            return "the only controller has not lost its disk".to_owned();
        };
        let lines = survivors.iter_mut().map(|(at, survivor)| {
            let now = batches(&env.machines[*at]);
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
    pub fn note_lost_metadata(&mut self, env: &mut Env, victim: MachineId) {
        let others = || (0..env.machines.len()).filter(|at| *at != victim);
        if others().any(|at| env.machines[at].roles().controller) {
            return;
        }
        let survivors = others().map(|at| {
            let batches = batches(&env.machines[at]);
            (at, Survivor { batches, exits: 0 })
        });
        self.survivors = Some(survivors.collect());
    }

    /// Drops a violation that the second history explains.
    pub fn excuse_lost_metadata(&mut self, env: &mut Env) {
        if self.survivors.is_some() && !env.queue.is_spinning() {
            env.host
                .checker
                .retain_violation(&[Invariant::NodeInvariant, Invariant::Boundary]);
        }
    }
}

fn batches(machine: &Machine) -> Vec<Bytes> {
    let views = quorum::log(&machine.disk).into_iter();
    views.map(|view| view.bytes).collect()
}
