//! The stored delivery state of offsets, and the rule by which writes combine.

/// Kafka's codes for the state of a record. A lock is never stored.
pub mod code {
    /// It may be delivered.
    pub const AVAILABLE: i8 = 0;
    /// A member has accepted it.
    pub const ACKNOWLEDGED: i8 = 2;
    /// It waits for its dead letter.
    pub const ARCHIVING: i8 = 3;
    /// It is never delivered again.
    pub const ARCHIVED: i8 = 4;
}

/// Consecutive offsets with the same state. Kafka's state batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateRange {
    /// The first offset.
    pub first: i64,
    /// The offset after the last.
    pub end: i64,
    /// One of [`code`].
    pub state: i8,
    /// How often the records were delivered.
    pub count: i16,
}

impl StateRange {
    /// Where ranges overlap, the higher rank wins. Writes may arrive in any order, so the later one is not always the newer.
    fn rank(&self) -> (i16, i8) {
        (self.count, self.state)
    }
}

/// Adds `updates`, and drops the offsets below `start`. `ranges` stays sorted and disjoint, and equal neighbours are joined.
pub fn merge(
    ranges: &mut Vec<StateRange>,
    updates: impl IntoIterator<Item = StateRange>,
    start: i64,
) {
    for update in updates
        .into_iter()
        .filter(|update| update.first < update.end)
    {
        let from = ranges.partition_point(|range| range.end <= update.first);
        let to = ranges.partition_point(|range| range.first < update.end);
        let (mut merged, mut next) = (Vec::new(), update.first);
        for &old in &ranges[from..to] {
            let (first, end) = (old.first.max(update.first), old.end.min(update.end));
            let winner = std::cmp::max_by_key(old, update, StateRange::rank);
            merged.extend([
                StateRange {
                    first: next,
                    end: first,
                    ..update
                },
                StateRange { end: first, ..old },
                StateRange {
                    first,
                    end,
                    ..winner
                },
                StateRange { first: end, ..old },
            ]);
            next = end;
        }
        merged.push(StateRange {
            first: next,
            ..update
        });
        merged.retain(|range| range.first < range.end);
        ranges.splice(from..to, merged);
    }
    ranges.retain_mut(|range| {
        range.first = range.first.max(start);
        range.first < range.end
    });
    ranges.dedup_by(|next, previous| {
        let joins = previous.end == next.first && previous.rank() == next.rank();
        if joins {
            previous.end = next.end;
        }
        joins
    });
}

/// Converts from and to the `StateBatch` that each message defines for itself.
macro_rules! conversions {
    ($($module:ident)*) => {$(
        impl From<trialog_wire::$module::StateBatch> for StateRange {
            fn from(batch: trialog_wire::$module::StateBatch) -> StateRange {
                StateRange {
                    first: batch.first_offset,
                    end: batch.last_offset.saturating_add(1),
                    state: batch.delivery_state,
                    count: batch.delivery_count,
                }
            }
        }

        impl From<&StateRange> for trialog_wire::$module::StateBatch {
            fn from(range: &StateRange) -> Self {
                Self {
                    first_offset: range.first,
                    last_offset: range.end - 1,
                    delivery_state: range.state,
                    delivery_count: range.count,
                    ..Default::default()
                }
            }
        }
    )*};
}

conversions!(share_snapshot_value share_update_value write_share_group_state_request read_share_group_state_response);

/// Converts a list of ranges from or to its form in a message.
pub(super) fn convert<A: Into<B>, B>(ranges: impl IntoIterator<Item = A>) -> Vec<B> {
    ranges.into_iter().map(Into::into).collect()
}
