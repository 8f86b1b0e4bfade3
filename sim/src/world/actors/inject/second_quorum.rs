//! A second node that is formatted with `--standalone`, which only scenarios cause.

use trialog_sim_base::net::MachineId;
use trialog_sim_env::{Actor, Hook, Signal};

use crate::world::host::{Env, Simulation};

/// Accepts the exit of such a node.
#[derive(Clone, Debug, Default)]
pub struct SecondQuorum {
    is_expected: bool,
}

impl SecondQuorum {
    /// A node has been formatted that way.
    pub fn expect(&mut self) {
        self.is_expected = true;
    }
}

impl Actor<Simulation> for SecondQuorum {
    fn hooks(&self) -> &'static [Hook] {
        &[Hook::Process]
    }

    fn observe(&mut self, _: &mut Env, _: MachineId, signal: &mut Signal<'_>) {
        if let Signal::Exiting {
            message,
            is_expected,
        } = signal
        {
            **is_expected |= self.is_expected && message.contains("formatted with --standalone");
        }
    }
}
