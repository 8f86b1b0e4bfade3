//! Checks that an incremental response omits the partitions without a change (KIP-227).
//!
//! A client does not notice a needless entry, but sessions exist to save them.

use trialog_wire::wire::fetch_response::PartitionData;

use super::PartitionParams;

/// The offsets of a partition in a response of its session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Reported {
    /// The epoch of the session's next request. Before a later one, a response may have been lost.
    next_epoch: i32,
    pub(super) high_watermark: i64,
    log_start: i64,
}

impl Reported {
    /// `data` is a successful entry in the response to a request with this session epoch.
    pub(super) fn of(epoch: i32, data: &PartitionData) -> Reported {
        Reported {
            next_epoch: epoch.wrapping_add(1),
            high_watermark: data.high_watermark,
            log_start: data.log_start_offset,
        }
    }
}

impl PartitionParams {
    /// Whether such an entry only repeats that of the previous response.
    pub(super) fn is_repeated_by(&self, epoch: i32, data: &PartitionData) -> bool {
        self.reported == Some(Reported::of(epoch.wrapping_sub(1), data))
            && data
                .records
                .as_ref()
                .is_none_or(|records| records.is_empty())
    }
}
