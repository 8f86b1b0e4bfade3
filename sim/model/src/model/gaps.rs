//! The partitions that begin with a gap: an import has passed over their first offsets.

use trialog_sim_base::ids::TopicPartition;

use crate::Model;

impl Model {
    /// An import fills the log with this name up to `end` with empty batches, before any producer
    /// writes to it.
    pub fn gap_imported(&mut self, log: String, end: i64) {
        self.first_offsets.insert(log, end);
    }

    /// The offset that the first record of the log with this name has got, or will get.
    #[must_use]
    pub fn first_offset_in(&self, log: &str) -> i64 {
        self.first_offsets.get(log).copied().unwrap_or(0)
    }

    /// The same for a partition of the workload.
    #[must_use]
    pub fn first_offset(&self, tp: TopicPartition) -> i64 {
        self.first_offset_in(&self.label(tp))
    }
}
