//! An independent check of replay: derives the leader, leader epoch and ISR of each partition from the metadata records, without the node's
//! code.

use std::collections::BTreeMap;

use trialog_metadata::Image;
use trialog_wire::ids::Uuid;
use trialog_wire::wire::MetadataRecord;

/// The leader in a PartitionChangeRecord that changes neither leader nor epoch.
const SAME_LEADER: i32 = -2;

/// Leader, leader epoch and ISR, by topic and partition.
#[derive(Clone, Debug, Default)]
pub(crate) struct Leadership(BTreeMap<(Uuid, i32), (i32, i32, Vec<i32>)>);

impl Leadership {
    pub fn read(&mut self, records: &[MetadataRecord]) {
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

    /// The first partition of `image` that differs from the records.
    pub fn difference(&self, image: &Image) -> Option<String> {
        image
            .topics
            .partitions_after(None)
            .find_map(|(topic, index, state)| {
                let found = (state.leader.0, state.leader_epoch.0, state.isr.clone());
                let expected = self.0.get(&(topic, index));
                let name = &image.topics.by_id(topic)?.name;
                (expected != Some(&found)).then(|| {
                    let describe = |(leader, epoch, isr): &(i32, i32, Vec<i32>)| {
                        format!("leader {leader} in epoch {epoch} with the ISR {isr:?}")
                    };
                    let expected = expected.map_or("no such partition".to_owned(), describe);
                    format!(
                        "{name}-{index} has {} in the image, but the metadata log gives {expected}",
                        describe(&found)
                    )
                })
            })
    }
}
