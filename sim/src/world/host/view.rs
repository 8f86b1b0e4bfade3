//! The state of a node as the checkers see it.

use trialog_core::node::Node;
use trialog_sim_base::ids::TopicPartition;
use trialog_sim_base::names::topic_number;
use trialog_sim_base::net::MachineId;
use trialog_sim_env::newest;
use trialog_sim_machine::Machine;
use trialog_sim_model::NodeView;
use trialog_sim_model::topics::TopicState;
use trialog_wire::ids::PartitionIndex;

use super::Env;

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

/// The state against which a node's responses are checked.
pub fn node_view<'a>(machines: &'a [Machine], of: MachineId, node: &'a Node) -> NodeView<'a> {
    NodeView {
        disk: &machines[of].disk,
        image: node.image(),
        newest: newest(machines).unwrap_or(node.image()),
        machine: of,
        machines,
        fetch_max_bytes: machines[of].fetch_max_bytes,
    }
}
