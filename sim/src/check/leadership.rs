//! A second opinion on replay: leader, leader epoch and ISR of each partition, folded from the metadata records without the node's code.

use std::collections::BTreeMap;

use trialog_core::ids::Uuid;
use trialog_core::metadata::Image;
use trialog_core::wire::MetadataRecord;

/// The leader in a PartitionChangeRecord that changes neither leader nor epoch.
const SAME_LEADER: i32 = -2;

/// Leader, leader epoch and ISR, by topic and partition.
#[derive(Debug, Default)]
pub(super) struct Leadership(BTreeMap<(Uuid, i32), (i32, i32, Vec<i32>)>);

impl Leadership {
    pub(super) fn read(&mut self, records: &[MetadataRecord]) {
        for record in records {
            if let MetadataRecord::Partition(new) = record {
                let state = (new.leader, new.leader_epoch, new.isr.clone());
                self.0.insert((new.topic_id, new.partition_id), state);
            }
            if let MetadataRecord::PartitionChange(change) = record
                && let Some((leader, epoch, isr)) =
                    self.0.get_mut(&(change.topic_id, change.partition_id))
            {
                if change.leader != SAME_LEADER {
                    (*leader, *epoch) = (change.leader, *epoch + 1);
                }
                if let Some(new) = &change.isr {
                    isr.clone_from(new);
                }
            }
        }
    }

    /// The first partition of `image` that is not as the records say.
    pub(super) fn difference(&self, image: &Image) -> Option<String> {
        image.topics.partitions_after(None).find_map(|(topic, index, own)| {
            let found = (own.leader.0, own.leader_epoch.0, own.isr.clone());
            let wanted = self.0.get(&(topic, index));
            let name = &image.topics.by_id(topic)?.name;
            (wanted != Some(&found)).then(|| {
                format!("leader, epoch and ISR of {name}-{index} are {found:?} in the image, and {wanted:?} by the metadata log")
            })
        })
    }
}
