//! Decides from the metadata which replicas of a partition are live, and which may be in the ISR. KIP-841, KIP-903.

use trialog_metadata::Image;
use trialog_wire::ids::{NodeId, PartitionIndex, Uuid};

use super::Partition;

/// The brokers of one partition in an image of the metadata.
#[derive(Clone, Copy, Debug)]
pub struct Eligibility<'a> {
    image: &'a Image,
    topic_id: Uuid,
    index: PartitionIndex,
}

impl<'a> Eligibility<'a> {
    /// The brokers of `partition` in `image`.
    #[must_use]
    pub fn of(image: &'a Image, partition: &Partition) -> Eligibility<'a> {
        Eligibility {
            image,
            topic_id: partition.topic_id,
            index: partition.index,
        }
    }

    /// True if the broker is not fenced and has not reported its replica as lost.
    #[must_use]
    pub fn is_live(self, id: NodeId) -> bool {
        let partition = self.image.topics.partition(self.topic_id, self.index.0);
        let broker = self.image.brokers.get(&id.0);
        broker.is_some_and(|broker| !broker.fenced)
            && partition.and_then(|partition| partition.directory(id)) != Some(Uuid::LOST)
    }

    /// True if a replica that fetched with `broker_epoch` (-1: any) may be in the ISR. A broker that registered again since may have lost records.
    #[must_use]
    pub fn may_join(self, id: NodeId, broker_epoch: i64) -> bool {
        self.is_live(id)
            && self.image.brokers.get(&id.0).is_some_and(|broker| {
                !broker.in_controlled_shutdown && [broker.broker_epoch, -1].contains(&broker_epoch)
            })
    }
}
