//! Imitates a busy driver: it groups a node's inputs into batches, and prepares Produce requests before their step.

use trialog_base::io::Input;
use trialog_base::work::Received;
use trialog_sim_base::choice::{Draws, Subsystem};
use trialog_sim_base::net::{ConnRole, MachineId, conn_role};

use crate::{Env, Host};

/// The longest batch, in nanoseconds.
const BATCH_MAX: u64 = 400_000;
/// The subject of the choices here, among those of [`Subsystem::WorkLatency`].
const SUBJECT: u64 = 4;

impl<H: Host> Env<H> {
    /// Draws the habits of each machine's driver. Without this, as in scenarios, every input is a plain step.
    pub fn draw_drivers(&mut self) {
        for (machine, index) in self.machines.iter_mut().zip(0..) {
            let mut draws = Draws::new(self.seed, "driver", index);
            machine.batch_interval = draws.pick(&[0, 16, 16, 2]);
            machine.prepares = !draws.one_in(3);
        }
    }

    /// The input as the node gets it. The checkers see the plain frame.
    pub(crate) fn prepare(&self, machine: MachineId, input: Input) -> Input {
        if let Input::Frame { conn, frame } = &input
            && self.machines[machine].prepares
            && conn_role(*conn) != ConnRole::Outbound
        {
            return Input::received(*conn, Received::prepare(frame.clone()));
        }
        input
    }

    /// Call before an input from the network or the disk.
    pub(crate) fn maybe_begin_batch(&mut self, machine: MachineId) {
        let host = &mut self.machines[machine];
        if host.batch_interval == 0 || host.batch_end.is_some() || !host.runs() {
            return;
        }
        let bound = host.batch_interval * BATCH_MAX;
        let duration = host.choices.below(bound, Subsystem::WorkLatency, SUBJECT);
        if duration < BATCH_MAX {
            host.batch_end = Some(self.now + duration);
            // It has no effects, and no fault may come between it and the input that follows.
            let begun = host.step(self.now, Input::BeginBatch, &mut self.effects);
            assert!(
                begun.is_ok() && self.effects.effects.is_empty(),
                "{begun:?}"
            );
        }
    }
}
