//! `unsafe-cancellation`: a partition with one replica gets two more. Its leader stops when only one of them has caught up, and an operator
//! cancels the reassignment. The controller must reject that, because no original replica is in sync (KIP-455).

use trialog_metadata::Partition;
use trialog_sim_base::faults::Fault;
use trialog_sim_base::ids::TopicPartition;
use trialog_sim_base::message;
use trialog_sim_base::names::topic_number;
use trialog_sim_base::net::MachineId;
use trialog_sim_env::Signal;
use trialog_sim_env::inject::inject_after;
use trialog_sim_env::inject::network::block;
use trialog_sim_machine::{machine_of, node_id};
use trialog_sim_trace::{Direction, Injection};
use trialog_wire::wire::Str;

use super::{Active, Done, Targeted};
use crate::world::actors::api_probes::ApiProbes;
use crate::world::host::Env;

#[derive(Clone, Debug)]
struct UnsafeCancellation {
    topic: Str,
    index: i32,
    /// The original replica, until it is stopped.
    leader: Option<MachineId>,
    /// The new replica that catches up. It also receives the operator's requests.
    successor: MachineId,
    /// Until this time, the other new replica cannot fetch from the leader.
    deadline: u64,
}

pub fn arm(env: &mut Env, mut fault: Active) {
    if let Some(state) = start_reassignment(env, &mut fault) {
        super::arm(env, fault, state);
    }
}

fn start_reassignment(env: &mut Env, fault: &mut Active) -> Option<UnsafeCancellation> {
    let (controller, node) = env.active_controller()?;
    // The checkers expect followers only in topics that were created with some. The admin reduces their partitions to one replica.
    let topics = node.image().topics.iter().filter(|topic| {
        topic_number(&topic.name)
            .and_then(|name| env.host.checker.topics.newest_of_name(name))
            .is_some_and(|topic| {
                env.host
                    .checker
                    .topics
                    .is_replicated(TopicPartition { topic, index: 0 })
            })
    });
    let candidates = topics.flat_map(|topic| {
        topic.partitions.iter().filter_map(move |(index, state)| {
            let leader = machine_of(state.leader.0)?;
            (state.replicas.len() == 1 && leader != controller)
                .then(|| (topic.name.clone(), *index, leader))
        })
    });
    let (topic, index, leader) = fault.draws.choose(candidates)?;
    let others = |excluded| (0..env.brokers).filter(move |at| ![leader, excluded].contains(at));
    // The blocked link must not keep the metadata from the leader.
    let lagging = fault.draws.choose(others(controller))?;
    let successor = fault.draws.choose(others(lagging))?;
    let state = UnsafeCancellation {
        topic,
        index,
        leader: Some(leader),
        successor,
        deadline: env.now + fault.duration,
    };
    let replicas = [leader, successor, lagging].map(node_id);
    state.reassign(env, Some(replicas.into())).then_some(())?;
    env.emit_fault(leader, || Injection::Begin {
        fault: fault.name(),
    });
    block(env, leader, lagging, Direction::Outgoing, fault.duration);
    Some(state)
}

impl UnsafeCancellation {
    /// `None` cancels the reassignment. Returns false if the request could not be sent.
    fn reassign(&self, env: &mut Env, replicas: Option<Vec<i32>>) -> bool {
        let partitions = vec![message!(
            alter_partition_reassignments_request::ReassignablePartition {
                partition_index: self.index,
                replicas
            }
        )];
        let topics = vec![message!(
            alter_partition_reassignments_request::ReassignableTopic {
                name: self.topic.clone(),
                partitions
            }
        )];
        let request = message!(AlterPartitionReassignmentsRequest { topics });
        env.with(|probes: &mut ApiProbes, env| probes.send_unchecked(env, self.successor, &request))
    }

    /// The partition's latest state, if `machine` is the active controller.
    fn partition<'a>(&self, env: &'a Env, machine: MachineId) -> Option<&'a Partition> {
        let controller = env.machines[machine].node()?.controller();
        let image = controller.is_active().then(|| controller.image())?;
        image
            .topics
            .by_name(&self.topic)?
            .partitions
            .get(&self.index)
    }
}

impl Targeted for UnsafeCancellation {
    fn observe(
        &mut self,
        env: &mut Env,
        fault: &mut Active,
        machine: MachineId,
        signal: &mut Signal<'_>,
    ) -> Option<Done> {
        matches!(signal, Signal::Stepped).then_some(())?;
        if env.now > self.deadline {
            return Some(Done);
        }
        let (state, successor) = (self.partition(env, machine)?, node_id(self.successor));
        (state.adding_replicas.contains(&successor) && state.isr.contains(&successor))
            .then_some(())?;
        if state.isr.len() > 1 {
            inject_after(env, 0, fault.step(Fault::CleanRestart, self.leader.take()?));
            return None;
        }
        if self.reassign(env, None) {
            env.count(fault.name());
        }
        Some(Done)
    }
}
