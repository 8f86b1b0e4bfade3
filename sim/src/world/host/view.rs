//! The state of a node as the checkers see it: its logs, and the bounds on its delays.

use trialog_core::ids::PartitionIndex;
use trialog_core::node::Node;
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::ids::TopicPartition;
use trialog_sim_base::machine::Machine;
use trialog_sim_base::names::topic_number;
use trialog_sim_base::net::MachineId;
use trialog_sim_env::{STARVED, newest};
use trialog_sim_model::NodeView;
use trialog_sim_model::topics::TopicState;

use super::Env;

/// A cluster elects a leader, and completes the work that waited for one, within this many fault-free nanoseconds.
const ELECTIONS: u64 = 15 * SECOND;

/// Root and directory of the log of every partition, while the node serves, and when it has just stopped.
pub fn partition_dirs(
    env: &Env,
    machine: MachineId,
) -> impl Iterator<Item = (usize, String, TopicPartition)> {
    let disk = &env.machines[machine].disk;
    (0..disk.roots()).flat_map(move |root| {
        let dirs = disk.list(root, &[]).unwrap_or_default();
        dirs.into_iter().filter_map(move |dir| {
            let tp = partition_in(env, machine, root, &dir)?;
            Some((root, dir, tp))
        })
    })
}

/// The partition whose log a directory is. Where a log directory failed, a deleted topic may have left one of the same name.
fn partition_in(env: &Env, machine: MachineId, root: usize, dir: &str) -> Option<TopicPartition> {
    let (name, index) = dir.rsplit_once('-')?;
    let topic = env
        .host
        .checker
        .topics
        .newest_of_name(topic_number(name)?)?;
    let exists = env.host.checker.topics.state(topic) == Some(TopicState::Exists);
    let is_loaded = |node: &&Node| node.is_ready() || env.machines[machine].halted;
    let store = env.machines[machine].node().filter(is_loaded)?.store();
    // The directory of a deleted topic may exist until its node replays the deletion.
    let id = newest(&env.machines)?.topics.id(name)?;
    let disk = &env.machines[machine].disk;
    let metadata = disk.content(root, &[dir], "partition.metadata")?;
    let index = index.parse().ok()?;
    // A replica that moved away and back while a log directory had failed leaves an old copy there, which the broker sets aside.
    let used = store
        .find(id, PartitionIndex(index))
        .and_then(|log| store.view(log));
    let is_used = used.is_none_or(|view| view.dir == root);
    (exists && is_used && metadata.ends_with(id.to_string().as_bytes()))
        .then_some(TopicPartition { topic, index })
}

/// The state against which a node's responses are checked. In a cluster, a response may have had to wait for any machine.
pub fn node_view<'a>(machines: &'a [Machine], of: MachineId, node: &'a Node) -> NodeView<'a> {
    let all = |nanoseconds: fn(&Machine) -> u64| machines.iter().map(nanoseconds).sum::<u64>();
    let disk = all(|machine| machine.pace.disk);
    let sync = all(|machine| machine.pace.sync);
    let work = all(|machine| machine.pace.work);
    let chunk = all(|machine| machine.pace.chunk);
    let alone = machines.len() == 1;
    let fault_free_since = match machines.iter().all(Machine::serves) || alone {
        true => machines.iter().map(held_up_until).max().unwrap_or(0),
        false => u64::MAX / 2,
    };
    NodeView {
        disk: &machines[of].disk,
        image: node.image(),
        newest: newest(machines).unwrap_or(node.image()),
        machine: of,
        machines,
        local_fault_free_since: match machines[of].serves() || alone {
            true => delayed_locally_until(&machines[of]),
            false => u64::MAX / 2,
        },
        fault_free_since,
        latency_max: 30 * MILLISECOND + 100 * (disk + work + chunk),
        response_timeout: if alone { 2 * SECOND } else { ELECTIONS }
            + 100 * (disk + sync + work + chunk),
        fetch_max_bytes: machines[of].fetch_max_bytes,
    }
}

/// Until when faults may have delayed a machine's node, and with it the nodes that wait for it.
fn held_up_until(machine: &Machine) -> u64 {
    delayed_locally_until(machine).max(machine.unreachable_until)
}

/// Until when faults of a machine's process or disk may have delayed its node.
fn delayed_locally_until(machine: &Machine) -> u64 {
    let pace = machine.pace;
    // After a disk failure, requests may hang until the node is restarted.
    let failed = if machine.has_disk_failure || machine.stall.is_some() {
        u64::MAX / 2
    } else {
        0
    };
    // Operations that were issued to a slow disk may complete long after it is fast again.
    let slow_until = match machine.slow_until {
        0 => 0,
        until => until + 1000 * (pace.sync + pace.disk) + SECOND,
    };
    // So do the jobs that wait for a thread.
    let starved_until = match machine.starved_until {
        0 => 0,
        until => until + 2 * STARVED + 1000 * pace.work,
    };
    let held_up = [
        failed,
        machine.paused_until,
        machine.ready_at,
        slow_until,
        starved_until,
    ];
    held_up.into_iter().max().unwrap_or(0)
}
