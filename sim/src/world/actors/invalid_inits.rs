//! Sends an invalid InitProducerId to each broker that has just started. It has no block of producer ids yet, and must not wait for one.

use std::collections::BTreeSet;

use trialog_base::io::{CloseReason, Effect, Input};
use trialog_sim_base::net::MachineId;
use trialog_sim_base::{Invariant, Subject};
use trialog_sim_client::api_probe;
use trialog_sim_env::{Actor, Hook, Signal, Stage};
use trialog_sim_machine::node_id;
use trialog_wire::ids::{ConnId, ListenerId};
use trialog_wire::wire::{ErrorCode, InitProducerIdRequest, decode_response, request_frame};

use crate::plan::Plan;
use crate::world::host::{Env, Simulation};

const TAG: u64 = api_probe::TAG | 1 << 38;
const VERSION: i16 = 4;
/// The transactional id, timeout, producer id and producer epoch of each invalid request.
const REQUESTS: [(Option<&str>, i32, i64, i16); 4] = [
    (None, 1000, 5, -1),
    (Some("invalid"), 0, -1, -1),
    (Some(""), 1000, -1, -1),
    (Some("invalid"), i32::MAX, -1, -1),
];

/// See the module documentation. It runs in the seeds that have API probes.
#[derive(Clone, Debug, Default)]
pub struct InvalidInits {
    is_enabled: bool,
    started: BTreeSet<MachineId>,
    opened: u64,
    /// The connection of the request that has no response yet.
    waiting: Option<ConnId>,
}

impl Actor<Simulation> for InvalidInits {
    fn start(&mut self, _: &mut Env, plan: &Plan) {
        self.is_enabled = plan.clients.probe_interval.0 > 0;
    }

    fn hooks(&self) -> &'static [Hook] {
        match self.is_enabled {
            true => &[Hook::Process, Hook::Effect],
            false => &[],
        }
    }

    fn on_timer(&mut self, env: &mut Env) {
        for machine in std::mem::take(&mut self.started) {
            let host = &env.machines[machine];
            if host.serves() && !host.stopping && host.paused_until < env.now {
                self.send(env, machine);
            }
        }
    }

    fn observe(&mut self, env: &mut Env, machine: MachineId, signal: &mut Signal<'_>) {
        if matches!(signal, Signal::Ready)
            && env.stage == Stage::Safety
            && env.machines[machine].roles().broker
        {
            self.started.insert(machine);
            env.set_timer::<Self>(env.now);
        }
        if let Signal::Effect(effect) = *signal
            && let Effect::Send { conn, .. } | Effect::Close { conn, .. } | Effect::Pause { conn } =
                effect
            && self.waiting.take_if(|waiting| *waiting == *conn).is_some()
            && let Effect::Send { parts, .. } = effect
            && let Ok((_, response)) = decode_response::<InitProducerIdRequest>(
                parts.to_bytes().slice(size_of::<u32>()..),
                VERSION,
            )
            && [ErrorCode::NONE, ErrorCode::COORDINATOR_LOAD_IN_PROGRESS]
                .contains(&response.error_code)
        {
            violate(
                env,
                machine,
                &format!("responded with {}", response.error_code),
            );
        }
    }
}

impl InvalidInits {
    fn send(&mut self, env: &mut Env, machine: MachineId) {
        let (id, transaction_timeout_ms, producer_id, producer_epoch) =
            REQUESTS[self.opened as usize % REQUESTS.len()];
        let request = InitProducerIdRequest {
            transactional_id: id.map(Into::into),
            transaction_timeout_ms,
            producer_id,
            producer_epoch,
            ..Default::default()
        };
        let frame = request_frame(VERSION, 1, Some("probe".into()), &request)
            .expect("a request that can be encoded");
        let frame = frame.to_bytes().slice(size_of::<u32>()..);
        self.opened += 1;
        let (conn, listener, peer) = (
            ConnId(TAG | self.opened),
            ListenerId(0),
            "127.0.0.1:30000".to_owned(),
        );
        self.waiting = Some(conn);
        env.step_for(
            self,
            machine,
            Input::Opened {
                conn,
                listener,
                peer,
            },
        );
        if self.waiting.is_some() && env.machines[machine].runs() {
            env.step_for(self, machine, Input::Frame { conn, frame });
        }
        let host = &env.machines[machine];
        let is_idle = host.serves() && host.next_wakeup().is_none_or(|(at, _)| at > env.now);
        if self.waiting.take().is_some() && is_idle {
            violate(env, machine, "did not respond at once");
        }
        if env.machines[machine].runs() {
            let reason = CloseReason::PeerClosed;
            env.step_for(self, machine, Input::Closed { conn, reason });
        }
    }
}

fn violate(env: &mut Env, machine: MachineId, what: &str) {
    let message = format!(
        "node {} {what} to an invalid InitProducerId after its start",
        node_id(machine)
    );
    env.host
        .checker
        .violate_of(Subject::Node(machine), Invariant::Protocol, message);
}
