//! Runs the SASL steps of simulated nodes, with the real mechanisms and seeded nonces.

use std::sync::Arc;

use trialog_base::config::Channel;
use trialog_base::io::{Input, SaslRole};
use trialog_base::keyring::Issuer;
use trialog_base::time::WallMs;
use trialog_sasl::jwt::KeySet;
use trialog_sasl::{Step, TokenSource};
use trialog_sim_base::choice::Subsystem;
use trialog_sim_base::net::MachineId;
use trialog_wire::ids::{ConnId, ListenerId};

use crate::{Env, Event, Host};

/// The simulator has no token issuer.
struct NoIssuer;

impl Issuer for NoIssuer {
    fn keys(&self, _: ListenerId, _: Option<&str>) -> Arc<KeySet> {
        Arc::default()
    }

    fn token(&self, _: Channel, _: &TokenSource) -> Result<String, String> {
        Err("the simulator issues no tokens".to_owned())
    }
}

impl<H: Host> Env<H> {
    pub(crate) fn submit_sasl(
        &mut self,
        machine: MachineId,
        conn: ConnId,
        role: SaslRole,
        step: &Step,
    ) {
        let host = &mut self.machines[machine];
        let mut entropy = [0; 24];
        entropy[..8].copy_from_slice(&self.now.to_le_bytes());
        entropy[8..16].copy_from_slice(&conn.0.to_le_bytes());
        let outcome = host
            .keyring
            .step(role, step, WallMs(0), &entropy, &NoIssuer);
        let delay = host
            .choices
            .delay(host.pace.work, Subsystem::WorkLatency, 4);
        let event = Event::Completed {
            machine,
            incarnation: host.incarnation,
            input: Box::new(Input::Sasl { conn, outcome }),
        };
        self.schedule(self.now + delay, event);
    }
}
