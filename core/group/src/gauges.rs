//! Read-only views of groups and their offsets, for metrics and reports.

use std::collections::BTreeSet;
use std::ops::Bound;

use trialog_base::collect::set_of;
use trialog_base::time::WallMs;
use trialog_wire::Str;

use super::offsets::OffsetKey;
use super::{Group, Groups};

impl Groups {
    /// The id and member count of each group after `after`, in id order.
    pub fn member_counts_after(&self, after: Option<&Str>) -> impl Iterator<Item = (&Str, usize)> {
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.groups
            .range::<Str, _>((start, Bound::Unbounded))
            .map(|(id, group)| match group {
                Group::Classic(group) => (id, group.members().len()),
                Group::Consumer(group) => (id, group.member_count()),
                Group::Streams(group) => (id, group.member_count()),
            })
    }

    /// The committed offsets after `after`, in key order.
    pub fn offsets_after(&self, after: &OffsetKey) -> impl Iterator<Item = (OffsetKey, i64)> {
        self.offsets.committed_after(after)
    }

    /// The topic, partition and committed offset of each of `group`'s, and since when it is that.
    pub fn offsets_since(&self, group: &str) -> impl Iterator<Item = (&Str, i32, i64, WallMs)> {
        self.offsets.committed_since(group)
    }

    /// Whether `group` has a committed offset for the partition.
    #[must_use]
    pub fn has_offset(&self, group: &str, topic: &str, partition: i32) -> bool {
        self.offsets.has_committed(group, topic, partition)
    }

    /// Whether `group` has a member that is subscribed to `topic`.
    #[must_use]
    pub fn is_consuming(&self, group: &str, topic: &str) -> bool {
        let group = self.groups.get(group);
        group.is_some_and(|group| !group.is_empty() && group.is_subscribed_to(topic))
    }

    /// When `group` last rebalanced, if that is known.
    #[must_use]
    pub fn assigned_at(&self, group: &str) -> Option<WallMs> {
        let time = match self.groups.get(group)? {
            Group::Classic(group) => group.current_state_timestamp()?,
            Group::Consumer(group) => group.assigned_at(),
            Group::Streams(group) => group.assigned_at(),
        };
        (time > 0).then_some(WallMs(time))
    }

    /// The topics of which `group` reads every partition: those that its members subscribe to or
    /// have committed in. None for a group whose clients assign their partitions themselves.
    #[must_use]
    pub fn consumed_topics(&self, group: &str) -> BTreeSet<&Str> {
        let mut topics = match self.groups.get(group) {
            Some(Group::Classic(group)) if group.has_consumers() => set_of(group.known_topics()),
            Some(Group::Consumer(group)) => set_of(group.subscribed_topics()),
            Some(Group::Streams(group)) => set_of(group.input_topics()),
            Some(Group::Classic(_)) | None => return BTreeSet::new(),
        };
        topics.extend(self.offsets.committed_topics(group));
        topics
    }
}
