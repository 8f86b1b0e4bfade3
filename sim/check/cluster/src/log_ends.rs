//! The end of a log, as a fetch reports it or as a power loss would leave it.

use std::fmt;

use trialog_sim_base::disk::Disk;
use trialog_sim_base::medium;
use trialog_wire::wire::batch::BatchHeader;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LogEnd {
    /// The leader epoch of the last record; `None` if the log has none.
    pub epoch: Option<i32>,
    pub offset: i64,
}

impl LogEnd {
    /// A negative `epoch` is none.
    pub fn new(epoch: i32, offset: i64) -> LogEnd {
        LogEnd {
            epoch: (epoch >= 0).then_some(epoch),
            offset,
        }
    }

    /// The end of the synced batches of the log in `dir`; `None` if it has no durable segment.
    pub fn on_medium(disk: &Disk, (root, dir): (usize, &str)) -> Option<LogEnd> {
        let segments = medium::segments(&disk.durable_files(root, dir));
        let (base, _) = segments.last_key_value()?;
        let last = segments.values().rev().find_map(|bytes| last_batch(bytes));
        Some(last.map_or(LogEnd::new(-1, *base), |last| {
            LogEnd::new(last.leader_epoch.0, last.next_offset().0.max(*base))
        }))
    }

    /// Whether this log has every committed record of `other`, by Raft's rule.
    pub fn reaches(self, other: LogEnd) -> bool {
        match (self.epoch, other.epoch) {
            (Some(epoch), Some(other_epoch)) if epoch != other_epoch => epoch > other_epoch,
            _ => self.offset >= other.offset,
        }
    }

    /// Whether this log is `other` with further records.
    pub fn continues(self, other: LogEnd) -> bool {
        self.epoch.is_some() && self.epoch == other.epoch && self.offset > other.offset
    }
}

impl fmt::Display for LogEnd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.epoch {
            Some(epoch) => write!(f, "offset {} in epoch {epoch}", self.offset),
            None => write!(f, "offset {} without a record", self.offset),
        }
    }
}

/// The last of the complete batches at the start of a segment.
fn last_batch(mut bytes: &[u8]) -> Option<BatchHeader> {
    let mut last = None;
    while let Ok(header) = BatchHeader::decode(bytes)
        && let Some(rest) = bytes.get(header.size()..)
    {
        last = Some(header);
        bytes = rest;
    }
    last
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_epoch_decides_before_the_offset_unless_a_log_is_empty() {
        let end = LogEnd::new;
        assert!(end(4, 90).reaches(end(3, 100)) && !end(3, 100).reaches(end(4, 90)));
        assert!(end(3, 100).reaches(end(3, 100)) && !end(3, 99).reaches(end(3, 100)));
        assert!(end(-1, 100).reaches(end(3, 100)) && !end(3, 60).reaches(end(-1, 100)));
        assert!(end(3, 101).continues(end(3, 100)) && !end(4, 101).continues(end(3, 100)));
    }
}
