//! Passes each step to the checkers, and keeps the events that actions wait for.

use std::collections::BTreeSet;

use trialog_base::io::{Effect, Input, Parts};
use trialog_coordinator::TraceEvent;
use trialog_extension::balance::State;
use trialog_group::Groups;
use trialog_sim_base::Rule;
use trialog_sim_base::Subject;
use trialog_sim_base::clock::SECOND;
use trialog_sim_base::net::{ClientId, ConnRole, MachineId, ToClient, conn_role};
use trialog_sim_check_cluster::{
    causes, cluster, epoch_starts, expansions, fencing, protection, registrations, replicas,
    restarted_voters, synced_logs, witnesses,
};
use trialog_sim_env::inject::FaultHost;
use trialog_sim_env::{Host, Speed};
use trialog_sim_model::Model;
use trialog_sim_model::ledger::Delay;
use trialog_sim_model::observation::{Check, PeerRequest, Step};
use trialog_sim_model::traffic::{Call, LENGTH};
use trialog_wire::ids::{ConnId, Offset};
use trialog_wire::wire::{ApiKey, Reader, RequestHeader};

use crate::import::Imports;
use crate::records::Records;

pub type Env = trialog_sim_env::Env<Observer>;

#[derive(Debug, Default)]
pub struct Observer {
    pub model: Model,
    pub replicas: replicas::Replicas,
    pub protection: protection::Protection,
    pub records: Records,
    /// `None` unless the run imports its topic.
    pub imports: Option<Imports>,
    /// The time and the machine of the last new leader epoch or truncation of a replica.
    pub last_change: (u64, MachineId),
    /// The requests to other nodes that the last event has caused, with their senders.
    pub sent: Vec<(MachineId, Call)>,
    /// The client connections that have their response, or that their node has closed.
    pub finished: BTreeSet<(MachineId, ConnId)>,
    /// The state of self-healing in the newest metadata, and the number of its moves so far.
    pub balance: State,
    pub balance_moves: u64,
    registrations: registrations::Registrations,
    fencing: fencing::Fencing,
    expansions: expansions::Expansions,
    epoch_starts: epoch_starts::EpochStarts,
    witnesses: witnesses::Witnesses,
    restarted_voters: restarted_voters::RestartedVoters,
    synced_logs: synced_logs::SyncedLogs,
    cluster: cluster::ClusterChecker,
    causes: causes::Causes,
    newest_metadata: Option<Offset>,
}

/// Calls one method of [`Check`] on each checker.
macro_rules! notify {
    ($host:expr, $method:ident($($argument:expr),*)) => {
        $host.registrations.$method($($argument,)* &mut $host.model);
        $host.replicas.$method($($argument,)* &mut $host.model);
        $host.fencing.$method($($argument,)* &mut $host.model);
        $host.expansions.$method($($argument,)* &mut $host.model);
        $host.epoch_starts.$method($($argument,)* &mut $host.model);
        $host.witnesses.$method($($argument,)* &mut $host.model);
        $host.restarted_voters.$method($($argument,)* &mut $host.model);
        $host.synced_logs.$method($($argument,)* &mut $host.model);
        $host.cluster.$method($($argument,)* &mut $host.model);
        $host.protection.$method($($argument,)* &mut $host.model);
        if let Some(imports) = &mut $host.imports {
            imports.$method($($argument,)* &mut $host.model);
        }
        $host.records.$method($($argument,)* &mut $host.model);
        $host.causes.$method($($argument,)* &mut $host.model);
    };
}

impl FaultHost for Observer {}

impl Host for Observer {
    type Plan = ();

    fn violate_of(&mut self, subject: Subject, rule: impl Into<Rule>, message: String) {
        self.model.violate_of(subject, rule, message);
    }

    fn on_client_event(_: &mut Env, _: ClientId, _: ConnId, _: ToClient) {
        unreachable!("the client bypasses the network");
    }

    fn on_time(env: &mut Env, next: u64) {
        if next / SECOND > env.now / SECOND {
            notify!(env.host, on_cluster_audit(&env.machines));
        }
        env.host.model.ledger.advance(&env.machines, env.now, next);
        env.host.model.at(next);
        env.host.sent.clear();
    }

    fn on_operation(&mut self, machine: MachineId, duration: u64, speed: Speed) {
        let delay = match speed {
            Speed::Usual => Delay::Latency,
            Speed::Slow => Delay::Slowness,
            Speed::Held => Delay::Outage,
        };
        self.model
            .ledger
            .record(machine, delay, self.model.now, duration);
    }

    fn before_step(env: &mut Env, machine: MachineId, input: &Input) -> Option<ApiKey> {
        let step = Step {
            now: env.now,
            machine,
            machines: &env.machines,
        };
        notify!(env.host, on_input(&step, input));
        if let Input::Closed { conn, .. } = input {
            env.host.on_close(*conn);
        } else if let Input::Frame { conn, frame } = input
            && conn_role(*conn) == ConnRole::ServesNode
        {
            let mut body = Reader::new(frame.clone());
            let request = PeerRequest {
                machine,
                node: env.machines[machine].node()?,
                conn: *conn,
                header: RequestHeader::decode(&mut body).ok()?,
                body,
            };
            notify!(env.host, on_peer_request(&request));
        }
        None
    }

    fn after_step(
        env: &mut Env,
        machine: MachineId,
        effects: &[Effect],
        mut group_events: Vec<TraceEvent<Groups>>,
    ) {
        let step = Step {
            now: env.now,
            machine,
            machines: &env.machines,
        };
        notify!(env.host, on_step(&step, effects, &mut group_events));
        for effect in effects {
            if let Effect::Send { conn, .. } | Effect::Close { conn, .. } = effect
                && conn_role(*conn) == ConnRole::ServesClient
            {
                env.host.finished.insert((machine, *conn));
            }
        }
    }

    fn on_send(env: &mut Env, machine: MachineId, conn: ConnId, parts: &Parts) {
        match conn_role(conn) {
            ConnRole::ServesClient => {}
            ConnRole::ServesNode => {
                let disk = &env.machines[machine].disk;
                notify!(env.host, on_peer_response(machine, disk, conn, parts));
            }
            ConnRole::Outbound => {
                let call = Call::parse(conn, parts.to_bytes().slice(LENGTH..), env.now);
                env.host.sent.extend(call.map(|call| (machine, call)));
            }
        }
    }

    fn before_effects(env: &mut Env, machine: MachineId) {
        let (machines, host) = (&env.machines, &mut env.host);
        let Some(node) = machines[machine].node() else {
            return;
        };
        if Some(node.image().offset) > host.newest_metadata {
            host.newest_metadata = Some(node.image().offset);
            let before = std::mem::replace(&mut host.balance, node.image().balance_state());
            let running = host.balance.running.iter();
            host.balance_moves += running
                .filter(|each| !before.running.contains(each))
                .count() as u64;
            host.model.observe_assignments(node.image());
            notify!(host, on_metadata(node.image(), machines));
        }
        for change in host.model.observe_replicas(machine, machines) {
            notify!(host, on_replica_change(&change));
            if change.after.is_truncating
                || change
                    .before
                    .is_none_or(|before| before.epoch != change.after.epoch)
            {
                host.last_change = (env.now, machine);
            }
        }
        notify!(host, on_step_end(machine, node));
    }

    fn on_close(&mut self, conn: ConnId) {
        notify!(self, on_close(conn));
    }

    fn on_process_end(&mut self, machine: MachineId) {
        self.finished.retain(|(server, _)| *server != machine);
        notify!(self, on_process_end(machine));
    }

    fn on_power_loss(&mut self, machine: MachineId) {
        self.on_process_end(machine);
    }

    fn after_power_loss(env: &mut Env, machine: MachineId) {
        notify!(env.host, on_power_loss(machine, &env.machines));
    }
}
