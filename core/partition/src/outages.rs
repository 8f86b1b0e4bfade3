//! Why a replica of this broker cannot serve. The metadata does not show that of a partition's last
//! replica, which stays its leader.

use trialog_log::LogStore;
use trialog_wire::ids::{PartitionIndex, Uuid};

use crate::Partitions;

const AWAITS_DISK: &str = "its log cannot be created, because the disk is full or has stalled. Free space on that disk, or repair it";

impl Partitions {
    /// The message for the operator if the replica serves no reads and no writes until the operator
    /// acts: the cause in one sentence, then the remedy.
    #[must_use]
    pub fn outage<'a>(
        &'a self,
        store: &'a LogStore,
        topic_id: Uuid,
        index: PartitionIndex,
    ) -> Option<&'a str> {
        let Some(partition) = self.find(topic_id, index) else {
            let message = self.without_log.get(&(topic_id, index));
            return message.map(String::as_str);
        };
        let log = store.view(partition.log)?;
        let is_unwritable = store.is_full(log.dir) || store.is_stalled(log.dir);
        let awaits_disk = partition.is_opening() && is_unwritable;
        log.health
            .offline_cause()
            .or(awaits_disk.then_some(AWAITS_DISK))
    }

    /// Records why a replica in the metadata gets no log, and so no [`Partition`](crate::Partition).
    pub(crate) fn note_without_log(&mut self, topic_id: Uuid, index: PartitionIndex, why: String) {
        self.without_log.insert((topic_id, index), why);
    }
}
