//! The lag of a group in one partition.
//!
//! A scan takes the log's bounds from a local replica if that is in sync. For all other partitions,
//! its driver passes [`Gauges::lag_queries`] to the node, and resumes the scan with the results.

use std::collections::BTreeSet;

use trialog_base::io::{OffsetQuery, OffsetTarget};
use trialog_group::Groups;
use trialog_group::offsets::OffsetKey;
use trialog_wire::ids::{NodeId, Offset, PartitionIndex, Uuid};

use super::{Gauges, Node};
use crate::leader_offsets::Finding;

/// A committed offset.
#[derive(Debug)]
pub struct OffsetGauges {
    /// The group, topic and partition.
    pub key: OffsetKey,
    /// The offset; -1 without a commit.
    pub offset: i64,
    /// The distance to the high watermark, without a commit from the log start. `None` if this node
    /// has no in-sync replica of the partition, and its leader has not responded.
    pub lag: Option<i64>,
    /// `None` if the topic does not exist.
    pub(super) topic_id: Option<Uuid>,
    /// A member of this consumer or streams group is subscribed to the topic.
    pub(super) is_consumed: bool,
}

impl Node {
    /// Whether the node still waits for results of the last `Input::OffsetQueries`.
    #[must_use]
    pub fn has_open_offset_queries(&self) -> bool {
        self.leader_offsets.is_scrape_pending()
    }
}

impl Gauges {
    /// The queries whose results complete the lags. Groups that read the same partition share them.
    #[must_use]
    pub fn lag_queries(&self) -> Vec<OffsetQuery> {
        let incomplete = self.offsets.iter().filter(|row| row.lag.is_none());
        let queries = incomplete.flat_map(|row| {
            let start = row.query(OffsetTarget::LogStart).filter(|_| row.offset < 0);
            row.query(OffsetTarget::HighWatermark)
                .into_iter()
                .chain(start)
        });
        BTreeSet::from_iter(queries).into_iter().collect()
    }
}

impl OffsetGauges {
    pub(super) fn new(node: &Node, groups: &Groups, key: OffsetKey, offset: i64) -> OffsetGauges {
        let mut row = OffsetGauges {
            topic_id: node.image().topics.id(&key.1),
            is_consumed: groups.is_consuming(&key.0, &key.1),
            key,
            offset,
            lag: None,
        };
        if let Some((start, end)) = row.local_bounds(node) {
            row.lag = row.lag_within(Some(start), end);
        }
        row
    }

    /// Computes a missing lag from what the partition's leader has reported.
    pub(super) fn complete(&mut self, node: &Node) {
        let reported = |target| match node.leader_offsets.finding(&self.query(target)?)? {
            Finding::At(offset) => Some(offset),
            Finding::NoRecordBelow(_) => None,
        };
        if self.lag.is_none()
            && let Some(end) = reported(OffsetTarget::HighWatermark)
        {
            self.lag = self.lag_within(reported(OffsetTarget::LogStart), end);
        }
    }

    fn query(&self, target: OffsetTarget) -> Option<OffsetQuery> {
        Some(OffsetQuery {
            target,
            topic: self.topic_id?,
            partition: self.key.2,
        })
    }

    fn lag_within(&self, start: Option<Offset>, end: Offset) -> Option<i64> {
        let position = if self.offset < 0 {
            start?.0
        } else {
            self.offset
        };
        Some(end.0.saturating_sub(position).max(0))
    }

    /// The log start offset and the high watermark, if this node has an in-sync replica.
    fn local_bounds(&self, node: &Node) -> Option<(Offset, Offset)> {
        let local = (node.partitions()).find(self.topic_id?, PartitionIndex(self.key.2))?;
        let is_in_sync = (local.assignment().isr).contains(&NodeId(node.config().node_id()));
        let start = node.store().log_start(local.log)?;
        (local.is_open() && is_in_sync).then(|| (start, local.high_watermark()))
    }
}
