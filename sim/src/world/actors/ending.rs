//! The end of a run: the faults are over, clients finish what they began, a fresh consumer reads everything.

use trialog_core::config::broker_key;
use trialog_core::ids::{NodeId, PartitionIndex};
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::faults::Fault;
use trialog_sim_base::names::topic_name;
use trialog_sim_base::net::MachineId;
use trialog_sim_base::{Invariant, Subject};
use trialog_sim_check_cluster::replicas;
use trialog_sim_client::consumer::Consumer;
use trialog_sim_client::pipeline::reader::Reader;
use trialog_sim_env::inject::inject;
use trialog_sim_env::{Actor, Stage, newest};
use trialog_sim_trace::Phase;

use super::audit::audit;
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

/// The longest time, in nanoseconds, for which clients continue if they have too few operations.
const FAULT_FREE_MAX: u64 = 60 * SECOND;

/// Runs the phases that follow the liveness phases.
#[derive(Clone, Debug, Default)]
pub struct Ending {
    /// The faults that wait for one of these phases, in order.
    faults: Vec<PlannedFault>,
    operations_min: u64,
    expect: Option<Expect>,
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

    /// The failovers are over. Unless the cluster has `recovered`, restarts wait until the clients have finished.
    pub fn end_liveness(&mut self, env: &mut Env, recovered: bool) {
        while let Some(fault) = self.next_fault(|fault| {
            fault.kind == Fault::ControllerLoss || recovered && fault.at == When::Recovered
        }) {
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
        env.stage = Stage::Drain {
            deadline: env.now + progress_within(env),
        };
        env.set_timer::<Self>(env.now + 20 * MILLISECOND);
    }

    pub fn check_progress(&mut self, env: &mut Env) {
        if let Stage::LastRead { deadline } = env.stage
            && deadline <= env.now
        {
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
        match env.stage {
            Stage::Safety | Stage::Liveness | Stage::FaultFree { .. } | Stage::Over => {}
            Stage::Drain { .. } if resting && !self.faults.is_empty() => self.inject_drained(env),
            Stage::Drain { .. } if resting => self.read_everything(env),
            Stage::LastRead { .. } if resting => {
                env.host.checker.finish();
                audit(env);
                env.host
                    .checker
                    .count_losses(self.expect == Some(Expect::NoLoss));
                env.stage = Stage::Over;
            }
            Stage::Drain { deadline } | Stage::LastRead { deadline } => {
                if deadline <= env.now {
                    // Report lost data in preference to a missed deadline.
                    env.host.checker.finish();

                    let late = env.host.clients.iter().find_map(|(id, client)| {
                        (!client.is_done(&env.host.checker)).then_some(id)
                    });
                    let who = late
                        .map(|client| &env.host.clients[client])
                        .map(|client| format!("{} ({})", client.name(), client.describe_wait()));
                    let who = open_transaction(env, &unstable_partitions(env)).or(who);
                    let down = down(env);
                    let who = who.or(down.map(|machine| format!("node {}", machine + 1)));
                    let who = who
                        .or(under_replicated(env).map(|dir| format!("the replication of {dir}")));
                    let who = who.or(moving_broker(env).map(|at| {
                        format!("a move between the log directories of node {}", at + 1)
                    }));
                    let who = who.or_else(|| env.actor::<Tiering>().unfinished(env));
                    let stuck = under_replicated(env).filter(|_| down.is_none());
                    let subject = stuck.map_or(Subject::Node, |dir| {
                        env.host.checker.topics.subject_of_dir(&dir, None)
                    });
                    env.host.checker.violate_of(
                        late.map_or(subject, Subject::Client),
                        Invariant::Progress,
                        format!(
                            "in {} seconds without faults {} has not finished{}",
                            progress_within(env) / SECOND,
                            who.unwrap_or_default(),
                            unhealthy(env)
                        ),
                    );
                }
                env.set_timer::<Self>(env.now + 20 * MILLISECOND);
            }
        }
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
        env.stage = Stage::LastRead {
            deadline: env.now + progress_within(env),
        };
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

/// The bound on progress. Followers that may fetch only one batch at a time need longer to catch up.
fn progress_within(env: &Env) -> u64 {
    let limits = [
        broker_key::REPLICA_FETCH_MAX_BYTES,
        broker_key::REPLICA_FETCH_RESPONSE_MAX_BYTES,
    ];
    // The bound covers the short group sessions that seeds draw. A longer one may have to expire twice.
    let session = env
        .timeout(broker_key::GROUP_CONSUMER_SESSION_TIMEOUT_MS)
        .max(env.timeout(broker_key::GROUP_MIN_SESSION_TIMEOUT_MS));
    // It also covers the defaults of these waits.
    let beyond = |key, default| env.timeout(key).saturating_sub(default * SECOND);
    2 * session.saturating_sub(6 * SECOND)
        + 2 * beyond(broker_key::BROKER_SESSION_TIMEOUT_MS, 9)
        + 2 * beyond(broker_key::GROUP_INITIAL_REBALANCE_DELAY_MS, 3)
        + match env.is_cluster
            && limits
                .iter()
                .any(|key| env.machines[0].property(*key) <= 1000)
        {
            true => 4 * PROGRESS_WITHIN,
            false => PROGRESS_WITHIN,
        }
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
