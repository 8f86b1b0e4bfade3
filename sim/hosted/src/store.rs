//! The object store of a hosted cluster.

use trialog_base::io::Effect;
use trialog_sim_base::net::MachineId;
use trialog_sim_base::objects::{Location, ObjectStore};
use trialog_sim_env::store::{Caller, Requests};
use trialog_sim_env::{Actor, Hook, Signal};

use crate::host::{Env, External};

#[derive(Clone, Debug, Default)]
pub struct Store {
    pub objects: ObjectStore,
    pub requests: Requests,
}

impl Actor<External> for Store {
    fn hooks(&self) -> &'static [Hook] {
        &[Hook::Effect]
    }

    fn observe(&mut self, env: &mut Env, machine: MachineId, signal: &mut Signal<'_>) {
        let Signal::Effect(Effect::Object { token, request }) = *signal else {
            return;
        };
        let caller = Caller {
            machine,
            incarnation: env.machines[machine].incarnation,
            token: *token,
        };
        let delivery = self.requests.submit(env, caller, request, Location::Shared);
        if let Some(at) = delivery.takes_effect_at {
            env.set_timer::<Self>(at);
        }
    }

    fn on_timer(&mut self, env: &mut Env) {
        let due = self.requests.take_due();
        let result = self.objects.apply(&due.request.key, &due.request.op);
        if due.is_awaited {
            due.caller.respond(env, result);
        }
    }
}
