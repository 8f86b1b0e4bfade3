//! The remote segments as a command sees them, which replays the metadata topic from the files of
//! a stopped node.

use std::ops::Range;

use bytes::Bytes;
use trialog_base::mutant::Mutants;
use trialog_base::time::Instant;
use trialog_log::Epochs;
use trialog_wire::RemoteLogRecord;
use trialog_wire::ids::{Offset, PartitionIndex, Uuid};

use crate::catalog::Catalog;
use crate::records::shard_of;
use crate::retention::{retained, surviving_start};

/// The replay of one partition of `__remote_log_metadata`.
#[derive(Default)]
pub struct RemoteListing(Catalog);

/// The part of a log that a reader finds in the object store.
#[derive(Debug, Default)]
pub struct RemoteHistory {
    /// The offsets that it reads from each segment. They are consecutive.
    pub segments: Vec<Range<Offset>>,
    /// The leader epochs of those offsets.
    pub epochs: Epochs,
}

impl RemoteListing {
    /// Which of the metadata topic's `count` partitions lists the segments of a log.
    #[must_use]
    pub fn partition_of(log: (Uuid, PartitionIndex), count: usize) -> Option<usize> {
        shard_of(log, count)
    }

    /// Applies the value of the next record. Like a broker, it skips an unreadable one.
    pub fn apply(&mut self, value: Bytes) {
        if let Ok((record, _)) = RemoteLogRecord::decode_value(value) {
            let mut mutants = Mutants::NONE;
            self.0.apply(0, record, Instant::default(), &mut mutants);
        }
    }

    /// The finished segments of a log from `log_start` on that agree with its known `epochs`.
    #[must_use]
    pub fn history(
        &self,
        log: (Uuid, PartitionIndex),
        epochs: &Epochs,
        log_start: Offset,
    ) -> RemoteHistory {
        let mut history = RemoteHistory::default();
        let Some(remote) = self.0.logs.get(&log) else {
            return history;
        };
        let end = Offset(i64::MAX - 1);
        let start = surviving_start(remote, epochs, None, log_start..end);
        for (segment, offsets) in retained(remote, epochs, start..end) {
            let changes = segment.epochs.iter().map(|(_, offset)| *offset);
            let changes = changes.filter(|offset| offsets.contains(offset));
            for offset in [offsets.start].into_iter().chain(changes) {
                history.epochs.assign(segment.epoch_at(offset), offset);
            }
            history.segments.push(offsets);
        }
        history
    }
}
