//! How far each partition may have been deleted.

use std::collections::BTreeMap;
use std::ops::Range;

use trialog_sim_base::ids::TopicPartition;

use crate::{Log, Model};

/// The highest log start that any replica of each partition has had. The checker of removals
/// requires a cause for each advance, so other rules can take the records below for deleted.
#[derive(Clone, Debug, Default)]
pub struct LogStarts(BTreeMap<Log, i64>);

impl LogStarts {
    /// A replica starts at `start`. Returns the offsets that it is the first to delete.
    pub fn advance(&mut self, log: Log, start: i64) -> Range<i64> {
        let highest = self.0.entry(log).or_default();
        std::mem::replace(highest, start.max(*highest))..*highest
    }
}

impl Model {
    /// The highest log start of a partition that the simulated clients know.
    #[must_use]
    pub fn highest_start(&self, tp: TopicPartition) -> i64 {
        let starts = self.log_starts.0.iter();
        let starts = starts.filter(|(log, _)| self.replicas().number_of(**log) == Some(tp));
        starts.map(|(_, start)| *start).max().unwrap_or(0)
    }

    /// The highest log start of the latest partition with the directory name `dir`.
    #[must_use]
    pub fn highest_start_of_dir(&self, dir: &str) -> i64 {
        let log = self.replicas().log_named(dir);
        log.and_then(|log| self.log_starts.0.get(&log).copied())
            .unwrap_or(0)
    }
}
