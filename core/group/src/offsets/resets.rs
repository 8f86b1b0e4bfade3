//! Distinguishes a reset of offsets from the progress of a consumer, for the audit trail.
//!
//! An admin tool and a consumer that assigns its own partitions send the same request: a commit
//! without a member. The coordinator does not know what a client has fetched.
//!
//! `trialog group reset` and Kafka's tool send no leader epoch, so each offset that they change
//! counts as a reset. Another tool can skip records unnoticed: if it sends leader epochs, or keeps
//! its connection and describes no group. A consumer that sends no leader epoch counts once for
//! each partition and connection, and so do a mirror and a restore.

use std::cmp::Ordering;

use trialog_base::event::OffsetReset;
use trialog_wire::ids::{Offset, PartitionIndex, Uuid};
use trialog_wire::offset_commit_request::OffsetCommitRequestPartition;

use super::{Committed, Offsets};
use crate::RequestContext;

impl Offsets {
    /// The reset that a commit without a member is about to make, if it rewinds or skips.
    ///
    /// A first or higher offset skips, unless there is a sign that its sender has read the records:
    /// it has their leader epoch, or the sender seems to have written the previous offset too.
    pub(super) fn reset_by(
        &self,
        sender: &RequestContext,
        group: &str,
        (topic, topic_id): (&str, Uuid),
        commit: &OffsetCommitRequestPartition,
    ) -> Option<OffsetReset> {
        let previous = self.committed.get(group, topic, commit.partition_index);
        let previous = previous.filter(|previous| previous.matches_topic(topic_id));
        let has_epoch = commit.committed_leader_epoch >= 0;
        let is_reset = match previous {
            None => !has_epoch,
            Some(previous) => match commit.committed_offset.cmp(&previous.offset) {
                Ordering::Less => true,
                Ordering::Equal => false,
                Ordering::Greater => !has_epoch && !may_have_written(sender, previous),
            },
        };
        is_reset.then(|| OffsetReset {
            partition: PartitionIndex(commit.partition_index),
            offset: Offset(commit.committed_offset),
            previous: previous.map(|previous| Offset(previous.offset)),
        })
    }
}

/// Whether `previous` may be an earlier commit of `sender`, which sends no leader epochs.
fn may_have_written(sender: &RequestContext, previous: &Committed) -> bool {
    let period = sender.earlier_commits_ms.as_ref();
    previous.leader_epoch < 0
        && period.is_some_and(|period| period.contains(&previous.commit_timestamp))
}
