//! Shows the compacted replicas of a machine to the checker: before a swap, after a cleaning pass, and in each audit.

use trialog_core::event::CleanerEvent;
use trialog_core::ids::PartitionIndex;
use trialog_core::io::DiskOp;

use super::World;
use super::node::newest;
use crate::check::compaction::Replica;
use crate::check::{Checker, TopicPartition};
use crate::client::topic_number;
use crate::net::MachineId;

impl World {
    /// The node has issued `op`, which has not taken effect yet.
    pub(super) fn before_disk_op(&mut self, machine: MachineId, op: &DiskOp) {
        if matches!(op, DiskOp::Rename { from, .. } if from.as_str().ends_with(".log.cleaned")) {
            self.each_compacted(machine, Checker::learn_committed);
        }
    }

    pub(super) fn on_cleaner_event(&mut self, machine: MachineId, event: &CleanerEvent) {
        if let CleanerEvent::Cleaned { log, end, .. } = event {
            self.each_compacted(machine, |checker, replica| {
                if replica.tp.directory() == *log {
                    checker.check_compacted(replica, Some(end.0));
                }
            });
        }
    }

    pub(super) fn audit_compacted(&mut self, machine: MachineId) {
        self.each_compacted(machine, |checker, replica| {
            checker.check_compacted(replica, None)
        });
    }

    fn each_compacted(&mut self, machine: MachineId, visit: impl Fn(&mut Checker, &Replica<'_>)) {
        let host = &self.machines[machine];
        let Some((node, image)) = host.node().zip(newest(&self.machines)) else {
            return;
        };
        for topic in image.topics.iter() {
            let number =
                topic_number(&topic.name).and_then(|name| self.checker.newest_of_name(name));
            let Some(number) = number.filter(|number| self.checker.rules(*number).compact) else {
                continue;
            };
            for &index in topic.partitions.keys() {
                let log = node.store().find(topic.id, PartitionIndex(index));
                let partition = log.and_then(|log| node.partitions().of(log));
                let view = log.and_then(|log| node.store().view(log));
                if let Some((log, view)) = log.zip(view.filter(|view| view.online))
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
                    visit(&mut self.checker, &replica);
                }
            }
        }
    }
}
