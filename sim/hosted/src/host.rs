//! Collects what the environment has for the program outside.

use trialog_sim_base::Rule;
use trialog_sim_base::Subject;
use trialog_sim_base::net::{ClientId, ToClient};
use trialog_sim_env::Host;
use trialog_sim_env::inject::FaultHost;
use trialog_wire::ids::ConnId;

pub type Env = trialog_sim_env::Env<External>;

#[derive(Debug, Default)]
pub struct External {
    /// The events that the clients have yet to receive.
    pub events: Vec<(ConnId, ToClient)>,
    /// The first bug that the environment has found.
    pub failure: Option<String>,
}

impl Host for External {
    type Plan = ();

    fn violate_of(&mut self, _: Subject, _: impl Into<Rule>, message: String) {
        self.failure.get_or_insert(message);
    }

    fn on_client_event(env: &mut Env, _: ClientId, conn: ConnId, event: ToClient) {
        env.host.events.push((conn, event));
    }
}

impl FaultHost for External {}
