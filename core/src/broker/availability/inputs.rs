//! Collects what the broker knows about a replica.

use trialog_base::config::topic_key;
use trialog_base::io::Cx;
use trialog_metadata::{Image, Partition, Resource};
use trialog_partition::LocalLogs;
use trialog_partition::repair::fits_beside;
use trialog_wire::ids::{LogId, NodeId};

use super::{Disk, Replica};
use crate::broker::disk_space::{DiskSpace, is_unwritable};
use crate::broker::healing_targets::HealingTargets;

impl<'a> Replica<'a> {
    /// The replica of `log`, whose partition has the metadata `state`; `None` if it is gone.
    pub fn of(
        cx: &mut Cx,
        logs: &'a LocalLogs,
        disk_space: &DiskSpace,
        healing_targets: &HealingTargets,
        log: LogId,
        state: &Partition,
    ) -> Option<Replica<'a>> {
        let store = &*logs.store;
        let (view, partition) = store.view(log).zip(logs.partitions.of(log))?;
        let disk = if !store.directory_online(view.dir) {
            Disk::Failed
        } else if is_unwritable(cx, store, view.dir) {
            Disk::Unwritable {
                is_stalled: store.is_stalled(view.dir),
                blocks_reads: store.has_blocked_reads(log),
                has_returned: disk_space.has_returned(log),
            }
        } else {
            Disk::Writable
        };
        let copy = store.move_of(log).filter(|copy| copy.is_caught_up);
        Some(Replica {
            node: NodeId(logs.config.node_id()),
            now: cx.now.mono,
            health: view.health,
            successor: partition.successor(),
            repair: logs.repair_of(log, state),
            lacks_repair_space: view.health.is_corrupt() && !fits_beside(store, log),
            disk,
            destination: copy.map(|copy| copy.dir),
            is_declined: healing_targets.is_declined(log),
            topic: &partition.topic,
            default_min_isr: logs.config.min_insync_replicas(),
            selects_by_rack: logs.config.selects_replicas_by_rack(),
        })
    }

    /// The topic's `min.insync.replicas`. Only a replica with a fault needs this lookup.
    pub(super) fn min_isr(&self, image: &Image) -> usize {
        let configs = image.config(&Resource::topic(self.topic.clone()));
        let of_topic = configs
            .get(topic_key::MIN_INSYNC_REPLICAS.name)
            .and_then(|value| value.trim().parse().ok());
        usize::try_from(of_topic.unwrap_or(self.default_min_isr)).unwrap_or(1)
    }
}
