//! The end of a run: the faults are over, clients finish what they began, a fresh consumer reads everything.

use trialog_base::config::broker_key;
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::faults::Fault;
use trialog_sim_base::names::topic_name;
use trialog_sim_base::net::MachineId;
use trialog_sim_base::{Invariant, Subject};
use trialog_sim_check_cluster::replicas;
use trialog_sim_client::Client;
use trialog_sim_client::consumer::Consumer;
use trialog_sim_client::pipeline::reader::Reader;
use trialog_sim_env::inject::inject;
use trialog_sim_env::{Actor, Stage, newest};
use trialog_sim_model::ledger::{Backlog, Debtor, Obligation, Overdue};
use trialog_sim_trace::Phase;
use trialog_wire::ids::{NodeId, PartitionIndex};

use super::audit::audit;
use super::finite_disks::FiniteDisks;
use super::inject::ProcessFaults;
use super::inject::directories::lift_move_limits;
use super::storage::moving_broker;
use super::tiering::Tiering;
use super::transactions::{open_transaction, unstable_partitions};
use crate::plan::{Expect, Plan, PlannedFault, When};
use crate::world::host::{Env, FINAL_READER, Simulation, clients};

/// After the faults clients must finish what they began within so many nanoseconds, and then a fresh consumer must have read everything
/// within as many.
const PROGRESS_WITHIN: u64 = 60 * SECOND;

/// Consumers that advance extend a phase by at most this much. A producer that retries forever
/// would otherwise keep them advancing.
const READING_MAX: u64 = 900 * SECOND;

/// The longest time, in nanoseconds, for which clients continue if they have too few operations.
const FAULT_FREE_MAX: u64 = 60 * SECOND;

/// Runs the phases that follow the liveness phases.
#[derive(Clone, Debug, Default)]
pub struct Ending {
    /// The faults that wait for one of these phases, in order.
    faults: Vec<PlannedFault>,
    operations_min: u64,
    expect: Option<Expect>,
    /// The uploads and deletions of tiered storage that remain in this phase.
    tiering: Option<[Backlog; 3]>,
}

impl Actor<Simulation> for Ending {
    fn start(&mut self, _: &mut Env, plan: &Plan) {
        let faults = plan.faults.iter().copied();
        self.faults = faults
            .filter(|fault| fault.time().is_none() && fault.at != When::Failover)
            .collect();
        self.operations_min = plan.minimum.operations;
        self.expect = plan.expect;
    }

    fn on_timer(&mut self, env: &mut Env) {
        self.check_progress(env);
    }
}

impl Ending {
    /// Takes the next fault that satisfies `is_due`.
    fn next_fault(&mut self, is_due: impl Fn(&PlannedFault) -> bool) -> Option<PlannedFault> {
        let index = self.faults.iter().position(is_due)?;
        Some(self.faults.remove(index))
    }

    /// The failovers are over.
    pub fn end_liveness(&mut self, env: &mut Env) {
        while let Some(fault) = self
            .next_fault(|fault| fault.kind == Fault::ControllerLoss || fault.at == When::Recovered)
        {
            inject(env, &fault);
        }
        env.stage = Stage::FaultFree {
            until: env.now + FAULT_FREE_MAX,
        };
        self.check_progress(env);
    }

    fn wind_down(&mut self, env: &mut Env) {
        env.emit_phase(|| Phase::Drain);
        for client in Vec::from_iter(env.host.clients.iter().map(|(id, _)| id)) {
            env.host.clients[client].wind_down(env.now);
            clients::wake(env, client, MILLISECOND);
        }
        self.drain(env);
    }

    fn drain(&mut self, env: &mut Env) {
        env.host.lags.reset();
        env.host.checker.consumers.reset();
        self.tiering = None;
        env.stage = Stage::Drain { since: env.now };
        env.set_timer::<Self>(env.now + 20 * MILLISECOND);
    }

    pub fn check_progress(&mut self, env: &mut Env) {
        let overdue = self.overdue(env);
        if overdue.is_some() && matches!(env.stage, Stage::LastRead { .. }) {
            for client in env.host.clients.iter_mut() {
                client.on_deadline(&mut env.host.checker);
            }
        }
        if let Stage::FaultFree { until } = env.stage {
            if env.host.checker.operations() >= self.operations_min || until <= env.now {
                return self.wind_down(env);
            }
            env.set_timer::<Self>(env.now + 20 * MILLISECOND);
            return;
        }
        lift_move_limits(env);
        // A cluster serves clients while one of its nodes does not.
        let resting = env
            .host
            .clients
            .iter()
            .all(|(_, client)| client.is_done(&env.host.checker))
            && down(env).is_none()
            && under_replicated(env).is_none()
            && moving_broker(env).is_none()
            && unstable_partitions(env).is_empty()
            && env.actor::<Tiering>().unfinished(env).is_none();
        let awaits_deletion = resting
            && matches!(env.stage, Stage::LastRead { .. })
            && env.with(|disks: &mut FiniteDisks, env| disks.awaits_deletion(env));
        match env.stage {
            Stage::Safety | Stage::Liveness | Stage::FaultFree { .. } | Stage::Over => {}
            // A restart would clear a retention that is stuck.
            Stage::Drain { .. } if resting && env.host.checker.awaits_retention() => {
                self.drain(env)
            }
            Stage::Drain { .. } if resting && !self.faults.is_empty() => self.inject_drained(env),
            Stage::Drain { .. } if resting => self.read_everything(env),
            Stage::LastRead { .. } if resting && !awaits_deletion => {
                env.host.checker.finish();
                audit(env);
                env.with(|disks: &mut FiniteDisks, env| disks.audit(env));
                let forbids_losses = self.expect == Some(Expect::NoLoss);
                env.host.checker.count_losses(forbids_losses);
                if forbids_losses {
                    report_lost_state(env);
                }
                env.stage = Stage::Over;
            }
            Stage::Drain { .. } | Stage::LastRead { .. } => {
                if let Some(overdue) = overdue {
                    report_unfinished(env, overdue);
                }
                env.set_timer::<Self>(env.now + 20 * MILLISECOND);
            }
        }
    }

    /// The load has ended, so within each timeout the phase must end, a backlog must fall, or a
    /// consumer must advance.
    fn overdue(&mut self, env: &Env) -> Option<Overdue> {
        let (Stage::Drain { since } | Stage::LastRead { since }) = env.stage else {
            return None;
        };
        // Only its own timeout ends the wait of a client whose broker has lost power.
        let mut end = env.host.lags.excuse(phase_end(env, since)).excused_until(
            env.host.clients.dead_connection_closed_at,
            "a client's dead connection",
        );
        let advanced_at = env.host.checker.consumers.advanced_at();
        end = end.excused_until(
            advanced_at.min(since + READING_MAX),
            "a consumer's progress",
        );
        // The last writes still add to these backlogs.
        if env.now > since + PROGRESS_WITHIN / 2 {
            let remaining = env.actor::<Tiering>().model().backlogs(&env.machines);
            let backlogs = self.tiering.get_or_insert(remaining.map(Backlog::new));
            for (backlog, remaining) in backlogs.iter_mut().zip(remaining) {
                backlog.observe(remaining, env.now);
                end = end.excused_until(backlog.fell_at(), "a falling backlog of tiered storage");
            }
        }
        env.host.checker.overdue(end)
    }

    /// Injects the next fault into an idle cluster. A single node gets all at once, so that it restarts while a dead member's session runs.
    fn inject_drained(&mut self, env: &mut Env) {
        while let Some(fault) = self.next_fault(|_| true) {
            inject(env, &fault);
            if env.is_cluster {
                break;
            }
        }
        self.drain(env);
    }

    fn read_everything(&mut self, env: &mut Env) {
        env.emit_phase(|| Phase::FinalRead);
        env.stage = Stage::LastRead { since: env.now };
        let clients = env.host.clients.iter();
        let readers = clients.filter(|(_, client)| client.is::<Reader>());
        for reader in Vec::from_iter(readers.map(|(id, _)| id)) {
            clients::restart(env, reader, false);
        }
        let partitions = env.host.checker.final_partitions();
        for tp in &partitions {
            let topic =
                newest(&env.machines).and_then(|image| image.topics.id(&topic_name(tp.topic)));
            let leader =
                topic.and_then(|topic| env.serving_leader((topic, PartitionIndex(tp.index))));
            let log_end = leader.map_or(0, |(_, end)| end.0);
            env.host.checker.partitions.begin_final_read(*tp, log_end);
        }
        clients::add(
            env,
            FINAL_READER,
            Box::new(Consumer::final_reader(FINAL_READER, partitions)),
        );
        env.set_timer::<Self>(env.now + 20 * MILLISECOND);
    }
}

/// [`PROGRESS_WITHIN`] covers the timeouts that seeds draw. A longer one may have to expire twice.
pub fn phase_end(env: &Env, since: u64) -> Obligation {
    let twice_beyond = |key, seconds| 2 * env.timeout(key).saturating_sub(seconds * SECOND);
    let group_session = twice_beyond(broker_key::GROUP_CONSUMER_SESSION_TIMEOUT_MS, 6)
        .max(twice_beyond(broker_key::GROUP_MIN_SESSION_TIMEOUT_MS, 6));
    Debtor::Survivors { chains: 1 }
        .owes_since(since)
        .within(PROGRESS_WITHIN)
        .within(group_session)
        .within(twice_beyond(broker_key::BROKER_SESSION_TIMEOUT_MS, 9))
        .within(twice_beyond(
            broker_key::GROUP_INITIAL_REBALANCE_DELAY_MS,
            3,
        ))
}

fn report_lost_state(env: &mut Env) {
    let lost = (env.host.clients.committers())
        .find(|committer| committer.commits().has_lost_state)
        .map(Client::name);
    if let Some(name) = lost {
        let message = format!("a coordinator has lost the acknowledged state of {name}");
        env.host
            .checker
            .violate_of(Subject::World, Invariant::PermittedLoss, message);
    }
}

fn report_unfinished(env: &mut Env, overdue: Overdue) {
    // Report lost data in preference to a missed deadline.
    env.host.checker.finish();
    let late = env
        .host
        .clients
        .iter()
        .find(|(_, client)| !client.is_done(&env.host.checker));
    let down = down(env);
    let who = open_transaction(env, &unstable_partitions(env))
        .or(late.map(|(_, client)| format!("{} ({})", client.name(), client.describe_wait())))
        .or(down.map(|machine| format!("node {}", machine + 1)))
        .or(under_replicated(env).map(|dir| format!("the replication of {dir}")))
        .or(moving_broker(env)
            .map(|at| format!("a move between the log directories of node {}", at + 1)))
        .or_else(|| env.actor::<Tiering>().unfinished(env));
    let subject = match (late, under_replicated(env).filter(|_| down.is_none())) {
        (Some((client, _)), _) => Subject::Client(client),
        (None, Some(dir)) => env.host.checker.topics.subject_of_dir(&dir, None),
        (None, None) => down.map_or(Subject::World, Subject::Node),
    };
    let message = format!(
        "without faults, {} has not finished: {overdue}{}",
        who.unwrap_or_default(),
        unhealthy(env)
    );
    env.host
        .checker
        .violate_of(subject, Invariant::Progress, message);
}

/// A machine that should serve by the end, and does not.
fn down(env: &Env) -> Option<MachineId> {
    (0..env.machines.len()).find(|at| {
        !env.machines[*at].serves() && Some(*at) != env.actor::<ProcessFaults>().lost_controller()
    })
}

/// A partition of a cluster with a replica that should be in sync by the end, and is not.
fn under_replicated(env: &Env) -> Option<String> {
    let image = newest(&env.machines).filter(|_| env.is_cluster)?;
    replicas::under_replicated(image, &env.machines, &env.host.checker)
}

/// Lists the partitions that lack a leader or replicas in the newest metadata, to explain why a client is stuck.
fn unhealthy(env: &Env) -> String {
    let image = newest(&env.machines);
    let topics = image.into_iter().flat_map(|image| image.topics.iter());
    let partitions = topics.flat_map(|topic| {
        let partitions = topic.partitions.iter();
        partitions.map(move |(index, partition)| (topic, *index, partition))
    });
    let unhealthy = partitions.filter(|(_, _, state)| {
        state.leader == NodeId::NONE || state.isr.len() < state.replicas.len()
    });
    let described = unhealthy.map(|(topic, index, state)| {
        let leader = usize::try_from(state.leader.0 - 1).ok();
        let node = leader.and_then(|at| env.machines.get(at)?.node());
        let led = node.and_then(|node| node.partitions().find(topic.id, PartitionIndex(index)));
        let committed = led.map_or("unknown".to_owned(), |led| led.high_watermark().to_string());
        format!(
            "; {}-{index} has leader {}, high watermark {committed}, ISR {:?} of {:?}, ELR {:?}",
            topic.name, state.leader, state.isr, state.replicas, state.elr
        )
    });
    let brokers = image.into_iter().flat_map(|image| image.brokers.values());
    let fenced = brokers.filter(|broker| broker.fenced);
    let fenced = fenced.map(|broker| format!("; broker {} is fenced", broker.broker_id));
    described.chain(fenced).collect()
}
