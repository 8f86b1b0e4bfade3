//! Which store the requests of one machine reach.

use trialog_sim_base::net::MachineId;
use trialog_sim_base::objects::Location;
use trialog_sim_env::Stage;

use crate::world::host::Env;

#[derive(Clone, Copy, Debug, Default)]
pub struct Mount {
    /// A process that first uses the store before this time has a wrong one until it ends.
    pub misconfigured_until: u64,
    pub unmounted_until: u64,
    /// The last incarnation that has used a store, and the one that it is configured with.
    configured: Option<(u64, Location)>,
}

impl Mount {
    /// The store of a request that `machine` sends now. All are right after the first phase.
    pub fn route(&mut self, env: &Env, machine: MachineId) -> Location {
        let wrong = Location::Private(machine);
        let initial = if env.now < self.misconfigured_until {
            wrong
        } else {
            Location::Shared
        };
        let configured = self.of_process(env, machine).unwrap_or(initial);
        self.configured = Some((env.machines[machine].incarnation, configured));
        match env.stage {
            Stage::Safety if env.now < self.unmounted_until => wrong,
            Stage::Safety => configured,
            _ => Location::Shared,
        }
    }

    /// The configured store of the running process, once it has sent a request.
    pub fn of_process(&self, env: &Env, machine: MachineId) -> Option<Location> {
        let (incarnation, location) = self.configured?;
        (incarnation == env.machines[machine].incarnation).then_some(location)
    }

    /// Whether only another fault can send a request of `machine` to a wrong store.
    pub fn is_right(&self, env: &Env, machine: MachineId) -> bool {
        env.stage != Stage::Safety
            || (self.misconfigured_until.max(self.unmounted_until) <= env.now
                && self.of_process(env, machine) != Some(Location::Private(machine)))
    }
}
