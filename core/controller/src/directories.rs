//! Handles log directories that fail while their broker runs. The broker first loses the leadership of their partitions, and then the
//! directories are removed from its registration (KIP-858).
//!
//! Knows nothing of disks: the broker reports which directories are still online.

use trialog_base::collect::set_of;
use trialog_metadata::Partition;
use trialog_wire::BrokerRegistrationChangeRecord;
use trialog_wire::ids::{NodeId, Uuid};

use super::changes::Leaving;
use super::{Controller, VersionedRecord};

/// A directory failure that is being handled. `from` is the last partition that was scanned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct LostDirectories {
    node: NodeId,
    online: Vec<Uuid>,
    from: Option<(Uuid, i32)>,
}

impl Controller {
    /// Notes that only the log directories in `online` still work on `node`.
    pub fn lose_directories(&mut self, node: NodeId, online: Vec<Uuid>) {
        let Some(me) = &mut self.me else {
            return;
        };
        if me.node_id == node {
            me.log_dirs.clone_from(&online);
        }
        self.lost = Some(LostDirectories {
            node,
            online,
            from: None,
        });
    }

    /// The directory of a registered broker's replica, if it has failed. A replica that its broker
    /// reports as lost has none: it returns after its repair, or when the disk has space.
    pub(super) fn failed_directory(&self, broker: i32, partition: &Partition) -> Option<Uuid> {
        let directory = partition.directory(NodeId(broker))?;
        let has_failed = directory != Uuid::LOST
            && !self.has_online_replica(broker, partition)
            && self.image.brokers.contains_key(&broker);
        has_failed.then_some(directory)
    }

    /// The records of the next chunk of a directory failure, which may be empty. `None` if there is nothing to do, or while other jobs are
    /// queued.
    pub fn resume_directory_failure(&mut self) -> Option<Vec<VersionedRecord>> {
        let LostDirectories { node, online, from } = self.lost.take_if(|_| self.jobs.is_empty())?;
        let broker = self.image.brokers.get(&node.0)?;
        let known = &broker.log_dirs;
        // Under a metadata version without directories, a registration lists none, so there is nothing to change.
        if online.is_empty() || known.iter().all(|id| online.contains(id)) {
            return None;
        }
        let change = BrokerRegistrationChangeRecord {
            broker_id: node.0,
            broker_epoch: broker.broker_epoch,
            log_dirs: known
                .iter()
                .copied()
                .filter(|id| online.contains(id))
                .collect(),
            ..Default::default()
        };
        let is_lost = |partition: &Partition| {
            let directory = partition.directory(node).filter(Uuid::names_directory);
            directory.is_some_and(|id| !online.contains(&id))
        };
        let leaving = Leaving {
            brokers: set_of([node.0]),
            ..Leaving::default()
        };
        let (mut records, last) = self.partition_changes(from, |topic, partition| {
            is_lost(partition)
                .then(|| self.without(topic, partition, &leaving))
                .flatten()
        });
        match last {
            Some(from) => {
                self.lost = Some(LostDirectories {
                    node,
                    online,
                    from: Some(from),
                })
            }
            None => records.push(change.into()),
        }
        Some(self.write_because("a log directory has failed", records))
    }
}
