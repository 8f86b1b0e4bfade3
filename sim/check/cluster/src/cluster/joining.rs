//! Checks that the high watermark waits for an eligible follower that has caught up outside the ISR.
//!
//! Otherwise a follower that is slower than the ISR never joins it under steady writes. Few runs
//! have both, but the leader's decision shows in the step that records a fetch from its log end.

use trialog_wire::ids::{NodeId, Offset, PartitionIndex, Uuid};

use super::{Context, PartitionId, Suspicion, suspect_unless};

/// A new position of a follower outside the ISR, in the fetch that the current step receives.
#[derive(Clone, Debug)]
pub(super) struct NewPosition {
    partition: PartitionId,
    follower: NodeId,
    offset: Offset,
    /// The offset of the image in which the follower may join.
    metadata: Offset,
}

impl NewPosition {
    /// `None` unless the follower may join the ISR (KIP-841, KIP-858, KIP-903).
    pub fn of(
        cx: Context<'_>,
        (topic, index): PartitionId,
        follower: NodeId,
        broker_epoch: i64,
        offset: Offset,
    ) -> Option<NewPosition> {
        let image = cx.node.image();
        let replica = cx.node.partitions().find(topic, PartitionIndex(index))?;
        let may_join = !replica.assignment().isr.contains(&follower)
            && image.is_active(follower.0)
            && image.broker_epoch(follower) == broker_epoch
            && image.topics.partition(topic, index)?.directory(follower) != Some(Uuid::LOST);
        let is_new = replica.fetch_offset(follower) != Some(offset);
        (may_join && is_new && !cx.node.is_applying_metadata()).then_some(NewPosition {
            partition: (topic, index),
            follower,
            offset,
            metadata: image.offset,
        })
    }

    /// Checks the leader after that step.
    pub fn check(&self, cx: Context<'_>, suspicion: &mut Suspicion) {
        let (topic, index) = self.partition;
        let Some(replica) = cx.node.partitions().find(topic, PartitionIndex(index)) else {
            return;
        };
        let cx = cx.about(&replica.topic, index);
        let must_wait = cx.node.image().offset == self.metadata
            && replica.usable(None).is_ok()
            && replica.fetch_offset(self.follower) == Some(self.offset)
            && self.offset >= replica.written();
        suspect_unless!(
            suspicion,
            cx,
            !must_wait || replica.is_joining(self.follower),
            Progress,
            "the high watermark of leader {} does not wait for broker {}, which has reached the log end {} and may join the ISR",
            cx.id,
            self.follower,
            self.offset
        );
    }
}
