//! The gauges of share groups. Offsets come from the share coordinator, which has them even while no member fetches.

use trialog_share::ShareKey;
use trialog_wire::Str;
use trialog_wire::ids::PartitionIndex;

use super::{Node, OffsetGauges, Totals};

/// The share groups of one node.
#[derive(Debug, Default)]
pub struct ShareGauges {
    /// Open share sessions.
    pub sessions: usize,
    /// Share partitions that this node leads and has in memory.
    pub partitions: usize,
    /// The member count of each share group that this node coordinates.
    pub groups: Vec<(Str, usize)>,
    /// For each share partition that it coordinates, the start offset plus the number of later records that are complete.
    pub offsets: Vec<OffsetGauges>,
}

/// The last item that was read, with its coordinator's partition.
#[derive(Debug)]
pub(super) enum Cursor {
    Groups(PartitionIndex, Option<Str>),
    States(PartitionIndex, Option<ShareKey>),
}

impl Cursor {
    pub const START: Cursor = Cursor::Groups(PartitionIndex(0), None);
}

impl ShareGauges {
    pub(super) fn start(node: &Node) -> ShareGauges {
        let share = &node.api.share;
        ShareGauges {
            sessions: share.sessions.count(),
            partitions: share.leaders.count(),
            ..ShareGauges::default()
        }
    }

    /// Reads the item after `cursor`; `None` at the end.
    pub(super) fn read_next(
        &mut self,
        node: &Node,
        totals: &mut Totals,
        cursor: &Cursor,
    ) -> Option<Cursor> {
        match cursor {
            Cursor::Groups(from, last) => {
                let mut shards = node
                    .groups()
                    .machines()
                    .skip_while(|(index, ..)| index < from);
                let next = shards.find_map(|(index, _, groups)| {
                    Some((
                        index,
                        groups.share_group_after(last.as_ref().filter(|_| index == *from))?,
                    ))
                });
                let Some((index, (id, members))) = next else {
                    return Some(Cursor::States(PartitionIndex(0), None));
                };
                totals.add_row(&mut self.groups, id, (id.clone(), members));
                Some(Cursor::Groups(index, Some(id.clone())))
            }
            Cursor::States(from, last) => {
                let mut shards = node
                    .share_states()
                    .machines()
                    .skip_while(|(index, ..)| index < from);
                let (index, (key, state)) = shards.find_map(|(index, _, states)| {
                    Some((
                        index,
                        states.state_after(last.as_ref().filter(|_| index == *from))?,
                    ))
                })?;
                if let Some((topic, offset)) =
                    node.image().topics.by_id(key.topic).zip(state.progress())
                {
                    let row = OffsetGauges {
                        key: (key.group.clone(), topic.name.clone(), key.partition),
                        offset,
                        lag: None,
                        topic_id: Some(topic.id),
                        is_consumed: false,
                    };
                    totals.add_row(&mut self.offsets, &key.group, row);
                }
                Some(Cursor::States(index, Some(key.clone())))
            }
        }
    }
}
