//! Distinguishes a reset of offsets from the progress of a consumer, for the audit trail.
//!
//! An admin tool and a consumer that assigns its own partitions send the same request: a commit
//! without a member. The coordinator does not know what a client has fetched.

use trialog_base::event::OffsetReset;
use trialog_wire::ids::{Offset, PartitionIndex, Uuid};
use trialog_wire::offset_commit_request::OffsetCommitRequestPartition;

use super::Offsets;
use crate::RequestContext;

impl Offsets {
    /// The reset that a commit without a member is about to make, if it rewinds or skips.
    ///
    /// A higher offset skips, unless there is a sign that its sender has read the records: it has
    /// their leader epoch, or its connection was already committing when the previous offset was
    /// written.
    pub(super) fn reset_by(
        &self,
        sender: &RequestContext,
        group: &str,
        (topic, topic_id): (&str, Uuid),
        commit: &OffsetCommitRequestPartition,
    ) -> Option<OffsetReset> {
        let previous = self.committed.get(group, topic, commit.partition_index);
        let previous = previous.filter(|previous| previous.matches_topic(topic_id))?;
        let is_continuation = (sender.earlier_commits_ms.as_ref())
            .is_some_and(|period| period.contains(&previous.commit_timestamp));
        let has_read = commit.committed_leader_epoch >= 0 || is_continuation;
        let rewinds = commit.committed_offset < previous.offset;
        let skips = commit.committed_offset > previous.offset && !has_read;
        (rewinds || skips).then_some(OffsetReset {
            partition: PartitionIndex(commit.partition_index),
            offset: Offset(commit.committed_offset),
            previous: Some(Offset(previous.offset)),
        })
    }
}
