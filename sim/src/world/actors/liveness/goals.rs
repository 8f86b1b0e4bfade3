//! The conditions of each goal, for the nodes and for each partition.

use trialog_base::config::{broker_key, topic_key};
use trialog_metadata::{Image, Partition, Resource};
use trialog_sim_base::Subject;
use trialog_sim_base::faults::Fault;
use trialog_sim_base::ids::TopicPartition;
use trialog_sim_check_cluster::replicas::is_beyond_repair;
use trialog_sim_client::probe::{PartitionId, Probe};
use trialog_sim_env::newest;
use trialog_sim_machine::machine_of;
use trialog_sim_model::moves::is_fully_cordoned;
use trialog_sim_model::topics::TopicState;
use trialog_wire::ids::PartitionIndex;

use super::outage::removes_node;
use super::{Goal, PhaseState, all_partitions};
use crate::world::host::Env;

/// Drops the partitions that have reached the goal, and describes the first demand that is still unmet.
pub fn unmet(env: &mut Env, state: &mut PhaseState) -> Option<(Subject, String)> {
    if state.goal == Goal::Administer {
        update_replication_factor(env);
        let unserved = probes(env).find_map(Probe::unserved_controller_request)?;
        return Some((Subject::Quorum, unserved));
    }
    // ISRs count only once every broker's registration or fencing is in the metadata.
    if state.goal == Goal::Converge && !state.nodes_converged {
        if let Some(unmet) = unconverged_node(env, state) {
            return Some((Subject::Quorum, unmet));
        }
        state.nodes_converged = true;
        state.pending = all_partitions(env);
    }
    let image = newest(&env.machines)?;
    let pending = state.pending.iter();
    let done = pending.filter(|(id, tp)| !is_pending(env, state, image, **id, **tp));
    for id in done.map(|(id, _)| *id).collect::<Vec<_>>() {
        state.pending.remove(&id);
        for client in env.host.clients.iter_mut() {
            if let Some(probe) = client.downcast_mut::<Probe>() {
                probe.remove(id);
            }
        }
    }
    let (id, tp) = state.pending.iter().max_by_key(|(_, tp)| tp.is_some())?;
    let partition = image.topics.partition(id.0, id.1)?;
    let what = match (state.goal, state.outage) {
        (Goal::Serve | Goal::Administer, _) => "is not served",
        (Goal::Converge, Some(_)) => "has not failed over",
        (Goal::Converge, None) => "has not recovered its leader and ISR",
    };
    let log = format!("{}-{}", image.topics.by_id(id.0)?.name, id.1);
    let mut details = vec![format!(
        "{log} {what} (leader {}, ISR {:?}, ELR {:?}, replicas {:?})",
        partition.leader, partition.isr, partition.elr, partition.replicas
    )];
    details.extend(probes(env).filter_map(|probe| probe.failure(*id)));
    Some((
        tp.map_or(Subject::log(log), Subject::from),
        details.join("; "),
    ))
}

/// A new topic can have a replica on every broker that is not cordoned, even a stopped one, if one
/// of them is unfenced (Kafka's `StripedReplicaPlacer`).
pub fn update_replication_factor(env: &mut Env) {
    let brokers = newest(&env.machines)
        .into_iter()
        .flat_map(|image| image.brokers.values());
    let usable = Vec::from_iter(brokers.filter(|broker| {
        !is_fully_cordoned(broker) && (broker.fenced || !broker.in_controlled_shutdown)
    }));
    let factor = if usable.iter().all(|broker| broker.fenced) {
        0
    } else {
        usable.len() as i16
    };
    for client in env.host.clients.iter_mut() {
        if let Some(probe) = client.downcast_mut::<Probe>() {
            probe.set_replication_factor(factor);
        }
    }
}

fn unconverged_node(env: &Env, state: &mut PhaseState) -> Option<String> {
    let active = env.active_controller();
    let Some((_, controller)) = active.filter(|(machine, _)| !state.is_absent(*machine)) else {
        return Some("there is no active controller".to_owned());
    };
    let (image, quorum) = (controller.image(), controller.quorum());
    let now = (quorum.epoch(), quorum.next_offset());
    let (epoch, end) = state
        .metadata_end
        .filter(|(epoch, _)| *epoch == now.0)
        .unwrap_or(now);
    state.metadata_end = Some((epoch, end));
    env.machines
        .iter()
        .enumerate()
        .zip(1..)
        .find_map(|((at, machine), id)| {
            let (is_victim, is_unfenced) = (state.victims.contains(&at), image.is_unfenced(id));
            let is_current = machine.node().is_some_and(|node| {
                let quorum = node.quorum();
                let log = quorum.log().and_then(|log| node.store().view(log));
                quorum.epoch() == epoch
                    && quorum.high_watermark() >= end
                    && log.is_some_and(|log| log.acknowledged >= end)
            });
            let is_stalled_leader = at < env.brokers
                && machine.stall.is_some()
                && machine
                    .node()
                    .is_some_and(|node| node.quorum().is_leading());
            let problem = match () {
                () if state.is_absent(at) && is_unfenced => "is not fenced",
                () if machine.runs() && machine.stopping => "has not stopped",
                () if !is_unfenced && is_stalled_leader => "has not resigned",
                () if is_victim && !is_unfenced => return None,
                () if !machine.serves() => "does not serve",
                () if at < env.brokers && !is_unfenced => "is fenced",
                () if !is_current => "lacks the active controller's metadata",
                () => return None,
            };
            Some(format!("node {id} {problem}"))
        })
}

fn is_pending(
    env: &Env,
    state: &PhaseState,
    image: &Image,
    id: PartitionId,
    tp: Option<TopicPartition>,
) -> bool {
    let Some(partition) = image.topics.partition(id.0, id.1) else {
        return false;
    };
    // A corrupt replica must return by itself if it can. The end of the run checks the other demands on its partition.
    let is_exempt = |tp| match (state.goal, state.outage) {
        (Goal::Converge, None) => is_beyond_repair(image, partition, tp, &env.host.checker),
        _ => env.host.checker.replicas().is_corrupt(tp),
    };
    // Probes commit offsets of the first topic.
    let exists =
        env.host.checker.topics.state(tp.map_or(0, |tp| tp.topic)) == Some(TopicState::Exists);
    if !exists || tp.is_some_and(is_exempt) {
        return false;
    }
    let works = |id: &i32| machine_of(*id).is_some_and(|at| !state.victims.contains(&at));
    let can_fail_over = partition.isr.iter().chain(&partition.elr).any(works);
    match (state.goal, state.outage) {
        (_, Some(_)) if !can_fail_over => false,
        (Goal::Converge, None) => {
            !is_led(env, id, partition) || partition.isr.len() < partition.replicas.len()
        }
        (Goal::Converge, Some(outage)) => {
            removes_node(outage) && !(is_led(env, id, partition) && partition.isr.iter().all(works))
        }
        // No timeout replaces a slow leader that sends its heartbeats.
        (Goal::Serve, Some(Fault::LastingSlowness)) if !works(&partition.leader.0) => false,
        (Goal::Serve | Goal::Administer, _) => {
            let working = partition.replicas.iter().filter(|id| works(id)).count();
            working >= min_isr(env, image, id).min(partition.replicas.len())
                && !probes(env).any(|probe| probe.was_served(id))
        }
    }
}

/// Does the leader in the metadata know that it leads, and has it opened the log?
fn is_led(env: &Env, (topic, index): PartitionId, partition: &Partition) -> bool {
    let node = machine_of(partition.leader.0).and_then(|at| env.machines.get(at)?.node());
    let replica = node.and_then(|node| node.partitions().find(topic, PartitionIndex(index)));
    replica.is_some_and(|replica| replica.leads() && replica.is_open())
}

fn min_isr(env: &Env, image: &Image, (topic, _): PartitionId) -> usize {
    let dynamic = image.topics.by_id(topic).and_then(|topic| {
        let resources = [Resource::topic(topic.name.clone()), Resource::all_brokers()];
        resources.iter().find_map(|resource| {
            let configs = image.config(resource);
            configs
                .get(topic_key::MIN_INSYNC_REPLICAS.name)?
                .parse()
                .ok()
        })
    });
    dynamic.unwrap_or_else(|| {
        usize::try_from(env.machines[0].property(broker_key::MIN_INSYNC_REPLICAS)).unwrap_or(1)
    })
}

fn probes(env: &Env) -> impl Iterator<Item = &Probe> {
    env.host
        .clients
        .iter()
        .filter_map(|(_, client)| client.downcast_ref())
}
