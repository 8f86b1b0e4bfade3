//! Shows the compacted replicas of a machine to the checker: before a swap, after a cleaning pass, and in each audit.

use trialog_base::event::{CleanerEvent, Event as NodeEvent};
use trialog_base::io::DiskOp;
use trialog_sim_base::ids::TopicPartition;
use trialog_sim_base::names::topic_number;
use trialog_sim_base::net::MachineId;
use trialog_sim_check::Checker;
use trialog_sim_check::compaction::Replica;
use trialog_sim_env::{Actor, Hook, Signal, newest};
use trialog_wire::ids::PartitionIndex;

use crate::world::host::{Env, Simulation};

/// Observes the cleaner of each node.
#[derive(Clone, Debug, Default)]
pub struct Compaction;

impl Actor<Simulation> for Compaction {
    fn hooks(&self) -> &'static [Hook] {
        &[Hook::Event, Hook::Disk]
    }

    fn observe(&mut self, env: &mut Env, machine: MachineId, signal: &mut Signal<'_>) {
        match *signal {
            Signal::DiskRequest(op) => before_disk_op(env, machine, op),
            Signal::Event(NodeEvent::Cleaner(event)) => on_cleaner_event(env, machine, event),
            _ => {}
        }
    }
}

/// The node has issued `op`, which has not taken effect yet.
fn before_disk_op(env: &mut Env, machine: MachineId, op: &DiskOp) {
    // Reads use a cleaned segment before its file is renamed, but only after it has its indexes.
    if matches!(op, DiskOp::Create { name, .. } if name.as_str().ends_with(".timeindex.swap")) {
        each_compacted(env, machine, Checker::learn_committed);
    }
}

fn on_cleaner_event(env: &mut Env, machine: MachineId, event: &CleanerEvent) {
    if let CleanerEvent::Cleaned { log, end, .. } = event {
        each_compacted(env, machine, |checker, replica| {
            if replica.tp.directory() == *log {
                checker.check_compacted(replica, Some(end.0));
            }
        });
    }
}

pub fn audit_compacted(env: &mut Env, machine: MachineId) {
    each_compacted(env, machine, |checker, replica| {
        checker.check_compacted(replica, None)
    });
}

fn each_compacted(env: &mut Env, machine: MachineId, visit: impl Fn(&mut Checker, &Replica<'_>)) {
    let host = &env.machines[machine];
    let Some((node, image)) = host.node().zip(newest(&env.machines)) else {
        return;
    };
    for topic in image.topics.iter() {
        let number =
            topic_number(&topic.name).and_then(|name| env.host.checker.topics.newest_of_name(name));
        let Some(number) = number.filter(|number| env.host.checker.topics.rules(*number).compact)
        else {
            continue;
        };
        for &index in topic.partitions.keys() {
            let log = node.store().find(topic.id, PartitionIndex(index));
            let partition = log.and_then(|log| node.partitions().of(log));
            let view = log.and_then(|log| node.store().view(log));
            if let Some((log, view)) = log.zip(view.filter(|view| view.health.is_online()))
                && partition.is_none_or(|partition| !partition.is_truncating())
            {
                let replica = Replica {
                    host: (machine, host.incarnation, log),
                    tp: TopicPartition {
                        topic: number,
                        index,
                    },
                    view,
                    disk: &host.disk,
                };
                visit(&mut env.host.checker, &replica);
            }
        }
    }
}
