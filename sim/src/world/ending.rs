//! The end of a run: the faults are over, clients finish what they began, a fresh consumer reads everything.

use trialog_core::config::broker_key;
use trialog_core::ids::{NodeId, PartitionIndex};

use super::clients::FINAL_READER;
use super::liveness::Liveness;
use super::node::newest;
use super::{Event, World};
use crate::check::{Invariant, Subject, replicas};
use crate::client::consumer::Consumer;
use crate::client::{Client, MILLISECOND, SECOND, topic_name};
use crate::faults::Fault;
use crate::net::MachineId;
use crate::plan::{Expect, Plan, PlannedFault, When};
use crate::trace::Phase;

/// After the faults clients must finish what they began within so many nanoseconds, and then a fresh consumer must have read everything
/// within as many.
const PROGRESS_WITHIN: u64 = 60 * SECOND;

/// The longest time, in nanoseconds, for which clients continue if they have too few operations.
const FAULT_FREE_MAX: u64 = 60 * SECOND;

/// The phase that a run is in.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Stage {
    /// Timed faults are injected.
    #[default]
    Safety,
    /// The cluster must recover and fail over under load.
    Liveness,
    /// Clients continue until the run has enough operations to count.
    FaultFree { until: u64 },
    /// Clients finish their pending requests.
    Drain { deadline: u64 },
    /// A new consumer reads everything.
    LastRead { deadline: u64 },
    /// The final checks are done.
    Over,
}

/// The current phase, and what the plan says about the later ones.
#[derive(Debug, Default)]
pub(super) struct Phases {
    pub stage: Stage,
    pub liveness: Option<Liveness>,
    /// The faults that wait for a later phase, in order.
    faults: Vec<PlannedFault>,
    /// A controller that stays down until the end.
    pub lost_controller: Option<MachineId>,
    operations_min: u64,
    expect: Option<Expect>,
    stop_at: Option<u64>,
}

impl Phases {
    pub fn new(plan: &Plan, stop_at: Option<u64>) -> Phases {
        Phases {
            faults: plan
                .faults
                .iter()
                .copied()
                .filter(|fault| fault.time().is_none())
                .collect(),
            operations_min: plan.minimum.operations,
            expect: plan.expect,
            stop_at,
            ..Phases::default()
        }
    }

    pub fn is_over(&self, now: u64) -> bool {
        self.stage == Stage::Over || self.stop_at.is_some_and(|end| now >= end)
    }

    /// Takes the next fault that satisfies `is_due`.
    pub fn next_fault(&mut self, is_due: impl Fn(&PlannedFault) -> bool) -> Option<PlannedFault> {
        let index = self.faults.iter().position(is_due)?;
        Some(self.faults.remove(index))
    }
}

impl World {
    /// The first phase ends. Only a node whose disk has failed is restarted: a restart would clear whatever is stuck in memory.
    pub(super) fn heal(&mut self) {
        self.emit_phase(|| Phase::Heal);
        self.end_timed_faults();
        self.begin_liveness();
    }

    /// The failovers are over. Unless the cluster has `recovered`, restarts wait until the clients have finished.
    pub(super) fn end_liveness(&mut self, recovered: bool) {
        self.phases
            .faults
            .retain(|fault| fault.at != When::Failover);
        while let Some(fault) = self.phases.next_fault(|fault| {
            fault.kind == Fault::ControllerLoss || recovered && fault.at == When::Recovered
        }) {
            self.inject(&fault);
        }
        self.phases.stage = Stage::FaultFree {
            until: self.now + FAULT_FREE_MAX,
        };
        self.check_progress();
    }

    /// The bound on progress. Followers that may fetch only one batch at a time need longer to catch up.
    fn progress_within(&self) -> u64 {
        let limits = [
            broker_key::REPLICA_FETCH_MAX_BYTES,
            broker_key::REPLICA_FETCH_RESPONSE_MAX_BYTES,
        ];
        // The bound covers the short group sessions that seeds draw. A longer one may have to expire twice.
        let session = self
            .timeout(broker_key::GROUP_CONSUMER_SESSION_TIMEOUT_MS)
            .max(self.timeout(broker_key::GROUP_MIN_SESSION_TIMEOUT_MS));
        2 * session.saturating_sub(6 * SECOND)
            + match self.is_cluster
                && limits
                    .iter()
                    .any(|key| self.machines[0].property(*key) <= 1000)
            {
                true => 4 * PROGRESS_WITHIN,
                false => PROGRESS_WITHIN,
            }
    }

    /// A machine that should serve by the end, and does not.
    fn down(&self) -> Option<MachineId> {
        (0..self.machines.len())
            .find(|at| !self.machines[*at].serves() && Some(*at) != self.phases.lost_controller)
    }

    fn wind_down(&mut self) {
        self.emit_phase(|| Phase::Drain);
        for client in Vec::from_iter(self.clients.iter().map(|(id, _)| id)) {
            self.clients[client].wind_down(self.now);
            self.wake_client(client, MILLISECOND);
        }
        self.drain();
    }

    fn drain(&mut self) {
        self.phases.stage = Stage::Drain {
            deadline: self.now + self.progress_within(),
        };
        self.schedule(self.now + 20 * MILLISECOND, Event::CheckProgress);
    }

    pub(super) fn check_progress(&mut self) {
        if self.phases.stage == Stage::Liveness {
            return self.check_liveness();
        }
        if let Stage::LastRead { deadline } = self.phases.stage
            && deadline <= self.now
        {
            for client in self.clients.iter_mut() {
                client.on_deadline(&mut self.checker);
            }
        }
        if let Stage::FaultFree { until } = self.phases.stage {
            if self.checker.operations() >= self.phases.operations_min || until <= self.now {
                return self.wind_down();
            }
            self.schedule(self.now + 20 * MILLISECOND, Event::CheckProgress);
            return;
        }
        self.lift_move_limits();
        // A cluster serves clients while one of its nodes does not.
        let resting = self
            .clients
            .iter()
            .all(|(_, client)| client.is_done(&self.checker))
            && self.down().is_none()
            && self.under_replicated().is_none()
            && self.moving_broker().is_none()
            && self.unstable_partitions().is_empty();
        match self.phases.stage {
            Stage::Safety | Stage::Liveness | Stage::FaultFree { .. } | Stage::Over => {}
            Stage::Drain { .. } if resting && !self.phases.faults.is_empty() => {
                self.inject_drained()
            }
            Stage::Drain { .. } if resting => self.read_everything(),
            Stage::LastRead { .. } if resting => {
                self.checker.finish();
                self.audit();
                self.checker
                    .count_losses(self.phases.expect == Some(Expect::NoLoss));
                self.phases.stage = Stage::Over;
            }
            Stage::Drain { deadline } | Stage::LastRead { deadline } => {
                if deadline <= self.now {
                    // Report lost data in preference to a missed deadline.
                    self.checker.finish();

                    let late = self
                        .clients
                        .iter()
                        .find_map(|(id, client)| (!client.is_done(&self.checker)).then_some(id));
                    let who = late
                        .map(|client| &self.clients[client])
                        .map(|client| format!("{} ({})", client.name(), client.describe_wait()));
                    let who = self.open_transaction(&self.unstable_partitions()).or(who);
                    let down = self.down();
                    let who = who.or(down.map(|machine| format!("node {}", machine + 1)));
                    let who = who.or(self
                        .under_replicated()
                        .map(|dir| format!("the replication of {dir}")));
                    let who = who.or(self.moving_broker().map(|at| {
                        format!("a move between the log directories of node {}", at + 1)
                    }));
                    let stuck = self.under_replicated().filter(|_| down.is_none());
                    let subject =
                        stuck.map_or(Subject::Node, |dir| self.checker.subject_of_dir(&dir, None));
                    self.checker.violate_of(
                        late.map_or(subject, Subject::Client),
                        Invariant::Progress,
                        format!(
                            "in {} seconds without faults {} has not finished{}",
                            self.progress_within() / SECOND,
                            who.unwrap_or_default(),
                            self.unhealthy()
                        ),
                    );
                }
                self.schedule(self.now + 20 * MILLISECOND, Event::CheckProgress);
            }
        }
    }

    /// Injects the next fault into an idle cluster. A single node gets all at once, so that it restarts while a dead member's session runs.
    fn inject_drained(&mut self) {
        while let Some(fault) = self.phases.next_fault(|_| true) {
            self.inject(&fault);
            if self.is_cluster {
                break;
            }
        }
        self.drain();
    }

    /// A partition of a cluster with a replica that should be in sync by the end, and is not.
    fn under_replicated(&self) -> Option<String> {
        let image = newest(&self.machines).filter(|_| self.is_cluster)?;
        replicas::under_replicated(image, &self.machines, &self.checker)
    }

    /// Lists the partitions that lack a leader or replicas in the newest metadata, to explain why a client is stuck.
    fn unhealthy(&self) -> String {
        let image = newest(&self.machines);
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
            let node = leader.and_then(|at| self.machines.get(at)?.node());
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

    pub(super) fn read_everything(&mut self) {
        self.emit_phase(|| Phase::FinalRead);
        self.phases.stage = Stage::LastRead {
            deadline: self.now + self.progress_within(),
        };
        let clients = self.clients.iter();
        let readers = clients.filter(|(_, client)| matches!(client, Client::TxnReader(_)));
        for reader in Vec::from_iter(readers.map(|(id, _)| id)) {
            self.restart_client(reader, false);
        }
        let partitions = self.checker.final_partitions();
        for tp in &partitions {
            let topic =
                newest(&self.machines).and_then(|image| image.topics.id(&topic_name(tp.topic)));
            let leader =
                topic.and_then(|topic| self.serving_leader((topic, PartitionIndex(tp.index))));
            let log_end = leader.map_or(0, |(_, end)| end.0);
            self.checker.begin_final_read(*tp, log_end);
        }
        self.add_client(
            FINAL_READER,
            Client::Consumer(Consumer::final_reader(FINAL_READER, partitions)),
        );
        self.schedule(self.now + 20 * MILLISECOND, Event::CheckProgress);
    }
}
