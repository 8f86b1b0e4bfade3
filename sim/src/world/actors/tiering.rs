//! Serves the nodes' requests to the object store, with latency and faults, and shows the store and the nodes to their checker.

mod damage;
mod mounts;
mod operator;
mod toggles;

use std::collections::{BTreeMap, VecDeque};

use trialog_core::event::Event as NodeEvent;
use trialog_core::io::{Effect, Input, Token};
use trialog_core::object::{ObjectError, ObjectRequest, ObjectResult};
use trialog_core::remote::Mark;

use crate::check::Invariant;
use crate::check::tiered::TieredModel;
use crate::choice::Draws;
use crate::client::MILLISECOND;
use crate::faults::Fault;
use crate::net::MachineId;
use crate::objects::{Location, ObjectStore, creates_object};
use crate::plan::Plan;
use crate::world::env::{Actor, Env, Event, Hook, Signal, Stage, node_view};
pub use damage::ObjectFault;
use mounts::Mount;
pub use operator::StoreOperator;
pub use toggles::Toggles;

const AUDIT_INTERVAL: u64 = 200 * MILLISECOND;

/// The process that waits for a result.
#[derive(Clone, Copy, Debug)]
struct Caller {
    machine: MachineId,
    incarnation: u64,
    token: Token,
}

/// A request that has yet to take effect. It outlives its process.
#[derive(Clone, Debug)]
struct InFlight {
    at: u64,
    request: ObjectRequest,
    caller: Caller,
    location: Location,
    /// False if it is reported as failed.
    is_awaited: bool,
}

#[derive(Clone, Debug, Default)]
pub struct Tiering {
    /// The run has a plan with tiered storage. Scenarios and hosted clusters get the store without its checker.
    is_checked: bool,
    /// When the log starts of each node are audited next.
    audits: BTreeMap<MachineId, u64>,
    /// The shared store.
    store: ObjectStore,
    wrong_stores: BTreeMap<MachineId, ObjectStore>,
    mounts: BTreeMap<MachineId, Mount>,
    damage: damage::Damage,
    model: TieredModel,
    /// By the time at which they take effect.
    in_flight: VecDeque<InFlight>,
    requests: u64,
    down_until: u64,
    unreliable_until: u64,
}

impl Actor for Tiering {
    fn start(&mut self, env: &mut Env, _: &Plan) {
        self.is_checked = env.machines[0].config().remote_log_storage_system_enable();
    }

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
                env.checker.remote_block_loaded(machine);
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
        } = self
            .in_flight
            .pop_front()
            .expect("each timer has a request");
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
            respond(env, caller, MILLISECOND, result);
        }
    }
}

impl Tiering {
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
            let until = if kind == Fault::StoreOutage {
                &mut self.down_until
            } else {
                &mut self.unreliable_until
            };
            *until = (*until).max(env.now + duration);
            env.count(kind.name());
        }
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
        self.model.check_step(&env.machines, at, &mut env.checker)?;
        if matches!(env.stage, Stage::Drain { .. }) {
            self.model.mark_obsolete(&env.machines);
        }
        let next_audit = self.audits.entry(at).or_default();
        let Some(node) = env.machines[at].node().filter(|_| *next_audit <= env.now) else {
            return Ok(());
        };
        *next_audit = env.now + AUDIT_INTERVAL;
        self.model
            .audit_starts(&node_view(&env.machines, at, node), env.now)
    }

    fn report(&self, env: &mut Env, checked: Result<(), String>) {
        if self.is_checked
            && let Err(message) = checked
        {
            env.checker.violate(Invariant::Tiered, message);
        }
    }

    fn submit(&mut self, env: &mut Env, caller: Caller, request: &ObjectRequest) {
        self.requests += 1;
        let mut draws = Draws::new(env.seed, "object request", self.requests);
        let (latency, timeout) = (draws.millis(1, 20), request.timeout.as_nanos() as u64);
        let is_active = |until| env.now < until && env.stage == Stage::Safety;
        let failure = draws.pick(&[
            (latency, ObjectError::Failed),
            (timeout, ObjectError::TimedOut),
        ]);
        let (effect_after, failure) = match draws.below(10) {
            _ if is_active(self.down_until) => (None, Some(failure)),
            _ if !is_active(self.unreliable_until) => (Some(latency), None),
            0 => (None, Some(failure)),
            1 => (Some(latency), Some(failure)),
            2 => (
                Some(draws.between(timeout, timeout * 29 / 10)),
                Some(failure),
            ),
            3 => (Some(draws.below(timeout * 9 / 10)), None),
            _ => (Some(latency), None),
        };
        let location = self.mount_mut(caller.machine).route(env, caller.machine);
        if location != Location::Shared || failure.is_some() || effect_after != Some(latency) {
            env.checker.store_disturbed(env.now + timeout);
        }
        if let Some((delay, error)) = failure {
            respond(env, caller, delay, Err(error));
        }
        if let Some(at) = effect_after.map(|delay| env.now + delay) {
            let index = self.in_flight.partition_point(|other| other.at <= at);
            self.in_flight.insert(
                index,
                InFlight {
                    at,
                    request: request.clone(),
                    caller,
                    location,
                    is_awaited: failure.is_none(),
                },
            );
            env.set_timer::<Self>(at);
        }
    }
}

fn respond(
    env: &mut Env,
    Caller {
        machine,
        incarnation,
        token,
    }: Caller,
    delay: u64,
    result: ObjectResult,
) {
    env.schedule(
        env.now + delay,
        Event::Completed {
            machine,
            incarnation,
            input: Box::new(Input::Object { token, result }),
        },
    );
}
