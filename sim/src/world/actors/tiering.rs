//! Serves the nodes' requests to the object store, with latency and faults, and shows the store and the nodes to their checker.

mod damage;
mod mounts;
mod operator;
mod toggles;

use std::collections::BTreeMap;

use trialog_base::config::Config;
use trialog_base::event::Event as NodeEvent;
use trialog_base::io::Effect;
use trialog_base::object::{ObjectOp, ObjectRequest};
use trialog_remote::Mark;
use trialog_sim_base::clock::MILLISECOND;
use trialog_sim_base::faults::Fault;
use trialog_sim_base::net::MachineId;
use trialog_sim_base::objects::{Location, ObjectStore, creates_object};
use trialog_sim_base::{Invariant, Subject};
use trialog_sim_check::tiered::TieredModel;
use trialog_sim_env::store::{Caller, InFlight, Requests};
use trialog_sim_env::{Actor, Hook, Signal, Stage};

use crate::world::host::{Env, Simulation, node_view};
pub use damage::ObjectFault;
use mounts::Mount;
pub use operator::{StoreOperator, configure};
pub use toggles::Toggles;

const AUDIT_INTERVAL: u64 = 200 * MILLISECOND;

#[derive(Clone, Debug, Default)]
pub struct Tiering {
    /// The nodes have tiered storage.
    is_checked: bool,
    /// When the log starts of each node are audited next.
    audits: BTreeMap<MachineId, u64>,
    /// The shared store.
    store: ObjectStore,
    wrong_stores: BTreeMap<MachineId, ObjectStore>,
    mounts: BTreeMap<MachineId, Mount>,
    damage: damage::Damage,
    model: TieredModel,
    requests: Requests,
    /// The number of requests so far that delete an object.
    deletions: u64,
}

impl Actor<Simulation> for Tiering {
    fn hooks(&self) -> &'static [Hook] {
        if self.is_checked {
            &[Hook::Handled, Hook::Event, Hook::Effect]
        } else {
            &[Hook::Effect]
        }
    }

    fn observe(&mut self, env: &mut Env, machine: MachineId, signal: &mut Signal<'_>) {
        let loaded = NodeEvent::Mark(Mark::RemoteBlockLoaded.into());
        let checked = match *signal {
            Signal::Handled => self.check_step(env, machine),
            Signal::Event(event) if *event == loaded => {
                self.model.check_cache(&env.machines[machine])
            }
            Signal::Effect(effect) => {
                let Effect::Object { token, request } = effect else {
                    return;
                };
                let incarnation = env.machines[machine].incarnation;
                self.submit(
                    env,
                    Caller {
                        machine,
                        incarnation,
                        token: *token,
                    },
                    request,
                );
                self.model.check_request((machine, incarnation), request)
            }
            _ => Ok(()),
        };
        self.report(env, checked);
    }

    fn on_timer(&mut self, env: &mut Env) {
        let InFlight {
            request,
            caller,
            location,
            is_awaited,
            ..
        } = self.requests.take_due();
        let store = match location {
            Location::Shared => &mut self.store,
            Location::Private(machine) => self
                .wrong_stores
                .entry(machine)
                .or_insert_with(|| ObjectStore::new(location)),
        };
        let result = store.apply(&request.key, &request.op);
        if self.is_checked
            && let Ok(done) = &result
        {
            let process = (caller.machine, caller.incarnation);
            let checked = self.model.check_object(process, &request, store);
            self.report(env, checked);
            if creates_object(&request.op) {
                self.note_write(env, &request.key);
            }
            if is_awaited && location == Location::Shared {
                self.model.note_response(process, &request.key, done);
                self.damage_after_request(env, caller.machine, &request);
            }
        }
        if is_awaited {
            caller.respond(env, result);
        }
    }
}

impl Tiering {
    pub fn new(config: &Config) -> Tiering {
        Tiering {
            is_checked: config.remote_log_storage_system_enable(),
            ..Tiering::default()
        }
    }

    pub fn mount(&self, machine: MachineId) -> Mount {
        self.mounts.get(&machine).copied().unwrap_or_default()
    }

    pub fn mount_mut(&mut self, machine: MachineId) -> &mut Mount {
        self.mounts.entry(machine).or_default()
    }

    /// Whether the cluster is bound to the shared store, and that has its marker.
    pub fn has_marker(&self) -> bool {
        self.model.binding().has_marker(&self.store)
    }

    pub fn disturb(&mut self, env: &mut Env, kind: Fault, duration: u64) {
        if env.machines[0].config().remote_log_storage_system_enable() {
            self.requests.disturb(kind, env.now + duration);
            env.count(kind.name());
        }
    }

    pub fn deletions(&self) -> u64 {
        self.deletions
    }

    pub fn model(&self) -> &TieredModel {
        &self.model
    }

    /// Work that must end once the faults have.
    pub fn unfinished(&self, env: &Env) -> Option<String> {
        self.is_checked
            .then(|| self.model.unfinished(&env.machines))?
    }

    fn check_step(&mut self, env: &mut Env, at: MachineId) -> Result<(), String> {
        self.model
            .check_step(&env.machines, at, &mut env.host.checker)?;
        if matches!(env.stage, Stage::Drain { .. }) {
            self.model.mark_obsolete(&env.machines);
        }
        let next_audit = self.audits.entry(at).or_default();
        let Some(node) = env.machines[at].node().filter(|_| *next_audit <= env.now) else {
            return Ok(());
        };
        *next_audit = env.now + AUDIT_INTERVAL;
        let node_view = node_view(&env.machines, at, node);
        if let Err(message) = self.model.audit_starts(&node_view, &env.host.checker) {
            env.host
                .checker
                .violate_of(Subject::World, Invariant::Tiered.suspected(), message);
        }
        Ok(())
    }

    fn report(&self, env: &mut Env, checked: Result<(), String>) {
        if self.is_checked
            && let Err(message) = checked
        {
            env.host
                .checker
                .violate_of(Subject::World, Invariant::Tiered, message);
        }
    }

    fn submit(&mut self, env: &mut Env, caller: Caller, request: &ObjectRequest) {
        self.deletions += u64::from(request.op == ObjectOp::Delete);
        let location = self.mount_mut(caller.machine).route(env, caller.machine);
        let delivery = self.requests.submit(env, caller, request, location);
        if location != Location::Shared || delivery.is_disturbed {
            let until = env.now + request.timeout.as_nanos() as u64;
            env.host.checker.ledger.store_disturbed(until);
        }
        if let Some(at) = delivery.takes_effect_at {
            env.set_timer::<Self>(at);
        }
    }
}
