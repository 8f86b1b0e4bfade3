//! The strays of a node, and the work on them.

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::io::Cx;
use trialog_base::trigger::Trigger;

use super::examination::Examination;
use super::listing::{Listed, Listing};
use super::types::{Stray, StrayId, StraySize};
use crate::format::LogKey;

#[derive(Clone, Debug, Default)]
pub struct Strays {
    pub(in crate::store) all: BTreeMap<StrayId, Stray>,
    /// The strays that have a partition.
    pub(in crate::store) by_partition: BTreeSet<(LogKey, StrayId)>,
    /// Those that wait for `measuring`.
    pub(in crate::store) unmeasured: BTreeSet<StrayId>,
    pub(in crate::store) measuring: Option<(StrayId, Listing)>,
    pub(in crate::store) examination: Option<Examination>,
    /// A stray has been added, removed, renamed or first measured.
    pub(in crate::store) has_changed: bool,
}

impl Strays {
    pub(in crate::store) fn of(&self, key: LogKey) -> Vec<StrayId> {
        let range = (key, StrayId(0))..=(key, StrayId(u64::MAX));
        self.by_partition.range(range).map(|(_, id)| *id).collect()
    }

    pub(in crate::store) fn note_change(&mut self, cx: &mut Cx<'_>) {
        self.has_changed = true;
        cx.wake(Trigger::Follow);
    }

    pub(in crate::store) fn note_size(&mut self, id: StrayId, listed: &Listed) {
        let Some(stray) = self.all.get_mut(&id) else {
            return;
        };
        let segment_bytes = listed.segments.iter().map(|segment| segment.len);
        let segment_bytes = segment_bytes.fold(0, u64::saturating_add);
        let initial = stray.size.map(|size| size.initial_segment_bytes);
        stray.size = Some(StraySize {
            bytes: listed.bytes,
            segment_bytes,
            initial_segment_bytes: initial.unwrap_or(0).max(segment_bytes),
        });
    }
}
