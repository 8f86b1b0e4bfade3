//! Resumable read-only iteration over groups and their offsets, for metrics.

use std::ops::Bound;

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
}
